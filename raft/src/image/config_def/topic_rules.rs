//! The cluster-wide configs with which an operator restricts topics. Kafka does not have them.
//! [`crate::controller::topic_rules`] enforces them.
//!
//! `live` defines a config that can change while the cluster runs. `Does` describes what a config
//! does here.

use super::ConfigType::{Int, Long, Text};
use super::Effect::Does;
use super::broker::live;
use super::{ConfigDef, INT, LONG};
use crate::name_pattern::compile;

/// How the name of every rule starts.
pub const PREFIX: &str = "topic.rules.";
pub(crate) const NAME_PATTERN: &str = "topic.rules.name.pattern";
pub(crate) const MAX_PARTITIONS: &str = "topic.rules.max.partitions";
pub(crate) const MIN_REPLICATION_FACTOR: &str = "topic.rules.min.replication.factor";
pub(crate) const MIN_RETENTION_MS: &str = "topic.rules.min.retention.ms";
pub(crate) const MAX_RETENTION_MS: &str = "topic.rules.max.retention.ms";
pub(crate) const MIN_RETENTION_BYTES: &str = "topic.rules.min.retention.bytes";
pub(crate) const MAX_RETENTION_BYTES: &str = "topic.rules.max.retention.bytes";
/// The topic config that protects against deletion.
pub const DELETION_PROTECTION: &str = "deletion.protection.enable";

/// Sorted by name. The defaults refuse nothing.
#[rustfmt::skip]
pub(super) const CONFIGS: &[ConfigDef] = &[
    live(MAX_PARTITIONS, Int(1, INT), "2147483647", Does("Rookery extension: most partitions of a topic; only as a dynamic config of the whole cluster")),
    live(MAX_RETENTION_BYTES, Long(-1, LONG), "-1", Does("Rookery extension: highest `retention.bytes` of a topic, or -1 for no limit; only as a dynamic config of the whole cluster")),
    live(MAX_RETENTION_MS, Long(-1, LONG), "-1", Does("Rookery extension: highest `retention.ms` of a topic, or -1 for no limit; only as a dynamic config of the whole cluster")),
    live(MIN_REPLICATION_FACTOR, Int(1, i16::MAX as i32), "1", Does("Rookery extension: fewest replicas of a partition; only as a dynamic config of the whole cluster")),
    live(MIN_RETENTION_BYTES, Long(0, LONG), "0", Does("Rookery extension: lowest `retention.bytes` of a topic; only as a dynamic config of the whole cluster")),
    live(MIN_RETENTION_MS, Long(0, LONG), "0", Does("Rookery extension: lowest `retention.ms` of a topic; only as a dynamic config of the whole cluster")),
    live(NAME_PATTERN, Text, "", Does("Rookery extension: regular expression that the whole name of a new topic must match, or empty for any name; only as a dynamic config of the whole cluster")),
];

/// Checks the value of a broker config, if it is the name pattern.
pub(super) fn check_syntax(name: &str, value: &str) -> Result<(), String> {
    if name == NAME_PATTERN { compile(value).map(drop) } else { Ok(()) }
}
