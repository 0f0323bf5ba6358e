//! The `candidates` invariant: a clean election can lose no committed record.

use super::acked_durable::value_at;
use super::{PartitionInvariants, Record, Violation};
use rookery_raft::ids::NodeId;

/// A replica that may be elected, or was, holds everything committed and acknowledged on its disk.
/// `why` says what makes `node` a candidate, for the message.
pub fn candidate(
    invariants: &PartitionInvariants,
    node: NodeId,
    why: &str,
    durable: &[Record],
) -> Result<(), Violation> {
    for (offset, value) in invariants.committed.all() {
        let on_disk = value_at(durable, *offset);
        if on_disk != Some(*value) {
            let what = format!("{node} ({why}) has {on_disk:?} on disk at committed offset {offset}, not {value}");
            return Err(Violation::new("candidates", what));
        }
    }
    invariants.acked.all_in(|| format!("{node} ({why})"), durable)
}
