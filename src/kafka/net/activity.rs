//! Tracks whether a connection is idle: it has had no pending response for some time.
//!
//! A response is pending from when its request is read until its last byte is written, or until the
//! request turns out to have none. So a client that waits for a long poll or a rebalance is never
//! idle, however long that takes. The idle time starts when the last pending response ends.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The pending responses of one connection. Its reader and writer share it, and lock it briefly.
#[derive(Debug)]
pub struct Activity {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    pending: usize,
    last: Instant,
}

/// Counts as a pending response until it is dropped.
#[derive(Debug)]
pub struct PendingResponse<'a>(&'a Activity);

impl Activity {
    /// The state of a new connection, whose idle time starts now.
    pub fn new() -> Self {
        Self { state: Mutex::new(State { pending: 0, last: Instant::now() }) }
    }

    /// Records that a request was read.
    pub fn begin_response(&self) -> PendingResponse<'_> {
        self.state.lock().pending += 1;
        PendingResponse(self)
    }

    /// When the connection will have been idle for `idle_max`, if no request arrives first. `None`
    /// while a response is pending.
    pub fn idle_at(&self, idle_max: Duration) -> Option<Instant> {
        let state = self.state.lock();
        (state.pending == 0).then(|| state.last + idle_max)
    }
}

impl Drop for PendingResponse<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.pending -= 1;
        state.last = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_idle_from_its_last_answer_on() {
        let (activity, max) = (Activity::new(), Duration::from_secs(10));
        let first = activity.idle_at(max).expect("nothing is due");
        let (one, two) = (activity.begin_response(), activity.begin_response());
        drop(one);
        assert_eq!(activity.idle_at(max), None, "one is still due");
        std::thread::sleep(Duration::from_millis(2));
        let answered = Instant::now();
        drop(two);
        let last = activity.idle_at(max).expect("nothing is due");
        assert!(last >= answered + max && last > first);
    }
}
