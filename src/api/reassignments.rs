//! Reassignments (`/admin/v1/reassignments`) and broker drains.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A partition reassignment.
#[derive(Debug, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Move {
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
    /// The lowest throttle among its new replicas; absent if it is not running or has none. The
    /// balancer's own limit is not included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// Present in a plan if the partition already has these replicas in this order.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchanged: bool,
}

/// A page of the reassignments in progress.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MovePage {
    /// The reassignments, sorted by topic name.
    pub moves: Vec<Move>,
    /// The number of reassignments on all pages.
    #[serde(default)]
    #[schema(required = true)]
    pub total: usize,
    /// The `after` value for the next page; null on the last page.
    pub next: Option<String>,
    /// The replication throttle for each receiving broker: that of the running reassignments or, if
    /// none runs, the one that is still set. Null if there is none.
    pub bytes_per_second: Option<u64>,
}

/// The reassignments that a request planned, started or cancelled.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Moves {
    /// The partitions and their target replicas.
    pub moves: Vec<Move>,
    /// What a plan loses by lowering replication factors. Absent for a cancellation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub losses: Option<Vec<String>>,
    /// The throttle of a plan: the requested one, or else the one that would apply. Absent if there
    /// is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

/// The target replicas of a partition.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object with topic, partition and replicas")]
pub struct PartitionToMove {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The broker ids, preferred leader first. Their count is the new replication factor.
    pub replicas: Vec<i32>,
    /// For each replica, `any` or the data directory of its broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_dirs: Option<Vec<String>>,
}

/// The progress of a drain.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct Drain {
    pub broker_id: i32,
    /// The number of replicas still on the broker, or else of their logs that it has not deleted
    /// yet. At 0 it can be stopped and removed.
    pub replicas: usize,
    /// The number of partition reassignments that this request started.
    pub begun: usize,
    /// What discarding the broker's disks could lose, once all replicas are reassigned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
