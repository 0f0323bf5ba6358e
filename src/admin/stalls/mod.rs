//! Gathers the [findings](rookery_base::findings) of several nodes, and puts them into words for
//! health, `why` and the list of reassignments. A finding needs an operator: it is a *stall* (work
//! that keeps failing) or a *state*, such as an old certificate.
//!
//! Nodes are queried directly, so this works without a quorum.

mod divergence;
mod findings;
pub mod rpc;
#[cfg(test)]
mod tests;

use super::Caller;
use super::why::{Reason, Why};
use futures_util::future::join_all;
use rookery_api::NodeFinding;
use rookery_base::stalls::{Kind, SavedTailNote};
use rookery_base::text::escape;
use rookery_coordinator::group::partition_of;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_raft::shell;
use rpc::{Report, Request, Response};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most stalls that an explanation or a node's warnings list.
const LISTED_MAX: usize = 10;

/// The findings that some nodes have reported.
#[derive(Default)]
pub(super) struct ClusterStalls {
    image: Arc<MetadataImage>,
    /// With the reporting node; causes before symptoms.
    reports: Vec<(NodeId, Report)>,
    /// The number of stalls that did not fit into the responses.
    omitted: usize,
    saved_tails: Vec<(NodeId, SavedTailNote)>,
    /// The findings that are not stalls.
    pub states: Vec<NodeFinding>,
    /// The nodes that did not respond.
    pub unchecked: Vec<NodeId>,
}

impl ClusterStalls {
    /// Queries every broker and voter. A fenced broker may be running, and know why it is fenced.
    pub async fn in_cluster(caller: &Caller) -> Self {
        let image = caller.image();
        let brokers = image.cluster.brokers().map(|broker| broker.id());
        let voters = image.cluster.voters().iter().map(|voter| voter.id.node_id);
        Self::gather(caller, brokers.chain(voters).chain([caller.node_id()]).collect(), Request::default()).await
    }

    /// Reads the stalls of the unfenced ones among `brokers`, optionally for one partition.
    pub async fn on_brokers(
        caller: &Caller,
        mut brokers: BTreeSet<NodeId>,
        partition: Option<TopicIdPartition>,
    ) -> Self {
        let image = caller.image();
        brokers.retain(|id| is_unfenced(&image, *id));
        Self::gather(caller, brokers, Request { partition, skips_states: true }).await
    }

    /// The stalls that concern one partition.
    pub async fn of_partition(caller: &Caller, topic: &str, partition: i32) -> Self {
        let image = caller.image();
        let topic = image.topics.by_name(topic);
        let Some((topic, state)) = topic.and_then(|topic| Some((topic, topic.partition(partition)?))) else {
            return Self::default();
        };
        let id = TopicIdPartition { topic_id: topic.id, partition };
        let mut stalls = Self::on_brokers(caller, state.replicas.iter().copied().collect(), Some(id)).await;
        stalls.reports.retain(|(node, report)| concerns(*node, report, id, state));
        if !caller.may_diagnose() {
            // A node's text can name its files, and other users' topics and groups.
            for (_, report) in &mut stalls.reports {
                report.action = if report.partition.is_some() { "work on" } else { "replicate" }.to_owned();
                report.cause = "the cause needs Describe on the cluster".to_owned();
            }
            stalls.saved_tails.retain(|(_, tail)| tail.partition == id);
        }
        stalls.omitted = 0;
        stalls
    }

    /// The stalls of the coordinator of a group.
    pub async fn of_coordinator(caller: &Caller, group: &str) -> Self {
        let count = caller.image().topics.by_name(GROUP_METADATA_TOPIC).map(|topic| topic.partitions.len());
        let Some(count) = count.and_then(|count| i32::try_from(count).ok()) else { return Self::default() };
        let mut stalls = Self::of_partition(caller, GROUP_METADATA_TOPIC, partition_of(group, count)).await;
        stalls.reports.retain(|(_, report)| report.kind == Kind::Coordinator.as_str());
        stalls.saved_tails.clear();
        stalls
    }

    /// The findings of one node, and the stalls of other nodes that involve it.
    pub async fn of_node(caller: &Caller, id: NodeId) -> Self {
        let mut stalls = Self::in_cluster(caller).await;
        stalls.reports.retain(|(node, report)| *node == id || report.peer == Some(id));
        stalls.saved_tails.retain(|(node, _)| *node == id);
        stalls.states.retain(|state| state.node_id == id.0);
        stalls.omitted = 0;
        stalls
    }

    /// The stalls of the responding node.
    pub fn local(caller: &Caller) -> Self {
        let request = Request { partition: None, skips_states: true };
        let response = caller.peers().ok().map(|peers| rpc::serve(peers.stalls(), request));
        Self::new(caller.image(), vec![(caller.node_id(), response)])
    }

    async fn gather(caller: &Caller, nodes: BTreeSet<NodeId>, request: Request) -> Self {
        let Ok(peers) = caller.peers() else { return Self::default() };
        let responses = nodes.into_iter().map(|node| async move {
            match node == caller.node_id() {
                true => (node, Some(rpc::serve(peers.stalls(), request))),
                false => (node, rpc::read(peers, node, request).await),
            }
        });
        let responses = join_all(responses).await;
        Self::new(caller.image(), responses)
    }

    fn new(image: Arc<MetadataImage>, responses: Vec<(NodeId, Option<Response>)>) -> Self {
        let mut stalls = Self { image, ..Self::default() };
        for (node, response) in responses {
            let Some(response) = response else {
                stalls.unchecked.push(node);
                continue;
            };
            stalls.saved_tails.extend(response.saved_tails.into_iter().map(|tail| (node, tail)));
            stalls.add_states(node, &response.states.unwrap_or_default());
            stalls.omitted += usize::from(response.omitted);
            stalls.reports.extend(response.reports.into_iter().map(|report| (node, report)));
        }
        stalls.saved_tails.sort_by_key(|(_, tail)| tail.rank());
        stalls.reports.sort_by_key(|(_, report)| Kind::ALL.iter().position(|kind| kind.as_str() == report.kind));
        stalls
    }

    /// One sentence for each of the first `count` stalls, and one that counts the others.
    pub fn sentences(&self, count: usize) -> Vec<String> {
        let listed = self.reports.iter().take(count).map(|(node, report)| self.sentence(*node, report));
        let others = self.reports.len().saturating_sub(count) + self.omitted;
        listed.chain((others > 0).then(|| format!("other stalls: {others}"))).collect()
    }

    /// The warnings of a node's readiness check.
    pub fn warnings(&self) -> Vec<String> {
        self.sentences(LISTED_MAX)
    }

    fn sentence(&self, node: NodeId, report: &Report) -> String {
        let partition = report.partition.map(|id| format!(" {}", self.partition_name(id)));
        format!(
            "node {node} has failed to {}{} for {}: {}",
            escape(&report.action),
            partition.unwrap_or_default(),
            age(report.seconds),
            escape(&report.cause)
        )
    }

    fn partition_name(&self, id: TopicIdPartition) -> String {
        self.topic_name(id).map_or_else(|| id.to_string(), |topic| format!("{topic}-{}", id.partition))
    }

    fn topic_name(&self, id: TopicIdPartition) -> Option<&str> {
        self.image.topics.by_id(id.topic_id).map(|topic| &*topic.name)
    }

    /// The topics that the stalls name, sorted.
    pub fn topics(&self) -> Vec<&str> {
        let names = self.reports.iter().filter_map(|(_, report)| self.topic_name(report.partition?));
        Vec::from_iter(names.collect::<BTreeSet<_>>())
    }

    /// The command that shows more about the first stall.
    pub fn next_step(&self) -> Option<String> {
        let (node, report) = self.reports.first()?;
        Some(match report.partition.and_then(|id| Some((self.topic_name(id)?, id.partition))) {
            Some((topic, number)) => {
                let why = shell::command("rookery why partition {} {}", &[&topic, &number]);
                format!("`{why}`; check the log of node {node}")
            }
            None => format!("`rookery health` on node {node} lists its stalls; check its log"),
        })
    }

    /// Why one replica of a partition does not catch up, if it is stalled.
    fn replica_cause(&self, id: TopicIdPartition, state: &PartitionRegistration, replica: NodeId) -> Option<String> {
        let holds_back = |(node, report): &&(NodeId, Report)| {
            let is_about_it = *node == replica || (*node == state.leader && report.peer == Some(replica));
            is_about_it && concerns(*node, report, id, state)
        };
        self.reports.iter().find(holds_back).map(|(node, report)| self.sentence(*node, report))
    }

    /// The replicas of a partition that are outside the ISR and stalled.
    pub fn stalled_replicas(&self, id: TopicIdPartition, state: &PartitionRegistration) -> Vec<NodeId> {
        let outside = state.replicas.iter().copied().filter(|replica| !state.isr.contains(replica));
        outside.filter(|replica| self.replica_cause(id, state, *replica).is_some()).collect()
    }

    /// Why a reassignment makes no progress, if it does not.
    pub fn reassignment_cause(&self, image: &MetadataImage, id: TopicIdPartition) -> Option<String> {
        let state = image.partition(id).filter(|state| state.is_reassigning())?;
        if !state.has_leader() {
            return Some("the partition has no leader".to_owned());
        }
        state.target().into_iter().filter(|replica| !state.isr.contains(replica)).find_map(|replica| {
            match is_unfenced(image, replica) {
                true => self.replica_cause(id, state, replica),
                // A reassignment can complete without a former replica that is down.
                false => state.adding.contains(&replica).then(|| format!("broker {replica} is fenced")),
            }
        })
    }

    /// Adds the stalls to an explanation, whose subject is then not healthy.
    pub fn explain(&self, mut why: Why) -> Why {
        let reason = |text| Reason { time: None, event: None, text };
        why.because.extend(self.saved_tail_sentences(LISTED_MAX).into_iter().map(reason));
        let Some((node, report)) = self.reports.first() else { return why };
        why.healthy = false;
        why.summary = format!("{}; {}", why.summary.trim_start_matches("healthy: "), self.sentence(*node, report));
        why.because.extend(self.sentences(LISTED_MAX).into_iter().map(reason));
        if let Some(choices) = self.choices() {
            why.waiting_for = Some("an unclean election".to_owned());
            why.what_to_do = Some(choices);
        }
        why.what_to_do.get_or_insert_with(|| format!("check the log of node {node}; it retries by itself"));
        why
    }
}

/// Whether a stall of `node` names the partition, or is that of the stream that replicates it.
fn concerns(node: NodeId, report: &Report, id: TopicIdPartition, state: &PartitionRegistration) -> bool {
    match report.partition {
        Some(partition) => partition == id,
        None => {
            let is_stream = report.kind == Kind::Replication.as_str() && report.peer == Some(state.leader);
            is_stream && state.replicas.contains(&node)
        }
    }
}

fn is_unfenced(image: &MetadataImage, id: NodeId) -> bool {
    image.cluster.broker(id).is_some_and(|broker| !broker.fenced)
}

fn age(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200.. => format!("{} h", seconds / 3600),
    }
}
