//! Tests when the controller keeps a broker whose disk is marked as slow out of the ISR.

use super::stamps::submit;
use super::*;

fn mark_slow(cluster: &mut Cluster, id: i32, is_slow: bool) -> Result<(), ControllerError> {
    let broker = NodeId(id);
    let epoch = cluster.epochs[&broker];
    submit(cluster, ControllerCommand::SlowDisk { broker, epoch, is_slow }).map(drop)
}

/// Runs the controller's periodic work, which removes slow replicas that are no longer needed.
fn tick(cluster: &mut Cluster) {
    cluster.now += RELIEF_INTERVAL;
    cluster.request(ControllerRequest::RebalanceLeaders).unwrap();
}

fn with_slow_leader() -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_6, 3);
    let id = cluster.create_on("t", &[1, 2, 3]);
    assert!(matches!(mark_slow(&mut cluster, 1, true), Err(ControllerError::UnsupportedVersion(_))));
    cluster.finalize();
    mark_slow(&mut cluster, 1, true).unwrap();
    assert_eq!((cluster.partition(id).leader, cluster.partition(id).isr), (NodeId(2), list(&[2, 3])));
    (cluster, id)
}

#[test]
fn a_slow_replica_is_in_the_isr_only_while_it_is_needed() {
    let (mut cluster, id) = with_slow_leader();
    cluster.controller.activate(2, &cluster.image, cluster.now);
    assert!(matches!(cluster.alter_isr(id, &[1, 2, 3]), Err(ControllerError::IneligibleReplica(..))));
    cluster.fence(3);
    cluster.alter_isr(id, &[1, 2]).unwrap();
    tick(&mut cluster);
    assert_eq!((cluster.partition(id).leader, cluster.partition(id).isr), (NodeId(2), list(&[1, 2])));
    cluster.heartbeat(3);
    cluster.alter_isr(id, &[1, 2, 3]).unwrap();
    tick(&mut cluster);
    assert_eq!(cluster.partition(id).isr, list(&[2, 3]));

    mark_slow(&mut cluster, 1, false).unwrap();
    cluster.alter_isr(id, &[1, 2, 3]).unwrap();
    tick(&mut cluster);
    assert_eq!(cluster.partition(id).leader, NodeId(1));
}

#[test]
fn a_slow_replica_replaces_one_on_a_full_disk() {
    let (mut cluster, id) = with_slow_leader();
    cluster.beat(3, |beat| beat.disk_space = DiskSpace::Reserve).unwrap();
    assert_eq!((cluster.partition(id).isr, cluster.partition(id).elr), (list(&[2]), list(&[3])));
    cluster.alter_isr(id, &[1, 2]).unwrap();
}

#[test]
fn a_second_copy_and_a_reassignment_target_are_not_excluded() {
    let (cluster, id) = with_slow_leader();
    let excludes = |partition: &PartitionRegistration, isr: &[i32]| {
        cluster.image.cluster.excludes_slow_replica(partition, NodeId(1), &list(isr), 1)
    };
    assert!(!excludes(&cluster.partition(id), &[1, 2]));
    assert!(!excludes(&PartitionRegistration { adding: list(&[1]), ..cluster.partition(id) }, &[2, 3]));
    assert!(excludes(&PartitionRegistration { removing: list(&[1]), ..cluster.partition(id) }, &[2, 3]));
}

#[test]
fn marks_are_limited_and_end_with_the_registration() {
    let (mut cluster, _) = with_slow_leader();
    assert!(matches!(mark_slow(&mut cluster, 2, true), Err(ControllerError::PolicyViolation(_))));
    cluster.now += Duration::from_secs(60);
    cluster.start(1);
    let before = cluster.image.clone();
    mark_slow(&mut cluster, 2, true).unwrap();
    assert!(!MetadataDelta::between(before, &cluster.image).cluster.is_empty(), "leaders must see the mark");
}
