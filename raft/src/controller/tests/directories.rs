//! Assignments of replicas to log directories.

use super::stamps::{finalize, submit};
use super::*;
use crate::controller::directory_control::{AssignmentKind, DirectoryAssignment};

#[test]
fn an_assignment_counts_once_and_always_ends_its_partition_epoch() {
    let mut cluster = Cluster::with_brokers(1);
    let [first, second, offline] = [0, 1, 2].map(|n| directory(2, n));
    let states =
        [(first, DirectoryState::Online), (second, DirectoryState::Online), (offline, DirectoryState::Offline)];
    cluster.register(2, &states).unwrap();
    cluster.heartbeat(2);
    let id = cluster.create_on("t", &[1, 2]);
    finalize(&mut cluster);
    let created = cluster.partition(id);
    let broker = NodeId(2);
    let mut assign = |seen: &PartitionRegistration, directory, kind| {
        let assignments =
            vec![DirectoryAssignment { partition: id, partition_epoch: seen.partition_epoch, directory, kind }; 2];
        let epoch = cluster.epochs[&broker];
        submit(&mut cluster, ControllerCommand::AssignDirectories { broker, epoch, assignments }).unwrap();
        cluster.partition(id)
    };
    let refused = assign(&created, offline, AssignmentKind::Rebuilt);
    assert_eq!(refused, PartitionRegistration { partition_epoch: created.partition_epoch.next(), ..created.clone() });
    assert_eq!(assign(&created, second, AssignmentKind::Moved), refused, "a delayed command");

    let moved = assign(&refused, second, AssignmentKind::Moved);
    assert_eq!((moved.directory_of(broker), &moved.isr), (Some(second), &created.isr));
    let rebuilt = assign(&moved, first, AssignmentKind::Rebuilt);
    assert_eq!((rebuilt.directory_of(broker), &rebuilt.isr, &rebuilt.elr), (Some(first), &list(&[1]), &list(&[])));
    assert!(created.leader_epoch < moved.leader_epoch && moved.leader_epoch < rebuilt.leader_epoch);
}
