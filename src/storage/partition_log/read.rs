//! Reads a log: from the *tail* (its newest batches, in memory) without touching the disk, or from
//! the disk and on into the tail.

use super::super::batch_header::header_of;
use super::super::error::StorageError;
use super::super::extent::checked_batch;
use super::super::log_store::StoredBatch;
use super::super::partition_meta::ClassRange;
use super::{LogState, PartitionLog};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use std::ops::Range;

/// How much a read may return.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadLimit {
    /// Stop before the batch that would exceed this many bytes.
    pub max_bytes: usize,
    /// Return the first batch even if it alone exceeds `max_bytes` (KIP-74).
    pub at_least_one: bool,
}

/// Whole batches in offset order. The first may begin below the requested offset.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogRead {
    /// As on the wire.
    pub batches: Vec<Bytes>,
    /// Their total size in bytes.
    pub size: usize,
    /// The offset at which the next read continues: after the last batch or skipped gap, or else
    /// the requested offset.
    pub next_offset: i64,
}

impl LogRead {
    /// The prefix of this read, which began at `from`, that fits a smaller limit.
    pub fn part(&self, from: i64, limit: ReadLimit) -> Result<Self, StorageError> {
        let mut part = Self { next_offset: from, ..Self::default() };
        for batch in &self.batches {
            if !part.take(batch.clone(), header_of(batch)?.last_offset(), limit) {
                break;
            }
        }
        Ok(part)
    }

    /// Adds a batch if it fits the limit, and returns whether it did.
    pub fn take(&mut self, batch: Bytes, last_offset: i64, limit: ReadLimit) -> bool {
        let fits = self.size.saturating_add(batch.len()) <= limit.max_bytes;
        let first = limit.at_least_one && self.batches.is_empty();
        if !fits && !first {
            return false;
        }
        self.size += batch.len();
        self.batches.push(batch);
        self.next_offset = last_offset + 1;
        true
    }
}

impl LogState {
    pub(super) fn check_range(&self, offset: i64) -> Result<(), StorageError> {
        self.check_online()?;
        let (log_start, log_end) = (self.log_start, self.log_end);
        if offset < log_start || offset > log_end {
            return Err(StorageError::OffsetOutOfRange { offset, log_start, log_end });
        }
        if offset < self.local_start && !mutation!(ReadBelowLocalStart) {
            return Err(StorageError::Truncated { new_end: self.local_start });
        }
        Ok(())
    }

    pub(super) fn disk_pass(&self, from: i64, to: i64) -> DiskPass {
        DiskPass { from, to, class_ranges: self.class_ranges.clone(), truncations: self.truncations }
    }

    /// Continues a read that has reached the tail.
    fn read_tail(&self, read: &mut LogRead, upper_bound: i64, limit: ReadLimit) {
        for batch in self.tail.from(read.next_offset) {
            if batch.last_offset >= upper_bound || !read.take(batch.batch.clone(), batch.last_offset, limit) {
                return;
            }
        }
    }
}

/// The log state that a disk read needs, copied under the lock.
pub(super) struct DiskPass {
    pub from: i64,
    /// Exclusive bound of last offsets: for a read never above the start of the tail.
    pub to: i64,
    pub class_ranges: Vec<ClassRange>,
    pub truncations: u64,
}

pub(super) struct DiskBatch {
    /// Its key.
    pub last_offset: i64,
    pub batch: Bytes,
    /// The header, or a description of the damage. The leader epoch is not checked yet.
    pub header: Result<RecordBatchHeader, String>,
}

impl PartitionLog {
    /// Reads from memory alone. `Ok(None)`: it must come from disk, use [`read`](Self::read) where
    /// blocking is allowed. Returns whole batches that end below `upper_bound`.
    pub fn try_read_cached(
        &self,
        from: i64,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<Option<LogRead>, StorageError> {
        let state = self.state.lock();
        state.check_range(from)?;
        let mut read = LogRead { next_offset: from, ..LogRead::default() };
        if from < state.tail.start_offset().min(upper_bound) {
            return Ok(None);
        }
        state.read_tail(&mut read, upper_bound, limit);
        Ok(Some(read))
    }

    /// Whether a read at `from` finds records below `upper_bound` that must come from disk.
    pub fn is_on_disk(&self, from: i64, upper_bound: i64) -> bool {
        let state = self.state.lock();
        state.check_range(from).is_ok() && from < state.tail.start_offset().min(upper_bound)
    }

    /// Reads from memory or disk. **Blocks.** Returns whole batches that end below `upper_bound`.
    /// Every batch that comes from disk is checked; one that is damaged ends the read before it,
    /// and is [`StorageError::Corrupt`] if it comes first ([`StorageError::NoIntactCopy`] once it
    /// is known that no replica has an intact copy).
    pub fn read(&self, from: i64, upper_bound: i64, limit: ReadLimit) -> Result<LogRead, StorageError> {
        let mut read = LogRead { next_offset: from, ..LogRead::default() };
        loop {
            let offloads;
            let pass = {
                let state = self.state.lock();
                // Retention may overtake a read in progress. The batches read so far are valid.
                match state.check_range(read.next_offset) {
                    Err(StorageError::OffsetOutOfRange { .. } | StorageError::Truncated { .. })
                        if !read.batches.is_empty() =>
                    {
                        return Ok(read);
                    }
                    other => other?,
                }
                let end = upper_bound.min(state.log_end);
                if read.next_offset >= end {
                    return Ok(read);
                }
                if read.next_offset >= state.tail.start_offset() {
                    state.read_tail(&mut read, end, limit);
                    return Ok(read);
                }
                offloads = state.offloads;
                state.disk_pass(read.next_offset, end.min(state.tail.start_offset()))
            };
            let found = self.check_read(self.read_disk(&pass, limit.max_bytes.saturating_sub(read.size)))?;
            let mut state = self.state.lock();
            if state.truncations != pass.truncations {
                read = LogRead { next_offset: from, ..LogRead::default() };
                continue;
            }
            // The store may have lost the first batches of the pass to a deletion, which would
            // look like a gap. The check at the top of the loop ends the read.
            if state.check_range(pass.from).is_err() || state.offloads != offloads {
                continue;
            }
            if found.is_empty() {
                // A gap up to the end of the pass.
                read.next_offset = pass.to;
            }
            for DiskBatch { last_offset, batch, header } in found {
                if let Err(what) = header.and_then(|header| self.check_epoch(&state, &header)) {
                    let error = state.unreadable(last_offset, &what);
                    let is_new = state.note(last_offset, &what);
                    drop(state);
                    if is_new {
                        self.report_damage(&[&what]);
                    }
                    // Serve the batches before the damage. The next read gets the error.
                    return if read.batches.is_empty() { Err(error) } else { Ok(read) };
                }
                if !read.take(batch, last_offset, limit) {
                    return Ok(read);
                }
            }
            // The store stopped before the end of its range, usually at the byte limit. Another
            // pass would read a batch only to drop it.
            if read.next_offset < pass.to
                && pass.class_ranges.iter().all(|class_range| class_range.from_offset != read.next_offset)
            {
                return Ok(read);
            }
        }
    }

    /// Reads and validates batches from the first class range (consecutive offsets in one retention
    /// class) that has any to read. Returns the first batch even if it exceeds `max_bytes`.
    pub(super) fn read_disk(&self, pass: &DiskPass, max_bytes: usize) -> Result<Vec<DiskBatch>, StorageError> {
        let mut found = Vec::new();
        for (i, class_range) in pass.class_ranges.iter().enumerate() {
            let next = pass.class_ranges.get(i + 1).map_or(i64::MAX, |e| e.from_offset);
            let range = class_range.from_offset.max(pass.from)..next.min(pass.to);
            if !range.is_empty() {
                found = self.store.read_batches(self.id, class_range.class, range, max_bytes)?;
            }
            if !found.is_empty() {
                break;
            }
        }
        let checked = |StoredBatch { last_offset, batch }: StoredBatch| {
            crate::yield_cpu();
            let header = checked_batch(&batch, last_offset).map_err(|what| self.damage(last_offset, &what));
            DiskBatch { last_offset, batch, header }
        };
        Ok(found.into_iter().map(checked).collect())
    }

    /// The part of a disk batch's check that needs the epoch cache: the leader epoch lies outside
    /// the CRC.
    pub(super) fn check_epoch(&self, state: &LogState, header: &RecordBatchHeader) -> Result<(), String> {
        let last_offset = header.last_offset();
        match state.epochs.epoch_of(last_offset) {
            // The local start has passed the batch, so its epoch may be gone and it is not served.
            _ if last_offset < state.local_start => Ok(()),
            Some(epoch) if epoch.0 == header.partition_leader_epoch => Ok(()),
            known => {
                let header_epoch = header.partition_leader_epoch;
                Err(self.damage(
                    last_offset,
                    &format!("it has leader epoch {header_epoch}, but the leader epoch cache has {known:?}"),
                ))
            }
        }
    }

    /// The batches whose last offsets are in the range, from disk and tail, read `read_bytes` at a
    /// time. Their epochs are checked too; damage is returned, not noted. Ends after an error. The
    /// caller holds `removal` and not `state`. **Blocks.**
    pub(super) fn batches(
        &self,
        mut last_offsets: Range<i64>,
        read_bytes: usize,
    ) -> impl Iterator<Item = Result<DiskBatch, StorageError>> {
        let mut read = Vec::new().into_iter();
        std::iter::from_fn(move || {
            while read.len() == 0 && !last_offsets.is_empty() {
                match self.next_batches(&mut last_offsets, read_bytes) {
                    Ok(batches) => read = batches.into_iter(),
                    Err(error) => {
                        last_offsets.start = last_offsets.end;
                        return Some(Err(error));
                    }
                }
            }
            read.next().map(Ok)
        })
    }

    /// One read from the start of `rest`, which moves past the batches or the gap that it finds.
    pub(super) fn next_batches(&self, rest: &mut Range<i64>, max_bytes: usize) -> Result<Vec<DiskBatch>, StorageError> {
        self.state.lock().check_online()?;
        self.salvage_batches(rest, max_bytes)
    }

    /// [`next_batches`](Self::next_batches), even if damage has failed the log.
    pub(super) fn salvage_batches(
        &self,
        rest: &mut Range<i64>,
        max_bytes: usize,
    ) -> Result<Vec<DiskBatch>, StorageError> {
        let state = self.state.lock();
        if !state.has_failed_by_damage() {
            state.check_online()?;
        }
        if rest.start >= state.tail.start_offset() {
            let mut read = LogRead { next_offset: rest.start, ..LogRead::default() };
            state.read_tail(&mut read, rest.end, ReadLimit { max_bytes, at_least_one: true });
            drop(state);
            rest.start = if read.batches.is_empty() { rest.end } else { read.next_offset };
            let with_header = |batch: Bytes| {
                header_of(&batch).map(|header| DiskBatch {
                    last_offset: header.last_offset(),
                    batch,
                    header: Ok(header),
                })
            };
            return read.batches.into_iter().map(with_header).collect();
        }
        let pass = state.disk_pass(rest.start, rest.end.min(state.tail.start_offset()));
        drop(state);
        let mut found = self.read_disk(&pass, max_bytes)?;
        rest.start = found.last().map_or(pass.to, |last| last.last_offset + 1);
        let state = self.state.lock();
        for stored in &mut found {
            if let Ok(header) = &stored.header
                && let Err(what) = self.check_epoch(&state, header)
            {
                stored.header = Err(what);
            }
        }
        Ok(found)
    }

    fn damage(&self, last_offset: i64, what: &str) -> String {
        format!("{}: the batch that ends at offset {last_offset}: {what}", self.partition)
    }
}
