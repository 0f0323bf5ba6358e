//! The invariants of *chains*: tasks that are woken together and run in turn. Only the *head* is
//! queued in the runtime, and polling it queues the first of its *tail*. Most tests play the
//! runtime's part, with the clock paused.

use super::*;
use futures_util::FutureExt;
use std::future::{Pending, pending, poll_fn};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::Builder;
use tokio::sync::Barrier;

#[derive(Default)]
struct IsQueued(AtomicBool);

impl Wake for IsQueued {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A chained task that the test polls, and whether the runtime would have it queued.
struct Probe<F> {
    chained: Chained<F>,
    is_queued: Arc<IsQueued>,
}

impl<F: Future<Output = ()>> Probe<F> {
    fn start(future: F, runtime: &Handle) -> Self {
        let mut probe = Self { chained: Chained::new(Box::pin(future), runtime.id()), is_queued: Arc::default() };
        probe.poll();
        probe
    }

    fn poll(&mut self) {
        self.is_queued.0.store(false, Ordering::Relaxed);
        assert!(self.chained.poll_unpin(&mut Context::from_waker(&self.is_queued.clone().into())).is_pending());
    }

    fn wake(&self) {
        self.chained.waker.wake_by_ref();
    }

    fn is_queued(&self) -> bool {
        self.is_queued.0.load(Ordering::Relaxed)
    }
}

fn idle(count: usize) -> Vec<Probe<Pending<()>>> {
    (0..count).map(|_| Probe::start(pending(), &Handle::current())).collect()
}

fn queued(tasks: &[Probe<Pending<()>>]) -> Vec<usize> {
    (0..tasks.len()).filter(|index| tasks[*index].is_queued()).collect()
}

#[tokio::test(start_paused = true)]
async fn tasks_that_are_woken_together_are_queued_in_order_in_short_chains() {
    let mut tasks = idle(9);
    tasks.iter().for_each(Probe::wake);
    for next in 0..4 {
        assert_eq!(queued(&tasks), [next, 4, 8]);
        tasks[next].poll();
    }
    assert_eq!(queued(&tasks), [4, 8]);
}

#[tokio::test(start_paused = true)]
async fn dropped_tasks_do_not_break_their_chain() {
    let mut tasks = idle(4);
    tasks.iter().for_each(Probe::wake);
    tasks.remove(1);
    tasks.remove(0);
    assert_eq!(queued(&tasks), [0]);
    tasks[0].poll();
    assert_eq!(queued(&tasks), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_head_that_another_thread_has_polled_takes_no_tail() {
    let mut tasks = idle(2);
    tasks[0].wake();
    std::thread::scope(|scope| scope.spawn(|| tasks[0].poll()).join().unwrap());
    tasks[1].wake();
    assert_eq!(queued(&tasks), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_task_never_waits_for_another_runtime() {
    let other = Builder::new_current_thread().build().unwrap();
    let tasks = [other.handle(), &Handle::current()].map(|runtime| Probe::start(pending(), runtime));
    other.shutdown_background();
    tasks.iter().for_each(Probe::wake);
    assert_eq!(queued(&tasks), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_task_is_neither_head_nor_tail() {
    let work = |_: &mut Context<'_>| {
        // The first poll moves the clock.
        tokio::time::advance(QUICK * 2).now_or_never();
        Poll::Pending
    };
    let mut slow = [work; 2].map(|work| Probe::start(poll_fn(work), &Handle::current()));
    for _ in 0..8 {
        slow.iter_mut().for_each(Probe::poll);
    }
    let quick = idle(1);
    slow[0].wake();
    quick[0].wake();
    slow[1].wake();
    assert!(quick[0].is_queued() && slow.iter().all(Probe::is_queued));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_wakes_itself_runs_once_more_and_then_yields() {
    for (wakes, yields) in [(1, false), (9, true)] {
        let polls = Cell::new(0);
        let future = poll_fn(|cx| {
            if polls.replace(polls.get() + 1) < wakes {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        });
        let task = Probe::start(future, &Handle::current());
        assert_eq!((polls.get(), task.is_queued()), (2, yields));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_wake_up_is_lost_among_workers_that_yield_and_block() {
    const TASKS: usize = 11;
    let barrier = Arc::new(Barrier::new(TASKS));
    let tasks = (0..TASKS).map(|task| {
        let barrier = barrier.clone();
        tokio::spawn(chained(async move {
            for round in 0..1000 {
                barrier.wait().await;
                match (task + round) % 50 {
                    0 => tokio::task::yield_now().await,
                    1 => tokio::task::block_in_place(std::thread::yield_now),
                    _ => {}
                }
            }
        }))
    });
    let all = futures_util::future::try_join_all(tasks);
    tokio::time::timeout(Duration::from_secs(60), all).await.unwrap().unwrap();
}
