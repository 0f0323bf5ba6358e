//! Spaces the target assignments of a large group, which are computed off the event loop.

use std::time::Duration;

/// Not stored. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(in crate::group) struct AssignmentSchedule {
    /// When the last target assignment was stored.
    pub assigned_at: Option<Duration>,
    /// An assignor is running, so no other may start.
    pub is_computing: bool,
}

impl AssignmentSchedule {
    /// What is left of `interval` since the last assignment; `None` once it has passed.
    pub fn remaining(&self, interval: Duration, now: Duration) -> Option<Duration> {
        (self.assigned_at? + interval).checked_sub(now).filter(|remaining| !remaining.is_zero())
    }
}
