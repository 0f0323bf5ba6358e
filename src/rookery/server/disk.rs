//! Opens the data directory and its two stores, the metadata log and the partition logs.
//!
//! If the disk is full, the node waits for free space, live but not ready, instead of exiting and
//! being restarted in a loop. Any other error ends the start with advice for the operator.
//! Further `log.dirs` hold only partition logs, and the node starts without one that does not open.

use super::broker_role::{BrokerParts, OtherDirectory};
use super::context::NodeContext;
use super::empty_dirs;
use super::error::StartError;
use super::free_space::{FreeSpace, ReopenBackoff, wait_until_openable};
use super::log_dirs::watch_mount;
use super::quorum_membership::rebuild_advice;
use super::settings;
use super::space_watch::SpaceWatch;
use super::tasks::CLOSE_MAX;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rookery_base::config::ServerConfig;
use rookery_broker::log_reports::announce_start;
use rookery_raft::ids::ClusterId;
use rookery_raft::quorum::{QuorumError, QuorumStorageError};
use rookery_raft::shell;
use rookery_replica::Clock;
use rookery_storage::disk_space::Watermarks;
use rookery_storage::restore_marker::RestoreMarker;
use rookery_storage::{
    DataDirectory, IoBudget, LogConfig, LogDirectory, LogStore, QuorumLog, RocksDbConfig, RocksDbStore, StorageError,
    UnavailableDirectory,
};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How often the metadata log records its latest commit in its *sync mark*, a file that can reveal
/// a loss of synced data at the next start.
pub const MARK_INTERVAL: Duration = Duration::from_secs(1);

/// An additional log directory stays offline if one sync takes longer than this at startup.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Locks and identifies the data directory.
pub async fn open_directory(config: &ServerConfig) -> Result<DataDirectory, StartError> {
    let checked = config.clone();
    blocking(move || empty_dirs::check(&checked)).await??;
    let path = config.data_dir.clone();
    let node_id = config.node_id;
    let directory = blocking(move || DataDirectory::open(&path, node_id)).await?;
    let directory = directory.map_err(|e| unusable_directory(&config.data_dir, &e))?;
    if config.is_broker { blocking(move || with_complete_logs(directory)).await? } else { Ok(directory) }
}

/// The locked directories of `log.dirs` after the first.
pub type OtherDirectories = Vec<Result<DataDirectory, UnavailableDirectory>>;

/// Locks the other log directories of a broker, and returns them with `first`.
pub async fn open_others(
    config: &ServerConfig,
    mut first: DataDirectory,
) -> Result<(DataDirectory, OtherDirectories), StartError> {
    let config = config.clone();
    let open = move || {
        let others = if config.is_broker { first.open_others(&config.log_dirs()[1..]) } else { Ok(Vec::new()) };
        let others = others.map_err(|error| StartError::Directory(error.to_string()))?;
        empty_dirs::record_start(&config).map(|()| (first, others))
    };
    blocking(open).await?
}

/// The disk that holds the data directory.
pub struct Disk {
    pub space: Arc<SpaceWatch>,
    /// What the start is waiting for, for the HTTP API. `None` if it is not waiting.
    pub obstacle: watch::Sender<Option<String>>,
    /// The background I/O budget of each device.
    budgets: Mutex<BTreeMap<u64, IoBudget>>,
}

impl Disk {
    /// Starts to monitor the free space.
    pub async fn monitor(node: &NodeContext) -> Result<Self, StartError> {
        let space = watch_space(node, &node.config.data_dir).await?;
        Ok(Self { space, obstacle: watch::Sender::new(None), budgets: Mutex::default() })
    }

    /// Opens the metadata log. Fails if the log lost synced data, because such a voter must not
    /// vote again under the same directory id.
    pub async fn open_quorum_log(&self, directory: &mut DataDirectory) -> Result<QuorumLog, QuorumStorageError> {
        let mut backoff = ReopenBackoff::default();
        loop {
            let opened = tokio::task::block_in_place(|| QuorumLog::open(directory, MARK_INTERVAL));
            match opened {
                Ok(log) => {
                    self.obstacle.send_replace(None);
                    return Ok(log);
                }
                Err(QuorumStorageError::DiskFull(why)) => {
                    self.wait_for_space(&directory.path().join("quorum"), &why, &mut backoff).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens the partition logs. Their store takes over the directory and its lock.
    pub async fn open_broker(
        &self,
        node: &NodeContext,
        directory: DataDirectory,
        mut others: OtherDirectories,
        cluster_id: ClusterId,
    ) -> Result<BrokerParts, StartError> {
        for other in others.iter_mut().flatten() {
            other.bind_cluster(cluster_id).map_err(|e| StartError::Directory(e.to_string()))?;
        }
        let store = self.closed_store(node, directory, &self.space)?;
        let log_config = settings::logs(&node.config);
        let others = join_all(others.into_iter().map(|other| self.open_other(node, other, &log_config)));
        let opening = async { tokio::join!(self.open_logs(node, &store, &log_config), others) };
        let (logs, others) = tokio::select! {
            opened = opening => opened,
            never = announce_start(node.controller_channel(), node.config.node_id) => match never {},
        };
        let logs = logs?;
        supervise(node, &store, &logs, &self.space);
        let mut opened = vec![node.config.data_dir.clone()];
        for (path, other) in node.config.log_dirs().into_iter().skip(1).zip(&others) {
            match other {
                Ok(_) => opened.push(path),
                Err(offline) => tracing::error!("log directory {} is offline: {}", path.display(), offline.cause),
            }
        }
        Ok(BrokerParts {
            cluster_id,
            logs,
            log_config,
            space: self.space.clone(),
            others,
            scrub_progress: Some(node.config.data_dir.join("scrub.json")),
            moves_file: Some(node.config.data_dir.join("moves.json")),
            restore_marker: RestoreMarker::find_in(&opened),
            rng: StdRng::from_seed(rand::random()),
        })
    }

    /// Creates a store without opening it. The stores divide the memory equally.
    fn closed_store(
        &self,
        node: &NodeContext,
        directory: DataDirectory,
        space: &SpaceWatch,
    ) -> Result<Arc<RocksDbStore>, StartError> {
        let memory = node.config.limits.memory;
        let stores = node.config.log_dirs().len();
        let rocksdb = RocksDbConfig {
            queued_bytes_max: memory.commit_queue / stores,
            write_buffer_bytes: space.reserve().write_buffer_bytes(memory.write_buffers / stores),
            ..RocksDbConfig::default()
        };
        let budget = self.budgets.lock().entry(space.device()).or_insert_with(IoBudget::for_disk).clone();
        let store = RocksDbStore::closed_on(directory, rocksdb, budget);
        store.inspect(|store| store.enable_salvage()).map_err(|e| StartError::Directory(e.to_string()))
    }

    async fn open_other(
        &self,
        node: &NodeContext,
        directory: Result<DataDirectory, UnavailableDirectory>,
        config: &LogConfig,
    ) -> Result<OtherDirectory, UnavailableDirectory> {
        let directory = directory?;
        let id = directory.directory_id();
        let path = directory.path().to_owned();
        let probe = move || {
            let path = path.clone();
            blocking(move || touch(&path))
        };
        let opening = async {
            let space = watch_space(node, directory.path()).await?;
            let store = self.closed_store(node, directory, &space)?;
            let mut logs = load_logs(node, &store, config).await?;
            if let Err(StorageError::DiskFull(_)) = logs {
                space.clone().on_disk_full().await;
                logs = load_logs(node, &store, config).await?;
            }
            let logs = logs.map_err(|error| StartError::Directory(error.to_string()))?;
            supervise(node, &store, &logs, &space);
            Ok(OtherDirectory { logs, space })
        };
        let unavailable = |error: StartError| UnavailableDirectory {
            id,
            cause: format!("{error}; repair it, then restart this node"),
        };
        unless_hung(opening, probe).await.map_err(unavailable)
    }

    async fn open_logs(
        &self,
        node: &NodeContext,
        store: &Arc<RocksDbStore>,
        logs: &LogConfig,
    ) -> Result<LogDirectory, StartError> {
        let mut backoff = ReopenBackoff::default();
        loop {
            let path = node.config.data_dir.join("log");
            match load_logs(node, store, logs).await? {
                Ok(opened) => {
                    self.obstacle.send_replace(None);
                    return Ok(opened);
                }
                Err(StorageError::DiskFull(why)) => {
                    self.wait_for_space(&path, &why, &mut backoff).await;
                }
                Err(error @ StorageError::Corrupt(_)) => return Err(damaged_logs(&path, &error)),
                Err(error) => return Err(StartError::Directory(format!("{}: {error}", path.display()))),
            }
        }
    }

    /// Releases the disk reserve (a file that sets space aside for recovery) and waits until there
    /// is enough space to open `store`.
    async fn wait_for_space(&self, store: &Path, why: &str, backoff: &mut ReopenBackoff) {
        let waits = format!("{} cannot be opened until space is freed on its disk: {why}", store.display());
        tracing::error!("{waits}");
        self.obstacle.send_replace(Some(waits));
        self.space.clone().on_disk_full().await;
        wait_until_openable(&*self.space, backoff).await;
    }
}

/// Waits for `opening` as long as each `probe` returns, so that a long recovery can finish.
async fn unless_hung<T, P: Future>(
    opening: impl Future<Output = Result<T, StartError>>,
    mut probe: impl FnMut() -> P,
) -> Result<T, StartError> {
    let hung = async move {
        loop {
            sleep(PROBE_INTERVAL).await;
            if timeout(PROBE_TIMEOUT, probe()).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        opened = opening => opened,
        () = hung => Err(StartError::Directory("its disk does not respond".to_owned())),
    }
}

/// Rewrites and syncs the inode of a directory. Blocks.
fn touch(path: &Path) -> std::io::Result<()> {
    let directory = File::open(path)?;
    directory.set_modified(directory.metadata()?.modified()?)?;
    directory.sync_all()
}

async fn watch_space(node: &NodeContext, path: &Path) -> Result<Arc<SpaceWatch>, StartError> {
    let NodeContext { config, tasks, .. } = node;
    let limits = &config.limits;
    let watermarks = Watermarks { soft: limits.free_bytes_soft, hard: limits.free_bytes_hard };
    let watched = path.to_owned();
    let reserve_bytes = limits.reserve_bytes;
    let space = blocking(move || SpaceWatch::open(watched, watermarks, reserve_bytes)).await?;
    let space = space.map_err(|e| StartError::Directory(format!("{}: {e}", path.display())))?;
    tasks.spawn_vital("the disk space monitor", space.clone().run(node.pool.stalls().clone(), tasks.stop_token()));
    Ok(space)
}

async fn load_logs(
    node: &NodeContext,
    store: &Arc<RocksDbStore>,
    config: &LogConfig,
) -> Result<Result<LogDirectory, StorageError>, StartError> {
    let now = node.clock.wall_ms();
    let store = store.clone();
    let config = config.clone();
    blocking(move || store.reopen().and_then(|_| LogDirectory::open(store, config, now))).await
}

/// Logs any data loss of an open store, and monitors its space and its commit thread.
fn supervise(node: &NodeContext, store: &Arc<RocksDbStore>, logs: &LogDirectory, space: &SpaceWatch) {
    space.count(store.clone());
    if node.config.log_dirs().len() > 1 {
        node.tasks.spawn(watch_mount(store.clone()));
    }
    let directory = store.identity().directory_id;
    let in_doubt = logs.in_doubt().len();
    if store.log_lost() {
        tracing::error!(%directory, "the data directory lost synced data; its replicas must catch up before they rejoin the ISR");
    } else if in_doubt > 0 {
        tracing::warn!(
            replicas = in_doubt,
            "replicas may have lost records in a salvage, or in a crash with durability=os; they must catch up before \
             they rejoin the ISR"
        );
    }
    tokio::spawn(node.tasks.vital.task("the commit thread", store.broken().cancelled_owned()));
}

/// Closes the store of the partition logs, or gives up after a timeout.
pub async fn close_store(store: Arc<dyn LogStore>) {
    match timeout(CLOSE_MAX, blocking(move || store.close())).await {
        Ok(Ok(Ok(()))) => {}
        // A disk that hangs must not keep the process from exiting.
        outcome => tracing::warn!(?outcome, "the store did not close cleanly; no acknowledged records are lost"),
    }
}

/// The error for a metadata log that does not open.
pub fn cannot_open(directory: &DataDirectory, error: &QuorumError) -> StartError {
    let path = directory.path();
    StartError::Metadata(match error {
        QuorumError::Config(_) => error.to_string(),
        QuorumError::Storage(
            QuorumStorageError::DiskFull(_) | QuorumStorageError::TooNew { .. } | QuorumStorageError::Closed(_),
        ) => {
            format!("{}: {error}", path.display())
        }
        // A missing table or snapshot shows as an I/O error or as a failure of Raft.
        _ => format!("{}: {error}; {}", path.display(), rebuild_advice(path)),
    })
}

/// Refuses partition logs that lack a file before the metadata log opens, so that a refused start
/// changes nothing on disk. Other errors are left to the open. Blocks.
fn with_complete_logs(directory: DataDirectory) -> Result<DataDirectory, StartError> {
    match RocksDbStore::check_startable(&directory) {
        Err(error @ StorageError::Corrupt(_)) => Err(damaged_logs(&directory.path().join("log"), &error)),
        _ => Ok(directory),
    }
}

fn unusable_directory(path: &Path, error: &dyn std::error::Error) -> StartError {
    let hint = match path.join("meta.properties").exists() {
        true => {
            ". It holds Kafka's meta.properties: Rookery does not read Kafka's files and needs no format step, \
                 so set log.dirs to an empty directory"
        }
        false => "",
    };
    StartError::Directory(format!("{error}{hint}"))
}

fn damaged_logs(path: &Path, error: &StorageError) -> StartError {
    StartError::Directory(format!(
        "{path}: {error}; restore the file, or run `{command}`, which keeps the old store and lists what is lost",
        path = path.display(),
        command = shell::command("rookery salvage --data-dir {}", &[&path.parent().unwrap_or(path).display()]),
    ))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| StartError::Directory(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_start_waits_for_a_slow_disk_but_not_for_a_hung_one() {
        for (sync, opens) in [(PROBE_TIMEOUT / 2, true), (PROBE_TIMEOUT * 2, false)] {
            let opening = async {
                sleep(PROBE_TIMEOUT * 10).await;
                Ok(())
            };
            assert_eq!(unless_hung(opening, || sleep(sync)).await.is_ok(), opens);
        }
    }
}
