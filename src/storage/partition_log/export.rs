//! Reads a range of a log for remote storage, with the *checkpoint* at its end: the leader epochs,
//! producers and compaction state that a replica needs to continue the log there.
//!
//! An export takes no `removal` lock and changes nothing. Its cost depends on the range and on the
//! number of producers, not on the rest of the log.
//!
//! # Invariants
//!
//! 1. Every exported batch is synced, below the last stable offset, and verified. A range ends
//!    before a damaged batch, and the next one fails.
//! 2. So a transaction that is open at the end has a replicated marker. It has aborted if the
//!    aborted-transaction index says so, and has otherwise committed.
//! 3. A range comes from one version of the log. It is discarded if a truncation, a deletion or the
//!    cleaner may have changed its batches meanwhile.
//! 4. A checkpoint's horizon and basis (see `CompactionState`) describe the exported batches, which
//!    the cleaner's later passes do not change.

use super::rebuild::replay_batch;
use super::{LogRead, LogState, PartitionLog, ReadLimit};
use crate::batch_header::header_of;
use crate::{CompactionState, ExportedRange, IoClass, LogCheckpoint, StorageError};
use rookery_base::mutation::mutation;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Bytes of batches read at once, which a commit may have to wait for.
const READ_BYTES: usize = 1 << 20;

/// While it exists, no cleaner pass begins or continues on its log.
#[must_use]
pub struct CleanerPause(Arc<PartitionLog>);

impl Drop for CleanerPause {
    fn drop(&mut self) {
        self.0.state.lock().cleaner.pauses -= 1;
    }
}

impl LogState {
    pub(super) fn cleaner_basis(&self) -> i64 {
        self.cleaner.stored.committed_end.max(self.cleaner.stored.state.basis_offset)
    }
}

impl PartitionLog {
    /// Compaction has neither changed nor relied on a record at or above this offset. Remote
    /// storage that ends below it may lack a tombstone, and needs the whole log again.
    pub fn cleaner_basis(&self) -> i64 {
        self.state.lock().cleaner_basis()
    }

    /// Cancels the running pass. Await [`when_written`](Self::when_written) for its last write.
    /// **Blocks** while a step reads.
    pub fn pause_cleaner(self: &Arc<Self>) -> CleanerPause {
        let _removal = self.removal.lock();
        self.state.lock().cleaner.pause();
        CleanerPause(self.clone())
    }

    /// Exports up to `max_bytes` from `from` on, or one larger batch. `None` if no batch is stable.
    /// `previous` is the checkpoint at `from`; it may be absent or older only at the log start.
    /// Fails with [`StorageError::Truncated`] if the batches changed meanwhile. **Blocks.**
    pub fn export(
        &self,
        from: i64,
        high_watermark: i64,
        max_bytes: usize,
        previous: Option<&LogCheckpoint>,
    ) -> Result<Option<ExportedRange>, StorageError> {
        let state = self.state.lock();
        state.check_range(from)?;
        let committed_end = high_watermark.min(state.synced_end);
        let end = if mutation!(ExportUnstable) { committed_end } else { state.last_stable_offset(committed_end) };
        let truncations = state.truncations;
        let completed_steps = state.cleaner.writes - u64::from(state.step_in_flight().is_some());
        drop(state);

        let read = IoClass::Copy.run(|| self.read_intact(from..end, max_bytes))?;
        if read.batches.is_empty() {
            return Ok(None);
        }
        let end_offset = read.next_offset;
        let previous = previous.filter(|previous| previous.end_offset == from);
        let aborted =
            self.aborted_transactions_after(from..end_offset, previous.map(|previous| &previous.producers))?;

        let state = self.state.lock();
        state.check_range(from)?;
        let may_be_cleaned = state.cleaner_basis() > from;
        if state.truncations != truncations || (may_be_cleaned && state.cleaner.writes != completed_steps) {
            return Err(StorageError::Truncated { new_end: state.log_end });
        }
        let mut compaction = CompactionState { clean_offset: 0, ..state.compaction_state() };
        let mut epochs = state.epochs.clone();
        let live = state.producers.clone();
        let mirror = state.mirror.clone();
        drop(state);

        epochs.truncate_from_end(end_offset);
        if let Some(previous) = previous.filter(|_| !may_be_cleaned) {
            compaction = CompactionState { lineage: compaction.lineage, ..previous.compaction };
        }
        let mut producers = previous.map(|previous| previous.producers.clone()).unwrap_or_default();
        for batch in &read.batches {
            let header = header_of(batch)?;
            // The time stays only for an open transaction whose producer has expired since.
            replay_batch(&mirror, &mut producers, &header, Some(&batch[..]), header.max_timestamp.max(0));
        }
        producers.forget_replicated(end_offset);
        producers.take_last_seen(&live);
        producers.take_unchanged_since(end_offset, &live);
        let mut committed: BTreeSet<i64> = producers.open_below(end_offset).collect();
        for entry in aborted.iter().filter(|entry| entry.marker_offset >= end_offset && !mutation!(ExportAbortAsCommit))
        {
            committed.remove(&entry.producer_id);
        }
        let checkpoint = LogCheckpoint { end_offset, epochs, compaction, committed, producers };
        Ok(Some(ExportedRange { offsets: from..end_offset, batches: read.batches, aborted, checkpoint }))
    }

    /// The first batches of `offsets`. The result's `next_offset` is the end of the last one.
    fn read_intact(&self, offsets: Range<i64>, max_bytes: usize) -> Result<LogRead, StorageError> {
        let mut all = LogRead { next_offset: offsets.start, ..LogRead::default() };
        loop {
            let limit = ReadLimit { max_bytes: READ_BYTES.min(max_bytes.saturating_sub(all.size)), at_least_one: true };
            let batches = match self.read(all.next_offset, offsets.end, limit) {
                Err(StorageError::Corrupt(_) | StorageError::NoIntactCopy(_)) if all.size > 0 => Vec::new(),
                read => read?.batches,
            };
            if batches.is_empty() {
                return Ok(all);
            }
            for batch in batches {
                let last_offset = header_of(&batch)?.last_offset();
                if !all.take(batch, last_offset, ReadLimit { max_bytes, at_least_one: true }) {
                    return Ok(all);
                }
            }
        }
    }
}
