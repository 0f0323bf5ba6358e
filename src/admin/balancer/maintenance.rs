//! Maintenance mode, and the check whether a broker can stop.

use crate::extract::{JsonBody, NoQuery, Path};
use crate::named::number;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_api::{CanStop, PartitionBelowMinIsr, rfc3339};
use rookery_client::now_ms;
use rookery_raft::controller::balancer_control::{BlockedPartition, StopCheck, maintenance_deadline};
use rookery_raft::ids::NodeId;
use serde::Deserialize;
use std::time::Duration;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

const DURATION_DEFAULT: Duration = Duration::from_secs(3600);

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(can_stop)).routes(routes!(begin_maintenance, end_maintenance))
}

fn can_stop_response(broker: NodeId, check: &StopCheck) -> CanStop {
    let partitions = check.partitions.first().map(|first| match check.partition_count {
        1 => format!("partition {} would be below min.insync.replicas", first.partition),
        count => format!("{count} partitions, such as {}, would be below min.insync.replicas", first.partition),
    });
    let quorum = check.breaks_quorum.then(|| "the metadata quorum would lose its majority".to_owned());
    let causes: Vec<String> = partitions.into_iter().chain(quorum).collect();
    let below_min_isr = |blocked: &BlockedPartition| PartitionBelowMinIsr {
        topic: blocked.partition.topic.to_string(),
        partition: blocked.partition.partition,
        remaining: blocked.remaining,
        min_insync_replicas: blocked.min_isr,
    };
    CanStop {
        broker_id: broker.0,
        can_stop: check.is_safe(),
        summary: match check.is_safe() {
            true => format!("broker {broker} can stop"),
            false => format!("broker {broker} cannot stop: {}", causes.join(", and ")),
        },
        breaks_quorum: check.breaks_quorum,
        partition_count: check.partition_count,
        partitions: check.partitions.iter().map(below_min_isr).collect(),
        maintenance_until: None,
    }
}

/// Check whether a broker can stop without blocking writes or the metadata quorum
#[utoipa::path(get, path = "/admin/v1/brokers/{broker}/can-stop", responses((status = 200, body = CanStop)))]
async fn can_stop(caller: Caller, Path(id): Path<String>) -> Result<Json<CanStop>, Problem> {
    let id = NodeId(number("broker", &id)?);
    Ok(Json(can_stop_response(id, &caller.balancer()?.can_stop(id).await?)))
}

/// Options for maintenance mode.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MaintenanceToBegin {
    /// The time until the mode ends by itself (default: one hour; at most 30 days).
    duration_ms: Option<u64>,
    /// Count `duration_ms` from the end of the current maintenance, instead of from now.
    #[serde(default)]
    extend: bool,
    /// Start it even if the broker cannot stop safely.
    #[serde(default)]
    force: bool,
}

/// Start or extend a broker's maintenance mode
///
/// Leadership moves to other brokers, and the broker's replicas are not replaced while it is down.
/// Unless `force` is set, the response is 409 if the broker cannot stop. A maintenance that already
/// ends later keeps its end.
#[utoipa::path(
    post,
    path = "/admin/v1/brokers/{broker}/maintenance",
    request_body = MaintenanceToBegin,
    responses((status = 200, body = CanStop))
)]
async fn begin_maintenance(
    caller: Caller,
    _: NoQuery,
    Path(id): Path<String>,
    body: Result<JsonBody<MaintenanceToBegin>, Problem>,
) -> Result<Json<CanStop>, Problem> {
    let id = NodeId(number("broker", &id)?);
    let JsonBody(MaintenanceToBegin { duration_ms, extend, force }) = body?;
    let mut duration = duration_ms.map_or(DURATION_DEFAULT, Duration::from_millis);
    if duration.is_zero() {
        return Err(Problem::bad_request("duration_ms: maintenance must last more than 0 s"));
    }
    let balancer = caller.balancer()?;
    if extend {
        // A node that lags would count from an outdated end.
        if !caller.view().catch_up().await {
            return Err(Problem::unavailable("maintenance needs an active controller, and none responds"));
        }
        let remaining_ms = maintenance_deadline(&caller.image(), id).map_or(0, |end| end.saturating_sub(now_ms()));
        duration = duration.saturating_add(Duration::from_millis(u64::try_from(remaining_ms).unwrap_or(0)));
    }
    let mut check = can_stop_response(id, &balancer.begin_maintenance(id, duration, force).await?);
    if !(check.can_stop || force) {
        return Err(Problem::conflict(check.summary));
    }
    if caller.view().catch_up().await {
        check.maintenance_until = maintenance_deadline(&caller.image(), id).map(rfc3339);
    }
    Ok(Json(check))
}

/// End a broker's maintenance mode
#[utoipa::path(
    delete,
    path = "/admin/v1/brokers/{broker}/maintenance",
    responses((status = 204, description = "The broker is not in maintenance"))
)]
async fn end_maintenance(caller: Caller, _: NoQuery, Path(id): Path<String>) -> Result<StatusCode, Problem> {
    let id = NodeId(number("broker", &id)?);
    caller.balancer()?.end_maintenance(id).await?;
    Ok(StatusCode::NO_CONTENT)
}
