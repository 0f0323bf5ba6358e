//! Configs of groups (KIP-848, KIP-932, KIP-1071) and of subscriptions to clients' metrics
//! (KIP-714): those of Kafka 4.4, and the queue features under `rookery.share.`.
//!
//! `Does` describes what a config does here; `Nothing` says why Kafka's has no effect.

use super::ConfigType::{self, *};
use super::Effect::{Does, Nothing};
use super::broker::{STICKY_ONLY, TELEMETRY};
use super::{ConfigDef, INT, LONG};
use crate::image::queue_topics::{CREATED_TOPIC_IDS, DELETED, MIRRORED_TOPICS};

/// The group config in which `rookery apply` records the resources that one owner has declared or
/// created.
pub const APPLY_CREATED: &str = "rookery.apply.created";
/// The group config in which brokers record the passwords that they have applied at a start.
pub const APPLY_PASSWORDS: &str = "rookery.apply.passwords";
/// Starts the id of each group that has [`APPLY_CREATED`]. These groups have no members or offsets.
pub const APPLY_GROUP_PREFIX: &str = "__apply.";
/// The group configs in which Rookery keeps its own records. Users do not set them.
pub const INTERNAL_GROUP_CONFIGS: [&str; 5] =
    [APPLY_CREATED, APPLY_PASSWORDS, CREATED_TOPIC_IDS, DELETED, MIRRORED_TOPICS];

/// A config that is accepted but has no effect.
const fn def(name: &'static str, kind: ConfigType, default: &'static str, why_not: &'static str) -> ConfigDef {
    ConfigDef { name, broker_name: "", kind, default, is_dynamic: true, effect: Nothing(why_not) }
}

/// A config that takes effect.
const fn does(name: &'static str, kind: ConfigType, default: &'static str, what: &'static str) -> ConfigDef {
    ConfigDef { name, broker_name: "", kind, default, is_dynamic: true, effect: Does(what) }
}

/// Configs of groups, sorted by name. A broker narrows the ranges of those that take effect with
/// its `group.*.min.*` and `group.*.max.*` settings.
#[rustfmt::skip]
pub const GROUP_CONFIGS: &[ConfigDef] = &[
    does("consumer.assignment.interval.ms", Int(0, INT), "1000", "minimum time between two assignments of a large consumer group, in milliseconds"),
    does("consumer.heartbeat.interval.ms", Int(1, INT), "5000", "heartbeat interval of a stable consumer group, in milliseconds"),
    does("consumer.session.timeout.ms", Int(1, INT), "45000", "session timeout of a member of a consumer group, in milliseconds"),
    does("errors.deadletterqueue.copy.record.enable", Boolean, "true", "copy the key, value and headers of a record to the dead-letter topic, not only its position"),
    does("errors.deadletterqueue.topic.name", Text, "", "topic for records that are rejected or reach the delivery limit; empty to discard them"),
    does(APPLY_CREATED, Text, "", "hashes of the resources that an owner of `rookery apply` holds; only that command should set it"),
    does(APPLY_PASSWORDS, Password, "", "hashes of the passwords that brokers have applied from `apply.files`; only brokers should set it"),
    does(CREATED_TOPIC_IDS, List, "", "ids of the topics that were created for this queue; only the setup of a queue should set it"),
    does("rookery.share.delay.header.enable", Boolean, "false", "deliver a record no earlier than its header `rookery.deliver.at` (Unix milliseconds or an RFC 3339 time)"),
    def("rookery.share.delay.max.ms", Int(0, INT), "86400000", "a delay is never shortened"),
    does(DELETED, Long(0, LONG), "0", "when this queue was deleted, in Unix milliseconds, which keeps HTTP receives from creating it again; only the deletion of a queue should set it"),
    does("rookery.share.delivery.delay.ms", Int(0, INT), "0", "minimum time between a record's timestamp and its first delivery, in milliseconds"),
    does("rookery.share.max.waiting.records", Int(100, 12_000_000), "12000000", "number of waiting records at which a share-partition stops reading new ones"),
    does(MIRRORED_TOPICS, List, "", "ids of the mirrored topics whose copied `retention.ms` waits for this queue, each with that value; only a mirror should set it"),
    does("rookery.share.ordering", OneOf(&["none", "key"]), "none", "with `key`, a record is delivered only after the earlier records of its key are finished"),
    does("rookery.share.retry.backoff.max.ms", Int(0, INT), "900000", "maximum wait before a redelivery, in milliseconds"),
    does("rookery.share.retry.backoff.ms", Int(0, INT), "0", "wait before the first redelivery, in milliseconds; 0 disables backoff"),
    does("rookery.share.retry.backoff.multiplier", Double(1.0, 100.0), "2", "factor by which the wait grows with each redelivery"),
    does("share.assignment.interval.ms", Int(0, INT), "1000", "minimum time between two assignments of a large share group, in milliseconds"),
    does("share.auto.offset.reset", Text, "latest", "where a share group starts: `latest`, `earliest` or `by_duration:PnDTnHnMnS`, such as `by_duration:PT1H`"),
    does("share.delivery.count.limit", Int(2, 25), "5", "number of deliveries after which a record is archived or dead-lettered"),
    does("share.heartbeat.interval.ms", Int(1, INT), "5000", "heartbeat interval of a share group, in milliseconds"),
    does("share.isolation.level", OneOf(&["read_committed", "read_uncommitted"]), "read_uncommitted", "whether a share group receives the records of open and aborted transactions"),
    does("share.partition.max.record.locks", Int(100, 10_000), "2000", "maximum number of acquired records per share-partition; waiting records do not count"),
    does("share.record.lock.duration.ms", Int(1_000, 43_200_000), "30000", "how long a consumer holds an acquired record, in milliseconds"),
    does("share.renew.acknowledge.enable", Boolean, "true", "allow consumers to renew their locks"),
    does("share.session.timeout.ms", Int(1, INT), "45000", "session timeout of a member of a share group, in milliseconds"),
    does("streams.assignment.interval.ms", Int(0, INT), "1000", "minimum time between two assignments of a large streams group, in milliseconds"),
    def("streams.assignor.name", Text, "", STICKY_ONLY),
    does("streams.heartbeat.interval.ms", Int(1, INT), "5000", "heartbeat interval of a stable streams group, in milliseconds"),
    does("streams.initial.rebalance.delay.ms", Int(0, INT), "3000", "how long a new streams group waits for more members, in milliseconds"),
    does("streams.num.standby.replicas", Int(0, INT), "0", "number of standby replicas of each stateful task"),
    does("streams.rack.aware.assignment.tags", List, "", "client tags over which the copies of a task are spread"),
    does("streams.session.timeout.ms", Int(1, INT), "45000", "session timeout of a member of a streams group, in milliseconds"),
];

/// Configs of a subscription to clients' metrics, sorted by name.
pub const CLIENT_METRICS_CONFIGS: &[ConfigDef] = &[
    def("interval.ms", Int(100, 3_600_000), "300000", TELEMETRY),
    def("match", ClientMatch, "", TELEMETRY),
    def("metrics", List, "", TELEMETRY),
];
