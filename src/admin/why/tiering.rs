//! Explains the state of tiered storage, in the cluster and in one partition, with the problems
//! that the health check finds.

use super::chain::Chain;
use super::{Reason, Scene, Why};
use crate::Caller;
use crate::health::tiering::{combine, figures, findings, missing_bucket};
use crate::tiering::problem_lists;
use rookery_api::TieringStatus;
use rookery_raft::image::events::{Event, EventDetail};
use rookery_raft::record::Cause;
use rookery_raft::tiering::BucketClaim;

const EVENTS_MAX: usize = 5;
const CONFIG_PREFIXES: [&str; 2] = ["remote.", "local.retention."];

fn concerns_tiering(event: &Event) -> bool {
    match &event.what {
        EventDetail::ConfigsChanged(changes) => {
            changes.listed.iter().any(|change| CONFIG_PREFIXES.iter().any(|prefix| change.name.starts_with(prefix)))
        }
        _ => event.provenance.cause == Cause::TieringChanged,
    }
}

/// Explains the whole cluster's tiered storage. `status` is `None` on a node without a bucket.
pub(super) fn cluster(scene: &Scene, status: Option<&TieringStatus>) -> Why {
    let (problems, facts) = match status {
        Some(status) => (findings(status, scene.image.bucket_claim()), figures(status)),
        None => (Vec::from_iter(missing_bucket(&scene.image)), Vec::new()),
    };
    let mut chain = Chain::default();
    for found in scene.image.events.iter().rev().filter(|(_, event)| concerns_tiering(event)).take(EVENTS_MAX) {
        chain.event(found);
    }
    for text in problems.iter().map(|problem| problem.found.clone()).chain(facts) {
        chain.now(text);
    }
    let summary = match (combine(&problems), status) {
        (Some(check), _) => check.found,
        (None, Some(status)) => format!("healthy: the bucket is {}", status.url),
        (None, None) => "off: remote.storage.url is not set".to_owned(),
    };
    let mut remedies = Vec::new();
    for remedy in problems.iter().filter_map(|problem| problem.repair.as_deref()) {
        if !remedies.contains(&remedy) {
            remedies.push(remedy);
        }
    }
    Why {
        healthy: problems.is_empty(),
        what_to_do: (!remedies.is_empty()).then(|| remedies.join("; ")),
        ..chain.into_why(scene, "tiered storage".to_owned(), summary, None)
    }
}

/// The part of the status that concerns one partition and its leader. `None` unless it is tiered.
pub(super) async fn partition_status(caller: &Caller, name: &str, partition: i32) -> Option<TieringStatus> {
    let image = caller.image();
    let topic = image.topics.by_name(name).filter(|topic| image.is_tiered(topic.id))?;
    let leader = crate::named::partition(topic, partition).ok()?.leader.0;
    let tiering = caller.tiering().ok()?;
    let mut status = tiering.status(Some(name)).await.ok()?;
    status.nodes.retain(|node| node.node_id == leader);
    for problems in status.nodes.iter_mut().flat_map(problem_lists) {
        problems.examples.retain(|problem| problem.topic == name && problem.partition == partition);
        problems.count = problems.examples.len() as u64;
    }
    status.partitions.retain(|row| row.partition == partition && row.leader == leader);
    let usage = status.partitions.first().map(|row| row.usage).unwrap_or_default();
    Some(TieringStatus { usage, sweep: None, ..status })
}

/// Adds the result of [`partition_status`] to the explanation of the partition.
pub(super) fn explain_partition(scene: &Scene, mut status: TieringStatus, why: &mut Why) {
    let mut texts = Vec::new();
    if let Some(row) = status.partitions.first() {
        let remote_end = row.remote_end.map_or_else(|| "none".to_owned(), |end| end.to_string());
        texts.push(format!(
            "tiered: log start {}, local start {}, remote end {remote_end}, high watermark {}",
            row.log_start, row.local_start, row.high_watermark
        ));
        texts.push(figures(&status).join("; "));
    }
    // Restore points, and groups that a restore has yet to load, are problems of the cluster.
    status.points = None;
    let claim = scene.image.bucket_claim().map(|claim| BucketClaim { pending_groups: None, ..claim.clone() });
    let problems = findings(&status, claim.as_ref());
    if let Some(first) = problems.first() {
        why.healthy = false;
        why.summary = format!("{}; {}", why.summary.trim_start_matches("healthy: "), first.found);
        why.what_to_do = why.what_to_do.take().or_else(|| first.repair.clone());
    }
    texts.extend(problems.into_iter().map(|problem| problem.found));
    why.because.extend(texts.into_iter().map(|text| Reason { time: None, event: None, text }));
}
