//! The steps of a run for the [queue workload](crate::queue).

use super::{Run, RunArguments, WAIT_TIMEOUT};
use crate::exactly_once::Workload;
use crate::history::Op;
use crate::queue::{GROUPS, admin, workers};
use crate::worker::Worker;
use anyhow::Result;
use std::sync::atomic::Ordering;

impl Run {
    pub(super) fn start_queue(&mut self, arguments: &RunArguments) -> Result<()> {
        if arguments.workloads.contains(&Workload::Queue) {
            let nodes = self.world.nodes.ids();
            admin::create(&self.world.nodes, &arguments.configs, &self.world.stop)?;
            self.queue_writers = workers::writers(&self.dir, &nodes, arguments.rate)?;
            self.receivers = workers::receivers(&self.dir, &nodes, arguments.rate, &self.is_queue_draining)?;
        }
        Ok(())
    }

    /// Waits until all groups have finished every record.
    pub(super) fn drain_queue(&mut self) -> Result<()> {
        if self.receivers.is_empty() {
            return Ok(());
        }
        let nodes = self.world.nodes.ids();
        // A last attempt is delivered alone, as in Kafka. If a consumer has let the locks of 500
        // records expire twice, receivers that pause on purpose would need minutes for them.
        self.is_queue_draining.store(true, Ordering::Relaxed);
        self.wait_for("the queue has no open transaction", WAIT_TIMEOUT, |_| admin::unstable(&nodes))?;
        for group in GROUPS {
            self.wait_for(&format!("share group {group} has no lag"), WAIT_TIMEOUT, |_| {
                admin::unfinished(&nodes, group)
            })?;
        }
        Ok(())
    }

    /// Runs last, so that the receivers see any record that returns after the final restarts.
    pub(super) fn read_queue(&mut self) -> Result<()> {
        if self.receivers.is_empty() {
            return Ok(());
        }
        self.drain_queue()?;
        Worker::stop_all(self.receivers.drain(..))?;
        self.wait_for("the queue's topics can be read", WAIT_TIMEOUT, |run| {
            for event in admin::read_back(&run.world.nodes.ids())? {
                run.journal.write(Op::Queue(event))?;
            }
            Ok(Vec::new())
        })
        .map(drop)
    }
}
