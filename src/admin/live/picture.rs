//! The response of `GET /admin/v1/live`: the state of nodes and replication. It is computed from
//! this node's view of the cluster (a [`Scene`]), in one pass over the partitions.

use crate::why::{Scene, broker_troubles};
use rookery_gossip::Liveness;
use rookery_protocol::topics::is_internal;
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::ids::NodeId;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use utoipa::ToSchema;

const LINKS_MAX: usize = 256;
const EXAMPLES_MAX: usize = 5;

/// The cluster as one node sees it now. A node that is down counts as out of sync at once, even
/// if no controller has fenced it.
#[derive(Serialize, ToSchema)]
pub struct LiveCluster {
    /// The responding node.
    node_id: i32,
    /// The active controller; null during an election and without a majority.
    controller: Option<i32>,
    /// Whether a majority of the voters is up.
    has_majority: bool,
    /// The brokers and voters, by id.
    nodes: Vec<LiveNode>,
    /// At most 256, those with the most replicas out of sync first.
    links: Vec<ReplicationLink>,
    /// The number of links, including those left out.
    link_count: usize,
    /// The number of topics, without the internal ones.
    topics: usize,
    partitions: LivePartitions,
}

/// A broker or voter.
#[derive(Serialize, ToSchema)]
struct LiveNode {
    node_id: i32,
    rack: Option<String>,
    /// The peer address.
    address: String,
    is_broker: bool,
    is_voter: bool,
    state: LiveNodeState,
    /// `alive`, `suspect`, `down` or `leaving`; null if gossip is off or has no information.
    gossip: Option<&'static str>,
    maintenance: bool,
    cordoned: bool,
    /// The number of partitions that it leads according to the metadata.
    leaders: usize,
    replicas: usize,
    /// The number of its replicas that are not in sync.
    out_of_sync: usize,
}

/// The first of these that applies.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum LiveNodeState {
    Down,
    Fenced,
    Stopping,
    DiskTrouble,
    Suspect,
    Up,
}

/// The partitions that one broker replicates from another.
#[derive(Default, Serialize, ToSchema)]
struct ReplicationLink {
    leader: i32,
    follower: i32,
    partitions: usize,
    out_of_sync: usize,
}

/// A partition counts only under its worst fault.
#[derive(Default, Serialize, ToSchema)]
struct LivePartitions {
    total: usize,
    reassigning: usize,
    /// Without a leader that can serve them.
    offline: FaultyPartitions,
    under_min_isr: FaultyPartitions,
    under_replicated: FaultyPartitions,
}

/// The partitions with one kind of fault.
#[derive(Default, Serialize, ToSchema)]
struct FaultyPartitions {
    count: usize,
    /// One partition each of up to five topics, internal topics last.
    examples: Vec<FaultyPartition>,
}

/// A partition that `/admin/v1/why/partitions` can explain.
#[derive(Serialize, ToSchema)]
struct FaultyPartition {
    topic: String,
    partition: i32,
}

impl LiveCluster {
    pub fn of(scene: &Scene, gossip: &BTreeMap<NodeId, Liveness>) -> Self {
        let image = &scene.image;
        let voters = image.cluster.voters().iter().map(|voter| (voter.id.node_id, voter.address.clone()));
        let brokers = image.cluster.brokers().map(|broker| (broker.id(), broker.record.peer_address.to_string()));
        let node = |(id, address)| (id, LiveNode::of(scene, id, address, gossip.get(&id).copied()));
        let mut nodes: BTreeMap<NodeId, LiveNode> = voters.chain(brokers).map(node).collect();
        // This scene lists the liveness of only those nodes that are down.
        let is_up = |id: &NodeId| !scene.liveness.contains_key(id);
        let mut links = BTreeMap::<_, ReplicationLink>::new();
        let mut partitions = LivePartitions::default();
        let (internal, topics): (Vec<_>, Vec<_>) = image.topics.iter_by_name().partition(|t| is_internal(&t.name));
        for topic in topics.iter().chain(&internal) {
            for (number, p) in topic.iter() {
                for replica in &p.replicas {
                    let is_in_sync = p.isr.contains(replica) && is_up(replica);
                    if let Some(node) = nodes.get_mut(replica) {
                        node.leaders += usize::from(*replica == p.leader);
                        node.replicas += 1;
                        node.out_of_sync += usize::from(!is_in_sync);
                    }
                    if p.has_leader() && *replica != p.leader {
                        let new = ReplicationLink { leader: p.leader.0, follower: replica.0, ..Default::default() };
                        let link = links.entry((p.leader, *replica)).or_insert(new);
                        link.partitions += 1;
                        link.out_of_sync += usize::from(!is_in_sync || !is_up(&p.leader));
                    }
                }
                partitions.total += 1;
                partitions.reassigning += usize::from(p.is_reassigning());
                let in_sync = p.isr.iter().filter(|id| is_up(id)).count();
                let factor = p.replication_factor();
                if !p.has_leader() || !is_up(&p.leader) || scene.unconfirmed(p).is_some() {
                    partitions.offline.add(&topic.name, number);
                } else if in_sync < factor && in_sync < image.min_isr(&topic.name, factor) {
                    partitions.under_min_isr.add(&topic.name, number);
                } else if in_sync < factor {
                    partitions.under_replicated.add(&topic.name, number);
                }
            }
        }
        let link_count = links.len();
        let mut links: Vec<_> = links.into_values().collect();
        links.sort_by_key(|link| Reverse((link.out_of_sync, link.partitions)));
        links.truncate(LINKS_MAX);
        let has_majority = !scene.voters.is_empty() && !scene.has_lost_majority();
        Self {
            node_id: scene.node.0,
            controller: scene.controller.filter(|_| has_majority).map(|id| id.0),
            has_majority,
            nodes: nodes.into_values().collect(),
            links,
            link_count,
            topics: topics.len(),
            partitions,
        }
    }
}

impl LiveNode {
    fn of(scene: &Scene, id: NodeId, address: String, gossip: Option<Liveness>) -> Self {
        let broker = scene.image.cluster.broker(id);
        let state = match broker {
            _ if scene.is_unreachable(id) => LiveNodeState::Down,
            Some(broker) if broker.fenced => LiveNodeState::Fenced,
            Some(broker) if broker.shutting_down => LiveNodeState::Stopping,
            _ if !broker_troubles(scene, id).is_empty() => LiveNodeState::DiskTrouble,
            _ if gossip == Some(Liveness::Suspect) => LiveNodeState::Suspect,
            _ => LiveNodeState::Up,
        };
        Self {
            node_id: id.0,
            rack: broker.and_then(|broker| broker.record.rack.clone()),
            address,
            is_broker: broker.is_some(),
            is_voter: scene.voters.contains_key(&id),
            state,
            gossip: gossip.map(Liveness::as_str),
            maintenance: maintenance_deadline(&scene.image, id).is_some(),
            cordoned: scene.image.is_cordoned(id),
            leaders: 0,
            replicas: 0,
            out_of_sync: 0,
        }
    }
}

impl FaultyPartitions {
    fn add(&mut self, topic: &str, partition: i32) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX && self.examples.last().is_none_or(|last| last.topic != topic) {
            self.examples.push(FaultyPartition { topic: topic.to_owned(), partition });
        }
    }
}
