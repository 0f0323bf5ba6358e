//! The steps of a run with [tiered topics](crate::bucket).
//!
//! The restored cluster is read as one more pass. `replica-divergence` requires it to equal the
//! first pass, which the other checkers compare with what the clients wrote.

use super::{NODES, PARTITIONS, Run, TOPIC, WAIT_TIMEOUT};
use crate::faults::{restore_cluster, retry_on_nodes};
use crate::{bucket, reader, report};
use anyhow::{Result, ensure};

const RESTORED_PASS: u32 = NODES.cast_unsigned() + 1;

impl Run {
    /// Afterwards, no partition can be read from its start without the bucket.
    pub(super) fn await_local_retention(&mut self) -> Result<()> {
        self.wait_for("every partition has records that are only in the bucket", WAIT_TIMEOUT, |_| {
            let status = bucket::status(NODES, TOPIC)?;
            let partitions = (0..usize::try_from(PARTITIONS)?).map(|p| &status["partitions"][p]);
            let whole = partitions.filter(|p| p["local_start"].as_i64() <= p["log_start"].as_i64());
            Ok(whole.map(ToString::to_string).collect())
        })
        .map(drop)
    }

    /// Wipes every node, restores the cluster from the bucket, and reads records and group offsets
    /// back. The clients must have ended.
    pub(super) fn restore_and_read(&mut self, groups: &[String]) -> Result<()> {
        report::print_line("wiping every node; restoring from the bucket");
        let nodes = self.world.nodes.ids();
        let offsets = |node: i32| -> Result<Vec<_>> {
            groups.iter().map(|group| reader::committed(&[node], group, TOPIC, PARTITIONS)).collect()
        };
        let committed = retry_on_nodes(&nodes, &self.world.stop, offsets)?;
        retry_on_nodes(&nodes, &self.world.stop, bucket::flush)?;
        restore_cluster(&mut self.world)?;
        self.read_all(RESTORED_PASS)?;
        self.scan_all(RESTORED_PASS)?;
        self.wait_for("the groups' offsets are restored", WAIT_TIMEOUT, |_| {
            let restored = offsets(NODES)?;
            ensure!(restored == committed, "{restored:?} instead of {committed:?}");
            Ok(Vec::new())
        })?;
        self.wait_for("the records were read from the bucket", WAIT_TIMEOUT, |_| {
            let status = bucket::status(NODES, TOPIC)?;
            let stored = bucket::sum(&status["partitions"], "/usage/remote_bytes");
            let read = bucket::sum(&status["nodes"], "/requests/bytes_read");
            let summary = format!("{TOPIC} has {stored} bytes in the bucket, and the nodes have downloaded {read}");
            ensure!(stored > 0 && read >= stored, "{summary}");
            report::print_line(&summary);
            Ok(Vec::new())
        })
        .map(drop)
    }
}
