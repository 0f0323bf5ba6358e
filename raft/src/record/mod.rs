//! Metadata records: the facts in the Raft log, and their bytes.
//!
//! The log carries facts, never commands: a record says what *is* from now on (this broker holds
//! that epoch, this partition has that ISR), so that two versions of the code can never diverge on
//! replay. A Raft entry ([`encode_records`]) holds the records of one or more *decisions*, the
//! operations of the controller.
//!
//! This module only encodes and decodes. It makes no decisions, and uses no defaults or clock.
//!
//! # Format
//!
//! ```text
//! entry  := format:u8 (1)  count:varint  frame*
//! frame  := length:varint  type:varint  version:varint  fields…
//! ```
//!
//! Integers are LEB128 varints (zigzag if signed), ids have 16 bytes, and strings and lists are
//! length-prefixed. An unknown type, version, enum value, flag or trailing byte is a
//! [`RecordError`] that **stops** the node, because skipping it would make nodes diverge silently.
//! A version's layout never changes: a new field needs a new version, written only once
//! `metadata.version` allows it.
//!
//! To add a record, give it the next type number and a new [`FeatureLevel`], replay it in
//! `MetadataDelta`, and store its result in the snapshot.

mod authorization;
mod broker;
mod codec;
mod encoding;
mod feature_level;
pub(crate) mod mirror;
mod move_reason;
mod observation;
mod partition;
mod provenance;
mod security;
mod state_table;
pub(crate) mod tiering;
mod user_groups;

#[cfg(test)]
pub(crate) mod arbitrary;

pub use crate::limits::MAX_ENTRY_BYTES;
pub use authorization::{AuthorizerSettings, DeadLetterOwner, LoginDemands, NodePolicy};
pub use broker::{Address, Directory, DirectoryState, FeatureRange, Listener, RegisterBroker, SecurityProtocol};
pub use codec::RecordError;
pub(crate) use codec::{Decoder, Encoder};
pub use encoding::{decode_records, encode_records};
pub(crate) use encoding::{encoded_len, term_started};
pub use feature_level::{FeatureLevel, METADATA_VERSION_FEATURE};
pub use move_reason::MoveReason;
pub use observation::{Finding, Observation};
pub use partition::{DirectoryList, LeaderRecoveryState, PartitionChange, PartitionRegistration, ReplicaList};
pub(crate) use partition::{decode_nodes, encode_nodes};
pub use provenance::{Cause, DiskReport, FenceReason, Provenance};
pub use security::{
    AccessControlEntry, AclOperation, AclPermission, PatternType, QuotaEntity, ResourceType, ScramMechanism,
    UserScramCredential,
};
pub use state_table::StateTable;
pub use user_groups::UserGroups;

use crate::ids::{
    BrokerEpoch, ClusterId, DirectoryId, MetadataOffset, NodeId, QuorumNodeId, TermId, TopicId, TopicName,
};
use crate::record::mirror::MirrorRecord;
use crate::record::tiering::TieringRecord;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One fact of the metadata log.
#[derive(Clone, Debug, PartialEq)]
pub enum MetadataRecord {
    /// The cluster was formed: its id and first voters. The first record of every log, written
    /// once.
    Formation(Formation),
    /// A broker registered: it is fenced, under a new epoch. Replaces any earlier registration of
    /// that node.
    RegisterBroker(RegisterBroker),
    /// The broker leads nothing and is in no ISR until it is unfenced.
    FenceBroker {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// The broker may lead and join ISRs.
    UnfenceBroker {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// The broker began a controlled shutdown: no new leadership, no ISR to join.
    BrokerShuttingDown {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// The broker's directories are now these (a disk failed or came back).
    BrokerDirectories {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
        /// All its directories.
        directories: Vec<Directory>,
    },
    /// The broker's registration is removed.
    UnregisterBroker {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// A topic exists; its partitions follow in the same entry.
    Topic {
        /// Its name.
        name: TopicName,
        /// Its id.
        id: TopicId,
    },
    /// A partition exists. Partitions of a topic are numbered from 0 without gaps.
    Partition {
        /// Its topic.
        topic_id: TopicId,
        /// Its number.
        partition: i32,
        /// Its whole state.
        registration: PartitionRegistration,
    },
    /// Some of a partition's state changed.
    PartitionChange(PartitionChange),
    /// The topic, its partitions and its configs are gone.
    RemoveTopic {
        /// The topic.
        topic_id: TopicId,
    },
    /// A dynamic config was set or deleted.
    Config {
        /// What it configures.
        resource: ConfigResource,
        /// Kafka's property name.
        name: String,
        /// The value, or `None` to restore the default.
        value: Option<String>,
    },
    /// A block of producer ids was allocated: all ids below `next` are taken.
    ProducerIds {
        /// The first id of the next block.
        next: i64,
    },
    /// A client quota was set or deleted (KIP-546).
    ClientQuota {
        /// The entity's parts, sorted by type.
        entity: Vec<QuotaEntity>,
        /// Which quota, for instance `producer_byte_rate`.
        key: String,
        /// The limit, or `None` to remove the quota.
        value: Option<f64>,
    },
    /// An ACL exists.
    AccessControlEntry(AccessControlEntry),
    /// The ACL is gone.
    RemoveAccessControlEntry {
        /// Which rule.
        id: Uuid,
    },
    /// A user's SCRAM credential was set (KIP-554).
    UserScramCredential(UserScramCredential),
    /// A user's SCRAM credential is gone.
    RemoveUserScramCredential {
        /// The user name.
        user: String,
        /// The credential's mechanism.
        mechanism: ScramMechanism,
    },
    /// A feature is finalized at this level (KIP-584); level 0 removes it.
    FeatureLevel {
        /// For instance `metadata.version`.
        name: String,
        /// The level in force from this entry on.
        level: i16,
    },
    /// The controller, time and cause of the following records. For the event log only.
    Provenance(Provenance),
    /// Something the active controller saw. Information only.
    Observation(Observation),
    /// The quorum's new voters. No controller writes this record: [`crate::quorum`] derives it from
    /// a Raft membership entry.
    Voters(Vec<Voter>),
    /// A new controller writes its first decision.
    TermStarted(TermId),
    /// The operator ended the current recovery.
    RecoveryFinished,
    /// A log directory that the finished recovery never listed has returned.
    RecoveryResumed,
    /// A broker has synced a stamp, which identifies the controller decision at this offset, to its
    /// directory.
    StampSynced { broker: NodeId, directory: DirectoryId, offset: MetadataOffset },
    /// A voter has no broker role.
    DedicatedController(NodeId),
    /// The login and ACL settings that a node enforces, if any.
    Policy { node: NodeId, settings: Option<NodePolicy> },
    /// Sets or clears the owner of a share group's dead letters.
    DeadLetterOwner { group: String, owner: Option<DeadLetterOwner> },
    /// The HTTP sessions that a user was issued up to this time have ended. See `Logouts`.
    SessionsEnded { user: u64, until_ms: i64 },
    /// A broker's disk is marked as slow, or no longer. A registration also clears the mark.
    SlowDisk { broker: NodeId, is_slow: bool },
    /// A change of a mirror, or of one of its topics or partitions.
    Mirror(Box<MirrorRecord>),
    /// The schema registry becomes the only writer of this topic, or of none. `skips_ids` replaces
    /// its id epoch, so that it skips the schema ids that it may have assigned.
    SchemaRegistry { topic: Option<TopicId>, skips_ids: bool },
    /// A change of the cluster's ownership of its bucket, or of the part of a partition in it.
    Tiering(TieringRecord),
    /// Replaces the stored groups of a user.
    Memberships { user: String, groups: UserGroups },
}

/// The cluster's id and initial voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formation {
    /// Chosen once, before the first vote.
    pub cluster_id: ClusterId,
    /// The voters it was formed with.
    pub voters: Vec<QuorumNodeId>,
}

/// A voter of the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// Its node id and directory id.
    pub id: QuorumNodeId,
    /// Its peer address, `host:port`.
    pub address: String,
}

/// What a dynamic config belongs to. An empty name is the default of all (Kafka's
/// `--entity-default`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigResource {
    /// Topic, broker, …
    pub kind: ConfigResourceType,
    /// Topic name, broker id in decimal, group name; empty for the cluster-wide default.
    pub name: String,
}

impl ConfigResource {
    /// A topic's configs.
    pub fn topic(name: impl Into<String>) -> Self {
        Self { kind: ConfigResourceType::Topic, name: name.into() }
    }
    /// One broker's configs.
    pub fn broker(id: NodeId) -> Self {
        Self { kind: ConfigResourceType::Broker, name: id.to_string() }
    }
    /// The configs every broker falls back to.
    pub fn cluster() -> Self {
        Self { kind: ConfigResourceType::Broker, name: String::new() }
    }
}

/// Kafka's config resource types that live in the metadata log, with Kafka's wire ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum ConfigResourceType {
    /// A topic.
    Topic = 2,
    /// A broker, or all of them.
    Broker = 4,
    /// A client metrics subscription (KIP-714).
    ClientMetrics = 16,
    /// A group (KIP-848).
    Group = 32,
}

impl ConfigResourceType {
    /// The type with this wire id.
    pub fn from_id(id: u8) -> Option<Self> {
        match id {
            2 => Some(Self::Topic),
            4 => Some(Self::Broker),
            16 => Some(Self::ClientMetrics),
            32 => Some(Self::Group),
            _ => None,
        }
    }
}

impl From<MirrorRecord> for MetadataRecord {
    fn from(record: MirrorRecord) -> Self {
        Self::Mirror(Box::new(record))
    }
}

impl MetadataRecord {
    /// The level that must be finalized before the record is written, or `None` if every release
    /// can read its type.
    pub(crate) fn level(&self) -> Option<FeatureLevel> {
        Some(match self {
            Self::Mirror(record) => record.level(),
            Self::RecoveryResumed => FeatureLevel::METADATA_9,
            Self::Memberships { .. } => FeatureLevel::METADATA_8,
            Self::DeadLetterOwner { owner: Some(owner), .. } if !owner.groups.is_empty() => FeatureLevel::METADATA_8,
            Self::TermStarted(_)
            | Self::RecoveryFinished
            | Self::SessionsEnded { .. }
            | Self::SlowDisk { .. }
            | Self::Tiering(_)
            | Self::SchemaRegistry { .. }
            | Self::StampSynced { .. }
            | Self::DedicatedController(_)
            | Self::Policy { .. }
            | Self::DeadLetterOwner { .. } => FeatureLevel::METADATA_7,
            Self::Formation(_)
            | Self::RegisterBroker(_)
            | Self::FenceBroker { .. }
            | Self::UnfenceBroker { .. }
            | Self::BrokerShuttingDown { .. }
            | Self::BrokerDirectories { .. }
            | Self::UnregisterBroker { .. }
            | Self::Topic { .. }
            | Self::Partition { .. }
            | Self::PartitionChange(_)
            | Self::RemoveTopic { .. }
            | Self::Config { .. }
            | Self::ProducerIds { .. }
            | Self::ClientQuota { .. }
            | Self::AccessControlEntry(_)
            | Self::RemoveAccessControlEntry { .. }
            | Self::UserScramCredential(_)
            | Self::RemoveUserScramCredential { .. }
            | Self::FeatureLevel { .. }
            | Self::Provenance(_)
            | Self::Observation(_)
            | Self::Voters(_) => return None,
        })
    }
}
