//! What `GET /admin/v1/cluster` answers. Field names are part of the API.

use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub struct ClusterView {
    /// 22 characters of base64; absent before the first formation.
    pub cluster_id: Option<String>,
    /// Who answers.
    pub node_id: i32,
    /// Where this node is in its life, in words: `waiting for voters`, `running`, `fenced` …
    pub state: String,
    /// The metadata quorum.
    pub quorum: QuorumSummary,
    /// Every registered broker.
    pub brokers: Vec<BrokerSummary>,
    /// What gossip says of every node it knows; empty where gossip is off.
    pub gossip: Vec<GossipSummary>,
    /// How the partitions are.
    pub partitions: PartitionSummary,
}

/// The cluster as one node sees it, with the nodes that it cannot reach.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The state according to the node's metadata, which cannot change without a controller.
    #[serde(flatten)]
    pub view: ClusterView,
    /// The voters and brokers that do not respond, whether or not they are fenced.
    pub unreachable: Vec<i32>,
}

/// The metadata quorum as one node sees it.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub struct QuorumSummary {
    /// The active controller, if this node knows one.
    pub controller: Option<ControllerSummary>,
    /// Raft's term.
    pub term: u64,
    /// Every voter, `node@directory`.
    pub voters: Vec<String>,
    /// How each of them answers now; empty on a broker without a vote, which does not know them.
    pub voter_states: Vec<VoterSummary>,
    /// Whether more than half of the voters answer: without them no metadata changes. Absent where they are not known.
    pub has_majority: Option<bool>,
    /// Index of the last metadata record applied here.
    pub applied_index: i64,
}

/// The active controller.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ControllerSummary {
    /// Its node.
    pub node_id: i32,
}

/// One voter.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct VoterSummary {
    /// Its node.
    pub node_id: i32,
    /// `votes`; `no vote`: its disk was replaced, and it waits to be taken in; or `unreachable`.
    pub state: &'static str,
}

/// One registered broker.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct BrokerSummary {
    /// Its node.
    pub node_id: i32,
    /// The epoch of its registration.
    pub epoch: i64,
    /// It leads nothing and is in no ISR.
    pub fenced: bool,
    /// It is leaving.
    pub shutting_down: bool,
    /// It gets no new partitions (`cordoned.log.dirs`).
    pub cordoned: bool,
    /// `NAME://HOST:PORT` for each listener.
    pub listeners: Vec<String>,
    /// Where other nodes reach it.
    pub peer_address: String,
    /// For replica placement.
    pub rack: Option<String>,
    /// Partitions it leads.
    pub leads: usize,
    /// Replicas it holds.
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
                    .map(|l| format!("{}://{}", l.name, crate::client::address(&l.host, l.port)))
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

/// One node as gossip sees it.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GossipSummary {
    /// Its node.
    pub node_id: i32,
    /// `alive`, `suspect`, `down` or `leaving`.
    pub state: String,
}

/// How the partitions are.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub struct PartitionSummary {
    /// All partitions of all topics.
    pub total: usize,
    /// Partitions whose ISR is smaller than their replicas.
    pub under_replicated: usize,
    /// Partitions whose ISR is smaller than min.insync.replicas: acks=all is refused.
    pub under_min_isr: usize,
    /// Partitions without leader.
    pub offline: usize,
    /// The first of them that are under-replicated or offline, at most [`PartitionSummary::LISTED_MAX`].
    pub in_trouble: Vec<PartitionTrouble>,
    /// How many topics have such partitions.
    pub topics_in_trouble: usize,
    /// The worst of these topics first, at most [`PartitionSummary::LISTED_MAX`].
    pub worst_topics: Vec<TopicTrouble>,
}

impl PartitionSummary {
    /// A cluster in trouble must still fit an answer.
    pub const LISTED_MAX: usize = 1000;
}

/// A topic with partitions that are not as they should be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct TopicTrouble {
    /// Its name.
    pub topic: String,
    /// Its partitions.
    pub partitions: usize,
    /// Those without leader.
    pub offline: usize,
    /// Those whose ISR is smaller than min.insync.replicas.
    pub under_min_isr: usize,
    /// Those whose ISR is smaller than their replicas.
    pub under_replicated: usize,
}

/// A partition that is not as it should be.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct PartitionTrouble {
    /// Its topic.
    pub topic: String,
    /// Its number.
    pub partition: i32,
    /// Its leader, if it has one.
    pub leader: Option<i32>,
    /// Where it should be.
    pub replicas: Vec<i32>,
    /// Where it is in sync.
    pub isr: Vec<i32>,
}

/// A voter that is to vote no more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoterToRemove {
    /// Which node.
    pub node_id: i32,
}

/// A node that is to vote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoterToAdd {
    /// Which node. It runs, with `controller` among its `process.roles`.
    pub node_id: i32,
    /// Its `advertised.peer.listener`, HOST:PORT; a broker of the cluster is known by it already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<String>,
}
