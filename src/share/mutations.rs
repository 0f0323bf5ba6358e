//! Tests that the share group simulations catch the deliberate bugs (*mutations*) that
//! `mutations.tsv` lists.

use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("share_manager", |seed| {
        crate::manager::tests::run_scenario(seed);
        Ok(())
    }),
    ("share_partition", |seed| crate::partition::tests::simulation::simulate(seed).map(drop)),
];

#[test]
fn simulations_catch_the_mutations() {
    check("share", SIMULATIONS);
}
