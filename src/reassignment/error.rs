//! The errors of the reassignment executor.

use crate::client::ClientError;
use rookery_raft::ids::TopicPartition;
use tokio::task::JoinError;

/// Why an operation of the [`Executor`](super::Executor) failed, and what it left behind.
#[derive(Debug, thiserror::Error)]
pub enum ExecutionError {
    /// A request failed; it may still have taken effect.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// The throttle could not be set, so no reassignment started.
    #[error("nothing moves, because it cannot be throttled: {0}")]
    NotThrottled(ClientError),
    /// The controller refused `partition` with `error`, and `others` further partitions.
    #[error("{partition} does not move{}: {error}", nor_others(*.others))]
    Refused { partition: TopicPartition, error: ClientError, others: usize },
    /// The rollback after `cause` failed. Some reassignments may continue, and stay throttled.
    #[error("{cause}; and what had begun could not all be cancelled: {error}")]
    NotRolledBack { cause: Box<Self>, error: Box<Self> },
    /// No reassignment of the plan runs after `cause`, but its throttle could not be undone.
    #[error("{cause}; and the throttle is left: {error}")]
    ThrottleLeft { cause: Box<Self>, error: ClientError },
    /// There is no reassignment to throttle.
    #[error("no replica moves: the rate is given together with what is to move")]
    NoneInProgress,
    /// The change is committed, but this node's metadata may not show it yet.
    #[error("it is done, and this node lags behind: ask again in a moment")]
    MetadataLags,
    /// The task that ran the operation panicked, or the runtime is shutting down.
    #[error("it was interrupted: {0}")]
    Interrupted(#[from] JoinError),
}

fn nor_others(others: usize) -> String {
    if others == 0 { String::new() } else { format!(", nor do {others} others") }
}
