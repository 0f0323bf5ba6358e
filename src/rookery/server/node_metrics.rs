//! The metrics that are computed on each scrape, from the metadata and the replicas.

use super::view::View;
use metrics::Gauge;
use parking_lot::Mutex;
use rookery_admin::segment;
use rookery_base::state_budget::StateBudget;
use rookery_base::telemetry::catalogue::{METRICS, Metric, ON_REQUEST};
use rookery_base::text::escape;
use rookery_broker::{LocalMetadata, Metadata};
use rookery_coordinator::group::{ListGroupsFilter, OffsetFetchRequest};
use rookery_raft::ids::{NodeId, QuorumNodeId};
use rookery_raft::quorum::QuorumStatus;
use rookery_replica::Role;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};

/// Sets the gauges of the state budgets (`*.state.max.bytes`) and the quorum and, on the active
/// controller, the cluster.
pub fn measure(view: &View) {
    view.state_budgets.get().into_iter().flatten().for_each(StateBudget::export);
    if let Some(shares) = view.shares.get() {
        shares.export_metrics();
    }
    view.stalls.export_metrics();
    let image = view.metadata.image();
    let brokers = image.cluster.brokers().filter(|broker| !(broker.fenced && image.is_drained(broker.id())));
    let voters = image.cluster.voters().iter().map(|voter| voter.id.node_id);
    let nodes: BTreeSet<NodeId> = brokers.map(|broker| broker.id()).chain(voters).collect();
    metrics::gauge!("rookery_cluster_nodes").set(nodes.len() as f64);
    let mut is_controller = false;
    metrics::gauge!("rookery_quorum_applied_offset").set(image.offset.0 as f64);
    if let Some(LocalMetadata::Voter { quorum, .. }) = view.metadata.get() {
        let status = quorum.status();
        metrics::gauge!("rookery_quorum_term").set(status.leadership.term as f64);
        for (queue, queued) in [("controller", status.queued_for_controller), ("disk", status.queued_for_disk)] {
            metrics::gauge!("rookery_quorum_queued_requests", "queue" => queue).set(queued as f64);
        }
        // A leader that has lost its majority may still believe it leads, but is not active.
        is_controller = status.leadership.is_controller;
        measure_voters(&status);
    }
    metrics::gauge!("rookery_quorum_is_controller").set(f64::from(u8::from(is_controller)));
    let (mut all, mut offline, mut moving, mut fenced, mut serving) = (0u32, 0u32, 0u32, 0u32, 0u32);
    // A *retired* broker is fenced and drained: it is cordoned and has no replicas.
    let mut retired = 0u32;
    // Other nodes report zero, so that sums over all nodes are correct.
    if is_controller {
        for (_, partition) in image.topics.partitions() {
            all += 1;
            offline += u32::from(!partition.has_leader());
            moving += u32::from(partition.is_reassigning());
        }
        for broker in image.cluster.brokers() {
            match broker.fenced {
                true if image.is_drained(broker.id()) => retired += 1,
                true => fenced += 1,
                false => serving += 1,
            }
        }
    }
    metrics::gauge!("rookery_cluster_partitions").set(f64::from(all));
    metrics::gauge!("rookery_cluster_partitions_offline").set(f64::from(offline));
    metrics::gauge!("rookery_cluster_partitions_moving").set(f64::from(moving));
    metrics::gauge!("rookery_cluster_brokers", "state" => "fenced").set(f64::from(fenced));
    metrics::gauge!("rookery_cluster_brokers", "state" => "in service").set(f64::from(serving));
    metrics::gauge!("rookery_cluster_brokers", "state" => "retired").set(f64::from(retired));
}

/// Sets the lag of the other voters, which only the leader knows. A gauge keeps its last value, so
/// the other nodes report 0 for every voter, and the leader reports 0 for former voters.
fn measure_voters(status: &QuorumStatus) {
    static GAUGES: Mutex<BTreeMap<NodeId, Gauge>> = Mutex::new(BTreeMap::new());
    let lag_of = |voter: &QuorumNodeId| {
        let matched = status.replicated.get(voter).filter(|_| *voter != status.me);
        matched.map_or(0, |matched| (status.log_end.0 - matched.0).max(0))
    };
    let voters = status.leadership.voters.iter();
    let lags: BTreeMap<NodeId, i64> = voters.map(|voter| (voter.id.node_id, lag_of(&voter.id))).collect();
    let mut gauges = GAUGES.lock();
    for id in lags.keys() {
        gauges
            .entry(*id)
            .or_insert_with(|| metrics::gauge!("rookery_quorum_voter_lag_entries", "node" => id.to_string()));
    }
    for (id, gauge) in gauges.iter() {
        gauge.set(lags.get(id).copied().unwrap_or(0) as f64);
    }
}

/// Lines of the metrics that bypass the recorder, by name.
#[derive(Default)]
struct Lines(BTreeMap<&'static str, String>);

impl Lines {
    fn render(&self, catalogue: &[Metric], text: &mut String) {
        for Metric { name, kind, help, .. } in catalogue {
            if let Some(lines) = self.0.get(name) {
                write!(text, "# HELP {name} {help}\n# TYPE {name} {}\n{lines}", kind.as_str())
                    .expect("writing to a String cannot fail");
            }
        }
    }

    fn add(&mut self, name: &'static str, labels: &str, value: impl Display) {
        writeln!(self.0.entry(name).or_default(), "{name}{{{labels}}} {value}")
            .expect("writing to a String cannot fail");
    }
}

/// Renders the [`ON_REQUEST`] metrics: those of the partitions that this broker leads, the topics
/// that clients use on it, and the groups that it coordinates.
///
/// A group's lag is the high watermark, which the partition's leader knows, minus the committed
/// offset, which the group's coordinator knows. Each broker reports its own part. The result is
/// complete however few brokers hold a replica, and a scrape sends no request to another node.
/// `docs/alerts.yml` has the rule that subtracts the two.
pub async fn render_partition_metrics(view: &View, text: &mut String) {
    let mut lines = Lines::default();
    add_partitions(view, &mut lines);
    add_share_partitions(view, &mut lines);
    add_committed_offsets(view, &mut lines).await;
    lines.render(ON_REQUEST, text);
}

/// The gauges of each queue (share group). They bypass the recorder, which would keep those of
/// deleted queues.
pub fn render_queue_metrics(view: &View, text: &mut String) {
    let mut lines = Lines::default();
    for queue in view.shares.get().map(|shares| shares.backlogs()).unwrap_or_default() {
        let labels = group_labels(&queue.group);
        lines.add("rookery_queue_depth", &labels, queue.depth);
        lines.add("rookery_queue_oldest_record_age_seconds", &labels, queue.oldest_age_ms as f64 / 1000.0);
        lines.add("rookery_queue_retention_used_ratio", &labels, queue.retention_used);
        if let Some(count) = queue.dead_letters {
            lines.add("rookery_queue_dead_letters", &labels, count);
        }
    }
    lines.render(METRICS, text);
}

/// The lag in seconds of the groups that this broker coordinates, as last measured.
pub fn render_group_metrics(view: &View, text: &mut String) {
    let Some(lags) = view.shares.get().map(|shares| shares.group_lags()) else { return };
    let mut lines = Lines::default();
    for lag in &lags.known {
        let labels = format!("{},topic=\"{}\"", group_labels(&lag.group), lag.topic);
        lines.add("rookery_group_lag_seconds", &labels, lag.age_ms as f64 / 1000.0);
        if lag.retention_used > 0.0 {
            lines.add("rookery_group_retention_used_ratio", &labels, lag.retention_used);
        }
        if lag.deleted > 0 {
            lines.add("rookery_group_deleted_unread_offsets", &labels, lag.deleted);
        }
    }
    let name = "rookery_group_lag_omitted";
    lines.0.insert(name, format!("{name} {}\n", lags.omitted));
    lines.render(METRICS, text);
}

/// The paused groups that this broker coordinates. A shard that hangs must not block a scrape.
pub async fn render_paused_groups(view: &View, text: &mut String) {
    const SERIES_MAX: usize = 10_000;
    const GROUP_ID_BYTES_MAX: usize = 512;
    let Some(groups) = view.groups.get() else { return };
    let paused = tokio::time::timeout(std::time::Duration::from_secs(1), groups.paused_groups()).await;
    let mut lines = Lines::default();
    for id in paused.iter().flatten().filter(|id| id.len() <= GROUP_ID_BYTES_MAX).take(SERIES_MAX) {
        lines.add("rookery_group_paused", &group_labels(id), 1);
    }
    lines.render(METRICS, text);
}

/// The gauges of the mirrors that this node coordinates.
pub fn render_mirror_metrics(view: &View, text: &mut String) {
    let mut lines = Lines::default();
    for sample in view.mirrors.samples() {
        let state = sample.state.map(|state| format!(",state=\"{state}\"")).unwrap_or_default();
        lines.add(sample.metric, &format!("mirror=\"{}\"{state}", escaped(&sample.mirror)), sample.value);
    }
    lines.render(METRICS, text);
}

/// The gauges of the schema registry, while it is loaded.
pub fn render_schema_metrics(view: &View, text: &mut String) {
    let mut lines = Lines::default();
    for (name, value) in view.schemas.gauges() {
        lines.0.insert(name, format!("{name} {value}\n"));
    }
    lines.render(METRICS, text);
}

/// The metrics of tiered storage, on a node with a bucket.
pub fn render_tiering_metrics(view: &View, text: &mut String) {
    let samples = view.tiering.iter().flat_map(|tiering| tiering.samples());
    Lines(samples.map(|(name, value)| (name, format!("{name} {value}\n"))).collect()).render(METRICS, text);
}

fn add_partitions(view: &View, lines: &mut Lines) {
    let Some(replicas) = view.replicas.get() else { return };
    let image = view.metadata.image();
    for partition in replicas.partitions() {
        let Some(topic) = image.topics.by_id(partition.id().topic_id) else { continue };
        let (role, _) = partition.role();
        if role != Role::Leader {
            continue;
        }
        let log = partition.log();
        let (offsets, partition_id_labels) = (log.offsets(), partition_labels(&topic.name, partition.id().partition));
        let labels = format!("{partition_id_labels},durability=\"{}\"", image.durability(&topic.name));
        lines.add("rookery_partition_log_start_offset", &labels, offsets.log_start);
        lines.add("rookery_partition_log_end_offset", &labels, offsets.log_end);
        lines.add("rookery_partition_high_watermark", &labels, partition.high_watermark());
        lines.add("rookery_partition_size_bytes", &labels, log.size_bytes());
        let Some(state) = topic.partition(partition.id().partition) else { continue };
        let is_preferred = state.replicas.first() == Some(&state.leader);
        lines.add("rookery_partition_replicas", &labels, state.replication_factor());
        lines.add("rookery_partition_in_sync_replicas", &labels, state.isr.len());
        lines.add("rookery_partition_min_isr", &labels, image.min_isr(&topic.name, state.replication_factor()));
        lines.add("rookery_partition_leader_is_preferred", &labels, u8::from(is_preferred));
    }
    for (id, traffic) in replicas.traffic().by_topic() {
        let Some(topic) = image.topics.by_id(id) else { continue };
        let labels = format!("topic=\"{}\",durability=\"{}\"", topic.name, image.durability(&topic.name));
        lines.add("rookery_topic_received_bytes_total", &labels, traffic.received.bytes);
        lines.add("rookery_topic_received_records_total", &labels, traffic.received.records);
        lines.add("rookery_topic_sent_bytes_total", &labels, traffic.sent.bytes);
        lines.add("rookery_topic_sent_records_total", &labels, traffic.sent.records);
    }
}

fn add_share_partitions(view: &View, lines: &mut Lines) {
    let Some(shares) = view.shares.get() else { return };
    let image = view.metadata.image();
    for (key, counts) in shares.record_counts() {
        let Some(topic) = image.topics.by_id(key.partition.topic_id) else { continue };
        let labels =
            format!("{},{}", partition_labels(&topic.name, key.partition.partition), group_labels(&key.group_id));
        for (state, count) in counts {
            lines.add("rookery_share_partition_records", &format!("{labels},state=\"{state}\""), count);
        }
    }
}

async fn add_committed_offsets(view: &View, lines: &mut Lines) {
    let Some(groups) = view.groups.get() else { return };
    let image = view.metadata.image();
    // A coordinator that is still loading reports nothing.
    for group in groups.list_groups(&ListGroupsFilter::default()).await.unwrap_or_default() {
        let request = OffsetFetchRequest { group_id: group.group_id.clone(), topics: None, require_stable: false };
        for topic in groups.fetch_offsets(request).await.unwrap_or_default() {
            if image.topics.by_name(&topic.name).is_none() {
                continue;
            }
            for committed in topic.partitions.iter().filter(|committed| committed.offset >= 0) {
                let partition = partition_labels(&topic.name, committed.partition);
                let labels = format!("{partition},{}", group_labels(&group.group_id));
                lines.add("rookery_group_committed_offset", &labels, committed.offset);
            }
        }
    }
}

fn partition_labels(topic: &str, partition: i32) -> String {
    format!("topic=\"{topic}\",partition=\"{partition}\"")
}

/// Prometheus's text format can quote a newline but no other control character. An id with one is
/// escaped, and gets a second label so that it cannot collide with an id that spells the escape.
fn group_labels(id: &str) -> String {
    let printable = id.split('\n').map(escape).collect::<Vec<_>>().join("\n");
    let label = format!("group=\"{}\"", escaped(&printable));
    if printable == id { label } else { format!("{label},group_encoded=\"{}\"", segment(id)) }
}

/// Escapes the three characters that a label value must not contain literally.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_labels_are_printable_and_distinct() {
        assert_eq!(group_labels("a\nb"), r#"group="a\nb""#);
        assert_eq!(group_labels(r"a\rb"), r#"group="a\\rb""#);
        assert_eq!(group_labels("a\rb"), r#"group="a\\rb",group_encoded="a%0Db""#);
    }

    #[test]
    fn a_group_may_have_any_name() {
        assert_eq!(escaped("a\"b\\c\nd"), r#"a\"b\\c\nd"#);
    }
}
