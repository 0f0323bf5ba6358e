//! Runs the planner on random clusters, and checks its invariants without using its model.
//!
//! There is no cooldown here, so the planner must be stable by itself.

use super::world::{GIB, MIB, World, id};
use crate::planner::*;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::NodeId;
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

/// The default imbalance delay is three rounds.
const ROUND: Duration = Duration::from_secs(100);

type Checked<T = ()> = Result<T, Violation>;

fn ensure(holds: bool, invariant: &'static str, seen: impl Debug) -> Checked {
    if holds { Ok(()) } else { Err(Violation::new(invariant, format!("{seen:?}"))) }
}

pub(crate) fn simulate(seed: u64) -> Checked {
    let rng = &mut StdRng::seed_from_u64(seed);
    for _ in 0..4 {
        survives_faults(rng)?;
        keeps_goal_order(rng)?;
    }
    converges(rng)?;
    ignores_noise_on_indivisible_load(rng)?;
    leaves_idle_cluster_alone(rng)
}

#[test]
fn plans_are_safe_converge_and_ignore_noise() {
    every_seed(seeds(12, 4), simulate);
}

/// Low broker ids have more replicas and lead more often. Sizes and rates vary independently.
pub(super) fn skewed(rng: &mut StdRng, brokers: i32, racks: i32, partitions_per_broker: i32) -> World {
    let mut world = World::new(brokers, racks);
    for _ in 0..brokers * partitions_per_broker {
        let mut replicas: Vec<i32> = (1..=rng.random_range(3..=brokers)).collect();
        replicas.shuffle(rng);
        replicas.truncate(rng.random_range(1..=6_usize).min(3));
        world.add(1, &replicas, 20 * GIB / rng.random_range(2..20_u64), 40 * MIB / rng.random_range(4..40_u64));
    }
    world
}

struct Run {
    world: World,
    triggers: Triggers,
    now: Duration,
}

impl Run {
    fn new(world: World) -> Self {
        Self { world, triggers: Triggers::default(), now: Duration::ZERO }
    }

    /// Plans and executes `count` times, with each rate off by up to `noise`. Counts the moves.
    fn rounds(&mut self, count: usize, noise: f64, rng: &mut StdRng) -> Checked<usize> {
        let mut moved = 0;
        let mut image = self.world.image();
        for _ in 0..count {
            let mut load = self.world.load.clone();
            for index in 0..self.world.partitions.len() {
                let rate = &mut load.partitions.get_mut(&id(index)).unwrap().bytes_in;
                *rate = (*rate as f64 * (1.0 + noise * rng.random_range(-1.0..1.0))) as u64;
            }
            let mut plan = plan(Input { load: &load, triggers: Some(&self.triggers), ..self.world.input(&image) });
            self.triggers.observe(&plan, &self.world.settings, self.now);
            self.now += ROUND;
            if !plan.moves.is_empty() {
                check(&self.world, &plan)?;
                // A plan may be interrupted after any subset of its moves.
                plan.moves.shuffle(rng);
                plan.moves.truncate(plan.moves.len() / 2 + 4);
                self.world.execute(&plan.moves);
                moved += plan.moves.len();
                image = self.world.image();
            }
        }
        Ok(moved)
    }
}

/// The rules for every plan that has moves.
fn check(world: &World, plan: &Plan) -> Checked {
    let missed = world.down.iter().filter(|broker| world.usage(**broker, Metric::Replicas) > 0).count();
    ensure(missed * 3 <= world.racks.len(), "outage", &world.down)?;
    let min_isr: usize = world.topic_configs.get("min.insync.replicas").map_or(2, |value| value.parse().unwrap());
    let racks = |replicas: &[NodeId]| {
        let alive = replicas.iter().filter(|broker| !world.conditions.dead.contains(broker));
        alive.map(|broker| &world.racks[broker]).collect::<BTreeSet<_>>().len()
    };
    for planned in &plan.moves {
        let state = &world.partitions[planned.partition.partition as usize];
        ensure(BTreeSet::from_iter(&planned.to).len() == state.replicas.len(), "replication_factor", planned)?;
        ensure(state.has_leader() && planned.adding().all(|broker| !world.down.contains(&broker)), "live", planned)?;
        let in_sync = planned.to.iter().filter(|broker| state.isr.contains(broker)).count() + planned.adding().count();
        ensure(in_sync >= min_isr.min(planned.to.len()), "min_isr", planned)?;
        ensure(racks(&planned.to) >= racks(&planned.from), "racks", planned)?;
        let is_urgent = matches!(planned.reason, Reason::DeadBroker(_) | Reason::FullDisk(_));
        ensure(is_urgent || !world.conditions.held.contains(&planned.partition), "operator", planned)?;
        ensure(planned.adding().all(|broker| !world.cordoned.contains(&broker)), "operator", planned)?;
    }
    // The repair of a dead broker's replicas may fill a disk beyond its usual limit.
    let percent = if world.conditions.dead.is_empty() { 80 } else { 90 };
    for (broker, disk) in &world.load.disks {
        let copies = plan.moves.iter().filter(|planned| planned.adding().any(|added| added == *broker));
        let incoming: u64 = copies.map(|planned| world.load.partitions[&planned.partition].size_bytes).sum();
        let peak = world.usage(*broker, Metric::StoredBytes) + incoming;
        ensure(incoming == 0 || peak * 100 <= disk.capacity_bytes * percent, "disk", broker)?;
    }
    Ok(())
}

fn survives_faults(rng: &mut StdRng) -> Checked {
    let brokers = rng.random_range(4..9);
    let racks = rng.random_range(0..5);
    let mut world = skewed(rng, brokers, racks, 16);
    world.topic_configs.insert("min.insync.replicas", if rng.random() { "2" } else { "3" });
    world.cordoned.insert(NodeId(rng.random_range(1..=brokers)));
    for (index, partition) in world.partitions.iter_mut().enumerate() {
        match rng.random_range(0..12) {
            0 => partition.isr.truncate(1),
            1 => drop(world.conditions.held.insert(id(index))),
            _ => {}
        }
    }
    (1..=brokers).for_each(|broker| world.set_capacity(broker, rng.random_range(100..400_u64) * GIB));
    for _ in 0..rng.random_range(0..6_usize).saturating_sub(1) {
        world.kill(rng.random_range(1..=brokers));
    }
    ensure(world.dry_run() == world.dry_run(), "deterministic", ())?;
    let mut run = Run::new(world);
    for _ in 0..12 {
        if run.rounds(5, 0.0, rng)? == 0 {
            return Ok(());
        }
    }
    ensure(false, "converges", run.world.dry_run().moves)
}

/// Pursuing the later goals takes no broker's leader traffic further out of its tolerance.
fn keeps_goal_order(rng: &mut StdRng) -> Checked {
    let mut world = skewed(rng, 6, 0, 16);
    world.execute(&plan(Input { last_goal: Goal::LeaderTraffic, ..world.input(&world.image()) }).moves);
    let before = world.ratios(Metric::LeaderTraffic);
    let plan = world.dry_run();
    world.execute(&plan.moves);
    for change in &plan.brokers {
        let is_exact = |metric| change.after[metric] as u64 == world.usage(change.broker, metric);
        ensure(Metric::ALL.into_iter().all(is_exact), "forecast", change)?;
    }
    let distance = |ratio: f64| (ratio - 1.0).abs().max(0.1);
    let mut pairs = before.into_iter().zip(world.ratios(Metric::LeaderTraffic));
    pairs.try_for_each(|(old, new)| ensure(distance(new) <= distance(old) + 1e-9, "goal_order", (old, new)))
}

fn converges(rng: &mut StdRng) -> Checked {
    let (brokers, racks) = [(5, 0), (6, 3), (8, 4)][rng.random_range(0..3_usize)];
    let mut run = Run::new(skewed(rng, brokers, racks, 16));
    run.rounds(25, 0.0, rng)?;
    for metric in [Metric::LeaderTraffic, Metric::BytesIn] {
        ensure(run.world.peak(metric) <= 1.2, "converges", (metric, run.world.ratios(metric)))?;
    }
    ensure(run.rounds(5, 0.0, rng)? == 0, "converges", "moves under steady load")?;

    // Noise may finish what was just short of a threshold, but that is little and soon over.
    let moved = run.rounds(40, 0.1, rng)?;
    ensure(moved * 10 <= run.world.partitions.len(), "noise", moved)?;

    run.rounds(10, 0.0, rng)?;
    let steady = run.world.load.clone();
    for _ in 0..2 {
        run.world.load.partitions.get_mut(&id(0)).unwrap().bytes_out = 40 * MIB;
        ensure(run.rounds(2, 0.0, rng)? == 0, "spike", run.now)?;
        run.world.load = steady.clone();
        run.rounds(1, 0.0, rng)?;
    }
    Ok(())
}

/// One broker must lead one partition more than the others, and noise must not pass that around.
fn ignores_noise_on_indivisible_load(rng: &mut StdRng) -> Checked {
    let mut world = World::new(3, 0);
    for first in 0..[4, 5, 7][rng.random_range(0..3_usize)] {
        world.add(1, &[0, 1, 2].map(|next| (first + next) % 3 + 1), GIB, 50 * MIB);
    }
    let moved = Run::new(world).rounds(60, 0.1, rng)?;
    ensure(moved == 0, "noise", moved)
}

fn leaves_idle_cluster_alone(rng: &mut StdRng) -> Checked {
    let mut world = World::new(4, 0);
    world.add(rng.random_range(20..30), &[1, 2], 50 * GIB, 1000);
    world.add(12, &[3, 4], GIB, 0);
    let moved = Run::new(world).rounds(10, 1.0, rng)?;
    ensure(moved == 0, "idle", moved)
}
