//! [`LogCopy`]: copies a log that is in use into another store, key by key.
//!
//! # Invariants
//!
//! 1. **A store never holds part of a log under its partition.** Until the last write, the copy's
//!    metadata names [`UNFINISHED_COPY`]. It is deleted when it is dropped, or by the next open.
//! 2. **The finished copy is what a restart would load from the source**: its batches, time index,
//!    aborted transactions, producer snapshots and metadata. Index entries that are unreadable
//!    in the source are derived from its batches.
//! 3. The source may grow and advance its start meanwhile. After a truncation or a cleaner's write,
//!    every step fails, and the caller begins again.

use super::abort_replay::AbortReplay;
use super::version::LogVersion;
use super::{PartitionLog, ReadLimit};
use crate::aborted_index::AbortedTransaction;
use crate::batch_header::header_of;
use crate::error::StorageError;
use crate::log_class::LogClass;
use crate::log_store::{
    Durability, LocalPartitionId, LogStore, StoreGeneration, StoreOp, StoreWrite, StoredPartition, WriteCompletion,
};
use crate::partition_meta::UNFINISHED_COPY;
use crate::producer_state::ProducerState;
use crate::time_index::TimeIndexEntry;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Entries of each index that one step copies.
const ENTRIES_MAX: usize = 4096;

/// A copy in progress. Await [`Self::settled`] before each step, and after `seal`, the last write.
pub struct LogCopy {
    source: Arc<PartitionLog>,
    /// The source's version and its count of cleaner rewrites when the copy began.
    version: (LogVersion, u64),
    /// An empty log that owns the copy's id and tracks its writes.
    target: Arc<PartitionLog>,
    classes: BTreeSet<LogClass>,
    first_offset: i64,
    next_offset: i64,
    last_time_entry: Option<TimeIndexEntry>,
    next_aborted: i64,
    /// Where the last step that met damaged aborted transactions has ended.
    abort_replay: Option<AbortReplay>,
    is_caught_up: bool,
    bytes: u64,
    sealed: Option<StoredPartition>,
    is_loaded: bool,
}

/// The index entries of one step.
struct StepEntries {
    time: Vec<TimeIndexEntry>,
    aborted: Vec<AbortedTransaction>,
    abort_replay: Option<AbortReplay>,
    /// Some entries were unreadable, and were derived from the batches.
    is_derived: bool,
}

impl PartitionLog {
    /// Whether a [`LogCopy`] or an upload reads the whole log. Cleaning would make that copy fail.
    pub fn is_being_copied(&self) -> bool {
        self.is_being_copied.load(Ordering::Relaxed) || self.state.lock().cleaner.pauses > 0
    }
}

impl LogCopy {
    /// Starts a copy of `source` in `store`. Does not block.
    pub fn begin(source: Arc<PartitionLog>, store: Arc<dyn LogStore>) -> Result<Self, StorageError> {
        let target = PartitionLog::fresh(store, UNFINISHED_COPY, source.class(), source.config.clone());
        target.create_in_store()?;
        source.is_being_copied.store(true, Ordering::Relaxed);
        let start = source.state.lock().stored_start();
        Ok(Self {
            version: (source.version(), source.cleaner_rewrites()),
            source,
            target,
            classes: BTreeSet::new(),
            first_offset: start,
            next_offset: start,
            last_time_entry: None,
            next_aborted: start,
            abort_replay: None,
            is_caught_up: false,
            bytes: 0,
            sealed: None,
            is_loaded: false,
        })
    }

    /// The bytes of batches copied so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The first offset that is not copied yet.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Waits for the queued writes of the source and of the copy.
    pub async fn settled(&self) -> Result<(), StorageError> {
        for written in [self.source.when_written(), self.target.when_written()] {
            written.await.unwrap_or(Err(StorageError::Closed))?;
        }
        Ok(())
    }

    /// Queues about `max_bytes` of batches. Returns whether that reached the source's synced end.
    /// An error changes nothing. **Blocks** (reads).
    pub fn step(&mut self, max_bytes: usize) -> Result<bool, StorageError> {
        let source = &self.source;
        let offsets = source.offsets();
        let local_start = source.local_start();
        let from = self.next_offset.max(local_start);
        let read = source.read(from, offsets.synced_end, ReadLimit { max_bytes, at_least_one: true });
        self.check_unchanged()?;
        if read.is_err() && source.local_start() > from {
            self.is_caught_up = false;
            return Ok(false);
        }
        let read = read?;
        let end = read.next_offset;
        let entries = self.entries_below(end);
        self.check_unchanged()?;
        // A deletion may have removed the batches from which entries were derived.
        if source.local_start() != local_start && !entries.as_ref().is_ok_and(|entries| !entries.is_derived) {
            self.is_caught_up = false;
            return Ok(false);
        }
        let StepEntries { time: entries, aborted, abort_replay, .. } = entries?;
        let class_ranges = source.state.lock().class_ranges.clone();
        let mut ops = SmallVec::new();
        for batch in read.batches {
            let last_offset = header_of(&batch)?.last_offset();
            let class = class_ranges
                .iter()
                .rfind(|class_range| class_range.from_offset <= last_offset)
                .unwrap_or(&class_ranges[0])
                .class;
            self.classes.insert(class);
            ops.push(StoreOp::PutBatch { class, last_offset, batch });
        }
        ops.extend(entries.iter().copied().map(StoreOp::PutTimeEntry));
        ops.extend(aborted.iter().copied().map(StoreOp::PutAborted));
        let budget = self.target.io_budget();
        budget.expect_copy(read.size);
        let submitted = budget.write(crate::IoClass::Copy, read.size as u64, || self.submit(ops));
        submitted.inspect_err(|_| budget.withdraw_copy(read.size))?;
        self.bytes += read.size as u64;
        self.next_offset = end;
        self.last_time_entry = entries.last().copied().or(self.last_time_entry);
        self.abort_replay = abort_replay.or(self.abort_replay.take());
        self.next_aborted = aborted.last().map_or(self.next_aborted, |entry| entry.marker_offset + 1);
        self.is_caught_up = end >= offsets.synced_end && entries.len().max(aborted.len()) < ENTRIES_MAX;
        Ok(self.is_caught_up)
    }

    /// The next entries of both indexes. **Blocks.**
    fn entries_below(&self, end: i64) -> Result<StepEntries, StorageError> {
        let source = &self.source;
        let from = self.last_time_entry.map_or(self.first_offset, |entry| entry.last_offset + 1);
        let mut chunks = source.chunk_reader(self.last_time_entry, from..end, ENTRIES_MAX);
        let mut time = Vec::new();
        while time.len() < ENTRIES_MAX
            && let Some(entry) = chunks.next_entry()?
        {
            time.push(entry);
        }
        let state = source.state.lock();
        let local_start = state.local_start;
        // Only remote storage knows where a transaction below the local start begins.
        let has_all_records = local_start == state.log_start;
        drop(state);
        let mut abort_replay = None;
        let aborted = match source.store.aborted_transactions(source.id, self.next_aborted..end, ENTRIES_MAX) {
            Err(StorageError::Corrupt(what)) if has_all_records => {
                source.note_damaged_aborted_index(&what);
                let earlier = self.abort_replay.clone().filter(|replay| replay.next_offset() >= local_start);
                let replay = earlier.unwrap_or_else(|| AbortReplay::new(local_start, ProducerState::default()));
                abort_replay.insert(replay).ended_in(source, self.next_aborted..end)?
            }
            stored => stored?,
        };
        let is_derived = chunks.has_derived() || abort_replay.is_some();
        Ok(StepEntries { time, aborted, abort_replay, is_derived })
    }

    /// Queues the last write. Fails unless the copy has all of the source.
    pub fn seal(&mut self) -> Result<(), StorageError> {
        // Evidence: each batch was checked as it was read, and the copy is used only once synced.
        let (meta, producer_snapshots, log_end) = {
            let state = self.source.state.lock();
            state.check_online()?;
            let mut snapshots = Vec::from(state.snapshots.clone());
            // Without a snapshot, the copy would count as a log without transactions.
            if state.has_lost_snapshots() {
                snapshots.push((state.log_end, state.producers.encode()));
            }
            (self.source.meta(&state), snapshots, state.log_end)
        };
        self.check_unchanged()?;
        if !self.is_caught_up || self.next_offset != log_end {
            return Err(StorageError::OffsetOutOfRange {
                offset: self.next_offset,
                log_start: meta.log_start,
                log_end,
            });
        }
        let mut ops: SmallVec<StoreOp, 4> = SmallVec::from([StoreOp::PutMeta(meta.encode())]);
        let deleted = self.first_offset..meta.local_start;
        if !deleted.is_empty() {
            ops.extend(
                self.classes.iter().map(|&class| StoreOp::DeleteBatches { class, last_offsets: deleted.clone() }),
            );
            ops.push(StoreOp::DeleteTimeEntries(deleted.clone()));
        }
        let snapshots = producer_snapshots.iter().cloned();
        ops.extend(snapshots.map(|(offset, snapshot)| StoreOp::PutProducerSnapshot { offset, snapshot }));
        ops.extend((!deleted.is_empty()).then_some(StoreOp::DeleteAborted(deleted)));
        self.submit(ops)?;
        self.target.store.note_deleted(self.bytes.saturating_sub(self.source.size_bytes()));
        self.sealed = Some(StoredPartition { id: self.target.id, meta: meta.encode(), producer_snapshots });
        Ok(())
    }

    /// Loads the sealed copy, if its store has been in `generation` throughout. **Blocks.**
    pub(crate) fn load(&mut self, generation: StoreGeneration, now_ms: i64) -> Result<Arc<PartitionLog>, StorageError> {
        let stored = self.sealed.as_ref().expect("the caller has sealed the copy");
        let log = PartitionLog::load(self.target.store.clone(), stored, None, self.target.config.clone(), now_ms)?;
        if log.generation != generation || self.target.generation != generation {
            return Err(StorageError::StaleGeneration { held: generation, current: log.generation });
        }
        log.state.lock().check_online()?;
        let end = self.source.end();
        log.state.lock().check_end(end)?;
        self.is_loaded = true;
        Ok(log)
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        if self.version == (self.source.version(), self.source.cleaner_rewrites()) {
            return Ok(());
        }
        Err(StorageError::Truncated { new_end: self.source.offsets().log_end })
    }

    fn submit(&self, ops: SmallVec<StoreOp, 4>) -> Result<(), StorageError> {
        if ops.is_empty() {
            return Ok(());
        }
        self.target.submit(&mut self.target.state.lock(), ops, None, None)
    }
}

impl Drop for LogCopy {
    fn drop(&mut self) {
        self.source.is_being_copied.store(false, Ordering::Relaxed);
        // Only a failed store refuses this, and its next open finds the copy.
        if !self.is_loaded && discard_copy(&*self.target.store, self.target.generation, self.target.id).is_ok() {
            self.target.store.note_deleted(self.bytes);
        }
    }
}

/// Queues the deletion of a copy.
pub(crate) fn discard_copy(
    store: &dyn LogStore,
    generation: StoreGeneration,
    partition: LocalPartitionId,
) -> Result<(), StorageError> {
    struct NoObserver;
    impl WriteCompletion for NoObserver {
        fn complete(&self, _: u64, _: &Result<(), StorageError>) {}
    }
    let ops = SmallVec::from([StoreOp::DeletePartition { classes: LogClass::ALL.to_vec() }, StoreOp::IgnoreQueueLimit]);
    let write = StoreWrite::new(partition, Durability::Fsync, ops);
    store.submit(generation, write, Arc::new(NoObserver), 0)
}
