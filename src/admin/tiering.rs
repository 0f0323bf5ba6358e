//! `/admin/v1/tiering`: the status of tiered storage, restore points, the bucket's owner and topic
//! restores. Any node with a bucket serves them. A *restore point* is a copy of the cluster's
//! metadata in the bucket, which refers to the uploaded records.

use crate::extract::{JsonBody, NoQuery, Query};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_api::{
    RestorePointInfo, RestorePointList, RestoreTopic, RestoredTopic, TieringNode, TieringProblems, TieringStatus,
};
use rookery_raft::record::AclOperation::{Alter, Describe, Read};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_security::acl::Action;
use rookery_tiering::TieringError;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(tiering_status))
        .routes(routes!(list_restore_points, publish_restore_point))
        .routes(routes!(take_over_bucket))
        .routes(routes!(release_bucket))
        .routes(routes!(restore_topic))
}

impl From<TieringError> for Problem {
    fn from(error: TieringError) -> Self {
        match error {
            TieringError::NotFound(detail) => Self::not_found(detail),
            TieringError::Refused(detail) => Self::conflict(detail),
            TieringError::Unavailable(detail) => Self::unavailable(detail),
        }
    }
}

/// Finishes `change` even if the client disconnects.
async fn detached<T: Send + 'static>(
    change: impl Future<Output = Result<T, TieringError>> + Send + 'static,
) -> Result<T, Problem> {
    Ok(tokio::spawn(change).await.map_err(|error| Problem::unavailable(error.to_string()))??)
}

/// Every list of a node that names partitions.
pub fn problem_lists(node: &mut TieringNode) -> [&mut TieringProblems; 4] {
    [&mut node.failed_uploads, &mut node.rebuilding, &mut node.damaged, &mut node.paused_compaction]
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct TieringQuery {
    /// Include the partitions of this topic. Needs Describe on it.
    topic: Option<String>,
}

/// Get the upload lag, sizes, requests and problems of tiered storage
///
/// Lists only the topics that the caller may describe. Sums cover all topics. A node without
/// `remote.storage.url` returns 409 on all `tiering` routes. A change on these routes continues if
/// the client disconnects, and may have taken effect after a 503.
#[utoipa::path(get, path = "/admin/v1/tiering", params(TieringQuery), responses((status = 200, body = TieringStatus)))]
async fn tiering_status(caller: Caller, Query(query): Query<TieringQuery>) -> Result<Json<TieringStatus>, Problem> {
    if let Some(topic) = &query.topic {
        caller.authorize(Action::topic(Describe, topic))?;
    }
    let mut status = caller.tiering()?.status(query.topic.as_deref()).await?;
    let is_visible = |topic: &str| caller.may(Action::topic(Describe, topic));
    status.topics.retain(|topic| is_visible(&topic.name));
    status.untiered_topics.retain(|name| is_visible(name));
    for problems in status.nodes.iter_mut().flat_map(problem_lists) {
        problems.examples.retain(|problem| is_visible(&problem.topic));
    }
    if let Some(points) = &mut status.points {
        // A caller who may start a restore must see its result.
        points.topic_restore.take_if(|restore| !is_visible(&restore.name) && !caller.may(Action::cluster(Alter)));
    }
    Ok(Json(status))
}

/// List the restore points in the bucket
#[utoipa::path(get, path = "/admin/v1/tiering/points", responses((status = 200, body = RestorePointList)))]
async fn list_restore_points(caller: Caller, _: NoQuery) -> Result<Json<RestorePointList>, Problem> {
    Ok(Json(RestorePointList { points: caller.tiering()?.restore_points().await? }))
}

/// Upload the committed records and publish a restore point
///
/// It can take four minutes. `incomplete` counts the partitions whose uploads did not finish.
#[utoipa::path(post, path = "/admin/v1/tiering/points", responses((status = 200, body = RestorePointInfo)))]
async fn publish_restore_point(caller: Caller, _: NoQuery) -> Result<Json<RestorePointInfo>, Problem> {
    let tiering = caller.tiering()?.clone();
    detached(async move { tiering.flush().await }).await.map(Json)
}

/// Make this cluster the bucket's owner, which stops the uploads of the former one
#[utoipa::path(post, path = "/admin/v1/tiering/take-over", responses((status = 204)))]
async fn take_over_bucket(caller: Caller, _: NoQuery) -> Result<StatusCode, Problem> {
    let tiering = caller.tiering()?.clone();
    detached(async move { tiering.take_over().await }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// End this cluster's claim on the bucket, and keep its objects
#[utoipa::path(post, path = "/admin/v1/tiering/release", responses((status = 204)))]
async fn release_bucket(caller: Caller, _: NoQuery) -> Result<StatusCode, Problem> {
    let tiering = caller.tiering()?.clone();
    detached(async move { tiering.release().await }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Begin to restore a topic from the bucket, and return the plan
///
/// `points.topic_restore` in the status shows the progress and the result. A controller failover
/// abandons the restore and clears that field: repeat the request unless the topic exists.
#[utoipa::path(
    post,
    path = "/admin/v1/tiering/topic-restores",
    request_body = RestoreTopic,
    responses((status = 200, body = RestoredTopic))
)]
async fn restore_topic(
    caller: Caller,
    _: NoQuery,
    JsonBody(request): JsonBody<RestoreTopic>,
) -> Result<Json<RestoredTopic>, Problem> {
    // Under another name, any wildcard ACL would make the schemas readable.
    if request.topic == SCHEMAS_TOPIC && request.new_name.as_deref().is_some_and(|name| name != SCHEMAS_TOPIC) {
        caller.authorize(Action::topic(Read, SCHEMAS_TOPIC))?;
    }
    let tiering = caller.tiering()?.clone();
    detached(async move { tiering.restore_topic(request).await }).await.map(Json)
}
