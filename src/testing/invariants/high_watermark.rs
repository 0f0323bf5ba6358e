//! The `high_watermark` invariant: it never decreases within a leader epoch.

use super::Violation;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use std::collections::BTreeMap;

/// The last high watermark of each leader in each epoch.
#[derive(Default)]
pub struct HighWatermarks(BTreeMap<(NodeId, LeaderEpoch), i64>);

impl HighWatermarks {
    /// Records a leader's current high watermark and returns whether it changed. (`one_value`
    /// checks that nothing below a high watermark ever changes.)
    pub fn at(&mut self, node: NodeId, epoch: LeaderEpoch, high_watermark: i64) -> Result<bool, Violation> {
        match self.0.insert((node, epoch), high_watermark) {
            Some(before) if before > high_watermark => {
                let what = format!("{node} in epoch {epoch} went back from {before} to {high_watermark}");
                Err(Violation::new("high_watermark", what))
            }
            before => Ok(before != Some(high_watermark)),
        }
    }
}
