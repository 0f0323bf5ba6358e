//! The requests that share-partitions send to other nodes. Tests replace them.

use crate::dead_letter::DeadLetters;
use crate::rpc::{RpcError, ShareRouter};
use futures_util::future::BoxFuture;
use rookery_coordinator::group::share::{FencingToken, LoadState, LoadedState, StateMemory, WriteState};
use rookery_raft::ids::TopicIdPartition;
use std::sync::Arc;

pub(super) type Reply<'a, T> = BoxFuture<'a, Result<T, RpcError>>;

/// Durable storage for share-partitions. `CoordinatorNotAvailable` means that the outcome of a
/// request is unknown; any other error from the coordinator means that it changed nothing.
pub trait StateBackend: Send + Sync {
    /// Returns the committed state, and fences all earlier loads.
    fn load(&self, request: LoadState) -> Reply<'_, LoadedState>;
    /// Returns after the commit. A write that is repeated applies once.
    fn write(&self, request: WriteState) -> Reply<'_, StateMemory>;
    /// Checks the fencing tokens that loads have returned. A result for each: `None` if the
    /// coordinator knows a newer one. Writes nothing.
    fn check(
        &self,
        group: Arc<str>,
        tokens: Vec<(TopicIdPartition, FencingToken)>,
    ) -> Reply<'_, Vec<Option<StateMemory>>>;
    /// Writes to the dead-letter topic. Returns how many records, from the first on, are durable.
    fn dead_letter(&self, letters: DeadLetters) -> Reply<'_, usize>;
}

impl StateBackend for ShareRouter {
    fn load(&self, request: LoadState) -> Reply<'_, LoadedState> {
        Box::pin(self.load_state(request))
    }

    fn write(&self, request: WriteState) -> Reply<'_, StateMemory> {
        Box::pin(self.write_state(request))
    }

    fn check(
        &self,
        group: Arc<str>,
        tokens: Vec<(TopicIdPartition, FencingToken)>,
    ) -> Reply<'_, Vec<Option<StateMemory>>> {
        Box::pin(self.check_states(group, tokens))
    }

    fn dead_letter(&self, letters: DeadLetters) -> Reply<'_, usize> {
        Box::pin(self.write_dead_letters(letters))
    }
}
