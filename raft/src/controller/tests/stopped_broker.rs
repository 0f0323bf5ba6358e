//! Requests that must work during a rolling restart.

use super::internal_growth::{OFFSETS, ensure};
use super::*;

/// Three brokers, of which broker 3 is shutting down or, with `has_stopped`, has shut down.
fn restarting(has_stopped: bool) -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on("old", &[3, 1, 2]);
    cluster.beat(3, |beat| beat.want_shutdown = true).expect("accepted");
    if has_stopped {
        (1..=2).for_each(|id| cluster.heartbeat(id));
        cluster.beat(3, |beat| beat.want_shutdown = true).expect("accepted");
    }
    let broker = cluster.image.cluster.broker(NodeId(3)).expect("registered");
    assert_eq!((broker.shutting_down, broker.fenced), (true, has_stopped));
    cluster
}

#[test]
fn new_partitions_get_three_replicas_while_one_of_three_brokers_restarts() {
    for has_stopped in [false, true] {
        let mut cluster = restarting(has_stopped);
        cluster.create(named("explicit", 4, 3)).expect("created");
        cluster.create(named("default", -1, -1)).expect("created");
        let manual = cluster.create_on("manual", &[3, 1, 2]);
        ensure(&mut cluster, 3);
        let topics = vec![NewPartitions { topic: "old".into(), count: 3, assignments: None }];
        let request = ControllerRequest::CreatePartitions(CreatePartitionsRequest { topics, validate_only: false });
        assert_eq!(cluster.request(request), Ok(ControllerResponse::CreatePartitions(vec![Ok(())])));
        for name in ["explicit", "default", "manual", "old", OFFSETS] {
            for (_, p) in cluster.image.topics.by_name(name).expect("created").iter() {
                assert_eq!((p.replicas.len(), p.isr.len()), (3, 2), "{name}");
                assert!(p.isr.contains(&p.leader) && !p.isr.contains(&NodeId(3)), "{name}: {p:?}");
            }
        }
        assert_eq!(cluster.partition(manual).directory_of(NodeId(3)), Some(directory(3, 0)));
    }
}

#[test]
fn a_stopped_broker_gets_replicas_only_if_it_is_needed_or_named() {
    let mut cluster = restarting(true);
    let topic_id = cluster.create(named("t", 6, 2)).expect("created").id;
    let id = |partition| TopicIdPartition { topic_id, partition };
    assert!((0..6).all(|partition| !cluster.partition(id(partition)).replicas.contains(&NodeId(3))));
    cluster.move_to(id(0), Some(&[1, 2, 3])).expect("accepted");
    cluster.start(3);
    assert_eq!(cluster.alter_isr(id(0), &[1, 2, 3]).expect("in sync").replication_factor(), 3);
}

#[test]
fn an_assignment_to_stopped_brokers_only_also_fails_validation() {
    let mut cluster = restarting(true);
    for validate_only in [true, false] {
        let topics = vec![NewTopic { assignments: BTreeMap::from([(0, vec![NodeId(3)])]), ..named("t", -1, -1) }];
        let response = cluster.request(ControllerRequest::CreateTopics(CreateTopicsRequest { topics, validate_only }));
        let Ok(ControllerResponse::CreateTopics(results)) = response else { panic!("{response:?}") };
        assert!(matches!(results[..], [Err(ControllerError::InvalidReplicaAssignment(_))]), "{results:?}");
    }
}
