//! The steps of a run for the [schema workload](crate::schema).

use super::{Run, RunArguments, WAIT_TIMEOUT};
use crate::exactly_once::Workload;
use crate::history::{Journal, Op, Time};
use crate::schema::client::{self, Client, Shared};
use crate::worker::Worker;
use anyhow::Result;
use std::time::Duration;

const STEP_INTERVAL: Duration = Duration::from_millis(500);

/// The workload's threads.
pub(super) struct Schema {
    shared: Shared,
    workers: Vec<Worker>,
}

impl Run {
    pub(super) fn start_schemas(&mut self, arguments: &RunArguments) -> Result<()> {
        if !arguments.workloads.contains(&Workload::Schema) {
            return Ok(());
        }
        let shared = Shared::default();
        let mut workers = Vec::new();
        for node in self.world.nodes.ids() {
            let mut client = Client::new(Journal::create(&self.dir, &format!("schema-{node}"))?, node, shared.clone());
            workers.push(Worker::start(STEP_INTERVAL, move || client.step()));
        }
        self.schema = Some(Schema { shared, workers });
        Ok(())
    }

    /// Waits until every node has acknowledged a registration that was sent after `healed`.
    pub(super) fn await_registrations(&mut self, healed: Time) -> Result<()> {
        let Some(shared) = self.schema.as_ref().map(|schema| schema.shared.clone()) else { return Ok(()) };
        self.wait_for("every node registers a schema", WAIT_TIMEOUT, |run| {
            let acknowledged = shared.lock();
            let stalled = run.world.nodes.ids().into_iter().filter(|id| acknowledged.newest.get(id) <= Some(&healed));
            Ok(stalled.map(|id| format!("none through node {id}")).collect())
        })
        .map(drop)
    }

    pub(super) fn finish_schemas(&mut self) -> Result<()> {
        Worker::stop_all(self.schema.iter_mut().flat_map(|schema| schema.workers.drain(..)))
    }

    /// Runs after every node has restarted. Fetches each id from all nodes, and looks each version
    /// up on one.
    pub(super) fn read_schemas(&mut self) -> Result<()> {
        let Some(schema) = &self.schema else { return Ok(()) };
        let mut unread = schema.shared.lock().versions.clone();
        let mut nodes = self.world.nodes.ids();
        self.wait_for("every schema can be read", WAIT_TIMEOUT, |run| {
            while let Some(version) = unread.last() {
                run.world.stop.check()?;
                nodes.rotate_left(1);
                for node in &nodes {
                    run.journal.write(Op::Schema(client::fetch(*node, version)?))?;
                }
                run.journal.write(Op::Schema(client::look_up(nodes[0], version)?))?;
                unread.pop();
            }
            Ok(Vec::new())
        })
        .map(drop)
    }
}
