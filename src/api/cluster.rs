//! Nodes, brokers and partitions: `/admin/v1/cluster` and `/admin/v1/brokers`.

use rookery_base::config::listeners::HostPort;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::primitive;
use utoipa::ToSchema;

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    /// The cluster id, 22 characters of base64; null until the cluster is formed.
    pub cluster_id: Option<String>,
    /// The id of the responding node.
    pub node_id: i32,
    /// The node's lifecycle state, such as `waiting for voters`, `running` or `fenced`.
    pub state: String,
    /// The metadata quorum.
    pub quorum: QuorumSummary,
    /// Every registered broker.
    pub brokers: Vec<BrokerSummary>,
    /// The liveness of each node according to gossip; empty if gossip is disabled.
    pub gossip: Vec<GossipSummary>,
    /// The replication state of the partitions.
    pub partitions: PartitionSummary,
}

/// The cluster as one node sees it, with the nodes that it cannot reach.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The state according to the node's metadata, which cannot change without a controller.
    #[serde(flatten)]
    pub view: ClusterView,
    /// The voters and brokers that do not respond, whether or not they are fenced.
    #[serde(default)]
    #[schema(required = true)]
    pub unreachable: Vec<i32>,
}

impl ClusterStatus {
    pub fn new(view: ClusterView, unreachable: Vec<i32>) -> Self {
        Self { view, unreachable }
    }
}

/// The metadata quorum as one node sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct QuorumSummary {
    /// The active controller, if this node knows one.
    pub controller: Option<ControllerSummary>,
    /// The Raft term.
    pub term: u64,
    /// Every voter, `node@directory`.
    pub voters: Vec<String>,
    /// The current state of each voter; empty if this node does not know the voters.
    pub voter_states: Vec<VoterSummary>,
    /// Whether a majority of the voters responds, which metadata changes require; null if this node
    /// does not know the voters.
    pub has_majority: Option<bool>,
    /// The index of the last metadata record that this node has applied.
    pub applied_index: i64,
}

/// The active controller.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ControllerSummary {
    /// The node id.
    pub node_id: i32,
}

/// One voter.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct VoterSummary {
    /// The node id.
    pub node_id: i32,
    /// `votes`, `no vote` (its metadata log was replaced and it has not rejoined) or `unreachable`.
    #[serde(deserialize_with = "crate::interned::required")]
    pub state: &'static primitive::str,
}

/// One registered broker.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BrokerSummary {
    /// The node id.
    pub node_id: i32,
    /// The broker epoch.
    pub epoch: i64,
    /// Whether the broker is fenced: it leads no partition and is in no ISR.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub shutting_down: bool,
    /// Whether the broker is excluded from new replica placements (`cordoned.log.dirs`).
    pub cordoned: bool,
    /// `NAME://HOST:PORT` for each listener.
    pub listeners: Vec<String>,
    /// The address at which other nodes reach the broker.
    pub peer_address: String,
    /// The rack used for replica placement (`broker.rack`).
    pub rack: Option<String>,
    /// The number of partitions that the broker leads.
    pub leads: usize,
    /// The number of replicas that the broker hosts.
    pub replicas: usize,
}

impl BrokerSummary {
    /// Every registered broker.
    pub fn all(image: &MetadataImage) -> Vec<BrokerSummary> {
        let mut counts: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
        for (_, partition) in image.topics.partitions() {
            counts.entry(partition.leader).or_default().0 += 1;
            for replica in &partition.replicas {
                counts.entry(*replica).or_default().1 += 1;
            }
        }
        let summary = |broker: &rookery_raft::image::BrokerRegistration| {
            let (leads, replicas) = counts.get(&broker.id()).copied().unwrap_or_default();
            let record = &broker.record;
            BrokerSummary {
                node_id: broker.id().0,
                epoch: broker.epoch().0,
                fenced: broker.fenced,
                shutting_down: broker.shutting_down,
                cordoned: image.is_cordoned(broker.id()),
                listeners: record
                    .listeners
                    .iter()
                    .map(|l| format!("{}://{}", l.name, HostPort { host: l.host.clone(), port: l.port }))
                    .collect(),
                peer_address: record.peer_address.to_string(),
                rack: record.rack.clone(),
                leads,
                replicas,
            }
        };
        image.cluster.brokers().map(|b| summary(b)).collect()
    }
}

/// The liveness of one node according to gossip.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GossipSummary {
    /// The node id.
    pub node_id: i32,
    /// `alive`, `suspect`, `down` or `leaving`.
    pub state: String,
}

/// The replication state of the partitions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct PartitionSummary {
    /// The number of partitions in the cluster.
    pub total: usize,
    /// The number of partitions with a replica outside the ISR.
    pub under_replicated: usize,
    /// The number of partitions below `min.insync.replicas`, which reject writes with `acks=all`.
    pub under_min_isr: usize,
    /// The number of partitions without a leader.
    pub offline: usize,
    /// The first 1000 partitions that are under-replicated or offline.
    pub in_trouble: Vec<PartitionTrouble>,
    /// The number of topics with under-replicated or offline partitions.
    pub topics_in_trouble: usize,
    /// Up to 1000 affected topics, worst first.
    pub worst_topics: Vec<TopicTrouble>,
}

impl PartitionSummary {
    /// The maximum length of each list, which bounds the response.
    pub const LISTED_MAX: usize = 1000;
}

/// A topic with under-replicated or offline partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicTrouble {
    /// The topic name.
    pub topic: String,
    /// The number of partitions in the topic.
    pub partitions: usize,
    /// The number of partitions without a leader.
    pub offline: usize,
    /// The number of partitions below `min.insync.replicas`.
    pub under_min_isr: usize,
    /// The number of partitions with a replica outside the ISR.
    pub under_replicated: usize,
}

/// An under-replicated or offline partition.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PartitionTrouble {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The leader's broker id; null if the partition is offline.
    pub leader: Option<i32>,
    /// The assigned replicas.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
}

/// A broker and its problems.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct BrokerState {
    #[serde(flatten)]
    pub broker: BrokerSummary,
    /// Whether the broker is unreachable; without a controller such a broker is not fenced.
    #[serde(default)]
    #[schema(required = true)]
    pub unreachable: bool,
    /// When the broker's maintenance mode ends (RFC 3339); null outside maintenance.
    pub maintenance_until: Option<String>,
    /// The broker's problems; empty if it is healthy. `/admin/v1/why/brokers/{id}` has the causes.
    pub troubles: Vec<String>,
}
