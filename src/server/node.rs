//! [`Node`]: everything that runs, from the first port to the last goodbye.

use super::connection_bounds::{FollowedBounds, peer_defaults};
use super::discovery::Discovery;
use super::error::StartError;
use super::hooks::{DirectoryReports, Hooks};
use super::identity_check::IdentityCheck;
use super::peer_services::peer_services;
use super::publishers::Addresses;
use super::pulse::while_it_beats;
use super::quorum_keeper::QuorumKeeper;
use super::quorum_membership::{Rejoin, keep_voters_recorded, rebuild_advice};
use super::room::{Room, Steps, until_there_is_room};
use super::sockets::{self, EarlyPorts, GossipSocket, Sockets};
use super::space_watch::SpaceWatch;
use super::store_keeper::StoreKeeper;
use super::view::View;
use super::vital::Vital;
use super::{LatePublishers, NodeClock};
use crate::admin::{AdminConfig, HostNames};
use crate::broker::{
    Broker, ControllerCandidates, ControllerChannel, Departures, FailureWatch, Lifecycle, LifecycleConfig,
    LocalMetadata, Metadata, MetadataCell, MetadataObserver, MetadataQuorum, ProducerIds, QuorumAdmin, QuorumLane,
    Registration,
};
use crate::config::ServerConfig;
use crate::config::listeners::HostPort;
use crate::coordinator::group::{GroupConfig, GroupCoordinator};
use crate::coordinator::{GroupElections, ReplicaLog};
use crate::gossip::{Gossip, GossipConfig, GossipEvent, GossipIdentity, GossipProfile};
use crate::handlers::Handlers;
use crate::net::{Admission, Backlog, ConnectionBounds, ListenerError, NetConfig, RequestBudget};
use crate::peer::{AddressBook, LocalIdentity, PeerConfig, PeerEvents, PeerIdentity, PeerPool, PeerServer, Runtimes};
use crate::replica::fetcher::FetcherConfig;
use crate::replica::{
    AnswerBudget, Clock, ProducerAdmission, ReplicaConfig, ReplicaLane, ReplicaManager, ReplicaManagerConfig,
    ScrubConfig, Unpackers,
};
use crate::state_budget::{StateBudget, StateKind};
use crate::storage::disk_space::Watermarks;
use crate::storage::tail_cache::TailCache;
use crate::storage::{
    DataDirectory, LogConfig, LogDirectory, LogStore, QuorumLog, RocksDbConfig, RocksDbStore, StorageError,
};
use metrics_exporter_prometheus::PrometheusHandle;
use rookery_raft::controller::{Controller, ControllerConfig, RegisterBrokerRequest};
use rookery_raft::delta::MetadataPublisher;
use rookery_raft::ids::{BrokerEpoch, ClusterId, IncarnationId, NodeId, QuorumNodeId};
use rookery_raft::image::{MetadataImage, config_def, supported_features};
use rookery_raft::quorum::{
    ObserverConfig, QuorumConfig, QuorumError, QuorumNode, QuorumParts, QuorumStorage, QuorumStorageError,
    SnapshotFiles,
};
use rookery_raft::record::{Address, ConfigResourceType, Listener, SecurityProtocol};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How often the mark of the metadata log follows its commits.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// Gossip events that wait for the failure watch; more are dropped, and the view remains.
const GOSSIP_EVENTS: usize = 1024;
/// Until listeners and connections have ended after they were told to.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// A running node.
pub struct Node {
    config: Arc<ServerConfig>,
    control: Handle,
    metadata: MetadataCell,
    publishers: Arc<LatePublishers>,
    seeds: watch::Receiver<BTreeMap<NodeId, String>>,
    clock: NodeClock,
    identity: LocalIdentity,
    incarnation: IncarnationId,
    pool: PeerPool,
    server: PeerServer,
    replica_lane: ReplicaLane,
    departures: Arc<Departures>,
    gossip_events: mpsc::Sender<GossipEvent>,
    view: Arc<View>,
    space: Arc<SpaceWatch>,
    /// Why a store is not open yet.
    obstacle: watch::Sender<Option<String>>,
    /// The broker and the HTTP API share them.
    unpackers: Unpackers,
    /// The data directory and its lock, where no store of partition logs holds them.
    held: OnceLock<DataDirectory>,
    /// Ends what serves clients and what works in the background.
    stop: CancellationToken,
    /// Ends the HTTP API, last of all.
    stop_http: CancellationToken,
    tracker: TaskTracker,
    vital: Vital,
    http: Option<JoinHandle<()>>,
}

/// The broker's half of a node, from the moment the cluster is known.
struct BrokerHalf {
    store: Arc<RocksDbStore>,
    replicas: Arc<ReplicaManager>,
    groups: Arc<GroupCoordinator<ReplicaLog>>,
    leave: CancellationToken,
    life: JoinHandle<()>,
}

impl Node {
    /// Run a node until `stop` resolves; returns when it has left in order, or with what ended it. Records go through the caller's runtime; `control` is
    /// another one, for gossip and the metadata quorum.
    pub async fn run(
        mut config: ServerConfig,
        control: Handle,
        prometheus: PrometheusHandle,
        stop: impl Future<Output = ()>,
    ) -> Result<(), StartError> {
        tokio::pin!(stop);
        let (ports, sockets) = tokio::select! {
            bound = sockets::bind(&mut config) => bound?,
            () = &mut stop => return Ok(()),
        };
        let path = config.data_dir.clone();
        let node_id = config.node_id;
        let directory = blocking(move || DataDirectory::open(&path, node_id)).await?;
        let directory = directory.map_err(|e| unusable_directory(&config.data_dir, &e))?;
        let is_broker = config.is_broker;
        let mut directory =
            blocking(move || if is_broker { with_complete_logs(directory) } else { Ok(directory) }).await??;
        let node = tokio::select! {
            started = Node::start(config, ports, control, &mut directory, prometheus) => started?,
            // It may wait for disk space, or for the bootstrap servers.
            () = &mut stop => return Ok(()),
        };
        let mut gossip = None;
        let mut broker = None;
        let ended = tokio::select! {
            () = &mut stop => Ok(()),
            ended = node.vital.ended() => Err(ended),
            started = node.start_broker(directory, sockets, &mut gossip, &mut broker) => match started {
                Err(error) => Err(error),
                Ok(()) => tokio::select! {
                    () = &mut stop => Ok(()),
                    ended = node.vital.ended() => Err(ended),
                },
            },
        };
        if let Err(error) = &ended {
            tracing::error!(%error, "this node cannot go on");
        }
        node.shut_down(broker, gossip).await;
        ended
    }

    /// Everything that is there before the cluster is known.
    async fn start(
        mut config: ServerConfig,
        ports: EarlyPorts,
        control: Handle,
        directory: &mut DataDirectory,
        prometheus: PrometheusHandle,
    ) -> Result<Node, StartError> {
        let vital = Vital::new();
        let clock = NodeClock::start();
        let me = directory.voter_id();
        let incarnation = IncarnationId::random();
        let identity = LocalIdentity::new(PeerIdentity {
            cluster_id: directory.cluster_id(),
            node_id: me.node_id,
            directory_id: me.directory_id,
            incarnation,
            broker_epoch: BrokerEpoch::UNKNOWN,
        });
        let book = AddressBook::new();
        let events = PeerEvents::new();
        let runtimes = Some(Runtimes { control: control.clone(), data: Handle::current() });
        let peer_config = PeerConfig { runtimes, memory_bytes: config.limits.memory.peers, ..peer_defaults() };
        let jitter = Arc::new(rand::random::<f64>);
        let pool = PeerPool::new(identity.clone(), book.clone(), peer_config.clone(), events.clone(), jitter);

        let metadata = MetadataCell::default();
        let admin = QuorumAdmin::new(me.node_id, listed_voters(&config), metadata.clone(), pool.clone());
        let replica_lane = ReplicaLane::default();
        let services = peer_services(&metadata, &admin, &replica_lane);
        let peer_address = ports.peer;
        let connections = events.subscribe();
        let departures = Departures::new();
        let followed = events.subscribe();
        let server = PeerServer::bind(peer_address, identity.clone(), services, peer_config, events).map_err(|e| {
            let reason = match e.kind() {
                io::ErrorKind::AddrInUse => "the port is in use by another process".to_owned(),
                _ => e.to_string(),
            };
            ListenerError { address: peer_address.to_string(), reason }
        })?;
        tracing::info!(address = %peer_address, advertised = %config.peer_advertised, "peer listener");
        tokio::spawn(vital.task("the peer listener", server.ended()));

        let limits = &config.limits;
        let watermarks = Watermarks { soft: limits.free_bytes_soft, hard: limits.free_bytes_hard };
        let (path, reserve_bytes) = (config.data_dir.clone(), limits.reserve_bytes);
        let space = blocking(move || SpaceWatch::open(path, watermarks, reserve_bytes)).await?;
        let space = space.map_err(|e| StartError::Directory(format!("{}: {e}", config.data_dir.display())))?;
        let (obstacle, seen) = watch::channel(None);
        let view = Arc::new(View {
            node: me.node_id,
            is_broker: config.is_broker,
            was_rebuilt: !directory.former_ids().is_empty(),
            metadata: metadata.clone(),
            admin,
            controller_watch: Default::default(),
            broker: OnceLock::new(),
            is_listening: AtomicBool::new(false),
            replicas: OnceLock::new(),
            groups: OnceLock::new(),
            state_budgets: OnceLock::new(),
            gossip: OnceLock::new(),
            space: space.reading(),
            obstacle: seen,
            prometheus,
        });
        let (stop, stop_http, tracker) = (CancellationToken::new(), CancellationToken::new(), TaskTracker::new());
        let unpackers = Unpackers::new(config.limits.memory.unpacking);
        let http = match config.http.as_ref().zip(ports.http) {
            None => None,
            Some((address, listener)) => {
                tracing::info!(%address, "HTTP admin API");
                let admin = AdminConfig {
                    node_id: me.node_id,
                    names: names(&config),
                    memory_bytes: config.limits.memory.http,
                    unpackers: unpackers.clone(),
                };
                let serving = crate::admin::serve(listener, admin, view.clone(), view.clone(), stop_http.clone());
                Some(tokio::spawn(vital.task("the HTTP admin API", async move {
                    if let Err(error) = serving.await {
                        tracing::error!(%error, "the HTTP admin API failed");
                    }
                })))
            }
        };

        tracker.spawn(vital.task("the watch over the disk's space", space.clone().run(stop.clone())));
        let following = departures.clone().follow(followed, stop.clone());
        tracker.spawn_on(vital.task("the watch over departures", following), &control);
        let publishers = Arc::new(LatePublishers::default());
        let mut log =
            if config.is_controller { Some(open_quorum_log(directory, &space, &obstacle).await?) } else { None };
        if config.voters.is_empty() {
            let saved = tokio::task::block_in_place(|| log.as_mut().map(QuorumStorage::load).transpose());
            let saved = saved.map_err(|error| cannot_open(directory, &error.into()))?;
            let discovery = Discovery {
                me: *identity.current(),
                is_controller: config.is_controller,
                is_voter: saved.is_some_and(|saved| saved.is_of_voter()),
                servers: config.bootstrap_servers(),
            };
            config.voters = discovery.run(&pool, &obstacle).await.map_err(StartError::Refused)?;
            view.admin.set_listed(listed_voters(&config));
        }
        let config = Arc::new(config);
        let others = config.voters.iter().filter(|v| v.node_id != me.node_id);
        let voters = others.map(|v| (v.node_id, v.address.to_string())).collect();
        let addresses = Arc::new(Addresses::new(me.node_id, voters, book));
        let seeds = addresses.seeds();
        let (gossip_events, gossip_receiver) = mpsc::channel(GOSSIP_EVENTS);
        let early: Vec<Arc<dyn MetadataPublisher>> = vec![addresses, departures.clone()];
        let opening = OpenMetadata { config: &config, me, directory, pool: &pool, early, publishers: &publishers };
        let candidates = ControllerCandidates::new(me.node_id, config.voters.iter().map(|v| v.node_id).collect());
        match log {
            Some(log) => {
                let synced = log.synced_commit();
                let quorum = TokioContext::new(opening.voter(log), control.clone()).await?;
                let keeper = QuorumKeeper {
                    quorum: quorum.clone(),
                    path: config.data_dir.clone(),
                    mark_interval: MARK_INTERVAL,
                    synced,
                    controller: opening.controller(),
                    space: space.clone(),
                };
                control.spawn(vital.failure("the metadata quorum", keeper.run(stop.clone())));
                let watch =
                    FailureWatch::new(me.node_id, config.timing.broker_heartbeat, pool.clone(), departures.clone());
                let watching = watch.clone().run(quorum.clone(), connections, gossip_receiver, stop.clone());
                tracker.spawn_on(vital.task("the failure watch", watching), &control);
                let recording = keep_voters_recorded(config.data_dir.clone(), quorum.images());
                tracker.spawn(stop.clone().run_until_cancelled_owned(recording));
                metadata.open(LocalMetadata::Voter { quorum, watch, candidates });
                let channel = ControllerChannel::new(me.node_id, Arc::new(metadata.clone()), pool.clone());
                let former_ids = directory.former_ids().to_vec();
                let rejoin = Rejoin { me, former_ids, channel, admin: view.admin.clone() };
                tracker.spawn(stop.clone().run_until_cancelled_owned(rejoin.run()));
            }
            None => {
                let observer = opening.observer(&control)?;
                let mut status = observer.status();
                tokio::spawn(vital.failure("the metadata observer", async move {
                    let failed = status.wait_for(|s| s.failure.is_some()).await;
                    failed.ok().and_then(|s| s.failure.clone()).unwrap_or_else(|| "its task has ended".to_owned())
                }));
                metadata.open(LocalMetadata::Observer { observer, candidates });
            }
        }
        let channel = ControllerChannel::new(me.node_id, Arc::new(metadata.clone()), pool.clone());
        let polling = view.controller_watch.clone().run(metadata.clone(), channel, view.admin.clone());
        tracker.spawn(stop.clone().run_until_cancelled_owned(polling));
        let check = IdentityCheck {
            me: me.node_id,
            incarnation,
            cluster_id: directory.cluster_id(),
            data_dir: directory.path().display().to_string(),
            voters: config.voters.clone(),
            metadata: metadata.clone(),
            pool: pool.clone(),
        };
        let (refusing, stopped) = (vital.clone(), stop.clone());
        tracker.spawn(async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                why = check.run() => if let Some(why) = why {
                    refusing.end(StartError::Refused(why));
                }
            }
        });
        Ok(Node {
            config,
            control,
            metadata,
            publishers,
            seeds,
            clock,
            identity,
            incarnation,
            pool,
            server,
            replica_lane,
            departures,
            gossip_events,
            view,
            space,
            obstacle,
            unpackers,
            held: OnceLock::new(),
            stop,
            stop_http,
            tracker,
            vital,
            http,
        })
    }

    /// Wait for the cluster; then gossip and, on a broker, everything that serves clients.
    async fn start_broker(
        &self,
        mut directory: DataDirectory,
        sockets: Sockets,
        gossip: &mut Option<Gossip>,
        broker: &mut Option<BrokerHalf>,
    ) -> Result<(), StartError> {
        let cluster_id = self.wait_for_cluster().await;
        self.identity.set_cluster_id(cluster_id);
        directory.bind_cluster(cluster_id).map_err(|e| StartError::Directory(e.to_string()))?;
        if !self.config.is_broker {
            self.held.get_or_init(|| directory);
            *gossip = self.start_gossip(sockets.gossip, cluster_id).await?;
            return Ok(());
        }
        let clock: Arc<dyn Clock> = Arc::new(self.clock);
        let logs = LogConfig {
            tail_cache: Arc::new(TailCache::new(self.config.limits.memory.log_cache)),
            ..LogConfig::default()
        };
        let memory = self.config.limits.memory;
        let rocksdb = RocksDbConfig {
            queued_bytes_max: memory.commit_queue,
            write_buffer_bytes: self.space.reserve().write_buffer_bytes(memory.write_buffers),
            ..RocksDbConfig::default()
        };
        let store = RocksDbStore::closed(directory, rocksdb).map_err(|e| StartError::Directory(e.to_string()))?;
        let log_directory = self.open_logs(&store, &logs, clock.wall_ms()).await?;
        self.space.count(store.clone());
        let in_doubt = log_directory.in_doubt().len();
        if store.log_lost() {
            tracing::error!("the data directory lost synced data: its replicas count only after they have caught up");
        } else if in_doubt > 0 {
            tracing::warn!(
                replicas = in_doubt,
                "the machine went down, and these replicas are of topics with durability=os: they count only after they have caught up"
            );
        }

        let group_budget = self.state_budget(StateKind::Groups)?;
        let producer_budget = self.state_budget(StateKind::Producers)?;
        let producers = Arc::new(ProducerAdmission::new(&producer_budget, &log_directory));
        self.view.state_budgets.get_or_init(|| [group_budget.clone(), producer_budget]);
        let replicas =
            ReplicaManager::new(self.replica_config(), log_directory, clock.clone(), self.pool.clone(), rand::random());
        let groups = Arc::new(GroupCoordinator::with_budget(self.group_config(), rand::random::<u64>, group_budget));
        let channel = ControllerChannel::new(self.config.node_id, Arc::new(self.metadata.clone()), self.pool.clone());
        let registration = watch::Sender::new(None::<Registration>);
        let reports = Arc::new(DirectoryReports::new(store.clone(), replicas.clone()));
        let hooks = Arc::new(Hooks {
            clock: self.clock,
            store: store.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            space: self.space.reading(),
            metadata: self.metadata.clone(),
            runtime: Handle::current(),
        });
        let life = Lifecycle::new(
            LifecycleConfig {
                heartbeat: self.config.timing.broker_heartbeat,
                session: self.config.timing.broker_session,
                leave_max: self.config.timing.controlled_shutdown,
            },
            Arc::new(self.metadata.clone()),
            channel.clone(),
            self.identity.clone(),
            self.registration(cluster_id),
            registration.clone(),
            hooks,
        );
        self.view.broker.get_or_init(|| life.state());
        self.view.replicas.get_or_init(|| replicas.clone());
        self.view.groups.get_or_init(|| groups.clone());
        self.replica_lane.open(replicas.clone());
        let elections = Arc::new(GroupElections::new(replicas.clone(), groups.clone()));
        let admission = Admission::new(ConnectionBounds::default());
        let bounds = FollowedBounds::new(self.config.broker_configs.clone(), admission.clone());
        self.publishers.begin(vec![replicas.clone(), elections.clone(), Arc::new(bounds)]);

        let (stop, tracker, vital) = (&self.stop, &self.tracker, &self.vital);
        tokio::spawn(vital.task("the commit thread", store.broken().cancelled_owned()));
        tracker.spawn(vital.task("the group elections", elections.run(stop.clone())));
        tracker.spawn(vital.task("the replicas", replicas.clone().run(Arc::new(channel.clone()), stop.clone())));
        tracker.spawn(vital.task("the producer count", producers.clone().run(replicas.clone(), stop.clone())));
        let keeper = StoreKeeper {
            store: store.clone(),
            logs,
            clock,
            replicas: replicas.clone(),
            reports,
            channel: channel.clone(),
            registration: registration.subscribe(),
            images: self.metadata.images(),
            space: self.space.clone(),
        };
        tracker.spawn(vital.task("the store keeper", keeper.run(stop.clone())));
        let producer_ids = ProducerIds::new(channel.clone(), registration.subscribe());
        tracker.spawn(producer_ids.clone().keep_reserve(stop.clone()));
        let metadata = Arc::new(self.metadata.clone());
        let departures = self.departures.clone();
        let quorum = self.view.admin.clone();
        let shared = Broker::new(self.config.clone(), quorum, metadata, channel, producer_ids, departures);
        tracker.spawn(stop.clone().run_until_cancelled_owned(shared.clone().grow_offsets_topic()));
        let handlers =
            Arc::new(Handlers::new(shared, replicas.clone(), groups.clone()).with_producer_admission(producers));
        let limits = &self.config.limits;
        let net = NetConfig {
            admission,
            budget: RequestBudget::new(limits.memory.requests),
            backlog: Backlog::new(limits.memory.backlog()),
            frame_bytes_max: limits.request_bytes,
            idle_max: limits.connection_idle,
        };
        let leave = CancellationToken::new();
        let (life, refusing) = (while_it_beats(Handle::current(), life.run(leave.clone())), vital.clone());
        let life = self.control.spawn(vital.task("the broker's lifecycle", async move {
            if let Err(error) = life.await {
                refusing.end(StartError::Refused(error.to_string()));
            }
        }));
        *broker = Some(BrokerHalf { store, replicas, groups, leave, life });
        self.wait_until_registered(registration.subscribe()).await;
        self.warn_of_settings_that_the_cluster_decides();
        // Not before: what clients are told is at least as new as this registration.
        for listener in sockets.listeners {
            tracing::info!(address = %listener.address(), "Kafka listener");
            let serving = listener.serve(net.clone(), handlers.clone(), tracker.clone(), stop.clone())?;
            tracker.spawn(vital.task("a Kafka listener", serving));
        }
        self.view.is_listening.store(true, Ordering::Release);
        // Not before the registration either: a second process with this node id must not be heard of by anybody.
        *gossip = self.start_gossip(sockets.gossip, cluster_id).await?;
        Ok(())
    }

    /// Opens the partition logs, when there is room for it.
    async fn open_logs(
        &self,
        store: &Arc<RocksDbStore>,
        logs: &LogConfig,
        now: i64,
    ) -> Result<LogDirectory, StartError> {
        let mut steps = Steps::default();
        loop {
            let (store, logs) = (store.clone(), logs.clone());
            let opened = blocking(move || {
                store.reopen()?;
                LogDirectory::open(store, logs, now)
            });
            let path = self.config.data_dir.join("log");
            match opened.await? {
                Ok(opened) => {
                    self.obstacle.send_replace(None);
                    return Ok(opened);
                }
                Err(StorageError::DiskFull(why)) => {
                    wait_for_room(&path, &why, &self.space, &self.obstacle, &mut steps).await;
                }
                Err(error @ StorageError::Corrupt(_)) => return Err(damaged_logs(&path, &error)),
                Err(error) => return Err(StartError::Directory(format!("{}: {error}", path.display()))),
            }
        }
    }

    /// Until the metadata here includes this broker's registration.
    async fn wait_until_registered(&self, mut registration: watch::Receiver<Option<Registration>>) {
        loop {
            let epoch = registration.borrow_and_update().map(|r| r.epoch);
            let applied = self.metadata.image().cluster.broker(self.config.node_id).map(|b| b.epoch());
            if epoch.is_some() && applied >= epoch {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn warn_of_settings_that_the_cluster_decides(&self) {
        let image = self.metadata.image();
        for (name, setting) in &self.config.first_cluster_configs {
            let default = config_def::definition(ConfigResourceType::Broker, name).map(|config| config.default);
            if image.configs.cluster(name).or(default) != Some(setting) {
                tracing::warn!(
                    "{name} = {setting} in the settings of node {} has no effect: the cluster was formed with another \
                     value, or it was changed since. Change it for all nodes: kafka-configs --bootstrap-server … \
                     --entity-type brokers --entity-default --alter --add-config {name}={setting}",
                    self.config.node_id
                );
            }
        }
    }

    async fn wait_for_cluster(&self) -> ClusterId {
        let mut told = String::new();
        loop {
            if let Some(id) = self.metadata.cluster_id() {
                tracing::info!(cluster = %id, node = self.config.node_id.0, "member of the cluster");
                return id;
            }
            if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() {
                let why = quorum.formation().borrow().why.clone();
                if why != told {
                    tracing::info!("{why}");
                    told = why;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn start_gossip(
        &self,
        socket: Option<GossipSocket>,
        cluster_id: ClusterId,
    ) -> Result<Option<Gossip>, StartError> {
        let Some(socket) = socket else { return Ok(None) };
        let peers: Vec<String> = self.seeds.borrow().values().cloned().collect();
        let GossipSocket { socket, address } = socket.reachable_from(peers).await;
        let profile = if self.config.timing.gossip_fast { GossipProfile::FAST } else { GossipProfile::LAN };
        let identity = GossipIdentity {
            node_id: self.config.node_id,
            generation: u64::try_from(self.clock.wall_ms()).unwrap_or(0),
            incarnation: self.incarnation,
            address,
        };
        let config = GossipConfig { socket, identity, cluster_id, profile, seed: rand::random() };
        let _there = self.control.enter();
        let gossip = Gossip::start(config, self.seeds.clone(), self.gossip_events.clone())
            .map_err(|e| ListenerError { address: address.to_string(), reason: e.to_string() })?;
        tokio::spawn(self.vital.task("the gossip", gossip.ended()));
        self.view.gossip.get_or_init(|| gossip.view());
        Ok(Some(gossip))
    }

    fn replica_config(&self) -> ReplicaManagerConfig {
        let (timing, limits) = (&self.config.timing, &self.config.limits);
        let bytes = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let mut replica = ReplicaConfig::default();
        (replica.lag_max, replica.lease) = (timing.replica_lag_max, timing.broker_session);
        replica.answer_budget = AnswerBudget::new(limits.memory.answers);
        replica.unpackers = self.unpackers.clone();
        ReplicaManagerConfig {
            node: self.config.node_id,
            replica,
            fetcher: FetcherConfig {
                max_wait: timing.replica_fetch_wait,
                max_bytes: bytes(limits.replica_fetch_bytes),
                memory_bytes: limits.memory.replication,
                partition_max_bytes: bytes(limits.replica_fetch_partition_bytes),
                ..FetcherConfig::default()
            },
            topic_configs: self.config.topic_configs.clone(),
            retention_interval: timing.retention_check,
            broker_configs: self.config.broker_configs.clone(),
            scrub: ScrubConfig {
                bytes_per_second: limits.scrub_bytes_per_second,
                interval: timing.scrub_interval,
                progress: Some(self.config.data_dir.join("scrub.json")),
            },
        }
    }

    fn state_budget(&self, kind: StateKind) -> Result<StateBudget, StartError> {
        let limit = self.config.limits.memory.state_limit(&self.config.settings, kind);
        Ok(StateBudget::new(kind, limit.map_err(|error| StartError::Refused(error.to_string()))?))
    }

    fn group_config(&self) -> GroupConfig {
        let groups = &self.config.groups;
        GroupConfig {
            session_timeout_min: groups.session_timeout_min,
            session_timeout_max: groups.session_timeout_max,
            initial_rebalance_delay: groups.initial_rebalance_delay,
            size_max: groups.size_max,
            offset_metadata_bytes_max: groups.metadata_bytes_max,
            offsets_retention: groups.offsets_retention,
            offsets_retention_check_interval: groups.offsets_retention_check,
            offset_commit_timeout: groups.commit_timeout,
            memory_bytes: self.config.limits.memory.coordinators,
            ..GroupConfig::default()
        }
    }

    fn registration(&self, cluster_id: ClusterId) -> RegisterBrokerRequest {
        let address = |a: &HostPort| Address { host: a.host.clone(), port: a.port };
        let listener = |l: &crate::config::Listener| Listener {
            name: l.name.clone(),
            host: l.advertised.host.clone(),
            port: l.advertised.port,
            security_protocol: SecurityProtocol::Plaintext,
        };
        let peer_address = address(&self.config.peer_advertised);
        RegisterBrokerRequest {
            cluster_id,
            id: self.config.node_id,
            incarnation: self.incarnation,
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: self.config.listeners.iter().map(listener).collect(),
            gossip_address: self.config.timing.gossip.then(|| peer_address.clone()),
            peer_address,
            rack: self.config.rack.clone(),
            features: supported_features(),
            directories: Vec::new(),
            in_doubt: Vec::new(),
            is_controller: self.config.is_controller,
        }
    }

    /// Let another voter lead the metadata quorum, if this one does.
    async fn hand_over(&self) {
        if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() {
            let _ = tokio::time::timeout(CLOSE_MAX, quorum.transfer_leadership()).await;
        }
    }

    /// Leave in order; each step has a bound.
    async fn shut_down(self, broker: Option<BrokerHalf>, gossip: Option<Gossip>) {
        tracing::info!("stopping");
        self.vital.let_go();
        if let Some(gossip) = &gossip {
            gossip.announce_leaving();
        }
        if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get()
            && quorum.failure().is_some()
        {
            // It may lead without a controller, and only a controller lets a broker leave: the next one must be there first.
            self.hand_over().await;
        }
        let mut half = None;
        if let Some(BrokerHalf { store, replicas, groups, leave, life }) = broker {
            leave.cancel();
            let _ = tokio::time::timeout(self.config.timing.controlled_shutdown + CLOSE_MAX, life).await;
            half = Some((store, replicas, groups));
        }
        self.hand_over().await;
        if let Some((_, _, groups)) = &half {
            let _ = tokio::time::timeout(CLOSE_MAX, groups.shutdown()).await;
        }
        self.stop.cancel();
        self.tracker.close();
        let _ = tokio::time::timeout(CLOSE_MAX, self.tracker.wait()).await;
        if let Some((store, replicas, _)) = half {
            replicas.stop_fetching();
            replicas.checkpoint();
            match tokio::time::timeout(CLOSE_MAX, blocking(move || store.close())).await {
                Ok(Ok(Ok(()))) => {}
                // A disk that hangs must not hold the process.
                outcome => tracing::warn!(?outcome, "the store was not closed in order; nothing acknowledged is lost"),
            }
        }
        if let Some(gossip) = gossip {
            let _ = tokio::time::timeout(CLOSE_MAX, gossip.leave()).await;
        }
        match self.metadata.get() {
            Some(LocalMetadata::Voter { quorum, .. }) => {
                let _ = tokio::time::timeout(CLOSE_MAX, quorum.stop()).await;
            }
            Some(LocalMetadata::Observer { observer, .. }) => {
                let _ = tokio::time::timeout(CLOSE_MAX, observer.stop()).await;
            }
            None => {}
        }
        let _ = tokio::time::timeout(CLOSE_MAX, self.pool.shutdown()).await;
        let _ = tokio::time::timeout(CLOSE_MAX, self.server.shutdown()).await;
        self.stop_http.cancel();
        if let Some(http) = self.http {
            let _ = http.await;
        }
        tracing::info!("stopped");
    }
}

/// What the metadata log is opened with.
struct OpenMetadata<'a> {
    config: &'a ServerConfig,
    me: QuorumNodeId,
    directory: &'a DataDirectory,
    pool: &'a PeerPool,
    /// They act before those that come later.
    early: Vec<Arc<dyn MetadataPublisher>>,
    publishers: &'a Arc<LatePublishers>,
}

impl OpenMetadata<'_> {
    fn all_publishers(&self) -> Vec<Arc<dyn MetadataPublisher>> {
        self.early.iter().cloned().chain([self.publishers.clone() as Arc<dyn MetadataPublisher>]).collect()
    }

    fn snapshots(&self) -> Result<Arc<SnapshotFiles>, StartError> {
        let path = self.directory.path().join("quorum").join("snapshots");
        SnapshotFiles::open(&path).map(Arc::new).map_err(|e| StartError::Directory(format!("{}: {e}", path.display())))
    }

    fn controller(&self) -> ControllerConfig {
        let (topics, timing) = (&self.config.topics, &self.config.timing);
        ControllerConfig {
            default_partitions: topics.num_partitions,
            default_replication_factor: topics.replication_factor,
            session_timeout: timing.broker_session,
            leader_rebalance: timing.leader_rebalance,
            leader_rebalance_interval: timing.leader_rebalance_interval,
            leader_imbalance_percent: timing.leader_imbalance_percent,
            first_configs: self.config.first_cluster_configs.clone(),
            ..ControllerConfig::default()
        }
    }

    async fn voter(&self, log: QuorumLog) -> Result<MetadataQuorum, StartError> {
        let timing = &self.config.timing;
        let config = QuorumConfig {
            heartbeat: timing.quorum_heartbeat,
            election_min: timing.quorum_election_min,
            election_max: timing.quorum_election_max,
            ..QuorumConfig::new(self.me, listed_voters(self.config), ClusterId::random())
        };
        let parts = QuorumParts {
            config,
            storage: Box::new(log),
            snapshots: self.snapshots()?,
            transport: Arc::new(QuorumLane::new(self.pool.clone())),
            publishers: self.all_publishers(),
            controller: Controller::new(self.controller(), rand::random()),
        };
        MetadataQuorum::start(parts).await.map_err(|error| cannot_open(self.directory, &error))
    }

    fn observer(&self, runtime: &Handle) -> Result<MetadataObserver, StartError> {
        let _there = runtime.enter();
        let config = ObserverConfig::new(self.me, listed_voters(self.config), self.directory.cluster_id());
        let transport = Arc::new(QuorumLane::new(self.pool.clone()));
        let (snapshots, publishers) = (self.snapshots()?, self.all_publishers());
        Ok(MetadataObserver::start(config, transport, snapshots, MetadataImage::empty(), publishers))
    }
}

/// By which names web clients may call this node: those of all its listeners, and what is allowed beside them.
fn names(config: &ServerConfig) -> HostNames {
    let listeners = config.listeners.iter().flat_map(|l| [&l.bind, &l.advertised]);
    let places = listeners.chain([&config.peer_bind, &config.peer_advertised]).chain(&config.http);
    places.map(|place| &place.host).chain(&config.http_names).collect()
}

/// `controller.quorum.voters`.
fn listed_voters(config: &ServerConfig) -> BTreeMap<NodeId, QuorumNode> {
    config.voters.iter().map(|v| (v.node_id, QuorumNode { address: v.address.to_string() })).collect()
}

/// Opens the metadata log, when there is room for it. A log that lost what it held must not vote again under this directory's id.
async fn open_quorum_log(
    directory: &mut DataDirectory,
    space: &Arc<SpaceWatch>,
    obstacle: &watch::Sender<Option<String>>,
) -> Result<QuorumLog, StartError> {
    let mut steps = Steps::default();
    loop {
        let opened = tokio::task::block_in_place(|| QuorumLog::open(directory, MARK_INTERVAL));
        match opened {
            Ok(log) => {
                obstacle.send_replace(None);
                return Ok(log);
            }
            Err(QuorumStorageError::DiskFull(why)) => {
                wait_for_room(&directory.path().join("quorum"), &why, space, obstacle, &mut steps).await;
            }
            Err(error) => return Err(cannot_open(directory, &error.into())),
        }
    }
}

fn cannot_open(directory: &DataDirectory, error: &QuorumError) -> StartError {
    let path = directory.path();
    StartError::Metadata(match error {
        QuorumError::Config(_) => error.to_string(),
        QuorumError::Storage(QuorumStorageError::DiskFull(_) | QuorumStorageError::TooNew { .. }) => {
            format!("{}: {error}", path.display())
        }
        // A missing table or snapshot shows as an I/O error or as a failure of Raft.
        _ => format!("{}: {error}; {}", path.display(), rebuild_advice(path)),
    })
}

/// Refuses partition logs that lack a file before the metadata log opens, so that a refused start
/// changes nothing on disk. Other errors are left to the open. Blocks.
fn with_complete_logs(directory: DataDirectory) -> Result<DataDirectory, StartError> {
    match RocksDbStore::check_complete(&directory) {
        Err(error @ StorageError::Corrupt(_)) => Err(damaged_logs(&directory.path().join("log"), &error)),
        _ => Ok(directory),
    }
}

fn unusable_directory(path: &Path, error: &dyn std::error::Error) -> StartError {
    let hint = match path.join("meta.properties").exists() {
        true => {
            ". It holds Kafka's meta.properties: Rookery does not read Kafka's files and needs no format step, \
                 so set log.dirs to an empty directory"
        }
        false => "",
    };
    StartError::Directory(format!("{error}{hint}"))
}

fn damaged_logs(path: &Path, error: &StorageError) -> StartError {
    StartError::Directory(format!(
        "{path}: {error}; restore the disk, or, where other replicas have everything, move {path} away: all is copied again",
        path = path.display()
    ))
}

/// A store did not open because its disk is full, even with the space of the reserve: somebody has to make room. The process waits for
/// that, live and not ready, instead of ending and being started over and over.
async fn wait_for_room(
    store: &Path,
    why: &str,
    space: &Arc<SpaceWatch>,
    obstacle: &watch::Sender<Option<String>>,
    steps: &mut Steps,
) {
    let waits = format!("{} cannot be opened before there is space on its disk: {why}", store.display());
    tracing::error!("{waits}");
    obstacle.send_replace(Some(waits));
    space.clone().met_the_end().await;
    until_there_is_room(&**space, steps).await;
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| StartError::Directory(e.to_string()))
}
