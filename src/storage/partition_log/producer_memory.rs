//! The memory that a log uses for its producers, and their expiry.
//!
//! A producer ages from its last write on the leader, whatever the timestamps of its records.
//!
//! # Invariants
//!
//! 1. A producer never counts as idle for longer than it is, unless the clock steps forward.
//! 2. An expired producer stays expired. A replica that copies committed batches adopts its
//!    leader's [`ProducerAges`], a truncation keeps the ages, and `checkpoint.rs` covers a restart.
//! 3. Only a producer whose last write is a committed marker expires early.

use super::super::error::StorageError;
use super::super::leader_epoch_cache::OffsetAndEpoch;
use super::super::producer_state::USUAL_SNAPSHOTS;
use super::{LogState, PartitionLog, ProducerTotal};
use rookery_base::state_budget::StateUsage;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Producers that expiry changes before it lets appends take the log's lock.
const PRODUCERS_PER_TURN: usize = 1024;

/// The milliseconds since each producer id last wrote, or `None` if it has expired.
pub type ProducerAges = BTreeMap<i64, Option<i64>>;

impl LogState {
    fn forget_producer(&mut self, id: i64) {
        if let Some(offset) = self.producers.last_offset_of(id) {
            self.request_snapshot_of(offset);
        }
        self.change_producers(|producers| producers.forget(id));
        self.fences.forget(id);
    }

    pub(super) fn producer_usage(&self) -> StateUsage {
        // A mirror's source must not use up the budget of local producers.
        if self.mirror.is_mirrored() {
            return StateUsage::default();
        }
        let cached: usize = self.snapshots.iter().map(|(_, bytes)| bytes.len()).sum();
        let snapshots = cached.max(USUAL_SNAPSHOTS * self.producers.snapshot_bytes());
        let entries = self.producers.producers().len();
        let transactions = self.aborted.memory_bytes() + self.fences.memory_bytes();
        StateUsage::new(self.producers.memory_bytes() + snapshots + transactions, entries, 0)
    }
}

impl PartitionLog {
    /// Removes producers that were idle for `producer.id.expiration.ms`, and returns their number.
    pub fn expire_producers(&self, now_ms: i64, expiration_ms: i64) -> usize {
        self.forget_each_producer(|state| state.producers.next_expired(now_ms, expiration_ms))
    }

    /// The idle time of the producer that [`Self::expire_ended_producers`] takes first.
    pub fn longest_ended_producer_idle_ms(&self, now_ms: i64) -> Option<i64> {
        let state = self.state.lock();
        let (last_seen_ms, _) = state.producers.longest_ended(state.high_watermark)?;
        Some(now_ms.saturating_sub(last_seen_ms))
    }

    /// Removes the producers whose transaction ended `idle_ms` ago, and returns their number.
    pub fn expire_ended_producers(&self, now_ms: i64, idle_ms: i64) -> usize {
        // Evidence: a committed marker follows all of the producer's batches, so none is retried.
        self.forget_each_producer(|state| {
            let (last_seen_ms, id) = state.producers.longest_ended(state.high_watermark)?;
            (now_ms.saturating_sub(last_seen_ms) >= idle_ms).then_some(id)
        })
    }

    fn forget_each_producer(&self, next: impl Fn(&LogState) -> Option<i64>) -> usize {
        let mut state = self.state.lock();
        let mut changed = 0_usize;
        while let Some(id) = next(&state) {
            state.forget_producer(id);
            changed += 1;
            if changed.is_multiple_of(PRODUCERS_PER_TURN) {
                state.unlocked(std::thread::yield_now);
            }
        }
        changed
    }

    /// The ages of these producers, for a follower that copies their batches.
    pub fn producer_ages(&self, ids: impl IntoIterator<Item = i64>, now_ms: i64) -> ProducerAges {
        let mut ages: ProducerAges = ids.into_iter().map(|id| (id, None)).collect();
        let state = self.state.lock();
        for (id, age) in &mut ages {
            *age = state.producers.producers().get(id).map(|entry| now_ms.saturating_sub(entry.last_seen_ms).max(0));
        }
        ages
    }

    /// Adopts the leader's `ages` for the batches that were just appended. Refused unless the log
    /// ends at `expected`. An open transaction stays until its marker is copied.
    pub fn adopt_producer_ages(
        self: &Arc<Self>,
        ages: &ProducerAges,
        expected: OffsetAndEpoch,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_end(expected)?;
        for (id, age) in ages {
            if let Some(idle_ms) = age {
                state.producers.set_last_seen(*id, now_ms.saturating_sub(*idle_ms));
            } else if state.producers.producers().get(id).is_some_and(|entry| entry.transaction_first_offset.is_none())
            {
                state.forget_producer(*id);
            }
        }
        // A smaller change waits for the next checkpoint.
        let is_due = state.since_snapshot.is_requested && state.have_many_producers_changed();
        drop(state);
        if is_due { self.checkpoint_producers() } else { Ok(()) }
    }

    /// The number of known producers and their estimated memory, in constant time. Snapshots that
    /// the next checkpoints will add are included.
    pub fn producer_usage(&self) -> StateUsage {
        self.state.lock().producer_usage()
    }

    /// Keeps [`producer_usage`](Self::producer_usage) included in `total`, and in no earlier one.
    pub(crate) fn count_producers_in(&self, total: Option<ProducerTotal>) {
        self.state.count_in(total, self.partition.topic_id);
    }
}
