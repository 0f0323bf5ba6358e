//! Makes background work yield the CPU to requests.
//!
//! The kernel lets a thread compute for about 3 ms before it runs another, and a record needs
//! several threads in a row. So background work calls [`yield_cpu`] between small steps, and any
//! runnable thread gets its core after at most [`QUANTUM`] and one step.
//!
//! A lower scheduling priority would stop the thread anywhere, also inside the allocator or a log's
//! lock. On saturated cores, commits would then wait for seconds, and an unprivileged process
//! cannot raise the priority again.
//!
//! In a model of a request with four hand-offs and three background threads, the p99 is 0.4 ms
//! alone, 5.7 ms beside them, 0.5 ms if they yield, and 0.3 ms under `SCHED_IDLE`. With four more
//! busy threads and a lock that background work holds for 5% of its time, the longest request takes
//! 14 ms if it yields, and 3.1 s under `SCHED_IDLE`.
//!
//! Flushes never yield. Urgent work is retention and reclaim on a disk that is short of space, a
//! copy that restores min ISR, and a cleaner that falls behind its producers.
//!
//! # Invariants
//!
//! 1. **A thread that yields holds no lock that a commit or its completions take.**
//! 2. **Work finishes on saturated cores.** After a yield, it goes without another for a quarter of
//!    the time that it has waited. So yielding makes it at most five times as slow.
//! 3. **Urgent work never yields**, whatever it calls.

use std::cell::Cell;
use std::time::{Duration, Instant};

const QUANTUM: Duration = Duration::from_micros(100);
/// See invariant 2.
const WAIT_PER_WORK: u32 = 4;

thread_local! {
    /// `None` while the thread serves requests.
    static IS_URGENT: Cell<Option<bool>> = const { Cell::new(None) };
    static NEXT_YIELD: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs `work` as background work, which yields unless it `is_urgent`. The outermost call decides.
pub fn in_background<T>(is_urgent: bool, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<bool>);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_URGENT.set(self.0);
        }
    }
    let outer = Restore(IS_URGENT.get());
    IS_URGENT.set(outer.0.or(Some(is_urgent)));
    work()
}

/// Lets other threads run, if this one does background work and its quantum is over. The caller
/// must uphold invariant 1.
#[inline]
pub fn yield_cpu() {
    if IS_URGENT.get() == Some(false) {
        yield_if_due();
    }
}

fn yield_if_due() {
    #[cfg(test)]
    if testing::run_hook() {
        return;
    }
    #[cfg(any(test, feature = "testing"))]
    if crate::inline::is_on() {
        return;
    }
    let before = Instant::now();
    if NEXT_YIELD.get().is_none_or(|next| next <= before) {
        std::thread::yield_now();
        let after = Instant::now();
        NEXT_YIELD.set(Some(after + QUANTUM.max((after - before) / WAIT_PER_WORK)));
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use std::cell::RefCell;
    use std::rc::Rc;

    thread_local! {
        static HOOK: RefCell<Option<Rc<dyn Fn()>>> = const { RefCell::new(None) };
    }

    /// Runs `work`, and calls `hook` wherever it could yield. Returns how often that was.
    pub fn at_each_yield(hook: impl Fn() + 'static, work: impl FnOnce()) -> usize {
        let count = Rc::new(std::cell::Cell::new(0));
        let counted = count.clone();
        HOOK.set(Some(Rc::new(move || {
            counted.set(counted.get() + 1);
            hook();
        })));
        work();
        HOOK.set(None);
        count.get()
    }

    pub(super) fn run_hook() -> bool {
        HOOK.with_borrow(Clone::clone).map(|hook| hook()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::testing::at_each_yield;
    use super::*;
    use crate::process::thread_cpu_time;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn only_background_work_that_is_not_urgent_yields() {
        assert_eq!(at_each_yield(|| {}, yield_cpu), 0);
        assert_eq!(at_each_yield(|| {}, || in_background(false, yield_cpu)), 1);
        assert_eq!(at_each_yield(|| {}, || in_background(true, || in_background(false, yield_cpu))), 0);
        assert_eq!(at_each_yield(|| {}, yield_cpu), 0);
    }

    /// The threads share one core, so that other load on the machine affects them alike.
    #[test]
    fn background_work_keeps_a_share_of_a_saturated_core() {
        let mut core = rustix::thread::CpuSet::new();
        core.set(rustix::thread::sched_getcpu());
        let is_done = AtomicBool::new(false);
        let compute = |step: &dyn Fn()| {
            rustix::thread::sched_setaffinity(None, &core).unwrap();
            let before = thread_cpu_time();
            while !is_done.load(Ordering::Relaxed) {
                step();
            }
            thread_cpu_time() - before
        };
        std::thread::scope(|scope| {
            let busy = scope.spawn(|| {
                compute(&|| is_done.store(thread_cpu_time() > Duration::from_millis(400), Ordering::Relaxed))
            });
            let background = scope.spawn(|| in_background(false, || compute(&yield_cpu)));
            let (busy, background) = (busy.join().unwrap(), background.join().unwrap());
            assert!(background > busy / 8, "{background:?} beside {busy:?}");
        });
    }
}
