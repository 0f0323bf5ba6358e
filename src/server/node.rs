//! [`Node`]: everything that runs, from the first port to the last goodbye.

use super::broker_role::BrokerHalf;
use super::connection_bounds::peer_defaults;
use super::discovery::Discovery;
use super::disk::{MARK_INTERVAL, blocking, cannot_open, open_quorum_log, unusable_directory, with_complete_logs};
use super::error::StartError;
use super::identity_check::IdentityCheck;
use super::metadata_role::OpenMetadata;
use super::peer_services::peer_services;
use super::publishers::Addresses;
use super::quorum_keeper::QuorumKeeper;
use super::quorum_membership::{Rejoin, keep_voters_recorded};
use super::room::Room;
use super::settings::{listed_voters, names};
use super::sockets::{EarlyPorts, GossipSocket};
use super::space_watch::SpaceWatch;
use super::view::View;
use super::vital::Vital;
use super::{LatePublishers, NodeClock, sockets};
use crate::admin::AdminConfig;
use crate::broker::{
    ControllerCandidates, ControllerChannel, Departures, FailureWatch, LocalMetadata, MetadataCell, QuorumAdmin,
};
use crate::config::ServerConfig;
use crate::gossip::{Gossip, GossipConfig, GossipEvent, GossipIdentity, GossipProfile};
use crate::net::ListenerError;
use crate::peer::{AddressBook, LocalIdentity, PeerConfig, PeerEvents, PeerIdentity, PeerPool, PeerServer, Runtimes};
use crate::replica::{Clock, ReplicaLane, Unpackers};
use crate::storage::disk_space::Watermarks;
use crate::storage::{DataDirectory, LogStore};
use metrics_exporter_prometheus::PrometheusHandle;
use rookery_raft::delta::MetadataPublisher;
use rookery_raft::ids::{BrokerEpoch, ClusterId, IncarnationId, NodeId};
use rookery_raft::quorum::QuorumStorage;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Gossip events that wait for the failure watch; more are dropped, and the view remains.
const GOSSIP_EVENTS: usize = 1024;

/// Until listeners and connections have ended after they were told to.
pub(super) const CLOSE_MAX: Duration = Duration::from_secs(5);

/// A running node.
pub struct Node {
    pub(super) config: Arc<ServerConfig>,
    pub(super) control: Handle,
    pub(super) metadata: MetadataCell,
    pub(super) publishers: Arc<LatePublishers>,
    pub(super) seeds: watch::Receiver<BTreeMap<NodeId, String>>,
    pub(super) clock: NodeClock,
    pub(super) identity: LocalIdentity,
    pub(super) incarnation: IncarnationId,
    pub(super) pool: PeerPool,
    pub(super) server: PeerServer,
    pub(super) replica_lane: ReplicaLane,
    pub(super) departures: Arc<Departures>,
    pub(super) gossip_events: mpsc::Sender<GossipEvent>,
    pub(super) view: Arc<View>,
    pub(super) space: Arc<SpaceWatch>,
    /// Why a store is not open yet.
    pub(super) obstacle: watch::Sender<Option<String>>,
    /// The broker and the HTTP API share them.
    pub(super) unpackers: Unpackers,
    /// The data directory and its lock, where no store of partition logs holds them.
    pub(super) held: OnceLock<DataDirectory>,
    /// Ends what serves clients and what works in the background.
    pub(super) stop: CancellationToken,
    /// Ends the HTTP API, last of all.
    pub(super) stop_http: CancellationToken,
    pub(super) tracker: TaskTracker,
    pub(super) vital: Vital,
    pub(super) http: Option<JoinHandle<()>>,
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

    pub(super) async fn start_gossip(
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
