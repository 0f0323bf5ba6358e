//! The readiness of a node (`/health`) and the health of the cluster (`/admin/v1/health`).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum length of [`HealthCheck::topics`].
const TOPICS_MAX: usize = 1000;

/// The result of a health check or an action.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct Health {
    pub status: String,
    /// Why the check failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// Problems that need attention but do not fail the check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Health {
    pub fn of(status: &str) -> Self {
        Self { status: status.to_owned(), reasons: Vec::new(), warnings: Vec::new() }
    }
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
    /// `min ISR`, `transactions`, `stalls`, `divergence`, `queues`, `recovery`, `balancer`,
    /// `retention`, `mirrors`, `tiering`, `schemas`, `memory` or `other nodes`.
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
    pub fn new(name: &str, status: HealthStatus, found: impl Into<String>) -> Self {
        Self { name: name.to_owned(), status, found: found.into(), repair: None, topics: Vec::new() }
    }

    pub fn with_repair(self, repair: impl Into<String>) -> Self {
        Self { repair: Some(repair.into()), ..self }
    }

    pub fn with_topics(self, topics: &[&str]) -> Self {
        Self { topics: topics.iter().take(TOPICS_MAX).map(|topic| (*topic).to_owned()).collect(), ..self }
    }
}

/// Something on one node that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeFinding {
    /// The node that reports it.
    pub node_id: i32,
    /// Its name in the troubleshooting page and in the metric of findings.
    pub code: String,
    /// `notice`, `at_risk` or `degraded`.
    pub severity: String,
    /// The partition, listener, directory or other part concerned; null for the whole node.
    pub subject: Option<String>,
    /// What is wrong.
    pub cause: String,
    /// What to do.
    pub remedy: String,
    /// The client that misbehaves. A `*` stands for the varying part of several ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The group for which records are held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The topic in which records are held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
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
    /// The findings of all nodes that respond, at most 1000. The checks summarize them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<NodeFinding>,
}

impl ClusterHealth {
    pub fn with(mut self, check: HealthCheck) -> Self {
        self.status = self.status.max(check.status);
        self.checks.push(check);
        self
    }
}
