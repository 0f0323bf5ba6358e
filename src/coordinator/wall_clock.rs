//! The wall clock of the coordinators. Transaction deadlines depend on it, so the cluster
//! simulation replaces it.

use std::time::SystemTime;

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// The simulated time on this thread, in milliseconds since 1970.
    pub static SIMULATED_UNIX_MS: std::cell::Cell<Option<i64>> = const { std::cell::Cell::new(None) };
}

/// Milliseconds since 1970.
pub(super) fn unix_ms() -> i64 {
    #[cfg(any(test, feature = "testing"))]
    if let Some(simulated) = SIMULATED_UNIX_MS.get() {
        return simulated;
    }
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
