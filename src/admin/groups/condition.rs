//! Measures the groups on one page of the list: their lag in seconds, their troubles, and the dead
//! letters of queues (share groups). That takes a few requests for each group, so it runs only with
//! the query parameter `measure`.

use crate::Caller;
use crate::positions::group_history;
use crate::queues::{CONCURRENCY, describe_risk, pending_dead_letters, shares_dead_letter_topic, topic_name};
use crate::why::group_troubles;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use rookery_api::{GroupCondition, GroupTrouble, MEASURED_GROUPS_MAX};
use rookery_client::share_groups::{self, WITHOUT_LAG};
use rookery_coordinator::group::summary::GroupSummary;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::record::AclOperation::Describe;
use rookery_security::acl::Action;
use rookery_share::manager::Threat;
use rookery_share::rpc::ReaderKind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// For the whole page. A little more than one coordinator waits for a silent leader.
const TIME_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct GroupMeasurement {
    pub condition: GroupCondition,
    /// The topics that the group reads, also without a commit.
    pub topics: BTreeSet<TopicName>,
}

/// One result for each of the first groups; `None` if its coordinator has not responded in time.
/// With `topic`, the lag and the troubles of a consumer group are those in that topic.
pub(super) async fn measure(
    caller: &Caller,
    groups: &[GroupSummary],
    topic: Option<&str>,
) -> Vec<Option<GroupMeasurement>> {
    let groups = &groups[..groups.len().min(MEASURED_GROUPS_MAX)];
    let deadline = Instant::now() + TIME_LIMIT;
    let mut requests = Vec::new();
    for group in groups {
        requests.push(timeout_at(deadline, measure_group(caller, group, topic)));
    }
    let results = stream::iter(requests).buffered(CONCURRENCY).collect::<Vec<_>>();
    let (results, mut troubles) = tokio::join!(results, queue_troubles(caller, groups));
    let mut all = Vec::new();
    for (group, result) in groups.iter().zip(results) {
        let mut measured = result.ok().flatten();
        if let Some(measured) = &mut measured {
            measured.condition.troubles.extend(troubles.remove(&*group.id).unwrap_or_default());
        }
        all.push(measured);
    }
    all
}

fn is_queue(group: &GroupSummary) -> bool {
    group.group_type == "share"
}

async fn measure_group(caller: &Caller, group: &GroupSummary, topic: Option<&str>) -> Option<GroupMeasurement> {
    if is_queue(group) {
        let (lag_seconds, dead_letter_count) =
            tokio::join!(queue_lag_seconds(caller, &group.id, topic), pending_dead_letters(caller, &group.id));
        let shares_dead_letters = dead_letter_count > Some(0) && shares_dead_letter_topic(&caller.image(), &group.id);
        let condition = GroupCondition { lag_seconds, troubles: Vec::new(), dead_letter_count, shares_dead_letters };
        return Some(GroupMeasurement { condition, topics: BTreeSet::new() });
    }
    let mut history = group_history(caller, &group.id).await?;
    history.partitions.retain(|at| topic.is_none_or(|topic| topic == &*at.id.topic));
    let lags: Option<Vec<i64>> = history.partitions.iter().map(|at| at.lag_ms).collect();
    let condition = GroupCondition {
        lag_seconds: lags.filter(|_| !history.is_partial).and_then(largest_seconds),
        troubles: group_troubles(&group.id, &group.state, &group.protocol_type, &history),
        ..Default::default()
    };
    Some(GroupMeasurement { condition, topics: history.partitions.into_iter().map(|at| at.id.topic).collect() })
}

fn largest_seconds(lags_ms: Vec<i64>) -> Option<f64> {
    lags_ms.into_iter().max().map(|ms| ms as f64 / 1000.0)
}

async fn queue_lag_seconds(caller: &Caller, queue: &str, topic: Option<&str>) -> Option<f64> {
    let offsets = caller.kafka().share_offsets(queue, WITHOUT_LAG).await.ok()?;
    let mut starts = share_groups::start_offsets(offsets).ok()?;
    starts.retain(|id, _| topic.is_none_or(|topic| topic == &*id.topic));
    let count = starts.len();
    let starts: Vec<_> = starts.into_iter().map(|(id, offset)| (id, Some(offset))).collect();
    let router = caller.share_router().ok()?;
    let lags = router.lags_ms(ReaderKind::Queue, queue, starts).await;
    if lags.len() < count {
        return None;
    }
    largest_seconds(lags.into_values().collect())
}

/// The stalls and retention risks that the brokers report, by queue.
async fn queue_troubles(caller: &Caller, groups: &[GroupSummary]) -> BTreeMap<String, Vec<GroupTrouble>> {
    let mut troubles = BTreeMap::<String, Vec<GroupTrouble>>::new();
    let Some(router) = caller.share_router().ok().filter(|_| groups.iter().any(is_queue)) else { return troubles };
    let image = caller.image();
    let brokers: Vec<_> = image.cluster.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id()).collect();
    let mut requests = Vec::new();
    for broker in brokers {
        requests.push(router.stalled(broker));
    }
    let (stalls, risks) = tokio::join!(join_all(requests), router.retention_risks(None));
    let mut add = |queue: &str, topic: TopicId, kind: &str, text: String| {
        let found = troubles.entry(queue.to_owned()).or_default();
        if caller.may(Action::topic(Describe, topic_name(&image, topic))) && found.iter().all(|it| it.kind != kind) {
            found.push(GroupTrouble { kind: kind.to_owned(), summary: format!("{kind}: {text}") });
        }
    };
    for stall in stalls.into_iter().flatten().flatten() {
        let topic = stall.partition.topic_id;
        // Its reason can name the dead-letter topic, which the caller may not be allowed to see.
        let text = format!("{}-{} needs attention", topic_name(&image, topic), stall.partition.partition);
        add(&stall.group, topic, "stalled", text);
    }
    for risk in &risks {
        let kind = if matches!(risk.threat, Threat::Deleted { .. }) { "records lost" } else { "at risk" };
        add(&risk.group, risk.topic_id, kind, describe_risk(risk, &image));
    }
    troubles
}
