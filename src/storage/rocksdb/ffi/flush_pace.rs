//! Rate-limits the flushes of the index. This matters for the batches that the index stores.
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

use super::rate_limiter::RateLimiter;
use ::rocksdb::{Options, WriteBufferManager};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

const MIB: i64 = 1 << 20;
/// Bytes per second.
const RATE_MIN: i64 = 16 * MIB;
/// More than a flush needs, but no higher, because the limiter allows a burst of one period.
const UNLIMITED: i64 = 1 << 30;
/// The rate is high enough to clear the compaction backlog in this many seconds.
const COMPACTION_S: i64 = 30;

/// The rate limiter of one database's flushes and compactions.
pub struct FlushPace {
    limiter: Arc<RateLimiter>,
    /// Only measures memory. With a reachable limit, it would start flushes.
    buffers: WriteBufferManager,
    limit: usize,
    /// The minimum rate that the compaction backlog needs.
    least: AtomicI64,
}

impl FlushPace {
    /// `limit` is the memtable budget in bytes. Throttling starts with [`Self::adjust_rate`].
    pub fn new(limit: usize) -> Self {
        let buffers = WriteBufferManager::new_write_buffer_manager(1 << 48, false);
        Self { limiter: RateLimiter::new(UNLIMITED), buffers, limit, least: AtomicI64::new(RATE_MIN) }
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
    pub fn install(&self, options: &mut Options) {
        self.limiter.install(options);
    }

    /// Adjusts the rate to the memtable usage. Called after each commit.
    pub fn adjust_rate(&self) {
        let rate = rate(self.buffers.get_usage(), self.limit);
        self.limiter.set_rate(rate.max(self.least.load(Ordering::Relaxed)));
    }

    /// Sets the compaction backlog, which determines the minimum rate.
    pub fn compactions_pending(&self, bytes: u64) {
        let least = i64::try_from(bytes).unwrap_or(i64::MAX) / COMPACTION_S;
        self.least.store(least.clamp(RATE_MIN, UNLIMITED), Ordering::Relaxed);
    }

    /// Lifts the limit until the next commit, because a caller is waiting for a flush.
    pub fn lift_limit(&self) {
        self.limiter.set_rate(UNLIMITED);
    }
}

/// Bytes per second when the memtables hold `used` of `limit` bytes.
fn rate(used: usize, limit: usize) -> i64 {
    let desired = (used as u128).saturating_pow(2).saturating_mul(4) / (limit as u128).max(1);
    i64::try_from(desired).unwrap_or(i64::MAX).clamp(RATE_MIN, UNLIMITED)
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
        pace.install(&mut Options::default());
        pace.adjust_rate();
        assert_eq!(pace.limiter.rate(), RATE_MIN);
        pace.compactions_pending(3 << 30);
        pace.adjust_rate();
        assert_eq!(pace.limiter.rate(), (3 << 30) / COMPACTION_S);
        pace.lift_limit();
        assert_eq!(pace.limiter.rate(), UNLIMITED);
    }
}
