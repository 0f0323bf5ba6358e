//! Runs in which a node could delete or replace the last copy of a record on a wrong guess.
//!
//! Each has a topic of its own, whose [`Ledger`] accounts for every acknowledged record. The plain
//! producers write before and after the situation. Every run ends with three replicas in sync.
//!
//! A replica that has records which its leader lacks either *saves* them to a file and truncates,
//! or *holds*: it keeps its log and stops fetching until an operator elects a side. The *restore
//! window* is the time for which the bucket keeps restore points and their objects.

mod ledger;

use super::faults::Fault;
use super::machine::Machine;
use super::tests::assert_seeds_cover;
use super::{HEALED_WITHIN, Seen, Violation, World, run_world, tiering};
use ledger::{GROUP, Ledger};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rookery_raft::image::retention_hold::HOLD_GROUPS;
use rookery_raft::quorum::seeded_runtime::paused_runtime;
use rookery_remote::keys::{self, ObjectKind};
use rookery_remote::testing::FaultyBucket;
use rookery_storage::LogStore;
use rookery_testing::seeds;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
/// A fault duration in milliseconds that outlasts any run.
const UNTIL_HEALED: u64 = 600_000;
const TIERED: (&str, &str) = ("remote.storage.enable", "true");

/// The only node with some records is paused, replaced and resumed.
pub(crate) fn replaced_node(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_replaced_node(seed % 2 == 1)).0
}

/// One of two replicas dies, and a copy from the other meets a damaged index.
pub(crate) fn damaged_last_copy(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_damaged_last_copy).0
}

/// A reassignment removes the only replica without damage, which no read has found yet.
pub(crate) fn removed_intact_copy(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_removed_intact_copy(seed % 2 == 1)).0
}

/// A tiered cluster returns to snapshots that are older than the restore window.
pub(crate) fn old_snapshots(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_old_snapshots(seed % 3)).0
}

/// A segment disappears from the bucket while the disks have its records.
pub(crate) fn lost_object(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_lost_object(seed % 2 == 1)).0
}

/// A leader's wall clock jumps far beyond the retention of its topic.
pub(crate) fn wrong_clock(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_wrong_clock).0
}

/// Leaders and coordinators fail while retention waits for a group.
pub(crate) fn held_records(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_held_records).0
}

impl World {
    /// The successor is a replica that `rolls_back`, or else an empty one.
    fn run_replaced_node(&mut self, rolls_back: bool) -> Result<Seen, Violation> {
        let [paused, successor, third] = self.draw_machines();
        let replicas = if rolls_back { vec![paused, successor] } else { vec![paused] };
        let mut ledger = Ledger::create(self, &replicas, &[])?;
        ledger.write(self, 10..30)?;
        let earlier = self.machines[successor].copy();
        ledger.write(self, 10..30)?;
        // The longer time stores a high watermark, so the log is held instead of saved at once.
        let millis = if self.chance(50) { 100 } else { 6_000 };
        self.pass(millis)?;
        if rolls_back {
            self.crash(successor, UNTIL_HEALED);
            ledger.until(self, "one replica in sync", |p| p.isr.len() == 1)?;
            self.roll_back(successor, earlier, 10);
        }
        self.pause(paused, u64::MAX);
        let node = self.machines[paused].id;
        ledger.until(self, "a fence", |p| p.leader != node)?;
        ledger.reassign(self, &[successor, third])?;
        if !rolls_back {
            ledger.elect(self, successor)?;
        }
        ledger.until(self, "the replacement", |p| !p.replicas.contains(&node))?;
        ledger.write(self, 0..30)?;
        self.heal();
        self.pass(3_000)?;
        // Ends a hold in favour of the successor.
        ledger.elect(self, successor)?;
        ledger.check(self)?;
        self.end_with_ledger(ledger)
    }

    fn run_damaged_last_copy(&mut self) -> Result<Seen, Violation> {
        let [survivor, dead, third] = self.draw_machines();
        let mut ledger = Ledger::create(self, &[survivor, dead], &[])?;
        ledger.write(self, 50..70)?;
        self.crash(dead, UNTIL_HEALED);
        ledger.until(self, "one replica in sync", |p| p.isr.len() == 1)?;
        ledger.damaged = Some(self.damage_index(&ledger, &[survivor]));
        ledger.reassign(self, &[survivor, dead, third])?;
        self.pass(3_000)?;
        ledger.check(self)?;
        // The intact copy returns.
        ledger.damaged = None;
        self.end_with_ledger(ledger)
    }

    /// Lowers the replication factor, or `moves_back` to a broker that has kept a damaged log.
    fn run_removed_intact_copy(&mut self, moves_back: bool) -> Result<Seen, Violation> {
        let [intact, damaged, returning] = self.draw_machines();
        // Only a move whose leader stays can skip that leader's read.
        let replicas = if moves_back { vec![damaged, intact, returning] } else { vec![intact, damaged] };
        let mut ledger = Ledger::create(self, &replicas, &[])?;
        ledger.write(self, 50..70)?;
        if moves_back {
            // Not a crash, because the next start would replay the log and find the damage.
            self.pause(returning, u64::MAX);
            ledger.until(self, "two replicas in sync", |p| p.isr.len() == 2)?;
            ledger.reassign(self, &[damaged, intact])?;
            ledger.until(self, "two replicas", |p| p.replicas.len() == 2)?;
        }
        let remaining = if moves_back { vec![damaged, returning] } else { vec![damaged] };
        ledger.damaged = Some(self.damage_index(&ledger, &remaining));
        ledger.reassign(self, &remaining)?;
        self.heal();
        let node = self.machines[intact].id;
        ledger.until(self, "the removal", |p| !p.replicas.contains(&node))?;
        self.pass(1_000)?;
        ledger.check(self)?;
        // The intact copy returns.
        ledger.damaged = None;
        ledger.reassign(self, &[damaged, intact])?;
        self.pass(3_000)?;
        ledger.check(self)?;
        self.end_with_ledger(ledger)
    }

    /// Damages the key of an early batch on these machines. Returns its offset.
    fn damage_index(&mut self, ledger: &Ledger, machines: &[usize]) -> i64 {
        let offset = self.rng.random_range(1..30);
        let replica = self.machines.iter().find_map(|machine| machine.replica(ledger.id));
        let class = replica.expect("it has a leader").log().class();
        for store in machines.iter().map(|at| &self.machines[*at].store) {
            let newest = store.partitions().expect("it is online").into_iter().map(|stored| stored.id).max();
            store.corrupt_key(newest.expect("it has the log"), class, offset);
        }
        offset
    }

    /// Variant 0 has one replica, whose leader epochs repeat exactly. Variant 2 recovers the quorum
    /// from one of the snapshots.
    fn run_old_snapshots(&mut self, variant: u64) -> Result<Seen, Violation> {
        let bucket = self.add_unaudited_bucket();
        let machines = self.draw_machines();
        let mut ledger = Ledger::create(self, &machines[..if variant == 0 { 1 } else { 3 }], &[TIERED])?;
        ledger.write(self, 10..30)?;
        ledger.until_offloaded(self)?;
        // The local starts must reach the disks, or the snapshots would have the whole log.
        self.pass(200)?;
        let snapshots: Vec<Machine> = self.machines.iter().map(Machine::copy).collect();
        let manifests = objects(&bucket, &ledger, ObjectKind::Manifest);

        self.crash_all();
        // The rollback discards these records, so the ledger does not require them.
        let mut abandoned = ledger.clone();
        abandoned.write(self, 5..15)?;
        abandoned.until_offloaded(self)?;
        self.until(HEALED_WITHIN, "the end of the restore window", |world| {
            world.now.is_multiple_of(100)
                && !objects(&bucket, &ledger, ObjectKind::Manifest).iter().any(|key| manifests.contains(key))
        })?;

        snapshots.into_iter().enumerate().for_each(|(at, snapshot)| self.roll_back(at, snapshot, 10));
        self.end_history();
        if variant == 2 {
            self.hold_producers(self.now);
            self.recover_quorum(machines[0])?;
            self.hold_producers(u64::MAX);
        }
        ledger.write(self, 20..40)?;
        ledger.until_offloaded(self)?;
        ledger.check(self)?;
        self.end_with_ledger(ledger)
    }

    fn run_lost_object(&mut self, is_idle: bool) -> Result<Seen, Violation> {
        let bucket = self.add_unaudited_bucket();
        let mut ledger = Ledger::create(self, &[0, 1, 2], &[TIERED, ("local.retention.ms", "6000")])?;
        for _ in 0..3 {
            ledger.write(self, 3..10)?;
            self.pass(600)?;
        }
        let segments = objects(&bucket, &ledger, ObjectKind::Segment);
        paused_runtime().block_on(bucket.remove(segments.choose(&mut self.rng).expect("some were uploaded")));
        if !is_idle {
            ledger.write(self, 3..10)?;
        }
        if self.chance(50) {
            let [victim, ..] = self.draw_machines();
            self.crash(victim, 500);
        }
        ledger.until_offloaded(self)?;
        self.end_with_ledger(ledger)
    }

    fn run_wrong_clock(&mut self) -> Result<Seen, Violation> {
        self.settings.push(("log.retention.check.interval.ms", "100"));
        let machines = self.draw_machines();
        let mut ledger = Ledger::create(self, &machines, &[("retention.ms", "8000")])?;
        ledger.write(self, 10..30)?;
        let error_ms = self.rng.random_range(HOUR_MS..1_000 * HOUR_MS);
        for error_ms in [error_ms, 0] {
            self.machines[machines[0]].running().expect("it leads").clock_error_ms = error_ms;
            let millis = self.rng.random_range(300..3_000);
            self.pass(millis)?;
            ledger.check(self)?;
        }
        self.until(HEALED_WITHIN, "expiry by a correct clock", |world| {
            let is_empty = |machine: &Machine| {
                machine
                    .replica(ledger.id)
                    .map(|replica| replica.log().offsets())
                    .is_some_and(|o| o.log_start == o.log_end)
            };
            world.machines.iter().all(is_empty)
        })?;
        self.end_with_ledger(ledger)
    }

    fn run_held_records(&mut self) -> Result<Seen, Violation> {
        self.settings.push(("log.retention.check.interval.ms", "100"));
        let machines = self.draw_machines();
        let mut ledger = Ledger::create(self, &machines, &[("retention.ms", "200"), (HOLD_GROUPS, GROUP)])?;
        ledger.write(self, 20..30)?;
        self.pass(1_000)?;
        ledger.check(self)?;
        // A hold ends by design when a disk is almost full.
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::FullDisk));
        for offset in [5, 15] {
            ledger.commit(self, offset)?;
            self.lossless_faults(1_500)?;
            self.heal();
            self.until(HEALED_WITHIN, "expiry of the records that were read", |world| {
                let log_start = |machine: &Machine| Some(machine.replica(ledger.id)?.log().offsets().log_start);
                world.is_whole() && world.machines.iter().filter_map(log_start).min() >= Some(offset)
            })?;
            ledger.check(self)?;
        }
        self.end_with_ledger(ledger)
    }

    /// The audit of the tiering runs allows neither a missing object nor a second history.
    fn add_unaudited_bucket(&mut self) -> FaultyBucket {
        self.settings.extend(tiering::SETTINGS);
        self.settings.push(("remote.storage.tier.new.topics", "false"));
        let bucket = FaultyBucket::new(self.rng.random());
        bucket.set_latency(Duration::from_millis(10));
        self.unaudited_bucket.insert(bucket).clone()
    }

    fn end_with_ledger(&mut self, mut ledger: Ledger) -> Result<Seen, Violation> {
        self.heal();
        ledger.reassign(self, &[0, 1, 2])?;
        ledger.until(self, "three replicas in sync", |p| p.isr.len() == 3)?;
        self.hold_producers(self.now);
        self.until_writable()?;
        ledger.write(self, 1..5)?;
        ledger.check(self)?;
        self.heal_and_check()
    }
}

/// The keys of the ledger's objects of this kind.
fn objects(bucket: &FaultyBucket, ledger: &Ledger, kind: ObjectKind) -> Vec<String> {
    let mut found = paused_runtime().block_on(bucket.keys());
    let folder = keys::folder(ledger.id);
    found.retain(|key| {
        key.starts_with(&folder) && keys::parse_object(key).is_some_and(|(_, object_kind)| object_kind == kind)
    });
    found
}

#[test]
fn a_node_that_was_replaced_during_a_pause_saves_the_records_that_only_it_has() {
    assert_seeds_cover(seeds(2, 10), replaced_node, &["saved_records"]);
}

#[test]
fn a_damaged_last_copy_serves_its_intact_records() {
    assert_seeds_cover(seeds(1, 20), damaged_last_copy, &["reported_records"]);
}

#[test]
fn a_reassignment_does_not_delete_the_last_intact_copy() {
    assert_seeds_cover(seeds(2, 20), removed_intact_copy, &["reported_records", "readable_records"]);
}

#[test]
fn a_rollback_beyond_the_restore_window_keeps_older_and_new_records() {
    assert_seeds_cover(seeds(3, 10), old_snapshots, &["readable_records"]);
}

#[test]
fn a_lost_object_is_uploaded_again_before_its_local_copy_is_deleted() {
    assert_seeds_cover(seeds(2, 20), lost_object, &["readable_records"]);
}

#[test]
fn one_wrong_clock_expires_nothing_early() {
    assert_seeds_cover(seeds(2, 20), wrong_clock, &["expired_records"]);
}

#[test]
fn records_that_are_held_for_a_group_survive_failovers() {
    assert_seeds_cover(seeds(2, 20), held_records, &["expired_records", "readable_records"]);
}

#[test]
fn a_hold_that_ends_without_an_offset_is_caught() {
    let _planted = rookery_base::mutation::plant(rookery_base::mutation::Mutation::MissingOffsetReleasesHold);
    assert!(format!("{:?}", held_records(0).map(drop)).contains("unaccounted_record"));
}
