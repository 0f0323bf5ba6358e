//! A leader's operations: appends, deletions, and its followers' fetches and progress messages.
//!
//! A leader serves clients only while it holds its *lease*, a recent confirmation that it has not
//! been replaced (`context.rs`). `activate` locks the replication state and ends the replica's idle
//! period, during which periodic work skips it (`idle.rs`).

use super::divergence::check_follower_position;
use super::log_starts::LogStartReads;
use super::purgatory::DelayedProduce;
use super::refused::ProducerBatch;
use super::write_mode::{check_append, check_marker};
use super::{Partition, Role, RoleState, check_epoch};
use crate::error::ReplicaError;
use crate::leader::state::LeaderState;
use crate::message::{FetchPartition, FetchedPartition};
use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{BrokerEpoch, LeaderEpoch, NodeId};
use rookery_storage::{
    AppendError, AppendInfo, AppendOrigin, CheckedAppendError, LeaderAppend, LeaderRecords, PartitionLog, ReadLimit,
    StorageError, TimestampType, TransactionCheck,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The `acks` of a produce request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredAcks {
    /// 0: the producer expects no response.
    None,
    /// 1: on the leader's disk.
    Leader,
    /// -1, all: on the disk of every in-sync replica, at least `min.insync.replicas`.
    All,
}

impl TryFrom<i16> for RequiredAcks {
    type Error = ReplicaError;

    fn try_from(acks: i16) -> Result<Self, ReplicaError> {
        match acks {
            0 => Ok(Self::None),
            1 => Ok(Self::Leader),
            -1 => Ok(Self::All),
            other => Err(ReplicaError::InvalidRequiredAcks(other)),
        }
    }
}

/// How records are to be appended.
#[derive(Debug, Clone, Copy)]
pub struct AppendRequest {
    /// When to acknowledge.
    pub acks: RequiredAcks,
    /// `message.timestamp.type` of the topic.
    pub timestamp_type: TimestampType,
    /// Whether a client or a coordinator wrote the records.
    pub origin: AppendOrigin,
    /// The required leader epoch, or `NONE` for any. A coordinator passes its own.
    pub leader_epoch: LeaderEpoch,
}

/// An append that was accepted; it is acknowledged when [`AppendOutcome::acknowledged`] completes.
#[derive(Debug)]
pub struct AppendOutcome {
    /// The offsets. A duplicate gets those of the original batch, and waits for them as well.
    pub info: AppendInfo,
    /// What the acknowledgement waits for.
    pub wait: AckWait,
}

/// What an acknowledgement waits for.
#[derive(Debug)]
pub enum AckWait {
    /// Nothing.
    None,
    /// The leader's disk.
    Synced(oneshot::Receiver<Result<(), StorageError>>),
    /// The high watermark.
    Committed(DelayedProduce),
}

impl AppendOutcome {
    /// Waits as `acks` requires. The caller enforces the timeout; it can drop the future.
    pub async fn acknowledged(self) -> Result<AppendInfo, ReplicaError> {
        match self.wait {
            AckWait::None => {}
            // The sender is dropped with the log, when the partition is deleted.
            AckWait::Synced(synced) => synced.await.unwrap_or(Err(StorageError::Deleted))?,
            AckWait::Committed(committed) => committed.await?,
        }
        Ok(self.info)
    }
}

/// The offset by which DeleteRecords names the high watermark.
pub const HIGH_WATERMARK: i64 = -1;

/// A deletion that the leader has begun and that the followers have yet to apply.
#[derive(Debug)]
pub struct Deletion {
    before: i64,
    written: oneshot::Receiver<Result<(), StorageError>>,
    low_watermark: watch::Receiver<i64>,
}

impl Deletion {
    /// The current low watermark, or -1 until every live, electable replica has reported its log
    /// start.
    pub fn low_watermark(&self) -> i64 {
        *self.low_watermark.borrow()
    }

    /// Whether a live replica may still have some of the deleted records.
    pub fn is_awaited(&self) -> bool {
        self.low_watermark() < self.before
    }

    /// Waits until the deletion is durable on the leader and all live, electable replicas, and
    /// returns the low watermark. The caller enforces the timeout.
    pub async fn done(mut self) -> Result<i64, ReplicaError> {
        self.written.await.unwrap_or(Err(StorageError::Deleted))?;
        let reached = self.low_watermark.wait_for(|low| *low >= self.before).await;
        // The sender is dropped when the leader epoch ends.
        reached.map(|low| *low).map_err(|_| ReplicaError::NotLeaderOrFollower)
    }
}

/// A follower's validated fetch of one partition, ready to be read.
pub struct FollowerRead {
    log: Arc<PartitionLog>,
    requested: FetchPartition,
    response: FetchedPartition,
    upper_bound: i64,
}

impl Partition {
    /// Appends whole batches and returns what their acknowledgement waits for. Never blocks on the
    /// disk.
    pub fn append_as_leader(&self, records: Bytes, request: AppendRequest) -> Result<AppendOutcome, ReplicaError> {
        self.append_checked(records, request, TransactionCheck::Trusted).map_err(CheckedAppendError::flatten)
    }

    /// Like [`Self::append_as_leader`], with the checks of `storage::verification`. A refused
    /// append leaves the log unchanged.
    pub fn append_checked(
        &self,
        records: impl Into<LeaderRecords>,
        request: AppendRequest,
        check: TransactionCheck,
    ) -> Result<AppendOutcome, CheckedAppendError<ReplicaError>> {
        let records = records.into();
        let header = records.first_header().map_err(ReplicaError::Append)?;
        let first = ProducerBatch::from(&header);
        // A batch that was pipelined behind a refused one gets the same retriable error, so that
        // the producer resends both in order (`refused.rs`).
        if let Some(refusal) = self.refused.error_if_held_up(first, || self.log()) {
            return Err(refusal.into());
        }
        let appended =
            self.try_append(&header, records, request, check).inspect(|_| self.meter.received(header.size()));
        let appended = appended.map_err(|error| error.map(|error| self.mask_unconfirmed_gap(first, error)));
        // Remember a retriable failure for the batches that are pipelined behind this one.
        appended.inspect_err(|error| {
            match error {
                CheckedAppendError::Other(error) => self.refused.record(first, error),
                // Retriable too, but it has no `ReplicaError` of its own.
                CheckedAppendError::StaleVerification => self.refused.record(first, &ReplicaError::NotEnoughReplicas),
                CheckedAppendError::InvalidTxnState(_) => {}
            }
        })
    }

    /// Turns a sequence gap into NOT_LEADER_OR_FOLLOWER until the leadership has been confirmed,
    /// because a deposed leader may see a false gap (see `refused`).
    fn mask_unconfirmed_gap(&self, batch: ProducerBatch, error: ReplicaError) -> ReplicaError {
        if !matches!(error, ReplicaError::Append(AppendError::OutOfOrderSequence { .. })) {
            return error;
        }
        let now = self.context.clock.now();
        let is_confirmed =
            |since| self.with_leader(|leader_state| self.context.is_confirmed(leader_state, since, now)) == Some(true);
        let (_, leader_epoch) = self.role();
        match self.refused.is_gap_confirmed(batch, leader_epoch, now, is_confirmed) {
            true => error,
            false => ReplicaError::NotLeaderOrFollower,
        }
    }

    fn try_append(
        &self,
        header: &RecordBatchHeader,
        records: LeaderRecords,
        request: AppendRequest,
        check: TransactionCheck,
    ) -> Result<AppendOutcome, CheckedAppendError<ReplicaError>> {
        let first = ProducerBatch::from(header);
        let now = self.context.clock.now();
        let role = self.role.read();
        self.check_leads(&role, request.leader_epoch, now)?;
        match check {
            TransactionCheck::Marker(_) => check_marker(role.write_mode)?,
            _ => check_append(role.write_mode, request.origin)?,
        }
        // If the marker of the producer's open transaction was lost, its next commit could commit
        // aborted records (`transactions.rs`).
        if header.is_transactional()
            && matches!(check, TransactionCheck::Data(_))
            && self.lost_marker(&role, header.producer_id, header.producer_epoch).is_some()
        {
            return Err(CheckedAppendError::InvalidTxnState(
                "the partition may have lost records since this producer's last write; abort the transaction",
            ));
        }
        if request.origin == AppendOrigin::Client && self.context.disk_space_of(&role.log) != DiskSpace::Ample {
            return Err(ReplicaError::ShortOfSpace.into());
        }
        let mut permit = None;
        if request.acks == RequiredAcks::All {
            if self.with_leader(LeaderState::is_under_min_isr).unwrap_or(true) {
                return Err(ReplicaError::NotEnoughReplicas.into());
            }
            permit = Some(self.context.config.produce_purgatory.try_acquire().ok_or(ReplicaError::Overloaded)?);
        }
        // The producer's earlier batches may still be in flight to the previous leader. A new
        // leader refuses such a batch once, so the client resends in order
        // (`unknown_producers.rs`).
        let epoch_began = || self.with_leader(LeaderState::began).unwrap_or(now);
        let lacks_earlier_batches = first.is_continuation() && !role.log.knows_sequence(header, check);
        if lacks_earlier_batches && !self.unknown_producers.admit(first, epoch_began(), now) {
            return Err(ReplicaError::NotLeaderOrFollower.into());
        }
        let append = LeaderAppend {
            leader_epoch: role.leader_epoch,
            timestamp_type: request.timestamp_type,
            origin: request.origin,
            now_ms: self.context.clock.wall_ms(),
        };
        // An idle replica must become active before its log end moves. The lock is not needed.
        drop(self.activate());
        let info = role.log.append_checked(records, append, check).map_err(|error| error.map(ReplicaError::from))?;
        let required = if mutation!(AckDuplicateAtOnce) && info.duplicate { 0 } else { info.last_offset + 1 };
        let wait = match (request.acks, permit) {
            (RequiredAcks::None, _) => AckWait::None,
            (RequiredAcks::Leader, _) => AckWait::Synced(role.log.when_synced(required)),
            (RequiredAcks::All, permit) => {
                let permit = permit.expect("acks=all has taken its permit above");
                AckWait::Committed(DelayedProduce::watch(&self.produces, required, first, permit))
            }
        };
        // `role` was held until now, so a role change drains the purgatory only after the waiter is
        // in it.
        drop(role);
        // The high watermark may have passed the batch before the waiter was added. For a
        // duplicate, it often has.
        let high_watermark = self.high_watermark();
        if high_watermark >= required {
            let reached = self.produces.lock().reach(high_watermark);
            for waiter in reached {
                waiter.complete(Ok(()));
            }
        }
        if !info.duplicate {
            self.context.events.log_end_moved(self.id());
        }
        Ok(AppendOutcome { info, wait })
    }

    /// Moves the log start up to `offset`, for retention and for coordinators; never above the high
    /// watermark. **Blocks** (reads).
    pub fn delete_records(&self, offset: i64, reads: LogStartReads) -> Result<(), ReplicaError> {
        self.advance_log_start(&self.log(), offset, reads)?;
        self.log_start_moved();
        Ok(())
    }

    /// DeleteRecords: moves the leader's log start up to `offset` (-1: the high watermark). The
    /// result tracks the followers. **Blocks** (reads).
    pub(crate) fn begin_deletion(&self, offset: i64, reads: LogStartReads) -> Result<Deletion, ReplicaError> {
        let role = self.role.read();
        self.check_leads(&role, LeaderEpoch::NONE, self.context.clock.now())?;
        check_append(role.write_mode, AppendOrigin::Client).map_err(|_| ReplicaError::DeletionRefused)?;
        let before = if offset == HIGH_WATERMARK { self.high_watermark() } else { offset };
        self.advance_log_start(&role.log, before, reads)?;
        let deletion = Deletion { before, written: role.log.when_written(), low_watermark: self.watch_low_watermark() };
        drop(role);
        self.log_start_moved();
        Ok(deletion)
    }

    fn advance_log_start(
        &self,
        log: &Arc<PartitionLog>,
        offset: i64,
        reads: LogStartReads,
    ) -> Result<(), ReplicaError> {
        let high_watermark = self.high_watermark();
        if !(0..=high_watermark).contains(&offset) {
            let log_start = log.offsets().log_start;
            return Err(ReplicaError::OffsetOutOfRange { offset, log_start, end: high_watermark });
        }
        Ok(self.delete_before(log, offset, reads)?)
    }

    /// Sends events, so the caller must hold no lock.
    pub(super) fn log_start_moved(&self) {
        self.readers.notify();
        self.context.events.high_watermark_moved(self.id());
        self.advance_now();
    }

    /// Whether this replica leads in `leader_epoch` and holds its lease.
    pub fn leads_with_lease(&self, leader_epoch: LeaderEpoch) -> bool {
        self.check_leads(&self.role.read(), leader_epoch, self.context.clock.now()).is_ok()
    }

    /// Fails unless this replica leads in the request's leader epoch and holds its lease.
    pub(super) fn check_leads(
        &self,
        role: &RoleState,
        current_leader_epoch: LeaderEpoch,
        now: Duration,
    ) -> Result<(), ReplicaError> {
        check_epoch(role, current_leader_epoch)?;
        let holds_lease = role.role == Role::Leader
            && self.with_leader(|leader_state| self.context.holds_lease(leader_state, now)).unwrap_or(false);
        let holds_lease = holds_lease || (mutation!(IgnoreLease) && role.role == Role::Leader);
        if holds_lease { Ok(()) } else { Err(ReplicaError::NotLeaderOrFollower) }
    }

    /// Records a follower's fetch position, provided that it passes the checks of leader epoch,
    /// broker epoch and divergence (architecture, invariant 6).
    /// [`follower_read`](Self::follower_read) builds the response.
    pub fn follower_fetch(
        &self,
        from: NodeId,
        broker_epoch: BrokerEpoch,
        requested: &FetchPartition,
    ) -> Result<(), ReplicaError> {
        let now = self.context.clock.now();
        let role = self.role.read();
        self.check_follower(&role, from, broker_epoch, requested.leader_epoch)?;
        let offsets = role.log.offsets();
        match check_follower_position(&role.log, offsets, requested) {
            Ok(None) => {}
            Ok(Some(_)) if mutation!(SkipDivergenceCheck) && requested.fetch_offset <= offsets.log_end => {}
            // A diverged or out-of-range position does not count. `follower_read` reports it.
            _ => return Ok(()),
        }
        if let Some(leader_state) = self.activate().leading.as_mut() {
            // A follower with a full disk requests no records, and its position does not count. It
            // still reports its log start, because it applies deletions.
            match requested.has_space() {
                true => {
                    leader_state.follower_fetched(from, requested.fetch_offset, requested.synced, offsets.log_end, now)
                }
                false => leader_state.follower_left(from),
            }
            leader_state.follower_starts_at(from, requested.log_start);
        }
        self.advance_after(role, now);
        Ok(())
    }

    /// Advances the high watermark after a follower's position was recorded.
    ///
    /// The log's offsets must be read after that update. A concurrent local sync then either sees
    /// the position in its own [`advance`](Self::advance), or is seen here. In the other order each
    /// could miss the other, and the high watermark would stall until the next message.
    fn advance_after(&self, role: RwLockReadGuard<'_, RoleState>, now: Duration) {
        let (leader_epoch, offsets) = (role.leader_epoch, role.log.offsets());
        drop(role);
        self.advance(leader_epoch, offsets, now);
    }

    /// Discards the position of a follower that has removed the partition from its session, so its
    /// fetches no longer confirm the lease.
    pub fn follower_left(&self, from: NodeId) {
        if let Some(leader_state) = self.activate().leading.as_mut() {
            leader_state.follower_left(from);
        }
    }

    /// Prepares the response for a follower's position. It records no position, so a parked fetch
    /// can call it repeatedly.
    pub fn follower_read(
        &self,
        from: NodeId,
        broker_epoch: BrokerEpoch,
        requested: FetchPartition,
    ) -> Result<FollowerRead, ReplicaError> {
        let role = self.role.read();
        self.check_follower(&role, from, broker_epoch, requested.leader_epoch)?;
        let offsets = role.log.offsets();
        let response = FetchedPartition {
            id: self.id(),
            error: 0,
            leader_epoch: role.leader_epoch,
            high_watermark: self.high_watermark(),
            log_start: offsets.log_start,
            diverging: check_follower_position(&role.log, offsets, &requested)?,
            batches: Vec::new(),
        };
        Ok(FollowerRead { log: Arc::clone(&role.log), requested, response, upper_bound: offsets.log_end })
    }

    /// Records the offset that a follower has synced while its fetch is parked.
    pub fn follower_progress(
        &self,
        from: NodeId,
        broker_epoch: BrokerEpoch,
        leader_epoch: LeaderEpoch,
        synced: i64,
    ) -> Result<(), ReplicaError> {
        let now = self.context.clock.now();
        let role = self.role.read();
        self.check_follower(&role, from, broker_epoch, leader_epoch)?;
        let log_end = role.log.offsets().log_end;
        if let Some(leader_state) = self.activate().leading.as_mut() {
            leader_state.follower_synced(from, synced, log_end, now);
        }
        self.advance_after(role, now);
        Ok(())
    }

    fn check_follower(
        &self,
        role: &RoleState,
        from: NodeId,
        broker_epoch: BrokerEpoch,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ReplicaError> {
        let same_epoch = leader_epoch == role.leader_epoch || mutation!(SkipEpochOfFollower);
        if !same_epoch {
            check_epoch(role, leader_epoch)?;
        }
        if role.role != Role::Leader || !same_epoch {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        let mut replication = self.activate();
        let leader_state = replication.leading.as_mut().ok_or(ReplicaError::NotLeaderOrFollower)?;
        if leader_state.follower(from).is_none() {
            // The replica's assignment has not reached this broker yet. Kafka does the same.
            return Err(ReplicaError::UnknownLeaderEpoch);
        }
        if leader_state.accept_broker_epoch(from, broker_epoch) { Ok(()) } else { Err(ReplicaError::StaleBrokerEpoch) }
    }
}

impl FollowerRead {
    /// Reads from memory; `false`: the records are on disk, call [`read`](Self::read) where
    /// blocking is allowed.
    pub fn try_read(&mut self, limit: ReadLimit) -> Result<bool, ReplicaError> {
        if !self.has_records() {
            return Ok(true);
        }
        let Some(read) = self.log.try_read_cached(self.requested.fetch_offset, self.upper_bound, limit)? else {
            return Ok(false);
        };
        self.response.batches = read.batches;
        Ok(true)
    }

    /// Reads from memory or disk. **Blocks.**
    pub fn read(&mut self, limit: ReadLimit) -> Result<(), ReplicaError> {
        if self.has_records() {
            self.response.batches = self.log.read(self.requested.fetch_offset, self.upper_bound, limit)?.batches;
        }
        Ok(())
    }

    /// The log end when the position was checked.
    pub(crate) fn log_end(&self) -> i64 {
        self.upper_bound
    }

    /// Whether there is something to read at all.
    pub fn has_records(&self) -> bool {
        self.response.diverging.is_none()
            && self.requested.has_space()
            && self.requested.fetch_offset < self.upper_bound
    }

    /// Returns the response if this replica still leads in the epoch that was checked. Otherwise
    /// the records may come from another leader's log, against which the follower's position was
    /// never checked for divergence.
    pub fn confirm(self, partition: &Partition) -> Result<FetchedPartition, ReplicaError> {
        match partition.role() {
            (Role::Leader, epoch) if epoch == self.response.leader_epoch => Ok(self.response),
            _ => Err(ReplicaError::NotLeaderOrFollower),
        }
    }
}
