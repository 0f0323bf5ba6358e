//! Serves the ports that `sockets` has chosen: peers, HTTP, Kafka clients and gossip.

use super::broker_role::BrokerRole;
use super::context::NodeContext;
use super::error::StartError;
use super::metadata_role::MetadataRole;
use super::peer_services::peer_services;
use super::sockets::{EarlyPorts, GossipSocket};
use super::view::View;
use rookery_admin::live::LiveState;
use rookery_admin::{AdminConfig, HostNames, NodeServices};
use rookery_base::config::ServerConfig;
use rookery_client::envelope::EnvelopeSender;
use rookery_gossip::{Gossip, GossipConfig, GossipIdentity, GossipProfile, Signatures};
use rookery_kafka::net::{Backlog, BoundListener, ListenerError, NetConfig};
use rookery_peer::{PeerConfig, PeerSecurity, PeerServer, Runtimes};
use rookery_raft::ids::ClusterId;
use rookery_replica::Clock;
use rookery_security::Security;
use rookery_storage::open_files::ListenerShares;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The peer settings, within the peer listener's share of file descriptors.
pub fn peer_config(config: &ServerConfig, control: Handle) -> PeerConfig {
    let shares = ListenerShares::current();
    let defaults = PeerConfig::default();
    PeerConfig {
        runtimes: Some(Runtimes { control, data: Handle::current() }),
        memory_bytes: config.limits.memory.peers,
        connections_max: defaults.connections_max.min(shares.peers),
        handshakes_max: defaults.handshakes_max.min(shares.peer_handshakes),
        ..defaults
    }
}

/// `None` without a cluster secret.
pub fn peer_security(security: &Security) -> Result<Option<PeerSecurity>, StartError> {
    let Some(secret) = security.secret.clone() else { return Ok(None) };
    let peers =
        PeerSecurity::new(secret, security.peer_mode).map_err(|error| StartError::Refused(error.to_string()))?;
    Ok(Some(peers.audited(security.audit.clone())))
}

pub fn serve_peers(
    node: &NodeContext,
    address: SocketAddr,
    config: PeerConfig,
    security: Option<PeerSecurity>,
) -> Result<PeerServer, StartError> {
    let events = node.peer_events.clone();
    let bound = PeerServer::bind(
        address,
        node.identity.clone(),
        node.pool.book().clone(),
        peer_services(node),
        config,
        events,
        security,
    );
    let server = bound.map_err(|e| {
        let reason = match e.kind() {
            io::ErrorKind::AddrInUse => "the port is in use by another process".to_owned(),
            _ => e.to_string(),
        };
        ListenerError { address: address.to_string(), reason }
    })?;
    tracing::info!(%address, advertised = %node.config.peer_advertised, "peer listener");
    tokio::spawn(node.tasks.vital.task("the peer listener", server.ended()));
    Ok(server)
}

/// The running HTTP API. It outlives the node's other tasks, so that it can report the shutdown.
pub struct HttpApi {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl HttpApi {
    /// `None` if the API is switched off.
    pub fn serve(node: &NodeContext, ports: EarlyPorts, view: &Arc<View>) -> Option<Self> {
        let (address, listener) = node.config.http.as_ref().zip(ports.http)?;
        tracing::info!(%address, "HTTP admin API");
        let (admin, services) = admin_parts(node, view);
        let stop = CancellationToken::new();
        let serving = rookery_admin::serve(
            listener,
            ports.further_http,
            admin,
            view.clone(),
            view.clone(),
            Some(services),
            stop.clone(),
        );
        let task = tokio::spawn(node.tasks.vital.task("the HTTP admin API", async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "the HTTP admin API failed");
            }
        }));
        Some(Self { stop, task })
    }

    pub async fn stop(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }
}

/// What the routes of the HTTP API need of a node.
pub fn admin_parts(node: &NodeContext, view: &Arc<View>) -> (AdminConfig, NodeServices) {
    let config = &node.config;
    let admin = AdminConfig {
        node_id: config.node_id,
        names: host_names(config),
        memory_bytes: config.limits.memory.http,
        decompressors: node.decompressors.clone(),
    };
    let gossip = {
        let view = view.clone();
        move || view.gossip.get().map(|members| members.borrow().clone()).unwrap_or_default()
    };
    let services = NodeServices {
        security: node.security.clone(),
        envelopes: EnvelopeSender::new(config.node_id, node.envelopes.clone(), &node.pool),
        peers: node.pool.dedicated("http"),
        group_summaries: node.group_summaries.clone(),
        share_router: node.share_router.clone(),
        balancer: node.balancer.clone(),
        mirrors: node.mirrors.clone(),
        schemas: node.schemas.clone(),
        tiering: node.tiering.clone(),
        controller: node.controller_channel(),
        topic_configs: config.topic_configs.clone(),
        recovery: node.recovery_service(),
        history: node.history.clone(),
        clients: node.clients.clone(),
        live: LiveState::new(config.node_id, gossip),
        reporter: node.reporter.clone(),
    };
    (admin, services)
}

/// The host names that the HTTP API accepts: those of all listeners, and `http.allowed.hosts`.
fn host_names(config: &ServerConfig) -> HostNames {
    let further = [config.schema_registry_listener(), config.metrics_listener()];
    let listeners = config.listeners.iter().flat_map(|l| [&l.bind, &l.advertised]);
    let places = listeners.chain([&config.peer_bind, &config.peer_advertised]).chain(&config.http);
    places.chain(further.iter().flatten()).map(|place| &place.host).chain(&config.http_names).collect()
}

pub fn serve_kafka(node: &NodeContext, listeners: Vec<BoundListener>, broker: &BrokerRole) -> Result<(), StartError> {
    let tasks = &node.tasks;
    let limits = &node.config.limits;
    let request_bytes_max = node.config.settings.number("socket.request.max.bytes");
    let net = NetConfig {
        admission: broker.admission.clone(),
        clients: node.clients.table.clone(),
        budget: broker.request_budget.clone(),
        backlog: Backlog::new(limits.memory.backlog()),
        frame_bytes_max: request_bytes_max.map_err(|error| StartError::Refused(error.to_string()))?,
        idle_max: limits.connection_idle,
    };
    tasks.spawn_endless("the clock of the client counters", node.clients.keep_time(broker.replicas.clone()));
    broker.serve_internally(node);
    for listener in listeners {
        tracing::info!(address = %listener.address(), "Kafka listener");
        let listener = listener.secured(node.security.clone());
        let serving =
            listener.serve(net.clone(), broker.handlers.clone(), tasks.group.tracker.clone(), tasks.stop_token())?;
        tasks.spawn_vital("a Kafka listener", serving);
    }
    Ok(())
}

pub async fn start_gossip(
    node: &NodeContext,
    metadata: &MetadataRole,
    socket: GossipSocket,
    cluster_id: ClusterId,
) -> Result<Gossip, StartError> {
    let peers: Vec<String> = metadata.gossip_seeds.borrow().values().cloned().collect();
    let GossipSocket { socket, address } = socket.reachable_from(peers).await;
    let profile = if node.config.timing.gossip_fast { GossipProfile::FAST } else { GossipProfile::LAN };
    let identity = GossipIdentity {
        node_id: node.config.node_id,
        generation: u64::try_from(node.clock.wall_ms()).unwrap_or(0),
        incarnation: node.identity.current().incarnation,
        address,
    };
    let config = GossipConfig { socket, identity, cluster_id, profile, seed: rand::random() };
    let _control = node.tasks.control.enter();
    let signatures = Signatures { secret: node.security.secret.clone(), mode: node.security.peer_mode };
    let gossip = Gossip::start(config, signatures, metadata.gossip_seeds.clone(), metadata.gossip_events.clone())
        .map_err(|e| ListenerError { address: address.to_string(), reason: e.to_string() })?;
    tokio::spawn(node.tasks.vital.task("the gossip task", gossip.ended()));
    Ok(gossip)
}
