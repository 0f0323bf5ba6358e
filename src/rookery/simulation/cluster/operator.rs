//! The simulated operator: creates the topic, changes its configs, reassigns its replicas, requests
//! elections, removes voters, and adds nodes that have no vote as voters.

use super::machine::{Machine, Voting};
use super::{MIN_INSYNC, NODES, PARTITIONS, World};
use ControllerRequest::{AlterPartitionReassignments, CreateTopics, ElectLeaders, IncrementalAlterConfigs};
use rand::RngExt;
use rand::seq::SliceRandom;
use rookery_broker::VoterChange;
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest, ConfigChange, ConfigOp, ControllerRequest, CreateTopicsRequest,
    ElectLeadersRequest, ElectionRequest, IncrementalAlterConfigsRequest, NewTopic, PartitionReassignment,
};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::config_def::{
    DURABILITY, DURABILITY_FSYNC, DURABILITY_OS, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE,
};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_raft::record::{ConfigResource, FenceReason};
use std::collections::BTreeMap;
use tokio::task::JoinHandle;
use uuid::Uuid;

pub(super) const TOPIC: &str = "topic";
/// After healing, the operator requests an unclean election once a partition has been leaderless
/// for this many milliseconds.
const LEADERLESS_MAX: u64 = 5_000;

/// The operator's desired state. It sends requests until the metadata matches.
pub(super) struct DesiredState {
    min_insync: usize,
    /// The lowest `min_insync` so far: that number of replicas may have been enough for a commit.
    pub least_insync: usize,
    /// `durability` is `os`.
    os: bool,
    /// `durability` has been `os` at some time, so unsynced records may have been acknowledged.
    pub unsynced_counted: bool,
    /// `unclean.leader.election.enable` is true until this time.
    unclean_until: u64,
    /// A reassignment to start or end. It is requested once.
    moves: Vec<PartitionReassignment>,
    /// Requests an unclean election for partitions without a leader.
    election: bool,
    /// An unclean election was allowed or requested at least once.
    pub unclean_was_allowed: bool,
    /// The time since which some partition has had no leader.
    leaderless_since: Option<u64>,
    healing: bool,
    pending_request: Option<JoinHandle<()>>,
}

impl Default for DesiredState {
    fn default() -> Self {
        Self {
            min_insync: MIN_INSYNC,
            least_insync: MIN_INSYNC,
            os: false,
            unsynced_counted: false,
            unclean_until: 0,
            moves: Vec::new(),
            election: false,
            unclean_was_allowed: false,
            leaderless_since: None,
            healing: false,
            pending_request: None,
        }
    }
}

impl DesiredState {
    pub(super) fn heal(&mut self) {
        (self.min_insync, self.unclean_until, self.healing) = (MIN_INSYNC, 0, true);
    }
}

impl World {
    pub(super) fn operate(&mut self) {
        if self.topic.is_none() {
            self.create_topic();
        } else if self.now.is_multiple_of(50) {
            self.request_desired_state();
        }
        for at in 0..self.machines.len() {
            self.ensure_voter(at);
        }
    }

    /// Adds a node that is not among the voters. A wiped voter must regain its vote by itself.
    fn ensure_voter(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let directory_id = DirectoryId(Uuid::from_u128(machine.directory));
        let me = QuorumNodeId { node_id: machine.id, directory_id };
        // A response may have been lost, and a request without a response may still take effect, so
        // only the metadata shows the real state.
        let Some(voters) = self.history.newest().map(|image| image.cluster.voters()).filter(|v| !v.is_empty()) else {
            return;
        };
        let votes = voters.iter().any(|voter| voter.id == me);
        match &machine.voting {
            Voting::Votes if !votes => machine.voting = Voting::Without,
            Voting::Requested(task) if task.is_finished() => machine.voting = Voting::Without,
            // While the node's previous directory is still listed, the change is half done and also
            // needs a majority of the old voters.
            Voting::Without if votes && voters.iter().filter(|voter| voter.id.node_id == me.node_id).count() > 1 => {}
            Voting::Without if votes => machine.voting = Voting::Votes,
            // Only its wiped directory is listed, which the node must replace by itself.
            Voting::Without if voters.iter().any(|voter| voter.id.node_id == me.node_id) => {}
            Voting::Without if self.now.is_multiple_of(200) => {
                let Some(process) = machine.process.as_mut() else { return };
                if process.quorum().is_some_and(|quorum| quorum.no_vote().is_some()) {
                    // Send it through the node itself, which knows the candidates for controller.
                    process.wake_at(self.now);
                    machine.voting = Voting::Requested(process.change_voters(VoterChange::Add(me, None)));
                }
            }
            _ => {}
        }
    }

    /// Removes a voter, but only while all three are intact and vote.
    pub(super) fn request_voter_removal(&mut self, at: usize) {
        if self.machines.iter().any(|machine| machine.lost || !machine.voting.is_settled()) {
            return;
        }
        let (now, machine) = (self.now, &mut self.machines[at]);
        let node_id = machine.id;
        let Some(process) = machine.running() else { return };
        process.wake_at(now);
        let removal = VoterChange::Remove(QuorumNodeId { node_id, directory_id: DirectoryId::NONE });
        machine.voting = Voting::Requested(process.change_voters(removal));
        self.seen.add("removals");
    }

    pub(super) fn request_min_insync(&mut self) {
        self.seen.add("min_insync_changes");
        // The change clears an ELR that is no longer valid. If the ISR has just lost its disk, or
        // is about to discard a corrupt log, no candidate would remain.
        let in_danger = self.machines.iter().any(|machine| machine.lost) || !self.corrupt_batches.is_empty();
        let least = if in_danger { MIN_INSYNC } else { 1 };
        self.desired_state.min_insync = self.rng.random_range(least..=NODES as usize);
        self.desired_state.least_insync = self.desired_state.least_insync.min(self.desired_state.min_insync);
    }

    pub(super) fn request_unclean_elections(&mut self, until: u64) {
        self.seen.add("unclean_asked");
        self.desired_state.unclean_was_allowed = true;
        match self.chance(50) {
            true => self.enable_unclean_elections(until),
            false => self.desired_state.election = true,
        }
        // With `min.insync.replicas=1`, the other replicas soon lack committed records.
        if self.chance(50) && !self.machines.iter().any(|machine| machine.lost) {
            self.let_one_replica_do();
        }
    }

    /// Sets `unclean.leader.election.enable` until the given time.
    pub(super) fn enable_unclean_elections(&mut self, until: u64) {
        (self.desired_state.unclean_was_allowed, self.desired_state.unclean_until) = (true, until);
    }

    /// Requests `min.insync.replicas=1`.
    pub(super) fn let_one_replica_do(&mut self) {
        (self.desired_state.min_insync, self.desired_state.least_insync) = (1, 1);
    }

    /// Usually sets `durability=os`, which needs no sync. If every replica of a record then loses
    /// power, an election may lose it.
    pub(super) fn request_durability(&mut self) {
        self.seen.add("durability_changes");
        let os = self.chance(70);
        self.set_os_durability(os);
    }

    pub(super) fn set_os_durability(&mut self, os: bool) {
        self.desired_state.os = os;
        self.desired_state.unsynced_counted |= self.desired_state.os;
        self.desired_state.unclean_was_allowed |= self.desired_state.os;
    }

    /// Reassigns a random partition to random brokers, or cancels its reassignment.
    pub(super) fn request_reassignment(&mut self) {
        self.seen.add("moves");
        let partition = TopicPartition { topic: TOPIC.into(), partition: self.rng.random_range(0..PARTITIONS) };
        let mut brokers: Vec<NodeId> = (1..=NODES).map(NodeId).collect();
        brokers.shuffle(&mut self.rng);
        // Usually keep enough replicas to survive the loss of one disk.
        brokers.truncate(if self.chance(10) { 1 } else { self.rng.random_range(2..=brokers.len()) });
        if brokers.len() < MIN_INSYNC {
            self.desired_state.least_insync = 1;
        }
        let replicas = (!self.chance(20)).then_some(brokers);
        self.desired_state.moves.push(PartitionReassignment { partition, replicas });
    }

    /// Moves a partition to the machines with these indexes.
    pub(super) fn reassign(&mut self, partition: i32, machines: &[usize]) {
        let partition = TopicPartition { topic: TOPIC.into(), partition };
        let replicas = Some(machines.iter().map(|at| self.machines[*at].id).collect());
        self.desired_state.moves.push(PartitionReassignment { partition, replicas });
    }

    /// Fences a running broker sooner than the failure watcher would.
    pub(super) fn fence(&mut self, at: usize) {
        let broker = self.machines[at].process.as_ref().expect("the broker runs").identity();
        let why = FenceReason::SilentAndPingsUnanswered;
        self.submit(ControllerRequest::FenceBroker { id: broker.node_id, epoch: broker.broker_epoch, why });
    }

    /// The reassignments to request now. After the faults, they put each partition on all brokers.
    fn moves(&mut self, image: &MetadataImage) -> Vec<PartitionReassignment> {
        if !self.desired_state.healing {
            return std::mem::take(&mut self.desired_state.moves);
        }
        let Some(topic) = image.topics.by_name(TOPIC) else { return Vec::new() };
        let everywhere = |(partition, _)| PartitionReassignment {
            partition: TopicPartition { topic: topic.name.clone(), partition },
            replicas: Some((1..=NODES).map(NodeId).collect()),
        };
        let lacks_a_broker = |p: &PartitionRegistration| p.replicas.len() < NODES as usize || !p.removing.is_empty();
        topic.iter().filter(|(_, p)| lacks_a_broker(p)).map(everywhere).collect()
    }

    fn request_desired_state(&mut self) {
        if self.desired_state.pending_request.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let Some(image) = self.history.newest().cloned() else { return };
        let leaderless = image.topics.partitions().any(|(_, partition)| !partition.has_leader());
        self.desired_state.leaderless_since =
            self.desired_state.leaderless_since.filter(|_| leaderless).or(leaderless.then_some(self.now));
        // An earlier unclean election may have left a partition without any complete replica.
        let is_election_overdue = self.desired_state.healing
            && self.desired_state.unclean_was_allowed
            && self.desired_state.leaderless_since.is_some_and(|since| self.now > since + LEADERLESS_MAX);
        let request = if let Some(change) = self.config_change(&image) {
            let resources = vec![(ConfigResource::topic(TOPIC), vec![change])];
            IncrementalAlterConfigs(IncrementalAlterConfigsRequest { resources, validate_only: false })
        } else if leaderless && (self.desired_state.election || is_election_overdue) {
            self.desired_state.election = false;
            ElectLeaders(ElectLeadersRequest { election: ElectionRequest::Unclean, partitions: None })
        } else {
            let partitions = self.moves(&image);
            if partitions.is_empty() {
                return;
            }
            let allow_replication_factor_change = true;
            AlterPartitionReassignments(AlterPartitionReassignmentsRequest {
                partitions,
                allow_replication_factor_change,
            })
        };
        self.desired_state.pending_request = self.submit(request);
    }

    /// The change for the first topic config that differs from the desired state.
    fn config_change(&self, image: &MetadataImage) -> Option<ConfigChange> {
        let unclean = self.now < self.desired_state.unclean_until;
        let is_unclean = image.topic_config(TOPIC, UNCLEAN_LEADER_ELECTION_ENABLE) == Some("true");
        let change = |name: &str, value: String| ConfigChange { name: name.to_owned(), op: ConfigOp::Set(value) };
        if image.min_isr(TOPIC, usize::MAX) != self.desired_state.min_insync {
            return Some(change(MIN_INSYNC_REPLICAS, self.desired_state.min_insync.to_string()));
        }
        let durability = if self.desired_state.os { DURABILITY_OS } else { DURABILITY_FSYNC };
        if image.durability(TOPIC) != durability {
            return Some(change(DURABILITY, durability.to_owned()));
        }
        (unclean != is_unclean).then(|| change(UNCLEAN_LEADER_ELECTION_ENABLE, unclean.to_string()))
    }

    /// Sends the request to the active controller, if there is one.
    pub(super) fn submit(&mut self, request: ControllerRequest) -> Option<JoinHandle<()>> {
        let now = self.now;
        let active = self.machines.iter_mut().filter_map(Machine::running);
        let mut active = active.filter_map(|p| Some((p.quorum().filter(|q| q.is_active())?.clone(), p)));
        let (quorum, process) = active.next()?;
        process.wake_at(now);
        Some(process.spawn(async move { drop(quorum.submit(request).await) }))
    }

    fn create_topic(&mut self) {
        if let Some(image) = self.history.newest()
            && let Some(topic) = image.topics.by_name(TOPIC)
        {
            self.topic = Some(topic.id);
            for partition in 0..PARTITIONS {
                self.partitions.insert(TopicIdPartition { topic_id: topic.id, partition }, Default::default());
            }
            return;
        }
        if self.creating.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let ready = self.history.newest().is_some_and(|i| i.cluster.brokers().filter(|b| b.is_active()).count() == 3);
        if ready {
            let topic = NewTopic {
                name: TOPIC.into(),
                partitions: PARTITIONS,
                replication_factor: 3,
                assignments: BTreeMap::new(),
                configs: BTreeMap::new(),
            };
            self.creating =
                self.submit(CreateTopics(CreateTopicsRequest { topics: vec![topic], validate_only: false }));
        }
    }
}
