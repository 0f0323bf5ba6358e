//! Lets a thread queue several writes for one commit. One that may block can also commit them
//! itself, which saves two thread hand-offs.
//!
//! While the commit thread sleeps, it leaves the [`Committer`], which a thread needs in order to
//! commit, in the queue. A *chore* is a closure that the commit thread runs between two commits.
//!
//! | the committer is | moves to | when |
//! |---|---|---|
//! | with the commit thread | the queue | that thread has no work |
//! | in the queue | the commit thread | there is a write, a chore, a deadline, a failure or a close |
//! | in the queue | a caller | only a few bytes are queued, and recent small commits were fast |
//! | with a caller | the queue | its one group is completed, or has failed |
//!
//! # Invariants
//!
//! 1. Only the owner of the committer takes writes from the queue, and it completes them before it
//!    gives the committer up. So writes complete in order, one at a time.
//! 2. Every write has a thread that will commit it: a caller wakes the commit thread for all work
//!    that it leaves behind, also when it unwinds. [`CommitQueue::settle`] wakes it too, because
//!    the caller may be waiting for a lock of the thread that settles.
//! 3. A caller's error or panic continues on the commit thread, and no commit follows it.
//! 4. Chores keep their place before the next group, and only the commit thread runs them.

use super::{CommitQueue, Committer, GROUP_BYTES, QueuedWrite, State};
use crate::StorageError;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Larger commits are left to the commit thread, so that the caller can receive more data
/// meanwhile.
const SMALL_BYTES: usize = 128 << 10;
/// The same applies when small commits take longer than this on average.
const FAST: Duration = Duration::from_millis(2);

thread_local! {
    static IS_COLLECTING: Cell<bool> = const { Cell::new(false) };
    /// The queue to which this thread has added writes without waking the commit thread.
    static DEFERRED: RefCell<Option<Arc<CommitQueue>>> = const { RefCell::new(None) };
}

/// Runs `append`, then commits the writes that it has queued, unless the commit thread is the
/// better choice. **Blocks** for the disk. The caller must hold no lock, because completions run
/// here, and `append` must not wait for its writes.
pub fn commit_on_this_thread<T>(append: impl FnOnce() -> T) -> T {
    let _scope = Scope;
    IS_COLLECTING.set(true);
    let result = append();
    IS_COLLECTING.set(false);
    if let Some(queue) = DEFERRED.take() {
        queue.commit_here();
    }
    result
}

/// Runs `append`, then wakes the commit thread once for the writes that it has queued. Does not
/// block. `append` must not wait for its writes.
pub fn commit_together<T>(append: impl FnOnce() -> T) -> T {
    let _scope = Scope;
    IS_COLLECTING.set(true);
    append()
}

/// Hands the writes that are left to the commit thread, also if the caller unwinds.
struct Scope;

impl Drop for Scope {
    fn drop(&mut self) {
        IS_COLLECTING.set(false);
        if let Some(queue) = DEFERRED.take() {
            queue.wake_unless_busy(queue.state.lock());
        }
    }
}

pub(super) enum Failure {
    /// The writes are not completed yet.
    Error(StorageError, Vec<QueuedWrite>),
    Panic(Box<dyn Any + Send>),
}

/// The moving average of the time that a small commit takes.
#[derive(Default)]
pub(super) struct SmallCommitTime(Duration);

impl SmallCommitTime {
    /// One outlier does not make a fast disk count as slow. Three in a row do.
    pub fn record(&mut self, bytes: usize, took: Duration) {
        if bytes <= SMALL_BYTES {
            self.0 = (self.0 * 7 + took.min(FAST * 4)) / 8;
        }
    }

    fn is_fast(&self) -> bool {
        self.0 <= FAST
    }
}

impl State {
    fn lend(&mut self) -> Option<Box<Committer>> {
        let is_routine = self.caller_failure.is_none() && self.chores.is_empty() && self.bytes <= SMALL_BYTES;
        self.committer.take_if(|committer| is_routine && committer.small_commit_time.is_fast())
    }
}

impl CommitQueue {
    /// Whether the current thread takes responsibility for the write that it has just queued.
    pub(super) fn is_deferred(self: &Arc<Self>, queued_bytes: usize) -> bool {
        IS_COLLECTING.get()
            && queued_bytes <= GROUP_BYTES
            && DEFERRED.with_borrow_mut(|queue| Arc::ptr_eq(queue.get_or_insert_with(|| self.clone()), self))
    }

    fn commit_here(&self) {
        let mut state = self.state.lock();
        if state.writes.is_empty() {
            return;
        }
        let Some(mut committer) = state.lend() else { return self.wake_unless_busy(state) };
        state.committing_since = Some(Instant::now());
        let mut group = self.take_group(&mut state);
        drop(state);

        // After a panic, the commit thread only drops the committer.
        let result = catch_unwind(AssertUnwindSafe(|| committer.commit(&group, self)));
        let due = committer.writer.next_due();
        let mut state = self.state.lock();
        state.caller_failure = match result {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(Failure::Error(error, std::mem::take(&mut group))),
            Err(panic) => Some(Failure::Panic(panic)),
        };
        state.committer = Some(committer);
        state.committing_since = None;
        let is_due_earlier = due.is_some_and(|due| state.asleep_until.is_none_or(|until| due < until));
        let needs_thread = is_due_earlier || state.has_work();
        drop(state);
        if needs_thread {
            self.wake.notify_one();
        }
        // Last: a write may hold the last handle of the store, which joins the commit thread.
        drop(group);
    }
}

#[cfg(test)]
mod tests;
