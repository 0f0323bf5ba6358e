//! Which of a broker's replicas need periodic work. `partition/idle.rs` has the rules.
//!
//! Each replica of the partition table is either listed as active or included in the idle counts.
//! The lock is taken last, for set operations only.

use parking_lot::Mutex;
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeSet;

/// Replica counts by state, for metrics and the admin API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// All replicas on this broker.
    pub replicas: usize,
    /// Replicas that lead.
    pub leaders: usize,
    /// Leaders whose ISR is smaller than the replication factor.
    pub under_replicated: usize,
    /// Leaders whose ISR is smaller than `min.insync.replicas`.
    pub under_min_isr: usize,
    /// Replicas whose store is not available.
    pub offline: usize,
}

impl ReplicaCounts {
    pub(super) fn plus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }

    fn combine(self, other: Self, operation: fn(usize, usize) -> usize) -> Self {
        Self {
            replicas: operation(self.replicas, other.replicas),
            leaders: operation(self.leaders, other.leaders),
            under_replicated: operation(self.under_replicated, other.under_replicated),
            under_min_isr: operation(self.under_min_isr, other.under_min_isr),
            offline: operation(self.offline, other.offline),
        }
    }
}

#[derive(Default)]
pub(super) struct Activity(Mutex<State>);

#[derive(Default)]
struct State {
    active: BTreeSet<TopicIdPartition>,
    idle: ReplicaCounts,
}

impl Activity {
    /// A replica joins the table.
    pub fn add(&self, id: TopicIdPartition) {
        self.0.lock().active.insert(id);
    }

    /// A replica leaves the table. It is offline, and therefore active.
    pub fn remove(&self, id: TopicIdPartition) {
        self.0.lock().active.remove(&id);
    }

    pub fn set_idle(&self, id: TopicIdPartition, counts: ReplicaCounts) {
        let mut state = self.0.lock();
        state.active.remove(&id);
        state.idle = state.idle.plus(counts);
    }

    /// Reverts [`set_idle`](Self::set_idle) with the same `counts`.
    pub fn set_active(&self, id: TopicIdPartition, counts: ReplicaCounts) {
        let mut state = self.0.lock();
        state.active.insert(id);
        state.idle = state.idle.combine(counts, usize::saturating_sub);
    }

    /// The active replicas in order, and the counts of all others.
    pub fn snapshot(&self) -> (Vec<TopicIdPartition>, ReplicaCounts) {
        let state = self.0.lock();
        (state.active.iter().copied().collect(), state.idle)
    }
}
