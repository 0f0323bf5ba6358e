//! Lists what needs an operator (*findings*) in one form, and adds a node's states to its
//! explanation. A finding is a *stall* (work that keeps failing) or a *state*, such as an old
//! certificate.

use super::rpc::{Report, State};
use super::{ClusterStalls, LISTED_MAX};
use crate::why::{Reason, Why};
use rookery_api::NodeFinding;
use rookery_base::findings::{Finding, Severity};
use rookery_base::stalls::Kind;
use rookery_base::text::escape;
use rookery_raft::ids::NodeId;

const FINDINGS_MAX: usize = 1000;

impl ClusterStalls {
    pub(super) fn add_states(&mut self, node: NodeId, states: &[State]) {
        self.states.extend(states.iter().map(|state| displayed(node, state)));
    }

    /// The findings, up to `FINDINGS_MAX`. The states come first, because one cause can stall many
    /// partitions.
    pub fn findings(&self) -> Vec<NodeFinding> {
        let stalls = self.reports.iter().filter_map(|(node, report)| self.stall_finding(*node, report));
        self.states.iter().cloned().chain(stalls).take(FINDINGS_MAX).collect()
    }

    /// A stall as a finding. `None` for a kind of a newer version, which only the `stalls` check
    /// shows.
    fn stall_finding(&self, node: NodeId, report: &Report) -> Option<NodeFinding> {
        let code = Kind::ALL.into_iter().find(|kind| kind.as_str() == report.kind)?.code();
        let partition = report.partition.map(|id| self.partition_name(id));
        let subject = partition.or_else(|| report.peer.map(|peer| format!("node {peer}")));
        Some(displayed(node, &Finding { subject, ..Finding::new(code, self.sentence(node, report)) }.into()))
    }

    /// Adds the states to the explanation of their node. The node still works, so they do not
    /// change whether it is healthy.
    pub fn explain_states(&self, mut why: Why) -> Why {
        let texts = self.states.iter().take(LISTED_MAX).map(|state| format!("{} ({})", state.cause, state.code));
        why.because.extend(texts.map(|text| Reason { time: None, event: None, text }));
        if let Some(first) = self.states.iter().find(|state| state.severity != Severity::Notice.as_str()) {
            why.summary = format!("{}; needs attention: {}", why.summary, first.cause);
            why.what_to_do.get_or_insert_with(|| first.remedy.clone());
        }
        why
    }
}

fn displayed(node: NodeId, state: &State) -> NodeFinding {
    let State { code, severity, subject, cause, remedy, client_id, group, topic } = state;
    let shown = |text: &String| escape(text).into_owned();
    NodeFinding {
        node_id: node.0,
        code: shown(code),
        severity: shown(severity),
        subject: subject.as_ref().map(shown),
        cause: shown(cause),
        remedy: shown(remedy),
        client_id: client_id.clone(),
        group: group.clone(),
        topic: topic.clone(),
    }
}
