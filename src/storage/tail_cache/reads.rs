//! Caches validated batches from disk that a consumer will fetch soon.
//! `partition_log/cached_reads.rs` decides which those are.
//!
//! They take up to a quarter of the node's batch cache (`TailCache`). Consumers that are further
//! apart than that each read the disk.

use crate::batch_header::header_of;
use crate::partition_log::{LogRead, ReadLimit};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// How long a read keeps its space.
pub(crate) const READ_TTL: Duration = Duration::from_secs(30);
/// The memory of an entry, and of each batch in it, besides the batches' bytes.
const ENTRY_BYTES: usize = 512;
const BATCH_BYTES: usize = size_of::<(i64, Bytes)>();

/// One log, between two changes that could alter its batches or their meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadVersion {
    pub log: u64,
    pub truncations: u64,
    pub cleaner_rewrites: u64,
    pub aborted_index: u64,
}

/// A version, and the offset after an entry's last batch. Entries of older versions are never found
/// again, and are evicted in their turn.
type Key = (ReadVersion, i64);

/// All batches from `from` up to the end in its key.
struct Entry {
    from: i64,
    /// Each with its last offset.
    batches: Vec<(i64, Bytes)>,
    bytes: usize,
    number: u64,
}

#[derive(Default)]
pub(crate) struct CachedReads {
    entries: BTreeMap<Key, Entry>,
    oldest_first: BTreeMap<u64, (Key, Instant)>,
    pub bytes: usize,
    /// The number of the next entry.
    added: u64,
}

impl CachedReads {
    /// The entry that has the batch at `offset`, and its end.
    fn entry(&self, version: ReadVersion, offset: i64) -> Option<(i64, &Entry)> {
        let ((found, end), entry) = self.entries.range((version, offset.checked_add(1)?)..).next()?;
        (*found == version && entry.from <= offset).then_some((*end, entry))
    }

    pub fn end_after(&self, version: ReadVersion, offset: i64) -> Option<i64> {
        self.entry(version, offset).map(|(end, _)| end)
    }

    /// Reads no further than the end of one entry.
    pub fn read(&self, version: ReadVersion, from: i64, upper_bound: i64, limit: ReadLimit) -> Option<LogRead> {
        let (_, entry) = self.entry(version, from)?;
        let first = entry.batches.partition_point(|(last_offset, _)| *last_offset < from);
        let mut read = LogRead { next_offset: from, ..LogRead::default() };
        for (last_offset, batch) in &entry.batches[first..] {
            if *last_offset >= upper_bound || !read.take(batch.clone(), *last_offset, limit) {
                break;
            }
        }
        Some(read)
    }

    /// Adds the batches that end within `offsets`, where the read began. Evicts the oldest entries
    /// down to `bytes_max`.
    pub fn add(&mut self, version: ReadVersion, offsets: Range<i64>, read: &LogRead, bytes_max: usize) {
        let with_offset = |batch: &Bytes| {
            let last_offset = header_of(batch).ok()?.last_offset();
            offsets.contains(&last_offset).then(|| (last_offset, batch.clone()))
        };
        let batches: Vec<_> = read.batches.iter().map_while(with_offset).collect();
        let bytes = ENTRY_BYTES + batches.iter().map(|(_, batch)| BATCH_BYTES + batch.len()).sum::<usize>();
        if bytes > bytes_max {
            return;
        }
        let Some(key) = batches.last().map(|(last_offset, _)| (version, last_offset + 1)) else { return };
        self.remove(key);
        while self.bytes + bytes > bytes_max && self.evict_oldest() {}
        self.entries.insert(key, Entry { from: offsets.start, batches, bytes, number: self.added });
        self.oldest_first.insert(self.added, (key, Instant::now()));
        self.added += 1;
        self.bytes += bytes;
    }

    pub fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.oldest_first.remove(&entry.number);
            self.bytes -= entry.bytes;
        }
    }

    /// Evicts the entries that are older than [`READ_TTL`].
    pub fn expire(&mut self) {
        while self.oldest_first.first_key_value().is_some_and(|(_, (_, added_at))| added_at.elapsed() >= READ_TTL) {
            self.evict_oldest();
        }
    }

    /// Returns whether there was an entry.
    fn evict_oldest(&mut self) -> bool {
        let oldest = self.oldest_first.first_key_value().map(|(_, (key, _))| *key);
        oldest.map(|key| self.remove(key)).is_some()
    }
}
