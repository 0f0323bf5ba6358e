//! Supervises the *store* that holds one log directory's partition logs: passes its free space to
//! the replicas, and reopens it after it has gone offline.
//!
//! # States
//!
//! | store | becomes | when |
//! |---|---|---|
//! | online | offline | a commit failed (`ReplicaManager::store_failure`); the replicas have resigned by then |
//! | offline | online | it was closed and reopened; its replicas wait for new leader epochs |
//!
//! A failed commit is final for the open store (architecture, invariant 10). The supervisor reports
//! it to the controller, which moves the leaderships away. It then closes the store and reopens it
//! as a new generation:
//!
//! - After a full disk, it uses the space that the reserve file has set aside or, if that is used
//!   up, waits until enough space is free.
//! - After any other error, it backs off from [`RETRY`] to `RETRY_MAX`, because a disk that fails
//!   once is likely to fail again, and every reopen moves leaderships.
//!
//! The store writes and syncs everything that it recovers before it accepts new writes, so nothing
//! depends on pages that the failed sync left only in memory. The supervisor then reports the
//! directory as online and reopened. The controller gives a new leader epoch to every partition
//! that this broker leads according to the metadata (invariant 5).
//!
//! If the reopened store lacks synced data, the other nodes must see that as a broker restart. The
//! replicas get its logs only once the loss is committed with a new broker epoch, and the local
//! image includes that registration. Until then, this broker neither follows a leader nor can be
//! elected on the strength of records that it has lost. The fetch positions that leaders recorded
//! earlier, and their ISR proposals in flight, belong to the old broker epoch.
//!
//! The supervisor also reports failed logs whenever the replica manager signals them, until they
//! are in the metadata. It reports the directory's state whenever the metadata differs from it,
//! because a report may be lost or overtaken by a later one.
//!
//! Each directory has one such task, so this module needs no lock.

use super::free_space::{FreeSpace, RETRY, ReopenBackoff, wait_until_openable};
use super::hooks::{BrokerDirectories, DirectoryReports};
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{ControllerChannel, Registration};
use rookery_raft::controller::{ControllerRequest, DiskSpace, UpdateDirectoriesRequest};
use rookery_raft::image::MetadataImage;
use rookery_replica::{Clock, ReplicaManager, UnreportedLogs};
use rookery_storage::{self as storage, LogConfig, LogDirectory, LogStore, Loss, StorageError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Supervises the store of one log directory.
pub struct StoreSupervisor {
    pub store: Arc<dyn LogStore>,
    pub logs: LogConfig,
    pub clock: Arc<dyn Clock>,
    pub replicas: Arc<ReplicaManager>,
    pub reports: Arc<DirectoryReports>,
    pub directories: Arc<BrokerDirectories>,
    pub channel: ControllerChannel,
    pub registration: watch::Receiver<Option<Registration>>,
    pub images: watch::Receiver<Arc<MetadataImage>>,
    pub space: Arc<dyn FreeSpace>,
}

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a report normally takes to appear in the metadata.
const REPORT_RETRY: Duration = Duration::from_millis(500);

impl StoreSupervisor {
    /// Runs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let working = async {
            let mut failure = self.reports.local.failure();
            let mut space = self.space.reading();
            if self.replicas.stores().len() > 1 {
                // The first placements need the free space.
                space.mark_changed();
            }
            let mut backoff = ReopenBackoff::default();
            self.update_gauge();
            loop {
                let failed = async { failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone()) };
                tokio::select! {
                    biased;
                    failed = failed => {
                        let Some(error) = failed else { return };
                        self.update_gauge();
                        self.recover(error, &mut backoff).await;
                        self.update_gauge();
                    }
                    changed = space.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        let level = space.borrow_and_update().level;
                        self.set_space(level);
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = working => {}
            () = self.sync_directory_state() => {}
            () = self.report_logs() => {}
        }
    }

    /// Reports the directory's state to the controller whenever the metadata differs from it.
    async fn sync_directory_state(&self) {
        let (mut images, mut failure) = (self.images.clone(), self.reports.local.failure());
        let mut registration = self.registration.clone();
        loop {
            let recorded = {
                let (image, registration) = (images.borrow_and_update(), registration.borrow_and_update());
                failure.mark_unchanged();
                let broker = registration.and_then(|me| image.cluster.broker(me.id).filter(|b| b.epoch() == me.epoch));
                broker.map(|broker| broker.record.directories.clone())
            };
            let is_outdated = recorded.is_some_and(|recorded| !recorded.contains(&self.reports.now()));
            if is_outdated {
                let reopened = false;
                self.send_report(reopened, UnreportedLogs::default()).await;
                sleep(REPORT_RETRY).await;
                continue;
            }
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                changed = failure.changed() => if changed.is_err() { return },
                changed = registration.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Reports failed and replaced logs. The supervisor of the first online directory does so for
    /// all.
    async fn report_logs(&self) {
        let mut failed_logs = self.replicas.log_failures();
        while failed_logs.changed().await.is_ok() {
            let first = self.directories.opened().find(|reports| reports.local.is_online());
            if first.is_some_and(|first| Arc::ptr_eq(first, &self.reports)) {
                let unreported = self.replicas.unreported_logs();
                if !unreported.is_empty() {
                    let reopened = false;
                    self.send_report(reopened, unreported).await;
                }
            }
        }
    }

    fn set_space(&self, level: DiskSpace) {
        let available = self.space.reading().borrow().space.available;
        self.reports.local.set_spare_bytes(self.space.spare_bytes());
        self.reports.local.set_tight(self.space.is_tight());
        self.replicas.set_space_of(&self.reports.local, level, available);
    }

    fn update_gauge(&self) {
        let are_online = self.replicas.stores().iter().all(|store| store.as_ref().is_ok_and(|it| it.is_online()));
        metrics::gauge!("rookery_storage_offline").set(u8::from(!are_online));
    }

    /// Reopens the failed store, and returns once the controller has accepted the report.
    async fn recover(&self, mut error: StorageError, backoff: &mut ReopenBackoff) {
        loop {
            let store = self.store.clone();
            // An error adds nothing, because the store has already failed.
            let _ = storage::blocking(move || store.close()).await;
            if let StorageError::DiskFull(_) = error {
                // A new leader must know before its first append that the disk is full.
                self.set_space(self.space.clone().on_disk_full().await);
                wait_until_openable(&*self.space, backoff).await;
            } else {
                sleep(backoff.next()).await;
            }
            match self.reopen().await {
                Ok(()) => break,
                Err(why) => {
                    tracing::warn!(error = %why, "the data directory is still offline");
                    error = why;
                }
            }
        }
        tracing::info!("the data directory is online again");
        let reopened = true;
        while !self.send_report(reopened, UnreportedLogs::default()).await {
            sleep(RETRY).await;
        }
    }

    async fn reopen(&self) -> Result<(), StorageError> {
        let (store, logs, now) = (self.store.clone(), self.logs.clone(), self.clock.wall_ms());
        let has_others = self.replicas.stores().len() > 1;
        let opened = storage::blocking(move || {
            if has_others {
                store.check_mounted()?;
            }
            let generation = store.reopen()?;
            let directory = LogDirectory::open(store.clone(), logs, now)?;
            // Nothing acknowledged is lost, and a registration would disturb the other directories.
            if has_others && store.loss() == Loss::Unsynced && directory.in_doubt().is_empty() {
                store.acknowledge_loss(generation)?;
            }
            Ok(directory)
        });
        let directory = opened.await.unwrap_or(Err(StorageError::Closed))?;
        if self.reports.check_reopened(&directory) && !mutation!(LossyReopenKeepsEpoch) {
            tracing::error!(
                "the data directory lost records that this broker had acknowledged; it registers again and must catch \
                 up before it rejoins the ISR"
            );
            self.directories.request_new_epoch();
            while self.reports.has_unreported_loss() || !self.replicas.has_own_registration() {
                sleep(REPORT_RETRY).await;
            }
        }
        self.replicas.store_reopened(directory)
    }

    async fn send_report(&self, reopened: bool, UnreportedLogs { lost, renewed }: UnreportedLogs) -> bool {
        let Some(Registration { id, epoch }) = *self.registration.borrow() else { return false };
        let request = ControllerRequest::UpdateDirectories(UpdateDirectoriesRequest {
            id,
            epoch,
            directories: self.directories.now(),
            reopened: if reopened { vec![self.reports.local.id] } else { Vec::new() },
            lost,
            renewed,
        });
        let work = Work::new(Kind::Metadata, "report the data directory's state");
        match self.channel.send(request, REPORT_TIMEOUT).await {
            Ok(_) => {
                self.channel.stalls().clear(work);
                true
            }
            Err(error) => {
                tracing::warn!(%error, "failed to report the data directory's state to the controller");
                self.channel.stalls().failed(work, error);
                false
            }
        }
    }
}
