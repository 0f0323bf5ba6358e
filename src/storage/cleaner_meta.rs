//! The log cleaner's persistent state for one partition. It is part of the partition's metadata, so
//! it changes atomically with the batches that it describes.
//!
//! A *pass* is one run of the cleaner over a log. A *position* is a byte count in the time index,
//! and a *shift* corrects positions for the bytes that a pass has removed below them.

use bytes::{Buf, BufMut};

/// Ranges that are added within this fraction of `delete.retention.ms` are merged.
const RANGES_PER_RETENTION: i64 = 16;
/// Reached only if `delete.retention.ms` or the clock keeps changing.
const RANGES_MAX: usize = 32;

/// How far a log is compacted: the part that replicas exchange.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    /// Below it, each key occurs at most once, and no data batch is aborted or transactional.
    pub clean_offset: i64,
    /// Tombstones and markers are removed only below this offset. The replica layer raises it as
    /// all replicas clean their logs.
    pub horizon: i64,
    /// Records may be missing because of records below this offset. A copy inherits it from its
    /// leader, so it may be above the log end.
    pub basis_offset: i64,
    /// The leader epoch of the record before `basis_offset`.
    pub basis_epoch: i32,
    /// The last leader epoch whose leader was elected with a log that lacked its basis. Only the
    /// replica layer reads it.
    pub lineage: i32,
}

/// By `time_ms`, all replicas had cleaned everything below `end_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CleanedRange {
    end_offset: i64,
    time_ms: i64,
}

/// The time index positions from `offset` on still count `bytes` that were removed below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shift {
    offset: i64,
    /// Negative if batches grew when they were compressed again, and after a backfill.
    bytes: i64,
}

/// The cleaner's stored state. The default is the state of a log that was never cleaned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CleanerMeta {
    pub state: CompactionState,
    /// The largest high watermark that a pass has relied on.
    pub committed_end: i64,
    /// The first tombstone or marker that the last pass kept only because it had not expired.
    pub first_expirable: Option<i64>,
    /// Ascending by offset, and none ends above the horizon.
    cleaned: Vec<CleanedRange>,
    /// Ascending by offset. A pass carries one along and absorbs those that it passes, so there is
    /// more than one only during a pass or after a cancelled one.
    shifts: Vec<Shift>,
}

impl CleanerMeta {
    /// `delete.retention.ms` has started for everything below the result.
    pub fn retention_started_end(&self) -> i64 {
        self.cleaned.last().map_or(0, |range| range.end_offset)
    }

    /// Starts `delete.retention.ms` for the offsets from [`Self::retention_started_end`] to
    /// `end_offset`.
    pub fn start_retention(&mut self, end_offset: i64, retention_ms: i64, now_ms: i64) {
        // Dropping a range merges it into the next one, which only delays its expiry.
        let resolution = (retention_ms / RANGES_PER_RETENTION).max(1);
        self.cleaned.pop_if(|last| last.time_ms / resolution == now_ms / resolution);
        self.cleaned.push(CleanedRange { end_offset, time_ms: now_ms });
        let expired = self.expired(retention_ms, now_ms).count();
        let excess = self.cleaned.len().saturating_sub(RANGES_MAX);
        self.cleaned.drain(..expired.saturating_sub(1).max(excess));
    }

    /// Cancels `delete.retention.ms` above the horizon. It starts again when the horizon gets
    /// there.
    pub fn cancel_retention_above_horizon(&mut self) {
        for range in &mut self.cleaned {
            range.end_offset = range.end_offset.min(self.state.horizon);
        }
    }

    /// All replicas had cleaned everything below the result at least `retention_ms` ago.
    pub fn expired_end(&self, retention_ms: i64, now_ms: i64) -> i64 {
        self.expired(retention_ms, now_ms).last().map_or(0, |range| range.end_offset)
    }

    fn expired(&self, retention_ms: i64, now_ms: i64) -> impl Iterator<Item = &CleanedRange> {
        self.cleaned.iter().take_while(move |range| now_ms.saturating_sub(range.time_ms) >= retention_ms)
    }

    /// The removed bytes that the position of a time index entry at `last_offset` still counts.
    /// `i64::MAX` stands for the open chunk.
    pub fn shift_at(&self, last_offset: i64) -> i64 {
        self.shifts.iter().filter(|shift| shift.offset <= last_offset).map(|shift| shift.bytes).sum()
    }

    /// `position` without the removed bytes that [`Self::shift_at`] returns.
    pub fn net_position(&self, position: u64, last_offset: i64) -> u64 {
        position.saturating_add_signed(-self.shift_at(last_offset))
    }

    /// Positions below `offset` are exact from now on, and the next ones are too large by `bytes`.
    pub fn set_shift(&mut self, offset: i64, bytes: i64) {
        self.forget_shifts(offset);
        self.shifts.insert(0, Shift { offset, bytes });
    }

    /// Drops the shifts up to `last_offset`. The log's start position is now that of the entry
    /// there, shifts included.
    pub fn forget_shifts(&mut self, last_offset: i64) {
        self.shifts.retain(|shift| shift.offset > last_offset);
    }

    /// Drops the shifts above the log's new `end`.
    pub fn truncate_shifts(&mut self, end: i64) {
        self.shifts.retain(|shift| shift.offset <= end);
    }

    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_i64(self.state.clean_offset);
        out.put_i64(self.state.horizon);
        out.put_i64(self.state.basis_offset);
        out.put_i32(self.state.basis_epoch);
        out.put_i32(self.state.lineage);
        out.put_i64(self.committed_end);
        out.put_i64(self.first_expirable.unwrap_or(-1));
        out.put_u32(self.cleaned.len() as u32);
        for range in &self.cleaned {
            out.put_i64(range.end_offset);
            out.put_i64(range.time_ms);
        }
        out.put_u32(self.shifts.len() as u32);
        for shift in &self.shifts {
            out.put_i64(shift.offset);
            out.put_i64(shift.bytes);
        }
    }

    /// `None` if the input ends too early.
    pub fn decode(input: &mut &[u8]) -> Option<Self> {
        let state = CompactionState {
            clean_offset: input.try_get_i64().ok()?,
            horizon: input.try_get_i64().ok()?,
            basis_offset: input.try_get_i64().ok()?,
            basis_epoch: input.try_get_i32().ok()?,
            lineage: input.try_get_i32().ok()?,
        };
        let committed_end = input.try_get_i64().ok()?;
        let first_expirable = Some(input.try_get_i64().ok()?).filter(|offset| *offset >= 0);
        let mut cleaned = Vec::new();
        for _ in 0..input.try_get_u32().ok()? {
            cleaned.push(CleanedRange { end_offset: input.try_get_i64().ok()?, time_ms: input.try_get_i64().ok()? });
        }
        let mut shifts = Vec::new();
        for _ in 0..input.try_get_u32().ok()? {
            shifts.push(Shift { offset: input.try_get_i64().ok()?, bytes: input.try_get_i64().ok()? });
        }
        let mut meta = Self { state, committed_end, first_expirable, cleaned, shifts };
        // Earlier releases started the retention at this replica's own pass.
        meta.cancel_retention_above_horizon();
        Some(meta)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_expire_no_earlier_than_the_retention_and_at_most_a_sixteenth_later() {
        let mut meta = CleanerMeta::default();
        for now_ms in 1..5000 {
            meta.start_retention(now_ms, 1600, now_ms);
            let due = (now_ms - 1600).max(0);
            assert!((due - 100..=due).contains(&meta.expired_end(1600, now_ms)), "at {now_ms}");
            assert!(meta.cleaned.len() <= 18);
        }
    }

    #[test]
    fn a_retention_that_an_earlier_release_started_above_the_horizon_is_cancelled() {
        let mut meta = CleanerMeta::default();
        meta.state.horizon = 2;
        meta.start_retention(7, 100, 0);
        let mut bytes = Vec::new();
        meta.encode(&mut bytes);
        assert_eq!(CleanerMeta::decode(&mut &bytes[..]).unwrap().expired_end(100, 100), 2);
    }

    #[test]
    fn the_state_is_decoded_as_encoded_and_never_from_a_prefix() {
        let state = CompactionState { clean_offset: 1, horizon: 2, basis_offset: 3, basis_epoch: 4, lineage: 5 };
        let mut meta = CleanerMeta { state, committed_end: 6, first_expirable: Some(0), ..CleanerMeta::default() };
        meta.start_retention(1, 8, 9);
        meta.set_shift(10, -11);
        let mut bytes = Vec::new();
        meta.encode(&mut bytes);
        assert_eq!(CleanerMeta::decode(&mut &bytes[..]), Some(meta));
        assert!((0..bytes.len()).all(|length| CleanerMeta::decode(&mut &bytes[..length]).is_none()));
    }
}
