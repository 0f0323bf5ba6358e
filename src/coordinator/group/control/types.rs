//! The request that pauses, resumes or moves a group, and its response. Nodes send them to each
//! other.

use crate::CoordinatorError;
use crate::group::types::{GroupId, MemberId};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Starts an operation, or only reads the status.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ControlRequest {
    pub group_id: GroupId,
    pub operation: Option<ControlOperation>,
    /// Whether the status must have `topics`.
    pub lists_topics: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ControlOperation {
    /// Random. A request that repeats the id of the last operation starts nothing.
    pub id: u64,
    /// How long a member may take for each step of releasing its partitions before it is removed.
    pub timeout_ms: u32,
    pub action: ControlAction,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ControlAction {
    Pause,
    Resume,
    /// Moves these offsets. A paused group stays paused.
    Move(Vec<OffsetMove>),
}

/// The new offset of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetMove {
    pub topic: TopicName,
    pub topic_id: TopicId,
    pub partition: i32,
    pub offset: i64,
    /// If set, the whole move is refused unless this is the offset after the members' last commits.
    pub expected: Option<i64>,
}

/// A group's pause, and the progress of its last operation. All of it is committed in the log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ControlStatus {
    /// Milliseconds since 1970.
    pub paused_unix_ms: Option<i64>,
    /// `None` if the coordinator knows of no operation.
    pub operation: Option<u64>,
    /// Whether the offsets have yet to move.
    pub is_waiting: bool,
    /// Why they have not moved, and will not.
    pub refusal: Option<String>,
    /// Whether `members` is final.
    pub is_done: bool,
    /// Empty if another coordinator has moved them. Like `members`, it is kept for five minutes.
    pub moved: Vec<MovedOffset>,
    pub members: Vec<MemberReport>,
    /// The removed members, including those of earlier coordinators, which `members` lacks.
    pub removed: u32,
    /// On request, the existing topics that the members subscribe to or were assigned.
    pub topics: BTreeSet<TopicName>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MovedOffset {
    pub topic: TopicName,
    pub partition: i32,
    /// The members' last commit.
    pub old: Option<i64>,
    pub new: i64,
}

/// One member. Its ids are shortened if they are long.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberReport {
    pub member_id: MemberId,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub progress: MemberProgress,
}

/// What the coordinator has seen of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberProgress {
    /// It may still use its partitions.
    Holding,
    /// It has no partitions.
    Released,
    /// It has yet to get its new assignment, or to fetch the moved offsets in it.
    Assigning,
    /// It has its new assignment, and has fetched the moved offsets in it.
    Moved,
    /// It got a moved partition and did not fetch the offset, so it may keep its own position.
    Unconfirmed,
    /// It has left the group.
    Left,
    /// It was removed before it had released its partitions, and may still process their records.
    Removed,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlError {
    /// A Kafka error code, such as that of NOT_COORDINATOR.
    Kafka(i16),
    /// The group's type or state does not allow the operation. The text continues "the group".
    Conflict(String),
}

impl From<ErrorCode> for ControlError {
    fn from(code: ErrorCode) -> Self {
        Self::Kafka(code.code())
    }
}

impl From<CoordinatorError> for ControlError {
    fn from(error: CoordinatorError) -> Self {
        ErrorCode::from(error).into()
    }
}
