//! Decides when a slow client is disconnected. Its *pace* is the time that a transfer may take:
//!
//! | transfer | pace |
//! |---|---|
//! | a request | 30 s for the first MiB, and one more second for each further MiB |
//! | a response | 30 s for each MiB |
//!
//! A client that keeps the pace is never disconnected. One that is behind is disconnected when
//!
//! - another request waits for a memory pool of which its connection holds bytes, or
//! - it has transferred nothing for `connections.max.idle.ms`.
//!
//! So a slow link or a busy consumer keeps its connection while it delays no other client, and
//! memory that others need is released within a bounded time. The pace counts bytes, not reads or
//! writes: otherwise one byte now and then would hold memory forever.

use super::budget::FRAME_STEP_BYTES;
use futures_util::future::poll_immediate;
use rookery_base::memory;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Time for the first MiB of a request and for each MiB of a response. It is the default
/// `request.timeout.ms` of Kafka's clients.
pub(super) const STEP_TIME: Duration = Duration::from_secs(30);
/// Additional time for each further MiB of a request.
pub(super) const REQUEST_TIME_PER_MIB: Duration = Duration::from_secs(1);
/// How often a connection that is behind its pace checks for waiters.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a client that is behind its pace is disconnected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooSlow {
    #[error("other requests wait for its memory (memory.budget)")]
    MemoryAwaited,
    #[error("nothing was transferred for {} s (connections.max.idle.ms)", .0.as_secs())]
    Idle(Duration),
}

/// The pace of one request, or of one MiB of a response.
pub(super) struct Pace {
    /// When the transfer first waited. Most never do, and need neither the clock nor a timer.
    began: OnceLock<Instant>,
    idle_max: Duration,
}

impl Pace {
    pub fn begin(idle_max: Duration) -> Self {
        Self { began: OnceLock::new(), idle_max }
    }

    /// Excludes time that the broker, not the client, is responsible for.
    pub fn exclude(&mut self, waited: Duration) {
        if let Some(began) = self.began.get_mut() {
            *began += waited;
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.began.get().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Awaits `io`, a single read or write that follows `transferred` bytes. Must run inside
    /// [`memory::track_holdings`].
    pub async fn transfer<T>(&self, transferred: usize, io: impl Future<Output = T>) -> Result<T, TooSlow> {
        let mut io = pin!(io);
        if let Some(done) = poll_immediate(&mut io).await {
            return Ok(done);
        }
        let last_progress = Instant::now();
        let steps = u32::try_from(transferred / FRAME_STEP_BYTES).unwrap_or(u32::MAX);
        let mut check_at = *self.began.get_or_init(|| last_progress) + STEP_TIME + REQUEST_TIME_PER_MIB * steps;
        loop {
            if let Ok(done) = timeout_at(check_at, &mut io).await {
                return Ok(done);
            }
            if memory::holdings_are_awaited() {
                return Err(TooSlow::MemoryAwaited);
            }
            if last_progress.elapsed() >= self.idle_max {
                return Err(TooSlow::Idle(self.idle_max));
            }
            check_at = Instant::now() + CHECK_INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_base::memory::Pool;
    use std::future::pending;
    use tokio::time::sleep;

    const IDLE_MAX: Duration = Duration::from_secs(600);

    /// Why and when a transfer that holds memory and stalls after `transferred` bytes ends, if
    /// another task starts to wait for the memory after `waiter_after`.
    async fn stall(transferred: usize, waiter_after: Duration) -> (TooSlow, Duration) {
        let pool = Pool::new("test", 1);
        memory::track_holdings(async {
            let _held = pool.take(1).await;
            let pool = pool.clone();
            tokio::spawn(async move {
                sleep(waiter_after).await;
                pool.take(1).await
            });
            let pace = Pace::begin(IDLE_MAX);
            (pace.transfer(transferred, pending::<()>()).await.unwrap_err(), pace.elapsed())
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_transfer_ends_when_it_is_behind_and_its_memory_is_awaited() {
        assert_eq!(stall(0, Duration::ZERO).await, (TooSlow::MemoryAwaited, STEP_TIME));
        let credited = STEP_TIME + 5 * REQUEST_TIME_PER_MIB;
        assert_eq!(stall(5 * FRAME_STEP_BYTES, Duration::ZERO).await, (TooSlow::MemoryAwaited, credited));
        let late = 10 * STEP_TIME;
        assert_eq!(stall(0, late - CHECK_INTERVAL / 2).await, (TooSlow::MemoryAwaited, late));
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_waiter_a_stalled_transfer_ends_at_the_idle_limit() {
        assert_eq!(stall(0, 2 * IDLE_MAX).await, (TooSlow::Idle(IDLE_MAX), IDLE_MAX));
    }
}
