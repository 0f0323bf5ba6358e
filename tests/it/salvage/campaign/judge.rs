//! Compares what clients get with what was acknowledged. A difference is allowed only if the report
//! of a `rookery salvage` has announced it.
//!
//! A salvage rebuilds a damaged store from what is readable. For each partition, its report lists
//! the lost offsets, and what is uncertain, such as the log's end or the outcome of transactions.

use super::workload::{GROUP_OFFSET, PLAIN_START, Records, Written, accept_jobs, latest, read};
use crate::harness::Cluster;
use crate::mirroring::run;
use crate::raw_clients::send;
use rookery_protocol::messages::OffsetFetchRequest;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use serde_json::Value;
use std::collections::BTreeSet;

/// What the commands have printed.
#[derive(Default, Debug)]
pub struct Reports {
    pub salvages: Vec<Value>,
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

impl Reports {
    /// Whether a report and its part about a partition of the topic (or null) satisfy `states`.
    fn any(&self, topic: &str, states: impl Fn(&Value, &Value) -> bool) -> bool {
        self.salvages.iter().any(|report| {
            let logs = Vec::from_iter(items(&report["partitions"]).iter().filter(|log| log["topic"] == topic));
            logs.iter().any(|log| states(report, log)) || (logs.is_empty() && states(report, &Value::Null))
        })
    }

    /// Lost commits leave any log uncertain.
    fn is_uncertain(&self, topic: &str, kinds: &[&str]) -> bool {
        self.any(topic, |report, log| {
            report["lacks_commits"] == true || items(&log["uncertain"]).iter().any(|it| kinds.iter().any(|k| it == k))
        })
    }

    /// Whether a report lists this offset as lost, or admits that it may be.
    fn names_loss(&self, topic: &str, offset: i64) -> bool {
        let contains = |range: &Value| (range["start"].as_i64()..range["end"].as_i64()).contains(&Some(offset));
        let is_above_end = self.any(topic, |_, log| log["offsets"]["end"].as_i64() <= Some(offset));
        self.any(topic, |report, log| {
            items(&log["lost"]).iter().any(contains) || (log.is_null() && report["may_lack_logs"] == true)
        }) || (is_above_end && self.is_uncertain(topic, &["end"]))
    }

    fn names_any_loss(&self, topic: &str) -> bool {
        self.any(topic, |_, log| !items(&log["lost"]).is_empty()) || self.names_loss(topic, i64::MAX)
    }

    /// Whether a report lists `name` among the affected items of this `kind`, such as `keys`.
    fn names(&self, topic: &str, kind: &str, name: &str) -> bool {
        self.any(topic, |_, log| items(&log["affected"][kind]).iter().any(|it| it == name))
    }
}

fn judge_topic(topic: &str, written: &Written, served: &Records, reports: &Reports) {
    let acknowledged = &written.topics[topic];
    let is_compacted = topic.ends_with("table");
    let last_offsets = latest(acknowledged);
    let live: BTreeSet<i64> = match topic {
        _ if is_compacted => last_offsets.values().copied().collect(),
        "plain" => acknowledged.range(PLAIN_START..).map(|(offset, _)| *offset).collect(),
        _ => acknowledged.keys().copied().collect(),
    };
    // `tiered-table` is only partly compacted, and later in the bucket than on the disk.
    let may_return = topic == "tiered-table" || reports.is_uncertain(topic, &["metadata", "removed"]);
    for (offset, record) in served {
        assert_eq!(acknowledged.get(offset), Some(record), "{topic}@{offset}: {reports:?}");
        assert!(live.contains(offset) || may_return, "{topic}@{offset} has returned: {reports:?}");
    }
    // A transaction without its marker is aborted, or holds the later ones back.
    let may_lack_marker = topic.ends_with("payments") && reports.is_uncertain(topic, &["transactions", "end"]);
    for offset in live.iter().filter(|offset| !served.contains_key(offset)) {
        assert!(written.last_uploaded.get(topic) < Some(offset), "{topic}@{offset} is in the bucket: {reports:?}");
        assert!(reports.names_loss(topic, *offset) || may_lack_marker, "{topic}@{offset} is missing: {reports:?}");
    }
    for (key, offset) in latest(served).into_iter().filter(|_| is_compacted) {
        // A key may fall back to an older value only if a report warns of that.
        let is_from_bucket = Some(&offset) <= written.last_uploaded.get(topic)
            && reports.any(topic, |_, log| log["affected"]["has_keys_in_bucket"] == true);
        let is_reported = is_from_bucket || reports.names(topic, "keys", key);
        assert!(offset == last_offsets[key] || is_reported, "{key} of {topic} is stale: {reports:?}");
    }
}

fn judge_queue(cluster: &Cluster, written: &Written, served: &Records, reports: &Reports) {
    let may_repeat = reports.names_any_loss("__consumer_offsets");
    let mut waiting = BTreeSet::from_iter(served.keys().filter(|offset| !written.accepted_jobs.contains(offset)));
    while !waiting.is_empty() {
        let received = accept_jobs(cluster, 500);
        assert!(!received.is_empty(), "the jobs {waiting:?} are not delivered: {reports:?}");
        for offset in received {
            let is_repeated = may_repeat && written.accepted_jobs.contains(&offset);
            assert!(waiting.remove(&offset) || is_repeated, "job {offset} is delivered again: {reports:?}");
        }
    }
}

pub fn judge(cluster: &Cluster, written: &Written, reports: &Reports) {
    for topic in written.topics.keys() {
        let served = read(cluster, topic);
        judge_topic(topic, written, &served, reports);
        if *topic == "jobs" {
            judge_queue(cluster, written, &served, reports);
        }
    }
    assert!(reports.names_any_loss("_schemas") || run(cluster, "schema list").contains("subject"), "{reports:?}");
    if !reports.names_any_loss("__consumer_offsets") {
        let topics = vec![OffsetFetchRequestTopic { name: "plain".into(), partition_indexes: vec![0] }];
        let request = OffsetFetchRequest { group_id: "g".into(), topics: Some(topics), ..Default::default() };
        assert_eq!(send(cluster, 5, &request, |r| r.error_code).topics[0].partitions[0].committed_offset, GROUP_OFFSET);
    }
}
