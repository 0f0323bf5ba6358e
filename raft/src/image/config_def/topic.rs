//! Every topic config of Kafka 4.4, with the broker config that is its default.
//!
//! `Does` describes what a config does here; `Nothing` says why Kafka's has no effect.

use super::ConfigType::{self, *};
use super::Effect::{self, *};
use super::broker::{SEGMENTS, SYNCED, THROTTLE};
use super::{
    ConfigDef, DURABILITY, DURABILITY_FSYNC, DURABILITY_OS, FOLLOWER_THROTTLED_REPLICAS, INT, LOG_CLEANUP_POLICY, LONG,
    MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE,
};
use crate::image::config_def::topic_rules::DELETION_PROTECTION;
use crate::image::mirrors::READ_ONLY;
use crate::image::retention_hold::{HOLD_BYTES, HOLD_GROUPS};
use crate::image::schema_configs::{
    CONTEXT_NAME, FORMAT_VALIDATION, KEY_STRATEGY, KEY_VALIDATION, PAYLOAD_VALIDATION, STRATEGIES, VALUE_STRATEGY,
    VALUE_VALIDATION,
};

const CODECS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const NEVER: &str = "9223372036854775807";

const fn def(
    name: &'static str,
    broker_name: &'static str,
    kind: ConfigType,
    default: &'static str,
    effect: Effect,
) -> ConfigDef {
    ConfigDef { name, broker_name, kind, default, is_dynamic: true, effect }
}

/// Every topic config, sorted by name.
#[rustfmt::skip]
pub const TOPIC_CONFIGS: &[ConfigDef] = &[
    def("balancer.enable", "", Boolean, "true", Does("Rookery extension: whether the balancer may reassign the partitions of this topic, also to repair them")),
    def("cleanup.policy", LOG_CLEANUP_POLICY, ListOf(&["compact", "delete"]), "delete", Does("`delete` applies retention; `compact` keeps the latest record of each key and rejects records without a key")),
    def("compression.gzip.level", "compression.gzip.level", GzipLevel, "-1", Does("compression level if `compression.type` is gzip; -1 uses gzip's default")),
    def("compression.lz4.level", "compression.lz4.level", Int(1, 17), "9", Nothing("only one lz4 compression level is supported")),
    def("compression.type", "compression.type", OneOf(CODECS), "producer", Does("compression codec of stored batches; `producer` keeps the producer's codec")),
    def("compression.zstd.level", "compression.zstd.level", Int(-131_072, 22), "3", Does("compression level if `compression.type` is zstd")),
    def(KEY_VALIDATION, "", Boolean, "false", Does("reject a record whose key lacks the id of a schema of its subject in the built-in schema registry; null keys pass")),
    def(KEY_STRATEGY, "", OneOf(STRATEGIES), STRATEGIES[0], Does("how schema validation finds the subject of a key: `TopicNameStrategy`, `RecordNameStrategy` or `TopicRecordNameStrategy`, with or without Confluent's package name")),
    def(CONTEXT_NAME, "", Text, "default", Does("the schema registry context in which this topic's schema ids are validated and decoded")),
    def(VALUE_VALIDATION, "", Boolean, "false", Does("reject a record whose value lacks the id of a schema of its subject in the built-in schema registry; null values pass")),
    def(VALUE_STRATEGY, "", OneOf(STRATEGIES), STRATEGIES[0], Does("how schema validation finds the subject of a value: `TopicNameStrategy`, `RecordNameStrategy` or `TopicRecordNameStrategy`, with or without Confluent's package name")),
    def("delete.retention.ms", "log.cleaner.delete.retention.ms", Long(0, LONG), "86400000", Does("minimum time that tombstones and transaction markers are kept after all replicas have compacted past them, in milliseconds")),
    def(DELETION_PROTECTION, "", Boolean, "false", Does("Rookery extension: refuse to delete the topic, or to let a mirror remove its records in a resync, with POLICY_VIOLATION; retention and DeleteRecords still apply")),
    def(DURABILITY, "", OneOf(&[DURABILITY_FSYNC, DURABILITY_OS]), DURABILITY_FSYNC, Does("Rookery extension: when a replica acknowledges a record. `fsync`: after syncing it to disk. `os`: after passing it to the operating system, which lowers latency if fsync is slow, but may lose acknowledged records if several machines lose power at once")),
    def("errors.deadletterqueue.group.enable", "", Boolean, "false", Does("allow share groups to use this topic as their dead-letter topic")),
    def("file.delete.delay.ms", "log.segment.delete.delay.ms", Long(0, LONG), "60000", Nothing(SEGMENTS)),
    def("flush.messages", "log.flush.interval.messages", Long(1, LONG), NEVER, Nothing(SYNCED)),
    def("flush.ms", "log.flush.interval.ms", Long(0, LONG), NEVER, Nothing(SYNCED)),
    def(FOLLOWER_THROTTLED_REPLICAS, "", ThrottledReplicas, "", Does("replicas that are limited to `follower.replication.throttled.rate` while out of sync: `partition:broker,…`, or `*` for all")),
    def("index.interval.bytes", "log.index.interval.bytes", Int(0, INT), "4096", Nothing(SEGMENTS)),
    def("leader.replication.throttled.replicas", "", ThrottledReplicas, "", Nothing(THROTTLE)),
    def("local.retention.bytes", "log.local.retention.bytes", Long(-2, LONG), "-2", Does("how many bytes of a tiered partition stay on disk once they are uploaded; -2 for `retention.bytes`, -1 for no limit. Compacted topics ignore it")),
    def("local.retention.ms", "log.local.retention.ms", Long(-2, LONG), "-2", Does("how long the uploaded records of a tiered topic stay on disk, in milliseconds; -2 for `retention.ms`, -1 for no limit. Compacted topics ignore it")),
    def("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", Long(1, LONG), NEVER, Does("age at which a record is compacted regardless of `min.cleanable.dirty.ratio`, `segment.bytes` and `segment.ms`, in milliseconds")),
    def("max.decompressed.message.bytes", "max.decompressed.message.bytes", Int(1, 2_147_483_639), "2147483639", Does("maximum decompressed size of a record in a compressed batch, in bytes; the whole batch is limited to 1 GiB")),
    def("max.message.bytes", "message.max.bytes", Int(0, INT), "1048588", Does("maximum size of a record batch, in bytes; capped at 104857600")),
    def("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", Long(0, LONG), "3600000", Does("how far a record's timestamp may be ahead of the broker's clock, in milliseconds")),
    def("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", Long(0, LONG), NEVER, Does("how far a record's timestamp may be behind the broker's clock, in milliseconds")),
    def("message.timestamp.type", "log.message.timestamp.type", OneOf(&["CreateTime", "LogAppendTime"]), "CreateTime", Does("whether records carry the producer's timestamp (`CreateTime`) or the broker's (`LogAppendTime`)")),
    def("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", Double(0.0, 1.0), "0.5", Does("fraction of a log that must be uncompacted before the cleaner compacts it")),
    def("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", Long(0, LONG), "0", Does("minimum age of a record before it is compacted, in milliseconds")),
    def(MIN_INSYNC_REPLICAS, MIN_INSYNC_REPLICAS, Int(1, INT), "2", Does("minimum number of replicas that must have a record (see `durability`) for an acks=all write to succeed; capped at the replication factor")),
    def("preallocate", "log.preallocate", Boolean, "false", Nothing(SEGMENTS)),
    def(READ_ONLY, "", Boolean, "false", Does("Rookery extension: reject produce requests with POLICY_VIOLATION; open transactions can still end. `rookery mirror promote` sets it on a Rookery source")),
    def("remote.copy.lag.bytes", "log.remote.copy.lag.bytes", Long(-1, LONG), "-1", Does("delay uploads until this many bytes wait, or until `remote.copy.lag.ms`; 0 for no delay, -1 for `local.retention.bytes`")),
    def("remote.copy.lag.ms", "log.remote.copy.lag.ms", Long(-1, LONG), "0", Does("delay uploads until records have this age in milliseconds, or until `remote.copy.lag.bytes`; 0 for no delay, -1 for `local.retention.ms`. Restore points lack the delayed records")),
    def("remote.log.copy.disable", "", Boolean, "false", Does("stop the uploads of a tiered topic, but keep its uploaded records readable; local retention must equal the total")),
    def("remote.log.delete.on.disable", "", Boolean, "false", Does("allow `remote.storage.enable` to be switched off, which deletes the uploaded records beyond local retention")),
    def("remote.storage.enable", "", Boolean, "false", Does("upload the topic to the bucket of `remote.storage.url`; unlike in Kafka, the topic may be compacted")),
    def("retention.bytes", "log.retention.bytes", Long(i64::MIN, LONG), "-1", Does("how many bytes are kept per partition; -1 for no limit")),
    def("retention.ms", "log.retention.ms", Long(-1, LONG), "604800000", Does("how long records are kept, in milliseconds; -1 for no limit")),
    def(HOLD_BYTES, "", Long(0, LONG), "1073741824", Does("Rookery extension: how many bytes of expired records each partition may keep for `rookery.retention.hold.groups`")),
    def(HOLD_GROUPS, "", List, "", Does("Rookery extension: consumer groups whose unread records retention keeps, up to `rookery.retention.hold.bytes` and while the disks have room")),
    def(FORMAT_VALIDATION, "", Boolean, "false", Does("Rookery extension: when payloads are validated, also check JSON Schema's `format`, such as `date-time` or `uuid`")),
    def(PAYLOAD_VALIDATION, "", OneOf(&["off", "log", "enforce"]), "off", Does("Rookery extension: check keys and values whose schema ids are validated against their schemas. `log` reports a mismatch, and `enforce` rejects it. Without id validation it applies to values, and `log` rejects nothing")),
    def("segment.bytes", "log.segment.bytes", Int(1 << 20, INT), "1073741824", Does("size of the newest part of a log, which compaction leaves alone, in bytes; it does not affect retention")),
    def("segment.index.bytes", "log.index.size.max.bytes", Int(4, INT), "10485760", Nothing(SEGMENTS)),
    def("segment.jitter.ms", "log.roll.jitter.ms", Long(0, LONG), "0", Nothing(SEGMENTS)),
    def("segment.ms", "log.roll.ms", Long(1, LONG), "604800000", Does("how long compaction leaves a record alone unless `segment.bytes` of newer ones follow it, in milliseconds; it does not affect retention")),
    def(UNCLEAN_LEADER_ELECTION_ENABLE, UNCLEAN_LEADER_ELECTION_ENABLE, Boolean, "false", Does("elect an out-of-sync replica when no other leader is available, which may lose acknowledged records")),
];
