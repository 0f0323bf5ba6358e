//! A replica whose older records are in the bucket (KIP-405).
//!
//! The *log start* is what clients see, and followers adopt their leader's. The *local start*, the
//! first offset on disk, is each replica's own. The *pointer* is the metadata's reference to the
//! uploaded records, which end at the *remote end*. It is read from the applied image, which is
//! never older than the role. A replica derives its next [`TieredStep`] from that pointer and its
//! log, so it continues after a crash. `replica_manager/tiered.rs` takes the steps.
//!
//! # Invariants
//!
//! 1. The local start passes only committed records that the bucket has too.
//! 2. A follower restarts at the remote end (KIP-1023) only after its leader has found no
//!    divergence, and only from below. So it removes nothing that the bucket lacks, and its end
//!    never falls. That is safe in the ISR too.
//! 3. The cleaner uses no record that is still to be uploaded. Otherwise the bucket could miss a
//!    tombstone or a marker.
//! 4. The two starts differ only while the topic is tiered, the log is held (has diverged and is
//!    kept, `hold.rs`), or the quorum is being recovered.

use super::log_starts::LogStartReads;
use super::{Partition, Role};
use crate::error::ReplicaError;
use rookery_base::mutation::mutation;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::tiering::{RemotePointer, TieringConfig};
use rookery_storage::{LogCheckpoint, PartitionLog};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A tiered partition that this broker leads.
#[derive(Clone)]
pub struct TieredLeader {
    pub partition: Arc<Partition>,
    pub log: Arc<PartitionLog>,
    pub leader_epoch: LeaderEpoch,
    /// With this broker's defaults.
    pub config: TieringConfig,
}

/// What a replica must do next to agree with its pointer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TieredStep {
    /// A rebuilding leader replaces its log.
    Rebuild(RemotePointer),
    /// A rebuilding leader ends the transactions that cross the remote end.
    AppendMarkers(RemotePointer),
    /// A rebuilding leader waits for its disk, and takes its role.
    Lead,
    /// A follower restarts at the remote end.
    Restart(RemotePointer),
    /// The records below this offset have expired, or neither tier has them.
    AdvanceLogStart(i64),
}

impl Partition {
    /// What the bucket has of this partition. Takes no lock.
    pub fn remote_pointer(&self) -> Option<RemotePointer> {
        self.context.image.load().remote_pointer(self.id).copied()
    }

    /// `None` unless this replica leads and its topic is tiered.
    pub fn tiered_leader(self: &Arc<Self>) -> Option<TieredLeader> {
        self.tiered_leader_with(self.tiering_config()?)
    }

    pub(crate) fn tiered_leader_with(self: &Arc<Self>, config: TieringConfig) -> Option<TieredLeader> {
        let role = self.role.read();
        let leader_epoch = role.leader_epoch;
        (role.role == Role::Leader).then(|| TieredLeader {
            partition: self.clone(),
            log: role.log.clone(),
            leader_epoch,
            config,
        })
    }

    pub(crate) fn tiering_config(&self) -> Option<TieringConfig> {
        self.context.topic_configs.tiering(&self.context.image.load(), self.id.topic_id)
    }

    /// Whether records may be in the bucket only.
    pub(crate) fn may_offload(&self) -> bool {
        let image = self.context.image.load();
        image.is_tiered(self.id.topic_id)
            && image.topics.by_id(self.id.topic_id).is_some_and(|topic| !image.is_compacted(&topic.name))
    }

    /// Advances the log start, at most to the high watermark. Fails unless this replica is online
    /// in `leader_epoch`. **Blocks** (reads).
    pub fn expire_remote(&self, leader_epoch: LeaderEpoch, offset: i64) -> Result<(), ReplicaError> {
        {
            let _truncation = self.truncation.lock();
            let log = self.log_in(leader_epoch)?;
            self.delete_before(&log, offset.min(self.high_watermark()), Default::default())?;
        }
        self.log_start_moved();
        Ok(())
    }

    /// The next step, and the leader epoch in which it is valid.
    pub(crate) fn tiered_step(&self) -> Option<(LeaderEpoch, TieredStep)> {
        let role = self.role.read();
        if role.is_rebuilding {
            return Some((role.leader_epoch, self.rebuild_step(&role).unwrap_or(TieredStep::Lead)));
        }
        let local_start = role.log.local_start();
        let offsets = role.log.offsets();
        // No tier serves the offsets below the local start any more (invariant 4).
        let has_hole = offsets.log_start < local_start
            && !self.may_offload()
            && role.log.held_from().is_none()
            && !self.context.image.load().cluster.history().is_recovering();
        let step = match (role.role, self.remote_pointer()) {
            (Role::Offline, _) => return None,
            _ if has_hole => TieredStep::AdvanceLogStart(local_start),
            (Role::Leader, Some(pointer)) if offsets.log_start < pointer.log_start => {
                TieredStep::AdvanceLogStart(pointer.log_start)
            }
            (Role::Follower(_), Some(pointer))
                if self.restarts_in.load(Relaxed) == role.leader_epoch.0
                    && self.can_skip(offsets.log_end, &pointer) =>
            {
                TieredStep::Restart(pointer)
            }
            _ => return None,
        };
        Some((role.leader_epoch, step))
    }

    /// Call this after a change of the role, the pointer or the local start.
    pub(crate) fn queue_tiered_step(&self) {
        if self.tiered_step().is_some() {
            self.context.tiered.add(self.id);
        }
    }

    /// Whether the bucket has records above `from` that a follower need not copy.
    fn can_skip(&self, from: i64, pointer: &RemotePointer) -> bool {
        from.max(pointer.log_start) < pointer.end && self.may_offload()
    }

    /// Has a follower restart at the remote end if that is above `from`, a position that matches
    /// the leader. Returns whether it will. The caller then calls [`Self::queue_tiered_step`].
    pub(crate) fn request_remote_restart(&self, leader_epoch: LeaderEpoch, from: i64) -> bool {
        let restarts = self.remote_pointer().is_some_and(|pointer| self.can_skip(from, &pointer));
        if restarts {
            self.restarts_in.fetch_max(leader_epoch.0, Relaxed);
        }
        restarts
    }

    /// A follower that has caught up keeps its records when it next falls behind the remote end.
    pub(super) fn cancel_remote_restart(&self) {
        self.restarts_in.store(LeaderEpoch::NONE.0, Relaxed);
    }

    /// Whether a follower at `offset` has, at most, records that the bucket serves instead.
    pub(super) fn is_remote_end(&self, offset: i64) -> bool {
        self.remote_pointer().is_some_and(|pointer| pointer.end == offset) && self.may_offload()
    }

    /// Whether an empty follower should try the bucket before it copies from its leader.
    pub(crate) fn prefers_remote_restart(&self, leader_epoch: LeaderEpoch) -> bool {
        self.context.relies_on_bucket()
            && self
                .context
                .broker_configs
                .text(&self.context.image.load(), "follower.fetch.last.tiered.offset.enable")
                .eq_ignore_ascii_case("true")
            && self.restarts_in.load(Relaxed) < leader_epoch.0
            && self.follows(leader_epoch).is_ok_and(|role| !role.is_in_isr && !role.elr.contains(&self.context.node))
    }

    /// Restarts a follower's log empty at the remote end, unless it has copied that far meanwhile.
    /// **Blocks.**
    pub(crate) fn restart_at_remote_end(
        &self,
        leader_epoch: LeaderEpoch,
        pointer: &RemotePointer,
        checkpoint: &LogCheckpoint,
    ) -> Result<(), ReplicaError> {
        let _truncation = self.truncation.lock();
        let _appends = self.compaction.lock();
        let role = self.follows(leader_epoch)?;
        let (offsets, end) = role.log.position();
        if !self.can_skip(end.offset, pointer) {
            return Ok(());
        }
        // Evidence: the log matches its leader and ends below the pointer (invariant 2 above).
        let size = role.log.size_bytes();
        self.remove_if_permitted(&role, end, None, || role.log.restart_at(offsets.log_start, checkpoint, end))?;
        self.context.note_deleted(size);
        self.activate().high_watermark.advance(pointer.end);
        tracing::debug!(partition = %self.id, from = end.offset, to = pointer.end, "restarted at the remote end");
        Ok(())
    }

    /// How far the local start may advance (invariant 1), if at all.
    pub(crate) fn local_start_limit(&self) -> Option<i64> {
        let pointer = self.remote_pointer()?;
        let log = self.log();
        let is_uploaded = has_remote_end(&log, &pointer) || mutation!(OffloadDivergedLog);
        let end = if mutation!(OffloadBeforeUpload) { i64::MAX } else { pointer.end };
        let limit = end.min(self.high_watermark()).min(log.offsets().synced_end);
        (is_uploaded && limit > log.local_start() && !matches!(self.role(), (Role::Offline, _)) && !self.is_diverged())
            .then_some(limit)
    }

    /// Deletes the local copies of the records below `offset`, if that is still safe. **Blocks.**
    pub(crate) fn advance_local_start(&self, offset: i64, reads: LogStartReads) -> Result<(), ReplicaError> {
        let truncation = self.truncation.lock();
        let log = self.log();
        if self.local_start_limit() >= Some(offset) {
            self.context.note_deleted(log.advance_local_start(offset, reads)?);
        }
        drop(truncation);
        self.queue_tiered_step();
        Ok(())
    }

    /// The offset from which the cleaner must leave the log alone (invariant 3).
    pub(super) fn cleaner_limit(&self, log: &PartitionLog) -> i64 {
        let uploads = self.tiering_config().is_some_and(|config| !config.copy_disabled)
            && !self.context.image.load().bucket_claim().is_some_and(|claim| claim.rehearsal);
        if !uploads || mutation!(CleanAboveRemoteEnd) {
            return i64::MAX;
        }
        self.remote_pointer().map_or(0, |pointer| pointer.end).max(log.offsets().log_start)
    }
}

/// Whether the bucket's last record is part of this log's history, and so are all before it.
///
/// Evidence: within one history of the metadata, an offset and a leader epoch identify a record
/// (invariants 5 and 14). A pointer names only what a leader of that history has uploaded, or has
/// compared in `tiering/upload/adopt.rs`.
pub(super) fn has_remote_end(log: &PartitionLog, pointer: &RemotePointer) -> bool {
    log.offsets().log_end >= pointer.end && log.epoch_of(pointer.end - 1) == Some(pointer.last_epoch)
}
