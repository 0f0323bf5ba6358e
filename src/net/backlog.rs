//! Back-pressure to the socket: how many bytes of requests a node has taken in and not answered yet.
//!
//! A produce needs no memory once it is appended, so the budget does not hold producers back: leaders would run ahead of their followers by all that clients
//! have. Then followers read from the disk instead of the tail cache, find their own disk's queue full of other producers' records, and leave the ISR.
//!
//! | the backlog is | a request |
//! |---|---|
//! | within its bound | is worked on |
//! | beyond it | is worked on, and its connection is **muted** until it is answered, as Kafka's always are |
//! | twice the bound: there are many connections | **waits** for its turn, with its part of the budget; once that is spent, sockets are not read |
//!
//! Requests count by their size, before they are decoded: a large one that is no produce takes its turn as well.
//!
//! Nobody waits long for a partition that cannot commit, or a client that does not read. A full backlog becomes the *older* one, and later requests are counted
//! beside it. When all of it is answered, those take its place; so they do when nothing of it was for [`STANDS_STILL`]: then its rest is **written off**.
//!
//! Requests of up to [`TINY_BYTES`](super::budget::TINY_BYTES) are no part of it: a heartbeat would wait behind a long poll. Tens of thousands of producers of small batches can still
//! fill the disk's queue, and are then told to try again.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

/// Longer than a disk that is only busy takes for a commit.
const STANDS_STILL: Duration = Duration::from_millis(500);

/// Of all connections of a node.
#[derive(Debug)]
pub struct Backlog {
    bound: usize,
    count: Mutex<Count>,
    /// Held by the first of those who wait.
    turn: tokio::sync::Mutex<()>,
    answered: Notify,
}

#[derive(Debug)]
struct Count {
    /// Of the newer requests; the older ones are of the one before.
    generation: u64,
    newer_bytes: usize,
    older_bytes: usize,
    /// When they became the older ones, or one of them or before them was answered.
    moved_at: Instant,
}

/// A request's part, until it is dropped.
#[derive(Debug)]
pub struct Unanswered<'a> {
    backlog: &'a Backlog,
    bytes: usize,
    generation: u64,
    _unmutes: Option<oneshot::Sender<()>>,
}

/// Completes when the connection may be read again.
pub type Muted = oneshot::Receiver<()>;

impl Backlog {
    /// With a bound of so many bytes.
    pub fn new(bound: usize) -> Arc<Self> {
        let count = Mutex::new(Count { generation: 0, newer_bytes: 0, older_bytes: 0, moved_at: Instant::now() });
        Arc::new(Self { bound, count, turn: tokio::sync::Mutex::default(), answered: Notify::new() })
    }

    /// Counts a request of so many bytes, when it is its turn. First come, first served.
    pub(super) async fn admit(&self, bytes: usize) -> (Unanswered<'_>, Option<Muted>) {
        let _turn = self.turn.lock().await;
        while let Some(until) = self.full_until() {
            let _stands_still = timeout_at(until, self.answered.notified()).await;
        }
        let mut count = self.count.lock();
        count.newer_bytes += bytes;
        let (unmutes, muted) = (count.older_bytes + count.newer_bytes > self.bound).then(oneshot::channel).unzip();
        (Unanswered { backlog: self, bytes, generation: count.generation, _unmutes: unmutes }, muted)
    }

    /// If there is no room: when to look again, though nothing is answered.
    fn full_until(&self) -> Option<Instant> {
        let mut count = self.count.lock();
        while (count.older_bytes + count.newer_bytes) / 2 > self.bound {
            let (now, until) = (Instant::now(), count.moved_at + STANDS_STILL);
            if count.older_bytes > 0 && now < until {
                return Some(until);
            }
            *count = Count {
                generation: count.generation + 1,
                newer_bytes: 0,
                older_bytes: count.newer_bytes,
                moved_at: now,
            };
        }
        None
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let mut count = self.backlog.count.lock();
        let age = count.generation - self.generation;
        match age {
            0 => count.newer_bytes -= self.bytes,
            1 => count.older_bytes -= self.bytes,
            _ => {}
        }
        if age > 0 {
            count.moved_at = Instant::now();
        }
        drop(count);
        self.backlog.answered.notify_one();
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
        // However long that goes on, each answer lets one more in.
        for _ in 0..50 {
            let mut next = Box::pin(backlog.admit(10));
            tokio::select! {
                _ = &mut next => panic!("beyond twice the bound"),
                () = sleep(STANDS_STILL / 2) => drop(admitted.remove(0)),
            }
            admitted.push(next.now_or_never().unwrap());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_never_answered_holds_others_up_once() {
        let (backlog, begin) = (Backlog::new(100), Instant::now());
        let stuck = backlog.admit(1000).await;
        let (one, muted) = backlog.admit(60).await;
        assert!(muted.is_none() && begin.elapsed() == STANDS_STILL);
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
            let answered = async move {
                sleep(STANDS_STILL / 5).await;
                drop(last);
            };
            (last, ()) = tokio::join!(backlog.admit(10), answered);
        }
        assert!(backlog.admit(10).now_or_never().is_some());
    }
}
