//! Reports other nodes that are near a limit on state. The `node` check covers the responding one.

use super::{HealthCheck, HealthStatus};
use crate::stalls::ClusterStalls;
use rookery_base::text::escape;
use rookery_raft::ids::NodeId;

const QUOTED_MAX: usize = 4;

/// `None` if there is nothing to report.
pub fn check(stalls: &ClusterStalls, own_id: NodeId) -> Option<HealthCheck> {
    let mut warnings = stalls.memory_warnings.iter().filter(|(node, _)| *node != own_id);
    let quoted = warnings.by_ref().take(QUOTED_MAX);
    let mut found: Vec<_> = quoted.map(|(node, text)| format!("on node {node}, {}", escape(text))).collect();
    let others = warnings.count();
    found.extend((others > 0).then(|| format!("other warnings: {others}")));
    let repair = "change that application, or run `rookery config set broker all SETTING=SIZE`";
    (!found.is_empty()).then(|| HealthCheck::new("memory", HealthStatus::AtRisk, found.join("; ")).with_repair(repair))
}
