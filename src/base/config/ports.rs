//! Refuses two of a node's own addresses on one port. The second bind would fail as if another
//! process had the port.

use super::listeners::HostPort;
use super::{ConfigError, ServerConfig, host};
use std::net::{IpAddr, Ipv6Addr};

/// Whether only one of the two addresses can be bound. May block to resolve their names.
pub(super) fn collide(left: &HostPort, right: &HostPort) -> bool {
    if left.port != right.port || left.port == 0 {
        return false;
    }
    // A wildcard covers every address of its family, and IPv6's covers IPv4 too.
    let covers = |wide: Option<IpAddr>, other: Option<IpAddr>| {
        wide.is_some_and(|wide| {
            let is_in_family = wide.is_ipv6() || other.is_none_or(|other| other.is_ipv4());
            Some(wide) == other || (wide.is_unspecified() && is_in_family)
        })
    };
    let [first, second] = [left, right].map(bound_address);
    left.host.eq_ignore_ascii_case(&right.host) || covers(first, second) || covers(second, first)
}

/// Like a listener, prefers the IPv4 address of a name.
fn bound_address(address: &HostPort) -> Option<IpAddr> {
    if address.host.is_empty() {
        return Some(Ipv6Addr::UNSPECIFIED.into());
    }
    host::addresses(&address.host).into_iter().min_by_key(IpAddr::is_ipv6)
}

pub(super) fn check(config: &ServerConfig) -> Result<(), ConfigError> {
    let named = |setting: &str| format!("{setting} ({})", config.settings.source(setting));
    let mut ports: Vec<(String, HostPort)> = Vec::new();
    for listener in &config.listeners {
        ports.push((format!("{} in {}", listener.name, named("listeners")), listener.bind.clone()));
    }
    // The node takes another port for a default that it may choose.
    if config.is_controller || !config.may_choose("peer.listener") || !config.may_choose("advertised.peer.listener") {
        ports.push((format!("the peer port of {}", named(config.peer_setting)), config.peer_bind.clone()));
    }
    for (setting, address) in [
        ("http.listener", config.http.clone().filter(|_| !config.may_choose("http.listener"))),
        ("schema.registry.listener", config.schema_registry_listener()),
        ("metrics.listener", config.metrics_listener()),
    ] {
        ports.extend(address.map(|address| (named(setting), address)));
    }
    for (index, (second, address)) in ports.iter().enumerate() {
        if let Some((first, _)) = ports[..index].iter().find(|(_, other)| collide(other, address)) {
            let port = address.port;
            return Err(ConfigError::Conflict(format!("{first} and {second} both use port {port}: change one")));
        }
    }
    Ok(())
}
