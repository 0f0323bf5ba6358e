//! Configs of groups (KIP-848, KIP-932, KIP-1071) and of subscriptions to clients' metrics (KIP-714), as Kafka 4.4 has them.

use super::ConfigType::{self, *};
use super::Effect::{Does, Nothing};
use super::broker::{SHARE_GROUPS, STICKY_ONLY, TELEMETRY};
use super::{ConfigDef, INT};

const fn def(name: &'static str, kind: ConfigType, default: &'static str, why_not: &'static str) -> ConfigDef {
    ConfigDef { name, broker_name: "", kind, default, is_dynamic: true, effect: Nothing(why_not) }
}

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
    def("errors.deadletterqueue.copy.record.enable", Boolean, "false", SHARE_GROUPS),
    def("errors.deadletterqueue.topic.name", Text, "", SHARE_GROUPS),
    def("share.assignment.interval.ms", Int(0, 15_000), "1000", SHARE_GROUPS),
    def("share.auto.offset.reset", Text, "latest", SHARE_GROUPS),
    def("share.delivery.count.limit", Int(2, 10), "5", SHARE_GROUPS),
    def("share.heartbeat.interval.ms", Int(5_000, 15_000), "5000", SHARE_GROUPS),
    def("share.isolation.level", OneOf(&["read_committed", "read_uncommitted"]), "read_uncommitted", SHARE_GROUPS),
    def("share.partition.max.record.locks", Int(100, 4_000), "2000", SHARE_GROUPS),
    def("share.record.lock.duration.ms", Int(15_000, 60_000), "30000", SHARE_GROUPS),
    def("share.renew.acknowledge.enable", Boolean, "true", SHARE_GROUPS),
    def("share.session.timeout.ms", Int(45_000, 60_000), "45000", SHARE_GROUPS),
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
