//! Idle replicas, which lag checks, checkpoints and gauges skip.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | active | idle | a checkpoint finds that time alone can change nothing (see below) |
//! | idle | active | before its role, replication state or a leader's log end changes |
//!
//! An idle replica is online, and its whole log is synced, committed and checkpointed. An idle
//! leader also has settled followers, no open transaction and no watcher of a watermark. Followers
//! are *settled* if time alone can cause no ISR change.
//!
//! # Invariants
//!
//! * Every change that periodic work depends on goes through [`Partition::activate`].
//! * A replica becomes idle under the `role` write lock, so never during an append.
//! * Idle time does not count as follower lag.

use super::{Partition, Replication, Role};
use crate::activity::ReplicaCounts;
use crate::leader::state::LeaderState;
use parking_lot::MutexGuard;
use rookery_base::mutation::mutation;
use rookery_storage::StorageError;

impl Partition {
    /// Locks the replication state for a change.
    pub(super) fn activate(&self) -> MutexGuard<'_, Replication> {
        let mut replication = self.replication.lock();
        if let Some(counts) = replication.idle.take() {
            self.context.activity.set_active(self.id, counts);
            let log_end = replication.high_watermark.offset();
            if let Some(leading) = &mut replication.leading {
                leading.refresh_caught_up(log_end, self.context.clock.now());
            }
        }
        replication
    }

    /// Queues a checkpoint of the log, and becomes idle if nothing else is left to do.
    pub(crate) fn checkpoint(&self) -> Result<(), StorageError> {
        // A high watermark from before a truncation must not be stored after it.
        let Some(_truncation) = self.truncation.try_lock() else { return Ok(()) };
        let log = self.log();
        // The upgrade may have been finalized since the replica took its role.
        if self.context.shares_append_times() {
            log.store_append_times();
        }
        let offsets = log.offsets();
        let high_watermark = self.high_watermark();
        // A new leader may report less than is known to be committed.
        let only_rises = self.context.keeps_diverged_records() && !mutation!(LowerStoredHighWatermark);
        log.checkpoint(if only_rises { high_watermark.max(log.stored_high_watermark()) } else { high_watermark })?;
        if offsets.synced_end != high_watermark || offsets.log_end != high_watermark {
            return Ok(());
        }
        let Some(role) = self.role.try_write() else { return Ok(()) };
        let has_transaction = role.role == Role::Leader && role.log.oldest_transaction_started_ms().is_some();
        if role.role == Role::Offline || has_transaction || role.log.offsets() != offsets {
            return Ok(());
        }
        let mut replication = self.replication.lock();
        if replication.idle.is_none() && replication.is_settled_at(high_watermark) {
            let counts = replication.counts();
            replication.idle = Some(counts);
            self.context.activity.set_idle(self.id, counts);
        }
        Ok(())
    }

    /// This replica's share of the broker's counts. One that waits for the bucket does not count as
    /// offline, which would make the whole node fail its readiness probe.
    pub(crate) fn counts(&self) -> ReplicaCounts {
        let role = self.role.read();
        let offline = usize::from(role.role == Role::Offline && !role.is_rebuilding);
        drop(role);
        ReplicaCounts { offline, ..self.replication.lock().counts() }
    }
}

impl Replication {
    fn is_settled_at(&self, log_end: i64) -> bool {
        // Each lag check wakes the watchers, and coordinators then check their lease.
        let is_watched = self.watched.iter().chain(&self.low_watched).any(|sender| !sender.is_closed());
        !is_watched
            && self.high_watermark.offset() == log_end
            && self.leading.as_ref().is_none_or(|leading| leading.is_settled_at(log_end))
    }

    fn counts(&self) -> ReplicaCounts {
        let leading = self.leading.as_ref();
        ReplicaCounts {
            replicas: 1,
            leaders: usize::from(leading.is_some()),
            under_replicated: usize::from(leading.is_some_and(LeaderState::is_under_replicated)),
            under_min_isr: usize::from(leading.is_some_and(LeaderState::is_under_min_isr)),
            offline: 0,
        }
    }
}
