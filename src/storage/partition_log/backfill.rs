//! [`LogBackfill`]: copies batches from remote storage back to the disk, below the log's local
//! start (its first offset on disk) and newest first. A *piece* is the batches of one write.
//!
//! | a piece is | the stored metadata | readers | becomes |
//! |---|---|---|---|
//! | queued | has its start, also in later writes | use remote storage | part of the log when its write completes |
//! | queued, and a deletion reaches it | has the old start again | use remote storage | deleted by a write of its own |
//!
//! # Invariants
//!
//! 1. **One write stores a piece's batches, both indexes and the new local start.** So a crash
//!    leaves a consistent log, whose local start is the progress.
//! 2. **Each batch has the leader epoch that the log already knows for its offset.**
//! 3. **Every later entry of the time index bounds a piece's timestamps** before it is queued.
//! 4. **Positions above a piece do not change.** If there are too few below it, a negative shift
//!    (`cleaner_meta`) adds some.
//! 5. **Producer state does not change**, and a snapshot keeps a load from replaying the piece.

use super::time_lookup::end_of_entries_below;
use super::version::LogVersion;
use super::{LogState, PartitionLog};
use crate::batch_header::checked;
use crate::log_store::StoreOp;
use crate::partition_meta::{ClassRange, PartitionMeta};
use crate::producer_state::ProducerState;
use crate::time_index::{OpenChunk, TimeIndexEntry};
use crate::{AbortedTransaction, AppendError, IoClass, StorageError};
use bytes::Bytes;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Entries of the time index that one step raises.
const ENTRIES_MAX: usize = 1024;
/// The byte positions that invariant 4 adds: more than any disk holds.
const ADDED_POSITIONS: i64 = 1 << 56;

type Batch = (RecordBatchHeader, Bytes);

/// A range of a log in remote storage.
#[derive(Clone, Debug)]
pub struct DownloadedRange {
    pub offsets: Range<i64>,
    /// All whose last offset is in `offsets`, ascending.
    pub batches: Vec<Bytes>,
    /// All that overlap `offsets`, ascending by marker offset and then by first offset.
    pub aborted: Vec<AbortedTransaction>,
    /// No record below the end of `offsets` has a larger timestamp.
    pub max_timestamp: i64,
}

/// The local start that a queued write stores.
#[derive(Clone, Copy)]
pub(super) struct QueuedPiece {
    ticket: u64,
    start: i64,
    pub position: u64,
}

/// The backfill of one downloaded range. Await [`PartitionLog::when_written`] before each step, the
/// first one included.
pub struct LogBackfill {
    log: Arc<PartitionLog>,
    version: LogVersion,
    /// What is not queued yet.
    offsets: Range<i64>,
    batches: Vec<Batch>,
    aborted: Vec<AbortedTransaction>,
    /// Above all timestamps, because the first of equal records counts as the latest.
    time_bound: i64,
}

impl LogState {
    /// The local start once all queued writes have completed.
    pub(super) fn stored_start(&self) -> i64 {
        self.queued_piece.map_or(self.local_start, |piece| piece.start)
    }

    /// Lowers the local start if the completed write `ticket` is that of the queued piece.
    pub(super) fn settle_piece(&mut self, ticket: u64) {
        if let Some(piece) = self.queued_piece.take_if(|piece| piece.ticket == ticket) {
            self.local_start = piece.start;
            self.start_position = piece.position;
            self.noted_position = piece.position;
        }
    }

    /// Deletes `offsets` in each retention class of the log, because the first extent (an index
    /// entry for many batches) of each may still list batches that retention has deleted.
    fn delete_in_all_classes(&self, offsets: Range<i64>) -> SmallVec<StoreOp, 4> {
        let classes: BTreeSet<_> = self.class_ranges.iter().map(|range| range.class).collect();
        classes.into_iter().map(|class| StoreOp::DeleteBatches { class, last_offsets: offsets.clone() }).collect()
    }

    /// The class ranges after batches of the current class are added from `start` on.
    fn classes_from(&self, start: i64) -> Vec<ClassRange> {
        let spent = self.class_ranges.partition_point(|range| range.from_offset <= self.local_start).saturating_sub(1);
        let mut ranges = self.class_ranges[spent..].to_vec();
        ranges[0].from_offset = self.local_start;
        ranges.insert(0, ClassRange { from_offset: start, class: self.class() });
        ranges.dedup_by_key(|range| range.class);
        ranges
    }
}

impl PartitionLog {
    /// Deletes a queued piece that begins below `offset`. The caller holds `removal`.
    pub(super) fn cancel_piece_below(self: &Arc<Self>, state: &mut LogState, offset: i64) -> Result<(), StorageError> {
        let Some(piece) = state.queued_piece.filter(|piece| piece.start < offset) else { return Ok(()) };
        state.check_online()?;
        let offsets = piece.start..state.local_start;
        let meta = PartitionMeta { local_start: offsets.end, start_position: state.start_position, ..self.meta(state) };
        let mut ops = state.delete_batches(offsets.clone());
        ops.extend([StoreOp::DeleteTimeEntries(offsets.clone()), StoreOp::PutMeta(meta.encode())]);
        ops.extend(state.delete_aborted(offsets));
        self.submit(state, ops, None, None)?;
        state.queued_piece = None;
        Ok(())
    }
}

impl LogBackfill {
    /// Prepares to store a downloaded range. `range` must end at the local start. **Blocks**
    /// (checksums).
    pub fn begin(log: Arc<PartitionLog>, range: DownloadedRange) -> Result<Self, AppendError> {
        let with_header = |batch: Bytes| checked(&batch).map(|header| (header, batch)).map_err(super::append::corrupt);
        let batches = range.batches.into_iter().map(with_header).collect::<Result<Vec<_>, _>>()?;
        let largest = batches.iter().map(|(header, _)| header.max_timestamp).fold(range.max_timestamp, i64::max);
        let time_bound = largest.saturating_add(1);
        let mut state = log.state.lock();
        state.chunk.raise_running_max(time_bound);
        let version = log.version_in(&state);
        drop(state);
        Ok(Self { log, version, offsets: range.offsets, batches, aborted: range.aborted, time_bound })
    }

    /// Queues one write, with about `max_bytes` of batches. Returns false instead if the range is
    /// stored, or no longer fits the log. An error changes nothing. **Blocks** (reads).
    pub fn step(&mut self, max_bytes: usize, now_ms: i64) -> Result<bool, AppendError> {
        let log = self.log.clone();
        let _removal = log.removal.lock();
        if !self.fits(&log.state.lock()) {
            return Ok(false);
        }
        let raised = self.raised_entries()?;
        let end_position = log.position_of(self.offsets.end)?.cast_signed();
        let deletions = log.state.lock().delete_in_all_classes(self.offsets.clone());
        log.check_read(log.check_cuts(&deletions))?;
        let mut state = log.state.lock();
        state.check_online()?;
        if !self.fits(&state) {
            return Ok(false);
        }
        if !raised.is_empty() {
            log.submit(&mut state, raised, None, None)?;
            return Ok(true);
        }

        self.batches.retain(|(header, _)| header.last_offset() >= state.log_start);
        let mut bytes = 0;
        // The piece is the newest batches, up to `max_bytes`. `last_left` is the one before it.
        let last_left = self.batches.iter().rposition(|(_, batch)| {
            let is_full = bytes >= max_bytes.max(1);
            bytes += batch.len();
            is_full
        });
        let start = last_left.map_or(self.offsets.start.max(state.log_start), |at| self.batches[at].0.next_offset());
        let left = last_left.map_or(0, |at| at + 1);
        self.queue(&mut state, start, &self.batches[left..], end_position, now_ms)?;
        self.batches.truncate(left);
        self.offsets.end = start;
        Ok(true)
    }

    /// Whether offsets are left that end at the local start of an unchanged, undisturbed log.
    fn fits(&self, state: &LogState) -> bool {
        self.offsets.start.max(state.log_start) < self.offsets.end
            && state.local_start == self.offsets.end
            && state.queued_piece.is_none()
            && self.log.version_in(state) == self.version
            && !self.log.is_being_copied.load(Ordering::Relaxed)
    }

    /// The last entries that invariant 3 has to raise. In this order, the index always ascends.
    /// An unreadable entry fails the step, because a later read may return it unraised.
    fn raised_entries(&self) -> Result<SmallVec<StoreOp, 4>, StorageError> {
        let log = &self.log;
        let first_in = |last_offsets| log.store.time_entries(log.id, last_offsets, 1);
        let mut end = end_of_entries_below(self.time_bound, self.offsets.end..log.offsets().log_end, first_in)?;
        let mut ops = SmallVec::new();
        while ops.len() < ENTRIES_MAX
            && let Some(entry) = log.store.last_time_entry_before(log.id, end)?
            && entry.last_offset >= self.offsets.end
        {
            ops.push(self.put_bounded(entry));
            end = entry.last_offset;
        }
        Ok(ops)
    }

    fn put_bounded(&self, entry: TimeIndexEntry) -> StoreOp {
        StoreOp::PutTimeEntry(TimeIndexEntry {
            running_max_timestamp: self.time_bound,
            running_max_offset: -1,
            ..entry
        })
    }

    /// Queues the write of a piece that begins at `start`. `end_position` is that of the local
    /// start, with its shifts.
    fn queue(
        &self,
        state: &mut LogState,
        start: i64,
        piece: &[Batch],
        end_position: i64,
        now_ms: i64,
    ) -> Result<(), AppendError> {
        let log = &self.log;
        let end = state.local_start;
        let bytes: u64 = piece.iter().map(|(_, batch)| batch.len() as u64).sum();
        let mut meta = log.meta(state);
        let mut shift = meta.cleaner.shift_at(end);
        if end_position - shift < bytes.cast_signed() {
            shift -= ADDED_POSITIONS;
        }
        match shift {
            0 => meta.cleaner.forget_shifts(end),
            _ => meta.cleaner.set_shift(end, shift),
        }
        // The topic may have been compacted once, and further here than on the uploading replica.
        meta.cleaner.state.clean_offset = meta.cleaner.state.clean_offset.min(start);
        meta.local_start = start;
        meta.start_position = (end_position - shift).cast_unsigned() - bytes;
        meta.class_ranges = state.classes_from(start);

        let mut ops = state.delete_in_all_classes(start..end);
        let mut chunk = OpenChunk::at_position(meta.start_position);
        for (number, (header, batch)) in piece.iter().enumerate() {
            let last_offset = header.last_offset();
            // Evidence: the log has kept the leader epochs of the records that it does not store.
            if state.epochs.epoch_of(last_offset).map(|epoch| epoch.0) != Some(header.partition_leader_epoch) {
                let why = format!("offset {last_offset} has another leader epoch in the bucket than in the log");
                return Err(AppendError::InvalidBatch(why.into()));
            }
            ops.push(StoreOp::PutBatch { class: state.class(), last_offset, batch: batch.clone() });
            let entry =
                chunk.add(header, now_ms).or_else(|| (number + 1 == piece.len()).then(|| chunk.entry_at(last_offset)));
            ops.extend(entry.map(|entry| self.put_bounded(entry)));
        }
        let needs_snapshot =
            state.snapshots.first().is_none_or(|(taken_at, _)| *taken_at > state.high_watermark.max(end));
        let snapshot = needs_snapshot.then(|| ProducerState::default().encode());
        ops.extend(snapshot.clone().map(|snapshot| StoreOp::PutProducerSnapshot { offset: end, snapshot }));
        ops.push(StoreOp::PutMeta(meta.encode()));
        let aborted = self.aborted.iter().filter(|entry| has_marker(piece, entry));
        let has_aborted = aborted.clone().next().is_some();
        ops.extend(aborted.copied().map(StoreOp::PutAborted));
        ops.push(StoreOp::RaiseFormat);
        let ticket = state.next_ticket;
        log.io_budget().write(IoClass::Copy, bytes, || log.submit(state, ops, None, None))?;

        state.queued_piece = Some(QueuedPiece { ticket, start, position: meta.start_position });
        state.start_position = meta.start_position + bytes;
        state.noted_position = state.start_position;
        state.cleaner.stored = meta.cleaner;
        state.class_ranges = meta.class_ranges;
        if let Some(snapshot) = snapshot {
            state.snapshots.insert(0, (end, snapshot));
        }
        if has_aborted {
            state.aborted.note_stored_below(end);
        }
        state.arrivals.record(state.log_end, now_ms);
        Ok(())
    }
}

/// Whether the piece has the abort marker of `entry`. A restore appends the markers beyond the
/// remote end again, possibly at other offsets. Remote storage then lists those transactions twice.
fn has_marker(piece: &[Batch], entry: &AbortedTransaction) -> bool {
    piece.binary_search_by_key(&entry.marker_offset, |(header, _)| header.last_offset()).is_ok_and(|at| {
        let (header, batch) = &piece[at];
        header.is_control()
            && header.producer_id == entry.producer_id
            && TransactionMarker::parse(batch).is_none_or(|marker| !marker.committed)
    })
}
