//! The routes that drain, restore and unregister a broker.
//!
//! A drain first cordons the broker (`cordoned.log.dirs`, KIP-1066), so that it gets no new
//! replicas while its current ones move away. Every step is safe to repeat.

use super::leftovers::Leftovers;
use super::requests::rate_of_plan;
use crate::extract::{JsonBody, NoQuery, Path};
use crate::kafka::Kafka;
use crate::named::broker;
use crate::previews::words::counted;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_api::Drain;
use rookery_client::reassignment::{Executor, OnFailure};
use rookery_client::{ClientError, check, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::UnregisterBrokerRequest;
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::controller::reassignment_plan::plan;
use rookery_raft::ids::NodeId;
use rookery_raft::image::config_def::CORDONED_LOG_DIRS;
use rookery_raft::image::{BrokerRegistration, MetadataImage};
use rookery_raft::record::ConfigResource;
use serde::Deserialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(drain_broker))
        .routes(routes!(restore_broker))
        .routes(routes!(remove_broker))
}

/// Options for draining a broker.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DrainToBegin {
    /// The replication throttle for each receiving broker (default: that of the running
    /// reassignments, if any). It stays until `DELETE /admin/v1/reassignments/throttle`.
    bytes_per_second: Option<u64>,
}

/// Drain a broker
///
/// Cordons the broker and reassigns all its replicas. Repeat the request until `replicas` is 0,
/// then read `warnings`. It fails with 409 if the broker holds records that a leader lacks.
#[utoipa::path(
    post,
    path = "/admin/v1/brokers/{broker}/drain",
    request_body = DrainToBegin,
    responses((status = 200, body = Drain))
)]
async fn drain_broker(
    caller: Caller,
    id: Result<Path<String>, Problem>,
    _: NoQuery,
    JsonBody(request): JsonBody<DrainToBegin>,
) -> Result<Json<Drain>, Problem> {
    let image = caller.image();
    let rate = rate_of_plan(&image, request.bytes_per_second)?;
    let broker = broker(&image, &id?.0)?;
    let id = broker.id();
    // A fenced broker cannot change its own configs, and gets no new partitions while other brokers
    // are available.
    if !broker.fenced && !image.is_cordoned(id) {
        // An impossible drain fails here, before the broker is cordoned.
        plan_drain(&image, id)?;
        cordon(caller.kafka(), id, Some("*")).await?;
    }
    let image = caller.image();
    let planned = plan_drain(&image, id)?;
    let assigned = replicas_on(&image, id);
    // Evidence: the broker itself reports that it has no logs left. Otherwise a warning says so.
    let Leftovers { logs, warnings } =
        if assigned == 0 { Leftovers::of(&caller, id).await? } else { Leftovers::default() };
    // A fenced broker may never delete its leftover logs, so the drain does not wait for them.
    let undeleted = if broker.fenced { 0 } else { logs };
    let drain = Drain { broker_id: id.0, replicas: assigned + undeleted, begun: planned.len(), warnings };
    Executor::new(caller.kafka()).start(image, planned, rate, OnFailure::KeepStarted).await?;
    Ok(Json(drain))
}

/// Uncordon a drained broker, so that it accepts new replicas
#[utoipa::path(
    post,
    path = "/admin/v1/brokers/{broker}/restore",
    responses((status = 204, description = "The broker is uncordoned"))
)]
async fn restore_broker(caller: Caller, Path(id): Path<String>) -> Result<StatusCode, Problem> {
    let id = broker(&caller.image(), &id)?.id();
    cordon(caller.kafka(), id, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Unregister a stopped broker that has no replicas
///
/// This deletes no file, and cannot check the broker's disks. Keep them unless a drain has finished
/// without warnings. If it alone has the longest retention default, a shorter one then applies.
#[utoipa::path(
    delete,
    path = "/admin/v1/brokers/{broker}",
    responses((status = 204, description = "The broker is unregistered"))
)]
async fn remove_broker(caller: Caller, id: Result<Path<String>, Problem>) -> Result<StatusCode, Problem> {
    let image = caller.image();
    let broker = broker(&image, &id?.0)?;
    let id = broker.id();
    check_removable(&image, broker)?;
    // Evidence: the operator's request. The disks stay, and the broker can register again. Health
    // and the preview report retention defaults that the removal can shorten.
    let response = caller.kafka().send_to_any(&UnregisterBrokerRequest { broker_id: id.0 }).await?;
    check(response.error_code, response.error_message.as_ref())?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn check_removable(image: &MetadataImage, broker: &BrokerRegistration) -> Result<(), Problem> {
    let id = broker.id();
    let replicas = replicas_on(image, id);
    if replicas > 0 {
        return Err(Problem::conflict(format!("broker {id} has {}: drain it first", counted(replicas, "replica"))));
    }
    if !broker.fenced {
        return Err(Problem::conflict(format!(
            "broker {id} is still running: stop it first, or it will register again"
        )));
    }
    Ok(())
}

/// Moves only the replicas that must leave, without balancing the others.
pub(super) fn plan_drain(image: &MetadataImage, id: NodeId) -> Result<Vec<PartitionReassignment>, Problem> {
    plan(image, &BTreeSet::from([id]), false)
        .map_err(|error| Problem::conflict(format!("draining broker {id} would leave too few brokers: {error}")))
}

pub(super) fn replicas_on(image: &MetadataImage, id: NodeId) -> usize {
    image.topics.partitions().filter(|(_, partition)| partition.replicas.contains(&id)).count()
}

/// Sets `cordoned.log.dirs` of a broker, or deletes it if `directories` is `None`.
async fn cordon(kafka: &Kafka, id: NodeId, directories: Option<&str>) -> Result<(), ClientError> {
    let resource = ConfigResource::broker(id);
    let change = (CORDONED_LOG_DIRS.into(), directories.map(SmolStr::new));
    let validate_only = false;
    kafka.alter_configs(&resource, &configs::alter(&resource, [change], validate_only)).await
}
