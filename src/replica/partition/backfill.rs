//! Finds the uploaded records that a replica lacks although `local.retention.*` would keep them.
//!
//! A replica's *target* is an offset below which its local retention keeps nothing. It lacks
//! records while its local start (the first offset on its disk) is above that: after it restarted
//! empty at the end of the uploaded records, or after a shortage of disk space, or a raised limit.
//! `replica_manager/backfill.rs` downloads them.
//!
//! # Invariants
//!
//! 1. A target holds only for the limits of its lookup. It may be too low.
//! 2. Local retention raises the target with the local start. So nothing that it deletes is
//!    downloaded again, and a complete replica sends the bucket no request.
//! 3. Local retention by time waits for a running backfill, which may have to pass old timestamps.

use super::remote_read::bucket_error;
use super::{Partition, Role};
use crate::error::ReplicaError;
use parking_lot::Mutex;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::retention_hold::HoldConfig;
use rookery_raft::tiering::TieringConfig;
use rookery_storage::StorageError;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// A target that is not reached is looked up again after this long, because records expire.
const TARGET_AGE_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy)]
struct Target {
    config: TieringConfig,
    offset: i64,
    found_at: Instant,
    /// The local start at `found_at`.
    local_start: i64,
    is_running: bool,
}

/// The targets of a broker's replicas. Its lock is taken last.
#[derive(Default)]
pub(crate) struct BackfillTargets(Mutex<BTreeMap<TopicIdPartition, Target>>);

impl BackfillTargets {
    fn get(&self, id: TopicIdPartition, config: TieringConfig) -> Option<Target> {
        self.0.lock().get(&id).copied().filter(|target| target.config == config)
    }

    fn set(&self, id: TopicIdPartition, config: TieringConfig, missing: Range<i64>) {
        let mut targets = self.0.lock();
        let is_running = targets.get(&id).is_some_and(|old| old.is_running && old.config == config);
        targets.insert(
            id,
            Target { config, offset: missing.start, local_start: missing.end, found_at: Instant::now(), is_running },
        );
    }

    /// Records which backfills are running, and drops the targets for which `is_running` returns
    /// `None`: those of replicas that are gone, or no longer tiered.
    pub fn update(&self, is_running: impl Fn(TopicIdPartition) -> Option<bool>) {
        self.0.lock().retain(|id, target| is_running(*id).inspect(|running| target.is_running = *running).is_some());
    }

    /// Returns the new local start that `candidate` computes for local retention, or `None` while a
    /// backfill is running (invariant 3). Raises a complete replica's target to it (invariant 2).
    pub fn local_retention(
        &self,
        partition: &Partition,
        config: TieringConfig,
        candidate: impl FnOnce() -> Result<Option<i64>, StorageError>,
    ) -> Result<Option<i64>, StorageError> {
        let is_complete = partition.possibly_missing(config).is_empty();
        if !is_complete && self.get(partition.id(), config).is_some_and(|target| target.is_running) {
            return Ok(None);
        }
        let start = candidate()?;
        if let Some(start) = start.filter(|_| is_complete) {
            self.set(partition.id(), config, start..start);
        }
        Ok(start)
    }
}

impl Partition {
    /// Whether this replica is in sync, and nothing else rewrites its log or its uploaded part.
    pub(crate) fn may_backfill(&self) -> bool {
        let role = self.role.read();
        role.is_in_isr
            && role.role != Role::Offline
            && role.log.held_from().is_none()
            && !role.log.is_being_copied()
            && role.log.salvage_loss().is_none()
            && !self.context.image.load().cluster.history().is_recovering()
    }

    /// The bytes by which the log is below `local.retention.bytes`.
    pub(crate) fn bytes_below_limit(&self, config: TieringConfig) -> u64 {
        match u64::try_from(config.local_retention_bytes) {
            Ok(limit) if !self.keeps_everything(config) => limit.saturating_sub(self.log().size_bytes()),
            _ => u64::MAX,
        }
    }

    /// Whether local retention equals the topic's total retention, so that the replica should have
    /// every record from the log start on.
    fn keeps_everything(&self, config: TieringConfig) -> bool {
        let image = self.context.image.load();
        let Some(topic) = image.topics.by_id(self.id.topic_id) else { return false };
        let topic_limit = |name| self.context.topic_configs.number(&image, &topic.name, name).max(-1);
        config.local_retention_ms == topic_limit("retention.ms")
            && config.local_retention_bytes == topic_limit("retention.bytes")
            && image.is_retention_bound(&topic.name)
            && !self.follows_source_retention()
            && HoldConfig::of(&image, &topic.name).is_none()
    }

    /// A range that contains the [`missing_offsets`](Self::missing_offsets). Does no I/O.
    pub(crate) fn possibly_missing(&self, config: TieringConfig) -> Range<i64> {
        let mut offsets = self.remote_offsets();
        if !offsets.is_empty() {
            let target = self.context.backfills.get(self.id, config).map_or(0, |target| target.offset);
            offsets.start = offsets.start.max(target).max(self.remote_pointer().map_or(0, |pointer| pointer.log_start));
        }
        if offsets.is_empty() || self.bytes_below_limit(config) == 0 { 0..0 } else { offsets }
    }

    /// The offsets from the target to the local start. A limit on the size may need only the last
    /// of these.
    pub(crate) async fn missing_offsets(&self, config: TieringConfig) -> Result<Range<i64>, ReplicaError> {
        let mut offsets = self.possibly_missing(config);
        let targets = &self.context.backfills;
        let is_recent =
            |target: Target| target.found_at.elapsed() < TARGET_AGE_MAX && offsets.end <= target.local_start;
        if offsets.is_empty() || targets.get(self.id, config).is_some_and(is_recent) {
            return Ok(offsets);
        }
        if config.local_retention_ms >= 0 && !self.keeps_everything(config) {
            let (remote, pointer) = self.remote_tier(offsets.end - 1)?;
            let now_ms = self.context.clock.wall_ms();
            if !self.context.stalls.clock().trusts(now_ms) {
                return Err(bucket_error("this node's clock is not confirmed"));
            }
            let oldest_ms = now_ms.saturating_sub(config.local_retention_ms);
            let first = match pointer.max_timestamp < oldest_ms {
                true => None,
                false => {
                    remote.offset_for_time(self.id, &pointer, offsets.clone(), oldest_ms).await.map_err(bucket_error)?
                }
            };
            let first = first.map(|batch| RecordBatchHeader::parse(&batch)).transpose().map_err(bucket_error)?;
            offsets.start = first.map_or(offsets.end, |header| header.base_offset.clamp(offsets.start, offsets.end));
        }
        targets.set(self.id, config, offsets.clone());
        Ok(offsets)
    }

    /// An upper bound on the uploaded records that this replica lacks and should have. Without
    /// `config`, it should have all.
    pub async fn missing_records(&self, config: Option<TieringConfig>) -> i64 {
        let log_end = self.log().offsets().log_end;
        let below = match config {
            Some(config) => self.missing_offsets(config).await.unwrap_or_else(|_| self.possibly_missing(config)),
            None => self.remote_offsets(),
        };
        // A log that is about to be replaced counts as empty.
        let log_end = if self.is_rebuilding() { 0 } else { log_end };
        let above = self.remote_pointer().map_or(0, |pointer| pointer.end - log_end.max(pointer.log_start));
        (below.end - below.start).max(0).saturating_add(above.max(0))
    }
}
