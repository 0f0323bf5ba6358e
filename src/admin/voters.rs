//! Changes the voters and the leader of the metadata quorum. Any node forwards to the controller.

use crate::extract::JsonBody;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use rookery_api::{ControllerSummary, Health, VoterToAdd, VoterToRemove};
use rookery_broker::VoterChange;
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(add_voter))
        .routes(routes!(remove_voter))
        .routes(routes!(transfer_controller))
}

/// Add a voter to the metadata quorum
///
/// The node first catches up with the metadata log. Also restores a voter whose disk was replaced.
/// A majority of the new voters must respond.
#[utoipa::path(
    post,
    path = "/admin/v1/quorum/add",
    request_body = VoterToAdd,
    responses((status = 200, body = Health))
)]
async fn add_voter(
    caller: Caller,
    JsonBody(VoterToAdd { node_id, peer_address }): JsonBody<VoterToAdd>,
) -> Result<Json<Health>, Problem> {
    change_voters(&caller, VoterChange::Add(with_any_directory(node_id), peer_address), "added").await
}

/// Remove a voter from the metadata quorum
///
/// If the node is running, it becomes an observer. A majority of the remaining voters must respond.
#[utoipa::path(
    post,
    path = "/admin/v1/quorum/remove",
    request_body = VoterToRemove,
    responses((status = 200, body = Health))
)]
async fn remove_voter(
    caller: Caller,
    JsonBody(VoterToRemove { node_id }): JsonBody<VoterToRemove>,
) -> Result<Json<Health>, Problem> {
    change_voters(&caller, VoterChange::Remove(with_any_directory(node_id)), "removed").await
}

fn with_any_directory(node_id: i32) -> QuorumNodeId {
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
