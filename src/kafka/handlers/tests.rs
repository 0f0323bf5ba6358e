//! Sends every advertised API and version in its wire format, and checks that the response can be
//! encoded in the request's version and decoded again.
//!
//! The submodules share its `Fixture`: one broker, `ME`, with a fake controller.

#[path = "authentication_tests.rs"]
mod authentication_tests;
#[path = "consumer_group_tests.rs"]
mod consumer_group_tests;
#[path = "dispatch_tests.rs"]
mod dispatch_tests;
#[path = "produce_tests.rs"]
mod produce_tests;
#[path = "produce_transaction_tests.rs"]
mod produce_transaction_tests;
#[path = "quota_tests.rs"]
mod quota_tests;
#[path = "share_delivery_tests.rs"]
mod share_delivery_tests;
#[path = "share_group_tests.rs"]
mod share_group_tests;
#[path = "streams_group_tests.rs"]
mod streams_group_tests;
#[path = "transaction_tests.rs"]
mod transaction_tests;
#[path = "version_tests.rs"]
mod version_tests;

use super::*;
use crate::net::{ConnectionInfo, Handled, RequestBudget, RequestHandler};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, ready};
use parking_lot::Mutex;
use rookery_base::config::{ServerConfig, Settings};
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_broker::{ControllerChannel, Departures, Metadata, MetadataCell, ProducerIds, QuorumAdmin, Registration};
use rookery_coordinator::group::GroupConfig;
use rookery_coordinator::transaction::{MarkerWriter, TransactionConfig};
use rookery_coordinator::{Elections, GroupElections};
use rookery_peer::{
    AddressBook, ClosedReason, Direction, Lane, LocalIdentity, PeerConfig, PeerEvent, PeerEvents, PeerIdentity,
    PeerPool,
};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use rookery_protocol::codec::{Records, SmolStr};
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{
    self as wire, AlterPartitionReassignmentsRequest, ApiKey, ApiVersionsRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteGroupsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeClusterRequest,
    DescribeConfigsRequest, DescribeGroupsRequest, DescribeLogDirsRequest, DescribeProducersRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, FetchRequest, FindCoordinatorRequest, HeartbeatRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest,
    ListOffsetsRequest, ListPartitionReassignmentsRequest, MetadataRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, OffsetForLeaderEpochRequest, ProduceRequest, Request, SyncGroupRequest, request_frame,
};
use rookery_protocol::versions::{self, APIS};
use rookery_raft::controller::security_control::{SecurityCommand, SecurityResponse};
use rookery_raft::controller::{
    CommandResponse, ControllerCommand, ControllerError, ControllerRequest, ControllerResponse, ElectedLeader,
    ElectionRequest, LogProgress, NewPartitions, PartitionReassignment, QuorumDescription, TopicCreated, TopicDeleted,
    TopicRef,
};
use rookery_raft::delta::MetadataPublisher;
use rookery_raft::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, TopicId, TopicPartition,
};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{Address, ConfigResource, FeatureLevel, MetadataRecord};
use rookery_replica::testing::*;
use rookery_storage::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

// Far longer than any expected wait: a test that reaches it has failed.
const LONG: Duration = Duration::from_secs(60);

/// A fixed metadata image, and a controller that responds to requests without writing to a log.
struct FixedMetadata(watch::Sender<Arc<MetadataImage>>);

impl Metadata for FixedMetadata {
    fn image(&self) -> Arc<MetadataImage> {
        self.0.borrow().clone()
    }
    fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.0.subscribe()
    }
    fn applied(&self, _: MetadataOffset) -> BoxFuture<'static, ()> {
        ready(()).boxed()
    }
    fn controller(&self) -> Option<NodeId> {
        Some(ME)
    }
    fn another_controller(&self, _: NodeId) -> BoxFuture<'static, ()> {
        pending().boxed()
    }
    fn controller_was_wrong(&self, _: NodeId) {}
    fn report_stalled_image(&self) {}
    fn cluster_id(&self) -> Option<ClusterId> {
        self.image().cluster.cluster_id()
    }
    fn submit(&self, request: ControllerRequest) -> BoxFuture<'static, Result<ControllerResponse, ControllerError>> {
        let reply = match request {
            ControllerRequest::CreateTopics(request) => {
                ControllerResponse::CreateTopics(request.topics.iter().map(|topic| created(&topic.name)).collect())
            }
            ControllerRequest::DeleteTopics { topics } => {
                ControllerResponse::DeleteTopics(topics.iter().map(deleted).collect())
            }
            ControllerRequest::CreatePartitions(request) => {
                let outcome = |topic: &NewPartitions| match topic.count {
                    1 => Err(ControllerError::InvalidPartitions("it has 1".to_owned())),
                    _ => Ok(()),
                };
                ControllerResponse::CreatePartitions(request.topics.iter().map(outcome).collect())
            }
            ControllerRequest::IncrementalAlterConfigs(request) => {
                ControllerResponse::AlterConfigs(request.resources.iter().map(|_| Ok(())).collect())
            }
            ControllerRequest::AlterConfigs(request) => {
                ControllerResponse::AlterConfigs(request.resources.iter().map(|_| Ok(())).collect())
            }
            ControllerRequest::UpdateFeatures(_) | ControllerRequest::UnregisterBroker { .. } => {
                ControllerResponse::Done
            }
            ControllerRequest::DescribeQuorum => ControllerResponse::DescribeQuorum(quorum()),
            ControllerRequest::ElectLeaders(request) => {
                let all = || vec![TopicPartition { topic: "t".into(), partition: 0 }];
                let partitions = request.partitions.unwrap_or_else(all).into_iter();
                let unclean = request.election == ElectionRequest::Unclean;
                ControllerResponse::ElectLeaders(partitions.map(|p| (p.clone(), elected(&p, unclean))).collect())
            }
            ControllerRequest::AlterPartitionReassignments(request) => {
                ControllerResponse::AlterPartitionReassignments(request.partitions.iter().map(reassigned).collect())
            }
            ControllerRequest::AllocateProducerIds { broker, .. } if self.image().cluster.broker(broker).is_none() => {
                return ready(Err(ControllerError::BrokerIdNotRegistered(broker))).boxed();
            }
            ControllerRequest::AllocateProducerIds { .. } => ControllerResponse::ProducerIds { first: 7, count: 100 },
            other => panic!("a handler requested {other:?}"),
        };
        ready(Ok(reply)).boxed()
    }
    fn submit_command(
        &self,
        command: ControllerCommand,
    ) -> BoxFuture<'static, Result<CommandResponse, ControllerError>> {
        let response = match command {
            ControllerCommand::Security(SecurityCommand::AlterQuotas { changes, .. }) => {
                Ok(CommandResponse::Security(SecurityResponse::Results(changes.iter().map(|_| Ok(())).collect())))
            }
            _ => Err(ControllerError::NotController),
        };
        ready(response).boxed()
    }
}

/// One voter that is caught up, and an observer that lags.
fn quorum() -> QuorumDescription {
    let progress = |id, log_end, caught_up| LogProgress {
        id,
        directory: DirectoryId::random(),
        address: Some(Address { host: "h".into(), port: 9192 }),
        log_end: MetadataOffset(log_end),
        heard: Some(Duration::ZERO),
        caught_up,
    };
    QuorumDescription {
        leader: ME,
        term: 3,
        committed: MetadataOffset(8),
        voters: vec![progress(ME, 9, Some(Duration::ZERO))],
        observers: vec![progress(OTHER, 5, None)],
    }
}

fn created(_name: &str) -> Result<TopicCreated, ControllerError> {
    Ok(TopicCreated { id: TOPIC, partitions: 1, replication_factor: 1 })
}

fn deleted(topic: &TopicRef) -> Result<TopicDeleted, ControllerError> {
    match topic {
        TopicRef::Name(name) => Ok(TopicDeleted { name: name.as_str().into(), id: TOPIC }),
        TopicRef::Id(_) => Err(ControllerError::UnknownTopicId),
    }
}

/// Partition 0 needs a leader, 1 has no eligible replica, 2 lacks its preferred replica, 3 needs no
/// election, and for 4 the controller is not ready. No other partition exists.
fn elected(of: &TopicPartition, unclean: bool) -> Result<ElectedLeader, ControllerError> {
    match (&*of.topic, of.partition) {
        ("t", 0) => Ok(ElectedLeader { leader: ME, unclean }),
        ("t", 1) => Err(ControllerError::EligibleLeadersNotAvailable),
        ("t", 2) => Err(ControllerError::PreferredLeaderNotAvailable),
        ("t", 3) => Err(ControllerError::ElectionNotNeeded),
        ("t", 4) => Err(ControllerError::NotReady("later".to_owned())),
        _ => Err(ControllerError::UnknownTopicOrPartition),
    }
}

/// There is one partition, and it has no reassignment in progress.
fn reassigned(requested: &PartitionReassignment) -> Result<(), ControllerError> {
    match (&*requested.partition.topic, requested.partition.partition, &requested.replicas) {
        ("t", 0, Some(_)) => Ok(()),
        ("t", 0, None) => Err(ControllerError::NoReassignmentInProgress),
        _ => Err(ControllerError::UnknownTopicOrPartition),
    }
}

/// A broker with the topics `t` and `__consumer_offsets`, one partition each, which it leads.
struct Fixture {
    handlers: Handlers,
    connection: Arc<ConnectionInfo>,
    metadata: Arc<FixedMetadata>,
    group_elections: Arc<GroupElections>,
    departures: Arc<Departures>,
    budget: RequestBudget,
    /// Limits the producers that markers add.
    producer_budget: StateBudget,
    stalls: rookery_base::stalls::Stalls,
    /// The API keys and versions that were sent.
    covered: Mutex<BTreeSet<(i16, i16)>>,
    _stop: DropGuard,
}

impl Fixture {
    fn start() -> Self {
        Self::start_with(vec![])
    }

    /// A cluster that has finalized neither transactions nor the newer kinds of groups.
    fn unfinalized() -> Self {
        Self::start_with(FeatureLevel::METADATA_3.as_newest())
    }

    fn start_with(more: Vec<MetadataRecord>) -> Self {
        let (store, mut log) = (store(), Log::new());
        let replicas = start(&store);
        let groups = GroupConfig { initial_rebalance_delay: Duration::ZERO, ..GroupConfig::default() };
        let groups = Arc::new(GroupCoordinator::new(
            groups,
            Default::default(),
            || 7,
            StateBudget::unlimited(StateKind::Groups),
        ));
        let elections = Arc::new(GroupElections::new(replicas.clone(), groups.clone()));
        let stop = CancellationToken::new();
        tokio::spawn(elections.clone().run(stop.clone()));
        tokio::spawn(stop.clone().run_until_cancelled_owned(commit_on(store)));
        log.register(&replicas, 1);
        for records in [
            vec![MetadataRecord::UnfenceBroker { id: ME, epoch: BrokerEpoch(1) }],
            alone("t", TOPIC),
            alone("__consumer_offsets", OTHER_TOPIC),
            more,
        ] {
            let delta = log.entry(&records);
            replicas.on_metadata_update(&delta, &log.0);
            elections.on_metadata_update(&delta, &log.0);
        }
        let group_elections = elections;
        let identity = LocalIdentity::new(PeerIdentity {
            cluster_id: None,
            node_id: ME,
            directory_id: DirectoryId::NONE,
            incarnation: IncarnationId::NONE,
            broker_epoch: BrokerEpoch(1),
        });
        let (book, events) = (AddressBook::new(), PeerEvents::new());
        let pool = PeerPool::new(identity, book, PeerConfig::default(), events, Arc::new(|| 0.5), None);
        let metadata = Arc::new(FixedMetadata(watch::Sender::new(log.0)));
        let quorum = QuorumAdmin::new(ME, BTreeMap::new(), MetadataCell::default(), pool.clone());
        let channel = ControllerChannel::new(ME, metadata.clone(), pool.clone());
        let (_, registration) = watch::channel(Some(Registration { id: ME, epoch: BrokerEpoch(1) }));
        let producer_ids = ProducerIds::new(channel.clone(), registration);
        let config = Arc::new(ServerConfig::new(Settings::default()).expect("the defaults are sound"));
        let departures = Departures::new();
        let broker = Broker::new(config, quorum, metadata.clone(), channel, producer_ids, departures.clone());
        let producer_budget = StateBudget::new(StateKind::Producers, 1 << 20);
        let producers = Arc::new(rookery_replica::ProducerAdmission::new(&producer_budget, &replicas.directory()));
        let transactions = Arc::new(TransactionCoordinator::new(
            TransactionConfig::new(&broker.config).unwrap(),
            MarkerWriter { broker: broker.clone(), replicas: replicas.clone(), groups: groups.clone(), producers },
            &pool,
            StateBudget::unlimited(StateKind::Transactions),
        ));
        let elections = Arc::new(Elections::new(replicas.clone(), transactions.clone()));
        elections.on_metadata_update(&Log(metadata.image()).entry(&[]), &metadata.image());
        tokio::spawn(elections.run(stop.clone()));
        let peer = "127.0.0.1:1".parse().expect("an address");
        Self {
            handlers: Handlers::new(broker, replicas, groups).with_transactions(transactions),
            connection: Arc::new(ConnectionInfo {
                id: 1,
                peer,
                listener: "PLAINTEXT".into(),
                meter: Default::default(),
            }),
            metadata,
            group_elections,
            departures,
            budget: RequestBudget::new(8 << 20),
            producer_budget,
            stalls: pool.stalls().clone(),
            covered: Mutex::default(),
            _stop: stop.drop_guard(),
        }
    }

    /// Gives the handlers, but not the replicas, an image in which a config is set or deleted.
    fn set_config(&self, resource: ConfigResource, name: &str, value: Option<&str>) {
        let mut log = Log(self.metadata.image());
        log.entry(&[MetadataRecord::Config { resource, name: name.into(), value: value.map(Into::into) }]);
        self.metadata.0.send_replace(log.0);
    }

    /// Sends the request and decodes the response; `None` if the request has no response by design.
    async fn request<R: Request>(&self, version: i16, request: &R) -> Option<R::Response> {
        let name = R::KEY.name();
        let frame = request_frame(request, version, 5, Some("me"));
        let frame = frame.unwrap_or_else(|error| panic!("{name} {version}: {error}")).into_bytes();
        let frame = frame.slice(4..);
        let held = self.budget.take(frame.len()).await;
        let mut handled = self.handlers.handle(&self.connection, frame, held).await;
        self.covered.lock().insert((R::KEY as i16, version));
        loop {
            match handled {
                Handled::Later(later) => {
                    let reply = tokio::time::timeout(LONG, later).await;
                    handled = reply.unwrap_or_else(|_| panic!("{name} {version} gets no response"));
                }
                Handled::Reply(reply) => {
                    let read = wire::header::read_response::<R>(reply.frame.into_bytes().slice(4..), version);
                    let (header, reply) = read.unwrap_or_else(|error| panic!("{name} {version}: {error}"));
                    assert_eq!(header.correlation_id, 5);
                    return Some(reply);
                }
                Handled::NoReply => return None,
                Handled::Close(why) => panic!("{name} {version}: {why}"),
            }
        }
    }

    /// Sends an empty request first, then `request`.
    async fn request_after_empty<R: Request>(&self, version: i16, request: &R) -> R::Response {
        self.request(version, &R::default()).await;
        self.request(version, request).await.expect("a response")
    }
}

#[tokio::test]
async fn a_fetch_of_a_leaderless_partition_has_no_leader_hint() {
    let id = TopicId(Uuid::from_u128(9));
    let mut records = vec![registration(OTHER, 2)];
    records.extend(topic("offline", id, NodeId::NONE));
    let f = Fixture::start_with(records);
    let partition = wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = wire::fetch::FetchTopic { topic_id: id.0, partitions: vec![partition], ..Default::default() };
    let response = f.request(16, &FetchRequest { topics: vec![topic], ..Default::default() }).await.unwrap();
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(data.current_leader, wire::fetch::LeaderIdAndEpoch::default(), "only the default is not encoded");
}

/// KIP-951: the error names the leader, so the client needs no Metadata request.
#[tokio::test]
async fn produce_and_fetch_to_a_non_leader_return_the_current_leader() {
    let (id, epoch) = (TopicId(Uuid::from_u128(9)), BrokerEpoch(2));
    let mut more = vec![registration(OTHER, epoch.0), MetadataRecord::UnfenceBroker { id: OTHER, epoch }];
    more.extend(topic("elsewhere", id, OTHER));
    let f = Fixture::start_with(more);
    let refused = ErrorCode::NotLeaderOrFollower.code();
    for version in 3..=13 {
        let records = Some(Records::from(batch(&[1000])));
        let partition = wire::produce::PartitionProduceData { index: 0, records };
        let topic = wire::produce::TopicProduceData {
            name: "elsewhere".into(),
            topic_id: id.0,
            partition_data: vec![partition],
        };
        let request = ProduceRequest { acks: -1, timeout_ms: 5000, topic_data: vec![topic], ..Default::default() };
        let reply = f.request(version, &request).await.expect("a response");
        let of_partition = &reply.responses[0].partition_responses[0];
        let leader = (of_partition.current_leader.leader_id, of_partition.current_leader.leader_epoch);
        let reported = reply.node_endpoints.iter().map(|e| (e.node_id, e.host.to_string())).collect::<Vec<_>>();
        let expected =
            if version >= 10 { ((OTHER.0, 0), vec![(OTHER.0, "host-2".to_owned())]) } else { ((-1, -1), vec![]) };
        assert_eq!((of_partition.error_code, (leader, reported)), (refused, expected), "Produce {version}");
    }
    for version in 4..=18 {
        let partition = wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
        let topic = wire::fetch::FetchTopic { topic: "elsewhere".into(), topic_id: id.0, partitions: vec![partition] };
        let request = FetchRequest { max_wait_ms: 100, min_bytes: 1, topics: vec![topic], ..Default::default() };
        let reply = f.request(version, &request).await.expect("a response");
        let of_partition = &reply.responses[0].partitions[0];
        let leader = (of_partition.current_leader.leader_id, of_partition.current_leader.leader_epoch);
        let reported = reply.node_endpoints.iter().map(|e| (e.node_id, e.host.to_string())).collect::<Vec<_>>();
        let leader_expected = if version >= 16 { (OTHER.0, 0) } else { (-1, -1) };
        let endpoints_expected = if version >= 16 { vec![(OTHER.0, "host-2".to_owned())] } else { vec![] };
        assert_eq!(
            (of_partition.error_code, leader, reported),
            (refused, leader_expected, endpoints_expected),
            "Fetch {version}"
        );
    }
}

#[tokio::test]
async fn a_topic_can_be_requested_by_id_with_an_empty_name() {
    let by_id = |id: TopicId| wire::metadata::MetadataRequestTopic { name: Some("".into()), topic_id: id.0 };
    let request = MetadataRequest { topics: Some(vec![by_id(TOPIC), by_id(OTHER_TOPIC)]), ..Default::default() };
    let reply = Fixture::start().request(12, &request).await.expect("a response");
    let names: Vec<_> = reply.topics.iter().map(|topic| topic.name.as_deref()).collect();
    assert_eq!(names, [Some("t"), Some("__consumer_offsets")]);
}

/// Without ACLs, all operations are authorized. User interfaces hide those that are not reported.
#[tokio::test]
async fn authorized_operations_are_reported_on_request() {
    let f = Fixture::start();
    // One bit for each ACL operation code.
    let (on_topic, on_cluster) = (0b1101_1111_1000, 0b1_1111_1010_0000);
    let named = |name: &str| wire::metadata::MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![named("t")]),
        include_topic_authorized_operations: true,
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let reply = f.request(10, &request).await.expect("a response");
    assert_eq!(
        (reply.topics[0].topic_authorized_operations, reply.cluster_authorized_operations),
        (on_topic, on_cluster)
    );
    let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    assert_eq!(f.request(2, &request).await.expect("a response").cluster_authorized_operations, on_cluster);
    let topic = wire::describe_topic_partitions::TopicRequest { name: "t".into() };
    let request = DescribeTopicPartitionsRequest { topics: vec![topic], response_partition_limit: 9, cursor: None };
    assert_eq!(f.request(0, &request).await.expect("a response").topics[0].topic_authorized_operations, on_topic);
}

/// Kafka returns null for an absent list and `[]` for an empty one. Some clients distinguish them.
#[tokio::test]
async fn null_and_empty_are_as_in_kafka() {
    let f = Fixture::start();
    let requested = wire::metadata::MetadataRequestTopic { name: None, topic_id: Uuid::from_u128(77) };
    let request = MetadataRequest { topics: Some(vec![requested]), ..Default::default() };
    let topic = f.request(12, &request).await.expect("a response").topics.remove(0);
    assert_eq!((topic.error_code, topic.name), (ErrorCode::UnknownTopicId.code(), None));
    for (isolation_level, aborted) in [(0, None), (1, Some(0))] {
        let fetch_partition = |partition| wire::fetch::FetchPartition { partition, ..Default::default() };
        let topic = wire::fetch::FetchTopic {
            topic: "t".into(),
            partitions: vec![fetch_partition(0), fetch_partition(9)],
            ..Default::default()
        };
        let request = FetchRequest { isolation_level, topics: vec![topic], ..Default::default() };
        let partitions = f.request(11, &request).await.expect("a response").responses.remove(0).partitions;
        let found = partitions.iter().map(|p| p.aborted_transactions.as_ref().map(Vec::len));
        assert_eq!(
            found.collect::<Vec<_>>(),
            [aborted, Some(0)],
            "isolation level {isolation_level}, an unknown partition"
        );
    }
    let topics = vec![wire::create_topics::CreatableTopic { name: "__cluster_metadata".into(), ..Default::default() }];
    let refused = f.request(7, &CreateTopicsRequest { topics, ..Default::default() }).await.expect("a response");
    assert!(refused.topics[0].error_code != OK && refused.topics[0].configs == Some(vec![]), "{refused:?}");
}

/// The records are in the log by then. Waiting frames would fill the budget, and the broker would
/// stop reading other clients' requests.
#[tokio::test]
async fn a_produce_releases_its_frame_while_it_waits_for_the_high_watermark() {
    let id = TopicId(Uuid::from_u128(9));
    let mut more = vec![registration(OTHER, 2), MetadataRecord::UnfenceBroker { id: OTHER, epoch: BrokerEpoch(2) }];
    more.extend(topic("waits", id, ME));
    let f = Fixture::start_with(more);
    let partition = |name: &str, id: TopicId, timestamps: &[i64]| wire::produce::TopicProduceData {
        name: name.into(),
        topic_id: id.0,
        partition_data: vec![wire::produce::PartitionProduceData {
            index: 0,
            records: Some(Records::from(batch(timestamps))),
        }],
    };
    let waits = partition("waits", id, &[1000; 50_000]);
    let elsewhere = partition("not there", TopicId(Uuid::from_u128(10)), &[1000; 500]);
    for (acks, version, topics) in [(-1, 9, vec![&waits]), (-1, 13, vec![&waits, &elsewhere]), (1, 13, vec![&waits])] {
        let topic_data: Vec<_> = topics.into_iter().cloned().collect();
        let partition_count = topic_data.len();
        let request = ProduceRequest { acks, timeout_ms: 300_000, topic_data, ..Default::default() };
        let frame = request_frame(&request, version, 5, Some("me")).expect("a frame").into_bytes().slice(4..);
        drop(request);
        let held = f.budget.take(frame.len()).await;
        assert!(f.budget.in_use() > 300_000);
        let handled = f.handlers.handle(&f.connection, frame.clone(), held).await;
        let Handled::Later(waiting) = handled else { panic!("the response must wait for replication") };
        assert!(frame.is_unique(), "acks={acks}: nothing refers to the frame");
        assert_eq!(f.budget.in_use(), partition_count * memory::WAITING_BYTES, "acks={acks}");
        drop(waiting);
        assert_eq!(f.budget.in_use(), 0);
    }
}

/// Later requests on the same connection wait too, but the delay does not repeat for them.
#[tokio::test(start_paused = true)]
async fn metadata_that_names_a_disconnected_leader_is_delayed_for_two_seconds_at_most() {
    let f = Fixture::start();
    let (connections, heard) = broadcast::channel(4);
    tokio::spawn(f.departures.clone().follow(heard, CancellationToken::new()));
    let mut doubts = f.departures.changes();
    let me = PeerIdentity {
        cluster_id: None,
        node_id: ME,
        directory_id: DirectoryId::NONE,
        incarnation: IncarnationId::NONE,
        broker_epoch: BrokerEpoch(1),
    };
    let began = Instant::now();
    let lost = PeerEvent::Closed {
        peer: me,
        lane: Lane::Control,
        direction: Direction::Inbound,
        reason: ClosedReason::Lost,
        at: began,
    };
    connections.send(lost).expect("a subscriber");
    doubts.changed().await.expect("the leader is in doubt");
    let named = wire::metadata::MetadataRequestTopic { name: Some("t".into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![named]), ..Default::default() };
    let mut took = Vec::new();
    for _ in 0..2 {
        f.request(12, &request).await.expect("a response");
        took.push(began.elapsed());
    }
    let bound = Duration::from_secs(2);
    assert!(took[0] >= bound && took.iter().all(|at| *at < bound + Duration::from_millis(100)), "{took:?}");
}

#[tokio::test]
async fn delete_records_refuses_internal_compacted_unknown_and_non_leader_partitions() {
    let (elsewhere, compacted) = (TopicId(Uuid::from_u128(9)), TopicId(Uuid::from_u128(10)));
    let mut more = topic("elsewhere", elsewhere, OTHER);
    more.extend(alone("compacted", compacted));
    more.push(MetadataRecord::Config {
        resource: ConfigResource::topic("compacted"),
        name: "cleanup.policy".to_owned(),
        value: Some("compact".to_owned()),
    });
    let f = Fixture::start_with(more);
    let partition = |partition_index, offset| wire::delete_records::DeleteRecordsPartition { partition_index, offset };
    let named = |name: &str, partitions| wire::delete_records::DeleteRecordsTopic { name: name.into(), partitions };
    let topics = vec![
        named("t", vec![partition(0, 0), partition(1, 0), partition(-1, 0)]),
        named("compacted", vec![partition(0, -7)]),
        named("elsewhere", vec![partition(0, 0)]),
        named("__consumer_offsets", vec![partition(0, 0)]),
        named("not there", vec![partition(0, 0)]),
        named("t", vec![partition(0, 1)]),
    ];
    let reply = f.request(2, &DeleteRecordsRequest { topics, timeout_ms: 5000 }).await.expect("a response");
    let results = reply.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.name.as_str(), p)));
    let results: Vec<_> = results.map(|(topic, p)| (topic, p.partition_index, p.error_code, p.low_watermark)).collect();
    use ErrorCode as E;
    let expected = [
        ("__consumer_offsets", 0, E::InvalidTopicException),
        ("compacted", 0, E::PolicyViolation),
        ("elsewhere", 0, E::NotLeaderOrFollower),
        ("not there", 0, E::UnknownTopicOrPartition),
        ("t", -1, E::UnknownTopicOrPartition),
        ("t", 0, E::OffsetOutOfRange), // its last entry applies: there is no record 0 to delete
        ("t", 1, E::UnknownTopicOrPartition),
    ];
    assert_eq!(results, expected.map(|(topic, partition, error)| (topic, partition, error.code(), -1)));
}

#[tokio::test]
async fn batches_are_stored_with_the_topics_compression_type() {
    let config = |name: &str, value: &str| MetadataRecord::Config {
        resource: ConfigResource::topic("t"),
        name: name.into(),
        value: Some(value.into()),
    };
    let f = Fixture::start_with(vec![config("compression.type", "zstd"), config("compression.zstd.level", "1")]);
    let sent = batch(&[1000, 3000]);
    let partition = wire::produce::PartitionProduceData { index: 0, records: Some(Records::from(sent.clone())) };
    let topic =
        wire::produce::TopicProduceData { name: "t".into(), topic_id: TOPIC.0, partition_data: vec![partition] };
    let request = ProduceRequest { acks: -1, timeout_ms: 5000, topic_data: vec![topic], ..Default::default() };
    let reply = f.request(13, &request).await.expect("a response");
    assert_eq!(reply.responses[0].partition_responses[0].error_code, OK);
    let partition = wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = wire::fetch::FetchTopic { topic: "t".into(), topic_id: TOPIC.0, partitions: vec![partition] };
    let request = FetchRequest { max_wait_ms: 100, min_bytes: 1, topics: vec![topic], ..Default::default() };
    let reply = f.request(18, &request).await.expect("a response");
    let records = reply.responses[0].partitions[0].records.clone().expect("records").into_bytes();
    let stored = RecordBatch::parse(records).expect("one batch");
    stored.check().expect("its checksum is right");
    assert_eq!(stored.header().compression().expect("a codec"), Compression::Zstd);
    let sent = RecordBatch::parse(sent).expect("one batch");
    let records = |batch: &RecordBatch| {
        batch.records(1 << 20).expect("unpacks").map(|r| r.expect("a record").value).collect::<Vec<_>>()
    };
    assert_eq!(records(&stored), records(&sent));
}

/// Commits the in-memory store every millisecond, so that appends become durable.
async fn commit_on(store: Arc<MemoryStore>) {
    loop {
        store.commit();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

const OK: i16 = 0;

/// Sends one version of an API that needs no group, and checks the response.
async fn check_api(f: &Fixture, key: ApiKey, version: i16) {
    match key {
        ApiKey::ApiVersions => {
            let request = ApiVersionsRequest {
                client_software_name: "test".into(),
                client_software_version: "1".into(),
                ..Default::default()
            };
            let reply = f.request_after_empty(version, &request).await;
            assert!(reply.error_code == OK && reply.api_keys.len() == APIS.len());
            let lowest_level = reply.supported_features.iter().map(|feature| feature.min_version).min();
            assert_eq!(lowest_level, (version >= 3).then_some(i16::from(version == 3)), "version {version}");
        }
        ApiKey::AlterReplicaLogDirs => {
            use wire::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
            let described = f.request(1, &DescribeLogDirsRequest::default()).await.expect("a response");
            let topic = AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0, 9] };
            let paths = [described.results[0].log_dir.clone(), "/another".into()];
            let dirs = paths.map(|path| AlterReplicaLogDir { path, topics: vec![topic.clone()] }).to_vec();
            let response = f.request_after_empty(version, &wire::AlterReplicaLogDirsRequest { dirs }).await;
            let codes: Vec<_> = response.results.iter().flat_map(|t| &t.partitions).map(|p| p.error_code).collect();
            let not_found = ErrorCode::LogDirNotFound.code();
            assert_eq!(codes, [OK, ErrorCode::UnknownTopicOrPartition.code(), not_found, not_found]);
        }
        ApiKey::Produce => {
            let partition =
                wire::produce::PartitionProduceData { index: 0, records: Some(Records::from(batch(&[1000, 3000]))) };
            let topic = wire::produce::TopicProduceData {
                name: "t".into(),
                topic_id: TOPIC.0,
                partition_data: vec![partition],
            };
            let request = ProduceRequest { acks: -1, timeout_ms: 5000, topic_data: vec![topic], ..Default::default() };
            let reply = f.request_after_empty(version, &request).await;
            assert_eq!(reply.responses[0].partition_responses[0].error_code, OK, "{version}");
        }
        ApiKey::Fetch => {
            let fetch_partition = |partition| wire::fetch::FetchPartition {
                partition,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            };
            let topic = wire::fetch::FetchTopic {
                topic: "t".into(),
                topic_id: TOPIC.0,
                partitions: vec![fetch_partition(0), fetch_partition(9)],
            };
            let request = FetchRequest { max_wait_ms: 100, min_bytes: 1, topics: vec![topic], ..Default::default() };
            let reply = f.request_after_empty(version, &request).await;
            assert!(reply.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
        }
        ApiKey::ListOffsets => {
            let requested = |(partition_index, timestamp)| wire::list_offsets::ListOffsetsPartition {
                partition_index,
                timestamp,
                ..Default::default()
            };
            // The timestamps -2, -1 and -3 select the earliest offset, the latest, and that of the
            // highest timestamp.
            let partitions = [(0, -2), (0, -1), (0, -3), (0, 2000), (9, -1)].into_iter().map(requested).collect();
            let topics = vec![wire::list_offsets::ListOffsetsTopic { name: "t".into(), partitions }];
            let reply = f.request_after_empty(version, &ListOffsetsRequest { topics, ..Default::default() }).await;
            assert_eq!(reply.topics[0].partitions[0].error_code, OK);
        }
        ApiKey::Metadata => {
            let named =
                |name: &str| wire::metadata::MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
            let topics = Some(vec![named("t"), named("not there"), named("__consumer_offsets")]);
            let request = MetadataRequest { topics, ..Default::default() };
            let reply = f.request_after_empty(version, &request).await;
            assert!(reply.brokers.len() == 1 && reply.topics[0].partitions[0].leader_id == ME.0);
        }
        ApiKey::CreatePartitions => {
            let topic = |name: &str, count| wire::create_partitions::CreatePartitionsTopic {
                name: name.into(),
                count,
                assignments: None,
            };
            let topics =
                vec![topic("u", 2), topic("t", 3), topic("__consumer_offsets", 9), topic("u", 3), topic("v", 1)];
            let reply = f.request_after_empty(version, &CreatePartitionsRequest { topics, ..Default::default() }).await;
            let codes: Vec<_> = reply.results.iter().map(|r| (r.name.as_str(), r.error_code)).collect();
            let (invalid, full) = (ErrorCode::InvalidRequest.code(), ErrorCode::InvalidPartitions.code());
            assert_eq!(codes, [("u", invalid), ("__consumer_offsets", invalid), ("t", OK), ("v", full)]);
        }
        ApiKey::CreateTopics => {
            let topics = vec![wire::create_topics::CreatableTopic {
                name: "new".into(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }];
            let reply = f.request_after_empty(version, &CreateTopicsRequest { topics, ..Default::default() }).await;
            assert_eq!(reply.topics[0].error_code, OK);
        }
        ApiKey::DeleteRecords => {
            let partition = wire::delete_records::DeleteRecordsPartition { partition_index: 0, offset: 2 };
            let topic = wire::delete_records::DeleteRecordsTopic { name: "t".into(), partitions: vec![partition] };
            let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 5000 };
            let reply = f.request_after_empty(version, &request).await;
            let result = &reply.topics[0].partitions[0];
            assert_eq!((result.error_code, result.low_watermark), (OK, 2), "the Produce cases wrote these records");
        }
        ApiKey::DeleteTopics => {
            let named = wire::delete_topics::DeleteTopicState { name: Some("t".into()), ..Default::default() };
            let request = match version {
                6.. => DeleteTopicsRequest { topics: vec![named, Default::default()], ..Default::default() },
                _ => DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() },
            };
            assert_eq!(f.request_after_empty(version, &request).await.responses[0].error_code, OK);
        }
        ApiKey::InitProducerId => {
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            let reply = f.request_after_empty(version, &request).await;
            assert!(reply.error_code == OK && reply.producer_id >= 7);
            let request = InitProducerIdRequest { transactional_id: Some("tx".into()), ..Default::default() };
            assert_eq!(
                f.request_after_empty(version, &request).await.error_code,
                ErrorCode::InvalidTransactionTimeout.code()
            );
            let refused = Fixture::unfinalized().request_after_empty(version, &request).await;
            let code = ErrorCode::TransactionalIdAuthorizationFailed.code();
            assert_eq!(refused.error_code, code, "a client would retry any other error");
        }
        ApiKey::OffsetForLeaderEpoch => {
            let requested = |partition| wire::offset_for_leader_epoch::OffsetForLeaderPartition {
                partition,
                leader_epoch: 0,
                ..Default::default()
            };
            let topic = wire::offset_for_leader_epoch::OffsetForLeaderTopic {
                topic: "t".into(),
                partitions: vec![requested(0), requested(9)],
            };
            let reply = f
                .request_after_empty(
                    version,
                    &OffsetForLeaderEpochRequest { topics: vec![topic], ..Default::default() },
                )
                .await;
            assert_eq!(reply.topics[0].partitions[0].error_code, OK);
        }
        ApiKey::DescribeConfigs => {
            // Resource types: 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
            let resource = |resource_type, name: &str| wire::describe_configs::DescribeConfigsResource {
                resource_type,
                resource_name: name.into(),
                configuration_keys: None,
            };
            let resources =
                [(2, "t"), (4, "1"), (32, "g"), (16, "s"), (4, "7"), (4, "x"), (32, ""), (8, "7"), (2, "?")];
            let resources = resources.map(|(kind, name)| resource(kind, name)).to_vec();
            let include_documentation = version >= 3;
            let request = DescribeConfigsRequest { resources, include_synonyms: true, include_documentation };
            let reply = f.request_after_empty(version, &request).await;
            let codes: Vec<_> = reply.results.iter().map(|r| r.error_code).collect();
            let (invalid, illegal) = (ErrorCode::InvalidRequest.code(), ErrorCode::InvalidTopicException.code());
            assert_eq!(codes, [OK, OK, OK, OK, invalid, invalid, invalid, invalid, illegal]);
            let of_broker = |name: &str| {
                let found = reply.results[1].configs.iter().find(|config| config.name == name);
                found.unwrap_or_else(|| panic!("{name} is not described"))
            };
            let (password, threads) = (of_broker("ssl.key.password"), of_broker("num.io.threads"));
            assert!(password.is_sensitive && password.value.is_none() && password.read_only && !threads.read_only);
            assert_eq!(of_broker("broker.rack").value, None, "as Kafka says \"not set\"");
            if include_documentation {
                assert_eq!((password.config_type, threads.config_type), (9, 3));
                let reported = threads.documentation.as_deref().unwrap_or_default();
                assert!(reported.starts_with("No effect: "), "{reported}");
            }
        }
        ApiKey::ListConfigResources => {
            let requested = |resource_types| wire::ListConfigResourcesRequest { resource_types };
            let listed = |reply: &wire::ListConfigResourcesResponse| -> Vec<(i8, SmolStr)> {
                reply.config_resources.iter().map(|r| (r.resource_type, r.resource_name.clone())).collect()
            };
            let reply = f.request_after_empty(version, &requested(vec![])).await;
            let all = vec![(2, "__consumer_offsets".into()), (2, "t".into()), (4, "1".into()), (8, "1".into())];
            assert_eq!((reply.error_code, listed(&reply)), (OK, if version == 0 { vec![] } else { all }));
            if version > 0 {
                assert_eq!(listed(&f.request_after_empty(version, &requested(vec![4])).await), [(4, "1".into())]);
                let unknown = f.request_after_empty(version, &requested(vec![4, 77])).await;
                assert_eq!(unknown.error_code, ErrorCode::UnsupportedVersion.code());
            }
        }
        ApiKey::DescribeQuorum => {
            let topic = |topic_name: &str| wire::describe_quorum::RequestTopicData {
                topic_name: topic_name.into(),
                partitions: vec![Default::default()],
            };
            let requested = |name| wire::DescribeQuorumRequest { topics: vec![topic(name)] };
            let reply = f.request_after_empty(version, &requested("__cluster_metadata")).await;
            let reported = &reply.topics[0].partitions[0];
            assert_eq!(
                (reply.error_code, reported.error_code, reported.leader_id, reported.leader_epoch),
                (OK, OK, ME.0, 3)
            );
            let ends = [&reported.current_voters, &reported.observers].map(|replicas| replicas[0].log_end_offset);
            assert_eq!((reported.high_watermark, ends), (9, [10, 6]), "Kafka reports exclusive end offsets");
            assert_eq!(reply.nodes.len(), usize::from(version >= 2));
            let unknown = f.request_after_empty(version, &requested("t")).await.topics[0].partitions[0].error_code;
            assert_eq!(unknown, ErrorCode::UnknownTopicOrPartition.code());
        }
        ApiKey::UnregisterBroker => {
            assert_eq!(
                f.request_after_empty(version, &wire::UnregisterBrokerRequest { broker_id: 2 }).await.error_code,
                OK
            );
        }
        ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter => {
            // A successful change needs a quorum, so the integration tests cover it.
            let other = Some("other".into());
            let add = wire::AddRaftVoterRequest { cluster_id: other.clone(), ..Default::default() };
            let remove = wire::RemoveRaftVoterRequest { cluster_id: other, ..Default::default() };
            let reported = match key {
                ApiKey::AddRaftVoter => f.request_after_empty(version, &add).await.error_code,
                _ => f.request_after_empty(version, &remove).await.error_code,
            };
            assert_eq!(reported, ErrorCode::InconsistentClusterId.code());
        }
        ApiKey::UpdateFeatures => {
            let update = |upgrade_type| wire::update_features::FeatureUpdateKey {
                feature: "metadata.version".into(),
                max_version_level: 1,
                upgrade_type,
                ..Default::default()
            };
            let requested =
                |kind| wire::UpdateFeaturesRequest { feature_updates: vec![update(kind)], ..Default::default() };
            let reply = f.request_after_empty(version, &requested(1)).await;
            assert_eq!((reply.error_code, reply.results.len()), (OK, usize::from(version < 2)));
            if version > 0 {
                let refused = f.request_after_empty(version, &requested(0)).await.error_code;
                assert_eq!(refused, ErrorCode::InvalidUpdateVersion.code());
            }
        }
        ApiKey::AlterConfigs => {
            let config = |value: Option<&str>| wire::alter_configs::AlterableConfig {
                name: "retention.ms".into(),
                value: value.map(Into::into),
            };
            let resource = |name: &str, configs| wire::alter_configs::AlterConfigsResource {
                resource_type: 2,
                resource_name: name.into(),
                configs,
            };
            let resources = vec![
                resource("t", vec![config(Some("1"))]),
                resource("u", vec![config(None)]),
                resource("v", vec![config(Some("1")), config(Some("2"))]),
            ];
            let request = wire::AlterConfigsRequest { resources, ..Default::default() };
            let codes: Vec<_> =
                f.request_after_empty(version, &request).await.responses.iter().map(|r| r.error_code).collect();
            assert_eq!(codes, [OK, ErrorCode::InvalidRequest.code(), ErrorCode::InvalidRequest.code()]);
        }
        ApiKey::IncrementalAlterConfigs => {
            let change = |value: Option<&str>| wire::incremental_alter_configs::AlterableConfig {
                name: "retention.ms".into(),
                config_operation: 0,
                value: value.map(Into::into),
            };
            let resource = |resource_type, name: &str, value| wire::incremental_alter_configs::AlterConfigsResource {
                resource_type,
                resource_name: name.into(),
                configs: vec![change(value)],
            };
            let resources = vec![
                resource(2, "t", Some("1")),
                resource(2, "t", Some("2")),
                resource(2, "v", Some("1")),
                resource(4, "7", Some("1")),
                resource(2, "u", None),
                resource(2, "__consumer_offsets", Some("1")),
                resource(77, "t", Some("1")),
            ];
            let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
            let reply = f.request_after_empty(version, &request).await;
            let invalid = ErrorCode::InvalidRequest.code();
            let codes: Vec<_> = reply.responses.iter().map(|r| (r.resource_type, r.error_code)).collect();
            let expected = [(2, invalid), (2, invalid), (2, OK), (4, invalid), (2, invalid), (2, OK), (77, invalid)];
            assert_eq!(codes, expected);
        }
        ApiKey::ElectLeaders => {
            let topic =
                |topic: &str, partitions| wire::elect_leaders::TopicPartitions { topic: topic.into(), partitions };
            // The long name must not reach the controller, which would get it once per partition.
            let endless = "x".repeat(30_000);
            let topics = vec![topic("t", vec![0, 1, 2, 3, 4]), topic("u", vec![0]), topic(&endless, vec![7, 8])];
            let mut request = ElectLeadersRequest { topic_partitions: Some(topics), ..Default::default() };
            let codes = |reply: &wire::ElectLeadersResponse| -> Vec<(SmolStr, Vec<i16>)> {
                let of =
                    |results: &[wire::elect_leaders::PartitionResult]| results.iter().map(|r| r.error_code).collect();
                reply.replica_election_results.iter().map(|t| (t.topic.clone(), of(&t.partition_result))).collect()
            };
            use ErrorCode as E;
            let errors = [
                E::None,
                E::EligibleLeadersNotAvailable,
                E::PreferredLeaderNotAvailable,
                E::ElectionNotNeeded,
                E::RequestTimedOut,
            ];
            let of_t = errors.map(ErrorCode::code).to_vec();
            let unknown = E::UnknownTopicOrPartition.code();
            let expected =
                vec![("t".into(), of_t), ("u".into(), vec![unknown]), (endless.as_str().into(), vec![unknown; 2])];
            let reply = f.request_after_empty(version, &request).await;
            assert_eq!((reply.error_code, codes(&reply)), (OK, expected.clone()));
            let first = &reply.replica_election_results[0].partition_result;
            assert!(first[0].error_message.is_none() && first[1].error_message.is_some());
            let all = ElectLeadersRequest { topic_partitions: None, ..request.clone() };
            assert_eq!(codes(&f.request(version, &all).await.expect("a response")), [("t".into(), vec![OK])]);
            if version >= 1 {
                request.election_type = 1;
                assert_eq!(codes(&f.request(version, &request).await.expect("a response")), expected);
                request.election_type = 2;
                let reply = f.request(version, &request).await.expect("a response");
                assert_eq!((reply.error_code, codes(&reply)), (E::InvalidRequest.code(), vec![]));
            }
        }
        ApiKey::AlterPartitionReassignments => {
            let partition = |partition_index, replicas| wire::alter_partition_reassignments::ReassignablePartition {
                partition_index,
                replicas,
            };
            let topic = |name: &str, partitions| wire::alter_partition_reassignments::ReassignableTopic {
                name: name.into(),
                partitions,
            };
            let of_t = vec![partition(0, Some(vec![1])), partition(0, None), partition(9, None)];
            let topics = vec![topic("no topic's name", vec![partition(0, None)]), topic("t", of_t)];
            let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
            let reply = f.request_after_empty(version, &request).await;
            let codes = |at: usize| reply.responses[at].partitions.iter().map(|p| p.error_code).collect::<Vec<_>>();
            let unknown = ErrorCode::UnknownTopicOrPartition.code();
            assert_eq!(codes(0), [unknown]);
            assert_eq!(codes(1), [OK, ErrorCode::NoReassignmentInProgress.code(), unknown]);
        }
        ApiKey::ListPartitionReassignments => {
            let reply = f.request_after_empty(version, &ListPartitionReassignmentsRequest::default()).await;
            assert!(reply.topics.is_empty(), "no reassignment is in progress");
        }
        ApiKey::DescribeCluster => {
            assert_eq!(f.request_after_empty(version, &DescribeClusterRequest::default()).await.brokers.len(), 1);
        }
        ApiKey::DescribeLogDirs => {
            let named = |topic: &str, partitions| wire::describe_log_dirs::DescribableLogDirTopic {
                topic: topic.into(),
                partitions,
            };
            let some =
                DescribeLogDirsRequest { topics: Some(vec![named("t", vec![9, 0, 0]), named("not there", vec![0])]) };
            let names = |reply: &wire::DescribeLogDirsResponse| -> Vec<(SmolStr, usize)> {
                assert_eq!((reply.error_code, reply.results.len(), reply.results[0].error_code), (OK, 1, OK));
                reply.results[0].topics.iter().map(|topic| (topic.name.clone(), topic.partitions.len())).collect()
            };
            let reply = f.request_after_empty(version, &some).await;
            assert_eq!(names(&reply), [("t".into(), 1)]);
            let partition = &reply.results[0].topics[0].partitions[0];
            assert!(partition.partition_size > 0 && partition.offset_lag == 0 && !partition.is_future_key);
            let all = f.request(version, &DescribeLogDirsRequest { topics: None }).await.expect("a response");
            assert_eq!(names(&all), [("__consumer_offsets".into(), 1), ("t".into(), 1)]);
        }
        ApiKey::DescribeProducers => {
            let mut records = RecordBatchBuilder::new().producer(9, 3, 0);
            for _ in 0..8 {
                records.push(1234, None, Some(b"v"), &[]);
            }
            let options = acks_of_leader(LeaderEpoch::NONE);
            let partition = f.handlers.replicas.partition(P).expect("a replica");
            partition.append_as_leader(records.build().expect("a batch").into_bytes(), options).expect("appended");
            let named = |name: &str, partition_indexes| wire::describe_producers::TopicRequest {
                name: name.into(),
                partition_indexes,
            };
            let topics = vec![named("t", vec![0, 9, 0]), named("not there", vec![0]), named("nowhere", vec![0])];
            let reply = f.request_after_empty(version, &DescribeProducersRequest { topics }).await;
            let all = reply.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.name.as_str(), p)));
            let codes: Vec<_> = all.map(|(topic, p)| (topic, p.partition_index, p.error_code)).collect();
            let (unknown, illegal) =
                (ErrorCode::UnknownTopicOrPartition.code(), ErrorCode::InvalidTopicException.code());
            assert_eq!(codes, [("not there", 0, illegal), ("nowhere", 0, unknown), ("t", 0, OK), ("t", 9, unknown)]);
            let expected = wire::describe_producers::ProducerState {
                producer_id: 9,
                producer_epoch: 3,
                last_sequence: 7,
                last_timestamp: 1234,
                coordinator_epoch: -1,
                current_txn_start_offset: -1,
            };
            assert_eq!(reply.topics[2].partitions[0].active_producers, [expected]);
        }
        ApiKey::DescribeClientQuotas => {
            let response = f.request_after_empty(version, &wire::DescribeClientQuotasRequest::default()).await;
            assert_eq!(response.entries, Some(vec![]));
        }
        ApiKey::AlterClientQuotas => {
            let request = wire::AlterClientQuotasRequest { entries: vec![Default::default()], validate_only: false };
            assert_eq!(f.request_after_empty(version, &request).await.entries[0].error_code, OK);
            let refused = Fixture::unfinalized().request_after_empty(version, &request).await;
            assert_eq!(refused.entries[0].error_code, ErrorCode::UnsupportedVersion.code());
        }
        ApiKey::DescribeAcls => {
            let response = f.request_after_empty(version, &wire::DescribeAclsRequest::default()).await;
            assert_eq!(response.error_code, ErrorCode::SecurityDisabled.code());
        }
        ApiKey::CreateAcls => {
            let response =
                f.request_after_empty(version, &wire::CreateAclsRequest { creations: vec![Default::default()] }).await;
            assert_eq!(response.results[0].error_code, ErrorCode::SecurityDisabled.code());
        }
        ApiKey::DeleteAcls => {
            let response =
                f.request_after_empty(version, &wire::DeleteAclsRequest { filters: vec![Default::default()] }).await;
            assert_eq!(response.filter_results[0].error_code, ErrorCode::SecurityDisabled.code());
        }
        ApiKey::DescribeTopicPartitions => {
            let named = |name: &str| wire::describe_topic_partitions::TopicRequest { name: name.into() };
            let request =
                DescribeTopicPartitionsRequest { topics: vec![named("t"), named("not there")], ..Default::default() };
            assert_eq!(f.request_after_empty(version, &request).await.topics.len(), 2);
        }
        _ => {} // the group APIs are tested below
    }
}

/// Runs a group from its first join to its deletion, in API versions up to `newest`.
async fn group(f: &Fixture, newest: i16) {
    let group_id = SmolStr::new(format!("g{newest}"));
    let of = |key: ApiKey| {
        let row = versions::api(key).expect("it is offered");
        newest.clamp(*row.accepted.start(), *row.accepted.end())
    };

    let version = of(ApiKey::FindCoordinator);
    let request = match version {
        4.. => FindCoordinatorRequest { coordinator_keys: vec![group_id.clone()], ..Default::default() },
        _ => FindCoordinatorRequest { key: group_id.clone(), ..Default::default() },
    };
    let reply = f.request_after_empty(version, &request).await;
    assert_eq!(reply.coordinators.first().map_or(reply.node_id, |c| c.node_id), ME.0);
    if version >= 1 {
        let of_transactions = FindCoordinatorRequest { key_type: 1, ..request };
        let reply = Fixture::unfinalized().request_after_empty(version, &of_transactions).await;
        let code = reply.coordinators.first().map_or(reply.error_code, |c| c.error_code);
        let retriable = ErrorCode::from_code(code).is_none_or(ErrorCode::is_retriable);
        assert!(code != OK && !retriable, "the error must not be retriable: {code}");
    }

    let protocol =
        wire::join_group::JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::from_static(b"m") };
    let mut request = JoinGroupRequest {
        group_id: group_id.clone(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let joined = loop {
        let reply = f.request_after_empty(of(ApiKey::JoinGroup), &request).await;
        match ErrorCode::from_code(reply.error_code) {
            Some(ErrorCode::MemberIdRequired) => request.member_id = reply.member_id,
            Some(ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator) => tokio::task::yield_now().await,
            _ => break reply,
        }
    };
    assert_eq!((joined.error_code, joined.members.len()), (OK, 1), "{joined:?}");
    let (member_id, generation_id) = (joined.member_id, joined.generation_id);

    let assignment = wire::sync_group::SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: Bytes::from_static(b"a"),
    };
    let request = SyncGroupRequest {
        group_id: group_id.clone(),
        generation_id,
        member_id: member_id.clone(),
        assignments: vec![assignment],
        ..Default::default()
    };
    assert_eq!(f.request_after_empty(of(ApiKey::SyncGroup), &request).await.assignment, Bytes::from_static(b"a"));
    let request = HeartbeatRequest {
        group_id: group_id.clone(),
        generation_id,
        member_id: member_id.clone(),
        ..Default::default()
    };
    assert_eq!(f.request_after_empty(of(ApiKey::Heartbeat), &request).await.error_code, OK);
    let version = of(ApiKey::DescribeGroups);
    let groups = vec![group_id.clone(), "none".into()];
    let request = DescribeGroupsRequest { groups, include_authorized_operations: version >= 3 };
    let described = f.request_after_empty(version, &request).await.groups.swap_remove(0);
    let operations = if version >= 3 { 0b1101_0100_1000 } else { i32::MIN };
    assert_eq!((described.members.len(), described.authorized_operations), (1, operations));
    let listed = f.request_after_empty(of(ApiKey::ListGroups), &ListGroupsRequest::default()).await;
    assert!(listed.groups.iter().any(|group| group.group_id == group_id));

    let partition = wire::offset_commit::OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 3,
        ..Default::default()
    };
    let topic = wire::offset_commit::OffsetCommitRequestTopic {
        name: "t".into(),
        topic_id: TOPIC.0,
        partitions: vec![partition],
    };
    let request = OffsetCommitRequest {
        group_id: group_id.clone(),
        generation_id_or_member_epoch: generation_id,
        member_id: member_id.clone(),
        topics: vec![topic],
        ..Default::default()
    };
    let reply = f.request_after_empty(of(ApiKey::OffsetCommit), &request).await;
    assert_eq!(reply.topics[0].partitions[0].error_code, OK);
    fetch_offsets(f, of(ApiKey::OffsetFetch), &group_id).await;

    let named = |partition_index| wire::offset_delete::OffsetDeleteRequestPartition { partition_index };
    let topic =
        wire::offset_delete::OffsetDeleteRequestTopic { name: "t".into(), partitions: vec![named(0), named(9)] };
    let delete = OffsetDeleteRequest { group_id: group_id.clone(), topics: vec![topic] };
    let codes = |reply: wire::OffsetDeleteResponse| -> Vec<i16> {
        assert_eq!(reply.error_code, OK);
        reply.topics[0].partitions.iter().map(|p| p.error_code).collect()
    };
    let (used, unknown) = (ErrorCode::GroupSubscribedToTopic.code(), ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(codes(f.request_after_empty(0, &delete).await), [used, unknown]);

    let version = of(ApiKey::LeaveGroup);
    let leaving = wire::leave_group::MemberIdentity { member_id: member_id.clone(), ..Default::default() };
    let request = match version {
        3.. => LeaveGroupRequest { group_id: group_id.clone(), members: vec![leaving], ..Default::default() },
        _ => LeaveGroupRequest { group_id: group_id.clone(), member_id, ..Default::default() },
    };
    assert_eq!(f.request_after_empty(version, &request).await.error_code, OK);
    assert_eq!(codes(f.request_after_empty(0, &delete).await), [OK, unknown]);
    let unknown_group =
        f.request(0, &OffsetDeleteRequest { group_id: "none".into(), ..delete }).await.expect("a response");
    assert_eq!((unknown_group.error_code, unknown_group.topics.len()), (ErrorCode::GroupIdNotFound.code(), 0));
    let request = DeleteGroupsRequest { groups_names: vec![group_id, "none".into()] };
    assert_eq!(f.request_after_empty(of(ApiKey::DeleteGroups), &request).await.results.len(), 2);
}

async fn fetch_offsets(f: &Fixture, version: i16, group_id: &SmolStr) {
    let offset = if version >= 8 {
        let topic = wire::offset_fetch::OffsetFetchRequestTopics {
            name: "t".into(),
            topic_id: TOPIC.0,
            partition_indexes: vec![0, 9],
        };
        let group = wire::offset_fetch::OffsetFetchRequestGroup {
            group_id: group_id.clone(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let reply =
            f.request_after_empty(version, &OffsetFetchRequest { groups: vec![group], ..Default::default() }).await;
        reply.groups[0].topics[0].partitions[0].committed_offset
    } else {
        let topic = wire::offset_fetch::OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0, 9] };
        let request =
            OffsetFetchRequest { group_id: group_id.clone(), topics: Some(vec![topic]), ..Default::default() };
        f.request_after_empty(version, &request).await.topics[0].partitions[0].committed_offset
    };
    assert_eq!(offset, 3, "version {version}");
}

#[tokio::test]
async fn every_advertised_version_of_every_api_gets_a_response() {
    let f = Fixture::start();
    for row in APIS {
        for version in row.accepted.clone() {
            check_api(&f, row.key, version).await;
            authentication_tests::as_anonymous(&f, row.key, version).await;
        }
    }
    for newest in 0..=10 {
        group(&f, newest).await;
    }
    let consumer_groups = consumer_group_tests::every_version().await;
    f.covered.lock().extend(consumer_groups);
    let share_delivery = share_delivery_tests::every_version().await;
    f.covered.lock().extend(share_delivery);
    let share_groups = share_group_tests::every_version().await;
    f.covered.lock().extend(share_groups);
    let streams_groups = streams_group_tests::every_version().await;
    f.covered.lock().extend(streams_groups);
    let transactional = transaction_tests::every_version().await;
    f.covered.lock().extend(transactional);
    let covered = f.covered.lock();
    for row in APIS {
        for version in row.accepted.clone() {
            assert!(covered.contains(&(row.key as i16, version)), "{} {version} was not sent", row.key.name());
        }
    }
}
