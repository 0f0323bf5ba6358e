//! [`ProducerUpdate`]: checks the batches of one append and collects their effect on the producers.

use super::transactions::{LastMarker, OngoingTransaction, TransactionChange};
use super::{
    AppendOrigin, BATCHES_IN_FLIGHT, BATCHES_PER_PRODUCER, ProducerBatch, ProducerEntry, ProducerState, sequence_after,
};
use crate::aborted_index::AbortedTransaction;
use crate::error::AppendError;
use crate::verification::TransactionCheck;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use std::collections::BTreeMap;

/// What one append changes.
#[derive(Debug, Default)]
pub struct ChangedProducers {
    pub(super) entries: BTreeMap<i64, ProducerEntry>,
    pub(super) transactions: Vec<TransactionChange>,
    /// The producer ids whose transactions a mirrored marker has ended.
    pub(super) ended_by_mirror: Vec<i64>,
    /// The index entries to write with the batches.
    pub(crate) aborted: Vec<AbortedTransaction>,
}

/// The effect of one append on the producers, before it is queued.
pub struct ProducerUpdate<'a> {
    state: &'a ProducerState,
    changed: ChangedProducers,
}

impl<'a> ProducerUpdate<'a> {
    pub(super) fn new(state: &'a ProducerState) -> Self {
        Self { state, changed: ChangedProducers::default() }
    }

    /// The coordinator epoch of a producer's last marker, or -1.
    pub(crate) fn coordinator_epoch(&self, producer_id: i64) -> i32 {
        let added = self.changed.transactions.iter().rev().find_map(|change| match change {
            TransactionChange::End { producer_id: id, marker, .. } if *id == producer_id => {
                Some(marker.coordinator_epoch)
            }
            _ => None,
        });
        added.unwrap_or_else(|| self.state.coordinator_epoch(producer_id))
    }

    pub(crate) fn entry(&self, producer_id: i64) -> Option<&ProducerEntry> {
        self.changed.entries.get(&producer_id).or_else(|| self.state.producers.get(&producer_id))
    }

    /// Validates a batch's producer epoch and sequence on the leader. For a duplicate, returns the
    /// original batch.
    pub fn check(
        &self,
        header: &RecordBatchHeader,
        origin: AppendOrigin,
    ) -> Result<Option<ProducerBatch>, AppendError> {
        self.check_in(header, origin, TransactionCheck::Trusted)
    }

    /// The same for a batch that may begin a transaction.
    pub(crate) fn check_in(
        &self,
        header: &RecordBatchHeader,
        origin: AppendOrigin,
        transaction: TransactionCheck,
    ) -> Result<Option<ProducerBatch>, AppendError> {
        if !header.has_producer_id() {
            return Ok(None);
        }
        let sequenced = origin == AppendOrigin::Client && !header.is_control();
        if header.producer_epoch < 0 || (sequenced && header.base_sequence < 0) {
            return Err(AppendError::InvalidBatch("a producer id without epoch and sequence".into()));
        }
        let Some(entry) = self.entry(header.producer_id) else { return Ok(None) };
        if header.producer_epoch < entry.epoch {
            let (producer_id, epoch, current) = (header.producer_id, header.producer_epoch, entry.epoch);
            return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current });
        }
        if !sequenced || !entry.knows_sequence(header, transaction) {
            return Ok(None);
        }
        let (first, last) = (header.base_sequence, header.last_sequence());
        let same_epoch = header.producer_epoch == entry.epoch;
        let original = |b: &&ProducerBatch| (b.first_sequence, b.last_sequence) == (first, last);
        if let Some(batch) = entry.batches.iter().find(original).filter(|_| same_epoch) {
            return Ok(Some(*batch));
        }
        let expected = if same_epoch { sequence_after(entry.last_sequence(), 1) } else { 0 };
        if first != expected {
            let producer_id = header.producer_id;
            return Err(AppendError::OutOfOrderSequence { producer_id, first_sequence: first, expected });
        }
        Ok(None)
    }

    /// Adds an accepted batch, whose header has its final offsets.
    pub fn add(&mut self, header: &RecordBatchHeader, now_ms: i64) {
        self.add_batch(header, None, now_ms);
    }

    /// The same with the content of a marker. Without it, a marker ends its transaction, but
    /// neither changes the coordinator epoch nor yields an index entry.
    pub(crate) fn add_batch(&mut self, header: &RecordBatchHeader, marker: Option<TransactionMarker>, now_ms: i64) {
        if !header.has_producer_id() {
            return;
        }
        let known = self.entry(header.producer_id).cloned();
        let first =
            || ProducerEntry { begins_with_marker: header.is_control(), ..ProducerEntry::new(header.producer_epoch) };
        let mut entry = known.unwrap_or_else(first);
        entry.set_epoch(header.producer_epoch);
        entry.last_seen_ms = now_ms;
        if header.is_control() {
            // Compaction may leave the header of a marker that it has removed.
            if header.records_count > 0 {
                self.end_transaction(header, marker, entry.transaction_first_offset.take());
            }
        } else {
            if header.is_transactional() && entry.transaction_first_offset.is_none() {
                self.begin_transaction(&mut entry, header, now_ms);
            }
            if header.base_sequence >= 0 {
                let remembered =
                    if mutation!(RememberOneConnection) { BATCHES_IN_FLIGHT } else { BATCHES_PER_PRODUCER };
                if entry.batches.len() == remembered {
                    entry.batches.pop_front();
                }
                entry.batches.reserve_exact(1);
                entry.batches.push_back(ProducerBatch {
                    first_sequence: header.base_sequence,
                    last_sequence: header.last_sequence(),
                    first_offset: header.base_offset,
                    last_offset: header.last_offset(),
                    timestamp: header.max_timestamp,
                });
            }
        }
        self.changed.entries.insert(header.producer_id, entry);
    }

    /// Adds a batch from another cluster, which can only open or end a transaction. `intact` has
    /// its bytes, unless it is damaged. A damaged control batch counts as a marker.
    pub(crate) fn add_mirrored(&mut self, header: &RecordBatchHeader, intact: Option<&[u8]>, now_ms: i64) {
        let marker = intact.and_then(TransactionMarker::parse);
        if mutation!(KeepForeignProducers) {
            return self.add_batch(header, marker, now_ms);
        }
        // The source's cleaner may have removed the marker of an empty batch.
        if !header.has_producer_id() || header.records_count == 0 {
            return;
        }
        let known = self.entry(header.producer_id);
        let is_change = if known.is_some_and(|entry| entry.transaction_first_offset.is_some()) {
            header.is_control() && (marker.is_some() || intact.is_none())
        } else {
            header.is_transactional() && !header.is_control()
        };
        if !is_change {
            return;
        }
        let mut entry = known.cloned().unwrap_or_else(|| ProducerEntry::new(header.producer_epoch));
        if entry.batches.is_empty() && !self.state.transactions.last_markers.contains_key(&header.producer_id) {
            entry.epoch = header.producer_epoch;
            entry.last_seen_ms = now_ms;
        }
        if let Some(first_offset) = entry.transaction_first_offset.take() {
            let marker_offset = header.last_offset();
            self.index_if_aborted(marker, first_offset, marker_offset);
            self.changed.transactions.push(TransactionChange::EndMirrored { first_offset, marker_offset });
            self.changed.ended_by_mirror.push(header.producer_id);
        } else {
            self.begin_transaction(&mut entry, header, now_ms);
        }
        self.changed.entries.insert(header.producer_id, entry);
    }

    fn begin_transaction(&mut self, entry: &mut ProducerEntry, header: &RecordBatchHeader, now_ms: i64) {
        let first_offset = header.base_offset;
        entry.transaction_first_offset = Some(first_offset);
        let begun = OngoingTransaction { producer_id: header.producer_id, first_offset, started_ms: now_ms };
        self.changed.transactions.push(TransactionChange::Begin(begun));
    }

    fn index_if_aborted(&mut self, marker: Option<TransactionMarker>, first_offset: i64, marker_offset: i64) {
        let Some(TransactionMarker { producer_id, committed: false, .. }) = marker else { return };
        let others = self.first_open_offset_except(first_offset).filter(|_| !mutation!(AbortIgnoresOpenTransactions));
        let last_stable_offset = others.unwrap_or(marker_offset + 1);
        self.changed.aborted.push(AbortedTransaction { producer_id, first_offset, marker_offset, last_stable_offset });
    }

    fn end_transaction(
        &mut self,
        header: &RecordBatchHeader,
        marker: Option<TransactionMarker>,
        first_offset: Option<i64>,
    ) {
        let producer_id = header.producer_id;
        let marker_offset = header.last_offset();
        if let Some(first_offset) = first_offset {
            self.index_if_aborted(marker, first_offset, marker_offset);
        }
        let coordinator_epoch =
            marker.map_or_else(|| self.coordinator_epoch(producer_id), |marker| marker.coordinator_epoch);
        let marker = LastMarker { offset: marker_offset, coordinator_epoch };
        self.changed.transactions.push(TransactionChange::End { producer_id, first_offset, marker });
    }

    /// The first offset of the oldest open transaction, other than the one that begins at `ended`.
    fn first_open_offset_except(&self, ended: i64) -> Option<i64> {
        let changed = &self.changed.entries;
        let mut stored = self.state.transactions.open.values();
        let unchanged = stored.find(|open| open.first_offset != ended && !changed.contains_key(&open.producer_id));
        let in_this_append = changed.values().filter_map(|entry| entry.transaction_first_offset);
        in_this_append.filter(|first| *first != ended).chain(unchanged.map(|open| open.first_offset)).min()
    }

    /// What to apply once the append is queued.
    pub fn finish(self) -> ChangedProducers {
        self.changed
    }
}
