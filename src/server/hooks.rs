//! What the broker's life means for its store and its replicas.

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

/// What the controller is told of the data directory, and what of it has been committed.
///
/// A loss is reported with a registration, and counts as told only once **that** registration is in the log: the report remembers
/// under which open of the store it was made. Under a broker epoch that began before the loss, leaders could still count what they
/// have heard of the log, and a proposal that is on its way could bring it into an ISR.
pub struct DirectoryReports {
    pub store: Arc<dyn LogStore>,
    pub local: Arc<LocalStore>,
    // Held for a glance only, never over a call.
    losses: Mutex<Losses>,
}

struct Losses {
    /// The open whose logs were looked at last, ...
    looked_at: StoreGeneration,
    /// ... and those of them that may lack records which had counted before they were synced.
    in_doubt: Vec<TopicIdPartition>,
    /// Under which open the last registration was made.
    registered_under: Option<StoreGeneration>,
    /// Of which open the metadata log knows the loss.
    committed: Option<StoreGeneration>,
}

impl DirectoryReports {
    fn new(local: Arc<LocalStore>) -> Self {
        let logs = local.logs();
        let (looked_at, in_doubt) = (logs.generation(), logs.in_doubt());
        let losses = Losses { looked_at, in_doubt, registered_under: None, committed: None };
        Self { store: logs.store().clone(), local, losses: Mutex::new(losses) }
    }

    /// The store was opened anew, and these are its logs: whether it lacks what the metadata log does not know of.
    pub fn finds_a_loss(&self, logs: &LogDirectory) -> bool {
        let in_doubt = logs.in_doubt();
        let mut losses = self.losses.lock();
        (losses.looked_at, losses.in_doubt) = (logs.generation(), in_doubt);
        drop(losses);
        self.owes_a_loss()
    }

    /// The directory as it is now, for a broker that is registered: offline from the failure of its store until its replicas have the next open.
    pub fn now(&self) -> Directory {
        let state = match () {
            () if !self.local.is_online() => DirectoryState::Offline,
            () if self.store.log_lost() => DirectoryState::LogLost,
            () => DirectoryState::Online,
        };
        Directory { id: self.store.identity().directory_id, state }
    }

    /// The same for a registration. The replicas get a log that has lost data only when its loss is committed.
    fn for_registration(&self) -> Directory {
        let generation = self.store.generation();
        let is_lost = self.store.log_lost() && self.store.health() == StoreHealth::Online;
        let mut losses = self.losses.lock();
        // Of an open whose logs are still being loaded nothing is said that counts.
        losses.registered_under = Some(generation).filter(|open| *open == losses.looked_at);
        drop(losses);
        if is_lost { Directory { state: DirectoryState::LogLost, ..self.now() } } else { self.now() }
    }

    /// What the last registration said has been committed.
    fn registered(&self, reported: Directory) {
        let is_told = match self.store.loss() {
            Loss::Nothing => false,
            Loss::Unsynced => true,
            Loss::Synced => reported.state == DirectoryState::LogLost,
        };
        let mut losses = self.losses.lock();
        let generation = losses.looked_at;
        if !is_told || losses.registered_under != Some(generation) {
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

    /// Whether the store lacks what the metadata log does not know of.
    pub fn owes_a_loss(&self) -> bool {
        self.store.loss() != Loss::Nothing && self.losses.lock().committed != Some(self.store.generation())
    }
}

/// The reports of all of `log.dirs`, in their order.
pub struct BrokerDirectories {
    /// The id alone of a directory that did not open.
    reports: Vec<Result<Arc<DirectoryReports>, DirectoryId>>,
    void: Notify,
}

impl BrokerDirectories {
    pub fn new(replicas: &ReplicaManager) -> Self {
        let reports = replicas.stores().iter().map(|store| match store {
            Ok(store) => Ok(Arc::new(DirectoryReports::new(store.clone()))),
            Err(unavailable) => Err(unavailable.id),
        });
        Self { reports: reports.collect(), void: Notify::new() }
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

    /// What was said under the present broker epoch is void.
    pub fn ask_for_another_epoch(&self) {
        self.void.notify_one();
    }
}

/// Ties a broker's life to its store and its replicas.
pub struct Hooks {
    pub clock: NodeClock,
    pub replicas: Arc<ReplicaManager>,
    pub directories: Arc<BrokerDirectories>,
    pub space: watch::Receiver<SpaceReading>,
    /// The metadata log lies on the same disk, if this node has one.
    pub metadata: MetadataCell,
    /// Of the replicas: the tasks that they start when they have an epoch run there.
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
        let least = if self.replicas.has_full_directory() { DiskSpace::Low } else { DiskSpace::Ample };
        self.space.borrow().level.max(least)
    }

    fn directories(&self) -> Vec<Directory> {
        self.directories.states(DirectoryReports::for_registration)
    }

    fn in_doubt(&self) -> Vec<TopicIdPartition> {
        self.directories.opened().flat_map(|reports| reports.losses.lock().in_doubt.clone()).collect()
    }

    fn registered(&self, epoch: BrokerEpoch, reported: &[Directory]) {
        let _there = self.runtime.enter();
        self.replicas.registered(epoch);
        for (reports, directory) in self.directories.reports.iter().zip(reported) {
            if let Ok(reports) = reports {
                reports.registered(*directory);
            }
        }
    }

    fn stamps(&self) -> Vec<Option<Stamp>> {
        self.replicas.stores().iter().map(|store| store.as_ref().ok()?.logs().stamp().synced()).collect()
    }

    fn is_void(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.directories.void.notified())
    }

    fn confirmed(&self, sent: Instant) {
        self.replicas.heartbeat_answered(self.clock.at(sent));
    }
}
