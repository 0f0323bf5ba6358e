//! Which of Kafka's command-line tools work with Rookery: a table for the compatibility page.

/// A program in `bin/` of Kafka.
pub struct Tool {
    /// Without `.sh`.
    pub name: &'static str,
    /// Starts with `works` if the tool works, optionally followed by the part that does not.
    /// Otherwise explains why not and what to use instead.
    pub status: &'static str,
    /// The [checks](super::checks) that run it.
    pub checks: &'static [&'static str],
}

const fn tool(name: &'static str, status: &'static str, checks: &'static [&'static str]) -> Tool {
    Tool { name, status, checks }
}

/// All of Kafka 4.4, by name.
#[rustfmt::skip]
pub const TOOLS: &[Tool] = &[
    tool("connect-distributed", "works", &["connect distributed", "connect exactly-once-source"]),
    tool("connect-internal-topics", "works", &["connect internal-topics"]),
    tool(
        "connect-mirror-maker",
        "works; its ACL sync and its exactly-once mode are not tested",
        &["connect mirror-maker"],
    ),
    tool("connect-plugin-path", "does not contact a broker", &[]),
    tool("connect-standalone", "works", &["connect standalone"]),
    tool("kafka-acls", "works", &["tools acls-add", "tools acls-remove"]),
    tool("kafka-broker-api-versions", "works", &["configs api-versions"]),
    tool(
        "kafka-client-metrics",
        "works, but the broker does not collect client metrics yet",
        &["configs client-metrics"],
    ),
    tool(
        "kafka-cluster",
        "works; `unregister-controller` is not needed, because removing a voter leaves no registration behind",
        &["configs cluster-id", "configs cluster-endpoints", "configs cluster-unregister"],
    ),
    tool(
        "kafka-configs",
        "works for topics, brokers, [broker-loggers](#broker-loggers), groups, client-metrics, users and quotas",
        &["configs topic-configs", "configs broker-cluster-wide", "configs group-configs", "configs broker-loggers", "tools scram-create", "tools quotas"],
    ),
    tool("kafka-console-consumer", "works", &["tools console"]),
    tool("kafka-console-producer", "works", &["tools console"]),
    tool("kafka-console-share-consumer", "works", &["tools share-console"]),
    tool("kafka-consumer-groups", "works", &["tools groups-list", "tools groups-describe", "tools groups-reset-offsets", "tools groups-delete", "tools delete-offsets"]),
    tool("kafka-consumer-perf-test", "works", &["tools consumer-perf-test"]),
    tool("kafka-delegation-tokens", "works", &["tools delegation-tokens"]),
    tool("kafka-delete-records", "works", &["tools delete-records"]),
    tool(
        "kafka-dump-log",
        "does not work: it reads Kafka's segment files, and Rookery stores all partitions in one journal; `rookery \
         consume --details` shows records with their offsets and timestamps",
        &[],
    ),
    tool("kafka-e2e-latency", "works; `rookery bench end-to-end` shows more", &["tools e2e-latency"]),
    tool(
        "kafka-features",
        "works with `--feature NAME=LEVEL`; `--release-version` does not apply, because the levels of \
         `metadata.version` describe Rookery's metadata format and not Kafka releases",
        &["configs features-describe"],
    ),
    tool("kafka-get-offsets", "works", &["tools get-offsets"]),
    tool("kafka-groups", "works", &["tools groups-types"]),
    tool("kafka-jmx", "does not work: there is no JVM; `GET /metrics` has the metrics ([metrics.md](metrics.md))", &[]),
    tool("kafka-leader-election", "works", &["tools elect-all-preferred", "tools elect-unclean"]),
    tool("kafka-log-dirs", "works", &["tools log-dirs"]),
    tool(
        "kafka-metadata-quorum",
        "works; `add-controller` reads the new voter's ids from a `meta.properties` file, which Rookery does not \
         write, so `rookery quorum add` is simpler",
        &["configs quorum-status", "configs quorum-replication", "configs quorum-add", "configs quorum-remove"],
    ),
    tool(
        "kafka-metadata-shell",
        "does not work: it reads Kafka's metadata files, and Rookery has its own format; use `rookery cluster`, \
         `rookery events` and `rookery why`",
        &[],
    ),
    tool("kafka-producer-perf-test", "works", &["tools producer-perf-test"]),
    tool(
        "kafka-reassign-partitions",
        "works",
        &["tools reassign-generate", "tools reassign", "tools reassign-list", "tools reassign-offsets-topic"],
    ),
    tool(
        "kafka-replica-verification",
        "does not work: Kafka has deprecated it, and followers serve only consumers with `client.rack`; \
         each node verifies its own checksums, periodically and on `POST /admin/v1/scrub`",
        &[],
    ),
    tool("kafka-run-class", "only launches the other tools", &[]),
    tool("kafka-server-start", "replaced by `rookery server --config server.properties`", &[]),
    tool("kafka-server-stop", "not needed: SIGTERM shuts a node down cleanly", &[]),
    tool("kafka-share-consumer-perf-test", "works", &["tools share-consumer-perf-test"]),
    tool("kafka-share-groups", "works", &["tools share-groups-offsets", "tools share-groups-delete"]),
    tool("kafka-storage", "not needed: a node creates its data directory when it first starts", &[]),
    tool("kafka-streams-application-reset", "works", &["streams application-reset"]),
    tool("kafka-streams-groups", "works", &["streams-groups tool-describe", "streams-groups tool-reset-and-delete"]),
    tool("kafka-topics", "works", &["tools create", "tools describe", "tools list", "tools delete"]),
    tool(
        "kafka-transactions",
        "works",
        &["tools transactions-find-hanging", "tools transactions-abort", "tools transactions-force-terminate"],
    ),
    tool("kafka-verifiable-consumer", "works", &["tools verifiable-consumer"]),
    tool("kafka-verifiable-producer", "works", &["tools verifiable-producer"]),
    tool("kafka-verifiable-share-consumer", "works", &["tools verifiable-share-consumer"]),
    tool(
        "trogdor",
        "its workloads work; its fault injection targets Kafka's processes, so use `make faults`",
        &["connect trogdor"],
    ),
];
