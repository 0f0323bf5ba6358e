//! Reassignment plans, and their results once applied.

use super::*;
use crate::controller::reassignment_plan::{UnreachableFactor, plan, plan_replication_factor};
use std::collections::BTreeSet;

/// How many replicas, and preferred leaders, each broker has.
fn loads(image: &MetadataImage) -> BTreeMap<i32, (usize, usize)> {
    let mut loads: BTreeMap<i32, (usize, usize)> = image.cluster.brokers().map(|b| (b.id().0, (0, 0))).collect();
    for (_, partition) in image.topics.partitions() {
        for (position, replica) in partition.replicas.iter().enumerate() {
            let load = loads.entry(replica.0).or_default();
            *load = (load.0 + 1, load.1 + usize::from(position == 0));
        }
    }
    loads
}

/// Starts the reassignments, and lets every new replica catch up.
fn carry_out(cluster: &mut Cluster, partitions: Vec<PartitionReassignment>) {
    complete(cluster, AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: false });
}

fn complete(cluster: &mut Cluster, request: AlterPartitionReassignmentsRequest) {
    cluster.request(ControllerRequest::AlterPartitionReassignments(request)).expect("possible");
    let moving: Vec<_> = cluster.image.topics.partitions().map(|(id, p)| (id, p.clone())).collect();
    for (id, partition) in moving.into_iter().filter(|(_, p)| p.is_reassigning()) {
        let all: Vec<i32> = partition.replicas.iter().map(|r| r.0).collect();
        cluster.alter_isr(id, &all).expect("all are in sync");
    }
    assert!(cluster.image.topics.partitions().all(|(_, p)| !p.is_reassigning()));
}

#[test]
fn a_new_broker_gets_its_share_and_one_that_leaves_is_emptied() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create(named("t", 40, 3)).expect("created");
    cluster.start(4);
    assert_eq!(plan(&cluster.image, &BTreeSet::new(), false), Ok(vec![]), "no broker is drained");
    let moves = plan(&cluster.image, &BTreeSet::new(), true).expect("possible");
    assert!(moves.len() <= 40);
    carry_out(&mut cluster, moves);
    assert_eq!(loads(&cluster.image), BTreeMap::from([1, 2, 3, 4].map(|id| (id, (30, 10)))));
    assert_eq!(plan(&cluster.image, &BTreeSet::new(), true), Ok(vec![]), "already balanced");
    let moves = plan(&cluster.image, &BTreeSet::from([NodeId(2)]), false).expect("possible");
    assert_eq!(moves.len(), 30, "only what is on broker 2");
    carry_out(&mut cluster, moves);
    let loads = loads(&cluster.image);
    assert_eq!(loads[&2], (0, 0));
    assert!([1, 3, 4].iter().all(|id| loads[id].0 == 40 && (13..=14).contains(&loads[id].1)), "{loads:?}");
    let refused = plan(&cluster.image, &BTreeSet::from([NodeId(1), NodeId(2)]), false);
    assert_eq!(refused.map_err(|e| (e.replicas, e.brokers)), Err((3, 2)));
}

/// Balancing only the total could give the new broker nothing but partitions of the empty topic.
#[test]
fn a_new_broker_gets_its_share_of_every_topic() {
    let mut cluster = Cluster::with_brokers(3);
    let topics = [("empty", 40), ("full", 12), ("one", 1), ("other", 1)];
    for (name, partitions) in topics {
        cluster.create(named(name, partitions, 3)).expect("created");
    }
    cluster.start(4);
    let moves = plan(&cluster.image, &BTreeSet::new(), true).expect("possible");
    carry_out(&mut cluster, moves);
    for (name, partitions) in topics {
        let topic = cluster.image.topics.by_name(name).expect("created");
        let replicas_on = |id: i32| topic.iter().filter(|(_, p)| p.replicas.contains(&NodeId(id))).count();
        let led = |id: i32| topic.iter().filter(|(_, p)| p.replicas.first() == Some(&NodeId(id))).count();
        for (share, all) in [([1, 2, 3, 4].map(replicas_on), partitions * 3), ([1, 2, 3, 4].map(led), partitions)] {
            let total = usize::try_from(all).expect("few");
            assert!(share.iter().all(|n| (total / 4..=total.div_ceil(4)).contains(n)), "{name}: {share:?}");
        }
    }
    let all = loads(&cluster.image);
    assert!(all.values().all(|(replicas, led)| (40..=41).contains(replicas) && (13..=14).contains(led)), "{all:?}");
    assert_eq!(plan(&cluster.image, &BTreeSet::new(), true), Ok(vec![]), "already balanced");
}

/// Small topics must not move to compensate for a large one that is spread anyway.
#[test]
fn a_rebalance_moves_only_the_skewed_topic() {
    let mut cluster = Cluster::with_brokers(2);
    for (name, broker) in [("a", 1), ("b", 2), ("c", 1), ("d", 2)] {
        cluster.create_on(name, &[broker]);
    }
    let assignments = (0..4).map(|partition| (partition, vec![NodeId(1)])).collect();
    cluster.create(NewTopic { assignments, ..named("z", -1, -1) }).expect("created");
    let moves = plan(&cluster.image, &BTreeSet::new(), true).expect("possible");
    assert_eq!(moves.len(), 2, "{moves:?}");
    assert!(moves.iter().all(|m| m.partition.topic == "z".into()), "{moves:?}");
}

#[test]
fn a_cordoned_broker_gets_no_new_partitions_and_keeps_those_it_has() {
    let mut cluster = Cluster::with_brokers(4);
    let id = cluster.create_on("old", &[4, 1, 2]);
    let cordon = |op| (ConfigResource::broker(NodeId(4)), "cordoned.log.dirs", op);
    let (resource, name, set) = cordon(ConfigOp::Set("*".to_owned()));
    cluster.set_config(resource, name, set).expect("a dynamic config");
    cluster.create(named("t", 9, 3)).expect("three others are left");
    assert_eq!(loads(&cluster.image)[&4], (1, 1), "only its old replica");
    assert!(matches!(cluster.create(named("u", 1, 4)), Err(ControllerError::InvalidReplicationFactor(_))));
    let moves = plan(&cluster.image, &BTreeSet::new(), true).expect("possible");
    assert!(moves.iter().all(|m| m.partition.topic == "old".into() || !m.replicas.iter().flatten().any(|r| r.0 == 4)));
    let moves = plan(&cluster.image, &BTreeSet::from([NodeId(4)]), false).expect("possible");
    assert_eq!(moves.len(), 1);
    carry_out(&mut cluster, moves);
    assert_eq!(cluster.partition(id).replicas.len(), 3);
    assert_eq!(loads(&cluster.image)[&4], (0, 0));
    let (resource, name, delete) = cordon(ConfigOp::Delete);
    cluster.set_config(resource, name, delete).expect("a dynamic config");
    cluster.create(named("u", 1, 4)).expect("it takes them again");

    let (resource, name, set) = cordon(ConfigOp::Set("*".to_owned()));
    cluster.set_config(resource, name, set).expect("a dynamic config");
    cluster.fence(4);
    cluster.request(ControllerRequest::UnregisterBroker { id: NodeId(4) }).expect("it is gone for good");
    assert!(!cluster.image.is_cordoned(NodeId(4)), "the next broker of this id");
}

/// Three racks alternate: brokers 1, 4 and 7 share one.
fn rack(broker: NodeId) -> i32 {
    broker.0 % 3
}

fn start_in_rack(cluster: &mut Cluster, id: i32) {
    let mut request = cluster.registration(id, &[(directory(id, 0), DirectoryState::Online)]);
    request.rack = Some(format!("rack-{}", rack(NodeId(id))));
    let response = cluster.request(ControllerRequest::RegisterBroker(request));
    let Ok(ControllerResponse::RegisterBroker { epoch }) = response else { panic!("{response:?}") };
    cluster.epochs.insert(NodeId(id), epoch);
    cluster.heartbeat(id);
}

fn in_three_racks(brokers: i32) -> Cluster {
    let mut cluster = Cluster::formed(brokers);
    (1..=brokers).for_each(|id| start_in_rack(&mut cluster, id));
    cluster
}

/// The distinct numbers of racks that the partitions span.
fn racks_of_partitions(image: &MetadataImage) -> Vec<usize> {
    let racks = |p: &PartitionRegistration| p.replicas.iter().map(|r| rack(*r)).collect::<BTreeSet<_>>().len();
    image.topics.partitions().map(|(_, p)| racks(p)).collect::<BTreeSet<_>>().into_iter().collect()
}

fn replicas_of_brokers(image: &MetadataImage) -> Vec<usize> {
    loads(image).values().map(|(replicas, _)| *replicas).collect()
}

#[test]
fn a_topic_stays_even_over_equal_racks_as_it_grows() {
    let mut cluster = in_three_racks(6);
    cluster.create(named("t", 1, 3)).expect("created");
    for count in 2..=18 {
        let topics = vec![NewPartitions { topic: "t".into(), count, assignments: None }];
        let request = CreatePartitionsRequest { topics, validate_only: false };
        cluster.request(ControllerRequest::CreatePartitions(request)).expect("added");
    }
    assert_eq!(loads(&cluster.image).into_values().collect::<Vec<_>>(), [(9, 3); 6]);
}

#[test]
fn every_partition_stays_in_three_racks_when_brokers_come_and_go() {
    let mut cluster = in_three_racks(6);
    cluster.create(named("t", 36, 3)).expect("created");
    start_in_rack(&mut cluster, 7);
    let moves = plan(&cluster.image, &BTreeSet::new(), true).expect("possible");
    carry_out(&mut cluster, moves);
    assert_eq!(racks_of_partitions(&cluster.image), [3]);
    assert_eq!(replicas_of_brokers(&cluster.image), [12, 18, 18, 12, 18, 18, 12], "7 shares with 1 and 4");
    assert_eq!(plan(&cluster.image, &BTreeSet::new(), true), Ok(vec![]), "already balanced");

    let moves = plan(&cluster.image, &BTreeSet::from([NodeId(4)]), false).expect("possible");
    assert_eq!(moves.len(), 12, "only what is on broker 4");
    carry_out(&mut cluster, moves);
    assert_eq!(racks_of_partitions(&cluster.image), [3]);
    assert_eq!(replicas_of_brokers(&cluster.image), [18, 18, 18, 0, 18, 18, 18], "1 and 7 are in its rack");
}

#[test]
fn a_whole_rack_can_be_drained_and_a_rebalance_fills_it_again() {
    let mut cluster = in_three_racks(6);
    cluster.create(named("t", 36, 3)).expect("created");
    let moves = plan(&cluster.image, &BTreeSet::from([NodeId(1), NodeId(4)]), false).expect("possible");
    carry_out(&mut cluster, moves);
    let replicas = replicas_of_brokers(&cluster.image);
    assert_eq!((replicas[0], replicas[3]), (0, 0));
    assert_eq!(racks_of_partitions(&cluster.image), [2], "there is no third one");
    let moves = plan(&cluster.image, &BTreeSet::new(), true).expect("possible");
    carry_out(&mut cluster, moves);
    assert_eq!(racks_of_partitions(&cluster.image), [3]);
    assert_eq!(replicas_of_brokers(&cluster.image), [18; 6]);
}

#[test]
fn a_moved_replica_avoids_the_rack_of_a_replica_that_is_only_down() {
    let mut cluster = in_three_racks(6);
    cluster.create_on("t", &[1, 2, 3]);
    // Broker 5 is empty, but shares a rack with broker 2.
    cluster.create_on("other", &[6]);
    cluster.fence(2);
    let moves = plan(&cluster.image, &BTreeSet::from([NodeId(3)]), false).expect("possible");
    let targets: Vec<_> = moves.into_iter().map(|moved| moved.replicas).collect();
    assert_eq!(targets, [Some(vec![NodeId(1), NodeId(2), NodeId(6)])]);
}

fn factor_plan(cluster: &Cluster, factor: usize) -> Result<Vec<PartitionReassignment>, UnreachableFactor> {
    plan_replication_factor(&cluster.image, factor.try_into().expect("not zero"), |_, _| true)
}

#[test]
fn a_new_replication_factor_spreads_over_racks_and_brokers_and_keeps_preferred_leaders() {
    let mut cluster = in_three_racks(6);
    cluster.create(named("t", 36, 1)).expect("created");
    let preferred = |image: &MetadataImage| image.topics.partitions().map(|(_, p)| p.replicas[0]).collect::<Vec<_>>();
    let before = preferred(&cluster.image);
    for factor in [3, 5, 3, 2] {
        let partitions = factor_plan(&cluster, factor).expect("possible");
        complete(
            &mut cluster,
            AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: true },
        );
        assert!(cluster.image.topics.partitions().all(|(_, p)| p.replicas.len() == factor));
        assert_eq!(racks_of_partitions(&cluster.image), [factor.min(3)]);
        let replicas = replicas_of_brokers(&cluster.image);
        assert!(replicas.iter().all(|count| count.abs_diff(6 * factor) <= 1), "{factor}: {replicas:?}");
        assert_eq!(preferred(&cluster.image), before);
        assert_eq!(factor_plan(&cluster, factor), Ok(vec![]));
    }
    let refused = factor_plan(&cluster, 7).expect_err("there are six brokers").to_string();
    assert!(refused.starts_with("t-0 cannot have 7 replicas: it can use only 6 brokers"), "{refused}");
}

#[test]
fn lowering_the_replication_factor_keeps_the_replicas_that_are_in_sync() {
    let mut cluster = Cluster::with_brokers(4);
    let id = cluster.create_on("t", &[1, 2, 3, 4]);
    cluster.fence(1);
    cluster.alter_isr(id, &[2, 4]).expect("3 lags");
    assert_eq!(factor_plan(&cluster, 2).expect("possible")[0].replicas, Some(vec![NodeId(2), NodeId(4)]));
}
