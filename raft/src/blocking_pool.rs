//! Makes a runtime's pool of blocking threads shrink after a burst, but never to nothing.
//!
//! With an empty pool, tokio panics if the limit on processes is used up, which another application
//! can cause. So a chain of blocking tasks reserves one thread.
//!
//! # Invariants
//!
//! 1. Each task of the chain queues the next before it returns. So the pool has a thread until the
//!    runtime shuts down, however long the process is paused.
//! 2. If the pool cannot grow, other tasks get the reserved thread after `RESERVATION` at most,
//!    and from then on after each `HANDOVER_TIMEOUT`.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// How long a blocking thread may stay idle. Tokio wakes idle threads in turn, so with its default
/// of 10 s, fifty tasks per second would keep 500 threads of one burst for ever.
const KEEP_ALIVE: Duration = Duration::from_millis(100);
const RESERVATION: Duration = Duration::from_secs(1);
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(2);

/// Builds a runtime with such a pool, and with all drivers enabled.
pub fn with_shrinking_pool(builder: &mut Builder) -> io::Result<Runtime> {
    let runtime = builder.thread_keep_alive(KEEP_ALIVE).enable_all().build()?;
    let (running, shutdown) = mpsc::channel();
    runtime.spawn(async move {
        let _running = running;
        std::future::pending::<()>().await;
    });
    runtime.spawn_blocking(move || reserve_thread(shutdown, RESERVATION));
    Ok(runtime)
}

fn reserve_thread(shutdown: Receiver<()>, wait: Duration) {
    if shutdown.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
        let (start, started) = mpsc::channel();
        tokio::task::spawn_blocking(move || {
            // If the previous task has already returned, this may be the pool's only thread.
            let has_other_thread = start.send(()).is_ok();
            reserve_thread(shutdown, if has_other_thread { RESERVATION } else { Duration::ZERO });
        });
        let _ = started.recv_timeout(HANDOVER_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::sync::{Arc, Barrier};
    use std::thread;
    use std::time::Instant;

    /// A runtime without workers, and the number of its threads.
    fn runtime(threads_max: usize) -> (Runtime, Arc<AtomicUsize>) {
        let threads = Arc::new(AtomicUsize::new(0));
        let (started, stopped) = (threads.clone(), threads.clone());
        let mut builder = Builder::new_current_thread();
        builder
            .max_blocking_threads(threads_max)
            .on_thread_start(move || _ = started.fetch_add(1, SeqCst))
            .on_thread_stop(move || _ = stopped.fetch_sub(1, SeqCst));
        (with_shrinking_pool(&mut builder).unwrap(), threads)
    }

    fn run_task(runtime: &Runtime) {
        runtime.block_on(runtime.spawn_blocking(|| ())).unwrap();
    }

    #[test]
    fn a_light_load_does_not_keep_the_threads_of_a_burst() {
        const BURST: usize = 64;
        let (runtime, threads) = runtime(512);
        let barrier = Arc::new(Barrier::new(BURST + 1));
        for barrier in std::iter::repeat_n(barrier.clone(), BURST) {
            runtime.spawn_blocking(move || barrier.wait());
        }
        barrier.wait();
        let has_shrunk = (0..1000).any(|_| {
            thread::sleep(Duration::from_millis(20));
            run_task(&runtime);
            threads.load(SeqCst) < BURST / 4
        });
        assert!(has_shrunk, "{threads:?} threads remain");
    }

    #[test]
    fn a_runtime_whose_timers_do_not_run_keeps_a_thread_until_it_is_dropped() {
        let (runtime, threads) = runtime(512);
        run_task(&runtime);
        for _ in 0..25 {
            thread::sleep(RESERVATION / 10);
            assert_ne!(threads.load(SeqCst), 0);
        }
        drop(runtime);
        assert_eq!(threads.load(SeqCst), 0);
    }

    #[test]
    fn a_pool_that_cannot_grow_runs_tasks_on_the_reserved_thread() {
        let (runtime, _) = runtime(1);
        let start = Instant::now();
        (0..50).for_each(|_| run_task(&runtime));
        assert!(start.elapsed() < RESERVATION * 20, "{:?}", start.elapsed());
    }
}
