//! Runs of the schema registry, while the cleaner compacts `_schemas`. `clients` has the checks.
//!
//! Each run ends with a registration through every node, and with the same catalog on all of them.
//!
//! The *catalog* is a node's schemas in memory. The *writer* is the leader of `_schemas`. At a
//! *barrier*, a node catches up with the writer before it responds.

mod clients;

use super::faults::Fault;
use super::machine::Machine;
use super::{HEALED_WITHIN, Seen, Violation, World, run_world, stuck};
use clients::{Client, Model, Stage, Stages};
use futures_util::FutureExt;
use parking_lot::Mutex;
use rand::RngExt;
use rookery_raft::ids::TopicIdPartition;
use rookery_testing::{every_seed, seeds};
use std::sync::Arc;
use tokio::task::JoinHandle;

/// The time allowed from the writer's crash to the next registration.
const FAILOVER_MS: u64 = 1_000;

/// A short run: the highest id is deleted, all disks hang during a write, and the writer crashes.
pub(crate) fn failover(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| Run::start(world)?.failover()).0
}

/// An unclean election loses a schema. Then the cluster is restored twice from one backup.
pub(crate) fn losses(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| Run::start(world)?.losses()).0
}

/// Clients on all nodes write and read under faults that lose no committed record.
fn under_faults(world: &mut World) -> Result<Seen, Violation> {
    Run::start(world)?.faults()
}

struct Run<'a> {
    world: &'a mut World,
    model: Arc<Mutex<Model>>,
    /// A writing and a reading client for each machine.
    clients: [Option<JoinHandle<()>>; 6],
}

impl<'a> Run<'a> {
    fn start(world: &'a mut World) -> Result<Self, Violation> {
        world.producers.clear();
        world.settings.extend([("log.cleaner.backoff.ms", "200"), ("log.cleaner.max.compaction.lag.ms", "200")]);
        world.until_healthy()?;
        Ok(Self { world, model: Arc::default(), clients: Default::default() })
    }

    fn failover(mut self) -> Result<Seen, Violation> {
        self.write(0, Stage::HardDeleted)?;
        self.write(1, Stage::Live)?;
        let until = self.world.now + 300;
        self.world.machines.iter_mut().for_each(|machine| machine.disk_hangs_until = until);
        self.write(2, Stage::Live)?;
        self.read(0)?;
        self.world.until_healthy()?;
        self.world.pass(300)?;

        let writer = self.writer().expect("the cluster is whole");
        let crashed = self.world.now;
        self.world.crash(writer, 600_000);
        self.write((writer + 1) % 3, Stage::Live)?;
        if self.world.now - crashed > FAILOVER_MS {
            return Err(stuck(format!("a registration took {} ms after the writer's crash", self.world.now - crashed)));
        }
        self.finish()
    }

    fn faults(mut self) -> Result<Seen, Violation> {
        use Fault::{Crash, CutLink, DegradeLinks, Isolate, Leave, NoQuorum, OneWay, Pause, PowerCut, SlowDisk};
        if std::env::var_os("ROOKERY_SIM_FAULTS").is_none() {
            self.world.fault_kinds =
                vec![Crash, Isolate, Leave, NoQuorum, OneWay, CutLink, Pause, PowerCut, SlowDisk, DegradeLinks];
        }
        // The clients race to create the topic.
        self.run_clients(1_000)?;
        for _ in 0..2 {
            if let Some(writer) = self.writer() {
                let duration = self.world.fail_broker(writer);
                self.run_clients(duration)?;
                if self.writer().is_some_and(|successor| successor != writer) {
                    self.world.seen.add("writer_failovers");
                }
            }
            for _ in 0..2 {
                self.world.fault();
                let duration = self.world.rng.random_range(100..900);
                self.run_clients(duration)?;
            }
            self.world.heal();
            self.run_clients(1_000)?;
        }
        // Every node then loads the compacted log.
        (0..3).for_each(|at| self.world.crash(at, 10));
        let model = self.model.clone();
        let seen = self.finish()?;
        // The registry skips a range of ids only after it may have lost records.
        match model.lock().acknowledged.keys().map(|(_, _, id)| *id).max() {
            Some(id @ 100_000..) => Err(Violation::new("schema_id", format!("ids jumped to {id} without a loss"))),
            _ => Ok(seen),
        }
    }

    fn losses(mut self) -> Result<Seen, Violation> {
        self.world.desired_state.unclean_was_allowed = true;
        self.write(0, Stage::Live)?;
        self.world.until_healthy()?;
        let kept = self.model.lock().acknowledged.clone();
        let [lagging, complete @ ..] = self.world.draw_machines();
        self.world.crash(lagging, 600_000);
        self.write(complete[0], Stage::Live)?;
        for at in complete {
            let mut emptied = self.world.machines[at].copy();
            emptied.store = self.world.empty_store(emptied.directory);
            self.restore(at, emptied);
        }
        self.continue_from(&kept)?;

        let kept = self.model.lock().acknowledged.clone();
        let backup: Vec<Machine> = self.world.machines.iter().map(Machine::copy).collect();
        self.write(lagging, Stage::Live)?;
        for _ in 0..2 {
            // After a restore, the first new id depends on the time in seconds.
            self.world.pass(1_000)?;
            backup.iter().enumerate().for_each(|(at, machine)| self.restore(at, machine.copy()));
            self.world.end_history();
            self.continue_from(&kept)?;
        }
        // Unlike the losses above, skipping ids makes running nodes reload their catalogs.
        self.request(0, |client| async move { client.registry.skip_ids().await.ok() })?;
        self.finish()
    }

    /// Replaces a machine's disks. Its broker reports the loss, as after `rookery restore`.
    fn restore(&mut self, at: usize, disks: Machine) {
        self.world.roll_back(at, disks, 10);
        self.world.machines[at].store.lose_log();
    }

    /// Waits for the operator's unclean election, and registers one schema.
    fn continue_from(&mut self, kept: &Stages) -> Result<(), Violation> {
        self.model.lock().acknowledged = kept.clone();
        self.world.heal_and_check()?;
        let at = self.world.rng.random_range(0..3);
        assert_eq!(self.read(at)?, *kept, "the later versions are lost");
        self.write(at, Stage::Live)?;
        self.world.until_healthy()
    }

    fn finish(mut self) -> Result<Seen, Violation> {
        self.world.heal_and_check()?;
        (0..3).try_for_each(|at| self.write(at, Stage::Live))?;
        let catalogs = [self.read(0)?, self.read(1)?, self.read(2)?];
        if catalogs.iter().any(|catalog| *catalog != catalogs[0]) {
            return Err(Violation::new("schema_version", format!("the catalogs differ: {catalogs:?}")));
        }
        for stage in self.model.lock().acknowledged.values() {
            self.world.seen.add(["live_versions", "soft_deletions", "hard_deletions"][*stage as usize]);
        }
        Ok(self.world.seen.clone())
    }

    fn partition(&self) -> Option<TopicIdPartition> {
        Some(self.world.history.newest()?.schema_registry()?.partition())
    }

    fn writer(&self) -> Option<usize> {
        let leader = self.world.history.newest()?.partition(self.partition()?)?.leader;
        self.world.machines.iter().position(|machine| machine.id == leader)
    }

    /// Restarts the clients of restarted nodes, and checks what nodes serve without a barrier.
    fn run_clients(&mut self, millis: u64) -> Result<(), Violation> {
        for _ in 0..millis {
            for slot in 0..self.clients.len() {
                if let Some(ended) = self.clients[slot].take_if(|task| task.is_finished()) {
                    output(ended);
                }
                if self.clients[slot].is_none() {
                    self.clients[slot] = match slot {
                        0..3 => self.spawn(slot, Client::keep_writing),
                        _ => self.spawn(slot - 3, Client::keep_reading),
                    };
                }
            }
            self.world.tick(false)?;
            if self.world.now.is_multiple_of(50) {
                let processes = self.world.machines.iter().filter_map(|machine| machine.process.as_ref());
                for catalog in processes.filter_map(|process| process.node.context.schemas.local()) {
                    self.model.lock().see_catalog(&catalog);
                }
            }
            self.check()?;
        }
        let replica = self.writer().and_then(|at| self.world.machines[at].open_replica(self.partition()?));
        if replica.is_some_and(|replica| replica.log().cleaner_rewrites() > 0) {
            self.world.seen.add("compacted_logs");
        }
        Ok(())
    }

    fn write(&mut self, at: usize, last: Stage) -> Result<(), Violation> {
        self.request(at, move |client| async move { client.write(last).await })
    }

    fn read(&mut self, at: usize) -> Result<Stages, Violation> {
        self.request(at, |client| async move { client.read().await })
    }

    /// Runs the cluster until `work` ends. Its first attempt must succeed.
    fn request<T, F>(&mut self, at: usize, work: impl FnOnce(Client) -> F) -> Result<T, Violation>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let task = self.spawn(at, work).expect("the node runs");
        self.world.until(HEALED_WITHIN, "a response of the registry", |_| task.is_finished())?;
        self.check()?;
        output(task).flatten().ok_or_else(|| stuck(format!("503 from machine {at}; {}", self.world.describe())))
    }

    fn spawn<T, F>(&mut self, at: usize, work: impl FnOnce(Client) -> F) -> Option<JoinHandle<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let process = self.world.machines[at].running()?;
        process.wake_at(self.world.now);
        let registry = process.node.context.schemas.clone();
        Some(process.spawn(work(Client { at, registry, model: self.model.clone() })))
    }

    fn check(&self) -> Result<(), Violation> {
        self.model.lock().violation.take().map_or(Ok(()), Err)
    }
}

/// `None` if the task has ended with its process.
pub(super) fn output<T>(task: JoinHandle<T>) -> Option<T> {
    match task.now_or_never()? {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        result => result.ok(),
    }
}

#[test]
fn the_registry_keeps_every_acknowledged_change_under_faults() {
    let expected = ["soft_deletions", "hard_deletions", "writer_failovers", "compacted_logs"];
    super::tests::assert_seeds_cover(seeds(4, 4), |seed| run_world(seed, false, under_faults).0, &expected);
}

#[test]
fn a_registration_succeeds_within_a_second_of_the_writers_crash() {
    every_seed(seeds(3, 20), failover);
}

#[test]
fn no_id_is_reused_after_an_unclean_election_or_two_restores() {
    super::tests::assert_seeds_cover(seeds(1, 20), losses, &["unclean_elections"]);
}

#[test]
fn the_same_seed_gives_the_same_schemas() {
    super::tests::assert_deterministic(1, under_faults);
}
