//! Restores the producers and aborted transactions of a log while its damaged index is rebuilt.
//!
//! Stored entries and snapshots are kept, because they also know of lost batches, unless they are
//! *suspect*: something lost may have deleted or replaced them. Where some may be missing, the
//! batches are replayed for them.
//!
//! | a transaction that is open before lost offsets | gets, among those offsets |
//! |---|---|
//! | has an abort entry there | an abort marker at that offset |
//! | has no abort entry, and a later snapshot shows that it has ended | a commit marker |
//! | has an abort entry further on, or is open in a later snapshot | nothing |
//! | any other, while no abort entry is missing | nothing: it stays open, and is reported |
//! | any other | an abort marker, and it is reported |
//!
//! Invariant: **no commit marker is written without evidence that the transaction committed.**

use super::merge::Entry;
use super::output::Output;
use crate::aborted_index::AbortedTransaction;
use crate::error::StorageError;
use crate::log_store::LocalPartitionId;
use crate::partition_log::replay_batch;
use crate::partition_meta::PartitionMeta;
use crate::producer_state::ProducerState;
use crate::rocksdb::keys::{self, DEFAULT};
use crate::salvage::{LogLoss, Uncertainty};
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use std::collections::BTreeMap;
use std::ops::Range;

/// The stored entries of one kind.
pub struct StoredEntries {
    pub entries: Vec<Entry>,
    /// Whether they lie outside every damaged key range.
    pub is_complete: bool,
}

/// A transaction in the batches so far.
struct Open {
    first_offset: i64,
    producer_epoch: i16,
}

pub struct Transactions {
    aborted: BTreeMap<i64, AbortedTransaction>,
    has_all_aborted: bool,
    has_derived_aborted: bool,
    snapshots: BTreeMap<i64, ProducerState>,
    has_all_snapshots: bool,
    /// The producers at `replayed_end`.
    producers: ProducerState,
    replayed_end: i64,
    /// A derived snapshot that survives a truncation.
    at_high_watermark: Option<(i64, ProducerState)>,
    /// By producer id.
    open: BTreeMap<i64, Open>,
}

impl Transactions {
    pub fn new(id: LocalPartitionId, meta: &PartitionMeta, aborted: &StoredEntries, snapshots: &StoredEntries) -> Self {
        let abort = |entry: &Entry| {
            let marker_offset = keys::offset_of_aborted(id, &entry.key).filter(|_| !entry.is_suspect)?;
            Some((marker_offset, AbortedTransaction::decode(marker_offset, &entry.value)?))
        };
        // Compaction may have removed a marker after an older snapshot.
        let oldest = if snapshots.is_complete { 0 } else { meta.local_start.max(meta.cleaner.committed_end) };
        let snapshot = |entry: &Entry| {
            let offset = keys::offset_of_snapshot(id, &entry.key).filter(|at| !entry.is_suspect && *at >= oldest)?;
            Some((offset, ProducerState::decode(&entry.value)?))
        };
        let mut found = Self {
            aborted: aborted.entries.iter().filter_map(abort).collect(),
            has_all_aborted: aborted.is_complete,
            has_derived_aborted: false,
            snapshots: snapshots.entries.iter().filter_map(snapshot).collect(),
            has_all_snapshots: snapshots.is_complete,
            producers: ProducerState::default(),
            replayed_end: -1,
            at_high_watermark: None,
            open: BTreeMap::new(),
        };
        if aborted.is_complete && snapshots.is_complete {
            found.take_snapshot_up_to(i64::MAX);
        }
        found
    }

    /// The log has reached at least this offset.
    pub fn known_end(&self) -> i64 {
        let markers = self.aborted.keys().map(|offset| offset + 1);
        markers.chain(self.snapshots.keys().copied()).max().unwrap_or(0)
    }

    fn take_snapshot_up_to(&mut self, end: i64) {
        if let Some((offset, state)) = self.snapshots.range(..=end).next_back().filter(|it| *it.0 > self.replayed_end) {
            self.producers = state.clone();
            self.replayed_end = *offset;
        }
    }

    /// Adds the next batch. `bytes` is needed only for a control batch.
    pub fn add(&mut self, meta: &PartitionMeta, header: &RecordBatchHeader, bytes: &[u8], now_ms: i64) {
        if header.is_control() && header.records_count > 0 {
            self.open.remove(&header.producer_id);
        } else if header.is_transactional() && !header.is_control() {
            let begun = Open { first_offset: header.base_offset, producer_epoch: header.producer_epoch };
            self.open.entry(header.producer_id).or_insert(begun);
        }
        self.take_snapshot_up_to(header.base_offset.max(meta.local_start));
        if header.last_offset() < self.replayed_end {
            return;
        }
        if header.last_offset() >= meta.high_watermark && !self.has_all_snapshots {
            let offset = header.base_offset.max(meta.local_start);
            self.at_high_watermark.get_or_insert_with(|| (offset, self.producers.clone()));
        }
        let aborted = replay_batch(&meta.mirror, &mut self.producers, header, Some(bytes), now_ms);
        if let Some(aborted) =
            aborted.filter(|it| !self.has_all_aborted && !self.aborted.contains_key(&it.marker_offset))
        {
            self.aborted.insert(aborted.marker_offset, aborted);
            self.has_derived_aborted = true;
        }
        if header.is_control() {
            self.producers.forget_replicated(meta.high_watermark);
        }
        self.replayed_end = header.last_offset() + 1;
    }

    /// Where the transactions begin that are open in a snapshot after `offset`. A reader stops
    /// there, so no batch may span such an offset.
    pub fn open_from(&self, offset: i64) -> impl Iterator<Item = i64> {
        let producers = self.snapshots.range(offset..).flat_map(|(_, state)| state.producers().values());
        producers.filter_map(|entry| entry.transaction_first_offset)
    }

    /// The markers to write among these lost offsets.
    pub fn markers_for(&self, lost: &Range<i64>, loss: &mut LogLoss) -> BTreeMap<i64, TransactionMarker> {
        let marker = |producer_id: i64, is_committed| {
            let known = self.producers.producers().get(&producer_id).map(|entry| entry.epoch);
            let epoch = self.open.get(&producer_id).map(|open| open.producer_epoch).or(known).unwrap_or(0);
            TransactionMarker::new(
                producer_id,
                epoch,
                self.producers.coordinator_epoch(producer_id).max(0),
                is_committed,
            )
        };
        let aborts = self.aborted.range(lost.clone());
        let mut markers: BTreeMap<_, _> = aborts.map(|(offset, it)| (*offset, marker(it.producer_id, false))).collect();
        let later = self.snapshots.range(lost.end..).next().map(|(_, producers)| producers);
        for (&producer_id, open) in &self.open {
            let ends_it =
                |it: &AbortedTransaction| it.producer_id == producer_id && it.first_offset <= open.first_offset;
            let is_open_later = later.map(|producers| {
                let first = producers.producers().get(&producer_id).and_then(|entry| entry.transaction_first_offset);
                first.is_some_and(|first| first <= open.first_offset)
            });
            if is_open_later == Some(true) || self.aborted.range(lost.start..).any(|(_, it)| ends_it(it)) {
                continue;
            }
            let is_committed = self.has_all_aborted && is_open_later == Some(false);
            // It must precede the abort of that producer's next transaction.
            let end = markers.iter().find(|(_, it)| it.producer_id == producer_id).map_or(lost.end, |(at, _)| *at);
            let offset = (lost.start..end).find(|offset| !markers.contains_key(offset));
            let offset = offset.filter(|_| is_committed || !self.has_all_aborted);
            markers.extend(offset.map(|offset| (offset, marker(producer_id, is_committed))));
            if !is_committed || offset.is_none() {
                loss.doubt(Uncertainty::Transactions);
            }
        }
        markers
    }

    /// Writes the entries and snapshots of a log that ends at `end`. **Blocks.**
    pub fn finish(
        mut self,
        id: LocalPartitionId,
        meta: &PartitionMeta,
        end: i64,
        loss: &mut LogLoss,
        output: &mut Output,
    ) -> Result<(), StorageError> {
        let lacks_start = self.has_derived_aborted && !self.snapshots.contains_key(&meta.local_start);
        if meta.log_start < meta.local_start && (lacks_start || (!self.has_all_snapshots && self.snapshots.is_empty()))
        {
            loss.doubt(Uncertainty::RemoteTransactions);
        }
        self.take_snapshot_up_to(end);
        // A load then replays neither the whole log nor lost offsets.
        if !self.has_all_snapshots || !loss.lost.is_empty() {
            self.snapshots.extend(self.at_high_watermark);
            self.snapshots.insert(end, self.producers);
        }
        for (offset, entry) in self.aborted.range(..end) {
            output.put(DEFAULT, &keys::aborted_key(id, *offset), &entry.encode())?;
        }
        for (offset, producers) in self.snapshots.range(..=end) {
            output.put(DEFAULT, &keys::snapshot_key(id, *offset), &producers.encode())?;
        }
        Ok(())
    }
}
