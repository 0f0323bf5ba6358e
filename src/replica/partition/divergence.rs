//! Compares the position of a follower or a consumer with this replica's log (KIP-320, KIP-595).
//!
//! A position is an offset and the leader epoch of the record before it. Two logs that agree on one
//! position agree on all earlier records, including deleted ones. That matters after a deletion
//! too: the log start and the producer state of a log both depend on records that it has deleted.
//!
//! # Invariants
//!
//! 1. A log keeps the epoch of the last record that it deleted, so that a position at its log start
//!    can be compared. A log lacks it if it restarted empty, or if an earlier release trimmed it.
//! 2. A follower counts only at a position that was compared, or with an empty log at the leader's
//!    log start, after [`drop_uncompared_transactions`]. Otherwise it restarts there
//!    ([`is_unverifiable`]). It holds no record at or above that offset, so it loses none.
//! 3. Exempt is a follower in the ISR or ELR, or one that already counts in this leader epoch. Only
//!    an unclean election changes committed history, and it leaves no such follower. It must not
//!    restart: elected during the copy, it would use offsets again.
//! 4. A consumer is never sent back to an offset below the log start.

use super::RoleState;
use crate::error::ReplicaError;
use crate::message::{DivergingEpoch, FetchPartition};
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_storage::{EpochEndOffset, LogOffsets, OffsetAndEpoch, PartitionLog, StorageError};

/// Where a reader's log leaves this one: its last epoch is missing here, or ends before
/// `fetch_offset`.
pub(crate) fn diverges(
    log: &PartitionLog,
    fetch_offset: i64,
    last_fetched_epoch: LeaderEpoch,
) -> Option<DivergingEpoch> {
    if last_fetched_epoch == LeaderEpoch::NONE {
        return None;
    }
    let local = log.end_offset_for_epoch(last_fetched_epoch)?;
    let diverged = local.epoch < last_fetched_epoch || local.end_offset < fetch_offset;
    diverged.then_some(DivergingEpoch { epoch: local.epoch, end_offset: local.end_offset })
}

/// `None` if the follower can continue at its position; otherwise where it must truncate.
pub(super) fn check_follower_position(
    log: &PartitionLog,
    offsets: LogOffsets,
    requested: &FetchPartition,
) -> Result<Option<DivergingEpoch>, ReplicaError> {
    let LogOffsets { log_start, log_end, .. } = offsets;
    let diverging = diverges(log, requested.fetch_offset, requested.last_fetched_epoch);
    // Below the local start, the follower restarts from the bucket once it has no diverged records.
    if requested.fetch_offset < log_start
        || (diverging.is_none() && !(log.local_start()..=log_end).contains(&requested.fetch_offset))
    {
        return Err(ReplicaError::OffsetOutOfRange { offset: requested.fetch_offset, log_start, end: log_end });
    }
    Ok(diverging)
}

/// Where a consumer's position leaves the log, if it does. `end` is that of the position's epoch.
/// Deleted records are not compared.
pub(super) fn consumer_diverges(
    end: EpochEndOffset,
    log_start: i64,
    position: OffsetAndEpoch,
) -> Option<DivergingEpoch> {
    let found = DivergingEpoch { epoch: end.epoch, end_offset: end.end_offset.max(log_start) };
    let has_diverged = found.epoch < position.epoch || found.end_offset < position.offset;
    (has_diverged && position.offset >= log_start).then_some(found)
}

/// Whether one of the two logs lacks the epoch with which to compare a follower's position.
pub(super) fn is_unverifiable(log: &PartitionLog, requested: &FetchPartition) -> bool {
    let log_start = log.offsets().log_start;
    if requested.last_fetched_epoch == LeaderEpoch::NONE {
        requested.fetch_offset > log_start
    } else {
        requested.fetch_offset == log_start && log_start > 0 && log.epoch_of(log_start - 1).is_none()
    }
}

/// Drops the open transactions of a follower outside the ISR whose log is empty and has no epoch.
/// The leader may lack them, and then no marker ever ends them. Call this before a fetch sends the
/// position: the follower can join the ISR and be elected without handling the response.
pub(super) fn drop_uncompared_transactions(role: &RoleState) -> Result<(), StorageError> {
    if role.is_in_isr || role.leader == NodeId::NONE {
        return Ok(());
    }
    let (offsets, end) = role.log.position();
    let is_uncompared = end.epoch == LeaderEpoch::NONE && offsets.log_start == end.offset;
    if is_uncompared && role.log.oldest_transaction_started_ms().is_some() {
        role.log.truncate_fully_and_start_at(end.offset, end)?;
    }
    Ok(())
}
