//! The routes that act on a mirror's topics (copies of another cluster's), such as pause, promote
//! and failover. A response means that the action has begun, and the mirror's status shows when it
//! has ended.
//!
//! A *promotion* makes the copies writable once they have everything, and may first *fence* the
//! source, so that it refuses writes. A *failover* does so without the source. Either is a
//! *switch*, and a *return* produces the records since then back to the source.

use super::{disclosure, failover};
use crate::extract::{JsonBody, NoQuery, Path};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::{Json, RequestExt};
use rookery_api::{
    AttachMirror, ChangePreview, MirrorActionRequest, MirrorAttachPlan, MirrorPromotionPreview, MirrorVerification,
};
use rookery_client::now_ms;
use rookery_raft::mirror::MirrorAction;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(pause_mirror))
        .routes(routes!(resume_mirror))
        .routes(routes!(resync_mirror))
        .routes(routes!(promote_mirror))
        .routes(routes!(preview_mirror_promotion))
        .routes(routes!(fail_over_mirror))
        .routes(routes!(preview_mirror_failover))
        .routes(routes!(reverse_mirror))
        .routes(routes!(attach_mirror))
        .routes(routes!(mirror_verification, verify_mirror))
}

/// The path and the body of an action.
struct ActionTarget {
    mirror: String,
    body: MirrorActionRequest,
}

impl FromRequest<Api> for ActionTarget {
    type Rejection = Problem;

    async fn from_request(mut request: Request, api: &Api) -> Result<Self, Problem> {
        request.extract_parts_with_state::<NoQuery, Api>(api).await?;
        let Path(mirror) = request.extract_parts_with_state::<Path<String>, Api>(api).await?;
        let path = request.uri().path();
        let action = path.strip_suffix("/preview").unwrap_or(path).rsplit('/').next().unwrap_or_default().to_owned();
        let JsonBody(body) = JsonBody::<MirrorActionRequest>::from_request(request, api).await?;
        // A caller must not believe that a failover has fenced the source.
        if (body.fence || body.no_fence) && action != "promote" {
            return Err(Problem::bad_request("fence, no_fence: only `promote` takes them"));
        }
        if body.fence && body.no_fence {
            return Err(Problem::bad_request("fence, no_fence: set at most one of them"));
        }
        if body.finish && action != "reverse" {
            return Err(Problem::bad_request("finish: only `reverse` takes it"));
        }
        Ok(Self { mirror, body })
    }
}

impl ActionTarget {
    async fn act(self, caller: &Caller, action: MirrorAction) -> Result<StatusCode, Problem> {
        caller.mirrors()?.act(&self.mirror, self.body.topics, action).await?;
        Ok(StatusCode::NO_CONTENT)
    }
}

/// Pause the copy, or cancel a return
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/pause",
    request_body = MirrorActionRequest,
    responses((status = 204, description = "The action has begun"))
)]
async fn pause_mirror(caller: Caller, target: ActionTarget) -> Result<StatusCode, Problem> {
    target.act(&caller, MirrorAction::Pause).await
}

/// Resume the copy, or cancel a promotion
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/resume",
    request_body = MirrorActionRequest,
    responses((status = 204, description = "The action has begun"))
)]
async fn resume_mirror(caller: Caller, target: ActionTarget) -> Result<StatusCode, Problem> {
    target.act(&caller, MirrorAction::Resume).await
}

/// Make stopped topics follow the source again, removing the records that differ
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/resync",
    request_body = MirrorActionRequest,
    responses((status = 204, description = "The action has begun"))
)]
async fn resync_mirror(caller: Caller, target: ActionTarget) -> Result<StatusCode, Problem> {
    target.act(&caller, MirrorAction::Resync).await
}

/// Fence the source, and make topics writable once everything is copied
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/promote",
    request_body = MirrorActionRequest,
    responses((status = 204, description = "The action has begun"))
)]
async fn promote_mirror(caller: Caller, target: ActionTarget) -> Result<StatusCode, Problem> {
    caller.mirrors()?.promote(&target.mirror, target.body).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// List the obstacles of a promotion without beginning it
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/promote/preview",
    request_body = MirrorActionRequest,
    responses((status = 200, body = MirrorPromotionPreview))
)]
async fn preview_mirror_promotion(
    caller: Caller,
    target: ActionTarget,
) -> Result<Json<MirrorPromotionPreview>, Problem> {
    Ok(Json(caller.mirrors()?.preview_promotion(&target.mirror, target.body).await?))
}

/// Make topics writable without the source; records may be missing
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/failover",
    request_body = MirrorActionRequest,
    responses((status = 204, description = "The action has begun"))
)]
async fn fail_over_mirror(caller: Caller, target: ActionTarget) -> Result<StatusCode, Problem> {
    target.act(&caller, MirrorAction::Failover).await
}

/// List what a failover would lose without beginning it
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/failover/preview",
    request_body = MirrorActionRequest,
    responses((status = 200, body = ChangePreview))
)]
async fn preview_mirror_failover(caller: Caller, target: ActionTarget) -> Result<Json<ChangePreview>, Problem> {
    let with_partitions = false;
    let mirror = disclosure::status(&caller, &target.mirror, with_partitions).await?;
    let names = &target.body.topics;
    if let Some(name) = names.iter().find(|name| mirror.topics.iter().all(|topic| topic.name != **name)) {
        return Err(Problem::not_found(format!("mirror {} has no topic {name}", mirror.name)));
    }
    Ok(Json(failover::preview(&mirror, names, now_ms())))
}

/// Produce the records since a promotion or failover back to the source
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/reverse",
    request_body = MirrorActionRequest,
    responses((status = 204, description = "The action has begun"))
)]
async fn reverse_mirror(caller: Caller, target: ActionTarget) -> Result<StatusCode, Problem> {
    let action = MirrorAction::Return { finish: target.body.finish };
    target.act(&caller, action).await
}

/// Make switched topics follow the source again, removing the records since the switch
///
/// An obstacle causes 409.
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/attach",
    request_body = AttachMirror,
    responses((status = 200, body = MirrorAttachPlan))
)]
async fn attach_mirror(
    caller: Caller,
    _: NoQuery,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<AttachMirror>,
) -> Result<Json<MirrorAttachPlan>, Problem> {
    Ok(Json(caller.mirrors()?.attach(&name, request).await?))
}

/// Start a comparison of both clusters
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors/{mirror}/verification",
    request_body = MirrorActionRequest,
    responses((status = 200, body = MirrorVerification))
)]
async fn verify_mirror(caller: Caller, target: ActionTarget) -> Result<Json<MirrorVerification>, Problem> {
    Ok(Json(caller.mirrors()?.start_verification(&target.mirror, target.body.topics).await?))
}

/// Get the last comparison; 404 if the mirror's current coordinator has run none
///
/// A comparison is lost when the coordinator changes. Start again after a 404, or if `id` has
/// changed.
#[utoipa::path(
    get,
    path = "/admin/v1/mirrors/{mirror}/verification",
    responses((status = 200, body = MirrorVerification))
)]
async fn mirror_verification(caller: Caller, Path(name): Path<String>) -> Result<Json<MirrorVerification>, Problem> {
    Ok(Json(caller.mirrors()?.verification(&name).await?))
}
