//! What the metadata stores about mirrors. Variant names and field order are a stored format.
//!
//! A mirror copies topics from another cluster, its *source*, at the same offsets. The *switch*
//! ends that and makes a topic writable: after it has caught up (a *promotion*), or at once (a
//! *failover*). A *resync* truncates it to the records that both clusters have. A *fence* keeps
//! producers from writing to the source's topic.

use crate::ids::{LeaderEpoch, NodeId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What an operator has chosen for a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSpec {
    /// The source's bootstrap addresses, as `HOST:PORT`.
    pub source: Vec<String>,
    /// Regular expressions that must match a whole name, like the next three.
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    pub groups: Vec<String>,
    pub exclude_groups: Vec<String>,
    pub acls: bool,
    pub quotas: bool,
    /// Bytes per second for each receiving broker.
    pub throttle: Option<u64>,
    /// Applies the topic's retention here, instead of following the source's log start.
    pub local_retention: bool,
    /// Whether users are copied too. Needs `metadata.version` 8. Left out if false, so that older
    /// nodes can read the record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub users: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub spec: MirrorSpec,
    pub source_cluster_id: String,
    pub phase: MirrorPhase,
    /// The broker that polls the source.
    pub coordinator: Option<NodeId>,
    /// Grows each time a broker becomes the coordinator, also across mirrors that had the same
    /// name.
    pub coordinator_epoch: i64,
    /// When the last completely applied group offsets were read. Updated about once a minute.
    pub groups_read_ms: Option<i64>,
}

/// The state of a whole mirror. It follows the last action on it, and decides what happens to new
/// source topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPhase {
    Active,
    Paused,
    /// New topics start as [`TopicState::Promoting`].
    Promoting {
        fence: bool,
    },
    /// Promoted or failed over. Topics, users, ACLs and quotas are no longer copied.
    Closed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredTopic {
    pub mirror: String,
    /// `None` if the source has no topic ids.
    pub source_topic_id: Option<Uuid>,
    pub state: TopicState,
    /// Grows with each change of `state`. The topics of a promotion share it.
    pub revision: i64,
    /// The fence that this mirror may have put on the source's topic. Recorded before it is set.
    pub fence: Option<SourceFence>,
    /// When all partitions last had all of the source's records. Updated at intervals.
    pub caught_up_ms: Option<i64>,
    /// The most far-reaching cause since the topic last fetched. It stays during a resync.
    pub stop_cause: Option<StopCause>,
    /// Whether the topic may fetch again only after a completed resync.
    pub needs_resync: bool,
    /// While the topic's ACLs are not copied: by partition, the first offset that consumers may not
    /// read, or `None` until its leader has reported. Stored only if it has any, which needs
    /// `metadata.version` 9.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_limits: Vec<Option<i64>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicState {
    Mirroring,
    Paused,
    /// Needs an operator. Errors that can pass, such as a refused login, are retried instead.
    Stopped {
        cause: StopCause,
        message: String,
    },
    /// The coordinator searches for the records that both clusters have in common.
    Resyncing,
    /// Still fetches. With `fence`, a Kafka source gets a Deny ACL, or must not have been written
    /// recently. The last `promote` decides that.
    Promoting {
        fence: bool,
    },
    /// No longer fetches. Each partition becomes writable when its leader has reported.
    Switching(SwitchKind),
    Switched(SwitchKind),
    /// The coordinator produces local records to the source. Writable until `is_finishing`.
    Returning {
        kind: SwitchKind,
        is_finishing: bool,
    },
    /// The source has all records again. Read-only until the mirror is deleted.
    Returned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchKind {
    Promotion,
    Failover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    /// The source lacks records that were copied, or has others at their offsets.
    Diverged,
    /// The source's log start has passed the local log end.
    RecordsLost,
    /// The mirror was behind for longer than the source keeps tombstones and markers.
    TombstonesMissed,
    TopicDeleted,
    TopicRecreated,
    /// A damaged batch, or one in a format before Kafka 0.11.
    InvalidBatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceFence {
    /// The topic config `read.only` of a Rookery source.
    ReadOnly,
    /// An ACL that denies Write to everyone.
    DenyAcl,
}

/// The state of a partition that is or once was mirrored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorHistory {
    /// The local leader epochs whose batches carry another cluster's producer ids. Ascending.
    pub mirrored_epochs: Vec<EpochRange>,
    /// Ascending in both fields.
    pub truncations: Vec<Truncation>,
    /// The source's last leader epochs, ascending. Each is committed before its first append.
    pub source_epochs: Vec<SourceEpoch>,
    /// A resync has accepted that the source no longer has the records below this offset.
    pub resume_offset: i64,
    /// The end of the mirrored records. During an adoption, the end of those that may be common.
    pub switch_offset: Option<i64>,
    /// The source's high watermark as the leader last knew it before the switch.
    pub source_end_at_switch: Option<i64>,
    /// The number of open transactions that the switch aborted.
    pub aborted_transactions: u32,
    /// The leader epochs that were skipped for the source's, ascending and closed. The field is
    /// stored only if it has any, which needs `metadata.version` 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved_epochs: Vec<EpochRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochRange {
    pub first: LeaderEpoch,
    /// The first writable epoch, or `None` while the partition is mirrored.
    pub end: Option<LeaderEpoch>,
}

/// Batches from `offset` on with a leader epoch below `leader_epoch` are no longer in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncation {
    pub offset: i64,
    pub leader_epoch: LeaderEpoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceEpoch {
    pub epoch: i32,
    pub start_offset: i64,
}

/// Who may write to a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteMode {
    #[default]
    Writable,
    /// Only the schema registry, which has claimed the topic. Open transactions can still end.
    Registry,
    /// `read.only`, or a return to the source. Open transactions can still end.
    ReadOnly,
    /// Only the mirror, and only if `is_fetching`. Clients get a retriable error if `is_promoting`.
    Mirrored { is_fetching: bool, is_promoting: bool },
    /// Only the leader's abort markers. Clients get a retriable error.
    Switching,
}

/// A mirror's mark on a local entry. Unless its variant says otherwise, the mirror has created or
/// inherited the entry, and may therefore change or remove it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopiedEntry {
    /// Each text is a key that the mirror's coordinator derives from the entry.
    Acl(String),
    Quota(String),
    GroupConfig(String),
    /// A user name (`metadata.version` 8). Each record of one of its credentials removes the mark.
    User(String),
    /// A user's membership in a group (`metadata.version` 8).
    Member {
        user: String,
        group: String,
    },
    /// A local membership that the source has too (`metadata.version` 9, like those below).
    SharedMember {
        user: String,
        group: String,
    },
    /// A local user whose name the source has too.
    SharedUser(String),
    /// A user of the source whose credentials a client has deleted or replaced here.
    RevokedUser(String),
}

impl CopiedEntry {
    /// Whether the mark only records what both clusters have had.
    pub(crate) fn is_observation(&self) -> bool {
        matches!(self, Self::SharedMember { .. } | Self::SharedUser(_) | Self::RevokedUser(_))
    }

    pub fn member(user: &str, group: &str) -> Self {
        Self::Member { user: user.to_owned(), group: group.to_owned() }
    }

    pub fn shared_member(user: &str, group: &str) -> Self {
        Self::SharedMember { user: user.to_owned(), group: group.to_owned() }
    }
}
