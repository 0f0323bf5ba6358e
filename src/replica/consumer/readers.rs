//! Notifies fetches when a partition changes: its high watermark or log start advances, its leader
//! epoch changes, or its leadership ends.
//!
//! A consumer may fetch ten thousand partitions of which only three change, so a fetch must not
//! poll them all. Instead each partition has a list of [`Readers`], and marks itself in the
//! [`Wakeups`] of each. The first mark wakes a waiting fetch. A watch fires once and is renewed by
//! the next read, so a consumer that has left costs only one notification.
//!
//! # No lost wake-ups
//!
//! A writer calls [`Readers::notify`] **after** its change. A reader calls [`Readers::capture`]
//! **before** its read, and [`ChangeCount::watch`] after it. If a read misses a change, its
//! `capture` preceded the `notify`. Then either `notify` follows `watch` and finds the reader in
//! the list, or it precedes `watch`, which sees a higher change counter and marks at once. A fetch
//! takes its marks before it reads ([`Wakeups::take`]), so a mark set during a read remains for the
//! next round.
//!
//! Lock order: a partition's list, then a reader's marks. Both are held only for map operations and
//! enclose no other lock, so they may be taken under any other.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep_until};

/// The readers of one partition.
#[derive(Debug, Default)]
pub struct Readers(Mutex<List>);

#[derive(Debug, Default)]
struct List {
    /// The change counter. A watch is valid for one value of it.
    changes: u64,
    next: u64,
    watching: BTreeMap<u64, (Arc<Wakeups>, usize)>,
}

impl Readers {
    /// Captures the change counter before a read, for a later [`ChangeCount::watch`].
    pub fn capture(self: &Arc<Self>) -> ChangeCount {
        ChangeCount { readers: Arc::clone(self), changes: self.0.lock().changes }
    }

    /// Marks the partition for all watching readers, and ends their watches.
    pub fn notify(&self) {
        let mut list = self.0.lock();
        list.changes += 1;
        let watching = std::mem::take(&mut list.watching);
        drop(list);
        watching.into_values().for_each(|(wakeups, slot)| wakeups.mark(slot));
    }

    /// The number of active watches.
    pub(crate) fn watching(&self) -> usize {
        self.0.lock().watching.len()
    }
}

/// A partition's change counter, captured by [`Readers::capture`].
#[derive(Debug, Clone)]
pub struct ChangeCount {
    readers: Arc<Readers>,
    changes: u64,
}

impl ChangeCount {
    /// Makes the partition's next change mark `slot`. If it has already changed, marks the slot now
    /// and returns `None`.
    pub fn watch(&self, wakeups: &Arc<Wakeups>, slot: usize) -> Option<Watch> {
        let mut list = self.readers.0.lock();
        if list.changes != self.changes {
            drop(list);
            wakeups.mark(slot);
            return None;
        }
        let place = list.next;
        list.next += 1;
        list.watching.insert(place, (Arc::clone(wakeups), slot));
        Some(Watch { readers: Arc::clone(&self.readers), changes: self.changes, place })
    }
}

/// An entry in a partition's list of readers. It ends at the next change, or when dropped.
#[derive(Debug)]
pub struct Watch {
    readers: Arc<Readers>,
    changes: u64,
    place: u64,
}

impl Watch {
    /// Whether this watch was still active when `seen` was captured, and on the same partition: a
    /// recreated topic has new partitions with the same name.
    pub fn was_active_at(&self, seen: &ChangeCount) -> bool {
        Arc::ptr_eq(&self.readers, &seen.readers) && self.changes == seen.changes
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.readers.0.lock().watching.remove(&self.place);
    }
}

/// A reader's changed partitions, identified by the slots that it gave them.
#[derive(Debug, Default)]
pub struct Wakeups {
    marked: Mutex<BTreeSet<usize>>,
    wake: Notify,
    /// The timer of the last wait. Postponing a timer is one atomic operation, whereas a new one
    /// locks the runtime's timer wheel twice and may wake the thread that polls it.
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl Wakeups {
    fn mark(&self, slot: usize) {
        if self.marked.lock().insert(slot) {
            self.wake.notify_waiters();
        }
    }

    /// Takes the marks.
    pub fn take(&self) -> BTreeSet<usize> {
        std::mem::take(&mut self.marked.lock())
    }

    /// Completes once a mark is pending. A mark wakes all waiters.
    pub async fn woken(&self) {
        let mut wake = std::pin::pin!(self.wake.notified());
        // Register first, so that no mark is lost between the check and the wait.
        wake.as_mut().enable();
        if self.marked.lock().is_empty() {
            wake.await;
        }
    }

    /// Like [`woken`](Self::woken), but returns false once `deadline` has passed.
    pub(super) async fn woken_before(&self, deadline: Instant) -> bool {
        let mut timer = self.timer.lock().take().unwrap_or_else(|| Box::pin(sleep_until(deadline)));
        // A reset would clear an expiry, so constant marks could postpone the timeout.
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        let is_woken = tokio::select! {
            biased;
            () = &mut timer => false,
            () = self.woken() => true,
        };
        *self.timer.lock() = Some(timer);
        is_woken
    }

    /// Wakes all waiters without setting a mark.
    pub fn wake(&self) {
        self.wake.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::thread;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn each_wait_has_its_own_deadline_although_the_timer_is_reused() {
        let wakeups = Wakeups::default();
        let after = |millis| Instant::now() + Duration::from_millis(millis);
        for millis in [900, 100, 500] {
            wakeups.mark(0);
            assert!(wakeups.woken_before(after(500)).await);
            wakeups.take();
            let deadline = after(millis);
            assert!(!wakeups.woken_before(deadline).await);
            assert_eq!(Instant::now(), deadline);
            wakeups.mark(0);
            assert!(!wakeups.woken_before(deadline).await, "a mark does not postpone the timeout");
        }
    }

    #[test]
    fn a_reader_is_woken_by_news_and_leaves_nothing_behind() {
        let (a, b) = (Arc::new(Readers::default()), Arc::new(Readers::default()));
        let wakeups = Arc::new(Wakeups::default());
        let watches = [a.capture().watch(&wakeups, 0), b.capture().watch(&wakeups, 7)];
        assert!(wakeups.woken().now_or_never().is_none());
        b.notify();
        b.notify();
        assert!(wakeups.woken().now_or_never().is_some());
        assert_eq!(wakeups.take(), BTreeSet::from([7]));
        assert!(wakeups.woken().now_or_never().is_none(), "a taken mark wakes no reader");
        b.notify();
        assert!(wakeups.take().is_empty(), "it has not looked again");
        assert_eq!((a.watching(), b.watching()), (1, 0));
        drop(watches);
        assert_eq!(a.watching(), 0);
    }

    #[test]
    fn what_is_told_between_a_look_and_a_watch_is_marked() {
        let (readers, wakeups) = (Arc::new(Readers::default()), Arc::new(Wakeups::default()));
        let seen = readers.capture();
        readers.notify();
        assert!(seen.watch(&wakeups, 3).is_none());
        assert_eq!(wakeups.take(), BTreeSet::from([3]));
        let watch = readers.capture().watch(&wakeups, 3).expect("nothing changed since");
        assert!(watch.was_active_at(&readers.capture()) && !watch.was_active_at(&seen));
    }

    /// One thread increments a number and notifies. The other waits for a mark until it reads the
    /// last value, so a lost mark would hang it.
    #[test]
    fn a_reader_and_a_writer_never_miss_each_other() {
        const LAST: u32 = 20;
        for _ in 0..2_000 {
            let (readers, wakeups, number) =
                (Arc::new(Readers::default()), Arc::new(Wakeups::default()), AtomicU32::new(0));
            thread::scope(|scope| {
                scope.spawn(|| {
                    for next in 1..=LAST {
                        number.store(next, Ordering::Relaxed);
                        readers.notify();
                    }
                });
                loop {
                    wakeups.take();
                    let seen = readers.capture();
                    if number.load(Ordering::Relaxed) == LAST {
                        break;
                    }
                    let _watch = seen.watch(&wakeups, 0);
                    while wakeups.marked.lock().is_empty() {
                        thread::yield_now();
                    }
                }
            });
        }
    }
}
