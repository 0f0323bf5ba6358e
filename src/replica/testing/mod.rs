//! Test support: a broker's replicas on an in-memory store. The test drives metadata and time.
#![allow(clippy::unwrap_used, clippy::new_without_default, reason = "only tests call it")]

pub mod batches;
mod no_gap;
mod offload;

pub use no_gap::no_gap;
pub use offload::offload;

use super::consumer::fetch_session::SessionClient;
use super::error::ReplicaError;
use super::follower::fetcher::FetcherConfig;
use super::named_topic::{NamedPartition, NamedTopic};
use super::partition::leader_ops::{AppendRequest, RequiredAcks};
use super::partition::{Clock, ReplicaConfig};
use super::replica_lane::ReplicaLane;
use super::replica_manager::scrub::ScrubConfig;
use super::replica_manager::{ReplicaManager, ReplicaManagerConfig};
use crate::message::{CompactionStates, RunRequest};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_peer::{
    AddressBook, Carrier, Lane, LocalIdentity, PeerConfig, PeerError, PeerEvents, PeerIdentity, PeerPool, PeerService,
    ProbeOutcome, kind,
};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, PartitionEpoch, TopicId,
    TopicIdPartition,
};
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::image::{MetadataImage, supported_features};
use rookery_raft::record::{
    Address, FeatureLevel, Formation, Listener, MetadataRecord, PartitionChange, PartitionRegistration, RegisterBroker,
    SecurityProtocol,
};
use rookery_storage::tail_cache::TailCache;
use rookery_storage::{AppendOrigin, CleanerPolicy, LogConfig, LogDirectory, MemoryStore, TimestampType};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use uuid::Uuid;

/// The broker under test.
pub const ME: NodeId = NodeId(1);
pub const OTHER: NodeId = NodeId(2);
pub const TOPIC: TopicId = TopicId(Uuid::from_u128(7));
pub const OTHER_TOPIC: TopicId = TopicId(Uuid::from_u128(8));
/// Partition 0 of `TOPIC`.
pub const P: TopicIdPartition = TopicIdPartition { topic_id: TOPIC, partition: 0 };
/// Partition 0 of `OTHER_TOPIC`.
pub const Q: TopicIdPartition = TopicIdPartition { topic_id: OTHER_TOPIC, partition: 0 };

/// Cleans every committed record at once, and expires tombstones soon.
pub const EAGER_POLICY: CleanerPolicy = CleanerPolicy {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: 20,
    segment_bytes: 0,
    segment_ms: 0,
    peer_clean_offset: 0,
    load_factor: 0.9,
    batch_bytes_max: usize::MAX,
};

/// A consumer that has not logged in, and that names topics.
pub fn anonymous_client() -> SessionClient<'static> {
    static PRINCIPAL: LazyLock<Principal> = LazyLock::new(Principal::anonymous);
    SessionClient { principal: &PRINCIPAL, client_id: "", uses_topic_ids: false }
}

/// The first partition of a topic, as a consumer names it.
pub fn named(name: &str) -> NamedPartition {
    NamedPartition { topic: NamedTopic::Name(name.into()), partition: 0 }
}

/// A clock that only the test advances.
#[derive(Default)]
pub struct TestClock(AtomicU64);

impl TestClock {
    pub fn advance(&self, by: Duration) {
        self.0.fetch_add(by.as_millis() as u64, Ordering::Relaxed);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
    fn wall_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed) as i64
    }
}

pub fn store() -> Arc<MemoryStore> {
    MemoryStore::new(DirectoryId::NONE, ClusterId::NONE, Arc::new(|| Duration::ZERO))
}

pub fn open(store: &Arc<MemoryStore>) -> LogDirectory {
    LogDirectory::open(store.clone(), LogConfig::default(), 0).expect("the store opens")
}

/// Starts a broker on the contents of `store`.
pub fn start(store: &Arc<MemoryStore>) -> Arc<ReplicaManager> {
    start_with_clock(store, Arc::new(TestClock::default()))
}

pub fn start_with_clock(store: &Arc<MemoryStore>, clock: Arc<impl Clock + 'static>) -> Arc<ReplicaManager> {
    let pool = PeerPool::new(
        identity(ME),
        AddressBook::new(),
        PeerConfig::default(),
        PeerEvents::new(),
        Arc::new(|| 0.5),
        None,
    );
    start_as(ME, open(store), clock, pool)
}

pub fn identity(node_id: NodeId) -> LocalIdentity {
    LocalIdentity::new(peer(node_id))
}

pub fn peer(node_id: NodeId) -> PeerIdentity {
    PeerIdentity {
        cluster_id: None,
        node_id,
        directory_id: DirectoryId::NONE,
        incarnation: IncarnationId::NONE,
        broker_epoch: BrokerEpoch::UNKNOWN,
    }
}

/// A network between brokers that carries only requests for batches and comparisons of logs.
#[derive(Clone, Default)]
pub struct Wire {
    lanes: Arc<Mutex<BTreeMap<NodeId, ReplicaLane>>>,
    requests: Arc<AtomicU64>,
    shortens_runs: Arc<AtomicBool>,
}

/// The connection of the broker with this id to a `Wire`.
struct End(NodeId, Wire);

impl Carrier for End {
    fn call(&self, node: NodeId, _: Lane, kind: u16, body: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let (from, lane) = (peer(self.0), self.1.lanes.lock().get(&node).cloned());
        let is_supported = matches!(kind, kind::BATCH_RUN | kind::BATCH | kind::DIVERGENCE);
        let is_shortened = kind == kind::BATCH_RUN && self.1.shortens_runs.load(Ordering::Relaxed);
        let body = if is_shortened { shortened_run(body) } else { body };
        self.1.requests.fetch_add(u64::from(is_supported), Ordering::Relaxed);
        Box::pin(async move {
            match lane {
                _ if !is_supported => Err(PeerError::UnknownKind(kind)),
                Some(lane) => Ok(lane.call(from, kind, body).await?.concat().into()),
                None => Err(PeerError::Closed(node)),
            }
        })
    }

    fn probe(&self, _: NodeId) -> BoxFuture<'static, ProbeOutcome> {
        Box::pin(std::future::pending())
    }
}

fn shortened_run(body: Bytes) -> Bytes {
    let (mut request, states) = CompactionStates::decode(body, RunRequest::decode).expect("a run request");
    request.last_offsets.truncate(100);
    states.encode(vec![request.encode()]).concat().into()
}

impl Wire {
    /// Starts a broker on this network, with a minimal tail cache.
    pub fn start(&self, node: NodeId, store: &Arc<MemoryStore>, clock: Arc<TestClock>) -> Arc<ReplicaManager> {
        let carrier = Arc::new(End(node, self.clone()));
        let pool = PeerPool::carried_by(identity(node), AddressBook::new(), PeerEvents::new(), carrier);
        let config = LogConfig { tail_cache: Arc::new(TailCache::new(0)), ..LogConfig::default() };
        let logs = LogDirectory::open(store.clone(), config, 0).expect("the store opens");
        let manager = start_as(node, logs, clock, pool);
        let lane = ReplicaLane::default();
        lane.open(manager.clone());
        self.join(node, lane);
        manager
    }

    /// Makes `node` reachable.
    pub fn join(&self, node: NodeId, lane: ReplicaLane) {
        self.lanes.lock().insert(node, lane);
    }

    /// Makes `node` unreachable.
    pub fn cut(&self, node: NodeId) {
        self.lanes.lock().remove(&node);
    }

    /// Makes all brokers return only the first 100 batches that a repair requests.
    pub fn shorten_runs(&self) {
        self.shortens_runs.store(true, Ordering::Relaxed);
    }

    /// The number of supported requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

pub fn start_as(node: NodeId, logs: LogDirectory, clock: Arc<dyn Clock>, pool: PeerPool) -> Arc<ReplicaManager> {
    ReplicaManager::new(manager_config(node), logs, clock, pool, 1)
}

pub fn manager_config(node: NodeId) -> ReplicaManagerConfig {
    ReplicaManagerConfig {
        node,
        replica: ReplicaConfig::default(),
        fetcher: FetcherConfig::default(),
        topic_configs: Arc::new(TopicConfigs::new(ME, [])),
        retention_interval: Duration::from_secs(3600),
        broker_configs: Arc::new(BrokerConfigs::new(ME, [])),
        scrub: ScrubConfig::default(),
    }
}

/// The metadata log, as the image of all its entries.
pub struct Log(pub Arc<MetadataImage>);

impl Log {
    /// A new cluster, with the newest level of every feature.
    pub fn new() -> Self {
        let mut log = Log(MetadataImage::empty());
        let formation = Formation { cluster_id: ClusterId(Uuid::from_u128(3)), voters: vec![] };
        let levels = FeatureLevel::latest().map(FeatureLevel::record);
        log.entry(&Vec::from_iter([MetadataRecord::Formation(formation)].into_iter().chain(levels)));
        log
    }

    /// Appends one entry, without publishing it to any broker.
    pub fn entry(&mut self, records: &[MetadataRecord]) -> MetadataDelta {
        let mut delta = MetadataDelta::new(self.0.clone());
        let index = MetadataOffset(self.0.offset.0 + 1);
        for record in records {
            delta.replay(index, record).expect("sound records");
        }
        self.0 = Arc::new(delta.apply());
        delta
    }

    pub fn append_and_publish(&mut self, manager: &ReplicaManager, records: &[MetadataRecord]) {
        let delta = self.entry(records);
        manager.on_metadata_update(&delta, &self.0);
    }

    /// Registers the broker under `epoch`, both in the metadata and in `manager`.
    pub fn register(&mut self, manager: &ReplicaManager, epoch: i64) {
        manager.registered(BrokerEpoch(epoch));
        manager.heartbeat_acknowledged(Duration::ZERO);
        self.append_and_publish(manager, &[registration(ME, epoch)]);
    }
}

pub fn registration(id: NodeId, epoch: i64) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBroker {
        id,
        epoch: BrokerEpoch(epoch),
        incarnation: IncarnationId::NONE,
        previous_epoch: BrokerEpoch::UNKNOWN,
        listeners: vec![Listener {
            name: "PLAINTEXT".to_owned(),
            host: format!("host-{id}"),
            port: 9092,
            security_protocol: SecurityProtocol::Plaintext,
        }],
        peer_address: Address { host: "h".into(), port: 1 },
        gossip_address: None,
        rack: None,
        features: supported_features(),
        directories: vec![],
        is_controller: false,
    })
}

/// Partition 0 of a new topic.
fn partition(replicas: &[NodeId], isr: &[NodeId], leader: NodeId) -> PartitionRegistration {
    PartitionRegistration {
        replicas: replicas.iter().copied().collect(),
        directories: replicas.iter().map(|_| DirectoryId::NONE).collect(),
        isr: isr.iter().copied().collect(),
        elr: Default::default(),
        last_known_elr: Default::default(),
        recovery_state: Default::default(),
        leader,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        adding: Default::default(),
        removing: Default::default(),
    }
}

fn one_partition(name: &str, id: TopicId, registration: PartitionRegistration) -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::Topic { name: name.into(), id },
        MetadataRecord::Partition { topic_id: id, partition: 0, registration },
    ]
}

/// A topic of one partition, on this broker and another.
pub fn topic(name: &str, id: TopicId, leader: NodeId) -> Vec<MetadataRecord> {
    one_partition(name, id, partition(&[ME, OTHER], &[ME, OTHER], leader))
}

/// A topic of one partition whose only replica is on this broker.
pub fn alone(name: &str, id: TopicId) -> Vec<MetadataRecord> {
    one_partition(name, id, partition(&[ME], &[ME], ME))
}

/// A topic of one partition with two replicas, of which only this broker's is in sync.
pub fn alone_of_two(name: &str, id: TopicId) -> Vec<MetadataRecord> {
    one_partition(name, id, partition(&[ME, OTHER], &[ME], ME))
}

/// A topic that does not need [`OTHER`] urgently, because a third replica is in sync.
pub fn two_of_three(name: &str, id: TopicId) -> Vec<MetadataRecord> {
    one_partition(name, id, partition(&[ME, OTHER, NodeId(102)], &[ME, NodeId(102)], ME))
}

/// A change of partition 0 of `TOPIC` to leader epoch and partition epoch `n`.
pub fn change(n: i32) -> PartitionChange {
    PartitionChange { leader_epoch: Some(LeaderEpoch(n)), ..PartitionChange::new(TOPIC, 0, PartitionEpoch(n)) }
}

/// One batch, with a record for each timestamp.
pub fn batch(timestamps: &[i64]) -> Bytes {
    let mut batch = RecordBatchBuilder::new();
    for timestamp in timestamps {
        batch.push(*timestamp, None, Some(b"v"), &[]);
    }
    batch.build().expect("a batch").into_bytes()
}

pub fn transactional_batch(producer_id: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut batch = RecordBatchBuilder::new().producer(producer_id, epoch, sequence).transactional(true);
    batch.push(1000, None, Some(b"v"), &[]);
    batch.build().expect("a batch").into_bytes()
}

/// Like [`change`], and elects `leader`.
pub fn change_of(n: i32, leader: NodeId) -> MetadataRecord {
    MetadataRecord::PartitionChange(PartitionChange { leader: Some(leader), ..change(n) })
}

/// An append that waits for this broker's disk.
pub fn acks_of_leader(leader_epoch: LeaderEpoch) -> AppendRequest {
    AppendRequest {
        acks: RequiredAcks::Leader,
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Client,
        leader_epoch,
    }
}

/// Appends one record in this leader epoch (-1 for any), and returns its offset.
pub fn append(manager: &ReplicaManager, id: TopicIdPartition, epoch: i32) -> Result<i64, ReplicaError> {
    let how = acks_of_leader(LeaderEpoch(epoch));
    let partition = manager.partition(id).ok_or(ReplicaError::NotLeaderOrFollower)?;
    Ok(partition.append_as_leader(batch(&[1000]), how)?.info.first_offset)
}

/// Commits pending writes, and lists the partitions that have a log in `store`.
pub fn on_disk(store: &Arc<MemoryStore>) -> Vec<TopicIdPartition> {
    store.commit();
    open(store).logs().iter().map(|log| log.topic_id_partition()).collect()
}
