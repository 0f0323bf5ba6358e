//! A leader's operations for a *mirror*, which copies topics from another cluster, its *source*.
//! `storage/partition_log/mirrored.rs` has the log's rules.
//!
//! Each change fails with NOT_LEADER_OR_FOLLOWER or a leader epoch error unless this replica leads
//! in the given leader epoch, with a write mode that allows the change. A caller waits for
//! replication with [`Partition::watch_high_watermark`], and then reads the position again.

use super::log_starts::LogStartReads;
use super::write_mode::is_mirrored;
use super::{Partition, RoleState};
use crate::error::ReplicaError;
use crate::leader::high_watermark::HighWatermark;
use crate::leader::state::LeaderState;
use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use rookery_base::mutation::mutation;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::mirror::WriteMode;
use rookery_storage::{LogOffsets, ReadLimit, gap_batch};

/// The state of a leader's log, as a mirror needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorPosition {
    pub leader_epoch: LeaderEpoch,
    /// No append that another mode allowed is still in progress.
    pub write_mode: WriteMode,
    pub log_start: i64,
    pub log_end: i64,
    /// Below `log_start` until the ISR has restarted an empty log at that offset too.
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// The transactions without a marker below `log_end`.
    pub open_transactions: u32,
}

impl Partition {
    /// The state of the log, or `None` unless this replica leads and holds its lease. A leader has
    /// applied all truncations.
    pub fn mirror_position(&self) -> Option<MirrorPosition> {
        let now = self.context.clock.now();
        let role = self.role.read();
        self.check_leads(&role, LeaderEpoch::NONE, now).ok()?;
        let mut high_watermark = self.high_watermark();
        let open_transactions = if mutation!(SkipMirrorAbortMarkers) { 0 } else { role.log.open_transactions() };
        let LogOffsets { log_start, log_end, synced_end } = role.log.offsets();
        // An empty log's own high watermark jumps to the offset at which it restarts. Report only
        // what the ISR has reached.
        if log_start == log_end && is_mirrored(role.write_mode) {
            let mut replicated = HighWatermark::default();
            self.with_leader(|leading| leading.advance(&mut replicated, synced_end, log_end, now));
            high_watermark = replicated.offset();
        }
        Some(MirrorPosition {
            leader_epoch: role.leader_epoch,
            write_mode: role.write_mode,
            log_start,
            log_end,
            high_watermark,
            last_stable_offset: role.log.last_stable_offset(high_watermark),
            open_transactions: u32::try_from(open_transactions).unwrap_or(u32::MAX),
        })
    }

    /// Queues a copy of the source's batches, up to the first partial or invalid one, and returns
    /// the new log end offset. Never blocks on the disk. An error changes nothing:
    ///
    /// | error | cause |
    /// |---|---|
    /// | `Append(CorruptBatch)`, `Append(InvalidBatch)` | the first batch cannot be stored |
    /// | `Append(NotAtLogEnd)` | a batch overlaps the log or the previous batch |
    /// | `Storage(EndMoved)` | the log does not end at `expected_log_end` |
    /// | `NotEnoughReplicas`, `ShortOfSpace`, `Storage(QueueFull)` | retriable, as for a produce |
    pub fn append_mirrored(
        &self,
        records: Bytes,
        leader_epoch: LeaderEpoch,
        expected_log_end: i64,
    ) -> Result<i64, ReplicaError> {
        let role = self.fetches_source(leader_epoch)?;
        if self.context.disk_space_of(&role.log) != DiskSpace::Ample {
            return Err(ReplicaError::ShortOfSpace);
        }
        if self.activate().leading.as_ref().is_none_or(LeaderState::is_under_min_isr) {
            return Err(ReplicaError::NotEnoughReplicas);
        }
        let now_ms = self.context.clock.wall_ms();
        let log_end = role.log.append_mirrored(&records, role.leader_epoch, expected_log_end, now_ms)?;
        drop(role);
        self.meter.received(records.len());
        self.context.events.log_end_moved(self.id);
        Ok(log_end)
    }

    /// Advances the log end to `end` with an empty batch, where the source has no records.
    pub fn append_mirrored_gap(
        &self,
        end: i64,
        leader_epoch: LeaderEpoch,
        expected_log_end: i64,
    ) -> Result<i64, ReplicaError> {
        // A batch spans at most `i32::MAX` offsets.
        let start = expected_log_end.max(end.saturating_sub(i32::MAX.into()));
        self.append_mirrored(gap_batch(start..end, leader_epoch)?.into_bytes(), leader_epoch, expected_log_end)
    }

    /// Advances the log start towards the source's, at most to the high watermark. If `offset` is
    /// above the log end, the log restarts there without records. **Blocks** (reads).
    pub fn follow_source_log_start(&self, offset: i64, leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        let start = offset.min(self.high_watermark());
        let log = self.log();
        let reads = if offset > log.end().offset { LogStartReads::default() } else { log.read_for_log_start(start) };
        let truncation = self.truncation.lock();
        let role = self.fetches_source(leader_epoch)?;
        let end = role.log.end();
        drop(self.activate());
        if offset > end.offset {
            let size = role.log.size_bytes();
            role.log.restart_mirrored(offset, role.leader_epoch, end)?;
            self.context.note_deleted(size);
            self.activate().high_watermark.advance(offset);
        } else {
            self.context.note_deleted(role.log.advance_log_start(start, reads)?);
        }
        drop(role);
        drop(truncation);
        if offset > end.offset {
            self.context.events.log_end_moved(self.id);
        }
        self.log_start_moved();
        Ok(())
    }

    /// Queues an abort marker for each open transaction, and returns the new log end offset. Needs
    /// [`WriteMode::Switching`]. Never blocks on the disk.
    pub fn abort_mirrored_transactions(&self, leader_epoch: LeaderEpoch) -> Result<i64, ReplicaError> {
        let role = self.leads_with(leader_epoch, |mode| mode == WriteMode::Switching)?;
        drop(self.activate());
        let log_end = role.log.abort_open_transactions(role.leader_epoch, self.context.clock.wall_ms())?;
        drop(role);
        self.context.events.log_end_moved(self.id);
        Ok(log_end)
    }

    /// The batch at the log end, committed or not. If it has no records, the source may not have
    /// it. **Blocks** (reads).
    pub fn last_batch(&self, leader_epoch: LeaderEpoch) -> Result<Option<Bytes>, ReplicaError> {
        let log = self.log_as_leader(leader_epoch)?;
        let LogOffsets { log_start, log_end, .. } = log.offsets();
        let mut read = log.read(log_start.max(log_end - 1), log_end, ReadLimit { max_bytes: 0, at_least_one: true })?;
        // A former leader may have truncated meanwhile.
        self.log_as_leader(leader_epoch)?;
        Ok(read.batches.pop())
    }

    /// Locks the role for reading. Fails unless this replica leads and is copying from the source.
    fn fetches_source(&self, leader_epoch: LeaderEpoch) -> Result<RwLockReadGuard<'_, RoleState>, ReplicaError> {
        self.leads_with(leader_epoch, |mode| matches!(mode, WriteMode::Mirrored { is_fetching: true, .. }))
    }

    /// Locks the role for reading. Fails unless this replica leads with an allowed write mode.
    pub(super) fn leads_with(
        &self,
        leader_epoch: LeaderEpoch,
        is_allowed: fn(WriteMode) -> bool,
    ) -> Result<RwLockReadGuard<'_, RoleState>, ReplicaError> {
        let role = self.role.read();
        self.check_leads(&role, leader_epoch, self.context.clock.now())?;
        if is_allowed(role.write_mode) { Ok(role) } else { Err(ReplicaError::NotLeaderOrFollower) }
    }
}
