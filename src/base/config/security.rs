//! The security protocol of each listener and of the peer port. Refuses settings with which Kafka
//! protects a cluster and which this node would not enforce.
//!
//! Keys and mechanisms that no listener uses protect nothing in Kafka either, and are not checked.

use super::{ConfigError, Scope, SecurityProtocol, Settings, image_users, images, jvm, listeners, unenforced};
use std::path::Path;

/// The file in the first log directory that holds the secret of a sole voter.
pub const GENERATED_SECRET: &str = "generated-cluster.secret";
/// The remedy for a node that has peers and no cluster secret.
pub const SHARE_A_SECRET: &str = "give every node the same variable ROOKERY_CLUSTER_SECRET, with the output of \
    `openssl rand -base64 32`. Or run `rookery security secret create FILE`, and set cluster.secret.file to a copy of \
    that file. To upgrade a running cluster, restart all nodes with peer.security=accept, then with send, and then \
    with require";
const SECRET: &str = "cluster.secret";
const SECRET_FILE: &str = "cluster.secret.file";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const PEER_SECURITY: &str = "peer.security";

/// The beginnings of Kafka's names that matter only on a node that uses security.
const SECURITY_PREFIXES: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "connection.failed.authentication.delay.ms",
    "connections.max.reauth.ms",
    "delegation.token.",
    "sasl.",
    "ssl.",
    "super.users",
];

/// How a node protects its peer connections and gossip (`peer.security`). Nodes in adjacent modes
/// work together, so a running cluster can move one step per rolling restart, in either direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerMode {
    /// There is no cluster secret.
    Off,
    /// Sends plain traffic, and accepts both kinds.
    Accept,
    /// Sends authenticated traffic, and accepts both kinds.
    Send,
    /// Sends and accepts only authenticated traffic.
    Require,
}

impl PeerMode {
    /// In ascending order.
    pub const ALL: [Self; 4] = [Self::Off, Self::Accept, Self::Send, Self::Require];

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Send => "send",
            Self::Require => "require",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

impl Settings {
    /// The protocol of a listener. Invalid settings give the strictest one.
    pub fn security_protocol(&self, listener: &str) -> SecurityProtocol {
        protocol(self, listener).unwrap_or(SecurityProtocol::SaslSsl)
    }

    pub fn peer_mode(&self) -> Result<PeerMode, ConfigError> {
        let (has_file, has_value) = (!self.text(SECRET_FILE).is_empty(), self.node().secret(SECRET).is_some());
        if has_file && has_value {
            return Err(self.invalid(SECRET_FILE, format!("no value, because {SECRET} is set")));
        }
        let has_secret = has_file || has_value;
        match self.text(PEER_SECURITY) {
            "" if !has_secret => Ok(PeerMode::Off),
            _ if !has_secret => Err(self.invalid(PEER_SECURITY, "cluster.secret or cluster.secret.file to be set too")),
            "" => Ok(PeerMode::Require),
            name => PeerMode::from_name(name)
                .filter(|mode| *mode != PeerMode::Off)
                .ok_or_else(|| self.invalid(PEER_SECURITY, "`accept`, `send` or `require`")),
        }
    }

    /// The protocol of each listener. Includes the advertised listeners, from which `listeners` may
    /// be derived.
    pub(super) fn listener_protocols(&self) -> impl Iterator<Item = SecurityProtocol> {
        let listeners = self.list("listeners").chain(self.list("advertised.listeners"));
        listeners.filter_map(|listener| listener.split_once("://")).map(|(name, _)| self.security_protocol(name))
    }

    pub(super) fn named_listeners(&self) -> impl Iterator<Item = (&str, SecurityProtocol)> {
        let listeners = self.list("listeners").filter_map(|listener| listener.split_once("://"));
        listeners.map(|(name, _)| (name, self.security_protocol(name)))
    }

    /// The listeners that serve the Kafka protocol.
    pub(super) fn client_listeners(&self) -> impl Iterator<Item = (&str, SecurityProtocol)> {
        self.named_listeners().filter(move |(name, _)| {
            self.list("process.roles").any(|role| role == "broker")
                && !self.list("controller.listener.names").any(|other| other.eq_ignore_ascii_case(name))
        })
    }

    /// Each client listener that uses SASL, once with each of its mechanisms.
    pub fn sasl_mechanisms(&self) -> Vec<(String, String)> {
        let mut pairs = Vec::new();
        for (name, protocol) in self.client_listeners() {
            if matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) {
                let mechanisms = self.listener(name).list("sasl.enabled.mechanisms");
                pairs.extend(mechanisms.map(|mechanism| (name.to_owned(), mechanism.to_owned())));
            }
        }
        pairs
    }

    pub(super) fn serves_tls(&self) -> bool {
        self.listener_protocols().any(unenforced::has_tls) || self.text("http.ssl.enable") == "true"
    }

    /// Whether the node encrypts, authenticates or authorizes any client traffic.
    pub fn secures_clients(&self) -> bool {
        let is_on = |name: &&str| self.is_set(name) && !["", "false", "none"].contains(&self.text(name));
        self.listener_protocols().any(|protocol| protocol != SecurityProtocol::Plaintext)
            || ["authorizer.class.name", "http.ssl.enable", "http.authentication", "http.oidc.issuer"].iter().any(is_on)
    }

    /// Whether the node turns any client away. Encryption alone does not.
    fn restricts_clients(&self) -> bool {
        let needs_certificate = |scope: Scope<'_>| scope.text("ssl.client.auth").eq_ignore_ascii_case("required");
        let needs_login = |(name, protocol)| match protocol {
            SecurityProtocol::Plaintext => false,
            SecurityProtocol::Ssl => needs_certificate(self.listener(name)),
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => true,
        };
        self.named_listeners().any(needs_login)
            || (self.http().is_prefixed("ssl.client.auth") && needs_certificate(self.http()))
            || self.text("http.authentication") == "required"
            || ["authorizer.class.name", "http.oidc.issuer"].iter().any(|name| !self.text(name).trim().is_empty())
    }

    /// Whether the peer port would be the only place where records travel unencrypted.
    fn encrypts_all_clients(&self) -> bool {
        self.client_listeners().map(|(_, protocol)| unenforced::has_tls(protocol)).min() == Some(true)
    }
}

/// Whether a node ignores this setting unless it [secures clients](Settings::secures_clients).
pub(super) fn needs_secured_clients(name: &str) -> bool {
    SECURITY_PREFIXES.iter().any(|start| name.starts_with(start))
}

/// Checks every listener that this node opens or that Kafka would connect to, adds the login
/// modules from outside the settings, and refuses what would not be enforced.
pub(super) fn apply(s: &mut Settings) -> Result<(), ConfigError> {
    for (name, _) in listeners::parse_list(s, "listeners")? {
        protocol(s, &name)?;
    }
    if s.secures_clients() {
        // Bitnami's own JAAS file takes precedence over its variables, and they over other files.
        if images::jaas_file(s).is_none() {
            image_users::apply_plain(s)?;
        }
        jvm::apply(s)?;
        image_users::apply_plain(s)?;
    }
    images::check_unused(s)?;
    unenforced::check(s)
}

/// Refuses settings under which the peer port would bypass a protection, unless `peer.security`
/// asks for that. Returns whether the node needs a secret and, being alone, generates it.
pub(super) fn protect_peers(s: &mut Settings, data_dir: &Path, is_alone: bool) -> Result<bool, ConfigError> {
    let mode = s.peer_mode()?;
    let plaintext = check_nodes_use_plaintext(s, mode);
    let generated = data_dir.join(GENERATED_SECRET);
    match mode {
        PeerMode::Require => Ok(false),
        PeerMode::Accept | PeerMode::Send => plaintext.map(|()| false),
        PeerMode::Off if plaintext.is_ok() && !s.restricts_clients() && !s.encrypts_all_clients() => Ok(false),
        // A node that has grown into a cluster has given the others copies of its file.
        PeerMode::Off if is_alone || generated.exists() => {
            s.replace(SECRET_FILE, &generated.to_string_lossy());
            Ok(true)
        }
        PeerMode::Off => plaintext.and(Err(ConfigError::Conflict(format!(
            "this node secures its clients, but its peer port would admit anyone: {SHARE_A_SECRET}"
        )))),
    }
}

/// Fails if the settings secure Kafka's inter-broker or controller listeners. Their traffic uses
/// the peer port here.
fn check_nodes_use_plaintext(s: &Settings, mode: PeerMode) -> Result<(), ConfigError> {
    let remedy = match mode {
        PeerMode::Off => format!("only a cluster secret protects the traffic between nodes: {SHARE_A_SECRET}"),
        _ => "traffic between nodes is protected only with peer.security=require".to_owned(),
    };
    let name = "security.inter.broker.protocol";
    if !s.text(name).is_empty() && !s.text(name).eq_ignore_ascii_case("PLAINTEXT") {
        return Err(s.invalid(name, format!("PLAINTEXT, because {remedy}")));
    }
    let mut names: Vec<&str> =
        s.list("controller.listener.names").chain(s.list("inter.broker.listener.name")).collect();
    names.extend(s.ignored.get("control.plane.listener.name").map(|(name, _)| name.expose().trim()));
    if !s.list("process.roles").any(|role| role == "broker") {
        names.extend(s.list("listeners").filter_map(|listener| Some(listener.split_once("://")?.0)));
    }
    names.into_iter().try_for_each(|name| match protocol(s, name)? {
        SecurityProtocol::Plaintext => Ok(()),
        other => {
            Err(ConfigError::Conflict(format!("listener {name} has security protocol {}, but {remedy}", other.name())))
        }
    })
}

/// The security protocol of a listener. A name that is neither mapped nor a protocol is PLAINTEXT,
/// unless it has security settings.
pub(super) fn protocol(s: &Settings, listener: &str) -> Result<SecurityProtocol, ConfigError> {
    let named = |name: &str| (0..4).filter_map(SecurityProtocol::from_id).find(|p| p.name().eq_ignore_ascii_case(name));
    let invalid =
        || s.invalid(PROTOCOL_MAP, "NAME:PROTOCOL, comma-separated, with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
    let mut mapped = None;
    for item in s.list(PROTOCOL_MAP) {
        let (name, protocol) = item.split_once(':').ok_or_else(invalid)?;
        if name.trim().eq_ignore_ascii_case(listener) {
            mapped = Some(protocol.trim());
        }
    }
    let scope = s.listener(listener);
    match (mapped, named(listener)) {
        (Some(mapped), _) => named(mapped).ok_or_else(invalid),
        (None, Some(protocol)) => Ok(protocol),
        _ if scope.overrides_any("ssl.") || scope.overrides_any("sasl.") => Err(ConfigError::Conflict(format!(
            "listener {listener} has TLS or SASL settings but no security protocol: add it to {PROTOCOL_MAP}"
        ))),
        _ => Ok(SecurityProtocol::Plaintext),
    }
}
