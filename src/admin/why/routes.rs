//! The routes of the event log (`/admin/v1/events`) and of the explanations that quote it
//! (`/admin/v1/why`).

use crate::backlog::{Backlog, OVERDUE_MINUTES, skip_markers};
use crate::events::{self, EventPage, EventQuery};
use crate::extract::{Path, Query};
use crate::kafka::Kafka;
use crate::mirrors::diagnosis::TopicInMirror;
use crate::named::number;
use crate::positions::{Positions, group_history, lag_seconds, partial_offsets, positions_in};
use crate::routing::routes;
use crate::stalls::ClusterStalls;
use crate::transactions::explanation;
use crate::why::disclosure::{add_omission, blocking_transactions, shows_topic};
use crate::why::hold_advice::TopicConfigs;
use crate::why::{self, GroupState, Scene, Why};
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::State;
use futures_util::future::OptionFuture;
use rookery_client::group_description::{GroupDescription, GroupType};
use rookery_client::{ClientError, LATEST};
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::{EventsImage, MetadataImage};
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use utoipa_axum::router::OpenApiRouter;

/// Limits each request to the coordinator, which may itself be why the group is stuck.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(event_page))
        .routes(routes!(why_partition))
        .routes(routes!(why_broker))
        .routes(routes!(why_group))
        .routes(routes!(why_tiering))
}

/// List recent cluster events and their causes
///
/// A page has up to 1,000 events. `next` is never null, so a client can poll with it.
#[utoipa::path(get, path = "/admin/v1/events", params(EventQuery), responses((status = 200, body = EventPage)))]
async fn event_page(caller: Caller, Query(query): Query<EventQuery>) -> Result<Json<EventPage>, Problem> {
    events::page(&visible_events(&caller, &caller.image()), &query).map(Json)
}

/// The event log without the config values that the caller may not describe.
fn visible_events(caller: &Caller, image: &MetadataImage) -> EventsImage {
    image
        .events
        .with_configs_of(|of| caller.may(Action::configs(AclOperation::DescribeConfigs, Some(of.kind), &of.name)))
}

/// This node's view of the cluster, with only the events' values that the caller may see.
async fn visible_scene(caller: &Caller) -> Scene {
    let mut scene = caller.view().scene().await;
    Arc::make_mut(&mut scene.image).events = visible_events(caller, &scene.image);
    scene
}

/// Explain the state of a partition
#[utoipa::path(get, path = "/admin/v1/why/partitions/{topic}/{partition}", responses((status = 200, body = Why)))]
async fn why_partition(caller: Caller, Path((topic, partition)): Path<(String, String)>) -> Result<Json<Why>, Problem> {
    let partition = number("partition", &partition)?;
    let id = TopicPartition { topic: topic.as_str().into(), partition };
    let may_diagnose = caller.may_diagnose();
    let (scene, blocking, stalls, mirrored, tiered) = tokio::join!(
        visible_scene(&caller),
        blocking_transactions(&caller, vec![id]),
        ClusterStalls::of_partition(&caller, &topic, partition),
        OptionFuture::from(may_diagnose.then(|| TopicInMirror::find(&caller, &topic))),
        OptionFuture::from(may_diagnose.then(|| why::tiering::partition_status(&caller, &topic, partition)))
    );
    let mut why = why::partition(&scene, &topic, partition, &stalls)?;
    if let Some(found) = scene.image.topics.by_name(&topic).filter(|_| !may_diagnose) {
        if scene.image.mirrors().topic(found.id).is_some() {
            add_omission(&mut why, "the mirror of this topic, which may refuse writes");
        }
        if scene.image.is_tiered(found.id) {
            add_omission(&mut why, "the tiered storage of this topic");
        }
    }
    if let Some(mirrored) = mirrored.flatten() {
        mirrored.explain(&mut why);
    }
    if let Some(status) = tiered.flatten() {
        why::tiering::explain_partition(&scene, status, &mut why);
    }
    Ok(mark_if_outdated(&caller, explanation::explain(&blocking, stalls.explain(why))))
}

/// Explain the state of a broker
#[utoipa::path(get, path = "/admin/v1/why/brokers/{broker}", responses((status = 200, body = Why)))]
async fn why_broker(caller: Caller, Path(id): Path<String>) -> Result<Json<Why>, Problem> {
    let id = NodeId(number("broker", &id)?);
    let (scene, stalls) = tokio::join!(visible_scene(&caller), ClusterStalls::of_node(&caller, id));
    Ok(mark_if_outdated(&caller, stalls.explain_states(stalls.explain(why::broker(&scene, id)?))))
}

/// Explain the state of tiered storage
#[utoipa::path(get, path = "/admin/v1/why/tiering", responses((status = 200, body = Why)))]
async fn why_tiering(caller: Caller) -> Result<Json<Why>, Problem> {
    let status = match caller.tiering() {
        Ok(tiering) => Some(tiering.status(None).await?),
        Err(_) => None,
    };
    let scene = visible_scene(&caller).await;
    Ok(mark_if_outdated(&caller, why::tiering::cluster(&scene, status.as_ref())))
}

/// Marks an explanation that rests on metadata from before this node's start. Also hides its last
/// event, which can list other topics, from a caller who may not diagnose the cluster.
pub fn mark_if_outdated(caller: &Caller, mut why: Why) -> Json<Why> {
    why.last_event.take_if(|_| !caller.may_diagnose());
    if !caller.view().has_caught_up() {
        let summary = why.summary.trim_start_matches("healthy: ");
        why.summary = format!("node {} has not caught up since its start; last known: {summary}", why.node_id);
        why.healthy = false;
    }
    Json(why)
}

/// Explain the state of a consumer group or a share group
#[utoipa::path(get, path = "/admin/v1/why/groups/{group}", responses((status = 200, body = Why)))]
async fn why_group(State(api): State<Api>, caller: Caller, Path(id): Path<String>) -> Result<Json<Why>, Problem> {
    let kafka = caller.kafka().without_retries();
    let (scene, described, stalls) = tokio::join!(
        visible_scene(&caller),
        with_timeout(kafka.describe_group(&id)),
        ClusterStalls::of_coordinator(&caller, &id)
    );
    let (_, mut group) = match described {
        Ok(described) => described,
        Err(error) => return Ok(mark_if_outdated(&caller, stalls.explain(why::group(&scene, &id, Err(error))?))),
    };
    if group.group_type == GroupType::Share {
        let why = why::share_group(&api, &caller, &scene, &group).await?;
        return Ok(mark_if_outdated(&caller, stalls.explain(why::dead_letters::explain(&caller, &id, why).await)));
    }
    let mut hides_topics = false;
    for assigned in group.assignments.values_mut() {
        hides_topics |= assigned.iter().any(|id| !shows_topic(&caller, &id.topic));
        assigned.retain(|id| shows_topic(&caller, &id.topic));
    }
    let mut state = group_state(&caller, &kafka, &group, &mut hides_topics).await;
    let mut partitions: BTreeSet<_> = group.assignments.values().flatten().cloned().collect();
    partitions.extend(state.positions.iter().flatten().map(|(id, _)| id.clone()));
    let mut blocking = blocking_transactions(&caller, Vec::from_iter(partitions)).await;
    if let Ok(positions) = &state.positions {
        // A group that has passed the start of a transaction reads uncommitted records.
        blocking.transactions.retain(|found| {
            let id = TopicPartition { topic: found.topic.as_str().into(), partition: found.partition };
            positions.get(&id).is_none_or(|at| at.committed <= found.first_offset)
        });
    }
    state.held_back = blocking.transactions.iter().map(|found| found.unstable_records).fold(0, i64::saturating_add);
    let mut why = why::group(&scene, &id, Ok(state))?;
    why::group_protocol(&group, &mut why);
    if hides_topics {
        add_omission(&mut why, "the topics that you may not describe");
    }
    let history = group_history(&caller, &id).await;
    let why = {
        let is_visible = |topic: &str| caller.may(Action::topic(AclOperation::DescribeConfigs, topic));
        let configs = TopicConfigs { image: &scene.image, is_visible: &is_visible };
        why::group_history::explain(
            &id,
            &group.common.group_state,
            &group.common.protocol_type,
            history.as_ref(),
            &configs,
            why,
        )
    };
    Ok(mark_if_outdated(&caller, explanation::explain(&blocking, stalls.explain(why))))
}

/// Sets `hides_topics` if the group has offsets in a topic that the caller may not see.
async fn group_state(caller: &Caller, kafka: &Kafka, group: &GroupDescription, hides_topics: &mut bool) -> GroupState {
    let mut backlog = Backlog::default();
    let mut positions = with_timeout(async {
        let mut positions = positions_in(kafka, &group.common.group_id, |topic| {
            let is_shown = shows_topic(caller, topic);
            *hides_topics |= !is_shown;
            is_shown
        })
        .await?;
        skip_markers(kafka, &mut positions).await?;
        include_unstable(kafka, &mut positions).await?;
        backlog = Backlog::fetch(kafka, group, &positions).await?;
        Ok(positions)
    })
    .await;
    let lagging = positions.iter().flatten().filter(|(_, position)| position.lag() > 0);
    let offsets: Vec<_> = lagging.map(|(id, position)| (id.clone(), Some(position.committed))).collect();
    if !offsets.is_empty() {
        let lagging = offsets.len();
        let lags = lag_seconds(caller, group, offsets).await;
        backlog.lag_seconds = lags.values().copied().fold(0.0, f64::max) as i64;
        if lags.len() < lagging && backlog.lag_seconds <= OVERDUE_MINUTES * 60 {
            positions = Err(ClientError::Interrupted("the age of the unread records is unknown".to_owned()));
        }
    }
    GroupState {
        described: group.common.clone(),
        positions,
        backlog,
        assignments: group.assignments.clone(),
        held_back: 0,
    }
}

/// Makes the high watermark the end of each partition in which the group has passed the last stable
/// offset, as a `read_uncommitted` consumer does.
async fn include_unstable(kafka: &Kafka, positions: &mut Positions) -> Result<(), ClientError> {
    let passed: Vec<_> = positions.iter().filter(|(_, at)| at.committed > at.end).map(|(id, _)| id.clone()).collect();
    for (id, end) in partial_offsets(kafka, passed.iter(), LATEST).await {
        if let Some(position) = positions.get_mut(&id) {
            position.end = end?;
        }
    }
    Ok(())
}

async fn with_timeout<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let timed_out = |_| Err(ClientError::Interrupted(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs())));
    timeout(RESPONSE_TIMEOUT, request).await.unwrap_or_else(timed_out)
}
