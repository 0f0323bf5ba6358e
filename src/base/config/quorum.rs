//! The peer port and the initial voters, from Rookery's settings or from Kafka's.
//!
//! Rookery's nodes use one peer port for the quorum, replication and gossip. On a controller, that
//! is Kafka's controller listener. A Kafka broker has no such port, so it gets one on the host of
//! its inter-broker listener. `docs/operate/configuration.md` lists the order of precedence.

use super::listeners::{self, CONTROLLER_NAMES, HostPort, Listener};
use super::{ConfigError, Settings, host, ports};
use rookery_raft::ids::NodeId;
use std::net::IpAddr;

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const PEER: &str = "peer.listener";
const ADVERTISED_PEER: &str = "advertised.peer.listener";

/// An initial voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Its `node.id`.
    pub node_id: NodeId,
    /// Its advertised peer address.
    pub address: HostPort,
}

pub(super) struct QuorumSettings {
    pub peer_bind: HostPort,
    pub peer_advertised: HostPort,
    /// The setting that names the peer port.
    pub peer_setting: &'static str,
    /// Empty if the node must discover them at the bootstrap servers.
    pub voters: Vec<Voter>,
}

impl QuorumSettings {
    /// `clients` are the node's client listeners, the inter-broker listener first.
    pub fn new(s: &mut Settings, me: NodeId, is_controller: bool, clients: &[Listener]) -> Result<Self, ConfigError> {
        let mut voters = parse_voters(s, me)?;
        let servers = if voters.is_empty() { bootstrap_servers(s)? } else { Vec::new() };
        let names_quorum = !voters.is_empty() || !servers.is_empty();
        let own_entry = voters.iter_mut().find(|voter| voter.node_id == me).map(|voter| &mut voter.address);
        if own_entry.is_some() && !is_controller {
            let why = format!("node {me} is listed in {VOTERS} but process.roles has no `controller`");
            return Err(ConfigError::Conflict(why));
        }
        let controller = if is_controller { listeners::controller(s)? } else { None };
        let is_example = is_controller && me == NodeId(1) && is_example_server(s, &servers, controller.as_ref());
        // A node that joins a quorum with Kafka's `listeners` and has no other peer address takes
        // the host of its inter-broker listener.
        let joins = names_quorum && !is_example && s.is_from_kafka("listeners");
        let fallback = clients.first().filter(|_| joins);
        let (mut peer_bind, mut peer_advertised) =
            peer_addresses(s, own_entry.as_deref(), controller.as_ref(), fallback)?;
        let peer_setting = if s.is_set(PEER) {
            PEER
        } else if controller.as_ref().is_some_and(|listener| listener.bind == peer_bind) {
            CONTROLLER_NAMES
        } else if own_entry.is_some() {
            VOTERS
        } else {
            PEER
        };
        // No setting names the default port of a node without a quorum, so it yields to a listener.
        if peer_setting == PEER && !names_quorum && !s.is_set(PEER) && !s.is_set(ADVERTISED_PEER) {
            while clients.iter().any(|listener| ports::collide(&listener.bind, &peer_bind)) {
                peer_bind.port += 1;
                peer_advertised.port += 1;
            }
        }
        if let Some(entry) = own_entry.filter(|entry| entry.is_wildcard()) {
            entry.clone_from(&peer_advertised);
        }
        let mut quorum = Self { peer_bind, peer_advertised, peer_setting, voters };
        if !names_quorum {
            check_standalone(s, is_controller)?;
        }
        let names_itself = matches!(&servers[..], [only] if quorum.is_own(only, controller.as_ref(), clients));
        // The settings name no other node, so this one is the only voter.
        if is_controller && (!names_quorum || names_itself || is_example) {
            if !names_itself && (is_example || s.is_from_kafka("node.id")) {
                s.warn(format!("{VOTERS} is not set: on an empty data directory, this node forms a cluster alone"));
            }
            quorum.voters.push(Voter { node_id: me, address: quorum.peer_advertised.clone() });
        }
        let count = quorum.voters.len();
        if count > 0 && count.is_multiple_of(2) {
            s.warn(format!("{VOTERS} lists {count} voters, which tolerate no more failures than {}", count - 1));
        }
        Ok(quorum)
    }

    /// Whether the settings alone show that `server` is this node.
    fn is_own(&self, server: &HostPort, controller: Option<&Listener>, clients: &[Listener]) -> bool {
        let is_advertised = clients.iter().any(|listener| listener.advertised.host == server.host);
        let is_this_machine = || {
            server.is_wildcard()
                || host::is_loopback(&server.host)
                || ((is_advertised || server.host.parse::<IpAddr>().is_ok()) && host::is_local(&server.host))
                || host::name().split('.').next() == Some(&server.host)
        };
        let of_controller = controller.into_iter().flat_map(|listener| [&listener.bind, &listener.advertised]);
        let own = [&self.peer_bind, &self.peer_advertised].into_iter().chain(of_controller);
        own.filter(|own| own.port == server.port).any(|own| {
            own.host.eq_ignore_ascii_case(&server.host)
                || (is_localhost(&own.host) && is_localhost(&server.host))
                || (own.is_wildcard() && is_this_machine())
        })
    }
}

/// Makes a listener the controller listener if this node's voter entry names its port, and the
/// settings show that it is not for clients. Kafka ignores the voters of a ZooKeeper broker, so
/// such files need no `controller.listener.names`.
pub(super) fn find_controller_listener(s: &mut Settings, me: NodeId) -> Result<(), ConfigError> {
    let own_entry = parse_voters(s, me)?.into_iter().find(|voter| voter.node_id == me);
    let Some(entry) = own_entry.filter(|_| !s.is_set(PEER) && s.text(CONTROLLER_NAMES).is_empty()) else {
        return Ok(());
    };
    let advertised = listeners::parse_list(s, "advertised.listeners")?;
    let is_for_clients = |name: &str| {
        let is_advertised = advertised.is_empty() || advertised.iter().any(|(other, _)| other == name);
        (is_advertised && name != "CONTROLLER") || s.text("inter.broker.listener.name").eq_ignore_ascii_case(name)
    };
    let mut all = listeners::all(s)?.into_iter();
    if let Some(listener) = all.find(|it| !is_for_clients(&it.name) && ports::collide(&it.bind, &entry.address)) {
        s.warn(format!("{CONTROLLER_NAMES} is not set: this node uses {}, whose port {VOTERS} names", listener.name));
        s.derive(CONTROLLER_NAMES, listener.name, VOTERS);
    }
    Ok(())
}

fn is_localhost(host: &str) -> bool {
    matches!(host, "localhost" | "127.0.0.1")
}

/// Whether `servers` is the `localhost:9093` by which node 1 names itself in Kafka's example file.
/// That still describes a single node when Rookery's settings replace that listener.
fn is_example_server(s: &Settings, servers: &[HostPort], controller: Option<&Listener>) -> bool {
    let is_replaced = controller.is_none() || s.is_set(PEER);
    let is_example = matches!(servers, [only] if is_localhost(&only.host) && only.port == 9093);
    is_example && is_replaced
}

/// Where the peer port binds, and what it advertises.
fn peer_addresses(
    s: &Settings,
    own_entry: Option<&HostPort>,
    controller: Option<&Listener>,
    inter_broker: Option<&Listener>,
) -> Result<(HostPort, HostPort), ConfigError> {
    let set = s.address(PEER)?;
    let listed = own_entry.filter(|entry| !entry.is_wildcard()).cloned();
    // Voters with other ports name peer ports, unless a service or NAT forwards to the listener.
    let is_reached = |listener: &&Listener| {
        listed.as_ref().is_none_or(|entry| {
            [listener.bind.port, listener.advertised.port].contains(&entry.port)
                || (entry.port != set.port && !host::addresses(&entry.host).is_empty() && !host::is_local(&entry.host))
        })
    };
    let (bind, advertised) = if s.is_set(PEER) {
        (set.clone(), if set.is_wildcard() { listed } else { Some(set) })
    } else if let Some(listener) = controller.filter(is_reached) {
        (listener.bind.clone(), listed.or_else(|| Some(listener.advertised.clone())))
    } else if let Some(entry) = own_entry {
        (entry.clone(), listed)
    } else if let Some(listener) = inter_broker {
        let on_host_of = |address: &HostPort| HostPort { host: address.host.clone(), port: set.port };
        (on_host_of(&listener.bind), Some(on_host_of(&listener.advertised)))
    } else {
        (set.clone(), Some(set))
    };
    let advertised = if s.text(ADVERTISED_PEER).is_empty() { advertised } else { Some(s.address(ADVERTISED_PEER)?) };
    match advertised {
        Some(advertised) => Ok((bind, advertised)),
        None => Err(ConfigError::Conflict(format!(
            "{PEER} binds to every interface ({bind}): set {ADVERTISED_PEER} to the address that other nodes use"
        ))),
    }
}

/// Refuses settings that name no quorum although they describe part of a larger cluster.
fn check_standalone(s: &Settings, is_controller: bool) -> Result<(), ConfigError> {
    if s.foreign_names().any(|name| name == "zookeeper.connect") {
        return Err(ConfigError::Conflict(format!(
            "zookeeper.connect is set and no voters are named: Rookery does not use ZooKeeper, so each broker would \
             form a cluster of its own. Set {VOTERS}=ID@HOST:9192,... on every broker, or remove zookeeper.connect \
             to run a single node"
        )));
    }
    if !is_controller {
        return Err(ConfigError::Conflict(format!(
            "a node without the controller role needs {VOTERS} or {BOOTSTRAP_SERVERS} to find its cluster"
        )));
    }
    Ok(())
}

/// Parses `HOST:PORT`. Kafka allows, and ignores, a listener name before it.
fn parse_endpoint(text: &str) -> Option<HostPort> {
    let address = text.split_once("://").map_or(text, |(_, address)| address);
    HostPort::parse_as_kafka(address).filter(|address| address.port != 0)
}

pub(super) fn bootstrap_servers(s: &Settings) -> Result<Vec<HostPort>, ConfigError> {
    let invalid = |item| s.invalid(BOOTSTRAP_SERVERS, format!("HOST:PORT, comma-separated; `{item}` is invalid"));
    s.list(BOOTSTRAP_SERVERS).map(|item| parse_endpoint(item).ok_or_else(|| invalid(item))).collect()
}

fn parse_voters(s: &Settings, me: NodeId) -> Result<Vec<Voter>, ConfigError> {
    let mut voters: Vec<Voter> = Vec::new();
    for item in s.list(VOTERS) {
        let parsed = item.split_once('@').and_then(|(id, address)| {
            let node_id = NodeId(id.trim().parse().ok().filter(|id| *id >= 0)?);
            let address = parse_endpoint(address).filter(|address| node_id == me || !address.is_wildcard())?;
            Some(Voter { node_id, address })
        });
        let voter =
            parsed.ok_or_else(|| s.invalid(VOTERS, format!("ID@HOST:PORT, comma-separated; `{item}` is invalid")))?;
        if voters.iter().any(|other| other.node_id == voter.node_id) {
            return Err(s.invalid(VOTERS, format!("unique node ids; {} appears twice", voter.node_id)));
        }
        voters.push(voter);
    }
    voters.sort_by_key(|voter| voter.node_id);
    Ok(voters)
}
