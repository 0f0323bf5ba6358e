//! What the coordinators of a mirror and of its groups exchange. The serde names are sent between
//! nodes.
//!
//! A *shard* is a partition of `__consumer_offsets`. It accepts a request only with its current
//! *ticket*, a random number that changes with each accepted request and each load.

use crate::group::types::GroupId;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Makes the offsets of some groups for some topics equal to the source's.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoreOffsets {
    pub scope: MirrorScope,
    /// By partition of `__consumer_offsets`.
    pub shards: BTreeMap<i32, ShardOffsets>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MirrorScope {
    pub mirror: String,
    pub coordinator_epoch: i64,
    /// The revision of each topic's mirror state before the offsets were read.
    pub topics: BTreeMap<TopicId, i64>,
    /// The local log starts, for [`ShardOffsets::held`]. A missing one is 0.
    #[serde(default)]
    pub log_starts: BTreeMap<TopicIdPartition, i64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShardOffsets {
    /// From the shard's last response.
    pub ticket: Option<u64>,
    pub groups: Vec<CopiedGroup>,
    /// Like `groups`, but these offsets may be ahead of the copied output. They only set a
    /// missing, adopted or lower offset to the log start.
    pub held: Vec<CopiedGroup>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CopiedGroup {
    pub id: GroupId,
    pub is_share: bool,
    pub offsets: CopiedOffsets,
    /// Whether to delete the group's other copied offsets for the topics in scope.
    pub is_complete: bool,
}

pub type CopiedOffsets = BTreeMap<TopicIdPartition, CopiedOffset>;

/// A committed offset, or the start offset of a share-partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CopiedOffset {
    pub offset: i64,
    /// The source's epoch, which is not stored.
    pub leader_epoch: i32,
    pub metadata: Arc<str>,
}

/// By partition of `__consumer_offsets`.
pub type StoredOffsets = BTreeMap<i32, ShardResult>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardResult {
    Stored {
        ticket: u64,
        conflicts: Vec<(GroupId, TopicId, Conflict)>,
        /// The groups that have copied offsets in scope but were not in the request, or keep them
        /// although the source has deleted all, or wait for an offset. The next read must include
        /// them. Each comes with whether it is a share group.
        omitted: Vec<(GroupId, bool)>,
    },
    /// Nothing was written. A sender that has no newer offsets repeats them with this ticket.
    StaleTicket(u64),
    /// The coordinator epoch or a revision differs from the shard's metadata.
    Fenced,
    Unavailable(String),
}

/// Why some of a group's offsets for a topic were not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Conflict {
    /// Local members subscribe to the topic, and have an offset wherever the source has one. It is
    /// reported only if no other conflict applies, because the group may simply have moved.
    Members,
    LocalOffset,
    /// Only one of the two groups is a share group.
    GroupType,
    /// A limit or a setting of this cluster.
    Refused(String),
}
