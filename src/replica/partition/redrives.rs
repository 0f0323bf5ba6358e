//! Orders retention and *redrives*, which make finished records of a queue unfinished again.
//!
//! Retention acts on a report of the queue's progress, which a redrive can outdate. Both run on the
//! partition's leader.
//!
//! # Invariant
//!
//! Of a deletion and a redrive that overlap, the later one yields. Retention claims no record if a
//! redrive has run since it requested the report, and a redrive takes no record that is claimed.

use super::Partition;
use rookery_raft::ids::LeaderEpoch;
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Redrives {
    running: u32,
    last_ended: Option<Instant>,
    /// The log start that retention has claimed. Another leader epoch may have another log.
    claimed: Option<(LeaderEpoch, i64)>,
}

/// A running redrive. Keep it until the coordinator has committed the redrive.
pub struct RedriveGuard {
    partition: Arc<Partition>,
    /// Retention is deleting the records below this offset, or has deleted them.
    pub first_offset: i64,
}

impl Drop for RedriveGuard {
    fn drop(&mut self) {
        let mut redrives = self.partition.redrives.lock();
        redrives.running -= 1;
        redrives.last_ended = Some(Instant::now());
    }
}

impl Partition {
    /// Outdates every report that is requested before the guard is dropped.
    pub fn begin_redrive(self: &Arc<Self>) -> RedriveGuard {
        let (_, leader_epoch) = self.role();
        let mut redrives = self.redrives.lock();
        redrives.running += 1;
        let claimed = redrives.claimed.filter(|(epoch, _)| *epoch == leader_epoch);
        RedriveGuard { partition: self.clone(), first_offset: claimed.map_or(0, |(_, offset)| offset) }
    }

    /// Claims the records below `offset` for deletion. Returns false if the reports that were
    /// requested from `requested_at` on may be outdated.
    pub fn claim_expired(&self, leader_epoch: LeaderEpoch, offset: i64, requested_at: Instant) -> bool {
        let mut redrives = self.redrives.lock();
        let is_current = redrives.running == 0 && redrives.last_ended.is_none_or(|ended| ended < requested_at);
        if is_current {
            redrives.claimed = redrives.claimed.max(Some((leader_epoch, offset)));
        }
        is_current
    }
}
