//! What becomes of Kafka's command-line tools.

/// A program in `bin/` of Kafka.
pub struct Tool {
    /// Without `.sh`.
    pub name: &'static str,
    /// Begins with `works` if it does, perhaps with a part that does not; else why not, and what to use instead.
    pub here: &'static str,
    /// The [checks](super::checks) that run it.
    pub checks: &'static [&'static str],
}

const fn tool(name: &'static str, here: &'static str, checks: &'static [&'static str]) -> Tool {
    Tool { name, here, checks }
}

const NO_SHARE_GROUPS: &str = "does not work: there are no share groups yet";

/// All of Kafka 4.4, by name.
#[rustfmt::skip]
pub const TOOLS: &[Tool] = &[
    tool("connect-distributed", "works, but not `exactly.once.source.support`, which needs transactions", &["connect distributed"]),
    tool("connect-internal-topics", "works", &["connect internal-topics"]),
    tool("connect-mirror-maker", "works, but copies no ACLs and not exactly once: there are no ACLs and no transactions yet", &["connect mirror-maker"]),
    tool("connect-plugin-path", "asks no broker", &[]),
    tool("connect-standalone", "works", &["connect standalone"]),
    tool("kafka-acls", "does not work: there are no ACLs yet", &[]),
    tool("kafka-broker-api-versions", "works", &["configs api-versions"]),
    tool("kafka-client-metrics", "works, but clients are not asked for their metrics yet", &["configs client-metrics"]),
    tool("kafka-cluster", "works, but for `unregister-controller`: a controller without a vote is registered nowhere", &["configs cluster-id", "configs cluster-endpoints", "configs cluster-unregister"]),
    tool("kafka-configs", "works for topics, brokers, groups and client-metrics; `--entity-type broker-loggers` is refused: `PUT /admin/v1/log/level` sets the level of a node's log ([http.md](http.md)); there are no users and no quotas yet", &["configs topic-configs", "configs broker-cluster-wide", "configs group-configs"]),
    tool("kafka-console-consumer", "works", &["tools console"]),
    tool("kafka-console-producer", "works", &["tools console"]),
    tool("kafka-console-share-consumer", NO_SHARE_GROUPS, &[]),
    tool("kafka-consumer-groups", "works", &["tools groups-list", "tools groups-describe", "tools groups-reset-offsets", "tools groups-delete", "tools delete-offsets"]),
    tool("kafka-consumer-perf-test", "works", &["tools consumer-perf-test"]),
    tool("kafka-delegation-tokens", "does not work: there is no authentication yet", &[]),
    tool("kafka-delete-records", "works", &["tools delete-records"]),
    tool("kafka-dump-log", "does not work: logs lie in one journal with RocksDB as its index, not in files of their own; `rookery consume --details` shows records with their offsets and times", &[]),
    tool("kafka-e2e-latency", "works; `rookery bench end-to-end` shows more", &["tools e2e-latency"]),
    tool("kafka-features", "works, but the one feature is `metadata.version`, whose levels are Rookery's own: `--feature metadata.version=LEVEL`, not `--release-version`", &["configs features-describe"]),
    tool("kafka-get-offsets", "works", &["tools get-offsets"]),
    tool("kafka-groups", "works", &["tools groups-types"]),
    tool("kafka-jmx", "does not work: there is no JVM; `GET /metrics` has the metrics ([metrics.md](metrics.md))", &[]),
    tool("kafka-leader-election", "works", &["tools elect-all-preferred", "tools elect-unclean"]),
    tool("kafka-log-dirs", "works", &["tools log-dirs"]),
    tool("kafka-metadata-quorum", "works, but `add-controller` reads who the new voter is in the `meta.properties` of a Kafka controller: `rookery quorum add` does without", &["configs quorum-status", "configs quorum-replication", "configs quorum-add", "configs quorum-remove"]),
    tool("kafka-metadata-shell", "does not work: the metadata log is Rookery's own; `rookery cluster`, `rookery events` and `rookery why` tell what it says", &[]),
    tool("kafka-producer-perf-test", "works", &["tools producer-perf-test"]),
    tool("kafka-reassign-partitions", "works, but not between the directories of a broker, which has one", &["tools reassign-generate", "tools reassign", "tools reassign-list"]),
    tool("kafka-replica-verification", "does not work: followers do not answer clients; nodes look for damaged records themselves, at once after `POST /admin/v1/scrub`", &[]),
    tool("kafka-run-class", "asks no broker; runs the classes of the other tools", &[]),
    tool("kafka-server-start", "starts Kafka's own broker: `rookery server --config server.properties`", &[]),
    tool("kafka-server-stop", "stops Kafka's own broker: a node of Rookery ends in order on SIGTERM", &[]),
    tool("kafka-share-consumer-perf-test", NO_SHARE_GROUPS, &[]),
    tool("kafka-share-groups", NO_SHARE_GROUPS, &[]),
    tool("kafka-storage", "not needed: a node makes its data directory when it first starts", &[]),
    tool("kafka-streams-application-reset", "works", &["streams application-reset"]),
    tool("kafka-streams-groups", "does not work: there are no streams groups yet; applications with the classic protocol are listed by `kafka-consumer-groups`", &[]),
    tool("kafka-topics", "works", &["tools create", "tools describe", "tools list", "tools delete"]),
    tool("kafka-transactions", "does not work: there are no transactions yet", &[]),
    tool("kafka-verifiable-consumer", "works", &["tools verifiable-consumer"]),
    tool("kafka-verifiable-producer", "works", &["tools verifiable-producer"]),
    tool("kafka-verifiable-share-consumer", NO_SHARE_GROUPS, &[]),
    tool("trogdor", "its clients work; its faults are for Kafka's own processes, those of `make faults` for Rookery's", &["connect trogdor"]),
];
