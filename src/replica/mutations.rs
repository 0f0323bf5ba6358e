//! Checks that the replica simulations catch each *mutation*, a deliberate bug that `mutations.tsv`
//! lists.

use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("replicas", |seed| crate::simulation::run(seed).map(drop)),
    ("newcomers", |seed| crate::simulation::newcomers::run(seed).map(drop)),
    ("compacted", |seed| crate::simulation::compacted::run(seed).map(drop)),
    ("diverged", |seed| crate::simulation::rollback::run(seed).map(drop)),
    ("uncompared", crate::simulation::run_uncompared),
    ("incarnations", crate::simulation::run_incarnations),
    ("slow_disks", crate::simulation::run_slow_disks),
];

#[test]
fn simulations_catch_the_mutations() {
    check("replica", SIMULATIONS);
}
