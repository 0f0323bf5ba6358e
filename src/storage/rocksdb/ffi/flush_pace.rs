//! How fast the index is written away: that matters where batches are small, and lie in it.
//!
//! Left to itself a flush takes all that the disk can give, for as long as it takes: with 32 MiB and a volume of 125 MB/s that is a quarter of a second in which
//! no commit gets through, and where a volume has a budget for bursts, what was overdrawn comes on top. So a flush goes only as fast as it has to, so
//! that its buffers are free again before they are needed: the more memory waits, the faster.
//!
//! `rate = 4 · used² / limit` a second, at least [`RATE_MIN`]. With the usual limit of 128 MiB a writer of 15 MB/s finds one buffer being flushed at some 25 MB/s,
//! one of 100 MB/s has 55 MiB waiting, and with all buffers in use nothing is held up any more. On a small disk the limit is lower: what waits has to fit
//! into its reserve ([`DiskReserve`](crate::storage::disk_reserve::DiskReserve)). Compactions, which share it, get what is left; where they fall behind, they get more.
#![allow(unsafe_code)]

use ::rocksdb::{AsRawPtr, Options, WriteBufferManager};
use std::sync::atomic::{AtomicI64, Ordering};

const MIB: i64 = 1 << 20;
/// Bytes a second.
const RATE_MIN: i64 = 16 * MIB;
/// More than a flush needs. (Not more than that: RocksDB saves up one portion of it.)
const UNLIMITED: i64 = 1 << 30;
/// Compactions may be behind by as much as is done in so many seconds.
const COMPACTION_S: i64 = 30;
/// Between two portions, in microseconds: each is written at once.
const PORTION_US: i64 = 10_000;
/// Of ten times that RocksDB grants room, a compaction is asked first at most once.
const FAIRNESS: i32 = 10;

unsafe extern "C" {
    /// `flush_pace.cc`.
    fn rookery_ratelimiter_set_bytes_per_second(limiter: *mut librocksdb_sys::rocksdb_ratelimiter_t, bytes: i64);
}

/// The pace of one database's flushes and compactions.
pub struct FlushPace {
    limiter: *mut librocksdb_sys::rocksdb_ratelimiter_t,
    /// It only counts: with a limit it would begin flushes.
    buffers: WriteBufferManager,
    limit: usize,
    rate: AtomicI64,
    /// For compactions.
    least: AtomicI64,
}

// SAFETY: the limiter is a handle on a `RateLimiter`, which any threads may call at once; nothing else is done with the pointer before it is dropped.
unsafe impl Send for FlushPace {}
// SAFETY: as above.
unsafe impl Sync for FlushPace {}

impl FlushPace {
    /// Of the database whose write buffers are to hold so many bytes; without a limit until it is [told](Self::follow) to look.
    pub fn new(limit: usize) -> Self {
        let buffers = WriteBufferManager::new_write_buffer_manager(1 << 48, false);
        // SAFETY: takes numbers, and gives a handle that is ours until it is destroyed.
        let limiter = unsafe { librocksdb_sys::rocksdb_ratelimiter_create(UNLIMITED, PORTION_US, FAIRNESS) };
        Self { limiter, buffers, limit, rate: AtomicI64::new(UNLIMITED), least: AtomicI64::new(RATE_MIN) }
    }

    /// The write buffers whose memory it goes by.
    pub fn buffers(&self) -> &WriteBufferManager {
        &self.buffers
    }

    /// What they are to hold.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Databases that are opened with these options keep to it.
    pub fn hold(&self, options: &mut Options) {
        // SAFETY: both are alive; the options take a share in the limiter of their own.
        unsafe { librocksdb_sys::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), self.limiter) }
    }

    /// Something was written: as fast as is needed by now.
    pub fn follow(&self) {
        let rate = rate(self.buffers.get_usage(), self.limit);
        let rate = rate.max(self.least.load(Ordering::Relaxed));
        // A small difference is not worth the call.
        if (rate - self.rate.load(Ordering::Relaxed)).abs() > rate / 8 {
            self.set(rate);
        }
    }

    /// Compactions have so many bytes to do.
    pub fn compactions_pending(&self, bytes: u64) {
        let least = i64::try_from(bytes).unwrap_or(i64::MAX) / COMPACTION_S;
        self.least.store(least.clamp(RATE_MIN, UNLIMITED), Ordering::Relaxed);
    }

    /// Somebody waits for it, until the next commit.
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
        // SAFETY: the handle is ours, and not used any more; databases have shares of their own.
        unsafe { librocksdb_sys::rocksdb_ratelimiter_destroy(self.limiter) }
    }
}

/// Bytes a second with so many bytes in write buffers that are to hold so many.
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
