//! Support for the tests and simulations of the other crates. No binary contains it.
#![allow(clippy::unwrap_used, reason = "only tests call it")]

pub mod invariants;
pub mod mutations;
pub mod scenario;

use invariants::Violation;
use parking_lot::Mutex;
use rookery_base::telemetry::{self, LogFormat};
use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// A run starts no more seeds after this many have failed.
const FAILED_SEEDS_MAX: usize = 5;

/// The seeds to run. `ROOKERY_SIM_SEED` selects one, or the first. `ROOKERY_SIM_SEEDS` sets their
/// number, which an expensive simulation divides by `cost`.
pub fn seeds(default: u64, cost: u64) -> Range<u64> {
    match (number("ROOKERY_SIM_SEED"), number("ROOKERY_SIM_SEEDS")) {
        (Some(seed), None) => seed..seed + 1,
        (first, Some(seeds)) => first.unwrap_or(0)..first.unwrap_or(0) + (seeds / cost).max(1),
        (None, None) => 0..default,
    }
}

/// A number from the environment.
pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs every seed, one per core at a time. A run stays on one thread, because mutations, the
/// random sequence and inline disk work are thread-local.
///
/// # Panics
/// If seeds fail. The message lists the first ones and the commands that repeat them.
pub fn every_seed<T: Send>(seeds: Range<u64>, run: impl Fn(u64) -> Result<T, Violation> + Sync) -> Vec<T> {
    if let Ok(filter) = std::env::var("ROOKERY_SIM_LOG") {
        // Logging is global, so only the first test's call succeeds.
        drop(telemetry::init_log(LogFormat::Text, &filter));
    }
    let test = thread::current().name().filter(|name| *name != "main").unwrap_or("simulation").to_owned();
    let (next, done, broken) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()), Mutex::new(BTreeMap::new()));
    let work = || {
        let _mutations = mutations::plant_requested();
        while broken.lock().len() < FAILED_SEEDS_MAX {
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
                Err(panic) => panic_message(panic.as_ref()),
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

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    format!("panicked: {}", text.unwrap_or_else(|| "no message".to_owned()))
}
