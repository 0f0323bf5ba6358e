//! Takes each `Resyncing` topic back to `Mirroring`, by truncating it to the records that it has in
//! common with the source. That follows a `resync`, or the *adoption* of an existing local topic.
//!
//! Once the leaders have stopped appending and their whole logs are committed, one task for each
//! topic finds the records to keep (`prefix`). It commits all positions in one change, with the
//! topic's revision, so an interrupted search changes nothing. In doubt it keeps less, since the
//! source supplies the rest. If the source cannot do that, the topic stops with all its data.
//!
//! An `attach` adopts a topic that a promotion or failover (the *switch*) has made writable here.
//! It permits only the removal of records since the switch. If an earlier one that the source lacks
//! would go too, the topic stops, and the operator decides with `resync`.

mod prefix;

use crate::comparison::{Logs, Side};
use crate::coordinator::{LocalTopic, MirrorRun, TopicNote, partitions_of};
use crate::fetcher::PartitionProgress;
use crate::reader::{Readers, SourceTopic, offsets, source_topics};
use crate::remote::OffsetKind;
use crate::sync::protection::Protection;
use futures_util::future::{join4, try_join_all};
use prefix::{KeptPrefix, PrefixSearch, end_without_transactions};
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{ResyncPosition, StopCause, TopicChange, TopicState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Duration = Duration::from_secs(2);

struct PartitionResync {
    partition: TopicPartition,
    search: PrefixSearch,
    has_open_transactions: bool,
    /// For an `attach`, the switch offset: records below it must not be lost.
    protected_end: Option<i64>,
}

pub async fn run(run: MirrorRun) {
    let readers = Arc::new(Readers::new(run.clone(), RETRY_TIMEOUT));
    // By topic and revision.
    let mut tasks: BTreeMap<(TopicId, i64), AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let mut topics = run.topics(|state| *state == TopicState::Resyncing);
        let revisions: BTreeMap<_, _> = topics.iter().map(|topic| (topic.id, topic.mirrored.revision)).collect();
        tasks.retain(|(id, revision), task| revisions.get(id) == Some(revision) && !task.is_finished());
        topics.retain(|topic| !tasks.contains_key(&(topic.id, topic.mirrored.revision)));
        for ready in prepare(&run, topics).await {
            let key = (ready.topic.id, ready.topic.mirrored.revision);
            tasks.insert(key, AbortOnDropHandle::new(tokio::spawn(ready.execute(readers.clone()))));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Why a topic is still resyncing.
enum Delay {
    Failed(String),
    Waiting(String),
}

impl From<Delay> for TopicNote {
    fn from(delay: Delay) -> Self {
        match delay {
            Delay::Failed(error) => Self { error: Some(error), ..Self::default() },
            Delay::Waiting(condition) => Self { waiting_for: Some(condition), ..Self::default() },
        }
    }
}

/// Returns the topics that are ready for the search, and stops or annotates the others.
async fn prepare(run: &MirrorRun, topics: Vec<LocalTopic>) -> Vec<TopicResync> {
    let Some(mirror) = run.mirror().filter(|_| !topics.is_empty()) else { return Vec::new() };
    let sources = source_topics(run, &topics, BACKOFF).await;
    let progress = run.ctx.progress(&run.name).await;
    let names = partitions_of(&topics);
    let (starts, stable_ends, high_watermarks, log_ends) = join4(
        offsets(&run.source, &names, OffsetKind::Start, Duration::ZERO),
        offsets(&run.source, &names, OffsetKind::LastStable, Duration::ZERO),
        offsets(&run.source, &names, OffsetKind::HighWatermark, Duration::ZERO),
        offsets(&run.source, &names, OffsetKind::LogEnd, Duration::ZERO),
    )
    .await;
    let image = run.ctx.image();
    let mut ready = Vec::new();
    let mut stops = Vec::new();
    for (topic, source) in topics.into_iter().zip(sources) {
        let is_attaching = is_attaching(&image, &topic);
        let source = match source {
            Ok(Some(source)) if source.is_same == Some(false) && is_attaching => {
                let message = "the source's topic was recreated; replace this copy with `resync`".to_owned();
                stops.push(topic.change(TopicChange::Stop { cause: StopCause::TopicRecreated, message }));
                continue;
            }
            Ok(Some(source)) if source.partitions >= topic.image.partitions.len() => source,
            Ok(source) => {
                stops.push(topic.change(stop(source)));
                continue;
            }
            Err(error) => {
                run.set_note(topic.id, Delay::Failed(error.to_string()).into());
                continue;
            }
        };
        let partitions = topic.partitions().into_iter().map(|(id, partition)| {
            let is_settled = |local: &&PartitionProgress| {
                let is_current = image.partition(id).is_some_and(|state| state.leader_epoch == local.leader_epoch);
                is_current && !local.is_fetching && local.high_watermark == local.log_end
            };
            let Some(local) = progress.get(&id).filter(is_settled) else {
                return Err(Delay::Waiting(format!("the leader of {partition} to stop appending and commit its log")));
            };
            let history = image.mirrors().history(id).cloned().unwrap_or_default();
            let source_end = log_ends.of(&partition).map_err(Delay::Failed)?;
            let bound = local.log_end.min(source_end).min(history.switch_offset.unwrap_or(i64::MAX));
            if high_watermarks.of(&partition).map_err(Delay::Failed)? < bound {
                return Err(Delay::Waiting(format!("the source's high watermark of {partition} to reach {bound}")));
            }
            let search = PrefixSearch {
                local: local.log_start..local.log_end,
                source_start: starts.of(&partition).map_err(Delay::Failed)?,
                bound,
                is_bound_at_switch: history.switch_offset == Some(bound),
                stable_end: stable_ends.of(&partition).map_err(Delay::Failed)?.min(local.last_stable_offset),
                source_epochs: history.source_epochs,
                is_compacted: image.is_compacted(&topic.name),
                // `TopicDeleted` hides a divergence, and the topic may have reappeared.
                has_diverged: matches!(topic.mirrored.stop_cause, Some(StopCause::Diverged | StopCause::TopicDeleted)),
                local_retention: mirror.spec.local_retention,
            };
            let protected_end = history.switch_offset.filter(|_| is_attaching);
            Ok(PartitionResync { partition, search, has_open_transactions: local.open_transactions > 0, protected_end })
        });
        let partitions: Result<Vec<PartitionResync>, Delay> = partitions.collect();
        match partitions {
            Ok(partitions) => ready.push(TopicResync { topic, source, partitions }),
            Err(delay) => run.set_note(topic.id, delay.into()),
        }
    }
    if let Err(error) = run.change_all(stops).await {
        tracing::warn!(mirror = %run.name, %error, "cannot stop a resync; retrying");
    }
    with_copied_acls(run, ready).await
}

/// Whether a topic that was mirrored before is adopted, and has not stopped since.
fn is_attaching(image: &MetadataImage, topic: &LocalTopic) -> bool {
    let history = image.mirrors().history(TopicIdPartition { topic_id: topic.id, partition: 0 });
    topic.mirrored.stop_cause.is_none()
        && history.is_some_and(|history| history.switch_offset.is_some() && history.mirrored_epochs.len() > 1)
}

/// Leaves out the topics whose ACLs are not here: a resync can begin to copy another source topic.
async fn with_copied_acls(run: &MirrorRun, mut ready: Vec<TopicResync>) -> Vec<TopicResync> {
    if ready.is_empty() {
        return ready;
    }
    let protection = Protection::establish(run).await;
    let image = run.ctx.image();
    ready.retain(|resync| {
        // The search must read the whole log, so it starts in a round that began without limits.
        let is_readable = resync.topic.mirrored.read_limits.is_empty();
        let Err(error) = protection.check(&image, &resync.topic.name) else { return is_readable };
        run.set_note(resync.topic.id, Delay::Failed(error.to_string()).into());
        false
    });
    if ready.is_empty() {
        sleep(BACKOFF).await;
    }
    ready
}

fn stop(source: Option<SourceTopic>) -> TopicChange {
    let Some(source) = source else {
        let message = "cannot resync: the topic does not exist on the source".to_owned();
        return TopicChange::Stop { cause: StopCause::TopicDeleted, message };
    };
    let cause = if source.is_same == Some(true) { StopCause::Diverged } else { StopCause::TopicRecreated };
    let message = "cannot resync: the topic has fewer partitions on the source; add them there, or delete it here";
    TopicChange::Stop { cause, message: message.to_owned() }
}

struct TopicResync {
    topic: LocalTopic,
    source: SourceTopic,
    partitions: Vec<PartitionResync>,
}

impl TopicResync {
    async fn execute(self, readers: Arc<Readers>) {
        readers.run.set_note(self.topic.id, Delay::Waiting("the comparison with the source".to_owned()).into());
        if let Err(error) = self.commit_positions(&readers).await {
            readers.run.set_note(self.topic.id, Delay::Failed(error).into());
            sleep(BACKOFF).await;
        }
    }

    /// Whether no local record can stay: tombstones were missed, or the source's topic is another.
    fn is_copied_whole(&self) -> bool {
        match self.topic.mirrored.stop_cause {
            Some(StopCause::TombstonesMissed) => true,
            Some(StopCause::TopicDeleted | StopCause::TopicRecreated) => self.source.is_same != Some(true),
            _ => self.source.is_same == Some(false),
        }
    }

    async fn commit_positions(&self, readers: &Readers) -> Result<(), String> {
        let run = &readers.run;
        let all_kept = if self.is_copied_whole() {
            vec![KeptPrefix::default(); self.partitions.len()]
        } else {
            let searches: Vec<_> = self.partitions.iter().map(|partition| partition.kept(readers)).collect();
            try_join_all(searches).await?
        };
        // The source's log starts may have moved during the search.
        let names = partitions_of(std::slice::from_ref(&self.topic));
        let starts = offsets(&run.source, &names, OffsetKind::Start, RETRY_TIMEOUT).await;
        let mut positions = Vec::new();
        for (resync, KeptPrefix { mut end, has_conflict }) in self.partitions.iter().zip(all_kept) {
            let resume_offset = starts.of(&resync.partition)?;
            if 0 < end && end < resume_offset {
                end = resync.end_before_skip(readers, end).await?;
            }
            if let Some(stop) = resync.stop_for_loss(KeptPrefix { end, has_conflict }) {
                return run.change_all(vec![self.topic.change(stop)]).await.map_err(|error| error.to_string());
            }
            let truncate_to = (end < resync.search.local.end).then_some(end);
            positions.push(ResyncPosition { truncate_to, resume_offset });
        }
        let change = self.topic.change(TopicChange::Resynced { source_topic_id: self.source.id, positions });
        run.change_all(vec![change]).await.map_err(|error| error.to_string())
    }
}

impl PartitionResync {
    /// Stops an `attach` that would remove the only copy of a record from before the switch.
    fn stop_for_loss(&self, kept: KeptPrefix) -> Option<TopicChange> {
        let switch_offset = self.protected_end?;
        let cause = self.search.loss_before_switch(switch_offset, kept)?;
        let message = format!(
            "partition {} would also lose offsets {} to {}, which are from before the switch and not all on the \
             source; save and remove them with `resync`, or keep all records with `failover`",
            self.partition.partition,
            kept.end.max(self.search.local.start),
            switch_offset.min(self.search.local.end) - 1
        );
        Some(TopicChange::Stop { cause, message })
    }

    async fn kept(&self, readers: &Readers) -> Result<KeptPrefix, String> {
        let reservation = readers.reserve(self.search.is_compacted).await;
        let source = readers.log(Side::Source, &self.partition);
        let local = readers.log(Side::Local, &self.partition);
        let logs = Logs { source: &source, local: &local, decompressors: &readers.run.ctx.decompressors };
        let kept = self.search.kept(logs, reservation.spare_bytes()).await;
        kept.map_err(|error| format!("{}: {error}", self.partition))
    }

    /// The end of the records that can stay if the offsets after `end` are lost, with their
    /// tombstones and markers.
    async fn end_before_skip(&self, readers: &Readers, end: i64) -> Result<i64, String> {
        if self.search.is_compacted {
            return Ok(0);
        }
        if end == self.search.local.end && !self.has_open_transactions {
            return Ok(end);
        }
        let is_large = false;
        let _reservation = readers.reserve(is_large).await;
        let local = readers.log(Side::Local, &self.partition);
        let closed_end = end_without_transactions(&local, self.search.local.start..end).await?;
        // Otherwise the open transaction lies wholly below the log start.
        Ok(if closed_end < self.search.local.end { closed_end } else { 0 })
    }
}
