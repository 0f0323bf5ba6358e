//! Runs in which the history splits or is lost, and an operator must act.
//!
//! | run | the operator |
//! |---|---|
//! | [`late_replica`] | elects either side of each partition whose replica holds |
//! | [`forked_metadata`] | recovers the quorum from either side |
//! | [`lost_majority`] | recovers the quorum from the surviving voter |
//!
//! The invariants start over with each new history. Every record that was acknowledged in an old
//! one, and was still on some disk, must end in the log or in a saved tail.
//!
//! A replica *holds* when it has committed records that its leader lacks: it keeps its log and
//! stops fetching. A *saved tail* is a file with the records that a replica has cut from its log.

use super::machine::{Machine, durable};
use super::{HEALED_WITHIN, Seen, Violation, World, run_world};
use crate::simulation::network::address;
use futures_util::FutureExt;
use rand::RngExt;
use rookery_raft::controller::ControllerCommand;
use rookery_raft::controller::log_election::ElectionCommand;
use rookery_raft::controller::recovery_control::RecoveryCommand;
use rookery_raft::ids::{DirectoryId, QuorumNodeId, TermId, TopicIdPartition};
use rookery_raft::quorum::recovery::{Rewrite, StoredMetadata};
use rookery_raft::quorum::{Durability, QuorumStorage, Standing};
use rookery_raft::record::Voter;
use rookery_replica::testing::batches::parse;
use rookery_storage::LogStore;
use rookery_testing::invariants::{AckedDurable, Record};
use rookery_testing::{every_seed, seeds};
use uuid::Uuid;

/// The acknowledged records of histories that have ended, which the cluster must still have.
type Owed = Vec<(TopicIdPartition, AckedDurable)>;

/// A rolled-back and a lagging replica continue before the complete one returns.
pub(crate) fn late_replica(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_late_replica(seed)).0
}

/// The same, but both also lack committed metadata.
pub(crate) fn forked_metadata(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_forked_metadata(seed.is_multiple_of(2))).0
}

/// Two voters lose their metadata logs after random faults, and up to two their records too.
pub(crate) fn lost_majority(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_lost_majority(seed as usize % 3)).0
}

impl World {
    fn run_late_replica(&mut self, seed: u64) -> Result<Seen, Violation> {
        self.until_healthy()?;
        let [complete, rolled_back, lagging] = self.draw_machines();
        self.machines[lagging].disk_hangs_until = u64::MAX;
        self.until_writable_without(lagging)?;
        let earlier = self.machines[rolled_back].copy();
        // After the longer wait, a stored high watermark covers records that the copy lacks.
        self.pass(if seed % 3 == 2 { 300 } else { 6_000 })?;
        // If its queued writes survived the crash, they would reveal the rollback.
        self.machines[lagging].store.crash(0);
        let mut owed = self.split_history(complete, rolled_back, earlier);
        self.until_writable_without(complete)?;
        self.may_hold = true;
        self.heal();
        let late = self.machines[complete].id;
        for partition in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.until(20_000, "a replica that holds or is in sync", |world| {
                let registration = world.history.newest().and_then(|image| image.partition(partition));
                world.machines[complete].holds(partition) || registration.is_some_and(|p| p.isr.contains(&late))
            })?;
            if self.machines[complete].holds(partition) {
                self.seen.add("holds");
                self.pass(500)?;
                owed.push((partition, self.partitions[&partition].acked.clone()));
                self.desired_state.unclean_was_allowed = true;
                let leader = self.machines[if seed.is_multiple_of(2) { complete } else { rolled_back }].id;
                self.command(&ControllerCommand::Election(ElectionCommand::Choose { partition, leader }))?;
            }
        }
        self.end_with(&owed)
    }

    fn run_forked_metadata(&mut self, keeps_complete: bool) -> Result<Seen, Violation> {
        self.until_writable()?;
        let [complete, rolled_back, lagging] = self.draw_machines();
        let earlier = self.machines[rolled_back].copy();
        self.crash(lagging, 600_000);
        self.until_writable_without(lagging)?;
        // These restarts use leader epochs that the other side will use again.
        for at in [rolled_back, complete] {
            self.crash(at, 10);
            self.until_writable_without(lagging)?;
        }
        let mut owed = self.split_history(complete, rolled_back, earlier);
        self.machines[complete].kept_out = Some(self.machines[complete].left.clone());
        self.until_writable_without(complete)?;
        self.heal();
        self.pass(4_000)?;
        self.until_writable_without(complete)?;
        self.crash_all();
        owed.extend(self.end_history());
        self.recover_quorum(if keeps_complete { complete } else { lagging })?;
        self.end_with(&owed)
    }

    pub(super) fn run_lost_majority(&mut self, wiped: usize) -> Result<Seen, Violation> {
        self.until_writable()?;
        self.lossless_faults(3_000)?;
        self.heal();
        self.crash_all();
        let [survivor, lost @ ..] = self.draw_machines();
        for at in lost.into_iter().take(wiped) {
            let directory = self.machines[at].directory + 1000;
            self.machines[at] = Machine::new(self.machines[at].id, directory, self.empty_store(directory), 0);
        }
        let surviving = self.machines[survivor].left.clone();
        let owed = self.end_history();
        self.recover_quorum(survivor)?;
        let seen = self.end_with(&owed)?;
        let logs = durable(&self.machines[survivor].store);
        if wiped == 2 && surviving.iter().any(|(id, records)| !logs[id].starts_with(records)) {
            return Err(Violation::new("acked_durable", "the only surviving log was truncated".to_owned()));
        }
        Ok(seen)
    }

    /// The indexes of the three machines, in random order.
    pub(super) fn draw_machines(&mut self) -> [usize; 3] {
        let first = self.rng.random_range(0..3);
        let step = self.rng.random_range(1..3);
        [0, 1, 2].map(|n| (first + n * step) % 3)
    }

    fn until_writable_without(&mut self, absent: usize) -> Result<(), Violation> {
        let absent = self.machines[absent].id;
        let target: Vec<u64> = self.producers.iter().map(|producer| producer.acks + 3).collect();
        self.until(30_000, "writes to two replicas", |world| {
            world.producers.iter().zip(&target).all(|(producer, target)| producer.acks >= *target)
                && world.all_partitions(|p| !p.isr.contains(&absent))
        })
    }

    /// Restarts all nodes but the complete one, and one of them from an earlier state.
    fn split_history(&mut self, complete: usize, rolled_back: usize, earlier: Machine) -> Owed {
        self.heal();
        self.crash(complete, 600_000);
        self.crash_all();
        self.roll_back(rolled_back, earlier, 10);
        self.end_history()
    }

    /// Resets the invariants and the producers while all nodes are down.
    pub(super) fn end_history(&mut self) -> Owed {
        self.history = Default::default();
        self.fenced = Default::default();
        self.events = 0;
        (0..self.producers.len()).for_each(|producer| self.restart_producer(producer));
        let mut owed = Owed::new();
        for (id, invariants) in std::mem::take(&mut self.partitions) {
            owed.push((id, invariants.acked.among(&self.stored_records(id))));
            self.partitions.insert(id, Default::default());
        }
        owed
    }

    /// The steps of `rookery quorum recover`, with all nodes down.
    pub(super) fn recover_quorum(&mut self, survivor: usize) -> Result<(), Violation> {
        let term_id = TermId(self.rng.random());
        let machine = &self.machines[survivor];
        let source = StoredMetadata::read(&mut machine.quorum_disk.open(), &machine.snapshots).expect("it is intact");
        for (at, machine) in self.machines.iter_mut().enumerate() {
            let Some(cluster) = machine.cluster.get().copied() else { continue };
            machine.kept_out = None;
            machine.directory += 1000;
            machine.quorum_disk.wipe();
            machine.snapshots.wipe();
            let mut log = machine.quorum_disk.open();
            if at == survivor {
                let directory_id = DirectoryId(Uuid::from_u128(machine.directory));
                let id = QuorumNodeId { node_id: machine.id, directory_id };
                let rewrite = Rewrite::new(vec![Voter { id, address: address(machine.id).to_string() }], term_id);
                rewrite.write(&source, &mut log, &machine.snapshots).expect("the log is empty");
            } else {
                log.write(&[Standing::Joined(cluster).to_write()], Durability::Synced).expect("it is in memory");
            }
        }
        self.until_writable()?;
        self.command(&ControllerCommand::Recovery(RecoveryCommand::Finish))
    }

    /// Repeats a command at the active controller until it succeeds.
    pub(super) fn command(&mut self, command: &ControllerCommand) -> Result<(), Violation> {
        let mut result = None;
        for _ in 0..20 {
            let mut processes = self.machines.iter_mut().filter_map(Machine::running);
            let task = processes.find_map(|process| {
                let quorum = process.quorum().filter(|quorum| quorum.is_active())?.clone();
                let command = command.clone();
                Some(process.spawn(async move { quorum.submit_command(command).await.map(drop) }))
            });
            if let Some(task) = task {
                self.until(HEALED_WITHIN, "a response of the controller", |_| task.is_finished())?;
                result = task.now_or_never();
            }
            if matches!(result, Some(Ok(Ok(())))) {
                return Ok(());
            }
            self.pass(200)?;
        }
        Err(super::stuck(format!("{command:?} keeps failing: {result:?}")))
    }

    /// The records in all logs and saved tails of a partition.
    fn stored_records(&self, id: TopicIdPartition) -> Vec<Record> {
        let mut records = Vec::new();
        for machine in &self.machines {
            records.extend(durable(&machine.store).remove(&id).unwrap_or_default());
            records.extend(machine.store.saved_tails().expect("the store saves tails").batches(id).iter().map(parse));
        }
        records
    }

    /// Ends a run, and checks that every record of `owed` is in a log or a saved tail.
    pub(super) fn end_with(&mut self, owed: &Owed) -> Result<Seen, Violation> {
        self.until_writable()?;
        owed.iter().try_for_each(|(id, acked)| acked.all_kept(&self.stored_records(*id)))?;
        self.heal_and_check()
    }
}

#[test]
fn a_complete_replica_that_returns_too_late_holds_or_saves_its_records() {
    super::tests::assert_seeds_cover(seeds(3, 10), late_replica, &["holds"]);
}

#[test]
fn a_node_with_forked_metadata_stays_out_until_the_quorum_is_recovered() {
    every_seed(seeds(2, 20), forked_metadata);
}

#[test]
fn a_quorum_is_recovered_from_one_voter_with_every_surviving_record() {
    every_seed(seeds(3, 4), lost_majority);
}
