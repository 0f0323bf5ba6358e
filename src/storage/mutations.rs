//! The simulations that `mutations.tsv` names.

use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("log", |seed| {
        crate::simulate_transactions(seed);
        Ok(())
    }),
    ("cleaner", crate::compaction_model::simulate),
];

#[test]
fn simulations_catch_the_mutations() {
    check("storage", SIMULATIONS);
}
