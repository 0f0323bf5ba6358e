//! Describes replicas that hold records which their leader lacks ("held" replicas), and the log
//! tails that nodes saved before a truncation. A held replica is reported as a *stall*: work that
//! keeps failing.

use super::ClusterStalls;
use rookery_api::rfc3339;
use rookery_base::stalls::Kind;
use rookery_raft::ids::NodeId;
use rookery_raft::shell;

impl ClusterStalls {
    /// Only the replicas that hold their logs.
    pub fn held(&self) -> Self {
        let held = self.reports.iter().filter(|(_, report)| report.kind == Kind::Diverged.as_str());
        Self { image: self.image.clone(), reports: held.cloned().collect(), ..Self::default() }
    }

    /// All other stalls.
    pub fn without_held(mut self) -> Self {
        self.reports.retain(|(_, report)| report.kind != Kind::Diverged.as_str());
        self
    }

    /// The operator's two choices for the first held replica.
    pub fn choices(&self) -> Option<String> {
        let (node, report) = self.reports.iter().find(|(_, report)| report.kind == Kind::Diverged.as_str())?;
        let id = report.partition?;
        let topic = self.topic_name(id)?;
        let state = self.image.partition(id)?;
        let elect = |broker: NodeId| {
            let command = shell::command(
                "rookery topic elect {} {} --unclean --broker {} --accept-data-loss",
                &[&topic, &id.partition, &broker],
            );
            format!("`{command}`")
        };
        let assign = if state.replicas.contains(node) { "" } else { "reassign the partition to it, then " };
        let other_side = match state.has_leader() {
            true => format!("to keep those of leader {}, run {}", state.leader, elect(state.leader)),
            false => "to keep those of another replica, start its broker and name that instead".to_owned(),
        };
        Some(format!(
            "to keep the records of broker {node}, {assign}run {}; {other_side}; the other side saves its records \
             to a file (docs/operate/divergence.md)",
            elect(*node)
        ))
    }

    /// One sentence for each of the first `count` saved tails, and one that says how to list all.
    pub fn saved_tail_sentences(&self, count: usize) -> Vec<String> {
        let listed = self.saved_tails.iter().take(count).map(|(node, tail)| {
            format!(
                "node {node} saved offsets {} to {} of {}-{} ({}) before it truncated them, and keeps them until {}",
                tail.offsets.start,
                tail.offsets.end.saturating_sub(1),
                self.topic_name(tail.partition).map_or_else(|| tail.partition.topic_id.to_string(), str::to_owned),
                tail.partition.partition,
                if tail.has_committed_records { "with committed records" } else { "not known to be committed" },
                rfc3339(tail.expires_ms)
            )
        });
        let hint = "`rookery saved-tails list --data-dir DIR` lists all saved tails of a node";
        listed.chain((!self.saved_tails.is_empty()).then(|| hint.to_owned())).collect()
    }
}
