//! The tasks of a broker with several log directories: they report replica assignments (KIP-858),
//! resume moves between directories, and monitor each directory's mount and free space.

use super::free_space::FreeSpace;
use rookery_base::backoff::Backoff;
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_broker::ControllerChannel;
use rookery_raft::controller::ControllerCommand;
use rookery_raft::controller::directory_control::ASSIGNMENTS_MAX;
use rookery_raft::ids::{DirectoryId, NodeId, TopicIdPartition};
use rookery_replica::ReplicaManager;
use rookery_storage::disk_space::{FileSystemSpace, SpaceReading};
use rookery_storage::{LogStore, write_durably};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(200);
/// An assignment usually takes two commands, with one sync of its target between them.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), INTERVAL);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the replicas' directory assignments to the controller until none is pending.
pub async fn send_assignments(broker: NodeId, replicas: Arc<ReplicaManager>, channel: ControllerChannel) {
    let mut stall = channel.stalls().guard(Work::new(Kind::Metadata, "assign replicas to log directories"));
    let mut backoff = BACKOFF;
    loop {
        let manager = replicas.clone();
        let Some((epoch, pending)) = rookery_storage::blocking(move || manager.directory_assignments()).await else {
            return;
        };
        if pending.is_empty() {
            backoff.reset();
            stall.succeeded();
            replicas.directory_assignment_added().await;
            continue;
        }
        for assignments in pending.chunks(ASSIGNMENTS_MAX) {
            let command = ControllerCommand::AssignDirectories { broker, epoch, assignments: assignments.to_vec() };
            match channel.command(command, COMMAND_TIMEOUT).await {
                Ok(_) => stall.succeeded(),
                Err(error) => stall.failed(error),
            }
        }
        let _timed_out = timeout(backoff.next_delay(), replicas.directory_assignment_added()).await;
    }
}

/// Resumes the log directory moves in `file`, and returns the task that keeps the file current. The
/// file is only a hint: a failed write stops no move, so that replicas can leave a first directory
/// that is full. Blocks.
pub fn resume_moves(file: PathBuf, replicas: Arc<ReplicaManager>) -> impl Future<Output = ()> {
    let content = std::fs::read(&file).unwrap_or_default();
    let mut saved: Vec<(TopicIdPartition, DirectoryId)> = serde_json::from_slice(&content).unwrap_or_default();
    saved.iter().for_each(|(id, directory)| replicas.move_log(*id, *directory));
    async move {
        loop {
            sleep(INTERVAL).await;
            let moves = replicas.log_moves();
            if moves == saved {
                continue;
            }
            let file = file.clone();
            let content = serde_json::to_vec(&moves).expect("ids have a JSON form");
            // An outdated list would repeat a cancelled move.
            let save = move || write_durably(&file, &content).inspect_err(|_| drop(std::fs::remove_file(&file)));
            match rookery_storage::blocking(save).await {
                Some(Err(error)) => replicas.stalls().failed(Work::new(Kind::Storage, "write moves.json"), error),
                _ => saved = moves,
            }
        }
    }
}

/// Takes a store offline when its directory disappears. It would otherwise acknowledge writes to
/// its open files, and treat every batch that it cannot read as damaged.
pub async fn watch_mount(store: Arc<dyn LogStore>) {
    loop {
        let store = store.clone();
        // The store's health reports the error.
        let _ = rookery_storage::blocking(move || store.check_mounted()).await;
        sleep(INTERVAL).await;
    }
}

/// Shows offline and full directories in health, and sums up the space of the online ones.
pub struct DirectoryMonitor {
    pub replicas: Arc<ReplicaManager>,
    /// All of `log.dirs`.
    pub paths: Vec<PathBuf>,
    /// The free space of the directories that have opened.
    pub spaces: Vec<Arc<dyn FreeSpace>>,
    /// The summed space. Its level is that of the least full directory, because the controller
    /// applies the level to all local replicas.
    pub total: watch::Sender<SpaceReading>,
}

impl DirectoryMonitor {
    /// Runs until the future is dropped.
    pub async fn run(self, stalls: Stalls) {
        let work = |path: &PathBuf| Work::new(Kind::Storage, format!("write to log directory {}", path.display()));
        let mut guards: Vec<_> = self.paths.iter().map(|path| stalls.guard(work(path))).collect();
        loop {
            for (guard, problem) in guards.iter_mut().zip(self.check()) {
                match problem {
                    Some(problem) => guard.failed(problem),
                    None => guard.succeeded(),
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Updates the total, and returns each directory's problem.
    fn check(&self) -> Vec<Option<String>> {
        let mut spaces = self.spaces.iter();
        let mut devices = BTreeMap::new();
        let problems = self.replicas.stores().iter().map(|store| {
            let store = match store {
                Ok(store) => store,
                Err(unavailable) => return Some(unavailable.cause.clone()),
            };
            let space = spaces.next()?;
            if let Some(error) = &*store.failure().borrow() {
                return Some(error.to_string());
            }
            let reading = *space.reading().borrow();
            devices.insert(space.device(), reading);
            reading.trouble()
        });
        let problems = problems.collect();
        if let Some(best) = devices.values().min_by_key(|reading| reading.level) {
            let space = FileSystemSpace {
                available: devices.values().map(|reading| reading.space.available).sum(),
                total: devices.values().map(|reading| reading.space.total).sum(),
            };
            self.total.send_replace(SpaceReading { space, ..*best });
        }
        problems
    }
}
