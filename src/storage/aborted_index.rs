//! The aborted-transaction index: its entries, and the newest of them in memory.
//!
//! A `read_committed` consumer gets aborted batches too, with a list of the transactions to drop.
//! The store has one entry for each aborted transaction, under the offset of its marker.

use std::collections::VecDeque;
use std::ops::Range;

/// Whether this process has created a `MemoryStore`, as the unit tests of other crates do.
#[cfg(any(test, feature = "testing"))]
pub(super) static HAS_MEMORY_STORE: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// How many entries a log keeps in memory; more while the oldest is not synced yet. Unit tests keep
/// few, so that their reads reach the store.
pub(super) fn cached_entries() -> usize {
    #[cfg(any(test, feature = "testing"))]
    if cfg!(test) || HAS_MEMORY_STORE.load(std::sync::atomic::Ordering::Relaxed) {
        return 2;
    }
    64
}

/// One entry of the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    /// The producer whose batches between the two offsets are aborted.
    pub producer_id: i64,
    /// The base offset of the transaction's first batch. It may be below the log start.
    pub first_offset: i64,
    /// The offset of the abort marker, and the entry's key.
    pub marker_offset: i64,
    /// No transaction with a later marker begins below this offset, so a scan can stop here.
    pub last_stable_offset: i64,
}

impl AbortedTransaction {
    /// The stored value: producer id, first offset and last stable offset, each a big-endian i64.
    pub fn encode(&self) -> Vec<u8> {
        [self.producer_id, self.first_offset, self.last_stable_offset].map(i64::to_be_bytes).concat()
    }

    /// The entry that is stored under `marker_offset`; `None` if `value` is not one.
    pub fn decode(marker_offset: i64, value: &[u8]) -> Option<Self> {
        let (&[producer_id, first_offset, last_stable_offset], []) = value.as_chunks::<8>() else { return None };
        Some(Self {
            producer_id: i64::from_be_bytes(producer_id),
            first_offset: i64::from_be_bytes(first_offset),
            marker_offset,
            last_stable_offset: i64::from_be_bytes(last_stable_offset),
        })
    }

    pub(super) fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.marker_offset >= offsets.start && self.first_offset < offsets.end
    }
}

/// The end of one log's index, so that reads near the log end need no disk.
///
/// Every entry whose marker is at or above [`start`](Self::start) is here. Every other entry is
/// visible in the store, and no queued truncation removes it.
#[derive(Debug, Default)]
pub(super) struct AbortedCache {
    start: i64,
    /// Ascending by marker offset.
    entries: VecDeque<AbortedTransaction>,
    version: u64,
}

impl AbortedCache {
    /// `entries` are all that have a marker at or above `start`.
    pub fn new(start: i64, entries: Vec<AbortedTransaction>) -> Self {
        Self { start, entries: entries.into(), version: 0 }
    }

    pub fn start(&self) -> i64 {
        self.start
    }

    /// Changes when truncation or compaction removes entries. A reader that sees it change must
    /// read its batches again, because their entries may be gone.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn memory_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<AbortedTransaction>()
    }

    pub fn overlapping(&self, offsets: &Range<i64>) -> impl Iterator<Item = AbortedTransaction> {
        self.entries.iter().copied().filter(move |entry| entry.overlaps(offsets))
    }

    /// False only if the index has no entry with a marker in the range.
    pub fn may_have(&self, marker_offsets: &Range<i64>) -> bool {
        marker_offsets.start < self.start
            || self.entries.iter().any(|entry| marker_offsets.contains(&entry.marker_offset))
    }

    /// Adds the newest entry, and evicts old ones that the store has.
    pub fn push(&mut self, entry: AbortedTransaction, synced_end: i64) {
        while self.entries.len() >= cached_entries()
            && let Some(evicted) = self.entries.pop_front_if(|oldest| oldest.marker_offset < synced_end)
        {
            self.start = evicted.marker_offset + 1;
        }
        self.entries.push_back(entry);
    }

    /// Removes the entries whose markers are at or above `end`.
    pub fn truncate(&mut self, end: i64) {
        self.entries.retain(|entry| entry.marker_offset < end);
        self.start = self.start.min(end);
        self.version += 1;
    }

    /// Removes the entries whose markers are below `log_start`.
    pub fn advance_log_start(&mut self, log_start: i64) {
        self.entries.retain(|entry| entry.marker_offset >= log_start);
    }

    /// Makes the reads in progress start over. That is needed in two more cases:
    ///
    /// - Local retention has removed entries. A backfill from remote storage may bring them back
    ///   during a read, which would hide that they were missing.
    /// - Compaction has removed a commit marker, which a reader of a damaged index looks for.
    pub fn change_version(&mut self) {
        self.version += 1;
    }

    /// Sends reads below `end` to the store, where a backfill has added entries that are not here.
    pub fn note_stored_below(&mut self, end: i64) {
        self.start = self.start.max(end);
    }

    /// Removes an entry once compaction has queued its removal with its marker. The transaction's
    /// records must have been removed by a write that has completed.
    pub fn remove(&mut self, marker_offset: i64) {
        self.entries.retain(|entry| entry.marker_offset != marker_offset);
        self.version += 1;
    }
}
