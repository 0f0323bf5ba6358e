//! The requests that change mirrors, which copy topics from a source cluster. Each one is safe
//! to repeat.
//!
//! A mirror's *coordinator* is the broker that polls the source. A topic *switches* when it stops
//! copying and becomes writable, and is *returned* once its local records are back on the source. A
//! *resync* finds the records that both clusters have in common, and an *adoption* starts one for
//! an existing topic. A topic's *revision* grows with each change of its state.

use crate::controller::security_control::{MembershipChange, ScramUser};
use crate::ids::{BrokerEpoch, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use crate::record::mirror::{CopiedEntry, MirrorAction, MirrorSpec, SourceEpoch, SourceFence, StopCause};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The advice in the error message that refuses CreatePartitions for a mirrored topic. Only the
/// source's cluster id follows it (since 0.4). Other clusters parse that message before an attach.
pub const GROWTH_REMEDY: &str = "add the partitions in the source cluster";

/// A change of a mirror, from an operator, the mirror's coordinator or a partition leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MirrorCommand {
    /// Creates a mirror, in one atomic decision. `adopt` may take over switched topics of other
    /// mirrors, and clears their `read.only`. It may also add topics to an existing mirror of the
    /// same source.
    Create {
        mirror: String,
        spec: MirrorSpec,
        source_cluster_id: String,
        adopt: Vec<Adoption>,
    },
    Alter {
        mirror: String,
        spec: MirrorSpec,
    },
    /// Deletes the mirror, but keeps its topics. Refused unless each is switched or returned.
    Delete {
        mirror: String,
    },
    /// Applies an operator's action. An empty `topics` means the whole mirror: its phase, and each
    /// topic that the action applies to.
    Act {
        mirror: String,
        topics: Vec<String>,
        action: MirrorAction,
    },
    /// Makes the broker the coordinator, if `coordinator_epoch` is still the mirror's.
    Claim {
        mirror: String,
        coordinator_epoch: i64,
        broker: NodeId,
        broker_epoch: BrokerEpoch,
    },
    Coordinator {
        mirror: String,
        coordinator_epoch: i64,
        changes: Vec<CoordinatorChange>,
    },
    Leader {
        broker: NodeId,
        reports: Vec<LeaderReport>,
    },
    /// Adopts the mirror's own switched or returned topics, each at the given revision, and reopens
    /// a closed mirror. Skips a topic that is mirrored already. Needs `metadata.version` 8.
    Attach {
        mirror: String,
        revisions: Vec<(TopicId, i64)>,
    },
    /// Before an adoption: marks local ACLs, memberships and users as the mirror's own. Creates a
    /// closed mirror if there is none, which the adoption reopens. Needs `metadata.version` 9.
    Inherit {
        mirror: String,
        spec: MirrorSpec,
        source_cluster_id: String,
        entries: Vec<CopiedEntry>,
    },
}

impl MirrorCommand {
    pub(crate) fn copies_users(&self) -> bool {
        matches!(self, Self::Create { spec, .. } | Self::Alter { spec, .. } if spec.users)
    }

    /// The only node that may send the command, if it is about that node.
    pub(crate) fn required_sender(&self) -> Option<NodeId> {
        match self {
            Self::Claim { broker, .. } | Self::Leader { broker, .. } => Some(*broker),
            _ => None,
        }
    }
}

/// For `Coordinator` and `Leader`: the index of each refused item, with the cause.
pub type Refusals = Vec<(usize, String)>;

/// An existing topic that becomes a mirror of its own former copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Adoption {
    pub topic: String,
    pub source_topic_id: Option<Uuid>,
    /// By partition, the end of the records that both copies may share. A missing one counts as 0.
    pub switch_offsets: Vec<i64>,
}

/// One item of [`MirrorCommand::Coordinator`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CoordinatorChange {
    /// Creates a topic that is mirrored from its first leader epoch.
    CreateTopic {
        name: String,
        source_topic_id: Option<Uuid>,
        partitions: i32,
        configs: BTreeMap<String, String>,
    },
    Topic {
        id: TopicId,
        revision: i64,
        change: TopicChange,
    },
    /// Marks an entry, such as an ACL, as copied by this mirror. The mark is set before the entry
    /// is created, and removed after it is deleted.
    Copied {
        entry: CopiedEntry,
        exists: bool,
    },
    GroupsRead {
        at_ms: i64,
    },
    /// Ends the promotion of the whole mirror.
    Close,
    /// Creates a user, or replaces or deletes one that is marked with [`CopiedEntry::User`].
    User(ScramUser),
    /// Adds memberships, and removes those that are marked with [`CopiedEntry::Member`].
    Memberships(MembershipChange),
}

/// The coordinator's change of one mirrored topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TopicChange {
    Grow {
        partitions: i32,
    },
    /// `None` removes a config.
    Configs(BTreeMap<String, Option<String>>),
    CaughtUp {
        at_ms: i64,
    },
    Fence(Option<SourceFence>),
    Stop {
        cause: StopCause,
        message: String,
    },
    /// One position for each partition. Clears the source epochs, and `caught_up_ms`.
    Resynced {
        source_topic_id: Option<Uuid>,
        positions: Vec<ResyncPosition>,
    },
    /// The source is quiet, and all records and group offsets are here. The switches of a
    /// command succeed or fail together, after its other changes.
    Switch,
    Returned,
    /// Replaces [`crate::record::mirror::MirroredTopic::read_limits`]. Needs `metadata.version` 9.
    ReadLimits(Vec<Option<i64>>),
}

/// Where one partition continues after a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResyncPosition {
    /// A batch boundary, if records must be removed. It may lie below the local log start.
    pub truncate_to: Option<i64>,
    /// The source's log start.
    pub resume_offset: i64,
}

/// One item of [`MirrorCommand::Leader`]: an event at the leader of a mirrored partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaderReport {
    pub partition: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// The topic's revision.
    pub revision: i64,
    pub event: LeaderEvent,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LeaderEvent {
    /// The source's leader epochs: ascending, at most 8. Replaces the stored epochs from the first
    /// one's start offset on.
    SourceEpochs(Vec<SourceEpoch>),
    /// The epoch of the source's leader. The controller reserves it, and starts a higher one.
    SourceLeaderEpoch {
        epoch: i32,
        log_end: i64,
    },
    Stop {
        cause: StopCause,
        message: String,
    },
    /// The whole log is committed. The first report fixes the switch offset. One without open
    /// transactions makes the partition writable.
    Sealed {
        log_end: i64,
        source_end: Option<i64>,
        open_transactions: u32,
    },
}
