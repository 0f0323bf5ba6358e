//! Tests how the controller starts, completes and cancels partition reassignments.

use super::*;

/// Five brokers, and a partition on the first three.
fn cluster() -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::with_brokers(5);
    let id = cluster.create_on("t", &[1, 2, 3]);
    (cluster, id)
}

#[test]
fn the_old_replicas_stay_until_the_new_ones_are_in_sync() {
    let (mut cluster, id) = cluster();
    cluster.move_to(id, Some(&[4, 5, 2])).expect("begun");
    let moving = cluster.partition(id);
    assert_eq!(
        (&moving.replicas, &moving.adding, &moving.removing),
        (&list(&[4, 5, 2, 1, 3]), &list(&[4, 5]), &list(&[1, 3]))
    );
    assert_eq!((moving.leader, &moving.isr, moving.leader_epoch), (NodeId(1), &list(&[1, 2, 3]), LeaderEpoch(0)));
    assert_eq!(moving.directory_of(NodeId(4)), Some(directory(4, 0)));
    cluster.alter_isr(id, &[1, 2, 3, 4]).expect("4 has caught up");
    assert!(cluster.partition(id).is_reassigning(), "5 has not");
    let moved = cluster.alter_isr(id, &[1, 2, 3, 4, 5]).expect("5 has");
    assert!(!moved.is_reassigning());
    assert_eq!((&moved.replicas, &moved.isr), (&list(&[4, 5, 2]), &list(&[2, 4, 5])));
    assert_eq!((moved.leader, moved.leader_epoch), (NodeId(4), LeaderEpoch(1)), "the old leader was removed");
    assert_eq!(cluster.move_to(id, None), Err(ControllerError::NoReassignmentInProgress));
}

/// The replica starts empty, while its earlier fetch requests could still be in flight.
#[test]
fn removing_a_replica_starts_a_new_leader_epoch() {
    let (mut cluster, id) = cluster();
    cluster.move_to(id, Some(&[1, 2])).expect("all of the target are in sync");
    let without = cluster.partition(id);
    assert_eq!((&without.replicas, without.leader), (&list(&[1, 2]), NodeId(1)));
    assert_eq!(without.leader_epoch, LeaderEpoch(1), "the old position still counts");
    cluster.move_to(id, Some(&[1, 2, 3])).expect("begun");
    let back = cluster.partition(id);
    assert_eq!((&back.adding, &back.isr, back.leader_epoch), (&list(&[3]), &list(&[1, 2]), LeaderEpoch(1)));
}

#[test]
#[should_panic(expected = "the old position still counts")]
fn a_removal_without_a_new_leader_epoch_is_caught() {
    let _planted = crate::mutation::plant(crate::mutation::Mutation::RemovedReplicaIsBelieved);
    removing_a_replica_starts_a_new_leader_epoch();
}

#[test]
fn an_adding_replica_counts_for_the_replication_factor_only_once_in_sync() {
    let mut cluster = Cluster::with_brokers(3);
    let id = cluster.create_on("t", &[1]);
    cluster.move_to(id, Some(&[1, 2])).expect("begun");
    assert_eq!(cluster.partition(id).replication_factor(), 1, "min.insync.replicas is 2, and one is in sync");
    cluster.alter_isr(id, &[1, 2]).expect("2 has caught up");
    assert_eq!(cluster.partition(id).replication_factor(), 2);
}

#[test]
fn replicas_move_away_from_a_dead_broker() {
    let (mut cluster, id) = cluster();
    cluster.fence(3);
    cluster.move_to(id, Some(&[1, 2, 4])).expect("begun");
    let moved = cluster.alter_isr(id, &[1, 2, 4]).expect("4 has caught up");
    assert_eq!((&moved.replicas, moved.is_reassigning()), (&list(&[1, 2, 4]), false));
}

#[test]
fn a_move_is_cancelled_only_where_enough_copies_are_left() {
    let mut cluster = Cluster::with_brokers(4);
    let id = cluster.create_on("t", &[1, 2]);
    cluster.fence(2);
    cluster.move_to(id, Some(&[3, 4])).expect("begun");
    cluster.alter_isr(id, &[1, 3]).expect("3 has caught up, and commits go on without 2");
    let refused = cluster.move_to(id, None);
    assert!(matches!(refused, Err(ControllerError::InvalidReplicaAssignment(_))), "{refused:?}");
    cluster.heartbeat(2);
    cluster.alter_isr(id, &[1, 2, 3]).expect("2 has caught up");
    cluster.move_to(id, None).expect("1 and 2 have everything");
    let settled = cluster.partition(id);
    assert_eq!((&settled.replicas, &settled.isr, settled.is_reassigning()), (&list(&[1, 2]), &list(&[1, 2]), false));
}

#[test]
fn impossible_targets_are_refused() {
    let (mut cluster, id) = cluster();
    for target in [&[][..], &[1, 1], &[1, 9]] {
        let refused = cluster.move_to(id, Some(target));
        assert!(matches!(refused, Err(ControllerError::InvalidReplicaAssignment(_))), "{target:?}: {refused:?}");
    }
    let partition = TopicPartition { topic: "t".into(), partition: 0 };
    let fewer = PartitionReassignment { partition, replicas: Some(vec![NodeId(1)]) };
    let partitions = vec![fewer.clone(), fewer];
    let request = AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: false };
    let response = cluster.request(ControllerRequest::AlterPartitionReassignments(request));
    let Ok(ControllerResponse::AlterPartitionReassignments(results)) = response else { panic!("{response:?}") };
    assert!(matches!(results[0], Err(ControllerError::InvalidReplicationFactor(_))), "{results:?}");
    assert!(matches!(results[1], Err(ControllerError::InvalidRequest(_))), "{results:?}");
    assert!(!cluster.partition(id).is_reassigning());
}

#[test]
fn cancelling_a_reassignment_never_drops_the_only_copy() {
    let mut cluster = Cluster::with_brokers(4);
    let id = cluster.create_on("t", &[1, 2]);
    let topic = || ConfigResource::topic("t");
    cluster.set_config(topic(), "min.insync.replicas", ConfigOp::Set("1".into())).expect("legal");
    cluster.set_config(topic(), "unclean.leader.election.enable", ConfigOp::Set("true".into())).expect("legal");
    cluster.move_to(id, Some(&[3, 4])).expect("begun");
    cluster.alter_isr(id, &[1, 3]).expect("3 has caught up, 2 lags");
    cluster.fence(1);
    assert_eq!(cluster.partition(id).isr, list(&[3]));
    cluster.start(1);
    assert!(matches!(cluster.move_to(id, None), Err(ControllerError::InvalidReplicaAssignment(_))));
    assert_eq!(cluster.partition(id).leader, NodeId(3));
}

#[test]
fn a_reassignment_does_not_end_with_a_leader_whose_disk_is_full() {
    let mut cluster = Cluster::with_brokers(2);
    let id = cluster.create_on("t", &[1]);
    cluster.move_to(id, Some(&[2])).expect("begun");
    cluster.beat(2, |beat| beat.disk_space = DiskSpace::Low).expect("taken");
    let copied = cluster.alter_isr(id, &[1, 2]).expect("2 has caught up");
    assert_eq!((copied.leader, copied.is_reassigning()), (NodeId(1), true), "broker 1 takes records until 2 does");
    cluster.beat(2, |beat| beat.disk_space = DiskSpace::Ample).expect("taken");
    let moved = cluster.partition(id);
    assert_eq!((moved.leader, &moved.replicas), (NodeId(2), &list(&[2])));
}
