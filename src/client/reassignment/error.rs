//! The errors of the reassignment executor.

use crate::ClientError;
use rookery_raft::ids::TopicPartition;
use tokio::task::JoinError;

/// Why an operation of the [`Executor`](super::Executor) failed, and what it left behind.
#[derive(Debug, thiserror::Error)]
pub enum ExecutionError {
    /// A request failed; it may still have taken effect.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// The throttle could not be set, so no reassignment started.
    #[error("no reassignment started, because the throttle could not be set: {0}")]
    NotThrottled(ClientError),
    /// The controller refused `partition` with `error`, and `others` further partitions.
    #[error("cannot reassign {partition}{}: {error}", nor_others(*.others))]
    Refused { partition: TopicPartition, error: ClientError, others: usize },
    /// The rollback after `cause` failed. Some reassignments may continue, and stay throttled.
    #[error("{cause}; the rollback also failed, so some reassignments may still be running: {error}")]
    NotRolledBack { cause: Box<Self>, error: Box<Self> },
    /// No reassignment of the plan runs after `cause`, but its throttle could not be undone.
    #[error("{cause}; the throttle could not be removed: {error}")]
    ThrottleLeft { cause: Box<Self>, error: ClientError },
    /// There is no reassignment to throttle.
    #[error("no reassignments in progress: set the throttle when starting one")]
    NoneInProgress,
    /// The change is committed, but this node's metadata may not show it yet.
    #[error("the change is committed, but this node's metadata does not show it yet: check again shortly")]
    MetadataLags,
    /// The task that ran the operation panicked, or the runtime is shutting down.
    #[error("the operation was interrupted: {0}")]
    Interrupted(#[from] JoinError),
}

fn nor_others(others: usize) -> String {
    if others == 0 { String::new() } else { format!(" and {others} more") }
}
