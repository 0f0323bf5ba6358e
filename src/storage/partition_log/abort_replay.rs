//! Derives entries of the aborted-transaction index from batches, where the stored ones are
//! unreadable. It applies the same rules as an append, and writes nothing.
//!
//! # Invariants
//!
//! 1. A transaction counts as not aborted only if the replay has seen its commit marker, or has
//!    reached the entries that the log has in memory. A damaged batch may be a marker, so it fails
//!    the replay until it is repaired.
//! 2. A reader's replay begins with the batches that the reader holds, because the cleaner may have
//!    removed them since. The removal of any marker changes the index's version.
//! 3. A transaction that is open where the replay begins is exact only if the initial producers
//!    have it. Otherwise it begins with its next batch, which suffices to filter those batches.

use super::rebuild::replay_batch;
use super::{LogRead, PartitionLog, ReadLimit};
use crate::aborted_index::AbortedTransaction;
use crate::batch_header::header_of;
use crate::error::StorageError;
use crate::producer_state::ProducerState;
use std::ops::Range;

const READ_LIMIT: ReadLimit = ReadLimit { max_bytes: 256 << 10, at_least_one: true };

/// The transactions of consecutive batches of one log.
#[derive(Clone)]
pub(super) struct AbortReplay {
    producers: ProducerState,
    next_offset: i64,
    /// Ascending by marker offset.
    aborted: Vec<AbortedTransaction>,
}

impl AbortReplay {
    /// Begins at `offset`, with the open transactions of `producers`.
    pub fn new(offset: i64, producers: ProducerState) -> Self {
        Self { producers, next_offset: offset, aborted: Vec::new() }
    }

    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Continues with `read`, which began at the next offset.
    pub fn add(&mut self, log: &PartitionLog, read: &LogRead) -> Result<(), StorageError> {
        let mirror = log.state.lock().mirror.clone();
        for batch in &read.batches {
            let header = header_of(batch)?;
            if header.is_transactional() || header.is_control() {
                self.aborted.extend(replay_batch(&mirror, &mut self.producers, &header, Some(&batch[..]), 0));
            }
        }
        self.producers.forget_replicated(read.next_offset);
        self.next_offset = read.next_offset;
        Ok(())
    }

    /// The aborted transactions that begin below `end` and have a marker below `marker_end`. Reads
    /// until each transaction that begins below `end` has its marker. **Blocks.**
    pub fn begun_below(
        mut self,
        log: &PartitionLog,
        end: i64,
        marker_end: i64,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        while self.next_offset < end || self.producers.open_below(end).next().is_some() {
            if !self.read_below(log, marker_end)? {
                break;
            }
        }
        self.aborted.retain(|entry| entry.first_offset < end && entry.marker_offset < marker_end);
        Ok(self.aborted)
    }

    /// The aborted transactions with a marker in the range. Forgets earlier ones. **Blocks.**
    pub fn ended_in(
        &mut self,
        log: &PartitionLog,
        marker_offsets: Range<i64>,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        loop {
            self.aborted.retain(|entry| entry.marker_offset >= marker_offsets.start);
            if !self.read_below(log, marker_offsets.end)? {
                return Ok(self.aborted.clone());
            }
        }
    }

    /// Makes one read. Returns false if no batch is left below `end`.
    fn read_below(&mut self, log: &PartitionLog, end: i64) -> Result<bool, StorageError> {
        let read = log.read(self.next_offset, end, READ_LIMIT)?;
        let has_advanced = read.next_offset > self.next_offset;
        self.add(log, &read)?;
        Ok(has_advanced)
    }
}

impl PartitionLog {
    /// Logs the first damage that a read of the aborted-transaction index finds.
    pub(super) fn note_damaged_aborted_index(&self, what: &str) {
        let is_known = std::mem::replace(&mut self.state.lock().derived_damage.aborted, true);
        if !is_known {
            let partition = self.partition;
            tracing::warn!(%partition, %what, "the aborted-transaction index is damaged; reading batches instead");
        }
    }

    /// Reads the stored entries in the range, so that the store finds damaged blocks. **Blocks.**
    pub(super) fn scrub_aborted_index(&self, marker_offsets: Range<i64>) -> Result<(), StorageError> {
        match self.store.aborted_transactions(self.id, marker_offsets, usize::MAX) {
            Err(StorageError::Corrupt(what)) => self.note_damaged_aborted_index(&what),
            read => drop(read?),
        }
        Ok(())
    }
}
