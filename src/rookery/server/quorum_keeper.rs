//! Restores this node's part in the metadata quorum after a disk failure: a full disk, an I/O
//! error, or a hang on the leader. (The quorum itself tolerates a disk that hangs on a follower.)
//!
//! # States
//!
//! | local quorum | becomes | when |
//! |---|---|---|
//! | running | offline | Raft has stopped because of the disk ([`MetadataQuorum::disk_failure`]) |
//! | offline | running | the log was closed and reopened: after a full disk, once releasing the reserve or other deletions free enough space; otherwise with exponential backoff |
//! | any | the node stops | Raft has stopped for another reason, or the disk does not hold what was synced: such a voter must not vote again |
//!
//! While the log is offline, this node follows the metadata as an observer
//! ([`MetadataQuorum::observe`]) and asks the other voters for the controller, so its broker can
//! keep running. Images come from both sources until the log has caught up with the observer.
//!
//! Each node has one such task. Nothing else stops or reopens the quorum while the node runs.

use super::free_space::{FreeSpace, ReopenBackoff, wait_until_openable};
use super::quorum_membership::rebuild_advice;
use rookery_broker::MetadataQuorum;
use rookery_raft::controller::{Controller, ControllerConfig};
use rookery_raft::quorum::{QuorumError, QuorumStorageError};
use rookery_raft::tiering::BucketSettings;
use rookery_storage::{QuorumLog, SyncedCommit};
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The interval between checks of whether the log has caught up with the observer.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reopens the metadata log after a disk failure.
pub struct QuorumSupervisor {
    pub quorum: MetadataQuorum,
    /// The data directory.
    pub path: PathBuf,
    /// How often the log records its latest commit in the file `sync.mark`.
    pub mark_interval: Duration,
    /// The last commit that this process has synced to the log.
    pub synced: SyncedCommit,
    pub controller: ControllerConfig,
    pub bucket: Option<BucketSettings>,
    pub space: Arc<dyn FreeSpace>,
}

impl QuorumSupervisor {
    /// Reopens the log after each disk failure. Returns only if the node cannot continue, with the
    /// reason. Never returns after `stop`.
    pub async fn run(self, stop: CancellationToken) -> String {
        metrics::gauge!("rookery_quorum_offline").set(0.0);
        tokio::select! {
            () = stop.cancelled() => pending().await,
            why = self.reopen_after_failures() => why,
        }
    }

    async fn reopen_after_failures(&self) -> String {
        let mut backoff = ReopenBackoff::default();
        loop {
            let why = self.wait_for_failure().await;
            let Some(error) = self.quorum.disk_failure() else { return why };
            let observer = self.quorum.observe();
            metrics::gauge!("rookery_quorum_offline").set(1.0);
            tracing::error!(%error, "the metadata log is offline; this node cannot participate in the metadata quorum");
            if let Err(why) = self.recover(error, &mut backoff).await {
                return why;
            }
            metrics::gauge!("rookery_quorum_offline").set(0.0);
            tracing::info!("the metadata log is online again");
            let Some(observer) = observer else { continue };
            let is_behind = || self.quorum.status().applied < observer.image().offset;
            while self.quorum.failure().is_none() && is_behind() {
                sleep(CATCH_UP_POLL_INTERVAL).await;
            }
            observer.stop().await;
        }
    }

    /// Waits until Raft has stopped, and returns the cause.
    async fn wait_for_failure(&self) -> String {
        let mut leadership = self.quorum.leadership();
        let failed = leadership.wait_for(|l| l.failure.is_some()).await.map(|l| l.failure.clone());
        failed.ok().flatten().unwrap_or_else(|| "it was stopped".to_owned())
    }

    async fn recover(&self, mut error: QuorumStorageError, backoff: &mut ReopenBackoff) -> Result<(), String> {
        loop {
            // This waits for as long as the disk hangs.
            self.quorum.stop().await;
            if let QuorumStorageError::DiskFull(_) = error {
                self.space.clone().on_disk_full().await;
                wait_until_openable(&*self.space, backoff).await;
            } else {
                sleep(backoff.next()).await;
            }
            match self.reopen().await {
                Ok(()) => return Ok(()),
                Err(fatal @ (QuorumStorageError::Lost(_) | QuorumStorageError::Corrupt(_))) => {
                    return Err(format!("{fatal}; {}", rebuild_advice(&self.path)));
                }
                Err(fatal @ QuorumStorageError::TooNew { .. }) => return Err(fatal.to_string()),
                Err(again) => {
                    tracing::warn!(error = %again, "the metadata log is still offline");
                    error = again;
                }
            }
        }
    }

    async fn reopen(&self) -> Result<(), QuorumStorageError> {
        let (path, mark_interval, known) = (self.path.clone(), self.mark_interval, self.synced.clone());
        let opened = tokio::task::spawn_blocking(move || QuorumLog::reopen(&path, mark_interval, known)).await;
        let log = opened.map_err(|e| QuorumStorageError::Io(e.to_string()))??;
        let controller =
            Controller::new(self.controller.clone(), rand::random()).comparing_logs().with_bucket(self.bucket.clone());
        match rookery_broker::reopen_quorum(&self.quorum, Box::new(log), controller).await {
            Ok(()) => Ok(()),
            Err(QuorumError::Storage(error)) => Err(error),
            Err(other) => Err(QuorumStorageError::Io(other.to_string())),
        }
    }
}
