//! Handles a partition's last copy after a salvage has lost records that the bucket still has.
//!
//! A *salvage* keeps what is readable of a damaged store. The *remote end* is the end of the
//! uploaded records, and the *tail* is the records above it.
//!
//! | the loss | the replica |
//! |---|---|
//! | is not accepted | reads those offsets from the bucket, and offloads them unless the log is compacted |
//! | is accepted | rebuilds its log before it leads (`rebuild.rs`), and then forgets those offsets |
//! | is accepted, and the bucket or the tail is damaged too | leads as in the first row; a compacted log until its old store is discarded |
//! | is accepted, and the bucket is unreachable | stays offline; with `remote.log.copy.disable`, leads as in the third row |
//!
//! A rebuild *sets aside* the records above the remote end in a saved tail, replaces the log with
//! the bucket's, and appends them again.
//!
//! # Invariants
//!
//! 1. No consumer skips lost offsets that the bucket can serve, and the log does not replace the
//!    bucket's while it lacks them.
//! 2. The log is replaced only after the bucket is checked, and the tail is in a synced file.
//! 3. The file and the loss last until the tail is on disk again. So a crash repeats the rebuild.
//! 4. An outcome that the bucket records commits no batch that follows lost offsets: their marker
//!    may have ended that transaction.
//! 5. A log that leads without its rebuild reaches the remote end, and has its tail.

use super::tiered::has_remote_end;
use super::{Partition, Role, RoleState};
use crate::error::ReplicaError;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_storage::saved_tails::format::{TailHeader, TailReader};
use rookery_storage::{PartitionLog, StorageError, gap_batch};
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;

/// The bytes of a tail that one write appends.
const STEP_BYTES: usize = 1 << 20;

fn tail_error(cause: impl Display) -> ReplicaError {
    ReplicaError::SavedTail(cause.to_string())
}

impl Partition {
    /// The offset below which reads must go to the bucket, because this salvaged log has lost
    /// records there.
    pub fn better_remote_end(&self) -> Option<i64> {
        let log = self.log();
        self.better_remote_end_from(&log, log.local_start())
    }

    /// Whether this log must not replace the bucket's, because it has lost offsets of that.
    pub fn has_lost_uploaded(&self) -> bool {
        let log = self.log();
        self.lost_uploaded(&log, log.local_start()).is_some()
    }

    /// The end of the last lost range from `start` on that the bucket reaches, and the remote end.
    fn lost_uploaded(&self, log: &PartitionLog, start: i64) -> Option<(i64, i64)> {
        let loss = log.salvage_loss()?;
        let pointer = self.remote_pointer().filter(|pointer| has_remote_end(log, pointer))?;
        let start = start.max(pointer.log_start);
        let last = loss.lost.iter().rfind(|lost| lost.start < pointer.end && start < lost.end.min(pointer.end))?;
        Some((last.end, pointer.end))
    }

    fn better_remote_end_from(&self, log: &PartitionLog, start: i64) -> Option<i64> {
        let (lost_end, remote_end) = self.lost_uploaded(log, start)?;
        if self.may_offload() {
            return Some(lost_end.min(remote_end));
        }
        // The local log may lack a tombstone that an older record in the bucket needs. So the
        // bucket serves all its offsets, and none if such a tombstone may lie above its end.
        (log.cleaner_basis() <= remote_end).then_some(remote_end)
    }

    /// Whether this replica leads or follows another, so that no rebuild needs its loss any more.
    pub(crate) fn is_settled(&self) -> bool {
        let role = self.role.read();
        match role.role {
            Role::Leader => true,
            Role::Follower(_) => role.leader != NodeId::NONE && role.leader != self.context.node,
            Role::Offline => false,
        }
    }

    /// Whether every batch from `offset` on is readable. **Blocks.**
    pub(crate) fn is_intact_from(&self, offset: i64) -> Result<bool, ReplicaError> {
        let log = self.log();
        let mut next = Some(offset);
        while let Some(from) = next {
            match log.scrub(from, STEP_BYTES) {
                Ok(step) if step.damaged == 0 => next = step.next,
                Ok(_) | Err(StorageError::Corrupt(_) | StorageError::NoIntactCopy(_)) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    /// Whether the log must be rebuilt because of a salvage.
    pub(super) fn lacks_uploaded(&self, role: &RoleState) -> bool {
        let log = &role.log;
        // From the log start, because an unfinished rebuild may have raised the local start.
        log.salvage_loss().is_some_and(|loss| loss.is_accepted)
            && self.keeps_salvaged_in.load(Relaxed) < role.leader_epoch.0
            && self
                .better_remote_end_from(log, log.offsets().log_start)
                .is_some_and(|end| !self.may_offload() || self.context.relies_on_bucket() || end <= log.local_start())
    }

    /// Whether the next rebuild replaces a log that reaches the remote end.
    pub(crate) fn rebuilds_salvaged(&self) -> bool {
        self.lacks_uploaded(&self.role.read())
    }

    /// Lets the salvaged log lead in this epoch, because the bucket cannot replace it.
    pub(crate) fn keep_salvaged(&self, leader_epoch: LeaderEpoch) {
        self.keeps_salvaged_in.fetch_max(leader_epoch.0, Relaxed);
    }

    /// The records that a rebuild has set aside at `remote_end`, if any. **Blocks.**
    pub(crate) fn open_set_aside(&self, remote_end: i64) -> Result<Option<TailReader>, ReplicaError> {
        let Some(files) = self.log().saved_tails() else { return Ok(None) };
        files.open_set_aside(self.id, remote_end).map_err(tail_error)
    }

    /// Queues the next batches of `tail` that the log lacks. Returns whether more follow.
    /// **Blocks.**
    pub(crate) fn append_set_aside(
        &self,
        leader_epoch: LeaderEpoch,
        tail: &mut TailReader,
    ) -> Result<bool, ReplicaError> {
        let role = self.rebuilds(leader_epoch)?;
        let end = role.log.end();
        let mut batches = Vec::new();
        while batches.len() < STEP_BYTES
            && let Some(batch) = tail.next_batch().map_err(tail_error)?
        {
            let header = RecordBatchHeader::parse(&batch).map_err(tail_error)?;
            if header.base_offset >= end.offset {
                batches.extend_from_slice(&batch);
            } else if header.next_offset() > end.offset {
                // Uploads end between batches, so only a batch that stands in for lost offsets can
                // span the log end.
                let epoch = LeaderEpoch(header.partition_leader_epoch);
                batches.extend_from_slice(gap_batch(end.offset..header.next_offset(), epoch)?.bytes());
            }
        }
        let has_more = batches.len() >= STEP_BYTES;
        if !batches.is_empty() {
            let end = role.log.append_as_follower(batches.into(), end, self.context.clock.wall_ms())?;
            self.activate().high_watermark.advance(end.offset.min(tail.header.high_watermark));
        }
        Ok(has_more)
    }

    /// Call this once the log has all batches of `tail` on disk again. **Blocks.**
    pub(crate) fn remove_set_aside(&self, tail: &TailHeader) -> Result<(), ReplicaError> {
        self.log().saved_tails().map_or(Ok(()), |files| files.remove_set_aside(tail)).map_err(tail_error)?;
        self.context.saved_tails_changed.notify_one();
        Ok(())
    }
}
