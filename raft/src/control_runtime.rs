//! The runtime for the quorum, gossip and heartbeats, and the *timer grid*: a common origin to
//! which periodic timers align.
//!
//! An idle node spends most of its CPU time on waking up. So this runtime has one worker, because a
//! second one is woken at almost every hand-off between tasks, and periodic timers expire together.
//!
//! # Invariants
//!
//! 1. Work that waits for the disk, or grows with the metadata, runs in [`blocking`] or on another
//!    thread. So it delays neither gossip nor heartbeats.
//! 2. [`until_tick`] never lengthens a period, and shortens it by an eighth at most.
//! 3. Neither function has an effect before [`build`], so simulations stay deterministic.

use crate::blocking_pool::with_shrinking_pool;
use std::cell::Cell;
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

static GRID_ORIGIN: OnceLock<Instant> = OnceLock::new();

thread_local! {
    static IS_CONTROL_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Builds the runtime, and starts the timer grid of the whole process.
pub fn build() -> io::Result<Runtime> {
    GRID_ORIGIN.get_or_init(Instant::now);
    single_worker()
}

fn single_worker() -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    with_shrinking_pool(
        builder.worker_threads(1).thread_name("control").on_thread_start(|| IS_CONTROL_THREAD.set(true)),
    )
}

/// Runs `work`. On the control runtime, another thread runs the other tasks meanwhile.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if IS_CONTROL_THREAD.get() { tokio::task::block_in_place(work) } else { work() }
}

/// How long a task that runs once per `period` should sleep now. After about ten periods it wakes
/// at multiples of `period` from a common origin, and so together with other periodic tasks.
pub fn until_tick(period: Duration) -> Duration {
    GRID_ORIGIN.get().map_or(period, |origin| towards_grid(origin.elapsed(), period))
}

fn towards_grid(now: Duration, period: Duration) -> Duration {
    let phase = now.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    period - Duration::from_nanos(u64::try_from(phase).unwrap_or(u64::MAX)).min(period / 8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn timers_converge_on_the_grid_and_are_never_late() {
        let period = Duration::from_millis(100);
        let wake_latency = Duration::from_millis(2);
        for start in 0..100 {
            let mut now = Duration::from_millis(start);
            for _ in 0..10 {
                let sleep = towards_grid(now, period);
                assert!((period * 7 / 8..=period).contains(&sleep));
                now += sleep + wake_latency;
            }
            assert_eq!((now - wake_latency).as_nanos() % period.as_nanos(), 0, "from {start} ms");
        }
        assert_eq!(towards_grid(period, Duration::ZERO), Duration::ZERO);
    }

    #[test]
    fn tasks_and_timers_run_during_blocking_work() {
        let runtime = single_worker().unwrap();
        let blocked = runtime.spawn(async {
            let (sender, heartbeats) = mpsc::channel();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                sender.send(())
            });
            blocking(|| heartbeats.recv_timeout(Duration::from_secs(60)))
        });
        assert_eq!(runtime.block_on(blocked).unwrap(), Ok(()));
    }
}
