//! Applies a leader's fetch responses to a follower's log. Every call carries the leader epoch of
//! its request, and fails if the partition no longer follows in that epoch.
//!
//! # Late responses
//!
//! Calls can overlap. A dropped fetch stream may leave a call on a blocking thread that runs much
//! later, in the same leader epoch. By then the next stream may have appended records that the
//! leader counts as synced, or the store may have been reopened. So every call that changes the log
//! end also carries the end that its request reported (`expected_end`), and the log compares the
//! two under its own lock. That is sufficient:
//!
//! * Within a leader epoch, whether and where a log diverges depends only on its end offset and the
//!   epoch of its last record. That pair identifies the log's content, and the leader's epoch
//!   history does not change. A truncation that passes the comparison is therefore correct however
//!   late it runs, even after a reopen. The offset alone would not suffice, because the records
//!   that replaced a tail may end at the same offset.
//! * [`Partition::restart`] relies on the same pair to show that the log is empty, or ends below
//!   the leader's log start, which only increases.
//! * `follow_log_start` does not change the log end. It deletes only records that the
//!   leader has permanently deleted and that are below this replica's high watermark. A late call
//!   does what the next response would do anyway.

use super::divergence::drop_uncompared_transactions;
use super::log_starts::LogStartReads;
use super::{Partition, Role, RoleState, position};
use crate::error::ReplicaError;
use crate::follower::fetcher::FetchPosition;
use crate::message::DivergingEpoch;
use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use rookery_base::mutation::mutation;
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{CopiedTimes, OffsetAndEpoch, PartitionLog, StorageError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

impl Partition {
    /// Queues the leader's batches at the log end and adopts its high watermark. Does not block;
    /// [`super::PartitionEvents::follower_synced`] reports the synced end later.
    ///
    /// The log must still end at `expected_end`. A log accepts batches that begin above its end,
    /// because compaction leaves such gaps. So only this comparison keeps a late response from
    /// leaving a gap where an unsynced tail was lost. The response's high watermark is also valid
    /// only for the log that ended at `expected_end`.
    pub fn append_as_follower(
        &self,
        leader_epoch: LeaderEpoch,
        expected_end: OffsetAndEpoch,
        batches: &[Bytes],
        high_watermark: i64,
    ) -> Result<FetchPosition, ReplicaError> {
        let role = self.follows(leader_epoch)?;
        let mut expected = if mutation!(AppendBeyondLogEnd) { role.log.end() } else { expected_end };
        let now_ms = self.context.clock.wall_ms();
        for batch in batches {
            expected = role.log.append_as_follower(batch.clone(), expected, now_ms)?;
        }
        let position = position(&role.log);
        if position.end() != expected {
            return Err(StorageError::EndMoved { expected, end: position.end() }.into());
        }
        if position.fetch_offset >= high_watermark {
            self.cancel_remote_restart();
        }
        let local_start = role.log.local_start().min(position.fetch_offset);
        let mut replication = self.activate();
        replication.leader_high_watermark = high_watermark;
        let matched_before = replication.matches_leader;
        // After a restore, even a member of the ISR can lack records, and must not serve consumers.
        replication.matches_leader =
            matched_before || self.remote_pointer().is_none_or(|pointer| position.fetch_offset >= pointer.end);
        let before = replication.high_watermark;
        replication.high_watermark.follow(high_watermark, local_start, position.fetch_offset);
        let moved = replication.high_watermark != before;
        drop(replication);
        if !matched_before {
            self.end_divergence(&role);
        }
        if moved {
            self.readers.notify();
        }
        Ok(position)
    }

    /// Announces that the next batches were committed without this replica, so that they keep the
    /// age that they have on the leader. Call it before appending them.
    pub(crate) fn expect_old_records(
        &self,
        leader_epoch: LeaderEpoch,
        expected_end: OffsetAndEpoch,
        high_watermark: i64,
        times: Option<&CopiedTimes>,
    ) {
        if let Ok(role) = self.follows(leader_epoch) {
            role.log.expect_old_records(expected_end, high_watermark, times, self.context.clock.wall_ms());
        }
    }

    /// Advances the log start to the leader's, at most to the high watermark. The result completes
    /// when the log start is on disk. **Blocks** (reads).
    pub(crate) fn follow_log_start(
        &self,
        leader_epoch: LeaderEpoch,
        leader_log_start: i64,
        reads: LogStartReads,
    ) -> Result<oneshot::Receiver<Result<(), StorageError>>, ReplicaError> {
        let _truncation = self.truncation.lock();
        let role = self.follows(leader_epoch)?;
        // A log that keeps committed records which its leader lacks is not trimmed (`hold.rs`).
        if role.log.held_from().is_some() {
            return Err(ReplicaError::RemovalDeferred);
        }
        self.context.note_deleted(role.log.advance_log_start(leader_log_start.min(self.high_watermark()), reads)?);
        self.readers.notify();
        Ok(role.log.when_written())
    }

    /// Removes the records that the leader lacks (KIP-101, KIP-279). Truncates to the lower of two
    /// offsets: the end of the diverging epoch in the leader's log, and the end of that epoch (or
    /// the largest below it) in this log. The next fetch shows whether another truncation is
    /// needed. **Blocks** (reads).
    pub fn truncate(
        &self,
        leader_epoch: LeaderEpoch,
        expected_end: OffsetAndEpoch,
        diverging: DivergingEpoch,
    ) -> Result<FetchPosition, ReplicaError> {
        let role = self.follows(leader_epoch)?;
        if mutation!(SkipTruncation) {
            // Keep the old tail, and omit the epoch to evade the leader's divergence check.
            return Ok(FetchPosition { last_epoch: LeaderEpoch::NONE, ..position(&role.log) });
        }
        let expected_end = if mutation!(CutMovedEnd) { role.log.end() } else { expected_end };
        let local_end =
            role.log.end_offset_for_epoch(diverging.epoch).map_or(expected_end.offset, |local| local.end_offset);
        let end = local_end.min(diverging.end_offset);
        let high_watermark = self.high_watermark();
        let truncate = || role.log.truncate_to(end, expected_end, self.context.clock.wall_ms());
        let end = self.remove_if_permitted(&role, expected_end, Some(end), truncate)?;
        if end < high_watermark {
            // Possible only after an unclean election, or a loss of synced data on every eligible
            // replica.
            tracing::warn!(partition = %self.id(), end, high_watermark, "truncating below the high watermark");
        }
        self.activate().high_watermark.truncate_to(end);
        drop_uncompared_transactions(&role)?;
        tracing::info!(partition = %self.id(), leader_epoch = leader_epoch.0, from = expected_end.offset, to = end, "truncated to the leader's log");
        Ok(position(&role.log))
    }

    /// Handles OFFSET_OUT_OF_RANGE. If this log is empty or ends below the leader's log start, it
    /// restarts empty at that offset. Otherwise the call fails and keeps the records, which may be
    /// the last copy; new metadata or the leader's progress resolves that case.
    pub fn restart(
        &self,
        leader_epoch: LeaderEpoch,
        expected_end: OffsetAndEpoch,
        leader_log_start: i64,
    ) -> Result<FetchPosition, ReplicaError> {
        let _truncation = self.truncation.lock();
        let role = self.follows(leader_epoch)?;
        let expected_end = if mutation!(CutMovedEnd) { role.log.end() } else { expected_end };
        let offsets = role.log.offsets();
        // A log without an epoch has no records either: it consists of a gap that compaction left.
        let empty = offsets.log_start == offsets.log_end || expected_end.epoch == LeaderEpoch::NONE;
        // Evidence: the leader has deleted every offset that this log has.
        if leader_log_start > offsets.log_end || (empty && leader_log_start != offsets.log_end) {
            let size = role.log.size_bytes();
            let restart = || role.log.truncate_fully_and_start_at(leader_log_start, expected_end);
            self.remove_if_permitted(&role, expected_end, None, restart)?;
            self.context.note_deleted(size);
            let offsets = role.log.offsets();
            let high_watermark = self.high_watermark();
            self.activate().high_watermark.follow(high_watermark, offsets.log_start, offsets.log_end);
            tracing::info!(partition = %self.id(), leader_epoch = leader_epoch.0, leader_log_start, "truncated the whole log; restarting at the leader's log start offset");
            return Ok(position(&role.log));
        }
        Err(ReplicaError::OffsetOutOfRange {
            offset: offsets.log_end,
            log_start: leader_log_start,
            end: offsets.log_end,
        })
    }

    /// Marks the log as failed if a read error has kept a response from being applied for `stuck`.
    /// Returns whether it did.
    ///
    /// Corruption is permanent, so it fails the log at once. An I/O error does so only after
    /// `replica.lag.time.max.ms`; until then the log is unchanged, may become readable, and can be
    /// elected. Nothing happens if the whole store has failed, because it is reopened with all its
    /// logs, or if the log may be the last copy.
    pub fn fail_if_unreadable(&self, error: &ReplicaError, stuck: Duration) -> bool {
        let what = match error {
            ReplicaError::Storage(StorageError::Corrupt(what)) => what,
            ReplicaError::Storage(StorageError::Offline(what)) if stuck > self.context.config.lag_max => what,
            _ => return false,
        };
        let marks_failed = self.log().is_store_online() && self.may_mark_failed();
        if marks_failed {
            self.mark_failed(what);
        }
        marks_failed
    }

    /// Whether the last metadata that this replica has applied lists it in the ISR.
    pub(crate) fn is_in_isr(&self) -> bool {
        self.role.read().is_in_isr
    }

    /// The current fetch position. Fails unless this replica follows in `leader_epoch`.
    pub fn follower_position(&self, leader_epoch: LeaderEpoch) -> Result<FetchPosition, ReplicaError> {
        Ok(position(&self.follows(leader_epoch)?.log))
    }

    /// Passes `report` a function that reads the synced end, if this replica follows in
    /// `leader_epoch`. See [`super::PartitionEvents::follower_synced`].
    pub(crate) fn repeat_sync_report(&self, leader_epoch: LeaderEpoch, report: impl FnOnce(&dyn Fn() -> Option<i64>)) {
        let Ok(log) = self.follows(leader_epoch).map(|role| Arc::clone(&role.log)) else { return };
        report(&|| self.synced_end_of(&log));
    }

    /// `None` if another log has replaced `log`. Never takes `role`.
    pub(super) fn synced_end_of(&self, log: &PartitionLog) -> Option<i64> {
        let synced_end = log.offsets().synced_end;
        std::ptr::eq(self.replication.lock().log.as_ptr(), log).then_some(synced_end)
    }

    /// Locks the role for reading. Fails unless this replica follows in `leader_epoch`.
    pub(super) fn follows(&self, leader_epoch: LeaderEpoch) -> Result<RwLockReadGuard<'_, RoleState>, ReplicaError> {
        let role = self.role.read();
        if matches!(role.role, Role::Follower(_)) && role.leader_epoch == leader_epoch {
            Ok(role)
        } else {
            Err(ReplicaError::NotLeaderOrFollower)
        }
    }
}
