//! Request metrics by API: the time of each stage, and the errors.

use metrics::Histogram;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ApiKey;
use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// An API's name, and its histograms of handling time and of sending time.
type TimesOfApi = (&'static str, OnceLock<[Histogram; 2]>);

/// The histograms by API key, each registered on first use. A lookup by label for every request
/// would cost more than the rest of the measurement.
static TIMES: LazyLock<BTreeMap<i16, TimesOfApi>> =
    LazyLock::new(|| ApiKey::ALL.iter().map(|key| (*key as i16, (key.name(), OnceLock::new()))).collect());
static QUEUE: LazyLock<Histogram> = LazyLock::new(|| metrics::histogram!("rookery_net_queue_seconds"));

/// Records how long a request waited for memory from the budget before reading continued.
pub fn record_memory_wait(waited: Duration) {
    QUEUE.record(waited.as_secs_f64());
}

/// Counts one request with these distinct error codes.
pub fn count_errors<'a>(api: i16, codes: impl IntoIterator<Item = &'a i16>) {
    for code in codes {
        let api = ApiKey::try_from(api).map_or("unknown", ApiKey::name);
        let error = ErrorCode::from_code(*code).unwrap_or(ErrorCode::UnknownServerError).name();
        metrics::counter!("rookery_net_request_errors_total", "api" => api, "error" => error).increment(1);
    }
}

/// Times a request from when it is fully read until its response is ready.
pub struct RequestClock {
    pub api: i16,
    began: Instant,
}

impl RequestClock {
    /// Starts the clock for the request in `frame`.
    pub fn start(frame: &[u8]) -> Self {
        let api = frame.first_chunk().map_or(-1, |key| i16::from_be_bytes(*key));
        Self { api, began: Instant::now() }
    }

    fn times(&self) -> Option<&'static [Histogram; 2]> {
        let (api, times) = TIMES.get(&self.api)?;
        Some(times.get_or_init(|| {
            [
                metrics::histogram!("rookery_net_request_seconds", "api" => *api),
                metrics::histogram!("rookery_net_send_seconds", "api" => *api),
            ]
        }))
    }

    /// Records the handling time. Call it when the response is ready.
    pub fn stop(&self) {
        if let Some([handling, _]) = self.times() {
            handling.record(self.began.elapsed().as_secs_f64());
        }
    }

    /// Records the sending time of a response that the writer began to write at `write_began`.
    pub fn sent(&self, write_began: Instant) {
        if let Some([_, sending]) = self.times() {
            sending.record(write_began.elapsed().as_secs_f64());
        }
    }
}
