//! Back-pressure to the socket: how many bytes of requests a node has taken in and not answered yet.
//!
//! A produce needs no memory once it is appended, so the budget does not hold producers back: with five requests on each connection, leaders would
//! run ahead of their followers by all that clients have. Then followers read from the disk instead of the tail cache, find their own disk's queue
//! full of other producers' records, and leave the ISR. So beyond a bound, a connection whose request has to wait is **muted** until that is answered, as
//! Kafka's always are. Nothing is refused and nobody waits for another connection: each has one request under way at least. That is all that others
//! lose, too, if the backlog is that of one partition that cannot commit, or of one client that does not read.

use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;

/// Of all connections of a node.
#[derive(Debug)]
pub struct Backlog {
    bytes: AtomicUsize,
    bound: usize,
}

/// A request's part, until it is dropped.
#[derive(Debug)]
pub struct Unanswered<'a> {
    backlog: &'a Backlog,
    bytes: usize,
    _unmutes: Option<oneshot::Sender<()>>,
}

/// Completes when the connection may be read again.
pub type Muted = oneshot::Receiver<()>;

impl Backlog {
    pub fn new(bound: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), bound }
    }

    /// Counts a request of so many bytes.
    pub fn add(&self, bytes: usize) -> (Unanswered<'_>, Option<Muted>) {
        let is_beyond = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.bound;
        let (unmutes, muted) = is_beyond.then(oneshot::channel).unzip();
        (Unanswered { backlog: self, bytes, _unmutes: unmutes }, muted)
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.backlog.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
