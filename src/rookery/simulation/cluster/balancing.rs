//! The balancer in the cluster simulation: healing, which rebuilds a dead broker's replicas
//! elsewhere, and maintenance mode. For healing, partitions have two replicas, so that one broker
//! is spare.

use super::faults::Fault;
use super::{FAULT_PERIOD, PARTITIONS, Seen, Violation, World, run_world};
use futures_util::FutureExt;
use rookery_balancer::planner::{Metric, WhatIf};
use rookery_balancer::{Balancer, State};
use rookery_raft::controller::balancer_control::running_move;
use rookery_testing::{every_seed, seeds};
use std::time::Duration;

/// A broker stays dead, and the controller restarts while the replicas are being rebuilt.
pub(crate) fn healing(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_healing(seed as usize % 3)).0
}

impl World {
    fn start_with_spare_broker(&mut self, replicas: [usize; 2]) -> Result<(), Violation> {
        self.settings.extend([("balancer.interval.ms", "200"), ("balancer.heal.delay.ms", "300")]);
        self.until_healthy()?;
        (0..PARTITIONS).for_each(|partition| self.reassign(partition, &replicas));
        self.until(2_000, "two replicas", |world| world.all_partitions(|p| p.replicas.len() == 2))
    }

    fn is_moving(&self) -> bool {
        self.history.newest().is_some_and(|image| self.partitions.keys().any(|id| running_move(image, *id).is_some()))
    }

    fn call_balancer<F>(&mut self, at: usize, call: impl FnOnce(Balancer) -> F) -> Result<F::Output, Violation>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let process = self.machines[at].running().expect("the node runs");
        let task = process.spawn(call(process.node.context.balancer.clone()));
        self.until(5_000, "a response of the balancer", |_| task.is_finished())?;
        Ok(task.now_or_never().expect("it has finished").expect("it does not panic"))
    }

    fn run_healing(&mut self, victim: usize) -> Result<Seen, Violation> {
        // The producers write faster than this throttle, and each fetch has only a few records.
        self.settings.extend([("balancer.bytes.per.second", "3000"), ("replica.fetch.max.bytes", "1024")]);
        let survivor = (victim + 1) % 3;
        self.let_one_replica_do();
        self.start_with_spare_broker([victim, survivor])?;
        self.pass(2_000)?;
        self.crash(victim, 600_000);
        self.until(5_000, "a repair", World::is_moving)?;
        self.pass(800)?;
        let status = self.call_balancer(survivor, async |balancer| balancer.status().await)?.expect("it runs");
        if status.state != State::Moving || status.completed > 0 {
            return Err(Violation::new("throttle", format!("the copies ended too soon: {status:?}")));
        }
        self.crash(status.controller.0 as usize - 1, 10);
        let dead = self.machines[victim].id;
        self.until(20_000, "two live replicas", |world| {
            world.all_partitions(|p| p.isr.len() == 2 && !p.replicas.contains(&dead))
        })?;
        self.heal_and_check()
    }

    fn run_healing_under_faults(&mut self) -> Result<Seen, Violation> {
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Corrupt | Fault::Unclean));
        self.fault_kinds.extend([Fault::Crash, Fault::Isolate, Fault::Move]);
        self.settings.push(("balancer.stuck.timeout.ms", "1000"));
        self.start_with_spare_broker([0, 1])?;
        self.crash(0, 3_000);
        self.until(3_000, "a repair", World::is_moving)?;
        (0..FAULT_PERIOD).try_for_each(|_| self.tick(true))?;
        self.heal_and_check()
    }

    fn run_maintenance(&mut self) -> Result<Seen, Violation> {
        self.until_healthy()?;
        self.pass(500)?;
        let hour = Duration::from_secs(3600);
        for at in 0..3 {
            let plan = self.call_balancer(at, async |balancer| balancer.plan(WhatIf::default()).await)?.unwrap();
            assert!(plan.brokers.iter().all(|b| b.before[Metric::BytesIn] > 0 && b.before[Metric::StoredBytes] > 0));
            let id = self.machines[at].id;
            let next = self.machines[(at + 1) % 3].id;
            let check = self.call_balancer(at, async move |b| b.begin_maintenance(id, hour, false).await)?.unwrap();
            assert!(check.is_safe() && self.all_partitions(|p| p.leader != id), "{check:?}");
            let check = self.call_balancer(at, async move |balancer| balancer.can_stop(next).await)?.unwrap();
            assert!(check.breaks_quorum && check.partition_count == 2, "{check:?}");
            self.crash(at, 10);
            self.pass(2_000)?;
            self.until_healthy()?;
            assert!(self.all_partitions(|p| p.leader != id), "the flag survives a restart");
            self.call_balancer(at, async move |balancer| balancer.end_maintenance(id).await)?.unwrap();
        }
        self.heal_and_check()
    }
}

#[test]
fn a_dead_brokers_replicas_are_rebuilt_at_the_configured_rate_across_a_controller_change() {
    every_seed(seeds(2, 10), healing);
}

#[test]
fn the_balancer_loses_no_record_under_faults() {
    every_seed(seeds(2, 2), |seed| run_world(seed, false, World::run_healing_under_faults).0);
}

#[test]
fn every_node_serves_dry_runs_and_maintenance_through_a_rolling_restart() {
    every_seed(seeds(1, 20), |seed| run_world(seed, false, World::run_maintenance).0);
}
