//! The node's clock.

use rookery_base::clock;
use rookery_base::clock_guard::ClockGuard;
use rookery_replica::Clock;
use std::time::Duration;
use tokio::time::Instant;

/// Monotonic time since the node started, and the wall clock for timestamps.
#[derive(Debug, Clone, Copy)]
pub struct NodeClock {
    began: Instant,
}

impl NodeClock {
    /// Starts a clock whose monotonic time is zero now.
    pub fn start() -> Self {
        Self { began: Instant::now() }
    }

    /// Converts `moment` to the time since the clock started; zero if it is earlier.
    pub fn at(&self, moment: Instant) -> Duration {
        moment.saturating_duration_since(self.began)
    }
}

impl Clock for NodeClock {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn wall_ms(&self) -> i64 {
        clock::unix_ms()
    }
}

/// The clock for the timestamps from which stored data expires: see [`ClockGuard::not_behind`].
pub(super) struct GuardedClock {
    pub clock: NodeClock,
    pub guard: ClockGuard,
}

impl Clock for GuardedClock {
    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn wall_ms(&self) -> i64 {
        self.guard.not_behind(self.clock.wall_ms())
    }
}
