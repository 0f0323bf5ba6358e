//! Replication of one partition over three brokers, on virtual time, from a seed.
//!
//! The shipped types run: `Partition`, `Fetcher`, `ReplicaService`, the messages through their bytes, the storage room's log over its
//! twin in memory, and the controller with everything that it decides. Replaced are the clock, the network (drops, delays, reorders), the disk (commits
//! when told, crashes drop or keep what was not synced, an fsync fails, a disk is lost or wiped) and the metadata log, to which the controller's
//! decisions are appended without a quorum. No threads, but in `races`.
//!
//! The invariants are those of [`crate::simulation::invariants`]. A failing seed is printed; `ROOKERY_SIM_SEED` runs one,
//! `ROOKERY_SIM_SEEDS` sets how many.

mod controller;
mod elections;
mod keyed;
mod late_answers;
pub(super) mod newcomers;
mod no_room;
mod races;
mod trimmed;
mod world;

use crate::simulation::invariants::Violation;
use crate::simulation::{every_seed, seeds};
use world::World;
pub(super) use world::{compacted, rollback};

/// One run; fails with the first violation.
pub(crate) fn run(seed: u64) -> Result<world::Seen, Violation> {
    run_with(seed, |_| {})
}

/// The same, and replicas that are proposed for the ISR begin another life before the controller hears of it (KIP-903).
pub(crate) fn run_lives(seed: u64) -> Result<(), Violation> {
    run_with(seed, World::overtake_proposal).map(drop)
}

fn run_with(seed: u64, also: fn(&mut World)) -> Result<world::Seen, Violation> {
    let mut world = World::new(seed);
    for _ in 0..2500 {
        world.step();
        also(&mut world);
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
fn a_proposal_holds_for_one_life_of_its_members() {
    every_seed(seeds(40, 2), run_lives);
}
