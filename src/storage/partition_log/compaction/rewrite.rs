//! A rewriting step of a compaction pass: filters a *span* of consecutive batches and queues the
//! result as one write.
//!
//! The step also builds the span's time index again from the survivors, so the index shrinks with
//! the log. Its last chunk (the batches under one entry) is closed provisionally, and the next step
//! replaces that entry. The entries above the span are left alone: the partition's metadata records
//! by how much their positions are too large.

use super::super::LogState;
use super::StepWrite;
use super::filter::FilterState;
use super::pass::{CleanerError, CleanerPass, CleanerStep, Phase};
use super::span::{Span, metered};
use crate::LogClass;
use crate::cleaner_meta::CleanerMeta;
use crate::error::StorageError;
use crate::log_store::StoreOp;
use crate::partition_meta::ClassRange;
use crate::time_index::{OpenChunk, TimeIndexEntry};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{RecordBatch, TransactionMarker};
use rookery_protocol::compression::DecompressionLimits;
use smallvec::SmallVec;
use std::ops::Range;

/// If one byte in this many changes, the step moves the other batches too. Their old file then
/// holds only garbage. Otherwise the store would read them again later, to copy them out of it.
const BYTES_PER_CHANGED: u64 = 8;
/// In a store without extents (index entries for many batches), smaller batches are usually in the
/// index, and keep no file alive.
const MOVED_BATCH_MIN: usize = 512;

/// How far a pass has rewritten the log.
#[derive(Clone)]
pub(super) struct Cursor {
    /// Batches that end below it are done.
    pub offset: i64,
    /// The survivors from `chunk_start` on.
    chunk: OpenChunk,
    chunk_start: i64,
    /// The position of `offset` as the entries above it count, once a step has ended there.
    position: Option<u64>,
    seen: FilterState,
}

impl Cursor {
    pub fn at_local_start(state: &LogState) -> Self {
        let chunk = OpenChunk::at_position(state.start_position);
        let offset = state.local_start;
        Self { offset, chunk, chunk_start: offset, position: None, seen: FilterState::default() }
    }

    /// This cursor or `local_start`, whichever is further: retention may overtake a pass.
    pub fn or_later(&self, local_start: Self) -> Self {
        if local_start.offset >= self.offset { local_start } else { self.clone() }
    }
}

struct Survivor {
    last_offset: i64,
    batch: Bytes,
    is_changed: bool,
}

impl Survivor {
    fn new(batch: RecordBatch, is_changed: bool) -> Self {
        Self { last_offset: batch.last_offset(), batch: batch.into_bytes(), is_changed }
    }
}

/// What a step changes. Batches are named by their last offsets.
#[derive(Default)]
struct Changes {
    deleted: Vec<i64>,
    /// The deleted batches that are abort markers.
    abort_markers: Vec<i64>,
    removes_marker: bool,
    survivors: Vec<Survivor>,
    entries: Vec<TimeIndexEntry>,
    step: CleanerStep,
}

impl CleanerPass {
    /// Runs one rewriting step from `from`. The caller holds the log's `removal` lock.
    pub(super) fn rewrite(
        &mut self,
        from: Cursor,
        max_bytes: usize,
        limits: DecompressionLimits,
        now_ms: i64,
    ) -> Result<CleanerStep, CleanerError> {
        let log = &self.log;
        let span = log.read_span(from.offset..self.filter.end, max_bytes)?;
        let mut cursor = from.clone();
        let mut changes = self.filter_span(&span, &mut cursor, max_bytes, limits, now_ms)?;
        let position = self.position_after(&from, &span, cursor.offset)?;
        cursor.position = Some(position);
        let shift = position.wrapping_sub(cursor.chunk.position()).cast_signed();
        let (mut ops, last_ops) = self.batch_ops(from.offset..cursor.offset, &mut changes)?;
        let last_offsets = from.chunk_start..cursor.offset;
        if !last_offsets.is_empty() {
            ops.push(StoreOp::DeleteTimeEntries(last_offsets.clone()));
            ops.extend(changes.entries.iter().copied().map(StoreOp::PutTimeEntry));
        }

        let mut state = log.state.lock();
        state.check_online()?;
        if state.truncations != self.truncations {
            return Err(CleanerError::Superseded);
        }
        // Its repair could be queued behind this write.
        if let Some((offset, _)) = state.damaged.range(from.offset..cursor.offset).next() {
            let what = format!("{}: the batch that ends at offset {offset} awaits repair", log.partition);
            return Err(StorageError::corrupt(what).into());
        }
        let mut meta = log.meta(&state);
        let previous_clean_offset = meta.cleaner.state.clean_offset;
        meta.cleaner.set_shift(cursor.offset, shift);
        raise_basis(&state, &mut meta.cleaner);
        let is_last = span.batches.is_empty() || cursor.offset == self.filter.end;
        if is_last || mutation!(AdvanceCleanOffsetEarly) {
            // The basis is lower only if retention has deleted everything that was mapped.
            let clean_offset = self.filter.mapped_end.min(meta.cleaner.state.basis_offset);
            meta.cleaner.state.clean_offset = clean_offset.max(previous_clean_offset);
            meta.cleaner.first_expirable = cursor.seen.first_expirable;
        }
        let ticket = state.next_ticket;
        log.submit_cleaner_write(&mut state, meta, ops, last_ops)?;
        log.store.note_deleted(changes.step.garbage_bytes);

        for marker in changes.abort_markers {
            state.aborted.remove(marker);
        }
        if changes.removes_marker {
            state.aborted.change_version();
        }
        if !mutation!(ServeCleanedFromTail) {
            let synced_end = state.synced_end;
            state.tail.evict(cursor.offset - 1, synced_end);
        }
        state.cleaner.dirty_start = None;
        state.cleaner.writes += 1;
        state.cleaner.last_write =
            Some(StepWrite { ticket, previous_clean_offset, last_offsets, entries: changes.entries });
        drop(state);
        if let Some(last_offset) = cursor.seen.last_malformed.filter(|_| is_last) {
            let partition = log.partition;
            tracing::warn!(%partition, last_offset, "compaction keeps a malformed batch and all later tombstones");
        }
        self.phase = if is_last { Phase::Done } else { Phase::Rewriting(cursor) };
        Ok(changes.step)
    }

    /// The position of `offset`, which ends a batch of `span`. If the time index is damaged, it is
    /// counted from the previous step, because the next readable entry may be far away.
    fn position_after(&self, from: &Cursor, span: &Span, offset: i64) -> Result<u64, StorageError> {
        let state = self.log.state.lock();
        let Some(position) = from.position.filter(|_| state.derived_damage.time_entries) else {
            drop(state);
            return self.log.position_of(offset);
        };
        let passed = span.batches.iter().filter(|batch| batch.last_offset() < offset);
        let bytes: u64 = passed.map(|batch| batch.size() as u64).sum();
        let shifts = state.cleaner.stored.shift_at(offset) - state.cleaner.stored.shift_at(from.offset);
        Ok(position.wrapping_add(bytes).wrapping_add_signed(shifts))
    }

    /// Filters the batches of a span. Stops early once the survivors take `max_bytes`: a batch can
    /// grow when it is compressed again.
    fn filter_span(
        &self,
        span: &Span,
        cursor: &mut Cursor,
        max_bytes: usize,
        limits: DecompressionLimits,
        now_ms: i64,
    ) -> Result<Changes, CleanerError> {
        let mut changes = Changes::default();
        changes.step.read_bytes = span.bytes as u64;
        for batch in &span.batches {
            let seen = cursor.seen;
            let (kept, ends_step) = metered(batch, limits, |limits| {
                cursor.seen = seen;
                self.filter.apply(batch, span.is_aborted(batch.header()), limits, &mut cursor.seen)
            });
            let kept = kept.map_err(|source| CleanerError::Records { offset: batch.base_offset(), source })?;
            cursor.offset = batch.next_offset();
            if let Some(entry) = kept.as_ref().and_then(|kept| cursor.chunk.add(kept.header(), now_ms)) {
                changes.entries.push(entry);
                cursor.chunk_start = cursor.offset;
            }
            let kept_records = kept.as_ref().map_or(0, |kept| kept.header().records_count);
            let is_changed = kept.as_ref().is_none_or(|kept| kept.header() != batch.header());
            match kept {
                Some(kept) if !is_changed => changes.survivors.push(Survivor::new(kept, false)),
                Some(kept) if kept.size() > batch.size().max(self.policy.batch_bytes_max) => {
                    return Err(CleanerError::Grown { offset: batch.base_offset(), bytes: kept.size() });
                }
                Some(kept) => {
                    changes.step.written_bytes += kept.size() as u64;
                    changes.survivors.push(Survivor::new(kept, true));
                }
                None => {
                    changes.deleted.push(batch.last_offset());
                    changes.removes_marker |= batch.header().is_control();
                    let is_abort = TransactionMarker::parse(batch.bytes()).is_some_and(|marker| !marker.committed);
                    if is_abort && !mutation!(KeepEntryOfRemovedMarker) {
                        changes.abort_markers.push(batch.last_offset());
                    }
                }
            }
            changes.step.garbage_bytes += if is_changed { batch.size() as u64 } else { 0 };
            changes.step.removed_records += u64::from(batch.header().records_count.abs_diff(kept_records));
            if ends_step || (is_changed && changes.step.written_bytes >= max_bytes as u64) {
                break;
            }
        }
        if cursor.chunk_start < cursor.offset {
            changes.entries.push(cursor.chunk.entry_at(cursor.offset - 1));
        }
        Ok(changes)
    }

    /// Stages the survivors (writes them ahead of the commit), and returns the operations on
    /// batches and on the aborted index: those that begin the write, and those that end it.
    fn batch_ops(
        &self,
        span: Range<i64>,
        changes: &mut Changes,
    ) -> Result<(SmallVec<StoreOp, 4>, Vec<StoreOp>), StorageError> {
        let class_ranges = self.log.state.lock().class_ranges.clone();
        // A span from the tail cache has not shown that its part of the index is readable.
        let is_cached = self.log.is_cached(span.end - 1);
        let deletions = self.log.state.lock().delete_batches(span);
        self.log.check_read(self.log.check_cuts(&deletions))?;
        let moves_all = changes.step.garbage_bytes * BYTES_PER_CHANGED >= changes.step.read_bytes;
        let replaces_span = moves_all && self.log.store.has_extents();
        if is_cached && !replaces_span {
            let changed = changes.survivors.iter().filter(|one| one.is_changed).map(|one| &one.last_offset);
            let delete =
                |&at: &i64| StoreOp::DeleteBatches { class: class_at(&class_ranges, at), last_offsets: at..at + 1 };
            self.log
                .check_read(self.log.check_cuts(&changed.chain(&changes.deleted).map(delete).collect::<Vec<_>>()))?;
        }
        let moves = |survivor: &Survivor| replaces_span || (moves_all && survivor.batch.len() >= MOVED_BATCH_MIN);
        changes.survivors.retain(|survivor| survivor.is_changed || moves(survivor));
        let batches: Vec<Bytes> = changes.survivors.iter().map(|survivor| survivor.batch.clone()).collect();
        let mut staged = self.log.store.stage_batches(self.log.generation, &batches)?.into_iter();
        let mut ops = SmallVec::new();
        if replaces_span {
            ops = deletions;
            changes.deleted.clear();
        }
        let mut last_ops = Vec::new();
        for Survivor { last_offset, batch, is_changed } in changes.survivors.drain(..) {
            let class = class_at(&class_ranges, last_offset);
            if let Some(staged) = staged.next() {
                last_ops.push(StoreOp::PutStaged { class, last_offset, batch: staged });
                if !is_changed {
                    changes.step.written_bytes += batch.len() as u64;
                    changes.step.garbage_bytes += batch.len() as u64;
                }
            } else if replaces_span {
                ops.push(StoreOp::PutBatch { class, last_offset, batch });
            } else if is_changed {
                ops.push(StoreOp::DeleteBatches { class, last_offsets: last_offset..last_offset + 1 });
                ops.push(StoreOp::PutBatch { class, last_offset, batch });
            }
        }
        for &last_offset in &changes.deleted {
            last_ops.push(StoreOp::DeleteBatch { class: class_at(&class_ranges, last_offset), last_offset });
        }
        last_ops.extend(changes.abort_markers.iter().map(|&marker| StoreOp::DeleteAborted(marker..marker + 1)));
        Ok((ops, last_ops))
    }
}

/// Raises the log's *basis*, the offset below which records may have caused the removal of others.
/// It is the high watermark, not the end of the pass: the pass also relies on later markers.
fn raise_basis(state: &LogState, meta: &mut CleanerMeta) {
    if meta.committed_end > meta.state.basis_offset
        && let Some(epoch) = state.epochs.epoch_of(meta.committed_end - 1)
    {
        meta.state.basis_offset = meta.committed_end;
        meta.state.basis_epoch = epoch.0;
    }
}

fn class_at(class_ranges: &[ClassRange], last_offset: i64) -> LogClass {
    class_ranges[class_ranges.partition_point(|class_range| class_range.from_offset <= last_offset).saturating_sub(1)]
        .class
}
