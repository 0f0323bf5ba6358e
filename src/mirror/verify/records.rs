//! The part of a mirror's `verify` that compares records. It chooses the range to compare in each
//! partition, and compares the partitions in order.

use super::{RECHECK_INTERVAL, RETRY_TIMEOUT, Verification, VerifyFailure};
use crate::comparison::{Comparison, Difference, Logs, Side};
use crate::coordinator::{LocalTopic, MirrorRun, problem};
use crate::reader::{Readers, SLOTS, offsets, source_topics};
use crate::remote::OffsetKind;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use rookery_raft::ids::{TopicIdPartition, TopicPartition};
use rookery_raft::mirror::{MirrorPhase, TopicState};
use tokio::time::{Instant, sleep};

/// The offsets to compare in one partition. [`Comparison`] describes them.
struct ComparedRange {
    partition: TopicPartition,
    start: i64,
    stable_end: i64,
    end: i64,
}

pub(super) async fn compare(verification: &Verification) -> Result<(), VerifyFailure> {
    let run = &verification.run;
    wait_for_topics(run).await?;
    let topics = verification.selected_topics();
    check_states(verification, &topics)?;
    let partitions = mirrored_partitions(run, &topics).await?;
    if partitions.is_empty() {
        let cause = "nothing was compared, because the mirror has no topics; check its patterns and permissions";
        return Err(cause.to_owned().into());
    }
    verification.status.lock().partitions = partitions.len();
    let ranges = ranges(verification, partitions).await?;
    if ranges.iter().all(|range| range.start >= range.end) && verification.status.lock().uncopied_records > 0 {
        return Err("nothing was compared, because none of the source's records is here".to_owned().into());
    }
    let mut ranges = ranges.into_iter();
    let readers = Readers::new(run.clone(), RETRY_TIMEOUT);
    let mut running = FuturesOrdered::new();
    loop {
        for range in ranges.by_ref().take(SLOTS - running.len()) {
            running.push_back(compare_range(verification, &readers, range));
        }
        let Some(result) = running.next().await else { return Ok(()) };
        result?;
        verification.status.lock().compared_partitions += 1;
    }
}

/// Waits for the coordinator's first poll, which finds the missing topics and the name clashes.
async fn wait_for_topics(run: &MirrorRun) -> Result<(), String> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let is_active = run.mirror().is_some_and(|mirror| mirror.phase == MirrorPhase::Active);
    while is_active && !run.observations.lock().has_polled {
        if Instant::now() >= deadline {
            let error = run.observations.lock().source_error.clone();
            return Err(error.unwrap_or_else(|| "the source's topics have not been listed yet".to_owned()));
        }
        sleep(RECHECK_INTERVAL).await;
    }
    Ok(())
}

fn different(topic: &str, message: &str) -> VerifyFailure {
    VerifyFailure::Different(problem("topic", topic, message))
}

fn different_at(partition: &TopicPartition, offset: i64, message: &str) -> VerifyFailure {
    different(&partition.topic, &format!("partition {}, offset {offset}: {message}", partition.partition))
}

fn check_states(verification: &Verification, topics: &[LocalTopic]) -> Result<(), VerifyFailure> {
    for topic in topics {
        match &topic.mirrored.state {
            TopicState::Stopped { message, .. } => return Err(different(&topic.name, &format!("stopped: {message}"))),
            TopicState::Resyncing => return Err(format!("the resync of topic {} has not ended", topic.name).into()),
            _ => {}
        }
    }
    let observations = verification.run.observations.lock();
    let uncreated = observations.uncreated.iter().find(|(name, _)| verification.includes(name));
    uncreated.map_or(Ok(()), |(name, cause)| Err(different(name, cause)))
}

/// The partitions to compare, without those that were added after a promotion or failover. Fails if
/// a source topic is missing, was recreated or has fewer partitions.
async fn mirrored_partitions(
    run: &MirrorRun,
    topics: &[LocalTopic],
) -> Result<Vec<(TopicIdPartition, TopicPartition)>, VerifyFailure> {
    let sources = source_topics(run, topics, RETRY_TIMEOUT).await;
    let image = run.ctx.image();
    let mut all = Vec::new();
    for (topic, source) in topics.iter().zip(sources) {
        let mut partitions = topic.partitions();
        partitions.retain(|(id, _)| image.mirrors().history(*id).is_some());
        let message = match source.map_err(|error| format!("cannot describe topic {}: {error}", topic.name))? {
            None => "the topic does not exist on the source",
            Some(source) if source.is_same == Some(false) => "the topic was recreated on the source",
            Some(source) if source.partitions < partitions.len() => "the topic has fewer partitions on the source",
            Some(_) => {
                all.extend(partitions);
                continue;
            }
        };
        return Err(different(&topic.name, message));
    }
    Ok(all)
}

async fn ranges(
    verification: &Verification,
    partitions: Vec<(TopicIdPartition, TopicPartition)>,
) -> Result<Vec<ComparedRange>, VerifyFailure> {
    let run = &verification.run;
    let names: Vec<TopicPartition> = partitions.iter().map(|(_, partition)| partition.clone()).collect();
    // This cluster first: a source that is shorter afterwards has lost records.
    let (local_starts, local_stable, local_ends) = futures_util::future::join3(
        offsets(&run.local, &names, OffsetKind::Start, RETRY_TIMEOUT),
        offsets(&run.local, &names, OffsetKind::LastStable, RETRY_TIMEOUT),
        offsets(&run.local, &names, OffsetKind::HighWatermark, RETRY_TIMEOUT),
    )
    .await;
    let (source_starts, source_stable, source_ends) = futures_util::future::join3(
        offsets(&run.source, &names, OffsetKind::Start, RETRY_TIMEOUT),
        offsets(&run.source, &names, OffsetKind::LastStable, RETRY_TIMEOUT),
        offsets(&run.source, &names, OffsetKind::HighWatermark, RETRY_TIMEOUT),
    )
    .await;
    let image = run.ctx.image();
    let mut ranges = Vec::new();
    for (id, partition) in partitions {
        let switch_offset = image.mirrors().history(id).and_then(|history| history.switch_offset);
        let end = local_ends.of(&partition)?.min(switch_offset.unwrap_or(i64::MAX));
        let mut source_end = source_ends.of(&partition)?;
        if source_end < end {
            // A new leader's high watermark may lag.
            let log_end = offsets(&run.source, std::slice::from_ref(&partition), OffsetKind::LogEnd, RETRY_TIMEOUT);
            source_end = log_end.await.of(&partition)?;
        }
        if source_end < end {
            let message = format!("the source's log ends here, but the copy ends at offset {end}");
            return Err(different_at(&partition, source_end, &message));
        }
        let source_start = source_starts.of(&partition)?;
        let state = image.mirrors().topic(id.topic_id).map(|topic| &topic.state);
        if !matches!(state, Some(TopicState::Returning { .. } | TopicState::Returned)) {
            let uncopied = (source_end - end.max(source_start)).max(0);
            let mut status = verification.status.lock();
            status.uncopied_records = status.uncopied_records.saturating_add(uncopied);
        }
        let start = local_starts.of(&partition)?.max(source_start);
        let stable_end = local_stable.of(&partition)?.min(source_stable.of(&partition)?).min(end).max(start);
        ranges.push(ComparedRange { partition, start, stable_end, end });
    }
    Ok(ranges)
}

async fn compare_range(
    verification: &Verification,
    readers: &Readers,
    range: ComparedRange,
) -> Result<(), VerifyFailure> {
    let ComparedRange { partition, start, stable_end, end } = range;
    let ctx = &verification.run.ctx;
    let is_compacted = ctx.image().is_compacted(&partition.topic);
    let reservation = readers.reserve(is_compacted).await;
    let source = readers.log(Side::Source, &partition);
    let local = readers.log(Side::Local, &partition);
    let comparison = Comparison {
        logs: Logs { source: &source, local: &local, decompressors: &ctx.decompressors },
        start,
        stable_end,
        end,
        is_compacted,
        will_continue: false,
        key_bytes: reservation.spare_bytes(),
        compared_records: &verification.compared_records,
    };
    match comparison.first_difference().await {
        Ok(None) => Ok(()),
        Ok(Some(Difference { offset, message })) => Err(different_at(&partition, offset, &message)),
        Err(error) => Err(format!("{partition}: {error}").into()),
    }
}
