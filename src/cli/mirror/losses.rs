//! `rookery mirror failover` and `resync`: each prints what may be lost before it acts.

use super::waiting::{self, Goal};
use super::{MirrorScope, status};
use crate::confirm::{Confirm, abridged};
use crate::http::HttpAddress;
use crate::output::{OutputArgument, counted};
use anyhow::Result;
use rookery_api::{MirrorStatus, MirrorTopicStatus};

pub(super) fn resync(http: &HttpAddress, scope: &MirrorScope, confirm: Confirm, output: OutputArgument) -> Result<()> {
    let mirror = scope.status(http, false)?;
    scope.check_topics(&mirror)?;
    let is_affected =
        |topic: &&MirrorTopicStatus| (topic.state == "stopped" && topic.is_created()) || !scope.topics.is_empty();
    let topics: Vec<_> = mirror.topics.iter().filter(is_affected).collect();
    if topics.is_empty() {
        return scope.report(http, output, "no topic needs a resync");
    }
    let cause =
        |topic: &MirrorTopicStatus| format!("topic {}: {}", topic.name, topic.error.as_ref().unwrap_or(&topic.state));
    let mut losses = abridged(topics.iter().copied().map(cause));
    losses.push("records that the source does not have are removed here, and this may be their only copy".to_owned());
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
    confirm.ask(risks(scope, &before), &format!("Fail over {}?", counted(before.topics.len(), "topic")))?;
    scope.post(http, "failover")?;
    let after = waiting::until(http, scope, Goal::Switched, true)?;
    output.show(&after, || status::lines(outcome(&after)))
}

/// Only the lags are abridged: after the failover, the status no longer has the other causes.
fn risks(scope: &MirrorScope, mirror: &MirrorStatus) -> Vec<String> {
    let mut topics: Vec<_> = mirror.topics.iter().filter(|topic| !topic.has_switched()).collect();
    topics.sort_by_key(|topic| std::cmp::Reverse(topic.lag.records.unwrap_or(i64::MAX)));
    let mut risks = abridged(topics.iter().map(|topic| format!("topic {}, as last known: {}", topic.name, topic.lag)));
    for MirrorTopicStatus { name, state, error, is_compacted, caught_up_ms, .. } in topics {
        if matches!(state.as_str(), "stopped" | "paused" | "resyncing") {
            risks.push(format!("topic {name} is {state}: {}", error.as_deref().unwrap_or("it lacks later records")));
        }
        if *is_compacted && caught_up_ms.is_none() {
            risks.push(format!("topic {name} is compacted and its first copy is incomplete: any key may be missing"));
        }
    }
    let errors = mirror.findings.iter().filter(|finding| finding.is_error || finding.kind == "user");
    let errors = errors.filter(|finding| finding.kind != "topic" || scope.includes(&finding.subject));
    risks.extend(errors.map(ToString::to_string));
    let repeats = mirror.groups.read_ms.map_or("", |_| "; consumers repeat what they have read since");
    risks.push(format!("{}{repeats}", status::offsets_age(mirror)));
    risks.push("a group whose first offsets were held back begins at the log start".to_owned());
    risks.push("a group that has no offsets here follows its auto.offset.reset, and may skip records".to_owned());
    risks.push("records and topics that the source received after the last contact are missing".to_owned());
    risks.push("open transactions are aborted in each partition, even if they have committed in another".to_owned());
    risks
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_compacted_topic_is_named_among_many_others() {
        let mut topics = vec![MirrorTopicStatus::default(); 100];
        topics.push(MirrorTopicStatus { name: "table".into(), is_compacted: true, ..Default::default() });
        let risks = risks(&MirrorScope::whole("m"), &MirrorStatus { topics, ..Default::default() });
        assert!(risks.len() < 30 && risks.iter().any(|risk| risk.starts_with("topic table is compacted")), "{risks:?}");
    }
}
