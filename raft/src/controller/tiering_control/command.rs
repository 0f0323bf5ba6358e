//! The controller commands of tiered storage.
//!
//! A cluster *claims* one object storage bucket. A partition's *pointer* describes the part of its
//! log that is there, and names the *manifest*, the object that lists its segments. A *rehearsal*
//! is a restored cluster that only reads the bucket.

use crate::controller::ControllerError;
use crate::ids::{BrokerEpoch, LeaderEpoch, MetadataOffset, NodeId, TopicId, TopicIdPartition};
use crate::record::mirror::MirrorHistory;
use crate::record::tiering::{ObjectId, RemotePointer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The most pointers in one [`TieringCommand::Commit`].
pub(crate) const COMMITS_MAX: usize = 10_000;

/// A change of the tiered storage metadata. Each command can be repeated after a lost response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TieringCommand {
    /// Claims the bucket `id`. Refused while another bucket is claimed. `takes_over` marks an
    /// operator's request: only that ends a rehearsal, or claims the released bucket.
    Claim { id: Uuid, takes_over: bool },
    /// Releases the claimed bucket. Refused while a topic has `remote.storage.enable=true`.
    Release,
    /// Replaces pointers, each independently of the others.
    Commit { broker: NodeId, epoch: BrokerEpoch, commits: Vec<PointerCommit> },
    /// Records that the coordinators have loaded the restored groups (clears `pending_groups`).
    GroupsRestored,
    /// Reserves a new topic id for a topic restore, in place of any earlier one.
    ReserveTopic,
    /// Creates the reserved topic.
    RestoreTopic(Box<RestoredTopic>),
}

impl TieringCommand {
    pub(crate) fn required_sender(&self) -> Option<NodeId> {
        if let Self::Commit { broker, .. } = self { Some(*broker) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TieringResponse {
    Done,
    /// One result per commit, in order. `FencedLeaderEpoch`: the sender no longer leads in that
    /// epoch. `InvalidUpdateVersion`: the pointer has changed, or tiering was switched off.
    Committed(Vec<Result<(), ControllerError>>),
    Reserved(TopicId),
}

/// A leader's compare-and-set of one partition's pointer into the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointerCommit {
    pub partition: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// The offset of the image that `previous` and the new objects' generation come from.
    pub read_at: MetadataOffset,
    /// The manifest of the pointer to replace.
    pub previous: Option<ObjectId>,
    /// The new pointer. It may keep the manifest if only the log start rises.
    pub pointer: RemotePointer,
}

/// A topic to create from the records in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredTopic {
    /// The reserved id.
    pub id: TopicId,
    pub name: String,
    /// -1 for the default.
    pub replication_factor: i16,
    /// The topic's configs, which must include the source's effective `cleanup.policy`. The
    /// controller enables tiering.
    pub configs: BTreeMap<String, String>,
    pub partitions: Vec<RestoredPartition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPartition {
    /// Names the copy in the reserved topic's folder.
    pub pointer: Option<RemotePointer>,
    /// The mirror history that the source partition has in the restore point.
    pub mirror_history: Option<MirrorHistory>,
}
