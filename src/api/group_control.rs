//! Pauses a running group and moves its offsets: `/admin/v1/groups/{group}/control` and the routes
//! that start an operation.

use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// The default of `timeout_ms`. A member may need two heartbeats, which are up to 5 s apart.
pub const RELEASE_TIMEOUT_MS: u32 = 15_000;
pub const RELEASE_TIMEOUTS_MS: RangeInclusive<u32> = 1_000..=3_600_000;

/// Pauses or resumes a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupPauseRequest {
    /// How long a member may take to release its partitions before it is removed; 15,000 by
    /// default.
    pub timeout_ms: Option<u32>,
}

/// Skips the next records of a group in one partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupSkipRequest {
    pub topic: String,
    pub partition: i32,
    /// The number of records, 1 by default. Transaction markers and gaps do not count.
    pub count: Option<u32>,
    /// Nothing is skipped unless the group is at this offset. The default is its current one.
    pub current_offset: Option<i64>,
    /// Only returns what would be skipped.
    #[serde(default)]
    pub dry_run: bool,
    /// As for a pause.
    pub timeout_ms: Option<u32>,
}

/// What a skip does.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct GroupSkip {
    pub current_offset: i64,
    /// The offset of the first skipped record.
    pub first_offset: i64,
    /// The offset after the last one.
    pub new_offset: i64,
    /// Null for a dry run.
    pub control: Option<GroupControl>,
}

/// A group's pause, and the progress of its last pause, resumption, skip or reset.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct GroupControl {
    /// Milliseconds since 1970; null unless the group is paused.
    pub paused_since_ms: Option<i64>,
    /// Identifies the operation. It becomes null five minutes after the group runs again, or with
    /// a failover after `is_done`.
    pub operation: Option<String>,
    /// Whether the offsets still wait for members to release their partitions.
    pub is_waiting: bool,
    /// Why the offsets have not moved, and will not.
    pub refusal: Option<String>,
    /// Whether `members` is final.
    pub is_done: bool,
    /// The offsets that have moved; empty after a failover.
    pub offsets: Vec<MovedGroupOffset>,
    pub members: Vec<ControlledMember>,
    /// The number of removed members. After a failover, `members` lacks the earlier ones.
    pub removed_members: u32,
}

/// An offset that has moved.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MovedGroupOffset {
    pub topic: String,
    pub partition: i32,
    /// The last offset that the members committed.
    pub old_offset: Option<i64>,
    pub new_offset: i64,
}

/// What the coordinator has seen of a member.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ControlledMember {
    pub member_id: String,
    pub client_id: String,
    pub client_host: String,
    /// `holding` its partitions, `released` them, `assigning`, `moved` (it has fetched the new
    /// offsets), `unconfirmed` (it has not), `left`, or `removed` while it was holding them.
    pub progress: String,
}
