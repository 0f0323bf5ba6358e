//! One replica of one partition on this broker. This file holds its role and its locks.
//!
//! | file | job |
//! |---|---|
//! | [`leader_ops`] | appends, deletions and follower fetches on a leader |
//! | `follower_ops` | appends and truncations on a follower |
//! | `divergence` | compares a follower's or a consumer's position with the log |
//! | `hold` | when a follower keeps or saves the records that its leader lacks |
//! | `horizon`, `cleaning` | compacted logs: consistency between replicas; cleaning and repair |
//! | [`consumer_read`] | a consumer's read, and its upper bound |
//! | `follower_read` | when a follower may serve consumers |
//! | `idle` | when periodic work may skip this replica |
//! | `links` | reactions to partial network failures |
//! | `log_report` | what the controller compares to elect a leader |
//! | `offset_lookup`, `offset_spec`, `time_search` | ListOffsets and OffsetForLeaderEpoch |
//! | `transactions` | markers, verification guards, and the oldest open transaction |
//! | [`purgatory`] | produces that wait for the high watermark |
//! | `refused`, `unknown_producers` | keep a producer's batches in order across errors and failovers |
//!
//! # Roles
//!
//! | role | becomes | when |
//! |---|---|---|
//! | `Offline` | `Leader`, `Follower` | a registration says so, the store is open, and (to lead) the leader epoch is newer than any that was resigned |
//! | `Leader` | `Follower` | a registration with a newer leader epoch names another broker |
//! | `Leader` | `Leader` | a newer leader epoch names this broker again; it forgets its followers' positions |
//! | `Follower` | `Leader`, `Follower` | a registration has a newer leader epoch |
//! | any | `Offline` | the store failed or closed, or the log was marked failed; a leader **resigns** its epoch |
//!
//! Only [`Partition::apply`], [`Partition::store_failed`], [`Partition::store_reopened`] and
//! [`Partition::give_up`] change the role. An online replica applies a registration only if its
//! (leader epoch, partition epoch) is newer.
//!
//! # Locks
//!
//! * `role` (read-write lock) guards the role, the epochs and the log in use. Appends and
//!   truncations hold it for reading across the call into the log, so a batch enters the log only
//!   under the epoch that was checked. Otherwise an append could race a role change and write a
//!   different record at an (epoch, offset) that other replicas hold, which no epoch comparison
//!   detects. Appends only queue. A truncation or a new log start may read a few MiB under this
//!   lock; the commit thread takes it only when the store has failed.
//! * `replication` (mutex) guards the high watermark and the leader's follower state. It is held
//!   for arithmetic only, never across a call into the log. Writers take it with `activate`.
//! * The purgatory and the reader list have their own locks, taken last, for map operations.
//!
//! Order: `role` → the log's own lock; `role` → `replication` → purgatory. Record reads hold none
//! of them, so a leader checks its role again **after** a read
//! ([`leader_ops::FollowerRead::confirm`]): the records may already belong to another leader's log.
//! Events are sent with no lock held.
//!
//! # Invariants
//!
//! * The high watermark is at or below every synced end that [`LeaderState`] counts.
//! * Within one leader epoch and one open of the store, a leader's log only grows. A resigned epoch
//!   is never led again, even after the store is reopened (architecture, invariant 5).
//! * Every waiting append is completed: by the high watermark, by a committed ISR below
//!   `min.insync.replicas` (whichever of the two changed), or by the end of the leadership or
//!   lease. Both values change only under the `role` write lock, so an append that checked them
//!   earlier is in the purgatory by then.

mod cleaning;
pub mod consumer_read;
pub(super) mod divergence;
mod follower_ops;
mod follower_read;
pub(super) mod hold;
pub(super) mod horizon;
mod idle;
pub mod leader_ops;
mod links;
mod log_report;
mod offset_lookup;
pub(super) mod offset_spec;
pub mod purgatory;
pub(super) mod refused;
mod time_search;
mod transactions;
mod unknown_producers;

pub use super::context::{Clock, PartitionEvents, ReplicaConfig, ReplicaContext};

use super::activity::ReplicaCounts;
use super::consumer::readers::Readers;
use super::error::ReplicaError;
use super::follower::fetcher::FetchPosition;
use super::leader::high_watermark::HighWatermark;
use super::leader::state::{BrokerView, IsrProposal, LeaderState, PartitionState};
use super::load::PartitionMeter;
use crate::planted::planted;
use crate::storage::{LogListener, LogOffsets, PartitionLog, ReadLimit, RepairError, StorageError, StoreGeneration};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use purgatory::{ProduceWaiter, Purgatory};
use refused::RefusedProducers;
use rookery_raft::ids::{LeaderEpoch, NodeId, PartitionEpoch, TopicIdPartition};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicI32;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use unknown_producers::UnknownProducers;

/// What a replica is at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It serves reads and writes.
    Leader,
    /// It copies a leader.
    Follower(FollowerState),
    /// Its store is not available, or no registration has been applied under this open of it.
    Offline,
}

/// Whom a follower copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerState {
    /// The leader; `NodeId::NONE` while there is none.
    pub leader: NodeId,
}

/// What [`Partition::apply`] made of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// Older than what is known, or nothing to do.
    Nothing,
    /// A new term of ours began.
    BecameLeader,
    /// The same term, with another ISR or other replicas.
    StillLeader,
    /// Follows `leader` in a new epoch: fetch from this position.
    Follows {
        /// The leader, or `NodeId::NONE`.
        leader: NodeId,
        /// The term to follow.
        leader_epoch: LeaderEpoch,
        /// Where the log stands.
        position: FetchPosition,
    },
    /// Named leader of a term that this store has resigned, or unable to take it up: waits for the next epoch.
    Waits,
}

pub(super) struct RoleState {
    pub role: Role,
    pub log: Arc<PartitionLog>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub leader: NodeId,
    is_in_isr: bool,
    /// Since the store was opened. If so, the log cannot be from an older disk.
    has_been_in_isr: bool,
    /// The eligible leader replicas (KIP-966).
    elr: Box<[NodeId]>,
    /// Terms up to this one cannot be led (any more) by this replica: it led them before its store failed, or an
    /// earlier open of the store already held records of them.
    resigned: Option<LeaderEpoch>,
    /// The store under the log is gone until another open of it is handed in.
    closed: bool,
    /// The log is damaged beyond repair, and was given up: nothing that this replica has said up to this epoch counts.
    given_up: Option<LeaderEpoch>,
}

pub(super) struct Replication {
    pub high_watermark: HighWatermark,
    pub leading: Option<LeaderState>,
    /// What the follower follows, for commits that complete.
    pub following: Option<LeaderEpoch>,
    /// The open of the store whose commits count.
    generation: StoreGeneration,
    /// Whoever watches the high watermark of this term.
    watched: Option<watch::Sender<i64>>,
    /// Whoever waits for the low watermark of this term.
    low_watched: Option<watch::Sender<i64>>,
    /// The last high watermark that a leader told, wherever this log ends.
    pub told_high_watermark: i64,
    /// Whether a follower has received a high watermark in this leader epoch.
    matches_leader: bool,
    /// While the replica is idle, what it has added to the idle counts.
    idle: Option<ReplicaCounts>,
    #[cfg(test)]
    earlier: Option<LeaderState>,
}

#[cfg(test)]
impl Replication {
    fn remembering(&self, mut term: LeaderState) -> LeaderState {
        if let Some(earlier) = self.earlier.as_ref().filter(|_| planted!(RememberAnotherTerm)) {
            term.remember(earlier);
        }
        term
    }
}

/// One replica of one partition. See the module for its roles and locks.
pub struct Partition {
    id: TopicIdPartition,
    pub(super) context: Arc<ReplicaContext>,
    pub(super) role: RwLock<RoleState>,
    pub(super) replication: Mutex<Replication>,
    pub(super) produces: Arc<Mutex<Purgatory<ProduceWaiter>>>,
    pub(super) readers: Arc<Readers>,
    pub(super) refused: RefusedProducers,
    pub(crate) meter: PartitionMeter,
    unknown_producers: UnknownProducers,
    compaction: Mutex<horizon::Compaction>,
    truncation: Mutex<()>,
    /// The last leader epoch in which the log was known to reuse none of the leader's epochs.
    compared_in: AtomicI32,
    /// Taken last.
    pending_tail: Mutex<Option<Box<hold::PendingTail>>>,
    consumed_until: follower_read::ConsumedUntil,
}

impl Partition {
    /// A replica over an open log; offline until a registration is applied.
    pub fn new(log: Arc<PartitionLog>, context: Arc<ReplicaContext>) -> Arc<Self> {
        let offsets = log.offsets();
        let high_watermark = HighWatermark::within(log.stored_high_watermark(), offsets.log_start, offsets.log_end);
        let partition = Arc::new(Self {
            id: log.topic_id_partition(),
            context,
            replication: Mutex::new(Replication {
                high_watermark,
                leading: None,
                following: None,
                generation: log.generation(),
                watched: None,
                low_watched: None,
                told_high_watermark: 0,
                matches_leader: false,
                idle: None,
                #[cfg(test)]
                earlier: None,
            }),
            role: RwLock::new(RoleState {
                role: Role::Offline,
                log: Arc::clone(&log),
                leader_epoch: LeaderEpoch::NONE,
                partition_epoch: PartitionEpoch(-1),
                leader: NodeId::NONE,
                resigned: log.latest_epoch().map(|entry| entry.epoch),
                is_in_isr: false,
                has_been_in_isr: false,
                elr: Box::default(),
                closed: false,
                given_up: None,
            }),
            produces: Arc::default(),
            readers: Arc::default(),
            refused: RefusedProducers::default(),
            meter: PartitionMeter::default(),
            unknown_producers: UnknownProducers::default(),
            compaction: Mutex::default(),
            truncation: Mutex::default(),
            compared_in: AtomicI32::new(-1),
            pending_tail: Mutex::default(),
            consumed_until: Default::default(),
        });
        partition.listen(&log);
        partition
    }

    fn listen(self: &Arc<Self>, log: &Arc<PartitionLog>) {
        let (partition, generation) = (Arc::downgrade(self), log.generation());
        log.set_listener(Arc::new(Listener { partition, log: Arc::downgrade(log), generation }));
    }

    /// Which partition.
    pub fn id(&self) -> TopicIdPartition {
        self.id
    }

    /// The log in use.
    pub fn log(&self) -> Arc<PartitionLog> {
        Arc::clone(&self.role.read().log)
    }

    /// The role and the leader epoch it is held in.
    pub fn role(&self) -> (Role, LeaderEpoch) {
        let role = self.role.read();
        (role.role, role.leader_epoch)
    }

    /// Who leads as far as the metadata here says, and in which epoch: the hint for clients (KIP-951).
    pub fn current_leader(&self) -> (NodeId, LeaderEpoch) {
        let role = self.role.read();
        (role.leader, role.leader_epoch)
    }

    /// The high watermark as known here.
    pub fn high_watermark(&self) -> i64 {
        self.replication.lock().high_watermark.offset()
    }

    /// The high watermark of one term and its advances; the sender goes with the term.
    pub fn watch_high_watermark(&self, leader_epoch: LeaderEpoch) -> Result<watch::Receiver<i64>, ReplicaError> {
        let mut replication = self.activate();
        let high_watermark = replication.high_watermark.offset();
        if replication.leading.as_ref().is_none_or(|term| term.leader_epoch() != leader_epoch) {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        let sender = replication.watched.get_or_insert_with(|| watch::Sender::new(high_watermark));
        Ok(sender.subscribe())
    }

    /// The low watermark of the present term and its advances ([`LeaderState::low_watermark`]), from the next
    /// [`advance`](Self::advance) on; the sender goes with the term. Caller holds `role` and leads.
    pub(super) fn watch_low_watermark(&self) -> watch::Receiver<i64> {
        self.activate().low_watched.get_or_insert_with(|| watch::Sender::new(-1)).subscribe()
    }

    /// How many offsets of what is committed, as far as its leader told, this log does not have yet.
    pub fn lag(&self) -> i64 {
        let log_end = self.log().offsets().log_end;
        let replication = self.replication.lock();
        if replication.leading.is_some() { 0 } else { (replication.told_high_watermark - log_end).max(0) }
    }

    /// The log of one term, to read all of it, committed or not: for a coordinator that replays its own partition.
    pub fn log_as_leader(&self, leader_epoch: LeaderEpoch) -> Result<Arc<PartitionLog>, ReplicaError> {
        let role = self.role.read();
        if role.role != Role::Leader || role.leader_epoch != leader_epoch {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        Ok(Arc::clone(&role.log))
    }

    /// Looks at the leader's knowledge; `None` when this replica does not lead.
    pub fn with_leader<T>(&self, look: impl FnOnce(&LeaderState) -> T) -> Option<T> {
        self.replication.lock().leading.as_ref().map(look)
    }

    /// Applies what the metadata says now. `brokers` has an entry for every registered replica.
    pub fn apply(
        &self,
        state: &PartitionState,
        brokers: &BTreeMap<NodeId, BrokerView>,
    ) -> Result<Applied, ReplicaError> {
        self.apply_with_elr(state, &[], brokers)
    }

    /// [`apply`](Self::apply) with the ELR, which the released [`PartitionState`] cannot hold.
    pub(crate) fn apply_with_elr(
        &self,
        state: &PartitionState,
        elr: &[NodeId],
        brokers: &BTreeMap<NodeId, BrokerView>,
    ) -> Result<Applied, ReplicaError> {
        let now = self.context.clock.now();
        let mut role = self.role.write();
        let known = (role.leader_epoch, role.partition_epoch);
        let stale = (state.leader_epoch, state.partition_epoch) <= known;
        if stale && role.role != Role::Offline {
            return Ok(Applied::Nothing);
        }
        let same_term = role.leader_epoch == state.leader_epoch;
        (role.leader_epoch, role.partition_epoch) = (state.leader_epoch, state.partition_epoch);
        role.leader = state.leader;
        role.is_in_isr = state.isr.contains(&self.context.node);
        role.has_been_in_isr |= role.is_in_isr;
        role.elr = elr.into();
        if role.closed {
            return Ok(Applied::Waits);
        }
        if matches!(role.log.failure(), Some(StorageError::Corrupt(_))) {
            self.resign(&mut role);
            role.given_up.get_or_insert(state.leader_epoch);
            let waiting = self.stop_leading(None);
            drop(role);
            self.let_go(waiting);
            self.context.events.log_damaged(self.id);
            return Ok(Applied::Waits);
        }
        if state.leader == self.context.node {
            let applied = if same_term && role.role == Role::Leader {
                self.update_term(state, brokers, now);
                Applied::StillLeader
            } else {
                let applied = self.become_leader(&mut role, state, brokers, now);
                applied.inspect_err(|_| self.readers.tell())?
            };
            let waiting = self.waiting_in_vain();
            drop(role);
            self.fail(waiting, &ReplicaError::NotEnoughReplicasAfterAppend);
            if applied != Applied::StillLeader {
                self.readers.tell();
            }
            self.advance_now();
            return Ok(applied);
        }
        let followed = matches!(role.role, Role::Follower(_));
        role.role = Role::Follower(FollowerState { leader: state.leader });
        if same_term && followed {
            // It may have left the ISR.
            self.readers.tell();
            return Ok(Applied::Nothing);
        }
        let dropped = divergence::drop_uncompared_transactions(&role);
        if dropped.is_err() {
            role.role = Role::Offline;
        }
        let position = position(&role.log);
        let waiting = self.stop_leading(Some(state.leader_epoch));
        drop(role);
        self.let_go(waiting);
        dropped?;
        Ok(Applied::Follows { leader: state.leader, leader_epoch: state.leader_epoch, position })
    }

    fn become_leader(
        &self,
        role: &mut RoleState,
        state: &PartitionState,
        brokers: &BTreeMap<NodeId, BrokerView>,
        now: Duration,
    ) -> Result<Applied, ReplicaError> {
        drop(self.activate());
        let resigned = role.resigned.is_some_and(|resigned| state.leader_epoch <= resigned);
        if resigned && !planted!(LeadAgainAfterLostTail) {
            role.role = Role::Offline;
            return Ok(Applied::Waits);
        }
        if let Err(error) = role.log.assign_leader_epoch(state.leader_epoch) {
            role.role = Role::Offline;
            return Err(error.into());
        }
        let offsets = role.log.offsets();
        let me = (self.context.node, self.context.broker_epoch());
        let term = LeaderState::new(me, state, brokers, offsets.log_end, now, self.context.config.lag_max);
        role.role = Role::Leader;
        self.end_divergence(role);
        self.meter.restart(now);
        let mut replication = self.activate();
        #[cfg(test)]
        let term = replication.remembering(term);
        replication.following = None;
        (replication.watched, replication.low_watched) = (None, None);
        // One that was elected uncleanly may have heard of commits that it has not on its disk: a crash would take back what was shown.
        replication.high_watermark.truncate_to(offsets.synced_end);
        // The only survivor of a lost quorum may stay below min ISR, and must still be readable.
        // Every later candidate copies this log first.
        let is_only_candidate = state.recovering && state.isr.len() == 1 && role.elr.is_empty();
        if is_only_candidate && self.context.image.load().cluster.history().is_recovering() {
            replication.high_watermark.advance(offsets.synced_end);
        }
        // Waiting produces of an earlier term of ours stay: this log was never cut meanwhile, and their records are in it.
        replication.leading = Some(term);
        Ok(Applied::BecameLeader)
    }

    /// Another registration of the term we lead.
    fn update_term(&self, state: &PartitionState, brokers: &BTreeMap<NodeId, BrokerView>, now: Duration) {
        let mut replication = self.activate();
        if let Some(term) = replication.leading.as_mut().filter(|term| term.leader_epoch() == state.leader_epoch) {
            term.update(state, brokers, now);
        }
    }

    /// What the metadata says of some brokers, or of `min.insync.replicas`, changed without a change of the registration.
    pub fn update_metadata(&self, brokers: &BTreeMap<NodeId, BrokerView>, min_insync_replicas: usize) {
        let role = self.role.write();
        if let Some(term) = self.activate().leading.as_mut() {
            term.update_brokers(brokers);
            term.set_min_insync_replicas(min_insync_replicas);
        }
        let waiting = self.waiting_in_vain();
        drop(role);
        self.fail(waiting, &ReplicaError::NotEnoughReplicasAfterAppend);
        self.advance_now();
    }

    /// Who waits although too few replicas are in sync, as it was committed: a proposal may come to nothing. Caller holds `role` for writing.
    fn waiting_in_vain(&self) -> Vec<ProduceWaiter> {
        let under_min = self.with_leader(LeaderState::is_committed_under_min_isr).unwrap_or(false);
        if under_min { self.produces.lock().drain() } else { Vec::new() }
    }

    /// This replica leads no more, or another log than before: whoever waits here looks elsewhere. Called with no lock held.
    fn let_go(&self, waiting: Vec<ProduceWaiter>) {
        self.fail(waiting, &ReplicaError::NotLeaderOrFollower);
        self.readers.tell();
    }

    /// Every produce is noted before anybody learns of it: a new leadership, under which the next batch could be taken, begins later.
    fn fail(&self, waiting: Vec<ProduceWaiter>, error: &ReplicaError) {
        for waiter in &waiting {
            self.refused.note(waiter.batch, error);
        }
        for waiter in waiting {
            waiter.complete(Err(error.clone()));
        }
    }

    /// The store failed, or was closed: nothing that is not synced by now will ever be, and this term is over.
    pub fn store_failed(&self) {
        let mut role = self.role.write();
        self.resign(&mut role);
        role.closed = true;
        let waiting = self.stop_leading(None);
        drop(role);
        self.let_go(waiting);
    }

    /// Another open of the store holds this log; offline until the registration is applied again.
    pub fn store_reopened(self: &Arc<Self>, log: Arc<PartitionLog>) {
        let offsets = log.offsets();
        let mut role = self.role.write();
        self.resign(&mut role);
        role.resigned = role.resigned.max(log.latest_epoch().map(|entry| entry.epoch));
        // If the store has lost a truncation, other records are below the known high watermark.
        let known = self.high_watermark().min(offsets.log_end);
        let known = if role.log.epoch_of(known - 1) == log.epoch_of(known - 1) { known } else { 0 };
        role.log = Arc::clone(&log);
        role.closed = false;
        role.has_been_in_isr = false;
        role.given_up = None;
        let waiting = self.stop_leading(None);
        {
            let mut replication = self.activate();
            replication.generation = log.generation();
            let known = known.max(log.recovered_high_watermark());
            replication.high_watermark = HighWatermark::within(known, offsets.log_start, offsets.log_end);
        }
        drop(role);
        self.let_go(waiting);
        self.listen(&log);
    }

    /// The log is damaged in a way that cannot be mended batch by batch: this replica is offline until another log takes its place.
    pub fn give_up(&self, what: &str) {
        let mut role = self.role.write();
        if role.given_up.is_some() {
            return;
        }
        role.log.give_up(what);
        self.resign(&mut role);
        role.given_up = Some(role.leader_epoch);
        let waiting = self.stop_leading(None);
        drop(role);
        self.let_go(waiting);
        tracing::error!(partition = %self.id, %what, "marked this replica's log as failed");
        self.context.events.log_damaged(self.id);
    }

    /// The epoch up to which this replica took part with a log that was given up.
    pub fn given_up(&self) -> Option<LeaderEpoch> {
        self.role.read().given_up
    }

    /// A committed batch, for a replica whose own is damaged. **Blocks.**
    pub fn committed_batch(&self, leader_epoch: LeaderEpoch, last_offset: i64) -> Result<Bytes, ReplicaError> {
        let log = self.log_in(leader_epoch)?;
        let (log_start, end) = (log.offsets().log_start, self.high_watermark());
        if last_offset < log_start {
            return Err(ReplicaError::OffsetOutOfRange { offset: last_offset, log_start, end });
        }
        if last_offset >= end {
            return Err(ReplicaError::OffsetNotAvailable);
        }
        let read = log.read(last_offset, end, ReadLimit { max_bytes: 0, at_least_one: true })?;
        // What was read after the check could come from another term's log.
        self.log_in(leader_epoch)?;
        read.batches.into_iter().next().ok_or(ReplicaError::OffsetNotAvailable)
    }

    /// Queues a copy of a damaged batch that came from another replica in this term. **Blocks** (reads).
    pub fn repair(&self, leader_epoch: LeaderEpoch, last_offset: i64, copy: &Bytes) -> Result<(), RepairError> {
        let role = self.role.read();
        if role.role == Role::Offline || role.leader_epoch != leader_epoch {
            return Err(RepairError::NotDamaged);
        }
        role.log.repair(last_offset, self.high_watermark(), copy)
    }

    /// The log, if this replica leads or follows in a term.
    fn log_in(&self, leader_epoch: LeaderEpoch) -> Result<Arc<PartitionLog>, ReplicaError> {
        let role = self.role.read();
        check_epoch(&role, leader_epoch)?;
        match role.role {
            Role::Offline => Err(ReplicaError::NotLeaderOrFollower),
            _ => Ok(Arc::clone(&role.log)),
        }
    }

    fn resign(&self, role: &mut RoleState) {
        if role.role == Role::Leader {
            role.resigned = role.resigned.max(Some(role.leader_epoch));
        }
        role.role = Role::Offline;
    }

    /// Whoever waited for this term is to be [let go](Self::let_go).
    fn stop_leading(&self, following: Option<LeaderEpoch>) -> Vec<ProduceWaiter> {
        let mut replication = self.activate();
        #[cfg(test)]
        if let Some(term) = replication.leading.take() {
            replication.earlier = Some(term);
        }
        replication.leading = None;
        (replication.watched, replication.low_watched) = (None, None);
        replication.following = following;
        replication.matches_leader = false;
        if planted!(KeepWaitersOfEndedTerm) { Vec::new() } else { self.produces.lock().drain() }
    }

    /// Moves the high watermark as far as it goes, proposes a caught-up follower, and lets go who waited. Whatever could
    /// move it ends here: a commit of ours, a fetch or progress of a follower, a registration, the metadata.
    ///
    /// `offsets` were read while `leader_epoch` was led: within one term the log only grows, so they still hold if that
    /// term is still led, and are dropped otherwise. Called with no lock held, since it tells others.
    pub(super) fn advance(&self, leader_epoch: LeaderEpoch, offsets: LogOffsets, now: Duration) {
        let (moved, high_watermark, proposal) = {
            let mut replication = self.activate();
            let Replication { high_watermark, leading, watched, low_watched, .. } = &mut *replication;
            let Some(term) = leading.as_mut().filter(|term| term.leader_epoch() == leader_epoch) else { return };
            let own = if planted!(AckBeforeFsync) { offsets.log_end } else { offsets.synced_end };
            let moved = term.advance(high_watermark, own, offsets.log_end, now);
            if let Some(watched) = watched {
                watched.send_replace(high_watermark.offset());
            }
            if let Some(watched) = low_watched {
                watched.send_replace(term.low_watermark(offsets.log_start));
            }
            (moved, *high_watermark, term.propose_expand(*high_watermark, offsets.log_end, now))
        };
        if moved {
            let produces = self.produces.lock().reach(high_watermark.offset());
            for waiter in produces {
                waiter.complete(Ok(()));
            }
            self.readers.tell();
            self.context.events.high_watermark_moved(self.id);
        }
        if let Some(proposal) = proposal {
            self.context.events.isr_proposed(self.id, proposal);
        }
    }

    pub(super) fn advance_now(&self) {
        if let Some(leader_epoch) = self.with_leader(LeaderState::leader_epoch) {
            self.advance(leader_epoch, self.log().offsets(), self.context.clock.now());
        }
    }

    /// Looks for lagging followers: call a few times within `lag_max`.
    pub fn check_lag(&self) {
        if self.replication.lock().leading.is_none() {
            return;
        }
        let now = self.context.clock.now();
        let log_end = self.log().offsets().log_end;
        let proposal = {
            let mut replication = self.activate();
            replication.leading.as_mut().and_then(|term| term.propose_shrink(log_end, now))
        };
        if let Some(proposal) = proposal {
            self.context.events.isr_proposed(self.id, proposal);
        }
        // A replica outside the ISR that is not caught up any more holds the high watermark no longer.
        self.advance_now();
    }

    /// The proposal that is pending, for another try while its outcome is unknown.
    pub fn pending_proposal(&self) -> Option<IsrProposal> {
        self.replication.lock().leading.as_ref().and_then(LeaderState::proposal)
    }

    /// The controller refused a proposal, and no copy of it can take effect any more.
    pub fn proposal_refused(&self, leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch) {
        let now = self.context.clock.now();
        if let Some(term) = self.activate().leading.as_mut() {
            term.proposal_refused(leader_epoch, partition_epoch, now);
        }
        self.advance_now();
    }
}

/// The leader epoch in a request against ours (KIP-320).
pub(super) fn check_epoch(role: &RoleState, requested: LeaderEpoch) -> Result<(), ReplicaError> {
    if requested == LeaderEpoch::NONE || requested == role.leader_epoch {
        Ok(())
    } else if requested < role.leader_epoch {
        Err(ReplicaError::FencedLeaderEpoch)
    } else {
        Err(ReplicaError::UnknownLeaderEpoch)
    }
}

/// Where a log stands, for a fetch.
pub(super) fn position(log: &PartitionLog) -> FetchPosition {
    let (LogOffsets { log_start, log_end, synced_end }, end) = log.position();
    FetchPosition { wanted: log_end, synced: synced_end.min(log_end), last_epoch: end.epoch, log_start }
}

/// A log's commits, told to its partition as long as both are in use.
struct Listener {
    partition: Weak<Partition>,
    log: Weak<PartitionLog>,
    generation: StoreGeneration,
}

impl LogListener for Listener {
    /// Runs on the thread that commits. It never takes `role`, which a truncation may hold.
    fn synced(&self, _offsets: LogOffsets) {
        let (Some(partition), Some(log)) = (self.partition.upgrade(), self.log.upgrade()) else { return };
        let (leading, following) = {
            let replication = partition.replication.lock();
            if replication.generation != self.generation {
                return;
            }
            (replication.leading.as_ref().map(LeaderState::leader_epoch), replication.following)
        };
        // Read after the term: what was reported may be from before a truncation.
        let offsets = log.offsets();
        if let Some(leader_epoch) = leading {
            partition.advance(leader_epoch, offsets, partition.context.clock.now());
        } else if let Some(leader_epoch) = following {
            partition.context.events.follower_synced(partition.id, leader_epoch, offsets.synced_end);
        }
    }

    fn damaged(&self) {
        if let Some(partition) = self.partition.upgrade() {
            partition.context.events.log_damaged(partition.id);
        }
    }

    fn failed(&self, error: &StorageError) {
        let Some(partition) = self.partition.upgrade() else { return };
        let current = partition.replication.lock().generation == self.generation;
        if current {
            partition.context.events.store_failed(partition.id, error);
        }
    }
}
