//! How much a mirror fetches from one source broker, and how long it waits for the local disk and
//! the followers.

use rookery_base::backoff::Backoff;
use rookery_raft::ids::LeaderEpoch;
use rookery_replica::Partition;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const FETCH_BYTES_MIN: usize = 16 << 10;
const FETCH_BYTES_MAX: usize = 8 << 20;
const SLOW_FETCH: Duration = Duration::from_secs(3);
/// A throttled fetch carries the bytes of this much time, so that each local sync stays short.
pub const THROTTLE_STEP: Duration = Duration::from_millis(20);
/// It carries at least this much, if that takes no more than 250 ms. The store would copy shorter
/// runs of one partition again when it sorts them.
const THROTTLED_BYTES_MIN: u64 = 384 << 10;
/// How long an append may hold up other partitions while its followers are slow, or its disk.
const FOLLOWER_WAIT: Duration = Duration::from_millis(100);
const SYNC_WAIT: Duration = Duration::from_secs(1);
/// A longer wait for the high watermark is reported as an error.
const COMMIT_WAIT: Duration = Duration::from_secs(5);
/// Charged for each append in a [`Window`], which bounds the number of its entries.
const APPEND_BYTES_MIN: usize = 1 << 10;
/// The delays after failures.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(2560));

/// The size of a fetch, from the worker's share of the memory. A distant source needs larger ones
/// to reach the throttle's rate.
pub fn fetch_bytes(share_bytes: usize, throttle: Option<u64>, round_trip: Duration) -> usize {
    let step = round_trip.max(THROTTLE_STEP).as_secs_f64();
    let throttled = throttle
        .map_or(usize::MAX, |rate| ((rate as f64 * step) as u64).max(THROTTLED_BYTES_MIN.min(rate / 4)) as usize);
    throttled.min(share_bytes / 4).clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX)
}

/// Keeps fetches small enough to cross a slow network within the request timeout.
pub struct FetchLimit(usize);

impl Default for FetchLimit {
    fn default() -> Self {
        Self(FETCH_BYTES_MAX)
    }
}

impl FetchLimit {
    /// The size of the next fetch. Unless that fetch completes, the following one is smaller.
    pub fn begin(&mut self, requested_bytes: usize) -> usize {
        let bytes = requested_bytes.min(self.0);
        self.0 = (bytes / 4).max(FETCH_BYTES_MIN);
        bytes
    }

    pub fn completed(&mut self, bytes: usize, elapsed: Duration) {
        self.0 = if elapsed < SLOW_FETCH { 2 * bytes } else { bytes };
    }
}

/// Waits until the high watermark has reached `offset`.
pub async fn committed(replica: Arc<Partition>, leader_epoch: LeaderEpoch, offset: i64) -> Result<(), String> {
    let mut high_watermark = replica.watch_high_watermark(leader_epoch).map_err(|error| error.to_string())?;
    let reached = async move { high_watermark.wait_for(|reached| *reached >= offset).await.is_ok() };
    match timeout(COMMIT_WAIT, reached).await {
        Ok(true) => Ok(()),
        Ok(false) => Err("the local leader has changed".to_owned()),
        Err(_) => Err(format!("the local high watermark has not reached offset {offset}: check the partition's ISR")),
    }
}

/// One append to a local log, which is committed once the high watermark reaches `end`.
#[derive(Clone)]
pub struct Append {
    pub replica: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    pub end: i64,
    pub bytes: usize,
    pub at: Instant,
}

/// Appends that may be uncommitted, oldest first.
#[derive(Default)]
pub struct Window {
    appends: VecDeque<Append>,
    bytes: usize,
}

impl Window {
    pub fn push(&mut self, mut append: Append) {
        append.bytes = append.bytes.max(APPEND_BYTES_MIN);
        self.bytes += append.bytes;
        self.appends.push_back(append);
    }

    /// The oldest uncommitted append, if the window exceeds `bytes_max`.
    pub fn excess(&mut self, bytes_max: usize) -> Option<Append> {
        while self.appends.front().is_some_and(|oldest| oldest.end <= oldest.replica.high_watermark()) {
            self.pop();
        }
        self.appends.front().filter(|_| self.bytes > bytes_max).cloned()
    }

    /// Keeps a copy from filling the store's queue, which producers share, and from outrunning the
    /// followers. Each wait is limited, since the window has the appends of many partitions.
    pub async fn shrink_to(&mut self, bytes_max: usize) {
        while let Some(Append { replica, leader_epoch, end, at, .. }) = self.excess(bytes_max) {
            let _ = timeout_at(at + FOLLOWER_WAIT, committed(replica.clone(), leader_epoch, end)).await;
            while replica.log().offsets().synced_end < end && at.elapsed() < SYNC_WAIT {
                sleep(Duration::from_millis(5)).await;
            }
            self.pop();
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.appends.pop_front().map_or(0, |append| append.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_fetch_is_a_long_run_unless_the_rate_is_low() {
        let bytes = [100_000, 10_000_000, 100_000_000].map(|rate| fetch_bytes(64 << 20, Some(rate), Duration::ZERO));
        assert_eq!(bytes, [25_000, 384 << 10, 2_000_000]);
    }

    #[test]
    fn fetches_shrink_after_a_failure_and_grow_only_while_they_are_fast() {
        let mut limit = FetchLimit::default();
        assert_eq!([(); 2].map(|()| limit.begin(4 << 20)), [4 << 20, 1 << 20]);
        for (elapsed, expected) in [(SLOW_FETCH, 1 << 20), (Duration::ZERO, 2 << 20)] {
            limit.completed(1 << 20, elapsed);
            assert_eq!(limit.begin(4 << 20), expected);
        }
    }
}
