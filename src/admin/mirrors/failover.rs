//! What a failover of a mirror would lose: it makes the local copies writable without waiting for
//! the source cluster. This uses the last known status, and does not contact the source.

use crate::previews::words::counted;
use rookery_api::{ChangePreview, MirrorStatus, MirrorTopicStatus};
use rookery_mirror::OFFSETS_BEFORE_ATTACH;
use std::cmp::Reverse;

const LAGS_MAX: usize = 20;

/// Previews the failover of the topics in `names`, or of the whole mirror if it is empty.
///
/// Only the lags are abridged: after the failover, the status no longer has the other causes.
pub(super) fn preview(mirror: &MirrorStatus, names: &[String], now_ms: i64) -> ChangePreview {
    // A topic that has switched is writable already, so the failover leaves it out.
    let is_selected = |name: &String| names.is_empty() || names.contains(name);
    let mut topics =
        Vec::from_iter(mirror.topics.iter().filter(|topic| is_selected(&topic.name) && !topic.has_switched()));
    topics.sort_by_key(|topic| Reverse(topic.lag.records.unwrap_or(i64::MAX)));

    let is_attaching = mirror.findings.iter().any(|finding| finding.message == OFFSETS_BEFORE_ATTACH);
    let mut losses = Vec::new();
    for MirrorTopicStatus { name, state, error, is_compacted, caught_up_ms, .. } in &topics {
        if matches!(state.as_str(), "stopped" | "paused" | "resyncing") {
            losses.push(format!("topic {name} is {state}: {}", error.as_deref().unwrap_or("it lacks later records")));
        }
        if state == "resyncing" || (state == "stopped" && is_attaching) {
            losses.push(format!("topic {name} may keep records that the source lacks, such as those of a drill"));
        }
        if *is_compacted && caught_up_ms.is_none() {
            losses.push(format!("topic {name} is compacted and its first copy is incomplete: any key may be missing"));
        }
    }
    let errors = mirror.findings.iter();
    let errors =
        errors.filter(|finding| finding.is_error || finding.kind == "user" || finding.message == OFFSETS_BEFORE_ATTACH);
    let errors = errors.filter(|finding| finding.kind != "topic" || is_selected(&finding.subject));
    losses.extend(errors.map(ToString::to_string));
    losses.push("records and topics that the source received after the last contact are missing".to_owned());
    losses.push("open transactions are aborted in each partition, even if they have committed in another".to_owned());

    // A topic that could not be created here has no copy.
    topics.retain(|topic| topic.is_created());
    let mut details = vec![format!("{} would become writable without the source", counted(topics.len(), "topic"))];
    let lags = topics.iter().take(LAGS_MAX);
    details.extend(lags.map(|topic| format!("topic {}, as last known: {}", topic.name, topic.lag)));
    details.extend((topics.len() > LAGS_MAX).then(|| format!("and {} more", topics.len() - LAGS_MAX)));
    let repeats = mirror.groups.read_ms.map_or("", |_| "; consumers repeat what they have read since");
    details.push(format!("{}{repeats}", mirror.groups.age(now_ms)));
    details.push("a group whose first offsets were held back begins at the log start".to_owned());
    details.push("a group that has no offsets here follows its auto.offset.reset, and may skip records".to_owned());
    ChangePreview { losses, details, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_compacted_topic_is_named_among_many_others_if_it_is_selected() {
        let mut topics = vec![MirrorTopicStatus { partition_count: 1, ..Default::default() }; 100];
        topics.push(MirrorTopicStatus { name: "table".into(), is_compacted: true, ..Default::default() });
        let mirror = MirrorStatus { topics, ..Default::default() };
        let whole = preview(&mirror, &[], 0);
        assert!(whole.lines().count() < 30 && whole.losses[0].starts_with("topic table is compacted"), "{whole:?}");
        assert!(preview(&mirror, &[String::new()], 0).lines().all(|line| !line.contains("topic table")));
    }
}
