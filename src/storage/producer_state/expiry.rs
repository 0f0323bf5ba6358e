//! Orders producers by their last write, so that expiry visits only those that it changes.
//!
//! # Invariant
//!
//! A producer with an open transaction is in no queue. Any other is in exactly one: that of its
//! [`ProducerClass`], under its `last_seen_ms`.

use super::{ProducerEntry, ProducerState};
use rookery_base::planted::planted;
use std::collections::BTreeSet;

/// What a producer without an open transaction loses when it is shrunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProducerClass {
    /// All but its last batch. A retry of an older one is refused, never stored twice.
    SeveralBatches,
    /// Everything. A retry of its batch would be stored twice.
    OneBatch,
    /// Everything. Its last write is a marker, so its next batch needs a verification.
    EndedTransaction,
}

/// Pairs of `last_seen_ms` and producer id, for each [`ProducerClass`].
pub(super) type ExpiryQueues = [BTreeSet<(i64, i64)>; 3];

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

    /// The `last_seen_ms` and id of the longest idle producer of a class. `None` if its last write
    /// is not below `high_watermark`: it has no acknowledgement yet, and may retry.
    pub(crate) fn longest_idle(&self, class: ProducerClass, high_watermark: i64) -> Option<(i64, i64)> {
        self.queues[class as usize].first().copied().filter(|(_, id)| self.last_offset_of(*id) < Some(high_watermark))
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

    /// Keeps only the producer's last batch.
    pub(crate) fn trim(&mut self, id: i64) {
        if let Some(mut entry) = self.remove(id) {
            entry.batches.drain(..entry.batches.len().saturating_sub(1));
            self.insert(id, entry);
        }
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

    fn class_of(&self, id: i64, entry: &ProducerEntry) -> Option<ProducerClass> {
        if entry.transaction_first_offset.is_some() && !planted!(ExpireOpenTransaction) {
            None
        } else if self.last_marker_offset(id) > entry.last_offset() {
            Some(ProducerClass::EndedTransaction)
        } else if entry.batches.len() > 1 {
            Some(ProducerClass::SeveralBatches)
        } else {
            Some(ProducerClass::OneBatch)
        }
    }

    /// Rebuilds the queues and the number of batches after a change to many producers.
    pub(super) fn reindex(&mut self) {
        self.batches = self.producers.values().map(|entry| entry.batches.len()).sum();
        let mut queues: [Vec<(i64, i64)>; 3] = Default::default();
        for (id, entry) in &self.producers {
            if let Some(class) = self.class_of(*id, entry) {
                queues[class as usize].push((entry.last_seen_ms, *id));
            }
        }
        self.queues = queues.map(BTreeSet::from_iter);
    }
}
