//! [`Throttle`]: limits background work to a number of bytes per second.
//!
//! The caller reports the bytes that it has copied, and pauses for the time that it gets back. It
//! also passes the time, from any monotonic clock, so threads, tasks and simulations share this
//! code. Client quotas follow Kafka's windows instead; see [`quota`](crate::quota).

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// No limit. Kafka's rate configs have this default.
pub const UNLIMITED: u64 = i64::MAX as u64;
/// The pause at a rate of 0. A change of rate ends every pause.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// One rate limit, shared by all partitions that it applies to.
#[derive(Debug)]
pub struct Throttle {
    bytes_per_s: AtomicU64,
    /// When the bytes copied so far will be within the rate.
    paid_until: Mutex<Duration>,
    /// Idle time that counts towards the next pause.
    credit: Duration,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { bytes_per_s: AtomicU64::new(UNLIMITED), paid_until: Mutex::default(), credit: Duration::ZERO }
    }
}

impl Throttle {
    /// A throttle in which up to `credit` of idle time counts towards the next pause. Without a
    /// credit, the time of each fetch adds to its pause, and the rate is not reached.
    pub fn with_credit(credit: Duration) -> Self {
        Self { credit, ..Self::default() }
    }

    /// Sets the rate. If it changes, the bytes copied earlier no longer count.
    pub fn set_rate(&self, bytes_per_s: u64) {
        if self.bytes_per_s.swap(bytes_per_s, Ordering::Relaxed) != bytes_per_s {
            *self.paid_until.lock() = Duration::ZERO;
        }
    }

    /// Changes the rate, and keeps the pauses that earlier copies have incurred.
    pub fn adjust_rate(&self, bytes_per_s: u64) {
        self.bytes_per_s.store(bytes_per_s, Ordering::Relaxed);
    }

    /// Whether a rate is set. This is the fast path for every fetch response.
    pub fn is_on(&self) -> bool {
        self.bytes_per_s.load(Ordering::Relaxed) != UNLIMITED
    }

    /// Accounts for `bytes` copied, and returns how long their partition must pause.
    pub fn pause_after(&self, bytes: usize, now: Duration) -> Duration {
        let rate = self.bytes_per_s.load(Ordering::Relaxed);
        if rate == UNLIMITED || bytes == 0 {
            return Duration::ZERO;
        }
        let price = Duration::try_from_secs_f64(bytes as f64 / rate as f64).unwrap_or(PAUSE_MAX);
        let mut paid_until = self.paid_until.lock();
        *paid_until = (*paid_until).max(now.saturating_sub(self.credit)).saturating_add(price.min(PAUSE_MAX));
        paid_until.saturating_sub(now)
    }

    /// The next part of the pauses so far, for a caller that must notice a change of rate. `None`
    /// once the rest is shorter than a timer's resolution.
    pub fn next_sleep(&self, now: Duration) -> Option<Duration> {
        let rest = self.paid_until.lock().saturating_sub(now);
        (rest > Duration::from_millis(1)).then(|| rest.min(Duration::from_secs(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credit_makes_up_for_the_time_of_each_fetch() {
        let fetch = Duration::from_millis(5);
        let throttle = Throttle::with_credit(fetch);
        throttle.set_rate(1000);
        let end = (0..100).fold(Duration::ZERO, |now, _| now + fetch + throttle.pause_after(10, now + fetch));
        assert_eq!(end, Duration::from_secs(1));
    }

    #[test]
    fn a_pause_ends_with_time_or_with_a_change_of_rate() {
        let throttle = Throttle::default();
        throttle.set_rate(1000);
        throttle.pause_after(3000, Duration::ZERO);
        throttle.set_rate(1000);
        let sleeps = [0, 2500, 3000].map(|ms| throttle.next_sleep(Duration::from_millis(ms)));
        assert_eq!(sleeps, [Some(Duration::from_secs(1)), Some(Duration::from_millis(500)), None]);
        throttle.set_rate(2000);
        assert_eq!(throttle.next_sleep(Duration::ZERO), None);
    }

    #[test]
    fn all_callers_share_the_rate() {
        let (throttle, now) = (Throttle::default(), Duration::from_secs(100));
        assert_eq!(throttle.pause_after(1 << 30, now), Duration::ZERO, "no rate");
        throttle.set_rate(1000);
        assert_eq!(throttle.pause_after(500, now), Duration::from_millis(500));
        assert_eq!(throttle.pause_after(500, now), Duration::from_secs(1), "another partition");
        assert_eq!(
            throttle.pause_after(100, now + Duration::from_secs(9)),
            Duration::from_millis(100),
            "nothing is saved up"
        );
        throttle.set_rate(0);
        assert_eq!(throttle.pause_after(1, now), PAUSE_MAX);
        throttle.set_rate(UNLIMITED);
        assert!(!throttle.is_on());
    }
}
