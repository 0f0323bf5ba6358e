//! An elected replica that lacks records of the bucket *rebuilds* its log before it leads. That
//! follows an unclean election, a salvage, and the restore of a cluster or a topic.
//!
//! The *remote end* is the end of the uploaded records, and the *checkpoint* is the log's state
//! there. A *salvage* keeps what is readable of a damaged store.
//!
//! | the log | the next step |
//! |---|---|
//! | lacks the remote end, and starts below it | save the records that differ; restart at that end, or download a compacted log |
//! | has lost uploaded records in a salvage | the same, and keep the records above that end (`salvaged.rs`) |
//! | has an open transaction below the remote end | append the markers that the checkpoint records |
//! | is not on disk up to the remote end | wait |
//! | otherwise | lead |
//!
//! # Invariants
//!
//! 1. A rebuilding replica is offline. No client sees its log, and no follower truncates to it.
//! 2. Every election checks the table, and no progress is stored. So a replica that is elected
//!    with half a download, or without the markers, completes the work.
//! 3. A log with all committed records leads at once. Uploads end at or below the last stable
//!    offset, so it has the markers too. Its high watermark does not matter.

use super::hold::tail_header;
use super::tiered::{TieredStep, has_remote_end};
use super::{Partition, RoleState};
use crate::error::ReplicaError;
use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use rookery_base::mutation::mutation;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::tiering::RemotePointer;
use rookery_storage::saved_tails::format::TailHeader;
use rookery_storage::{LeaderEpochCache, LogCheckpoint, PartitionLog};

impl Partition {
    /// Whether this replica is elected, but offline until its log agrees with the bucket.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.role.read().is_rebuilding
    }

    /// `None` if the log is fit to lead.
    pub(super) fn rebuild_step(&self, role: &RoleState) -> Option<TieredStep> {
        let pointer = self.remote_pointer().filter(|_| !mutation!(LeadWithoutRemoteEnd))?;
        let offsets = role.log.offsets();
        let end = pointer.end.max(pointer.log_start);
        // A log that was copied from a gap has no epoch there, and no earlier record either.
        let is_comparable = pointer.log_start.max(offsets.log_start) < end && role.log.epoch_of(end - 1).is_some();
        if offsets.log_end < end || (is_comparable && !has_remote_end(&role.log, &pointer)) || self.lacks_uploaded(role)
        {
            return Some(TieredStep::Rebuild(pointer));
        }
        if is_comparable && role.log.lacks_markers(end) && !mutation!(LeadWithoutRemoteMarkers) {
            return Some(TieredStep::AppendMarkers(pointer));
        }
        (offsets.synced_end < end).then_some(TieredStep::Lead)
    }

    /// Replaces the log. A compacted one must then be downloaded. Returns false, and changes
    /// nothing, while records are being saved. **Blocks.**
    pub(crate) fn begin_rebuild(
        &self,
        leader_epoch: LeaderEpoch,
        pointer: &RemotePointer,
        checkpoint: Option<&LogCheckpoint>,
    ) -> Result<bool, ReplicaError> {
        let _truncation = self.truncation.lock();
        let role = self.rebuilds(leader_epoch)?;
        if self.rebuild_step(&role) != Some(TieredStep::Rebuild(*pointer)) {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        let log = &role.log;
        let (offsets, end) = log.position();
        let is_set_aside = self.lacks_uploaded(&role);
        let saved_from = if is_set_aside {
            Some(pointer.end).filter(|from| *from < end.offset)
        } else {
            let differs_from = checkpoint.and_then(|checkpoint| first_difference(log, checkpoint.epochs()));
            differs_from.into_iter().chain(log.held_from()).min()
        };
        if let Some(from) = saved_from {
            let high_watermark = self.high_watermark().max(log.stored_high_watermark());
            let header = tail_header(&self.context.image.load(), log, from, high_watermark);
            if !self.request_save(TailHeader { is_set_aside, ..header }, end) {
                self.context.diverged.add(self.id);
                return Ok(false);
            }
        }
        let size = log.size_bytes();
        let log_start = pointer.log_start.max(offsets.log_start);
        match checkpoint {
            Some(checkpoint) if self.may_offload() => log.restart_at(log_start, checkpoint, end)?,
            Some(checkpoint) => log.begin_download(log_start, checkpoint, end)?,
            None => log.truncate_fully_and_start_at(log_start, end)?,
        }
        self.end_divergence(&role);
        self.context.note_deleted(size);
        let log_end = log.offsets().log_end;
        self.activate().high_watermark.follow(log_end, log_end, log_end);
        Ok(true)
    }

    /// Queues the next batches of a compacted log. **Blocks** (checksums).
    pub(crate) fn append_downloaded(&self, leader_epoch: LeaderEpoch, batches: &[Bytes]) -> Result<(), ReplicaError> {
        let role = self.rebuilds(leader_epoch)?;
        let now_ms = self.context.clock.wall_ms();
        let remote_end = self.remote_pointer().map_or(0, |pointer| pointer.end);
        role.log.expect_old_records(role.log.end(), remote_end, None, now_ms);
        let end = role.log.append_as_follower(batches.concat().into(), role.log.end(), now_ms)?;
        self.activate().high_watermark.advance(end.offset);
        Ok(())
    }

    /// Ends each transaction that is open since before the remote end, as the checkpoint records.
    pub(crate) fn append_recorded_markers(
        &self,
        leader_epoch: LeaderEpoch,
        checkpoint: &LogCheckpoint,
    ) -> Result<(), ReplicaError> {
        let role = self.rebuilds(leader_epoch)?;
        let lost = role.log.salvage_loss().unwrap_or_default().lost;
        role.log.append_recorded_markers(checkpoint, &lost, leader_epoch, self.context.clock.wall_ms())?;
        Ok(())
    }

    /// Locks the role for reading. Fails unless this replica is rebuilding in `leader_epoch`.
    pub(super) fn rebuilds(&self, leader_epoch: LeaderEpoch) -> Result<RwLockReadGuard<'_, RoleState>, ReplicaError> {
        let role = self.role.read();
        let is_current = role.is_rebuilding && role.leader_epoch == leader_epoch;
        is_current.then_some(role).ok_or(ReplicaError::NotLeaderOrFollower)
    }
}

/// The first local record that has another epoch in the bucket.
fn first_difference(log: &PartitionLog, remote: &LeaderEpochCache) -> Option<i64> {
    let local = log.epochs();
    let records = log.local_start()..log.offsets().log_end;
    let boundaries = local.entries().iter().chain(remote.entries()).map(|entry| entry.start_offset.max(records.start));
    let differs = |offset| local.epoch_of(offset).zip(remote.epoch_of(offset)).is_some_and(|(own, other)| own != other);
    boundaries.filter(|offset| records.contains(offset) && differs(*offset)).min()
}
