//! One replica of one partition on this broker. This file holds its role and its locks.
//!
//! | file | job |
//! |---|---|
//! | [`leader_ops`] | appends, deletions and follower fetches on a leader |
//! | `follower_ops` | appends and truncations on a follower |
//! | `divergence` | compares a follower's or a consumer's position with the log |
//! | `hold` | when a follower keeps or saves the records that its leader lacks |
//! | `horizon`, `cleaning` | compacted logs: consistency between replicas; cleaning and repair |
//! | `clean_prefix` | what a copy of a compacted log need not clean again |
//! | [`consumer_read`] | a consumer's read, and its upper bound |
//! | `remote_read` | reads from the bucket |
//! | `follower_read` | when a follower may serve consumers |
//! | `idle` | when periodic work may skip this replica |
//! | `last_copy` | when a damaged log may be marked failed, and when it resumes |
//! | `links` | reactions to partial network failures |
//! | `log_report` | what the controller compares to elect a leader |
//! | `log_starts` | advances the log starts of many partitions together |
//! | `redrives` | keeps retention from deleting a record that a queue delivers again |
//! | `mirrored`, `resync` | a mirror's appends; its truncations |
//! | `moved_clients` | the leader epochs and retries that clients bring from a mirror's source |
//! | `tiered`, `rebuild` | logs whose older records are in the bucket; a leader that lacks them |
//! | `write_mode` | refuses clients on mirrored and read-only partitions, and on `_schemas` |
//! | `offset_lookup`, `offset_spec`, `time_search` | ListOffsets and OffsetForLeaderEpoch |
//! | `transactions` | markers, verification guards, and the oldest open transaction |
//! | [`purgatory`] | produces that wait for the high watermark |
//! | `refused`, `unknown_producers` | keep a producer's batches in order across errors and failovers |
//!
//! # Roles
//!
//! | role | becomes | when |
//! |---|---|---|
//! | `Offline` | `Leader`, `Follower` | the metadata assigns the role, the store is open, and (to lead) the leader epoch is newer than any that was resigned |
//! | `Leader` | `Follower` | a newer leader epoch names another broker |
//! | `Leader` | `Leader` | a newer leader epoch names this broker again; it forgets its followers' positions |
//! | `Follower` | `Leader`, `Follower` | the metadata has a newer leader epoch |
//! | any | `Offline` | the store failed or closed, or the log was marked failed; a leader **resigns** its epoch |
//! | any | `Offline` | a mirror's truncation is pending; the role follows when it is done |
//! | any | `Offline` | it is elected, but lacks records of the bucket; it leads once it has rebuilt its log |
//!
//! Only `Partition::apply`, [`Partition::store_failed`], [`Partition::store_reopened`] and
//! [`Partition::mark_failed`] change the role. An online replica applies a partition's metadata
//! only if its (leader epoch, partition epoch) is newer.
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
//! Events are sent with no lock held. A follower's sync report takes the log's lock and then
//! `replication` under the locks of its fetch stream.
//!
//! # Invariants
//!
//! * The high watermark is at or below every synced end that [`LeaderState`] counts.
//! * Within one leader epoch and one open of the store, a leader's log only grows. A resigned epoch
//!   is never led again, even after the store is reopened (architecture, invariant 5).
//!   A mirror may restart the log above its end, which reuses no offset either.
//! * Every waiting append is completed: by the high watermark, by a committed ISR below
//!   `min.insync.replicas` (whichever of the two changed), or by the end of the leadership or
//!   lease. Both values change only under the `role` write lock, so an append that checked them
//!   earlier is in the purgatory by then.

pub(crate) mod backfill;
mod clean_prefix;
mod cleaning;
pub mod consumer_read;
pub(super) mod divergence;
mod follower_ops;
mod follower_read;
pub(super) mod hold;
pub(super) mod horizon;
mod idle;
pub(super) mod last_copy;
pub mod leader_ops;
mod links;
mod log_report;
pub(super) mod log_starts;
pub(super) mod mirrored;
mod moved_clients;
mod offset_lookup;
pub(super) mod offset_spec;
pub mod purgatory;
mod rebuild;
pub(super) mod redrives;
pub(super) mod refused;
pub(super) mod remote_read;
mod resync;
mod salvaged;
pub(super) mod tiered;
pub(super) mod time_search;
mod transactions;
mod unknown_producers;
pub(super) mod write_mode;

pub use super::context::{Clock, PartitionEvents, ReplicaConfig, ReplicaContext};

use super::activity::ReplicaCounts;
use super::consumer::readers::Readers;
use super::error::ReplicaError;
use super::follower::fetcher::FetchPosition;
use super::leader::high_watermark::HighWatermark;
use super::leader::state::{BrokerView, IsrProposal, LeaderState, PartitionState};
use super::load::PartitionMeter;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use purgatory::{ProduceWaiter, Purgatory};
use refused::RefusedProducers;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{LeaderEpoch, NodeId, PartitionEpoch, TopicIdPartition};
use rookery_raft::mirror::WriteMode;
use rookery_storage::{LogListener, LogOffsets, PartitionLog, ReadLimit, StorageError, StoreGeneration};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI32, AtomicI64};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use unknown_producers::UnknownProducers;

/// The current role of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It serves reads and writes.
    Leader,
    /// It replicates from the leader.
    Follower(FollowerState),
    /// Its store is unavailable, or no metadata has been applied since the store was opened.
    Offline,
}

/// The leader that a follower replicates from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerState {
    /// The leader; `NodeId::NONE` while there is none.
    pub leader: NodeId,
}

/// The result of `Partition::apply`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// The metadata is stale, or requires no action.
    Nothing,
    /// This replica leads in a new leader epoch.
    BecameLeader,
    /// This replica leads in the same leader epoch; the ISR or the replicas may have changed.
    StillLeader,
    /// Follows `leader` in a new epoch: fetch from this position.
    Follows {
        /// The leader, or `NodeId::NONE`.
        leader: NodeId,
        /// The leader epoch to fetch in.
        leader_epoch: LeaderEpoch,
        /// The position to fetch from.
        position: FetchPosition,
    },
    /// The replica stays offline: it has resigned this leader epoch, or its log is unavailable.
    StaysOffline,
}

pub(super) struct RoleState {
    pub role: Role,
    pub log: Arc<PartitionLog>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub leader: NodeId,
    write_mode: WriteMode,
    /// See [`MetadataImage::read_limit`](rookery_raft::image::MetadataImage::read_limit).
    read_limit: i64,
    is_in_isr: bool,
    /// Whether the replica has been in the ISR since the store was opened. If so, its log cannot
    /// come from a rolled-back disk.
    has_been_in_isr: bool,
    /// Whether a reassignment is adding the replica.
    is_adding: bool,
    /// Whether the log was empty when the replica was last added.
    was_added_empty: bool,
    /// The eligible leader replicas (KIP-966).
    elr: Box<[NodeId]>,
    /// This replica must not lead in this epoch or an earlier one, because it may have lost an
    /// unsynced tail: it led the epoch when its store failed, or the log already had the epoch when
    /// it was opened.
    resigned: Option<LeaderEpoch>,
    /// The store has failed or closed, and has not been reopened yet.
    closed: bool,
    /// Elected, but offline until the log agrees with the bucket.
    is_rebuilding: bool,
    /// The leader epoch in which the log was marked failed. Positions that this replica reported up
    /// to that epoch are invalid.
    failed_in: Option<LeaderEpoch>,
}

pub(super) struct Replication {
    pub high_watermark: HighWatermark,
    pub leading: Option<LeaderState>,
    /// A follower's leader epoch, for the commit thread, which must not take `role`.
    pub following: Option<LeaderEpoch>,
    /// The log in use, also for the commit thread. Commits of its predecessors are ignored.
    log: Weak<PartitionLog>,
    /// Publishes the high watermark during this leader epoch.
    watched: Option<watch::Sender<i64>>,
    /// Publishes the low watermark during this leader epoch.
    low_watched: Option<watch::Sender<i64>>,
    /// The last high watermark received from a leader, not capped at the local log end.
    pub leader_high_watermark: i64,
    /// Whether a follower has received a high watermark in this leader epoch, and has reached the
    /// remote end.
    matches_leader: bool,
    /// While the replica is idle, what it has added to the idle counts.
    idle: Option<ReplicaCounts>,
    #[cfg(test)]
    earlier: Option<LeaderState>,
}

#[cfg(test)]
impl Replication {
    /// Plants the mutation in which a leader reuses its state from an earlier leader epoch.
    fn remembering(&self, mut leader_state: LeaderState) -> LeaderState {
        if let Some(earlier) = self.earlier.as_ref().filter(|_| mutation!(RememberAnotherTerm)) {
            leader_state.remember(earlier);
        }
        leader_state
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
    pub meter: PartitionMeter,
    unknown_producers: UnknownProducers,
    compaction: Mutex<horizon::Compaction>,
    truncation: Mutex<()>,
    /// The last leader epoch in which the log was known to reuse none of the leader's epochs.
    compared_in: AtomicI32,
    /// The leader epoch in which this follower restarts at the remote end if it is below it.
    restarts_in: AtomicI32,
    /// The leader epoch in which a salvaged log leads although it lacks uploaded records.
    keeps_salvaged_in: AtomicI32,
    /// This lock is taken after all others.
    pending_tail: Mutex<Option<Box<hold::PendingTail>>>,
    /// No other lock is taken under this one.
    redrives: Mutex<redrives::Redrives>,
    consumed_until: follower_read::ConsumedUntil,
    /// See [`Self::missed_offset`]. Only diagnoses read it.
    missed_offset: AtomicI64,
}

impl Partition {
    /// Creates a replica for an open log. It is offline until metadata is applied.
    pub fn new(log: Arc<PartitionLog>, context: Arc<ReplicaContext>) -> Arc<Self> {
        let offsets = log.offsets();
        let high_watermark = HighWatermark::within(log.stored_high_watermark(), log.local_start(), offsets.log_end);
        let partition = Arc::new(Self {
            id: log.topic_id_partition(),
            context,
            replication: Mutex::new(Replication {
                high_watermark,
                leading: None,
                following: None,
                log: Arc::downgrade(&log),
                watched: None,
                low_watched: None,
                leader_high_watermark: 0,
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
                write_mode: WriteMode::Writable,
                read_limit: i64::MAX,
                is_in_isr: false,
                has_been_in_isr: false,
                is_adding: false,
                was_added_empty: false,
                elr: Box::default(),
                closed: false,
                is_rebuilding: false,
                failed_in: None,
            }),
            produces: Arc::default(),
            readers: Arc::default(),
            refused: RefusedProducers::default(),
            meter: PartitionMeter::default(),
            unknown_producers: UnknownProducers::default(),
            compaction: Mutex::default(),
            truncation: Mutex::default(),
            compared_in: AtomicI32::new(-1),
            restarts_in: AtomicI32::new(-1),
            keeps_salvaged_in: AtomicI32::new(-1),
            pending_tail: Mutex::default(),
            redrives: Mutex::default(),
            consumed_until: Default::default(),
            missed_offset: AtomicI64::new(-1),
        });
        partition.listen(&log);
        partition
    }

    fn listen(self: &Arc<Self>, log: &Arc<PartitionLog>) {
        let (partition, generation) = (Arc::downgrade(self), log.generation());
        log.set_listener(Arc::new(Listener { partition, log: Arc::downgrade(log), generation }));
    }

    /// The topic id and partition index.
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

    /// The leader and its epoch in the applied metadata, as a hint for clients (KIP-951).
    pub fn current_leader(&self) -> (NodeId, LeaderEpoch) {
        let role = self.role.read();
        (role.leader, role.leader_epoch)
    }

    /// The high watermark as known here.
    pub fn high_watermark(&self) -> i64 {
        self.replication.lock().high_watermark.offset()
    }

    /// Watches the high watermark. The channel closes when this replica stops leading in
    /// `leader_epoch`.
    pub fn watch_high_watermark(&self, leader_epoch: LeaderEpoch) -> Result<watch::Receiver<i64>, ReplicaError> {
        let mut replication = self.activate();
        let high_watermark = replication.high_watermark.offset();
        if replication.leading.as_ref().is_none_or(|leader_state| leader_state.leader_epoch() != leader_epoch) {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        let sender = replication.watched.get_or_insert_with(|| watch::Sender::new(high_watermark));
        Ok(sender.subscribe())
    }

    /// Watches [`LeaderState::low_watermark`] from the next [`advance`](Self::advance) until the
    /// leader epoch ends. The caller holds `role` and has checked that this replica leads.
    pub(super) fn watch_low_watermark(&self) -> watch::Receiver<i64> {
        self.activate().low_watched.get_or_insert_with(|| watch::Sender::new(-1)).subscribe()
    }

    /// How many offsets the log end is behind the leader's last reported high watermark.
    pub fn lag(&self) -> i64 {
        let log_end = self.log().offsets().log_end;
        let replication = self.replication.lock();
        if replication.leading.is_some() { 0 } else { (replication.leader_high_watermark - log_end).max(0) }
    }

    /// The log, if this replica leads in `leader_epoch`. A coordinator uses it to replay its
    /// partition, including uncommitted records.
    pub fn log_as_leader(&self, leader_epoch: LeaderEpoch) -> Result<Arc<PartitionLog>, ReplicaError> {
        let role = self.role.read();
        if role.role != Role::Leader || role.leader_epoch != leader_epoch {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        Ok(Arc::clone(&role.log))
    }

    /// Calls `inspect` with the leader state. Returns `None` if this replica does not lead.
    pub fn with_leader<T>(&self, inspect: impl FnOnce(&LeaderState) -> T) -> Option<T> {
        self.replication.lock().leading.as_ref().map(inspect)
    }

    /// Applies the partition's current metadata. `elr` holds the eligible leader replicas, and
    /// `brokers` lists every registered replica.
    pub(crate) fn apply(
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
        let same_epoch = role.leader_epoch == state.leader_epoch;
        (role.leader_epoch, role.partition_epoch) = (state.leader_epoch, state.partition_epoch);
        role.leader = state.leader;
        role.is_rebuilding = false;
        role.is_in_isr = state.isr.contains(&self.context.node);
        role.has_been_in_isr |= role.is_in_isr;
        role.elr = elr.into();
        let image = self.context.image.load();
        role.write_mode = image.write_mode(self.id);
        role.read_limit = image.read_limit(self.id);
        let is_adding = image.partition(self.id).is_some_and(|now| now.adding.contains(&self.context.node));
        if is_adding && !role.is_adding {
            role.was_added_empty = role.log.local_start() >= role.log.offsets().log_end || mutation!(TrustKeptLog);
        }
        role.is_adding = is_adding;
        if self.context.shares_append_times() {
            role.log.store_append_times();
        }
        if role.closed {
            return Ok(Applied::StaysOffline);
        }
        if matches!(role.log.failure(), Some(StorageError::Corrupt(_))) {
            self.resign(&mut role);
            role.failed_in.get_or_insert(state.leader_epoch);
            let waiting = self.stop_leading(None);
            drop(role);
            self.fail_and_wake_requests(waiting);
            self.context.events.log_damaged(self.id);
            return Ok(Applied::StaysOffline);
        }
        let history = image.mirrors().history(self.id);
        if history.is_none() {
            role.log.close_mirrored_epochs();
        }
        // A mirror's truncation is pending, and must precede any role (`resync.rs`).
        if history.is_some_and(|history| !role.log.adopt_mirror_history(history)) {
            role.role = Role::Offline;
            let waiting = self.stop_leading(None);
            drop(role);
            self.fail_and_wake_requests(waiting);
            self.context.diverged.add(self.id);
            return Ok(Applied::StaysOffline);
        }
        if state.leader == self.context.node {
            let continues = same_epoch && role.role == Role::Leader;
            // An elected replica that lacks uploaded records first rebuilds its log (`rebuild.rs`).
            if !continues && role.resigned < Some(state.leader_epoch) && self.rebuild_step(&role).is_some() {
                role.role = Role::Offline;
                role.is_rebuilding = true;
                let waiting = self.stop_leading(None);
                drop(role);
                self.fail_and_wake_requests(waiting);
                return Ok(Applied::StaysOffline);
            }
            let applied = if continues {
                self.update_leader_state(state, brokers, now);
                Applied::StillLeader
            } else {
                let applied = self.become_leader(&mut role, state, brokers, now);
                applied.inspect_err(|_| self.readers.notify())?
            };
            let waiting = self.take_produces_if_under_min_isr();
            drop(role);
            self.fail(waiting, &ReplicaError::NotEnoughReplicasAfterAppend);
            if applied != Applied::StillLeader {
                self.readers.notify();
            }
            self.advance_now();
            return Ok(applied);
        }
        let followed = matches!(role.role, Role::Follower(_));
        role.role = Role::Follower(FollowerState { leader: state.leader });
        if same_epoch && followed {
            // It may have left the ISR.
            self.readers.notify();
            return Ok(Applied::Nothing);
        }
        let dropped = divergence::drop_uncompared_transactions(&role);
        if dropped.is_err() {
            role.role = Role::Offline;
        }
        let position = position(&role.log);
        let waiting = self.stop_leading(Some(state.leader_epoch));
        drop(role);
        self.fail_and_wake_requests(waiting);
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
        if resigned && !mutation!(LeadAgainAfterLostTail) {
            role.role = Role::Offline;
            return Ok(Applied::StaysOffline);
        }
        if let Err(error) = role.log.assign_leader_epoch(state.leader_epoch) {
            role.role = Role::Offline;
            return Err(error.into());
        }
        let offsets = role.log.offsets();
        let me = (self.context.node, self.context.broker_epoch());
        let leader_state = LeaderState::new(me, state, brokers, offsets.log_end, now, self.context.config.lag_max);
        role.role = Role::Leader;
        self.end_divergence(role);
        if let Err(error) = role.log.abort_transactions_before_switch(state.leader_epoch, self.context.clock.wall_ms())
        {
            tracing::warn!(partition = %self.id, %error, "cannot abort a mirror's transactions; the next leader retries");
        }
        self.meter.restart(now);
        let mut replication = self.activate();
        #[cfg(test)]
        let leader_state = replication.remembering(leader_state);
        replication.following = None;
        (replication.watched, replication.low_watched) = (None, None);
        // After an unclean election, the known high watermark may be above the synced end. Lower
        // it, or a crash could lose records that consumers have read.
        replication.high_watermark.truncate_to(offsets.synced_end);
        // The only survivor of a lost quorum may stay below min ISR, and must still be readable.
        // Every later candidate copies this log first.
        let is_only_candidate = state.recovering && state.isr.len() == 1 && role.elr.is_empty();
        if is_only_candidate && self.context.image.load().cluster.history().is_recovering() {
            replication.high_watermark.advance(offsets.synced_end);
        }
        // If this broker was already the leader, its waiting produces keep waiting: the log was not
        // truncated in between, so it still has their records.
        replication.leading = Some(leader_state);
        Ok(Applied::BecameLeader)
    }

    /// Applies a new partition epoch within the current leader epoch.
    fn update_leader_state(&self, state: &PartitionState, brokers: &BTreeMap<NodeId, BrokerView>, now: Duration) {
        let mut replication = self.activate();
        if let Some(leader_state) =
            replication.leading.as_mut().filter(|leader_state| leader_state.leader_epoch() == state.leader_epoch)
        {
            leader_state.update(state, brokers, now);
        }
    }

    /// Applies a change of broker states or `min.insync.replicas` within a partition epoch.
    pub fn update_metadata(&self, brokers: &BTreeMap<NodeId, BrokerView>, min_insync_replicas: usize) {
        let role = self.role.write();
        if let Some(leader_state) = self.activate().leading.as_mut() {
            leader_state.update_brokers(brokers);
            leader_state.set_min_insync_replicas(min_insync_replicas);
        }
        let waiting = self.take_produces_if_under_min_isr();
        drop(role);
        self.fail(waiting, &ReplicaError::NotEnoughReplicasAfterAppend);
        self.advance_now();
    }

    /// Takes all waiting produces if the committed ISR is below min ISR. A proposed shrink does not
    /// count, because it may be rejected. The caller holds `role` for writing.
    fn take_produces_if_under_min_isr(&self) -> Vec<ProduceWaiter> {
        let under_min = self.with_leader(LeaderState::is_committed_under_min_isr).unwrap_or(false);
        if under_min { self.produces.lock().drain() } else { Vec::new() }
    }

    /// Fails waiting produces with NOT_LEADER_OR_FOLLOWER and wakes fetches, after the leadership
    /// has ended or the log was replaced. The caller holds no lock.
    fn fail_and_wake_requests(&self, waiting: Vec<ProduceWaiter>) {
        self.fail(waiting, &ReplicaError::NotLeaderOrFollower);
        self.readers.notify();
    }

    /// Records every failed batch in `refused` before completing any. A new leader epoch, which
    /// could accept a producer's next batch, begins only after that.
    fn fail(&self, waiting: Vec<ProduceWaiter>, error: &ReplicaError) {
        for waiter in &waiting {
            self.refused.record(waiter.batch, error);
        }
        for waiter in waiting {
            waiter.complete(Err(error.clone()));
        }
    }

    /// Takes the replica offline because its store failed or closed. Unsynced records may be lost,
    /// so a leader resigns its epoch.
    pub fn store_failed(&self) {
        let mut role = self.role.write();
        self.resign(&mut role);
        role.closed = true;
        let waiting = self.stop_leading(None);
        drop(role);
        self.fail_and_wake_requests(waiting);
    }

    /// Switches to a reopened store's log. The replica is offline until metadata is reapplied.
    pub fn store_reopened(self: &Arc<Self>, log: Arc<PartitionLog>) {
        let offsets = log.offsets();
        let mut role = self.role.write();
        self.resign(&mut role);
        role.resigned = role.resigned.max(log.latest_epoch().map(|entry| entry.epoch));
        let local_start = log.local_start();
        // If the store has lost a truncation, other records are below the known high watermark.
        let known = self.high_watermark().min(offsets.log_end);
        let known = if role.log.epoch_of(known - 1) == log.epoch_of(known - 1) { known } else { 0 };
        role.log = Arc::clone(&log);
        role.closed = false;
        role.has_been_in_isr = false;
        (role.is_adding, role.was_added_empty) = (false, false);
        role.failed_in = None;
        let waiting = self.stop_leading(None);
        {
            let mut replication = self.activate();
            replication.log = Arc::downgrade(&log);
            let known = known.max(log.recovered_high_watermark());
            replication.high_watermark = HighWatermark::within(known, local_start, offsets.log_end);
        }
        drop(role);
        self.fail_and_wake_requests(waiting);
        self.listen(&log);
    }

    /// Marks the log as failed, because its damage cannot be repaired batch by batch. The replica
    /// is offline until the log is replaced or resumed.
    pub fn mark_failed(&self, what: &str) {
        let mut role = self.role.write();
        if role.failed_in.is_some() {
            return;
        }
        role.log.mark_failed(what);
        self.resign(&mut role);
        role.failed_in = Some(role.leader_epoch);
        let waiting = self.stop_leading(None);
        drop(role);
        self.fail_and_wake_requests(waiting);
        tracing::error!(partition = %self.id, %what, "marked this replica's log as failed");
        self.context.events.log_damaged(self.id);
    }

    /// If the log is marked failed, the last leader epoch in which it was in use.
    pub fn failed_in(&self) -> Option<LeaderEpoch> {
        self.role.read().failed_in
    }

    /// Reads a committed batch for a replica whose own copy is damaged. **Blocks.**
    pub fn committed_batch(&self, leader_epoch: LeaderEpoch, last_offset: i64) -> Result<Bytes, ReplicaError> {
        let log = self.log_in(leader_epoch)?;
        let (log_start, end) = (log.local_start(), self.high_watermark());
        if last_offset < log_start {
            return Err(ReplicaError::OffsetOutOfRange { offset: last_offset, log_start, end });
        }
        if last_offset >= end {
            return Err(ReplicaError::OffsetNotAvailable);
        }
        let read = log.read(last_offset, end, ReadLimit { max_bytes: 0, at_least_one: true })?;
        // The leader epoch may have changed during the read, and with it the log's content.
        self.log_in(leader_epoch)?;
        read.batches.into_iter().next().ok_or(ReplicaError::OffsetNotAvailable)
    }

    /// The log, if this replica leads or follows in `leader_epoch`.
    fn log_in(&self, leader_epoch: LeaderEpoch) -> Result<Arc<PartitionLog>, ReplicaError> {
        let role = self.role.read();
        check_epoch(&role, leader_epoch)?;
        match role.role {
            Role::Offline => Err(ReplicaError::NotLeaderOrFollower),
            _ => Ok(Arc::clone(&role.log)),
        }
    }

    /// Goes offline. A leader also gives up its epoch for good, because it may lose unsynced
    /// records.
    fn resign(&self, role: &mut RoleState) {
        if role.role == Role::Leader {
            role.resigned = role.resigned.max(Some(role.leader_epoch));
        }
        role.role = Role::Offline;
        role.is_rebuilding = false;
    }

    /// Clears the leader state. The caller passes the returned produces to
    /// [`Self::fail_and_wake_requests`].
    fn stop_leading(&self, following: Option<LeaderEpoch>) -> Vec<ProduceWaiter> {
        let mut replication = self.activate();
        #[cfg(test)]
        if let Some(leader_state) = replication.leading.take() {
            replication.earlier = Some(leader_state);
        }
        replication.leading = None;
        (replication.watched, replication.low_watched) = (None, None);
        replication.following = following;
        replication.matches_leader = false;
        if mutation!(KeepWaitersOfEndedTerm) { Vec::new() } else { self.produces.lock().drain() }
    }

    /// Advances the high watermark, completes the requests that waited for it, and proposes a
    /// caught-up follower for the ISR. Called after every local sync, follower fetch, progress
    /// message and metadata change.
    ///
    /// `offsets` must have been read while this replica led in `leader_epoch`. A leader's log only
    /// grows within an epoch, so they are still valid lower bounds; if the epoch has ended, the
    /// call does nothing. Sends events, so the caller must hold no lock.
    pub(super) fn advance(&self, leader_epoch: LeaderEpoch, offsets: LogOffsets, now: Duration) {
        let (moved, high_watermark, proposal) = {
            let mut replication = self.activate();
            let Replication { high_watermark, leading, watched, low_watched, .. } = &mut *replication;
            let Some(leader_state) =
                leading.as_mut().filter(|leader_state| leader_state.leader_epoch() == leader_epoch)
            else {
                return;
            };
            let durable_end = if mutation!(AckBeforeFsync) { offsets.log_end } else { offsets.synced_end };
            let moved = leader_state.advance(high_watermark, durable_end, offsets.log_end, now);
            if let Some(watched) = watched {
                watched.send_replace(high_watermark.offset());
            }
            leader_state.inherit_deletions(offsets.log_start);
            if let Some(watched) = low_watched {
                watched.send_replace(leader_state.confirm_deletions(*high_watermark, offsets, now));
            }
            (moved, *high_watermark, leader_state.propose_expand(*high_watermark, offsets.log_end, now))
        };
        if moved {
            let produces = self.produces.lock().reach(high_watermark.offset());
            for waiter in produces {
                waiter.complete(Ok(()));
            }
            self.readers.notify();
            self.context.events.high_watermark_moved(self.id);
        }
        if let Some(proposal) = proposal {
            self.context.events.isr_proposed(self.id, proposal);
        }
    }

    /// Calls [`advance`](Self::advance) with the current offsets and time, if this replica leads.
    pub(super) fn advance_now(&self) {
        if let Some(leader_epoch) = self.with_leader(LeaderState::leader_epoch) {
            self.advance(leader_epoch, self.log().offsets(), self.context.clock.now());
        }
    }

    /// Proposes to remove lagging followers from the ISR. Call this several times per `lag_max`.
    pub fn check_lag(&self) {
        if self.replication.lock().leading.is_none() {
            return;
        }
        let now = self.context.clock.now();
        let log_end = self.log().offsets().log_end;
        let proposal = {
            let mut replication = self.activate();
            replication.leading.as_mut().and_then(|leader_state| leader_state.propose_shrink(log_end, now))
        };
        if let Some(proposal) = proposal {
            self.context.events.isr_proposed(self.id, proposal);
        }
        // A replica outside the ISR stops holding back the high watermark once it lags.
        self.advance_now();
    }

    /// The pending ISR proposal, which is retried while its outcome is unknown.
    pub fn pending_proposal(&self) -> Option<IsrProposal> {
        self.replication.lock().leading.as_ref().and_then(LeaderState::proposal)
    }

    /// Rolls back an ISR proposal that the controller has rejected and can no longer commit.
    pub fn proposal_refused(&self, leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch) {
        let now = self.context.clock.now();
        if let Some(leader_state) = self.activate().leading.as_mut() {
            leader_state.proposal_refused(leader_epoch, partition_epoch, now);
        }
        self.advance_now();
    }
}

/// Compares a request's leader epoch with the partition's (KIP-320).
pub(super) fn check_epoch(role: &RoleState, requested: LeaderEpoch) -> Result<(), ReplicaError> {
    if requested == LeaderEpoch::NONE || requested == role.leader_epoch {
        Ok(())
    } else if requested < role.leader_epoch {
        Err(ReplicaError::FencedLeaderEpoch)
    } else {
        Err(ReplicaError::UnknownLeaderEpoch)
    }
}

/// The position that a follower with this log reports in its next fetch.
pub(super) fn position(log: &PartitionLog) -> FetchPosition {
    let (LogOffsets { log_start, log_end, synced_end }, end) = log.position();
    // Report only a log start that is on disk. Otherwise the leader would confirm a DeleteRecords
    // request that a crash could undo.
    let log_start = log_start.min(log.written_log_start());
    FetchPosition { fetch_offset: log_end, synced: synced_end.min(log_end), last_epoch: end.epoch, log_start }
}

/// Forwards a log's events to its partition, as long as the partition uses that log.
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
            if !replication.log.ptr_eq(&self.log) {
                return;
            }
            (replication.leading.as_ref().map(LeaderState::leader_epoch), replication.following)
        };
        // Read the offsets after the leader epoch, because `_offsets` may predate a truncation.
        if let Some(leader_epoch) = leading {
            partition.advance(leader_epoch, log.offsets(), partition.context.clock.now());
        } else if let Some(leader_epoch) = following {
            partition.context.events.follower_synced(partition.id, leader_epoch, &|| partition.synced_end_of(&log));
        }
    }

    fn damaged(&self) {
        if let Some(partition) = self.partition.upgrade() {
            partition.context.events.log_damaged(partition.id);
        }
    }

    fn failed(&self, error: &StorageError) {
        let Some(partition) = self.partition.upgrade() else { return };
        let current = partition.replication.lock().log.upgrade();
        if current.is_some_and(|log| log.generation() == self.generation) {
            partition.context.events.store_failed(partition.id, error);
        }
    }
}
