//! A controller with its failure watcher, and brokers that only register and send heartbeats.
//!
//! The failure watcher decides when to fence a broker, from heartbeats, gossip and pings. `fails`
//! selects the brokers of the rack that loses power.

use super::{CONTROLLER, RACKS, Size, fails, incarnation};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_gossip::{GossipEvent, Liveness};
use rookery_raft::controller::failure_watcher::{Evidence, FailureWatcher, FailureWatcherConfig, WatchAction};
use rookery_raft::controller::{
    BrokerHeartbeatRequest, Controller, ControllerConfig, ControllerRequest, ControllerResponse, CreateTopicsRequest,
    DiskSpace, NewTopic, RegisterBrokerRequest,
};
use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::image::events::EventDetail;
use rookery_raft::image::{MetadataImage, supported_features};
use rookery_raft::quorum::{
    MemoryDisk, MemorySnapshots, MetadataQuorum, QuorumConfig, QuorumNode, QuorumParts, QuorumTransport, TransportError,
};
use rookery_raft::record::{Address, Directory, DirectoryState, Listener, SecurityProtocol};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(1));
const PARTITIONS_PER_TOPIC: i32 = 100;
const TOPICS_PER_REQUEST: usize = 50;
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const WATCHER_TICK: Duration = Duration::from_millis(20);
const WAIT_MAX: Duration = Duration::from_secs(60);

struct NoOtherVoter;

impl QuorumTransport for NoOtherVoter {
    fn call<'a>(&'a self, _: NodeId, _: &'a QuorumNode, _: Bytes) -> BoxFuture<'a, Result<Bytes, TransportError>> {
        Box::pin(async { Err(TransportError::Unreachable("there is one voter".to_owned())) })
    }
}

pub struct Cluster {
    pub quorum: MetadataQuorum,
    size: Size,
    began: Instant,
    watcher: Mutex<FailureWatcher>,
    running: Mutex<BTreeMap<NodeId, AbortHandle>>,
    longest_heartbeat: Mutex<Duration>,
}

impl Cluster {
    pub async fn start(size: Size) -> Arc<Self> {
        let me = QuorumNodeId { node_id: CONTROLLER, directory_id: directory(CONTROLLER) };
        let voters = BTreeMap::from([(CONTROLLER, QuorumNode { address: "controller:1".to_owned() })]);
        let quorum = MetadataQuorum::start(QuorumParts {
            config: QuorumConfig { formation_patience: Duration::ZERO, ..QuorumConfig::new(me, voters, CLUSTER) },
            storage: Box::new(MemoryDisk::new().open()),
            snapshots: Arc::new(MemorySnapshots::default()),
            transport: Arc::new(NoOtherVoter),
            publishers: Vec::new(),
            controller: Controller::new(ControllerConfig::default(), [7; 32]),
        });
        let cluster = Arc::new(Self {
            quorum: quorum.await.expect("the quorum starts"),
            size,
            began: Instant::now(),
            watcher: Mutex::new(FailureWatcher::new(FailureWatcherConfig::default(), CONTROLLER, Duration::ZERO)),
            running: Mutex::default(),
            longest_heartbeat: Mutex::default(),
        });
        cluster.wait_for(|image| image.cluster.cluster_id().is_some()).await;
        tokio::spawn(cluster.clone().watch());
        cluster.start_brokers(|_| true).await;
        cluster.create_topics().await;
        cluster
    }

    /// Starts the chosen brokers, and returns once all brokers are unfenced.
    pub async fn start_brokers(self: &Arc<Self>, is_chosen: fn(NodeId) -> bool) {
        for id in self.brokers().filter(|id| is_chosen(*id)) {
            self.running.lock().insert(id, tokio::spawn(self.clone().run_broker(id)).abort_handle());
        }
        self.wait_for(|image| self.brokers().all(|id| image.cluster.is_active(id))).await;
    }

    /// Returns the times until the first and the last broker of the rack are fenced.
    pub async fn fail_rack(self: Arc<Self>, accusations: Vec<(Duration, GossipEvent)>) -> [Duration; 2] {
        *self.longest_heartbeat.lock() = Duration::ZERO;
        self.running.lock().extract_if(.., |id, _| fails(*id)).for_each(|(_, broker)| broker.abort());
        let began = Instant::now();
        let this = self.clone();
        tokio::spawn(async move {
            for (at, GossipEvent { node_id: id, incarnation, liveness, .. }) in accusations {
                tokio::time::sleep_until((began + at).into()).await;
                this.on_evidence(match liveness {
                    Liveness::Down => Evidence::GossipHoldsDown { id, incarnation },
                    _ => Evidence::GossipSuspects { id, incarnation },
                });
            }
        });
        let rack: Vec<NodeId> = self.brokers().filter(|id| fails(*id)).collect();
        self.wait_for(|image| rack.iter().any(|id| !image.cluster.is_active(*id))).await;
        let first = began.elapsed();
        self.wait_for(|image| rack.iter().all(|id| !image.cluster.is_active(*id))).await;
        [first, began.elapsed()]
    }

    /// The longest heartbeat round trip of a healthy broker since the rack failed.
    pub fn longest_heartbeat(&self) -> Duration {
        *self.longest_heartbeat.lock()
    }

    /// How often a broker outside the failed rack was fenced.
    pub fn false_fences(&self) -> usize {
        let image = self.quorum.image();
        let events = image.events.iter();
        events.filter(|(_, event)| matches!(event.what, EventDetail::BrokerFenced { id, .. } if !fails(id))).count()
    }

    fn brokers(&self) -> impl Iterator<Item = NodeId> {
        (1..=self.size.brokers).map(NodeId)
    }

    async fn wait_for(&self, holds: impl Fn(&MetadataImage) -> bool) {
        let mut images = self.quorum.images();
        let reached = timeout(WAIT_MAX, images.wait_for(|image| holds(image))).await;
        assert!(reached.is_ok_and(|image| image.is_ok()), "the metadata did not reach the expected state");
    }

    async fn create_topics(&self) {
        let topic = |number| NewTopic {
            name: format!("topic-{number}"),
            partitions: PARTITIONS_PER_TOPIC,
            replication_factor: 3,
            ..NewTopic::default()
        };
        let topics: Vec<_> = (0..self.size.partitions / PARTITIONS_PER_TOPIC).map(topic).collect();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let request = CreateTopicsRequest { topics: topics.to_vec(), validate_only: false };
            self.submit(ControllerRequest::CreateTopics(request)).await;
        }
        assert_eq!(self.quorum.image().topics.len(), topics.len());
    }

    /// Repeats a refused request, as a broker does.
    async fn submit(&self, request: ControllerRequest) -> ControllerResponse {
        let began = Instant::now();
        loop {
            match self.quorum.submit(request.clone()).await {
                Ok(response) => return response,
                Err(error) => assert!(began.elapsed() < WAIT_MAX, "{error}"),
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn run_broker(self: Arc<Self>, id: NodeId) {
        let response = self.submit(ControllerRequest::RegisterBroker(registration(id))).await;
        let ControllerResponse::RegisterBroker { epoch } = response else { panic!("{response:?}") };
        loop {
            let sent = Instant::now();
            let heartbeat = BrokerHeartbeatRequest {
                id,
                epoch,
                applied_offset: self.quorum.image().offset,
                want_fence: false,
                want_shutdown: false,
                oldest_unfinished_commit: Duration::ZERO,
                disk_space: DiskSpace::Ample,
            };
            self.submit(ControllerRequest::BrokerHeartbeat(heartbeat)).await;
            self.watcher.lock().on_heartbeat(id, epoch, self.began.elapsed());
            if !fails(id) {
                let mut longest = self.longest_heartbeat.lock();
                *longest = sent.elapsed().max(*longest);
            }
            sleep(HEARTBEAT_INTERVAL.saturating_sub(sent.elapsed())).await;
        }
    }

    async fn watch(self: Arc<Self>) {
        let mut images = self.quorum.images();
        loop {
            sleep(WATCHER_TICK).await;
            if images.has_changed().unwrap_or_default() {
                let image = images.borrow_and_update().clone();
                self.watcher.lock().on_cluster(&image.cluster, self.began.elapsed());
            }
            let actions = self.watcher.lock().tick(self.began.elapsed());
            self.carry_out(actions);
        }
    }

    fn on_evidence(self: &Arc<Self>, evidence: Evidence) {
        let actions = self.watcher.lock().on_evidence(evidence, self.began.elapsed());
        self.carry_out(actions);
    }

    fn carry_out(self: &Arc<Self>, actions: Vec<WatchAction>) {
        for action in actions {
            match action {
                // A machine without power does not even refuse a ping.
                WatchAction::Ping { id, .. } if !self.running.lock().contains_key(&id) => {}
                WatchAction::Ping { id, .. } => {
                    self.on_evidence(Evidence::PingResponse { id, incarnation: incarnation(id) })
                }
                WatchAction::Fence { id, epoch, why } => {
                    let this = self.clone();
                    tokio::spawn(async move {
                        let _ = this.quorum.submit(ControllerRequest::FenceBroker { id, epoch, why }).await;
                        this.watcher.lock().on_fence_response(id, epoch, this.began.elapsed());
                    });
                }
            }
        }
    }
}

fn directory(broker: NodeId) -> DirectoryId {
    DirectoryId(Uuid::from_u128(1000 + broker.0 as u128))
}

fn registration(id: NodeId) -> RegisterBrokerRequest {
    let host = format!("broker-{id}");
    let security_protocol = SecurityProtocol::Plaintext;
    RegisterBrokerRequest {
        cluster_id: CLUSTER,
        id,
        incarnation: incarnation(id),
        previous_epoch: BrokerEpoch::UNKNOWN,
        listeners: vec![Listener { name: "PLAINTEXT".into(), host: host.clone(), port: 9092, security_protocol }],
        peer_address: Address { host, port: 9192 },
        gossip_address: None,
        rack: Some(format!("rack-{}", id.0 % RACKS)),
        features: supported_features(),
        directories: vec![Directory { id: directory(id), state: DirectoryState::Online }],
        in_doubt: Vec::new(),
        is_controller: id == CONTROLLER,
    }
}
