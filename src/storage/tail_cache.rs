//! Checked batches of every log, under one byte budget: the newest, and some that were read from
//! disk (`reads`). The budget grows while the node has unused memory (`loan`).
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

mod loan;
mod reads;

pub(crate) use loan::KEPT;
pub(crate) use reads::ReadVersion;

use crate::partition_log::LogRead;
use bytes::Bytes;
use parking_lot::Mutex;
use reads::CachedReads;
use rookery_base::telemetry::cached;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The cache borrows nothing for more appends than this. Each costs about 150 bytes that the budget
/// does not count.
const BORROWING_APPENDS_MAX: usize = 250_000;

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
        let first = self.batches.partition_point(|b| b.last_offset < offset);
        self.batches.range(first..)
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
    /// Bytes that were ever charged.
    appended_bytes: u64,
}

/// The budget over all tails of a node.
pub struct TailCache {
    budget_bytes: usize,
    /// Bytes that the cache may hold beyond `budget_bytes`.
    loan: AtomicUsize,
    /// Whether a consumer has missed the tail since `loan` last checked.
    has_demand: AtomicBool,
    charges: Mutex<Charges>,
    reads: Mutex<CachedReads>,
    /// The size of `reads`, for appends, which do not take its lock.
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
            loan: AtomicUsize::new(0),
            has_demand: AtomicBool::new(false),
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
        let mut charges = self.charges.lock();
        charges.bytes += bytes;
        charges.oldest_first.push_back(Charge { log, last_offset, bytes });
        charges.appended_bytes += bytes as u64;
        self.evict_down_to(&mut charges, self.tail_bytes_max());
    }

    fn tail_bytes_max(&self) -> usize {
        let all = self.budget_bytes.saturating_add(self.loan.load(Ordering::Relaxed));
        all.saturating_sub(self.read_bytes.load(Ordering::Relaxed))
    }

    /// Evicts the oldest appends, up to the first one that is not synced.
    fn evict_down_to(&self, charges: &mut Charges, bytes_max: usize) {
        while let Some(oldest) = charges.oldest_first.front() {
            let is_too_long = charges.oldest_first.len() > BORROWING_APPENDS_MAX && charges.bytes > self.budget_bytes;
            let is_due = charges.bytes > bytes_max || is_too_long;
            if !is_due || oldest.log.upgrade().is_some_and(|log| !log.evict_tail(oldest.last_offset)) {
                break;
            }
            charges.bytes -= oldest.bytes;
            charges.oldest_first.pop_front();
        }
        let bytes = charges.bytes + self.read_bytes.load(Ordering::Relaxed);
        cached!(Gauge, metrics::gauge!("rookery_storage_tail_bytes")).set(bytes as f64);
    }

    /// Leaves most of the cache's own share to the appends that followers have yet to fetch.
    fn read_bytes_max(&self, loan: usize) -> usize {
        self.budget_bytes / 4 + loan / 2
    }

    /// The most bytes of cached reads at present.
    pub(crate) fn read_capacity(&self) -> usize {
        self.read_bytes_max(self.loan.load(Ordering::Relaxed))
    }

    /// Reserves space for a read of `bytes` that is about to start, if it would evict no other.
    pub(crate) fn reserve_read(&self, bytes: usize) -> Option<ReservedRead<'_>> {
        let reserved = self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = ReservedRead { cache: self, bytes };
        (self.read_bytes.load(Ordering::Relaxed) + reserved <= self.read_capacity()).then_some(reservation)
    }

    /// Caches the batches of a read that end within `offsets`. Call without the log's lock.
    pub(crate) fn add_read(&self, version: ReadVersion, offsets: Range<i64>, read: &LogRead) {
        self.with_reads(|reads| reads.add(version, offsets, read, self.read_capacity()));
        self.evict_down_to(&mut self.charges.lock(), self.tail_bytes_max());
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
