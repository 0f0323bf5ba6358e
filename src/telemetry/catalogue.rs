//! Every metric there is: what `GET /metrics` says of itself, `docs/metrics.md`, and what dashboards and alerts may ask for.
//!
//! Names are `rookery_ROOM_WHAT_UNIT`, with Prometheus' base units; counters end in `_total`.

use Kind::{Counter, Gauge, Histogram};

/// How a metric moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts values by size.
    Histogram,
}

impl Kind {
    /// As Prometheus writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Counter => "counter",
            Gauge => "gauge",
            Histogram => "histogram",
        }
    }
}

/// One metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// With its unit.
    pub name: &'static str,
    /// How it moves.
    pub kind: Kind,
    /// Comma-separated; empty if it has none.
    pub labels: &'static str,
    /// What it tells.
    pub help: &'static str,
}

const fn metric(name: &'static str, kind: Kind, labels: &'static str, help: &'static str) -> Metric {
    Metric { name, kind, labels, help }
}

/// Sorted by name.
#[rustfmt::skip]
pub const METRICS: &[Metric] = &[
    metric("rookery_admin_connections", Gauge, "", "connections to the HTTP API"),
    metric("rookery_admin_requests_refused_total", Counter, "", "HTTP requests that were refused because there were too many connections, or no memory for large ones"),
    metric("rookery_broker_answers_held_total", Counter, "", "answers about leaders that were held, because one had just gone"),
    metric("rookery_broker_failure_findings_total", Counter, "finding", "signs that a broker may have failed, as this controller saw them"),
    metric("rookery_broker_failure_pings_total", Counter, "", "brokers that were asked whether they live"),
    metric("rookery_broker_failure_verdicts_total", Counter, "why", "brokers that this controller declared dead"),
    metric("rookery_cluster_brokers", Gauge, "state", "registered brokers, in service or fenced; told by the active controller"),
    metric("rookery_cluster_events_total", Counter, "kind", "entries of the event log that this controller has written"),
    metric("rookery_cluster_partitions", Gauge, "", "partitions of all topics; told by the active controller"),
    metric("rookery_cluster_partitions_moving", Gauge, "", "partitions whose replicas move to other brokers; told by the active controller"),
    metric("rookery_cluster_partitions_offline", Gauge, "", "partitions without leader; told by the active controller"),
    metric("rookery_coordinator_expired_offsets_total", Counter, "", "committed offsets that were deleted for their age"),
    metric("rookery_coordinator_failed_loads_total", Counter, "topic", "coordinators that could not read their partition"),
    metric("rookery_coordinator_groups", Gauge, "", "groups that this broker coordinates, empty ones included"),
    metric("rookery_coordinator_load_seconds", Histogram, "topic", "how long a new coordinator read its partition"),
    metric("rookery_coordinator_offsets", Gauge, "", "committed offsets of the groups that this broker coordinates"),
    metric("rookery_coordinator_queue_full_total", Counter, "topic", "requests that waited for a place in the queue of their coordinator"),
    metric("rookery_coordinator_reloads_total", Counter, "topic", "coordinators that began anew after a failed write"),
    metric("rookery_coordinator_rewrites_total", Counter, "topic", "partitions of coordinators that were written anew, to keep them short"),
    metric("rookery_coordinator_unknown_records_total", Counter, "topic", "records of a coordinator that this version does not know"),
    metric("rookery_fetch_read_seconds", Histogram, "", "how long a fetch read its records, from memory or from the disk, and waited for memory to hold them"),
    metric("rookery_fetch_wait_seconds", Histogram, "", "how long a fetch waited for records to come, as its client had asked"),
    metric("rookery_gossip_changes_total", Counter, "liveness", "nodes that gossip holds for alive, suspect, down or leaving from then on"),
    metric("rookery_gossip_distrust", Gauge, "", "how much this node distrusts its own view, because it was slow itself"),
    metric("rookery_gossip_dropped_datagrams_total", Counter, "reason", "gossip that came and was not taken"),
    metric("rookery_gossip_dropped_events_total", Counter, "", "changes that nobody here took in time"),
    metric("rookery_gossip_lonely", Gauge, "", "1 while this node hears nobody: it accuses nobody then"),
    metric("rookery_gossip_members", Gauge, "liveness", "nodes as gossip sees them"),
    metric("rookery_gossip_received_bytes_total", Counter, "", "bytes of gossip that came"),
    metric("rookery_gossip_sent_bytes_total", Counter, "", "bytes of gossip that went"),
    metric("rookery_gossip_unsent_datagrams_total", Counter, "", "gossip that the system did not take"),
    metric("rookery_memory_spent_total", Counter, "part", "times that a part of memory.budget had no room for somebody, who waited or was refused (docs/memory.md)"),
    metric("rookery_memory_state_bytes", Gauge, "kind", "estimated memory of `groups` (with members and offsets) and of `producers`"),
    metric("rookery_memory_state_limit_bytes", Gauge, "kind", "group.state.max.bytes and producer.state.max.bytes"),
    metric("rookery_memory_state_refused_total", Counter, "kind", "new groups, members, offsets and producer ids that were refused at these limits"),
    metric("rookery_net_connections", Gauge, "", "client connections"),
    metric("rookery_net_connections_refused_total", Counter, "", "clients that were turned away for the bound of their address"),
    metric("rookery_net_queue_seconds", Histogram, "", "how long a request waited for memory before it was read (queued.max.request.bytes)"),
    metric("rookery_net_request_bytes_total", Counter, "", "bytes of clients' requests"),
    metric("rookery_net_request_seconds", Histogram, "api", "from a whole request until its answer is ready; fetches wait for records in it"),
    metric("rookery_net_response_bytes_total", Counter, "", "bytes of answers to clients"),
    metric("rookery_net_send_seconds", Histogram, "api", "how long a client took an answer whose turn had come: a slow client, or a slow link"),
    metric("rookery_peer_connections", Gauge, "lane,direction", "connections between nodes"),
    metric("rookery_peer_handshake_failures_total", Counter, "end", "connections between nodes that did not come about"),
    metric("rookery_peer_overloaded_total", Counter, "lane,direction", "requests between nodes that were refused for want of room"),
    metric("rookery_peer_received_bytes_total", Counter, "lane,direction", "bytes that came from other nodes"),
    metric("rookery_peer_request_bytes", Gauge, "lane", "bytes of other nodes' requests that are held now"),
    metric("rookery_peer_requests_total", Counter, "lane,direction", "requests between nodes"),
    metric("rookery_peer_sent_bytes_total", Counter, "lane,direction", "bytes that went to other nodes"),
    metric("rookery_produce_acknowledge_seconds", Histogram, "durability", "from records in the log until all of a request are acknowledged: as durable as their topics want them, and on every replica in sync for acks=all"),
    metric("rookery_produce_append_seconds", Histogram, "durability", "from a whole produce request until its records are in the log"),
    metric("rookery_quorum_applied_offset", Gauge, "", "the last entry of the metadata log that this node has applied"),
    metric("rookery_quorum_is_controller", Gauge, "", "1 on the active controller"),
    metric("rookery_quorum_offline", Gauge, "", "1 while this voter's metadata log cannot be used"),
    metric("rookery_quorum_queued_requests", Gauge, "queue", "what waits for the controller on this node, and for the disk of its metadata log"),
    metric("rookery_quorum_term", Gauge, "", "Raft's term, as this voter knows it: every election begins one"),
    metric("rookery_quorum_voter_lag_entries", Gauge, "node", "entries of the metadata log that a voter does not have yet; told by the active controller, others tell 0"),
    metric("rookery_quorum_write_seconds", Histogram, "", "one synced write of the metadata log: an entry is committed when most voters have made it"),
    metric("rookery_replica_answer_bytes", Gauge, "", "bytes of records that answers to consumers hold, or that are read ahead for them"),
    metric("rookery_replica_copied_anew_total", Counter, "", "replicas that were given up as damaged and copied anew"),
    metric("rookery_replica_given_up", Gauge, "", "replicas that were given up as damaged and wait to be copied anew"),
    metric("rookery_replica_leaders", Gauge, "", "partitions that this broker leads"),
    metric("rookery_replica_offline", Gauge, "", "replicas here that cannot be used"),
    metric("rookery_replica_producer_ids", Gauge, "", "producer ids known to the replicas on this broker, counted once per partition"),
    metric("rookery_replica_purgatory_refused_total", Counter, "kind", "requests that were refused because too many waited"),
    metric("rookery_replica_purgatory_waiting", Gauge, "kind", "requests that wait"),
    metric("rookery_replica_replicas", Gauge, "", "replicas on this broker"),
    metric("rookery_replica_under_min_isr", Gauge, "", "partitions led here with too few replicas in sync for acks=all"),
    metric("rookery_replica_under_replicated", Gauge, "", "partitions led here with a replica that is not in sync"),
    metric("rookery_storage_available_bytes", Gauge, "", "free space for the data directory"),
    metric("rookery_storage_background_errors", Gauge, "store", "errors of RocksDB's own work since the store was opened, that of the records (`log`) or of the metadata (`quorum`)"),
    metric("rookery_storage_commit_seconds", Histogram, "durability", "one commit of everything that had queued: written, and synced where that was asked for"),
    metric("rookery_storage_commit_writes", Histogram, "", "writes in one commit"),
    metric("rookery_storage_committed_bytes_total", Counter, "durability", "bytes that were written: `fsync` in commits that were synced, `os` in those that were not"),
    metric("rookery_storage_damage_found_total", Counter, "", "stored batches that were found damaged"),
    metric("rookery_storage_damage_mended_total", Counter, "", "damaged batches that were mended from another replica"),
    metric("rookery_storage_damaged_batches", Gauge, "", "stored batches that are damaged now"),
    metric("rookery_storage_delayed_write_bytes_per_second", Gauge, "store", "to how much RocksDB holds writes down, because it does not keep up; 0: not at all"),
    metric("rookery_storage_garbage_bytes", Gauge, "", "bytes of deleted records that are still on the disk, in files with records that live"),
    metric("rookery_storage_nowhere_sound_batches", Gauge, "", "damaged batches of which no replica has a sound copy: lost, if nobody finds one"),
    metric("rookery_storage_offline", Gauge, "", "1 while the data directory cannot be used"),
    metric("rookery_storage_oldest_unfinished_commit_seconds", Gauge, "", "for how long a commit has not come back: a disk that hangs"),
    metric("rookery_storage_pending_compaction_bytes", Gauge, "store", "bytes that RocksDB has still to compact, as it reckons"),
    metric("rookery_storage_queued_bytes", Gauge, "", "bytes that wait to be committed"),
    metric("rookery_storage_relocated_bytes_total", Counter, "", "bytes of records that were copied, to give back the space of deleted ones between them"),
    metric("rookery_storage_reserve_bytes", Gauge, "", "bytes that are kept for the case that the disk is full"),
    metric("rookery_storage_scrub_batches_total", Counter, "", "batches that were read to find damage"),
    metric("rookery_storage_scrub_bytes_total", Counter, "", "bytes that were read to find damage"),
    metric("rookery_storage_scrub_damaged_total", Counter, "", "damaged batches that were found so"),
    metric("rookery_storage_scrub_last_batches", Gauge, "", "batches of the last whole search for damage"),
    metric("rookery_storage_scrub_last_damaged", Gauge, "", "damaged ones among them"),
    metric("rookery_storage_scrub_last_end_seconds", Gauge, "", "when it ended, in seconds since 1970"),
    metric("rookery_storage_scrub_last_logs_unread", Gauge, "", "logs that it could not read"),
    metric("rookery_storage_scrub_passes_total", Counter, "", "whole searches for damage"),
    metric("rookery_storage_scrub_running", Gauge, "", "1 while there is one"),
    metric("rookery_storage_space_level", Gauge, "", "0: ample; 1: clients' records are refused; 2: they are not copied here either"),
    metric("rookery_storage_sync_seconds", Histogram, "", "the part of a commit that was the disk: its write and its sync"),
    metric("rookery_storage_tail_bytes", Gauge, "", "recent batches in memory"),
    metric("rookery_storage_unflushed_bytes", Gauge, "", "bytes of the index, and of small batches, that are in memory and in the journal, and still to be written to their place"),
    metric("rookery_storage_writes_stopped", Gauge, "store", "1 while RocksDB takes no writes, because what is in memory does not get to the disk"),
];

/// Those that `?partitions=true` adds, a line for each topic, partition, or offset of a group. Sorted by name.
#[rustfmt::skip]
pub const ON_REQUEST: &[Metric] = &[
    metric("rookery_group_committed_offset", Gauge, "topic,partition,group", "the next record that a group will read; told by the group's coordinator"),
    metric("rookery_partition_high_watermark", Gauge, "topic,partition,durability", "the next record that consumers will see; told by the partition's leader, like all that follows of partitions"),
    metric("rookery_partition_log_end_offset", Gauge, "topic,partition,durability", "the next record that will be written"),
    metric("rookery_partition_log_start_offset", Gauge, "topic,partition,durability", "the first record that is still there"),
    metric("rookery_partition_size_bytes", Gauge, "topic,partition,durability", "bytes of the records that are there, on one replica"),
    metric("rookery_topic_received_bytes_total", Counter, "topic,durability", "bytes that producers wrote at this broker, as they are stored"),
    metric("rookery_topic_received_records_total", Counter, "topic,durability", "records that producers wrote at this broker"),
    metric("rookery_topic_sent_bytes_total", Counter, "topic,durability", "bytes that consumers read at this broker"),
    metric("rookery_topic_sent_records_total", Counter, "topic,durability", "records that consumers read at this broker"),
];

/// Tells the recorder what each of them is, once it is there.
pub fn describe() {
    for Metric { name, kind, help, labels } in METRICS {
        match kind {
            Counter => {
                metrics::describe_counter!(*name, *help);
                // One that first appears with its first event has not grown since.
                if labels.is_empty() {
                    metrics::counter!(*name).increment(0);
                }
            }
            Gauge => metrics::describe_gauge!(*name, *help),
            Histogram => metrics::describe_histogram!(*name, *help),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::fmt::Write;
    use std::fs::read_to_string;
    use std::path::{Path, PathBuf};

    const HEAD: &str = "# Metrics

Written by `make fix` out of the tables that `GET /metrics` goes by; a test holds that it is up to date, and that the code, the dashboard and the alerts know no
others. `grafana.json` is a dashboard to import, `alerts.yml` are rules for Prometheus.
";

    const ON_REQUEST_HEAD: &str = "
## With `?partitions=true`

`GET /metrics?partitions=true` also tells these: a line for each topic, partition and committed offset, so only where there are not too many.

How far a group lags is the high watermark less what it has committed. Each is told by the one broker that knows it for certain, so Prometheus has to look at
all brokers; `alerts.yml` has the rule that subtracts, `rookery:group_lag:records`. `GET /v3/clusters/{cluster_id}/consumer-groups/{group}/lags` of any node
answers for one group at once.
";

    fn root() -> PathBuf {
        PathBuf::from(env!("CARGO_MANIFEST_DIR"))
    }

    /// Names of metrics in a text.
    fn names(text: &str) -> BTreeSet<String> {
        let part = |at: usize| {
            let name = text[at..].split(|c: char| !(c.is_ascii_lowercase() || c == '_')).next().unwrap_or_default();
            let base = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
            base.to_owned()
        };
        text.match_indices("rookery_").map(|(at, _)| part(at)).collect()
    }

    fn sources(folder: &Path, text: &mut String) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            match path.extension() {
                None => sources(&path, text),
                Some(_) if path.ends_with("telemetry/catalogue.rs") => {}
                Some(_) => *text += &read_to_string(path).unwrap(),
            }
        }
    }

    #[test]
    fn the_page_on_metrics_is_what_the_table_says() {
        assert!(METRICS.is_sorted_by(|a, b| a.name < b.name));
        assert!(ON_REQUEST.is_sorted_by(|a, b| a.name < b.name));
        let mut page = String::new();
        for (head, metrics) in [(HEAD, METRICS), (ON_REQUEST_HEAD, ON_REQUEST)] {
            writeln!(page, "{head}\n| metric | kind | labels | what it tells |\n|---|---|---|---|").unwrap();
            for Metric { name, kind, labels, help } in metrics {
                writeln!(page, "| `{name}` | {} | {} | {help} |", kind.as_str(), labels.replace(',', ", ")).unwrap();
            }
        }
        let path = root().join("docs/metrics.md");
        if std::env::var_os("ROOKERY_FIX_DOCS").is_some() {
            std::fs::write(&path, &page).unwrap();
        }
        assert!(
            read_to_string(&path).unwrap_or_default() == page,
            "docs/metrics.md is not up to date: `make fix` writes it"
        );
    }

    #[test]
    fn the_code_the_dashboard_and_the_alerts_know_the_same_metrics() {
        let known: BTreeSet<String> = METRICS.iter().chain(ON_REQUEST).map(|metric| metric.name.to_owned()).collect();
        let mut code = String::new();
        sources(&root().join("src"), &mut code);
        let is_name =
            |text: &&str| text.starts_with("rookery_") && text.bytes().all(|b| b == b'_' || b.is_ascii_lowercase());
        let mut counted: BTreeSet<String> = code.split('"').filter(is_name).map(str::to_owned).collect();
        assert!(counted.remove("rookery_raft"), "the name of a crate and its logger, not of a metric");
        assert_eq!(counted, known, "the code and the tables");
        for file in ["docs/grafana.json", "docs/alerts.yml"] {
            let text = read_to_string(root().join(file)).unwrap();
            let asked = names(&text);
            assert!(asked.len() > 10, "{file} asks for {asked:?}");
            let unknown: Vec<_> = asked.difference(&counted).collect();
            assert!(unknown.is_empty(), "{file} asks for {unknown:?}, which nobody counts");
        }
    }
}
