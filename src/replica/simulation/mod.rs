//! Replication of one partition over three brokers, on virtual time, from a seed.
//!
//! The production code runs: `Partition`, `Fetcher`, `ReplicaService`, the message codecs, the log
//! (on the in-memory store) and the controller's decisions. These parts are simulated:
//!
//! * the clock, and the network, which drops, delays and reorders;
//! * the disk, which commits on demand, may lose unsynced writes in a crash, fails fsyncs, and can
//!   be replaced or wiped;
//! * the metadata log, which takes the controller's decisions without a quorum.
//!
//! Only `races` uses threads.
//!
//! The invariants are those of [`crate::simulation::invariants`]. A failing seed is printed;
//! `ROOKERY_SIM_SEED` runs one, `ROOKERY_SIM_SEEDS` sets how many.

mod controller;
mod elections;
mod full_disk;
mod keyed;
mod late_calls;
pub(super) mod newcomers;
mod races;
mod rejoining;
mod trimmed;
mod world;

use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use world::World;
pub(super) use world::{compacted, rollback};

/// One run; fails with the first violation.
pub(crate) fn run(seed: u64) -> Result<world::Seen, Violation> {
    run_in(World::new(seed), |_| {})
}

/// Like [`run`], but replicas restart while the proposal to add them is in flight (KIP-903).
pub(crate) fn run_incarnations(seed: u64) -> Result<(), Violation> {
    run_in(World::new(seed), World::overtake_proposal).map(drop)
}

/// Like [`run`], but disks are marked as slow at random. The last marks stay during the recovery.
pub(crate) fn run_slow_disks(seed: u64) -> Result<(), Violation> {
    run_in(World::new(seed), World::change_slow_disk).map(drop)
}

/// Like [`run`], but elections compare no logs, as before `metadata.version` 7.
pub(crate) fn run_uncompared(seed: u64) -> Result<(), Violation> {
    run_in(World::with(seed, controller::Controller::trusting_the_elr), |_| {}).map(drop)
}

fn run_in(mut world: World, after_step: fn(&mut World)) -> Result<world::Seen, Violation> {
    for _ in 0..2500 {
        world.step();
        after_step(&mut world);
        world.check()?;
    }
    world.heal()?;
    Ok(world.seen())
}

#[test]
fn nothing_acknowledged_is_lost_and_all_replicas_agree() {
    let mut total = world::Seen::default();
    every_seed(seeds(200, 1), run).iter().for_each(|seen| total.add(seen));
    // A run that saw no faults, or no progress under them, would show nothing.
    assert!(std::env::var("ROOKERY_SIM_SEED").is_ok() || total.saw_everything(), "{total:?}");
}

#[test]
fn an_isr_proposal_is_valid_only_for_the_broker_epochs_that_it_names() {
    every_seed(seeds(40, 2), run_incarnations);
}

#[test]
fn elections_that_compare_no_logs_lose_no_record() {
    every_seed(seeds(40, 2), run_uncompared);
}

#[test]
fn slow_disk_marks_lose_no_record_and_stop_no_producer() {
    every_seed(seeds(40, 2), run_slow_disks);
}
