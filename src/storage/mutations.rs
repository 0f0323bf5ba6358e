//! Checks that the storage simulations catch each deliberate bug (mutation) in `mutations.tsv`.

use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("log", |seed| {
        crate::model_test::transactions::simulate(seed);
        Ok(())
    }),
    ("io_budget", |seed| {
        crate::io_budget::tests::simulate(seed);
        Ok(())
    }),
    ("extents", crate::rocksdb::simulate_extents),
    ("cleaner", crate::compaction_model::simulate),
];

#[test]
fn simulations_catch_the_mutations() {
    check("storage", SIMULATIONS);
}
