//! The scale benchmark at a small size. Its times are not checked here.

#[path = "../bench/scale/simulation/mod.rs"]
#[allow(dead_code, reason = "the benchmark prints the other results")]
mod simulation;

#[test]
fn a_failed_rack_is_fenced_and_all_its_replicas_are_planned_elsewhere() {
    let results = simulation::run(simulation::Size::from_environment(30, 1_000));
    eprintln!("{results:#?}");
    assert!(results.gossip_reports >= 3);
    assert_eq!(results.false_fences, 0);
    assert!(results.elections > 0 && results.repair_moves > results.elections);
    assert!(results.balance_moves > 0);
}
