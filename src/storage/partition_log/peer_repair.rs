//! Repairs a damaged batch from a replica that may have compacted its log differently.
//!
//! | the peer's version | is taken if |
//! |---|---|
//! | has the checksum or the contents of the damaged batch | always |
//! | may hold records that this log has dropped | the peer is clean at least as far as this log, and the batch needs no marker |
//! | may lack records, or is removed | this log holds the peer's basis, and needs no tombstone or marker that may be missing |
//!
//! This log takes over the peer's basis and horizon first. An empty batch stands in for a removed
//! one until the next pass. A running pass ends, because it may already have filtered the batch.

use super::damage::RepairError;
use super::{LogState, PartitionLog, gap_batch};
use crate::CompactionState;
use crate::checksum::{BATCH_PREFIX, batch_crc};
use bytes::Bytes;
use rookery_base::planted::planted;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::LeaderEpoch;
use std::sync::Arc;

/// Another replica's version of a committed batch.
pub struct PeerBatch {
    /// `None` if compaction has removed it.
    pub batch: Option<Bytes>,
    /// The state of that replica's log.
    pub state: CompactionState,
}

/// The result of a repair with an intact copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repaired {
    Queued,
    /// The copy could revive or lose records. It may fit after either replica has caught up.
    Incompatible,
}

impl CompactionState {
    /// No record depends on a tombstone or marker below this offset.
    fn resolved_end(self) -> i64 {
        self.clean_offset.max(self.horizon)
    }

    /// The clean offset that a peer must reach before a log in this state takes its version of the
    /// batch at `last_offset`, if it is below that.
    pub fn awaited_from(self, peer: &PeerBatch, last_offset: i64) -> Option<i64> {
        let may_revive = last_offset < self.resolved_end()
            && peer.state.resolved_end() < self.resolved_end()
            && !planted!(RepairFromLessCleaned);
        // This log may have no aborted index entry for it.
        let header = peer.batch.as_ref().and_then(|batch| RecordBatchHeader::parse(batch).ok());
        let needs_marker = last_offset < self.basis_offset
            && header.is_some_and(|header| header.is_transactional() && !header.is_control())
            && !planted!(RepairWithTransactionalBatch);
        (may_revive || needs_marker).then(|| self.resolved_end().max(last_offset.saturating_add(1)))
    }
}

impl LogState {
    fn holds_basis_of(&self, state: CompactionState) -> bool {
        let has_epoch =
            || self.epochs.epoch_of(state.basis_offset - 1).is_none_or(|epoch| epoch.0 == state.basis_epoch);
        state.basis_offset <= self.log_start || (state.basis_offset <= self.log_end && has_epoch())
    }

    fn can_take(&self, peer: &PeerBatch, last_offset: i64) -> bool {
        let own = self.compaction_state();
        let has_same_history = own.lineage == peer.state.lineage
            && self.holds_basis_of(own)
            && (self.holds_basis_of(peer.state) || planted!(RepairWithoutBasis));
        let may_lack_tombstone = (own.resolved_end()..peer.state.horizon).contains(&last_offset);
        has_same_history && !may_lack_tombstone && own.awaited_from(peer, last_offset).is_none()
    }
}

impl PartitionLog {
    /// Whether the log holds all the records because of which others were removed from it. A copy
    /// in progress does not, nor does a log that an unclean election has cut short.
    pub fn holds_basis(&self) -> bool {
        let state = self.state.lock();
        state.holds_basis_of(state.compaction_state())
    }

    /// [`repair`](Self::repair) for logs that may be compacted. **Blocks** (reads).
    pub fn repair_from(
        self: &Arc<Self>,
        last_offset: i64,
        committed_end: i64,
        peer: &PeerBatch,
    ) -> Result<Repaired, RepairError> {
        let _removal = self.removal.lock();
        let state = self.state.lock();
        let is_compacted = last_offset < state.compaction_state().basis_offset.max(peer.state.basis_offset);
        if is_compacted && state.step_in_flight().is_some() {
            return Ok(Repaired::Incompatible);
        }
        let can_take = state.can_take(peer, last_offset);
        let epoch = state.epochs.epoch_of(last_offset).ok_or(RepairError::NotDamaged)?;
        let place = state.disk_pass(last_offset, last_offset + 1);
        drop(state);
        if let Some(copy) = &peer.batch
            && (!is_compacted || self.read_disk(&place, 0)?.iter().any(|stored| is_same(&stored.batch, copy)))
        {
            return self.queue_repair(last_offset, committed_end, copy, false).map(|()| Repaired::Queued);
        }
        if !can_take {
            return Ok(Repaired::Incompatible);
        }

        self.update_compaction_state(|own, _| {
            own.horizon = own.horizon.max(peer.state.horizon.min(own.clean_offset));
            if peer.state.basis_offset > own.basis_offset && !planted!(RepairWithoutBasis) {
                own.basis_offset = peer.state.basis_offset;
                own.basis_epoch = peer.state.basis_epoch;
            }
        })?;
        self.state.lock().truncations += u64::from(!planted!(ContinuePassAfterRepair));
        let copy = peer.batch.clone().map_or_else(|| empty_batch(last_offset, epoch), Ok)?;
        // If the damaged batch was an abort marker, its index entry must not outlive it.
        let is_marker = RecordBatchHeader::parse(&copy).is_ok_and(|header| header.is_control());
        self.queue_repair(last_offset, committed_end, &copy, !is_marker)?;
        Ok(Repaired::Queued)
    }
}

fn is_same(damaged: &[u8], copy: &[u8]) -> bool {
    damaged.len() == copy.len()
        && (batch_crc(damaged) == batch_crc(copy) || damaged.get(BATCH_PREFIX..) == copy.get(BATCH_PREFIX..))
}

fn empty_batch(offset: i64, epoch: LeaderEpoch) -> Result<Bytes, RepairError> {
    let batch = gap_batch(offset..offset + 1, epoch).map_err(|error| RepairError::WrongCopy(error.to_string()))?;
    Ok(batch.into_bytes())
}
