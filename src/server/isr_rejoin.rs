//! [`IsrRejoin`]: whether this node's replicas have rejoined their ISRs since it started.
//!
//! A rolling restart waits for this before it stops the next node.
//!
//! 1. The check fails while a replica on this node is outside the ISR of a partition with a leader.
//! 2. Reassignment targets do not count: the restart took no redundancy from their partitions.
//! 3. A leaderless partition does not count until it has a leader. That leader may be a node that
//!    is started only after this one has passed the check.
//! 4. Once the check has passed, only the partitions skipped under 3 can fail it, each until it has
//!    rejoined. Later ISR shrinks must not take the nodes of a busy cluster out of service.

use parking_lot::Mutex;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;

/// The state of the check for one run of a node.
#[derive(Default)]
pub struct IsrRejoin {
    /// The leaderless partitions that the last passed check skipped; `None` until a check passes.
    skipped: Mutex<Option<Vec<TopicIdPartition>>>,
}

impl IsrRejoin {
    /// Returns the number of replicas to wait for. `image` must contain the node's current
    /// registration; an older one shows the ISRs from before the restart.
    pub fn pending(&self, node: NodeId, image: &MetadataImage) -> usize {
        let mut skipped = self.skipped.lock();
        let all = skipped.is_none().then(|| image.topics.partitions()).into_iter().flatten();
        let remaining = skipped.iter().flatten().filter_map(|id| Some((*id, image.topics.partition(*id)?)));
        let outside: Vec<_> = all
            .chain(remaining)
            .filter(|(_, p)| p.replicas.contains(&node) && !p.isr.contains(&node) && !p.adding.contains(&node))
            .collect();
        let pending = outside.iter().filter(|(_, partition)| partition.has_leader()).count();
        if pending == 0 {
            *skipped = Some(outside.into_iter().map(|(id, _)| id).collect());
        }
        pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn waits_for_every_isr_and_ignores_later_shrinks() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("a", &[1, 2, 3]);
        scenario.create("b", &[1, 2, 3]);
        scenario.create("elsewhere", &[1, 2]);
        scenario.kill(3);
        scenario.start(3);
        let rejoin = IsrRejoin::default();
        assert_eq!(rejoin.pending(NodeId(3), &scenario.image), 2);
        let (with, without) = (&[1, 2, 3][..], &[1, 2][..]);
        for (topic, isr, pending) in
            [("a", with, 1), ("a", without, 2), ("b", with, 1), ("a", with, 0), ("a", without, 0)]
        {
            scenario.alter_isr(topic, isr);
            assert_eq!(rejoin.pending(NodeId(3), &scenario.image), pending, "{topic} {isr:?}");
        }
    }

    #[test]
    fn waits_for_a_leaderless_partition_only_once_it_has_a_leader() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("t", &[1, 2, 3]);
        [3, 2, 1].into_iter().for_each(|id| scenario.kill(id));
        scenario.start(3);
        let rejoin = IsrRejoin::default();
        assert_eq!(rejoin.pending(NodeId(3), &scenario.image), 0);
        scenario.start(1);
        assert_eq!(rejoin.pending(NodeId(3), &scenario.image), 1);
        scenario.alter_isr("t", &[1, 3]);
        assert_eq!(rejoin.pending(NodeId(3), &scenario.image), 0);
    }
}
