//! Reports the findings of other nodes: states that need an operator, such as an old certificate.
//! The `node` check covers the responding one, so every node arrives at the same status.

use super::{HealthCheck, HealthStatus};
use crate::stalls::ClusterStalls;
use rookery_api::NodeFinding;
use rookery_base::findings::{Code, Severity};
use rookery_raft::ids::NodeId;
use std::collections::BTreeSet;

const NAME: &str = "other nodes";
/// Beyond this number, only findings with a new code are quoted.
const QUOTED_MIN: usize = 4;
const QUOTED_MAX: usize = Code::ALL.len();

/// The `memory` and `other nodes` checks, each only if it has something to report.
pub fn checks(stalls: &ClusterStalls, own_id: NodeId) -> Vec<HealthCheck> {
    let has_code = |finding: &NodeFinding, code: Code| finding.code == code.entry().name;
    // The `queues` check lists the stalled queues of all brokers.
    let shown = stalls.states.iter().filter(|finding| {
        let is_notice = finding.severity == Severity::Notice.as_str();
        finding.node_id != own_id.0 && !is_notice && !has_code(finding, Code::QueueStalled)
    });
    let (memory, others): (Vec<_>, Vec<_>) = shown.partition(|finding| has_code(finding, Code::StateNearLimit));
    summarize("memory", &memory).into_iter().chain(summarize(NAME, &others)).collect()
}

/// One check that quotes `findings`. It is always `at risk`, so that no state holds up a rolling
/// restart.
fn summarize(name: &str, findings: &[&NodeFinding]) -> Option<HealthCheck> {
    // A setting that is wrong on every node must not hide the damage on one.
    let mut codes = BTreeSet::new();
    let (first_of_each_code, repeated): (Vec<&NodeFinding>, Vec<&NodeFinding>) =
        findings.iter().partition(|finding| codes.insert(&finding.code));
    let count = first_of_each_code.len().clamp(QUOTED_MIN, QUOTED_MAX);
    let quoted: Vec<_> = first_of_each_code.into_iter().chain(repeated).take(count).collect();
    let mut found: Vec<_> =
        quoted.iter().map(|finding| format!("on node {}, {}", finding.node_id, finding.cause)).collect();
    let others = findings.len() - quoted.len();
    found.extend((others > 0).then(|| format!("other warnings: {others} (`rookery why broker ID` lists them)")));
    let remedies: Vec<&str> = quoted.iter().take(codes.len()).map(|finding| finding.remedy.as_str()).collect();
    let check = || HealthCheck::new(name, HealthStatus::AtRisk, found.join("; ")).with_repair(remedies.join("; "));
    (!findings.is_empty()).then(check)
}
