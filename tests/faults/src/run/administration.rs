//! The steps of a run for the [administration workload](crate::administration).

use super::{Run, RunArguments, WAIT_TIMEOUT, create_topic};
use crate::administration::progress::Progress;
use crate::administration::session::Session;
use crate::administration::{self, Consumer, Control, Event, Mode, PARTITIONS, Partition, Setup, TOPICS};
use crate::exactly_once::Workload;
use crate::faults::retry_on_nodes;
use crate::history::{self, Clock, Op};
use crate::reader::transaction_coordinator;
use crate::worker::Worker;
use crate::workload::Role;
use anyhow::Result;
use std::sync::Arc;

/// The workload while its threads run.
pub(super) struct Administration {
    control: Arc<Control>,
    workers: Vec<Worker>,
    consumers: Vec<Consumer>,
}

impl Run {
    pub(super) fn start_administration(&mut self, arguments: &RunArguments, seed: u64) -> Result<()> {
        if !arguments.workloads.contains(&Workload::Administration) {
            return Ok(());
        }
        let nodes = self.world.nodes.ids();
        let session = Session::new(&nodes);
        for (first, topic) in (0..).zip(TOPICS) {
            let replicas: Vec<_> = (first..first + PARTITIONS).map(|p| session.all_replicas(p)).collect();
            create_topic(&nodes, topic, &replicas, WAIT_TIMEOUT, &self.world.stop)?;
        }
        // A deposed coordinator refuses stable offset reads only if `__transaction_state` exists.
        retry_on_nodes(&nodes, &self.world.stop, |node| transaction_coordinator(&[node], administration::PREFIX))?;
        let consumers: Vec<_> = arguments.clients.iter().flat_map(|c| administration::consumers(*c)).copied().collect();
        let control = Arc::default();
        let setup = Setup { run: &self.dir, nodes: &nodes, consumers: &consumers, rate: arguments.rate, seed };
        let workers = administration::start(&setup, &control)?;
        self.administration = Some(Administration { control, workers, consumers });
        Ok(())
    }

    pub(super) fn set_administration(&self, mode: Mode) {
        if let Some(administration) = &self.administration {
            administration.control.set(mode);
        }
    }

    /// Waits until every reassignment has ended, and every long-lived consumer has got a new record
    /// from each partition and then gone idle. Leaves the threads in [`Mode::Idle`].
    pub(super) fn await_progress(&mut self) -> Result<()> {
        let Some(Administration { control, consumers, .. }) = &self.administration else { return Ok(()) };
        let control = Arc::clone(control);
        let consumers = consumers.clone();
        let mut session = Session::new(&self.world.nodes.ids());
        control.set(Mode::Writing);
        let first = control.next_value();
        self.wait_for("every reassignment ends", WAIT_TIMEOUT, |_| session.reassignments())?;
        self.wait_for("every consumer gets a new record from each partition", WAIT_TIMEOUT, |run| {
            let mut partitions = Vec::new();
            for topic in TOPICS {
                partitions.extend(session.describe(topic)?.partitions.iter().map(|p| (topic, p.partition_index)));
            }
            let progress = run.progress()?;
            Ok(consumers.iter().filter_map(|consumer| progress.stalled(consumer, &partitions, first)).collect())
        })?;
        control.set(Mode::Idle);
        let since = Clock::now();
        let mut busy = consumers;
        self.wait_for("no idle consumer spins", WAIT_TIMEOUT, |run| {
            let progress = run.progress()?;
            busy.retain(|consumer| progress.spinning(consumer, since).is_some());
            Ok(busy.iter().filter_map(|consumer| progress.spinning(consumer, since)).collect())
        })
        .map(drop)
    }

    pub(super) fn follow_consumers(&mut self) {
        for client in self.clients.iter().filter(|c| [Role::Administration, Role::Applications].contains(&c.plan.role))
        {
            self.progress.follow(history::path(&self.dir, &client.plan.name));
        }
    }

    fn progress(&mut self) -> Result<&Progress> {
        self.progress.update()?;
        Ok(&self.progress)
    }

    /// Gives every partition a replica on each node, so that it can be read with any node killed.
    pub(super) fn finish_administration(&mut self) -> Result<()> {
        if self.administration.is_none() {
            return Ok(());
        }
        let mut session = Session::new(&self.world.nodes.ids());
        self.wait_for("every administered partition is on all nodes", WAIT_TIMEOUT, |_| {
            let mut missing = Vec::new();
            for topic in TOPICS {
                for partition in session.describe(topic)?.partitions {
                    let p = partition.partition_index;
                    let all = session.all_replicas(p);
                    if partition.replica_nodes != all || partition.isr_nodes.len() < all.len() {
                        session.reassign(topic, p, &all)?;
                        missing.push(format!("{topic}-{p} has the ISR {:?}", partition.isr_nodes));
                    }
                }
            }
            Ok(missing)
        })?;
        self.await_progress()?;
        Worker::stop_all(self.administration.iter_mut().flat_map(|administration| administration.workers.drain(..)))
    }

    /// Records every partition.
    pub(super) fn read_administered(&mut self, pass: u32) -> Result<()> {
        if self.administration.is_none() {
            return Ok(());
        }
        let mut session = Session::new(&self.world.nodes.ids());
        for topic in TOPICS {
            self.wait_for(&format!("{topic} can be read, pass {pass}"), WAIT_TIMEOUT, |run| {
                let described = session.describe(topic)?;
                let mut logs = Vec::new();
                for p in described.partitions {
                    let partition = Partition { topic: topic.to_owned(), id: described.topic_id, p: p.partition_index };
                    logs.push(session.read(p.leader_id, partition, true)?.0);
                }
                for log in logs {
                    run.journal.write(Op::Administration(Event::Log(log)))?;
                }
                Ok(Vec::new())
            })?;
        }
        Ok(())
    }
}
