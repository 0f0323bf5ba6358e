//! Adds a consumer group's past to its explanation: its rebalances, a crash loop, partitions that
//! are stuck, and offsets that were deleted unread or soon will be.
//!
//! A *restart* is the departure of a member that had joined shortly before, followed by a join with
//! the same client id or from the same host. A rolling deployment has none, because its members
//! are old. Restarts are a *crash loop* if a record stays unread across them, if the group has
//! never committed, or if the members vanish without leaving. Otherwise they may be a periodic job.

use super::{Reason, Why};
use crate::backlog::OVERDUE_MINUTES;
use crate::previews::words::{counted, duration};
use rookery_api::{inert, rfc3339};
use rookery_client::group_description::PAUSED_STATE;
use rookery_coordinator::group::rebalances::{Cause, GroupEvent, Rebalances};
use rookery_raft::image::retention_hold::HOLD_BYTES;
use rookery_raft::shell;
use rookery_share::manager::Threat;
use rookery_share::rpc::{GroupHistory, PartitionHistory};

const LOOP_RESTARTS: usize = 3;
/// A member that lives longer has not crashed at its start. Twice `max.poll.interval.ms`.
const SHORT_LIFE_MS: i64 = 2 * OVERDUE_MINUTES * 60_000;
/// A loop has ended after this long without a restart, or after the duration of its last restarts.
const LOOP_PAUSE_MS: i64 = 60_000;
/// A partition is stuck after twice its usual wait for a commit, within these bounds.
const STUCK_MS_MIN: i64 = 35_000;
const STUCK_MS_MAX: i64 = OVERDUE_MINUTES * 60_000;
/// How long a loss makes a group unhealthy after it has moved on.
const LOSS_REPORTED_MS: i64 = 3_600_000;
const EVENTS_LISTED_MAX: usize = 4;
const PARTITIONS_LISTED_MAX: usize = 5;

/// Something that makes the group unhealthy.
struct Trouble {
    summary: String,
    remedy: String,
}

/// The restarts of a loop that has not ended.
struct Restarts<'h> {
    /// The departures, the oldest first; at least [`LOOP_RESTARTS`].
    departures: Vec<&'h GroupEvent>,
}

/// `state` is the group's, as in DescribeGroups. `history` must have only the topics that the
/// caller may see.
pub fn explain(group: &str, state: &str, history: Option<&GroupHistory>, mut why: Why) -> Why {
    let Some(history) = history else {
        let text =
            "its coordinator reports no history, so rebalances, stuck partitions and deleted records are unknown";
        why.because.push(reason(None, text.to_owned()));
        return why;
    };
    let mut reasons = rebalances(&history.rebalances);
    let troubles = [
        (state != PAUSED_STATE).then(|| standstill(group, state, history, &mut reasons)).flatten(),
        loss(history, &mut reasons),
        risk(history),
    ];
    let troubles: Vec<_> = troubles.into_iter().flatten().collect();
    if !troubles.is_empty() {
        let present = why.summary.trim_start_matches("healthy: ").trim_start_matches("behind: ");
        let summaries = troubles.iter().map(|trouble| trouble.summary.as_str()).chain([present]);
        why.summary = Vec::from_iter(summaries).join("; ");
        let remedies = why.what_to_do.take().into_iter().chain(troubles.into_iter().map(|trouble| trouble.remedy));
        why.what_to_do = Some(Vec::from_iter(remedies).join("; also "));
        why.healthy = false;
    }
    why.because.splice(..0, reasons);
    why.because.sort_by_cached_key(|reason| (reason.time.is_none(), reason.time.clone()));
    why
}

fn reason(unix_ms: Option<i64>, text: String) -> Reason {
    Reason { time: unix_ms.map(rfc3339), event: None, text }
}

/// Whole seconds, or whole minutes from five on.
fn span(ms: i64) -> String {
    let unit = if ms < 300_000 { 1000 } else { 60_000 };
    duration((ms / unit * unit).max(1000).cast_unsigned())
}

fn client(event: &GroupEvent) -> String {
    format!("client {} at {}", inert(&event.client_id), inert(&event.client_host))
}

fn describe(cause: Cause) -> &'static str {
    match cause {
        Cause::Joined => "joined",
        Cause::Rejoined => "rejoined, as after a change of its topics",
        Cause::Left => "left: it closed, exceeded max.poll.interval.ms, or was removed",
        Cause::Replaced => "was replaced by a new process with its group.instance.id",
        Cause::SessionExpired => "stopped sending heartbeats, and its session expired",
        Cause::TooSlow => "was removed, because it did not follow a rebalance in time",
        Cause::Coordinator => "the coordinator started a rebalance, as it does for changed topics, a pause or a reset",
    }
}

fn rebalances(Rebalances { since_ms, count, events }: &Rebalances) -> Vec<Reason> {
    let watched = format!(
        "its coordinator has watched it since this time, and knows nothing earlier; it has rebalanced {} since",
        counted(count, "time")
    );
    let latest = events[events.len().saturating_sub(EVENTS_LISTED_MAX)..].iter().map(|event| {
        let text = match event.cause {
            Cause::Coordinator => describe(event.cause).to_owned(),
            cause => format!("{} {}", client(event), describe(cause)),
        };
        reason(Some(event.unix_ms), text)
    });
    [reason(Some(*since_ms), watched)].into_iter().chain(latest).collect()
}

impl<'h> Restarts<'h> {
    fn find(events: &'h [GroupEvent], now_ms: i64) -> Option<Self> {
        let is_join = |event: &GroupEvent| event.cause == Cause::Joined;
        let mut departures: Vec<&GroupEvent> = Vec::new();
        // The consumers of one process leave together, which is one restart.
        let mut next = 0;
        for (index, event) in events.iter().enumerate() {
            let has_departed = !matches!(event.cause, Cause::Joined | Cause::Rejoined | Cause::Coordinator);
            let join = events[..index].iter().rfind(|join| is_join(join) && join.member == event.member);
            if index < next || !has_departed || join.is_none_or(|join| event.unix_ms - join.unix_ms > SHORT_LIFE_MS) {
                continue;
            }
            let is_same =
                |other: &GroupEvent| other.client_id == event.client_id || other.client_host == event.client_host;
            if let Some(distance) = events[index..].iter().position(|later| is_join(later) && is_same(later)) {
                next = index + distance;
                if departures.last().is_some_and(|last| event.unix_ms - last.unix_ms > 2 * SHORT_LIFE_MS) {
                    departures.clear();
                }
                departures.push(event);
            }
        }
        let [first, .., last] = departures.last_chunk::<LOOP_RESTARTS>()?;
        let has_ended = now_ms - last.unix_ms > LOOP_PAUSE_MS.max(last.unix_ms - first.unix_ms);
        (!has_ended).then_some(Self { departures })
    }

    fn latest(&self) -> &[&'h GroupEvent] {
        &self.departures[self.departures.len() - LOOP_RESTARTS..]
    }
}

/// A crash loop, or else the partitions that running members do not advance.
fn standstill(group: &str, state: &str, history: &GroupHistory, reasons: &mut Vec<Reason>) -> Option<Trouble> {
    let GroupHistory { now_ms, rebalances, has_offsets, partitions } = history;
    let restarts = Restarts::find(&rebalances.events, *now_ms);
    // New members need time for their first commit.
    let settled_ms = rebalances.events.last().map_or(rebalances.since_ms, |event| event.unix_ms);
    let is_stuck = |at: &PartitionHistory, since_ms: i64| {
        let patience_ms = at.usual_wait_ms.saturating_mul(2).clamp(STUCK_MS_MIN, STUCK_MS_MAX);
        let is_overdue = at.is_committed && state != "Empty" && now_ms - since_ms.max(settled_ms) >= patience_ms;
        is_overdue || restarts.as_ref().is_some_and(|restarts| since_ms <= restarts.latest()[0].unix_ms)
    };
    let mut stuck: Vec<_> = partitions.iter().filter_map(|at| Some((at.waiting_since_ms?, at))).collect();
    stuck.retain(|(since_ms, at)| is_stuck(at, *since_ms));
    stuck.sort_by_key(|(since_ms, at)| (!at.is_committed, *since_ms));
    let words = |&(since_ms, at): &(i64, &PartitionHistory)| {
        if !at.is_committed {
            return format!("{} has no commit, and its first record is at offset {}", at.id, at.offset);
        }
        let is_passed = partitions.iter().any(|other| other.moved_ms > Some(since_ms.midpoint(*now_ms)));
        let others = if is_passed { " while other partitions advance" } else { "" };
        format!("{} has stayed at offset {} for {}{others}", at.id, at.offset, span(now_ms - since_ms))
    };
    for other in stuck.iter().take(PARTITIONS_LISTED_MAX).skip(1) {
        reasons.push(reason(None, format!("{}; {}", words(other), commands(group, other.1))));
    }
    let first = stuck.first().map(|first| match stuck.len() - 1 {
        0 => words(first),
        others => format!("{}, and {} too", words(first), counted(others, "other partition")),
    });
    let remedy = match stuck.first() {
        Some((_, at)) => format!(
            "read the consumer's log, because it may fail on the next record or one soon after it: {}",
            commands(group, at)
        ),
        None => "read the consumer's log, and check whether it fails at its start, or is killed for lack of memory"
            .to_owned(),
    };
    let crash_loop = restarts.filter(|restarts| {
        first.is_some() || !has_offsets || restarts.latest().iter().all(|event| event.cause == Cause::SessionExpired)
    });
    let summary = match crash_loop {
        Some(restarts) => format!(
            "crash loop: {} has restarted {} times in {}{}",
            client(restarts.latest()[LOOP_RESTARTS - 1]),
            restarts.departures.len(),
            span(now_ms - restarts.departures[0].unix_ms),
            first.map(|first| format!("; {first}")).unwrap_or_default()
        ),
        None => format!("stuck: {}", first?),
    };
    Some(Trouble { summary, remedy })
}

fn commands(group: &str, at: &PartitionHistory) -> String {
    let (topic, partition) = (&at.id.topic, at.id.partition);
    let show = shell::command(
        "rookery consume {} --partition {} --offset {} -n 1 --details",
        &[topic, &partition, &at.offset],
    );
    let skip = match at.is_committed {
        true => shell::command("rookery group skip {} {}:{}", &[&group, topic, &partition]),
        false => shell::command(
            "rookery group reset {} {} --partition {} --to {}",
            &[&group, topic, &partition, &(at.offset + 1)],
        ),
    };
    format!("`{show}` shows the record, and `{skip}` skips it")
}

fn loss(history: &GroupHistory, reasons: &mut Vec<Reason>) -> Option<Trouble> {
    let mut lost: Vec<_> = history.partitions.iter().filter(|at| at.deleted > 0).collect();
    lost.sort_by_key(|at| -at.deleted);
    for at in lost.iter().take(PARTITIONS_LISTED_MAX) {
        let text = format!("retention or an admin had deleted {} of {} unread", counted(at.deleted, "offset"), at.id);
        reasons.push(reason(Some(at.deleted_ms), text));
    }
    let has_gap = lost.iter().any(|at| matches!(at.threat, Some(Threat::Deleted { .. })));
    if !has_gap && lost.iter().all(|at| history.now_ms - at.deleted_ms > LOSS_REPORTED_MS) {
        return None;
    }
    let total = lost.iter().map(|at| at.deleted).fold(0, i64::saturating_add);
    let place = if let [only] = lost[..] { only.id.to_string() } else { counted(lost.len(), "partition") };
    let next = if has_gap { "; the consumers continue where auto.offset.reset says" } else { "" };
    Some(Trouble {
        summary: format!("records lost: {} deleted unread in {place}", counted(total, "offset")),
        remedy: format!(
            "produce the deleted records again if the group needs them, and keep the retention above its lag{next}"
        ),
    })
}

fn risk(history: &GroupHistory) -> Option<Trouble> {
    let risks = history.partitions.iter().filter_map(|at| match at.threat? {
        Threat::Age { percent } => Some((percent, "retention.ms", &at.id)),
        Threat::Size { percent } if at.is_held => Some((percent, HOLD_BYTES, &at.id)),
        Threat::Size { percent } => Some((percent, "retention.bytes", &at.id)),
        Threat::Deleted { .. } => None,
    });
    let (percent, limit, id) = risks.max()?;
    Some(Trouble {
        summary: format!(
            "at risk: unread records in {id} have reached {percent}% of {limit}, at which they are deleted"
        ),
        remedy: format!("raise {limit} of topic {}, or start more consumers", id.topic),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use Cause::*;
    use rookery_raft::ids::TopicPartition;

    /// The summary at second 1,000, after events of (second, cause, member), with the offset of one
    /// partition waiting since a second.
    fn summary(state: &str, events: &[(i64, Cause, u64)], waiting_since: Option<i64>, usual_wait: i64) -> String {
        let event = |&(second, cause, member): &(i64, Cause, u64)| GroupEvent {
            unix_ms: second * 1000,
            cause,
            member,
            client_id: "c\n".into(),
            client_host: "h".into(),
        };
        let partition = PartitionHistory {
            id: TopicPartition { topic: "t".into(), partition: 1 },
            offset: 96,
            is_committed: true,
            waiting_since_ms: waiting_since.map(|second| second * 1000),
            usual_wait_ms: usual_wait * 1000,
            moved_ms: None,
            deleted: 0,
            deleted_ms: 0,
            threat: None,
            is_held: false,
        };
        let rebalances = Rebalances { events: events.iter().map(event).collect(), ..Rebalances::default() };
        let history = GroupHistory { now_ms: 1_000_000, rebalances, has_offsets: true, partitions: vec![partition] };
        standstill("g", state, &history, &mut Vec::new()).map(|trouble| trouble.summary).unwrap_or_default()
    }

    /// Four members that each live for five seconds.
    fn restarts(start: i64, cause: Cause) -> Vec<(i64, Cause, u64)> {
        let life =
            |member: i64| [(0, Joined), (5, cause)].map(|(at, cause)| (start + member * 10 + at, cause, member as u64));
        (0..4).flat_map(life).collect()
    }

    #[test]
    fn restarts_are_a_crash_loop_without_progress_or_without_a_leave() {
        let expected = r"crash loop: client c\n at h has restarted 3 times in 35 seconds";
        let stuck = "t-1 has stayed at offset 96 for 50 seconds";
        assert_eq!(summary("Empty", &restarts(960, Left), Some(950), 0), format!("{expected}; {stuck}"));
        assert_eq!(summary("Empty", &restarts(960, SessionExpired), None, 0), expected);
        assert_eq!(summary("Empty", &restarts(960, Left), Some(990), 0), "");
        assert_eq!(summary("Empty", &restarts(800, SessionExpired), None, 0), "", "the loop has ended");
    }

    #[test]
    fn a_deployment_is_no_crash_loop() {
        let rolling = (0..5).flat_map(|member| [(990, Left, member), (990, Joined, member + 10)]);
        assert_eq!(summary("Stable", &Vec::from_iter(rolling), Some(0), 0), "");
        let threads =
            [Joined, Left, Joined].into_iter().flat_map(|cause| (0..5).map(move |member| (990, cause, member)));
        assert_eq!(summary("Stable", &Vec::from_iter(threads), Some(0), 0), "");
    }

    #[test]
    fn a_partition_is_stuck_only_beyond_the_usual_wait_of_settled_members() {
        assert_eq!(summary("Stable", &[], Some(960), 5), "stuck: t-1 has stayed at offset 96 for 40 seconds");
        assert_eq!(summary("Stable", &[], Some(960), 60), "");
        assert_eq!(summary("Stable", &[(990, Joined, 1)], Some(0), 0), "");
        assert_eq!(summary("Empty", &[], Some(0), 0), "");
    }
}
