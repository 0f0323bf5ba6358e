//! Polls a mirror until its topics reach a goal, and prints what it waits for.
//!
//! A topic has *switched* once a promotion or failover has made it writable here. It has *returned*
//! once its later records are copied back to the source cluster.

use super::MirrorScope;
use crate::http::{HttpAddress, Typed};
use crate::output::say;
use crate::reassign::waiting::across_restarts;
use anyhow::{Result, bail};
use rookery_api::{MirrorPlan, MirrorStatus, MirrorTopicStatus};
use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);
const NOTICE_INTERVAL_MIN: Duration = Duration::from_secs(2);
const NOTICE_INTERVAL_MAX: Duration = Duration::from_secs(30);
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The wait for the first group offsets, which an open transaction on the source holds back. The
/// status then names it.
const FIRST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Has the records that the source had when the wait began. Under traffic, lag is never zero.
    CaughtUp,
    Switched,
    Returned,
}

/// Spaces polls and notices further apart the longer a wait lasts.
pub(super) struct Poller {
    began: Instant,
    next_notice: Duration,
}

impl Poller {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), next_notice: NOTICE_INTERVAL_MIN }
    }

    pub(super) fn pause(&mut self, notice: &str) {
        let waited = self.began.elapsed();
        if waited >= self.next_notice {
            say(notice);
            self.next_notice = waited + (waited / 2).clamp(NOTICE_INTERVAL_MIN, NOTICE_INTERVAL_MAX);
        }
        sleep((waited / 20).clamp(POLL_MIN, POLL_MAX));
    }
}

/// Returns the status once `goal` is reached. Fails if the goal cannot be reached without an
/// operator.
pub(super) fn until(
    http: &HttpAddress,
    scope: &MirrorScope,
    goal: Goal,
    with_partitions: bool,
) -> Result<Typed<MirrorStatus>> {
    let mut poller = Poller::new();
    let mut caught_up_after = None;
    loop {
        let waited = poller.began.elapsed();
        let status = across_restarts(|| scope.status(http, with_partitions))?;
        let lacks_offsets = goal == Goal::CaughtUp
            && status.groups.read_ms.is_none()
            && status.topics.iter().any(|topic| topic.state == "mirroring");
        match obstacle(scope, &status, goal, waited)? {
            None if lacks_offsets && waited < *caught_up_after.get_or_insert(waited) + FIRST_OFFSETS_TIMEOUT => {
                poller.pause("waiting: the first copy of group offsets");
            }
            None => return Ok(status),
            Some(cause) => poller.pause(&format!("waiting: {cause}")),
        }
    }
}

/// Gives a new mirror time to create its topics, so that the next command covers all of them.
pub(super) fn for_planned_topics(http: &HttpAddress, scope: &MirrorScope, plan: &MirrorPlan) {
    let mut poller = Poller::new();
    while poller.began.elapsed() < CREATION_TIMEOUT
        && let Ok(status) = scope.status(http, false)
    {
        let known: BTreeSet<_> = status.topics.iter().map(|topic| &topic.name).collect();
        let Some(topic) = plan.topics.iter().find(|topic| !known.contains(&topic.name)) else { return };
        poller.pause(&format!("waiting: topic {} is not created yet", topic.name));
    }
}

/// What the wait is still for; `None` once `goal` is reached.
fn obstacle(scope: &MirrorScope, mirror: &MirrorStatus, goal: Goal, waited: Duration) -> Result<Option<String>> {
    let is_closed = mirror.phase == "closed";
    if goal != Goal::CaughtUp || is_closed {
        scope.check_topics(mirror)?;
    }
    let mut pending = Vec::new();
    let mut topics: Vec<_> = mirror.topics.iter().filter(|topic| topic.is_created() || !is_closed).collect();
    // A topic that stops cancels the promotion of the others, so it has the cause.
    topics.sort_by_key(|topic| topic.state != "stopped");
    for topic in topics {
        // Keep waiting for a topic that is not created yet. Failing here would hide that the
        // promotion continues, and may later block writes on the source.
        let is_awaited = goal == Goal::Switched && mirror.phase == "promoting" && !topic.is_created();
        if is_awaited || !has_reached(topic, goal, waited)? {
            pending.push(topic);
        }
    }
    let cause = |topic: &MirrorTopicStatus| topic.error.clone().or_else(|| topic.waiting_for.clone());
    if let Some(topic) = pending.iter().copied().max_by_key(|topic| (cause(topic).is_some(), topic.lag.records)) {
        let cause = cause(topic).unwrap_or_else(|| format!("{}, {}", topic.state, topic.lag));
        let others = if pending.len() > 1 { format!("; other topics: {}", pending.len() - 1) } else { String::new() };
        return Ok(Some(format!("topic {}: {cause}{others}", topic.name)));
    }
    let cause = match goal {
        _ if is_closed => None,
        Goal::CaughtUp => match scope.missing(mirror) {
            Some(topic) => Some(format!("the mirror has no topic {topic} yet")),
            None => (scope.topics.is_empty() && mirror.lag.records.is_none())
                .then(|| "the source's topics are not listed yet".to_owned()),
        },
        Goal::Switched if scope.topics.is_empty() && mirror.phase == "promoting" => {
            Some("the last copy of the source's metadata".to_owned())
        }
        Goal::Switched | Goal::Returned => None,
    };
    // The coordinator reports what it waits for as a notice about the mirror itself.
    let notice = mirror.findings.iter().find(|finding| finding.kind == "source" && finding.subject == mirror.name);
    let finding = notice.or_else(|| mirror.findings.iter().find(|finding| finding.is_error));
    Ok(cause.map(|cause| cause + &finding.map(|finding| format!("; {finding}")).unwrap_or_default()))
}

fn has_reached(topic: &MirrorTopicStatus, goal: Goal, waited: Duration) -> Result<bool> {
    let MirrorTopicStatus { name, state, lag, error, .. } = topic;
    Ok(match (goal, state.as_str()) {
        (Goal::Returned, "finishing_return") => false,
        (Goal::Returned, "promoted" | "failed_over" | "returning") => bail!("the return of topic {name} was cancelled"),
        // A return of the whole mirror leaves out the topics that have not switched.
        (Goal::Returned, _) => true,
        (_, "stopped") => bail!("topic {name} has stopped: {}", error.as_deref().unwrap_or("cause unknown")),
        (Goal::Switched, "mirroring" | "paused") => bail!("the promotion of topic {name} was cancelled"),
        (Goal::CaughtUp, "paused") => bail!("topic {name} is paused"),
        (Goal::CaughtUp, "mirroring" | "promoting" | "returning" | "finishing_return") => {
            let is_recent = lag.seconds.map_or(lag.records == Some(0), |seconds| seconds <= waited.as_secs_f64());
            let is_first_copy = !topic.has_switched() && topic.caught_up_ms.is_none();
            error.is_none() && !is_first_copy && lag.records.is_some() && is_recent
        }
        _ => topic.has_switched(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_api::{MirrorFinding, MirrorLag};

    fn topic(state: &str, records: Option<i64>, seconds: Option<f64>) -> MirrorTopicStatus {
        let lag = MirrorLag { records, seconds, ..Default::default() };
        MirrorTopicStatus { state: state.into(), lag, caught_up_ms: Some(0), ..Default::default() }
    }

    #[test]
    fn a_copy_has_caught_up_once_it_is_younger_than_the_wait() {
        let is_done = |records, seconds| {
            has_reached(&topic("mirroring", records, seconds), Goal::CaughtUp, Duration::from_secs(5)).unwrap()
        };
        assert!(is_done(Some(900), Some(4.0)));
        assert!(!is_done(Some(0), Some(6.0)) && !is_done(Some(900), None) && !is_done(None, None));
    }

    #[test]
    fn a_promotion_prints_what_its_coordinator_waits_for() {
        let message = "the promotion waits for the ACLs".to_owned();
        let findings = vec![MirrorFinding { kind: "source".into(), subject: "m".into(), message, is_error: false }];
        let mirror = MirrorStatus { name: "m".into(), phase: "promoting".into(), findings, ..Default::default() };
        let cause = obstacle(&MirrorScope::whole("m"), &mirror, Goal::Switched, Duration::ZERO).unwrap().unwrap();
        assert!(cause.ends_with("waits for the ACLs"), "{cause}");
    }

    #[test]
    fn a_promotion_fails_with_its_stopped_topic_but_waits_for_an_uncreated_one() {
        let wait = |phase: &str, states: [(&str, i32); 2]| {
            let topics = states
                .map(|(state, partition_count)| MirrorTopicStatus { partition_count, ..topic(state, None, None) });
            let mirror = MirrorStatus { phase: phase.into(), topics: topics.into(), ..Default::default() };
            obstacle(&MirrorScope::whole("m"), &mirror, Goal::Switched, Duration::ZERO)
        };
        assert!(wait("active", [("mirroring", 1), ("stopped", 1)]).unwrap_err().to_string().contains("has stopped"));
        assert!(wait("promoting", [("promoting", 1), ("stopped", 0)]).unwrap().is_some());
    }

    #[test]
    fn a_wait_fails_if_only_an_operator_can_end_it() {
        for (state, goal) in [("stopped", Goal::CaughtUp), ("mirroring", Goal::Switched), ("promoted", Goal::Returned)]
        {
            assert!(has_reached(&topic(state, Some(0), Some(0.0)), goal, Duration::ZERO).is_err(), "{state}");
        }
    }
}
