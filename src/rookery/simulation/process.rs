//! One simulated process: the server's metadata and broker roles, on a paused runtime whose clock
//! the simulation advances.
//!
//! Dropping the process ends all its tasks. Only the disks outlive it.

use super::network::{Arrived, Dialed, Outbox, Sent, SimulatedCarrier, SimulatedSocket, address, dialer};
use crate::server::settings;
use crate::server::simulated::{
    BrokerParts, BrokerRole, FreeSpace, MetadataRole, NodeContext, VoterParts, drain, peer_services,
};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_base::clock::SIMULATED_UNIX_MS;
use rookery_base::config::{ServerConfig, Settings, Source};
use rookery_broker::{Metadata, MetadataQuorum, VoterChange};
use rookery_gossip::{Gossip, GossipConfig, GossipIdentity, GossipProfile, Signatures};
use rookery_kafka::handlers::Handlers;
use rookery_peer::{PeerIdentity, PeerPool, PeerServices};
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::seeded_runtime::paused_runtime;
use rookery_raft::quorum::{MemoryDisk, MemorySnapshots, QuorumConfig, StorageExecution};
use rookery_remote::Bucket;
use rookery_replica::ReplicaManager;
use rookery_security::Security;
use rookery_storage::disk_space::SpaceReading;
use rookery_storage::{LogDirectory, MemoryStore};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(super) const SESSION: Duration = Duration::from_secs(2);
/// The size of the log cache, not counting unsynced records.
const CACHED_BYTES: usize = 2500;
/// How many milliseconds an idle process may lag behind simulated time. Its timers then fire that
/// much later, as on a busy machine.
const LAG_MAX_MS: u64 = 5;
/// How many milliseconds a process keeps running after an event reaches it. A task that a timer
/// wakes at the very end of one millisecond runs in the next.
const AWAKE_MS: u64 = 2;

/// What a process starts from.
pub(super) struct Start {
    pub id: NodeId,
    pub nodes: Vec<NodeId>,
    pub directory: DirectoryId,
    pub store: Arc<MemoryStore>,
    pub quorum_disk: MemoryDisk,
    pub snapshots: MemorySnapshots,
    /// The cluster that its data directory is bound to.
    pub cluster: Arc<OnceLock<ClusterId>>,
    /// Unique among all processes.
    pub incarnation: u64,
    /// The start time, in simulated milliseconds.
    pub now: u64,
    pub seed: u64,
    pub gossip: bool,
    pub settings: Vec<(&'static str, &'static str)>,
    pub space: Arc<SimulatedSpace>,
    pub bucket: Option<Bucket>,
}

pub(super) struct Process {
    runtime: Runtime,
    began: Instant,
    /// When the process started. This and the next two fields are in simulated milliseconds.
    started: u64,
    /// The time up to which the process has run.
    ran_until: u64,
    /// Until this time the process runs every millisecond, to handle an incoming event.
    awake: u64,
    /// How far its wall clock is ahead of the true time.
    pub clock_error_ms: i64,
    pub node: Arc<SimulatedNode>,
    services: PeerServices,
    main: JoinHandle<()>,
}

impl Process {
    pub fn start(start: Start) -> Self {
        let runtime = paused_runtime();
        let began = runtime.block_on(async { Instant::now() });
        let started = start.now;
        let node = Arc::new(runtime.block_on(SimulatedNode::start(&start)));
        let services = peer_services(&node.context);
        let main = runtime.spawn(node.clone().run(start));
        Self {
            runtime,
            began,
            started,
            ran_until: started,
            awake: started + AWAKE_MS,
            clock_error_ms: 0,
            node,
            services,
            main,
        }
    }

    pub fn identity(&self) -> PeerIdentity {
        *self.node.context.identity.current()
    }

    /// The metadata that the node has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.node.context.metadata.image()
    }

    pub fn replicas(&self) -> Option<&Arc<ReplicaManager>> {
        self.node.broker.get().map(|broker| &broker.replicas)
    }

    /// The request handlers, while a server would accept client connections.
    pub fn handlers(&self) -> Option<Arc<Handlers>> {
        self.node.listening.get().filter(|_| !self.has_left()).cloned()
    }

    /// Advances the process if it is awake or has fallen too far behind.
    pub fn tick(&mut self, now: u64) {
        if now <= self.awake || now >= self.ran_until + LAG_MAX_MS {
            self.run_until(now);
        }
    }

    /// Advances the process to `now` for an incoming event, and keeps it awake.
    pub fn wake_at(&mut self, now: u64) {
        self.run_until(now);
        self.awake = now + AWAKE_MS;
    }

    /// Whether the process has run up to `now`.
    pub fn is_at(&self, now: u64) -> bool {
        self.ran_until >= now
    }

    fn run_until(&mut self, now: u64) {
        if now > self.ran_until {
            self.ran_until = now;
            let until = self.began + Duration::from_millis(now - self.started);
            let _logs = self.enter_log_span();
            self.with_own_clock(|| self.runtime.block_on(async { tokio::time::sleep_until(until).await }));
        }
    }

    /// Resumes a paused process. Its clock jumps forward by the length of the pause.
    pub fn wake_up(&mut self, now: u64) {
        let stopped = Duration::from_millis(now - self.ran_until);
        self.with_own_clock(|| self.runtime.block_on(async { tokio::time::advance(stopped).await }));
        (self.ran_until, self.awake) = (now, now + AWAKE_MS);
    }

    /// Runs `act` with the runtime, log span and wall clock of the process.
    pub fn within<T>(&self, act: impl FnOnce() -> T) -> T {
        let _entered = self.runtime.enter();
        let _logs = self.enter_log_span();
        self.with_own_clock(act)
    }

    fn with_own_clock<T>(&self, act: impl FnOnce() -> T) -> T {
        let true_ms = SIMULATED_UNIX_MS.get();
        SIMULATED_UNIX_MS.set(true_ms.map(|true_ms| true_ms + self.clock_error_ms));
        let result = act();
        SIMULATED_UNIX_MS.set(true_ms);
        result
    }

    fn enter_log_span(&self) -> tracing::span::EnteredSpan {
        tracing::info_span!("node", id = self.identity().node_id.0, now = self.ran_until).entered()
    }

    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.runtime.spawn(work)
    }

    /// Requests a change of voters, and ignores the result.
    pub fn change_voters(&self, change: VoterChange) -> JoinHandle<()> {
        let admin = self.node.context.quorum_admin.clone();
        self.spawn(async move { drop(admin.change_voters(change).await) })
    }

    /// Serves a peer request, and holds back its response for `delay`.
    pub fn serve(&self, arrival: super::network::Arrival, delay: Duration) {
        let super::network::Arrival { from, connection, call, lane, kind, body, .. } = arrival;
        let outbox = self.node.outbox.clone();
        let service = self.services.find(lane, kind).cloned();
        self.runtime.spawn(async move {
            let result = match service {
                Some(service) => service.call(from, kind, body).await.map(|segments| Bytes::from(segments.concat())),
                None => Err(rookery_peer::PeerError::UnknownKind(kind)),
            };
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            outbox.lock().push(Sent::Response { connection, call, result });
        });
    }

    pub fn quorum(&self) -> Option<&MetadataQuorum> {
        self.node.metadata.quorum()
    }

    /// Why the process would exit by itself.
    pub fn failure(&self) -> Option<String> {
        if self.main.is_finished() && !self.has_left() {
            return Some("the main task panicked".to_owned());
        }
        let ended = self.node.context.tasks.vital.first_end().map(|error| error.to_string());
        ended.or_else(|| self.quorum().and_then(MetadataQuorum::failure))
    }

    /// Begins a controlled shutdown.
    pub fn leave(&self) {
        self.node.stop.cancel();
    }

    /// Whether the node has drained, so that the process may be closed.
    pub fn has_left(&self) -> bool {
        self.node.drained.is_cancelled()
    }

    /// Closes the store of a drained node and ends the process.
    pub fn close(self) {
        if let Some(broker) = self.node.broker.get() {
            // A store that has failed has nothing to close.
            self.within(|| broker.stop_replicas().iter().for_each(|store| drop(store.close())));
        }
        self.end();
    }

    /// Looks for damage in everything that is stored.
    pub fn scrub(&self) {
        if let Some(replicas) = self.replicas() {
            self.within(|| replicas.scrub_now());
        }
    }

    pub fn end(self) {
        self.runtime.shutdown_background();
    }
}

/// The server's roles on simulated disks and sockets.
pub(super) struct SimulatedNode {
    pub context: NodeContext,
    pub outbox: Outbox,
    pub arrived: Arc<Arrived>,
    pub dialed: Dialed,
    metadata: MetadataRole,
    broker: OnceLock<BrokerRole>,
    listening: OnceLock<Arc<Handlers>>,
    stop: CancellationToken,
    drained: CancellationToken,
}

impl SimulatedNode {
    /// Starts the metadata role.
    async fn start(start: &Start) -> Self {
        let unique = Uuid::from_u128(u128::from(start.incarnation));
        let identity = PeerIdentity {
            cluster_id: start.cluster.get().copied(),
            node_id: start.id,
            directory_id: start.directory,
            incarnation: IncarnationId(unique),
            broker_epoch: BrokerEpoch::UNKNOWN,
        };
        let outbox = Outbox::default();
        let config = config(start);
        let security = Security::new(&config).expect("valid settings");
        let mut context =
            NodeContext::new(config, security, identity, Handle::current(), |identity, addresses, events| {
                PeerPool::carried_by(identity, addresses, events, Arc::new(SimulatedCarrier(outbox.clone())))
            });
        if let Some((settings, bucket)) = context.config.remote().zip(start.bucket.clone()) {
            context.attach_bucket(settings, bucket);
        }
        let dialed = Dialed::default();
        context.mirrors.set_dialer(dialer(dialed.clone()));
        let parts = VoterParts {
            config: QuorumConfig {
                execution: StorageExecution::Inline,
                wall_clock: || 0,
                snapshot_after: 200,
                keep_entries: 50,
                ..settings::quorum(&context.config, context.quorum_id(), ClusterId(unique))
            },
            storage: Box::new(start.quorum_disk.open()),
            snapshots: Arc::new(start.snapshots.clone()),
            controller_seed: StdRng::seed_from_u64(start.seed).random(),
            connections: context.peer_events.subscribe(),
        };
        let metadata = MetadataRole::start_voter(&context, parts).await.expect("the metadata log opens");
        Self {
            context,
            outbox,
            arrived: Arc::default(),
            dialed,
            metadata,
            broker: OnceLock::new(),
            listening: OnceLock::new(),
            stop: CancellationToken::new(),
            drained: CancellationToken::new(),
        }
    }

    /// Joins the cluster, runs the broker role until `stop`, and drains.
    async fn run(self: Arc<Self>, start: Start) {
        let context = &self.context;
        let cluster_id = self.metadata.wait_for_cluster(context).await;
        assert_eq!(*start.cluster.get_or_init(|| cluster_id), cluster_id, "a directory belongs to one cluster");
        context.spawn_tiering();
        let log_config = settings::logs(&context.config);
        let parts = BrokerParts {
            cluster_id,
            logs: LogDirectory::open(start.store.clone(), log_config.clone(), rookery_base::clock::unix_ms())
                .expect("the store opens"),
            log_config,
            space: start.space.clone(),
            others: Vec::new(),
            scrub_progress: None,
            moves_file: None,
            restore_marker: None,
            rng: StdRng::seed_from_u64(start.seed),
        };
        let broker = self.broker.get_or_init(|| BrokerRole::start(context, parts).expect("the settings are valid"));
        let mut gossip = None;
        if self.stop.run_until_cancelled(broker.wait_until_registered(context)).await.is_some() {
            broker.serve_internally(context);
            self.listening.get_or_init(|| broker.handlers.clone());
            gossip = start.gossip.then(|| self.start_gossip(&start, cluster_id));
            self.stop.cancelled().await;
        }
        drain(context, &self.metadata, Some(broker), gossip.as_ref()).await;
        self.drained.cancel();
    }

    fn start_gossip(&self, start: &Start, cluster_id: ClusterId) -> Gossip {
        let address = address(start.id);
        let incarnation = self.context.identity.current().incarnation;
        let config = GossipConfig {
            socket: SimulatedSocket { address, outbox: self.outbox.clone(), arrived: self.arrived.clone() },
            identity: GossipIdentity { node_id: start.id, generation: start.incarnation, incarnation, address },
            cluster_id,
            profile: GossipProfile::LAN,
            seed: start.seed,
        };
        Gossip::start_on(
            config,
            Signatures::OFF,
            self.metadata.gossip_seeds.clone(),
            self.metadata.gossip_events.clone(),
        )
        .expect("the socket has an address")
    }
}

/// The default settings, with short timeouts and nothing that depends on the host.
fn config(start: &Start) -> ServerConfig {
    let voters: Vec<String> = start.nodes.iter().map(|id| format!("{}@{}", id.0, address(*id))).collect();
    let mut settings = Settings::default();
    let mut set = |name: &str, value: &str| {
        settings.set(name, value, Source::Flag("--set".to_owned())).expect("the setting exists");
    };
    set("node.id", &start.id.0.to_string());
    set("controller.quorum.voters", &voters.join(","));
    set("peer.listener", &address(start.id).to_string());
    set("listeners", &format!("PLAINTEXT://{}:9092", address(start.id).ip()));
    set("gossip.enable", &start.gossip.to_string());
    set("memory.budget", "1280MiB");
    set("broker.heartbeat.interval.ms", "100");
    set("broker.session.timeout.ms", &SESSION.as_millis().to_string());
    set("replica.lag.time.max.ms", "1500");
    set("leader.imbalance.check.interval.seconds", "1");
    set("controlled.shutdown.timeout.ms", "5000");
    // Longer than a run: retention would delete the records that have timestamps of 1970.
    set("log.retention.check.interval.ms", "300000");
    set("log.scrub.interval.ms", "0");
    set("log.scrub.io.max.bytes.per.second", "0");
    set("offsets.topic.num.partitions", "3");
    set("transaction.state.log.num.partitions", "3");
    set("group.initial.rebalance.delay.ms", "0");
    set("group.share.min.record.lock.duration.ms", "1000");
    for (name, value) in &start.settings {
        set(name, &value.replace("{node}", &start.id.0.to_string()));
    }
    let mut config = ServerConfig::new(settings).expect("the settings are valid");
    // Most reads must come from the disk.
    config.limits.memory.log_cache = CACHED_BYTES;
    config
}

/// The free space on a disk. It survives process restarts.
#[derive(Default)]
pub(super) struct SimulatedSpace(watch::Sender<SpaceReading>);

impl SimulatedSpace {
    /// Sets the free space to `level`.
    pub fn fill(&self, level: DiskSpace, is_too_full_to_open: bool) {
        self.0.send_replace(SpaceReading { level, is_too_full_to_open, ..SpaceReading::default() });
    }

    /// Restores ample free space.
    pub fn empty(&self) {
        let changed = |reading: &mut SpaceReading| {
            let was_short = reading.level != DiskSpace::Ample;
            *reading = SpaceReading::default();
            was_short
        };
        self.0.send_if_modified(changed);
    }
}

impl FreeSpace for SimulatedSpace {
    fn reading(&self) -> watch::Receiver<SpaceReading> {
        self.0.subscribe()
    }

    fn on_disk_full(self: Arc<Self>) -> BoxFuture<'static, DiskSpace> {
        self.0.send_modify(|reading| (reading.level, reading.reserve_is_out) = (DiskSpace::Reserve, true));
        std::future::ready(DiskSpace::Reserve).boxed()
    }
}
