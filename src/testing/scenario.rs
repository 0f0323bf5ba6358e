//! A cluster for tests: a controller without a quorum, and the metadata image it produces. It has
//! the feature levels of a new cluster. Its clock stays at the time of each request.

use rookery_raft::controller::{
    AlterPartitionRequest, Author, Batch, BrokerHeartbeatRequest, CommandResponse, Controller, ControllerCommand,
    ControllerConfig, ControllerError, ControllerRequest, ControllerResponse, CreateTopicsRequest, DiskSpace,
    ElectLeadersRequest, ElectionRequest, FormRequest, IsrChange, NewTopic, RegisterBrokerRequest,
};
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, MetadataOffset, NodeId, QuorumNodeId, TopicIdPartition,
};
use rookery_raft::image::{MetadataImage, supported_features};
use rookery_raft::record::{
    Address, Directory, DirectoryState, FenceReason, LeaderRecoveryState, Listener, MetadataRecord, SecurityProtocol,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

pub struct Scenario {
    controller: Controller,
    pub image: Arc<MetadataImage>,
    pub now: Duration,
    /// The Kafka port that the next broker to register advertises.
    pub port: u16,
    pub epochs: BTreeMap<NodeId, BrokerEpoch>,
}

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(42));

fn directory(id: i32, state: DirectoryState) -> Directory {
    Directory { id: DirectoryId(Uuid::from_u128(1000 + id as u128)), state }
}

impl Scenario {
    /// A cluster whose brokers `1..=brokers` are unfenced. The time is 1970-01-01 12:00:00.
    pub fn with_brokers(brokers: i32) -> Self {
        let now = Duration::from_secs(12 * 3600);
        let mut scenario = Self {
            controller: Controller::new(ControllerConfig::default(), [7; 32]),
            image: MetadataImage::empty(),
            now,
            port: 9092,
            epochs: BTreeMap::new(),
        };
        scenario.controller.activate(1, &scenario.image, now);
        let voter = |id| QuorumNodeId { node_id: NodeId(id), directory_id: DirectoryId::NONE };
        let voters = (1..=brokers).map(voter).collect();
        scenario.request(ControllerRequest::Form(FormRequest { cluster_id: CLUSTER, voters }));
        (1..=brokers).for_each(|id| scenario.start(id));
        scenario
    }

    /// Decides a request and applies its records. Panics if the controller refuses it.
    pub fn request(&mut self, request: ControllerRequest) -> ControllerResponse {
        let decision = self.controller.decide(&self.image, &request, self.now);
        self.replay(&decision.records);
        decision.response.unwrap()
    }

    pub fn command(&mut self, command: ControllerCommand) -> Result<CommandResponse, ControllerError> {
        let author = Author { controller: NodeId::NONE, term: 1, unix_ms: self.now.as_millis() as i64 };
        let mut batch = Batch::new(author, self.image.clone());
        use ControllerCommand::{Mirror, Schemas, Tiering};
        let skips_events = matches!(command, Mirror(_) | Schemas(_) | Tiering(_));
        let response = self.controller.handle_command(&mut batch, command, self.now);
        if skips_events {
            // The batch's image lacks the causes, so these commands make no events.
            let offset = MetadataOffset(self.image.offset.0 + 1);
            self.image = Arc::new(MetadataImage { offset, ..MetadataImage::clone(batch.image()) });
        } else {
            self.replay(&batch.into_records());
        }
        response
    }

    /// Applies records to the image, as one batch at the next offset.
    pub fn replay(&mut self, records: &[MetadataRecord]) {
        if records.is_empty() {
            return;
        }
        let index = MetadataOffset(self.image.offset.0 + 1);
        let mut delta = MetadataDelta::new(self.image.clone());
        records.iter().for_each(|record| delta.replay(index, record).unwrap());
        self.image = Arc::new(delta.apply());
    }

    /// Registers a new incarnation of a broker, whose one log directory is in `state`.
    pub fn register(&mut self, id: i32, state: DirectoryState) {
        if let Some(epoch) = self.epochs.get(&NodeId(id)) {
            self.controller.heartbeat_connection_closed(NodeId(id), *epoch);
        }
        let request = RegisterBrokerRequest {
            cluster_id: CLUSTER,
            id: NodeId(id),
            incarnation: IncarnationId(Uuid::from_u128(self.image.offset.0 as u128 + 2)),
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "localhost".into(),
                port: self.port,
                security_protocol: SecurityProtocol::Plaintext,
            }],
            peer_address: Address { host: format!("node{id}"), port: 9192 },
            gossip_address: None,
            rack: None,
            features: supported_features(),
            directories: vec![directory(id, state)],
            in_doubt: Vec::new(),
            is_controller: true,
        };
        let ControllerResponse::RegisterBroker { epoch } = self.request(ControllerRequest::RegisterBroker(request))
        else {
            panic!("registered")
        };
        self.epochs.insert(NodeId(id), epoch);
    }

    /// Registers a broker and sends the heartbeat that unfences it.
    pub fn start(&mut self, id: i32) {
        self.register(id, DirectoryState::Online);
        self.beat(id, false);
    }

    /// Sends a heartbeat from a broker that has applied all metadata.
    pub fn beat(&mut self, id: i32, want_shutdown: bool) {
        self.request(ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
            id: NodeId(id),
            epoch: self.epochs[&NodeId(id)],
            applied_offset: self.image.offset,
            want_fence: false,
            want_shutdown,
            oldest_unfinished_commit: Duration::ZERO,
            disk_space: DiskSpace::Ample,
        }));
    }

    /// Fences a broker as if its process had died.
    pub fn kill(&mut self, id: i32) {
        let (id, epoch) = (NodeId(id), self.epochs[&NodeId(id)]);
        let why = FenceReason::ConnectionClosedAndRefused;
        self.request(ControllerRequest::FenceBroker { id, epoch, why });
    }

    /// Creates a topic with one partition on these brokers.
    pub fn create(&mut self, name: &str, replicas: &[i32]) {
        let assignment = replicas.iter().copied().map(NodeId).collect();
        let topic = NewTopic {
            name: name.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: BTreeMap::from([(0, assignment)]),
            configs: BTreeMap::new(),
        };
        self.request(ControllerRequest::CreateTopics(CreateTopicsRequest {
            topics: vec![topic],
            validate_only: false,
        }));
    }

    /// Sends an AlterPartition request for this ISR from the leader of the topic's partition 0.
    pub fn alter_isr(&mut self, topic: &str, isr: &[i32]) {
        let topic = self.image.topics.by_name(topic).unwrap();
        let p = topic.partitions[0].clone();
        let change = IsrChange {
            partition: TopicIdPartition { topic_id: topic.id, partition: 0 },
            leader_epoch: p.leader_epoch,
            partition_epoch: p.partition_epoch,
            isr: isr.iter().map(|id| (NodeId(*id), self.epochs[&NodeId(*id)])).collect(),
            recovery_state: LeaderRecoveryState::Recovered,
        };
        let (broker, epoch) = (p.leader, self.epochs[&p.leader]);
        self.request(ControllerRequest::AlterPartition(AlterPartitionRequest {
            broker,
            epoch,
            partitions: vec![change],
        }));
    }

    pub fn elect_uncleanly(&mut self) {
        let election = ElectionRequest::Unclean;
        self.request(ControllerRequest::ElectLeaders(ElectLeadersRequest { election, partitions: None }));
    }
}
