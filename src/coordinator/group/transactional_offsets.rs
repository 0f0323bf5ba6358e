//! Offsets that a transaction commits (KIP-447).
//!
//! # States of a transactional offset
//!
//! | from | to | when |
//! |---|---|---|
//! | – | pending | the log accepts the batch of a TxnOffsetCommit |
//! | pending | the partition's offset | the producer's next marker is a commit |
//! | pending | dropped | the marker is an abort, or a later record of the partition takes effect |
//!
//! The later record can be a commit, or the tombstone of a deleted offset, group or topic.
//!
//! # Invariants
//! - OffsetFetch never returns a pending offset. With `require_stable` it does not return the older
//!   one either, from which a consumer would process the transaction's input again.
//! - A group with a pending offset exists, and neither it nor the older offset expires.
//! - Every marker passes through the shard (the partition's state in memory), so that state is the
//!   replay of the log.
//!
//! Kafka reports a partition as unstable until the marker even if a later commit has replaced the
//! pending offset. Here it is stable at once, because the marker can no longer change it.

use super::admission::admit;
use super::offset_rules::Committer;
use super::offset_store::OffsetStore;
use super::offsets::offset_of;
use super::records::{self, GroupChange};
use super::{GroupCoordinator, GroupShard, OffsetCommitRequest, PartitionErrors};
use crate::batch::encode_transactional_batch;
use crate::event_loop::{DirectAppend, DirectAppendError, DirectWrite};
use crate::replica_log::append_checked;
use crate::{CoordinatorError, Now, ReplicaLog};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_base::state_budget::Growth;
use rookery_protocol::batch::TransactionMarker;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::LeaderEpoch;
use rookery_replica::Partition;
use rookery_storage::{MarkerRules, TransactionCheck, Verification};
use std::sync::Arc;

/// A TxnOffsetCommit.
#[derive(Debug)]
pub struct TransactionalCommit {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub api_version: i16,
    /// In the form of a member's host.
    pub client_host: Arc<str>,
    pub offsets: OffsetCommitRequest,
}

impl GroupCoordinator<ReplicaLog> {
    /// The partition of `__consumer_offsets` that stores a group, if this broker leads it.
    pub fn replica_of(&self, group_id: &str) -> Result<Arc<Partition>, CoordinatorError> {
        self.replica(self.partition_for(group_id)?).ok_or(CoordinatorError::NotCoordinator)
    }

    fn replica(&self, partition: i32) -> Option<Arc<Partition>> {
        self.runtime.log(partition)?.partition(partition)
    }

    /// TxnOffsetCommit to the group's [replica](Self::replica_of). Returns when the pending offsets
    /// are below the high watermark. A transaction's first commit needs a `verification`.
    pub async fn commit_transactional_offsets(
        &self,
        replica: Arc<Partition>,
        commit: TransactionalCommit,
        verification: Option<Verification>,
    ) -> Result<PartitionErrors, ErrorCode> {
        let partition = replica.id().partition;
        let append = move |batch, epoch| append_checked(&replica, batch, epoch, TransactionCheck::Data(verification));
        self.runtime.write_directly(partition, offsets_write(commit, Box::new(append))).await
    }

    /// Writes a marker to a partition of `__consumer_offsets`, and returns when it is below the
    /// high watermark. Unless `leader_epoch` is `NONE`, the partition must be in that epoch. The
    /// errors are those of any other partition.
    pub(crate) async fn write_marker(
        &self,
        partition: i32,
        marker: TransactionMarker,
        rules: MarkerRules,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ErrorCode> {
        let replica = self.replica(partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let leader = replica.clone();
        let marker = move || leader.marker_to_write(marker, rules);
        let append = move |batch, epoch| {
            if leader_epoch != LeaderEpoch::NONE && leader_epoch != epoch {
                return Err(DirectAppendError::Refused(ErrorCode::NotLeaderOrFollower));
            }
            append_checked(&replica, batch, epoch, TransactionCheck::Marker(rules))
        };
        let written = self.runtime.write_directly(partition, marker_write(marker, Box::new(append))).await;
        written.map_err(|error| match error {
            ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress | ErrorCode::CoordinatorNotAvailable => {
                ErrorCode::NotLeaderOrFollower
            }
            error => error,
        })
    }
}

fn offsets_write(commit: TransactionalCommit, append: DirectAppend) -> DirectWrite<GroupShard, PartitionErrors> {
    DirectWrite {
        record_bytes: Some(commit.offsets.record_bytes()),
        prepare: Box::new(move |shard: &GroupShard, now| shard.prepare_transactional_commit(now, commit)),
        append,
    }
}

/// Builds the write of a marker. `marker` is called right before the append.
fn marker_write(
    marker: impl FnOnce() -> TransactionMarker + Send + 'static,
    append: DirectAppend,
) -> DirectWrite<GroupShard, ()> {
    let prepare = move |_: &GroupShard, now: Now| Ok((Some(marker().to_batch(now.unix_ms).into_bytes()), ()));
    DirectWrite { record_bytes: None, prepare: Box::new(prepare), append }
}

impl GroupShard {
    /// Validates a commit, and returns its batch and its response.
    fn prepare_transactional_commit(
        &self,
        now: Now,
        commit: TransactionalCommit,
    ) -> Result<(Option<Bytes>, PartitionErrors), ErrorCode> {
        let TransactionalCommit { producer_id, producer_epoch, api_version, client_host, offsets } = commit;
        if !mutation!(FencedMemberCommitsOffsets) {
            self.check_committer(&Committer { transactional: true, api_version, commit: &offsets })?;
        }
        self.check_fences(&offsets, &client_host)?;
        self.admit_pending_offsets(&offsets)?;
        let mut written = Vec::new();
        let mut result = Vec::with_capacity(offsets.topics.len());
        for topic in offsets.topics {
            let mut errors = Vec::with_capacity(topic.partitions.len());
            for offset in topic.partitions {
                let too_large = self.is_metadata_too_large(&offset.metadata);
                errors.push((offset.partition, too_large.then_some(CoordinatorError::OffsetMetadataTooLarge)));
                if !too_large {
                    written.push(records::encode(&GroupChange::Offset {
                        group_id: offsets.group_id.clone(),
                        topic: topic.name.clone(),
                        partition: offset.partition,
                        value: Some(offset_of(offset, topic.topic_id, now, None)),
                    }));
                }
            }
            result.push((topic.name, errors));
        }
        let encode = || encode_transactional_batch(producer_id, producer_epoch, &written, now.unix_ms);
        Ok(((!written.is_empty()).then(encode), result))
    }

    /// Applies the memory limit to pending offsets, which always need memory. Those that only
    /// replace committed ones free it at the marker, so they may use the last reserve: running
    /// applications continue at the limit.
    fn admit_pending_offsets(&self, commit: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        let mut bytes = OffsetStore::transaction_bytes();
        let mut growth = Growth::Member;
        for topic in &commit.topics {
            for offset in topic.partitions.iter().filter(|offset| !self.is_metadata_too_large(&offset.metadata)) {
                bytes += OffsetStore::pending_bytes(&commit.group_id, &topic.name, &offset.metadata);
                if self.offsets.growth_bytes(&commit.group_id, &topic.name, offset.partition, &offset.metadata) > 0 {
                    growth = Growth::Existing;
                }
            }
        }
        if admit(self.account.budget(), &commit.group_id, growth, bytes) {
            return Ok(());
        }
        Err(if growth == Growth::Member {
            ErrorCode::CoordinatorLoadInProgress
        } else {
            ErrorCode::InvalidCommitOffsetSize
        })
    }

    /// Applies one record of a transactional batch. Such a batch holds only offsets.
    pub(super) fn hold_offset(&mut self, producer_id: i64, change: GroupChange) {
        let GroupChange::Offset { group_id, topic, partition, value: Some(value) } = change else { return };
        let group_id = self.groups.shared_id(&group_id);
        if !self.groups.contains(&group_id) {
            self.create_simple_group(&group_id, None);
        }
        self.offsets.write_pending(producer_id, &group_id, &topic, partition, value);
        self.report_usage();
    }

    /// Applies a marker, and returns the offsets that took effect.
    pub(super) fn end_transaction(&mut self, producer_id: i64, commit: bool) -> Vec<GroupChange> {
        let changes = self.offsets.end_transaction(producer_id, commit || mutation!(AbortCommitsOffsets));
        self.report_usage();
        changes
    }
}

#[cfg(test)]
pub(super) mod simulation;
#[cfg(test)]
mod tests;
