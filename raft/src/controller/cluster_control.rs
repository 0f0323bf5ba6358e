//! Broker registration, sessions, fencing, controlled shutdown and disks.
//!
//! # States of a broker
//!
//! ```text
//!              register (new epoch)
//! unknown ───────────────────────────▶ fenced ◀──────────────────────────────┐
//!    ▲                                   │ heartbeat, registration applied   │ session expired, evidence,
//!    │ unregister                        ▼                                   │ want_fence, shut down
//!    └────────────────────────────── unfenced ──▶ shutting down ─────────────┘
//!                                        want_shutdown
//! ```
//!
//! The metadata log stores these states. Each new active controller rebuilds the soft state from
//! heartbeats: a broker's last contact, its applied offset, whether its heartbeat connection has
//! closed, and the condition of its disk.
//!
//! # Partition changes in the same entry
//!
//! A decision that exceeds one entry is split with the same effect (`batch`).
//!
//! - **Fenced, shutting down, directory offline**: the replica leaves the ISR but stays eligible
//!   (ELR), and leadership moves.
//! - **Registration**: the same, for every partition of the broker, even if it was never fenced. A
//!   partition that it led gets another leader or none, which ends the leader epoch of the previous
//!   incarnation. In addition:
//!   - A replica is *wiped* if the broker no longer lists its directory, and *lost* if the
//!     directory is `log_lost`. Both leave the ISR and the ELR.
//!   - A replica in an offline directory stays in the ELR. The directory id shows that it is the
//!     same disk, and the replica cannot lead until the broker reports the directory's state again.
//!   - A replica is *in doubt* if its topic acknowledges records before they are synced and the
//!     machine crashed. It leaves the ISR and the ELR, unless it is their last member.
//! - **Unfenced, directory online again**: partitions without a leader repeat their election.
//!
//! # Stalled and full disks
//!
//! A broker with such a disk looks alive to every failure detector, so its heartbeats report the
//! disk's condition. New partitions prefer other brokers
//! ([`Placement`](crate::controller::Placement)).
//!
//! | disk | leadership | ISR membership |
//! |---|---|---|
//! | low on space ([`DiskSpace::Low`]) | moves to a more suitable in-sync replica | stays |
//! | full ([`DiskSpace::Reserve`]) | the same | ends if `min.insync.replicas` others remain and one can lead |
//! | stalled: one commit takes too long | the same | ends if another in-sync replica can lead |
//!
//! A replica cannot rejoin the ISR while its disk is full or stalled. A leader without a
//! replacement keeps leading. A replica on a full disk can even be elected if no other can: it
//! still serves reads, and retention, which frees space, needs a leader.
//!
//! If more than half of the brokers are full, the cause is cluster-wide, and no replica leaves an
//! ISR for it. If more than half have slow commits, none counts as stalled
//! ([`ClusterControl::do_most_wait`]).
//!
//! The controller applies these rules when a disk's condition changes, and every few seconds
//! ([`ClusterControl::relieve_impaired`]). They depend only on the conditions and the image, so it
//! does not matter which event made a change possible.

use super::log_reports::LogReports;
use super::observations::Observations;
use super::partition_change_builder::{BuiltChange, PartitionChangeBuilder, TopicRules};
use super::{
    Answer, Batch, BrokerHeartbeatRequest, BrokerHeartbeatResponse, ControllerConfig, ControllerError,
    ControllerResponse, DiskSpace, Fitness, LogProgress, QuorumDescription, RegisterBrokerRequest, Suitability,
    UpdateDirectoriesRequest, Winner,
};
use crate::control_runtime::blocking;
use crate::ids::{BrokerEpoch, DirectoryId, MetadataOffset, NodeId, TopicIdPartition};
use crate::image::config_def::CORDONED_LOG_DIRS;
use crate::image::{BrokerRegistration, MetadataImage};
use crate::planted::planted;
use crate::record::{
    Cause, ConfigResource, Conviction, Directory, DirectoryState, DiskReport, Finding, MetadataRecord, Observation,
    PartitionRegistration, RegisterBroker, StateTable,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Limits on the size of a registration. A correct broker stays far below them.
const LISTENERS_MAX: usize = 64;
const DIRECTORIES_MAX: usize = 256;
const FEATURES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 1024;

/// One session check fences no further broker after this many replicas; the rest wait for the next
/// check. An entry should be applied within an election timeout.
const EXPIRED_REPLICAS_MAX: usize = 20_000;

/// DescribeQuorum omits a broker after this much silence, as Kafka does for observers.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);

/// The condition of a broker's disk, from its last heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct DiskCondition {
    stalled: bool,
    space: DiskSpace,
}

impl DiskCondition {
    /// Whether the disk cannot take appends now, which keeps its replicas from joining an ISR.
    fn is_out(self) -> bool {
        self.stalled || self.space == DiskSpace::Reserve
    }

    /// The most severe condition.
    fn report(self) -> DiskReport {
        match self.space {
            _ if self.stalled => DiskReport::Stalled,
            DiskSpace::Reserve => DiskReport::Full,
            DiskSpace::Low => DiskReport::Low,
            DiskSpace::Ample => DiskReport::InOrder,
        }
    }
}

/// Soft state of one broker, for one broker epoch.
#[derive(Clone, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// The start of the session timeout. The controller moves it forward after its own pauses.
    last_contact: Duration,
    /// When this controller last received a heartbeat.
    last_heartbeat: Option<Duration>,
    applied: MetadataOffset,
    /// When the broker last reported that it had applied the whole log.
    caught_up: Option<Duration>,
    connection_closed: bool,
    disk: DiskCondition,
    /// The age of its oldest unfinished commit, from its last heartbeat.
    commit_age: Duration,
    /// The offset that all active brokers must apply before this broker may shut down.
    shutdown_offset: Option<MetadataOffset>,
}

impl Session {
    fn new(epoch: BrokerEpoch, now: Duration) -> Self {
        Self {
            epoch,
            last_contact: now,
            last_heartbeat: None,
            applied: MetadataOffset(-1),
            caught_up: None,
            connection_closed: false,
            disk: DiskCondition::default(),
            commit_age: Duration::ZERO,
            shutdown_offset: None,
        }
    }
}

pub(super) struct ClusterControl {
    config: ControllerConfig,
    sessions: BTreeMap<NodeId, Session>,
    last_expiry_check: Duration,
    /// For the event log.
    pub(super) observations: Observations,
    pub(super) log_reports: LogReports,
}

impl ClusterControl {
    pub(super) fn new(config: ControllerConfig) -> Self {
        Self {
            config,
            sessions: BTreeMap::new(),
            last_expiry_check: Duration::ZERO,
            observations: Observations::default(),
            log_reports: LogReports::default(),
        }
    }

    pub(super) fn restart(&mut self, image: &MetadataImage, now: Duration) {
        self.last_expiry_check = now;
        self.sessions = image.cluster.brokers().map(|b| (b.id(), Session::new(b.epoch(), now))).collect();
        self.observations.restart(image.cluster.voters());
        self.log_reports.clear();
    }

    /// Excludes `since..now` from all timers, because the controller refused heartbeats then.
    pub(super) fn stood_by(&mut self, since: Duration, now: Duration) {
        let gap = now.saturating_sub(since);
        self.log_reports.pause(gap);
        self.last_expiry_check = (self.last_expiry_check + gap).min(now);
        self.sessions.values_mut().for_each(|s| s.last_contact = (s.last_contact + gap).min(now));
    }

    pub(super) fn forget(&mut self) {
        self.sessions.clear();
        self.observations.restart(&[]);
        self.log_reports.clear();
    }

    pub(super) fn connection_closed(&mut self, id: NodeId, epoch: BrokerEpoch) {
        if let Some(session) = self.sessions.get_mut(&id).filter(|s| s.epoch == epoch) {
            session.connection_closed = true;
        }
    }

    fn disk(&self, id: NodeId) -> DiskCondition {
        self.sessions.get(&id).map(|s| s.disk).unwrap_or_default()
    }

    /// How well a replica could lead, given the state of its broker, directory and disk.
    pub(super) fn suitability(
        &self,
        image: &MetadataImage,
        partition: &PartitionRegistration,
        id: NodeId,
    ) -> Suitability {
        self.suitability_in(image, partition.directory_of(id).unwrap_or_default(), id, partition.leader == id)
    }

    /// [`Self::suitability`] of a replica that is, or will be, in `directory`.
    pub(super) fn suitability_in(
        &self,
        image: &MetadataImage,
        directory: DirectoryId,
        id: NodeId,
        leads: bool,
    ) -> Suitability {
        let hosted = |broker: &Arc<BrokerRegistration>| broker.is_active() && broker.can_host(directory);
        let disk = self.disk(id);
        match image.cluster.broker(id).is_some_and(hosted) {
            false => Suitability::Unable,
            // A stalled leader without a replacement stays: having no leader would be no better.
            true if disk.stalled && !leads => Suitability::Unable,
            true if disk.is_out() => Suitability::ReadOnly,
            true if maintenance_deadline(image, id).is_some() && !planted!(Mutation::MaintenanceKeepsLeaders) => {
                Suitability::LastResort
            }
            true if disk == DiskCondition::default() => Suitability::Good,
            true => Suitability::LastResort,
        }
    }

    /// Whether records can be appended on a broker's disk now.
    pub(super) fn can_append(&self, id: NodeId) -> bool {
        !self.disk(id).is_out()
    }

    /// How well a broker could take a new partition.
    pub(super) fn fitness(&self, image: &MetadataImage, broker: &BrokerRegistration) -> Fitness {
        match broker.is_active() && broker.record.directories.iter().any(|d| d.state.is_usable()) {
            false => Fitness::Inactive,
            true if self.disk(broker.id()) != DiskCondition::default() => Fitness::Impaired,
            true if maintenance_deadline(image, broker.id()).is_some() => Fitness::Impaired,
            true => Fitness::Fit,
        }
    }

    /// The registration of broker `id`. Fails unless `epoch` is its current broker epoch.
    pub(super) fn checked(
        image: &MetadataImage,
        id: NodeId,
        epoch: BrokerEpoch,
    ) -> Result<&Arc<BrokerRegistration>, ControllerError> {
        let broker = image.cluster.broker(id).ok_or(ControllerError::BrokerIdNotRegistered(id))?;
        if broker.epoch() != epoch && !planted!(SkipBrokerEpochCheck) {
            return Err(ControllerError::StaleBrokerEpoch { id, current: broker.epoch(), given: epoch });
        }
        Ok(broker)
    }

    // ---- registration ----

    pub(super) fn register(&mut self, batch: &mut Batch, request: &RegisterBrokerRequest, now: Duration) -> Answer {
        let image = batch.image().clone();
        check_registration(&image, request)?;
        let epoch = batch.next_broker_epoch();
        if let Some(old) = image.cluster.broker(request.id) {
            if old.epoch() >= epoch {
                return Err(ControllerError::NotReady(format!("broker {} is being registered", request.id)));
            }
            if old.record.incarnation != request.incarnation && !old.fenced && self.session_is_alive(old, now) {
                // A broker that is refused as a duplicate exits, so only a recent heartbeat counts
                // as proof of another process.
                let heartbeat = self.sessions.get(&request.id).and_then(|session| session.last_heartbeat);
                if heartbeat.is_some_and(|at| now.saturating_sub(at) <= self.config.session_timeout) {
                    return Err(ControllerError::DuplicateBrokerRegistration(request.id));
                }
                let why = format!("the previous session of broker {} has not expired yet", request.id);
                return Err(ControllerError::NotReady(why));
            }
        }
        let registration = RegisterBroker {
            id: request.id,
            epoch,
            incarnation: request.incarnation,
            previous_epoch: request.previous_epoch,
            listeners: request.listeners.clone(),
            peer_address: request.peer_address.clone(),
            gossip_address: request.gossip_address.clone(),
            rack: request.rack.clone(),
            features: request.features.clone(),
            directories: request.directories.clone(),
            is_controller: request.is_controller,
        };
        let mut records = vec![MetadataRecord::RegisterBroker(registration)];
        let after = batch.preview(&records)?;
        let home = home_directory(&request.directories);
        records.extend(self.change_replicas_of(&after, request.id, |partition, builder| {
            let builder = replica_after_registration(partition, request.id, &request.directories, home, builder);
            Some(if planted!(RegistrationKeepsIsr) { builder } else { builder.leave_isr(request.id) })
        }));
        if !planted!(UnsyncedCounts) {
            let after = batch.preview(&records)?;
            records.extend(
                self.change_listed(&after, request.id, &request.in_doubt, |_, builder| {
                    Some(builder.in_doubt(request.id))
                }),
            );
        }
        batch.push_required(Cause::Registration, records)?;
        batch.examined += image.topics.hosted_by(&[request.id]).len();
        self.sessions.insert(request.id, Session::new(epoch, now));
        tracing::info!(broker = request.id.0, epoch = epoch.0, incarnation = %request.incarnation, "broker registered");
        Ok(ControllerResponse::RegisterBroker { epoch })
    }

    /// The applied offsets of the brokers that have sent this controller a heartbeat within
    /// [`FORGOTTEN_AFTER`].
    pub(super) fn describe_brokers(&self, image: &MetadataImage, now: Duration) -> ControllerResponse {
        let heard = |broker: &Arc<BrokerRegistration>| {
            let session = self.sessions.get(&broker.id()).filter(|s| s.epoch == broker.epoch() && s.applied.0 >= 0)?;
            let silent = now.saturating_sub(session.last_contact);
            (silent < FORGOTTEN_AFTER).then(|| LogProgress {
                id: broker.id(),
                directory: broker.record.directories.first().map_or(DirectoryId::NONE, |d| d.id),
                address: Some(broker.record.peer_address.clone()),
                log_end: session.applied,
                heard: Some(silent),
                caught_up: session.caught_up.map(|at| now.saturating_sub(at)),
            })
        };
        let observers = image.cluster.brokers().filter_map(heard).collect();
        ControllerResponse::DescribeQuorum(QuorumDescription { observers, ..Default::default() })
    }

    fn session_is_alive(&self, broker: &BrokerRegistration, now: Duration) -> bool {
        self.sessions.get(&broker.id()).is_some_and(|session| {
            let silent = now.saturating_sub(session.last_contact);
            session.epoch == broker.epoch() && !session.connection_closed && silent <= self.config.session_timeout
        })
    }

    // ---- heartbeats ----

    pub(super) fn heartbeat(&mut self, batch: &mut Batch, request: &BrokerHeartbeatRequest, now: Duration) -> Answer {
        let (id, epoch) = (request.id, request.epoch);
        let broker = Self::checked(batch.image(), id, epoch)?.clone();
        let session = self.sessions.entry(id).or_insert_with(|| Session::new(epoch, now));
        if session.epoch != epoch {
            *session = Session::new(epoch, now);
        }
        session.last_contact = now;
        session.last_heartbeat = Some(now);
        session.connection_closed = false;
        session.applied = session.applied.max(request.applied_offset);
        if request.applied_offset >= batch.image().offset {
            session.caught_up = Some(now);
        }
        let is_caught_up = request.applied_offset >= broker.registered_at || planted!(UnfenceBeforeCaughtUp);
        if !is_caught_up {
            self.log_reports.note_starting(id, now);
        }
        let mut response = BrokerHeartbeatResponse { is_caught_up, is_fenced: broker.fenced, should_shut_down: false };
        if request.want_shutdown {
            response.should_shut_down = self.leave(batch, &broker)?;
            response.is_fenced = broker.fenced || response.should_shut_down;
        } else if broker.fenced && is_caught_up && !request.want_fence {
            self.unfence(batch, id, epoch)?;
            response.is_fenced = false;
        } else if !broker.fenced && request.want_fence {
            self.fence(batch, id, epoch, Cause::FenceRequested)?;
            response.is_fenced = true;
        }
        self.watch_disk(batch, request, now)?;
        Ok(ControllerResponse::BrokerHeartbeat(response))
    }

    /// Advances a controlled shutdown by one step. Returns whether the broker may exit.
    fn leave(&mut self, batch: &mut Batch, broker: &BrokerRegistration) -> Result<bool, ControllerError> {
        let (id, epoch) = (broker.id(), broker.epoch());
        if broker.fenced {
            return Ok(true);
        }
        if !broker.shutting_down {
            let mut records = vec![MetadataRecord::BrokerShuttingDown { id, epoch }];
            let after = batch.preview(&records)?;
            records.extend(self.change_replicas_of(&after, id, |_, builder| Some(builder.leave_isr(id))));
            batch.push_required(Cause::ShutdownRequested, records)?;
            tracing::info!(broker = id.0, "broker is in controlled shutdown; moving its partition leadership");
            return Ok(false);
        }
        // This controller has applied the entry that moved the leaderships. Once every active
        // broker has too, no Metadata response directs clients to the stopping broker.
        let applied_here = batch.image().offset;
        let Some(session) = self.sessions.get_mut(&id) else { return Ok(false) };
        let needed = *session.shutdown_offset.get_or_insert(applied_here);
        let behind = |b: &&Arc<BrokerRegistration>| self.sessions.get(&b.id()).is_some_and(|s| s.applied < needed);
        if batch.image().cluster.brokers().filter(|b| b.is_active()).any(|b| behind(&b)) {
            return Ok(false);
        }
        self.fence(batch, id, epoch, Cause::ShutdownCompleted)?;
        Ok(true)
    }

    fn watch_disk(
        &mut self,
        batch: &mut Batch,
        request: &BrokerHeartbeatRequest,
        now: Duration,
    ) -> Result<(), ControllerError> {
        let (id, oldest) = (request.id, request.oldest_unfinished_commit);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.commit_age = oldest;
        }
        let stalled = oldest > self.config.commit_stall_max && !self.do_most_wait(batch.image());
        let disk = DiskCondition { stalled, space: request.disk_space };
        let Some(session) = self.sessions.get_mut(&id) else { return Ok(()) };
        let before = std::mem::replace(&mut session.disk, disk);
        if before == disk {
            return Ok(());
        }
        match (before.stalled, disk.stalled) {
            (false, true) => {
                tracing::warn!(broker = id.0, ?oldest, "broker's disk is stalled; moving its partition leadership")
            }
            (true, false) => tracing::info!(broker = id.0, "broker's disk is no longer stalled"),
            _ => {}
        }
        if before.space != disk.space {
            tracing::warn!(broker = id.0, before = ?before.space, now = ?disk.space, "broker's disk space level changed");
        }
        if before.report() != disk.report() {
            let finding = match disk.report() {
                DiskReport::InOrder => Finding::DiskInOrder,
                DiskReport::Low => Finding::DiskLow,
                DiskReport::Full => Finding::DiskFull,
                DiskReport::Stalled => Finding::DiskStalled,
            };
            self.observations.note(Observation { broker: id, epoch: request.epoch, finding, count: 1 }, now);
        }
        blocking(|| self.relieve(batch, Some(id), Cause::DiskReported { broker: id, disk: disk.report() }))
    }

    /// Whether most active brokers report a commit older than half of `commit_stall_max`.
    ///
    /// One hung disk does not delay other brokers' commits. The cause is then a shared machine or
    /// storage system, and moving leadership would not help. Each heartbeat checks this again.
    fn do_most_wait(&self, image: &MetadataImage) -> bool {
        let long = self.config.commit_stall_max / 2;
        let waits = |b: &Arc<BrokerRegistration>| self.sessions.get(&b.id()).is_some_and(|s| s.commit_age > long);
        let active = image.cluster.brokers().filter(|b| b.is_active());
        let (all, waiting) = active.fold((0, 0), |(all, waiting), b| (all + 1, waiting + usize::from(waits(b))));
        waiting * 2 > all && all > 1
    }

    /// Moves leadership and ISR membership off stalled or filling disks, where that is possible
    /// now.
    pub(super) fn relieve_impaired(&self, batch: &mut Batch) -> Result<(), ControllerError> {
        self.relieve(batch, None, Cause::DisksImpaired)
    }

    /// Repeats the elections of a broker's partitions, after its suitability has changed.
    pub(super) fn reelect(&self, batch: &mut Batch, id: NodeId, cause: Cause) -> Result<(), ControllerError> {
        let records =
            self.change_replicas_of(batch.image(), id, |partition, builder| partition.has_leader().then_some(builder));
        batch.push_required(cause, records)
    }

    /// Also repeats the elections of broker `changed`, whose disk may have recovered.
    fn relieve(&self, batch: &mut Batch, changed: Option<NodeId>, cause: Cause) -> Result<(), ControllerError> {
        let impaired = |id: &NodeId| self.disk(*id) != DiskCondition::default();
        let concerned: Vec<NodeId> = self.sessions.keys().copied().filter(impaired).chain(changed).collect();
        if concerned.is_empty() {
            return Ok(());
        }
        let image = batch.image().clone();
        let active = image.cluster.brokers().filter(|b| b.is_active());
        let (all, stalled, full) = active.fold((0, 0, 0), |(all, stalled, full), b| {
            let disk = self.disk(b.id());
            (all + 1, stalled + usize::from(disk.stalled), full + usize::from(disk.space == DiskSpace::Reserve))
        });
        let are_most = |some: usize| some * 2 > all && all > 1;
        let (most_stall, most_are_full) = (are_most(stalled), are_most(full));
        if most_stall || most_are_full {
            tracing::warn!(stalled, full, all, "most brokers' disks are stalled or full; not removing them from ISRs");
        }
        let must_go =
            |disk: DiskCondition| (disk.stalled && !most_stall) || (disk.space == DiskSpace::Reserve && !most_are_full);
        let records = self.change_partitions(&image, &concerned, |_, partition, mut builder| {
            for id in partition.isr.iter().copied().filter(|id| must_go(self.disk(*id))) {
                let other = |r: &NodeId| {
                    let suits = self.suitability(&image, partition, *r);
                    *r != id
                        && (suits >= Suitability::LastResort || (suits > Suitability::Unable && *r == partition.leader))
                };
                let replaceable = partition.isr.iter().any(other);
                if replaceable && (self.disk(id).stalled || builder.can_spare(id)) {
                    builder = builder.leave_isr(id);
                }
            }
            Some(builder)
        });
        batch.push_required(cause, records)
    }

    /// Elects a leader wherever one is missing and a replica is eligible. The previous controller
    /// may have written only part of a split decision.
    pub(super) fn elect_missing_leaders(&self, batch: &mut Batch) -> Result<(), ControllerError> {
        let image = batch.image();
        let leaderless = image.topics.partitions().filter(|(_, partition)| !partition.has_leader());
        let hosts: BTreeSet<NodeId> = leaderless.flat_map(|(_, partition)| &partition.replicas).copied().collect();
        let active: Vec<NodeId> = hosts.into_iter().filter(|id| image.cluster.is_active(*id)).collect();
        let records = self
            .change_partitions(image, &active, |_, partition, builder| (!partition.has_leader()).then_some(builder));
        batch.push_required(Cause::CaughtUp, records)
    }

    // ---- fencing ----

    fn unfence(&mut self, batch: &mut Batch, id: NodeId, epoch: BrokerEpoch) -> Result<(), ControllerError> {
        let mut records = vec![MetadataRecord::UnfenceBroker { id, epoch }];
        let after = batch.preview(&records)?;
        records.extend(self.elect_leaderless_of(&after, id));
        batch.push_required(Cause::CaughtUp, records)?;
        batch.examined += after.topics.hosted_by(&[id]).len();
        tracing::info!(broker = id.0, epoch = epoch.0, "broker unfenced");
        Ok(())
    }

    fn fence(
        &mut self,
        batch: &mut Batch,
        id: NodeId,
        epoch: BrokerEpoch,
        cause: Cause,
    ) -> Result<(), ControllerError> {
        self.fence_all(batch, &[(id, epoch)], cause)
    }

    /// Fences several brokers with one change per partition, so that leadership never moves to a
    /// broker that the same decision fences.
    fn fence_all(
        &mut self,
        batch: &mut Batch,
        brokers: &[(NodeId, BrokerEpoch)],
        cause: Cause,
    ) -> Result<(), ControllerError> {
        let fence = |(id, epoch): &(NodeId, BrokerEpoch)| MetadataRecord::FenceBroker { id: *id, epoch: *epoch };
        let mut records: Vec<MetadataRecord> = brokers.iter().map(fence).collect();
        let after = batch.preview(&records)?;
        let ids: Vec<NodeId> = brokers.iter().map(|(id, _)| *id).collect();
        records.extend(self.change_partitions(&after, &ids, |_, partition, builder| {
            let leaving = partition.isr.iter().filter(|id| ids.contains(id) && !planted!(FenceKeepsIsr));
            Some(leaving.fold(builder, |builder, id| builder.leave_isr(*id)))
        }));
        let partitions = records.len() - brokers.len();
        batch.push_required(cause, records)?;
        for (id, epoch) in brokers {
            tracing::info!(broker = id.0, epoch = epoch.0, partitions, why = %cause, "broker fenced");
        }
        Ok(())
    }

    /// Applies the failure watcher's decision, unless the broker has a new epoch or is fenced.
    pub(super) fn fence_on_evidence(
        &mut self,
        batch: &mut Batch,
        id: NodeId,
        epoch: BrokerEpoch,
        why: Conviction,
    ) -> Answer {
        let target = batch.image().cluster.broker(id).filter(|b| b.epoch() == epoch && !b.fenced);
        if target.is_none() {
            return Ok(ControllerResponse::Fenced(vec![]));
        }
        self.fence(batch, id, epoch, Cause::Convicted(why))?;
        Ok(ControllerResponse::Fenced(vec![id]))
    }

    pub(super) fn expire_sessions(&mut self, batch: &mut Batch, now: Duration) -> Answer {
        let timeout = self.config.session_timeout;
        // A paused or starved controller has processed no heartbeats, so silence proves nothing.
        let own_lag = now.saturating_sub(self.last_expiry_check);
        self.last_expiry_check = now;
        if own_lag > timeout / 2 {
            tracing::warn!(?own_lag, "the controller was paused or overloaded; restarting all broker session timers");
            self.sessions.values_mut().for_each(|s| s.last_contact = now);
            return Ok(ControllerResponse::Fenced(vec![]));
        }
        let image = batch.image().clone();
        let mut expired = Vec::new();
        let mut replicas = 0;
        for broker in image.cluster.brokers().filter(|b| !b.fenced) {
            let session = self.sessions.entry(broker.id()).or_insert_with(|| Session::new(broker.epoch(), now));
            if now.saturating_sub(session.last_contact) > timeout && replicas < EXPIRED_REPLICAS_MAX {
                replicas += image.topics.hosted_by(&[broker.id()]).len();
                expired.push((broker.id(), broker.epoch()));
            }
        }
        self.sessions.retain(|id, _| image.cluster.broker(*id).is_some());
        if !expired.is_empty() {
            blocking(|| self.fence_all(batch, &expired, Cause::SessionExpired))?;
        }
        Ok(ControllerResponse::Fenced(expired.into_iter().map(|(id, _)| id).collect()))
    }

    pub(super) fn unregister(&mut self, batch: &mut Batch, id: NodeId) -> Answer {
        let image = batch.image().clone();
        let broker = image.cluster.broker(id).ok_or(ControllerError::BrokerIdNotRegistered(id))?;
        if broker.epoch() >= batch.next_broker_epoch() {
            return Err(ControllerError::NotReady(format!("broker {id} is being registered")));
        }
        let mut records = vec![MetadataRecord::UnregisterBroker { id, epoch: broker.epoch() }];
        // The next broker with this id must not inherit the cordon or maintenance mode.
        let resource = ConfigResource::broker(id);
        if image.configs.of(&resource).is_some_and(|set| set.contains_key(CORDONED_LOG_DIRS)) {
            records.push(MetadataRecord::Config { resource, name: CORDONED_LOG_DIRS.to_owned(), value: None });
        }
        records.extend(end_of_maintenance(&image, id));
        let after = batch.preview(&records)?;
        records.extend(self.change_replicas_of(&after, id, |_, builder| Some(builder.leave_isr(id))));
        batch.push_required(Cause::UnregistrationRequested, records)?;
        self.sessions.remove(&id);
        tracing::info!(broker = id.0, "broker unregistered");
        Ok(ControllerResponse::Done)
    }

    // ---- directories ----

    pub(super) fn update_directories(&mut self, batch: &mut Batch, request: &UpdateDirectoriesRequest) -> Answer {
        let (id, epoch) = (request.id, request.epoch);
        let before = Self::checked(batch.image(), id, epoch)?.clone();
        check_directories(batch.image(), id, &request.directories)?;
        let mut records = Vec::new();
        if before.record.directories != request.directories {
            let directories = request.directories.clone();
            records.push(MetadataRecord::BrokerDirectories { id, epoch, directories });
        }
        let after = batch.preview(&records)?;
        let home = home_directory(&request.directories);
        let changes = self.change_replicas_of(&after, id, |partition, builder| {
            let recorded = partition.directory_of(id)?;
            if recorded == DirectoryId::LOST {
                return None;
            }
            let state = state_of(&request.directories, recorded);
            let was_lost = before.directory_state(recorded) == Some(DirectoryState::LogLost);
            let builder = match state {
                // Lost data is reported once; a replica that has caught up since keeps its place.
                Some(DirectoryState::LogLost) if was_lost => builder,
                Some(DirectoryState::Offline) => builder.leave_isr(id),
                Some(DirectoryState::Online) => builder,
                // The broker epoch stays the same, so the leader could still use the replica's old
                // fetch position for the ISR or the high watermark. A new leader epoch discards it.
                _ => replica_after_registration(partition, id, &request.directories, home, builder).new_leader_life(),
            };
            let reopened = request.reopened.contains(&recorded) && partition.leader == id;
            Some(if reopened && !planted!(ReopenedLeaderKeepsEpoch) { builder.new_leader_life() } else { builder })
        });
        records.extend(changes);
        let after = batch.preview(&records)?;
        records.extend(self.lose_replicas(&after, id, &request.lost));
        let after = batch.preview(&records)?;
        records.extend(self.renew_replicas(&after, id, &request.renewed, home));
        batch.push_required(
            Cause::DirectoriesReported { broker: id, reopened: !request.reopened.is_empty() },
            records,
        )?;
        Ok(ControllerResponse::Done)
    }

    // ---- what follows for partitions ----

    /// Marks replicas whose damaged logs the broker has discarded, even outside the ISR and ELR.
    fn lose_replicas(&self, image: &MetadataImage, broker: NodeId, lost: &[TopicIdPartition]) -> Vec<MetadataRecord> {
        self.change_listed(image, broker, lost, |_, builder| Some(builder.given_up(broker)))
    }

    /// Gives lost replicas a directory again, after they have started an empty log.
    fn renew_replicas(
        &self,
        image: &MetadataImage,
        broker: NodeId,
        renewed: &[TopicIdPartition],
        home: DirectoryId,
    ) -> Vec<MetadataRecord> {
        self.change_listed(image, broker, renewed, |partition, builder| {
            let is_lost = partition.directory_of(broker) == Some(DirectoryId::LOST);
            is_lost.then(|| builder.directory(broker, home))
        })
    }

    /// Applies `change` to the `listed` partitions that have a replica on `broker`. The list is
    /// usually empty, which skips the scan.
    fn change_listed<'i>(
        &self,
        image: &'i MetadataImage,
        broker: NodeId,
        listed: &[TopicIdPartition],
        change: impl Fn(&'i PartitionRegistration, PartitionChangeBuilder<'i>) -> Option<PartitionChangeBuilder<'i>>,
    ) -> Vec<MetadataRecord> {
        if listed.is_empty() {
            return Vec::new();
        }
        let listed: BTreeSet<TopicIdPartition> = listed.iter().copied().collect();
        self.change_partitions(
            image,
            &[broker],
            |id, partition, builder| {
                if listed.contains(&id) { change(partition, builder) } else { None }
            },
        )
    }

    /// Applies `change` to every partition with a replica on `broker`. `None` skips a partition.
    fn change_replicas_of<'i>(
        &self,
        image: &'i MetadataImage,
        broker: NodeId,
        change: impl Fn(&'i PartitionRegistration, PartitionChangeBuilder<'i>) -> Option<PartitionChangeBuilder<'i>>,
    ) -> Vec<MetadataRecord> {
        self.change_partitions(image, &[broker], |_, partition, builder| change(partition, builder))
    }

    /// Changes every partition that has a replica on one of `brokers`.
    fn change_partitions<'i>(
        &self,
        image: &'i MetadataImage,
        brokers: &[NodeId],
        change: impl Fn(
            TopicIdPartition,
            &'i PartitionRegistration,
            PartitionChangeBuilder<'i>,
        ) -> Option<PartitionChangeBuilder<'i>>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for of_topic in image.topics.hosted_by(brokers).chunk_by(|(a, ..), (b, ..)| a.id == b.id) {
            let mut rules = None;
            for &(topic, number, partition) in of_topic {
                let rules = rules.get_or_insert_with(|| TopicRules::of(image, &topic.name));
                let id = TopicIdPartition { topic_id: topic.id, partition: number };
                let builder = rules.builder(id, partition);
                records.extend(change(id, partition, builder).and_then(|b| self.build(image, id, partition, b)));
            }
        }
        records
    }

    /// Builds a change. `image` must already include its cause, such as the fencing of a broker.
    pub(super) fn build(
        &self,
        image: &MetadataImage,
        id: TopicIdPartition,
        partition: &PartitionRegistration,
        builder: PartitionChangeBuilder<'_>,
    ) -> Option<MetadataRecord> {
        let built = self.decide(image, partition, builder)?;
        if built.unclean {
            let leader = built.change.leader.unwrap_or(partition.leader);
            tracing::warn!(
                target: "rookery_raft::controller::partition_control",
                partition = %id, leader = leader.0, "UNCLEAN leader election: committed records may be lost"
            );
        }
        Some(MetadataRecord::PartitionChange(built.change))
    }

    pub(super) fn decide(
        &self,
        image: &MetadataImage,
        partition: &PartitionRegistration,
        mut builder: PartitionChangeBuilder<'_>,
    ) -> Option<BuiltChange> {
        if self.log_reports.are_required(image, partition) {
            builder = builder.outside_isr(Winner::Nobody);
        }
        builder.build(|replica, directory| self.suitability_in(image, directory, replica, partition.leader == replica))
    }

    /// Repeats the election of the broker's partitions that have no leader.
    fn elect_leaderless_of(&self, image: &MetadataImage, broker: NodeId) -> Vec<MetadataRecord> {
        self.change_replicas_of(image, broker, |partition, builder| (!partition.has_leader()).then_some(builder))
    }
}

/// Updates one replica according to the state that its broker reports for its directory.
fn replica_after_registration<'a>(
    partition: &PartitionRegistration,
    id: NodeId,
    directories: &[Directory],
    home: DirectoryId,
    builder: PartitionChangeBuilder<'a>,
) -> PartitionChangeBuilder<'a> {
    let recorded = partition.directory_of(id).unwrap_or(DirectoryId::NONE);
    match state_of(directories, recorded) {
        Some(DirectoryState::Online) => builder,
        Some(DirectoryState::Offline) => builder.leave_isr(id),
        Some(DirectoryState::LogLost) if planted!(LogLostCounts) => builder,
        Some(DirectoryState::LogLost) => builder.log_lost(id),
        // The disk was replaced: the log is gone, and the replica starts empty in `home`.
        None if planted!(WipedDirectoryCounts) => builder.leave_isr(id).directory(id, home),
        None => builder.wiped(id).directory(id, home),
    }
}

fn state_of(directories: &[Directory], id: DirectoryId) -> Option<DirectoryState> {
    directories.iter().find(|d| d.id == id).map(|d| d.state)
}

/// The directory for a new or wiped replica: the first usable one.
pub(super) fn home_directory(directories: &[Directory]) -> DirectoryId {
    directories.iter().find(|d| d.state.is_usable()).map_or(DirectoryId::NONE, |d| d.id)
}

fn check_registration(image: &MetadataImage, request: &RegisterBrokerRequest) -> Result<(), ControllerError> {
    let Some(ours) = image.cluster.cluster_id() else {
        return Err(ControllerError::NotReady("the cluster is not formed yet".into()));
    };
    if ours != request.cluster_id {
        let (ours, theirs) = (ours.to_string(), request.cluster_id.to_string());
        return Err(ControllerError::InconsistentClusterId { ours, theirs });
    }
    let invalid = |why: &str| Err(ControllerError::InvalidRegistration(why.to_owned()));
    let too_long = |text: &str| text.len() > NAME_BYTES_MAX;
    if request.id.0 < 0 {
        return invalid("the node id must not be negative");
    }
    if request.listeners.is_empty() || request.listeners.len() > LISTENERS_MAX {
        return invalid("a broker must advertise between 1 and 64 listeners");
    }
    let names: BTreeSet<&str> = request.listeners.iter().map(|l| l.name.as_str()).collect();
    if names.len() != request.listeners.len() {
        return invalid("two listeners have the same name");
    }
    if request.listeners.iter().any(|l| too_long(&l.name) || too_long(&l.host) || l.host.is_empty() || l.port == 0) {
        return invalid("a listener needs a host and a port");
    }
    let addresses = std::iter::once(&request.peer_address).chain(&request.gossip_address);
    if addresses.into_iter().any(|a| too_long(&a.host)) || request.rack.as_deref().is_some_and(too_long) {
        return invalid("an address or rack is too long");
    }
    if request.features.len() > FEATURES_MAX || request.features.keys().any(|name| too_long(name)) {
        return invalid("too many features");
    }
    check_directories(image, request.id, &request.directories)?;
    image.features.check_node("the broker", &request.features).map_err(ControllerError::UnsupportedVersion)
}

fn check_directories(image: &MetadataImage, id: NodeId, directories: &[Directory]) -> Result<(), ControllerError> {
    let invalid = |why: String| Err(ControllerError::InvalidRegistration(why));
    if directories.is_empty() || directories.len() > DIRECTORIES_MAX {
        return invalid("a broker must have between 1 and 256 data directories".into());
    }
    for (i, directory) in directories.iter().enumerate() {
        if directory.id == DirectoryId::NONE || directories[..i].iter().any(|d| d.id == directory.id) {
            return invalid(format!("directory id {} is reserved or listed twice", directory.id));
        }
        let owner = |b: &&Arc<BrokerRegistration>| b.id() != id && b.directory_state(directory.id).is_some();
        if let Some(other) = image.cluster.brokers().find(owner) {
            return invalid(format!(
                "directory {} belongs to broker {}; check whether the data directory was copied",
                directory.id,
                other.id()
            ));
        }
    }
    Ok(())
}

/// When the broker's maintenance ends, in milliseconds since 1970. `None` outside maintenance.
pub fn maintenance_deadline(image: &MetadataImage, broker: NodeId) -> Option<i64> {
    let table = image.configs.table(StateTable::Maintenance);
    if table.is_empty() { None } else { table.get(&broker.to_string())?.parse().ok() }
}

/// The record that clears the broker's maintenance flag, if it is set.
pub(super) fn end_of_maintenance(image: &MetadataImage, broker: NodeId) -> Option<MetadataRecord> {
    maintenance_deadline(image, broker).map(|_| StateTable::Maintenance.remove(broker.to_string()))
}
