//! The rate limiter of RocksDB's flushes and compactions.
//!
//! RocksDB's own limiter sleeps until a time of day. If the wall clock is set back meanwhile, the
//! flush sleeps for the length of that step, and once the memtables are full, so do all commits.
//!
//! Time is divided into periods of [`PERIOD`]. Each grants a portion of the rate, and what is not
//! used expires.
//!
//! # Invariants
//!
//! 1. No wait depends on the wall clock.
//! 2. A period grants at most its portion, so a burst blocks the disk only briefly.
//! 3. Flushes go first, except in every [`FAIRNESS`]th period. So neither kind of work starves.
#![allow(unsafe_code)]

use ::rocksdb::{AsRawPtr, Options};
use parking_lot::Mutex;
use std::ffi::c_void;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

const PERIODS_PER_SECOND: i64 = 100;
const PERIOD: Duration = Duration::from_millis(1000 / PERIODS_PER_SECOND as u64);
const FAIRNESS: u32 = 10;

unsafe extern "C" {
    /// Defined in `rate_limiter.cc`.
    fn rookery_options_limit_rate(
        options: *mut librocksdb_sys::rocksdb_options_t,
        limiter: *const c_void,
        periods_per_second: i64,
        request: unsafe extern "C" fn(*const c_void, i64, bool),
        rate: unsafe extern "C" fn(*const c_void) -> i64,
        release: unsafe extern "C" fn(*const c_void),
    );
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Flush,
    Compaction,
}

/// The bytes that the current period has granted, and the threads that want more.
#[derive(Default)]
struct Grants {
    period: u32,
    used: i64,
    /// By [`Work`].
    waiting: [u32; 2],
}

impl Grants {
    /// Returns how many of `bytes` the work may write in `period`, which has `portion` for all.
    fn take(&mut self, work: Work, bytes: i64, period: u32, portion: i64) -> i64 {
        if self.period != period {
            (self.period, self.used) = (period, 0);
        }
        let first = if period.is_multiple_of(FAIRNESS) { Work::Compaction } else { Work::Flush };
        if work != first && self.waiting[first as usize] > 0 {
            return 0;
        }
        let granted = bytes.min(portion - self.used).max(0);
        self.used += granted;
        granted
    }
}

pub struct RateLimiter {
    /// Bytes per second.
    rate: AtomicI64,
    began: Instant,
    grants: Mutex<Grants>,
}

impl RateLimiter {
    pub fn new(rate: i64) -> Arc<Self> {
        Arc::new(Self { rate: AtomicI64::new(rate), began: Instant::now(), grants: Mutex::default() })
    }

    pub fn rate(&self) -> i64 {
        self.rate.load(Ordering::Relaxed)
    }

    pub fn set_rate(&self, rate: i64) {
        self.rate.store(rate, Ordering::Relaxed);
    }

    /// Limits the databases that are opened with `options`.
    pub fn install(self: &Arc<Self>, options: &mut Options) {
        let limiter = Arc::into_raw(self.clone()).cast();
        // SAFETY: the options are alive and borrowed exclusively. The C++ object owns the reference
        // in `limiter`, and passes it to `release` once, after its last other call.
        unsafe { rookery_options_limit_rate(options.as_raw_ptr(), limiter, PERIODS_PER_SECOND, request, rate, release) }
    }

    /// Blocks until the work may write `bytes`.
    fn acquire(&self, work: Work, mut bytes: i64) {
        let mut grants = self.grants.lock();
        grants.waiting[work as usize] += 1;
        loop {
            let (elapsed, length) = (self.began.elapsed().as_micros(), PERIOD.as_micros());
            // The number may wrap: it is only compared for equality, and for its remainder.
            let period = (elapsed / length) as u32;
            bytes -= grants.take(work, bytes, period, self.rate() / PERIODS_PER_SECOND);
            if bytes <= 0 {
                break;
            }
            drop(grants);
            std::thread::sleep(Duration::from_micros((length - elapsed % length) as u64));
            grants = self.grants.lock();
        }
        grants.waiting[work as usize] -= 1;
    }
}

unsafe extern "C" fn request(limiter: *const c_void, bytes: i64, is_flush: bool) {
    // SAFETY: `install` has passed a reference, which is not released yet.
    let limiter = unsafe { &*limiter.cast::<RateLimiter>() };
    limiter.acquire(if is_flush { Work::Flush } else { Work::Compaction }, bytes);
}

unsafe extern "C" fn rate(limiter: *const c_void) -> i64 {
    // SAFETY: as above.
    unsafe { &*limiter.cast::<RateLimiter>() }.rate()
}

unsafe extern "C" fn release(limiter: *const c_void) {
    // SAFETY: as above, and it is not used again.
    drop(unsafe { Arc::from_raw(limiter.cast::<RateLimiter>()) });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_grants_its_portion_and_saves_nothing() {
        let mut grants = Grants::default();
        let granted = [1, 1, 1, 5, 5].map(|period| grants.take(Work::Flush, 70, period, 100));
        assert_eq!(granted, [70, 30, 0, 70, 30]);
        assert_eq!(grants.take(Work::Flush, 70, 5, 50), 0, "the rate has fallen");
    }

    #[test]
    fn a_compaction_gets_every_tenth_period_beside_a_flush() {
        let mut grants = Grants { waiting: [1, 1], ..Grants::default() };
        let mut granted = [0, 0];
        for period in 1..=20 {
            for work in [Work::Compaction, Work::Flush] {
                granted[work as usize] += grants.take(work, 1000, period, 100);
            }
        }
        assert_eq!(granted, [1800, 200]);
        grants.waiting[Work::Flush as usize] = 0;
        assert_eq!(grants.take(Work::Compaction, 1000, 21, 100), 100);
    }

    #[test]
    fn a_flush_is_limited_and_a_closed_database_releases_the_limiter() {
        let temp = tempfile::tempdir().unwrap();
        let limiter = RateLimiter::new(1 << 20);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_compression_type(::rocksdb::DBCompressionType::None);
        limiter.install(&mut options);
        let db = ::rocksdb::DB::open(&options, temp.path()).unwrap();
        db.put(b"key", vec![7; 300 << 10]).unwrap();
        let begin = Instant::now();
        db.flush().unwrap();
        assert!(begin.elapsed() >= Duration::from_millis(250), "{:?}", begin.elapsed());
        drop((db, options));
        assert_eq!(Arc::strong_count(&limiter), 1);
    }
}
