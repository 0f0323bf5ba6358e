//! [`ServerConfig`]: the checked and typed settings of a node.

use super::host::is_loopback;
use super::listeners::{self, HostPort, Listener};
use super::memory::MemoryShares;
use super::quorum::{self, QuorumSettings};
use super::remote::RemoteSettings;
use super::{ConfigError, Settings, Source, adjustments, definitions, ports, providers, security};
use rookery_raft::controller::capped_topics::DEFAULT_REPLICATION_FACTOR as FACTOR;
use rookery_raft::ids::NodeId;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::{self, Effect, is_cluster_wide, topic_config_of_broker_config};
use rookery_raft::image::topic_configs::TopicConfigs;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use super::quorum::Voter;

/// Stands for "never", and is far from overflowing when added to a point in time.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 86_400);

/// The settings that a node needs to start.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// `node.id`.
    pub node_id: NodeId,
    /// Whether this node has the broker role, and so hosts partitions.
    pub is_broker: bool,
    /// Whether this node can be a voter of the metadata quorum.
    pub is_controller: bool,
    /// The first of `log.dirs`, which also holds the metadata log.
    pub data_dir: PathBuf,
    /// Whether `cluster.secret.file` names a file in `data_dir` that the node creates itself.
    pub generates_secret: bool,
    /// `listeners`, each with its advertised address.
    pub listeners: Vec<Listener>,
    /// `peer.listener`.
    pub peer_bind: HostPort,
    /// `advertised.peer.listener`.
    pub peer_advertised: HostPort,
    /// The setting that names the peer port.
    pub(super) peer_setting: &'static str,
    /// `http.listener`, unless switched off.
    pub http: Option<HostPort>,
    /// `http.allowed.hosts`.
    pub http_names: Vec<String>,
    /// `controller.quorum.voters`; this node alone if no quorum is named. Empty if the node has to
    /// discover the voters at its [`Self::bootstrap_servers`].
    pub voters: Vec<Voter>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The defaults for new topics.
    pub topics: TopicDefaults,
    /// Resolves topic configs, with this broker's settings as defaults.
    pub topic_configs: Arc<TopicConfigs>,
    /// Resolves this broker's configs, including dynamic changes.
    pub broker_configs: Arc<BrokerConfigs>,
    /// The cluster-wide settings that are set. They are a cluster's first configs if this node
    /// forms it.
    pub first_cluster_configs: BTreeMap<String, String>,
    /// The settings of the group coordinator.
    pub groups: GroupSettings,
    /// The timing of replication and failure detection.
    pub timing: Timing,
    /// Limits on the memory and disk space that clients can use.
    pub limits: Limits,
    /// All settings as text, for DescribeConfigs and other lookups by name.
    pub settings: Settings,
}

/// The defaults for new topics, and whether topics can be auto-created and deleted.
#[derive(Debug, Clone)]
pub struct TopicDefaults {
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`, if it is set.
    pub replication_factor: Option<i16>,
    /// `auto.create.topics.enable`.
    pub auto_create: bool,
    /// `delete.topic.enable`.
    pub may_delete: bool,
}

/// The settings of the group coordinator.
#[derive(Debug, Clone)]
pub struct GroupSettings {
    /// `offsets.topic.num.partitions`.
    pub offsets_partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub offsets_replication_factor: i16,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check: Duration,
    /// `offsets.commit.timeout.ms`.
    pub commit_timeout: Duration,
    /// `offset.metadata.max.bytes`.
    pub metadata_bytes_max: usize,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max: Duration,
    /// `group.max.size`.
    pub size_max: usize,
}

/// The timing of replication and failure detection.
#[derive(Debug, Clone)]
pub struct Timing {
    /// `broker.heartbeat.interval.ms`.
    pub broker_heartbeat: Duration,
    /// `broker.session.timeout.ms`.
    pub broker_session: Duration,
    /// `auto.leader.rebalance.enable`.
    pub leader_rebalance: bool,
    /// `leader.imbalance.check.interval.seconds`.
    pub leader_rebalance_interval: Duration,
    /// `leader.imbalance.per.broker.percentage`.
    pub leader_imbalance_percent: u8,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_max: Duration,
    /// `replica.fetch.wait.max.ms`.
    pub replica_fetch_wait: Duration,
    /// `log.retention.check.interval.ms`.
    pub retention_check: Duration,
    /// `log.scrub.interval.ms`; zero scrubs only on request.
    pub scrub_interval: Duration,
    /// `controlled.shutdown.timeout.ms`.
    pub controlled_shutdown: Duration,
    /// `quorum.heartbeat.interval.ms`.
    pub quorum_heartbeat: Duration,
    /// `quorum.election.timeout.min.ms`.
    pub quorum_election_min: Duration,
    /// `quorum.election.timeout.max.ms`.
    pub quorum_election_max: Duration,
    /// `gossip.enable`.
    pub gossip: bool,
    /// `gossip.profile` is `fast`.
    pub gossip_fast: bool,
}

/// Limits on the memory and disk space that clients can use.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The largest request that is held in memory: `socket.request.max.bytes`, or less with a small
    /// `memory.budget`. Listeners read larger ones as a stream.
    pub request_bytes: usize,
    /// `memory.budget`, divided into shares.
    pub memory: MemoryShares,
    /// `connections.max.idle.ms`.
    pub connection_idle: Duration,
    /// `fetch.max.bytes`.
    pub fetch_bytes: usize,
    /// `max.request.partition.size.limit`.
    pub described_partitions: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions: usize,
    /// `replica.fetch.max.bytes`.
    pub replica_fetch_partition_bytes: usize,
    /// `replica.fetch.response.max.bytes`.
    pub replica_fetch_bytes: usize,
    /// `log.dirs.free.bytes.soft`.
    pub free_bytes_soft: u64,
    /// `log.dirs.free.bytes.hard`.
    pub free_bytes_hard: u64,
    /// `log.dirs.reserve.bytes`.
    pub reserve_bytes: u64,
    /// `log.scrub.io.max.bytes.per.second`.
    pub scrub_bytes_per_second: u64,
}

impl ServerConfig {
    /// Checks and converts all settings. Fails on the first invalid one.
    pub fn new(mut settings: Settings) -> Result<ServerConfig, ConfigError> {
        settings.apply_aliases();
        resolve_references(&mut settings)?;
        check_decoded(&settings)?;
        adjustments::apply(&mut settings)?;
        let memory = MemoryShares::new(&settings)?;
        memory.set_defaults(&mut settings)?;
        let node_id = node_id(&settings)?;
        let (is_broker, is_controller) = roles(&settings)?;
        if is_broker {
            listeners::set_default(&mut settings)?;
        }
        if is_broker && is_controller {
            quorum::find_controller_listener(&mut settings, node_id)?;
        }
        security::apply(&mut settings)?;
        let listeners = if is_broker { listeners::listeners(&settings)? } else { Vec::new() };
        let QuorumSettings { peer_bind, peer_advertised, peer_setting, voters } =
            QuorumSettings::new(&mut settings, node_id, is_controller, &listeners)?;
        let data_dir = data_dir(&settings)?;
        let is_alone = is_broker && matches!(&voters[..], [only] if only.node_id == node_id);
        let generates_secret = security::protect_peers(&mut settings, &data_dir, is_alone)?;
        let s = &settings;
        super::mirror_sources::AllowedSources::new(s)?;
        if let Some(remote) = RemoteSettings::new(s)? {
            remote.restore_keys()?;
        }
        schema_registry_listener(s)?;
        metrics_listener(s)?;
        boolean(s, "log.dirs.allow.empty")?;
        let topic_defaults = topic_defaults(s)?;
        config_def::validate_together(|name| Some(s.text(name).to_owned()))
            .map_err(|refusal| ConfigError::Conflict(refusal.to_string()))?;
        let config = ServerConfig {
            node_id,
            is_broker,
            is_controller,
            data_dir,
            generates_secret,
            listeners,
            http_names: s.text("http.allowed.hosts").split(',').map(|name| name.trim().to_owned()).collect(),
            http: if s.text("http.listener").trim().is_empty() { None } else { Some(s.address("http.listener")?) },
            peer_bind,
            peer_advertised,
            peer_setting,
            voters,
            rack: Some(s.text("broker.rack").trim()).filter(|r| !r.is_empty()).map(str::to_owned),
            topics: TopicDefaults {
                num_partitions: s.number("num.partitions")?,
                replication_factor: s.is_set(FACTOR).then(|| s.number(FACTOR)).transpose()?,
                auto_create: boolean(s, "auto.create.topics.enable")?,
                may_delete: boolean(s, "delete.topic.enable")?,
            },
            topic_configs: Arc::new(TopicConfigs::new(node_id, topic_defaults.clone())),
            broker_configs: Arc::new(BrokerConfigs::new(node_id, dynamic_settings(s)?)),
            first_cluster_configs: topic_defaults
                .into_iter()
                .filter(|(name, _)| is_cluster_wide(name))
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            groups: groups(s)?,
            timing: timing(s)?,
            limits: limits(s, memory)?,
            settings,
        };
        ports::check(&config)?;
        Ok(config)
    }

    /// The absolute paths of `log.dirs`. A node without the broker role uses only the first.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        let others = self.settings.list("log.dirs").skip(1).filter(|_| self.is_broker).map(PathBuf::from);
        let paths = std::iter::once(self.data_dir.clone()).chain(others);
        paths.map(|path| std::path::absolute(&path).unwrap_or(path)).collect()
    }

    /// `log.dirs.allow.empty`.
    pub fn allows_empty_log_dirs(&self) -> bool {
        boolean(&self.settings, "log.dirs.allow.empty") == Ok(true)
    }

    /// `controller.quorum.bootstrap.servers`, unless the voters are known without it.
    pub fn bootstrap_servers(&self) -> Vec<HostPort> {
        quorum::bootstrap_servers(&self.settings).ok().filter(|_| self.voters.is_empty()).unwrap_or_default()
    }

    /// The settings of tiered storage, if `remote.storage.url` is set.
    pub fn remote(&self) -> Option<RemoteSettings> {
        RemoteSettings::new(&self.settings).ok().flatten()
    }

    /// `schema.registry.listener`, if it is set.
    pub fn schema_registry_listener(&self) -> Option<HostPort> {
        schema_registry_listener(&self.settings).ok().flatten()
    }

    /// `metrics.listener`, if it is set.
    pub fn metrics_listener(&self) -> Option<HostPort> {
        metrics_listener(&self.settings).ok().flatten()
    }

    /// Whether the node may choose another port for one of Rookery's own addresses: that address
    /// is not set, and the settings were written for Kafka, which has no such port.
    pub fn may_choose(&self, setting: &str) -> bool {
        self.settings.has_kafka_source() && !self.settings.is_set(setting)
    }

    /// Whether this node is the only configured voter.
    pub fn is_single_node(&self) -> bool {
        self.voters.len() == 1 && self.voters[0].node_id == self.node_id
    }
}

/// The explicitly set defaults of topic configs, by their broker config names.
fn topic_defaults(s: &Settings) -> Result<BTreeMap<&'static str, String>, ConfigError> {
    let mut set = BTreeMap::new();
    for (name, value, source) in s.iter() {
        if let Some(config) = topic_config_of_broker_config(name) {
            let expected = |why| format!("a valid value for the topic config {} ({why})", config.name);
            config.kind.check(value).map_err(|why| s.invalid(name, expected(why)))?;
            if *source != Source::Default {
                set.insert(name, value.to_owned());
            }
        }
    }
    // Kafka's older units of the same setting. The finest unit that is set takes precedence.
    for (name, unit_ms, name_in_ms) in [
        ("log.retention.minutes", 60_000, "log.retention.ms"),
        ("log.retention.hours", 3_600_000, "log.retention.ms"),
        ("log.roll.hours", 3_600_000, "log.roll.ms"),
    ] {
        if s.is_set(name) && !s.text(name).is_empty() {
            let units: i64 = s.number(name)?;
            let ms = if units < 0 { -1 } else { units * unit_ms };
            set.entry(name_in_ms).or_insert(ms.to_string());
        }
    }
    Ok(set)
}

/// The explicitly set values of the settings that are also dynamic broker configs.
fn dynamic_settings(s: &Settings) -> Result<Vec<(&'static str, String)>, ConfigError> {
    // The defaults of these depend on this node's memory.
    let scaled = super::memory::STATE_KINDS.into_iter().map(|kind| kind.setting()).chain(["max.connections"]);
    let mut set: Vec<_> = scaled.map(|name| (name, s.text(name).to_owned())).collect();
    for (name, value, source) in s.iter() {
        let Some(def) = definitions::find(name).filter(|def| def.is_dynamic && *source != Source::Default) else {
            continue;
        };
        if matches!(def.effect, Effect::Does(_)) {
            def.kind.check(value).map_err(|why| s.invalid(name, format!("a valid value ({why})")))?;
        }
        set.push((name, value.to_owned()));
    }
    Ok(set)
}

fn schema_registry_listener(s: &Settings) -> Result<Option<HostPort>, ConfigError> {
    further_http_listener(s, "schema.registry.listener")
}

fn metrics_listener(s: &Settings) -> Result<Option<HostPort>, ConfigError> {
    further_http_listener(s, "metrics.listener")
}

fn further_http_listener(s: &Settings, name: &str) -> Result<Option<HostPort>, ConfigError> {
    if s.text(name).trim().is_empty() {
        return Ok(None);
    }
    if s.text("http.listener").trim().is_empty() {
        return Err(ConfigError::Conflict(format!("{name} needs http.listener, which can be a loopback address")));
    }
    s.address(name).map(Some)
}

fn roles(s: &Settings) -> Result<(bool, bool), ConfigError> {
    let (mut broker, mut controller) = (false, false);
    for role in s.text("process.roles").split(',').map(str::trim) {
        match role {
            "broker" => broker = true,
            "controller" => controller = true,
            _ => return Err(s.invalid("process.roles", "`broker`, `controller`, or `broker,controller`")),
        }
    }
    Ok((broker, controller))
}

/// Resolves `${…}` in all settings, and a leading `~` in the data directory.
fn resolve_references(s: &mut Settings) -> Result<(), ConfigError> {
    let written = s.text("log.dirs").to_owned();
    // Earlier versions took both literally. A node must still find the data that it stored there.
    let is_literal =
        (written.starts_with('~') || written.contains("${")) && Path::new(&written).join("directory.json").exists();
    if is_literal {
        s.warn(format!(
            "log.dirs = {written} is taken literally, because a data directory with that exact name exists"
        ));
    }
    // `log.dir` has been copied to `log.dirs` if it counts.
    providers::resolve(s, if is_literal { &["log.dir", "log.dirs"] } else { &["log.dir"] })?;
    if !is_literal && s.list("log.dirs").any(|path| path.starts_with('~')) {
        let expand = |path: &str| {
            let Some(rest) = path.strip_prefix('~') else { return Some(path.to_owned()) };
            let home = std::env::home_dir()?.into_os_string().into_string().ok()?;
            (rest.is_empty() || rest.starts_with('/')).then(|| home + rest)
        };
        let paths: Option<Vec<String>> = s.list("log.dirs").map(expand).collect();
        let paths = paths.ok_or_else(|| s.invalid("log.dirs", "an absolute path: the home directory is unknown"))?;
        s.replace("log.dirs", &paths.join(","));
    }
    Ok(())
}

/// Refuses text that could not be decoded in a setting that the node uses.
fn check_decoded(s: &Settings) -> Result<(), ConfigError> {
    let secures_clients = s.secures_clients();
    let effective = definitions::all().filter(|def| matches!(def.effect, Effect::Does(_)));
    let mut used = effective.filter(|def| secures_clients || !security::needs_secured_clients(def.name));
    match used.find(|def| s.text(def.name).contains(char::REPLACEMENT_CHARACTER)) {
        Some(def) => Err(s.invalid(def.name, "UTF-8 text, and four hexadecimal digits after `\\u`")),
        None => Ok(()),
    }
}

fn node_id(s: &Settings) -> Result<NodeId, ConfigError> {
    let differs = !["", "-1", s.text("node.id")].contains(&s.text("broker.id"));
    if differs && s.is_from_kafka("node.id") && s.is_from_kafka("broker.id") {
        return Err(s.invalid("broker.id", format!("the same value as node.id ({})", s.text("node.id"))));
    }
    s.number("node.id").map(NodeId)
}

fn data_dir(s: &Settings) -> Result<PathBuf, ConfigError> {
    let absolute = |path| std::path::absolute(path).unwrap_or_else(|_| PathBuf::from(path));
    let mut paths: Vec<PathBuf> = s.list("log.dirs").map(absolute).collect();
    paths.sort();
    if paths.windows(2).any(|pair| pair[1].starts_with(&pair[0])) {
        return Err(s.invalid("log.dirs", "different directories, none inside another"));
    }
    s.list("log.dirs").next().map(PathBuf::from).ok_or_else(|| s.invalid("log.dirs", "at least one directory"))
}

impl ServerConfig {
    /// The loopback addresses that this node advertises, if a controller is on another host.
    pub fn unreachable_addresses(&self) -> Vec<String> {
        let others = self.voters.iter().filter(|voter| voter.node_id != self.node_id).map(|voter| &voter.address);
        if others.chain(&self.bootstrap_servers()).all(|address| is_loopback(&address.host)) {
            return Vec::new();
        }
        let mine = self.listeners.iter().map(|listener| ("advertised.listeners", &listener.advertised));
        let mine = mine.chain([("advertised.peer.listener", &self.peer_advertised)]);
        mine.filter(|(_, address)| is_loopback(&address.host))
            .map(|(name, address)| format!("{name} {address}"))
            .collect()
    }
}

fn groups(s: &Settings) -> Result<GroupSettings, ConfigError> {
    let result = GroupSettings {
        offsets_partitions: s.number("offsets.topic.num.partitions")?,
        offsets_replication_factor: s.number("offsets.topic.replication.factor")?,
        offsets_retention: Duration::from_secs(60 * s.number::<u64>("offsets.retention.minutes")?),
        offsets_retention_check: millis(s, "offsets.retention.check.interval.ms")?,
        commit_timeout: millis(s, "offsets.commit.timeout.ms")?,
        metadata_bytes_max: s.number("offset.metadata.max.bytes")?,
        initial_rebalance_delay: millis(s, "group.initial.rebalance.delay.ms")?,
        session_timeout_min: millis(s, "group.min.session.timeout.ms")?,
        session_timeout_max: millis(s, "group.max.session.timeout.ms")?,
        size_max: s.number("group.max.size")?,
    };
    if result.session_timeout_min > result.session_timeout_max {
        return Err(ConfigError::Conflict(format!(
            "group.min.session.timeout.ms ({}) is above group.max.session.timeout.ms ({})",
            s.text("group.min.session.timeout.ms"),
            s.text("group.max.session.timeout.ms")
        )));
    }
    Ok(result)
}

fn timing(s: &Settings) -> Result<Timing, ConfigError> {
    let t = Timing {
        broker_heartbeat: millis(s, "broker.heartbeat.interval.ms")?,
        broker_session: millis(s, "broker.session.timeout.ms")?,
        leader_rebalance: boolean(s, "auto.leader.rebalance.enable")?,
        leader_rebalance_interval: Duration::from_secs(s.number("leader.imbalance.check.interval.seconds")?)
            .min(FOREVER),
        leader_imbalance_percent: s.number("leader.imbalance.per.broker.percentage")?,
        replica_lag_max: millis(s, "replica.lag.time.max.ms")?,
        replica_fetch_wait: millis(s, "replica.fetch.wait.max.ms")?,
        scrub_interval: millis(s, "log.scrub.interval.ms")?,
        retention_check: millis(s, "log.retention.check.interval.ms")?,
        controlled_shutdown: millis(s, "controlled.shutdown.timeout.ms")?,
        quorum_heartbeat: millis(s, "quorum.heartbeat.interval.ms")?,
        quorum_election_min: millis(s, "quorum.election.timeout.min.ms")?,
        quorum_election_max: millis(s, "quorum.election.timeout.max.ms")?,
        gossip: boolean(s, "gossip.enable")?,
        gossip_fast: match s.text("gossip.profile") {
            "lan" => false,
            "fast" => true,
            _ => return Err(s.invalid("gossip.profile", "`lan` or `fast`")),
        },
    };
    if t.quorum_heartbeat * 2 > t.quorum_election_min || t.quorum_election_min >= t.quorum_election_max {
        return Err(ConfigError::Conflict(
            "quorum timeouts must satisfy 2 × quorum.heartbeat.interval.ms ≤ quorum.election.timeout.min.ms < \
             quorum.election.timeout.max.ms"
                .to_owned(),
        ));
    }
    Ok(t)
}

fn limits(s: &Settings, memory: MemoryShares) -> Result<Limits, ConfigError> {
    let request_bytes: usize = s.number("socket.request.max.bytes")?;
    // With the default share, one request may take at most half of it.
    let request_bytes = match s.source("queued.max.request.bytes") {
        Source::Default => memory.requests.div_ceil(2).min(request_bytes),
        _ => request_bytes,
    };
    let limits = Limits {
        request_bytes,
        memory,
        connection_idle: match s.number::<i64>("connections.max.idle.ms")? {
            ..0 => FOREVER,
            _ => millis(s, "connections.max.idle.ms")?,
        },
        fetch_bytes: s.number("fetch.max.bytes")?,
        described_partitions: s.number("max.request.partition.size.limit")?,
        fetch_sessions: s.number("max.incremental.fetch.session.cache.slots")?,
        replica_fetch_partition_bytes: s.number("replica.fetch.max.bytes")?,
        replica_fetch_bytes: s.number("replica.fetch.response.max.bytes")?,
        free_bytes_soft: s.number("log.dirs.free.bytes.soft")?,
        free_bytes_hard: s.number("log.dirs.free.bytes.hard")?,
        reserve_bytes: s.number("log.dirs.reserve.bytes")?,
        scrub_bytes_per_second: s.number("log.scrub.io.max.bytes.per.second")?,
    };
    if limits.free_bytes_hard > limits.free_bytes_soft {
        return Err(ConfigError::Conflict(format!(
            "log.dirs.free.bytes.hard ({}) is above log.dirs.free.bytes.soft ({})",
            limits.free_bytes_hard, limits.free_bytes_soft
        )));
    }
    if limits.request_bytes > memory.requests {
        return Err(ConfigError::Conflict(format!(
            "socket.request.max.bytes ({}) is above queued.max.request.bytes ({}): such a request could never be read",
            limits.request_bytes, memory.requests
        )));
    }
    Ok(limits)
}

fn boolean(s: &Settings, name: &str) -> Result<bool, ConfigError> {
    s.get(name, "`true` or `false`")
}

fn millis(s: &Settings, name: &str) -> Result<Duration, ConfigError> {
    Ok(Duration::from_millis(s.number(name)?).min(FOREVER))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::image::MetadataImage;

    fn with(pairs: &[(&str, &str)]) -> Result<ServerConfig, ConfigError> {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(name, *value, Source::Flag("--set".into())).unwrap();
        }
        ServerConfig::new(settings)
    }

    #[test]
    fn a_bucket_does_not_turn_the_default_budget_into_a_limit_for_overrides() {
        let key = ("remote.storage.restore.key", "only-for-tests-0123456789abcdef0123");
        let config = with(&[("remote.storage.url", "file:///bucket"), key, ("log.cache.bytes", "1073741824")]);
        assert!(config.unwrap().remote().is_some());
    }

    #[test]
    fn a_topic_default_that_is_no_value_of_its_config_is_refused() {
        for (name, value) in
            [("message.max.bytes", "5d"), ("log.retention.ms", "5MB"), ("log.message.timestamp.type", "x")]
        {
            let refused = with(&[(name, value)]).unwrap_err().to_string();
            assert!(refused.contains(name) && refused.contains(value) && refused.contains("--set"), "{refused}");
        }
        with(&[("log.retention.ms", "-1")]).unwrap();
    }

    #[test]
    fn the_finest_unit_of_retention_counts() {
        let retention = |pairs: &[(&str, &str)]| {
            let image = MetadataImage::empty();
            with(pairs).unwrap().topic_configs.number(&image, "t", "retention.ms")
        };
        assert_eq!(retention(&[]), 604_800_000);
        assert_eq!(retention(&[("log.retention.hours", "2")]), 7_200_000);
        assert_eq!(retention(&[("log.retention.hours", "-1")]), -1);
        assert_eq!(retention(&[("log.retention.hours", "2"), ("log.retention.minutes", "1")]), 60_000);
        assert_eq!(retention(&[("log.retention.minutes", "1"), ("log.retention.ms", "7")]), 7);
        assert!(with(&[("log.retention.hours", "two")]).unwrap_err().to_string().contains("log.retention.hours"));
    }

    #[test]
    fn log_roll_hours_is_the_default_of_segment_ms_unless_log_roll_ms_is_set() {
        let segment_ms = |pairs: &[(&str, &str)]| {
            with(pairs).unwrap().topic_configs.number(&MetadataImage::empty(), "t", "segment.ms")
        };
        assert_eq!(segment_ms(&[]), 604_800_000);
        assert_eq!(segment_ms(&[("log.roll.hours", "2")]), 7_200_000);
        assert_eq!(segment_ms(&[("log.roll.hours", "2"), ("log.roll.ms", "7")]), 7);
    }

    #[test]
    fn what_replicas_agree_on_goes_to_the_forming_controller() {
        let config = with(&[("min.insync.replicas", "1"), ("message.max.bytes", "5")]).unwrap();
        assert_eq!(config.first_cluster_configs, BTreeMap::from([("min.insync.replicas".into(), "1".into())]));
        assert!(with(&[]).unwrap().first_cluster_configs.is_empty());
    }

    /// Uses the settings of Apache Kafka's example file, and some common additions.
    #[test]
    fn the_settings_of_a_kafka_broker_start_a_node() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("server.properties");
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
                    listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT\n\
                    advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
                    controller.listener.names=CONTROLLER\nlistener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
                    num.network.threads=3\nlog.dir=/var/lib/kafka\nlog.retention.hours=24\nzookeeper.connect=localhost:2181\n\
                    log.index.interval.bytes=4096\nlistener.name.controller.ssl.keystore.password=hush\nssl.key.password=hush\n";
        std::fs::write(&path, text).unwrap();
        let mut settings = Settings::default();
        settings.read_file(&path).unwrap();
        let config = ServerConfig::new(settings).unwrap();
        assert_eq!((config.data_dir.to_str(), config.node_id), (Some("/var/lib/kafka"), NodeId(1)));
        let listeners: Vec<_> = config.listeners.iter().map(|l| l.advertised.to_string()).collect();
        assert_eq!(listeners, ["localhost:9092"], "the other one is not for clients");
        let told = config.settings.without_effect().unwrap();
        for name in ["num.network.threads", "log.index.interval.bytes", "zookeeper.connect", "ssl.key.password"] {
            assert!(told.contains(name), "{name}: {told}");
        }
        assert!(!told.contains("log.retention.hours") && !format!("{told}{config:?}").contains("hush"), "{told}");
        assert_eq!(Settings::default().without_effect(), None);
    }

    #[test]
    fn no_settings_at_all_are_a_cluster_of_one() {
        let config = with(&[]).unwrap();
        assert!(config.is_single_node() && config.is_broker && config.is_controller);
    }

    #[test]
    fn a_listed_voter_binds_where_the_list_says() {
        let voters = ("controller.quorum.voters", "3@c:3,1@a:1,2@b:2");
        let config = with(&[voters, ("node.id", "2")]).unwrap();
        assert_eq!(config.peer_bind.to_string(), "b:2");
        assert_eq!(config.voters.iter().map(|v| v.node_id.0).collect::<Vec<_>>(), [1, 2, 3]);
        let config =
            with(&[voters, ("node.id", "2"), ("peer.listener", "0.0.0.0:2"), ("advertised.peer.listener", "b:2")])
                .unwrap();
        assert_eq!(config.peer_bind.to_string(), "0.0.0.0:2");
    }

    #[test]
    fn wrong_settings_are_one_clear_line() {
        for (pairs, part) in [
            (&[("controller.quorum.voters", "1@a:1,1@b:2,3@c:3")][..], "appears twice"),
            (&[("controller.quorum.voters", "1@a")], "ID@HOST:PORT"),
            (&[("process.roles", "broker")], "to find its cluster"),
            (&[("process.roles", "zookeeper")], "`broker`, `controller`"),
            (&[("process.roles", "broker"), ("controller.quorum.voters", "1@a:1")], "has no `controller`"),
            (&[("log.dirs", "/a/c,/b,/a")], "none inside another"),
            (&[("log.dirs.allow.empty", "no")], "`true` or `false`"),
            (&[("num.partitions", "0")], "from 1 to 100000"),
            (&[("leader.imbalance.per.broker.percentage", "101")], "from 0 to 100"),
            (&[("leader.imbalance.check.interval.seconds", "0")], "from 1 to"),
            (&[("min.insync.replicas", "many")], "not a 32-bit integer"),
            (&[("message.max.bytes", "2GiB")], "from 0 to 2147483647"),
            (&[("controller.quorum.bootstrap.servers", "a:1,b")], "`b` is invalid"),
            (&[("replica.fetch.response.max.bytes", "-1")], "from 0 to 2147483647"),
            (&[("num.partitions", "many")], "whole number"),
            (&[("quorum.heartbeat.interval.ms", "130")], "timeouts must satisfy"),
            (&[("peer.listener", "0.0.0.0:9192")], "advertised.peer.listener"),
            (&[("group.min.session.timeout.ms", "2000000")], "is above group.max.session.timeout.ms"),
        ] {
            let error = with(pairs).unwrap_err().to_string();
            assert!(error.contains(part), "{pairs:?}: {error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }
}
