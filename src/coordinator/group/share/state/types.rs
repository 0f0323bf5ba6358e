//! What a partition leader and the coordinator exchange to load and write a share-partition's
//! state. The serde names are sent between nodes.

pub use super::range_codec::EncodedRanges;
use crate::group::types::GroupId;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use serde::{Deserialize, Serialize};

/// The most ranges that one write changes. Brokers that lack `metadata.version` 7 load no more.
pub const RANGES_MAX: usize = 1 << 20;

/// One partition as one share group consumes it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SharePartitionKey {
    pub group_id: GroupId,
    pub partition: TopicIdPartition,
}

/// Identifies one load. It is random, because no counter outlives the deletion of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FencingToken(pub u64);

/// Where the stored state ends. No record at or above `offset` is finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateEnd {
    pub offset: i64,
    /// A leader epoch in which the log reached `offset`, to detect truncation. `None` if unknown.
    pub epoch: Option<LeaderEpoch>,
}

/// Why a record goes to the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeadLetterCause {
    Rejected,
    DeliveryLimit,
}

/// The stored state of a record that is not finished. The default was never delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unfinished {
    pub delivery_count: i16,
    /// The record is not delivered before this time; 0 for none.
    pub due_unix_ms: i64,
    /// Set while the record is in the state Archiving.
    pub dead_letter: Option<DeadLetterCause>,
    /// An operator made the record unfinished again.
    pub redriven: bool,
}

/// The offsets `first..=last`, which all have the same state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateRange {
    pub first: i64,
    pub last: i64,
    /// `None` if the records are finished: acknowledged or archived.
    pub state: Option<Unfinished>,
}

/// Takes over a share-partition, which fences every earlier load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadState {
    pub key: SharePartitionKey,
    pub leader_epoch: LeaderEpoch,
    /// The result of `share.auto.offset.reset`. Ignored if the start is already decided. With
    /// `None`, the load creates nothing.
    pub initial: Option<StateEnd>,
    /// Whether to create a missing group, for receivers that are not members.
    pub create_group: bool,
}

/// The committed state of a share-partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedState {
    pub token: FencingToken,
    pub end: StateEnd,
    /// Ascending, disjoint and below the end. All other offsets below the end are finished.
    pub unfinished: EncodedRanges,
}

/// An atomic change of a share-partition's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteState {
    pub key: SharePartitionKey,
    pub token: FencingToken,
    /// 1 for the first write after a load. A retry must repeat the write unchanged.
    pub sequence: u64,
    /// A higher end adds unfinished records; a lower one drops the state above it.
    pub end: StateEnd,
    /// Applied after the end has moved. Ascending, disjoint and below the end.
    #[serde(with = "super::range_codec")]
    pub changes: Vec<StateRange>,
}

/// Whether the coordinator has memory for more waiting records. If not, the leader must stop adding
/// them. Refusing its writes instead would also refuse the acknowledgements that free memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateMemory {
    #[default]
    Available,
    Exhausted,
}
