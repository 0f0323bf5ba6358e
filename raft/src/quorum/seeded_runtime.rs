//! Seeds the quorum's randomness for simulations.
//!
//! The seed belongs to the thread: all tasks of a simulation draw from one sequence. tokio has its
//! own generator, for the branches of `select!` and the order in which a watch channel wakes its
//! receivers; [`paused_runtime`] seeds that one.

use super::TokioRuntime;
use super::seedable::Seedable;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// tokio with seeded randomness and the delays of [`wake_late`].
pub type SeededRuntime = Seedable<TokioRuntime, true>;

thread_local! {
    static SEQUENCE: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
    static LATENESS: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Delays each timer of a [`SeededRuntime`] on this thread by a random time, as busy cores do.
pub fn wake_late(by_up_to: Duration) {
    LATENESS.set(by_up_to);
}

pub(super) fn next_seed() -> Option<u64> {
    SEQUENCE.with_borrow_mut(|sequence| sequence.as_mut().map(|rng| rng.random()))
}

pub(super) fn lateness() -> Duration {
    let most = u64::try_from(LATENESS.get().as_micros()).unwrap_or(u64::MAX);
    let drawn = SEQUENCE.with_borrow_mut(|sequence| sequence.as_mut().map(|rng| rng.random_range(0..=most)));
    Duration::from_micros(drawn.unwrap_or_default())
}

/// Seeds this thread's sequence. `None` returns to the system's randomness.
pub fn seed_thread(seed: Option<u64>) {
    SEQUENCE.set(seed.map(SmallRng::seed_from_u64));
}

/// A single-threaded runtime on virtual time. It is seeded from this thread's sequence if tokio was
/// built with `--cfg tokio_unstable`, which `scripts/setup` configures.
pub fn paused_runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(
        &<SeededRuntime as openraft::AsyncRuntime>::thread_rng().random::<[u8; 8]>(),
    ));
    builder.enable_time().start_paused(true).build().expect("it needs nothing of the system")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_runtime_as_openraft_wants_one() {
        openraft_rt::testing::Suite::<SeededRuntime>::test_all();
    }
}
