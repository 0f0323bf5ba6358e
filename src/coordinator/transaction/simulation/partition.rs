//! A model of a partition's rules for transactional writes and markers.

use crate::transaction::{Marker, Producer, TransactionVersion};
use std::collections::BTreeMap;

/// A transaction writes one record, its own number, to each of its partitions.
#[derive(Debug, Clone, Copy)]
pub struct Write {
    pub transaction: usize,
    pub partition: i32,
    pub producer: Producer,
    pub version: TransactionVersion,
}

#[derive(Default)]
struct ProducerState {
    epoch: i16,
    coordinator_epoch: i32,
    markers: u32,
    open: Vec<usize>,
}

#[derive(Default)]
pub struct Partition {
    producers: BTreeMap<i64, ProducerState>,
    /// Whether each record was committed; `None` until its marker.
    pub records: BTreeMap<usize, Option<bool>>,
}

impl Partition {
    /// The verification guard, which is taken before the verification. A marker changes it.
    pub fn guard(&self, write: &Write) -> u32 {
        self.producers.get(&write.producer.id).map_or(0, |state| state.markers)
    }

    /// Appends a verified write, unless it is a duplicate. Returns whether the log holds it.
    pub fn append(&mut self, write: &Write, guard: u32, coordinator_epoch: i32) -> bool {
        let state = self.producers.entry(write.producer.id).or_default();
        // In version 1, a marker since the verification means that the transaction has ended.
        let is_void = write.version == TransactionVersion::V1 && guard != state.markers;
        if is_void || write.producer.epoch < state.epoch || coordinator_epoch < state.coordinator_epoch {
            return false;
        }
        state.epoch = write.producer.epoch;
        self.records.entry(write.transaction).or_insert_with(|| {
            state.open.push(write.transaction);
            None
        });
        true
    }

    /// Returns whether the sender stops retrying.
    pub fn append_marker(&mut self, marker: Marker) -> bool {
        let state = self.producers.entry(marker.producer.id).or_default();
        if marker.coordinator_epoch < state.coordinator_epoch {
            return false;
        }
        // In version 2, a marker that ends a transaction must raise the producer epoch.
        let needs_bump = marker.version == TransactionVersion::V2 && !state.open.is_empty();
        if marker.producer.epoch >= state.epoch.saturating_add(needs_bump.into()) {
            state.epoch = marker.producer.epoch;
            state.coordinator_epoch = marker.coordinator_epoch;
            state.markers += 1;
            self.records.extend(state.open.drain(..).map(|record| (record, Some(marker.commit))));
        }
        true
    }
}
