//! The leader's log starts that a follower has yet to apply. No I/O, no clock.
//!
//! A new log start reads the disk, so it is applied beside the stream, one group at a time.
//!
//! | a log start is | becomes | when |
//! |---|---|---|
//! | due | in flight | no group is in flight |
//! | in flight | done | it is on disk; the next fetch reports it |
//! | in flight | due | it has failed (after a backoff), or the leader's has advanced again |
//! | any | cancelled | the partition is stopped, or has a new leader epoch |
//!
//! # Invariants
//!
//! 1. No fetch reports a log start that is in flight, because the leader would confirm a
//!    DeleteRecords request that a crash could undo.
//! 2. A replica outside the ISR reports no position until its log start is done. DeleteRecords does
//!    not wait for it, so it must not rejoin with the deleted records.

use super::{Fetcher, Pauses};
use crate::partition::log_starts::GROUP_MAX;
use rookery_base::planted::planted;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::collections::BTreeMap;
use std::time::Duration;

/// The log start offset in a leader's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderLogStart {
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub offset: i64,
}

#[derive(Debug)]
struct Pending {
    start: LeaderLogStart,
    is_in_sync: bool,
    failing_since: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct LogStarts {
    pending: BTreeMap<TopicIdPartition, Pending>,
    due: Pauses,
    /// The previous log starts of the group in flight. Cancelling does not stop a write.
    in_flight: BTreeMap<TopicIdPartition, i64>,
}

impl LogStarts {
    pub fn cancel(&mut self, id: TopicIdPartition) {
        self.pending.remove(&id);
        self.due.remove(&id);
    }

    /// Invariant 1: the log start to report, given the one in memory.
    pub fn on_disk(&self, id: TopicIdPartition, log_start: i64) -> i64 {
        let previous = self.in_flight.get(&id).filter(|_| !planted!(ReportUnsyncedLogStart));
        previous.map_or(log_start, |previous| log_start.min(*previous))
    }

    /// Invariant 2: whether fetches must omit the partition.
    pub fn withholds(&self, id: TopicIdPartition) -> bool {
        self.pending.get(&id).is_some_and(|pending| !pending.is_in_sync) && !planted!(RejoinBeforeLogStart)
    }
}

impl Fetcher {
    /// Queues a log start that is above the local one.
    pub(crate) fn queue_log_start(&mut self, start: LeaderLogStart, is_in_sync: bool, now: Duration) {
        if self.state(start.id, start.leader_epoch).is_none() {
            return;
        }
        let LogStarts { pending, due, .. } = &mut self.log_starts;
        let pending = pending.entry(start.id).or_insert_with(|| {
            due.insert(start.id, now);
            Pending { start, is_in_sync, failing_since: None }
        });
        pending.start.offset = pending.start.offset.max(start.offset);
        pending.is_in_sync &= is_in_sync;
    }

    /// When [`next_log_starts`](Self::next_log_starts) has a group.
    pub(crate) fn log_starts_due(&self) -> Option<Duration> {
        self.log_starts.due.first_end().filter(|_| self.log_starts.in_flight.is_empty())
    }

    /// The next group. The caller reports each member as applied or failed.
    pub(crate) fn next_log_starts(&mut self, now: Duration) -> Option<Vec<LeaderLogStart>> {
        self.log_starts_due().filter(|due| *due <= now)?;
        let LogStarts { pending, due, in_flight } = &mut self.log_starts;
        let group = std::iter::from_fn(|| due.pop_ended(now)).take(GROUP_MAX).filter_map(|id| {
            let start = pending.get(&id)?.start;
            in_flight.insert(id, self.partitions.get(&id)?.position.log_start);
            Some(start)
        });
        Some(group.collect())
    }

    /// Records that `start` was applied, and that the log on disk now starts at `log_start`.
    pub(crate) fn log_start_applied(&mut self, start: LeaderLogStart, log_start: i64, now: Duration) {
        self.log_starts.in_flight.remove(&start.id);
        match self.log_starts.pending.get_mut(&start.id) {
            Some(pending) if pending.start != start => {
                pending.failing_since = None;
                self.log_starts.due.insert(start.id, now);
            }
            _ => self.log_starts.cancel(start.id),
        }
        if let Some(state) = self.state(start.id, start.leader_epoch) {
            state.position.log_start = log_start.min(state.position.wanted);
        }
        self.mention(start.id);
    }

    /// Schedules a retry. Returns how long the log start has been failing, unless it is cancelled.
    pub(crate) fn log_start_failed(&mut self, start: LeaderLogStart, now: Duration) -> Option<Duration> {
        let previous = self.log_starts.in_flight.remove(&start.id)?;
        let position = &mut self.partitions.get_mut(&start.id)?.position;
        position.log_start = position.log_start.min(previous);
        self.state(start.id, start.leader_epoch)?;
        let failing_for =
            now.saturating_sub(*self.log_starts.pending.get_mut(&start.id)?.failing_since.get_or_insert(now));
        self.log_starts.due.insert(start.id, now + failing_for.min(self.config.backoff_max).max(self.config.backoff));
        Some(failing_for)
    }
}

#[cfg(test)]
mod tests {
    use super::super::FetchPosition;
    use super::super::tests::*;
    use super::*;
    use rookery_base::planted::{Mistake, plant};

    const START: LeaderLogStart = LeaderLogStart { id: A, leader_epoch: EPOCH, offset: 7 };

    /// Records have arrived while [`START`] is in memory, but not on disk.
    fn in_flight(is_in_sync: bool) -> Fetcher {
        let mut fetcher = fetcher();
        fetcher.queue_log_start(START, is_in_sync, ms(0));
        assert_eq!(fetcher.next_log_starts(ms(0)), Some(vec![START]));
        fetcher.moved(A, EPOCH, FetchPosition { log_start: 7, ..at(15, 10) });
        fetcher
    }

    /// The log start of `A` in the next fetch.
    fn reported(fetcher: &mut Fetcher) -> Option<i64> {
        let request = fetcher.next_request(ms(0)).unwrap();
        fetcher.on_response(answer(vec![]), ms(0));
        request.changed.iter().find(|asked| asked.id == A).map(|asked| asked.log_start)
    }

    #[test]
    fn a_log_start_is_reported_once_it_is_on_disk() {
        let mut fetcher = in_flight(true);
        assert_eq!(reported(&mut fetcher), Some(0));
        fetcher.start(A, LeaderEpoch(4), FetchPosition { log_start: 7, ..at(15, 10) });
        assert_eq!(reported(&mut fetcher), Some(0));
        fetcher.log_start_applied(START, 7, ms(0));
        assert_eq!(reported(&mut fetcher), Some(7));
        let _planted = plant(Mistake::ReportUnsyncedLogStart);
        assert_eq!(reported(&mut in_flight(true)), Some(7));
    }

    #[test]
    fn a_replica_outside_the_isr_reports_no_position_before_its_log_start() {
        let mut fetcher = in_flight(false);
        assert_eq!(reported(&mut fetcher), None);
        fetcher.log_start_applied(START, 7, ms(0));
        assert_eq!(reported(&mut fetcher), Some(7));
        let _planted = plant(Mistake::RejoinBeforeLogStart);
        assert_eq!(reported(&mut in_flight(false)), Some(0));
    }

    #[test]
    fn a_log_start_that_fails_or_advances_again_joins_a_later_group() {
        let mut fetcher = in_flight(true);
        assert_eq!(fetcher.log_start_failed(START, ms(0)), Some(ms(0)));
        assert_eq!(reported(&mut fetcher), Some(0));
        assert_eq!(fetcher.next_log_starts(ms(19)), None);
        assert_eq!(fetcher.next_log_starts(ms(20)), Some(vec![START]));
        let later = LeaderLogStart { offset: 9, ..START };
        fetcher.queue_log_start(later, true, ms(20));
        assert_eq!(fetcher.log_starts_due(), None);
        fetcher.log_start_applied(START, 7, ms(21));
        assert_eq!(fetcher.next_log_starts(ms(21)), Some(vec![later]));
    }
}
