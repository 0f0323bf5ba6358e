//! Tests a newly elected or deposed partition leader.
//!
//! A leader that sees a sequence gap may have been deposed without knowing it. So it returns a
//! retriable error until a heartbeat or fetch that was sent after the batch arrived *confirms* it.

use super::controller::Controller;
use super::races::Leader;
use super::world::SingleReplica;
use crate::ReplicaError;
use crate::partition::Applied;
use crate::testing::batches::batch;
use rookery_raft::ids::{LeaderEpoch, NodeId, PartitionEpoch};
use rookery_storage::AppendError;
use std::time::Duration;

/// A replica outside the ISR knows that a record is committed, but has not synced it. If consumers
/// could read it after the election, a crash would lose a record that they have seen.
#[test]
fn an_uncleanly_elected_leader_exposes_only_synced_records() {
    let (leader, me) = (NodeId(1), NodeId(2));
    let node = SingleReplica::new(me);
    let entry = Controller::new(&[leader, me]).now().clone();
    let (mut state, brokers) = (entry.state, entry.brokers);
    node.partition.apply(&state, &[], &brokers).expect("it follows");
    let mut record = batch(7, 0, 1).to_vec();
    record[12..16].copy_from_slice(&0_i32.to_be_bytes()); // its leader's epoch
    node.partition
        .append_as_follower(LeaderEpoch(0), node.partition.log().end(), &[record.into()], 1)
        .expect("the next record");
    assert_eq!((node.partition.high_watermark(), node.partition.log().offsets().synced_end), (1, 0));
    (state.leader, state.leader_epoch, state.partition_epoch) = (me, LeaderEpoch(1), PartitionEpoch(1));
    state.isr = [me].into();
    assert_eq!(node.partition.apply(&state, &[], &brokers), Ok(Applied::BecameLeader));
    assert_eq!(node.partition.high_watermark(), 0);
}

/// The successor acknowledges a batch, and the client, with stale metadata, sends the next here.
#[test]
fn a_leader_reports_a_sequence_gap_only_after_a_confirmation() {
    let (me, other) = (NodeId(1), NodeId(2));
    let node = SingleReplica::new(me);
    let entry = Controller::new(&[me, other]).now().clone();
    node.partition.apply(&entry.state, &[], &entry.brokers).expect("it leads");
    node.append(batch(7, 0, 1));
    let arrived_at = node.pass(10);
    let third = || node.try_append(batch(7, 2, 3)).map(drop);
    assert_eq!(third(), Err(ReplicaError::NotLeaderOrFollower));
    node.pass(10);
    node.confirm(arrived_at - Duration::from_millis(1));
    assert_eq!(third(), Err(ReplicaError::NotLeaderOrFollower), "it was deposed a moment later, perhaps");
    node.confirm(arrived_at);
    assert!(matches!(third(), Err(ReplicaError::Append(AppendError::OutOfOrderSequence { expected: 1, .. }))));
}

/// A leader is paused and deposed. When it resumes, the fetches in its sockets are old.
#[test]
fn a_fetch_that_waited_for_a_paused_leader_does_not_confirm_it() {
    let mut leader = Leader::new();
    leader.append(0);
    let third = |leader: &Leader| leader.node.try_append(batch(7, 2, 3)).map(drop);
    let fetch = |leader: &mut Leader| {
        let fetch = leader.next_fetch(0, 0);
        leader.node.service.begin(&fetch, &Default::default()).expect("in turn")
    };
    let respond = |leader: &Leader, fetch| {
        leader.node.service.collect(fetch, 1000, true, true);
        leader.node.pass(10);
    };
    let first = fetch(&mut leader);
    respond(&leader, &first);
    let waited = fetch(&mut leader);
    assert_eq!(third(&leader), Err(ReplicaError::NotLeaderOrFollower), "it was sent before the batch came, perhaps");
    respond(&leader, &waited);
    fetch(&mut leader);
    assert!(matches!(third(&leader), Err(ReplicaError::Append(AppendError::OutOfOrderSequence { expected: 1, .. }))));
}

#[test]
fn an_expired_producer_continues_on_its_first_retry() {
    let leader = Leader::new();
    leader.append(0);
    assert_eq!(leader.node.partition.log().expire_producers(i64::MAX, 1), 1);
    let send = |sequence| leader.node.try_append(batch(7, sequence, 0)).map(|outcome| outcome.info.last_offset);
    assert_eq!([1, 2].map(send), [const { Err(ReplicaError::NotLeaderOrFollower) }; 2]);
    assert_eq!([1, 2].map(send), [Ok(1), Ok(2)]);
    assert_eq!(leader.node.partition.log().expire_producers(i64::MAX, 1), 1);
    leader.node.confirm(leader.node.pass(11 * 60_000));
    assert_eq!(send(3), Ok(3), "long after the election, no retry is needed");
}
