//! The text of `rookery tiering status`.

use super::time_and_age;
use crate::confirm::abridged;
use crate::output::{counted, joined, or_dash, row, table};
use indicatif::BinaryBytes;
use rookery_api::{RestorePointStatus, TieringNode, TieringStatus, TieringUsage, TopicRestoreState};
use rookery_base::text::escape;
use serde::Serialize;

pub fn of_cluster(status: &TieringStatus) -> String {
    let mut lines = vec![format!("bucket: {}, {} of records", status.url, BinaryBytes(status.usage.remote_bytes))];
    let stored = status.sweep.as_ref().and_then(|sweep| sweep.stored_bytes);
    lines.extend(stored.map(|bytes| format!("all objects: {} at the last listing", BinaryBytes(bytes))));
    match &status.points {
        Some(points) => lines.extend(of_points(points)),
        None => lines.push("restore points: unknown, because the active controller did not respond".to_owned()),
    }
    let sweep_error = status.sweep.as_ref().and_then(|sweep| sweep.error.as_ref());
    lines.extend(sweep_error.map(|error| format!("cannot delete old objects: {error}")));
    lines.extend(status.nodes.iter().flat_map(problems));
    if !status.untiered_topics.is_empty() {
        lines.push(format!("not tiered: {}", abridged(status.untiered_topics.iter().cloned()).join(", ")));
    }

    let mut nodes = table(["node", "access", "requests", "failed", "read", "written"]);
    for TieringNode { node_id, access, requests, .. } in &status.nodes {
        let read = BinaryBytes(requests.bytes_read);
        let written = BinaryBytes(requests.bytes_written);
        nodes.add_row(row(&[node_id, &word(access.state), &requests.total, &requests.failed, &read, &written]));
    }
    let mut topics = table(["topic", "partitions", "local", "remote", "to upload", "lag", ""]);
    for topic in &status.topics {
        let notes = [topic.compacted.then_some("compacted"), topic.copy_disabled.then_some("uploads disabled")];
        let notes = joined(notes.into_iter().flatten(), ", ");
        topics.add_row([row(&[&topic.name, &topic.usage.partitions]), cells(&topic.usage), vec![notes]].concat());
    }
    format!("{}\n\n{nodes}\n\n{topics}", joined(lines.iter().map(|line| escape(line)), "\n"))
}

pub fn of_topic(status: &TieringStatus, topic: &str) -> String {
    if status.untiered_topics.iter().any(|name| name == topic) {
        return format!("topic {topic} is not tiered: set remote.storage.enable=true");
    }
    let mut table = table([
        "partition",
        "leader",
        "start",
        "local start",
        "remote end",
        "end",
        "local",
        "remote",
        "to upload",
        "lag",
        "",
    ]);
    for it in &status.partitions {
        let remote_end = or_dash(&it.remote_end);
        let offsets =
            row(&[&it.partition, &it.leader, &it.log_start, &it.local_start, &remote_end, &it.high_watermark]);
        table.add_row([offsets, cells(&it.usage), row(&[&it.error.as_deref().unwrap_or_default()])].concat());
    }
    table.to_string()
}

fn cells(usage: &TieringUsage) -> Vec<String> {
    let lag = format!("{} s", usage.lag_ms / 1000);
    row(&[&BinaryBytes(usage.local_bytes), &BinaryBytes(usage.remote_bytes), &BinaryBytes(usage.lag_bytes), &lag])
}

fn of_points(points: &RestorePointStatus) -> Vec<String> {
    let newest = points.newest.as_ref();
    let mut lines = vec![format!("newest restore point: {}", or_dash(&newest.map(|it| time_and_age(it.time_ms))))];
    if let Some(incomplete @ 1..) = newest.and_then(|point| point.incomplete) {
        lines.push(format!("it is incomplete for {}", counted(incomplete, "partition")));
    }
    if points.stale_coordinators > 0 {
        let partitions = counted(points.stale_coordinators, "partition");
        lines.push(format!("it lacks the latest state of {partitions} of __consumer_offsets"));
    }
    if let Some(point) = &points.abandoned {
        lines.push(format!("restore points up to {} are newer than the metadata", time_and_age(point.time_ms)));
    }
    lines.extend(points.error.iter().map(|error| format!("cannot publish a restore point: {error}")));
    if let Some(job) = points.topic_restore.as_ref().filter(|job| job.state != TopicRestoreState::Done) {
        let copied = format!("{} of {}", BinaryBytes(job.copied_bytes), BinaryBytes(job.bytes));
        lines.push(format!("restore of {}: {}, {}", job.name, word(job.state), job.error.as_ref().unwrap_or(&copied)));
    }
    lines
}

fn problems(node: &TieringNode) -> Vec<String> {
    let id = node.node_id;
    let mut lines: Vec<_> = node.access.cause.iter().map(|cause| format!("node {id}: {cause}")).collect();
    for (noun, found) in [
        ("failed upload", &node.failed_uploads),
        ("rebuilding replica", &node.rebuilding),
        ("missing or damaged object", &node.damaged),
        ("paused compaction", &node.paused_compaction),
    ] {
        lines.extend(found.examples.first().map(|first| {
            let cause = first.cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
            format!("node {id}: {}, such as in {}-{}{cause}", counted(found.count, noun), first.topic, first.partition)
        }));
    }
    lines
}

/// A state's name in the API.
fn word(state: impl Serialize) -> String {
    serde_json::json!(state).as_str().unwrap_or_default().replace('_', "-")
}
