//! `/health` and `/metrics`: the routes that orchestrators and monitoring systems poll.

use crate::extract::Query;
use crate::routing::routes;
use crate::stalls::ClusterStalls;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rookery_api::Health;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(live))
        .routes(routes!(ready))
        .routes(routes!(in_sync))
        .routes(routes!(metrics))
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

/// The response to a readiness probe. Its status is public. Reasons and warnings name topics and
/// files, so they need Describe on the cluster.
fn readiness(caller: &Caller, reasons: Vec<String>) -> Response {
    let (code, status) =
        if reasons.is_empty() { (StatusCode::OK, "ready") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready") };
    let health = match caller.may_diagnose() {
        true => Health {
            status: status.to_owned(),
            reasons,
            warnings: [
                caller.view().warnings(),
                caller.view().performance_warnings(),
                ClusterStalls::local(caller).warnings(),
            ]
            .concat(),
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
async fn metrics(caller: Caller, Query(MetricsQuery { partitions }): Query<MetricsQuery>) -> Result<Response, Problem> {
    let text = caller.view().metrics(partitions).await;
    Ok(([("content-type", "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

/// The middleware of `metrics.listener`.
pub async fn only_metrics(request: axum::extract::Request, next: axum::middleware::Next) -> Response {
    match request.uri().path() {
        "/metrics" | "/health/live" | "/health/ready" | "/health/in-sync" => next.run(request).await,
        _ => Problem::not_found("this port serves only /metrics and the probes: use http.listener").into_response(),
    }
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
