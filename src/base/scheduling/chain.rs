//! Hands tasks that are woken together to tokio one at a time, so that one worker runs them all.
//!
//! A worker keeps one woken task in its LIFO slot, and wakes another worker for a second. So the
//! first task that a thread wakes goes to tokio and becomes the *head* of a chain. Tasks that the
//! thread wakes before the head runs wait in the head's *tail*. When the head starts to run, the
//! slot is free, and the first task of the tail becomes the head of the others.
//!
//! ```text
//! Idle ─wake→ Woken (may wait in a tail) → Queued (in tokio) ─poll→ Running → Idle
//!                                                                   Running ─wake→ Rerun
//! ```
//!
//! # Invariants
//!
//! 1. **No wake-up is lost.** Only a `Queued` task has a tail. Tokio polls or drops such a task,
//!    and both release the tail before they run the future's code.
//! 2. **The wait is bounded.** A tail has at most [`TAIL_MAX`] tasks, and each release moves them
//!    forward. Further tasks start new chains, which other workers steal.
//! 3. **Slow tasks run in parallel.** A task whose polls average over [`QUICK`] is in no chain.
//! 4. **A chain stays in one runtime**, so a stalled runtime cannot delay another.
//!
//! No code holds the locks of two tasks, or calls a waker under a lock.

use futures_util::future::Either;
use parking_lot::Mutex;
use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

/// The length limit of a tail. Tokio runs three tasks in a row from the LIFO slot.
const TAIL_MAX: usize = 3;
/// The longest mean poll of a chained task: a few times the cost of waking a worker. Unoptimized
/// code takes ten times as long for a request.
const QUICK: Duration = Duration::from_micros(if cfg!(debug_assertions) { 2000 } else { 200 });

thread_local! {
    /// The quick task that this thread queued last.
    static HEAD: Cell<Option<Head>> = const { Cell::new(None) };
}

struct Head {
    task: Arc<Task>,
    /// [`State::turn`] when it was queued. The chain is closed once the two differ.
    turn: u64,
}

struct Task {
    runtime: Id,
    state: Mutex<State>,
}

struct State {
    phase: Phase,
    /// Counts the releases of `tail`.
    turn: u64,
    tail: [Option<Arc<Task>>; TAIL_MAX],
    /// Tokio's waker.
    waker: Waker,
    /// A moving average.
    poll_time: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Idle,
    Woken,
    Queued,
    Running,
    Rerun,
    Dropped,
}

/// Lets the task that awaits `future` run in chains. The task must be on the current runtime, and
/// must poll the result whenever it is woken. Has no effect with one worker, as in simulations.
pub fn chained<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let runtime = Handle::current();
    let future = Box::pin(future);
    match runtime.metrics().num_workers() {
        1 => Either::Left(future),
        _ => Either::Right(Chained::new(future, runtime.id())),
    }
}

struct Chained<F> {
    future: Pin<Box<F>>,
    task: Arc<Task>,
    /// Wakes `task`.
    waker: Waker,
}

impl<F> Chained<F> {
    fn new(future: Pin<Box<F>>, runtime: Id) -> Self {
        let state = State {
            phase: Phase::Idle,
            turn: 0,
            tail: Default::default(),
            waker: Waker::noop().clone(),
            poll_time: Duration::ZERO,
        };
        let task = Arc::new(Task { runtime, state: Mutex::new(state) });
        Self { future, waker: task.clone().into(), task }
    }
}

impl<F: Future> Future for Chained<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, task, waker } = self.get_mut();
        // A task that was woken while it ran gets one more poll before it yields.
        for _ in 0..2 {
            task.release_tail(Phase::Running, cx.waker());
            let began = Instant::now();
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(waker)) {
                return Poll::Ready(output);
            }
            let took = began.elapsed();
            let mut state = task.state.lock();
            // Capped, so that one preemption does not make the task slow.
            state.poll_time = (state.poll_time * 7 + took.min(QUICK * 4)) / 8;
            if state.phase == Phase::Running {
                state.phase = Phase::Idle;
                return Poll::Pending;
            }
            if took > QUICK {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<F> Drop for Chained<F> {
    fn drop(&mut self) {
        self.task.release_tail(Phase::Dropped, Waker::noop());
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        let mut state = self.state.lock();
        match state.phase {
            Phase::Idle => {
                state.phase = Phase::Woken;
                let is_quick = state.poll_time <= QUICK;
                drop(state);
                if is_quick {
                    set_head(self.join(set_head(None)));
                } else {
                    self.queue();
                }
            }
            Phase::Running => state.phase = Phase::Rerun,
            Phase::Woken | Phase::Queued | Phase::Rerun | Phase::Dropped => {}
        }
    }
}

/// Sets this thread's head, and returns the previous one. A thread that is exiting has none.
#[inline]
fn set_head(head: Option<Head>) -> Option<Head> {
    HEAD.try_with(|current| current.replace(head)).ok().flatten()
}

impl Task {
    /// Joins the chain of `head`, or starts a new one. Returns the head of the task's chain.
    fn join(self: Arc<Self>, head: Option<Head>) -> Option<Head> {
        if let Some(head) = head.filter(|head| head.task.runtime == self.runtime) {
            let mut state = head.task.state.lock();
            if state.turn == head.turn
                && let Some(free) = state.tail.iter_mut().find(|place| place.is_none())
            {
                *free = Some(self);
                drop(state);
                return Some(head);
            }
        }
        self.queue()
    }

    /// Hands the task to tokio, unless it was polled or dropped since its wake-up.
    fn queue(self: Arc<Self>) -> Option<Head> {
        let mut state = self.state.lock();
        if state.phase != Phase::Woken {
            return None;
        }
        state.phase = Phase::Queued;
        let turn = state.turn;
        let waker = state.waker.clone();
        drop(state);
        waker.wake();
        Some(Head { task: self, turn })
    }

    /// Enters `phase`, and makes the tail a new chain of this thread.
    fn release_tail(&self, phase: Phase, waker: &Waker) {
        let mut state = self.state.lock();
        state.phase = phase;
        state.turn += 1;
        state.waker.clone_from(waker);
        let tail = std::mem::take(&mut state.tail);
        drop(state);
        set_head(tail.into_iter().flatten().fold(None, |head, task| task.join(head)));
    }
}

#[cfg(test)]
mod tests;
