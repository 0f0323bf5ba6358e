//! ListOffsets by timestamp: the time index finds the *chunk* (about 64 KiB of batches), and the
//! batches' headers find the batch.
//!
//! The results are batches. The caller decompresses them to find the record.

use super::super::batch_header::header_of;
use super::super::error::StorageError;
use super::super::time_index::TimeIndexEntry;
use super::{LogState, PartitionLog, ReadLimit};
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use std::cmp::Reverse;
use std::ops::Range;

const PAGE: usize = 256;
const SCAN_BYTES: usize = 256 * 1024;
/// Chunks that a search for the largest timestamp may read. Compaction overstates the timestamp of
/// one chunk where the last pass ended, and of one for each unfinished pass since.
const LATEST_CHUNKS: usize = 16;

/// The best batch so far in a search for the largest timestamp.
struct LatestBatch {
    /// Its largest timestamp, then its last offset: the first of equals wins.
    rank: (i64, Reverse<i64>),
    batch: Bytes,
}

/// Where lookups begin and end, taken under the lock.
#[derive(Clone, Copy)]
struct Bounds {
    start: i64,
    /// A queued truncation may remove time index entries at or above this offset.
    settled: i64,
    upper: i64,
}

impl LogState {
    /// The size of the log after `entry`, or without it of the whole log.
    fn bytes_after(&self, entry: Option<TimeIndexEntry>) -> u64 {
        let position = entry.map_or(0, |entry| self.cleaner.stored.net_position(entry.end_position, entry.last_offset));
        self.size_bytes().saturating_sub(position.saturating_sub(self.start_position))
    }
}

/// The offset after the entries whose running maximum is below the timestamp. That maximum never
/// decreases, so this is a binary search. `first_in` returns the first entry of a range, if any.
pub(super) fn end_of_entries_below(
    timestamp_ms: i64,
    offsets: Range<i64>,
    first_in: impl Fn(Range<i64>) -> Result<Vec<TimeIndexEntry>, StorageError>,
) -> Result<i64, StorageError> {
    end_of_entries(offsets, first_in, |entry| entry.running_max_timestamp < timestamp_ms)
}

/// The offset after the entries that match, which must come before all others.
fn end_of_entries(
    offsets: Range<i64>,
    first_in: impl Fn(Range<i64>) -> Result<Vec<TimeIndexEntry>, StorageError>,
    matches: impl Fn(&TimeIndexEntry) -> bool,
) -> Result<i64, StorageError> {
    let Range { start: mut low, end: mut high } = offsets;
    while low < high {
        let middle = low + (high - low) / 2;
        match first_in(middle..high)?.first() {
            Some(entry) if matches(entry) => low = entry.last_offset + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}

impl PartitionLog {
    /// The first batch within `offsets` with a timestamp at or after the given one; it may begin
    /// before them. **Blocks.**
    pub fn find_batch_by_timestamp(
        &self,
        timestamp_ms: i64,
        offsets: Range<i64>,
    ) -> Result<Option<Bytes>, StorageError> {
        self.search_by_timestamp(timestamp_ms, offsets, |batch| {
            header_of(batch).is_ok_and(|header| header.max_timestamp >= timestamp_ms).then(|| batch.clone())
        })
    }

    /// Passes each batch within `offsets` that may have a record at or after the timestamp to
    /// `find`, until that returns something. **Blocks.**
    ///
    /// Older releases stored the header's largest timestamp as the producer sent it. Some producers
    /// leave it unset or send the last record's, so it alone does not rule a batch out.
    pub fn search_by_timestamp<T>(
        &self,
        timestamp_ms: i64,
        offsets: Range<i64>,
        mut find: impl FnMut(&Bytes) -> Option<T>,
    ) -> Result<Option<T>, StorageError> {
        let bounds = self.bounds(offsets)?;
        let from = self.first_chunk_reaching(timestamp_ms, bounds)?;
        let mut found = None;
        self.scan(from, bounds.upper, |header, batch| {
            let is_understated = header.max_timestamp < header.record_timestamp(0);
            if is_understated || header.max_timestamp >= timestamp_ms {
                found = find(batch);
            }
            found.is_none()
        })?;
        Ok(found)
    }

    /// The base offset of the first batch in `offsets` with a later timestamp, or whose header has
    /// none. **Blocks.**
    pub(super) fn first_batch_after(
        &self,
        timestamp_ms: i64,
        offsets: Range<i64>,
    ) -> Result<Option<i64>, StorageError> {
        let bounds = self.bounds(offsets)?;
        let from = self.first_chunk_reaching(timestamp_ms.saturating_add(1), bounds)?;
        let mut found = None;
        self.scan(from, bounds.upper, |header, _| {
            found = (!(0..=timestamp_ms).contains(&header.max_timestamp)).then_some(header.base_offset);
            found.is_none()
        })?;
        Ok(found)
    }

    /// The offset after the chunks in `offsets` that at least `bytes` follow, or else the start of
    /// `offsets`. Reads no batch. **Blocks.**
    pub(super) fn end_of_chunks_followed_by(&self, bytes: u64, offsets: Range<i64>) -> Result<i64, StorageError> {
        let bounds = self.bounds(offsets.clone())?;
        let is_followed = |entry: &TimeIndexEntry| self.state.lock().bytes_after(Some(*entry)) >= bytes;
        let settled = offsets.start..bounds.settled.min(bounds.upper);
        end_of_entries(settled, |range| self.index_entries(range, 1), is_followed)
    }

    /// The size of the log from the chunk with `offset` on. Reads no batch, so the result is an
    /// estimate where the time index is damaged. **Blocks.**
    pub fn bytes_from(&self, offset: i64) -> Result<u64, StorageError> {
        let before = self.readable_entry_before(offset)?;
        let state = self.state.lock();
        let bytes = state.bytes_after(before);
        if !state.derived_damage.time_entries {
            return Ok(bytes);
        }
        let start = before.map_or(0, |entry| entry.last_offset + 1).max(state.local_start);
        let settled_end = state.settled_end();
        drop(state);
        let offset = offset.max(start);
        let after = self.index_entries(offset..settled_end, 1)?.pop();
        let state = self.state.lock();
        let end = after.map_or(state.log_end, |entry| entry.last_offset + 1);
        let later_bytes = if after.is_some() { state.bytes_after(after) } else { 0 };
        let share = (end - offset).max(0) as f64 / (end - start).max(1) as f64;
        Ok(later_bytes + (bytes.saturating_sub(later_bytes) as f64 * share) as u64)
    }

    /// Whether a read has found the time index damaged, so that [`bytes_from`](Self::bytes_from)
    /// may err in either direction.
    pub fn has_damaged_time_index(&self) -> bool {
        self.state.lock().derived_damage.time_entries
    }

    /// The first batch below `upper_bound` with the largest timestamp (KIP-734). **Blocks.**
    pub fn find_batch_of_max_timestamp(&self, upper_bound: i64) -> Result<Option<Bytes>, StorageError> {
        let bounds = self.bounds(0..upper_bound)?;
        let state = self.state.lock();
        let remembered = state.chunk.running_max_offset();
        let unchanged = bounds.start.max(state.cleaner.stored.committed_end)..bounds.upper;
        drop(state);
        let mut best: Option<LatestBatch> = None;
        if unchanged.contains(&remembered) {
            self.keep_latest_in(remembered..remembered + 1, &mut best)?;
        }
        // The index counts a batch without a timestamp at the time of its append, and may count
        // records that compaction has removed. So its timestamps are only upper bounds.
        if best.is_none() {
            for (timestamp, offsets) in self.latest_chunks(bounds)? {
                if best.as_ref().is_none_or(|best| (timestamp, Reverse(offsets.start)) > best.rank) {
                    self.keep_latest_in(offsets, &mut best)?;
                }
            }
        }
        Ok(best.map(|best| best.batch))
    }

    fn keep_latest_in(&self, offsets: Range<i64>, best: &mut Option<LatestBatch>) -> Result<(), StorageError> {
        self.scan(offsets.start, offsets.end, |header, batch| {
            // Compaction sets the largest timestamp exactly, and may remove the first record.
            let is_filtered = header.records_count <= header.last_offset_delta || header.has_delete_horizon();
            let largest = header.max_timestamp.max(if is_filtered { -1 } else { header.record_timestamp(0) });
            let rank = (largest, Reverse(header.last_offset()));
            if largest >= 0 && best.as_ref().is_none_or(|best| rank > best.rank) {
                *best = Some(LatestBatch { rank, batch: batch.clone() });
            }
            true
        })
    }

    fn bounds(&self, offsets: Range<i64>) -> Result<Bounds, StorageError> {
        let state = self.state.lock();
        state.check_online()?;
        let (start, upper) = (state.local_start.max(offsets.start), offsets.end.min(state.log_end));
        Ok(Bounds { start, settled: state.settled_end(), upper })
    }

    /// Offset where the first chunk with a timestamp at or after the given one begins; where no
    /// closed chunk has one, the beginning of what the index does not cover.
    fn first_chunk_reaching(&self, timestamp_ms: i64, bounds: Bounds) -> Result<i64, StorageError> {
        let low =
            end_of_entries_below(timestamp_ms, bounds.start..bounds.settled, |range| self.index_entries(range, 1))?;
        // The running maximum may come from a chunk that retention has removed. Continue to a chunk
        // whose own maximum reaches the timestamp.
        let mut before = self.readable_entry_before(low)?;
        loop {
            let from = before.map_or(bounds.start, |e| e.last_offset + 1).max(bounds.start);
            let page = self.index_entries(from..bounds.settled, PAGE)?;
            for entry in &page {
                if entry.chunk_max_timestamp >= timestamp_ms {
                    return Ok(before.map_or(bounds.start, |e| e.last_offset + 1).max(bounds.start));
                }
                before = Some(*entry);
            }
            if page.len() < PAGE {
                return Ok(before.map_or(bounds.start, |e| e.last_offset + 1).max(bounds.start));
            }
        }
    }

    /// What the index does not cover, then the chunks with the largest timestamps, descending. Each
    /// comes with an upper bound of its timestamps.
    fn latest_chunks(&self, bounds: Bounds) -> Result<Vec<(i64, Range<i64>)>, StorageError> {
        let mut chunks = Vec::new();
        let mut from = bounds.start;
        loop {
            let page = self.index_entries(from..bounds.settled.min(bounds.upper), PAGE)?;
            for entry in &page {
                chunks.push((entry.chunk_max_timestamp, from..entry.last_offset + 1));
                from = entry.last_offset + 1;
            }
            chunks.sort_by_key(|(timestamp, _)| Reverse(*timestamp));
            chunks.truncate(LATEST_CHUNKS);
            if page.len() < PAGE {
                break;
            }
        }
        chunks.insert(0, (i64::MAX, from..bounds.upper));
        Ok(chunks)
    }

    /// Visits the batches that have records, until the visitor returns `false`.
    fn scan(
        &self,
        from: i64,
        to: i64,
        mut go_on: impl FnMut(&RecordBatchHeader, &Bytes) -> bool,
    ) -> Result<(), StorageError> {
        let mut at = from;
        while at < to {
            let read = match self.read(at, to, ReadLimit { max_bytes: SCAN_BYTES, at_least_one: true }) {
                // A deletion overtook the search, which goes on with the records that are left.
                Err(StorageError::OffsetOutOfRange { log_start, .. }) if log_start > at => {
                    at = log_start;
                    continue;
                }
                read => read?,
            };
            if read.batches.is_empty() {
                return Ok(());
            }
            for batch in &read.batches {
                let header = header_of(batch)?;
                if header.records_count != 0 && !go_on(&header, batch) {
                    return Ok(());
                }
            }
            at = read.next_offset;
        }
        Ok(())
    }
}
