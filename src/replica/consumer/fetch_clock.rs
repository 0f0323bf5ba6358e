//! Where a consumer's fetch spends its time: waiting for records, or reading them.

use metrics::Histogram;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// Reading and waiting. Kept, since fetches are many: each only adds its two numbers.
static SECONDS: LazyLock<[Histogram; 2]> = LazyLock::new(|| {
    [metrics::histogram!("rookery_fetch_read_seconds"), metrics::histogram!("rookery_fetch_wait_seconds")]
});

/// Runs from a fetch until its records are there.
pub struct FetchClock {
    began: Instant,
    waited: Duration,
}

impl FetchClock {
    /// From now on.
    pub fn start() -> Self {
        Self { began: Instant::now(), waited: Duration::ZERO }
    }

    /// Since `parked` there was nothing to read yet.
    pub fn waited_since(&mut self, parked: Instant) {
        self.waited += parked.elapsed();
    }

    /// The records are there, or the time is up.
    pub fn stop(&self) {
        let [read, wait] = &*SECONDS;
        read.record(self.began.elapsed().saturating_sub(self.waited).as_secs_f64());
        wait.record(self.waited.as_secs_f64());
    }
}
