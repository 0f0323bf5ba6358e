//! Connects the broker lifecycle (registration and heartbeats) to the stores and the replicas.
//!
//! A *store* holds the partition logs of one log directory. Each reopen starts a new *generation*.

use super::NodeClock;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_broker::{BrokerHooks, LocalMetadata, MetadataCell};
use rookery_raft::controller::DiskSpace;
use rookery_raft::history::Stamp;
use rookery_raft::ids::{BrokerEpoch, DirectoryId, TopicIdPartition};
use rookery_raft::record::{Directory, DirectoryState};
use rookery_replica::{LocalStore, ReplicaManager};
use rookery_storage::disk_space::SpaceReading;
use rookery_storage::{self as storage, LogDirectory, LogStore, Loss, StoreGeneration, StoreHealth};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The state of one log directory as reported to the controller, and whether a report of data loss
/// has been committed.
///
/// A loss is reported in a registration, and counts as reported only once **that** registration is
/// committed. The report therefore records the store generation in which it was made. Under a
/// broker epoch that began before the loss, leaders could still count the replica's earlier fetch
/// positions, and an ISR proposal in flight could add it to an ISR.
pub struct DirectoryReports {
    pub store: Arc<dyn LogStore>,
    pub local: Arc<LocalStore>,
    // Held only briefly, never across a call.
    losses: Mutex<Losses>,
}

/// How far the report of a store's data loss has come.
struct Losses {
    /// The store generation whose logs were checked last.
    checked: StoreGeneration,
    /// The logs of that generation that may lack records which were acknowledged before a sync.
    in_doubt: Vec<TopicIdPartition>,
    /// The store generation in which the last registration was built.
    registered_under: Option<StoreGeneration>,
    /// The store generation whose loss is committed in the metadata log.
    committed: Option<StoreGeneration>,
}

impl DirectoryReports {
    fn new(local: Arc<LocalStore>) -> Self {
        let logs = local.logs();
        let (checked, in_doubt) = (logs.generation(), logs.in_doubt());
        let losses = Losses { checked, in_doubt, registered_under: None, committed: None };
        Self { store: logs.store().clone(), local, losses: Mutex::new(losses) }
    }

    /// Records the `logs` of a reopened store. Returns whether the store has lost data that the
    /// metadata log does not record yet.
    pub fn check_reopened(&self, logs: &LogDirectory) -> bool {
        let in_doubt = logs.in_doubt();
        let mut losses = self.losses.lock();
        (losses.checked, losses.in_doubt) = (logs.generation(), in_doubt);
        drop(losses);
        self.has_unreported_loss()
    }

    /// The directory's current state, for a registered broker. It is offline from the failure of
    /// its store until the replicas use the reopened store.
    pub fn now(&self) -> Directory {
        let state = match () {
            () if !self.local.is_online() => DirectoryState::Offline,
            () if self.store.log_lost() => DirectoryState::LogLost,
            () => DirectoryState::Online,
        };
        Directory { id: self.store.identity().directory_id, state }
    }

    /// The directory's state for a registration. A reopened store with lost data counts as
    /// `LogLost` rather than offline, because the replicas get its logs only after the loss is
    /// committed.
    fn for_registration(&self) -> Directory {
        let generation = self.store.generation();
        let is_lost = self.store.log_lost() && self.store.health() == StoreHealth::Online;
        let mut losses = self.losses.lock();
        // A report does not count while the logs of this generation are still loading.
        losses.registered_under = Some(generation).filter(|open| *open == losses.checked);
        drop(losses);
        if is_lost { Directory { state: DirectoryState::LogLost, ..self.now() } } else { self.now() }
    }

    /// Called when the last registration, which contained `reported`, has been committed.
    fn registered(&self, reported: Directory) {
        let is_reported = match self.store.loss() {
            Loss::Nothing => false,
            Loss::Unsynced | Loss::Salvaged => true,
            Loss::Synced => reported.state == DirectoryState::LogLost,
        };
        let mut losses = self.losses.lock();
        let generation = losses.checked;
        if !is_reported || losses.registered_under != Some(generation) {
            return;
        }
        losses.committed = Some(generation);
        losses.in_doubt.clear();
        drop(losses);
        let store = self.store.clone();
        tokio::spawn(storage::blocking(move || {
            if let Err(error) = store.acknowledge_loss(generation) {
                tracing::error!(%error, "failed to clear the data loss marker; the loss will be reported again at the next start");
            }
        }));
    }

    /// Whether the store has lost data that the metadata log does not record yet.
    pub fn has_unreported_loss(&self) -> bool {
        self.store.loss() != Loss::Nothing && self.losses.lock().committed != Some(self.store.generation())
    }
}

/// The reports of all of `log.dirs`, in their order.
pub struct BrokerDirectories {
    /// A directory that did not open has only its id.
    reports: Vec<Result<Arc<DirectoryReports>, DirectoryId>>,
    new_epoch_requested: Notify,
}

impl BrokerDirectories {
    pub fn new(replicas: &ReplicaManager) -> Self {
        let reports = replicas.stores().iter().map(|store| match store {
            Ok(store) => Ok(Arc::new(DirectoryReports::new(store.clone()))),
            Err(unavailable) => Err(unavailable.id),
        });
        Self { reports: reports.collect(), new_epoch_requested: Notify::new() }
    }

    pub fn opened(&self) -> impl Iterator<Item = &Arc<DirectoryReports>> {
        self.reports.iter().flatten()
    }

    pub fn now(&self) -> Vec<Directory> {
        self.states(DirectoryReports::now)
    }

    fn states(&self, state: fn(&DirectoryReports) -> Directory) -> Vec<Directory> {
        let offline = |id: &DirectoryId| Directory { id: *id, state: DirectoryState::Offline };
        self.reports.iter().map(|reports| reports.as_deref().map_or_else(offline, state)).collect()
    }

    /// Makes the broker register again, which invalidates all reports under its current epoch.
    pub fn request_new_epoch(&self) {
        self.new_epoch_requested.notify_one();
    }
}

/// Gives the broker lifecycle access to the stores and the replicas.
pub struct Hooks {
    pub clock: NodeClock,
    pub replicas: Arc<ReplicaManager>,
    pub directories: Arc<BrokerDirectories>,
    pub space: watch::Receiver<SpaceReading>,
    /// For disk stalls of the metadata log, which is on the same disk if this node has one.
    pub metadata: MetadataCell,
    /// The replicas' runtime, for the tasks that they start once the broker has an epoch.
    pub runtime: Handle,
}

impl BrokerHooks for Hooks {
    fn oldest_unfinished_commit(&self) -> Duration {
        let metadata_log = self.metadata.get().map(LocalMetadata::disk_stall).unwrap_or_default();
        let ages = self.directories.opened().filter_map(|reports| reports.store.oldest_unfinished_commit_age());
        let oldest = ages.fold(metadata_log, Duration::max);
        metrics::gauge!("rookery_storage_oldest_unfinished_commit_seconds").set(oldest.as_secs_f64());
        oldest
    }

    fn disk_space(&self) -> DiskSpace {
        // `Reserve` would also remove the replicas of the other directories from their ISRs.
        let minimum_level = if self.replicas.has_full_directory() { DiskSpace::Low } else { DiskSpace::Ample };
        self.space.borrow().level.max(minimum_level)
    }

    fn directories(&self) -> Vec<Directory> {
        self.directories.states(DirectoryReports::for_registration)
    }

    fn in_doubt(&self) -> Vec<TopicIdPartition> {
        self.directories.opened().flat_map(|reports| reports.losses.lock().in_doubt.clone()).collect()
    }

    fn registered(&self, epoch: BrokerEpoch, reported: &[Directory]) {
        let _runtime = self.runtime.enter();
        self.replicas.registered(epoch);
        for (reports, directory) in self.directories.reports.iter().zip(reported) {
            if let Ok(reports) = reports {
                reports.registered(*directory);
            }
        }
    }

    /// For each directory, its store's synced *stamp*: the id of the newest metadata that this
    /// broker has acted on.
    fn stamps(&self) -> Vec<Option<Stamp>> {
        self.replicas.stores().iter().map(|store| store.as_ref().ok()?.logs().stamp().synced()).collect()
    }

    fn needs_new_epoch(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.directories.new_epoch_requested.notified())
    }

    fn confirmed(&self, sent: Instant) {
        self.replicas.heartbeat_acknowledged(self.clock.at(sent));
    }
}
