//! `rookery mirror failover` and `resync`: each prints what may be lost before it acts.
//!
//! A mirror copies topics from a source cluster. A failover *switches* them, which makes them
//! writable here, without the source. A resync makes stopped topics follow the source again, and
//! removes the records that differ.

use super::waiting::{self, Goal};
use super::{MirrorScope, status};
use crate::confirm::{Confirm, abridged};
use crate::http::{HttpAddress, Typed};
use crate::output::{OutputArgument, counted};
use anyhow::Result;
use rookery_api::{ChangePreview, MirrorStatus, MirrorTopicStatus};
use rookery_raft::shell;

pub(super) fn resync(http: &HttpAddress, scope: &MirrorScope, confirm: Confirm, output: OutputArgument) -> Result<()> {
    let mirror = scope.status(http, false)?;
    scope.check_topics(&mirror)?;
    // Named topics are resynced in any state; otherwise only the stopped ones.
    let is_affected =
        |topic: &&MirrorTopicStatus| (topic.state == "stopped" && topic.is_created()) || !scope.topics.is_empty();
    let topics: Vec<_> = mirror.topics.iter().filter(is_affected).collect();
    if topics.is_empty() {
        return scope.report(http, output, "no topic needs a resync");
    }
    let cause =
        |topic: &MirrorTopicStatus| format!("topic {}: {}", topic.name, topic.error.as_ref().unwrap_or(&topic.state));
    let mut losses = abridged(topics.iter().copied().map(cause));
    losses.push("each replica saves and removes the records that differ; `rookery saved-tails` exports them".into());
    if !mirror.settings.local_retention {
        let keep = shell::command("rookery mirror alter {} --local-retention", &[&scope.name]);
        losses.push(format!(
            "copies of the records that the source has deleted are deleted unsaved; to keep them, first run `{keep}`"
        ));
    }
    confirm.ask(losses, &format!("Resync {}?", counted(topics.len(), "topic")))?;
    // A topic that stops during the prompt is not confirmed.
    let topics = topics.iter().map(|topic| topic.name.clone()).collect();
    MirrorScope { name: scope.name.clone(), topics }.post(http, "resync")?;
    scope.report(http, output, "the resync has begun")
}

pub(super) fn fail_over(
    http: &HttpAddress,
    scope: &MirrorScope,
    confirm: Confirm,
    output: OutputArgument,
) -> Result<()> {
    let before = scope.status(http, false)?;
    scope.check_topics(&before)?;
    // A failover is for emergencies, so it does not depend on a node that has the preview.
    let preview = scope.post(http, "failover/preview").and_then(Typed::<ChangePreview>::parse);
    let with_status = |error: anyhow::Error| ChangePreview {
        details: status::describe(&before).lines().map(str::to_owned).collect(),
        ..ChangePreview::missing(format_args!("{error:#}"))
    };
    let preview = preview.map_or_else(with_status, |found| found.body);
    let copies = before.topics.iter().filter(|topic| topic.is_created() && !topic.has_switched()).count();
    confirm.ask(preview.lines(), &format!("Fail over {}?", counted(copies, "topic")))?;
    scope.post(http, "failover")?;
    let with_partitions = true;
    let after = waiting::until(http, scope, Goal::Switched, with_partitions)?;
    output.show(&after, || status::lines(outcome(&after)))
}

fn outcome(mirror: &MirrorStatus) -> Vec<String> {
    let topics: Vec<_> = mirror.topics.iter().filter(|topic| topic.state == "failed_over").collect();
    let mut lines = Vec::new();
    for topic in &topics {
        for partition in &topic.partitions {
            let name = format!("{}-{}", topic.name, partition.partition);
            match (partition.switch_offset, partition.source_high_watermark) {
                (Some(first), Some(end)) if first < end => {
                    lines.push(format!("{name}: the source's offsets {first} to {} are missing", end - 1));
                }
                (Some(first), None) => lines.push(format!("{name}: the source's offsets from {first} may be missing")),
                _ => {}
            }
            if partition.aborted_transactions > 0 {
                lines.push(format!("{name}: aborted {}", counted(partition.aborted_transactions, "open transaction")));
            }
        }
    }
    let topics = counted(topics.len(), "topic");
    lines.push(format!("Failed over {topics}. Start the clients on this cluster, and keep them away from the source."));
    lines
}
