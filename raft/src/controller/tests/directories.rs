//! Tests how the controller records the assignment of replicas to log directories.
//!
//! A *stamp* identifies one controller decision, and a broker stores the latest in each log
//! directory. A directory whose stamp is too old must be a restored copy: it has been *rolled
//! back*.

use super::stamps::submit;
use super::*;
use crate::controller::directory_control::{AssignmentKind, DirectoryAssignment};

#[test]
fn a_directory_assignment_applies_once_and_bumps_the_partition_epoch_even_if_refused() {
    let mut cluster = Cluster::with_brokers(1);
    let [first, second, offline] = [0, 1, 2].map(|n| directory(2, n));
    let states =
        [(first, DirectoryState::Online), (second, DirectoryState::Online), (offline, DirectoryState::Offline)];
    cluster.register(2, &states).unwrap();
    cluster.heartbeat(2);
    let id = cluster.create_on("t", &[1, 2]);
    let created = cluster.partition(id);
    let broker = NodeId(2);
    let mut assign = |seen: &PartitionRegistration, directory, kind| {
        let (requested_at, synced) = (MetadataOffset(0), Some(cluster.image.offset));
        let assignments = vec![
            DirectoryAssignment {
                partition: id,
                partition_epoch: seen.partition_epoch,
                directory,
                kind,
                requested_at,
                synced
            };
            2
        ];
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

#[test]
fn a_copy_from_before_an_assignment_counts_as_rolled_back_but_a_power_loss_does_not() {
    for kind in [AssignmentKind::Placed, AssignmentKind::Moved, AssignmentKind::Rebuilt] {
        let mut cluster = Cluster::with_brokers(1);
        let [first, second] = [0, 1].map(|n| directory(2, n));
        let states = [(first, DirectoryState::Online), (second, DirectoryState::Online)];
        cluster.register(2, &states).unwrap();
        cluster.heartbeat(2);
        let id = cluster.create_on("t", &[2]);
        let broker = NodeId(2);
        let epoch = cluster.epochs[&broker];
        // Any decision starts the history.
        submit(&mut cluster, ControllerCommand::SlowDisk { broker, epoch, is_slow: true }).unwrap();
        let older = cluster.image.cluster.history().stamp().unwrap();
        let partition_epoch = cluster.partition(id).partition_epoch;
        let mut assign = |synced: MetadataOffset| {
            let assignments = vec![DirectoryAssignment {
                partition: id,
                partition_epoch,
                directory: second,
                kind,
                requested_at: older.offset,
                synced: Some(synced),
            }];
            submit(&mut cluster, ControllerCommand::AssignDirectories { broker, epoch, assignments }).unwrap();
            (cluster.partition(id).directory_of(broker), cluster.image.cluster.history().stamp().unwrap())
        };
        let (_, newer) = assign(older.offset);
        // The assignment applies only once the broker has synced a stamp from after its request.
        assert_eq!(assign(older.offset), (Some(first), newer), "it waits, and writes nothing more");
        assert_eq!(assign(newer.offset).0, Some(second));

        for (stored, state) in [(newer, DirectoryState::Online), (older, DirectoryState::LogLost)] {
            cluster.now += Duration::from_secs(60);
            let request = ControllerRequest::RegisterBroker(cluster.registration(2, &states));
            let stamped = StampedRequest::new(request, None, vec![Some(stored); 2]);
            submit(&mut cluster, ControllerCommand::Stamped(Box::new(stamped))).unwrap();
            let found = &cluster.image.cluster.broker(broker).unwrap().record.directories;
            assert_eq!([found[0].state, found[1].state], [DirectoryState::Online, state], "{kind:?}");
        }
        let partition = cluster.partition(id);
        assert!(partition.isr.is_empty() && partition.elr.is_empty(), "{kind:?}");
    }
}
