//! The status of the whole cluster, as one node sees it.
//!
//! A `Scene` is what this node knows at the time of a request: its image, and which nodes respond.

use super::view::View;
use rookery_admin::why::Scene;
use rookery_admin::{
    BrokerSummary, ClusterStatus, ClusterView, ControllerSummary, GossipSummary, PartitionSummary, PartitionTrouble,
    QuorumSummary, TopicTrouble, VoterSummary,
};
use rookery_broker::{LocalMetadata, Metadata, VoterState};
use rookery_gossip::Liveness;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use std::cmp::Reverse;
use std::collections::BTreeSet;

impl View {
    pub(super) fn status(&self, scene: &Scene) -> ClusterStatus {
        let view = ClusterView {
            cluster_id: self.metadata.cluster_id().map(|id| id.to_string()),
            node_id: self.node.0,
            state: self.state(),
            quorum: self.quorum(scene),
            brokers: BrokerSummary::all(&scene.image),
            gossip: self.gossip_members(scene),
            partitions: partitions(&scene.image),
        };
        let brokers = scene.image.cluster.brokers().map(|broker| broker.id());
        let nodes: BTreeSet<NodeId> = brokers.chain(scene.voters.keys().copied()).collect();
        let unreachable = nodes.into_iter().filter(|id| scene.is_unreachable(*id)).map(|id| id.0).collect();
        ClusterStatus::new(view, unreachable)
    }

    /// The members known to gossip. One that failed a probe is never shown as alive.
    fn gossip_members(&self, scene: &Scene) -> Vec<GossipSummary> {
        let Some(gossip) = self.gossip.get().map(|view| view.borrow().clone()) else { return Vec::new() };
        let members = gossip.members.iter().map(|(id, member)| {
            // An accusation is gossip's own state `Suspect` or `Down`.
            let is_suspect = !member.liveness.is_accusation() && scene.is_unreachable(*id);
            let liveness = if is_suspect { Liveness::Suspect } else { member.liveness };
            GossipSummary { node_id: id.0, state: liveness.as_str().to_owned() }
        });
        members.collect()
    }

    fn quorum(&self, scene: &Scene) -> QuorumSummary {
        let has_majority = VoterState::has_majority(&scene.voters);
        let name = |state| match state {
            VoterState::Votes => "votes",
            VoterState::NoVote => "no vote",
            VoterState::Unreachable => "unreachable",
        };
        let voter_states =
            scene.voters.iter().map(|(id, state)| VoterSummary { node_id: id.0, state: name(*state) }).collect();
        // Not `scene.controller`, which a voter may remember from before it lost the majority.
        let reachable = match self.metadata.get() {
            Some(LocalMetadata::Voter { quorum, .. }) if quorum.no_vote().is_none() => quorum.reachable_controller(),
            // Other nodes try the voters in turn, so they always have a candidate.
            _ => scene.controller.filter(|id| !scene.has_lost_majority() && !scene.is_unreachable(*id)),
        };
        let controller = reachable.map(|id| ControllerSummary { node_id: id.0 });
        let image = self.metadata.image();
        let term = match self.metadata.get() {
            Some(LocalMetadata::Voter { quorum, .. }) => quorum.leadership().borrow().term,
            _ => 0,
        };
        QuorumSummary {
            controller,
            term,
            voters: image.cluster.voters().iter().map(|voter| voter.id.to_string()).collect(),
            voter_states,
            has_majority,
            applied_index: image.offset.0,
        }
    }
}

fn partitions(image: &MetadataImage) -> PartitionSummary {
    let mut summary = PartitionSummary::default();
    let mut topics = Vec::new();
    for topic in image.topics.iter_by_name() {
        let mut trouble = TopicTrouble { topic: topic.name.to_string(), ..Default::default() };
        for (number, p) in topic.iter() {
            trouble.partitions += 1;
            let under_replicated = p.isr.len() < p.replication_factor();
            trouble.under_replicated += usize::from(under_replicated);
            trouble.under_min_isr += usize::from(p.isr.len() < image.min_isr(&topic.name, p.replication_factor()));
            trouble.offline += usize::from(!p.has_leader());
            if (under_replicated || !p.has_leader()) && summary.in_trouble.len() < PartitionSummary::LISTED_MAX {
                let numbers = |ids: &[NodeId]| ids.iter().map(|id| id.0).collect();
                summary.in_trouble.push(PartitionTrouble {
                    topic: topic.name.to_string(),
                    partition: number,
                    leader: p.has_leader().then_some(p.leader.0),
                    replicas: numbers(&p.replicas),
                    isr: numbers(&p.isr),
                });
            }
        }
        summary.total += trouble.partitions;
        summary.under_replicated += trouble.under_replicated;
        summary.under_min_isr += trouble.under_min_isr;
        summary.offline += trouble.offline;
        if trouble.under_replicated + trouble.offline > 0 {
            topics.push(trouble);
        }
    }
    summary.topics_in_trouble = topics.len();
    topics.sort_by_key(|t| Reverse((t.offline, t.under_min_isr, t.under_replicated)));
    topics.truncate(PartitionSummary::LISTED_MAX);
    summary.worst_topics = topics;
    summary
}
