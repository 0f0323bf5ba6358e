//! The logs that no replica uses any more, and the [`Proof`] that each needs to be deleted. No I/O.
//!
//! | a *retired* log | is compared with |
//! |---|---|
//! | its partition is no longer assigned to this broker | the leader |
//! | it has failed, and another broker leads without it | the leader |
//! | its replica is in sync in another directory | that replica's log |
//!
//! | the other log lacks | the retired log |
//! |---|---|
//! | nothing | is deleted |
//! | a committed record, and no unclean election follows it | is held |
//! | other records | saves them, and is deleted |
//!
//! A *held* log is kept as it is (`partition/hold.rs`), and the saved records are its *tail*.
//! `diverged.rs` sends the requests and writes the files. `reconcile/deletions.rs` deletes.
//!
//! # Invariants
//!
//! 1. A comparison covers the whole log: acknowledged records can lie above its high watermark.
//! 2. Its result counts only for the same open log, with the same end, while that is still retired.
//! 3. No proof is stored. After a restart or a reopen, the log is compared again.
//! 4. During a quorum recovery, only failed logs are retired.
//! 5. A tiered log also waits until the bucket has confirmed its records (`uploaded.rs`).
//! 6. A log may be the last intact copy. So it is deleted only after another copy has passed its
//!    checksums: a new replica's as it was copied (`new_copies.rs`), or else the leader's, which
//!    the leader reads for the comparison (`leader_epochs.rs`). While that copy is damaged, the log
//!    stays. Records that the other replica has left to the bucket have only the check of 5.

use rookery_base::mutation::mutation;
use rookery_raft::ids::{LeaderEpoch, NodeId, PartitionEpoch};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_raft::record::FeatureLevel;
use rookery_storage::{OffsetAndEpoch, PartitionLog};
use std::sync::Arc;

/// Why a log may be deleted. The fields are the end that the log had when it was compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// An operator deleted the topic; `strays.rs` explains how the broker knows.
    TopicDeleted,
    /// See [`InSyncRemoval`]. One of the added replicas has a new copy.
    RemovedInSync(OffsetAndEpoch),
    /// Before `metadata.version` 7, a leader cannot be compared and no tail can be saved.
    OtherLeader,
    /// The leader or an in-sync replica has every record, or has deleted it.
    Replicated(OffsetAndEpoch),
    /// The readable records that it lacks are in a synced file.
    TailSaved(OffsetAndEpoch),
    /// An operator has made such files expire at once.
    TailWaived(OffsetAndEpoch),
}

impl Proof {
    pub fn end(self) -> Option<OffsetAndEpoch> {
        match self {
            Self::TopicDeleted | Self::OtherLeader => None,
            Self::RemovedInSync(end) | Self::Replicated(end) | Self::TailSaved(end) | Self::TailWaived(end) => {
                Some(end)
            }
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::TopicDeleted => "its topic was deleted",
            Self::RemovedInSync(_) => "it was reassigned while in sync with the leader",
            Self::OtherLeader => "another broker leads",
            Self::Replicated(_) => "an in-sync replica has its records",
            Self::TailSaved(_) => "the records that the leader lacks are saved",
            Self::TailWaived(_) => "log.saved.tail.retention.ms discards the records that the leader lacks",
        }
    }
}

/// Why a log is retired.
pub(super) enum RetireReason {
    Unassigned,
    /// With the replica's high watermark, which the log can no longer store.
    Failed {
        high_watermark: i64,
    },
    Duplicate {
        used: Arc<PartitionLog>,
    },
}

impl RetireReason {
    /// Whether the log that takes over may lack uploaded records that `log` has.
    pub fn needs_bucket(&self, log: &PartitionLog) -> bool {
        !matches!(self, Self::Duplicate { used } if used.local_start() <= log.local_start())
    }

    /// A proof that needs neither a request nor a file.
    pub fn local_proof(&self, image: &MetadataImage, log: &PartitionLog) -> Option<Proof> {
        let state = image.partition(log.topic_id_partition()).filter(|_| log.held_from().is_none())?;
        let end = log.end();
        match self {
            Self::Duplicate { used } => {
                let is_covered = first_missing_in(used, log).is_none() || mutation!(DeleteUncoveredDuplicate);
                is_covered.then_some(Proof::Replicated(end))
            }
            Self::Unassigned if mutation!(DeleteRemovedUncompared) => Some(Proof::OtherLeader),
            Self::Failed { .. } if mutation!(LastCopyGivesUp) => Some(Proof::OtherLeader),
            _ if image.features.is_finalized(FeatureLevel::METADATA_7) => None,
            _ => state.has_leader().then_some(Proof::OtherLeader),
        }
    }
}

/// A replica was in one ISR with the new leader until the very change that removed it. That leader
/// then has every committed record, as in a failover, so an ordinary move saves no file.
pub(super) struct InSyncRemoval {
    /// The epoch of that change.
    pub partition_epoch: PartitionEpoch,
    /// The in-sync replicas that the reassignment has added.
    pub added: Vec<NodeId>,
}

impl InSyncRemoval {
    /// `None` unless the change from `old` to `new` has removed `node` in this way.
    pub fn between(old: &PartitionRegistration, new: &PartitionRegistration, node: NodeId) -> Option<Self> {
        let is_in_sync = new.partition_epoch == old.partition_epoch.next()
            && old.isr.contains(&node)
            && old.isr.contains(&new.leader);
        let added = old.adding.iter().copied().filter(|id| new.isr.contains(id)).collect();
        is_in_sync.then_some(Self { partition_epoch: new.partition_epoch, added })
    }
}

/// Whether another broker leads, and nothing relies on the positions that `node` reported up to the
/// leader epoch `since`.
pub(super) fn is_replaceable(state: &PartitionRegistration, node: NodeId, since: LeaderEpoch) -> bool {
    let counts = state.isr.contains(&node) || state.elr.contains(&node) || state.leader == node;
    state.has_leader() && state.leader_epoch > since && !counts
}

/// The first offset of `duplicate` that `used` lacks and has not deleted, if there is one.
pub(super) fn first_missing_in(used: &PartitionLog, duplicate: &PartitionLog) -> Option<i64> {
    let own = duplicate.offsets();
    let other = used.offsets();
    let start = own.log_start.max(other.log_start);
    let mut end = own.log_end.min(other.log_end).max(start);
    // From the end, because a log that was copied from a gap lacks its first epochs.
    while end > start && duplicate.epoch_of(end - 1).is_some_and(|epoch| used.epoch_of(end - 1) != Some(epoch)) {
        let epochs = [used.epochs(), duplicate.epochs()];
        let boundaries = epochs.iter().flat_map(|epochs| epochs.entries()).map(|entry| entry.start_offset);
        end = boundaries.filter(|offset| *offset < end).fold(start, i64::max);
    }
    (end < own.log_end).then_some(end)
}
