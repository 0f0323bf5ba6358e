//! Caches validated batches of all logs under one byte budget: the newest ones, and some that were
//! read from disk (`reads`).
//!
//! Each log has a [`Tail`]: all its batches from some offset up to the log end offset. An unsynced
//! batch always stays in the tail, because the store may not return it yet. When a synced batch is
//! evicted depends on how it was appended:
//!
//! | appended | stored as | evicted |
//! |---|---|---|
//! | as leader | its part of the request's buffer, or a copy; it keeps no other memory alive | when the node exceeds the budget, oldest first across all logs |
//! | as follower | a slice of the fetch response; not charged, because the commit queue bounds unsynced bytes | at once, with all earlier batches, because consumers read from the leader |
//!
//! Each log's lock guards its tail, and [`TailCache`] has one lock for its eviction queue. The lock
//! order is the cache, then a log. The cached reads have a lock that is held alone.

mod reads;

pub(crate) use reads::{READ_TTL, ReadVersion};

use crate::partition_log::LogRead;
use bytes::Bytes;
use parking_lot::Mutex;
use reads::CachedReads;
use rookery_base::telemetry::cached;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Weak;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory of an append besides its bytes: its entries here and in the tail, and the heap's.
pub(crate) const APPEND_BYTES: usize = 150;
/// A queue with a larger capacity than this is shrunk once it is three quarters empty.
const SPARE_PLACES_MAX: usize = 1024;
/// A read compares this many of the newest batches before it searches.
const NEAR_END: usize = 4;

/// Releases a queue's unused capacity, which no memory budget counts.
fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > SPARE_PLACES_MAX.max(4 * queue.len()) {
        queue.shrink_to(2 * queue.len());
    }
}

/// One batch of a tail.
#[derive(Clone, Debug)]
pub struct TailBatch {
    /// Base offset.
    pub base_offset: i64,
    /// Last offset.
    pub last_offset: i64,
    /// As on the wire.
    pub batch: Bytes,
}

/// The newest batches of one log.
#[derive(Debug)]
pub struct Tail {
    batches: VecDeque<TailBatch>,
    /// Reads at or above this offset find everything here.
    start_offset: i64,
}

impl Tail {
    /// An empty tail of a log that ends at `log_end`.
    pub fn new(log_end: i64) -> Self {
        Self { batches: VecDeque::new(), start_offset: log_end }
    }

    /// From here on the tail holds every batch. It may lie inside the gap before the first one.
    pub fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// Adds the next batch.
    pub fn push(&mut self, batch: TailBatch) {
        self.batches.push_back(batch);
    }

    /// The batches that end at or after `offset`.
    pub fn from(&self, offset: i64) -> impl Iterator<Item = &TailBatch> {
        // Most readers are near the end, and each step of a binary search is a cache miss.
        let near_end = self.batches.iter().rev().take(NEAR_END).position(|b| b.last_offset < offset);
        let search = || self.batches.partition_point(|b| b.last_offset < offset);
        self.batches.range(near_end.map_or_else(search, |later| self.batches.len() - later)..)
    }

    /// Drops batches that end at or after `offset`.
    pub fn truncate(&mut self, offset: i64) {
        let keep = self.batches.partition_point(|b| b.last_offset < offset);
        self.batches.truncate(keep);
        self.start_offset = self.start_offset.min(offset);
    }

    /// Drops batches that end at or before `last_offset` and below `synced_end`. Returns `false` if
    /// an unsynced batch had to stay.
    pub fn evict(&mut self, last_offset: i64, synced_end: i64) -> bool {
        while let Some(first) = self.batches.front() {
            if first.last_offset > last_offset {
                return true;
            }
            if first.last_offset >= synced_end {
                return false;
            }
            self.start_offset = first.last_offset + 1;
            self.batches.pop_front();
            shrink(&mut self.batches);
        }
        true
    }

    /// Forgets everything; the log ends at `log_end`.
    pub fn reset(&mut self, log_end: i64) {
        *self = Self::new(log_end);
    }
}

/// A log whose cached batches can be evicted.
pub trait EvictTail: Send + Sync {
    /// Drops what ends at or before `last_offset`; false if some of it is not synced yet.
    fn evict_tail(&self, last_offset: i64) -> bool;
}

struct Charge {
    log: Weak<dyn EvictTail>,
    last_offset: i64,
    bytes: usize,
}

#[derive(Default)]
struct Charges {
    oldest_first: VecDeque<Charge>,
    bytes: usize,
}

/// The budget over all tails of a node.
pub struct TailCache {
    budget_bytes: usize,
    charges: Mutex<Charges>,
    reads: Mutex<CachedReads>,
    /// The size of `reads`, for appends, which do not wait for its lock.
    read_bytes: AtomicUsize,
    /// The bytes of all [`ReservedRead`]s.
    reserved_bytes: AtomicUsize,
}

/// Space in the cache for a read that is in progress.
pub(crate) struct ReservedRead<'a> {
    cache: &'a TailCache,
    bytes: usize,
}

impl Drop for ReservedRead<'_> {
    fn drop(&mut self) {
        self.cache.reserved_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl TailCache {
    /// A cache that keeps at most `budget_bytes` of synced batches, besides what is not synced yet
    /// (which the commit queue bounds).
    pub fn new(budget_bytes: usize) -> Self {
        Self {
            budget_bytes,
            charges: Mutex::default(),
            reads: Mutex::default(),
            read_bytes: AtomicUsize::new(0),
            reserved_bytes: AtomicUsize::new(0),
        }
    }

    /// Accounts for batches up to `last_offset` that `log` has just added, and evicts the oldest
    /// while over budget. A truncated batch stays charged until its turn for eviction, so usage may
    /// be overestimated, but never underestimated. Call without the log's lock.
    pub fn charge(&self, log: Weak<dyn EvictTail>, last_offset: i64, bytes: usize) {
        self.expire_reads();
        let bytes = bytes + APPEND_BYTES;
        let mut charges = self.charges.lock();
        charges.bytes += bytes;
        charges.oldest_first.push_back(Charge { log, last_offset, bytes });
        self.evict(&mut charges);
    }

    /// Old reads give way to whatever needs their space. Never waits for a consumer.
    fn expire_reads(&self) {
        if self.read_bytes.load(Ordering::Relaxed) > 0
            && let Some(mut reads) = self.reads.try_lock()
        {
            reads.expire();
            self.read_bytes.store(reads.bytes, Ordering::Relaxed);
        }
    }

    /// Evicts the oldest appends while the cache is over budget, up to the first unsynced one.
    fn evict(&self, charges: &mut Charges) {
        let read_bytes = self.read_bytes.load(Ordering::Relaxed);
        while let Some(oldest) = charges.oldest_first.front() {
            let is_due = charges.bytes + read_bytes > self.budget_bytes;
            if !is_due || oldest.log.upgrade().is_some_and(|log| !log.evict_tail(oldest.last_offset)) {
                break;
            }
            charges.bytes -= oldest.bytes;
            charges.oldest_first.pop_front();
        }
        shrink(&mut charges.oldest_first);
        cached!(Gauge, metrics::gauge!("rookery_storage_tail_bytes")).set((charges.bytes + read_bytes) as f64);
    }

    /// The most bytes of cached reads. The rest is for appends, which followers have yet to fetch.
    pub(crate) fn read_capacity(&self) -> usize {
        self.budget_bytes / 4
    }

    /// Reserves space for a read of `bytes` that is about to start, if it would evict no other.
    pub(crate) fn reserve_read(&self, bytes: usize) -> Option<ReservedRead<'_>> {
        self.expire_reads();
        let reserved = self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = ReservedRead { cache: self, bytes };
        (self.read_bytes.load(Ordering::Relaxed) + reserved <= self.read_capacity()).then_some(reservation)
    }

    /// Caches the batches of a read that end within `offsets`. Call without the log's lock.
    pub(crate) fn add_read(&self, version: ReadVersion, offsets: Range<i64>, read: &LogRead) {
        self.with_reads(|reads| reads.add(version, offsets, read, self.read_capacity()));
        self.evict(&mut self.charges.lock());
    }

    pub(crate) fn with_reads<T>(&self, work: impl FnOnce(&mut CachedReads) -> T) -> T {
        let mut reads = self.reads.lock();
        let result = work(&mut reads);
        self.read_bytes.store(reads.bytes, Ordering::Relaxed);
        result
    }

    /// Bytes charged.
    pub fn bytes(&self) -> usize {
        self.charges.lock().bytes + self.read_bytes.load(Ordering::Relaxed)
    }
}
