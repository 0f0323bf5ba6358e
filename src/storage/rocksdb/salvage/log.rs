//! Decides which batches of one log go into the new index, and fills the offsets that are lost.
//!
//! This is part of the rebuild of a damaged index. A key is *suspect* if a lost block may have
//! deleted or replaced it. Metadata is *exact* if it is known to be current.
//!
//! | a batch | is kept if |
//! |---|---|
//! | any | it matches its CRC, its key, its class and the leader epoch cache |
//! | with a suspect key | the metadata is exact, compaction has not reached the batch, and the high watermark or a batch that is not suspect lies above it |
//!
//! Evidence for the second row: a leader epoch and an offset identify one record, so a batch that a
//! truncation has removed has another epoch than the log has there now, or lies above its end.
//!
//! Invariant: **every offset that may have had a record has it, or is reported in [`LogLoss`].**

use super::candidates::Candidate;
use super::merge::Doubt;
use super::output::Output;
use super::transactions::Transactions;
use crate::batch_header::header_of;
use crate::error::StorageError;
use crate::journal::extent::{self, LocatedBatch};
use crate::log_class::LogClass;
use crate::log_store::LocalPartitionId;
use crate::partition_log::gap_batch;
use crate::partition_meta::{ClassRange, PartitionMeta};
use crate::rocksdb::keys::{TIME, offset_key};
use crate::salvage::{LogLoss, Uncertainty};
use crate::time_index::{OpenChunk, TimeIndexEntry};
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::LeaderEpoch;
use std::ops::Range;

/// A log, as far as its metadata and the damage are known.
pub struct OldLog<'a> {
    pub id: LocalPartitionId,
    pub meta: PartitionMeta,
    /// Whether `meta` is known to be current. Otherwise the start, the leader epochs and the
    /// classes are taken from the batches.
    pub has_exact_meta: bool,
    /// The damaged key ranges that may cover its batches.
    pub doubts: Vec<&'a Doubt>,
    /// Keys with a higher sequence number were written after a lost commit.
    pub lost_commit_at: u64,
    pub loss: LogLoss,
}

pub struct LogBuilder<'a, 'b> {
    log: OldLog<'a>,
    output: &'b mut Output,
    transactions: Transactions,
    now_ms: i64,
    /// The offset after the last batch that was written.
    end: i64,
    is_empty: bool,
    chunk: OpenChunk,
    is_chunk_empty: bool,
    /// The extent that is being collected.
    extent: (LogClass, Vec<LocatedBatch>),
    /// Suspect batches that wait for evidence that the log continues after them.
    waiting: Vec<(Candidate, RecordBatchHeader)>,
    /// The last offsets of the last batch that was left out, and of the last that was damaged.
    left_out: i64,
    damaged: i64,
    /// The sequence number of the last batch, if only an append can have written its key.
    appended_at: u64,
}

impl<'a, 'b> LogBuilder<'a, 'b> {
    pub fn new(mut log: OldLog<'a>, transactions: Transactions, output: &'b mut Output, now_ms: i64) -> Self {
        // The time index is derived again, with exact positions.
        log.meta.cleaner.truncate_shifts(-1);
        Self {
            end: log.meta.local_start,
            is_empty: true,
            chunk: OpenChunk::at_position(log.meta.start_position),
            is_chunk_empty: true,
            extent: (LogClass::Infinite, Vec::new()),
            waiting: Vec::new(),
            left_out: -1,
            damaged: -1,
            appended_at: 0,
            log,
            output,
            transactions,
            now_ms,
        }
    }

    /// Compaction may have changed the batches below this offset.
    fn cleaned_end(&self) -> i64 {
        let cleaner = &self.log.meta.cleaner;
        cleaner.committed_end.max(cleaner.state.basis_offset).max(cleaner.state.clean_offset)
    }

    fn class_at(&self, offset: i64) -> LogClass {
        let ranges = &self.log.meta.class_ranges;
        ranges.iter().rfind(|range| range.from_offset <= offset).unwrap_or(&ranges[0]).class
    }

    /// Takes the batches by ascending last offset. **Blocks.**
    pub fn add(&mut self, mut batch: Candidate) -> Result<(), StorageError> {
        let end = self.waiting.last().map_or(self.end, |(last, _)| last.last_offset + 1);
        if batch.last_offset < end {
            return Ok(());
        }
        let is_first = self.is_empty && self.waiting.is_empty();
        if let Some(header) =
            batch.header.filter(|header| batch.sequence > self.log.lost_commit_at && header.base_offset >= end)
        {
            self.extend_meta(&header, batch.class);
        }
        let epochs = &self.log.meta.epochs;
        let fits = |header: &RecordBatchHeader| {
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            let has_place = match self.log.has_exact_meta {
                true => {
                    epochs.epoch_of(batch.last_offset) == Some(epoch) && batch.class == self.class_at(batch.last_offset)
                }
                false => is_first || epochs.epoch_of(end - 1) <= Some(epoch),
            };
            has_place && (is_first || header.base_offset >= end)
        };
        let Some(header) = batch.header.filter(fits) else {
            self.left_out = batch.last_offset;
            if !batch.is_suspect {
                self.damaged = batch.last_offset;
            }
            return Ok(());
        };
        if batch.location.is_some() && !header.is_control() {
            batch.bytes = Bytes::new();
        }
        if !batch.is_suspect {
            for (earlier, header) in std::mem::take(&mut self.waiting) {
                self.keep(earlier, &header)?;
            }
            return self.keep(batch, &header);
        }
        // The batch is suspect: the second row of the table in the module docs decides.
        if !self.log.has_exact_meta || header.base_offset < self.cleaned_end() {
            self.left_out = batch.last_offset;
            self.log.loss.doubt(Uncertainty::Withheld);
        } else if batch.last_offset < self.log.meta.high_watermark {
            self.keep(batch, &header)?;
        } else {
            self.waiting.push((batch, header));
        }
        Ok(())
    }

    /// Adds a leader epoch or a class that a lost commit had begun.
    fn extend_meta(&mut self, header: &RecordBatchHeader, class: LogClass) {
        let meta = &mut self.log.meta;
        let (epoch, from_offset) = (LeaderEpoch(header.partition_leader_epoch), header.base_offset);
        if meta.epochs.latest().is_none_or(|latest| latest.epoch < epoch && latest.start_offset < from_offset) {
            meta.epochs.assign(epoch, from_offset);
        }
        if meta.class_ranges.last().is_some_and(|last| last.class != class && last.from_offset < from_offset) {
            meta.class_ranges.push(ClassRange { from_offset, class });
        }
    }

    /// Whether a lost block that is newer than `sequence` may have had a key at these offsets.
    fn may_hide(&self, offsets: &Range<i64>, sequence: u64) -> bool {
        let [start, end] = [offsets.start, offsets.end].map(|offset| offset_key(self.log.id, offset));
        let hides = |doubt: &&Doubt| doubt.hides_entries && doubt.sequences.1 >= sequence;
        self.log.doubts.iter().any(|doubt| hides(doubt) && *doubt.keys.start < end[..] && start[..] < *doubt.keys.end)
    }

    /// Writes a batch to the new index, after filling the gap before it if records were lost there.
    fn keep(&mut self, batch: Candidate, header: &RecordBatchHeader) -> Result<(), StorageError> {
        let mut gap = self.end..header.base_offset;
        let has_lost_batch =
            self.left_out >= gap.start || batch.sequence > self.log.lost_commit_at || self.may_hide(&gap, 0);
        if !self.log.has_exact_meta {
            gap = self.follow_batch(header, batch.class, gap, has_lost_batch);
        }
        // Compaction and mirroring leave gaps in the offsets that are no loss.
        let may_be_sparse = gap.start < self.cleaned_end() || self.log.meta.mirror.was_ever_mirrored();
        if !gap.is_empty() && (has_lost_batch || !may_be_sparse) {
            self.fill(gap)?;
        }
        let is_in_journal = batch.location.is_none_or(|location| location.segment.is_journal());
        let is_append = is_in_journal && !batch.is_in_extent && header.base_offset >= self.cleaned_end();
        self.appended_at = if is_append { batch.sequence } else { 0 };
        let key = offset_key(self.log.id, batch.last_offset);
        match batch.location {
            Some(location) if batch.is_in_extent => {
                let next = LocatedBatch { last_offset: batch.last_offset, location };
                let (class, batches) = &self.extent;
                if !batches.is_empty() && (*class != batch.class || !extent::can_join(batches, &[next])) {
                    self.write_extent()?;
                }
                self.extent.0 = batch.class;
                self.extent.1.push(next);
            }
            Some(location) => self.put(batch.class, &key, &location.encode())?,
            None => self.put(batch.class, &key, &batch.bytes)?,
        }
        self.advance(header, &batch.bytes)
    }

    /// Updates outdated metadata for the next batch. Returns what remains of the gap before it.
    fn follow_batch(
        &mut self,
        header: &RecordBatchHeader,
        class: LogClass,
        gap: Range<i64>,
        is_lost: bool,
    ) -> Range<i64> {
        let meta = &mut self.log.meta;
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        let from_offset = header.base_offset.max(meta.local_start);
        let was_cleaned = class == LogClass::Compacted || meta.cleaner != Default::default();
        let is_deleted = self.is_empty && !is_lost && class != LogClass::Compacted;
        if is_deleted {
            self.raise_start(from_offset);
        }
        let meta = &mut self.log.meta;
        if self.is_empty {
            meta.epochs.truncate_from_end(from_offset);
            meta.class_ranges = vec![ClassRange { from_offset: meta.local_start, class }];
        } else if meta.class_ranges.last().is_some_and(|last| last.class != class) {
            meta.class_ranges.push(ClassRange { from_offset, class });
        }
        meta.epochs.assign(epoch, from_offset);
        let is_sparse = !(is_deleted || gap.is_empty()) || header.records_count <= header.last_offset_delta;
        if was_cleaned && is_sparse {
            meta.cleaner.committed_end = meta.cleaner.committed_end.max(header.last_offset() + 1);
            if meta.cleaner.state.basis_offset <= header.last_offset() {
                meta.cleaner.state.basis_offset = header.last_offset() + 1;
                meta.cleaner.state.basis_epoch = epoch.0;
            }
        }
        self.end..gap.end
    }

    /// Moves the start of a log without batches. A tiered log keeps the start that clients see.
    fn raise_start(&mut self, offset: i64) {
        let meta = &mut self.log.meta;
        if meta.log_start == meta.local_start {
            meta.raise_log_start(offset);
        }
        meta.local_start = offset;
        self.end = offset;
    }

    /// Writes empty batches and markers at lost offsets.
    fn fill(&mut self, lost: Range<i64>) -> Result<(), StorageError> {
        let markers = self.transactions.markers_for(&lost, &mut self.log.loss);
        let open_from = Vec::from_iter(self.transactions.open_from(lost.start).filter(|first| lost.contains(first)));
        let mut start = lost.start;
        while start < lost.end {
            let epochs = &mut self.log.meta.epochs;
            if epochs.epoch_of(start).is_none() {
                // Only outdated metadata can lack it. The next epoch then begins here.
                let mut entries = epochs.entries().to_vec();
                entries.iter_mut().take(1).for_each(|first| first.start_offset = start);
                *epochs = crate::LeaderEpochCache::from_entries(entries).unwrap_or_default();
                if epochs.latest().is_none() {
                    epochs.assign(LeaderEpoch(0), start);
                }
            }
            let epoch = epochs.epoch_of(start).unwrap_or(LeaderEpoch(0));
            let bounds = epochs.entries().iter().map(|entry| entry.start_offset).chain(markers.keys().copied());
            let bounds = bounds.chain(open_from.iter().copied());
            let end = bounds.filter(|bound| *bound > start).fold(lost.end, i64::min);
            let batch = match markers.get(&start) {
                Some(marker) => marker.to_batch(self.now_ms).assign_offsets(start, epoch.0),
                None => gap_batch(start..end, epoch).map_err(|error| StorageError::corrupt(error.to_string()))?,
            };
            let bytes = batch.into_bytes();
            let header = header_of(&bytes)?;
            self.put(self.class_at(header.last_offset()), &offset_key(self.log.id, header.last_offset()), &bytes)?;
            self.advance(&header, &bytes)?;
            start = self.end;
        }
        self.log.loss.lost.push(lost);
        Ok(())
    }

    fn put(&mut self, class: LogClass, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.write_extent()?;
        self.output.put(class.column_family(), key, value)
    }

    fn write_extent(&mut self) -> Result<(), StorageError> {
        let batches = std::mem::take(&mut self.extent.1);
        let Some(last) = batches.last() else { return Ok(()) };
        let key = offset_key(self.log.id, last.last_offset);
        self.output.put(self.extent.0.column_family(), &key, &extent::encode(&batches))
    }

    /// Adds a written batch to the derived data.
    fn advance(&mut self, header: &RecordBatchHeader, bytes: &[u8]) -> Result<(), StorageError> {
        self.end = header.last_offset() + 1;
        self.is_empty = false;
        self.transactions.add(&self.log.meta, header, bytes, self.now_ms);
        let closed = self.chunk.add(header, self.now_ms);
        self.is_chunk_empty = closed.is_some();
        closed.map_or(Ok(()), |entry| self.write_time_entry(entry))
    }

    fn write_time_entry(&mut self, entry: TimeIndexEntry) -> Result<(), StorageError> {
        self.output.put(TIME, &offset_key(self.log.id, entry.last_offset), &entry.encode())
    }

    /// Returns the log with its new metadata and its loss, and its end. **Blocks.**
    pub fn finish(mut self) -> Result<(OldLog<'a>, i64), StorageError> {
        let has_withheld_end = !self.waiting.is_empty() || (self.left_out >= self.end && self.left_out > self.damaged);
        if !self.waiting.is_empty() {
            self.log.loss.doubt(Uncertainty::Withheld);
        }
        let is_end_uncertain = has_withheld_end || self.may_hide(&(self.end..i64::MAX), self.appended_at);
        let meta = &self.log.meta;
        let checkpointed = meta.high_watermark.max(meta.end_floor);
        let mut known_end = self.transactions.known_end().max(self.damaged + 1);
        if self.log.has_exact_meta {
            known_end = known_end.max(checkpointed);
        } else if self.is_empty && !is_end_uncertain && self.damaged < 0 {
            // All its batches are deleted, and with them the evidence of its end.
            self.raise_start(known_end.max(checkpointed).max(self.end));
            self.log.loss.doubt(Uncertainty::End);
        } else if !self.is_empty {
            // A truncation may have lowered these since.
            self.log.meta.end_floor = self.log.meta.end_floor.min(self.end);
        }
        if is_end_uncertain {
            self.log.loss.doubt(Uncertainty::End);
        }
        // Compaction may have removed the last batches.
        let is_explained = known_end <= self.log.meta.end_floor && !is_end_uncertain && self.damaged < self.end;
        if known_end > self.end && !is_explained {
            self.fill(self.end..known_end)?;
        }
        self.write_extent()?;
        // A load reads the batches after the last entry, and would fail at lost offsets.
        if !self.is_chunk_empty && !self.log.loss.lost.is_empty() {
            self.write_time_entry(self.chunk.entry_at(self.end - 1))?;
        }
        let OldLog { id, meta, loss, .. } = &mut self.log;
        let end = self.end.max(meta.end_floor);
        meta.end_floor = meta.end_floor.max(meta.local_start);
        meta.high_watermark = meta.high_watermark.max(meta.cleaner.committed_end).clamp(meta.local_start, end);
        if !loss.is_empty() {
            meta.epochs.truncate_from_end(end);
        }
        self.transactions.finish(*id, meta, end, loss, self.output)?;
        Ok((self.log, end))
    }
}
