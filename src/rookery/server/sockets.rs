//! Resolves the node's own addresses and binds its ports, before the data directory is touched.
//!
//! Kafka's settings name neither an HTTP port nor a peer port for a broker, and several Kafka
//! nodes can share a host. A node with such settings therefore takes the next free port if a
//! default one is in use. A port that is set, or that identifies a controller, never changes.
//! For port 0, the kernel chooses one.

use super::error::StartError;
use rookery_admin::FurtherListeners;
use rookery_base::config::listeners::HostPort;
use rookery_base::config::{ServerConfig, Settings};
use rookery_kafka::net::{BoundListener, ListenerError, listen};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};
use tokio::time::{Instant, sleep};

/// Kubernetes publishes a pod's name after the pod starts, and resolvers cache a miss for 30 s.
const RESOLVE_MAX: Duration = Duration::from_secs(120);
const RESOLVE_RETRY: Duration = Duration::from_millis(500);
/// How many ports above a default one are tried.
const SPARE_PORTS: u16 = 100;

/// The ports that serve once the node has registered.
pub struct Sockets {
    pub listeners: Vec<BoundListener>,
    /// `None` if gossip is off.
    pub gossip: Option<GossipSocket>,
}

pub struct GossipSocket {
    pub socket: UdpSocket,
    /// Where other nodes send datagrams.
    pub address: SocketAddr,
}

/// The ports that serve from the start.
pub struct EarlyPorts {
    pub peer: SocketAddr,
    /// Keeps a peer port that the kernel chose from other processes, until the node listens on it.
    _reserved: Option<Socket>,
    pub http: Option<TcpListener>,
    pub further_http: FurtherListeners,
}

/// Binds the ports, and records in `config` those that were chosen.
pub async fn bind(config: &mut ServerConfig) -> Result<(EarlyPorts, Sockets), StartError> {
    let mut listeners = Vec::new();
    for listener in config.listeners.iter_mut().filter(|_| config.is_broker) {
        resolve("listeners", &listener.bind).await?;
        let bound = BoundListener::bind(&listener.name, listener.bind.bind_address()).await?;
        if listener.advertised.port == 0 {
            listener.advertised.port = bound.address().port();
        }
        listeners.push(bound);
    }
    let (reserved, udp) = if config.peer_bind.port == 0 { Some(choose_peer_port(config).await?) } else { None }.unzip();
    let (peer, gossip) = bind_peer(config, udp).await?;
    let further_http = FurtherListeners {
        schema_registry: bind_optional_listener(config.schema_registry_listener(), "schema.registry.listener", config)
            .await?,
        metrics: bind_optional_listener(config.metrics_listener(), "metrics.listener", config).await?,
    };
    let http = bind_http(config).await?;
    Ok((EarlyPorts { peer, _reserved: reserved, http, further_http }, Sockets { listeners, gossip }))
}

/// Takes a port that is free for both TCP and UDP. The TCP socket does not listen, so the peer
/// server can bind the same port, but the kernel does not choose it for another socket.
async fn choose_peer_port(config: &mut ServerConfig) -> Result<(Socket, UdpSocket), StartError> {
    let any = resolve("peer.listener", &config.peer_bind).await?;
    let take = || -> io::Result<(u16, Socket, UdpSocket)> {
        let tcp = Socket::new(Domain::for_address(any), Type::STREAM, None)?;
        tcp.set_reuse_address(true)?;
        tcp.bind(&any.into())?;
        let address = tcp.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok((address.port(), tcp, bind_udp(address)?))
    };
    let taken = (0..SPARE_PORTS).find_map(|_| take().ok()).map_or_else(take, Ok);
    let (port, tcp, udp) = taken.map_err(|e| ListenerError { address: any.to_string(), reason: e.to_string() })?;
    let own_entry = config.voters.iter_mut().find(|voter| voter.node_id == config.node_id);
    let addresses = [&mut config.peer_bind, &mut config.peer_advertised].into_iter();
    for address in addresses.chain(own_entry.map(|voter| &mut voter.address)).filter(|address| address.port == 0) {
        address.port = port;
    }
    Ok((tcp, udp))
}

/// Chooses the peer address and binds the gossip port. `socket` is the UDP port, if it is already
/// bound.
async fn bind_peer(
    config: &mut ServerConfig,
    mut socket: Option<UdpSocket>,
) -> Result<(SocketAddr, Option<GossipSocket>), StartError> {
    let mut address = resolve("peer.listener", &config.peer_bind).await?;
    if !config.is_controller && config.may_choose("peer.listener") && config.may_choose("advertised.peer.listener") {
        // A controller on this host may start later.
        let voters = config.voters.iter().map(|voter| voter.address.clone());
        let mut controller_ports = Vec::new();
        for controller in voters.chain(config.bootstrap_servers()).filter(|at| at.port >= address.port()) {
            let mut found = lookup_host(controller.bind_address()).await.into_iter().flatten();
            // Binding succeeds only for an address of this host.
            if found.any(|found| UdpSocket::bind((found.ip(), 0)).is_ok()) {
                controller_ports.push(controller.port);
            }
        }
        // The UDP socket reserves the port against another node that starts at the same time.
        let free = (address.port()..=address.port().saturating_add(SPARE_PORTS))
            .filter(|port| !controller_ports.contains(port))
            .find_map(|port| {
                let candidate = SocketAddr::new(address.ip(), port);
                let socket = bind_udp(candidate).ok()?;
                std::net::TcpListener::bind(candidate).is_ok().then_some((port, socket))
            });
        if let Some((port, reserved)) = free {
            warn_if_moved("peer.listener", &config.peer_bind, port);
            address.set_port(port);
            config.peer_bind.port = port;
            config.peer_advertised.port = port;
            socket = Some(reserved);
        }
    }
    if !config.timing.gossip {
        return Ok((address, None));
    }
    let socket = socket.map_or_else(|| bind_udp(address), Ok).map_err(|error| {
        let reason = match error.kind() {
            io::ErrorKind::AddrInUse => "the UDP port (gossip) is in use by another process".to_owned(),
            _ => error.to_string(),
        };
        ListenerError { address: address.to_string(), reason }
    })?;
    let advertised = resolve_all("advertised.peer.listener", &config.peer_advertised).await?;
    // Of the advertised name's addresses, gossip prefers one that reaches the bound socket.
    let is_bound = |found: &&SocketAddr| match address.ip().is_unspecified() {
        true => address.is_ipv6() || found.is_ipv4(),
        false => found.ip() == address.ip(),
    };
    let advertised = *advertised.iter().find(is_bound).unwrap_or(&advertised[0]);
    Ok((address, Some(GossipSocket { socket, address: advertised })))
}

async fn bind_http(config: &mut ServerConfig) -> Result<Option<TcpListener>, StartError> {
    let spare = if config.may_choose("http.listener") { SPARE_PORTS } else { 0 };
    let Some(address) = &mut config.http else { return Ok(None) };
    resolve("http.listener", address).await?;
    let error = match listen(address.bind_address()).await {
        Ok(listener) => {
            record_port(&mut config.settings, "http.listener", address, &listener);
            return Ok(Some(listener));
        }
        Err(error) => error,
    };
    for port in (address.port..=address.port.saturating_add(spare)).skip(1) {
        if let Ok(listener) = listen((address.bind_address().0, port)).await {
            warn_if_moved("http.listener", address, port);
            record_port(&mut config.settings, "http.listener", address, &listener);
            return Ok(Some(listener));
        }
    }
    Err(error.into())
}

/// Writes the bound port back into the setting, because the command line finds the admin API
/// through DescribeConfigs.
fn record_port(settings: &mut Settings, name: &str, address: &mut HostPort, listener: &TcpListener) {
    if let Some(bound) = listener.local_addr().ok().filter(|bound| bound.port() != address.port) {
        address.port = bound.port();
        settings.replace(name, &address.to_string());
    }
}

async fn bind_optional_listener(
    address: Option<HostPort>,
    setting: &'static str,
    config: &mut ServerConfig,
) -> Result<Option<TcpListener>, StartError> {
    let Some(mut address) = address else { return Ok(None) };
    resolve(setting, &address).await?;
    let listener = listen(address.bind_address()).await?;
    record_port(&mut config.settings, setting, &mut address, &listener);
    tracing::info!(%address, "{setting}");
    Ok(Some(listener))
}

fn warn_if_moved(setting: &str, default: &HostPort, port: u16) {
    if port != default.port {
        tracing::warn!("{setting} is not set and {default} is in use; this node uses port {port}");
    }
}

fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

impl GossipSocket {
    /// Replaces a loopback address by that of the interface that leads to `peers`. Debian resolves
    /// a machine's own name to 127.0.1.1, which nodes on other machines cannot use.
    pub async fn reachable_from(mut self, peers: impl IntoIterator<Item = String>) -> Self {
        let Ok(bound) = self.socket.local_addr() else { return self };
        if !self.address.ip().is_loopback() || !bound.ip().is_unspecified() {
            return self;
        }
        for peer in peers {
            let found = lookup_host(peer).await.ok().and_then(|mut found| found.next());
            let Some(peer) = found.filter(|peer| !peer.ip().is_loopback()) else { continue };
            // Connecting a UDP socket selects a route and sends nothing.
            let probe = bind_udp(SocketAddr::new(bound.ip(), 0));
            if let Ok(local) = probe.and_then(|probe| probe.connect(peer).and_then(|()| probe.local_addr())) {
                self.address.set_ip(local.ip().to_canonical());
                break;
            }
        }
        self
    }
}

async fn resolve(setting: &'static str, address: &HostPort) -> Result<SocketAddr, StartError> {
    Ok(resolve_all(setting, address).await?[0])
}

/// Waits until a name has at least one address.
async fn resolve_all(setting: &'static str, address: &HostPort) -> Result<Vec<SocketAddr>, StartError> {
    let deadline = Instant::now() + RESOLVE_MAX;
    let mut has_warned = false;
    loop {
        let reason = match lookup_host(address.bind_address()).await.map(Vec::from_iter) {
            Ok(found) if !found.is_empty() => return Ok(found),
            Ok(_) => "the name has no address".to_owned(),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(StartError::Address { setting, address: address.to_string(), reason });
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("this node's address {address} does not resolve ({reason}); waiting up to {RESOLVE_MAX:?}");
        }
        sleep(RESOLVE_RETRY).await;
    }
}
