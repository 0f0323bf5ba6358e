//! [`IsrRejoin`]: whether this node's replicas have rejoined their ISRs since it started.
//!
//! A rolling restart waits for this before it stops the next node.
//!
//! 1. The check fails while a replica on this node is outside the ISR of a partition with a leader.
//! 2. Reassignment targets do not count: the restart took no redundancy from their partitions.
//! 3. A leaderless partition counts only if it is about to elect: all its replicas are online, and
//!    one is a clean candidate. Otherwise it may need an operator, or a node that is started only
//!    after this one has passed the check. It counts for at most [`ELECTION_WAIT`], because the
//!    metadata does not show a candidate whose disk is stalled or whose log has failed.
//! 4. Once the check has passed, only the partitions skipped under 3 can fail it, each until it has
//!    rejoined. Later ISR shrinks must not take the nodes of a busy cluster out of service.

use parking_lot::Mutex;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// Twice the time for which the controller waits for the log report of a running replica.
const ELECTION_WAIT: Duration = Duration::from_secs(120);

/// The state of the check for one run of a node.
#[derive(Default)]
pub struct IsrRejoin {
    /// The leaderless partitions that the last passed check skipped; `None` until a check passes.
    skipped: Mutex<Option<Vec<TopicIdPartition>>>,
    /// When the check first waited for an election.
    waiting_since: OnceLock<Instant>,
}

impl IsrRejoin {
    /// Returns the number of replicas to wait for. `image` must contain the node's current
    /// registration; an older one shows the ISRs from before the restart.
    pub fn pending(&self, node: NodeId, image: &MetadataImage) -> usize {
        let mut skipped = self.skipped.lock();
        // All partitions until a check has passed, and then only the skipped ones (rule 4).
        let all = skipped.is_none().then(|| image.topics.partitions()).into_iter().flatten();
        let remaining = skipped.iter().flatten().filter_map(|id| Some((*id, image.topics.partition(*id)?)));
        let outside: Vec<_> = all
            .chain(remaining)
            .filter(|(_, p)| p.replicas.contains(&node) && !p.isr.contains(&node) && !p.adding.contains(&node))
            .collect();
        let may_wait = || self.waiting_since.get_or_init(Instant::now).elapsed() < ELECTION_WAIT;
        let pending =
            outside.iter().filter(|(_, p)| p.has_leader() || (is_about_to_elect(image, p) && may_wait())).count();
        if pending == 0 {
            *skipped = Some(outside.into_iter().map(|(id, _)| id).collect());
        }
        pending
    }
}

/// Whether a leaderless partition waits only for the controller to compare its replicas' logs.
fn is_about_to_elect(image: &MetadataImage, partition: &PartitionRegistration) -> bool {
    let is_online = |id: &NodeId| {
        let directory = partition.directory_of(*id).unwrap_or_default();
        image.cluster.broker(*id).is_some_and(|broker| broker.is_active() && broker.can_host(directory))
    };
    partition.replicas.iter().all(|id| is_online(id) || partition.adding.contains(id))
        && partition.elr.iter().chain(&partition.isr).any(is_online)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::record::{DirectoryState, MetadataRecord, PartitionChange};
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

    #[tokio::test(start_paused = true)]
    async fn waits_for_an_election_that_needs_no_other_node_and_no_operator() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("t", &[1, 2, 3]);
        [3, 2, 1].into_iter().for_each(|id| scenario.kill(id));
        let rejoin = IsrRejoin::default();
        (1..=3).for_each(|id| scenario.register(id, DirectoryState::Online));
        for (id, pending) in [(NodeId(3), 0), (NodeId(2), 0), (NodeId(1), 1)] {
            // Unfenced without an election, as when the controller waits for log reports.
            let epoch = scenario.epochs[&id];
            scenario.replay(&[MetadataRecord::UnfenceBroker { id, epoch }]);
            assert_eq!(rejoin.pending(NodeId(3), &scenario.image), pending, "after broker {id}");
        }
        tokio::time::advance(ELECTION_WAIT).await;
        assert_eq!(rejoin.pending(NodeId(3), &scenario.image), 0, "the election is overdue");
        let rejoin = IsrRejoin::default();
        let (id, partition) = scenario.image.topics.partitions().next().unwrap();
        assert!(!partition.has_leader());
        let mut change = PartitionChange::new(id.topic_id, 0, partition.partition_epoch.next());
        change.elr = Some(Default::default());
        scenario.replay(&[MetadataRecord::PartitionChange(change)]);
        assert_eq!(rejoin.pending(NodeId(3), &scenario.image), 0, "only an unclean election is possible");
    }

    #[test]
    fn skips_a_partition_with_a_stopped_replica_until_it_has_a_leader() {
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
