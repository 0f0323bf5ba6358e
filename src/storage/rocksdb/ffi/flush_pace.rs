//! Rate-limits the flushes of the index. This matters for small batches, which the index stores.
//!
//! An unthrottled flush saturates the disk. At 125 MB/s, flushing 32 MiB blocks commits for a
//! quarter of a second, and for longer if it overdraws a volume's burst budget. So a flush runs
//! just fast enough to free its memtables before they are needed again: the fuller they are, the
//! faster it runs.
//!
//! The rate is `4 · used² / limit` per second, and at least [`RATE_MIN`]. With the usual limit of
//! 128 MiB, a load of 15 MB/s has one memtable flushing at about 25 MB/s, and a load of 100 MB/s
//! has 55 MiB waiting. With all memtables in use, flushes are practically unthrottled. A small disk
//! has a lower limit, because the memtables must fit its
//! [`DiskReserve`](crate::disk_reserve::DiskReserve). RocksDB's compactions get the rest
//! of the rate, which rises if they fall behind.
#![allow(unsafe_code)]

use ::rocksdb::{AsRawPtr, Options, WriteBufferManager};
use std::sync::atomic::{AtomicI64, Ordering};

const MIB: i64 = 1 << 20;
/// Bytes per second.
const RATE_MIN: i64 = 16 * MIB;
/// More than a flush needs, but no higher, because RocksDB allows a burst of one refill period.
const UNLIMITED: i64 = 1 << 30;
/// The rate is high enough to clear the compaction backlog in this many seconds.
const COMPACTION_S: i64 = 30;
/// The rate limiter's refill period, in microseconds. Each refill is written in one burst.
const PORTION_US: i64 = 10_000;
/// The rate limiter serves compactions before flushes one time in ten.
const FAIRNESS: i32 = 10;

unsafe extern "C" {
    /// `flush_pace.cc`.
    fn rookery_ratelimiter_set_bytes_per_second(limiter: *mut librocksdb_sys::rocksdb_ratelimiter_t, bytes: i64);
}

/// The rate limiter of one database's flushes and compactions.
pub struct FlushPace {
    limiter: *mut librocksdb_sys::rocksdb_ratelimiter_t,
    /// Only measures memory. With a reachable limit, it would start flushes.
    buffers: WriteBufferManager,
    limit: usize,
    rate: AtomicI64,
    /// The minimum rate that the compaction backlog needs.
    least: AtomicI64,
}

// SAFETY: RocksDB's `RateLimiter` is thread-safe, and until `drop` the pointer is used only to call
// or share it.
unsafe impl Send for FlushPace {}
// SAFETY: as above.
unsafe impl Sync for FlushPace {}

impl FlushPace {
    /// `limit` is the memtable budget in bytes. Throttling starts with [`follow`](Self::follow).
    pub fn new(limit: usize) -> Self {
        let buffers = WriteBufferManager::new_write_buffer_manager(1 << 48, false);
        // SAFETY: the call takes no pointers, and `Self` owns the returned handle.
        let limiter = unsafe { librocksdb_sys::rocksdb_ratelimiter_create(UNLIMITED, PORTION_US, FAIRNESS) };
        Self { limiter, buffers, limit, rate: AtomicI64::new(UNLIMITED), least: AtomicI64::new(RATE_MIN) }
    }

    /// The manager that measures the memtables.
    pub fn buffers(&self) -> &WriteBufferManager {
        &self.buffers
    }

    /// The memtable budget, in bytes.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Installs the rate limiter in `options`.
    pub fn hold(&self, options: &mut Options) {
        // SAFETY: both handles are valid, and the options keep their own reference to the limiter.
        unsafe { librocksdb_sys::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), self.limiter) }
    }

    /// Adjusts the rate to the memtable usage. Called after each commit.
    pub fn follow(&self) {
        let rate = rate(self.buffers.get_usage(), self.limit);
        let rate = rate.max(self.least.load(Ordering::Relaxed));
        // A small difference is not worth the call.
        if (rate - self.rate.load(Ordering::Relaxed)).abs() > rate / 8 {
            self.set(rate);
        }
    }

    /// Sets the compaction backlog, which determines the minimum rate.
    pub fn compactions_pending(&self, bytes: u64) {
        let least = i64::try_from(bytes).unwrap_or(i64::MAX) / COMPACTION_S;
        self.least.store(least.clamp(RATE_MIN, UNLIMITED), Ordering::Relaxed);
    }

    /// Lifts the limit until the next commit, because a caller is waiting for a flush.
    pub fn hurry(&self) {
        self.set(UNLIMITED);
    }

    fn set(&self, rate: i64) {
        self.rate.store(rate, Ordering::Relaxed);
        // SAFETY: the limiter is alive, and changes its rate under a lock of its own.
        unsafe { rookery_ratelimiter_set_bytes_per_second(self.limiter, rate) }
    }
}

impl Drop for FlushPace {
    fn drop(&mut self) {
        // SAFETY: `self` owns the handle, which is not used again. Databases have their own
        // references.
        unsafe { librocksdb_sys::rocksdb_ratelimiter_destroy(self.limiter) }
    }
}

/// Bytes per second when the memtables hold `used` of `limit` bytes.
fn rate(used: usize, limit: usize) -> i64 {
    let wanted = (used as u128).saturating_pow(2).saturating_mul(4) / (limit as u128).max(1);
    i64::try_from(wanted).unwrap_or(i64::MAX).clamp(RATE_MIN, UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_waits_the_faster_it_goes() {
        let mib = |used: i64| rate((used * MIB) as usize, 256 << 20) / MIB;
        assert_eq!([0, 32, 64, 96, 128, 192].map(mib), [16, 16, 64, 144, 256, 576]);
        assert_eq!(rate(24 << 20, 25 << 20) / MIB, 92, "on a small disk");
        assert_eq!((rate(usize::MAX, 1), rate(0, 0)), (UNLIMITED, RATE_MIN));
    }

    #[test]
    fn a_pace_that_is_set_is_kept_and_given_up() {
        let pace = FlushPace::new(1 << 20);
        pace.hold(&mut Options::default());
        pace.follow();
        assert_eq!(pace.rate.load(Ordering::Relaxed), RATE_MIN);
        pace.compactions_pending(3 << 30);
        pace.follow();
        assert_eq!(pace.rate.load(Ordering::Relaxed), (3 << 30) / COMPACTION_S);
        pace.hurry();
        assert_eq!(pace.rate.load(Ordering::Relaxed), UNLIMITED);
    }
}
