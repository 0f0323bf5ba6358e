//! What health and `rookery why` report about mirrors, which copy topics from another cluster. It
//! is derived from their status.
//!
//! A mirror's problem is `at risk`, never `degraded`: an unreachable source must not hold up a
//! rolling restart of this cluster.

use super::disclosure;
use crate::extract::Path;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use rookery_api::{HealthCheck, HealthStatus, MirrorStatus, MirrorTopicStatus, Reason, Why};
use rookery_base::text::escape;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_raft::shell;
use std::time::Duration;
use tokio::time::timeout;
use utoipa_axum::router::OpenApiRouter;

const CHECK_NAME: &str = "mirrors";
/// The lag from which a topic needs attention, unless it is catching up in its first copy.
const LAG_SECONDS_MAX: f64 = 60.0;
/// Health and `why partition` do not wait longer for a mirror's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const REASONS_MAX: usize = 20;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(why_mirror))
}

fn topic_problem(topic: &MirrorTopicStatus) -> Option<String> {
    let is_behind = topic.state == "mirroring"
        && (topic.caught_up_ms.is_some() || topic.lag.remaining_seconds.is_none())
        && topic.lag.seconds.is_some_and(|seconds| seconds > LAG_SECONDS_MAX);
    let cause = topic.error.clone().or_else(|| is_behind.then(|| topic.lag.to_string()))?;
    Some(format!("topic {} ({}): {cause}", topic.name, topic.state))
}

fn problems(mirror: &MirrorStatus) -> Vec<String> {
    let findings = mirror.findings.iter().filter(|finding| finding.is_error).map(ToString::to_string);
    findings.chain(mirror.topics.iter().filter_map(topic_problem)).collect()
}

fn condition(text: String) -> Reason {
    Reason { time: None, event: None, text: escape(&text).into_owned() }
}

/// `None` in a cluster without mirrors.
pub async fn check(caller: &Caller) -> Option<HealthCheck> {
    let Ok(mirrors) = timeout(STATUS_TIMEOUT, disclosure::list(caller)).await else {
        return Some(HealthCheck::new(CHECK_NAME, HealthStatus::AtRisk, "state unknown: a broker does not respond"));
    };
    mirrors.ok().filter(|mirrors| !mirrors.is_empty()).map(|mirrors| assess(&mirrors))
}

/// Includes the notices that schemas or users may be missing, which the lag does not show.
fn healthy_summary(mirror: &MirrorStatus) -> String {
    let schemas = mirror.findings.iter().find(|finding| finding.kind == "topic" && finding.subject == SCHEMAS_TOPIC);
    let users = mirror.findings.iter().find(|finding| finding.kind == "user" && !mirror.settings.users);
    let notices: String = schemas.into_iter().chain(users).map(|finding| format!(" ({finding})")).collect();
    format!("{}: {}{notices}", mirror.name, mirror.summary())
}

fn assess(mirrors: &[MirrorStatus]) -> HealthCheck {
    let mut all = mirrors.iter().flat_map(|mirror| problems(mirror).into_iter().map(move |text| (&mirror.name, text)));
    let Some((name, first)) = all.next() else {
        let summaries: Vec<_> = mirrors.iter().map(healthy_summary).collect();
        return HealthCheck::new(CHECK_NAME, HealthStatus::Healthy, summaries.join("; "));
    };
    let others = match all.count() {
        0 => String::new(),
        count => format!("; other problems: {count}"),
    };
    let affected = mirrors.iter().flat_map(|mirror| &mirror.topics).filter(|topic| topic_problem(topic).is_some());
    HealthCheck::new(CHECK_NAME, HealthStatus::AtRisk, format!("mirror {name}: {}{others}", escape(&first)))
        .with_repair(format!("`{}`", shell::command("rookery why mirror {}", &[name])))
        .with_topics(&affected.map(|topic| topic.name.as_str()).collect::<Vec<_>>())
}

fn remedy(mirror: &str, topic: &MirrorTopicStatus) -> Option<String> {
    let [resync, failover, resume] = ["resync", "failover", "resume"]
        .map(|action| shell::command("rookery mirror {} {} {}", &[&action, &mirror, &topic.name]));
    match topic.state.as_str() {
        "stopped" if topic.is_created() => Some(format!(
            "`{resync}` follows the source again and removes the records that differ; \
             `{failover}` keeps this copy and makes it writable"
        )),
        "paused" => Some(format!("`{resume}` continues the copy")),
        _ => None,
    }
}

/// Explain why a mirror is behind, has stopped or waits
#[utoipa::path(get, path = "/admin/v1/why/mirrors/{mirror}", responses((status = 200, body = Why)))]
async fn why_mirror(caller: Caller, Path(name): Path<String>) -> Result<Json<Why>, Problem> {
    let with_partitions = false;
    let mirror = disclosure::status(&caller, &name, with_partitions).await?;
    let mut reasons = problems(&mirror);
    let omitted = reasons.len().saturating_sub(REASONS_MAX);
    reasons.truncate(REASONS_MAX);
    let status = shell::command("rookery mirror status {}", &[&name]);
    reasons.extend((omitted > 0).then(|| format!("`{status}` lists {omitted} more")));
    let wait = |topic: &MirrorTopicStatus| Some(format!("topic {}: {}", topic.name, topic.waiting_for.as_ref()?));
    let of_groups = mirror.groups.waiting_for.as_ref().map(|cause| format!("group offsets: {cause}"));
    let image = caller.image();
    let last_event = image.events.iter().rev().find(|(_, event)| event.what.mirror() == Some(name.as_str()));
    let why = Why {
        subject: format!("mirror {name}"),
        healthy: reasons.is_empty(),
        summary: mirror.summary(),
        because: reasons.into_iter().map(condition).collect(),
        context: Vec::new(),
        waiting_for: mirror.topics.iter().find_map(wait).or(of_groups),
        what_to_do: mirror.topics.iter().find_map(|topic| remedy(&name, topic)),
        last_event: last_event.map(|(number, event)| crate::events::view(number, event)),
        node_id: caller.node_id().0,
        applied_index: image.offset.0,
    };
    Ok(crate::why::routes::mark_if_outdated(&caller, why))
}

/// A topic that belongs to a mirror, for `why partition`.
pub struct TopicInMirror {
    mirror: String,
    topic: MirrorTopicStatus,
}

impl TopicInMirror {
    pub async fn find(caller: &Caller, topic: &str) -> Option<Self> {
        let image = caller.image();
        let mirror = image.mirrors().topic(image.topics.by_name(topic)?.id)?.mirror.clone();
        let with_partitions = false;
        let status = timeout(STATUS_TIMEOUT, disclosure::status(caller, &mirror, with_partitions)).await.ok()?.ok()?;
        Some(Self { mirror, topic: status.topics.into_iter().find(|status| status.name == topic)? })
    }

    pub fn explain(self, why: &mut Why) {
        let Self { mirror, topic } = self;
        let mut state = format!("the topic's state in mirror {mirror} is {}", topic.state);
        // Only a promotion or a failover (a switch) makes the copy writable.
        if !topic.has_switched() {
            state = format!("{state}, so it refuses writes; {}", topic.lag);
        }
        why.because.push(condition(state));
        if let Some(problem) = topic_problem(&topic) {
            why.healthy = false;
            why.summary = format!("{}; its mirror needs attention", why.summary.trim_start_matches("healthy: "));
            why.because.push(condition(problem));
        }
        why.what_to_do = why.what_to_do.take().or_else(|| remedy(&mirror, &topic));
        why.waiting_for = why.waiting_for.take().or(topic.waiting_for);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_api::MirrorLag;

    #[test]
    fn lag_is_a_risk_unless_it_shrinks_in_the_first_copy() {
        let status = |caught_up_ms, remaining_seconds| {
            let lag = MirrorLag { seconds: Some(61.0), remaining_seconds, ..Default::default() };
            let topic = MirrorTopicStatus { state: "mirroring".into(), lag, caught_up_ms, ..Default::default() };
            assess(&[MirrorStatus { topics: vec![topic], ..Default::default() }]).status
        };
        assert_eq!(status(None, Some(9.0)), HealthStatus::Healthy);
        assert_eq!([status(None, None), status(Some(1), Some(9.0))], [HealthStatus::AtRisk; 2]);
    }
}
