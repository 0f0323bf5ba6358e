//! Stops the reading of a connection for a time, as Kafka does to enforce a quota (KIP-219).

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The end of a connection's pause. Its reader and its requests share it.
#[derive(Debug, Default)]
pub struct ReadPause(Mutex<Option<Instant>>);

impl ReadPause {
    /// Makes the pause last for at least `duration` from now. Returns the time that this adds.
    pub fn extend(&self, duration: Duration) -> Duration {
        let now = Instant::now();
        let mut end = self.0.lock();
        let remaining = end.map_or(Duration::ZERO, |end| end.saturating_duration_since(now));
        *end = (*end).max(now.checked_add(duration));
        duration.saturating_sub(remaining)
    }

    /// The end of the last pause, which may have passed.
    pub(super) fn end(&self) -> Option<Instant> {
        *self.0.lock()
    }

    /// Zero if the connection is not paused.
    pub fn remaining(&self) -> Duration {
        self.end().map_or(Duration::ZERO, |end| end.saturating_duration_since(Instant::now()))
    }

    /// Returns when the connection is not paused.
    pub async fn wait(&self) {
        while !self.remaining().is_zero() {
            sleep(self.remaining()).await;
        }
    }
}
