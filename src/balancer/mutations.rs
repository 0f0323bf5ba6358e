//! Checks that the balancer's simulations catch each mutation (a deliberate bug that a test can
//! switch on) that `mutations.tsv` lists for them.

use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("planner", crate::planner::tests::simulation::simulate),
    ("balancer", |seed| {
        crate::tests::run_scenario(seed);
        Ok(())
    }),
];

#[test]
fn simulations_catch_the_mutations() {
    check("balancer", SIMULATIONS);
}
