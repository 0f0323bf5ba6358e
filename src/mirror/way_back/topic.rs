//! The state and each round's work of one topic in a *return*, which produces local records back to
//! a mirror's source.
//!
//! The return starts at the *switch*: the promotion or failover that made the topic writable here.
//! A *checkpoint* stores one partition's progress on the source.

use super::checkpoint::Checkpoint;
use super::chunk::Chunk;
use super::copy::{PartitionCopy, TombstoneAge};
use super::offsets::LocalGroups;
use super::setup::Destination;
use super::translation::Translator;
use crate::comparison::Side;
use crate::context::MirrorContext;
use crate::coordinator::{LocalTopic, TopicNote};
use crate::error::printable;
use crate::fetcher::PartitionProgress;
use crate::reader::{BatchReader, Readers};
use crate::sync::configs::DELETE_RETENTION;
use rookery_api::MirrorLag;
use rookery_base::backoff::Backoff;
use rookery_client::IsolationLevel;
use rookery_coordinator::group::mirrored::OWN_GROUP_PREFIX;
use rookery_raft::ids::{TopicIdPartition, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{SwitchKind, TopicState};
use rookery_raft::shell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// An unchanged checkpoint is committed again, so that it does not expire or stay deleted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(32));
const WARNINGS_MAX: usize = 10;
/// What a suggested `delete.retention.ms` leaves for the operator and the rest of the return.
const RETENTION_MARGIN_MS: i64 = 7 * 86_400_000;
const DELETIONS_MAY_BE_MISSING: &str = "compaction may have removed tombstones before they were returned; after the \
                                        return, delete the keys on the source that this cluster lacks";

/// This cluster's state at the start of a round. The groups are read last.
pub(super) struct LocalState {
    pub image: Arc<MetadataImage>,
    pub progress: BTreeMap<TopicIdPartition, PartitionProgress>,
    /// Only the end of a return needs them.
    pub groups: Result<LocalGroups, String>,
}

#[derive(Default)]
pub(super) struct TopicReturn {
    pub destination: Option<Destination>,
    /// Set from a failure until a round succeeds. Meanwhile the topic has its own transactions.
    pub retry_at: Option<Instant>,
    failures: u32,
    pub note: TopicNote,
    /// Warnings for the operator about records or offsets that were not returned exactly.
    pub warnings: BTreeSet<String>,
    pub translator: Translator,
    committed_at: BTreeMap<i32, Instant>,
    meter: LagMeter,
    /// In the topic's meter, the progress of other partitions hides one that is behind.
    partition_meters: BTreeMap<i32, LagMeter>,
}

pub(super) enum Work {
    Copy(Vec<PartitionCopy>),
    /// The topic is quiet, and the source has all its records.
    Finish(BTreeMap<TopicPartition, Checkpoint>),
}

impl TopicReturn {
    /// Counts one failure for a round. The topic is set up again after a backoff.
    pub fn fail(&mut self, error: String) {
        if self.destination.take().is_some() || self.is_due() {
            self.retry_at = Some(Instant::now() + BACKOFF.delay_after(self.failures));
            self.failures = self.failures.saturating_add(1);
        }
        self.note.error = Some(error);
    }

    pub fn succeed(&mut self) {
        self.retry_at = None;
        self.failures = 0;
        self.note.error = None;
    }

    pub fn is_due(&self) -> bool {
        self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    pub fn warn(&mut self, topic: &str, warning: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&warning) {
            tracing::warn!(topic, "return to the source: {warning}");
            self.warnings.insert(warning);
        }
    }

    pub fn committed(&mut self, partition: &TopicPartition, bytes: usize, chunk: &Chunk) {
        self.committed_at.insert(partition.partition, Instant::now());
        self.meter.bytes += bytes;
        if chunk.has_skipped {
            self.warn(&partition.topic, "records that were already deleted here were skipped".to_owned());
        }
    }

    /// Refuses a chunk that may lack a tombstone. The evidence that it lacks none: a removed record
    /// leaves a gap, and the cleaner keeps a tombstone for `delete.retention.ms`.
    pub fn check_tombstones(&mut self, copy: &PartitionCopy, chunk: &Chunk) -> Result<(), String> {
        let TombstoneAge { max_ms, retention_ms, source_retention_ms } = copy.tombstones;
        // A value that was raised since the switch does not bring a tombstone back.
        if !chunk.has_gaps || max_ms <= retention_ms.min(source_retention_ms.unwrap_or(i64::MAX)) {
            return Ok(());
        }
        let topic: &str = &copy.partition.topic;
        self.warn(topic, DELETIONS_MAY_BE_MISSING.to_owned());
        if max_ms <= retention_ms {
            return Ok(());
        }
        let config = format!("{DELETE_RETENTION}={}", max_ms.saturating_add(RETENTION_MARGIN_MS));
        Err(format!(
            "the return is behind by more than {DELETE_RETENTION}, and compaction has removed records, so keys that \
             were deleted here may stay on the source; to continue, run `{}` here, and after the return delete the \
             keys on the source that this cluster lacks",
            shell::command("rookery config set topic {} {}", &[&topic, &config])
        ))
    }

    /// Refuses a promoted topic without a checkpoint if its first new record on the source is
    /// transactional, as returned ones are. After a failover, such records are expected.
    pub async fn check_progress(
        &self,
        readers: &Readers,
        topic: &LocalTopic,
        stored: &BTreeMap<TopicPartition, String>,
    ) -> Result<(), String> {
        let is_promoted = matches!(topic.mirrored.state, TopicState::Returning { kind: SwitchKind::Promotion, .. });
        let Some(destination) = self.destination.as_ref().filter(|_| is_promoted) else { return Ok(()) };
        for ((id, partition), &source_end) in topic.partitions().into_iter().zip(&destination.ends) {
            if stored.contains_key(&partition) {
                continue;
            }
            let (_, switch_offset) = switch_of(&readers.run.ctx.image(), id);
            let is_large = false;
            let _reservation = readers.reserve(is_large).await;
            let log = readers.log(Side::Source, &partition);
            let mut reader = BatchReader::new(&log, switch_offset..source_end, IsolationLevel::ReadCommitted);
            while let Some(read) = reader.next().await.map_err(|error| Side::Source.failed(&error))? {
                if !read.batch.header().is_transactional() {
                    break;
                }
                if read.is_visible {
                    return Err(format!(
                        "{partition} may have been returned before, but group {OWN_GROUP_PREFIX}{} on the source has \
                         no progress for it; to return all records since the switch, possibly twice, reset that \
                         group to any offset of the topic",
                        readers.run.name
                    ));
                }
            }
        }
        Ok(())
    }

    /// Decides the topic's work in this round, and updates its lag and what it waits for. `stored`
    /// holds the encoded checkpoints.
    pub fn plan(
        &mut self,
        ctx: &MirrorContext,
        topic: &LocalTopic,
        local: &LocalState,
        stored: &BTreeMap<TopicPartition, String>,
    ) -> Result<Work, String> {
        let Some(destination) = self.destination.clone() else { return Ok(Work::Copy(Vec::new())) };
        let is_finishing = matches!(topic.mirrored.state, TopicState::Returning { is_finishing: true, .. });
        let mut waiting_for = if is_finishing { finish_obstacle(topic, local) } else { None };
        let is_quiet = is_finishing && waiting_for.is_none();
        let mut copies = Vec::new();
        let mut checkpoints = BTreeMap::new();
        let mut copied: i64 = 0;
        let mut total: i64 = 0;
        let retention_ms = ctx.config.topic_configs.number(&local.image, &topic.name, DELETE_RETENTION);
        // The mirror last caught up before the switch, so before any record that must return.
        let since_switch_ms = ctx.clock.wall_ms().saturating_sub(topic.mirrored.caught_up_ms.unwrap_or(0));
        for ((id, partition), source_end) in topic.partitions().into_iter().zip(destination.ends) {
            let Some(leader) = local.progress.get(&id) else {
                waiting_for.get_or_insert_with(|| format!("a leader of {partition}"));
                continue;
            };
            let (identity, switch_offset) = switch_of(&local.image, id);
            let restored = Checkpoint::decode(&identity, stored.get(&partition).map_or("", String::as_str))?;
            let is_first = restored.is_none();
            if is_first && source_end != switch_offset {
                let warning = "the source's log did not end at the switch offset, so the clusters' records differ \
                              there; any records of an earlier return are there twice";
                self.warn(&topic.name, warning.to_owned());
            }
            let checkpoint = restored.unwrap_or_else(|| Checkpoint::new(identity, switch_offset, source_end));
            let position = checkpoint.position();
            if !(switch_offset..=leader.log_end).contains(&position) {
                return Err(format!("{partition} was returned up to offset {position}, which is outside its log"));
            }
            // The first checkpoint commits alone. Aborted records before it would move the source's
            // end, and look like those of another producer.
            let limit = if is_first { position } else { leader.last_stable_offset.max(position) };
            copied = copied.saturating_add(position - switch_offset);
            total = total.saturating_add(leader.high_watermark.max(position) - switch_offset);
            checkpoints.insert(partition.clone(), checkpoint.clone());
            let meter = self.partition_meters.entry(id.partition).or_default();
            let behind = meter.measure(position, leader.high_watermark.max(position)).seconds;
            let max_ms = behind.map_or(since_switch_ms, |seconds| (seconds * 1000.0) as i64);
            let is_stale = self.committed_at.get(&id.partition).is_none_or(|at| at.elapsed() > REFRESH_INTERVAL);
            if position < limit || is_first || is_stale {
                let group_offsets = local.groups.as_ref().ok().map(|groups| groups.offsets(&partition));
                let message_bytes = destination.message_bytes;
                let source_retention_ms = destination.delete_retention_ms;
                copies.push(PartitionCopy {
                    topic: topic.id,
                    partition,
                    checkpoint,
                    limit,
                    group_offsets,
                    message_bytes,
                    tombstones: TombstoneAge { max_ms, retention_ms, source_retention_ms },
                });
            }
        }
        let is_known = checkpoints.len() == topic.image.partitions.len();
        self.note.lag = is_known.then(|| self.meter.measure(copied, total));
        self.note.waiting_for = waiting_for;
        Ok(if is_quiet && is_known && copies.is_empty() { Work::Finish(checkpoints) } else { Work::Copy(copies) })
    }
}

/// The identity of a partition's switch, and its offset. A later partition starts at offset 0.
fn switch_of(image: &MetadataImage, id: TopicIdPartition) -> (String, i64) {
    let history = image.mirrors().history(id);
    let offset = history.and_then(|history| history.switch_offset).unwrap_or(0);
    let epoch = history.and_then(|history| history.mirrored_epochs.last()?.end).map_or(0, |epoch| epoch.0);
    (format!("{}/{epoch}/{offset}", id.topic_id), offset)
}

/// What a finishing topic waits for before it is *quiet*: read-only, replicated and without
/// members.
fn finish_obstacle(topic: &LocalTopic, local: &LocalState) -> Option<String> {
    for (id, partition) in topic.partitions() {
        let epoch = local.image.partition(id).map(|state| state.leader_epoch);
        let leader = local.progress.get(&id).filter(|leader| leader.is_read_only && Some(leader.leader_epoch) == epoch);
        let Some(leader) = leader else { return Some(format!("the leader of {partition} to become read-only")) };
        if leader.open_transactions > 0 {
            return Some(format!("the open transactions in {partition} to end"));
        }
        if leader.last_stable_offset < leader.log_end {
            return Some(format!("the last records of {partition} to be replicated"));
        }
    }
    let Ok(groups) = &local.groups else { return Some("the offsets of this cluster's groups".to_owned()) };
    groups
        .active_groups(topic)
        .first()
        .map(|group| format!("the members of group {} to leave this cluster", printable(group)))
}

#[derive(Default)]
struct LagMeter {
    /// Produced since the previous measurement.
    bytes: usize,
    /// The time and the lag of the previous measurement.
    previous: Option<(Instant, i64)>,
    /// An earlier total that the copy has yet to reach, with its time.
    target: Option<(Instant, i64)>,
    /// The source has all records from before this time.
    complete_at: Option<Instant>,
}

impl LagMeter {
    /// Records the progress, and returns the lag. Both arguments count offsets from the same start.
    fn measure(&mut self, copied: i64, total: i64) -> MirrorLag {
        let now = Instant::now();
        let records = total - copied;
        let reached = self.target.take_if(|(_, target_total)| *target_total <= copied).map(|(at, _)| at);
        self.complete_at = if records == 0 { Some(now) } else { reached.or(self.complete_at) };
        self.target.get_or_insert((now, total));
        let (previous_at, previous_records) = self.previous.replace((now, records)).unwrap_or((now, records));
        let elapsed = (now - previous_at).as_secs_f64().max(0.001);
        let gain = (previous_records - records) as f64 / elapsed;
        MirrorLag {
            records: Some(records),
            seconds: self.complete_at.map(|at| (now - at).as_secs_f64()),
            progress: Some(if records == 0 { 1.0 } else { copied as f64 / total as f64 }),
            remaining_seconds: if records == 0 { Some(0.0) } else { (gain > 0.0).then_some(records as f64 / gain) },
            bytes_per_second: (std::mem::take(&mut self.bytes) as f64 / elapsed) as u64,
        }
    }
}
