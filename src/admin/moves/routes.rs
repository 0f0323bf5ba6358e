//! The routes under `/admin/v1/reassignments`.

use super::copies::Sizes;
use super::requests::{MovesToBegin, ReplicationFactorChange, rate, rate_of_plan, running_rates};
use super::responses;
use crate::extract::{JsonBody, NoQuery, Path, Query};
use crate::pages::{PageQuery, PartitionKey};
use crate::routing::routes;
use crate::stalls::ClusterStalls;
use crate::{Api, Caller, Problem, named};
use axum::Json;
use axum::http::StatusCode;
use rookery_api::{Move, MovePage, Moves};
use rookery_client::reassignment::{
    ExecutionError, Executor, Moving, OnFailure, ReplicaChange, moving, throttle_rate, throttle_rate_of,
};
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::controller::topic_rules;
use rookery_raft::ids::{TopicIdPartition, TopicPartition};
use rookery_raft::image::MetadataImage;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_moves, begin_moves, cancel_moves))
        .routes(routes!(cancel_move))
        .routes(routes!(change_replication_factor))
        .routes(routes!(change_throttle, remove_throttle))
}

/// A replication throttle for reassignments.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Rate {
    /// The maximum copy rate of each receiving broker.
    bytes_per_second: u64,
}

/// The reassigning partitions on the requested page, and the `after` value of the next page.
pub(super) fn page<'i>(
    image: &'i MetadataImage,
    query: &PageQuery,
) -> Result<(Vec<Moving<'i>>, Option<String>), Problem> {
    query.cut(moving(image), |(topic, number, _)| PartitionKey::new(topic, *number))
}

/// List the reassignments in progress, with the bytes copied
#[utoipa::path(
    get,
    path = "/admin/v1/reassignments",
    params(PageQuery),
    responses((status = 200, body = MovePage))
)]
async fn list_moves(caller: Caller, Query(query): Query<PageQuery>) -> Result<Json<MovePage>, Problem> {
    // Callers take an empty list for success, so it must not come from a node that lags.
    let mut image = caller.image();
    let is_idle = moving(&image).next().is_none();
    if is_idle {
        if !caller.view().catch_up().await {
            return Err(Problem::unavailable(
                "this node knows of no reassignment, but cannot confirm that with an active controller",
            ));
        }
        image = caller.image();
    }
    let (page, next) = page(&image, &query)?;
    let brokers = page.iter().flat_map(|(_, _, state)| state.replicas.iter().copied()).collect();
    let (sizes, stalls) =
        tokio::join!(Sizes::of(caller.kafka(), &page), ClusterStalls::on_brokers(&caller, brokers, None));
    let shown = |moving: Moving<'_>| {
        let (copied_bytes, total_bytes) = sizes.copied(moving).unzip();
        let (topic, partition, _) = moving;
        let id = image.topics.by_name(topic).map(|topic| TopicIdPartition { topic_id: topic.id, partition });
        let stalled = id.and_then(|id| stalls.reassignment_cause(&image, id));
        let bytes_per_second = throttle_rate_of(&image, &ReplicaChange::running(moving));
        Move { copied_bytes, total_bytes, stalled, bytes_per_second, ..responses::in_progress(moving) }
    };
    let moves = page.into_iter().map(shown).collect();
    let total = moving(&image).count();
    let bytes_per_second = if total == 0 { throttle_rate(&image) } else { running_rates(&image).next() };
    Ok(Json(MovePage { moves, total, next, bytes_per_second }))
}

/// Start reassignments from a plan, or balance replicas and preferred leaders across all brokers
///
/// An empty `partitions` list changes nothing. A `null` list or a query parameter is an error.
#[utoipa::path(
    post,
    path = "/admin/v1/reassignments",
    request_body = MovesToBegin,
    responses((status = 200, body = Moves))
)]
async fn begin_moves(
    caller: Caller,
    _: NoQuery,
    JsonBody(request): JsonBody<MovesToBegin>,
) -> Result<Json<Moves>, Problem> {
    let image = caller.image();
    let (request, planned) = plan_blocking(&image, request, MovesToBegin::plan).await?;
    request.check_log_dirs(caller.kafka()).await?;
    let MovesToBegin { dry_run, bytes_per_second, partitions, .. } = request;
    let on_failure = if partitions.is_some() { OnFailure::RollBack } else { OnFailure::KeepStarted };
    start(&caller, image, planned, StartOptions { dry_run, bytes_per_second, on_failure }).await
}

/// Raise the replication factor of all topics, or raise or lower that of the named topics
///
/// An empty `topics` list changes nothing. A `null` list or a query parameter is an error.
#[utoipa::path(
    post,
    path = "/admin/v1/reassignments/replication-factor",
    request_body = ReplicationFactorChange,
    responses((status = 200, body = Moves))
)]
async fn change_replication_factor(
    caller: Caller,
    _: NoQuery,
    JsonBody(request): JsonBody<ReplicationFactorChange>,
) -> Result<Json<Moves>, Problem> {
    let image = caller.image();
    let (request, planned) = plan_blocking(&image, request, ReplicationFactorChange::plan).await?;
    let ReplicationFactorChange { dry_run, bytes_per_second, .. } = request;
    let options = StartOptions { dry_run, bytes_per_second, on_failure: OnFailure::KeepStarted };
    start(&caller, image, planned, options).await
}

/// Plans on a blocking thread: a large plan must not delay heartbeats.
async fn plan_blocking<R: Send + 'static>(
    image: &Arc<MetadataImage>,
    request: R,
    plan: fn(&R, &MetadataImage) -> Result<Vec<PartitionReassignment>, Problem>,
) -> Result<(R, Vec<PartitionReassignment>), Problem> {
    let image = image.clone();
    let planning = tokio::task::spawn_blocking(move || plan(&request, &image).map(|planned| (request, planned)));
    planning.await.map_err(ExecutionError::Interrupted)?
}

/// The options of a request that starts a plan.
struct StartOptions {
    dry_run: bool,
    bytes_per_second: Option<u64>,
    on_failure: OnFailure,
}

/// Starts the plan unless this is a dry run, and responds with it.
async fn start(
    caller: &Caller,
    image: Arc<MetadataImage>,
    plan: Vec<PartitionReassignment>,
    options: StartOptions,
) -> Result<Json<Moves>, Problem> {
    let rate = rate_of_plan(&image, options.bytes_per_second)?;
    // Checked here too, so that a dry run names the rule and a refused plan sets no throttle.
    for PartitionReassignment { partition: id, replicas } in &plan {
        let Some(replicas) = replicas else { continue };
        let partition = named::partition(named::topic(&image, &id.topic)?, id.partition)?;
        topic_rules::check_reassignment(&image, &id.topic, partition, replicas.len())
            .map_err(|refusal| Problem::refused(ErrorCode::PolicyViolation, refusal.to_string()))?;
    }
    let moves: Vec<Move> = plan.iter().map(|planned| responses::planned(&image, planned)).collect();
    let copies = moves.iter().any(|planned| !planned.adding.is_empty());
    let bytes_per_second = match rate {
        Some(rate) => copies.then_some(rate.get()),
        // As in Kafka, a replica that its topic already lists is throttled in any plan.
        None => {
            plan.iter().filter_map(|planned| throttle_rate_of(&image, &ReplicaChange::planned(&image, planned))).min()
        }
    };
    if !options.dry_run {
        Executor::new(caller.kafka()).start(image, plan, rate, options.on_failure).await?;
    }
    Ok(Json(Moves { losses: Some(super::losses::describe(&moves)), moves, bytes_per_second }))
}

/// Change the throttle of the reassignments in progress
#[utoipa::path(
    post,
    path = "/admin/v1/reassignments/throttle",
    request_body = Rate,
    responses((status = 204, description = "The throttle is set"))
)]
async fn change_throttle(
    caller: Caller,
    JsonBody(Rate { bytes_per_second }): JsonBody<Rate>,
) -> Result<StatusCode, Problem> {
    Executor::new(caller.kafka()).change_throttle(&caller.image(), rate(bytes_per_second)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove the replication throttle
///
/// Deletes `follower.replication.throttled.rate` from all brokers and
/// `follower.replication.throttled.replicas` from all topics, even if another tool set them.
#[utoipa::path(
    delete,
    path = "/admin/v1/reassignments/throttle",
    responses((status = 204, description = "The throttle is removed"))
)]
async fn remove_throttle(caller: Caller) -> Result<StatusCode, Problem> {
    Executor::new(caller.kafka()).remove_throttle(&caller.image()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Cancel all reassignments in progress and restore the original replicas
#[utoipa::path(delete, path = "/admin/v1/reassignments", responses((status = 200, body = Moves)))]
async fn cancel_moves(caller: Caller, _: NoQuery) -> Result<Json<Moves>, Problem> {
    let image = caller.image();
    let moves = moving(&image).map(responses::in_progress).collect();
    cancel(&caller, moves).await
}

/// Cancel the reassignment of one partition and restore its original replicas
#[utoipa::path(delete, path = "/admin/v1/reassignments/{topic}/{partition}", responses((status = 200, body = Moves)))]
async fn cancel_move(
    caller: Caller,
    _: NoQuery,
    Path((topic, number)): Path<(String, String)>,
) -> Result<Json<Moves>, Problem> {
    let number = named::number("partition", &number)?;
    let image = caller.image();
    let partition = named::partition(named::topic(&image, &topic)?, number)?;
    if !partition.is_reassigning() {
        return Err(ExecutionError::NoneInProgress.into());
    }
    cancel(&caller, vec![responses::in_progress((topic.as_str(), number, partition.as_ref()))]).await
}

async fn cancel(caller: &Caller, moves: Vec<Move>) -> Result<Json<Moves>, Problem> {
    let partition = |m: &Move| TopicPartition { topic: m.topic.as_str().into(), partition: m.partition };
    Executor::new(caller.kafka()).cancel(moves.iter().map(partition).collect()).await?;
    Ok(Json(Moves { moves, losses: None, bytes_per_second: None }))
}
