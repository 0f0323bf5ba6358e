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
//! Safety does not depend on this state, which ends with its stream: positions carry the log start
//! that is on disk, and the leader checks it before a replica joins the ISR.

use super::{Fetcher, Pauses};
use crate::partition::log_starts::GROUP_MAX;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The log start offset in a leader's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderLogStart {
    pub id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub offset: i64,
}

#[derive(Debug)]
struct PendingLogStart {
    start: LeaderLogStart,
    failing_since: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct LogStarts {
    pending: BTreeMap<TopicIdPartition, PendingLogStart>,
    due: Pauses,
    /// The group that is being written. A cancelled member stays in it until its write ends.
    in_flight: BTreeSet<TopicIdPartition>,
}

impl LogStarts {
    pub fn cancel(&mut self, id: TopicIdPartition) {
        self.pending.remove(&id);
        self.due.remove(&id);
    }
}

impl Fetcher {
    /// Queues a log start that is above the local one.
    pub(crate) fn queue_log_start(&mut self, start: LeaderLogStart, now: Duration) {
        if self.state(start.id, start.leader_epoch).is_none() {
            return;
        }
        let LogStarts { pending, due, .. } = &mut self.log_starts;
        let pending = pending.entry(start.id).or_insert_with(|| {
            due.insert(start.id, now);
            PendingLogStart { start, failing_since: None }
        });
        pending.start.offset = pending.start.offset.max(start.offset);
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
            in_flight.insert(id);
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
            state.position.log_start = log_start.min(state.position.fetch_offset);
        }
        self.mention(start.id);
    }

    /// Schedules a retry. Returns how long the log start has been failing, unless it is cancelled.
    pub(crate) fn log_start_failed(&mut self, start: LeaderLogStart, now: Duration) -> Option<Duration> {
        self.log_starts.in_flight.remove(&start.id);
        self.state(start.id, start.leader_epoch)?;
        let failing_for =
            now.saturating_sub(*self.log_starts.pending.get_mut(&start.id)?.failing_since.get_or_insert(now));
        self.log_starts.due.insert(start.id, now + failing_for.min(self.config.backoff_max).max(self.config.backoff));
        Some(failing_for)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::*;
    use super::*;

    const START: LeaderLogStart = LeaderLogStart { id: A, leader_epoch: EPOCH, offset: 7 };

    /// The log start of `A` in the next fetch.
    fn reported(fetcher: &mut Fetcher) -> Option<i64> {
        let request = fetcher.next_request(ms(0)).unwrap();
        fetcher.on_response(answer(vec![]), ms(0));
        request.changed.iter().find(|requested| requested.id == A).map(|requested| requested.log_start)
    }

    #[test]
    fn a_log_start_that_fails_or_advances_again_joins_a_later_group() {
        let mut fetcher = fetcher();
        fetcher.queue_log_start(START, ms(0));
        assert_eq!(fetcher.next_log_starts(ms(0)), Some(vec![START]));
        assert_eq!(fetcher.log_start_failed(START, ms(0)), Some(ms(0)));
        assert_eq!(reported(&mut fetcher), Some(0));
        assert_eq!(fetcher.next_log_starts(ms(19)), None);
        assert_eq!(fetcher.next_log_starts(ms(20)), Some(vec![START]));
        let later = LeaderLogStart { offset: 9, ..START };
        fetcher.queue_log_start(later, ms(20));
        assert_eq!(fetcher.log_starts_due(), None);
        fetcher.log_start_applied(START, 7, ms(21));
        assert_eq!(reported(&mut fetcher), Some(7));
        assert_eq!(fetcher.next_log_starts(ms(21)), Some(vec![later]));
    }
}
