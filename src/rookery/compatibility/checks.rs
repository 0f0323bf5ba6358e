//! Maps the claims of the compatibility page to the real-client checks that test them. A check is
//! named as `make test-clients` prints it: the client, then what it does.
//!
//! A check is listed only if it fails when the request, tool or config does not do its job. Many
//! other checks send the same requests.

use super::tools::TOOLS;
use super::unit_tests;
use rookery_protocol::messages::ApiKey;
use rookery_protocol::versions::APIS;
use rookery_raft::image::config_def::{
    ConfigDef, DURABILITY, Effect, TOPIC_CONFIGS, broker_configs, topic_config_of_broker_config,
};
use std::collections::BTreeSet;
use std::fs::{read, read_dir};
use std::path::Path;

/// The checks that test a request; none if the request is not supported.
pub fn of_request(key: ApiKey) -> &'static [&'static str] {
    match key {
        ApiKey::Produce => &["java kill-leader", "tools console"],
        ApiKey::Fetch => &["java commit-resume", "tools console"],
        ApiKey::ListOffsets => &["java offsets-by-time", "tools get-offsets"],
        ApiKey::Metadata => &["kcat describe-cluster", "franz describe-cluster"],
        ApiKey::OffsetCommit | ApiKey::OffsetFetch | ApiKey::FindCoordinator => {
            &["java commit-resume", "confluent commit-resume"]
        }
        // Members learn from their heartbeats that another member has joined.
        ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat => &["java describe-group", "kafkajs group-admin"],
        // A topic's offsets can be deleted only once no member of the group subscribes to it.
        ApiKey::LeaveGroup => &["java grow"],
        ApiKey::DescribeGroups => &["java describe-group", "tools groups-describe"],
        ApiKey::ListGroups => &["java describe-group", "tools groups-list"],
        ApiKey::ApiVersions => &["configs api-versions"],
        ApiKey::CreateTopics => &["java create", "tools create"],
        ApiKey::DeleteTopics => &["java delete", "tools delete"],
        ApiKey::DeleteRecords => &["java delete-records", "tools delete-records"],
        ApiKey::InitProducerId => &["confluent kill-leader", "java txn-fencing"],
        // A consumer validates its committed offset before it resumes there.
        ApiKey::OffsetForLeaderEpoch => &["java commit-resume"],
        ApiKey::DescribeConfigs => &["configs topic-configs"],
        // The newest clients do not send it.
        ApiKey::AlterConfigs => &["java-2.1 alter-configs"],
        ApiKey::AlterReplicaLogDirs => &["tools reassign-log-dirs"],
        ApiKey::DescribeLogDirs => &["java delete-records", "tools log-dirs"],
        ApiKey::CreatePartitions => &["java grow", "tools log-dirs"],
        ApiKey::DeleteGroups => &["tools groups-delete"],
        ApiKey::ElectLeaders => &["tools elect-all-preferred", "tools elect-unclean"],
        ApiKey::IncrementalAlterConfigs => &["configs topic-configs"],
        ApiKey::AlterPartitionReassignments => &["tools reassign"],
        ApiKey::ListPartitionReassignments => &["tools reassign-list"],
        ApiKey::OffsetDelete => &["java grow", "tools delete-offsets"],
        ApiKey::DescribeQuorum => &["configs quorum-status"],
        ApiKey::UpdateFeatures => &["java features"],
        ApiKey::DescribeCluster => &["java describe-cluster", "configs cluster-id"],
        ApiKey::DescribeProducers => &["java delete-records"],
        ApiKey::UnregisterBroker => &["configs cluster-unregister"],
        ApiKey::ListConfigResources => &["configs client-metrics"],
        ApiKey::DescribeTopicPartitions => &["java create", "tools describe"],
        ApiKey::AddRaftVoter => &["java voters", "configs quorum-add"],
        ApiKey::RemoveRaftVoter => &["java voters", "configs quorum-remove"],
        ApiKey::AddPartitionsToTxn => &["confluent txn-commit", "java-2.1 txn-commit"],
        ApiKey::AddOffsetsToTxn => &["confluent txn-offsets", "java-2.1 txn-offsets"],
        ApiKey::EndTxn => &["java txn-abort", "confluent txn-kill"],
        ApiKey::WriteTxnMarkers => &["tools transactions-abort"],
        ApiKey::TxnOffsetCommit => &["java txn-offsets", "confluent txn-offsets"],
        ApiKey::DescribeTransactions => &["tools transactions-describe"],
        ApiKey::ListTransactions => &["tools transactions-list"],
        ApiKey::ConsumerGroupHeartbeat => &["java consumer-rebalance", "confluent consumer-migration"],
        ApiKey::ConsumerGroupDescribe => &["java consumer-rebalance"],
        ApiKey::StreamsGroupHeartbeat => &["streams-groups exactly-once"],
        ApiKey::StreamsGroupDescribe => &["streams-groups tool-describe"],
        ApiKey::ShareGroupHeartbeat => &["java share-one-partition", "confluent share-kill"],
        ApiKey::ShareFetch => &["java share-acquire-modes", "confluent share-implicit"],
        ApiKey::ShareAcknowledge => &["java share-renew", "confluent share-explicit"],
        ApiKey::ShareGroupDescribe => &["java share-admin", "tools share-groups-members"],
        ApiKey::DescribeShareGroupOffsets | ApiKey::AlterShareGroupOffsets => {
            &["java share-admin", "tools share-groups-offsets"]
        }
        ApiKey::DeleteShareGroupOffsets => &["java share-admin", "tools share-groups-delete"],
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => &["java scram-sha-512", "confluent oauthbearer"],
        ApiKey::AlterUserScramCredentials | ApiKey::DescribeUserScramCredentials => &["tools scram-create"],
        ApiKey::CreateAcls | ApiKey::DescribeAcls => &["tools acls-add"],
        ApiKey::DeleteAcls => &["tools acls-remove"],
        ApiKey::AlterClientQuotas | ApiKey::DescribeClientQuotas => &["tools quotas"],
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => &["tools delegation-tokens"],
        _ => &[],
    }
}

/// The checks that test a topic or broker config; none if the config has no effect.
pub fn of_config(name: &str) -> &'static [&'static str] {
    // A broker config that is the default of a topic config shares that config's check.
    match topic_config_of_broker_config(name).map_or(name, |topic| topic.name) {
        "advertised.listeners" | "broker.id" | "controller.listener.names" | "listeners" | "log.dir" => {
            &["effects server-properties"]
        }
        "auto.create.topics.enable" => &["confluent auto-create", "effects no-auto-create"],
        "auto.leader.rebalance.enable" | "leader.imbalance.check.interval.seconds" => &["effects rebalance"],
        "broker.heartbeat.interval.ms" => &["effects heartbeats"],
        "broker.rack" | "cordoned.log.dirs" | "default.replication.factor" => &["effects placement"],
        "broker.session.timeout.ms"
        | "offsets.commit.timeout.ms"
        | "offsets.topic.replication.factor"
        | "replica.lag.time.max.ms" => &["effects sessions"],
        "replica.alter.log.dirs.io.max.bytes.per.second" => &["effects log-dirs"],
        "replica.selector.class" => &["java rack-transactions", "confluent rack-leader-only"],
        "cleanup.policy" => &["effects cleanup-policy", "effects compact-and-delete"],
        "compression.gzip.level" => &["effects gzip-level"],
        "compression.type" => &["effects compression-type"],
        "compression.zstd.level" => &["effects zstd-level"],
        "config.providers" | "inter.broker.listener.name" => &["effects server-properties"],
        "connections.max.idle.ms" => &["effects idle-connection"],
        "controller.quorum.bootstrap.servers" | "listener.security.protocol.map" => {
            &["effects refused-settings", "effects server-properties"]
        }
        "controller.quorum.voters" | "log.dirs" | "node.id" | "process.roles" => &["effects nodes"],
        "delete.retention.ms" => &["effects delete-retention"],
        "delete.topic.enable" => &["effects no-delete"],
        "fetch.max.bytes" | "max.incremental.fetch.session.cache.slots" => &["effects fetch"],
        "follower.replication.throttled.rate" | "follower.replication.throttled.replicas" => &["effects throttle"],
        "group.initial.rebalance.delay.ms"
        | "group.max.session.timeout.ms"
        | "group.max.size"
        | "group.min.session.timeout.ms" => &["effects members"],
        "log.cleaner.backoff.ms" => &["effects cleaner-backoff"],
        "log.cleaner.enable" => &["effects cleaner-enable"],
        "log.retention.check.interval.ms" | "retention.ms" => &["effects retention-ms"],
        "log.retention.hours" => &["effects retention-hours"],
        "log.retention.minutes" => &["effects retention-minutes"],
        "max.compaction.lag.ms" => &["effects max-compaction-lag"],
        "max.connection.creation.rate"
        | "max.connections"
        | "max.connections.per.ip"
        | "max.connections.per.ip.overrides" => &["effects connections"],
        "max.decompressed.message.bytes" => &["effects max-decompressed-bytes"],
        "max.message.bytes" => &["effects max-message-bytes"],
        "max.request.partition.size.limit" => &["effects partitions-of-a-page"],
        "message.timestamp.after.max.ms" => &["effects timestamp-after"],
        "message.timestamp.before.max.ms" => &["effects timestamp-before"],
        "message.timestamp.type" => &["effects timestamp-type"],
        "min.cleanable.dirty.ratio" => &["effects dirty-ratio"],
        "min.compaction.lag.ms" => &["effects min-compaction-lag"],
        "min.insync.replicas" => &["effects min-insync"],
        "num.partitions" => &["effects num-partitions"],
        "offset.metadata.max.bytes"
        | "offsets.retention.check.interval.ms"
        | "offsets.retention.minutes"
        | "offsets.topic.num.partitions" => &["effects offsets"],
        "producer.id.expiration.ms" => &["effects producer-expires"],
        "queued.max.request.bytes" => &["effects queued-requests"],
        "replica.fetch.max.bytes" | "replica.fetch.response.max.bytes" | "replica.fetch.wait.max.ms" => {
            &["effects replica-fetches"]
        }
        "retention.bytes" => &["effects retention-bytes"],
        "segment.ms" => &["effects segment-ms"],
        "socket.request.max.bytes" => &["effects request-too-large"],
        "transaction.max.timeout.ms" | "transactional.id.expiration.ms" => &["effects transaction-timeouts"],
        "transaction.state.log.min.isr"
        | "transaction.state.log.num.partitions"
        | "transaction.state.log.replication.factor" => &["effects transaction-topic"],
        "unclean.leader.election.enable" => &["effects unclean"],
        _ => &[],
    }
}

/// The source code of a client's checks.
fn program(client: &str) -> String {
    let files: &[&str] = match client {
        "kcat" => &["kcat.sh"],
        "tools" => &["tools.sh", "exactly_once/tool.py", "queues/tools.py", "security/tools.py"],
        "configs" => &["configs.sh"],
        "connect" => &["connect.sh"],
        "confluent" => {
            &["confluent.py", "consumer_groups.py", "racks.py", "exactly_once/transactions.py", "queues", "security"]
        }
        "effects" => &["effects.py", "exactly_once/settings.py"],
        "java" => &["java/Checks.java", "java/4.4", "racks.py", "exactly_once/transactions.py", "queues", "security"],
        "streams" | "streams-groups" => &["java/4.4"],
        "java-2.1" => &["java/Checks.java", "java/2.1", "exactly_once/transactions.py"],
        "franz" => &["go/franz.go"],
        "kafkajs" => &["node/checks.js"],
        _ => panic!("where are the checks of {client}?"),
    };
    files.iter().map(|file| client_test_source(file)).collect()
}

/// The text of a file in `tests/clients`, or of all files in a folder there.
fn client_test_source(path: &str) -> String {
    text_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(path))
}

/// The text of a file, or of all files below a folder.
pub fn text_of(path: &Path) -> String {
    if let Ok(folder) = read_dir(path) {
        return folder.map(|entry| text_of(&entry.expect("an entry").path())).collect();
    }
    let bytes = read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Whether there is a call like `report NAME …` or `check("NAME", …)`, or a table row `"NAME": …`.
fn has_check(program: &str, name: &str) -> bool {
    ["report", "expect", "check", "checkError"].iter().any(|call| {
        let ways = [format!("{call} {name} "), format!("{call}(\"{name}\""), format!("{call}('{name}'")];
        ways.iter().any(|way| program.contains(way))
    }) || program.contains(&format!("\"{name}\": "))
}

#[test]
fn what_works_is_shown_by_checks_that_exist() {
    let requests = APIS.iter().map(|row| (row.key.name(), of_request(row.key)));
    let tools = TOOLS.iter().filter(|tool| tool.status.starts_with("works")).map(|tool| (tool.name, tool.checks));
    // No client can observe the effect of `durability` until machines lose power.
    let needs_check = |def: &&ConfigDef| matches!(def.effect, Effect::Does(_)) && def.name != DURABILITY;
    let configs = TOPIC_CONFIGS.iter().chain(broker_configs()).filter(needs_check);
    let configs = configs.filter(|def| unit_tests::of_config(def.name).is_none());
    let configs = configs.map(|def| (def.name, of_config(def.name)));
    for (what, checks) in requests.chain(tools).chain(configs) {
        assert!(!checks.is_empty(), "{what}: name a check of tests/clients that shows it");
        for check in checks {
            let (client, name) = check.split_once(' ').expect("client and check");
            assert!(has_check(&program(client), name), "{what}: tests/clients has no check `{check}`");
        }
    }
}

#[test]
fn the_tools_that_checks_run_are_told_to_work() {
    let script = client_test_source("kafka-tool");
    // The script lists the tools as `[topics]=TopicCommand`.
    let listed = script.split('[').filter_map(|part| part.split_once("]="));
    let run: BTreeSet<&str> = listed.map(|(name, _)| name).collect();
    let shown = TOOLS.iter().filter(|tool| !tool.checks.is_empty());
    let with_checks: BTreeSet<&str> = shown.map(|tool| tool.name.strip_prefix("kafka-").unwrap_or(tool.name)).collect();
    assert_eq!(
        run, with_checks,
        "left: what tests/clients/kafka-tool runs; right: what has checks in src/rookery/compatibility/tools.rs"
    );
}
