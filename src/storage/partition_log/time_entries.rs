//! Reads the time index, also where it is damaged. Each entry describes a *chunk*: about 64 KiB of
//! consecutive batches.
//!
//! A damaged block fails every query that touches it, also for entries that were written later. It
//! does not reveal which entries it held. So nothing is repaired here: each read goes around it.
//!
//! | reader | instead of the unreadable entries, it gets |
//! |---|---|
//! | load, truncation, sizes | an earlier entry, and reads the batches from there |
//! | lookups by timestamp | one large chunk that ends at a later entry, or no entry |
//! | retention, a copy | entries that are derived from the batches ([`ChunkReader`]) |
//! | a new log start | the position of the batches below it |
//!
//! # Invariants
//!
//! 1. Damage to the time index never fails a log, and never marks it unreadable.
//! 2. An entry's `chunk_max_timestamp` bounds every batch since the previous entry that the same
//!    reader got. So no lookup misses a batch, and retention deletes none early.
//! 3. A derived position is too low by less than [`CHUNK_BYTES`], because the log's start position
//!    may be that of a chunk whose first batches are deleted.
//! 4. A search for a readable entry skips at most twice the unreadable offsets, or [`SKIP_MIN`].

use super::PartitionLog;
use crate::error::StorageError;
use crate::time_index::{CHUNK_BYTES, OpenChunk, TimeIndexEntry};
use std::ops::Range;

/// Offsets that a search skips after its first failed query. Each further failure doubles them.
const SKIP_MIN: i64 = 16;
/// Bytes of batches read at once.
const READ_BYTES: usize = 128 << 10;

/// Consecutive batches, and the entry that describes them.
struct DerivedChunk {
    entry: TimeIndexEntry,
    bytes: u64,
}

/// Returns consecutive entries, and derives those that are unreadable. Derived entries are valid
/// only if no batch is removed meanwhile.
pub(super) struct ChunkReader<'a> {
    log: &'a PartitionLog,
    previous: Option<TimeIndexEntry>,
    /// The last offsets that no query has covered yet.
    rest: Range<i64>,
    page: std::vec::IntoIter<TimeIndexEntry>,
    page_entries: usize,
    has_derived: bool,
}

impl ChunkReader<'_> {
    /// Whether the reader has met unreadable entries. If so, the log's open chunk may not cover all
    /// batches after the reader's last entry.
    pub fn has_derived(&self) -> bool {
        self.has_derived
    }

    /// The next closed chunk. **Blocks.**
    pub fn next_entry(&mut self) -> Result<Option<TimeIndexEntry>, StorageError> {
        while self.page.len() == 0 && !self.rest.is_empty() {
            let page = match self.log.stored_entries(self.rest.clone(), self.page_entries)? {
                Some(page) => page,
                None if self.page_entries > 1 => {
                    self.page_entries = 1;
                    continue;
                }
                None => {
                    self.has_derived = true;
                    let chunk = self.log.derive_chunk(self.previous, self.rest.end, CHUNK_BYTES)?;
                    Vec::from_iter(chunk.filter(|chunk| chunk.bytes >= CHUNK_BYTES).map(|chunk| chunk.entry))
                }
            };
            self.rest.start = page.get(self.page_entries - 1).map_or(self.rest.end, |last| last.last_offset + 1);
            self.previous = page.last().copied();
            self.page = page.into_iter();
        }
        Ok(self.page.next())
    }
}

fn next_skip(skipped: i64) -> i64 {
    skipped.saturating_mul(2).max(SKIP_MIN)
}

impl PartitionLog {
    /// Reads the entries in `last_offsets`, `page_entries` at a time. The range begins after
    /// `previous`, or without it at the local start.
    pub(super) fn chunk_reader(
        &self,
        previous: Option<TimeIndexEntry>,
        last_offsets: Range<i64>,
        page_entries: usize,
    ) -> ChunkReader<'_> {
        let page = Vec::new().into_iter();
        ChunkReader { log: self, previous, rest: last_offsets, page, page_entries, has_derived: false }
    }

    /// The first readable entries in the range. Reads no batch. **Blocks.**
    pub(super) fn index_entries(
        &self,
        mut last_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<TimeIndexEntry>, StorageError> {
        if let Some(entries) = self.stored_entries(last_offsets.clone(), max_entries)? {
            return Ok(entries);
        }
        let mut entries = Vec::new();
        while entries.len() < max_entries
            && let Some(entry) = self.readable_entry_in(&last_offsets)?
        {
            last_offsets.start = entry.last_offset + 1;
            entries.push(entry);
        }
        Ok(entries)
    }

    /// The last entry below `offset`, or an earlier one if that is unreadable. **Blocks.**
    pub(super) fn readable_entry_before(&self, offset: i64) -> Result<Option<TimeIndexEntry>, StorageError> {
        let mut skipped = 0;
        while skipped == 0 || offset.saturating_sub(skipped) > self.local_start() {
            if let Some(entry) = self.unless_damaged(self.store.last_time_entry_before(self.id, offset - skipped))? {
                return Ok(entry);
            }
            skipped = next_skip(skipped);
        }
        Ok(None)
    }

    /// If entries may be missing between `entry` and `offset`, returns one that ends with the last
    /// batch below `offset`. Otherwise returns `entry`. The caller holds `removal`. **Blocks.**
    pub(super) fn extend_over_damage(
        &self,
        entry: Option<TimeIndexEntry>,
        offset: i64,
    ) -> Result<Option<TimeIndexEntry>, StorageError> {
        if !self.state.lock().derived_damage.time_entries {
            return Ok(entry);
        }
        Ok(self.derive_chunk(entry, offset, u64::MAX)?.map(|chunk| chunk.entry).or(entry))
    }

    fn readable_entry_in(&self, last_offsets: &Range<i64>) -> Result<Option<TimeIndexEntry>, StorageError> {
        let mut skipped = 0;
        while last_offsets.start.saturating_add(skipped) < last_offsets.end {
            if let Some(mut found) = self.stored_entries(last_offsets.start + skipped..last_offsets.end, 1)? {
                // Evidence: the running maximum bounds the timestamps of the skipped chunks.
                let widen = |entry: TimeIndexEntry| match skipped {
                    0 => entry,
                    _ => TimeIndexEntry { chunk_max_timestamp: entry.running_max_timestamp, ..entry },
                };
                return Ok(found.pop().map(widen));
            }
            skipped = next_skip(skipped);
        }
        Ok(None)
    }

    /// `None` if the query meets damage.
    fn stored_entries(
        &self,
        last_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Option<Vec<TimeIndexEntry>>, StorageError> {
        self.unless_damaged(self.store.time_entries(self.id, last_offsets, max_entries))
    }

    fn unless_damaged<T>(&self, read: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
        let Err(StorageError::Corrupt(what)) = &read else { return read.map(Some) };
        let is_known = std::mem::replace(&mut self.state.lock().derived_damage.time_entries, true);
        if !is_known {
            tracing::warn!(partition = %self.partition, %what, "the time index is damaged; reading batches instead");
        }
        Ok(None)
    }

    /// Reads the batches after `previous` that end below `end`, until it has `max_bytes`. `None` if
    /// there are none.
    fn derive_chunk(
        &self,
        previous: Option<TimeIndexEntry>,
        end: i64,
        max_bytes: u64,
    ) -> Result<Option<DerivedChunk>, StorageError> {
        let state = self.state.lock();
        let previous = previous.filter(|entry| entry.last_offset >= state.local_start);
        let from = previous.map_or(state.local_start, |entry| entry.last_offset + 1);
        let mut chunk = previous.map_or(OpenChunk::at_position(state.start_position), |e| OpenChunk::after(Some(e)));
        // The log's positions already assume a queued compaction step, but its batches may not.
        let being_cleaned = state.step_in_flight().map(|step| &step.last_offsets).filter(|step| step.end > from);
        let end = being_cleaned.map_or(end, |step| end.min(step.start));
        // Bounds the timestamp of a damaged batch, and the append time of a batch without one.
        let latest_ms = state.chunk.running_max_timestamp;
        let cleaner = state.cleaner.stored.clone();
        drop(state);

        let mut last_offset = None;
        let mut bytes = 0;
        for stored in self.batches(from..end, READ_BYTES) {
            let stored = self.check_read(stored)?;
            match &stored.header {
                Ok(header) => chunk.extend(header, latest_ms),
                Err(_) => chunk.extend_by(stored.batch.len(), stored.last_offset, latest_ms),
            }
            last_offset = Some(stored.last_offset);
            bytes += stored.batch.len() as u64;
            if bytes >= max_bytes {
                break;
            }
        }
        let Some(last_offset) = last_offset else { return Ok(None) };
        chunk.shift(cleaner.shift_at(last_offset) - previous.map_or(0, |entry| cleaner.shift_at(entry.last_offset)));
        Ok(Some(DerivedChunk { entry: chunk.entry_at(last_offset), bytes }))
    }
}
