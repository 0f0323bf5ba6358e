//! Chooses the producer snapshots that a log uses if some of them are damaged.
//!
//! | at load, the log has | its producers come from |
//! |---|---|
//! | an intact snapshot that the local batches continue | that snapshot, and the batches after it |
//! | none, and all its records are local | all its batches |
//! | none, and remote storage has older records | nowhere: the log fails |
//!
//! A replay of all batches misses the producers whose batches are all deleted, as Kafka does after
//! it loses its snapshots. It also misses the deleted part of an open transaction. That is safe
//! only if no consumer can read that part: its abort would get no index entry, or one that begins
//! too late.
//!
//! # Invariants
//!
//! 1. No snapshot is used if a deletion or compaction may have removed a marker after it. Its
//!    transaction would stay open for ever.
//! 2. A write that makes snapshots invalid also deletes those that the log could not read, because
//!    a later read of their block may succeed.

use super::LogState;
use crate::log_store::StoreOp;
use crate::producer_state::ProducerState;
use bytes::Bytes;
use std::ops::Range;

impl LogState {
    /// Keeps the usable snapshots of a log that is being loaded.
    pub(super) fn load_snapshots(&mut self, stored: &[(i64, Bytes)]) {
        self.snapshots = stored.iter().cloned().collect();
        self.snapshots.retain(|(_, snapshot)| ProducerState::decode(snapshot).is_some());
        self.derived_damage.snapshots = self.snapshots.len() < stored.len();
        // Evidence: the cleaner has changed no batch at or above its committed end.
        let unchanged_start = self.local_start.max(self.cleaner.stored.committed_end);
        let usable = if self.derived_damage.snapshots { unchanged_start } else { 0 }..=self.log_end;
        self.snapshots.retain(|(offset, _)| usable.contains(offset));
    }

    /// Whether damage has left the log without a snapshot. It may then have open transactions.
    pub(super) fn has_lost_snapshots(&self) -> bool {
        self.derived_damage.snapshots && self.snapshots.is_empty()
    }

    /// Deletes the snapshots in the range, if the store may have some that the log does not know.
    pub(super) fn delete_unknown_snapshots(&self, offsets: Range<i64>) -> Option<StoreOp> {
        (self.derived_damage.snapshots && !offsets.is_empty()).then_some(StoreOp::DeleteProducerSnapshots(offsets))
    }
}
