//! Opens the stores of the data directory.

use super::error::StartError;
use super::node::Node;
use super::quorum_membership::rebuild_advice;
use super::room::{Room, Steps, until_there_is_room};
use super::space_watch::SpaceWatch;
use crate::storage::{DataDirectory, LogConfig, LogDirectory, LogStore, QuorumLog, RocksDbStore, StorageError};
use rookery_raft::quorum::{QuorumError, QuorumStorageError};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often the mark of the metadata log follows its commits.
pub(super) const MARK_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Opens the partition logs, when there is room for it.
    pub(super) async fn open_logs(
        &self,
        store: &Arc<RocksDbStore>,
        logs: &LogConfig,
        now: i64,
    ) -> Result<LogDirectory, StartError> {
        let mut steps = Steps::default();
        loop {
            let (store, logs) = (store.clone(), logs.clone());
            let opened = blocking(move || {
                store.reopen()?;
                LogDirectory::open(store, logs, now)
            });
            let path = self.config.data_dir.join("log");
            match opened.await? {
                Ok(opened) => {
                    self.obstacle.send_replace(None);
                    return Ok(opened);
                }
                Err(StorageError::DiskFull(why)) => {
                    wait_for_room(&path, &why, &self.space, &self.obstacle, &mut steps).await;
                }
                Err(error @ StorageError::Corrupt(_)) => return Err(damaged_logs(&path, &error)),
                Err(error) => return Err(StartError::Directory(format!("{}: {error}", path.display()))),
            }
        }
    }
}

/// Opens the metadata log, when there is room for it. A log that lost what it held must not vote again under this directory's id.
pub(super) async fn open_quorum_log(
    directory: &mut DataDirectory,
    space: &Arc<SpaceWatch>,
    obstacle: &watch::Sender<Option<String>>,
) -> Result<QuorumLog, StartError> {
    let mut steps = Steps::default();
    loop {
        let opened = tokio::task::block_in_place(|| QuorumLog::open(directory, MARK_INTERVAL));
        match opened {
            Ok(log) => {
                obstacle.send_replace(None);
                return Ok(log);
            }
            Err(QuorumStorageError::DiskFull(why)) => {
                wait_for_room(&directory.path().join("quorum"), &why, space, obstacle, &mut steps).await;
            }
            Err(error) => return Err(cannot_open(directory, &error.into())),
        }
    }
}

pub(super) fn cannot_open(directory: &DataDirectory, error: &QuorumError) -> StartError {
    let path = directory.path();
    StartError::Metadata(match error {
        QuorumError::Config(_) => error.to_string(),
        QuorumError::Storage(QuorumStorageError::DiskFull(_) | QuorumStorageError::TooNew { .. }) => {
            format!("{}: {error}", path.display())
        }
        // A missing table or snapshot shows as an I/O error or as a failure of Raft.
        _ => format!("{}: {error}; {}", path.display(), rebuild_advice(path)),
    })
}

/// Refuses partition logs that lack a file before the metadata log opens, so that a refused start
/// changes nothing on disk. Other errors are left to the open. Blocks.
pub(super) fn with_complete_logs(directory: DataDirectory) -> Result<DataDirectory, StartError> {
    match RocksDbStore::check_complete(&directory) {
        Err(error @ StorageError::Corrupt(_)) => Err(damaged_logs(&directory.path().join("log"), &error)),
        _ => Ok(directory),
    }
}

pub(super) fn unusable_directory(path: &Path, error: &dyn std::error::Error) -> StartError {
    let hint = match path.join("meta.properties").exists() {
        true => {
            ". It holds Kafka's meta.properties: Rookery does not read Kafka's files and needs no format step, \
                 so set log.dirs to an empty directory"
        }
        false => "",
    };
    StartError::Directory(format!("{error}{hint}"))
}

pub(super) fn damaged_logs(path: &Path, error: &StorageError) -> StartError {
    StartError::Directory(format!(
        "{path}: {error}; restore the disk, or, where other replicas have everything, move {path} away: all is copied again",
        path = path.display()
    ))
}

/// A store did not open because its disk is full, even with the space of the reserve: somebody has to make room. The process waits for
/// that, live and not ready, instead of ending and being started over and over.
pub(super) async fn wait_for_room(
    store: &Path,
    why: &str,
    space: &Arc<SpaceWatch>,
    obstacle: &watch::Sender<Option<String>>,
    steps: &mut Steps,
) {
    let waits = format!("{} cannot be opened before there is space on its disk: {why}", store.display());
    tracing::error!("{waits}");
    obstacle.send_replace(Some(waits));
    space.clone().met_the_end().await;
    until_there_is_room(&**space, steps).await;
}

pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| StartError::Directory(e.to_string()))
}
