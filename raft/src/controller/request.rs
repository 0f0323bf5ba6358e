//! The controller's requests and responses.
//!
//! Requests travel between nodes (any node forwards to the active controller) as MessagePack with
//! field names (`rmp_serde::to_vec_named`): a field added later carries `#[serde(default)]`, and an
//! older node ignores it.

use super::ControllerError;
use crate::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, PartitionEpoch,
    QuorumNodeId, TopicId, TopicIdPartition, TopicName, TopicPartition,
};
use crate::record::{
    Address, ConfigResource, Directory, FeatureRange, FenceReason, LeaderRecoveryState, Listener, PartitionRegistration,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A request to the active controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ControllerRequest {
    /// Writes the cluster's first records. A repeat succeeds without effect. Local requests only.
    Form(FormRequest),
    /// A broker registers.
    RegisterBroker(RegisterBrokerRequest),
    /// A broker renews its session.
    BrokerHeartbeat(BrokerHeartbeatRequest),
    /// A broker's directories failed, came back, or were reopened.
    UpdateDirectories(UpdateDirectoriesRequest),
    /// Removes a broker's registration.
    UnregisterBroker {
        /// The broker.
        id: NodeId,
    },
    /// Fences a broker that the failure watcher has declared dead.
    FenceBroker {
        /// The broker.
        id: NodeId,
        /// The broker epoch to fence. The request has no effect on any other epoch.
        epoch: BrokerEpoch,
        /// The evidence.
        why: FenceReason,
    },
    /// Creates topics. Each succeeds or fails independently.
    CreateTopics(CreateTopicsRequest),
    /// Deletes topics. Each succeeds or fails independently.
    DeleteTopics {
        /// The topics to delete.
        topics: Vec<TopicRef>,
    },
    /// Adds partitions.
    CreatePartitions(CreatePartitionsRequest),
    /// Creates an internal topic or, if it exists, adds the replicas that are due
    /// ([`super::internal_growth`]).
    EnsureInternalTopic(EnsureInternalTopicRequest),
    /// A leader changes ISRs.
    AlterPartition(AlterPartitionRequest),
    /// Elects leaders.
    ElectLeaders(ElectLeadersRequest),
    /// Starts or cancels reassignments.
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    /// Changes individual configs.
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    /// Replaces all configs of resources.
    AlterConfigs(AlterConfigsRequest),
    /// Finalizes feature levels.
    UpdateFeatures(UpdateFeaturesRequest),
    /// Describes each node's progress in the metadata log.
    DescribeQuorum,
    /// Reserves producer ids.
    AllocateProducerIds {
        /// The requesting broker.
        broker: NodeId,
        /// Its epoch.
        epoch: BrokerEpoch,
    },
    /// Fences brokers whose sessions have expired. Sent locally, a few times per session timeout.
    ExpireSessions,
    /// Returns some partitions to their preferred leaders. Local requests only.
    RebalanceLeaders,
}

impl ControllerRequest {
    /// The only broker that may send this request, or `None` if it is not tied to a broker.
    pub fn required_sender(&self) -> Option<NodeId> {
        use ControllerRequest::*;
        match self {
            RegisterBroker(request) => Some(request.id),
            BrokerHeartbeat(request) => Some(request.id),
            UpdateDirectories(request) => Some(request.id),
            AlterPartition(request) => Some(request.broker),
            AllocateProducerIds { broker, .. } => Some(*broker),
            Form(_)
            | UnregisterBroker { .. }
            | FenceBroker { .. }
            | CreateTopics(_)
            | DeleteTopics { .. }
            | CreatePartitions(_)
            | EnsureInternalTopic(_)
            | ElectLeaders(_)
            | AlterPartitionReassignments(_)
            | IncrementalAlterConfigs(_)
            | AlterConfigs(_)
            | UpdateFeatures(_)
            | DescribeQuorum
            | ExpireSessions
            | RebalanceLeaders => None,
        }
    }
}

/// A response of the active controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ControllerResponse {
    /// Success, without a result.
    Done,
    /// The broker is registered.
    RegisterBroker {
        /// Its new broker epoch.
        epoch: BrokerEpoch,
    },
    /// The heartbeat was accepted.
    BrokerHeartbeat(BrokerHeartbeatResponse),
    /// One result for each topic, in request order.
    CreateTopics(Vec<Result<TopicCreated, ControllerError>>),
    /// One result for each topic, in request order.
    DeleteTopics(Vec<Result<TopicDeleted, ControllerError>>),
    /// One result for each topic, in request order.
    CreatePartitions(Vec<Result<(), ControllerError>>),
    /// The topic exists.
    InternalTopic {
        /// Its id.
        id: TopicId,
    },
    /// One result for each partition, in request order: its state after the change.
    AlterPartition(Vec<Result<PartitionRegistration, ControllerError>>),
    /// One result for each partition that was named or needed an election.
    ElectLeaders(Vec<(TopicPartition, Result<ElectedLeader, ControllerError>)>),
    /// One result for each partition, in request order.
    AlterPartitionReassignments(Vec<Result<(), ControllerError>>),
    /// One result for each resource, in request order.
    AlterConfigs(Vec<Result<(), ControllerError>>),
    /// The metadata quorum.
    DescribeQuorum(QuorumDescription),
    /// A block of producer ids.
    ProducerIds {
        /// The first id.
        first: i64,
        /// The number of ids.
        count: i32,
    },
    /// These brokers were fenced.
    Fenced(Vec<NodeId>),
    /// The number of partitions that returned to their preferred leader.
    Rebalanced(u32),
}

/// See [`ControllerRequest::Form`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormRequest {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// Its first voters.
    pub voters: Vec<QuorumNodeId>,
}

/// See [`ControllerRequest::RegisterBroker`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBrokerRequest {
    /// The broker's cluster id.
    pub cluster_id: ClusterId,
    /// Kafka's `node.id`.
    pub id: NodeId,
    /// Identifies this run of the broker's process.
    pub incarnation: IncarnationId,
    /// Its previous broker epoch, or `UNKNOWN`.
    pub previous_epoch: BrokerEpoch,
    /// Advertised listeners.
    pub listeners: Vec<Listener>,
    /// Where other nodes reach it.
    pub peer_address: Address,
    /// Where gossip reaches it.
    #[serde(default)]
    pub gossip_address: Option<Address>,
    /// `broker.rack`.
    #[serde(default)]
    pub rack: Option<String>,
    /// Supported features.
    #[serde(default)]
    pub features: BTreeMap<String, FeatureRange>,
    /// Every configured data directory.
    pub directories: Vec<Directory>,
    /// Replicas that may have lost acknowledged, unsynced records because the machine crashed.
    #[serde(default)]
    pub in_doubt: Vec<TopicIdPartition>,
    /// Whether the node is a controller too.
    #[serde(default)]
    pub is_controller: bool,
}

/// See [`ControllerRequest::BrokerHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeatRequest {
    /// The broker.
    pub id: NodeId,
    /// Its epoch.
    pub epoch: BrokerEpoch,
    /// The last metadata offset that it has applied.
    pub applied_offset: MetadataOffset,
    /// It wants to be (or stay) fenced.
    #[serde(default)]
    pub want_fence: bool,
    /// It requests a controlled shutdown.
    #[serde(default)]
    pub want_shutdown: bool,
    /// The age of its oldest running disk commit, of records or metadata. Zero if there is none.
    #[serde(default)]
    pub oldest_unfinished_commit: Duration,
    /// The free space of its data directory.
    #[serde(default)]
    pub disk_space: DiskSpace,
}

/// The free space of a broker's data directory. Each level adds to the previous one's restrictions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DiskSpace {
    /// No restrictions.
    #[default]
    Ample,
    /// Below the soft watermark: Produce requests are refused, but replication continues.
    Low,
    /// Below the hard watermark: the rest is reserved for metadata, internal topics and deletions.
    Reserve,
}

/// A broker's state after its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeatResponse {
    /// Whether it has applied its own registration.
    pub is_caught_up: bool,
    /// Whether it is fenced.
    pub is_fenced: bool,
    /// Whether its process may exit now.
    pub should_shut_down: bool,
}

/// See [`ControllerRequest::UpdateDirectories`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateDirectoriesRequest {
    /// The broker.
    pub id: NodeId,
    /// Its epoch.
    pub epoch: BrokerEpoch,
    /// All its directories, as they are now.
    pub directories: Vec<Directory>,
    /// Directories whose store was closed and opened again, or whose commit failed: their leaders
    /// need new epochs.
    #[serde(default)]
    pub reopened: Vec<DirectoryId>,
    /// Replicas whose damaged logs are marked failed. Their earlier fetch positions no longer
    /// count. The broker keeps such a log until another replica leads, because it may be the last
    /// copy.
    #[serde(default)]
    pub lost: Vec<TopicIdPartition>,
    /// Lost replicas that have started an empty log, and may follow and lead again.
    #[serde(default)]
    pub renewed: Vec<TopicIdPartition>,
}

/// See [`ControllerRequest::CreateTopics`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopicsRequest {
    /// The topics to create.
    pub topics: Vec<NewTopic>,
    /// Whether to validate the request without applying it.
    #[serde(default)]
    pub validate_only: bool,
}

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// The partition count; −1 for the default.
    pub partitions: i32,
    /// The replication factor; −1 for the default.
    pub replication_factor: i16,
    /// The replicas of each partition; empty to let the controller choose.
    #[serde(default)]
    pub assignments: BTreeMap<i32, Vec<NodeId>>,
    /// Its configs.
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
}

/// A topic that was created, or passed validation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCreated {
    /// Its id; zero when only validated.
    pub id: TopicId,
    /// The partition count.
    pub partitions: i32,
    /// The replication factor.
    pub replication_factor: i16,
}

/// A topic by name or by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// A topic was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDeleted {
    /// Its name.
    pub name: TopicName,
    /// Its id.
    pub id: TopicId,
}

/// See [`ControllerRequest::CreatePartitions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitionsRequest {
    /// The topics to extend.
    pub topics: Vec<NewPartitions>,
    /// Whether to validate the request without applying it.
    #[serde(default)]
    pub validate_only: bool,
}

/// Partitions to add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic's name.
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of each new partition; `None` to let the controller choose.
    #[serde(default)]
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// See [`ControllerRequest::EnsureInternalTopic`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnsureInternalTopicRequest {
    /// Its name, for instance `__consumer_offsets`.
    pub name: String,
    /// The partition count.
    pub partitions: i32,
    /// The replication factor, which is capped at the expected number of brokers.
    pub replication_factor: i16,
    /// Its configs.
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
}

/// See [`ControllerRequest::AlterPartition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionRequest {
    /// The partitions' leader.
    pub broker: NodeId,
    /// Its epoch.
    pub epoch: BrokerEpoch,
    /// The proposed changes.
    pub partitions: Vec<IsrChange>,
}

/// A new ISR for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, with the broker epoch under which each member caught up (KIP-903).
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    /// Whether the leader has recovered from an unclean election.
    #[serde(default)]
    pub recovery_state: LeaderRecoveryState,
}

/// See [`ControllerRequest::ElectLeaders`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeadersRequest {
    /// The kind of election.
    pub election: ElectionRequest,
    /// The partitions; `None` for all that need the election.
    pub partitions: Option<Vec<TopicPartition>>,
}

/// The kind of election that an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionRequest {
    /// Elects the preferred replica, if it is in sync.
    Preferred,
    /// Elects any available replica of a leaderless partition. May lose committed records.
    Unclean,
}

/// An election's winner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectedLeader {
    /// The new leader.
    pub leader: NodeId,
    /// Whether it was outside ISR and ELR: committed records may be lost.
    pub unclean: bool,
}

/// See [`ControllerRequest::AlterPartitionReassignments`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitionReassignmentsRequest {
    /// The reassignments to start or cancel.
    pub partitions: Vec<PartitionReassignment>,
    /// A partition may have more or fewer replicas afterwards (KIP-860).
    pub allow_replication_factor_change: bool,
}

/// The target assignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReassignment {
    /// The partition.
    pub partition: TopicPartition,
    /// The replicas, preferred leader first; `None` cancels a running reassignment.
    pub replicas: Option<Vec<NodeId>>,
}

/// See [`ControllerRequest::IncrementalAlterConfigs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementalAlterConfigsRequest {
    /// The changes of each resource.
    pub resources: Vec<(ConfigResource, Vec<ConfigChange>)>,
    /// Whether to validate the request without applying it.
    #[serde(default)]
    pub validate_only: bool,
}

/// One change of one config.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    /// The config's name.
    pub name: String,
    /// The operation.
    pub op: ConfigOp,
}

/// An operation of IncrementalAlterConfigs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOp {
    /// Sets the value.
    Set(String),
    /// Restores the default.
    Delete,
    /// Adds to a list.
    Append(String),
    /// Removes from a list.
    Subtract(String),
}

/// See [`ControllerRequest::AlterConfigs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigsRequest {
    /// The complete new configs of each resource.
    pub resources: Vec<(ConfigResource, BTreeMap<String, String>)>,
    /// Whether to validate the request without applying it.
    #[serde(default)]
    pub validate_only: bool,
}

/// See [`ControllerRequest::UpdateFeatures`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFeaturesRequest {
    /// The updates, which are applied atomically.
    pub updates: Vec<FeatureUpdate>,
    /// Whether to validate the request without applying it.
    #[serde(default)]
    pub validate_only: bool,
}

/// The requested level of one feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// Its name.
    pub feature: String,
    /// Its level; 0 means disabled.
    pub level: i16,
    /// The intended direction, which prevents an accidental downgrade.
    pub direction: FeatureDirection,
}

/// The upgrade type of UpdateFeatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeatureDirection {
    /// Raises the level.
    Upgrade,
    /// Lowers the level if no metadata is lost.
    SafeDowngrade,
    /// Lowers the level even if metadata is lost.
    UnsafeDowngrade,
}

/// The quorum's leader, and each node's progress in the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumDescription {
    /// Its leader, the active controller.
    pub leader: NodeId,
    /// The leader's term.
    pub term: u64,
    /// The last committed entry.
    pub committed: MetadataOffset,
    /// The voters.
    pub voters: Vec<LogProgress>,
    /// Brokers that have no vote.
    pub observers: Vec<LogProgress>,
}

/// A node's progress in the metadata log, as the active controller knows it. Times are ages, so
/// they depend on no wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogProgress {
    /// The node.
    pub id: NodeId,
    /// Its directory id.
    pub directory: DirectoryId,
    /// Where other nodes reach it; `None` if that is not known.
    pub address: Option<Address>,
    /// Its last entry; −1 if it has none or has not reported one.
    pub log_end: MetadataOffset,
    /// The time since its last message.
    pub heard: Option<Duration>,
    /// The time since it was last caught up.
    pub caught_up: Option<Duration>,
}
