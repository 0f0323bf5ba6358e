//! The table of every Kafka 4.4 config: its type, default and range, whether it is dynamic, and its
//! effect in Rookery.
//!
//! | file | configs of |
//! |---|---|
//! | [`TOPIC_CONFIGS`] (`topic`) | topics, with the broker configs that are their defaults |
//! | `balancer` | the balancer |
//! | `broker`, `state_limits`, `topic_rules` | brokers |
//! | [`GROUP_CONFIGS`], [`CLIENT_METRICS_CONFIGS`] (`group`) | groups and client metrics subscriptions |
//!
//! It determines which settings a node and the controller accept, what DescribeConfigs returns, and
//! the content of `docs/reference/settings.md`. Most defaults are Kafka's, but
//! `min.insync.replicas` is 2, because one copy does not make a write durable. Values are validated
//! before they enter the log, but not when it is read: a string that an earlier release stored may
//! break the rules of `syntax`.
//!
//! An invalid value that an earlier release stored still loads, and blocks no other change. An
//! invalid `share.auto.offset.reset` acts as `earliest`.

mod balancer;
mod broker;
mod group;
mod kind;
mod offset_reset;
mod saved_tails;
mod slow_disk;
pub(crate) mod state_limits;
mod syntax;
mod topic;
pub(crate) mod topic_rules;
pub mod units;
pub mod words;

pub(crate) use balancer::BALANCER_PREFIX;
pub use group::{APPLY_CREATED, APPLY_GROUP_PREFIX, APPLY_PASSWORDS};
pub use group::{CLIENT_METRICS_CONFIGS, GROUP_CONFIGS, INTERNAL_GROUP_CONFIGS};
pub use kind::{ConfigType, address_counts, is_listed_replica};
pub use offset_reset::{OFFSET_RESET, OffsetReset};
pub use saved_tails::SAVED_TAIL_RETENTION;
pub use slow_disk::SLOW_DISK_THRESHOLD;
pub use topic::TOPIC_CONFIGS;

use crate::image::mirrors::READ_ONLY;
use crate::image::schema_configs::VALIDATION_CONFIGS;
use crate::image::schemas::SCHEMAS_TOPIC;
use crate::image::tiering_configs::REMOTE_STORAGE_ENABLE;
use crate::record::{ConfigResource, ConfigResourceType};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use topic_rules::{PREFIX as RULE_PREFIX, check_syntax};

/// `min.insync.replicas`.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// The default of [`MIN_INSYNC_REPLICAS`].
pub(super) const MIN_INSYNC_REPLICAS_DEFAULT: usize = 2;
/// `unclean.leader.election.enable`.
pub const UNCLEAN_LEADER_ELECTION_ENABLE: &str = "unclean.leader.election.enable";

/// `durability`: a topic config that Kafka does not have.
pub const DURABILITY: &str = "durability";
/// The [`DURABILITY`] that acknowledges a record once it is synced.
pub const DURABILITY_FSYNC: &str = "fsync";
/// The [`DURABILITY`] that acknowledges a record once it is in the page cache.
pub const DURABILITY_OS: &str = "os";

const MAX_CONNECTIONS_PER_IP: &str = "max.connections.per.ip";
const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";
/// `cordoned.log.dirs` (KIP-1066).
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// `follower.replication.throttled.replicas`.
pub const FOLLOWER_THROTTLED_REPLICAS: &str = "follower.replication.throttled.replicas";
/// `follower.replication.throttled.rate`.
pub const FOLLOWER_THROTTLED_RATE: &str = "follower.replication.throttled.rate";

/// `log.cleanup.policy`.
pub(crate) const LOG_CLEANUP_POLICY: &str = "log.cleanup.policy";

/// The largest batch, even if `max.message.bytes` is higher: followers receive a batch in one
/// frame, and frames have a bound. It is also the default of `socket.request.max.bytes`.
pub const MESSAGE_BYTES_MAX: i32 = 100 << 20;

/// Topic config defaults on which all replicas and the controller must agree, because they govern
/// commits, elections and deletion. They are set only in the metadata, per topic or cluster-wide.
pub const CLUSTER_WIDE: &[&str] = &[MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE, LOG_CLEANUP_POLICY];

const LONG: i64 = i64::MAX;
const INT: i32 = i32::MAX;

/// One config.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConfigDef {
    /// Kafka's name.
    pub name: &'static str,
    /// For a topic config, the broker config that is its default; empty if there is none.
    pub broker_name: &'static str,
    /// Its type and range.
    pub kind: ConfigType,
    /// The default value; empty also for "not set".
    pub default: &'static str,
    /// Whether it can be changed at run time. Otherwise a node reads it at startup.
    pub is_dynamic: bool,
    /// What it does.
    pub effect: Effect,
}

/// What a config does here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A short description, with the unit.
    Does(&'static str),
    /// The reason why it has no effect. It can still be set.
    Nothing(&'static str),
}

impl ConfigDef {
    /// A static setting, which a node reads at startup.
    pub const fn setting(name: &'static str, kind: ConfigType, default: &'static str, does: &'static str) -> Self {
        Self { name, broker_name: "", kind, default, is_dynamic: false, effect: Effect::Does(does) }
    }

    /// The form that is checked and stored. As in Kafka, surrounding spaces and the case
    /// of a boolean do not matter. A size or duration with a unit becomes a plain number, which
    /// every client and every earlier version can parse. An invalid value is only trimmed.
    pub fn normalize(&self, value: &str) -> String {
        let value = value.trim_matches(|c: char| c <= ' ' || c.is_whitespace());
        let with_unit = || units::in_unit_of(self.name, value).map(|number| number.to_string());
        let normal = match self.kind {
            ConfigType::Boolean | ConfigType::Disabled => {
                ["true", "false"].into_iter().find(|word| word.eq_ignore_ascii_case(value)).map(str::to_owned)
            }
            ConfigType::Short(..) | ConfigType::Int(..) | ConfigType::Long(..) | ConfigType::GzipLevel => {
                match value.parse::<i64>() {
                    // Unlike the topic config, the broker config takes any negative number.
                    Ok(..0) if self.name == "log.retention.ms" => Some("-1".to_owned()),
                    Ok(number) => Some(number.to_string()),
                    Err(_) => with_unit(),
                }
            }
            ConfigType::Double(..) => {
                let java_literal = value.strip_suffix(['d', 'D', 'f', 'F']);
                java_literal.filter(|number| number.parse::<f64>().is_ok()).map(str::to_owned).or_else(with_unit)
            }
            _ => None,
        };
        normal.unwrap_or_else(|| value.to_owned())
    }

    /// How to write a size or a duration, worded to follow "expected". `None` for other configs.
    pub fn syntax(&self) -> Option<String> {
        self.kind.bounds().and_then(|_| units::syntax(self.name))
    }

    /// Checks the type and range. The error states a size or duration with its unit.
    fn check(&self, value: &str) -> Result<(), String> {
        let Err(why) = self.kind.check(value) else { return Ok(()) };
        let Some(((min, max), syntax)) = self.kind.bounds().zip(self.syntax()) else { return Err(why) };
        let limit = |bound: i64| match words::meaning(self.name, &bound.to_string()) {
            Some(meaning) if bound != 0 && bound != i64::MAX => format!("{bound} ({meaning})"),
            _ => bound.to_string(),
        };
        Err(match value.trim().parse::<i128>() {
            Ok(number) if number < i128::from(min) => format!("must be at least {}", limit(min)),
            Ok(_) => format!("must be at most {}", limit(max)),
            Err(_) => format!("expected {syntax}"),
        })
    }

    /// The description for users.
    pub fn documentation(&self) -> String {
        match self.effect {
            Effect::Does(what) => what.to_owned(),
            Effect::Nothing(why) => format!("No effect: {why}"),
        }
    }
}

const BROKER_TABLES: [&[ConfigDef]; 6] = [
    broker::CONFIGS,
    balancer::CONFIGS,
    saved_tails::CONFIGS,
    slow_disk::CONFIGS,
    state_limits::CONFIGS,
    topic_rules::CONFIGS,
];

/// Every broker config by name, the defaults of topic configs among them.
static BROKER_CONFIGS: LazyLock<BTreeMap<&'static str, ConfigDef>> = LazyLock::new(|| {
    let topics_defaults = TOPIC_CONFIGS.iter().filter(|def| !def.broker_name.is_empty());
    let topics_defaults = topics_defaults.map(|def| ConfigDef { name: def.broker_name, broker_name: "", ..*def });
    BROKER_TABLES.into_iter().flatten().copied().chain(topics_defaults).map(|def| (def.name, def)).collect()
});

/// Every broker config, in the order of names.
pub fn broker_configs() -> impl Iterator<Item = &'static ConfigDef> {
    BROKER_CONFIGS.values()
}

/// Why a Kafka setting outside the table has no effect: it is internal, was removed, or belongs to
/// a plugin or listener. `None` for a name that Kafka never had.
pub fn why_not_a_config(name: &str) -> Option<&'static str> {
    if broker::INTERNAL.contains(&name) {
        return Some("it is an internal Kafka config");
    }
    if broker::REMOVED.contains(&name) {
        return Some("removed in Kafka 4.0");
    }
    broker::PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, why)| *why)
}

/// The definition of a topic config.
pub fn topic_config(name: &str) -> Option<&'static ConfigDef> {
    let at = TOPIC_CONFIGS.binary_search_by(|d| d.name.cmp(name)).ok()?;
    TOPIC_CONFIGS.get(at)
}

/// The definition of a config of that kind of resource.
pub fn definition(kind: ConfigResourceType, name: &str) -> Option<&'static ConfigDef> {
    match kind {
        ConfigResourceType::Topic => topic_config(name),
        ConfigResourceType::Broker => BROKER_CONFIGS.get(name),
        ConfigResourceType::Group => GROUP_CONFIGS.iter().find(|d| d.name == name),
        ConfigResourceType::ClientMetrics => CLIENT_METRICS_CONFIGS.iter().find(|d| d.name == name),
    }
}

/// The topic config that a cluster-wide broker config is the default of.
pub fn topic_config_of_broker_config(broker_name: &str) -> Option<&'static ConfigDef> {
    TOPIC_CONFIGS.iter().find(|d| !d.broker_name.is_empty() && d.broker_name == broker_name)
}

/// Whether a broker config is one of [`CLUSTER_WIDE`].
pub fn is_cluster_wide(broker_name: &str) -> bool {
    CLUSTER_WIDE.contains(&broker_name)
}

/// Why a config cannot be set, with the error code that Kafka uses for that case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigRefusal {
    /// INVALID_CONFIG.
    #[error("{0}")]
    Config(String),
    /// INVALID_REQUEST.
    #[error("{0}")]
    Request(String),
}

/// [`ConfigDef::normalize`] by name. The value of an unknown config is returned unchanged.
pub fn normalize(kind: ConfigResourceType, name: &str, value: &str) -> String {
    definition(kind, name).map_or_else(|| value.to_owned(), |def| def.normalize(value))
}

/// Checks one normalized value that is to be set while the cluster runs.
pub fn validate(resource: &ConfigResource, name: &str, value: &str) -> Result<(), ConfigRefusal> {
    use ConfigRefusal::{Config, Request};
    let Some(def) = definition(resource.kind, name) else {
        return Err(match resource.kind {
            ConfigResourceType::Topic => Config(format!("Unknown topic config name: {name}")),
            ConfigResourceType::Group => Config(format!("Unknown group config name: {name}")),
            ConfigResourceType::Broker => Request(format!("Unknown broker config name: {name}")),
            ConfigResourceType::ClientMetrics => Request(format!("Unknown client metrics configuration: {name}")),
        });
    };
    if !def.is_dynamic {
        return Err(Request(format!("Cannot update these configs dynamically: [{name}]")));
    }
    if resource.kind == ConfigResourceType::Broker && !resource.name.is_empty() && is_cluster_wide(name) {
        return Err(Config(format!("{name} can be set for a topic or for the whole cluster, not for one broker")));
    }
    let is_for_cluster = name.starts_with(BALANCER_PREFIX) || name.starts_with(RULE_PREFIX);
    if resource.kind == ConfigResourceType::Broker && !resource.name.is_empty() && is_for_cluster {
        return Err(Config(format!("{name} can be set for the whole cluster, not for one broker")));
    }
    let illegal = |why| format!("Invalid value {value} for configuration {name}: {why}");
    // `__consumer_offsets` has always accepted this value; see `MetadataImage::durability`.
    if resource.name == super::TRANSACTION_STATE_TOPIC && name == DURABILITY && value.trim() == DURABILITY_OS {
        return Err(Config(format!("{name} of {} must stay `{DURABILITY_FSYNC}`", resource.name)));
    }
    if name == READ_ONLY && value == "true" && super::COORDINATOR_TOPICS.contains(&resource.name.as_str()) {
        return Err(Config(format!("the internal topic {} cannot be read-only", resource.name)));
    }
    if name == REMOTE_STORAGE_ENABLE && value == "true" && super::COORDINATOR_TOPICS.contains(&resource.name.as_str()) {
        return Err(Config(format!("the internal topic {} cannot be tiered", resource.name)));
    }
    let is_internal = resource.name == SCHEMAS_TOPIC || super::COORDINATOR_TOPICS.contains(&resource.name.as_str());
    if is_internal && VALIDATION_CONFIGS.contains(&name) && value != def.default {
        return Err(Config(format!("the internal topic {} cannot have schema validation", resource.name)));
    }
    let checked = def.check(value).and_then(|()| syntax::check(name, value).map_err(str::to_owned));
    checked.and_then(|()| check_syntax(name, value)).map_err(|why| match resource.kind {
        ConfigResourceType::Broker => Request(illegal(why)),
        ConfigResourceType::ClientMetrics if def.kind != ConfigType::ClientMatch => Request(illegal(why)),
        _ => Config(illegal(why)),
    })
}

/// Checks the constraints between a resource's configs.
pub fn validate_together(set: impl Fn(&str) -> Option<String>) -> Result<(), ConfigRefusal> {
    let is_set = |name: &str| set(name).filter(|value| !value.trim().is_empty());
    if is_set(MAX_CONNECTIONS_PER_IP).is_some_and(|most| most.trim() == "0") && is_set(PER_IP_OVERRIDES).is_none() {
        let why = format!("{MAX_CONNECTIONS_PER_IP} can be zero only if {PER_IP_OVERRIDES} is not empty");
        return Err(ConfigRefusal::Config(why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;

    #[test]
    fn the_tables_are_sorted_and_their_defaults_are_valid() {
        for table in BROKER_TABLES.into_iter().chain([TOPIC_CONFIGS, GROUP_CONFIGS, CLIENT_METRICS_CONFIGS]) {
            assert!(table.is_sorted_by(|a, b| a.name < b.name));
        }
        let of_topics = TOPIC_CONFIGS.iter().filter(|def| !def.broker_name.is_empty()).count();
        assert_eq!(BROKER_CONFIGS.len(), BROKER_TABLES.concat().len() + of_topics, "no name twice");
        for def in TOPIC_CONFIGS.iter().chain(broker_configs()).chain(GROUP_CONFIGS).chain(CLIENT_METRICS_CONFIGS) {
            let checked = if def.default.is_empty() { Ok(()) } else { def.kind.check(def.default) };
            assert_eq!(checked, Ok(()), "{}", def.name);
        }
        for name in broker::INTERNAL.iter().chain(broker::REMOVED) {
            assert!(
                definition(ConfigResourceType::Broker, name).is_none() && why_not_a_config(name).is_some(),
                "{name}"
            );
        }
    }

    #[test]
    fn values_are_normalized_by_type_and_unit() {
        for (name, given, stored) in [
            ("unclean.leader.election.enable", " False", "false"),
            ("compression.type", "gzip\t", "gzip"),
            ("compression.type", "GZIP", "GZIP"),
            ("num.partitions", "+07", "7"),
            ("num.partitions", "1k", "1k"),
            ("log.retention.ms", "-20", "-1"),
            ("log.retention.ms", "2m", "120000"),
            ("log.retention.bytes", "2m", "2097152"),
            ("log.retention.hours", "2d", "48"),
            ("log.retention.hours", "30m", "30m"),
            ("follower.replication.throttled.rate", "1MB/s", "1000000"),
            ("log.cleaner.min.cleanable.ratio", "0.25f", "0.25"),
        ] {
            assert_eq!(normalize(ConfigResourceType::Broker, name, given), stored, "{name}={given}");
        }
    }

    #[test]
    fn a_refused_size_or_duration_is_explained_with_units() {
        for (name, value, ending) in [
            ("retention.ms", "soon", "expected milliseconds, or a duration such as 12h or 7d"),
            ("retention.ms", "-5", "must be at least -1 (no limit)"),
            ("delete.retention.ms", "-5", "must be at least 0"),
            ("segment.bytes", "1024", "must be at least 1048576 (1 MiB)"),
            ("segment.bytes", "1 ton", "expected bytes, or a size such as 512KiB or 2GiB"),
            ("min.insync.replicas", "many", "not a 32-bit integer"),
        ] {
            let refusal = validate(&ConfigResource::topic("t"), name, value).unwrap_err().to_string();
            assert!(refusal.ends_with(ending), "{refusal}");
        }
    }

    #[test]
    fn a_list_names_replicas_one_by_one_or_all() {
        let is_named = |list, partition, broker| is_listed_replica(list, partition, NodeId(broker));
        assert!(is_named("*", 7, 7) && is_named("0:1, 1:2", 1, 2));
        assert!(!is_named("0:1,1:2", 1, 1) && !is_named("", 0, 1));
    }

    #[test]
    fn values_out_of_range_are_refused() {
        let topic = ConfigResource::topic("t");
        for (name, bad) in [
            ("retention.ms", "-2"),
            ("retention.ms", "soon"),
            ("segment.bytes", "14"),
            ("cleanup.policy", "compact,shred"),
            ("compression.type", "brotli"),
            ("compression.gzip.level", "0"),
            ("min.cleanable.dirty.ratio", "1.5"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("leader.replication.throttled.replicas", "1-2"),
            ("local.retention.ms", "-3"),
            ("max.message.bytes", "2147483648"),
            ("no.such.config", "1"),
        ] {
            assert!(matches!(validate(&topic, name, bad), Err(ConfigRefusal::Config(_))), "{name}={bad}");
        }
        for (name, good) in [
            ("cleanup.policy", "compact, delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-5"),
            ("max.message.bytes", "2147483647"),
        ] {
            assert_eq!(validate(&topic, name, good), Ok(()), "{name}={good}");
        }
        let one = ConfigResource::broker(crate::ids::NodeId(1));
        assert!(matches!(validate(&one, MIN_INSYNC_REPLICAS, "1"), Err(ConfigRefusal::Config(_))));
        assert_eq!(validate(&ConfigResource::cluster(), MIN_INSYNC_REPLICAS, "1"), Ok(()));
        for brokers in [one, ConfigResource::cluster()] {
            for (name, bad) in
                [("message.max.bytes", "2147483648"), ("num.partitions", "3"), ("num.io.threads", "0"), ("foo", "1")]
            {
                assert!(matches!(validate(&brokers, name, bad), Err(ConfigRefusal::Request(_))), "{name}={bad}");
            }
            assert_eq!(validate(&brokers, "num.io.threads", "2"), Ok(()), "as in Kafka, though it does nothing");
        }
    }

    #[test]
    fn clients_are_matched_by_what_they_say_of_themselves() {
        let subscription = ConfigResource { kind: ConfigResourceType::ClientMetrics, name: "s".into() };
        for good in ["", "client_id=a.*", "client_software_name=java,client_software_version=4.*"] {
            assert_eq!(validate(&subscription, "match", good), Ok(()), "{good}");
        }
        for bad in ["a", "a=b", "client_id=", "client_id=a=b"] {
            assert!(matches!(validate(&subscription, "match", bad), Err(ConfigRefusal::Config(_))), "{bad}");
        }
        assert!(matches!(validate(&subscription, "interval.ms", "1"), Err(ConfigRefusal::Request(_))));
    }
}
