//! Runs each schedule of the cluster simulation with its default seeds.

use super::machine::Machine;
use super::*;
use rookery_broker::topics::InternalTopic;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_replica::partition::Role;
use rookery_testing::{every_seed, number, seeds};

/// This number of seeds is enough to produce every event in `SEEN`.
const MANY: u64 = 100;
/// Events that must each occur in at least one run.
const SEEN: [&str; 25] = [
    "acks",
    "unknown",
    "crashes",
    "pauses",
    "cuts",
    "lossy",
    "failed_syncs",
    "forgotten",
    "slow_disks",
    "quorum_disks",
    "wipes",
    "lost_logs",
    "power_cuts",
    "no_quorum",
    "full_disks",
    "full_to_the_end",
    "corrupted",
    "corruption_repaired",
    "unclean_elections",
    "departures",
    "rolling",
    "min_insync_changes",
    "elections",
    "fences",
    "controllers",
];

#[test]
fn a_cluster_keeps_every_invariant_under_faults() {
    let mut total = Seen::default();
    let seeds = seeds(8, 1);
    let are_many = seeds.end - seeds.start >= MANY;
    for seen in every_seed(seeds, run) {
        seen.0.into_iter().for_each(|(what, count)| total.add_some(what, count));
    }
    println!("{total:?}");
    let missing: Vec<_> = SEEN.iter().filter(|what| !total.0.contains_key(*what)).collect();
    assert!(!are_many || missing.is_empty(), "never: {missing:?}; {total:?}");
}

/// How one of three nodes stops responding.
#[derive(Clone, Copy, Debug)]
enum Silence {
    Stopped,
    CutOff,
    /// Its kernel closes its connections.
    Killed,
    /// Only its disk hangs. The process keeps running.
    DiskHangs,
}

/// Virtual milliseconds from the moment the controller, or another node, goes silent until every
/// partition has a new leader that serves requests.
fn failover_ms(seed: u64, silence: Silence, of_controller: bool) -> u64 {
    inline::turn_on();
    seed_thread(Some(seed));
    let mut world = World::new(seed);
    world.fault_kinds.clear();
    world.until_healthy().expect("no faults yet");
    let settle = world.rng.random_range(300..800);
    world.pass(settle).expect("no faults yet");
    let is_controller = |m: &Machine| m.process.as_ref().and_then(Process::quorum).is_some_and(|q| q.is_active());
    let at = world.machines.iter().position(|m| is_controller(m) == of_controller).expect("one of three");
    let (victim, since) = (world.machines[at].id, world.now);
    match silence {
        Silence::Stopped => world.pause(at, since + 20_000),
        Silence::CutOff => world.isolate(at, since + 20_000, (true, true)),
        Silence::Killed => world.crash(at, 20_000),
        Silence::DiskHangs => world.machines[at].disk_hangs_until = since + 20_000,
    }
    let served = |w: &World| {
        let serves = |id: &TopicIdPartition| {
            let others = w.machines.iter().filter(|m| m.id != victim);
            let mut replicas = others.flat_map(|m| w.replicas_of(m)).filter(|p| p.id() == *id);
            replicas.any(|p| p.role().0 == Role::Leader) && w.all_partitions(|p| !p.isr.contains(&victim))
        };
        w.partitions.keys().all(serves)
    };
    world.until(15_000, "leaders without the silent node", served).expect("two of three go on");
    let failover_ms = world.now - since;
    world.machines.iter_mut().filter_map(|m| m.process.take()).for_each(Process::end);
    seed_thread(None);
    failover_ms
}

#[test]
fn a_controller_that_falls_silent_is_replaced_and_fenced_within_a_second() {
    for silence in [Silence::Stopped, Silence::CutOff, Silence::Killed] {
        let mut failover_times = every_seed(seeds(12, 20), |seed| Ok(failover_ms(seed, silence, true)));
        failover_times.sort_unstable();
        let (median, worst) = (failover_times[failover_times.len() / 2], failover_times[failover_times.len() - 1]);
        println!("{silence:?}: {failover_times:?}");
        let (typical, longest) = if matches!(silence, Silence::Killed) { (500, 600) } else { (700, 1000) };
        assert!(median <= typical && worst <= longest, "{silence:?}: {failover_times:?}");
    }
}

#[test]
fn a_disk_that_hangs_loses_its_leaderships_within_two_seconds() {
    let failover_times =
        every_seed(seeds(8, 20), |seed| Ok(failover_ms(seed, Silence::DiskHangs, seed.is_multiple_of(2))));
    assert!(failover_times.iter().all(|failover_ms| *failover_ms <= 2_000), "{failover_times:?}");
}

#[test]
fn a_stale_and_a_wiped_voter_are_no_majority() {
    every_seed(seeds(4, 10), schedules::without_majority);
}

#[test]
fn partitions_keep_serving_without_a_metadata_quorum() {
    every_seed(seeds(4, 10), schedules::without_quorum);
}

#[test]
fn a_leader_that_is_cut_off_stops_serving() {
    every_seed(seeds(4, 20), schedules::isolated_leader);
}

/// Runs the default seeds. Each event in `expected` must occur in at least one of them.
fn assert_covers(schedule: fn(u64) -> Result<Seen, Violation>, expected: &[&str]) {
    assert_seeds_cover(seeds(8, 2), schedule, expected);
}

/// Like [`assert_covers`], for these seeds.
pub(super) fn assert_seeds_cover(
    seeds: std::ops::Range<u64>,
    schedule: fn(u64) -> Result<Seen, Violation>,
    expected: &[&str],
) {
    let mut total = Seen::default();
    for seen in every_seed(seeds, schedule) {
        seen.0.into_iter().for_each(|(what, count)| total.add_some(what, count));
    }
    println!("{total:?}");
    for what in expected {
        assert!(number("ROOKERY_SIM_SEED").is_some() || total.0.contains_key(what), "never: {what}; {total:?}");
    }
}

#[test]
fn one_cluster_is_formed_under_faults() {
    assert_covers(schedules::faults_during_formation, &["faults_before_formed"]);
}

#[test]
fn replicas_move_under_faults_and_nothing_is_lost() {
    assert_covers(schedules::reassignments, &["moves", "moved", "acks"]);
}

#[test]
fn voters_are_removed_and_taken_back_under_faults_and_nothing_is_lost() {
    assert_covers(schedules::voter_changes, &["removals", "acks"]);
}

#[test]
fn os_durability_loses_records_only_if_all_nodes_lose_power() {
    assert_covers(schedules::os_durability, &["durability_changes", "power_cuts", "acks"]);
}

#[test]
fn committed_offsets_and_membership_survive_the_failure_of_the_coordinator() {
    every_seed(seeds(4, 10), |seed| run_world(seed, false, World::run_offsets).0);
}

#[test]
fn transactions_are_atomic_and_every_input_is_processed_once_under_faults() {
    let expected = [
        "commits_v1",
        "commits_v2",
        "aborts",
        "late_requests",
        "late_markers",
        "exhausted_epochs",
        "rewritten_logs",
        "PRODUCER_FENCED",
        "FENCED_INSTANCE_ID",
        "UNSTABLE_OFFSET_COMMIT",
    ];
    assert_seeds_cover(seeds(4, 4), schedules::transactions, &expected);
}

#[test]
fn a_queue_finishes_every_record_once_and_in_order_under_faults() {
    let expected = [
        "accepted",
        "released",
        "rejected",
        "unknown_acknowledgements",
        "dead_letters",
        "late_share_requests",
        "fetches_at_deposed_leaders",
        "failed_leaders",
        "failed_coordinators",
        "failed_dead_letter_leaders",
    ];
    assert_seeds_cover(seeds(4, 4), schedules::queues, &expected);
}

#[test]
fn administration_under_faults_stalls_no_replica_and_no_consumer() {
    let expected = [
        "deleted_records",
        "log_starts_inside_batches",
        "log_starts_inside_transactions",
        "logs_emptied_by_retention",
        "deleted_topics",
        "added_partitions",
        "reassignments",
        "deleted_groups",
        "reset_groups",
        "offsets_of_recreated_topic",
        "outages",
        "rebootstraps",
        "validated_positions",
        "FETCH_SESSION_TOPIC_ID_ERROR",
        "unclean_elections",
        "retained_records",
    ];
    assert_seeds_cover(seeds(12, 4), schedules::administration, &expected);
}

#[test]
fn two_internal_topics_requested_at_once_are_both_created() {
    const SECOND: InternalTopic = InternalTopic {
        name: "__share_group_state",
        partitions: 5,
        replication_factor: 2,
        configs: &[("cleanup.policy", "compact")],
        min_isr: None,
    };
    let (result, _) = run_world(0, false, |world| {
        world.until_healthy()?;
        let process = world.machines[0].running().expect("no faults");
        let broker = process.handlers().expect("the broker is registered").broker.clone();
        process.within(|| {
            broker.create_group_metadata_topic();
            broker.ensure_internal_topic(&SECOND);
        });
        let exists = |name| broker.image().topics.by_name(name).is_some();
        world.until(5_000, "both topics", |_| exists(GROUP_METADATA_TOPIC) && exists(SECOND.name))?;
        let image = broker.image();
        let topic = image.topics.by_name(SECOND.name).expect("it exists");
        assert_eq!(topic.iter().map(|(_, partition)| partition.replicas.len()).collect::<Vec<_>>(), [2; 5]);
        assert_eq!(image.topic_config(SECOND.name, "cleanup.policy"), Some("compact"));
        Ok(Seen::default())
    });
    result.unwrap();
}

#[test]
fn the_same_seed_gives_the_same_run() {
    assert_deterministic(2, World::run);
}

#[test]
fn the_same_seed_gives_the_same_kafka_responses() {
    assert_deterministic(2, World::run_offsets);
}

#[test]
fn the_same_seed_gives_the_same_transactions() {
    assert_deterministic(1, World::run_transactions);
}

#[test]
fn the_same_seed_gives_the_same_queue_deliveries() {
    assert_deterministic(1, |world| world.run_queue(0));
}

#[test]
fn the_same_seed_gives_the_same_administration() {
    assert_deterministic(1, |world| world.run_administration(false));
}

#[test]
fn the_same_seed_gives_the_same_rollbacks_and_recovery() {
    assert_deterministic(1, |world| world.run_rollbacks(true));
    assert_deterministic(1, |world| world.run_lost_majority(1));
}

/// Runs each seed twice, and compares the traces.
pub(super) fn assert_deterministic(default_seeds: u64, schedule: fn(&mut World) -> Result<Seen, Violation>) {
    if cfg!(not(tokio_unstable)) {
        panic!("tokio's RNG is not seeded: run scripts/setup, or add `--cfg tokio_unstable` to RUSTFLAGS");
    }
    every_seed(seeds(default_seeds, 25), |seed| {
        let first = run_world(seed, true, schedule).1;
        let second = run_world(seed, true, schedule).1;
        if let Some(at) = first.iter().zip(&second).position(|(one, other)| one != other) {
            let from = at.saturating_sub(5);
            panic!("line {at}: {:#?}\n{:#?}", &first[from..=at], &second[from..=at]);
        }
        assert_eq!(first.len(), second.len());
        assert!(first.len() > 1000, "{}", first.len());
        Ok(())
    });
}
