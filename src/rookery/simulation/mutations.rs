//! The simulations that `mutations.tsv` names.

use super::cluster;
use rookery_testing::mutations::{Simulation, check};

const SIMULATIONS: &[(&str, Simulation)] = &[
    ("cluster", |seed| cluster::run(seed).map(drop)),
    ("healing", |seed| cluster::balancing::healing(seed).map(drop)),
    ("dead_target", |seed| cluster::directed::move_to_dead_broker(seed).map(drop)),
    ("lossy_reopen", |seed| cluster::directed::lossy_reopen(seed).map(drop)),
    ("power_cut", |seed| cluster::directed::unsynced_power_cut(seed).map(drop)),
    ("deposed_gap", |seed| cluster::directed::gap_at_deposed_leader(seed).map(drop)),
    ("rollback", |seed| cluster::rollback::alone(seed).map(drop)),
    ("rollback_outage", |seed| cluster::rollback::outage(seed).map(drop)),
    ("different_ages", |seed| cluster::rollback::different_ages(seed).map(drop)),
    ("older_metadata", |seed| cluster::rollback::older_metadata(seed).map(drop)),
    ("late_replica", |seed| cluster::recovery::late_replica(seed).map(drop)),
    ("forked_metadata", |seed| cluster::recovery::forked_metadata(seed).map(drop)),
    ("lost_majority", |seed| cluster::recovery::lost_majority(seed).map(drop)),
    ("replaced_node", |seed| cluster::irreversible::replaced_node(seed).map(drop)),
    ("damaged_last_copy", |seed| cluster::irreversible::damaged_last_copy(seed).map(drop)),
    ("removed_intact_copy", |seed| cluster::irreversible::removed_intact_copy(seed).map(drop)),
    ("old_snapshots", |seed| cluster::irreversible::old_snapshots(seed).map(drop)),
    ("lost_object", |seed| cluster::irreversible::lost_object(seed).map(drop)),
    ("wrong_clock", |seed| cluster::irreversible::wrong_clock(seed).map(drop)),
    ("held_records", |seed| cluster::irreversible::held_records(seed).map(drop)),
    ("cloned", |seed| cluster::cloning::cloned(seed).map(drop)),
    ("pending_offset", |seed| cluster::schedules::pending_offset(seed).map(drop)),
    ("majority", |seed| cluster::schedules::without_majority(seed).map(drop)),
    ("links", |seed| cluster::links::long_cut(seed).map(drop)),
    ("short_cut", |seed| cluster::links::short_cut(seed).map(drop)),
    ("follower_reads", |seed| cluster::links::follower_reads(seed).map(drop)),
    ("deposed", |seed| cluster::schedules::isolated_leader(seed).map(drop)),
    ("moves", |seed| cluster::schedules::reassignments(seed).map(drop)),
    ("exactly_once", |seed| cluster::schedules::transactions(seed).map(drop)),
    ("administration", |seed| cluster::schedules::administration(seed).map(drop)),
    ("queues", |seed| cluster::schedules::queues(seed).map(drop)),
    ("mirror_failover", |seed| cluster::mirroring::plain_failover(seed).map(drop)),
    ("schema_failover", |seed| cluster::schemas::failover(seed).map(drop)),
    ("schema_losses", |seed| cluster::schemas::losses(seed).map(drop)),
    ("bucket_outage", |seed| cluster::tiering::outage(seed).map(drop)),
    ("voting", |seed| cluster::schedules::voter_changes(seed).map(drop)),
    ("caching", |seed| cluster::schedules::os_durability(seed).map(drop)),
    ("quorum", |seed| cluster::schedules::without_quorum(seed).map(drop)),
];

#[test]
fn simulations_catch_the_mutations() {
    check("rookery/simulation", SIMULATIONS);
}
