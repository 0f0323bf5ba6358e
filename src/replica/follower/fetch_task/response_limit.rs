//! Keeps responses small enough for a slow link. A response that cannot arrive within the timeout
//! would otherwise be requested again and again.

use super::RESPONSE_TIMEOUT;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

const BYTES_MIN: u32 = 1 << 20;

/// The byte limit of the next response. It starts at its minimum, also after a failed fetch, and
/// doubles with each large, fast response.
pub(super) struct ResponseLimit(AtomicU32);

impl ResponseLimit {
    pub fn new() -> Self {
        Self(AtomicU32::new(BYTES_MIN))
    }

    pub fn bytes(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn failed(&self) {
        self.0.store(BYTES_MIN, Ordering::Relaxed);
    }

    /// Doubles the limit if the response was large and fast. `took` may include a long poll.
    pub fn received(&self, bytes: usize, took: Duration) {
        let limit = self.bytes();
        // The next response can be four times as large as this one.
        if bytes >= limit as usize / 2 && took < RESPONSE_TIMEOUT / 4 {
            self.0.store(limit.saturating_mul(2), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_grow_only_as_far_as_the_link_allows() {
        for (bytes_per_second, expected_mib) in [(1e6, 1), (3e6, 2), (1e9, 10)] {
            let limit = ResponseLimit::new();
            let size = || limit.bytes().min(10 << 20);
            for _ in 0..10 {
                let took = Duration::from_secs_f64(f64::from(size()) / bytes_per_second);
                assert!(took < RESPONSE_TIMEOUT);
                limit.received(size() as usize, took);
            }
            assert_eq!(size() >> 20, expected_mib);
            limit.failed();
            assert_eq!(limit.bytes(), BYTES_MIN);
        }
    }
}
