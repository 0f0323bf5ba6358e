//! The steps of a run for the [mirror workload](crate::mirror).
//!
//! The standby is the set of topics that is never promoted. A fence is the source's refusal of
//! writes to a promoted topic.

use super::{Run, RunArguments, WAIT_TIMEOUT};
use crate::cluster::Cluster;
use crate::exactly_once::Workload;
use crate::faults::{World, retry_on_nodes};
use crate::history::{Journal, Op, Time};
use crate::mirror::{self, Control, Event, Outcome, Partition, Producer, SOURCE, STANDBY, Side, reads, workers};
use crate::nodes::Nodes;
use crate::producer_session::Session;
use crate::reader::transaction_coordinator;
use crate::worker::Worker;
use anyhow::{Result, ensure};
use rustix::process::Signal;
use std::sync::Arc;

/// The workload's source cluster and threads.
pub(super) struct Mirror {
    pub source: Nodes,
    control: Arc<Control>,
    workers: Vec<Worker>,
}

impl Run {
    pub(super) fn start_mirror(&mut self, arguments: &RunArguments) -> Result<()> {
        if !arguments.workloads.contains(&Workload::Mirror) {
            return Ok(());
        }
        let World { lab, nodes, stop, .. } = &self.world;
        let mut source = Nodes::single(&nodes.binary, &self.dir, SOURCE)?;
        source.start_all(lab, stop)?;
        retry_on_nodes(&[SOURCE], stop, |_| mirror::create_topics(STANDBY))?;
        // A deposed coordinator refuses stable offset reads only if `__transaction_state` exists.
        retry_on_nodes(&nodes.ids(), stop, |node| transaction_coordinator(&[node], mirror::TRANSACTIONAL_ID))?;
        retry_on_nodes(&nodes.ids(), stop, mirror::create_mirror)?;
        let control = Arc::default();
        let workers = workers::start(&self.dir, &control)?;
        self.mirror = Some(Mirror { source, control, workers });
        Ok(())
    }

    /// Kills the source, and starts it without waiting until it is ready.
    pub(super) fn restart_source(&mut self) -> Result<()> {
        let Some(Mirror { source, .. }) = &mut self.mirror else { return Ok(()) };
        let gone = source.unexpected_exits();
        ensure!(gone.is_empty(), "{}", gone.join("; "));
        source.mark(SOURCE, "kill -9");
        source.signal(SOURCE, Signal::KILL)?;
        source.wait(SOURCE)?;
        source.start(&self.world.lab, SOURCE)?;
        self.journal.write(Op::Mirror(Event::SourceKilled)).map(drop)
    }

    fn mirror_control(&self) -> Option<Arc<Control>> {
        self.mirror.as_ref().map(|mirror| mirror.control.clone())
    }

    /// Waits until the standby has the records and group offsets that the source has now.
    pub(super) fn await_copy(&mut self) -> Result<()> {
        self.await_copy_of(Partition::all(STANDBY).collect())
    }

    fn await_copy_of(&mut self, partitions: Vec<Partition>) -> Result<()> {
        let Some(control) = self.mirror_control() else { return Ok(()) };
        let mut targets = Vec::new();
        self.wait_for("the mirror copies records and group offsets", WAIT_TIMEOUT, |_| {
            for partition in &partitions[targets.len()..] {
                targets.push(reads::position(Side::Source, *partition)?);
            }
            for (partition, target) in partitions.iter().zip(&targets) {
                let copy = reads::position(Side::Local, *partition)?;
                if copy.stable < target.end || copy.committed < target.committed {
                    return Ok(vec![format!("{partition} has {copy:?}, not {target:?}"), control.activity()]);
                }
            }
            Ok(Vec::new())
        })
        .map(drop)
    }

    /// Waits until a promotion has completed after `healed`.
    pub(super) fn await_promotion(&mut self, healed: Time) -> Result<()> {
        let Some(control) = self.mirror_control() else { return Ok(()) };
        self.wait_for("a promotion completes", WAIT_TIMEOUT, |_| {
            Ok(Vec::from_iter((control.promoted_at() < healed).then(|| control.activity())))
        })
        .map(drop)
    }

    /// Stops the threads between two promotions, waits for the copy, and records the source's logs.
    pub(super) fn finish_mirror(&mut self) -> Result<()> {
        let Some(control) = self.mirror_control() else { return Ok(()) };
        self.wait_for("the last promotion completes", WAIT_TIMEOUT, |_| {
            Ok(Vec::from_iter((!control.finish()).then(|| control.activity())))
        })?;
        Worker::stop_all(self.mirror.iter_mut().flat_map(|mirror| mirror.workers.drain(..)))?;
        // This aborts a transaction that the producer has left open.
        retry_on_nodes(&[SOURCE], &self.world.stop, |node| Session::open(&[node], Some(mirror::TRANSACTIONAL_ID)))?;
        self.read_sets("the source's topics can be read", |partition| {
            Ok(vec![Event::Log(reads::log(Side::Source, partition)?)])
        })?;
        self.await_copy_of(Partition::all(STANDBY).chain(Partition::all(control.set())).collect())
    }

    /// Records every local partition, and its group offset.
    pub(super) fn read_mirrored(&mut self, pass: u32) -> Result<()> {
        self.read_sets(&format!("the mirrored topics can be read, pass {pass}"), |partition| {
            Ok(vec![
                Event::Log(reads::log(Side::Local, partition)?),
                Event::GroupOffset(reads::group_offset(partition)?),
            ])
        })
    }

    fn read_sets(&mut self, what: &str, read: impl Fn(Partition) -> Result<Vec<Event>>) -> Result<()> {
        let Some(control) = self.mirror_control() else { return Ok(()) };
        let mut unread: Vec<_> = (STANDBY..=control.set()).flat_map(Partition::all).collect();
        self.wait_for(what, WAIT_TIMEOUT, |run| {
            while let Some(partition) = unread.last() {
                for event in read(*partition)? {
                    run.journal.write(Op::Mirror(event))?;
                }
                unread.pop();
            }
            Ok(Vec::new())
        })
        .map(drop)
    }

    /// Tries to write to the source's promoted topics, after every node has restarted.
    pub(super) fn probe_fences(&mut self) -> Result<()> {
        let Some(control) = self.mirror_control() else { return Ok(()) };
        let journal = Arc::new(Journal::create(&self.dir, "mirror-fences")?);
        let mut producer = Producer::new(&journal, Side::Source, workers::FREE_WRITER);
        let mut untried: Vec<_> = (STANDBY + 1..control.set()).flat_map(Partition::all).collect();
        self.wait_for("the source responds to writes to promoted topics", WAIT_TIMEOUT, |_| {
            while let Some(partition) = untried.last() {
                ensure!(producer.write(*partition)? != Outcome::Unknown, "a write to {partition} has failed");
                untried.pop();
            }
            Ok(Vec::new())
        })
        .map(drop)
    }
}
