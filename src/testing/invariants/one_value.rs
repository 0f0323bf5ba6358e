//! The `one_value` invariant: an offset never holds two committed values.

use super::{Record, Violation};
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;

/// The committed values by offset: all that were ever below a leader's high watermark.
#[derive(Clone, Default)]
pub struct OneValue(BTreeMap<i64, u64>);

impl OneValue {
    /// Adds records from below the high watermark of `node`. Fails if an offset had another value.
    pub fn visible(&mut self, node: NodeId, below: &[Record]) -> Result<(), Violation> {
        for (offset, _, value) in below {
            let first = *self.0.entry(*offset).or_insert(*value);
            if first != *value {
                let what = format!("offset {offset} was {first} and is {value} below the high watermark of {node}");
                return Err(Violation::new("one_value", what));
            }
        }
        Ok(())
    }

    /// Keeps only the records for which `holds(offset, value)` is true.
    pub(super) fn retained(mut self, holds: impl Fn(i64, u64) -> bool) -> Self {
        self.0.retain(|offset, value| holds(*offset, *value));
        self
    }

    /// The committed values by offset.
    pub fn all(&self) -> &BTreeMap<i64, u64> {
        &self.0
    }
}

/// A (leader epoch, offset) pair identifies the same record on every replica. Truncation by leader
/// epoch depends on this.
pub fn logs_match(logs: &[(NodeId, Vec<Record>)]) -> Result<(), Violation> {
    let mut seen: BTreeMap<(i32, i64), (NodeId, u64)> = BTreeMap::new();
    for (node, log) in logs {
        for (offset, epoch, value) in log {
            let (other, first) = *seen.entry((*epoch, *offset)).or_insert((*node, *value));
            if first != *value {
                let what = format!("(epoch {epoch}, offset {offset}) is {first} on {other} and {value} on {node}");
                return Err(Violation::new("one_value", what));
            }
        }
    }
    Ok(())
}
