//! The head of a log: its newest records, which a compaction pass neither reads keys from nor
//! changes.
//!
//! It stands for Kafka's active segment, but slides instead of rolling. So replicas need not agree
//! on boundaries, nothing is stored, and no moment exposes the records that have just arrived.
//!
//! # Invariants
//!
//! 1. A batch leaves the head only on this evidence:
//!    - At least `segment.bytes` of batches follow it.
//!    - It is `segment.ms` old.
//!    - It is half of `max.compaction.lag.ms` old, and the first dirty batch has reached that lag.
//!      Without the margin, a busy log would be due again as soon as a pass ends.
//!    - Another replica has compacted it, and waits for this one.
//!
//!    A low disk is no such evidence: a refused write can be retried, but a removed update is
//!    gone.
//! 2. A batch ages from its arrival, so no timestamp shortens or extends its time in the head.
//! 3. The arrival of a batch that an open found is unknown, so its timestamp also counts. Otherwise
//!    restarts could delay compaction for ever. As in Kafka, `segment.ms` is then measured against
//!    a later batch, so a log whose timestamps are all old keeps its head.
//! 4. Nor does a timestamp end `segment.ms` for a batch whose stored append time is more recent. So
//!    a restart does not expose a backfill.

use super::super::{LogState, PartitionLog};
use super::backlog::{CleanerPolicy, DirtyStart};
use crate::error::StorageError;

/// The clock that timestamps are compared with advances in this many steps per age.
const STEPS_PER_AGE: i64 = 16;

/// Which batches are too old for the head. It changes rarely, so it is the key of a cache.
#[derive(Clone, Copy, PartialEq, Eq)]
struct AgeLimit {
    /// All batches below it have been stored for long enough.
    stored_end: i64,
    timestamps: Option<TimestampLimit>,
}

/// The limit for the batches that the open found.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TimestampLimit {
    found_end: i64,
    /// No batch from here on is old enough, whatever its timestamp.
    recent_start: i64,
    now_ms: i64,
    age_ms: i64,
    /// `max.compaction.lag.ms` is a deadline, so it does not wait for a later batch.
    is_overdue: bool,
}

/// The part of a log that has left the head because of its age.
#[derive(Clone, Copy)]
pub(super) struct AgedPrefix {
    limit: AgeLimit,
    pub end: i64,
    pub bytes: u64,
}

impl LogState {
    /// The age of the first dirty batch. Its timestamp counts as far as its arrival allows.
    pub(super) fn dirty_age_ms(&self, first: &DirtyStart, now_ms: i64) -> i64 {
        let arrival = self.arrivals.interval_of(first.last_offset, now_ms);
        let earliest = if first.last_offset < self.arrivals.found_end() { 0 } else { *arrival.start() };
        let time_ms = first.timestamp.unwrap_or(i64::MAX).max(earliest).min(*arrival.end());
        now_ms.saturating_sub(time_ms).max(0)
    }

    fn age_limit(&mut self, first: &DirtyStart, decided_end: i64, policy: &CleanerPolicy, now_ms: i64) -> AgeLimit {
        let is_overdue = self.dirty_age_ms(first, now_ms) >= policy.max_lag_ms;
        let lag_ms = if is_overdue { policy.max_lag_ms - policy.max_lag_ms / 2 } else { i64::MAX };
        let age_ms = policy.segment_ms.min(lag_ms);
        let stored_end = self.arrivals.stored_for(age_ms, now_ms).max(self.dirty_start()).min(decided_end);
        let found_end = self.arrivals.found_end().min(decided_end);
        let now_ms = now_ms - now_ms % (age_ms / STEPS_PER_AGE).max(1);
        let recent = self.append_times.first_known_after(now_ms.saturating_sub(age_ms), stored_end);
        let recent_start = recent.filter(|_| !is_overdue).map_or(found_end, |recent| recent.min(found_end));
        let timestamps = (stored_end < recent_start).then_some(TimestampLimit {
            found_end,
            recent_start,
            now_ms,
            age_ms,
            is_overdue,
        });
        AgeLimit { stored_end, timestamps }
    }
}

impl PartitionLog {
    /// Where the head begins, at most `decided_end`. The caller holds `removal`. **Blocks.**
    pub(super) fn head_start(
        &self,
        start: i64,
        decided_end: i64,
        policy: &CleanerPolicy,
        now_ms: i64,
    ) -> Result<i64, StorageError> {
        if !policy.has_head() {
            return Ok(decided_end);
        }
        let Some(first) = self.first_dirty_batch(start, decided_end)? else { return Ok(decided_end) };
        // Evidence: invariant 1.
        let by_age = self.aged_prefix(&first, decided_end, policy, now_ms)?.end;
        let by_size = self.end_of_chunks_followed_by(policy.segment_bytes, by_age..decided_end)?;
        self.extend_to_peer(by_size, decided_end, policy.peer_clean_offset)
    }

    /// Reads nothing while the limit is unchanged. The caller holds `removal`. **Blocks.**
    pub(super) fn aged_prefix(
        &self,
        first: &DirtyStart,
        decided_end: i64,
        policy: &CleanerPolicy,
        now_ms: i64,
    ) -> Result<AgedPrefix, StorageError> {
        let mut state = self.state.lock();
        if !policy.has_head() {
            let limit = AgeLimit { stored_end: decided_end, timestamps: None };
            return Ok(AgedPrefix { limit, end: decided_end, bytes: state.size_bytes() });
        }
        let limit = state.age_limit(first, decided_end, policy, now_ms);
        drop(state);
        if let Some(cached) = first.aged.filter(|cached| cached.limit == limit) {
            return Ok(cached);
        }
        let end = match limit.timestamps {
            Some(timestamps) => self.end_of_old_timestamps(limit.stored_end, timestamps)?,
            None => limit.stored_end,
        };
        let bytes = if end > first.last_offset { self.bytes_below(end)? } else { first.clean_bytes };
        let aged = AgedPrefix { limit, end, bytes };
        if let Some(cached) = &mut self.state.lock().cleaner.dirty_start {
            cached.aged = Some(aged);
        }
        Ok(aged)
    }

    fn end_of_old_timestamps(&self, start: i64, limit: TimestampLimit) -> Result<i64, StorageError> {
        let TimestampLimit { found_end, recent_start, mut now_ms, age_ms, is_overdue } = limit;
        if !is_overdue {
            let last = self.check_read(self.batches(found_end - 1..found_end, 0).next().transpose())?;
            let Some(header) = last.and_then(|last| last.header.ok()) else { return Ok(start) };
            now_ms = now_ms.min(header.max_timestamp);
        }
        let young = self.first_batch_after(now_ms.saturating_sub(age_ms), start..recent_start)?;
        Ok(young.unwrap_or(recent_start).max(start))
    }

    /// Raises `end` to a peer's clean offset. That lies inside a batch if the peer's map was full,
    /// and a pass maps only batches that end within its range.
    fn extend_to_peer(&self, end: i64, decided_end: i64, clean_offset: i64) -> Result<i64, StorageError> {
        if clean_offset <= end {
            return Ok(end);
        }
        let next = self.check_read(self.batches(clean_offset..decided_end, 0).next().transpose())?;
        let split = next.filter(|next| next.header.as_ref().is_ok_and(|header| header.base_offset < clean_offset));
        Ok(split.map_or(clean_offset, |batch| batch.last_offset + 1).min(decided_end))
    }
}
