//! Cluster-wide health: `GET /admin/v1/health`, behind `rookery health --cluster` and `doctor`.
//!
//! From a [`Scene`], this node's view of the cluster, [`availability`] reports what has failed, and
//! [`tolerance`] what would not survive the loss of one node. [`transactions`] reports what holds
//! back `read_committed` consumers, [`queues`] stalled share groups, and [`stalls`] work that keeps
//! failing on any node. [`other_nodes`] reports whatever else needs an operator on any node. Only
//! [`balancer`] needs a controller.

mod availability;
mod balancer;
pub(super) mod compaction;
mod divergence;
pub(super) mod other_nodes;
pub(super) mod queues;
mod recovery;
mod retention;
mod schemas;
mod stalls;
pub(super) mod tiering;
mod tolerance;
mod transactions;

use super::registry::disclosure::visible_status;
use super::stalls::ClusterStalls;
use super::transactions::blocking;
use super::why::Scene;
use super::{Api, Caller};
use crate::routing::routes;
use axum::Json;
use rookery_api::{ClusterHealth, HealthCheck, HealthStatus, REGAIN_MAJORITY};
use rookery_raft::ids::NodeId;
use std::fmt::Display;
use utoipa_axum::router::OpenApiRouter;

/// Maximum number of names in one sentence or command.
const NAMED_MAX: usize = 10;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(cluster_health))
}

/// Withholds a repair that changes metadata, while it would fail.
fn needing_controller(check: HealthCheck, scene: &Scene) -> HealthCheck {
    match check.repair.is_some() && scene.controller_outage().is_some() {
        true => check.with_repair("repair the voters first"),
        false => check,
    }
}

fn assess(scene: &Scene, node: HealthCheck, partitions: HealthCheck, lagging_voters: &[NodeId]) -> ClusterHealth {
    // The formation is the cluster's first metadata record.
    let is_formed = scene.image.cluster.formation().is_some();
    let mut voters = availability::voters(scene, lagging_voters);
    if is_formed && scene.has_lost_majority() {
        voters = voters.with_repair(REGAIN_MAJORITY);
    }
    let mut checks = vec![node, voters, availability::brokers(scene), partitions];
    checks.extend(availability::slow_disks(scene));
    // A node without metadata would pass these checks for lack of topics.
    if is_formed {
        let risks = tolerance::checks(scene)
            .into_iter()
            .chain(recovery::check(&scene.image))
            .chain(retention::check(&scene.image));
        checks.extend(risks.map(|check| needing_controller(check, scene)));
    }
    let status = checks.iter().map(|check| check.status).fold(HealthStatus::Healthy, Ord::max);
    ClusterHealth { status, node_id: scene.node.0, checks, findings: Vec::new() }
}

/// Get the health of the cluster: what has failed, and what would not survive a failure
#[utoipa::path(get, path = "/admin/v1/health", responses((status = 200, body = ClusterHealth)))]
async fn cluster_health(caller: Caller) -> Json<ClusterHealth> {
    let (scene, blocking, stalled, queues, retention, balancer, mirrors, tiering) = tokio::join!(
        caller.view().scene(),
        blocking::in_cluster(caller.kafka()),
        ClusterStalls::in_cluster(&caller),
        queues::check(&caller),
        queues::check_retention(&caller),
        balancer::check(&caller),
        crate::mirrors::diagnosis::check(&caller),
        tiering::check(&caller)
    );
    let node = availability::node(scene.node, &caller.view().not_ready(), &caller.view().warnings());
    let partitions = match caller.view().has_caught_up() {
        true => stalls::add_reassignments(availability::partitions(&scene), &scene.image, &stalled),
        false => HealthCheck::new("partitions", HealthStatus::Degraded, "state unknown until this node has caught up"),
    };
    let divergence = divergence::check(&stalled);
    let other_nodes = other_nodes::checks(&stalled, scene.node);
    let health = assess(&scene, node, partitions, &caller.view().lagging_voters());
    let health = ClusterHealth { findings: stalled.findings(), ..health }
        .with(transactions::check(&blocking))
        .with(stalls::check(&stalled.without_held()));
    Json(
        divergence
            .into_iter()
            .chain(other_nodes)
            .chain(queues)
            .chain(retention)
            .chain(balancer)
            .chain(mirrors)
            .chain(tiering)
            .chain(caller.schemas().ok().and_then(|registry| schemas::check(&visible_status(&caller, registry))))
            .fold(health, ClusterHealth::with),
    )
}

/// The first [`NAMED_MAX`] items and the number of the others.
pub(crate) fn list(items: &[impl Display]) -> String {
    let named = items.iter().take(NAMED_MAX).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests;
