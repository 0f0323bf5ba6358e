//! The steps of a run for the [transactional and compacted workloads](crate::exactly_once).

use super::{PARTITIONS, Run, RunArguments, WAIT_TIMEOUT, create_topic};
use crate::exactly_once::{COMPACTED, COMPACTED_CONFIGS, Event, scan};
use crate::history::Op;
use anyhow::Result;
use std::time::Instant;

impl Run {
    pub(super) fn create_workload_topics(&self, arguments: &RunArguments, replicas: &[Vec<i32>]) -> Result<()> {
        let nodes = &self.world.nodes;
        for topic in &self.workload_topics {
            create_topic(&nodes.ids(), topic, replicas, WAIT_TIMEOUT, &self.world.stop)?;
            let own = COMPACTED_CONFIGS.into_iter().filter(|_| topic == COMPACTED);
            for config in own.chain(arguments.configs.iter().map(String::as_str)) {
                nodes.configure(topic, config)?;
            }
        }
        Ok(())
    }

    /// Waits for abandoned transactions to time out, and records those that do not.
    pub(super) fn await_transactions(&mut self) -> Result<()> {
        if self.workload_topics.is_empty() {
            return Ok(());
        }
        let nodes = self.world.nodes.ids();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        self.wait_for("transactions can be listed", 2 * WAIT_TIMEOUT, |run| {
            let transactions = scan::unfinished(&nodes)?;
            if !transactions.is_empty() && Instant::now() < deadline {
                return Ok(transactions);
            }
            run.journal.write(Op::ExactlyOnce(Event::Unfinished { transactions }))?;
            Ok(Vec::new())
        })
        .map(drop)
    }

    /// Records every partition. No transaction is open any more, so none may hold a partition back.
    pub(super) fn scan_all(&mut self, pass: u32) -> Result<()> {
        let nodes = self.world.nodes.ids();
        for topic in self.workload_topics.clone() {
            for p in 0..PARTITIONS {
                self.wait_for(&format!("{topic}-{p} can be read, pass {pass}"), WAIT_TIMEOUT, |run| {
                    run.journal.write(Op::ExactlyOnce(Event::Scan(scan::partition(&nodes, &topic, p, pass)?)))?;
                    Ok(Vec::new())
                })?;
            }
        }
        Ok(())
    }
}
