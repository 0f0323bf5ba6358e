//! Generates `compatibility.md` and `settings.md` in `docs/reference` from the tables that the code
//! uses, and from two that only the pages need: Kafka's [`tools`], and the [`checks`] with real
//! clients. The test compares the pages, and `make fix` writes them.

mod checks;
mod tools;
mod unit_tests;

use rookery_base::config::definitions::{OWN as ROOKERY_SETTINGS, remark};
use rookery_protocol::messages::ApiKey;
use rookery_protocol::versions;
use rookery_raft::image::config_def::{
    CLIENT_METRICS_CONFIGS, ConfigDef, Effect, GROUP_CONFIGS, TOPIC_CONFIGS, broker_configs,
};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::RangeInclusive;
use std::path::Path;
use tools::TOOLS;

/// The environment variable with which `make fix` makes the test write the pages.
const FIX_DOCS_VARIABLE: &str = "ROOKERY_FIX_DOCS";

const REQUESTS_INTRO: &str = "# Compatibility with Apache Kafka 4.4

`make fix` generates this page from tables in the code, and a test checks that it is current.
[Settings](settings.md) lists the configs.

## Requests

The table lists the supported versions of each request. ApiVersions reports the same ranges, so clients choose a
supported version by themselves. *Tested by* names the checks of `make test-clients` that use the request with real
clients.

| key | request | in Rookery | in Kafka 4.4 | tested by | differences |
|---|---|---|---|---|---|
";

/// Follows the table of requests.
const REQUEST_NOTES: &str = "
Kafka 4.0 removed keys 4 to 7. Keys 52, 53, 54, 56, 58, 59, 62, 63, 67, 70, 73 and 82 are used only between Kafka's
nodes; Rookery's nodes use their own protocol.

As in Kafka, bytes in a string that are not UTF-8 are read as U+FFFD. If such a string then exceeds 32,767 bytes, the
broker closes the connection, because a response could not repeat it.

### Metadata and error codes

| difference | reason |
|---|---|
| Automatic topic creation returns LEADER_NOT_AVAILABLE, or INVALID_REPLICATION_FACTOR if there are too few brokers. \
Kafka returns UNKNOWN_TOPIC_OR_PARTITION. | The broker waits for the controller, so it knows the result. |
| Metadata 10 and 11 accept topic ids, and SyncGroup 5 may omit its protocol. | These requests are unambiguous. |
| Produce 3 gets NOT_LEADER_OR_FOLLOWER for KAFKA_STORAGE_ERROR, and AddPartitionsToTxn 4 gets INVALID_TXN_STATE for \
TRANSACTION_ABORTABLE. | The protocol adds each code in the next version. |
| A waiting JoinGroup gets NOT_COORDINATOR when its group migrates or its member joins again. \
| librdkafka reports Kafka's REBALANCE_IN_PROGRESS to the application. |

A broker repeats a request to the controller after a failover. If the first attempt was committed, CreateTopics reports
TOPIC_ALREADY_EXISTS for the topic that it has created. Kafka's forwarding can do the same.

### Produce

| difference | reason |
|---|---|
| Some malformed batches that Kafka stores are refused ([validation](../develop/validation.md)). \
| They would stop consumers. |
| Decompression is [limited](../develop/validation.md#limits-on-decompression). \
| One batch must not exhaust the broker's memory. |
| For ten minutes after an election, an unknown producer that does not start at sequence 0 gets \
NOT_LEADER_OR_FOLLOWER once. | Its first batch may have gone to the old leader. The retry keeps its records in order. |
| A write that waits for no follower times out after `timeout_ms`, but no sooner than 30 s. In Kafka it never does. \
| A stalled disk produces an error instead of a request that hangs. |

### Transactions

| difference | reason |
|---|---|
| A request waits up to 1 s for the previous transaction's markers before it gets CONCURRENT_TRANSACTIONS. \
| Clients would back off for longer than the markers take. |
| InitProducerId with a stale epoch is fenced. Kafka first aborts the open transaction. \
| A fenced producer must not disturb its successor. |
| A wrong producer id below 2^48 is fenced. Kafka returns INVALID_PRODUCER_ID_MAPPING. \
| Only another cluster issues such ids, so the producer has been replaced since its move to this one. |
| EndTxn 0–4 closes its connection if a newer connection added partitions to the transaction, \
and, for most clients, if the coordinator has loaded the open transaction since they connected. \
| It may be a delayed request for an earlier transaction \
([protocol versions](../develop/transactions.md#protocol-versions)). |
| A transaction has at most 100,000 partitions; more get INVALID_REQUEST. | Its state is stored in one record. |

### Share groups

| difference | reason |
|---|---|
| Only acquired records count toward `share.partition.max.record.locks`. | One slow record does not stall a partition. |
| `group.share.max.record.lock.duration.ms` is 12 hours by default, not one minute. | A long job needs neither renewals nor a restart of the brokers. |
| [Late acknowledgements](../develop/queues.md#acknowledgements) of finished records are also ignored \
above the start offset, if they precede the timely ones. | One delayed record can hold the start offset for days. |
| A dead letter has the key, value and headers by default. | It can be processed after the original is deleted. |
| A record waits while its dead-letter topic is unwritable. | Kafka archives it, and the dead letter is lost. |
| The fetch of a member that holds locks waits at most 250 ms. | franz-go cannot acknowledge while it prefetches. |
| ShareFetch ignores `BatchSize`, so a response can have fewer, longer acquired ranges. \
| In Kafka it only divides the same records into ranges. |
| Responses do not name a new leader. | franz-go would follow an outdated hint to a dead broker, and stay there. |
| The group configs `rookery.share.*` add [backoff, delays and key order](../develop/queues.md#configs). \
| Kafka has none. |

### Consumer and streams groups

| difference | reason |
|---|---|
| Heartbeats are more frequent after a change ([timing](../develop/groups.md#timing)). | Rebalances finish sooner. |
| Only the built-in assignors are available. | There is no JVM to load others. |
| [Regular expressions](../develop/groups.md#regular-expressions) have size limits. | Matching must be cheap. |
| A new partition is not revoked until the member reports it, for up to 5 s, or 10 s after a lost response. \
| An earlier report could be mistaken for the revocation. |
| The assignment data of librdkafka's `cooperative-sticky` does not block a migration. \
| Such groups can migrate online. |
| A static member may leave without its instance id. | franz-go omits it. |
| A static member may repeat its join. | The first response may have been lost. |
| A downgrade to classic waits until the remaining members are reconciled, and then rebalances once. \
| No partition has two owners during the conversion. |
| A streams group has at most 4,096 subtopologies and 100,000 tasks. | This bounds the assignor's work. |
| A commit for another member's active task gets STALE_MEMBER_EPOCH, even with the current epoch. \
| Only the owner may move a task's offsets. |

### Memory limits

A Kafka broker accepts the following until its heap is full. Rookery refuses the one request and keeps serving other
clients. Each limit can be raised ([memory](../operate/memory.md)).

| limit | setting | when exceeded |
|---|---|---|
| topics, partitions and other entries in one request: 83,886 by default, twice that in a Fetch, at least 16,384 \
| `memory.budget` | INVALID_REQUEST; for Produce, RECORD_LIST_TOO_LARGE; for offsets, INVALID_COMMIT_OFFSET_SIZE |
| offsets in one OffsetCommit: 16 MiB by default | `memory.budget` | INVALID_COMMIT_OFFSET_SIZE |
| groups, members and offsets | `group.state.max.bytes` | INVALID_COMMIT_OFFSET_SIZE or GROUP_MAX_SIZE_REACHED; members of existing groups retry |
| producer ids | `producer.state.max.bytes` | ids of ended transactions expire early; then NOT_ENOUGH_REPLICAS |
| transactional ids | `transaction.state.max.bytes` | ids that their application no longer uses expire early; else COORDINATOR_LOAD_IN_PROGRESS |
| one ListTransactions response | `transaction.state.max.bytes` | POLICY_VIOLATION |

### Configs and features

| difference | reason |
|---|---|
| Tools that map `metadata.version` to a Kafka release show level 9 as 3.5-IV0. \
| The levels describe Rookery's metadata format. ApiVersions lists the supported requests. |
| A keystore or truststore cannot be altered at run time. | The broker reloads the file when it is replaced. |
| AlterConfigs and IncrementalAlterConfigs refuse an unknown name for a broker. Kafka stores it. \
| No plugin could read it, so it is probably misspelled. |
| An unset replication throttle is described, as the largest long, if the request includes documentation. \
| `rookery config` and the console list every config that can be set. |
| Default replication factors and `min.insync.replicas` are \
[described as capped](../operate/configuration.md#described-values). \
| The same defaults work on one node and on many. |

### Internal topics

Clients can create, configure, throttle and reassign `__consumer_offsets`. As in Kafka, its `max.message.bytes` (by
default the broker's `message.max.bytes`) limits the subscriptions and assignments of one group. Beyond the limit,
SyncGroup gets UNKNOWN_SERVER_ERROR and the broker logs the group's size.

| difference | reason |
|---|---|
| A group may always use 1,023 KiB. | A low `message.max.bytes` that is meant for producers does not stop groups. |
| `cleanup.policy` stays `compact`; retention configs have no effect. | They would delete current offsets. \
The coordinator compacts the topic itself, and `offsets.retention.minutes` expires offsets. |
| The log start moves, and a fetch below it continues there ([offsets](../develop/groups.md#offsets)). | \
The coordinator compacts by copying the current records to the end. |
| `compression.type` has no effect. | The coordinator's compaction keeps the topic small. |
| CreatePartitions is refused. | Groups are hashed to partitions, so most groups would lose their offsets. |
| Only FindCoordinator creates `__transaction_state`. | It needs the `transaction.state.log.*` settings. |
| `__share_group_state` cannot be created. | The state of share groups is in `__consumer_offsets`. |
";

const BROKER_LOGGERS_SECTION: &str = "
### Broker loggers

The loggers are `root` and Rookery's modules instead of Java classes. A change edits the node's `log.level` until the
node restarts. The level `FATAL` turns a logger off.

```sh
kafka-configs --bootstrap-server localhost:9092 --broker-logger 1 --describe
kafka-configs --bootstrap-server localhost:9092 --broker-logger 1 --alter --add-config rookery.replica=DEBUG
```
";

const DIFFERENT_DEFAULTS_SECTION: &str = "
### Defaults that differ from Kafka

| config | in Kafka | reason for the default above |
|---|---|---|
| `default.replication.factor`, `min.insync.replicas` | `1`, `1` | acknowledged records survive the loss of a broker |
| `broker.heartbeat.interval.ms`, `broker.session.timeout.ms` | `2000`, `9000` | failover is faster |
| `replica.lag.time.max.ms` | `30000` | a stalled follower delays `acks=all` for less time |
| `leader.imbalance.check.interval.seconds` | `300` | a restarted broker takes back its load sooner |
| `log.retention.check.interval.ms` | `300000` | expired records are deleted sooner |
| `group.consumer.min.heartbeat.interval.ms`, `group.streams.min.heartbeat.interval.ms` | `5000` \
| a group can choose to notice changes sooner |
| `max.connections`, `queued.max.request.bytes` | no limit | connections and requests stay within `memory.budget` |
";

const TOOLS_INTRO: &str = "
## Command-line tools

These are the programs in `bin/` of Kafka 4.4. Use `--bootstrap-server`: every broker forwards requests to the
controller. `--bootstrap-controller` does not work, because the controller listener uses Rookery's own protocol.

| tool | status | tested by |
|---|---|---|
";

const TOPIC_CONFIGS_INTRO: &str = "# Settings

`make fix` generates this page from tables in the code, and a test checks that it is current. *Tested by* names the
checks of `make test-clients` that use a config.

## Topic configs

Every topic config of Kafka 4.4 can be set and changed at any time. Invalid values are refused as in Kafka.

| config | default | description | tested by |
|---|---|---|---|
";

const BROKER_CONFIGS_INTRO: &str = "
## Broker configs

[Configuration](../operate/configuration.md) describes how files, unknown names and security settings are read. A
*dynamic* config can be changed while the cluster runs (`kafka-configs --alter --entity-type brokers`), for one broker
or, with `--entity-default`, for all.

| config | default | dynamic | description | tested by |
|---|---|---|---|---|
";

const BROKERS_WITHOUT_EFFECT: &str = "
### Broker configs without effect

| reason | configs |
|---|---|
";

const ROOKERY_SETTINGS_INTRO: &str = "
### Settings that Kafka does not have

| setting | default | description |
|---|---|---|
";

const GROUP_CONFIGS_INTRO: &str = "
## Group and client metrics configs

A group config overrides the broker config of the same name with the prefix `group.` ([groups](../develop/groups.md)).

| config | default | description |
|---|---|---|
";

const GROUPS_WITHOUT_EFFECT: &str = "
The others can be set, described and listed, but have no effect.

| reason | configs |
|---|---|
";

fn compatibility_page() -> String {
    let mut out = REQUESTS_INTRO.to_owned();
    for key in ApiKey::ALL {
        let supported = versions::api(*key);
        let in_rookery = supported.map_or("–".to_owned(), |api| version_range(&api.offered));
        let remark = if supported.is_some() { difference(*key) } else { why_unsupported(*key) };
        let (in_kafka, tested_by) = (version_range(&key.versions()), quoted(checks::of_request(*key)));
        writeln!(out, "| {} | {} | {in_rookery} | {in_kafka} | {tested_by} | {remark} |", *key as i16, key.name())
            .expect("writing to a String cannot fail");
    }
    out += REQUEST_NOTES;
    out += TOOLS_INTRO;
    for tool in TOOLS {
        writeln!(out, "| `{}` | {} | {} |", tool.name, tool.status, quoted(tool.checks))
            .expect("writing to a String cannot fail");
    }
    out + BROKER_LOGGERS_SECTION
}

fn settings_page() -> String {
    let mut out = TOPIC_CONFIGS_INTRO.to_owned();
    for def in TOPIC_CONFIGS {
        let (description, tested_by) = (def.documentation(), quoted(checks::of_config(def.name)));
        writeln!(out, "| `{}` | {} | {description} | {tested_by} |", def.name, default_cell(def))
            .expect("writing to a String cannot fail");
    }
    out += BROKER_CONFIGS_INTRO;
    for def in broker_configs() {
        if let Effect::Does(description) = def.effect {
            let dynamic = if def.is_dynamic { "yes" } else { "" };
            let remark = remark(def.name);
            let tested_by = match unit_tests::of_config(def.name) {
                Some(_) => "a unit test".to_owned(),
                None => quoted(checks::of_config(def.name)),
            };
            writeln!(
                out,
                "| `{}` | {} | {dynamic} | {description}{remark} | {tested_by} |",
                def.name,
                default_cell(def)
            )
            .expect("writing to a String cannot fail");
        }
    }
    out += DIFFERENT_DEFAULTS_SECTION;
    out += BROKERS_WITHOUT_EFFECT;
    write_configs_without_effect(&mut out, broker_configs());
    out += ROOKERY_SETTINGS_INTRO;
    for def in ROOKERY_SETTINGS {
        writeln!(out, "| `{}` | {} | {} |", def.name, default_cell(def), def.documentation())
            .expect("writing to a String cannot fail");
    }
    out += GROUP_CONFIGS_INTRO;
    for def in GROUP_CONFIGS {
        if let Effect::Does(description) = def.effect {
            writeln!(out, "| `{}` | {} | {description} |", def.name, default_cell(def))
                .expect("writing to a String cannot fail");
        }
    }
    out += GROUPS_WITHOUT_EFFECT;
    write_configs_without_effect(&mut out, GROUP_CONFIGS.iter().chain(CLIENT_METRICS_CONFIGS));
    out
}

fn version_range(versions: &RangeInclusive<i16>) -> String {
    match (versions.start(), versions.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}–{last}"),
    }
}

fn quoted(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn default_cell(def: &ConfigDef) -> String {
    match def.default {
        "" => "not set".to_owned(),
        value if value == i64::MAX.to_string() || value == i32::MAX.to_string() => "no limit".to_owned(),
        value => format!("`{value}`"),
    }
}

fn write_configs_without_effect<'d>(out: &mut String, configs: impl Iterator<Item = &'d ConfigDef>) {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for def in configs {
        if let Effect::Nothing(why) = def.effect {
            by_reason.entry(why).or_default().push(format!("`{}`", def.name));
        }
    }
    for (why, names) in by_reason {
        writeln!(out, "| {why} | {} |", names.join(", ")).expect("writing to a String cannot fail");
    }
}

/// How a supported request differs from Kafka's, and why.
fn difference(key: ApiKey) -> &'static str {
    match key {
        ApiKey::Produce => {
            "versions 0 to 2 are advertised but refused, as in Kafka. See [Produce](#produce) and [memory \
             limits](#memory-limits)"
        }
        ApiKey::Fetch => {
            "a follower serves only [consumers with `client.rack`](../operate/network.md#fetch-from-followers). A \
             request with a replica id gets INVALID_REQUEST, because followers use the peer listener. Batches that \
             compaction has emptied are left out unless they end the response, because \
             kafka-go crashes on two in a row"
        }
        ApiKey::OffsetCommit | ApiKey::JoinGroup | ApiKey::SyncGroup => "see [memory limits](#memory-limits)",
        ApiKey::OffsetFetch => {
            "with `require_stable`, a broker that is not the coordinator also marks each partition as unstable, \
             because librdkafka retries only then. A repeated partition is returned once, which bounds the response"
        }
        ApiKey::Metadata => "see [error codes](#metadata-and-error-codes)",
        ApiKey::DescribeGroups => "a repeated group is returned once, which bounds the response",
        ApiKey::CreateTopics | ApiKey::CreatePartitions => "see [internal topics](#internal-topics)",
        ApiKey::AlterReplicaLogDirs => "after a restart of the broker, an unfinished copy starts over",
        ApiKey::DescribeLogDirs => {
            "sizes exclude deleted records at once, because partitions have no segment files of their own"
        }
        ApiKey::UpdateFeatures => {
            "the levels of `metadata.version` describe Rookery's formats, and `transaction.version` 0 disables \
             transactions; see [upgrading](../operate/upgrading.md)"
        }
        ApiKey::DescribeClientQuotas => "values are sorted by name; Kafka returns them in the order of a hash table",
        ApiKey::IncrementalAlterConfigs => {
            "an unknown operation gets INVALID_REQUEST, which names the cause; Kafka returns UNKNOWN_SERVER_ERROR"
        }
        ApiKey::FindCoordinator => "refuses the share key type, which only Kafka's brokers use",
        ApiKey::ShareGroupHeartbeat | ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
            "see [share groups](#share-groups)"
        }
        ApiKey::InitProducerId => {
            "version 6 only adds two-phase commit (KIP-939), and is not stable in Kafka. See \
             [transactions](#transactions)"
        }
        ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn => "see [transactions](#transactions)",
        ApiKey::WriteTxnMarkers => {
            "accepts only an operator's abort; a commit gets INVALID_REQUEST. Coordinators use the peer listener"
        }
        ApiKey::DescribeTransactions => {
            "a transaction that is ending lists all its partitions, not only those without a marker"
        }
        ApiKey::ConsumerGroupHeartbeat | ApiKey::StreamsGroupHeartbeat => {
            "see [consumer and streams groups](#consumer-and-streams-groups)"
        }
        _ => "",
    }
}

/// Why a request is not supported yet.
fn why_unsupported(key: ApiKey) -> &'static str {
    match key {
        ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry => {
            "no client metrics yet; Kafka also offers it only with a metrics plugin"
        }
        ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => {
            "not needed: brokers exchange the state of share groups on the peer listener"
        }
        ApiKey::StreamsGroupTopologyDescriptionUpdate => "no topology description plugins",
        ApiKey::UnregisterController => "not needed: removing a voter leaves no registration behind",
        _ => "not yet",
    }
}

#[test]
fn the_page_on_compatibility_is_what_the_tables_say() {
    for (page, text) in [("compatibility.md", compatibility_page()), ("settings.md", settings_page())] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference").join(page);
        if std::env::var_os(FIX_DOCS_VARIABLE).is_some() {
            std::fs::write(&path, &text).expect("the docs can be written");
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        let differs = written.lines().zip(text.lines()).find(|(written, generated)| written != generated);
        assert!(written == text, "docs/reference/{page} is not up to date, `make fix` writes it: {differs:?}");
    }
}
