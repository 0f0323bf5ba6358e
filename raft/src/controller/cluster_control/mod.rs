//! Broker registration, sessions, fencing, controlled shutdown and disks.
//!
//! # States of a broker
//!
//! | from | to | when |
//! |---|---|---|
//! | any | fenced | it registers, and gets a new broker epoch |
//! | fenced | unfenced | a heartbeat shows that it has applied its registration |
//! | unfenced | shutting down | a heartbeat has `want_shutdown` |
//! | unfenced, shutting down | fenced | its session expires, it is declared dead, a heartbeat has `want_fence`, or its shutdown completes |
//! | any | unknown | it is unregistered |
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

mod disks;
mod fencing;
mod partitions;
mod registration;

use super::log_reports::LogReports;
use super::observations::Observations;
use super::{
    ControllerConfig, ControllerError, ControllerResponse, DiskSpace, Fitness, LogProgress, QuorumDescription,
    Suitability,
};
use crate::ids::{BrokerEpoch, DirectoryId, MetadataOffset, NodeId};
use crate::image::tiering_configs::BucketSettings;
use crate::image::{BrokerRegistration, MetadataImage};
use crate::mutation::mutation;
use crate::record::{Directory, DiskReport, MetadataRecord, PartitionRegistration, StateTable};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
    fn blocks_appends(self) -> bool {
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
    pub(super) config: ControllerConfig,
    sessions: BTreeMap<NodeId, Session>,
    last_expiry_check: Duration,
    /// For the event log.
    pub(super) observations: Observations,
    pub(super) log_reports: LogReports,
    pub(super) bucket: Option<BucketSettings>,
}

impl ClusterControl {
    pub(super) fn new(config: ControllerConfig) -> Self {
        Self {
            config,
            sessions: BTreeMap::new(),
            last_expiry_check: Duration::ZERO,
            observations: Observations::default(),
            log_reports: LogReports::default(),
            bucket: None,
        }
    }

    pub(super) fn restart(&mut self, image: &MetadataImage, now: Duration) {
        self.last_expiry_check = now;
        self.sessions = image.cluster.brokers().map(|b| (b.id(), Session::new(b.epoch(), now))).collect();
        self.observations.restart(image.cluster.voters());
        self.log_reports.clear();
    }

    /// Excludes `since..now` from all timers, because the controller refused heartbeats then.
    pub(super) fn discount_standby_time(&mut self, since: Duration, now: Duration) {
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

    fn is_impaired(&self, image: &MetadataImage, id: NodeId) -> bool {
        self.disk(id) != DiskCondition::default() || image.cluster.has_slow_disk(id)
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
            true if disk.blocks_appends() => Suitability::ReadOnly,
            true if maintenance_deadline(image, id).is_some() && !mutation!(MaintenanceKeepsLeaders) => {
                Suitability::LastResort
            }
            true if self.is_impaired(image, id) => Suitability::LastResort,
            true => Suitability::Good,
        }
    }

    /// Whether records can be appended on a broker's disk now.
    pub(super) fn can_append(&self, id: NodeId) -> bool {
        !self.disk(id).blocks_appends()
    }

    /// How well a broker could take a new partition.
    pub(super) fn fitness(&self, image: &MetadataImage, broker: &BrokerRegistration) -> Fitness {
        match broker.is_active() && broker.record.directories.iter().any(|d| d.state.is_usable()) {
            false => Fitness::Inactive,
            true if self.is_impaired(image, broker.id()) => Fitness::Impaired,
            true if maintenance_deadline(image, broker.id()).is_some() => Fitness::Impaired,
            true => Fitness::Fit,
        }
    }

    /// The registration of broker `id`. Fails unless `epoch` is its current broker epoch.
    pub(super) fn check_broker_epoch(
        image: &MetadataImage,
        id: NodeId,
        epoch: BrokerEpoch,
    ) -> Result<&Arc<BrokerRegistration>, ControllerError> {
        let broker = image.cluster.broker(id).ok_or(ControllerError::BrokerIdNotRegistered(id))?;
        if broker.epoch() != epoch && !mutation!(SkipBrokerEpochCheck) {
            return Err(ControllerError::StaleBrokerEpoch { id, current: broker.epoch(), given: epoch });
        }
        Ok(broker)
    }

    /// The applied offsets of the brokers that have sent this controller a heartbeat within
    /// [`FORGOTTEN_AFTER`].
    pub(super) fn describe_brokers(&self, image: &MetadataImage, now: Duration) -> ControllerResponse {
        let progress_of = |broker: &Arc<BrokerRegistration>| {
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
        let observers = image.cluster.brokers().filter_map(progress_of).collect();
        ControllerResponse::DescribeQuorum(QuorumDescription { observers, ..Default::default() })
    }
}

/// The directory for a new or wiped replica: the first usable one.
pub(super) fn home_directory(directories: &[Directory]) -> DirectoryId {
    directories.iter().find(|d| d.state.is_usable()).map_or(DirectoryId::NONE, |d| d.id)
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
