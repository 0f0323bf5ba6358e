//! Who reads a partition, and how a reader hears that there is something new: records below the high watermark, another leader epoch,
//! the end of a leadership. (A log start that moved is told with the next of these.)
//!
//! A consumer may follow ten thousand partitions of which three have news. A fetch that went round all of them would cost
//! the same each time, so it is the other way round: a partition has a list of its [`Readers`], and marks itself in the [`News`]
//! of each; a waiting fetch is woken by the first mark. A mark ends the watch: who reads the partition again watches anew, and
//! one that is gone and will never read again costs nothing from the second time on.
//!
//! # Nothing is missed
//!
//! Whoever changes what a reader would see calls [`Readers::tell`] **after** the change. Whoever reads calls [`Readers::look`]
//! **before** the read, and [`Seen::watch`] after it. A read that missed a change has looked before the change was told; so either the
//! telling comes after the watch and finds it in the list, or before, and then the watch finds that more was told than it has seen
//! and marks at once. Marks are taken before the partitions are read ([`News::take`]), so that one which comes during a read stays for the
//! next look.
//!
//! Locks: a partition's list, then a reader's marks; each held for map operations, with nothing taken inside but the second in the first.
//! So they may be taken under any other.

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
    /// How often they were told; a watch is from after one telling and before the next.
    told: u64,
    next: u64,
    watching: BTreeMap<u64, (Arc<News>, usize)>,
}

impl Readers {
    /// Before a read: what a later [`Seen::watch`] goes on from.
    pub fn look(self: &Arc<Self>) -> Seen {
        Seen { readers: Arc::clone(self), told: self.0.lock().told }
    }

    /// Something that readers see has changed.
    pub fn tell(&self) {
        let mut list = self.0.lock();
        list.told += 1;
        let watching = std::mem::take(&mut list.watching);
        drop(list);
        watching.into_values().for_each(|(news, slot)| news.mark(slot));
    }

    /// How many watch.
    pub(crate) fn watching(&self) -> usize {
        self.0.lock().watching.len()
    }
}

/// A partition as it was at a [`look`](Readers::look).
#[derive(Debug, Clone)]
pub struct Seen {
    readers: Arc<Readers>,
    told: u64,
}

impl Seen {
    /// The next news of the partition mark `slot`; at once, and without a watch, if there were any since the look.
    pub fn watch(&self, news: &Arc<News>, slot: usize) -> Option<Watch> {
        let mut list = self.readers.0.lock();
        if list.told != self.told {
            drop(list);
            news.mark(slot);
            return None;
        }
        let place = list.next;
        list.next += 1;
        list.watching.insert(place, (Arc::clone(news), slot));
        Some(Watch { readers: Arc::clone(&self.readers), told: self.told, place })
    }
}

/// A place in a partition's list, until there are news or it is dropped.
#[derive(Debug)]
pub struct Watch {
    readers: Arc<Readers>,
    told: u64,
    place: u64,
}

impl Watch {
    /// Whether it still stood at that look, in the list of the same partition. (Another one of its name may have taken its place.)
    pub fn stood_at(&self, seen: &Seen) -> bool {
        Arc::ptr_eq(&self.readers, &seen.readers) && self.told == seen.told
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.readers.0.lock().watching.remove(&self.place);
    }
}

/// Which of a reader's partitions have news, each by the slot that the reader gave it.
#[derive(Debug, Default)]
pub struct News {
    marked: Mutex<BTreeSet<usize>>,
    wake: Notify,
    /// The timer of the last wait. Postponing a timer is one atomic operation, whereas a new one
    /// locks the runtime's timer wheel twice and may wake the thread that polls it.
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl News {
    fn mark(&self, slot: usize) {
        if self.marked.lock().insert(slot) {
            self.wake.notify_waiters();
        }
    }

    /// Takes the marks.
    pub fn take(&self) -> BTreeSet<usize> {
        std::mem::take(&mut self.marked.lock())
    }

    /// Completes once there is a mark that nobody has taken, for all who wait.
    pub async fn woken(&self) {
        let mut wake = std::pin::pin!(self.wake.notified());
        // From here on it hears of marks, so none comes between the look and the wait.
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

    /// Lets all who wait look again.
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
        let news = News::default();
        let after = |millis| Instant::now() + Duration::from_millis(millis);
        for millis in [900, 100, 500] {
            news.mark(0);
            assert!(news.woken_before(after(500)).await);
            news.take();
            let deadline = after(millis);
            assert!(!news.woken_before(deadline).await);
            assert_eq!(Instant::now(), deadline);
            news.mark(0);
            assert!(!news.woken_before(deadline).await, "a mark does not postpone the timeout");
        }
    }

    #[test]
    fn a_reader_is_woken_by_news_and_leaves_nothing_behind() {
        let (a, b) = (Arc::new(Readers::default()), Arc::new(Readers::default()));
        let news = Arc::new(News::default());
        let watches = [a.look().watch(&news, 0), b.look().watch(&news, 7)];
        assert!(news.woken().now_or_never().is_none());
        b.tell();
        b.tell();
        assert!(news.woken().now_or_never().is_some());
        assert_eq!(news.take(), BTreeSet::from([7]));
        assert!(news.woken().now_or_never().is_none(), "what was taken wakes nobody");
        b.tell();
        assert!(news.take().is_empty(), "it has not looked again");
        assert_eq!((a.watching(), b.watching()), (1, 0));
        drop(watches);
        assert_eq!(a.watching(), 0);
    }

    #[test]
    fn what_is_told_between_a_look_and_a_watch_is_marked() {
        let (readers, news) = (Arc::new(Readers::default()), Arc::new(News::default()));
        let seen = readers.look();
        readers.tell();
        assert!(seen.watch(&news, 3).is_none());
        assert_eq!(news.take(), BTreeSet::from([3]));
        let watch = readers.look().watch(&news, 3).expect("nothing was told since");
        assert!(watch.stood_at(&readers.look()) && !watch.stood_at(&seen));
    }

    /// One thread moves a number on and tells; another reads it, and waits for a mark where it is not the last. A mark that was missed
    /// would leave it waiting for good.
    #[test]
    fn a_reader_and_a_writer_never_miss_each_other() {
        const LAST: u32 = 20;
        for _ in 0..2_000 {
            let (readers, news, number) = (Arc::new(Readers::default()), Arc::new(News::default()), AtomicU32::new(0));
            thread::scope(|scope| {
                scope.spawn(|| {
                    for next in 1..=LAST {
                        number.store(next, Ordering::Relaxed);
                        readers.tell();
                    }
                });
                loop {
                    news.take();
                    let seen = readers.look();
                    if number.load(Ordering::Relaxed) == LAST {
                        break;
                    }
                    let _watch = seen.watch(&news, 0);
                    while news.marked.lock().is_empty() {
                        thread::yield_now();
                    }
                }
            });
        }
    }
}
