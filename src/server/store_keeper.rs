//! Keeps the store of the data directory: says how much room it has, and brings it back when it went offline.
//!
//! # States
//!
//! | store | becomes | when |
//! |---|---|---|
//! | online | offline | a commit failed (`ReplicaManager::store_failure`): the replicas have resigned by then |
//! | offline | online | it was closed, and opened anew; its replicas wait for new leader epochs |
//!
//! A failed commit is final for the open store (architecture, invariant 10). So the controller is told (it leads elsewhere), the
//! store is closed, and opened anew as another generation: after a full disk with the space of the reserve, or, if that is used up,
//! once there is enough again; after any other error in steps of [`RETRY`] to [`RETRY_MAX`], because a disk that fails once will fail again and every open
//! moves leaderships. What an open recovers it writes out and syncs before anything builds on it, so that nothing rests on pages
//! that the failed sync left in memory only. The controller hears that the directory is back, and that it was reopened: it gives every
//! partition that this broker leads by its books a new leader epoch (invariant 5).
//!
//! An open that finds synced data missing is to everybody else a start of another broker: the replicas get its logs only when the loss is in the
//! metadata log, with a new broker epoch, and the image here holds that. Until then this broker neither follows nor can be
//! elected with what it has not; and what leaders heard of its logs before, or have on its way to the controller, is of an epoch that is over.
//!
//! Beside that the controller is told of logs that the replicas have given up, as often as they say so, until it is in the metadata; and
//! of the directory whenever the metadata says something else of it than what is so: a report may get lost, or be overtaken by a later one.
//!
//! Each directory has one such task, so nothing here is locked.

use super::hooks::{BrokerDirectories, DirectoryReports};
use super::room::{RETRY, Room, Steps, until_there_is_room};
use rookery_base::planted::planted;
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{ControllerChannel, Registration};
use rookery_raft::controller::{ControllerRequest, DiskSpace, UpdateDirectoriesRequest};
use rookery_raft::image::MetadataImage;
use rookery_replica::{Clock, LogNews, ReplicaManager};
use rookery_storage::{self as storage, LogConfig, LogDirectory, LogStore, Loss, StorageError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Watches the store of one data directory.
pub struct StoreKeeper {
    pub store: Arc<dyn LogStore>,
    pub logs: LogConfig,
    pub clock: Arc<dyn Clock>,
    pub replicas: Arc<ReplicaManager>,
    pub reports: Arc<DirectoryReports>,
    pub directories: Arc<BrokerDirectories>,
    pub channel: ControllerChannel,
    pub registration: watch::Receiver<Option<Registration>>,
    pub images: watch::Receiver<Arc<MetadataImage>>,
    pub space: Arc<dyn Room>,
}

const TELL_MAX: Duration = Duration::from_secs(5);
/// Until the metadata should say what was told.
const TELL_AGAIN: Duration = Duration::from_millis(500);

impl StoreKeeper {
    /// Until told to stop.
    pub async fn run(self, stop: CancellationToken) {
        let working = async {
            let mut failure = self.reports.local.failure();
            let mut space = self.space.reading();
            if self.replicas.stores().len() > 1 {
                // The first placements need the free space.
                space.mark_changed();
            }
            let mut steps = Steps::default();
            self.update_gauge();
            loop {
                let failed = async { failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone()) };
                tokio::select! {
                    biased;
                    failed = failed => {
                        let Some(error) = failed else { return };
                        self.update_gauge();
                        self.bring_back(error, &mut steps).await;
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
            () = self.keep_the_books() => {}
            () = self.report_logs() => {}
        }
    }

    /// Tells the controller how the directory is until the metadata says so.
    async fn keep_the_books(&self) {
        let (mut images, mut failure) = (self.images.clone(), self.reports.local.failure());
        let mut registration = self.registration.clone();
        loop {
            let told = {
                let (image, registration) = (images.borrow_and_update(), registration.borrow_and_update());
                failure.mark_unchanged();
                let broker = registration.and_then(|me| image.cluster.broker(me.id).filter(|b| b.epoch() == me.epoch));
                broker.map(|broker| broker.record.directories.clone())
            };
            let is_wrong = told.is_some_and(|told| !told.contains(&self.reports.now()));
            if is_wrong {
                self.tell(false, LogNews::default()).await;
                sleep(TELL_AGAIN).await;
                continue;
            }
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                changed = failure.changed() => if changed.is_err() { return },
                changed = registration.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Reports failed and replaced logs. The keeper of the first online directory does so for all.
    async fn report_logs(&self) {
        let mut given_up = self.replicas.given_up();
        while given_up.changed().await.is_ok() {
            let first = self.directories.opened().find(|reports| reports.local.is_online());
            if first.is_some_and(|first| Arc::ptr_eq(first, &self.reports)) {
                let news = self.replicas.log_news();
                if !news.is_empty() {
                    self.tell(false, news).await;
                }
            }
        }
    }

    fn set_space(&self, level: DiskSpace) {
        let available = self.space.reading().borrow().space.available;
        self.reports.local.set_spare_bytes(self.space.spare_bytes());
        self.replicas.set_space_of(&self.reports.local, level, available);
    }

    fn update_gauge(&self) {
        let are_online = self.replicas.stores().iter().all(|store| store.as_ref().is_ok_and(|it| it.is_online()));
        metrics::gauge!("rookery_storage_offline").set(u8::from(!are_online));
    }

    /// The store has failed: until it is open again and the controller knows.
    async fn bring_back(&self, mut error: StorageError, steps: &mut Steps) {
        loop {
            let store = self.store.clone();
            // Why it was closed is known.
            let _ = storage::blocking(move || store.close()).await;
            if let StorageError::DiskFull(_) = error {
                // What leads again must know before its first record that there is no room.
                self.set_space(self.space.clone().met_the_end().await);
                until_there_is_room(&*self.space, steps).await;
            } else {
                sleep(steps.next()).await;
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
        while !self.tell(true, LogNews::default()).await {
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
        if self.reports.finds_a_loss(&directory) && !planted!(LossyReopenKeepsEpoch) {
            tracing::error!(
                "the data directory lost records that this broker had acknowledged; it registers again and must catch \
                 up before it rejoins the ISR"
            );
            self.directories.ask_for_another_epoch();
            while self.reports.owes_a_loss() || !self.replicas.knows_its_life() {
                sleep(TELL_AGAIN).await;
            }
        }
        self.replicas.store_reopened(directory)
    }

    async fn tell(&self, reopened: bool, LogNews { lost, renewed }: LogNews) -> bool {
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
        match self.channel.ask(request, TELL_MAX).await {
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
