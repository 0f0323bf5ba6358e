//! Applies the truncations with which a mirror makes an existing local topic match the cluster that
//! it copies (a resync or an adoption). They can remove committed records.
//!
//! Every replica takes these steps on its own, however long it was down:
//!
//! 1. It goes offline instead of taking its role.
//! 2. It saves the records to a file, as for a diverged tail (`hold.rs`).
//! 3. It truncates. That may replay the whole log, so it does not hold `role`.
//! 4. It stores that the truncation is applied, and takes its role.
//!
//! After a crash it starts again at step 1, or at step 4 if the truncation is on disk. So no
//! replica leads or fetches with those records. `replica_manager/diverged.rs` drives the steps.
//!
//! If compaction has relied on one of the removed records, the replica saves and empties its whole
//! log.

use super::hold::tail_header;
use super::{Partition, Role};
use rookery_storage::{PartitionLog, StorageError};
use std::sync::Arc;

impl Partition {
    /// The log and the offset, if the replica is offline for a truncation.
    pub(crate) fn pending_truncation(&self) -> Option<(Arc<PartitionLog>, i64)> {
        let role = self.role.read();
        if role.role != Role::Offline || role.closed || role.log.failure().is_some() {
            return None;
        }
        let offset = role.log.pending_truncation(self.context.image.load().mirrors().history(self.id)?)?;
        Some((role.log.clone(), offset))
    }

    /// Requests step 2, or takes step 3 if the file is complete. **Blocks** (reads).
    pub(crate) fn truncate_for_resync(&self) -> Result<(), StorageError> {
        let _truncation = self.truncation.lock();
        let Some((log, offset)) = self.pending_truncation() else { return Ok(()) };
        let (offsets, end) = log.position();
        let new_end = log.end_after_truncation(offset)?;
        let from = new_end.max(offsets.log_start);
        let high_watermark = self.high_watermark().max(log.stored_high_watermark());
        let header = tail_header(&self.context.image.load(), &log, from, high_watermark);
        if from < end.offset && !self.request_save(header, end) {
            return Ok(());
        }
        // First, because new metadata can give the replica a role as soon as the log is shorter.
        self.activate().high_watermark.truncate_to(new_end);
        let size = log.size_bytes();
        if new_end > offsets.log_start {
            log.truncate_to(new_end, end, self.context.clock.wall_ms())?;
        } else {
            log.truncate_fully_and_start_at(new_end, end)?;
        }
        *self.pending_tail.lock() = None;
        self.context.note_deleted(size.saturating_sub(log.size_bytes()));
        tracing::info!(partition = %self.id, from = end.offset, to = new_end, "truncated the log for a mirror");
        Ok(())
    }
}
