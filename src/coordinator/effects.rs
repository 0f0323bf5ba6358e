//! Effects: I/O and long computations that a shard (the state machine of one partition of a
//! coordinator's topic) hands to the runtime. The result returns to the shard as an event.
//!
//! # Invariants
//! - An effect belongs to one shard. Unloading or reloading the shard drops the effect, so a result
//!   never reaches the state of another load.
//! - [`Effects::after_commit`] never acts on state that a failover can undo.
//! - Effects are not stored. A shard that needs one to finish requests it again in
//!   [`loaded`](CoordinatorShard::loaded), so an effect must be safe to repeat.

use super::{CoordinatorShard, Now, ShardOutput};
use futures_util::future::BoxFuture;
use std::fmt;

/// The event that delivers an effect's result.
pub type Completion<S> = Box<dyn FnOnce(&mut S, Now, &mut ShardOutput<S>) + Send>;

/// Work for a blocking thread.
pub type Computation<S> = Box<dyn FnOnce() -> Completion<S> + Send>;

/// An effect that has not started.
pub enum Effect<S: CoordinatorShard> {
    Compute(Computation<S>),
    Io(BoxFuture<'static, Completion<S>>),
}

/// The effects that a shard has requested in the current event. The shard bounds their number.
pub struct Effects<S: CoordinatorShard>(Vec<Effect<S>>);

impl<S: CoordinatorShard> Effects<S> {
    /// Starts `work` once every record written so far, this event's included, is committed, and
    /// passes its result to `then`. `work` is polled on the shard's task and must not block.
    pub fn after_commit<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut S, Now, T, &mut ShardOutput<S>) + Send + 'static,
    ) {
        self.0.push(Effect::Io(Box::pin(async move { completion(work.await, then) })));
    }

    /// Runs `work` on a blocking thread and passes its result to `then`, which must check that the
    /// result is still current. The computations of a shard run one at a time, in order.
    pub fn compute<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut S, Now, T, &mut ShardOutput<S>) + Send + 'static,
    ) {
        self.0.push(Effect::Compute(Box::new(move || completion(work(), then))));
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Effect<S>> {
        self.0.drain(..)
    }
}

fn completion<S: CoordinatorShard, T: Send + 'static>(
    result: T,
    then: impl FnOnce(&mut S, Now, T, &mut ShardOutput<S>) + Send + 'static,
) -> Completion<S> {
    Box::new(move |shard, now, out| then(shard, now, result, out))
}

impl<S: CoordinatorShard> Default for Effects<S> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<S: CoordinatorShard> fmt::Debug for Effects<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Effects").field(&self.0.len()).finish()
    }
}
