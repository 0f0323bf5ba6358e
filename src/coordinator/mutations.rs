//! Checks that this crate's simulations catch the deliberate bugs that `mutations.tsv` lists.

use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("transaction_shard", |seed| crate::transaction::simulation::simulate(seed).map(drop)),
    ("transaction_losses", |seed| crate::transaction::simulation::simulate_losses(seed).map(drop)),
    ("share_members", crate::group::share::simulate_members),
    ("share_state", |seed| crate::group::share::simulate_state(seed).map(drop)),
    ("streams", |seed| crate::group::simulate_streams(seed).map(drop)),
    ("offsets", |seed| crate::group::simulate_offsets(seed).map(drop)),
    ("consumers", |seed| crate::group::simulate_consumers(seed).map(drop)),
    ("control", |seed| crate::group::simulate_control(seed).map(drop)),
];

#[test]
fn simulations_catch_the_mutations() {
    check("coordinator", SIMULATIONS);
}
