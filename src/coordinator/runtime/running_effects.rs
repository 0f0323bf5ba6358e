//! Runs the *effects* of one shard: the I/O and long computations that a partition's state machine
//! hands to the runtime. Dropping the runner cancels them.

use crate::CoordinatorShard;
use crate::effects::{Completion, Computation, Effect};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_storage as storage;
use std::sync::Arc;
use tokio::sync::Semaphore;

pub(super) struct RunningEffects<S: CoordinatorShard> {
    running: FuturesUnordered<BoxFuture<'static, Completion<S>>>,
    /// One permit, granted in order: a shard occupies at most one blocking thread.
    thread: Arc<Semaphore>,
}

impl<S: CoordinatorShard> RunningEffects<S> {
    pub fn new() -> Self {
        Self { running: FuturesUnordered::new(), thread: Arc::new(Semaphore::new(1)) }
    }

    pub fn start(&mut self, effect: Effect<S>) {
        self.running.push(match effect {
            Effect::Io(work) => work,
            Effect::Compute(work) => compute::<S>(self.thread.clone(), work).boxed(),
        });
    }

    /// Waits for a result; `None` at once if no effect is running. Cancel safe.
    pub async fn next(&mut self) -> Option<Completion<S>> {
        self.running.next().await
    }
}

async fn compute<S: CoordinatorShard>(thread: Arc<Semaphore>, work: Computation<S>) -> Completion<S> {
    let _permit = thread.acquire().await;
    match storage::blocking(work).await {
        Some(completion) => completion,
        // The process is exiting.
        None => std::future::pending().await,
    }
}
