//! What a log reports of transactions: the last stable offset (LSO), and which were aborted.
//!
//! # Invariants
//!
//! 1. The LSO is the least of the high watermark and the first offsets of the transactions that
//!    have no marker below it, but at least the log start.
//! 2. An abort marker that ends a transaction enters and leaves the store in the same write as its
//!    index entry, on every replica. So an entry stays while any of its batches does.
//! 3. An aborted batch is never served without its entry. A reader notes the index's version, reads
//!    batches, reads entries, and checks that the version is the same and the log start has not
//!    passed it. Entries that are unreadable are derived from the batches (`abort_replay.rs`).
//! 4. A marker counts as written only after an fsync, whatever the topic's durability: its
//!    coordinator never sends it again.
//! 5. A log with transactional state has a producer snapshot, so an open loses no transaction.

use super::super::aborted_index::{AbortedCache, AbortedTransaction, cached_entries};
use super::super::error::{AppendError, StorageError};
use super::super::log_store::{LocalPartitionId, LogStore, StoreOp};
use super::super::producer_state::ProducerState;
use super::super::verification::VerificationGuard;
use super::abort_replay::AbortReplay;
use super::{LogRead, LogState, PartitionLog};
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::LeaderEpoch;
use std::collections::BTreeSet;
use std::ops::Range;

impl LogState {
    pub(super) fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        let first_unstable = self.producers.first_unstable_offset_at(high_watermark);
        first_unstable.map_or(high_watermark, |first| first.max(self.log_start).min(high_watermark))
    }

    /// Deletes the index entries of the markers in the range. A log without any writes nothing.
    pub(super) fn delete_aborted(&self, marker_offsets: Range<i64>) -> Option<StoreOp> {
        self.aborted.may_have(&marker_offsets).then_some(StoreOp::DeleteAborted(marker_offsets))
    }
}

/// Caches the whole index of a log that is being opened if it is small, and else nothing. An error
/// is left to the first reader that needs the index. **Blocks.**
pub(super) fn load_aborted(store: &dyn LogStore, id: LocalPartitionId, offsets: Range<i64>) -> AbortedCache {
    let limit = cached_entries();
    match store.aborted_transactions(id, offsets.clone(), limit) {
        Ok(entries) if entries.len() < limit => AbortedCache::new(0, entries),
        _ => AbortedCache::new(offsets.end, Vec::new()),
    }
}

impl PartitionLog {
    /// The end of what `read_committed` consumers may read. Never above `high_watermark`.
    pub fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        self.state.lock().last_stable_offset(high_watermark)
    }

    /// When this replica stored the first batch of the oldest open transaction, by the wall clock.
    pub fn oldest_transaction_started_ms(&self) -> Option<i64> {
        self.state.lock().producers.oldest_transaction_started_ms()
    }

    /// The producer ids that have an open transaction.
    pub fn open_transaction_producers(&self) -> Vec<i64> {
        self.state.lock().producers.open_below(i64::MAX).collect()
    }

    /// The producer epoch and the leader epoch of the last write in a producer's open transaction.
    /// `None` also if the log no longer has that write.
    pub fn open_transaction_epochs(&self, producer_id: i64) -> Option<(i16, LeaderEpoch)> {
        let state = self.state.lock();
        let entry = state.producers.producers().get(&producer_id)?;
        let offset = entry.transaction_first_offset?.max(entry.batches.back().map_or(0, |batch| batch.last_offset));
        Some((entry.epoch, state.epochs.epoch_of(offset)?))
    }

    /// The guard for a producer's next transactional batch, or `None` if its transaction is open
    /// here and needs no verification. The caller leads in `leader_epoch`.
    pub fn begin_verification(
        &self,
        producer_id: i64,
        epoch: i16,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        let state = self.state.lock();
        state.check_online()?;
        match state.producers.producers().get(&producer_id) {
            Some(entry) if epoch < entry.epoch => {
                Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current: entry.epoch })
            }
            Some(entry) if entry.is_in_transaction(epoch) => Ok(None),
            _ => Ok(Some(VerificationGuard { leader_epoch, log_end: state.log_end })),
        }
    }

    /// The version of the aborted-transaction index. Call this before reading the batches for
    /// [`aborted_in`](Self::aborted_in).
    pub fn aborted_index_version(&self) -> u64 {
        self.state.lock().aborted.version()
    }

    /// The aborted transactions that a consumer needs for `read`, which began at `from` under the
    /// index's `version`; at most one for each batch. After `None`, the caller must read the
    /// batches again and pass `may_block`. **Blocks** only with `may_block`.
    pub fn aborted_in(
        &self,
        from: i64,
        read: &LogRead,
        version: u64,
        may_block: bool,
    ) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
        let headers = read.batches.iter().filter_map(|batch| RecordBatchHeader::parse(batch).ok());
        let producers: BTreeSet<i64> =
            headers.filter(RecordBatchHeader::is_transactional).map(|header| header.producer_id).collect();
        if producers.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let replay = || {
            let mut replay = AbortReplay::new(from, ProducerState::default());
            replay.add(self, read).map(|()| replay)
        };
        self.scan_aborted(from..read.next_offset, version, may_block, |id| producers.contains(&id), replay)
    }

    /// The aborted transactions that overlap `offsets`, ascending by marker offset. If the index is
    /// damaged, batches below `offsets` may not count as part of them. **Blocks.**
    pub fn aborted_transactions(&self, offsets: Range<i64>) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.aborted_transactions_after(offsets, None)
    }

    /// The same, and exact in spite of damage if `earlier` has the producers at the range's start.
    pub(super) fn aborted_transactions_after(
        &self,
        offsets: Range<i64>,
        earlier: Option<&ProducerState>,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let replay = || Ok(AbortReplay::new(offsets.start, earlier.cloned().unwrap_or_default()));
        loop {
            if let Some(found) =
                self.scan_aborted(offsets.clone(), self.aborted_index_version(), true, |_| true, replay)?
            {
                return Ok(found);
            }
        }
    }

    /// Collects the wanted aborted transactions. `replay` is called if the index is damaged, and
    /// begins at the start of `offsets`.
    fn scan_aborted(
        &self,
        offsets: Range<i64>,
        version: u64,
        may_block: bool,
        wants_producer: impl Fn(i64) -> bool,
        replay: impl FnOnce() -> Result<AbortReplay, StorageError>,
    ) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
        let is_wanted = |entry: &AbortedTransaction| entry.overlaps(&offsets) && wants_producer(entry.producer_id);
        let state = self.state.lock();
        let cached: Vec<_> = state.aborted.overlapping(&offsets).filter(is_wanted).collect();
        let on_disk = offsets.start..state.aborted.start();
        drop(state);
        if !on_disk.is_empty() && !may_block {
            return Ok(None);
        }
        let found = match self.stored_aborted(on_disk.clone(), offsets.end, is_wanted) {
            Err(StorageError::Corrupt(what)) => {
                self.note_damaged_aborted_index(&what);
                let derived = replay().and_then(|replay| replay.begun_below(self, offsets.end, on_disk.end));
                derived.map(|derived| derived.into_iter().filter(is_wanted).collect())
            }
            stored => Ok(stored?),
        };
        // A truncation or a deletion can fail the replay, so these checks come first.
        let state = self.state.lock();
        if !mutation!(ServeBatchesOfDeletedEntries) {
            state.check_range(offsets.start)?;
            if state.aborted.version() != version {
                return Ok(None);
            }
        }
        drop(state);
        let mut found = found?;
        found.extend(cached);
        Ok(Some(found))
    }

    /// The wanted entries in the store, until no later transaction can begin below `end`.
    fn stored_aborted(
        &self,
        mut marker_offsets: Range<i64>,
        end: i64,
        is_wanted: impl Fn(&AbortedTransaction) -> bool,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let mut found = Vec::new();
        while !marker_offsets.is_empty() {
            let limit = cached_entries();
            let page = self.store.aborted_transactions(self.id, marker_offsets.clone(), limit)?;
            found.extend(page.iter().copied().filter(&is_wanted));
            match page.get(limit - 1) {
                Some(last) if last.last_stable_offset < end => marker_offsets.start = last.marker_offset + 1,
                _ => break,
            }
        }
        Ok(found)
    }
}
