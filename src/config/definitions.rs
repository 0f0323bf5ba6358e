//! Every setting of a node by its name. `rookery server --help-settings` prints those that do something.
//!
//! Kafka's broker configs are settings by Kafka's names, also those that do nothing here ([`config_def`]); the table of this file has what only this
//! broker knows.

use rookery_raft::image::config_def::ConfigType::{Boolean, Int, Long, OneOf, Text};
use rookery_raft::image::config_def::{self, ConfigDef};
use rookery_raft::record::ConfigResourceType;

/// The settings that Kafka does not have.
pub const OWN: &[ConfigDef] = &[
    ConfigDef::setting(
        "peer.listener",
        Text,
        "127.0.0.1:9192",
        "HOST:PORT where other nodes connect (TCP), and where gossip listens (UDP)",
    ),
    ConfigDef::setting(
        "advertised.peer.listener",
        Text,
        "",
        "what other nodes are told to connect to; by default `peer.listener`",
    ),
    ConfigDef::setting(
        "http.listener",
        Text,
        "127.0.0.1:8090",
        "HOST:PORT of the HTTP admin API; empty switches it off",
    ),
    ConfigDef::setting(
        "http.allowed.hosts",
        Text,
        "",
        "names by which the HTTP admin API may be called, comma-separated, besides localhost, addresses and the hosts of the other \
         listeners; `*` allows any, also those of web sites that want to look in",
    ),
    ConfigDef::setting(
        "leader.imbalance.per.broker.percentage",
        Int(0, 100),
        "0",
        "leadership is moved back only to a broker that lacks more than this percentage of the leaderships meant for it",
    ),
    ConfigDef::setting(
        "controlled.shutdown.timeout.ms",
        Int(0, 600_000),
        "10000",
        "how long a clean shutdown waits for leadership to move, in milliseconds",
    ),
    ConfigDef::setting(
        "quorum.heartbeat.interval.ms",
        Int(5, 10_000),
        "40",
        "heartbeat of the metadata quorum's leader, in milliseconds",
    ),
    ConfigDef::setting(
        "quorum.election.timeout.min.ms",
        Int(20, 60_000),
        "250",
        "shortest election time-out of the metadata quorum, and within what time voters answer, in milliseconds",
    ),
    ConfigDef::setting(
        "quorum.election.timeout.max.ms",
        Int(40, 120_000),
        "350",
        "longest election time-out of the metadata quorum, and its leader's lease, in milliseconds",
    ),
    ConfigDef::setting(
        "gossip.enable",
        Boolean,
        "true",
        "detect failures by gossip; without it detection waits for heartbeats",
    ),
    ConfigDef::setting(
        "gossip.profile",
        OneOf(&["lan", "fast"]),
        "lan",
        "`lan` (probe 200 ms, suspect 300 ms) or `fast` (100, 200)",
    ),
    ConfigDef::setting(
        "memory.budget",
        Long(0, 1 << 45),
        "0",
        "bytes of memory that this node may take, also with a unit (512MiB); 64 MiB are its own, of the rest each kind of buffer or cache has its part, and waits or is refused when that is used up. \
         0: 1,280 MiB, or half of the memory that there is, if that is less (docs/memory.md)",
    ),
    ConfigDef::setting(
        "queued.max.response.bytes",
        Long(1 << 20, u32::MAX as i64),
        "100663296",
        "bytes of records that answers to consumers hold until they have been read; beyond it fetches wait (by default its part of `memory.budget`)",
    ),
    ConfigDef::setting(
        "log.cache.bytes",
        Long(0, 1 << 40),
        "67108864",
        "recent batches kept in memory for readers at the tail, in bytes (by default its part of `memory.budget`)",
    ),
    ConfigDef::setting(
        "group.state.max.bytes",
        Long(1 << 16, 1 << 45),
        "425022805",
        "memory for the groups, members and offsets that this broker coordinates, in bytes or with a unit; beyond it \
         new groups are refused (by default a third of `memory.budget` beyond its first 64 MiB)",
    ),
    ConfigDef::setting(
        "producer.state.max.bytes",
        Long(1 << 16, 1 << 45),
        "425022805",
        "memory for the idempotent producers of this broker's replicas, in bytes or with a unit; beyond it new \
         producer ids are refused (by default a third of `memory.budget` beyond its first 64 MiB)",
    ),
    ConfigDef::setting(
        "log.dirs.free.bytes.soft",
        Long(0, 1 << 50),
        "1073741824",
        "free bytes on the data directory's disk (at most a quarter of it) below which records of clients are refused, \
         and leadership moves away; 0 never",
    ),
    ConfigDef::setting(
        "log.dirs.free.bytes.hard",
        Long(0, 1 << 50),
        "536870912",
        "free bytes (at most an eighth of the disk) that are kept for metadata, committed offsets and deletions: below, \
         clients' partitions are not copied here either; 0 none",
    ),
    ConfigDef::setting(
        "log.dirs.reserve.bytes",
        Long(0, 1 << 40),
        "335544320",
        "bytes (at most an eighth of the disk) of a file that is deleted when the disk is full to its end, so that what is on \
         it can be opened and deleted; 0 none",
    ),
    ConfigDef::setting(
        "log.scrub.interval.ms",
        Long(0, 1 << 50),
        "604800000",
        "after how long all stored records are read again to find damage, in milliseconds; 0 only when asked for",
    ),
    ConfigDef::setting(
        "log.scrub.io.max.bytes.per.second",
        Long(0, 1 << 50),
        "8388608",
        "bytes that are read per second to find damage; 0 as fast as the disk",
    ),
    ConfigDef::setting(
        "log.format",
        OneOf(&["text", "json"]),
        "text",
        "the process's own log: `text` for people, `json` for machines",
    ),
    ConfigDef::setting(
        "log.level",
        Text,
        "info,openraft=error",
        "tracing filter, such as `info` or `rookery::replica=debug,info`",
    ),
];

/// Every setting.
pub fn all() -> impl Iterator<Item = &'static ConfigDef> {
    OWN.iter().chain(config_def::broker_configs())
}

/// The definition of a name.
pub fn find(name: &str) -> Option<&'static ConfigDef> {
    OWN.iter().find(|d| d.name == name).or_else(|| config_def::definition(ConfigResourceType::Broker, name))
}

/// The known name that is nearest to a wrong one, if one is near enough to be meant.
pub fn nearest(name: &str) -> Option<&'static str> {
    let (distance, found) = all().map(|d| (edit_distance(name, d.name), d.name)).min()?;
    (distance <= 2 + name.len() / 5).then_some(found)
}

/// What there is to say of a setting that is the default of a topic config, in brackets; else nothing.
pub fn remark(name: &str) -> String {
    match config_def::topic_config_of_broker_config(name) {
        None => String::new(),
        Some(_) if config_def::is_cluster_wide(name) => {
            " (taken from the node that forms the cluster, afterwards one for all nodes)".to_owned()
        }
        Some(topic) if topic.name == name => " (unless the topic says otherwise)".to_owned(),
        Some(topic) => format!(" (unless the topic says otherwise, with `{}`)", topic.name),
    }
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, cb) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(ca != *cb);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        let names: std::collections::BTreeSet<_> = all().map(|d| d.name).collect();
        assert_eq!(names.len(), all().count());
    }

    #[test]
    fn a_slip_of_the_pen_is_recognised() {
        assert_eq!(nearest("node-id"), Some("node.id"));
        assert_eq!(nearest("min.insync.replica"), Some("min.insync.replicas"));
        assert_eq!(nearest("colour"), None);
    }
}
