//! The node's clock.

use rookery_base::clock;
use rookery_replica::Clock;
use std::time::Duration;
use tokio::time::Instant;

/// Time since the process began, and the wall clock for timestamps.
#[derive(Debug, Clone, Copy)]
pub struct NodeClock {
    began: Instant,
}

impl NodeClock {
    /// From now on.
    pub fn start() -> Self {
        Self { began: Instant::now() }
    }

    /// A moment in this clock's terms; zero for one before it began.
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
