//! Whole clusters in one thread, on virtual time, from a seed.
//!
//! | file | what |
//! |---|---|
//! | `process` | one node: the server's metadata and broker roles, with handlers and coordinators |
//! | `network` | replaces the peer sockets: order, delay, loss, partitions, broken connections |
//! | `cluster` | three machines with disks, the faults, the clients and the checks |
//! | `invariants` | what must never happen, one file each; shared with the replica simulation |
//! | `mistakes` | checks that each mutation in `mistakes.tsv` breaks an invariant |
//!
//! Production code runs. The simulation replaces the monotonic clock (a paused runtime per process,
//! advanced by the millisecond), the network, the disks and the randomness. The wall clock of the
//! brokers and coordinators is simulated too.
//!
//! The same seed gives the same run. To keep it so, broker code measures time with
//! `tokio::time::Instant` and does disk work through `storage::blocking`, which runs inline here.

pub(crate) mod batches;
mod cluster;
pub(crate) mod invariants;
mod mistakes;
mod network;
mod process;

use crate::telemetry::{self, LogFormat};
use invariants::Violation;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// No more seeds are begun when so many have broken something.
const BROKEN_MAX: usize = 5;

/// The seeds to run: `ROOKERY_SIM_SEED` is one, `ROOKERY_SIM_SEEDS` says how many, from that one on or from 0, of which a costly simulation takes one in `cost`.
pub(crate) fn seeds(default: u64, cost: u64) -> Range<u64> {
    match (number("ROOKERY_SIM_SEED"), number("ROOKERY_SIM_SEEDS")) {
        (Some(seed), None) => seed..seed + 1,
        (first, Some(seeds)) => first.unwrap_or(0)..first.unwrap_or(0) + (seeds / cost).max(1),
        (None, None) => 0..default,
    }
}

/// A number from the environment.
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs every seed, as many at once as there are cores. A run has one thread: all that is not its own (the planted mistake, the sequence
/// of random numbers, whether disk work is done by the caller) belongs to that thread.
///
/// # Panics
/// Where one breaks something: with the first such seeds and the commands that repeat them.
pub(crate) fn every_seed<T: Send>(seeds: Range<u64>, run: impl Fn(u64) -> Result<T, Violation> + Sync) -> Vec<T> {
    if let Ok(filter) = std::env::var("ROOKERY_SIM_LOG") {
        // The first of the tests sets it up for all.
        drop(telemetry::init_log(LogFormat::Text, &filter));
    }
    let test = thread::current().name().filter(|name| *name != "main").unwrap_or("simulation").to_owned();
    let (next, done, broken) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()), Mutex::new(BTreeMap::new()));
    let work = || {
        let _mutations = mistakes::plant_requested();
        while broken.lock().len() < BROKEN_MAX {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let what = match catch_unwind(AssertUnwindSafe(|| run(seed))) {
                Ok(Ok(seen)) => {
                    done.lock().push(seen);
                    continue;
                }
                Ok(Err(violation)) => violation.to_string(),
                Err(panic) => said(panic.as_ref()),
            };
            broken
                .lock()
                .insert(seed, format!("seed {seed}: {what}\nagain: ROOKERY_SIM_SEED={seed} scripts/sim {test}\n"));
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..cores).for_each(|_| drop(scope.spawn(work))));
    let broken: String = broken.into_inner().into_values().collect();
    assert!(broken.is_empty(), "{broken}");
    done.into_inner()
}

fn said(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    format!("panicked: {}", text.unwrap_or_else(|| "it said nothing".to_owned()))
}
