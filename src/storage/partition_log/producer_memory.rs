//! The memory that a log uses for its producers: the live state and the cached snapshots.

use super::super::producer_state::{ProducerState, USUAL_SNAPSHOTS};
use super::{LogState, PartitionLog, ProducerTotal};
use rookery_base::state_budget::StateUsage;

impl LogState {
    /// Removes expired producers from the live state and from the cached snapshots, which a quiet
    /// log never replaces. The store's snapshots keep them: after a restart they expire again.
    pub(super) fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) -> usize {
        let expired = self.producers.expire(now_ms, expiration_ms);
        if expired > 0 {
            self.fences.retain(|producer_id| self.producers.producers().contains_key(&producer_id));
            self.shrink_snapshots(|_| {});
        }
        expired
    }

    pub(super) fn producer_usage(&self) -> StateUsage {
        let cached: usize = self.snapshots.iter().map(|(_, bytes)| bytes.len()).sum();
        let snapshots = cached.max(USUAL_SNAPSHOTS * self.producers.snapshot_bytes());
        let entries = self.producers.producers().len();
        let transactions = self.aborted.memory_bytes() + self.fences.memory_bytes();
        StateUsage::new(self.producers.memory_bytes() + snapshots + transactions, entries, 0)
    }

    fn shrink_snapshots(&mut self, shrink: impl Fn(&mut ProducerState)) {
        for (_, bytes) in &mut self.snapshots {
            if let Some(mut snapshot) = ProducerState::decode(bytes) {
                snapshot.take_last_seen(&self.producers);
                shrink(&mut snapshot);
                *bytes = snapshot.encode();
            }
        }
    }
}

impl PartitionLog {
    /// Keeps only the last batch of each producer that has been idle for `idle_ms`.
    #[doc(hidden)]
    pub fn trim_idle_producers(&self, now_ms: i64, idle_ms: i64) {
        let mut state = self.state.lock();
        if state.producers.trim_idle(now_ms, idle_ms) {
            state.shrink_snapshots(|snapshot| {
                snapshot.trim_idle(now_ms, idle_ms);
            });
        }
    }

    /// The number of known producers and their estimated memory, in constant time. Snapshots that
    /// the next checkpoints will add are included.
    pub fn producer_usage(&self) -> StateUsage {
        self.state.lock().producer_usage()
    }

    /// Keeps [`producer_usage`](Self::producer_usage) included in `total`, and in no earlier one.
    pub(crate) fn count_producers_in(&self, total: Option<ProducerTotal>) {
        self.state.count_in(total);
    }
}
