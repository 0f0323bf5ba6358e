//! The planner's moves and obstacles on small, fixed clusters.

pub(crate) mod simulation;
mod world;

use super::*;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rookery_raft::ids::{NodeId, TopicPartition};
use std::time::Duration;
use world::{GIB, MIB, World, id, nodes};

fn blocked(cause: Blocker, count: usize) -> Obstacle {
    Obstacle::Partitions { cause, count, first: TopicPartition { topic: "t".into(), partition: 0 } }
}

/// The plan of mode `heal`, which repairs replicas and racks and relieves disks, but does not
/// balance.
fn heal(world: &World) -> Plan {
    plan(Input { last_goal: Goal::Disk, ..world.input(&world.image()) })
}

#[track_caller]
fn assert_no_moves(plan: &Plan, obstacles: &[Obstacle]) {
    assert_eq!(plan.moves, []);
    assert_eq!(plan.obstacles, obstacles);
}

/// Twelve partitions on brokers 1 to 3, all led by broker 1.
fn lopsided(brokers: i32, racks: i32) -> World {
    let mut world = World::new(brokers, racks);
    world.add(12, &[1, 2, 3], GIB, 5 * MIB);
    world
}

#[test]
fn healing_needs_no_reports_keeps_racks_and_starts_with_the_smallest_isr() {
    let mut world = lopsided(6, 3);
    world.partitions[7].isr = nodes(&[1, 2]);
    world.kill(2);
    world.load = ClusterLoad::default();
    let moves = heal(&world).moves;
    assert_eq!((moves.len(), moves[0].partition), (12, id(7)));
    assert!(moves.iter().all(|m| m.to == [1, 5, 3].map(NodeId) && m.reason == Reason::DeadBroker(NodeId(2))));
}

#[test]
fn a_broker_is_not_replaced_in_maintenance_or_before_the_delay() {
    let mut world = lopsided(4, 0);
    world.kill(2);
    world.conditions.maintenance.insert(NodeId(2));
    assert_no_moves(&world.dry_run(), &[Obstacle::Paused(NodeId(2), Pause::Maintenance)]);
    world.conditions = Conditions::default();
    assert_no_moves(&world.dry_run(), &[Obstacle::Paused(NodeId(2), Pause::Down)]);
}

#[test]
fn impossible_repairs_are_reported_and_not_tried() {
    assert_no_moves(&heal(&lopsided(4, 2)), &[blocked(Blocker::TooFewRacks, 12)]);
    let mut world = lopsided(4, 0);
    world.kill(3);
    world.set_capacity(4, GIB);
    assert_no_moves(&heal(&world), &[blocked(Blocker::NoSpace, 12)]);
    world.conditions.avoided.insert(NodeId(4));
    assert_no_moves(&heal(&world), &[blocked(Blocker::TooFewBrokers, 12)]);
    world.kill(2);
    assert_no_moves(&heal(&world), &[Obstacle::TooManyDown { down: 2, brokers: 4 }]);
}

#[test]
fn offline_partitions_and_empty_dead_brokers_do_not_block_healing() {
    let mut world = World::new(6, 0);
    world.add(1, &[1], GIB, 0);
    world.add(1, &[1, 2], GIB, 0);
    [1, 5, 6].into_iter().for_each(|broker| world.kill(broker));
    let plan = heal(&world);
    assert_eq!((plan.moves.len(), plan.obstacles), (1, vec![blocked(Blocker::NoLeader, 1)]));
}

#[test]
fn a_shared_rack_loses_its_follower() {
    let mut world = World::new(4, 3);
    world.add(1, &[1, 4, 2], GIB, 0);
    assert_eq!(heal(&world).moves[0].to, [1, 3, 2].map(NodeId));
}

#[test]
fn a_full_disk_is_relieved_to_below_the_limit_and_no_further() {
    let mut world = World::new(2, 0);
    world.set_capacity(1, 100 * GIB);
    world.add(80, &[1], GIB, 0);
    assert_no_moves(&heal(&world), &[]);
    world.add(1, &[1], GIB, 0);
    assert_eq!(heal(&world).brokers[0].after[Metric::Replicas], 75);
    world.load.disks.get_mut(&NodeId(2)).unwrap().free_bytes = GIB;
    assert_no_moves(&heal(&world), &[Obstacle::FullDisk(NodeId(1))]);
}

#[test]
fn leader_traffic_is_evened_out_without_copying_and_not_in_mode_heal() {
    let world = lopsided(3, 0);
    assert_no_moves(&heal(&world), &[]);
    let plan = world.dry_run();
    assert_eq!((plan.moves.len(), plan.forecast), (8, Forecast::default()));
    assert!(plan.brokers.iter().all(|broker| broker.after[Metric::Leaders] == 4));
}

#[test]
fn a_hot_partition_is_isolated_and_then_only_reported() {
    let mut world = lopsided(3, 0);
    world.load.partitions.get_mut(&id(5)).unwrap().bytes_out = 100 * MIB;
    world.execute(&world.dry_run().moves);
    assert_eq!(world.usage(world.partitions[5].leader, Metric::Leaders), 1);
    let plan = world.dry_run();
    assert_eq!(plan.moves, []);
    assert_eq!(plan.obstacles[0], Obstacle::HotPartition(TopicPartition { topic: "t".into(), partition: 5 }));
}

#[test]
fn a_new_broker_is_filled_even_if_the_cluster_is_large_and_idle() {
    let mut world = World::new(21, 0);
    (1..=20).for_each(|broker| world.add(21, &[broker, broker % 20 + 1], 0, 0));
    let plan = world.dry_run();
    assert_eq!(plan.brokers[20].after[Metric::Replicas], 36, "its share is 40");
    assert!(plan.moves.iter().flat_map(Move::adding).all(|broker| broker == NodeId(21)));
    world.execute(&plan.moves);
    assert_no_moves(&world.dry_run(), &[]);
}

#[test]
fn a_fourth_broker_in_three_racks_takes_half_of_its_rack() {
    let mut world = World::new(4, 3);
    for replicas in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        world.add(40, &replicas, GIB, MIB);
    }
    let plan = world.dry_run();
    let replicas: Vec<_> = plan.brokers.iter().map(|broker| broker.after[Metric::Replicas]).collect();
    assert!(matches!(replicas[..], [54..=66, 120, 120, 54..=66]), "{replicas:?}");
    world.execute(&plan.moves);
    assert_no_moves(&world.dry_run(), &[]);
}

#[test]
fn a_topic_that_opted_out_never_moves() {
    let mut world = lopsided(4, 0);
    world.topic_configs.insert("balancer.enable", "false");
    world.set_capacity(1, 13 * GIB);
    assert_eq!(world.dry_run().moves, []);
    world.kill(1);
    assert_no_moves(&heal(&world), &[blocked(Blocker::OptedOut, 12)]);
}

#[test]
fn running_reassignments_count_as_finished() {
    let mut world = World::new(2, 0);
    world.add(6, &[2, 1], GIB, 5 * MIB);
    for state in &mut world.partitions {
        state.adding = nodes(&[2]);
        state.removing = nodes(&[1]);
        state.isr = nodes(&[1]);
        state.leader = NodeId(1);
    }
    world.add(6, &[1], GIB, 5 * MIB);
    let plan = world.dry_run();
    assert_no_moves(&plan, &[]);
    assert_eq!((plan.brokers[0].before[Metric::Replicas], plan.brokers[0].after[Metric::Replicas]), (12, 6));
}

#[test]
fn a_what_if_plan_has_the_moves_of_the_real_event() {
    let mut assumed = lopsided(3, 0);
    assumed.what_if.joins.push((NodeId(4), None));
    let mut real = lopsided(4, 0);
    assert_eq!(assumed.dry_run().moves, real.dry_run().moves);
    assumed.what_if.dies.insert(NodeId(1));
    real.kill(1);
    assert_eq!(real.dry_run().moves.len(), 12);
    assert_eq!(assumed.dry_run().moves, real.dry_run().moves);
}

#[test]
fn the_forecast_includes_growth_up_to_the_retention_limit() {
    let mut world = World::new(4, 0);
    world.settings.bytes_per_second = 20 * MIB;
    world.add(4, &[1, 2, 3], 100 * MIB, MIB);
    world.kill(3);
    // Two copies take 10 s, in which the other two grow to 110 MiB.
    assert_eq!(heal(&world).forecast, Forecast { bytes: 2 * (110 + 121) * MIB, duration: Duration::from_secs(21) });
    world.topic_configs.insert("retention.ms", "100000");
    assert_eq!(heal(&world).forecast, Forecast { bytes: 400 * MIB, duration: Duration::from_secs(20) });
}

#[test]
fn extreme_reports_and_an_empty_cluster_cause_no_overflow() {
    assert_no_moves(&World::default().dry_run(), &[]);
    let mut world = World::new(4, 0);
    (1..=4).for_each(|broker| world.set_capacity(broker, u64::MAX));
    world.add(200, &[1, 2, 3], u64::MAX, u64::MAX);
    assert!(world.dry_run().forecast.duration > Duration::from_secs(1 << 30));
}

#[test]
fn one_plan_balances_a_hundred_skewed_brokers() {
    let mut world = simulation::skewed(&mut StdRng::seed_from_u64(0), 100, 10, 100);
    world.execute(&world.dry_run().moves);
    let next = world.dry_run();
    assert_no_moves(&next, &[]);
    assert!(world.peak(Metric::LeaderTraffic) <= 1.2);
}
