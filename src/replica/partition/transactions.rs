//! A leader's part in transactions: markers, verification guards, and the oldest open transaction.
//!
//! The rules are in the log: see `storage/verification.rs`.

use super::leader_ops::{AppendOutcome, AppendRequest, RequiredAcks};
use super::write_mode::{check_append, is_mirrored};
use super::{Partition, Role};
use crate::error::ReplicaError;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{
    AppendOrigin, CheckedAppendError, MarkerRules, TimestampType, TransactionCheck, VerificationGuard,
};
use std::time::Duration;

impl Partition {
    /// Appends a marker in `leader_epoch` (`NONE`: in any), also if the producer has no open
    /// transaction. It is acknowledged by the high watermark. Never blocks on the disk.
    #[doc(hidden)]
    pub fn append_marker(
        &self,
        marker: TransactionMarker,
        rules: MarkerRules,
        leader_epoch: LeaderEpoch,
    ) -> Result<AppendOutcome, ReplicaError> {
        let how = AppendRequest {
            acks: RequiredAcks::All,
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Coordinator,
            leader_epoch,
        };
        let batch = marker.to_batch(self.context.clock.wall_ms()).into_bytes();
        self.append_checked(batch, how, TransactionCheck::Marker(rules)).map_err(CheckedAppendError::flatten)
    }

    /// The guard to take before the coordinator verifies a transactional batch, or `None` if the
    /// producer's transaction is open here. Fails for a stale producer epoch, and on a follower.
    #[doc(hidden)]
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

    /// Records that a batch was not verified or admitted. If `error` is retriable, the batches that
    /// its producer has pipelined behind it get the same error.
    #[doc(hidden)]
    pub fn note_unverified(&self, batch: &RecordBatchHeader, error: &ReplicaError) {
        // As in an append, a retry of the refused batch starts a new count of those behind it.
        if self.refused.refusal_before(batch.into(), || self.log()).is_none() {
            self.refused.note(batch.into(), error);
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
