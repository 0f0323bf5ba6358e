//! Log compaction on one replica: the range that it may clean, and the repair of damaged batches
//! between replicas that have cleaned differently.
//!
//! A log's *basis* is the position below which later records have superseded earlier ones
//! (`horizon.rs`).

use super::{Partition, Role};
use crate::error::ReplicaError;
use crate::message::RUN_BYTES_MAX;
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{
    CleanerBacklog, CleanerBounds, CleanerPass, CleanerPolicy, CompactionState, PartitionLog, PeerBatch, RepairError,
    RepairOutcome, StorageError,
};
use std::collections::BTreeMap;

/// A replica's versions of some batches, as [`PartitionLog::read_for_repair`] returns them.
pub(crate) struct BatchVersions {
    /// Never empty.
    pub batches: Vec<Result<Option<Bytes>, StorageError>>,
    pub state: CompactionState,
}

impl Partition {
    /// How much there is to clean. **Blocks** (may read).
    pub(crate) fn cleaner_backlog(&self, policy: &CleanerPolicy) -> Result<CleanerBacklog, StorageError> {
        let log = self.log();
        let now_ms = self.context.clock.wall_ms();
        log.cleaner_backlog(&self.policy_at(policy, now_ms), self.cleaner_bounds(&log), now_ms)
    }

    /// See [`PartitionLog::start_delete_retention`].
    pub(crate) fn start_delete_retention(&self, policy: &CleanerPolicy) -> Result<(), StorageError> {
        self.log().start_delete_retention(policy, self.context.clock.wall_ms())
    }

    /// Starts a pass whose key map takes at most `map_bytes`. Returns `None` if nothing can be
    /// cleaned now. **Blocks** (reads).
    pub(crate) fn begin_cleaning(
        &self,
        policy: &CleanerPolicy,
        map_bytes: usize,
    ) -> Result<Option<CleanerPass>, StorageError> {
        let _truncation = self.truncation.lock();
        let log = self.log();
        let (role, _) = self.role();
        // A pass would replace the basis, and so hide that an unclean election has removed it.
        if role == Role::Offline || !log.holds_basis() || self.is_diverged() {
            return Ok(None);
        }
        let now_ms = self.context.clock.wall_ms();
        let mut pass =
            log.begin_cleaning(&self.policy_at(policy, now_ms), self.cleaner_bounds(&log), map_bytes, now_ms)?;
        if let (Some(pass), Some(prefix)) = (&mut pass, &self.compaction.lock().clean_prefix) {
            prefix.skip_in(pass);
        }
        Ok(pass)
    }

    /// The policy to apply at `now_ms`. While the node distrusts its wall clock, nothing ends by
    /// time.
    fn policy_at(&self, policy: &CleanerPolicy, now_ms: i64) -> CleanerPolicy {
        let mut policy = *policy;
        if !self.context.stalls.clock().trusts(now_ms) {
            policy.delete_retention_ms = i64::MAX;
            policy.max_lag_ms = i64::MAX;
            if policy.segment_ms > 0 {
                policy.segment_ms = i64::MAX;
            }
            if policy.min_lag_ms > 0 {
                policy.min_lag_ms = i64::MAX;
            }
        }
        policy
    }

    fn cleaner_bounds(&self, log: &PartitionLog) -> CleanerBounds {
        let high_watermark = if mutation!(CleanUncommitted) { log.offsets().synced_end } else { self.high_watermark() };
        let high_watermark = high_watermark.min(self.cleaner_limit(log));
        CleanerBounds { high_watermark, last_stable_offset: log.last_stable_offset(high_watermark) }
    }

    /// This replica's version of the committed batch that ends at `last_offset`. **Blocks.**
    pub(crate) fn batch_for_peer(
        &self,
        leader_epoch: LeaderEpoch,
        last_offset: i64,
    ) -> Result<PeerBatch, ReplicaError> {
        let state = self.compaction_state();
        let found = self.committed_batch(leader_epoch, last_offset)?;
        // The batch is only meaningful with the compaction state under which it was read.
        if self.compaction_state() != state {
            return Err(ReplicaError::OffsetNotAvailable);
        }
        // A read skips to the next batch. Below the basis, that means compaction removed this one.
        let is_later = RecordBatchHeader::parse(&found).is_ok_and(|header| header.base_offset > last_offset);
        let is_removed = is_later && last_offset < state.basis_offset;
        Ok(PeerBatch { batch: (!is_removed).then_some(found), state })
    }

    /// This replica's versions of the committed batches at the first of `last_offsets`. **Blocks.**
    pub(crate) fn run_for_peer(
        &self,
        leader_epoch: LeaderEpoch,
        last_offsets: &[i64],
    ) -> Result<BatchVersions, ReplicaError> {
        let log = self.log_in(leader_epoch)?;
        let state = log.compaction_state();
        let batches = match log.read_for_repair(last_offsets, self.high_watermark(), RUN_BYTES_MAX) {
            // The damage may concern only the first batch.
            Err(error @ (StorageError::Corrupt(_) | StorageError::NoIntactCopy(_))) => vec![Err(error)],
            read => read?,
        };
        // The leader epoch may have changed during the read, and with it the log's content.
        if self.log_in(leader_epoch)?.compaction_state() != state || batches.is_empty() {
            return Err(ReplicaError::OffsetNotAvailable);
        }
        Ok(BatchVersions { batches, state })
    }

    /// [`PartitionLog::repair_run`] for copies that were fetched in `leader_epoch`. **Blocks**
    /// (reads).
    pub(crate) fn repair_run(
        &self,
        leader_epoch: LeaderEpoch,
        copies: &BTreeMap<i64, Option<Bytes>>,
        peer_state: Option<CompactionState>,
    ) -> Result<Vec<Result<RepairOutcome, RepairError>>, RepairError> {
        let role = self.role.read();
        if role.role == Role::Offline || role.leader_epoch != leader_epoch {
            return Err(RepairError::NotDamaged);
        }
        role.log.repair_run(copies, self.high_watermark(), peer_state)
    }
}
