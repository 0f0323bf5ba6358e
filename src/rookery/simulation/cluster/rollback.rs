//! Runs in which disks return to earlier states.
//!
//! | run | what must hold |
//! |---|---|
//! | [`alone`], [`outage`], [`different_ages`] | all invariants: the complete node responds in time |
//! | [`older_metadata`] | no broker serves or deletes a log until the newer metadata returns |
//!
//! Every run ends with all voters, a leader and a full ISR for each partition, and new writes.
//!
//! The *complete* node is one whose disk was not rolled back.

use super::faults::Fault;
use super::machine::{Machine, durable};
use super::{Seen, Violation, World, run_world};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rookery_testing::{every_seed, seeds};

/// The mean number of milliseconds between two copies of one disk.
const COPY_INTERVAL: u32 = 300;
/// Milliseconds after an outage within which every node starts. The others wait longer for it.
const PROMPT_START: u64 = 2_000;

/// One node returns with any earlier state of its disk while the others run.
pub(crate) fn alone(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_rollbacks(false)).0
}

/// All nodes crash, and one returns with any earlier state of its disk.
pub(crate) fn outage(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_rollbacks(true)).0
}

/// Two nodes return from copies of different ages. The complete node starts last.
pub(crate) fn different_ages(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_different_ages(seed as usize % 3)).0
}

/// All metadata logs return to a state without the topic, while the stores keep its records.
pub(crate) fn older_metadata(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_older_metadata).0
}

impl World {
    /// Copies disks at random moments, in the runs that collect copies.
    pub(super) fn copy_disks(&mut self) {
        let Some(copies) = &mut self.disk_copies else { return };
        let due = self.machines.iter().filter(|_| self.rng.random_ratio(1, COPY_INTERVAL));
        copies.extend(due.map(Machine::copy));
    }

    /// Any earlier state of a machine's disks; half of the time a recent one.
    pub(super) fn earlier_state(&mut self, at: usize) -> Machine {
        let count = if self.chance(50) { 8 } else { usize::MAX };
        let machine = &self.machines[at];
        let copies = self.disk_copies.iter().flatten().rev().filter(|copy| copy.id == machine.id);
        let copies: Vec<&Machine> = copies.take(count).collect();
        copies.choose(&mut self.rng).unwrap_or(&machine).copy()
    }

    /// Kills a machine and replaces its disks.
    pub(super) fn roll_back(&mut self, at: usize, earlier: Machine, down_for: u64) {
        self.crash(at, down_for);
        self.network.trace.note(|| format!("{} rollback {}", self.now, earlier.id));
        let machine = &mut self.machines[at];
        let newer = std::mem::replace(machine, earlier);
        machine.left = durable(&machine.store);
        if machine.left != newer.left {
            self.seen.add("rollbacks");
        }
        machine.gone = newer.gone;
        machine.lose(newer.left);
        machine.lost = true;
        machine.is_rolled_back = true;
        machine.starts = self.now + down_for;
    }

    /// Injects random faults that lose no synced data and permit no unclean election.
    pub(super) fn lossless_faults(&mut self, millis: u64) -> Result<(), Violation> {
        use Fault::{Corrupt, FailSync, LoseDisk, MinInsync, Unclean};
        self.fault_kinds.retain(|fault| !matches!(fault, FailSync | LoseDisk | MinInsync | Corrupt | Unclean));
        self.next_fault = self.now + 300;
        (0..millis).try_for_each(|_| self.tick(true))
    }

    pub(super) fn crash_all(&mut self) {
        for at in 0..self.machines.len() {
            let down_for = self.rng.random_range(10..PROMPT_START);
            self.crash(at, down_for);
        }
    }

    pub(super) fn run_rollbacks(&mut self, with_outage: bool) -> Result<Seen, Violation> {
        self.disk_copies = Some(Vec::new());
        self.until_healthy()?;
        // The second rollback may return to a state that the first one discarded.
        for _ in 0..2 {
            self.lossless_faults(2_500)?;
            self.heal();
            let at = self.rng.random_range(0..self.machines.len());
            let mut earlier = self.earlier_state(at);
            if self.chance(40) {
                // No metadata follows this copy, so only the other logs reveal the rollback.
                self.until_writable()?;
                earlier = self.machines[at].copy();
                self.until_writable()?;
            }
            if with_outage {
                self.crash_all();
            }
            let down_for = self.rng.random_range(10..PROMPT_START);
            self.roll_back(at, earlier, down_for);
            if self.chance(40) {
                let running = self.rng.random_range(0..1_000);
                self.pass(down_for + running)?;
                let victim = self.rng.random_range(0..self.machines.len());
                self.crash(victim, 50);
            }
            self.until_writable()?;
            self.machines[at].is_rolled_back = false;
        }
        self.heal_and_check()
    }

    fn run_different_ages(&mut self, complete: usize) -> Result<Seen, Violation> {
        self.until_healthy()?;
        let mut copies = Vec::new();
        for at in [(complete + 1) % 3, (complete + 2) % 3] {
            self.pass(300)?;
            copies.push((at, self.machines[at].copy()));
        }
        // A restart adds metadata that the copies lack.
        if self.chance(50) {
            self.crash(complete, 10);
        }
        self.until_writable()?;
        self.crash(complete, PROMPT_START);
        copies.into_iter().for_each(|(at, earlier)| self.roll_back(at, earlier, 10));
        self.until_writable()?;
        self.heal_and_check()
    }

    fn run_older_metadata(&mut self) -> Result<Seen, Violation> {
        self.until(20_000, "three brokers", |world| world.creating.is_some())?;
        let mut others: Vec<Machine> = self.machines.iter().map(Machine::copy).collect();
        self.until_writable()?;
        // Swap in the older metadata logs, and then the newer ones again.
        for is_older in [true, false] {
            self.crash_all();
            for (machine, other) in self.machines.iter_mut().zip(&mut others) {
                std::mem::swap(&mut machine.quorum_disk, &mut other.quorum_disk);
                std::mem::swap(&mut machine.snapshots, &mut other.snapshots);
                machine.kept_out = is_older.then(|| machine.left.clone());
            }
            if is_older {
                self.pass(8_000)?;
            }
        }
        self.until_writable()?;
        self.heal_and_check()
    }
}

#[test]
fn a_disk_that_is_rolled_back_while_the_others_run_loses_nothing() {
    super::tests::assert_seeds_cover(seeds(3, 4), alone, &["rollbacks"]);
}

#[test]
fn a_disk_that_is_rolled_back_while_all_nodes_are_down_loses_nothing() {
    super::tests::assert_seeds_cover(seeds(4, 2), outage, &["rollbacks"]);
}

#[test]
fn the_newest_of_three_disks_of_different_ages_wins() {
    super::tests::assert_seeds_cover(seeds(3, 10), different_ages, &["rollbacks"]);
}

#[test]
fn older_metadata_deletes_no_log() {
    every_seed(seeds(1, 20), older_metadata);
}
