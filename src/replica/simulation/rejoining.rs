//! A follower returns to the ISR while its leader deletes records.

use super::controller::Controller;
use super::world::{PARTITION, SingleReplica};
use crate::leader::state::PartitionState;
use crate::message::FetchPartition;
use crate::testing::batches::batch;
use rookery_base::mutation::{Mutation, plant};
use rookery_raft::ids::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch};

fn lead_alone(leader: &SingleReplica, epoch: i32) {
    let entry = Controller::new(&[NodeId(1), NodeId(2)]).now().clone();
    let state = PartitionState {
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: PartitionEpoch(epoch),
        isr: [NodeId(1)].into(),
        min_insync_replicas: 1,
        ..entry.state
    };
    leader.partition.apply(&state, &[], &entry.brokers).expect("it leads");
}

/// A leader that has confirmed the deletion of the first of its four records.
fn leader() -> SingleReplica {
    let leader = SingleReplica::new(NodeId(1));
    lead_alone(&leader, 0);
    for sequence in 0..4 {
        leader.append(batch(7, sequence, 0));
    }
    leader.store.commit();
    assert!(!leader.partition.begin_deletion(1, Default::default()).unwrap().is_awaited());
    leader
}

/// Whether a follower that has all records from `log_start` on is proposed for the ISR.
fn joins(leader: &SingleReplica, log_start: i64) -> bool {
    let requested = FetchPartition {
        id: PARTITION,
        leader_epoch: leader.partition.role().1,
        fetch_offset: 4,
        synced: 4,
        last_fetched_epoch: LeaderEpoch(0),
        log_start,
        max_bytes: 1000,
    };
    leader.partition.follower_fetch(NodeId(2), BrokerEpoch(2), &requested).unwrap();
    leader.partition.pending_proposal().is_some()
}

#[test]
fn a_follower_cannot_rejoin_with_deleted_records() {
    let reelected = leader();
    lead_alone(&reelected, 1);
    for leader in [leader(), reelected] {
        assert!(!joins(&leader, 0));
        assert!(joins(&leader, 1));
    }
    let _planted = plant(Mutation::RejoinBeforeLogStart);
    assert!(joins(&leader(), 0));
}

#[test]
fn further_deletions_do_not_keep_a_follower_out() {
    let leader = leader();
    assert!(!joins(&leader, 0));
    let deletion = leader.partition.begin_deletion(2, Default::default()).unwrap();
    leader.partition.delete_records(3, Default::default()).unwrap();
    assert!(joins(&leader, 1) && deletion.is_awaited());
    assert!(joins(&leader, 2) && !deletion.is_awaited());
}
