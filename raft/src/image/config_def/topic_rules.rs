//! The cluster-wide configs of [`crate::topic_rules`], which Kafka does not have.

use super::ConfigType::{Int, Long, Text};
use super::Effect::Does;
use super::broker::live;
use super::{ConfigDef, INT, LONG};
use crate::topic_rules::{
    MAX_PARTITIONS, MAX_RETENTION_BYTES, MAX_RETENTION_MS, MIN_REPLICATION_FACTOR, MIN_RETENTION_BYTES,
    MIN_RETENTION_MS, NAME_PATTERN,
};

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
