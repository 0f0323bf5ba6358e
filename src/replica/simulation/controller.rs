//! The controller of the replication simulation. Each decision of the production controller
//! (`Decider`) becomes the next entry of an in-memory metadata log.

use super::world::PARTITION;
use crate::leader::isr_task::{Consequence, consequence};
use crate::leader::state::{BrokerView, IsrProposal, PartitionState};
use crate::replica_manager::reconcile::{broker_views, partition_state};
use rookery_raft::controller::log_election::{ElectionCommand, LogReport};
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest, AlterPartitionRequest, Author, Batch, BrokerHeartbeatRequest,
    Controller as Decider, ControllerCommand, ControllerConfig, ControllerError, ControllerRequest, ControllerResponse,
    DiskSpace, ElectLeadersRequest, ElectionRequest, FormRequest, IsrChange, PartitionReassignment,
    RegisterBrokerRequest, UpdateDirectoriesRequest,
};
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, PartitionEpoch,
    QuorumNodeId, TopicPartition,
};
use rookery_raft::image::{MetadataImage, supported_features};
use rookery_raft::record::{
    Address, Directory, DirectoryState, FenceReason, LeaderRecoveryState, Listener, MetadataRecord, PartitionChange,
    PartitionRegistration, SecurityProtocol,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

pub const MIN_INSYNC: usize = 2;
const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(3));

/// The simulated partition's metadata after one entry of the log.
#[derive(Debug, Clone)]
pub struct Entry {
    pub state: PartitionState,
    pub elr: BTreeSet<NodeId>,
    pub brokers: BTreeMap<NodeId, BrokerView>,
    offset: MetadataOffset,
}

pub struct Controller {
    pub log: Vec<Entry>,
    decider: Decider,
    image: Arc<MetadataImage>,
    /// The image after each entry.
    pub images: Vec<Arc<MetadataImage>>,
    now: Duration,
}

impl Controller {
    /// These brokers are registered and unfenced, and all replicas are in sync.
    pub fn new(nodes: &[NodeId]) -> Self {
        Self::with(decider().comparing_logs(), nodes)
    }

    /// Like [`Self::new`], but the first ELR member that returns is elected, whatever its log has.
    pub fn trusting_the_elr(nodes: &[NodeId]) -> Self {
        Self::with(decider(), nodes)
    }

    fn with(mut decider: Decider, nodes: &[NodeId]) -> Self {
        let image = MetadataImage::empty();
        decider.activate(1, &image, Duration::ZERO);
        let mut controller = Self { log: Vec::new(), decider, images: Vec::new(), image, now: Duration::ZERO };
        let voter = QuorumNodeId { node_id: NodeId(0), directory_id: DirectoryId::NONE };
        let form = FormRequest { cluster_id: CLUSTER, voters: vec![voter] };
        controller.request(ControllerRequest::Form(form)).expect("formed");
        // Their epochs are 1, 2, 3.
        let epochs: Vec<BrokerEpoch> =
            nodes.iter().map(|id| controller.register(*id, directory(*id, 0), DirectoryState::Online)).collect();
        for (id, epoch) in nodes.iter().zip(epochs) {
            controller.heartbeat_at(*id, epoch, controller.image.offset);
        }
        let registration = PartitionRegistration {
            replicas: nodes.iter().copied().collect(),
            directories: nodes.iter().map(|id| directory(*id, 0)).collect(),
            isr: nodes.iter().copied().collect(),
            elr: Default::default(),
            last_known_elr: Default::default(),
            recovery_state: LeaderRecoveryState::Recovered,
            leader: nodes[0],
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            adding: Default::default(),
            removing: Default::default(),
        };
        controller.write(&[
            MetadataRecord::Topic { name: "topic".into(), id: PARTITION.topic_id },
            MetadataRecord::Partition { topic_id: PARTITION.topic_id, partition: 0, registration },
        ]);
        controller
    }

    /// Sets the controller's clock.
    pub fn at(&mut self, now: Duration) {
        self.now = now;
    }

    /// The newest entry.
    pub fn now(&self) -> &Entry {
        self.log.last().expect("there is a first entry")
    }

    fn request(&mut self, request: ControllerRequest) -> Result<ControllerResponse, ControllerError> {
        let decision = self.decider.decide(&self.image, &request, self.now);
        self.write(&decision.records);
        decision.response
    }

    fn write(&mut self, records: &[MetadataRecord]) {
        if records.is_empty() {
            return;
        }
        let index = MetadataOffset(self.image.offset.0 + 1);
        let mut delta = MetadataDelta::new(self.image.clone());
        records.iter().for_each(|record| delta.replay(index, record).expect("a decision can be applied"));
        self.image = Arc::new(delta.apply());
        if let Some(registration) = self.image.partition(PARTITION) {
            let state = partition_state(&self.image, PARTITION, registration);
            // Includes brokers whose replica is not assigned at the moment.
            let replicas = self.image.cluster.brokers().map(|broker| broker.id()).collect();
            let brokers = broker_views(&self.image, registration, &PartitionState { replicas, ..state.clone() });
            let elr = registration.elr.iter().copied().collect();
            self.images.push(self.image.clone());
            self.log.push(Entry { state, elr, brokers, offset: index });
        }
    }

    /// Whether another replica has all committed records, so that this broker may lose its disk.
    pub fn can_spare(&self, id: NodeId) -> bool {
        let now = self.now();
        now.state.isr.union(&now.elr).any(|other| *other != id)
    }

    pub fn fence(&mut self, id: NodeId) {
        let epoch = self.now().brokers[&id].epoch;
        let why = FenceReason::SilentAndPingsUnanswered;
        self.request(ControllerRequest::FenceBroker { id, epoch, why }).expect("fenced, or not unfenced");
    }

    /// A refusal changes nothing, and the broker repeats its command.
    fn command(&mut self, command: ControllerCommand) {
        let mut batch = Batch::new(Author { controller: NodeId::NONE, term: 1, unix_ms: 0 }, self.image.clone());
        if self.decider.handle_command(&mut batch, command, self.now).is_ok() {
            self.write(batch.records());
        }
    }

    pub fn mark_slow_disk(&mut self, broker: NodeId, is_slow: bool) {
        self.command(ControllerCommand::SlowDisk { broker, epoch: self.now().brokers[&broker].epoch, is_slow });
    }

    pub fn report_log(&mut self, broker: NodeId, epoch: BrokerEpoch, report: LogReport) {
        self.command(ControllerCommand::Election(ElectionCommand::Report { broker, epoch, logs: vec![report] }));
    }

    pub fn reassign(&mut self, replicas: &[NodeId]) {
        let partition = TopicPartition { topic: "topic".into(), partition: 0 };
        let partitions = vec![PartitionReassignment { partition, replicas: Some(replicas.to_vec()) }];
        let request = AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: true };
        self.request(ControllerRequest::AlterPartitionReassignments(request)).expect("a valid request");
    }

    /// Elects any live replica if the partition has no leader.
    pub fn elect_uncleanly(&mut self) {
        let request = ElectLeadersRequest { election: ElectionRequest::Unclean, partitions: None };
        self.request(ControllerRequest::ElectLeaders(request)).expect("a valid request");
    }

    /// Writes an unclean election of `leader`, also if the partition has a leader.
    pub fn choose_side(&mut self, leader: NodeId) {
        let state = &self.now().state;
        let change = PartitionChange {
            leader: Some(leader),
            leader_epoch: Some(state.leader_epoch.next()),
            isr: Some([leader].into_iter().collect()),
            elr: Some(Default::default()),
            last_known_elr: Some(Default::default()),
            recovery_state: Some(LeaderRecoveryState::Recovering),
            ..PartitionChange::new(PARTITION.topic_id, 0, state.partition_epoch.next())
        };
        self.write(&[MetadataRecord::PartitionChange(change)]);
    }

    pub fn last_unclean_epoch(&self) -> LeaderEpoch {
        self.image.topics.unclean_epoch(PARTITION).unwrap_or(LeaderEpoch::NONE)
    }

    /// A heartbeat of a broker that has applied this many entries.
    pub fn heartbeat(&mut self, id: NodeId, epoch: BrokerEpoch, applied: usize) {
        let applied = applied.checked_sub(1).map_or(MetadataOffset(-1), |last| self.log[last].offset);
        self.heartbeat_at(id, epoch, applied);
    }

    fn heartbeat_at(&mut self, id: NodeId, epoch: BrokerEpoch, applied_offset: MetadataOffset) {
        // The controller rightly rejects the request of an earlier incarnation.
        let _ = self.request(ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
            id,
            epoch,
            applied_offset,
            want_fence: false,
            want_shutdown: false,
            oldest_unfinished_commit: Duration::ZERO,
            disk_space: DiskSpace::Ample,
        }));
    }

    /// Registers a new incarnation of a broker.
    pub fn register(&mut self, id: NodeId, directory: DirectoryId, state: DirectoryState) -> BrokerEpoch {
        let request = RegisterBrokerRequest {
            cluster_id: CLUSTER,
            id,
            incarnation: IncarnationId::NONE,
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "h".into(),
                port: 1,
                security_protocol: SecurityProtocol::Plaintext,
            }],
            peer_address: Address { host: "h".into(), port: 1 },
            gossip_address: None,
            rack: None,
            features: supported_features(),
            directories: vec![Directory { id: directory, state }],
            in_doubt: Vec::new(),
            is_controller: false,
        };
        match self.request(ControllerRequest::RegisterBroker(request)) {
            Ok(ControllerResponse::RegisterBroker { epoch }) => epoch,
            other => panic!("a registration ended with {other:?}"),
        }
    }

    /// Reports that a running broker's store went offline, or was reopened.
    pub fn update_directory(&mut self, id: NodeId, epoch: BrokerEpoch, directory: DirectoryId, online: bool) {
        let state = if online { DirectoryState::Online } else { DirectoryState::Offline };
        let request = UpdateDirectoriesRequest {
            id,
            epoch,
            directories: vec![Directory { id: directory, state }],
            reopened: if online { vec![directory] } else { Vec::new() },
            lost: Vec::new(),
            renewed: Vec::new(),
        };
        // The controller rightly rejects the request of an earlier incarnation.
        let _ = self.request(ControllerRequest::UpdateDirectories(request));
    }

    /// `Err(true)`: the leader must roll back the proposal. `Err(false)`: it stays pending.
    pub fn alter_partition(&mut self, from: NodeId, epoch: BrokerEpoch, proposal: &IsrProposal) -> Result<(), bool> {
        let change = IsrChange {
            partition: PARTITION,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            isr: proposal.isr.clone(),
            recovery_state: LeaderRecoveryState::Recovered,
        };
        let request = AlterPartitionRequest { broker: from, epoch, partitions: vec![change] };
        let result = match self.request(ControllerRequest::AlterPartition(request)) {
            Ok(ControllerResponse::AlterPartition(mut results)) => results.remove(0).map(drop),
            Ok(other) => panic!("an ISR change got the response {other:?}"),
            Err(error) => Err(error),
        };
        result.map_err(|error| consequence(&error) == Consequence::RollBack)
    }
}

/// The `n`th disk of a broker.
pub fn directory(id: NodeId, n: u32) -> DirectoryId {
    DirectoryId(Uuid::from_u128(1000 * u128::from(n) + 10 + id.0.unsigned_abs() as u128))
}

fn decider() -> Decider {
    Decider::new(ControllerConfig::default(), [7; 32])
}
