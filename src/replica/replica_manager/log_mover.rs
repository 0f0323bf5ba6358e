//! Moves replicas between this broker's log directories (KIP-113), one at a time.
//!
//! | step | the replica | after a crash |
//! |---|---|---|
//! | 1. copy the log up to its synced end | serves | the open deletes the copy |
//! | 2. copy the rest, and seal the copy | is suspended | the copy is unfinished, or a duplicate |
//! | 3. the controller assigns the directory | is suspended | the metadata decides between two equal logs |
//! | 4. delete the source | serves from the copy | the source is a duplicate |
//!
//! `placement.rs` runs steps 3 and 4. The replica stays in the ISR, and a leader continues in a new
//! epoch. After a restart, the server repeats the requests, and an unfinished copy starts over.

use super::local_store::LocalStore;
use super::reconcile::Reconciler;
use crate::context::ReplicaContext;
use crate::table::PartitionTable;
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, Work};
use rookery_base::throttle::Throttle;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{DirectoryId, TopicIdPartition};
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_storage::{self as storage, IoClass, LogCopy, PartitionLog, StorageError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const STEP_BYTES: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(100);
/// How long a move waits for its disks while the replica is suspended, and while it serves.
pub(super) const SUSPENDED_MAX: Duration = Duration::from_secs(5);
const WRITE_MAX: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(2);

/// Why an attempt to move a log failed. The mover retries after each of these.
#[derive(Clone, Debug, thiserror::Error)]
enum MoveError {
    #[error("the replica or its new directory became unavailable")]
    Unavailable,
    #[error("a write timed out")]
    WriteTimedOut,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A requested move, which Kafka calls a future replica.
#[derive(Clone, Copy, Debug)]
pub struct FutureLog {
    pub directory: DirectoryId,
    pub bytes: u64,
    pub end_offset: i64,
}

pub(super) struct LogMover {
    pub context: Arc<ReplicaContext>,
    pub table: Arc<PartitionTable>,
    pub reconciler: Arc<Reconciler>,
    pub configs: Arc<BrokerConfigs>,
    pub moves: Mutex<BTreeMap<TopicIdPartition, FutureLog>>,
    pub requested: Notify,
}

impl LogMover {
    /// Replaces an earlier request. Naming the replica's present directory cancels a move.
    pub fn request(&self, id: TopicIdPartition, directory: DirectoryId) {
        if !self.is_requested(id, directory) {
            self.moves.lock().insert(id, FutureLog { directory, bytes: 0, end_offset: 0 });
            self.requested.notify_one();
        }
    }

    fn is_requested(&self, id: TopicIdPartition, directory: DirectoryId) -> bool {
        self.moves.lock().get(&id).is_some_and(|future| future.directory == directory)
    }

    fn remove(&self, id: TopicIdPartition, directory: DirectoryId) {
        let mut moves = self.moves.lock();
        if moves.get(&id).is_some_and(|future| future.directory == directory) {
            moves.remove(&id);
            self.context.stalls.clear(work(id));
        }
    }

    /// Runs until the future is dropped.
    pub async fn run(&self) {
        loop {
            let moves = self.moves.lock().clone();
            if moves.is_empty() {
                self.requested.notified().await;
                continue;
            }
            let mut pause = PAUSE;
            for (id, future) in moves {
                if let Err(error) = self.advance(id, future.directory).await {
                    tracing::warn!(partition = %id, %error, "failed to move the log to another directory; retrying");
                    self.context.stalls.timed_out(work(id), error);
                    pause = RETRY;
                }
            }
            sleep(pause).await;
        }
    }

    async fn advance(&self, id: TopicIdPartition, directory: DirectoryId) -> Result<(), MoveError> {
        if self.is_replica_expected(id) || self.reconciler.is_suspended(id) {
            return Ok(());
        }
        let source = self.table.get(id).map(|partition| partition.log()).filter(|log| log.directory_id() != directory);
        match source.zip(self.reconciler.logs.store(directory)) {
            None => self.remove(id, directory),
            Some((_, target)) if !self.has_space(target) => {
                tracing::warn!(partition = %id, %directory, "cancelled a move: the log directory is offline or full");
                self.remove(id, directory);
            }
            Some((source, _)) if source.held_from().is_some() => {
                self.context.stalls.failed(work(id), "the replica has diverged from its leader");
            }
            Some((_, target)) if target.logs().get(&id).is_some() => {
                let cause = "the target keeps an earlier log until the replica is in sync and has or saves its records";
                self.context.stalls.failed(work(id), cause);
            }
            Some((source, target)) => {
                // The copy would fail at the damaged batch, so wait for the repair.
                if let Some(damage) = source.damaged().first() {
                    return Err(StorageError::Corrupt(damage.what.to_string().into()).into());
                }
                let moved = self.move_log(source, target.clone()).await;
                target.request_reclaim();
                moved?;
            }
        }
        Ok(())
    }

    /// A request from before a restart arrives before its replica exists.
    fn is_replica_expected(&self, id: TopicIdPartition) -> bool {
        let image = self.table.image.load();
        let is_assigned = image.partition(id).is_some_and(|state| state.replicas.contains(&self.context.node));
        self.table.get(id).is_none() && (is_assigned || !self.reconciler.has_own_registration(&image))
    }

    fn has_space(&self, store: &LocalStore) -> bool {
        store.is_online() && self.context.disk_space_in(store.id) == DiskSpace::Ample
    }

    async fn move_log(&self, source: Arc<PartitionLog>, target: Arc<LocalStore>) -> Result<(), MoveError> {
        let Some(copy) = self.catch_up(&source, &target).await? else { return Ok(()) };
        let suspended = storage::blocking({
            let reconciler = self.reconciler.clone();
            let source = source.clone();
            let target = target.clone();
            move || reconciler.suspend_for_move(&source, &target)
        });
        if suspended.await != Some(true) {
            return Err(MoveError::Unavailable);
        }
        let finished = self.finish(copy, &target).await;
        let copy = finished.clone().ok();
        let reconciler = self.reconciler.clone();
        storage::blocking(move || reconciler.end_move(&source, copy)).await;
        finished.map(drop)
    }

    /// Step 1. `None` if the move is cancelled.
    async fn catch_up(&self, source: &Arc<PartitionLog>, target: &LocalStore) -> Result<Option<LogCopy>, MoveError> {
        let id = source.topic_id_partition();
        let store = target.logs().store().clone();
        let budgets = [source.io_budget(), store.io_budget()];
        let mut copy = LogCopy::begin(source.clone(), store)?;
        let throttle = Throttle::default();
        let began = Instant::now();
        let mut least_lag = i64::MAX;
        let mut is_outpaced = false;
        let mut stall = self.context.stalls.guard(Work::new(Kind::Storage, "finish moving the log of").on(id));
        while self.is_requested(id, target.id) && self.has_space(target) {
            let rate = self.configs.number(&self.context.image.load(), RATE).max(1).unsigned_abs();
            throttle.set_rate(rate);
            if let Some(pause) = throttle.next_sleep(began.elapsed()) {
                sleep(pause).await;
                continue;
            }
            // The target's budget does not know how fast the log grows.
            if !is_outpaced {
                for budget in &budgets {
                    budget.turn(IoClass::Copy).await;
                }
            }
            // A budget sizes steps by the cost of earlier reads, which only the source has.
            let max_bytes = source.io_budget().step_bytes(IoClass::Copy, rate.min(STEP_BYTES as u64) as usize);
            let before = copy.bytes();
            let result;
            (copy, result) = step(copy, max_bytes, Instant::now() + WRITE_MAX).await?;
            throttle.pause_after((copy.bytes() - before) as usize, began.elapsed());
            let lag = source.offsets().log_end - copy.next_offset();
            // The copy is losing ground if its lag exceeds the lowest so far.
            is_outpaced = lag > least_lag;
            if is_outpaced {
                stall.failed("the log grows faster than it is copied");
            } else {
                least_lag = lag;
                stall.succeeded();
            }
            if let Some(future) = self.moves.lock().get_mut(&id) {
                future.bytes = copy.bytes();
                future.end_offset = copy.next_offset();
            }
            match result {
                // Without a controller, the replica would stay suspended.
                Ok(true) if self.context.has_lease(self.context.clock.now()) => {
                    settle(&copy, Instant::now() + WRITE_MAX).await?;
                    return Ok(Some(copy));
                }
                Ok(false) => {}
                // Retention can overtake a read.
                Ok(true) | Err(StorageError::QueueFull { .. } | StorageError::OffsetOutOfRange { .. }) => {
                    sleep(PAUSE).await
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Step 2, without any throttle.
    async fn finish(&self, mut copy: LogCopy, target: &LocalStore) -> Result<Arc<PartitionLog>, MoveError> {
        let deadline = Instant::now() + SUSPENDED_MAX;
        loop {
            let result;
            (copy, result) = step(copy, STEP_BYTES, deadline).await?;
            match result.and_then(|is_caught_up| is_caught_up.then(|| copy.seal()).transpose()) {
                Ok(Some(())) => break,
                Ok(None) => {}
                Err(StorageError::QueueFull { .. }) if Instant::now() < deadline => sleep(PAUSE / 10).await,
                Err(error) => return Err(error.into()),
            }
        }
        settle(&copy, deadline).await?;
        let logs = target.logs();
        let now_ms = self.context.clock.wall_ms();
        Ok(storage::blocking(move || logs.adopt(&mut copy, now_ms)).await.ok_or(StorageError::Closed)??)
    }
}

fn work(id: TopicIdPartition) -> Work {
    Work::new(Kind::Storage, "move the log of").on(id)
}

async fn step(
    mut copy: LogCopy,
    max_bytes: usize,
    deadline: Instant,
) -> Result<(LogCopy, Result<bool, StorageError>), MoveError> {
    settle(&copy, deadline).await?;
    let stepped = storage::blocking(move || {
        let result = IoClass::Copy.run(|| copy.step(max_bytes));
        (copy, result)
    });
    Ok(stepped.await.ok_or(StorageError::Closed)?)
}

/// Waits for the copy's queued writes.
async fn settle(copy: &LogCopy, deadline: Instant) -> Result<(), MoveError> {
    Ok(timeout_at(deadline, copy.settled()).await.map_err(|_| MoveError::WriteTimedOut)??)
}
