//! Maintains a log's [`AppendTimes`], the coarse wall-clock times of its appends: stores them in
//! the log's metadata, and copies them from the leader to a follower that catches up.
//!
//! # Invariants
//!
//! 1. The times cause no write of their own. They are part of every write of the metadata, such
//!    as a checkpoint, once [`PartitionLog::store_append_times`] has allowed that.
//! 2. The first append after a pause of [`PAUSE_MS`] includes the metadata. So a record that a
//!    crash leaves without a time is not much younger than the last one that has a time.
//! 3. Only a replica that copies records has times beyond its log end, and they are never stored.

use super::{LogState, PartitionLog};
use crate::append_times::AppendTimes;
use crate::leader_epoch_cache::OffsetAndEpoch;
use std::ops::{Range, RangeInclusive};

const PAUSE_MS: i64 = 60_000;

/// A leader's times for a follower that copies its records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopiedTimes {
    /// The first offset that `times` describes.
    pub from_offset: i64,
    /// The times up to the end of the copied batches.
    pub times: AppendTimes,
}

impl LogState {
    /// The times to store with the log as it is.
    pub(super) fn stored_times(&self) -> AppendTimes {
        if self.stores_append_times {
            self.append_times.within(self.log_start..self.log_end)
        } else {
            AppendTimes::default()
        }
    }

    /// The times to store with an append that ends at `log_end`.
    pub(super) fn stored_times_after(&self, log_end: i64, now_ms: i64) -> AppendTimes {
        if !self.stores_append_times {
            return AppendTimes::default();
        }
        let mut times = self.append_times.clone();
        times.record(self.log_end..log_end, now_ms);
        times.within(self.log_start..log_end)
    }

    /// Whether an append that ends at `log_end` must store its time (invariant 2).
    pub(super) fn ends_pause(&self, log_end: i64, now_ms: i64) -> bool {
        self.stores_append_times
            && self.append_times.end_offset() < log_end
            && self.append_times.latest_ms().is_none_or(|latest_ms| now_ms.saturating_sub(latest_ms) >= PAUSE_MS)
    }
}

impl PartitionLog {
    /// Includes the append times in later writes of the metadata. Needs `metadata.version` 9.
    pub fn store_append_times(&self) {
        self.state.lock().stores_append_times = true;
    }

    /// The wall-clock times between which `offset` was appended. The interval is never empty, and
    /// begins at 0 if nothing is known. Reads nothing.
    pub fn appended_ms(&self, offset: i64, now_ms: i64) -> RangeInclusive<i64> {
        self.state.lock().append_times.interval_of(offset, now_ms)
    }

    /// The times of `offsets`, for a follower that copies them.
    pub fn copy_append_times(&self, offsets: Range<i64>) -> CopiedTimes {
        CopiedTimes { from_offset: offsets.start, times: self.state.lock().append_times.within(offsets) }
    }

    /// Announces that the next appends, up to `committed_end`, copy old records. They get the
    /// leader's times, or else count as unobserved. Does nothing unless the log ends at `expected`.
    pub fn expect_old_records(
        &self,
        expected: OffsetAndEpoch,
        committed_end: i64,
        leader: Option<&CopiedTimes>,
        now_ms: i64,
    ) {
        let mut state = self.state.lock();
        if state.end() != expected {
            return;
        }
        match leader {
            Some(leader) => state.append_times.replace_from(leader.from_offset, &leader.times),
            None => state.append_times.cover(committed_end, now_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Rig, append_options, rig_with};
    use crate::batch_header::testing::TestBatch;
    use crate::{ReadLimit, TimestampType};
    use rookery_raft::ids::LeaderEpoch;

    const HOUR: i64 = 3_600_000;
    const T0: i64 = 1000 * HOUR;

    fn storing() -> Rig {
        let rig = rig_with(0);
        rig.log.store_append_times();
        rig
    }

    fn append(rig: &Rig, now_ms: i64) {
        rig.log
            .append_as_leader(TestBatch::default().build(), append_options(TimestampType::CreateTime, now_ms))
            .unwrap();
        rig.store.commit();
    }

    /// Copies the leader's next batch.
    fn copy(leader: &Rig, follower: &Rig, now_ms: i64) {
        let end = follower.log.end();
        let read = leader.log.read(end.offset, i64::MAX, ReadLimit { max_bytes: 1, at_least_one: true }).unwrap();
        follower.log.append_as_follower(read.batches[0].clone(), end, now_ms).unwrap();
        follower.store.commit();
    }

    #[test]
    fn times_survive_a_crash_and_those_since_the_last_checkpoint_are_bounded() {
        let rig = storing();
        for now_ms in [T0, T0 + HOUR, T0 + HOUR + 5000] {
            append(&rig, now_ms);
        }
        let rig = rig.restarted(T0 + 2 * HOUR);
        let expected = [T0..=T0, T0 + HOUR..=T0 + HOUR, T0 + HOUR..=T0 + 2 * HOUR];
        assert_eq!([0, 1, 2].map(|offset| rig.log.appended_ms(offset, T0 + 9 * HOUR)), expected);
        rig.log.checkpoint(3).unwrap();
        rig.store.commit();
        let rig = rig.restarted(T0 + 3 * HOUR);
        assert_eq!([0, 1, 2].map(|offset| rig.log.appended_ms(offset, T0 + 9 * HOUR)), expected);
    }

    #[test]
    fn nothing_is_stored_until_it_is_allowed() {
        let rig = rig_with(0);
        append(&rig, T0);
        rig.log.checkpoint(1).unwrap();
        rig.store.commit();
        assert_eq!(rig.log.appended_ms(0, T0 + HOUR), T0..=T0);
        assert_eq!(rig.restarted(T0 + HOUR).log.appended_ms(0, T0 + 2 * HOUR), 0..=T0 + HOUR);
    }

    #[test]
    fn stored_times_do_not_shorten_the_protection_from_retention_after_a_start() {
        let rig = storing();
        append(&rig, T0);
        let rig = rig.restarted(T0 + 2 * HOUR);
        assert_eq!(rig.log.retention_candidate(T0 + 2 * HOUR + 1000, HOUR, -1, 1), Ok(None));
        assert_eq!(rig.log.retention_candidate(T0 + 3 * HOUR, HOUR, -1, 1), Ok(Some(1)));
    }

    #[test]
    fn a_late_copy_has_its_leaders_times_or_else_counts_as_unobserved() {
        let leader = storing();
        append(&leader, T0);
        append(&leader, T0 + HOUR);
        let now_ms = T0 + 5 * HOUR;
        let sent = leader.log.copy_append_times(0..2);
        for (sent, expected) in [(Some(&sent), [T0..=T0, T0 + HOUR..=T0 + HOUR]), (None, [0..=now_ms, 0..=now_ms])] {
            let follower = storing();
            follower.log.expect_old_records(follower.log.end(), 2, sent, now_ms);
            copy(&leader, &follower, now_ms);
            copy(&leader, &follower, now_ms);
            follower.log.checkpoint(2).unwrap();
            follower.store.commit();
            let follower = follower.restarted(now_ms + HOUR);
            assert_eq!([0, 1].map(|offset| follower.log.appended_ms(offset, now_ms + HOUR)), expected);
        }
    }

    #[test]
    fn a_new_leader_forgets_the_times_of_records_that_it_never_copied() {
        let rig = storing();
        rig.log.expect_old_records(rig.log.end(), 100, None, T0);
        rig.log.assign_leader_epoch(LeaderEpoch(1)).unwrap();
        append(&rig, T0 + HOUR);
        assert_eq!(rig.log.appended_ms(0, T0 + 2 * HOUR), T0 + HOUR..=T0 + HOUR);
    }
}
