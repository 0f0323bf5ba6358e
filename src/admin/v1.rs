//! `/health`, `/metrics` and `/admin/v1`: this node, and what the resource model of [`v3`](super::v3) has no place for.

use super::backlog::{Backlog, skip_markers};
use super::events::{self, EventPage, EventQuery};
use super::named::number;
use super::pages::PageQuery;
use super::positions::positions;
use super::stalls::ClusterStalls;
use super::transactions::{self, blocking, explanation};
use super::why::{self, GroupState, Scene, Why};
use super::{
    Api, BrokerSummary, Caller, ClusterStatus, ControllerSummary, Problem, VoterToAdd, VoterToRemove, elections,
    health, quorum, recovery, storage, upgrade,
};
use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rookery_api::{BrokerState, Health, rfc3339};
use rookery_base::telemetry::TelemetryError;
use rookery_broker::VoterChange;
use rookery_client::ClientError;
use rookery_client::group_description::{GroupDescription, GroupType};
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId, TopicPartition};
use rookery_raft::image::{EventsImage, MetadataImage};
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Who asks why a group hangs is told so, also if that is because its coordinator does.
const ANSWER_MAX: Duration = Duration::from_secs(5);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(live))
        .routes(routes!(ready))
        .routes(routes!(in_sync))
        .routes(routes!(metrics))
        .routes(routes!(cluster))
        .routes(routes!(brokers))
        .routes(routes!(event_page))
        .routes(routes!(why_partition))
        .routes(routes!(why_broker))
        .routes(routes!(why_group))
        .routes(routes!(add_voter))
        .routes(routes!(remove_voter))
        .routes(routes!(transfer_controller))
        .routes(routes!(scrub, scrub_now))
        .routes(routes!(log_level, set_log_level))
        .merge(health::routes())
        .merge(quorum::routes())
        .merge(storage::routes())
        .merge(elections::routes())
        .merge(transactions::routes())
        .merge(recovery::routes())
        .merge(upgrade::routes())
}

/// Check that the process is alive
#[utoipa::path(get, path = "/health/live", responses((status = 200, body = Health)))]
async fn live() -> Json<Health> {
    Json(Health::of("live"))
}

/// Check that the node is ready to serve clients
#[utoipa::path(
    get,
    path = "/health/ready",
    responses((status = 200, body = Health), (status = 503, body = Health, description = "Not ready"))
)]
async fn ready(caller: Caller) -> Response {
    readiness(&caller, caller.view().not_ready())
}

/// Check that the node is ready and that its replicas have rejoined their ISRs since it started
#[utoipa::path(
    get,
    path = "/health/in-sync",
    responses((status = 200, body = Health), (status = 503, body = Health, description = "Not ready, or catching up"))
)]
async fn in_sync(caller: Caller) -> Response {
    readiness(&caller, caller.view().not_in_sync())
}

/// The status is public. Reasons and warnings name topics and files, so they are not.
fn readiness(caller: &Caller, reasons: Vec<String>) -> Response {
    let (code, status) =
        if reasons.is_empty() { (StatusCode::OK, "ready") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready") };
    let health = match caller.may(Action::cluster(AclOperation::Describe)) {
        true => Health {
            status: status.to_owned(),
            reasons,
            warnings: [caller.view().warnings(), ClusterStalls::local(caller).warnings()].concat(),
        },
        false => Health::of(status),
    };
    (code, Json(health)).into_response()
}

/// Get metrics in the Prometheus text format
#[utoipa::path(
    get,
    path = "/metrics",
    params(MetricsQuery),
    responses((status = 200, body = String, content_type = "text/plain"))
)]
async fn metrics(caller: Caller, query: Result<Query<MetricsQuery>, QueryRejection>) -> Result<Response, Problem> {
    let Query(MetricsQuery { partitions }) = query?;
    let text = caller.view().metrics(partitions).await;
    Ok(([("content-type", "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

/// Selects optional metrics.
#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
struct MetricsQuery {
    /// Include series for each partition that this broker leads and for each committed offset of
    /// the groups that it coordinates.
    partitions: bool,
}

/// Get this node's view of the cluster: nodes, controller, gossip and unhealthy partitions
#[utoipa::path(get, path = "/admin/v1/cluster", responses((status = 200, body = ClusterStatus)))]
async fn cluster(caller: Caller) -> Json<ClusterStatus> {
    Json(caller.view().cluster_status().await)
}

/// A page of the registered brokers.
#[derive(Serialize, ToSchema)]
struct BrokerPage {
    /// The brokers, sorted by node id.
    brokers: Vec<BrokerState>,
    /// The `after` value for the next page; null on the last page.
    next: Option<String>,
}

/// List the registered brokers with their epochs, states and problems
#[utoipa::path(
    get,
    path = "/admin/v1/brokers",
    params(PageQuery),
    responses((status = 200, body = BrokerPage))
)]
async fn brokers(caller: Caller, query: Result<Query<PageQuery>, QueryRejection>) -> Result<Json<BrokerPage>, Problem> {
    let Query(query) = query?;
    let scene = caller.view().scene().await;
    let (page, next) = query.cut(BrokerSummary::all(&scene.image), |broker| broker.node_id)?;
    let state = |broker: BrokerSummary| {
        let id = NodeId(broker.node_id);
        let maintenance_until = maintenance_deadline(&scene.image, id).map(rfc3339);
        BrokerState {
            maintenance_until,
            unreachable: scene.is_unreachable(id),
            troubles: why::broker_troubles(&scene, id),
            broker,
        }
    };
    Ok(Json(BrokerPage { brokers: page.into_iter().map(state).collect(), next }))
}

/// List recent cluster events and their causes
#[utoipa::path(get, path = "/admin/v1/events", params(EventQuery), responses((status = 200, body = EventPage)))]
async fn event_page(
    caller: Caller,
    query: Result<Query<EventQuery>, QueryRejection>,
) -> Result<Json<EventPage>, Problem> {
    let Query(query) = query?;
    events::page(&visible_events(&caller, &caller.image()), &query).map(Json)
}

/// The event log without the config values that the caller may not describe.
fn visible_events(caller: &Caller, image: &MetadataImage) -> EventsImage {
    image
        .events
        .with_configs_of(|of| caller.may(Action::configs(AclOperation::DescribeConfigs, Some(of.kind), &of.name)))
}

/// The scene for an explanation, which quotes events.
async fn visible_scene(caller: &Caller) -> Scene {
    let mut scene = caller.view().scene().await;
    Arc::make_mut(&mut scene.image).events = visible_events(caller, &scene.image);
    scene
}

/// Explain the state of a partition
#[utoipa::path(get, path = "/admin/v1/why/partitions/{topic}/{partition}", responses((status = 200, body = Why)))]
async fn why_partition(
    caller: Caller,
    place: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<Why>, Problem> {
    let Path((topic, partition)) = place?;
    let partition = number("partition", &partition)?;
    let id = TopicPartition { topic: topic.as_str().into(), partition };
    let (scene, blocking, stalls) = tokio::join!(
        visible_scene(&caller),
        blocking::in_partitions(caller.kafka(), vec![id]),
        ClusterStalls::of_partition(&caller, &topic, partition)
    );
    let why = why::partition_with_stalls(&scene, &topic, partition, &stalls)?;
    Ok(dated(&caller, explanation::explain(&blocking, stalls.explain(why))))
}

/// Explain the state of a broker
#[utoipa::path(get, path = "/admin/v1/why/brokers/{broker}", responses((status = 200, body = Why)))]
async fn why_broker(caller: Caller, id: Result<Path<String>, PathRejection>) -> Result<Json<Why>, Problem> {
    let id = NodeId(number("broker", &id?)?);
    let (scene, stalls) = tokio::join!(visible_scene(&caller), ClusterStalls::of_node(&caller, id));
    Ok(dated(&caller, stalls.explain(why::broker(&scene, id)?)))
}

/// Marks an explanation that rests on metadata from before this node's start.
fn dated(caller: &Caller, mut why: Why) -> Json<Why> {
    if !caller.view().has_caught_up() {
        let summary = why.summary.trim_start_matches("healthy: ");
        why.summary = format!("node {} has not caught up since its start; last known: {summary}", why.node_id);
        why.healthy = false;
    }
    Json(why)
}

/// Explain the state of a consumer group or a share group
#[utoipa::path(get, path = "/admin/v1/why/groups/{group}", responses((status = 200, body = Why)))]
async fn why_group(
    State(api): State<Api>,
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
) -> Result<Json<Why>, Problem> {
    let Path(id) = id?;
    let (scene, described, stalls) = tokio::join!(
        visible_scene(&caller),
        soon(caller.kafka().describe_group(&id)),
        ClusterStalls::of_coordinator(&caller, &id)
    );
    let (coordinator, group) = match described {
        Ok(described) => described,
        Err(error) => return Ok(dated(&caller, stalls.explain(why::group(&scene, &id, Err(error))?))),
    };
    if group.group_type == GroupType::Share {
        return Ok(dated(&caller, stalls.explain(why::share_group(&api, &caller, &scene, &group).await?)));
    }
    let (state, backlog) = group_state(&caller, coordinator, &group).await;
    let mut partitions: BTreeSet<_> = group.assignments.values().flatten().cloned().collect();
    partitions.extend(state.positions.iter().flatten().map(|(id, _)| id.clone()));
    let blocking = blocking::in_partitions(caller.kafka(), Vec::from_iter(partitions)).await;
    let mut why = why::group_with_backlog(&scene, &id, Ok((state, backlog)))?;
    why.because.extend(why::group_protocol(&group));
    Ok(dated(&caller, explanation::explain(&blocking, stalls.explain(why))))
}

async fn group_state(caller: &Caller, coordinator: NodeId, group: &GroupDescription) -> (GroupState, Backlog) {
    let mut backlog = Backlog::default();
    let positions = soon(async {
        let mut positions = positions(caller.kafka(), coordinator, &group.common.group_id).await?;
        skip_markers(caller.kafka(), &mut positions).await?;
        backlog = Backlog::fetch(caller.kafka(), group, &positions).await?;
        Ok(positions)
    })
    .await;
    (GroupState { described: group.common.clone(), positions }, backlog)
}

async fn soon<T>(asked: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let silent = |_| Err(ClientError::Interrupted(format!("no response within {} s", ANSWER_MAX.as_secs())));
    timeout(ANSWER_MAX, asked).await.unwrap_or_else(silent)
}

/// Add a voter to the metadata quorum
///
/// The node first catches up with the metadata log. Also restores a voter whose disk was replaced.
#[utoipa::path(
    post,
    path = "/admin/v1/quorum/add",
    request_body = VoterToAdd,
    responses((status = 200, body = Health))
)]
async fn add_voter(caller: Caller, body: Result<Json<VoterToAdd>, JsonRejection>) -> Result<Json<Health>, Problem> {
    let Json(VoterToAdd { node_id, peer_address }) = body?;
    change_voters(&caller, VoterChange::Add(whichever_directory(node_id), peer_address), "added").await
}

/// Remove a voter from the metadata quorum
///
/// If the node is running, it becomes an observer.
#[utoipa::path(
    post,
    path = "/admin/v1/quorum/remove",
    request_body = VoterToRemove,
    responses((status = 200, body = Health))
)]
async fn remove_voter(
    caller: Caller,
    body: Result<Json<VoterToRemove>, JsonRejection>,
) -> Result<Json<Health>, Problem> {
    let Json(VoterToRemove { node_id }) = body?;
    change_voters(&caller, VoterChange::Remove(whichever_directory(node_id)), "removed").await
}

fn whichever_directory(node_id: i32) -> QuorumNodeId {
    QuorumNodeId { node_id: NodeId(node_id), directory_id: DirectoryId::NONE }
}

async fn change_voters(caller: &Caller, change: VoterChange, done: &'static str) -> Result<Json<Health>, Problem> {
    let changed = caller.actions().change_voters(change).await?;
    Ok(Json(Health::of(if changed { done } else { "nothing to do" })))
}

/// Make another voter the active controller
#[utoipa::path(post, path = "/admin/v1/quorum/transfer", responses((status = 200, body = ControllerSummary)))]
async fn transfer_controller(caller: Caller) -> Result<Json<ControllerSummary>, Problem> {
    Ok(Json(ControllerSummary { node_id: caller.actions().transfer_controller().await? }))
}

/// Get the progress of this node's scrub, which scans the logs for corrupt records
#[utoipa::path(get, path = "/admin/v1/scrub", responses((status = 200, body = serde_json::Value)))]
async fn scrub(caller: Caller) -> Result<Json<serde_json::Value>, Problem> {
    caller
        .view()
        .scrub()
        .map(Json)
        .ok_or_else(|| Problem::not_found("this node has no partition logs: it is starting, or is not a broker"))
}

/// Start a scrub on this node
#[utoipa::path(post, path = "/admin/v1/scrub", responses((status = 200, body = Health)))]
async fn scrub_now(caller: Caller) -> Result<Json<Health>, Problem> {
    let begins = caller.actions().scrub_now()?;
    Ok(Json(Health::of(if begins { "begun" } else { "under way" })))
}

/// The log filter of this node.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LogLevel {
    /// A value of the `log.level` setting, such as `info` or `info,rookery::replica=debug`.
    level: String,
}

/// Get this node's log level
#[utoipa::path(get, path = "/admin/v1/log/level", responses((status = 200, body = LogLevel)))]
async fn log_level(caller: Caller) -> Result<Json<LogLevel>, Problem> {
    let level = caller.log_level();
    level
        .map(|level| Json(LogLevel { level }))
        .ok_or_else(|| Problem::not_found("logging is not initialized in this process"))
}

/// Change this node's log level until it restarts
#[utoipa::path(
    put,
    path = "/admin/v1/log/level",
    request_body = LogLevel,
    responses((status = 200, body = LogLevel))
)]
async fn set_log_level(caller: Caller, body: Result<Json<LogLevel>, JsonRejection>) -> Result<Json<LogLevel>, Problem> {
    let Json(asked) = body?;
    caller.set_log_level(&asked.level).map_err(|error| match error {
        TelemetryError::Filter { reason, .. } => Problem::bad_request(format!("level: `{}`: {reason}", asked.level)),
        other => Problem::conflict(other.to_string()),
    })?;
    Ok(Json(asked))
}
