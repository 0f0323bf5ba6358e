//! The simulations that `mutations.tsv` names.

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
