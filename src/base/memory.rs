//! Counts bytes against one share of `memory.budget`. [`config::memory`](crate::config::memory)
//! defines the shares and their sizes.
//!
//! A [`Pool`] allocates nothing. A caller reserves the number of bytes that it is about to hold,
//! and releases them by dropping the returned [`MemoryReservation`]. Waiters are served in arrival
//! order.
//!
//! Two rules keep every wait finite, and each user of a pool documents how it follows them:
//!
//! - A caller never waits for a pool while it holds bytes of the same pool.
//! - A caller that holds bytes of a pool never waits for a task that is waiting for that pool.
//!
//! So if a buffer turns out larger than its reservation, the caller
//! [tries to grow](MemoryReservation::try_grow_to) the reservation. If that fails, it drops the
//! buffer, [waits for enough bytes](MemoryReservation::wait_for) and builds the buffer again.
//!
//! A task can record which pools it holds bytes of (`track_holdings`) and check whether any of them
//! has a waiter or was recently found full (`holdings_are_awaited`). A connection uses this to
//! decide whether its slow client delays others.

use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// How long a pool counts as awaited after [`Pool::note_missed`].
const MISSED_FOR: Duration = Duration::from_secs(5);

/// A fixed number of bytes that callers reserve and release. Clones share them.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    part: &'static str,
    free: Semaphore,
    total: usize,
    uncounted: usize,
    waiting: AtomicUsize,
    missed_at: Mutex<Option<Instant>>,
}

/// A reservation of bytes in a [`Pool`]. Dropping it releases them.
#[derive(Debug)]
pub struct MemoryReservation {
    pool: Pool,
    bytes: usize,
    /// Lists `pool` once while `bytes` is not zero, if the task that took them is tracked.
    listed_in: Option<Holdings>,
}

/// The pool of each non-empty [`MemoryReservation`] that one task has taken.
type Holdings = Arc<Mutex<Vec<Pool>>>;

tokio::task_local! {
    static HOLDINGS: Holdings;
}

/// Runs `work` and attributes to it all bytes that it takes from any pool, until they are released.
pub fn track_holdings<F: Future>(work: F) -> impl Future<Output = F::Output> {
    HOLDINGS.scope(Holdings::default(), work)
}

/// Whether the caller holds bytes of a pool that has a waiter. False outside [`track_holdings`].
pub fn holdings_are_awaited() -> bool {
    HOLDINGS.try_with(|pools| pools.lock().iter().any(Pool::is_awaited)).unwrap_or(false)
}

/// Counts a waiter until it is served or cancelled.
struct Waiter<'a>(&'a AtomicUsize);

impl<'a> Waiter<'a> {
    fn begin(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::Relaxed);
        Self(waiting)
    }
}

impl Drop for Waiter<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pool {
    /// Creates a pool of `total` bytes. `part` is its name in metrics.
    pub fn new(part: &'static str, total: usize) -> Self {
        Self::above(0, part, total)
    }

    /// Creates a pool in which reservations of up to `uncounted` bytes count as zero, and so never
    /// wait. Use it only where something else limits the number of callers.
    pub fn above(uncounted: usize, part: &'static str, total: usize) -> Self {
        let total = total.min(Semaphore::MAX_PERMITS);
        Self(Arc::new(Shared {
            part,
            free: Semaphore::new(total),
            total,
            uncounted,
            waiting: AtomicUsize::new(0),
            missed_at: Mutex::default(),
        }))
    }

    /// The size of the pool, in bytes.
    pub fn total(&self) -> usize {
        self.0.total
    }

    /// The bytes that are reserved, or set aside for the first waiter.
    pub fn in_use(&self) -> usize {
        self.0.total - self.0.free.available_permits()
    }

    /// The number of callers that wait in [`take`](Self::take).
    pub fn waiting(&self) -> usize {
        self.0.waiting.load(Ordering::Relaxed)
    }

    /// Records that a caller made do with less because this pool was full. For a few seconds that
    /// counts like a waiter.
    pub fn note_missed(&self) {
        *self.0.missed_at.lock() = Some(Instant::now());
    }

    fn is_awaited(&self) -> bool {
        self.waiting() > 0 || self.0.missed_at.lock().is_some_and(|at| at.elapsed() < MISSED_FOR)
    }

    /// Returns an empty reservation, which can grow later.
    #[inline]
    pub fn nothing(&self) -> MemoryReservation {
        MemoryReservation { pool: self.clone(), bytes: 0, listed_in: None }
    }

    /// Waits until `bytes` are free, and reserves them. A request for more than the pool's size
    /// reserves the whole pool, so it runs alone.
    pub async fn take(&self, bytes: usize) -> MemoryReservation {
        let mut held = self.nothing();
        if !held.try_grow_to(bytes) {
            let bytes = self.counted(bytes);
            let _waiter = Waiter::begin(&self.0.waiting);
            self.0.free.acquire_many(bytes as u32).await.expect("the semaphore is never closed").forget();
            held.add(bytes);
        }
        held
    }

    /// Reserves `bytes` if they are free. Never waits, and never overtakes a waiter.
    #[inline]
    pub fn try_take(&self, bytes: usize) -> Option<MemoryReservation> {
        let mut held = self.nothing();
        held.try_grow_to(bytes).then_some(held)
    }

    #[inline]
    fn counted(&self, bytes: usize) -> usize {
        if bytes <= self.0.uncounted { 0 } else { bytes.min(self.0.total).min(u32::MAX as usize) }
    }
}

/// Records in the metrics that the share `part` was too full for a reservation.
pub fn was_spent(part: &'static str) {
    metrics::counter!("rookery_memory_spent_total", "part" => part).increment(1);
}

impl MemoryReservation {
    /// The number of reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the reservation is large enough for a buffer of `bytes`.
    pub fn covers(&self, bytes: usize) -> bool {
        self.pool.counted(bytes) <= self.bytes
    }

    /// Grows the reservation until it [covers](Self::covers) `bytes`. Returns false and changes
    /// nothing if they are not free. Never waits, and never overtakes a waiter.
    #[inline]
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        let missing = self.pool.counted(bytes).saturating_sub(self.bytes);
        if missing > 0 {
            let Ok(more) = self.pool.0.free.try_acquire_many(missing as u32) else {
                was_spent(self.pool.0.part);
                return false;
            };
            more.forget();
            self.add(missing);
        }
        true
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.listed_in.is_none()
            && let Ok(holdings) = HOLDINGS.try_with(Arc::clone)
        {
            holdings.lock().push(self.pool.clone());
            self.listed_in = Some(holdings);
        }
    }

    /// Releases everything, then waits for enough memory to rebuild a buffer of `bytes`. Reserves
    /// an eighth more, because a buffer that keeps growing would otherwise never fit.
    pub async fn wait_for(&mut self, bytes: usize) {
        self.keep(0);
        *self = self.pool.take(bytes.saturating_add(bytes / 8)).await;
    }

    /// Shrinks the reservation to what `bytes` need. Never grows it.
    #[inline]
    pub fn keep(&mut self, bytes: usize) {
        let spare = self.bytes.saturating_sub(self.pool.counted(bytes));
        if spare > 0 {
            self.bytes -= spare;
            self.pool.0.free.add_permits(spare);
        }
        if let Some(holdings) = self.listed_in.take_if(|_| self.bytes == 0) {
            let mut pools = holdings.lock();
            if let Some(index) = pools.iter().position(|pool| Arc::ptr_eq(&pool.0, &self.pool.0)) {
                pools.swap_remove(index);
            }
        }
    }

    /// Returns the same `bytes`, which keep this reservation until their last slice is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        struct ReservedBytes(Bytes, #[allow(dead_code, reason = "it is held")] MemoryReservation);
        impl AsRef<[u8]> for ReservedBytes {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(ReservedBytes(bytes, self))
    }
}

impl Drop for MemoryReservation {
    #[inline]
    fn drop(&mut self) {
        self.keep(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn who_waits_is_not_overtaken_but_by_what_is_not_counted() {
        let pool = Pool::above(10, "test", 100);
        let mut first = pool.try_take(60).unwrap();
        let mut waits = Box::pin(pool.take(1000));
        assert!((&mut waits).now_or_never().is_none());
        assert!(pool.try_take(11).is_none() && !first.try_grow_to(61) && first.bytes() == 60);
        assert_eq!(pool.take(10).now_or_never().unwrap().bytes(), 0);
        first.keep(10);
        let all = waits.now_or_never().unwrap();
        assert!(all.bytes() == 100 && all.covers(1000));
        drop(all);
        assert_eq!(pool.in_use(), 0);
    }

    #[tokio::test]
    async fn holdings_are_awaited_only_while_the_task_holds_bytes_of_a_pool_with_a_waiter() {
        let (pool, other_pool) = (Pool::new("test", 100), Pool::new("test", 100));
        let _of_other_tasks = (pool.try_take(50).unwrap(), other_pool.try_take(100).unwrap());
        track_holdings(async {
            let first = pool.take(10).await;
            let mut second = pool.try_take(10).unwrap();
            let mut unrelated = Box::pin(other_pool.take(1));
            assert!((&mut unrelated).now_or_never().is_none() && !holdings_are_awaited());
            assert!(pool.take(100).now_or_never().is_none() && !holdings_are_awaited(), "it was cancelled");
            let mut waiter = Box::pin(pool.take(100));
            assert!((&mut waiter).now_or_never().is_none() && holdings_are_awaited());
            drop(first);
            second.keep(1);
            assert!(holdings_are_awaited());
            second.keep(0);
            assert!(pool.waiting() == 1 && !holdings_are_awaited());
        })
        .await;
    }

    #[test]
    fn what_is_held_grows_and_shrinks_and_who_gives_up_takes_nothing() {
        let pool = Pool::new("test", 100);
        let mut held = pool.nothing();
        assert!(!held.covers(1) && held.try_grow_to(70) && held.try_grow_to(30) && !held.covers(71));
        assert!(pool.take(31).now_or_never().is_none());
        held.keep(80);
        assert_eq!(pool.in_use(), 70, "no more than it has");
        held.keep(20);
        let piece = held.attach(Bytes::from_static(b"abc")).slice(2..);
        assert_eq!((&piece[..], pool.in_use()), (&b"c"[..], 20));
        drop(piece);
        assert_eq!(pool.in_use(), 0);
    }
}
