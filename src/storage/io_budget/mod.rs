//! Divides the I/O of one store's disk between commits, readers and background work.
//!
//! Commits and readers never wait here. Background work runs in steps, and waits for its
//! [turn](IoBudget::turn) before each, while it holds no lock. The store charges each read and
//! write to the [class](IoClass::run) of the calling thread. `pacer` has the rules. *Reclaim* frees
//! the space of deleted records, and *scrub* verifies stored batches.
//!
//! An operator's limits, such as `log.cleaner.io.max.bytes.per.second`, apply in addition. Index
//! flushes and file deletions have deadlines, and set their own rates (`flush_pace`, `trash`).
//!
//! Index scans and compactions do not wait either, nor does urgent work: urgent reclaim, a copy
//! that restores min ISR or a second in-sync replica, a move between directories that falls behind,
//! and the cleaner on a growing log with twice the dirty bytes that make a pass due.
//!
//! Both ends pace a copy between brokers: the leader its disk reads, and the follower its writes
//! ([`CopyTurn`]). The follower's budget does not know how fast the log grows, so a copy that falls
//! behind takes no turns.

mod pacer;
#[cfg(test)]
pub(crate) mod tests;

use pacer::{PAUSE_MAX, Pacer};
use parking_lot::Mutex;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A kind of background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoClass {
    Reclaim,
    Cleaner,
    /// Reads and writes for a replica that is catching up, and moves between log directories.
    Copy,
    Scrub,
}

thread_local! {
    static CLASS: Cell<Option<IoClass>> = const { Cell::new(None) };
}

impl IoClass {
    /// Runs `work` [in the background](crate::in_background), and charges the I/O that it does on
    /// this thread to this class.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<IoClass>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CLASS.set(self.0);
            }
        }
        let _restore = Restore(CLASS.replace(Some(self)));
        crate::in_background(false, work)
    }
}

/// Requests to the disk.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct IoCost {
    pub operations: u64,
    pub bytes: u64,
}

struct Disk {
    pacer: Mutex<Pacer>,
    /// Held by a [`CopyTurn`]. It is granted in the order of the requests.
    receiving: Arc<tokio::sync::Mutex<()>>,
}

/// Permission to request one copy from another broker and to write it. A commit queues behind all
/// copies that arrive together, so a disk grants one turn at a time.
pub struct CopyTurn {
    budget: IoBudget,
    began: Instant,
    exclusive: Option<tokio::sync::OwnedMutexGuard<()>>,
}

impl CopyTurn {
    /// Lets the next turn begin before this one ends.
    pub fn admit_next(&mut self) {
        self.exclusive = None;
    }

    /// Charges the `bytes` that were written, which delays the next turn.
    pub fn end(self, bytes: usize) {
        let cost = IoCost { operations: 1, bytes: bytes as u64 };
        self.budget.with(|pacer| pacer.charge(IoClass::Copy, cost, self.began.elapsed()));
    }
}

/// A handle to the budget of one disk. The default never limits anything.
#[derive(Clone, Default)]
pub struct IoBudget(Option<Arc<Disk>>);

impl IoBudget {
    /// A new budget, for all stores on one device.
    pub fn for_disk() -> Self {
        Self(Some(Arc::new(Disk { pacer: Mutex::new(Pacer::new(Instant::now())), receiving: Arc::default() })))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Pacer) -> T) -> Option<T> {
        let mut pacer = self.0.as_ref()?.pacer.lock();
        pacer.advance(Instant::now());
        Some(work(&mut pacer))
    }

    /// How long the next step of `class` has to wait: at most a second.
    pub fn pause(&self, class: IoClass) -> Duration {
        self.with(|pacer| pacer.pause(class)).unwrap_or_default()
    }

    /// Waits for the [`pause`](Self::pause).
    pub async fn turn(&self, class: IoClass) {
        let pause = self.pause(class);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits for the earlier turns, for at most a second in case their task is stuck, and then for
    /// the [`pause`](Self::pause). Returns `None` at once if no producer writes to the disk.
    pub async fn copy_turn(&self) -> Option<CopyTurn> {
        if !self.with(|pacer| pacer.has_producers())? {
            return None;
        }
        let receiving = Arc::clone(&self.0.as_ref()?.receiving);
        let exclusive = tokio::time::timeout(PAUSE_MAX, receiving.lock_owned()).await.ok();
        self.turn(IoClass::Copy).await;
        Some(CopyTurn { budget: self.clone(), began: Instant::now(), exclusive })
    }

    /// The bytes of batches that the next step of `class` may read, up to `max_bytes`.
    pub fn step_bytes(&self, class: IoClass, max_bytes: usize) -> usize {
        self.with(|pacer| pacer.step_bytes(class, max_bytes)).unwrap_or(max_bytes)
    }

    /// Announces that `bytes` of the next commits are a copy, for which no producer waits.
    pub fn expect_copy(&self, bytes: usize) {
        self.with(|pacer| pacer.expect_copy(bytes));
    }

    /// Takes back the announcement of a copy that was refused. It would hide producers' commits.
    pub fn withdraw_copy(&self, bytes: usize) {
        self.with(|pacer| pacer.withdraw_copy(bytes));
    }

    /// Runs a commit of `bytes`, and records its latency.
    pub fn commit<T>(&self, bytes: usize, commit: impl FnOnce() -> T) -> T {
        self.with(Pacer::begin_commit);
        let result = commit();
        self.with(|pacer| pacer.end_commit(bytes));
        result
    }

    /// Records a read by this thread that returned `batch_bytes`.
    pub(crate) fn record_read(&self, cost: IoCost, batch_bytes: usize, took: Duration) {
        self.with(|pacer| pacer.record_read(CLASS.get(), cost, batch_bytes, took));
    }

    /// Runs a write of `bytes` and its sync, and charges them to `class`.
    pub(crate) fn write<T>(&self, class: IoClass, bytes: u64, write: impl FnOnce() -> T) -> T {
        let begin = Instant::now();
        let result = write();
        self.with(|pacer| pacer.charge(class, IoCost { operations: 2, bytes }, begin.elapsed()));
        result
    }
}
