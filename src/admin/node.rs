//! Operations on the responding node only: its scrub (a check of its logs for corruption) and its
//! log level.

use crate::extract::JsonBody;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use rookery_api::Health;
use rookery_base::telemetry::TelemetryError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(scrub, scrub_now)).routes(routes!(log_level, set_log_level))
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
async fn set_log_level(caller: Caller, JsonBody(request): JsonBody<LogLevel>) -> Result<Json<LogLevel>, Problem> {
    caller.set_log_level(&request.level).map_err(|error| match error {
        TelemetryError::Filter { reason, .. } => Problem::bad_request(format!("level: `{}`: {reason}", request.level)),
        other => Problem::conflict(other.to_string()),
    })?;
    Ok(Json(request))
}
