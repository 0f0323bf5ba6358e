//! Orders producers by their last write, so that expiry visits only those that it changes.
//!
//! # Invariant
//!
//! A producer with an open transaction is in no queue. Any other is in exactly one: that of its
//! [`LastWrite`], under its `last_seen_ms`.

use super::{ProducerEntry, ProducerState};
use rookery_base::mutation::mutation;
use std::collections::BTreeSet;

/// The last write of a producer without an open transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LastWrite {
    /// The producer may retry it, so it must stay for `producer.id.expiration.ms`.
    Batch,
    /// Nothing is retried after it, and the producer's next batch needs a verification.
    Marker,
}

/// Pairs of `last_seen_ms` and producer id, for each [`LastWrite`].
pub(super) type ExpiryQueues = [BTreeSet<(i64, i64)>; 2];

impl ProducerState {
    /// Forgets producers that have been idle for `expiration_ms` and have no open transaction.
    /// Returns their number.
    pub fn expire(&mut self, now_ms: i64, expiration_ms: i64) -> usize {
        let before = self.producers.len();
        while let Some(id) = self.next_expired(now_ms, expiration_ms) {
            self.forget(id);
        }
        before - self.producers.len()
    }

    pub(crate) fn next_expired(&self, now_ms: i64, expiration_ms: i64) -> Option<i64> {
        let (last_seen_ms, id) = self.queues.iter().filter_map(BTreeSet::first).min()?;
        (now_ms.saturating_sub(*last_seen_ms) >= expiration_ms).then_some(*id)
    }

    /// The `last_seen_ms` and id of the longest idle producer whose last write is a marker. `None`
    /// if that is not below `high_watermark`.
    pub(crate) fn longest_ended(&self, high_watermark: i64) -> Option<(i64, i64)> {
        let first = self.queues[LastWrite::Marker as usize].first().copied();
        first.filter(|(_, id)| self.last_offset_of(*id) < Some(high_watermark))
    }

    /// The offset of a producer's last batch or marker.
    pub(crate) fn last_offset_of(&self, id: i64) -> Option<i64> {
        self.producers.get(&id)?.last_offset().max(self.last_marker_offset(id))
    }

    fn last_marker_offset(&self, id: i64) -> Option<i64> {
        self.transactions.last_markers.get(&id).map(|marker| marker.offset)
    }

    pub(crate) fn forget(&mut self, id: i64) {
        self.remove(id);
        self.transactions.last_markers.remove(&id);
    }

    pub(crate) fn set_last_seen(&mut self, id: i64, last_seen_ms: i64) {
        if let Some(entry) = self.remove(id) {
            self.insert(id, ProducerEntry { last_seen_ms, ..entry });
        }
    }

    /// Adds or replaces a producer. `transactions` already has its last marker.
    pub(super) fn insert(&mut self, id: i64, mut entry: ProducerEntry) {
        entry.batches.shrink_to_fit();
        self.batches += entry.batches.len();
        let key = (entry.last_seen_ms, id);
        let class = self.class_of(id, &entry);
        if let Some(replaced) = self.producers.insert(id, entry) {
            self.release(id, &replaced);
        }
        if let Some(class) = class {
            self.queues[class as usize].insert(key);
        }
    }

    fn remove(&mut self, id: i64) -> Option<ProducerEntry> {
        self.producers.remove(&id).inspect(|entry| self.release(id, entry))
    }

    fn release(&mut self, id: i64, entry: &ProducerEntry) {
        self.batches -= entry.batches.len();
        for queue in &mut self.queues {
            if queue.remove(&(entry.last_seen_ms, id)) {
                break;
            }
        }
    }

    fn class_of(&self, id: i64, entry: &ProducerEntry) -> Option<LastWrite> {
        if entry.transaction_first_offset.is_some() && !mutation!(ExpireOpenTransaction) {
            None
        } else if self.last_marker_offset(id) > entry.last_offset() {
            Some(LastWrite::Marker)
        } else {
            Some(LastWrite::Batch)
        }
    }

    /// Rebuilds the queues and the number of batches after a change to many producers.
    pub(super) fn reindex(&mut self) {
        self.batches = self.producers.values().map(|entry| entry.batches.len()).sum();
        let mut queues: [Vec<(i64, i64)>; 2] = Default::default();
        for (id, entry) in &self.producers {
            if let Some(class) = self.class_of(*id, entry) {
                queues[class as usize].push((entry.last_seen_ms, *id));
            }
        }
        self.queues = queues.map(BTreeSet::from_iter);
    }
}
