//! Advances a log's start offset, or only its *local start* (Kafka: local log start offset).
//!
//! Like a truncation, this reads first and then changes the log in one step. The write has range
//! tombstones, and after each new one RocksDB sorts all those in its memtable at the next read. So
//! a caller with many logs makes all reads ([`LogStartReads`]) before the first write.
//!
//! Invariant: earlier reads are used only if no batch has been removed from the log since.
//! Otherwise they are repeated, so no lock is held between the two steps.
//!
//! To keep producers' sequence numbers, a deletion may first read about 4 MiB of the log. Appends
//! continue meanwhile.

use super::state_lock::StateGuard;
use super::version::LogVersion;
use super::{LogState, PartitionLog};
use crate::error::StorageError;
use crate::log_store::StoreOp;
use crate::producer_state::ProducerState;
use crate::time_index::TimeIndexEntry;
use rookery_base::mutation::mutation;
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;

/// The deletion for which reads were made.
#[derive(PartialEq, Eq)]
struct ReadFor {
    version: LogVersion,
    cleaner_rewrites: u64,
    deleted: Range<i64>,
}

/// What a new log start needs from the disk. The default has read nothing.
#[derive(Default)]
pub struct LogStartReads {
    read_for: Option<ReadFor>,
    /// The last time index entry below the new start. The outer `None` means not read.
    last_entry: Option<Option<TimeIndexEntry>>,
    /// The producers as they were when the log ended at the new start.
    producers: Option<ProducerState>,
}

/// The parts of a new log start that may depend on reads.
struct NewStart {
    position: u64,
    /// The last offset that `position` counts.
    last_counted: i64,
    needs_snapshot: bool,
}

/// The advances of the log start whose writes have not all completed.
pub(super) struct UnwrittenStart {
    /// The number of the last write.
    pub ticket: u64,
    /// The log start before the first.
    previous: i64,
}

impl LogState {
    /// Applies a log start that the last queued write stores.
    fn raise_log_start(&mut self, offset: i64) {
        if offset > self.log_start {
            let previous = self.unwritten_start.as_ref().map_or(self.log_start, |start| start.previous);
            self.unwritten_start = Some(UnwrittenStart { ticket: self.next_ticket - 1, previous });
            self.log_start = offset;
            self.epochs.truncate_from_start(offset - 1);
        }
    }
}

impl PartitionLog {
    /// The first offset that this replica stores. Only in a tiered log is it above the log start.
    pub fn local_start(&self) -> i64 {
        self.state.lock().local_start
    }

    /// The log start offset, without the advances that are still being written.
    pub fn written_log_start(&self) -> i64 {
        let state = self.state.lock();
        let unwritten = state.unwritten_start.as_ref().filter(|_| !mutation!(ReportUnsyncedLogStart));
        unwritten.map_or(state.log_start, |start| start.previous)
    }

    /// Makes the reads for a log start or local start at `offset`, and changes nothing. **Blocks.**
    pub fn read_for_log_start(&self, offset: i64) -> LogStartReads {
        let _removal = self.removal.lock();
        let mut reads = LogStartReads::default();
        // The second step repeats a failed read, and returns its error.
        let _ = self.complete_reads(offset, &mut reads);
        reads
    }

    /// Advances the log start offset, and deletes the batches that end below it. Returns the
    /// decrease in [`size_bytes`](Self::size_bytes). Never lowers the start. **Blocks** to read
    /// what `reads` lacks.
    pub fn advance_log_start(self: &Arc<Self>, offset: i64, reads: LogStartReads) -> Result<u64, StorageError> {
        let _removal = self.removal.lock();
        let mut state = self.state.lock();
        state.check_online()?;
        self.cancel_piece_below(&mut state, offset)?;
        if offset > state.local_start {
            drop(state);
            return self.delete_below(offset, offset, reads);
        }
        if offset > state.log_start {
            let mut meta = self.meta(&state);
            meta.raise_log_start(offset);
            self.submit(&mut state, SmallVec::from([StoreOp::PutMeta(meta.encode())]), None, None)?;
            state.raise_log_start(offset);
        }
        Ok(0)
    }

    /// Like [`advance_log_start`](Self::advance_log_start), but the log start and the leader epochs
    /// stay. Remote storage must have the records. Needs `metadata.version` 7. **Blocks** (reads).
    pub fn advance_local_start(self: &Arc<Self>, offset: i64, reads: LogStartReads) -> Result<u64, StorageError> {
        let _removal = self.removal.lock();
        self.cancel_piece_below(&mut self.state.lock(), offset)?;
        let log_start = self.offsets().log_start;
        self.delete_below(offset, log_start, reads)
    }

    /// Raises the local start to `offset`, together with the log start. The caller holds `removal`.
    fn delete_below(
        self: &Arc<Self>,
        offset: i64,
        log_start: i64,
        mut reads: LogStartReads,
    ) -> Result<u64, StorageError> {
        let Some((mut state, start)) = self.complete_reads(offset, &mut reads)? else { return Ok(0) };
        let snapshot = start.needs_snapshot.then(|| reads.producers.as_ref().unwrap_or(&state.producers).encode());

        let mut ops = state.delete_batches(state.local_start..offset);
        ops.push(StoreOp::DeleteTimeEntries(state.local_start..offset));
        let mut snapshots = state.snapshots.clone();
        snapshots.retain(|(taken_at, _)| *taken_at >= offset);
        if let Some(snapshot) = snapshot {
            ops.push(StoreOp::PutProducerSnapshot { offset, snapshot: snapshot.clone() });
            snapshots.insert(0, (offset, snapshot));
        }
        let spent = state.snapshots.iter().filter(|(taken_at, _)| *taken_at < offset);
        ops.extend(spent.map(|(taken_at, _)| StoreOp::DeleteProducerSnapshot { offset: *taken_at }));
        let mut meta = self.meta(&state);
        meta.raise_log_start(log_start);
        meta.local_start = offset;
        meta.start_position = start.position;
        meta.cleaner.forget_shifts(start.last_counted);
        meta.end_floor = meta.end_floor.max(offset);
        meta.high_watermark = meta.high_watermark.max(offset);
        let spent = meta.class_ranges.partition_point(|e| e.from_offset <= offset).saturating_sub(1);
        meta.class_ranges.drain(..spent);
        ops.push(StoreOp::PutMeta(meta.encode()));
        ops.extend(state.delete_aborted(state.local_start..offset));
        ops.extend(state.delete_unknown_snapshots(0..offset));
        self.submit(&mut state, ops, None, None)?;

        state.raise_log_start(log_start);
        let size_before = state.size_bytes();
        state.cleaner.stored = meta.cleaner;
        state.snapshots = snapshots;
        // One snapshot at the log end spares the next deletions of this size their own.
        if state.log_end - offset > offset - state.local_start && !state.producers.producers().is_empty() {
            state.request_snapshot_of(offset);
        }
        state.aborted.advance_log_start(offset);
        state.local_start = offset;
        if log_start < offset {
            state.offloads += 1;
            state.aborted.change_version();
        }
        let position_falls = meta.start_position < state.start_position;
        state.damaged = state.damaged.split_off(&offset);
        state.start_position = meta.start_position;
        state.end_floor = meta.end_floor;
        state.high_watermark = meta.high_watermark;
        state.class_ranges = meta.class_ranges;
        let deleted = size_before.saturating_sub(state.size_bytes());
        // The completion reports the difference of the positions, which a backfill has shifted.
        if position_falls {
            self.store.note_deleted(deleted);
        }
        Ok(deleted)
    }

    /// `None` if the local start is at or above `offset`. The caller holds `removal`.
    fn complete_reads(
        &self,
        offset: i64,
        reads: &mut LogStartReads,
    ) -> Result<Option<(StateGuard<'_>, NewStart)>, StorageError> {
        let cleaner_rewrites = self.cleaner_rewrites();
        let mut state = self.state.lock();
        state.check_online()?;
        if offset <= state.local_start {
            return Ok(None);
        }
        state.check_range(offset)?;
        let read_for =
            Some(ReadFor { version: self.version_in(&state), cleaner_rewrites, deleted: state.local_start..offset });
        if reads.read_for != read_for && !mutation!(UseStaleLogStartReads) {
            *reads = LogStartReads { read_for, ..LogStartReads::default() };
        }
        let (position, last_counted) = if offset == state.log_end {
            (state.chunk.position(), i64::MAX)
        } else {
            if reads.last_entry.is_none() {
                let replay = state.replay_to(offset);
                let last_entry = || self.extend_over_damage(self.last_entry_before(&replay, offset)?, offset);
                reads.last_entry = Some(state.unlocked(last_entry)?);
            }
            reads
                .last_entry
                .flatten()
                .map_or((state.start_position, -1), |entry| (entry.end_position, entry.last_offset))
        };
        // Deleted batches cannot be replayed, so a producer snapshot at or above the new start must
        // cover them. Older snapshots are deleted, because a replay from them would miss batches.
        let needs_snapshot =
            !state.snapshots.iter().any(|(taken_at, _)| (offset..=offset.max(state.high_watermark)).contains(taken_at));
        let has_producers = !state.producers.producers().is_empty() || state.producers.has_transactions();
        if needs_snapshot && has_producers && offset < state.log_end && reads.producers.is_none() {
            let replay = state.replay_to(offset);
            reads.producers = Some(state.unlocked(|| self.replayed_producers(&replay))?);
        }
        if let Some(producers) = &mut reads.producers {
            producers.take_last_seen(&state.producers);
        }
        state.check_online()?;
        Ok(Some((state, NewStart { position, last_counted, needs_snapshot })))
    }
}
