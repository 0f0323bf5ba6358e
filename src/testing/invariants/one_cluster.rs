//! The `one_cluster` invariant: all nodes of a run have the same cluster id.

use super::Violation;
use rookery_raft::ids::{ClusterId, NodeId};

/// The first cluster that any node belonged to.
#[derive(Default)]
pub struct OneCluster(Option<(NodeId, ClusterId)>);

impl OneCluster {
    /// Records that `node` belongs to `cluster`. Fails if another cluster id was seen before.
    pub fn belongs(&mut self, node: NodeId, cluster: ClusterId) -> Result<(), Violation> {
        let (first, known) = *self.0.get_or_insert((node, cluster));
        if known == cluster {
            return Ok(());
        }
        Err(Violation::new("one_cluster", format!("{first} belongs to cluster {known} and {node} to {cluster}")))
    }
}
