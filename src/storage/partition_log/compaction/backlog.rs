//! How much of a log the cleaner may compact, and whether a pass is due.
//!
//! The *head* is the log's newest records, which no pass touches, like Kafka's active segment. The
//! log is compacted below its *clean offset*. Tombstones and markers may be removed only below the
//! *horizon*, which the replica layer sets.

use super::super::{LogState, PartitionLog};
use super::head::AgedPrefix;
use crate::CompactionState;
use crate::error::StorageError;
use rookery_base::mutation::mutation;

/// Records leave a full head all the time. They make a pass due only from this many bytes, or from
/// an eighth of `segment.bytes` if that is less.
const OVERFLOW_BYTES_MIN: u64 = 1 << 20;

/// The settings for cleaning one log.
#[derive(Clone, Copy, Debug)]
pub struct CleanerPolicy {
    /// `min.cleanable.dirty.ratio`.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `segment.bytes`: the size of the head.
    pub segment_bytes: u64,
    /// `segment.ms`: how long a record stays in the head. With 0, there is no head.
    pub segment_ms: i64,
    /// Another replica has compacted up to here, so the head begins no earlier.
    pub peer_clean_offset: i64,
    /// `log.cleaner.io.buffer.load.factor`: how full the offset map may get.
    pub load_factor: f64,
    /// No batch may grow beyond this size: the largest that can be replicated.
    pub batch_bytes_max: usize,
}

impl CleanerPolicy {
    pub(super) fn has_head(&self) -> bool {
        self.segment_ms > 0
    }
}

/// The offsets below which records are committed and transactions are decided.
#[derive(Clone, Copy, Debug)]
pub struct CleanerBounds {
    pub high_watermark: i64,
    pub last_stable_offset: i64,
}

/// The work that a log has for the cleaner.
#[derive(Clone, Copy, Debug, Default)]
pub struct CleanerBacklog {
    /// Whether the policy calls for a pass.
    pub is_due: bool,
    /// Cleanable bytes above the clean offset. Only an upper bound if they do not make a pass due.
    pub dirty_bytes: u64,
    /// Their share of the clean and dirty bytes.
    pub dirty_ratio: f64,
    /// How far the first dirty record is past `max.compaction.lag.ms`.
    pub overdue_ms: i64,
    /// Set if tombstones or markers may be waiting for the horizon to reach this offset.
    pub awaited_horizon: Option<i64>,
}

/// The first dirty batch. It is cached, so that polling a log that is not due reads nothing.
#[derive(Clone, Copy)]
pub(super) struct DirtyStart {
    /// The cache is valid until one of these two changes or a step is written.
    local_start: i64,
    truncations: u64,
    pub last_offset: i64,
    pub timestamp: Option<i64>,
    pub clean_bytes: u64,
    pub aged: Option<AgedPrefix>,
}

impl LogState {
    /// Everything below is replicated, and visible in the store.
    pub(super) fn committed_end(&self, bounds: CleanerBounds) -> i64 {
        bounds.high_watermark.min(self.synced_end).min(self.settled_end())
    }

    /// The cleanable end, before the head and `min.compaction.lag.ms` are applied.
    pub(super) fn decided_end(&mut self, policy: &CleanerPolicy, bounds: CleanerBounds, now_ms: i64) -> i64 {
        let committed_end = self.committed_end(bounds);
        if committed_end < self.log_end {
            let overdue_end = self.arrivals.stored_for(policy.segment_ms.min(policy.max_lag_ms), now_ms);
            self.request_snapshot_of(overdue_end.min(committed_end) - 1);
        }
        // A pass can take a snapshot at the log end itself.
        let mut snapshots = self.snapshots.iter().map(|(taken_at, _)| *taken_at).chain([self.log_end]);
        let mut end = snapshots.rfind(|offset| *offset <= committed_end).unwrap_or(0);
        // The bounds of a tiered log stop at the remote end, and a busy log keeps no snapshot that
        // old. A later one that is committed also spares a recovery the cleaned batches.
        let later = bounds.high_watermark..=self.high_watermark.min(self.synced_end);
        if self.snapshots.iter().any(|(taken_at, _)| later.contains(taken_at)) {
            end = committed_end;
        }
        if !mutation!(CleanOpenTransaction) {
            end = end.min(bounds.last_stable_offset).min(self.last_stable_offset(committed_end));
        }
        end
    }

    /// Tombstones and markers below the result may be removed.
    pub(super) fn expiry_end(&self, policy: &CleanerPolicy, now_ms: i64) -> i64 {
        let stored = &self.cleaner.stored;
        let retention_ms = if mutation!(IgnoreDeleteRetention) { 0 } else { policy.delete_retention_ms };
        let expired_end = stored.expired_end(retention_ms, now_ms);
        if mutation!(ExpireAboveHorizon) { expired_end } else { expired_end.min(stored.state.horizon) }
    }

    /// Whether the last pass may have left a tombstone or marker below `end`.
    pub(super) fn has_expirable_below(&self, end: i64) -> bool {
        self.cleaner.stored.first_expirable.is_some_and(|first| first.max(self.local_start) < end)
    }
}

impl PartitionLog {
    /// The cleaner's work on this log. **Blocks**, but repeated calls read nothing until a pass may
    /// be due.
    pub fn cleaner_backlog(
        &self,
        policy: &CleanerPolicy,
        bounds: CleanerBounds,
        now_ms: i64,
    ) -> Result<CleanerBacklog, StorageError> {
        let _removal = self.removal.lock();
        let mut state = self.state.lock();
        state.check_online()?;
        let CompactionState { clean_offset, horizon, .. } = state.compaction_state();
        // Tombstones or markers may be waiting for the horizon.
        let is_held = clean_offset > horizon && state.has_expirable_below(clean_offset);
        let clean = CleanerBacklog {
            is_due: state.has_expirable_below(state.expiry_end(policy, now_ms)),
            awaited_horizon: is_held.then_some(clean_offset),
            ..CleanerBacklog::default()
        };
        let start = state.dirty_start();
        let decided_end = state.decided_end(policy, bounds, now_ms);
        let size = state.size_bytes();
        drop(state);
        let Some(first) = self.first_dirty_batch(start, decided_end)? else { return Ok(clean) };

        let age_ms = self.state.lock().dirty_age_ms(&first, now_ms);
        let aged = self.aged_prefix(&first, decided_end, policy, now_ms)?;
        let dirty_bytes_min =
            if aged.end > first.last_offset { 0 } else { OVERFLOW_BYTES_MIN.min(policy.segment_bytes / 8) };
        let with_dirty_up_to = |bytes: u64| {
            let dirty_bytes = bytes.saturating_sub(first.clean_bytes);
            let dirty_ratio = dirty_bytes as f64 / bytes.max(1) as f64;
            let is_dirty = dirty_bytes >= dirty_bytes_min && dirty_ratio > policy.min_dirty_ratio;
            let is_due = is_dirty || age_ms >= policy.max_lag_ms;
            let overdue_ms = age_ms.saturating_sub(policy.max_lag_ms).max(0);
            CleanerBacklog { is_due: is_due || clean.is_due, dirty_bytes, dirty_ratio, overdue_ms, ..clean }
        };
        let estimate = with_dirty_up_to(aged.bytes.max(size.saturating_sub(policy.segment_bytes)));
        if !estimate.is_due {
            return Ok(estimate);
        }
        let end = self.cleanable_end(start, decided_end, policy, now_ms)?;
        Ok(if end > first.last_offset { with_dirty_up_to(self.bytes_below(end)?) } else { clean })
    }

    /// Applies the head and `min.compaction.lag.ms`. For the latter, a batch is old enough by its
    /// timestamp, as in Kafka, or by its arrival, so that a future timestamp stops nothing.
    pub(super) fn cleanable_end(
        &self,
        start: i64,
        decided_end: i64,
        policy: &CleanerPolicy,
        now_ms: i64,
    ) -> Result<i64, StorageError> {
        let end = self.head_start(start, decided_end, policy, now_ms)?;
        if policy.min_lag_ms <= 0 {
            return Ok(end);
        }
        let recent = self.state.lock().arrivals.stored_for(policy.min_lag_ms, now_ms).max(start);
        let young = self.first_batch_after(now_ms.saturating_sub(policy.min_lag_ms), recent..end)?;
        Ok(young.unwrap_or(end))
    }

    pub(super) fn first_dirty_batch(&self, start: i64, end: i64) -> Result<Option<DirtyStart>, StorageError> {
        let state = self.state.lock();
        let local_start = state.local_start;
        let truncations = state.truncations;
        let is_valid = |cached: &DirtyStart| cached.local_start == local_start && cached.truncations == truncations;
        if let Some(cached) = state.cleaner.dirty_start.filter(is_valid) {
            return Ok((cached.last_offset < end).then_some(cached));
        }
        drop(state);
        let Some(stored) = self.check_read(self.batches(start..end, 0).next().transpose())? else { return Ok(None) };
        let timestamp = stored.header.ok().map(|header| header.record_timestamp(0)).filter(|time| *time >= 0);
        let clean_bytes = self.bytes_below(start)?;
        let first = DirtyStart {
            local_start,
            truncations,
            last_offset: stored.last_offset,
            timestamp,
            clean_bytes,
            aged: None,
        };
        self.state.lock().cleaner.dirty_start = Some(first);
        Ok(Some(first))
    }
}
