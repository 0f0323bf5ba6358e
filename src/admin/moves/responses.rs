//! Reassignments and the executor's errors, as the HTTP API shows them.

use crate::admin::Problem;
use crate::reassignment::{ExecutionError, Moving, ReplicaChange};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

/// A partition whose replicas move.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(super) struct Move {
    pub topic: String,
    pub partition: i32,
    /// Where it is to be in the end, the preferred leader first.
    pub to: Vec<i32>,
    /// Brokers that are to get a replica.
    pub adding: Vec<i32>,
    /// Those of them that are in sync already.
    pub in_sync: Vec<i32>,
    /// Brokers whose replica goes, once enough of the others are in sync.
    pub removing: Vec<i32>,
    /// Bytes that the brokers in `adding` have by now; absent before they move, and while the leader does not tell its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// Bytes that they will have: as many as the leader, each of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
}

/// A page of the partitions whose replicas move.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MovePage {
    /// The partitions, in the order of their topics' names.
    pub moves: Vec<Move>,
    /// `after=` of the next page; null at the end.
    pub next: Option<String>,
    /// The throttle: what a broker copies a second of replicas that move; null if there is none.
    pub bytes_per_second: Option<u64>,
}

/// The partitions that a request is about.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Moves {
    /// The partitions, each with where its replicas go, or would have gone.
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
