//! Adds a consumer group's past to its explanation: its rebalances, a crash loop, partitions that
//! are stuck, and offsets that were deleted unread or soon will be.
//!
//! A *restart* is the departure of a member that had joined shortly before, and that a member with
//! the same client id or from the same host has replaced. Only a chain of restarts counts, in which
//! each member has replaced the one before. A deployment adds one link to a chain, however many
//! members it replaces. A chain is a *crash loop* if a record stays unread across it, if a group of
//! consumers has never committed, or if the members vanish without leaving. Otherwise it may be a
//! periodic job.
//!
//! Outside a crash loop, a partition is *stuck* only if the group was seen to commit much faster.
//! Without that evidence, it is *not advancing*, and skipping a record is not advised. A rebalance
//! gives new members time for their first commit, but does not undo what the earlier ones showed.

use super::hold_advice::TopicConfigs;
use super::{Reason, Why};
use crate::backlog::OVERDUE_MINUTES;
use crate::previews::words::{counted, duration};
use rookery_api::{GroupTrouble, inert, rfc3339};
use rookery_client::group_description::PAUSED_STATE;
use rookery_coordinator::group::rebalances::{Cause, GroupEvent, Rebalances};
use rookery_raft::image::retention_hold::HOLD_BYTES;
use rookery_raft::shell;
use rookery_share::manager::Threat;
use rookery_share::rpc::{GroupHistory, PartitionHistory};
use std::collections::BTreeSet;

const CRASH_LOOP: &str = "crash loop";
const LOOP_RESTARTS: usize = 3;
/// A member that lives longer has not crashed at its start. Twice `max.poll.interval.ms`.
const SHORT_LIFE_MS: i64 = 2 * OVERDUE_MINUTES * 60_000;
/// A loop has ended after this long without a restart, or after the duration of its last restarts.
const LOOP_PAUSE_MS: i64 = 60_000;
/// A session expires up to this long after its process has died, so the next may have joined.
const EXPIRY_MS: i64 = 60_000;
/// Members that join closer together belong to one process.
const PROCESS_START_MS: i64 = 1000;
/// The shortest wait of a stuck partition.
const STUCK_MS_MIN: i64 = 35_000;
/// The same for one that is not advancing. Twice Connect's `offset.flush.interval.ms`.
const UNEXPLAINED_MS_MIN: i64 = 120_000;
/// A longer wait was an outage. Also how long an idle partition still shows the group's pace.
const USUAL_WAIT_MS_MAX: i64 = 15 * 60_000;
/// How long a loss makes a group unhealthy after it has moved on.
const LOSS_REPORTED_MS: i64 = 3_600_000;
const EVENTS_LISTED_MAX: usize = 4;
const PARTITIONS_LISTED_MAX: usize = 5;

/// Something that makes the group unhealthy.
struct Trouble {
    /// Starts with a label and a colon.
    summary: String,
    remedy: String,
}

/// The restarts of a loop that has not ended.
struct Restarts<'h> {
    /// The departures, the oldest first; at least [`LOOP_RESTARTS`].
    departures: Vec<&'h GroupEvent>,
}

/// What the recent commits of a group show.
#[derive(Clone, Copy, Default)]
struct Pace {
    /// The longest wait of a record for its commit.
    wait_ms: i64,
    /// The shortest time between two commits in one partition.
    interval_ms: Option<i64>,
}

/// What makes a group unhealthy, for a list or a heading. The parameters are as for [`explain`].
pub fn group_troubles(group: &str, state: &str, protocol_type: &str, history: &GroupHistory) -> Vec<GroupTrouble> {
    let reasons = &mut Vec::new();
    let standstill = standstill(group, state, is_consumer(protocol_type), history, reasons);
    let troubles = [standstill, loss(history, reasons), risk(history)].into_iter().flatten();
    let shown = |Trouble { summary, .. }| {
        let kind = summary.split(':').next().unwrap_or_default().to_owned();
        GroupTrouble { kind, summary }
    };
    troubles.map(shown).collect()
}

/// Whether the members read topics. Others, such as Connect workers, never commit.
fn is_consumer(protocol_type: &str) -> bool {
    matches!(protocol_type, "" | "consumer" | "streams")
}

/// `state` and `protocol_type` are the group's, as in DescribeGroups. `history` must have only the
/// topics that the caller may see.
pub fn explain(
    group: &str,
    state: &str,
    protocol_type: &str,
    history: Option<&GroupHistory>,
    configs: &TopicConfigs<'_>,
    mut why: Why,
) -> Why {
    let Some(history) = history else {
        let text =
            "its coordinator reports no history, so rebalances, stuck partitions and deleted records are unknown";
        why.context.push(reason(None, text.to_owned()));
        return why;
    };
    let mut reasons = Vec::new();
    let loss = loss(history, &mut reasons);
    let is_threatened = |at: &&PartitionHistory| {
        (loss.is_some() && at.deleted > 0 && !at.may_be_markers)
            || matches!(at.threat, Some(Threat::Age { .. } | Threat::Size { .. }))
    };
    let threatened: BTreeSet<&str> = history.partitions.iter().filter(is_threatened).map(|at| &*at.id.topic).collect();
    let mut retention_remedies = Vec::new();
    for topic in threatened.into_iter().take(PARTITIONS_LISTED_MAX) {
        reasons.extend(configs.retention(topic, group).map(|text| reason(None, text)));
        retention_remedies.extend(configs.remedy(topic, group));
    }
    let standstill = standstill(group, state, is_consumer(protocol_type), history, &mut reasons);
    let (watched, mut events) = rebalances(&history.rebalances);
    // The rebalance events explain a crash loop, a rebalance, and why a group has no members.
    let is_looping = standstill.as_ref().is_some_and(|trouble| trouble.summary.starts_with(CRASH_LOOP));
    if is_looping || (!why.healthy && !matches!(state, "Stable" | PAUSED_STATE)) {
        reasons.append(&mut events);
    }
    why.context.splice(..0, [watched].into_iter().chain(events));
    let troubles: Vec<_> = [standstill, loss, risk(history)].into_iter().flatten().collect();
    if !troubles.is_empty() {
        let present = why.summary.trim_start_matches("healthy: ").trim_start_matches("behind: ");
        let summaries = troubles.iter().map(|trouble| trouble.summary.as_str()).chain([present]);
        why.summary = Vec::from_iter(summaries).join("; ");
        let remedies = why.what_to_do.take().into_iter().chain(troubles.into_iter().map(|trouble| trouble.remedy));
        why.what_to_do = Some(Vec::from_iter(remedies.chain(retention_remedies)).join("; also "));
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

/// Since when the group is watched, and its latest rebalances.
fn rebalances(Rebalances { since_ms, count, events }: &Rebalances) -> (Reason, Vec<Reason>) {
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
    (reason(Some(*since_ms), watched), latest.collect())
}

/// The index of the join of the member that departs at `index`.
fn join_of(events: &[GroupEvent], index: usize) -> Option<usize> {
    events[..index].iter().rposition(|join| join.cause == Cause::Joined && join.member == events[index].member)
}

/// For each join, the index of the departure that it makes up for. That member had joined earlier.
fn predecessors(events: &[GroupEvent]) -> Vec<Option<usize>> {
    let mut predecessors: Vec<Option<usize>> = vec![None; events.len()];
    // The latest first, so that the departures of an earlier scale-down claim no join of a loop.
    for (index, event) in events.iter().enumerate().rev() {
        if matches!(event.cause, Cause::Joined | Cause::Rejoined | Cause::Coordinator) {
            continue;
        }
        let own_join = join_of(events, index);
        let is_successor = |at: usize| {
            let join = &events[at];
            let is_same = join.client_id == event.client_id || join.client_host == event.client_host;
            let may_have_died = matches!(event.cause, Cause::SessionExpired | Cause::TooSlow)
                && event.unix_ms - join.unix_ms <= EXPIRY_MS
                && own_join.is_some_and(|own_join| {
                    at > own_join && join.unix_ms - events[own_join].unix_ms >= PROCESS_START_MS
                });
            let is_soon = join.unix_ms - event.unix_ms <= 2 * SHORT_LIFE_MS;
            join.cause == Cause::Joined && is_same && is_soon && (at > index || may_have_died)
        };
        if let Some(at) = (0..events.len()).find(|at| predecessors[*at].is_none() && is_successor(*at)) {
            predecessors[at] = Some(index);
        }
    }
    predecessors
}

impl<'h> Restarts<'h> {
    /// The longest chain that has not ended.
    fn find(events: &'h [GroupEvent], now_ms: i64) -> Option<Self> {
        let predecessors = predecessors(events);
        let chains = predecessors.iter().filter_map(|&latest| {
            let mut departures: Vec<&'h GroupEvent> = Vec::new();
            let mut next = latest;
            while let Some(index) = next
                && let Some(join) = join_of(events, index)
                && events[index].unix_ms - events[join].unix_ms <= SHORT_LIFE_MS
            {
                departures.push(&events[index]);
                next = predecessors[join];
            }
            departures.reverse();
            let [first, .., last] = departures.last_chunk::<LOOP_RESTARTS>()?;
            let has_ended = now_ms - last.unix_ms > LOOP_PAUSE_MS.max(last.unix_ms - first.unix_ms);
            (!has_ended).then_some(Self { departures })
        });
        chains.max_by_key(|chain| chain.departures.len())
    }

    fn latest(&self) -> &[&'h GroupEvent] {
        &self.departures[self.departures.len() - LOOP_RESTARTS..]
    }
}

impl Pace {
    /// From the partitions that were active when the group last advanced.
    fn of_group(partitions: &[PartitionHistory]) -> Self {
        let last_ms = partitions.iter().filter_map(|at| at.moved_ms).max().unwrap_or(0);
        let active = partitions.iter().filter(|at| at.moved_ms >= Some(last_ms - USUAL_WAIT_MS_MAX));
        active.fold(Self::default(), Self::with)
    }

    fn with(self, at: &PartitionHistory) -> Self {
        Self {
            wait_ms: self.wait_ms.max(at.usual_wait_ms).min(USUAL_WAIT_MS_MAX),
            interval_ms: self.interval_ms.into_iter().chain(at.commit_interval_ms).min(),
        }
    }

    fn is_stuck(&self, waited_ms: i64) -> bool {
        self.interval_ms.is_some_and(|ms| waited_ms >= ms.max(self.wait_ms).saturating_mul(2).max(STUCK_MS_MIN))
    }

    fn is_unexplained(&self, waited_ms: i64) -> bool {
        waited_ms >= (2 * self.wait_ms).max(UNEXPLAINED_MS_MIN)
    }
}

/// How long earlier members left a record unread that has waited since `since_ms`: the longest
/// interval between two events in which the group had members. An interval stops counting once as
/// much time has passed since its end, and at least `UNEXPLAINED_MS_MIN`.
fn earlier_wait_ms(events: &[GroupEvent], since_ms: i64, now_ms: i64) -> i64 {
    let waits = events.iter().zip(events.iter().skip(1)).filter_map(|(from, to)| {
        let had_members = match from.cause {
            Cause::Joined | Cause::Rejoined => true,
            // The group may have been paused.
            Cause::Coordinator => false,
            _ => !matches!(to.cause, Cause::Joined | Cause::Coordinator),
        };
        let waited_ms = to.unix_ms - from.unix_ms.max(since_ms);
        (had_members && now_ms - to.unix_ms <= waited_ms.max(UNEXPLAINED_MS_MIN)).then_some(waited_ms)
    });
    waits.max().unwrap_or(0)
}

/// A crash loop, or else the partitions that running members do not advance.
fn standstill(
    group: &str,
    state: &str,
    is_consumer: bool,
    history: &GroupHistory,
    reasons: &mut Vec<Reason>,
) -> Option<Trouble> {
    if state == PAUSED_STATE {
        return None;
    }
    let GroupHistory { now_ms, rebalances, has_offsets, partitions, .. } = history;
    let restarts = Restarts::find(&rebalances.events, *now_ms);
    // New members need time for their first commit.
    let settled_ms = rebalances.events.last().map_or(rebalances.since_ms, |event| event.unix_ms);
    // A group that its last member has just left by a crash is expected to get another.
    let has_crashed = rebalances.events.last().is_some_and(|event| event.cause == Cause::SessionExpired)
        && now_ms - settled_ms <= LOOP_PAUSE_MS;
    let group_pace = Pace::of_group(partitions);
    let mut stuck = Vec::new();
    let mut unexplained = Vec::new();
    for at in partitions {
        let Some(since_ms) = at.waiting_since_ms else { continue };
        let earlier_ms = earlier_wait_ms(&rebalances.events, since_ms, *now_ms);
        let waited_ms = match state {
            "Empty" if has_crashed => earlier_ms,
            "Empty" => 0,
            _ => earlier_ms.max(now_ms - since_ms.max(settled_ms)),
        };
        let is_overdue = at.is_committed && waited_ms >= STUCK_MS_MIN;
        if restarts.as_ref().is_some_and(|restarts| since_ms <= restarts.latest()[0].unix_ms) {
            stuck.push((since_ms, at));
        } else if is_overdue {
            let pace = group_pace.with(at);
            if pace.is_stuck(waited_ms) {
                stuck.push((since_ms, at));
            } else if pace.is_unexplained(waited_ms) {
                unexplained.push((since_ms, at));
            }
        }
    }
    stuck.sort_by_key(|(since_ms, at)| (!at.is_committed, *since_ms));
    let describe_wait = |&(since_ms, at): &(i64, &PartitionHistory)| {
        if !at.is_committed {
            return format!("{} has no commit, and its first record is at offset {}", at.id, at.offset);
        }
        let is_passed = partitions.iter().any(|other| other.moved_ms > Some(since_ms.midpoint(*now_ms)));
        let others = if is_passed { " while other partitions advance" } else { "" };
        format!("{} has stayed at offset {} for {}{others}", at.id, at.offset, span(now_ms - since_ms))
    };
    for other in stuck.iter().take(PARTITIONS_LISTED_MAX).skip(1) {
        reasons.push(reason(
            None,
            format!("{}; if only that record is bad, {}", describe_wait(other), commands(group, other.1)),
        ));
    }
    let first = stuck.first().map(|first| match stuck.len() - 1 {
        0 => describe_wait(first),
        others => format!("{}, and {} too", describe_wait(first), counted(others, "other partition")),
    });
    let crash_loop = restarts.filter(|restarts| {
        let has_vanished = restarts.latest().iter().all(|event| event.cause == Cause::SessionExpired);
        first.is_some() || (is_consumer && !has_offsets) || has_vanished
    });
    if crash_loop.is_none() && first.is_none() {
        let longest = unexplained.iter().min_by_key(|(since_ms, _)| *since_ms)?;
        return Some(Trouble {
            summary: format!("not advancing: {}", describe_wait(longest)),
            remedy: "read the consumer's log, unless it is set to commit that rarely".to_owned(),
        });
    }
    let mut remedy = vec![
        match stuck.is_empty() {
            true => {
                "read the consumer's log, and fix the application or roll it back if it fails at its start, or is \
                     killed for lack of memory"
            }
            false => "read the consumer's log, and fix the application or roll it back if it fails on any record",
        }
        .to_owned(),
    ];
    if crash_loop.is_some() && is_consumer {
        let pause = shell::command("rookery group pause {}", &[&group]);
        remedy.push(format!("meanwhile, `{pause}` keeps it from processing the same records again"));
    }
    if stuck.len() > 1 && stuck.len() == partitions.len() {
        remedy.push("every partition is stuck, so a skip may only discard good records".to_owned());
    }
    if let Some((_, at)) = stuck.first() {
        remedy.push(format!("only if it fails on one bad record, which may be a later one: {}", commands(group, at)));
    }
    let summary = match crash_loop {
        Some(restarts) => format!(
            "{CRASH_LOOP}: {} has restarted {} times in {}{}",
            client(restarts.latest()[LOOP_RESTARTS - 1]),
            restarts.departures.len(),
            span(now_ms - restarts.departures[0].unix_ms),
            first.map(|first| format!("; {first}")).unwrap_or_default()
        ),
        None => format!("stuck: {}", first?),
    };
    Some(Trouble { summary, remedy: remedy.join("; ") })
}

/// The commands that show and skip the record at which a partition is stuck.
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

/// The offsets that were deleted before the group read them, unless that was long ago.
fn loss(history: &GroupHistory, reasons: &mut Vec<Reason>) -> Option<Trouble> {
    let mut lost: Vec<_> = history.partitions.iter().filter(|at| at.deleted > 0).collect();
    lost.sort_by_key(|at| -at.deleted);
    for at in lost.iter().take(PARTITIONS_LISTED_MAX) {
        let text = format!("retention or an admin had deleted {} of {} unread", counted(at.deleted, "offset"), at.id);
        let doubt = if at.may_be_markers { ", possibly only transaction markers or aborted records" } else { "" };
        reasons.push(reason(Some(at.deleted_ms), text + doubt));
    }
    lost.retain(|at| !at.may_be_markers);
    let has_gap = lost.iter().any(|at| matches!(at.threat, Some(Threat::Deleted { .. })));
    if !has_gap && lost.iter().all(|at| history.now_ms - at.deleted_ms > LOSS_REPORTED_MS) {
        return None;
    }
    let total = lost.iter().map(|at| at.deleted).fold(0, i64::saturating_add);
    let place = if let [only] = lost[..] { only.id.to_string() } else { counted(lost.len(), "partition") };
    let gaps = lost.iter().filter_map(|at| match at.threat? {
        Threat::Deleted { records } => Some(records),
        Threat::Age { .. } | Threat::Size { .. } => None,
    });
    let (in_lag, next) = match gaps.fold(0, u64::saturating_add) {
        0 => (String::new(), "the group has moved on, and the loss is reported for an hour"),
        gap => (format!("; the lag includes {gap} of them"), "the consumers continue where auto.offset.reset says"),
    };
    Some(Trouble {
        summary: format!("records lost: {} deleted unread in {place}{in_lag}", counted(total, "offset")),
        remedy: format!("produce the deleted records again if the group still needs them; {next}"),
    })
}

/// The partition whose unread records are closest to their deletion by retention.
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
    /// partition waiting since a second. The group commits every `pace` seconds; 0 if unknown.
    fn summary(state: &str, events: &[(i64, Cause, u64)], waiting_since: Option<i64>, pace: i64) -> String {
        summary_of(state, true, &history(events, waiting_since, pace))
    }

    fn summary_of(state: &str, is_consumer: bool, history: &GroupHistory) -> String {
        standstill("g", state, is_consumer, history, &mut Vec::new()).map(|trouble| trouble.summary).unwrap_or_default()
    }

    fn history(events: &[(i64, Cause, u64)], waiting_since: Option<i64>, pace: i64) -> GroupHistory {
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
            committed_ms: None,
            lag_ms: None,
            waiting_since_ms: waiting_since.map(|second| second * 1000),
            usual_wait_ms: pace * 1000,
            commit_interval_ms: (pace > 0).then_some(pace * 1000),
            moved_ms: None,
            deleted: 0,
            deleted_ms: 0,
            may_be_markers: false,
            threat: None,
            is_held: false,
        };
        let rebalances = Rebalances { events: events.iter().map(event).collect(), ..Rebalances::default() };
        GroupHistory {
            now_ms: 1_000_000,
            rebalances,
            has_offsets: true,
            partitions: vec![partition],
            is_partial: false,
        }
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
    fn a_partition_stays_stuck_when_a_session_expires() {
        let events = [(900, Joined, 1), (996, SessionExpired, 1)];
        for state in ["Stable", "Empty"] {
            assert!(summary(state, &events, Some(900), 5).starts_with("stuck: "), "{state}");
        }
        let stopped = [(100, Joined, 1), (200, Left, 1), (996, Joined, 2)];
        assert_eq!(summary("Stable", &stopped, Some(300), 5), "", "it had no members");
    }

    #[test]
    fn a_crash_loop_calls_for_a_fix_and_a_pause_before_a_skip() {
        let history = history(&restarts(960, Left), Some(950), 0);
        let remedy = standstill("g", "Empty", true, &history, &mut Vec::new()).unwrap().remedy;
        let places = ["roll it back", "group pause g", "one bad record", "group skip g"].map(|part| remedy.find(part));
        assert!(places[0].is_some() && places.is_sorted(), "{remedy}");
    }

    #[test]
    fn a_list_marks_a_stuck_group_unless_it_is_paused() {
        let history = history(&[], Some(960), 5);
        let kinds =
            |state| Vec::from_iter(group_troubles("g", state, "consumer", &history).into_iter().map(|it| it.kind));
        assert_eq!(kinds("Stable"), ["stuck"]);
        assert!(kinds(PAUSED_STATE).is_empty());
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
    fn two_deployments_of_a_group_without_offsets_are_no_crash_loop() {
        for cause in [Left, SessionExpired] {
            let deployment = |start: i64, old: u64| {
                let pod = move |pod: u64| (start + 10 * pod as i64, old + pod);
                (0..3).map(pod).flat_map(move |(at, member)| [(at, cause, member), (at + 1, Joined, member + 10)])
            };
            let events = Vec::from_iter(deployment(700, 0).chain(deployment(970, 10)));
            let mut history = GroupHistory { has_offsets: false, ..history(&events, Some(0), 0) };
            history.partitions[0].is_committed = false;
            assert_eq!(summary_of("Stable", true, &history), "", "{cause:?}");
        }
    }

    #[test]
    fn missing_offsets_show_a_crash_loop_only_of_consumers() {
        let history = GroupHistory { has_offsets: false, ..history(&restarts(960, Left), None, 0) };
        assert!(summary_of("Empty", true, &history).starts_with("crash loop"));
        assert_eq!(summary_of("Empty", false, &history), "");
    }

    #[test]
    fn a_consumer_that_returns_before_its_session_expires_is_in_a_crash_loop() {
        let joins = (0..4).map(|member| (900 + 10 * member as i64, Joined, member));
        let expiries = (0..3).map(|member| (950 + 10 * member as i64, SessionExpired, member));
        assert!(summary("Stable", &Vec::from_iter(joins.chain(expiries)), None, 0).contains("restarted 3 times"));
    }

    #[test]
    fn a_slow_or_unknown_pace_is_no_reason_to_skip_a_record() {
        assert_eq!(summary("Stable", &[], Some(400), 600), "");
        assert_eq!(summary("Stable", &[], Some(900), 0), "");
        let trouble = standstill("g", "Stable", true, &history(&[], Some(870), 0), &mut Vec::new()).unwrap();
        assert!(trouble.summary.starts_with("not advancing: t-1 has stayed") && !trouble.remedy.contains("skip"));

        let mut passed = history(&[], Some(960), 0);
        let other = history(&[], None, 5).partitions.remove(0);
        passed.partitions.push(PartitionHistory { moved_ms: Some(998_000), ..other });
        let expected = "stuck: t-1 has stayed at offset 96 for 40 seconds while other partitions advance";
        assert_eq!(summary_of("Stable", true, &passed), expected);
    }

    #[test]
    fn a_gap_that_may_be_markers_is_shown_but_is_no_trouble() {
        let mut history = history(&[], None, 0);
        history.partitions[0].deleted = 3;
        assert!(loss(&history, &mut Vec::new()).is_some());
        history.partitions[0].may_be_markers = true;
        let mut reasons = Vec::new();
        assert!(loss(&history, &mut reasons).is_none());
        assert!(reasons[0].text.contains("3 offsets of t-1 unread, possibly only transaction markers"));
    }

    #[test]
    fn a_partition_is_stuck_only_beyond_the_usual_wait_of_settled_members() {
        assert_eq!(summary("Stable", &[], Some(960), 5), "stuck: t-1 has stayed at offset 96 for 40 seconds");
        assert_eq!(summary("Stable", &[], Some(960), 60), "");
        assert_eq!(summary("Stable", &[(990, Joined, 1)], Some(0), 0), "");
        assert_eq!(summary("Empty", &[], Some(0), 0), "");
    }
}
