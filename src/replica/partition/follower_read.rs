//! When a follower may serve consumers (KIP-392).
//!
//! # Invariants
//!
//! 1. It serves only below a high watermark that it received in the current leader epoch. That
//!    response passed the divergence check, so these records are the leader's, even after an
//!    unclean election. It derives the last stable offset and the aborted transactions from its own
//!    log.
//! 2. It serves only while it is in the ISR and holds the controller's lease. Otherwise it returns
//!    NOT_LEADER_OR_FOLLOWER, and the consumer returns to the leader instead of falling behind.
//! 3. Only the leader reports a divergence.

use super::{Partition, Role, RoleState, check_epoch};
use crate::error::ReplicaError;
use rookery_base::mutation::mutation;
use rookery_raft::ids::LeaderEpoch;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A consumer that has no fetch waiting still counts for this long after its last read.
const CONSUMER_EXPIRY: Duration = Duration::from_secs(10);

/// The second on the node's clock until which a follower has consumers; 0 if it never had any.
#[derive(Debug, Default)]
pub(super) struct ConsumedUntil(AtomicU64);

impl Partition {
    /// Checks invariants 1 and 2, and records that this follower has a consumer.
    pub(super) fn admit_follower_read(
        &self,
        role: &RoleState,
        current_leader_epoch: LeaderEpoch,
        now: Duration,
    ) -> Result<(), ReplicaError> {
        check_epoch(role, current_leader_epoch)?;
        let is_current = (role.is_in_isr || mutation!(ServeOutsideIsr)) && self.context.has_lease(now);
        if !matches!(role.role, Role::Follower(_)) || !is_current || !self.replication.lock().matches_leader {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        self.consumed_until.0.store((now + CONSUMER_EXPIRY).as_secs(), Ordering::Relaxed);
        Ok(())
    }

    /// Whether the leader should send this follower each new high watermark at once.
    pub(crate) fn has_follower_consumers(&self) -> bool {
        let until = self.consumed_until.0.load(Ordering::Relaxed);
        until > 0
            && (self.context.clock.now().as_secs() < until || self.readers.watching() > 0)
            && !mutation!(DelayHighWatermarkOfFollower)
    }
}
