//! `/admin/v1/mirrors`: the routes of mirrors, which copy topics from another cluster. Any node
//! serves them through its `MirrorService`.
//!
//! | file | job |
//! |---|---|
//! | this one | create, list, show, alter and delete |
//! | `actions` | changes of the topics' states, and verification |
//! | `diagnosis` | the health check and `why` |
//! | `disclosure` | reads a status for its caller; no other file reads one |
//! | `failover` | what a failover would lose |

mod actions;
pub(super) mod diagnosis;
mod disclosure;
mod failover;

use crate::extract::{JsonBody, NoQuery, Path, Query};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_api::{CreateMirror, MirrorList, MirrorPlan, MirrorSettings, MirrorStatus, MirroredAccess};
use rookery_mirror::MirrorError;
use rookery_raft::controller::ControllerError;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_mirrors, create_mirror))
        .routes(routes!(mirror_status, alter_mirror, delete_mirror))
        .routes(routes!(mirrored_access))
        .merge(actions::routes())
        .merge(diagnosis::routes())
}

impl From<MirrorError> for Problem {
    fn from(error: MirrorError) -> Self {
        let detail = error.to_string();
        match error {
            MirrorError::Invalid(_) => Self::bad_request(detail),
            MirrorError::NotFound(_) | MirrorError::Controller(ControllerError::UnknownTopicOrPartition) => {
                Self::not_found(detail)
            }
            MirrorError::Controller(_) => Self::conflict(detail),
            // With 401 or 403, a login that the source refuses would pass for the caller's own.
            MirrorError::Refused { .. } if !error.is_retriable() => Self::new(StatusCode::BAD_GATEWAY, detail),
            MirrorError::Refused { .. } | MirrorError::Unavailable(_) => Self::unavailable(detail),
        }
    }
}

/// List the mirrors with their topics and lag
#[utoipa::path(get, path = "/admin/v1/mirrors", responses((status = 200, body = MirrorList)))]
async fn list_mirrors(caller: Caller) -> Result<Json<MirrorList>, Problem> {
    Ok(Json(MirrorList { mirrors: disclosure::list(&caller).await? }))
}

/// Create a mirror, or only list what it would and would not copy
///
/// A source that refuses a request, such as the login, causes 502. An unreachable one causes 503.
#[utoipa::path(
    post,
    path = "/admin/v1/mirrors",
    request_body = CreateMirror,
    responses((status = 200, body = MirrorPlan))
)]
async fn create_mirror(
    caller: Caller,
    _: NoQuery,
    JsonBody(request): JsonBody<CreateMirror>,
) -> Result<Json<MirrorPlan>, Problem> {
    let principal = &caller.identity().principal;
    Ok(Json(caller.mirrors()?.create(request, principal.initiator().unwrap_or(principal)).await?))
}

/// Get the ACLs, memberships and users that a mirror's source has too, and those revoked here
///
/// A reversal passes them to the source as `inherit`, so that going back restores no access.
#[utoipa::path(get, path = "/admin/v1/mirrors/{mirror}/access", responses((status = 200, body = MirroredAccess)))]
async fn mirrored_access(
    caller: Caller,
    _: NoQuery,
    Path(name): Path<String>,
) -> Result<Json<MirroredAccess>, Problem> {
    Ok(Json(caller.mirrors()?.access(&name)?))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct MirrorQuery {
    /// Include each partition.
    partitions: bool,
}

/// Get a mirror's settings, progress and findings
#[utoipa::path(
    get,
    path = "/admin/v1/mirrors/{mirror}",
    params(MirrorQuery),
    responses((status = 200, body = MirrorStatus))
)]
async fn mirror_status(
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<MirrorQuery>,
) -> Result<Json<MirrorStatus>, Problem> {
    Ok(Json(disclosure::status(&caller, &name, query.partitions).await?))
}

/// Replace the settings of a mirror
#[utoipa::path(
    put,
    path = "/admin/v1/mirrors/{mirror}",
    request_body = MirrorSettings,
    responses((status = 204, description = "The settings are stored"))
)]
async fn alter_mirror(
    caller: Caller,
    _: NoQuery,
    Path(name): Path<String>,
    JsonBody(settings): JsonBody<MirrorSettings>,
) -> Result<StatusCode, Problem> {
    caller.mirrors()?.alter(&name, settings).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a mirror and keep its topics; refused while it still copies one
#[utoipa::path(
    delete,
    path = "/admin/v1/mirrors/{mirror}",
    responses((status = 204, description = "The mirror is deleted"))
)]
async fn delete_mirror(caller: Caller, _: NoQuery, Path(name): Path<String>) -> Result<StatusCode, Problem> {
    caller.mirrors()?.delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
