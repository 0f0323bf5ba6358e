//! Runs that force a particular scenario. The seed decides when it happens, to which node, and
//! everything else.

use super::faults::Fault;
use super::{HEALED_WITHIN, NODES, ProducerState, Seen, Violation, World, run_world, stuck};
use rand::RngExt;

/// One voter misses committed metadata, a second one is wiped, and the third is dead.
pub(crate) fn without_majority(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_without_majority).0
}

/// All messages between the metadata quorum's voters are dropped, so there is no controller.
/// Producers must keep getting acknowledgements from the partition leaders.
pub(crate) fn without_quorum(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_without_quorum).0
}

/// A leader is cut off from the other nodes for longer than its lease, and clients still reach it.
pub(crate) fn isolated_leader(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_isolated_leader).0
}

/// Processes and the network fail from the first millisecond on, while the cluster is formed.
pub(crate) fn faults_during_formation(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_faults_during_formation).0
}

/// Replicas are reassigned under random faults.
pub(crate) fn reassignments(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_reassignments).0
}

/// Voters are removed and added again under random faults.
pub(crate) fn voter_changes(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_voter_changes).0
}

/// Random faults, mostly with `durability=os`, under which a record can be committed while it is
/// only in the page cache.
pub(crate) fn os_durability(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_os_durability).0
}

/// Transactional applications run under random faults.
pub(crate) fn transactions(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_transactions).0
}

/// A consumer fetches an offset that a transaction has yet to commit.
pub(crate) fn pending_offset(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_pending_offset).0
}

/// Share consumers run while the brokers that they depend on fail.
pub(crate) fn queues(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_queue(seed)).0
}

/// Records, topics and groups are deleted under long-lived consumers and random faults. Every third
/// seed allows unclean elections.
pub(crate) fn administration(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| world.run_administration(seed % 3 == 2)).0
}

/// How long the cluster is without a quorum, in milliseconds.
const NO_QUORUM: u64 = 15_000;
/// The longest time for which a producer may wait for an acknowledgement, in milliseconds.
const ACK_WITHIN: u64 = 1_000;

impl World {
    /// Advances the cluster without new faults.
    pub(super) fn pass(&mut self, millis: u64) -> Result<(), Violation> {
        (0..millis).try_for_each(|_| self.tick(false))
    }

    pub(super) fn until_healthy(&mut self) -> Result<(), Violation> {
        self.until(20_000, "a whole cluster", |world| {
            world.topic.is_some() && world.all_partitions(|p| p.isr.len() == NODES as usize) && world.is_whole()
        })
    }

    /// One voter is cut off and misses commits. A second comes back with an empty disk, and the
    /// third is down when the first reconnects. The two reachable nodes do not form a majority that
    /// holds the committed entries.
    fn run_without_majority(&mut self) -> Result<Seen, Violation> {
        self.until_healthy()?;
        let stale = self.rng.random_range(0..self.machines.len());
        let (wiped, dead) = ((stale + 1) % self.machines.len(), (stale + 2) % self.machines.len());
        let id = self.machines[stale].id;
        self.isolate(stale, u64::MAX, (true, true));
        self.until(20_000, "a fence of the node that is cut off", |world| {
            world.all_partitions(|p| !p.isr.contains(&id) && p.has_leader())
        })?;
        self.lose_disk(wiped, 50, true);
        self.crash(dead, 6_000);
        self.network.repair();
        self.pass(5_000)?;
        self.heal_and_check()
    }

    /// Isolates a leader. At first the producers' batches would leave sequence gaps in its log;
    /// then the producers restart and the gaps disappear. Only its lease stops it from accepting
    /// writes, not a lack of replicas.
    fn run_isolated_leader(&mut self) -> Result<Seen, Violation> {
        self.let_one_replica_do();
        self.until_healthy()?;
        self.pass(1_000)?;
        let at = self.rng.random_range(0..self.machines.len());
        self.isolate(at, u64::MAX, (true, true));
        for time in [5_000, 1_000, 1_000] {
            self.pass(time)?;
            (0..self.producers.len()).for_each(|producer| self.restart_producer(producer));
        }
        self.heal_and_check()
    }

    fn run_faults_during_formation(&mut self) -> Result<Seen, Violation> {
        use Fault::{Crash, CutLink, DegradeLinks, Isolate, OneWay, Pause, PowerCut};
        self.fault_kinds = vec![Crash, Pause, Isolate, OneWay, CutLink, DegradeLinks, PowerCut];
        for _ in 0..4 {
            let calm = self.rng.random_range(0..300);
            self.pass(calm)?;
            if self.machines.iter().any(|machine| machine.cluster.get().is_none()) {
                self.seen.add("faults_before_formed");
            }
            self.fault();
            self.pass(1_000)?;
            self.heal();
        }
        self.until_healthy()?;
        self.heal_and_check()
    }

    /// Forces an unclean election: the only in-sync replica stops just as the other one resumes.
    /// Then the partition gets all its replicas back.
    pub(super) fn elect_lagging_replica(&mut self) -> Result<(), Violation> {
        self.until_healthy()?;
        let [complete, lagging, third] = self.draw_machines();
        self.let_one_replica_do();
        self.enable_unclean_elections(u64::MAX);
        self.reassign(0, &[complete, lagging]);
        self.until(5_000, "two replicas", |world| !world.all_partitions(|p| p.replicas.len() == 3))?;
        self.pause(lagging, u64::MAX);
        let lagging_id = self.machines[lagging].id;
        self.until(5_000, "a smaller ISR", |world| world.all_partitions(|p| !p.isr.contains(&lagging_id)))?;
        self.pass(300)?;
        self.pause(complete, u64::MAX);
        self.machines[lagging].resumes = Some(self.now);
        self.until(10_000, "an unclean election", |world| !world.unclean_epochs.is_empty())?;
        self.enable_unclean_elections(self.now);
        self.machines[complete].resumes = Some(self.now);
        self.until(10_000, "two in-sync replicas", |world| world.all_partitions(|p| p.isr.len() > 1))?;
        self.reassign(0, &[complete, lagging, third]);
        Ok(())
    }

    /// Ends all faults, waits for the recovery, and checks the final logs.
    pub(super) fn heal_and_check(&mut self) -> Result<Seen, Violation> {
        self.heal();
        self.until(HEALED_WITHIN, "everything whole again", World::is_whole)?;
        self.final_checks()?;
        Ok(self.seen.clone())
    }

    /// Uses every fault except corruption and unclean elections: the invariants need not hold if
    /// the only intact copy is reassigned away, or if losing records is allowed.
    fn run_reassignments(&mut self) -> Result<Seen, Violation> {
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Corrupt | Fault::Unclean));
        let moves = self.fault_kinds.len().max(1);
        self.fault_kinds.extend(std::iter::repeat_n(Fault::Move, moves));
        self.run()
    }

    fn run_voter_changes(&mut self) -> Result<Seen, Violation> {
        let removals = self.fault_kinds.len().max(1);
        self.fault_kinds.extend(std::iter::repeat_n(Fault::Vote, removals));
        self.run()
    }

    /// Uses every fault except corruption and lost disks: once another machine has lost power,
    /// those could destroy the last copy.
    fn run_os_durability(&mut self) -> Result<Seen, Violation> {
        self.fault_kinds.retain(|fault| !matches!(fault, Fault::Corrupt | Fault::LoseDisk));
        self.fault_kinds.extend([Fault::Durability, Fault::Crash, Fault::PowerCut]);
        self.request_durability();
        self.run()
    }

    fn run_without_quorum(&mut self) -> Result<Seen, Violation> {
        self.until_healthy()?;
        let settling = self.rng.random_range(300..3_000);
        self.pass(settling)?;
        self.stop_votes(u64::MAX);
        let end = self.now + NO_QUORUM;
        // Each producer's current value, and since when. An acknowledgement changes the value.
        let mut last: Vec<(u64, u64)> = self.producers.iter().map(|producer| (producer.value, self.now)).collect();
        while self.now < end {
            self.tick(false)?;
            for (producer, (value, at)) in self.producers.iter().zip(&mut last) {
                if producer.value != *value {
                    (*value, *at) = (producer.value, self.now);
                } else if self.now > *at + ACK_WITHIN {
                    let waits = matches!(producer.state, ProducerState::Waiting { .. });
                    let what = format!("producer {} has no response (waits: {waits})", producer.id);
                    return Err(stuck(format!("without a quorum: {what}; {}", self.describe())));
                }
            }
        }
        self.heal_and_check()
    }
}
