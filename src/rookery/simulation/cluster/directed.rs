//! Short runs that lead straight to a rare state. Each catches its mutation with almost any seed,
//! so a change in the order of tasks does not start a long search.
//!
//! A *mutation* is a deliberate bug that a simulation must detect.

use super::{ProducerState, Seen, Violation, World, run_world};
use rookery_testing::{every_seed, seeds};

/// A replica moves to a broker that is down. Both old replicas must stay in sync meanwhile.
pub(crate) fn move_to_dead_broker(seed: u64) -> Result<Seen, Violation> {
    directed(seed, |world| {
        // Otherwise the check against `min.insync.replicas` would mask a move that ends early.
        world.let_one_replica_do();
        world.reassign(0, &[0, 1]);
        world.until(2_000, "two replicas", |world| !world.all_partitions(|p| p.replicas.len() == 3))?;
        world.crash(2, 600_000);
        let dead = world.machines[2].id;
        world.until(5_000, "a fence", |world| world.all_partitions(|p| !p.isr.contains(&dead)))?;
        world.reassign(0, &[0, 2]);
        world.until(2_000, "the move", |world| world.all_partitions(|p| p.replicas.contains(&dead)))?;
        let target = world.producers[0].acks + 5;
        world.until(2_000, "writes to two replicas", |world| {
            world.producers[0].acks >= target && world.all_partitions(|p| p.isr.len() == 2)
        })
    })
}

/// A running broker's store reopens without its records. The broker must register again.
pub(crate) fn lossy_reopen(seed: u64) -> Result<Seen, Violation> {
    directed(seed, |world| {
        let at = seed as usize % 3;
        world.machines[at].forgets = true;
        world.until(2_000, "the loss", |world| world.machines[at].lost)?;
        world.until(8_000, "a new broker epoch", |world| !world.machines[at].lost)
    })
}

/// All machines lose power, and with it acknowledged records that were not synced.
pub(crate) fn unsynced_power_cut(seed: u64) -> Result<Seen, Violation> {
    directed(seed, |world| {
        world.set_os_durability(true);
        for _ in 0..3 {
            world.until_healthy()?;
            world.pass(200)?;
            world.machines.iter_mut().for_each(|machine| machine.disk_hangs_until = world.now + 400);
            world.pass(400)?;
            (0..3).for_each(|at| world.crash(at, 10));
            world.until(10_000, "registrations", |world| world.machines.iter().all(|machine| !machine.lost))?;
        }
        Ok(())
    })
}

/// Producers write to a new leader, and then to the old one before it notices that it is cut off.
pub(crate) fn gap_at_deposed_leader(seed: u64) -> Result<Seen, Violation> {
    directed(seed, |world| {
        for at in 0..3 {
            world.until_healthy()?;
            let id = world.machines[at].id;
            world.reassign(0, &[at, (at + 1) % 3, (at + 2) % 3]);
            world.until(3_000, "the preferred leader", |world| {
                let first = world.partitions.keys().next().zip(world.history.newest());
                first.is_some_and(|(first, image)| image.partition(*first).is_some_and(|p| p.leader == id))
                    && world.is_whole()
            })?;
            world.hold_producers(u64::MAX);
            world.isolate(at, u64::MAX, (true, true));
            world.fence(at);
            world.until(3_000, "another leader", |world| world.all_partitions(|p| !p.isr.contains(&id)))?;
            world.hold_producers(world.now);
            world.pass(600)?;
            world.network.repair();
        }
        Ok(())
    })
}

/// Runs `steps` on a healthy cluster, then ends all faults and checks the final state.
fn directed(seed: u64, steps: impl FnOnce(&mut World) -> Result<(), Violation>) -> Result<Seen, Violation> {
    let schedule = |world: &mut World| {
        world.until_healthy()?;
        world.pass(200)?;
        steps(world)?;
        world.heal_and_check()
    };
    run_world(seed, false, schedule).0
}

impl World {
    /// The producers give up their pending requests, and send nothing before this time.
    pub(super) fn hold_producers(&mut self, not_before: u64) {
        self.producers.iter_mut().for_each(|producer| producer.state = ProducerState::Idle { not_before });
    }
}

#[test]
fn a_move_to_a_dead_broker_keeps_the_old_replicas() {
    every_seed(seeds(1, 20), move_to_dead_broker);
}

#[test]
fn a_store_that_reopens_empty_gets_a_new_broker_epoch() {
    every_seed(seeds(1, 20), lossy_reopen);
}

#[test]
fn a_replica_that_lost_unsynced_records_is_not_a_clean_candidate() {
    every_seed(seeds(1, 20), unsynced_power_cut);
}

#[test]
fn a_deposed_leader_reports_no_gap_in_a_producers_sequence() {
    every_seed(seeds(1, 20), gap_at_deposed_leader);
}
