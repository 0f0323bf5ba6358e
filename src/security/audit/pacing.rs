//! Slows down a principal that repeats changes, so that it cannot flood the log. Dropping its
//! entries instead would let it hide a change behind others.
//!
//! The limit is 100 changes a second. It covers OffsetDelete, AlterShareGroupOffsets,
//! DeleteShareGroupOffsets, and HTTP operations such as redelivering dead letters.

use super::{Audit, CHANGE_TEXT_BYTES_MAX};
use parking_lot::Mutex;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The time that an entry is charged for each kilobyte, rounded up.
const INTERVAL: Duration = Duration::from_millis(10);
/// The cost that a principal may cause at once.
const BURST: Duration = Duration::from_secs(1);
/// Principals share this many queues by a secret hash, so the memory does not depend on the
/// clients.
const QUEUES: usize = 1024;

pub(super) struct Pacing {
    hasher: RandomState,
    /// When the earlier changes of each queue are paid for.
    queues: Vec<Mutex<Instant>>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { hasher: RandomState::new(), queues: (0..QUEUES).map(|_| Mutex::new(Instant::now())).collect() }
    }
}

impl Pacing {
    fn queue(&self, principal: &str) -> &Mutex<Instant> {
        &self.queues[self.hasher.hash_one(principal) as usize % QUEUES]
    }

    async fn wait(&self, principal: &str, bytes: usize) {
        let kilobytes = 1 + bytes.min(2 * CHANGE_TEXT_BYTES_MAX) as u32 / 1000;
        let mut refund = Refund { queue: self.queue(principal), cost: INTERVAL * kilobytes };
        let now = Instant::now();
        let turn = {
            let mut paid = refund.queue.lock();
            let turn = now.max(*paid);
            *paid = turn + refund.cost;
            turn
        };
        if turn > now + BURST {
            sleep_until(turn - BURST).await;
        }
        refund.cost = Duration::ZERO;
    }
}

/// Returns the cost of a cancelled wait. Otherwise clients that time out and retry would lengthen
/// their queue without a limit.
struct Refund<'a> {
    queue: &'a Mutex<Instant>,
    cost: Duration,
}

impl Drop for Refund<'_> {
    fn drop(&mut self) {
        *self.queue.lock() -= self.cost;
    }
}

impl Audit {
    /// Waits until `principal` may begin a change whose resource and details have this length.
    pub async fn pace(&self, principal: &str, bytes: usize) {
        if let Some(log) = &self.0 {
            log.pacing.wait(principal, bytes).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    /// The waits of `count` concurrent changes, in milliseconds.
    async fn waits(pacing: &Pacing, principal: &str, count: usize, bytes: usize) -> Vec<u128> {
        let start = Instant::now();
        let change = |_| pacing.wait(principal, bytes).map(|()| start.elapsed().as_millis());
        join_all((0..count).map(change)).await
    }

    #[tokio::test(start_paused = true)]
    async fn changes_after_a_burst_are_spaced_by_size_and_idle_time_renews_one_burst() {
        let pacing = Pacing::default();
        for (bytes, cost_ms) in [(0, 10), (999, 10), (1000, 20), (9000, 100)] {
            let expected: Vec<_> = (0..200u128).map(|earlier| (earlier * cost_ms).saturating_sub(1000)).collect();
            assert_eq!(waits(&pacing, "a", 200, bytes).await, expected, "{bytes} bytes");
            tokio::time::sleep(Duration::from_secs(3600)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_delays_no_other_principal_and_cancelled_changes_cost_nothing() {
        let pacing = Pacing::default();
        waits(&pacing, "a", 200, 0).await;
        for _ in 0..1000 {
            assert!(pacing.wait("a", 0).now_or_never().is_none());
        }
        let mut names = (0..100).map(|number| number.to_string());
        let other = names.find(|name| !std::ptr::eq(pacing.queue(name), pacing.queue("a"))).unwrap();
        assert_eq!(waits(&pacing, &other, 2, 0).await, [0, 0]);
        assert_eq!(waits(&pacing, "a", 2, 0).await, [10, 20]);
    }
}
