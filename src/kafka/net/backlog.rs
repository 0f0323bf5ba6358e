//! Back-pressure on sockets: limits the bytes of requests that a node has read but not yet
//! responded to.
//!
//! A Produce request releases its memory after the append, so the request budget does not slow
//! producers down. Without this limit, leaders would run ahead of their followers by as much as
//! clients can send. Followers would then fetch from disk instead of the tail cache, find their own
//! disk's queue full of other producers' records, and drop out of the ISR.
//!
//! | backlog | a new request |
//! |---|---|
//! | within its bound | is handled |
//! | above the bound | is handled, and its connection is **muted** until the response is sent, as Kafka always does |
//! | above twice the bound (many connections) | **waits** for its turn and keeps its share of the request budget; once that budget is used up, sockets are not read |
//!
//! A request counts by its size, before it is decoded, so large requests of other APIs wait too.
//!
//! A partition that cannot commit, or a client that does not read, must not block others for long.
//! So requests are counted in two generations. When the backlog is full, its requests form the
//! *older* generation, and later ones the *newer* one. While it is full, the newer generation
//! replaces the older once all of the older requests have completed, or none has for
//! [`STALL_TIMEOUT`]. In that case the remaining older requests are no longer counted.
//!
//! Requests of up to [`TINY_BYTES`](super::budget::TINY_BYTES) are not counted, or a heartbeat
//! could wait behind a long poll. Tens of thousands of producers of small batches can therefore
//! still fill the disk's queue. They then get a retriable error.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

/// How long the older generation may make no progress. A busy but healthy disk commits sooner.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);

/// The bytes of requests that await a response, across all connections of a node.
#[derive(Debug)]
pub struct Backlog {
    bound: usize,
    count: Mutex<Count>,
    /// Held by the first request in the queue of waiters.
    turn: tokio::sync::Mutex<()>,
    completed: Notify,
}

#[derive(Debug)]
struct Count {
    /// The generation of the newer requests. The older ones have the previous generation.
    generation: u64,
    newer_bytes: usize,
    older_bytes: usize,
    /// When the generation last changed, or a request of an earlier generation last completed.
    progressed_at: Instant,
}

/// One request's share of the backlog. Dropping it releases the share and unmutes the connection.
#[derive(Debug)]
pub struct BacklogShare<'a> {
    backlog: &'a Backlog,
    bytes: usize,
    generation: u64,
    _unmutes: Option<oneshot::Sender<()>>,
}

/// Completes when the connection may be read again.
pub type Muted = oneshot::Receiver<()>;

impl Backlog {
    /// Creates an empty backlog with a bound of `bound` bytes.
    pub fn new(bound: usize) -> Arc<Self> {
        let count = Mutex::new(Count { generation: 0, newer_bytes: 0, older_bytes: 0, progressed_at: Instant::now() });
        Arc::new(Self { bound, count, turn: tokio::sync::Mutex::default(), completed: Notify::new() })
    }

    /// Waits in FIFO order until the backlog is not full, then counts a request of `bytes` bytes.
    /// Returns [`Muted`] if the backlog is then above its bound.
    pub(super) async fn admit(&self, bytes: usize) -> (BacklogShare<'_>, Option<Muted>) {
        let _turn = self.turn.lock().await;
        while let Some(until) = self.full_until() {
            let _timed_out = timeout_at(until, self.completed.notified()).await;
        }
        let mut count = self.count.lock();
        count.newer_bytes += bytes;
        let (unmutes, muted) = (count.older_bytes + count.newer_bytes > self.bound).then(oneshot::channel).unzip();
        (BacklogShare { backlog: self, bytes, generation: count.generation, _unmutes: unmutes }, muted)
    }

    /// Advances the generation if it can. If the backlog is still full, returns when to check again
    /// even if no request completes.
    fn full_until(&self) -> Option<Instant> {
        let mut count = self.count.lock();
        while (count.older_bytes + count.newer_bytes) / 2 > self.bound {
            let (now, until) = (Instant::now(), count.progressed_at + STALL_TIMEOUT);
            if count.older_bytes > 0 && now < until {
                return Some(until);
            }
            *count = Count {
                generation: count.generation + 1,
                newer_bytes: 0,
                older_bytes: count.newer_bytes,
                progressed_at: now,
            };
        }
        None
    }
}

impl Drop for BacklogShare<'_> {
    fn drop(&mut self) {
        let mut count = self.backlog.count.lock();
        let age = count.generation - self.generation;
        match age {
            0 => count.newer_bytes -= self.bytes,
            1 => count.older_bytes -= self.bytes,
            _ => {}
        }
        if age > 0 {
            count.progressed_at = Instant::now();
        }
        drop(count);
        self.backlog.completed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn requests_in_flight_are_bounded_across_all_connections() {
        let backlog = Backlog::new(100);
        let mut admitted = Vec::new();
        for _ in 0..21 {
            admitted.push(backlog.admit(10).now_or_never().unwrap());
        }
        // Each completed request admits one more, however long this continues.
        for _ in 0..50 {
            let mut next = Box::pin(backlog.admit(10));
            tokio::select! {
                _ = &mut next => panic!("beyond twice the bound"),
                () = sleep(STALL_TIMEOUT / 2) => drop(admitted.remove(0)),
            }
            admitted.push(next.now_or_never().unwrap());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_never_answered_holds_others_up_once() {
        let (backlog, begin) = (Backlog::new(100), Instant::now());
        let stuck = backlog.admit(1000).await;
        let (one, muted) = backlog.admit(60).await;
        assert!(muted.is_none() && begin.elapsed() == STALL_TIMEOUT);
        drop(stuck);
        assert!(backlog.admit(60).now_or_never().unwrap().1.is_some(), "it is not taken off twice");
        drop(one);
        assert!(backlog.admit(100).now_or_never().unwrap().1.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_large_request_does_not_serialize_the_others() {
        let backlog = Backlog::new(100);
        let _stuck = backlog.admit(195).await;
        let mut last = backlog.admit(10).await;
        for _ in 0..10 {
            let completed = async move {
                sleep(STALL_TIMEOUT / 5).await;
                drop(last);
            };
            (last, ()) = tokio::join!(backlog.admit(10), completed);
        }
        assert!(backlog.admit(10).now_or_never().is_some());
    }
}
