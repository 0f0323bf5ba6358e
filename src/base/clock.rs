//! The wall clock. `clippy.toml` forbids other reads of the system time, so that a simulation can
//! replace it. Certificate checks use the clock of rustls.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// If set, the time on this thread, in milliseconds since 1970.
    pub static SIMULATED_UNIX_MS: std::cell::Cell<Option<i64>> = const { std::cell::Cell::new(None) };
}

/// The current time.
#[expect(clippy::disallowed_methods, reason = "this is the one clock")]
pub fn now() -> SystemTime {
    #[cfg(any(test, feature = "testing"))]
    if let Some(simulated) = SIMULATED_UNIX_MS.get() {
        return UNIX_EPOCH + Duration::from_millis(simulated.try_into().unwrap_or(0));
    }
    SystemTime::now()
}

/// The time since 1970; zero if the clock is set earlier.
pub fn unix_time() -> Duration {
    now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Milliseconds since 1970.
pub fn unix_ms() -> i64 {
    i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX)
}
