//! Reassignments and the executor's errors, as the HTTP API shows them.

use crate::Problem;
use rookery_client::reassignment::{ExecutionError, Moving, ReplicaChange};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

/// A partition reassignment.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(super) struct Move {
    pub topic: String,
    pub partition: i32,
    /// The target replicas, preferred leader first.
    pub to: Vec<i32>,
    /// The replicas being added.
    pub adding: Vec<i32>,
    /// The replicas in `adding` that have joined the ISR.
    pub in_sync: Vec<i32>,
    /// The replicas to remove once enough target replicas are in sync.
    pub removing: Vec<i32>,
    /// The bytes copied so far by the replicas in `adding`; absent before the reassignment starts
    /// and while the leader's log size is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// The total bytes to copy: the leader's log size times the number of replicas in `adding`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// Why the reassignment makes no progress; absent while it advances or is only throttled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled: Option<String>,
}

/// A page of the reassignments in progress.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MovePage {
    /// The reassignments, sorted by topic name.
    pub moves: Vec<Move>,
    /// The number of reassignments on all pages.
    pub total: usize,
    /// The `after` value for the next page; null on the last page.
    pub next: Option<String>,
    /// The replication throttle for each receiving broker; null if there is none.
    pub bytes_per_second: Option<u64>,
}

/// The reassignments that a request planned, started or cancelled.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Moves {
    /// The partitions and their target replicas.
    pub moves: Vec<Move>,
}

impl Move {
    pub(super) fn under_way(moving: Moving<'_>) -> Self {
        let (_, _, state) = moving;
        let in_sync = state.adding.iter().filter(|r| state.isr.contains(r)).map(|r| r.0).collect();
        Self { in_sync, ..ReplicaChange::running(moving).into() }
    }
}

impl From<ReplicaChange> for Move {
    fn from(change: ReplicaChange) -> Self {
        let ids = |brokers: &[NodeId]| brokers.iter().map(|broker| broker.0).collect();
        Self {
            topic: change.partition.topic.to_string(),
            partition: change.partition.partition,
            to: ids(&change.target),
            adding: ids(&change.adding),
            in_sync: Vec::new(),
            removing: ids(&change.removing),
            copied_bytes: None,
            total_bytes: None,
            stalled: None,
        }
    }
}

impl From<ExecutionError> for Problem {
    fn from(error: ExecutionError) -> Self {
        use ExecutionError as E;
        let detail = error.to_string();
        match error {
            E::Request(error) => error.into(),
            E::Refused { error, .. } => match error.kafka() {
                Some(code) => Self::conflict(detail).kafka(code),
                None => Self::conflict(detail),
            },
            E::NoneInProgress => Self::conflict(detail).kafka(ErrorCode::NoReassignmentInProgress),
            E::NotThrottled(_) | E::NotRolledBack { .. } | E::ThrottleLeft { .. } => Self::conflict(detail),
            E::MetadataLags | E::Interrupted(_) => Self::unavailable(detail),
        }
    }
}
