//! Keeps the replicas of a compacted log consistent, although each one cleans on its own.
//!
//! # State
//!
//! Every log stores a [`CompactionState`]. A follower sends its own with each fetch position, and
//! the leader sends its own with each response.
//!
//! | field | meaning |
//! |---|---|
//! | clean offset | this replica's cleaner has finished a pass up to here |
//! | horizon | tombstones and transaction markers may be missing below here |
//! | basis | an offset and epoch; records may be missing because of later records below here |
//! | lineage | the last leader epoch whose leader was elected with a log that lacked its basis |
//!
//! # Invariants
//!
//! 1. A log holds no record that a tombstone or marker below its horizon would delete or decide.
//! 2. The leader raises its horizon only to the lowest clean offset of all assigned replicas, as
//!    reported in the current leader and broker epochs. So a replica that is away holds it back.
//! 3. A follower takes over the leader's state before it queues the batches that were read under
//!    that state.
//! 4. A follower whose log cannot be completed from the leader's restarts with an empty log, and
//!    its position does not count until then ([`must_restart`]). Such a follower lacks committed
//!    records or has not fetched since an unclean election, so it is outside the ISR and ELR.
//! 5. A follower joins the ISR only if 1 holds for it up to the leader's horizon. One that was not
//!    assigned while the horizon rose restarts instead ([`may_hold_deleted_values`]).
//!
//! All replicas yield the same table because of 1, 3 and 4, which hold for any pair of logs.
//!
//! A consumer that changes replicas misses no tombstone because of 2 and 5: `delete.retention.ms`
//! starts when the horizon has passed it, and by then no replica serves the deleted value. The
//! exception is a replica that was not assigned then, and is elected uncleanly or joins a leader
//! that has not learned that horizon.
//!
//! # Locks
//!
//! `compaction` is taken before `role`. It makes "take over the state, then append" and "compare
//! the state, then restart" atomic against a call that an ended fetch stream left behind.
//! `truncation` is taken before both, and only blocking threads wait for it. It keeps a pass, a
//! checkpoint or a new log start from using the high watermark of a log that was truncated since.

use super::clean_prefix::CleanPrefix;
use super::divergence::{diverges, is_unverifiable};
use super::{Partition, Role, RoleState, check_epoch, position};
use crate::error::ReplicaError;
use crate::follower::fetcher::FetchPosition;
use crate::leader::state::LeaderState;
use crate::message::{DivergingEpoch, FetchPartition};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{BrokerEpoch, LeaderEpoch, NodeId};
use rookery_storage::{CompactionState, LogOffsets, OffsetAndEpoch, PartitionLog, StorageError};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// What a replica knows about compaction beyond its log's stored state.
#[derive(Default)]
pub(super) struct Compaction {
    /// The clean offset in the leader's last response.
    leader_clean_offset: i64,
    pub clean_prefix: Option<Box<CleanPrefix>>,
    /// The write of a new lineage. No follower may adopt a lineage that a crash could take back.
    unsynced_lineage: Option<oneshot::Receiver<Result<(), StorageError>>>,
}

/// The leader's decision about a follower's log.
pub(crate) enum FollowerLog {
    /// The follower can continue. Holds the leader's state.
    Continues(CompactionState),
    /// The follower must restart with an empty log.
    Restarts,
}

impl Partition {
    pub(crate) fn compaction_state(&self) -> CompactionState {
        self.role.read().log.compaction_state()
    }

    /// The leader's clean offset, which a follower must reach for the horizon to advance; else 0.
    pub(crate) fn leader_clean_offset(&self) -> i64 {
        let (role, _) = self.role();
        if role == Role::Leader { 0 } else { self.compaction.lock().leader_clean_offset }
    }

    /// Decides whether a follower can continue from its position, with the state that it reported.
    pub(crate) fn check_follower_log(
        &self,
        from: NodeId,
        requested: &FetchPartition,
        follower: CompactionState,
    ) -> Result<FollowerLog, ReplicaError> {
        let mut compaction = self.compaction.lock();
        let role = self.role.read();
        if !mutation!(SkipEpochOfFollower) {
            check_epoch(&role, requested.leader_epoch)?;
        }
        let leader = compaction.state_as_leader(&role)?;
        // A suspect log restarts, unless its replica is electable or its position already counts in
        // this leader epoch (`divergence.rs`, invariant 3).
        let is_counted = |leading: &LeaderState| {
            leading.isr().in_maximal(from) || leading.follower(from).is_some_and(|known| known.fetched.is_some())
        };
        let is_trusted = || role.elr.contains(&from) || self.with_leader(is_counted) == Some(true);
        let is_suspect = is_unverifiable(&role.log, requested) || may_hold_deleted_values(leader, requested, follower);
        let restarts = must_restart(&role.log, leader, requested, follower) || (is_suspect && !is_trusted());
        // If the topic was once compacted, the bucket's checkpoint can have an older state. Another
        // restart would load that state again.
        let restarts =
            restarts && (is_unverifiable(&role.log, requested) || !self.is_remote_end(requested.fetch_offset));
        Ok(if restarts { FollowerLog::Restarts } else { FollowerLog::Continues(leader) })
    }

    /// [`follower_fetch`](Self::follower_fetch) for a follower that reports its compaction state.
    pub(crate) fn follower_reports(
        &self,
        from: NodeId,
        broker_epoch: BrokerEpoch,
        requested: &FetchPartition,
        follower: CompactionState,
    ) -> Result<FollowerLog, ReplicaError> {
        let decision = self.check_follower_log(from, requested, follower)?;
        let clean_offset = match decision {
            FollowerLog::Restarts if !mutation!(CountRestartingFollower) => 0,
            _ => self
                .follower_fetch(from, broker_epoch, requested)
                .map(|()| follower.clean_offset.max(requested.log_start))?,
        };
        let mut replication = self.activate();
        if let Some(leading) =
            replication.leading.as_mut().filter(|state| state.leader_epoch() == requested.leader_epoch)
        {
            leading.follower_cleaned(from, broker_epoch, clean_offset);
        }
        Ok(decision)
    }

    /// Raises a leader's horizon as far as all replicas allow, and notifies the followers.
    pub(crate) fn advance_horizon(&self) -> Result<(), ReplicaError> {
        {
            let mut compaction = self.compaction.lock();
            let role = self.role.read();
            let own = compaction.state_as_leader(&role)?.clean_offset;
            let slowest = self.least_cleaned_follower().filter(|_| !mutation!(HorizonIgnoresFollowers));
            // Evidence: every replica has reported that it has cleaned up to this offset.
            let cleaned_by_all = slowest.map_or(own, |(_, clean_offset)| clean_offset.min(own));
            role.log.update_compaction_state(|state, _| state.horizon = state.horizon.max(cleaned_by_all))?;
        }
        self.context.events.high_watermark_moved(self.id);
        Ok(())
    }

    /// On a leader, the follower with the lowest clean offset, and that offset.
    pub(crate) fn least_cleaned_follower(&self) -> Option<(NodeId, i64)> {
        self.with_leader(|leading| leading.least_cleaned_follower()).flatten()
    }

    /// [`append_as_follower`](Self::append_as_follower) for batches that the leader read in the
    /// state `leader`.
    pub(crate) fn append_fetched(
        &self,
        leader_epoch: LeaderEpoch,
        mut expected_end: OffsetAndEpoch,
        batches: &[Bytes],
        high_watermark: i64,
        leader: CompactionState,
    ) -> Result<FetchPosition, ReplicaError> {
        let mut compaction = self.compaction.lock();
        {
            let role = self.follows(leader_epoch)?;
            let end = role.log.end();
            if end != expected_end && !mutation!(AppendBeyondLogEnd) {
                return Err(StorageError::EndMoved { expected: expected_end, end }.into());
            }
            // An empty log continues under any state, but its producers outlive their records. A
            // transaction whose marker never arrives would hold back the last stable offset.
            if leader != CompactionState::default()
                && role.log.offsets().log_start == end.offset
                && role.log.oldest_transaction_started_ms().is_some()
                && !can_continue(role.log.compaction_state(), end.offset, leader)
            {
                role.log.truncate_fully_and_start_at(end.offset, end)?;
                expected_end.epoch = LeaderEpoch::NONE;
            }
            let mut is_adopted = false;
            let local_start = role.log.local_start();
            role.log.update_compaction_state(|own, offsets| {
                let stored = LogOffsets { log_start: offsets.log_start.max(local_start), ..offsets };
                is_adopted = adopt(own, stored, leader);
            })?;
            if !is_adopted {
                return Err(ReplicaError::OffsetNotAvailable);
            }
            compaction.leader_clean_offset = leader.clean_offset;
            if expected_end.offset < leader.clean_offset
                && let Some(prefix) = CleanPrefix::begin(&role.log, leader_epoch, leader.clean_offset)
            {
                compaction.clean_prefix = Some(Box::new(prefix));
            }
        }
        let appended = self.append_as_follower(leader_epoch, expected_end, batches, high_watermark);
        if let Some(prefix) = &mut compaction.clean_prefix {
            let log_end = appended.as_ref().map_or(expected_end.offset, |position| position.fetch_offset);
            prefix.extend(leader_epoch, leader.clean_offset, log_end);
        }
        appended
    }

    /// Truncates the log, or empties it if the leader demands a restart. Then `reported` is the
    /// follower's state that the leader judged. **Blocks** (reads).
    pub(crate) fn resolve_divergence(
        &self,
        leader_epoch: LeaderEpoch,
        expected_end: OffsetAndEpoch,
        diverging: DivergingEpoch,
        reported: CompactionState,
    ) -> Result<FetchPosition, ReplicaError> {
        let _truncation = self.truncation.lock();
        let Some(log_start) = diverging.restart_offset() else {
            return self.truncate(leader_epoch, expected_end, diverging);
        };
        let _compaction = self.compaction.lock();
        let role = self.follows(leader_epoch)?;
        // A log that has been copied again can end at the same place, but not in the same state.
        if role.log.compaction_state() == reported {
            let size = role.log.size_bytes();
            // Evidence: the leader requests a restart only if it finds no records to truncate.
            self.remove_if_permitted(&role, expected_end, None, || {
                role.log.truncate_fully_and_start_at(log_start, expected_end)
            })?;
            self.context.note_deleted(size);
            self.activate().high_watermark.follow(log_start, log_start, log_start);
            if expected_end.epoch == LeaderEpoch::NONE || expected_end.offset <= log_start {
                tracing::info!(partition = %self.id, log_start, "restarting at the leader's log start offset");
            } else {
                metrics::counter!("rookery_cleaner_replica_restarts_total").increment(1);
                tracing::warn!(partition = %self.id, "cannot complete this compacted log from the leader's; copying it again");
            }
        }
        Ok(position(&role.log))
    }
}

impl Compaction {
    /// The leader's state. After an unclean election its log may lack its basis: it has then lost
    /// records that other replicas still hold at the same offsets, so it starts a new lineage.
    fn state_as_leader(&mut self, role: &RoleState) -> Result<CompactionState, ReplicaError> {
        if role.role != Role::Leader {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        let state = role.log.compaction_state();
        if let Some(kept) = lacks_basis(&role.log, state) {
            role.log.update_compaction_state(|state, _| {
                state.horizon = state.horizon.min(kept.end_offset);
                state.basis_offset = kept.end_offset;
                state.basis_epoch = kept.epoch.0;
                if !mutation!(KeepLineage) {
                    state.lineage = role.leader_epoch.0;
                }
            })?;
            self.unsynced_lineage = Some(role.log.when_written());
            return Err(ReplicaError::OffsetNotAvailable);
        }
        if let Some(written) = &mut self.unsynced_lineage {
            if matches!(written.try_recv(), Err(TryRecvError::Empty)) {
                return Err(ReplicaError::OffsetNotAvailable);
            }
            role.log.failure().map_or(Ok(()), Err)?;
            self.unsynced_lineage = None;
        }
        Ok(state)
    }
}

/// Where a leader's log leaves the history under which `state` was compacted, if it does.
fn lacks_basis(log: &PartitionLog, state: CompactionState) -> Option<DivergingEpoch> {
    (state.basis_offset > 0).then(|| diverges(log, state.basis_offset, LeaderEpoch(state.basis_epoch))).flatten()
}

/// Whether fetching from `log` would leave the follower with other keys or transactions than the
/// leader has.
fn must_restart(
    log: &PartitionLog,
    leader: CompactionState,
    requested: &FetchPartition,
    follower: CompactionState,
) -> bool {
    if requested.fetch_offset <= requested.log_start {
        return false;
    }
    // A log that was copied from the middle of a gap does not know the epochs in that gap.
    let ends_in_gap = requested.fetch_offset < leader.basis_offset
        && requested.fetch_offset > log.offsets().log_start
        && log.epoch_of(requested.fetch_offset - 1).is_none();
    let lost_its_basis = lacks_basis(log, follower).is_some() && !mutation!(KeepLogWithoutBasis);
    ends_in_gap || lost_its_basis || !can_continue(follower, requested.fetch_offset, leader)
}

/// Whether the follower's log reaches the leader's horizon, but is not clean up to there.
/// [`can_continue`] judges shorter logs.
fn may_hold_deleted_values(leader: CompactionState, requested: &FetchPartition, follower: CompactionState) -> bool {
    let resolved_end = follower.clean_offset.max(follower.horizon).max(requested.log_start);
    resolved_end < leader.horizon && leader.horizon <= requested.fetch_offset && !mutation!(KeepDeletedValues)
}

/// Whether a non-empty log has the leader's lineage, and would receive every tombstone and marker
/// that its records need.
fn can_continue(own: CompactionState, log_end: i64, leader: CompactionState) -> bool {
    let was_left_out = leader.horizon > log_end.max(own.horizon) && !mutation!(KeepLeftOutLog);
    own.lineage == leader.lineage && !was_left_out
}

/// Prepares a follower's state for batches from the leader. Returns false if it cannot take them.
fn adopt(own: &mut CompactionState, offsets: LogOffsets, leader: CompactionState) -> bool {
    let LogOffsets { log_start, log_end, .. } = offsets;
    if log_start == log_end {
        *own = CompactionState { clean_offset: own.clean_offset, ..leader };
        return true;
    }
    if !can_continue(*own, log_end, leader) {
        return false;
    }
    // Above the log end, invariant 1 holds only as far as it does for the source of the batches.
    own.horizon = if leader.horizon > log_end {
        leader.horizon
    } else {
        own.horizon.min(log_end).max(leader.horizon.min(own.clean_offset))
    };
    if leader.basis_offset > log_end.max(own.basis_offset) && !mutation!(CopyWithoutBasis) {
        own.basis_offset = leader.basis_offset;
        own.basis_epoch = leader.basis_epoch;
    }
    true
}
