//! The balancer's behaviour over time. `rookery/simulation/cluster/balancing.rs` runs it on whole
//! nodes.
//!
//! `scenario.kill` fences a broker, and `scenario.beat` sends its heartbeat, which unfences it. A
//! *mark* is the metadata by which the balancer recognizes its own moves.

mod fixture;
mod operator;

use super::State;
use super::planner::{DiskLoad, Obstacle, WhatIf};
use super::report::Report;
use fixture::{Cluster, HEAL_DELAY, MIB, RATE, SIZE, nodes};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rookery_raft::controller::balancer_control::marks;
use rookery_raft::controller::{ControllerRequest, CreateTopicsRequest, NewTopic};
use rookery_raft::ids::NodeId;
use rookery_raft::record::ConfigResource;
use rookery_replica::LeaderLoad;
use rookery_testing::{every_seed, seeds};

/// Runs one of the tests that catch a mutation. `mutations.tsv` has its index as the seed.
pub(crate) fn run_scenario(index: u64) {
    let scenarios = [
        a_dead_broker_is_replaced_after_the_delay_within_the_copy_limit,
        the_copy_rate_halves_while_producers_suffer_and_then_recovers,
        a_stuck_copy_is_cancelled_and_goes_to_another_broker,
        no_further_move_starts_once_too_many_brokers_are_down,
        operator::a_cancelled_repair_stays_cancelled_until_the_cooldown_ends,
        operator::a_stale_or_invalid_plan_changes_nothing,
        operator::maintenance_moves_leaders_and_defers_healing_until_its_deadline,
        operator::a_reassignment_to_a_dead_broker_is_redirected_once_a_replica_is_lost,
        the_last_in_sync_replica_is_copied_at_the_full_rate,
    ];
    scenarios[index as usize % scenarios.len()]();
}

/// Broker 3 is dead, and the first repairs have just started.
fn healing(brokers: i32, partitions: usize) -> Cluster {
    let mut cluster = Cluster::new(brokers, partitions);
    cluster.scenario.kill(3);
    cluster.run(HEAL_DELAY + 2);
    assert_eq!(cluster.status().state, State::Moving);
    cluster
}

/// Broker 1 leads all of the traffic.
fn skewed(brokers: i32) -> Cluster {
    let mut cluster = Cluster::new(brokers, 12);
    cluster.traffic.fill(MIB);
    cluster.set("mode", "full");
    cluster
}

#[test]
fn a_dead_broker_is_replaced_after_the_delay_within_the_copy_limit() {
    let mut cluster = Cluster::new(4, 6);
    cluster.set("copies.per.broker", 3);
    cluster.scenario.kill(3);
    cluster.run(HEAL_DELAY);
    assert_eq!(cluster.started, 0, "healed before the delay");
    assert!(cluster.status().reason.starts_with("broker 3 is down"), "{:?}", cluster.status());
    cluster.run(70);
    assert_eq!([cluster.replicas_on(3), cluster.replicas_on(4), cluster.most_copies], [0, 6, 3], "copy limit");
    let status = cluster.status();
    assert_eq!((status.state, status.completed, status.copied_bytes), (State::Idle, 6, 6 * SIZE));
    let image = &cluster.scenario.image;
    assert_eq!(marks(image).count(), 0);
    let causes: Vec<_> = image.events.iter().map(|(_, event)| event.provenance.cause.to_string()).collect();
    assert!(causes.iter().any(|cause| cause == "the balancer is replacing the replicas of a failed broker"));
    assert!(!causes.iter().any(|cause| cause.contains("operator")), "{causes:?}");
}

#[test]
fn a_new_controller_adopts_running_moves_and_restarts_the_delay() {
    let mut cluster = healing(4, 4);
    cluster.change_controller();
    cluster.run(1);
    assert_eq!(cluster.status().running, 2);
    cluster.run(HEAL_DELAY - 2);
    assert_eq!([cluster.started, cluster.replicas_on(3)], [2, 2]);
    cluster.run(30);
    assert_eq!([cluster.started, cluster.replicas_on(3)], [4, 0]);
}

#[test]
fn a_returning_broker_keeps_a_replica_unless_half_of_it_is_copied() {
    for (seconds, replicas) in [(1, [1, 2, 3]), (6, [1, 2, 4])] {
        let mut cluster = healing(4, 1);
        cluster.run(seconds);
        cluster.scenario.beat(3, false);
        cluster.run(20);
        assert_eq!(cluster.partition(0).replicas[..], nodes(&replicas));
    }
}

#[test]
fn the_copy_rate_halves_while_producers_suffer_and_then_recovers() {
    let mut cluster = healing(4, 4);
    cluster.strained.insert(NodeId(1));
    for divisor in [1, 2, 4, 8, 8] {
        cluster.run(1);
        assert_eq!(cluster.rates[&NodeId(4)], Some(RATE / divisor), "the rate must halve");
    }
    cluster.strained.clear();
    cluster.traffic.fill(MIB);
    cluster.run(8);
    assert_eq!(cluster.rates[&NodeId(4)], Some(RATE + 2 * MIB), "new records are not throttled");
}

#[test]
fn the_last_in_sync_replica_is_copied_at_the_full_rate() {
    let mut cluster = healing(4, 1);
    cluster.strained.insert(NodeId(1));
    cluster.run(4);
    assert_eq!(cluster.rates[&NodeId(4)], Some(RATE / 8));
    cluster.scenario.kill(2);
    cluster.run(2);
    assert_eq!(cluster.rates[&NodeId(4)], Some(RATE), "urgent repair");
}

#[test]
fn a_stuck_copy_is_cancelled_and_goes_to_another_broker() {
    let mut cluster = healing(5, 1);
    cluster.set("stuck.timeout.ms", 5_000);
    let first = cluster.partition(0).adding[0];
    cluster.stuck.insert(first);
    cluster.run(20);
    assert_eq!([cluster.started, cluster.replicas_on(3), cluster.replicas_on(first.0)], [2, 0, 0], "stuck copy");
}

#[test]
fn no_further_move_starts_once_too_many_brokers_are_down() {
    let mut cluster = Cluster::new(5, 8);
    cluster.scenario.create("other", &[5]);
    cluster.set("interval.ms", 600_000);
    cluster.set("heal.delay.ms", 0);
    cluster.scenario.kill(3);
    cluster.run(3);
    assert_eq!(cluster.started, 4);
    cluster.scenario.kill(5);
    cluster.run(60);
    assert_eq!(cluster.started, 4, "an outdated plan continued");
    assert_eq!(cluster.status().problems, [Obstacle::TooManyDown { down: 2, brokers: 5 }]);
}

#[test]
fn a_repair_without_a_spare_broker_stalls_and_writes_nothing() {
    let mut cluster = Cluster::new(3, 2);
    cluster.scenario.kill(3);
    let offset = cluster.scenario.image.offset;
    cluster.run(2 * HEAL_DELAY);
    let status = cluster.status();
    assert!(status.state == State::Stalled && status.reason.contains("add a broker"), "{status:?}");
    assert_eq!(cluster.scenario.image.offset, offset);
}

#[test]
fn a_topic_that_opts_out_is_not_repaired() {
    let mut cluster = Cluster::new(4, 2);
    cluster.set_on(ConfigResource::topic("t0"), "enable", false);
    cluster.scenario.kill(3);
    cluster.run(2 * HEAL_DELAY);
    assert_eq!(cluster.partition(0).replicas[..], nodes(&[1, 2, 3]));
    assert_eq!(cluster.partition(1).replicas[..], nodes(&[1, 2, 4]));
}

#[test]
fn a_disk_is_relieved_above_the_configured_limit() {
    let mut cluster = Cluster::new(4, 7);
    cluster.capacity.insert(NodeId(2), 10 * SIZE);
    cluster.run(10);
    assert_eq!(cluster.started, 0);
    cluster.set("disk.max.percent", 60);
    cluster.run(60);
    assert!((4..=6).contains(&cluster.replicas_on(2)), "{}", cluster.replicas_on(2));
}

#[test]
fn only_mode_full_evens_out_load_and_mode_off_has_no_timer() {
    let mut cluster = skewed(4);
    for mode in ["heal", "advise", "off"] {
        cluster.set("mode", mode);
        cluster.run(10);
        assert_eq!(cluster.started, 0);
        assert_eq!(cluster.status().advised > 0, mode == "advise");
        assert_eq!(cluster.engine.wake_at().is_none(), mode == "off");
    }
    cluster.set("mode", "full");
    cluster.run(120);
    let leads = |broker| (0..12).filter(|n| cluster.partition(*n).leader == NodeId(broker)).count();
    assert_eq!([1, 2, 3, 4].map(leads), [3; 4]);
    assert!(cluster.replicas_on(4) >= 8, "{}", cluster.replicas_on(4));
    let started = cluster.started;
    cluster.change_controller();
    cluster.run(60);
    assert_eq!((cluster.started, cluster.status().state), (started, State::Idle));
}

#[test]
fn each_threshold_and_delay_holds_back_balancing_until_it_is_lowered() {
    for (name, high, low) in [
        ("imbalance.percent", 250, 20),
        ("imbalance.min.bytes.per.second", 100 * MIB, MIB),
        ("imbalance.duration.ms", 60_000, 0),
        ("settle.ms", 60_000, 0),
        ("interval.ms", 60_000, 2_000),
    ] {
        let mut cluster = skewed(3);
        cluster.set("settle.ms", 0);
        cluster.set(name, high);
        cluster.scenario.kill(3);
        cluster.run(1);
        cluster.scenario.beat(3, false);
        cluster.run(20);
        assert_eq!(cluster.started, 0, "{name}");
        cluster.set(name, low);
        cluster.run(6);
        assert!(cluster.started > 0, "{name}");
    }
}

#[test]
fn a_burst_that_is_short_for_the_load_window_moves_nothing() {
    for (window, moves) in [(300_000, false), (2_000, true)] {
        let mut cluster = Cluster::new(3, 12);
        cluster.set("mode", "full");
        cluster.set("load.window.ms", window);
        cluster.run(100);
        cluster.traffic.fill(MIB);
        cluster.run(6);
        assert_eq!(cluster.started > 0, moves);
    }
}

#[test]
fn stored_bytes_are_balanced_only_above_their_floor() {
    let mut cluster = Cluster::new(4, 12);
    let mut has_move_for_bytes = |floor: u64| {
        cluster.set("imbalance.min.bytes", floor);
        cluster.run(4);
        let plan = cluster.engine.dry_run(&WhatIf::default(), cluster.scenario.now);
        plan.moves.iter().any(|planned| planned.reason.goal() == super::planner::Goal::Bytes)
    };
    assert!(!has_move_for_bytes(100 * SIZE));
    assert!(has_move_for_bytes(SIZE));
}

#[test]
fn the_hourly_budget_limits_balancing_but_not_repair() {
    let mut cluster = skewed(4);
    cluster.set("bytes.per.hour", 2 * SIZE);
    cluster.run(60);
    assert_eq!((cluster.replicas_on(4), cluster.status().state), (2, State::Stalled));
    cluster.scenario.now += std::time::Duration::from_secs(3600);
    cluster.run(60);
    assert_eq!(cluster.replicas_on(4), 4);
    cluster.scenario.kill(3);
    cluster.run(HEAL_DELAY + 120);
    assert_eq!(cluster.replicas_on(3), 0);
}

/// The fixture checks every command: it must keep the ISR, and spare an operator's move.
#[test]
fn after_random_failures_and_reassignments_the_cluster_heals_and_comes_to_rest() {
    every_seed(seeds(4, 5), |seed| {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut cluster = skewed(6);
        for name in ["cooldown.ms", "settle.ms", "stuck.timeout.ms", "heal.delay.ms"] {
            cluster.set(name, 10_000);
        }
        for _ in 0..30 {
            let mut brokers = [1, 2, 3, 4, 5, 6];
            brokers.shuffle(&mut rng);
            match rng.random_range(0..6) {
                0 => cluster.scenario.kill(brokers[0]),
                1 | 2 => brokers[..2].iter().for_each(|broker| cluster.scenario.beat(*broker, false)),
                3 => cluster.change_controller(),
                _ => cluster.reassign(rng.random_range(0..12), rng.random_bool(0.5).then_some(&brokers[..3])),
            }
            cluster.run(rng.random_range(1..15));
        }
        (1..=6).for_each(|broker| cluster.scenario.beat(broker, false));
        cluster.run(100);
        cluster.scenario.kill(6);
        cluster.run(200);
        let offset = cluster.scenario.image.offset;
        cluster.run(50);
        assert_eq!(cluster.scenario.image.offset, offset, "{:?}", cluster.status());
        assert!((0..12).all(|n| cluster.partition(n).isr.len() == 3) && cluster.replicas_on(6) == 0);
        assert_eq!(marks(&cluster.scenario.image).count(), 0);
        Ok(())
    });
}

#[test]
fn a_large_cluster_has_fewer_rounds_only_while_nothing_is_pending() {
    let mut cluster = Cluster::new(3, 0);
    for name in ["a", "b", "c"] {
        let topic = NewTopic {
            name: name.into(),
            partitions: 10_000,
            replication_factor: 3,
            assignments: Default::default(),
            configs: Default::default(),
        };
        let request = CreateTopicsRequest { topics: vec![topic], validate_only: false };
        cluster.scenario.request(ControllerRequest::CreateTopics(request));
    }
    let seconds_to_next_round = |cluster: &mut Cluster, used_percent: u64| {
        let image = cluster.scenario.image.clone();
        let now = cluster.engine.wake_at().unwrap();
        cluster.engine.observe(image.clone(), now);
        let polls = cluster.engine.due_polls(now).unwrap();
        let report = |broker: NodeId| {
            let led = image.topics.partitions().filter(|(_, state)| state.leader == broker);
            let load = |(partition, _)| LeaderLoad { partition, size_bytes: 0, bytes_in: 0, bytes_out: 0, millis: 1 };
            let used_percent = if broker == NodeId(2) { used_percent } else { 0 };
            let disk = DiskLoad { capacity_bytes: 100 << 30, free_bytes: (100 - used_percent) << 30 };
            (broker, Report { disk, partitions: led.map(load).collect(), ..Report::default() })
        };
        cluster.engine.record(&polls, polls.by_broker.keys().copied().map(report).collect(), now);
        (now, (cluster.engine.wake_at().unwrap() - now).as_secs())
    };
    assert_eq!(seconds_to_next_round(&mut cluster, 65).1, 2, "a disk nears its limit");
    let (now, seconds) = seconds_to_next_round(&mut cluster, 55);
    assert_eq!(seconds, 6);

    cluster.scenario.create("d", &[1, 2, 3]);
    cluster.engine.observe(cluster.scenario.image.clone(), now);
    assert_eq!((cluster.engine.wake_at().unwrap() - now).as_secs(), 2, "the metadata has changed");

    cluster.scenario.kill(3);
    assert_eq!(seconds_to_next_round(&mut cluster, 0).1, 2, "a broker is down");
}
