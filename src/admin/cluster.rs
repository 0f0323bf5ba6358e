//! `/admin/v1/cluster` and `/admin/v1/brokers`: the cluster as this node sees it.

use crate::extract::Query;
use crate::pages::PageQuery;
use crate::routing::routes;
use crate::{Api, Caller, Problem, why};
use axum::Json;
use rookery_api::{BrokerState, BrokerSummary, ClusterStatus, rfc3339};
use rookery_raft::controller::balancer_control::maintenance_deadline;
use rookery_raft::ids::NodeId;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(cluster)).routes(routes!(brokers))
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
async fn brokers(caller: Caller, Query(query): Query<PageQuery>) -> Result<Json<BrokerPage>, Problem> {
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
