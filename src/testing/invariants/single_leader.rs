//! The `single_leader` invariant: a leader epoch has at most one leader.

use super::Violation;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use std::collections::BTreeMap;

/// The leader of each leader epoch so far.
#[derive(Default)]
pub struct SingleLeader(BTreeMap<LeaderEpoch, NodeId>);

impl SingleLeader {
    /// How many epochs had a leader.
    pub fn epochs(&self) -> usize {
        self.0.len()
    }

    /// Records that `node` leads in `epoch`. Fails if another node has led in it.
    pub fn leads(&mut self, node: NodeId, epoch: LeaderEpoch) -> Result<(), Violation> {
        let first = *self.0.entry(epoch).or_insert(node);
        if first == node {
            return Ok(());
        }
        Err(Violation::new("single_leader", format!("{first} and {node} lead in epoch {epoch}")))
    }
}
