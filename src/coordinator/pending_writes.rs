//! The values that open transactions have written, by key.
//!
//! Of the records of one key that take effect, the one with the highest offset wins, whatever the
//! order of the markers. So a pending value is dropped as soon as a later record takes effect.
//!
//! # Invariants
//! - The values of a key are in log order, one per producer, and newer than its current value.
//! - `by_producer` indexes exactly the entries of `by_key`; neither holds an empty collection.
//! - `bytes` is the sum of the entries' sizes.

use rookery_base::mutation::mutation;
use rookery_base::state_budget::{allocation_bytes, map_entry_bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

/// The number of keys that one node of a `BTreeSet` has space for.
const NODE_KEYS: usize = 11;

#[derive(Debug)]
pub(super) struct PendingWrite<V> {
    pub producer_id: i64,
    pub value: V,
    /// Its size, as the owner measures it.
    pub bytes: usize,
}

#[derive(Debug)]
pub(super) struct PendingWrites<K, V> {
    by_key: BTreeMap<K, Vec<PendingWrite<V>>>,
    by_producer: BTreeMap<i64, BTreeSet<K>>,
    bytes: usize,
}

impl<K, V> Default for PendingWrites<K, V> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_producer: BTreeMap::new(), bytes: 0 }
    }
}

impl<K: Ord + Clone, V> PendingWrites<K, V> {
    /// The memory of one entry, without what its key and value point to.
    pub fn entry_bytes() -> usize {
        map_entry_bytes::<K, Vec<PendingWrite<V>>>()
            + allocation_bytes(size_of::<PendingWrite<V>>())
            + map_entry_bytes::<K, ()>()
    }

    /// The memory of one producer's index, beyond its entries.
    pub fn producer_bytes() -> usize {
        map_entry_bytes::<i64, BTreeSet<K>>() + allocation_bytes(NODE_KEYS * size_of::<K>())
    }

    /// Adds a transactional record, which replaces the producer's earlier one for the key.
    pub fn write(&mut self, key: K, write: PendingWrite<V>) {
        self.by_producer.entry(write.producer_id).or_default().insert(key.clone());
        let writes = self.by_key.entry(key).or_insert_with(|| Vec::with_capacity(1));
        if let Some(earlier) = writes.iter().position(|other| other.producer_id == write.producer_id) {
            self.bytes -= writes.remove(earlier).bytes;
        }
        self.bytes += write.bytes;
        writes.push(write);
    }

    /// Drops the pending values of a key that has a newer, non-transactional record.
    pub fn supersede(&mut self, key: &K) {
        for write in self.by_key.remove(key).into_iter().flatten() {
            self.forget(key, &write);
        }
    }

    /// Ends a producer's transaction and returns the values that take effect.
    pub fn end(&mut self, producer_id: i64, commit: bool) -> Vec<(K, PendingWrite<V>)> {
        let mut effective = Vec::new();
        for key in self.by_producer.remove(&producer_id).into_iter().flatten() {
            let mut writes = self.by_key.remove(&key).expect("an indexed key has writes");
            let index = writes.iter().position(|write| write.producer_id == producer_id).expect("it is indexed");
            let write = writes.remove(index);
            self.bytes -= write.bytes;
            if commit {
                let superseded = if mutation!(LastMarkerWins) { 0 } else { index };
                writes.drain(..superseded).for_each(|older| self.forget(&key, &older));
                effective.push((key.clone(), write));
            }
            if !writes.is_empty() {
                self.by_key.insert(key, writes);
            }
        }
        effective
    }

    fn forget(&mut self, key: &K, write: &PendingWrite<V>) {
        self.bytes -= write.bytes;
        let keys = self.by_producer.get_mut(&write.producer_id).expect("every write is indexed");
        keys.remove(key);
        if keys.is_empty() {
            self.by_producer.remove(&write.producer_id);
        }
    }

    pub fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    /// The keys in a range, each with its pending values in log order.
    pub fn range(&self, keys: impl RangeBounds<K>) -> impl Iterator<Item = (&K, &[PendingWrite<V>])> {
        self.by_key.range(keys).map(|(key, writes)| (key, writes.as_slice()))
    }

    pub fn keys_of(&self, producer_id: i64) -> impl Iterator<Item = &K> {
        self.by_producer.get(&producer_id).into_iter().flatten()
    }

    pub fn bytes_of(&self, key: &K) -> usize {
        self.by_key.get(key).into_iter().flatten().map(|write| write.bytes).sum()
    }

    pub fn producers(&self) -> usize {
        self.by_producer.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
