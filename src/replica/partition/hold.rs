//! Decides whether a follower may remove records that its leader lacks. From `metadata.version` 7.
//!
//! | the records | the follower |
//! |---|---|
//! | include a committed one, and no unclean election follows it | *holds*: keeps its log and copies nothing |
//! | include a committed one, or the follower is outside the ISR | has them saved to a file, then truncates |
//! | otherwise | truncates |
//!
//! The known high watermark lags, so an acknowledged record can lie above it. Hence the second row
//! covers every follower outside the ISR. A member of the ISR has matched its leader since both
//! last started, so ordinary failover waits for no file.
//!
//! The removed records are the log's *tail*. A hold is stored in the log. It ends when the replica
//! leads, matches a leader, or has saved and removed the records. `replica_manager/diverged.rs`
//! writes the files and reports holds.
//!
//! # Invariants
//!
//! 1. The stored high watermark falls only with a truncation, and covers only committed records.
//! 2. A follower removes an acknowledged record only after it is in a synced file. The exception is
//!    a record below the leader's log start in a log that is not held: it cannot be compared.
//! 3. No replica holds unless a disk was rolled back. Every leader since the last unclean election
//!    has each committed record of that or a later epoch, and all before it. So the epoch that
//!    counts is that of the last committed record, not of the last record.
//! 4. A held log is not compacted, trimmed, restarted or replaced. Only its topic's deletion
//!    deletes it.

use super::{Partition, Role, RoleState};
use crate::error::ReplicaError;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_storage::saved_tails::format::TailHeader;
use rookery_storage::{OffsetAndEpoch, PartitionLog, StorageError};
use std::sync::atomic::Ordering::Relaxed;

/// The records that a follower has to save before it removes them.
pub(super) struct PendingTail {
    header: TailHeader,
    is_saved: bool,
}

impl PendingTail {
    fn ends_at(&self, end: OffsetAndEpoch) -> bool {
        self.header.end_offset == end.offset && self.header.last_epoch == end.epoch
    }
}

impl Partition {
    /// Runs `remove` if the rules allow it. The leader lacks the records from `from` on; `None` is
    /// a restart for which it has found no divergence. The log must end at `expected_end`.
    pub(super) fn remove_if_permitted<T>(
        &self,
        role: &RoleState,
        expected_end: OffsetAndEpoch,
        from: Option<i64>,
        remove: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<T, ReplicaError> {
        let log = &role.log;
        let held_from = log.held_from();
        let Some(from) = from.or(held_from).filter(|_| self.context.keeps_diverged_records()) else {
            return Ok(remove()?);
        };
        let (offsets, end) = log.position();
        if end != expected_end {
            return Err(StorageError::EndMoved { expected: expected_end, end }.into());
        }
        let high_watermark = self.high_watermark().max(log.stored_high_watermark());
        let is_committed = from < high_watermark;
        // The leader's log start may have passed the divergence since the hold began.
        let from = held_from.filter(|_| is_committed).map_or(from, |held| held.min(from)).max(offsets.log_start);
        // Evidence: a member of the ISR differs from its leader only in uncommitted records.
        if from >= end.offset || (role.is_in_isr && !is_committed) {
            return Ok(remove()?);
        }
        let image = self.context.image.load_full();
        // The image is replaced before the roles, and this replica may have won that election.
        if image.topics.unclean_epoch(self.id) > Some(role.leader_epoch) {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        if is_committed && !is_loss_accepted(&image, log, high_watermark) && !mutation!(TruncateCommitted) {
            if held_from != Some(from) {
                log.hold(from, high_watermark)?;
            }
            *self.pending_tail.lock() = None;
            self.context.diverged.add(self.id);
            return Err(ReplicaError::RemovalDeferred);
        }
        let header = tail_header(&image, log, from, high_watermark);
        if !self.request_save(header, end) && !mutation!(TruncateUnsaved) {
            self.context.diverged.add(self.id);
            return Err(ReplicaError::RemovalDeferred);
        }
        // Evidence: the leader's epochs show that it lacks these records, and they are saved.
        let removed = remove()?;
        *self.pending_tail.lock() = None;
        if is_committed {
            log.release();
        }
        Ok(removed)
    }

    /// Requests that a tail is saved, and returns whether it is saved already.
    pub(super) fn request_save(&self, header: TailHeader, end: OffsetAndEpoch) -> bool {
        let mut pending = self.pending_tail.lock();
        // Discard an earlier request that does not cover these records, or is of the other kind.
        pending.take_if(|tail| {
            !tail.ends_at(end)
                || tail.header.start_offset > header.start_offset
                || tail.header.is_set_aside != header.is_set_aside
        });
        pending.get_or_insert_with(|| Box::new(PendingTail { header, is_saved: false })).is_saved
    }

    /// Ends a hold or a pending save, because this replica leads, or its log is a prefix of its
    /// leader's.
    pub(super) fn end_divergence(&self, role: &RoleState) {
        *self.pending_tail.lock() = None;
        role.log.release();
    }

    /// The tail for which a truncation waits. Its times are not set.
    pub(crate) fn tail_to_save(&self) -> Option<TailHeader> {
        let end = self.log().end();
        let pending = self.pending_tail.lock();
        pending.as_ref().filter(|tail| !tail.is_saved && tail.ends_at(end)).map(|tail| tail.header.clone())
    }

    /// Records that a result of [`tail_to_save`](Self::tail_to_save) is in a synced file.
    pub(crate) fn tail_saved(&self, header: &TailHeader) {
        if let Some(tail) = self.pending_tail.lock().as_mut().filter(|tail| tail.header == *header) {
            tail.is_saved = true;
        }
    }

    /// `None` if no truncation waits for a file; otherwise whether that file is complete.
    pub(crate) fn is_tail_saved(&self) -> Option<bool> {
        self.pending_tail.lock().as_ref().map(|tail| tail.is_saved)
    }

    /// The leader with which this follower must be compared before it fetches
    /// (`replica_manager/reused_epochs.rs`).
    pub(crate) fn uncompared_leader(&self) -> Option<(NodeId, LeaderEpoch)> {
        let role = self.role.read();
        let image = self.context.image.load();
        image.cluster.history().recovery()?;
        let unclean_epoch = image.topics.unclean_epoch(self.id)?;
        if !matches!(role.role, Role::Follower(_))
            || role.leader == NodeId::NONE
            || self.compared_in.load(Relaxed) >= unclean_epoch.0
        {
            return None;
        }
        let is_candidate = role.is_in_isr || role.elr.contains(&self.context.node);
        // An electable replica needs no comparison, nor does a log whose last record does not
        // precede the unclean election.
        if is_candidate || !(0..unclean_epoch.0).contains(&role.log.end().epoch.0) {
            self.compared_in(role.leader_epoch);
            return None;
        }
        Some((role.leader, role.leader_epoch))
    }

    /// Records that the log needs no further comparison with the leader of `leader_epoch`.
    pub(crate) fn compared_in(&self, leader_epoch: LeaderEpoch) {
        self.compared_in.fetch_max(leader_epoch.0, Relaxed);
    }

    /// Whether the log is held, or waits for its tail to be saved and removed.
    pub(crate) fn is_diverged(&self) -> bool {
        self.is_tail_saved().is_some() || self.log().held_from().is_some()
    }
}

/// Whether an unclean election follows the last committed record, or that record is unknown.
pub(crate) fn is_loss_accepted(image: &MetadataImage, log: &PartitionLog, high_watermark: i64) -> bool {
    let unclean_epoch = image.topics.unclean_epoch(log.topic_id_partition());
    // A mirror's log may start inside a batch that is not committed.
    if image.mirrors().history(log.topic_id_partition()).is_some() && high_watermark <= log.offsets().log_start {
        return true;
    }
    log.epoch_of(high_watermark - 1).is_none_or(|epoch| unclean_epoch > Some(epoch))
}

/// Whether a log is held, and no unclean election has chosen a side yet.
pub(crate) fn awaits_election(image: &MetadataImage, log: &PartitionLog) -> bool {
    log.held_from().is_some() && !is_loss_accepted(image, log, log.stored_high_watermark())
}

/// Describes the local records from `start_offset` to the log end. The times are not set.
pub(crate) fn tail_header(
    image: &MetadataImage,
    log: &PartitionLog,
    start_offset: i64,
    high_watermark: i64,
) -> TailHeader {
    let id = log.topic_id_partition();
    let end = log.end();
    let start_offset = start_offset.max(log.local_start());
    let topic = image.topics.by_id(id.topic_id).map_or_else(|| id.topic_id.to_string(), |topic| topic.name.to_string());
    TailHeader {
        topic,
        id,
        start_offset,
        end_offset: end.offset,
        last_epoch: end.epoch,
        high_watermark,
        saved_ms: 0,
        retention_ms: None,
        is_set_aside: false,
    }
}
