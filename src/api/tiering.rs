//! Tiered storage (`/admin/v1/tiering`). Times are milliseconds since 1970.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Tiered storage in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieringStatus {
    /// `remote.storage.url` of the responding node.
    pub url: String,
    pub upload_interval_ms: u64,
    /// The sum of `topics`.
    pub usage: TieringUsage,
    pub nodes: Vec<TieringNode>,
    pub topics: Vec<TieredTopic>,
    /// Only of the requested topic. A partition whose leader did not respond is missing.
    pub partitions: Vec<TieredPartition>,
    /// The topics that a restore returns empty.
    pub untiered_topics: Vec<String>,
    /// Absent if the active controller did not respond, like `sweep`.
    pub points: Option<RestorePointStatus>,
    pub sweep: Option<SweepStatus>,
}

/// Tiered storage on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieringNode {
    pub node_id: i32,
    pub access: BucketAccess,
    /// Of the key with which a controller encrypts restore points, or `unreadable`.
    pub restore_key_fingerprint: Option<String>,
    /// Of the partitions that this node leads.
    pub usage: TieringUsage,
    pub requests: BucketRequests,
    pub failed_uploads: TieringProblems,
    /// Replicas that serve nothing until they have restarted from the bucket.
    pub rebuilding: TieringProblems,
    /// Missing or damaged objects that a check or a read has found.
    pub damaged: TieringProblems,
    /// Compacted partitions whose cleaner waits for an overdue upload.
    pub paused_compaction: TieringProblems,
}

/// Whether a node may write to the bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct BucketAccess {
    pub state: BucketState,
    /// Why it may not.
    pub cause: Option<String>,
}

/// The result of a node's last check of the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BucketState {
    /// The first check has not finished, or the cluster has not claimed the bucket yet.
    #[default]
    Starting,
    Writable,
    /// A rehearsal, which never writes.
    ReadOnly,
    /// Another cluster owns the prefix, or it is not the bucket that this cluster has claimed.
    Foreign,
    /// The bucket refuses the credentials.
    Denied,
    Unavailable,
    /// The node did not respond, or has no `remote.storage.url`.
    #[serde(other)]
    Unknown,
}

/// Sizes and upload lag, counting one replica of each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieringUsage {
    pub partitions: u64,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    /// Bytes that wait for their upload.
    pub lag_bytes: u64,
    /// The longest wait under the current leader. Delays that a topic configures do not count.
    pub lag_ms: u64,
}

/// A node's requests to the bucket since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct BucketRequests {
    pub total: u64,
    pub failed: u64,
    pub bytes_read: u64,
    pub bytes_written: u64,
}

/// The problems of one kind on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieringProblems {
    pub count: u64,
    /// The first 20.
    pub examples: Vec<TieringProblem>,
}

/// A problem of one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieringProblem {
    pub topic: String,
    pub partition: i32,
    pub cause: Option<String>,
}

/// A topic with `remote.storage.enable`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieredTopic {
    pub name: String,
    pub compacted: bool,
    pub copy_disabled: bool,
    pub usage: TieringUsage,
}

/// A tiered partition, as its leader reports it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TieredPartition {
    pub partition: i32,
    pub leader: i32,
    pub log_start: i64,
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The next offset to upload. Absent before the first upload.
    pub remote_end: Option<i64>,
    pub high_watermark: i64,
    pub usage: TieringUsage,
    /// Why the last upload failed.
    pub error: Option<String>,
}

/// The publishing of restore points.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RestorePointStatus {
    pub newest: Option<RestorePointInfo>,
    /// The age of `newest`.
    pub age_ms: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// The partitions of `__consumer_offsets` whose state in `newest` is older, or missing.
    pub stale_coordinators: u64,
    /// The newest point with changes that this cluster has lost, because a backup or a quorum
    /// recovery rolled its metadata back. Absent once all such points have expired.
    pub abandoned: Option<RestorePointInfo>,
    /// The last one under the active controller. A controller failover abandons a running restore.
    pub topic_restore: Option<TopicRestoreStatus>,
}

/// A state of the cluster that can be restored from the bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RestorePointInfo {
    pub name: String,
    pub time_ms: i64,
    pub cluster_id: String,
    /// The number of partitions whose uploads had not reached `time_ms`. Absent in a listing.
    pub incomplete: Option<u64>,
    /// How many of those the point did not wait for, because their topics delay or disable uploads,
    /// or were tiered meanwhile. Only for a new point, like `stale_coordinators`.
    pub deferred: Option<u64>,
    /// The number of partitions of `__consumer_offsets` whose state is older, or missing.
    pub stale_coordinators: Option<u64>,
}

/// The restore points in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RestorePointList {
    /// Oldest first.
    pub points: Vec<RestorePointInfo>,
}

/// The deletion of objects that no restore point needs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SweepStatus {
    /// When the last pass finished.
    pub finished_ms: Option<i64>,
    /// Since this node's start.
    pub deleted_objects: u64,
    /// The size of all objects at the last listing: records, indexes, producer state, restore
    /// points, and deleted data that those still need.
    pub stored_bytes: Option<u64>,
    /// Why the last pass failed.
    pub error: Option<String>,
}

/// A request to restore a topic from the bucket, under a new topic id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreTopic {
    /// Its name in the restore point.
    pub topic: String,
    /// The name of the new topic. Default: `topic`.
    pub new_name: Option<String>,
    /// Use the newest point up to this time. Default: the newest point that has the topic.
    pub at_ms: Option<i64>,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
}

/// The plan or the result of a topic restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RestoredTopic {
    pub name: String,
    pub point: RestorePointInfo,
    pub partitions: Vec<RestoredPartition>,
}

/// The offsets of a restored partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RestoredPartition {
    pub partition: i32,
    pub log_start: i64,
    pub end: i64,
    pub bytes: u64,
    /// Whether its uploads had not reached the point's time.
    pub incomplete: bool,
}

/// The progress of a topic restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TopicRestoreStatus {
    /// The name of the new topic.
    pub name: String,
    pub state: TopicRestoreState,
    pub partitions: u64,
    pub copied_partitions: u64,
    pub bytes: u64,
    /// The size of the copied partitions.
    pub copied_bytes: u64,
    /// Why it failed, or why a step is being retried.
    pub error: Option<String>,
}

/// The new topic exists once its restore is done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TopicRestoreState {
    #[default]
    Copying,
    Done,
    Failed,
}
