//! Cluster-wide health: `GET /admin/v1/health`, behind `rookery health --cluster` and `doctor`.
//!
//! From a [`Scene`], [`availability`] reports what has failed, and [`tolerance`] what would not
//! survive the loss of one node. [`transactions`] reports what holds back `read_committed`
//! consumers, [`queues`] stalled share groups, and [`stalls`] work that keeps failing on any node.
//! Only [`balancer`] needs a controller.

mod availability;
mod balancer;
pub(super) mod compaction;
mod divergence;
pub(super) mod queues;
mod recovery;
mod stalls;
mod tolerance;
mod transactions;

use super::stalls::ClusterStalls;
use super::transactions::BlockingTransactions;
use super::why::{REGAIN_MAJORITY, Scene};
use super::{Api, Caller};
use axum::Json;
use rookery_raft::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Maximum number of names in one sentence or command.
const NAMED_MAX: usize = 10;
/// Maximum length of [`HealthCheck::topics`].
const TOPICS_MAX: usize = 1000;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(cluster_health))
}

/// The result of a check, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// Everything works and survives the loss of any one node.
    Healthy,
    /// Everything works, but something needs attention or would not survive a failure.
    AtRisk,
    /// A node or replica has failed, or a transaction hangs; partitions accept reads and writes.
    Degraded,
    /// Some reads, writes or metadata changes fail.
    Unavailable,
}

/// One aspect of the cluster's health.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HealthCheck {
    /// `node`, `voters`, `brokers`, `partitions`, `quorum size`, `internal topics`, `replication`,
    /// `min ISR`, `transactions`, `stalls`, `divergence`, `queues`, `recovery` or `balancer`.
    pub name: String,
    /// The result.
    pub status: HealthStatus,
    /// What the check found.
    pub found: String,
    /// How to repair it.
    pub repair: Option<String>,
    /// The affected topics, at most 1000.
    pub topics: Vec<String>,
}

impl HealthCheck {
    fn new(name: &str, status: HealthStatus, found: impl Into<String>) -> Self {
        Self { name: name.to_owned(), status, found: found.into(), repair: None, topics: Vec::new() }
    }

    fn with_repair(self, repair: impl Into<String>) -> Self {
        Self { repair: Some(repair.into()), ..self }
    }

    /// Withholds a repair that changes metadata, while it would fail.
    fn needing_controller(self, scene: &Scene) -> Self {
        match self.repair.is_some() && scene.undecidable().is_some() {
            true => self.with_repair("repair the voters first"),
            false => self,
        }
    }

    fn with_topics(self, topics: &[&str]) -> Self {
        Self { topics: topics.iter().take(TOPICS_MAX).map(|topic| (*topic).to_owned()).collect(), ..self }
    }
}

/// The health of the cluster as one node sees it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterHealth {
    /// The worst status among the checks.
    pub status: HealthStatus,
    /// The node that ran the checks.
    pub node_id: i32,
    /// All checks, including those that passed.
    pub checks: Vec<HealthCheck>,
}

impl ClusterHealth {
    fn of(scene: &Scene, node: HealthCheck, partitions: HealthCheck, lagging_voters: &[NodeId]) -> Self {
        let is_formed = scene.image.cluster.formation().is_some();
        let mut voters = availability::voters(scene, lagging_voters);
        if is_formed && scene.has_lost_majority() {
            voters = voters.with_repair(REGAIN_MAJORITY);
        }
        let mut checks = vec![node, voters, availability::brokers(scene), partitions];
        // A node without metadata would pass these checks for lack of topics.
        if is_formed {
            let risks = tolerance::checks(scene).into_iter().chain(recovery::check(&scene.image));
            checks.extend(risks.map(|check| check.needing_controller(scene)));
        }
        let status = checks.iter().map(|check| check.status).fold(HealthStatus::Healthy, Ord::max);
        Self { status, node_id: scene.node.0, checks }
    }

    fn with(mut self, check: HealthCheck) -> Self {
        self.status = self.status.max(check.status);
        self.checks.push(check);
        self
    }
}

/// Get the health of the cluster: what has failed, and what would not survive a failure
#[utoipa::path(get, path = "/admin/v1/health", responses((status = 200, body = ClusterHealth)))]
async fn cluster_health(caller: Caller) -> Json<ClusterHealth> {
    let (scene, blocking, stalled, queues, balancer) = tokio::join!(
        caller.view().scene(),
        BlockingTransactions::in_cluster(caller.kafka()),
        ClusterStalls::in_cluster(&caller),
        queues::check(&caller),
        balancer::check(&caller)
    );
    let node = availability::node(scene.node, &caller.view().not_ready(), &caller.view().warnings());
    let partitions = match caller.view().has_caught_up() {
        true => stalls::add_reassignments(availability::partitions(&scene), &scene.image, &stalled),
        false => HealthCheck::new("partitions", HealthStatus::Degraded, "state unknown until this node has caught up"),
    };
    let divergence = divergence::check(&stalled);
    let health = ClusterHealth::of(&scene, node, partitions, &caller.view().lagging_voters())
        .with(transactions::check(&blocking))
        .with(stalls::check(&stalled.without_held()));
    Json(divergence.into_iter().chain(queues).chain(balancer).fold(health, ClusterHealth::with))
}

/// The first [`NAMED_MAX`] items and the number of the others.
fn list(items: &[impl Display]) -> String {
    let named = items.iter().take(NAMED_MAX).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests;
