//! Builds the tokio runtime for clients and replication. Its threads stay within the process limit
//! (`ulimit -u`, `pids.max`), which counts threads.
//!
//! RocksDB aborts the process if it cannot start a thread. So a node that cannot start enough of
//! them refuses to run, and the runtime leaves enough for the others.

use parking_lot::RwLock;
use rookery_raft::blocking_pool::with_shrinking_pool;
use rookery_storage::process::user_processes_max;
use std::num::NonZero;
use std::{io, thread};
use tokio::runtime::{Builder, Runtime};

/// The threads of the stores, the control runtime and replication, and the main thread.
const OTHER_THREADS: usize = 24;
/// The threads that the control runtime and tiered storage add in a burst.
const OTHER_BURST_THREADS: usize = 56;
const THREADS_MIN: usize = 32;
/// tokio's default.
const BLOCKING_THREADS_MAX: usize = 512;

/// Builds the runtime. Must run before the process starts other threads.
pub fn build() -> io::Result<Runtime> {
    let startable = startable_threads(THREADS_MIN);
    if startable < THREADS_MIN {
        return Err(io::Error::other(format!(
            "a node needs at least {THREADS_MIN} threads, but this process can have only {startable}: raise the \
             limit on processes (`ulimit -u`, --pids-limit of the container, or TasksMax in systemd)"
        )));
    }
    let mut builder = Builder::new_multi_thread();
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let surplus = thread_limit().map(|limit| limit.saturating_sub(THREADS_MIN));
    // The other threads' bursts get up to half of the surplus, and this runtime gets the rest.
    let runtime_threads =
        surplus.map(|surplus| THREADS_MIN - OTHER_THREADS + surplus - OTHER_BURST_THREADS.min(surplus / 2));
    if let Some(runtime_threads) = runtime_threads.filter(|count| *count < cores + BLOCKING_THREADS_MAX) {
        let workers = cores.min(runtime_threads / 2);
        builder.worker_threads(workers).max_blocking_threads(runtime_threads - workers);
    }
    with_shrinking_pool(&mut builder)
}

/// How many threads can run at once, up to `desired`. Only trying shows the limits of outer control
/// groups, and what the user's other processes have left.
fn startable_threads(desired: usize) -> usize {
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let closed = gate.write();
        let start = |_| thread::Builder::new().spawn_scoped(scope, || drop(gate.read())).ok();
        let started: Vec<_> = (1..desired).map_while(start).collect();
        drop(closed);
        // The end of the scope would not wait for the threads to exit.
        1 + started.into_iter().filter_map(|thread| thread.join().ok()).count()
    })
}

/// The lower of the user's and the control group's limit.
fn thread_limit() -> Option<usize> {
    let of_group = rookery_base::config::control_group::limit("pids", "pids.max", "pids.max");
    of_group.into_iter().chain(user_processes_max()).min().and_then(|limit| usize::try_from(limit).ok())
}
