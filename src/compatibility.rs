//! `docs/compatibility.md`, made of the tables that the code goes by, and of two that only the page needs: Kafka's [`tools`], and the [`checks`] of
//! real clients. The test compares; `make fix` writes.

mod checks;
mod tools;

use crate::config::definitions::{OWN, remark};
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

/// Set by `make fix`.
const FIX: &str = "ROOKERY_FIX_DOCS";

const HEAD: &str = "# Compatibility with Apache Kafka 4.4

Written by `make fix` out of the tables that the code goes by; a test holds that it is up to date.

## Requests

What a client may send, and in which versions. ApiVersions tells clients the same, so that they do without what is missing or say what they lack.
*Shown by* names checks of real clients as `make test-clients` prints them, in which the request does what it was sent for.
A request may name as many things (topics, partitions, replicas) as `memory.budget` has room for: by default 83,886, a fetch twice as many, and never fewer than 16,384. One with more closes
its connection, and the node's log says why.

| key | request | versions here | in Kafka 4.4 | shown by | |
|---|---|---|---|---|---|
";

/// What nodes of Kafka say to each other, and what it has given up.
const NOT_FOR_CLIENTS: &str = "
Keys 4 to 7 went with Kafka 4.0. 52, 53, 54, 56, 58, 59, 62, 63, 67, 70, 73 and 82 are spoken between Kafka's own nodes only; Rookery's have a protocol
of their own, on a port of their own.
";

const COMMANDS: &str = "
## Command-line tools

What becomes of the programs in `bin/` of Kafka 4.4. They take `--bootstrap-server` only: controllers have no Kafka listener here.

| tool | here | shown by |
|---|---|---|
";

const TOPICS: &str = "
## Topic configs

Every topic config of Kafka 4.4 can be set, and an illegal value is refused as in Kafka. Each can be changed at any time.

| config | by default | what it does here | shown by |
|---|---|---|---|
";

const BROKERS: &str = "
## Broker configs

All of them may stand in a node's settings, also in the `server.properties` of a Kafka broker (`rookery server --config server.properties`): what does
nothing here is named in one warning when the node starts. A name that neither Kafka nor Rookery knows is an error. In the column *live*, a config can
be changed while the cluster runs (`kafka-configs --alter --entity-type brokers`), for one broker or, with `--entity-default`, for all.

| config | by default | live | what it does | shown by |
|---|---|---|---|---|
";

const NOTHING: &str = "
### Broker configs that do nothing

| why | configs |
|---|---|
";

const OTHERS: &str = "
### Settings that Kafka does not have

| setting | by default | what it does |
|---|---|---|
";

const GROUPS: &str = "
## Configs of groups, and of subscriptions to clients' metrics

They can be set, described and listed, and do nothing yet.

| why | configs |
|---|---|
";

fn text() -> String {
    let mut out = HEAD.to_owned();
    for key in ApiKey::ALL {
        let row = versions::api(*key);
        let here = row.map_or("–".to_owned(), |row| range(&row.offered));
        let remark = match row {
            None => missing(*key).to_owned(),
            Some(row) if row.offered != row.accepted => {
                let from = format!("answered from {} on", row.accepted.start());
                match difference(*key) {
                    "" => from,
                    more => format!("{from}; {more}"),
                }
            }
            Some(_) => difference(*key).to_owned(),
        };
        let (theirs, shown) = (range(&key.versions()), quoted(checks::of_request(*key)));
        writeln!(out, "| {} | {} | {here} | {theirs} | {shown} | {remark} |", *key as i16, key.name())
            .expect("into a string");
    }
    out += NOT_FOR_CLIENTS;
    out += COMMANDS;
    for tool in TOOLS {
        writeln!(out, "| `{}` | {} | {} |", tool.name, tool.here, quoted(tool.checks)).expect("into a string");
    }
    out += TOPICS;
    for def in TOPIC_CONFIGS {
        let (what, shown) = (def.documentation(), quoted(checks::of_config(def.name)));
        writeln!(out, "| `{}` | {} | {what} | {shown} |", def.name, default(def)).expect("into a string");
    }
    out += BROKERS;
    for def in broker_configs() {
        if let Effect::Does(what) = def.effect {
            let live = if def.is_dynamic { "yes" } else { "" };
            let (remark, shown) = (remark(def.name), quoted(checks::of_config(def.name)));
            writeln!(out, "| `{}` | {} | {live} | {what}{remark} | {shown} |", def.name, default(def))
                .expect("into a string");
        }
    }
    out += NOTHING;
    without_effect(&mut out, broker_configs());
    out += OTHERS;
    for def in OWN {
        writeln!(out, "| `{}` | {} | {} |", def.name, default(def), def.documentation()).expect("into a string");
    }
    out += GROUPS;
    without_effect(&mut out, GROUP_CONFIGS.iter().chain(CLIENT_METRICS_CONFIGS));
    out
}

fn range(versions: &RangeInclusive<i16>) -> String {
    match (versions.start(), versions.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}–{last}"),
    }
}

fn quoted(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn default(def: &ConfigDef) -> String {
    match def.default {
        "" => "not set".to_owned(),
        value if value == i64::MAX.to_string() || value == i32::MAX.to_string() => "no bound".to_owned(),
        value => format!("`{value}`"),
    }
}

fn without_effect<'d>(out: &mut String, configs: impl Iterator<Item = &'d ConfigDef>) {
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for def in configs {
        if let Effect::Nothing(why) = def.effect {
            by_reason.entry(why).or_default().push(format!("`{}`", def.name));
        }
    }
    for (why, names) in by_reason {
        writeln!(out, "| {why} | {} |", names.join(", ")).expect("into a string");
    }
}

/// Why the newest version of a request is not answered, or what its answers tell that Kafka's do not.
fn difference(key: ApiKey) -> &'static str {
    match key {
        ApiKey::DescribeLogDirs => "deleted records do not count; in Kafka they do until their segment goes",
        ApiKey::UpdateFeatures => "the one feature is `metadata.version`, whose levels are Rookery's own",
        ApiKey::OffsetFetch => {
            "with `require_stable`, a broker that is not the coordinator also calls each partition unstable: only so does librdkafka ask again. \
             A partition that is named twice is answered once"
        }
        ApiKey::DescribeGroups => "a group that is named twice is answered once",
        ApiKey::OffsetCommit => {
            "more than an eightieth of `memory.budget` in records (16 MiB) is INVALID_COMMIT_OFFSET_SIZE; so is a new group beyond `group.state.max.bytes`"
        }
        ApiKey::JoinGroup => "a new group beyond `group.state.max.bytes` is GROUP_MAX_SIZE_REACHED",
        ApiKey::Produce => {
            "for ten minutes after an election, a producer that the partition does not know, and that does not begin at sequence 0, hears NOT_LEADER_OR_FOLLOWER once: its first batch may be under way. \
             A new producer id beyond `producer.state.max.bytes` is POLICY_VIOLATION. \
             Every record is validated. Unlike Kafka, the broker also refuses what it knows to stop a consumer, and limits decompression (see [validation](validation.md))"
        }
        ApiKey::IncrementalAlterConfigs => {
            "an unknown operation is INVALID_REQUEST, where Kafka says UNKNOWN_SERVER_ERROR"
        }
        ApiKey::FindCoordinator => "6 is for share groups",
        ApiKey::ApiVersions => "5 lets a client name the node it means (KIP-1242)",
        ApiKey::InitProducerId => "6 is not stable in Kafka itself (KIP-939)",
        _ => "",
    }
}

/// Why a request is not answered yet.
fn missing(key: ApiKey) -> &'static str {
    match key as i16 {
        24..=28 | 65 | 66 => "no transactions yet",
        17 | 29..=31 | 36 | 38..=41 | 50 | 51 => "no authentication and no ACLs yet",
        48 | 49 => "no quotas yet",
        34 => "a node has one data directory",
        68 | 69 => "only the classic group protocol yet",
        71 | 72 => "clients are not asked for their metrics yet",
        76..=79 | 83..=87 | 90..=92 => "no share groups yet",
        88 | 89 | 93 => "no streams groups yet",
        94 => "a controller without a vote is registered nowhere",
        _ => "not yet",
    }
}

#[test]
fn the_page_on_compatibility_is_what_the_tables_say() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/compatibility.md");
    let text = text();
    if std::env::var_os(FIX).is_some() {
        std::fs::write(&path, &text).expect("the docs can be written");
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = written.lines().zip(text.lines()).find(|(written, made)| written != made);
    assert!(written == text, "docs/compatibility.md is not up to date, `make fix` writes it: {differs:?}");
}
