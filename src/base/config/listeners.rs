//! Named listeners, as in Kafka: `NAME://HOST:PORT`.
//!
//! In Kafka's files and variables, `0.0.0.0` includes IPv6. A file that advertises only `PLAINTEXT`
//! listens on port 9092.

use super::{ConfigError, Settings, Source, host, security};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
pub(super) const CONTROLLER_NAMES: &str = "controller.listener.names";

/// A host name or address and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HostPort {
    /// Name or address; an IPv6 address without its brackets.
    pub host: String,
    /// The port. Where that is allowed, 0 selects any free port.
    pub port: u16,
}

impl HostPort {
    /// Parses `HOST:PORT`. An IPv6 address must be in brackets.
    pub fn parse(text: &str) -> Option<HostPort> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?,
            None if host.contains(':') => return None,
            None => host,
        };
        let ok = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
        if !host.chars().all(ok) {
            return None;
        }
        Some(HostPort { host: host.to_owned(), port: port.parse().ok()? })
    }

    /// Also accepts an IPv6 address without brackets, as Kafka does.
    pub(super) fn parse_as_kafka(text: &str) -> Option<HostPort> {
        Self::parse(text).or_else(|| {
            let (host, port) = text.trim().rsplit_once(':')?;
            Some(HostPort { host: host.parse::<Ipv6Addr>().ok()?.to_string(), port: port.parse().ok()? })
        })
    }

    /// Whether the address means every interface, and so cannot be advertised.
    pub fn is_wildcard(&self) -> bool {
        self.host.is_empty() || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
    }

    /// The address to bind to. An empty host means every interface, on IPv4 and IPv6.
    pub fn bind_address(&self) -> (&str, u16) {
        (if self.host.is_empty() { host::all_interfaces() } else { &self.host }, self.port)
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A listener, with its bind address and its advertised address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The listener's name, in upper case.
    pub name: String,
    /// The address that it binds to.
    pub bind: HostPort,
    /// The address that is advertised to clients.
    pub advertised: HostPort,
}

/// The client listeners with their advertised addresses, the inter-broker listener first.
pub fn listeners(settings: &Settings) -> Result<Vec<Listener>, ConfigError> {
    let is_for_clients = |name: &str| !settings.list(CONTROLLER_NAMES).any(|other| other.eq_ignore_ascii_case(name));
    let mut result = all(settings)?;
    result.retain(|listener| is_for_clients(&listener.name));
    if result.is_empty() {
        return Err(settings.invalid(LISTENERS, "at least one NAME://HOST:PORT"));
    }
    for listener in &result {
        security::protocol(settings, &listener.name)?;
    }
    let advertised = parse_list(settings, ADVERTISED)?;
    let is_explicit_wildcard = |address: &HostPort| address.is_wildcard() && !address.host.is_empty();
    for (name, address) in advertised.iter().filter(|(name, _)| is_for_clients(name)) {
        if !result.iter().any(|listener| listener.name == *name) {
            return Err(settings.invalid(ADVERTISED, format!("only names from `listeners`, which has no {name}")));
        }
        if is_explicit_wildcard(address) {
            return Err(settings.invalid(ADVERTISED, "an address that clients can reach, not a wildcard address"));
        }
    }
    for (name, bind) in parse_list(settings, LISTENERS)? {
        if advertised.is_empty() && is_for_clients(&name) && is_explicit_wildcard(&bind) {
            return Err(ConfigError::Conflict(format!(
                "listener {name} binds to every interface ({bind}): set {ADVERTISED} to the address that clients use"
            )));
        }
    }
    let inter_broker = match settings.text("inter.broker.listener.name") {
        "" if settings.is_from_kafka(LISTENERS) => "PLAINTEXT",
        name => name,
    };
    result.sort_by_key(|listener| !listener.name.eq_ignore_ascii_case(inter_broker));
    Ok(result)
}

/// The first of `controller.listener.names` that is among the listeners.
pub(super) fn controller(settings: &mut Settings) -> Result<Option<Listener>, ConfigError> {
    let all = all(settings)?;
    let named = |name: &str| all.iter().find(|listener| listener.name.eq_ignore_ascii_case(name));
    let found: Vec<&Listener> = settings.list(CONTROLLER_NAMES).filter_map(named).collect();
    for listener in found.iter().skip(1) {
        settings.warn(format!("listener {} is not opened: a node has one controller listener", listener.name));
    }
    Ok(found.first().copied().cloned())
}

/// Fills in `listeners` on a broker that does not set it.
pub(super) fn set_default(settings: &mut Settings) -> Result<(), ConfigError> {
    if settings.is_set(LISTENERS) {
        return Ok(());
    }
    let advertised = parse_list(settings, ADVERTISED)?;
    if !advertised.is_empty() && settings.is_from_kafka(ADVERTISED) {
        let derived: Vec<String> = match (&advertised[..], settings.source(ADVERTISED)) {
            // Kafka's default. The advertised port may be forwarded to it.
            ([(name, _)], Source::File(_)) if name == "PLAINTEXT" => vec!["PLAINTEXT://:9092".to_owned()],
            // As in Kafka's container images.
            _ => advertised.iter().map(|(name, at)| format!("{name}://:{}", at.port)).collect(),
        };
        settings.derive(LISTENERS, derived.join(","), ADVERTISED);
        settings.warn(format!("{LISTENERS} is not set: this node listens on every interface, {}", derived.join(",")));
    } else if !advertised.is_empty() || settings.has_kafka_source() {
        let default = settings.text(LISTENERS);
        settings.warn(format!("{LISTENERS} is not set: this node accepts clients only at {default}"));
    }
    Ok(())
}

/// Client and controller listeners. One without an advertised host advertises the host name.
pub(super) fn all(settings: &Settings) -> Result<Vec<Listener>, ConfigError> {
    let bound = parse_list(settings, LISTENERS)?;
    let advertised = parse_list(settings, ADVERTISED)?;
    let mut result: Vec<Listener> = Vec::with_capacity(bound.len());
    for (name, mut bind) in bound.iter().cloned() {
        if result.iter().any(|listener| listener.name == name) {
            return Err(settings.invalid(LISTENERS, format!("unique listener names; {name} appears twice")));
        }
        // To Java, 0.0.0.0 includes IPv6. An IPv6 listener may share the port instead (KIP-797).
        let shares_port = bound.iter().any(|(other, address)| *other != name && address.port == bind.port);
        if bind.host == "0.0.0.0" && settings.is_from_kafka(LISTENERS) && !shares_port {
            bind.host.clear();
        }
        let set = advertised.iter().find(|(other, _)| *other == name);
        let mut advertised = set.map_or(&bind, |(_, address)| address).clone();
        if advertised.is_wildcard() {
            host::name().clone_into(&mut advertised.host);
        }
        result.push(Listener { name, bind, advertised });
    }
    Ok(result)
}

pub(super) fn parse_list(settings: &Settings, name: &str) -> Result<Vec<(String, HostPort)>, ConfigError> {
    settings
        .list(name)
        .map(|item| {
            let parsed =
                item.split_once("://").and_then(|(n, a)| Some((n.to_uppercase(), HostPort::parse_as_kafka(a)?)));
            match parsed {
                Some((n, address)) if is_listener_name(&n) => Ok((n, address)),
                _ => Err(settings.invalid(name, format!("NAME://HOST:PORT, comma-separated; `{item}` is invalid"))),
            }
        })
        .collect()
}

fn is_listener_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Vec<Listener>, ConfigError> {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(name, *value, Source::Flag("--set".into())).unwrap();
        }
        listeners(&settings)
    }

    #[test]
    fn what_is_advertised_goes_by_name() {
        let got = with(&[
            ("listeners", "in://0.0.0.0:9092, OUT://:9093"),
            ("advertised.listeners", "OUT://b.example:9093,IN://10.0.0.1:9092"),
        ]);
        let got: Vec<_> = got.unwrap().iter().map(|l| format!("{} {} {}", l.name, l.bind, l.advertised)).collect();
        assert_eq!(got, ["IN 0.0.0.0:9092 10.0.0.1:9092", "OUT :9093 b.example:9093"]);
    }

    #[test]
    fn what_clients_could_never_reach_is_refused() {
        let refused = |pairs: &[(&str, &str)], part: &str| {
            let error = with(pairs).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        };
        refused(&[("listeners", "PLAINTEXT://0.0.0.0:9092")], "advertised.listeners");
        refused(&[("listeners", "A://h:1,A://h:2")], "twice");
        refused(&[("listeners", "h:1")], "`h:1` is invalid");
        refused(&[("listeners", "A://h:99999")], "is invalid");
        refused(&[("listener.security.protocol.map", "PLAINTEXT:TLS")], "or SASL_SSL");
        refused(&[("advertised.listeners", "B://h:1")], "which has no B");
    }

    #[test]
    fn ipv6_addresses_stand_in_brackets() {
        let got = HostPort::parse("[::1]:9092").unwrap();
        assert_eq!((got.host.as_str(), got.port, got.to_string().as_str()), ("::1", 9092, "[::1]:9092"));
        assert_eq!(HostPort::parse("::1:9092"), None);
    }
}
