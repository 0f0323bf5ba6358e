//! [`Backoff`]: the delays between the attempts of work that keeps failing.
//!
//! It adds no jitter, so that a simulation repeats. A caller that needs jitter adds it to the
//! delay. Work that is retried without a limit also reports to [`stalls`](crate::stalls).
//! `backon` has neither a reset nor the delay for a given attempt, so it would need this wrapper.

use std::time::Duration;

/// Delays that double from a first one up to a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    /// The number of delays taken since the last reset.
    taken: u32,
}

impl Backoff {
    /// If `first` exceeds `max`, every delay is `max`, as in Kafka.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, taken: 0 }
    }

    /// The delay that follows `earlier` others, for a caller that counts its own failures.
    pub fn delay_after(&self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }

    /// Takes the next delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.taken);
        self.taken = self.taken.saturating_add(1);
        delay
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Begins again with the first delay.
    pub fn reset(&mut self) {
        self.taken = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn delays_double_up_to_the_maximum_and_begin_again_after_a_reset() {
        let mut backoff = Backoff::new(10 * MS, 50 * MS);
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_millis()), [10, 20, 40, 50, 50]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), 10 * MS);
    }

    #[test]
    fn no_count_and_no_setting_exceeds_the_maximum() {
        assert_eq!(Backoff::new(MS, 50 * MS).delay_after(u32::MAX), 50 * MS);
        assert_eq!(Backoff::new(Duration::MAX, 50 * MS).delay_after(0), 50 * MS);
        assert_eq!(Backoff::new(Duration::MAX, Duration::MAX).delay_after(9), Duration::MAX);
    }
}
