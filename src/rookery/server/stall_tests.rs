//! Tests of stall reports: a node's background tasks report what they keep retrying, with its
//! cause, until it succeeds.

use super::metadata_stalls::MetadataStalls;
use super::security_tasks::{SecurityChannel, anchor_audit};
use super::settings;
use super::space_watch::SpaceWatch;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, ready};
use parking_lot::Mutex;
use rookery_base::config::{ServerConfig, Settings};
use rookery_base::stalls::Stalls;
use rookery_broker::topics::TopicCreator;
use rookery_broker::*;
use rookery_peer::{AddressBook, PeerConfig, PeerEvents, PeerPool};
use rookery_raft::controller::security_control::{SecurityCommand, SecurityResponse};
use rookery_raft::controller::*;
use rookery_raft::ids::*;
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::seeded_runtime::seed_thread;
use rookery_raft::quorum::{
    MemoryDisk, MemorySnapshots, ObserverConfig, QuorumConfig, QuorumNode, QuorumParts, QuorumTransport,
    StorageExecution, TransportError,
};
use rookery_raft::record::{Address, ConfigResource, ConfigResourceType, Directory};
use rookery_replica::testing::{Log, ME, identity};
use rookery_security::audit::Audit;
use rookery_security::secret::ClusterSecret;
use rookery_storage::disk_space::Watermarks;
use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// A pool that knows no address.
fn pool() -> PeerPool {
    PeerPool::new(identity(ME), AddressBook::new(), PeerConfig::default(), PeerEvents::new(), Arc::new(|| 0.5), None)
}

/// A local controller that refuses everything until it is ready.
#[derive(Default)]
struct BusyController {
    is_ready: AtomicBool,
    ignores_heartbeats: bool,
}

impl BusyController {
    fn respond<T: Send + 'static>(&self, response: T) -> BoxFuture<'static, Result<T, ControllerError>> {
        let response = self.is_ready.load(Ordering::Relaxed).then_some(response);
        ready(response.ok_or_else(|| ControllerError::NotReady("busy".into()))).boxed()
    }
}

impl Metadata for BusyController {
    fn image(&self) -> Arc<MetadataImage> {
        Log::new().0
    }
    fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        watch::channel(self.image()).1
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
        None
    }
    fn submit(&self, request: ControllerRequest) -> BoxFuture<'static, Result<ControllerResponse, ControllerError>> {
        if self.ignores_heartbeats && matches!(request, ControllerRequest::BrokerHeartbeat(_)) {
            return pending().boxed();
        }
        self.respond(match request {
            ControllerRequest::RegisterBroker(_) => ControllerResponse::RegisterBroker { epoch: BrokerEpoch(1) },
            ControllerRequest::AllocateProducerIds { .. } => ControllerResponse::ProducerIds { first: 0, count: 1 },
            _ => ControllerResponse::Done,
        })
    }
    fn submit_command(
        &self,
        command: ControllerCommand,
    ) -> BoxFuture<'static, Result<CommandResponse, ControllerError>> {
        let ControllerCommand::Security(SecurityCommand::AnchorAudit { anchor, .. }) = command else { unreachable!() };
        self.respond(CommandResponse::Security(SecurityResponse::Anchor(anchor)))
    }
}

struct NoDisks;

impl BrokerHooks for NoDisks {
    fn oldest_unfinished_commit(&self) -> Duration {
        Duration::ZERO
    }
    fn disk_space(&self) -> DiskSpace {
        DiskSpace::Ample
    }
    fn directories(&self) -> Vec<Directory> {
        Vec::new()
    }
    fn in_doubt(&self) -> Vec<TopicIdPartition> {
        Vec::new()
    }
    fn registered(&self, _: BrokerEpoch, _: &[Directory]) {}
    fn needs_new_epoch(&self) -> BoxFuture<'_, ()> {
        pending().boxed()
    }
    fn confirmed(&self, _: Instant) {}
}

fn lifecycle(
    controller: &Arc<BusyController>,
    channel: &ControllerChannel,
    sender: watch::Sender<Option<Registration>>,
) -> Lifecycle {
    let template = RegisterBrokerRequest {
        cluster_id: ClusterId::NONE,
        id: ME,
        incarnation: IncarnationId::NONE,
        previous_epoch: BrokerEpoch::UNKNOWN,
        listeners: Vec::new(),
        peer_address: Address { host: "h".into(), port: 1 },
        gossip_address: None,
        rack: None,
        features: BTreeMap::new(),
        directories: Vec::new(),
        in_doubt: Vec::new(),
        is_controller: false,
    };
    let timing = settings::lifecycle(&ServerConfig::new(Settings::default()).unwrap());
    Lifecycle::new(timing, controller.clone(), channel.clone(), identity(ME), template, sender, Arc::new(NoDisks))
}

#[tokio::test(start_paused = true)]
async fn a_controlled_shutdown_begins_while_heartbeats_outlast_their_interval() {
    let controller = Arc::new(BusyController { is_ready: true.into(), ignores_heartbeats: true });
    let channel = ControllerChannel::new(ME, controller.clone(), pool());
    let lifecycle = lifecycle(&controller, &channel, watch::Sender::new(None));
    let mut state = lifecycle.state();
    let stop = CancellationToken::new();
    tokio::spawn(lifecycle.run(stop.clone()));
    state.wait_for(|state| *state == BrokerState::Unheard).await.unwrap();
    stop.cancel();
    let leaving = state.wait_for(|state| *state == BrokerState::Leaving);
    tokio::time::timeout(Duration::from_secs(5), leaving).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn requests_that_the_controller_refuses_are_reported_until_it_accepts_them() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = ServerConfig::new(Settings::default()).unwrap();
    config.data_dir = directory.path().into();
    let controller = Arc::new(BusyController::default());
    let channel = ControllerChannel::new(ME, controller.clone(), pool());

    let audit = Audit::new(&config, Some(ClusterSecret::of(&[1]))).unwrap().log().unwrap().clone();
    audit.start().unwrap();
    // The writer is a thread. No timer is set yet, so the clock stands still during this wait.
    audit.flush().await;
    let security = SecurityChannel { metadata: MetadataCell::default(), channel: channel.clone() };
    tokio::spawn(anchor_audit(security, ME, audit.clone()));

    let (sender, registration) = watch::channel(Some(Registration { id: ME, epoch: BrokerEpoch(0) }));
    tokio::spawn(lifecycle(&controller, &channel, sender).run(CancellationToken::new()));
    tokio::spawn(ProducerIds::new(channel.clone(), registration).keep_reserve(CancellationToken::new()));

    let topics = TopicCreator::new(channel.clone());
    let request_topic = async || topics.create_group_metadata_topic(&config.groups);
    let expected = [
        "anchor the audit log: try again: busy",
        "create or add replicas to __consumer_offsets: try again: busy",
        "register with the controller: try again: busy",
        "reserve producer ids: try again: busy",
    ];
    channel.stalls().repeat_until_listed(&expected, &request_topic).await;
    controller.is_ready.store(true, Ordering::Relaxed);
    channel.stalls().repeat_until_listed(&[], &request_topic).await;
    audit.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reserve_file_that_cannot_be_created_is_reported_until_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let space = SpaceWatch::open(directory.path().into(), Watermarks { soft: 0, hard: 0 }, 4096).unwrap();
    let reserve = directory.path().join("reserve");
    fs::create_dir(&reserve).unwrap();
    let cause = fs::remove_file(&reserve).unwrap_err();
    let stalls = Stalls::default();
    tokio::spawn(space.run(stalls.clone(), CancellationToken::new()));
    stalls.until_listed(&[&format!("create the disk reserve file: {cause}")]).await;
    fs::remove_dir(&reserve).unwrap();
    stalls.until_listed(&[]).await;
    assert!(reserve.is_file());
}

const LARGE_BYTES: usize = 10_000;

#[derive(Default)]
struct Voters {
    running: Mutex<BTreeMap<NodeId, MetadataQuorum>>,
    /// Large requests to this voter fail, and so do all large responses.
    size_limited: Mutex<Option<NodeId>>,
}

impl QuorumTransport for Voters {
    fn call<'a>(
        &'a self,
        id: NodeId,
        _: &'a QuorumNode,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TransportError>> {
        let carry = |frame: Bytes, is_size_limited: bool| match is_size_limited && frame.len() > LARGE_BYTES {
            true => Err(TransportError::Lost("too large".into())),
            false => Ok(frame),
        };
        Box::pin(async move {
            sleep(Duration::from_millis(5)).await;
            let size_limited = *self.size_limited.lock();
            let voter = self.running.lock().get(&id).cloned().ok_or(TransportError::Unreachable("down".into()))?;
            carry(voter.handle(carry(request, size_limited == Some(id))?).await, size_limited.is_some())
        })
    }
}

impl Voters {
    /// Starts three voters. Also returns the active controller.
    async fn form() -> (Arc<Self>, MetadataQuorum) {
        seed_thread(Some(0));
        let voters = Arc::new(Self::default());
        let listed = BTreeMap::from([1, 2, 3].map(|id| (NodeId(id), QuorumNode { address: format!("h:{id}") })));
        for me in [1, 2, 3].map(QuorumNodeId::from) {
            let config = QuorumConfig::new(me, listed.clone(), ClusterId::random());
            let parts = QuorumParts {
                config: QuorumConfig { execution: StorageExecution::Inline, ..config },
                storage: Box::new(MemoryDisk::new().open()),
                snapshots: Arc::new(MemorySnapshots::default()),
                transport: voters.clone(),
                publishers: Vec::new(),
                controller: Controller::new(ControllerConfig::default(), [0; 32]),
            };
            let voter = MetadataQuorum::start(parts).await.unwrap();
            voters.running.lock().insert(me.node_id, voter);
        }
        let is_ready = |voter: &&MetadataQuorum| voter.is_active() && voter.image().cluster.voters().len() == 3;
        for _ in 0..60 {
            sleep(Duration::from_secs(1)).await;
            if let Some(leader) = voters.running.lock().values().find(is_ready) {
                return (voters.clone(), leader.clone());
            }
        }
        panic!("the quorum did not form");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_and_an_observer_report_a_metadata_entry_until_it_is_replicated() {
    let (voters, leader) = Voters::form().await;
    let size_limited = NodeId(leader.status().me.node_id.0 % 3 + 1);
    *voters.size_limited.lock() = Some(size_limited);
    let config = ObserverConfig::new(9.into(), BTreeMap::new(), leader.status().cluster_id);
    let snapshots = Arc::new(MemorySnapshots::default());
    // The observer reaches only the leader: fetches from the lagging voter would succeed.
    let only_leader = Arc::new(Voters::default());
    only_leader.running.lock().insert(leader.status().me.node_id, leader.clone());
    *only_leader.size_limited.lock() = Some(size_limited);
    let observer = MetadataObserver::start(config, only_leader.clone(), snapshots, leader.image(), Vec::new());
    let resource = ConfigResource { kind: ConfigResourceType::ClientMetrics, name: "large".into() };
    let change = ConfigChange { name: "metrics".into(), op: ConfigOp::Set("m".repeat(LARGE_BYTES)) };
    let request = IncrementalAlterConfigsRequest { resources: vec![(resource, vec![change])], validate_only: false };
    leader.submit(ControllerRequest::IncrementalAlterConfigs(request)).await.unwrap();
    let offset = leader.image().offset;

    let candidates = || ControllerCandidates::new(ME, Default::default());
    let watch = FailureWatch::new(ME, Duration::from_secs(1), pool(), Departures::new());
    let mut nodes: [(MetadataCell, MetadataStalls); 2] = Default::default();
    nodes[0].0.open(LocalMetadata::Voter { quorum: leader, watch, candidates: candidates() });
    nodes[1].0.open(LocalMetadata::Observer { observer, candidates: candidates() });
    let stalls = Stalls::default();
    let mut update = async || nodes.iter_mut().for_each(|(metadata, reported)| reported.update(metadata, &stalls));
    let fetch = format!("fetch the metadata log: metadata from offset {offset} cannot be fetched from voter");
    let replicate = format!(
        "replicate the metadata log: metadata log entry {offset} cannot be replicated to voter {size_limited}: \
         connection lost: too large"
    );
    stalls.repeat_until_listed(&[&fetch, &replicate], &mut update).await;
    assert_eq!(stalls.list()[1].work.peer, Some(size_limited));
    *voters.size_limited.lock() = None;
    *only_leader.size_limited.lock() = None;
    stalls.repeat_until_listed(&[], &mut update).await;
}

#[tokio::test(start_paused = true)]
async fn a_voters_file_that_cannot_be_written_is_reported_until_it_is() {
    let (_voters, leader) = Voters::form().await;
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    let stalls = Stalls::default();
    tokio::spawn(super::quorum_membership::keep_voters_recorded(missing.clone(), leader.images(), stalls.clone()));
    stalls.until_listed(&["record the voters in the data directory: No such file"]).await;
    fs::create_dir(&missing).unwrap();
    stalls.until_listed(&[]).await;
    assert!(missing.join("voters.json").is_file());
}
