//! A leader's part in transactions: markers, verification guards, and the oldest open transaction.
//!
//! The rules are in the log: see `storage/verification.rs`.
//!
//! # Lost markers
//!
//! A log that has lost records may lack the marker of a transaction that is open in it. The
//! producer's next commit would then commit those records too, even if they were aborted.
//!
//! | the open transaction | further writes | a commit marker |
//! |---|---|---|
//! | precedes an unclean election, in the same producer epoch | refused | commits; the coordinator checks first, and aborts instead |
//! | precedes one, or an election of a sole replica, in an older producer epoch | refused | aborts |
//!
//! A refused producer aborts, which ends the open transaction. A sole replica's rollback can go
//! unnoticed. One of several may just be deposed, and must not fail its producers.

use super::leader_ops::{AppendOutcome, AppendRequest, RequiredAcks};
use super::write_mode::{check_append, is_mirrored};
use super::{Partition, Role, RoleState};
use crate::error::ReplicaError;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{
    AppendOrigin, CheckedAppendError, MarkerRules, TimestampType, TransactionCheck, VerificationGuard,
};
use std::time::Duration;

/// Why a write must not join its producer's open transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LostMarker {
    Possible,
    /// A coordinator begins a transaction only after all markers of the previous one were written.
    Certain,
}

impl Partition {
    /// Whether the producer's open transaction may have lost its marker, by the table in the module
    /// docs. `epoch` is the producer epoch of the transaction that writes now.
    pub(super) fn lost_marker(&self, role: &RoleState, producer_id: i64, epoch: i16) -> Option<LostMarker> {
        let (open_epoch, written_in) = role.log.open_transaction_epochs(producer_id)?;
        if written_in >= role.leader_epoch || epoch < open_epoch {
            return None;
        }
        let image = self.context.image.load();
        let is_unclean = image.topics.unclean_epoch(self.id) > Some(written_in);
        if epoch == open_epoch {
            return is_unclean.then_some(LostMarker::Possible);
        }
        let is_sole = image.partition(self.id).is_some_and(|partition| partition.replicas.len() == 1);
        (is_unclean || is_sole).then_some(LostMarker::Certain)
    }

    /// The producer ids whose open transaction was last written before `unclean_epoch`. Fails
    /// unless this replica leads in `leader_epoch`.
    pub fn open_transactions_before(
        &self,
        unclean_epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
    ) -> Result<Vec<i64>, ReplicaError> {
        let role = self.role.read();
        self.check_leads(&role, leader_epoch, self.context.clock.now())?;
        let mut ids = role.log.open_transaction_producers();
        ids.retain(|id| {
            role.log.open_transaction_epochs(*id).is_some_and(|(_, written_in)| written_in < unclean_epoch)
        });
        Ok(ids)
    }

    /// The end of the records that precede the last unclean election, if the log still has any.
    pub fn unclean_end(&self) -> Option<i64> {
        let unclean_epoch = self.context.image.load().topics.unclean_epoch(self.id)?;
        let log = self.log();
        let offsets = log.offsets();
        let epochs = log.epochs();
        let later = epochs.entries().iter().find(|entry| entry.epoch >= unclean_epoch);
        Some(later.map_or(offsets.log_end, |entry| entry.start_offset)).filter(|end| *end > offsets.log_start)
    }

    /// Turns a commit into an abort if the open records belong to an earlier transaction.
    pub fn marker_to_write(&self, mut marker: TransactionMarker, rules: MarkerRules) -> TransactionMarker {
        let producer_id = marker.producer_id;
        let epoch = marker.producer_epoch.saturating_sub(i16::from(rules.bumps_epoch));
        if marker.committed && self.lost_marker(&self.role.read(), producer_id, epoch) == Some(LostMarker::Certain) {
            // Evidence: by their producer epoch, none of the open records belongs to this commit.
            tracing::warn!(partition = %self.id, producer_id, "aborting an earlier transaction whose marker was lost");
            marker.committed = false;
        }
        marker
    }

    /// Appends a marker in `leader_epoch` (`NONE`: in any), also if the producer has no open
    /// transaction. It is acknowledged by the high watermark. Never blocks on the disk.
    pub fn append_marker(
        &self,
        marker: TransactionMarker,
        rules: MarkerRules,
        leader_epoch: LeaderEpoch,
    ) -> Result<AppendOutcome, ReplicaError> {
        let request = AppendRequest {
            acks: RequiredAcks::All,
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Coordinator,
            leader_epoch,
        };
        let batch = self.marker_to_write(marker, rules).to_batch(self.context.clock.wall_ms()).into_bytes();
        self.append_checked(batch, request, TransactionCheck::Marker(rules)).map_err(CheckedAppendError::flatten)
    }

    /// The guard to take before the coordinator verifies a transactional batch, or `None` if the
    /// producer's transaction is open here. Fails for a stale producer epoch, and on a follower.
    pub fn begin_verification(
        &self,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<Option<VerificationGuard>, ReplicaError> {
        let role = self.role.read();
        self.check_leads(&role, LeaderEpoch::NONE, self.context.clock.now())?;
        check_append(role.write_mode, AppendOrigin::Client)?;
        Ok(role.log.begin_verification(producer_id, producer_epoch, role.leader_epoch)?)
    }

    /// Records that a produce request has refused `batch` before its append. If `error` is
    /// retriable, the batches that its producer has pipelined behind it get the same error.
    pub fn record_refusal(&self, batch: &RecordBatchHeader, error: &ReplicaError) {
        // As in an append, a retry of the refused batch starts a new count of those behind it.
        if self.refused.error_if_held_up(batch.into(), || self.log()).is_none() {
            self.refused.record(batch.into(), error);
        }
    }

    /// `None` unless this replica leads and has an open transaction that is not mirrored.
    pub(crate) fn oldest_transaction_age(&self) -> Option<Duration> {
        let role = self.role.read();
        if role.role != Role::Leader || is_mirrored(role.write_mode) {
            return None;
        }
        let started_ms = role.log.oldest_transaction_started_ms()?;
        let age_ms = self.context.clock.wall_ms().saturating_sub(started_ms);
        Some(Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)))
    }
}
