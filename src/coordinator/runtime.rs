//! Runs a coordinator on tokio. Each partition of its topic that this broker leads has one task,
//! which drives the event loop of its *shard*, the partition's state machine.
//!
//! # States of a partition
//!
//! | state | response | leaves by |
//! |---|---|---|
//! | not led (no task) | NOT_COORDINATOR | [`CoordinatorRuntime::elected`] → loading |
//! | loading | COORDINATOR_LOAD_IN_PROGRESS | end of log reached → active; unreadable record → failed; resigned, or the log returns "not leader" → not led |
//! | active | the shard's | the lease expires ([`CoordinatorLog::is_leadership_confirmed`]) → unconfirmed; an append has an unknown outcome, or a panic → loading, and waiting requests get NOT_COORDINATOR; resigned → not led |
//! | unconfirmed | reads, including heartbeats, get NOT_COORDINATOR, and the shard's timers do not fire; writes get the shard's response once they are committed | confirmed → active: sessions restart and other timers continue ([`CoordinatorShard::resumed`]); otherwise as in active |
//! | read-only | writes get COORDINATOR_LOAD_IN_PROGRESS | the ISR reaches min ISR → active |
//! | failed | COORDINATOR_NOT_AVAILABLE | a new election: another version of this broker may be able to read the record |
//!
//! The task owns the [`EventLoop`]. Requests reach it through one bounded queue, and callers wait
//! while that is full. The leader epoch is fixed for the task's lifetime, and is passed to every
//! call to the log.

#[cfg(test)]
mod event_tests;
mod partition_task;
mod running_effects;
#[cfg(test)]
mod tests;

use super::event_loop::DirectWrite;
use super::loads::Loads;
use super::{
    Access, CoordinatorError, CoordinatorLog, CoordinatorShard, EventLoop, LoopLimits, Now, ShardFactory, ShardOutput,
};
use parking_lot::Mutex;
use partition_task::PartitionTask;
use rookery_base::memory::Pool;
use rookery_base::mutation::mutation;
use rookery_base::stalls::Stalls;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// Makes new runtimes on this thread rewrite their logs within the seconds of a simulation.
    pub static REWRITE_EAGERLY: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The settings of the partition tasks.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// The topic, for logs and metrics.
    pub topic: &'static str,
    /// The capacity of each partition's request queue.
    pub queue_max: usize,
    /// Bytes read at once while loading.
    pub load_bytes: usize,
    /// The memory that all partitions share for the reads of loads and rewrites. A task that holds
    /// some of it waits only for the disk.
    pub reads: Pool,
    /// How often a partition checks whether its log should be rewritten.
    pub rewrite_interval: Duration,
    /// The limits of each shard.
    pub limits: LoopLimits,
}

impl RuntimeConfig {
    /// The default settings, with `memory_bytes` for all records that are being read or written.
    pub fn new(topic: &'static str, memory_bytes: usize) -> Self {
        let half = || Pool::new("coordinators", memory_bytes / 2);
        let mut limits = LoopLimits { memory: half(), ..LoopLimits::default() };
        // A rewrite step must leave memory for requests.
        limits.rewrite.bytes_per_step = limits.rewrite.bytes_per_step.min(limits.memory.total() / 4);
        Self {
            topic,
            queue_max: 1024,
            load_bytes: 1 << 20,
            reads: half(),
            rewrite_interval: Duration::from_secs(30),
            limits,
        }
    }

    /// How long a record stays in the log for its readers: five minutes by default.
    fn reader_grace(&self) -> Duration {
        #[cfg(any(test, feature = "testing"))]
        if REWRITE_EAGERLY.get() {
            return Duration::ZERO;
        }
        self.rewrite_interval.saturating_mul(10)
    }

    #[cfg(any(test, feature = "testing"))]
    fn rewriting_eagerly(mut self) -> Self {
        self.rewrite_interval = Duration::from_millis(150);
        self.limits.rewrite.records_min = 10;
        self.limits.rewrite.bytes_per_step = 1_000;
        self
    }
}

type Reply<S> = oneshot::Sender<Result<<S as CoordinatorShard>::Response, CoordinatorError>>;

/// Runs a call on the event loop, or fails it with the error.
type Call<S, T = ()> = Box<dyn FnOnce(Result<(&mut EventLoop<S>, Now), CoordinatorError>) -> T + Send>;

enum Command<S: CoordinatorShard> {
    Request {
        request: S::Request,
        reply: Reply<S>,
    },
    Call(Call<S>),
    /// An error means that the shard must be reloaded.
    DirectWrite(Call<S, Result<(), String>>),
}

impl<S: CoordinatorShard> Command<S> {
    fn call<T: Send + 'static>(
        access: Access,
        operation: impl FnOnce(&mut S, Now, &mut ShardOutput<S>) -> T + Send + 'static,
        reply: oneshot::Sender<Result<T, CoordinatorError>>,
    ) -> Self {
        Self::Call(Box::new(move |active| match active {
            Ok((event_loop, now)) => event_loop.call(now, access, operation, reply),
            Err(error) => drop(reply.send(Err(error))),
        }))
    }

    fn refuse(self, error: CoordinatorError) {
        match self {
            Self::Request { reply, .. } => drop(reply.send(Err(error))),
            Self::Call(call) => call(Err(error)),
            Self::DirectWrite(write) => drop(write(Err(error))),
        }
    }
}

struct LedPartition<S: CoordinatorShard, L> {
    log: Arc<L>,
    epoch: LeaderEpoch,
    requests: mpsc::Sender<Command<S>>,
    stop: CancellationToken,
}

/// All partitions of one coordinator's topic that this broker leads.
pub struct CoordinatorRuntime<S: CoordinatorShard, L> {
    factory: Arc<dyn ShardFactory<S>>,
    loads: Arc<Loads>,
    config: RuntimeConfig,
    partitions: Mutex<BTreeMap<i32, LedPartition<S, L>>>,
    /// How many partitions the topic has; 0 while it does not exist.
    partition_count: AtomicI32,
    image: watch::Sender<Option<Arc<MetadataImage>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    started: Instant,
    stalls: OnceLock<Stalls>,
}

impl<S: CoordinatorShard, L: CoordinatorLog> CoordinatorRuntime<S, L> {
    /// Creates a runtime that leads no partition yet.
    pub fn new(factory: impl ShardFactory<S>, config: RuntimeConfig) -> Self {
        #[cfg(any(test, feature = "testing"))]
        let config = if REWRITE_EAGERLY.get() { config.rewriting_eagerly() } else { config };
        Self {
            factory: Arc::new(factory),
            loads: Loads::new(config.topic),
            config,
            partitions: Mutex::default(),
            partition_count: AtomicI32::new(0),
            image: watch::Sender::new(None),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            started: Instant::now(),
            stalls: OnceLock::new(),
        }
    }

    /// Makes the shards that are elected from now on report their repeated failures to `stalls`.
    pub(super) fn report_to(&self, stalls: &Stalls) {
        self.stalls.get_or_init(|| stalls.clone());
    }

    pub(super) fn topic(&self) -> &'static str {
        self.config.topic
    }

    /// How many partitions the topic has in the metadata; `None` while it does not exist.
    pub fn partition_count(&self) -> Option<i32> {
        Some(self.partition_count.load(Ordering::Acquire)).filter(|count| *count != 0)
    }

    pub(super) fn set_partition_count(&self, count: Option<i32>) {
        self.partition_count.store(count.unwrap_or(0), Ordering::Release);
    }

    /// Publishes the metadata to all shards, including those that load later.
    pub(crate) fn set_image(&self, image: &Arc<MetadataImage>) {
        self.image.send_replace(Some(image.clone()));
    }

    /// Like [`set_image`](Self::set_image), unless the shards have this image or a newer one.
    pub(super) fn advance_image(&self, image: Arc<MetadataImage>) {
        self.image.send_if_modified(|known| {
            let is_newer = known.as_ref().is_none_or(|known| known.offset < image.offset);
            if is_newer {
                *known = Some(image);
            }
            is_newer
        });
    }

    /// Loads `partition` from `log`, after this broker has become its leader in `epoch`. Does
    /// nothing unless the epoch is above the known one.
    pub fn elected(&self, log: &Arc<L>, partition: i32, epoch: LeaderEpoch) {
        let mut partitions = self.partitions.lock();
        if self.stop.is_cancelled() || partitions.get(&partition).is_some_and(|led| led.epoch >= epoch) {
            return;
        }
        let (requests, queue) = mpsc::channel(self.config.queue_max);
        let stop = self.stop.child_token();
        if let Some(old) =
            partitions.insert(partition, LedPartition { log: log.clone(), epoch, requests, stop: stop.clone() })
        {
            old.stop.cancel();
        }
        let task = PartitionTask::new(self, log.clone(), partition, epoch);
        self.tasks.spawn(async move {
            let ended = pin!(stop.cancelled());
            task.run(queue, ended).await;
        });
    }

    /// Unloads a partition that this broker no longer leads. Waiting requests get NOT_COORDINATOR.
    pub fn resigned(&self, partition: i32) {
        if let Some(led) = self.partitions.lock().remove(&partition) {
            led.stop.cancel();
        }
    }

    /// The partitions this broker leads, loading ones included.
    pub fn partitions(&self) -> Vec<i32> {
        self.partitions.lock().keys().copied().collect()
    }

    /// Sends a request to the shard of `partition` and waits for the response, which can take as
    /// long as a rebalance.
    pub async fn request(&self, partition: i32, request: S::Request) -> Result<S::Response, CoordinatorError> {
        self.send(partition, |reply| Command::Request { request, reply }).await
    }

    /// Runs `operation` as an event of the shard of `partition`, and returns its result when
    /// `access` allows. For requests that `S::Request` does not cover.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        partition: i32,
        access: Access,
        operation: impl FnOnce(&mut S, Now, &mut ShardOutput<S>) -> T + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        self.send(partition, move |reply| Command::call(access, operation, reply)).await
    }

    /// A [`call`](Self::call) that writes, and is served while the shard awaits its import from a
    /// backup.
    pub(crate) async fn import<T: Send + 'static>(
        &self,
        partition: i32,
        operation: impl FnOnce(&mut S, Now, &mut ShardOutput<S>) -> T + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let queue = self.queue(partition)?;
        self.enqueue(queue, move |reply| Command::call(Access::Write { bytes: 0 }, operation, reply)).await
    }

    /// Writes a transactional batch or a marker, and returns once it is committed.
    pub(super) async fn write_directly<T: Send + 'static>(
        &self,
        partition: i32,
        write: DirectWrite<S, T>,
    ) -> Result<T, ErrorCode> {
        self.send(partition, move |reply| {
            Command::DirectWrite(Box::new(move |active| match active {
                Ok((event_loop, now)) => event_loop.write_directly(now, write, reply),
                Err(error) => {
                    let _ = reply.send(Err(error));
                    Ok(())
                }
            }))
        })
        .await?
    }

    /// The log of a partition that this broker leads.
    pub(super) fn log(&self, partition: i32) -> Option<Arc<L>> {
        self.partitions.lock().get(&partition).map(|led| led.log.clone())
    }

    async fn send<T>(
        &self,
        partition: i32,
        command: impl FnOnce(oneshot::Sender<Result<T, CoordinatorError>>) -> Command<S>,
    ) -> Result<T, CoordinatorError> {
        let queue = self.queue(partition)?;
        // A shard gets this image before the command, so it accepts no import afterwards.
        let awaits_import = self.image.borrow().as_deref().is_some_and(S::awaits_import);
        if awaits_import && !mutation!(ServeGroupsBeforeImport) {
            return Err(CoordinatorError::CoordinatorLoadInProgress);
        }
        self.enqueue(queue, command).await
    }

    fn queue(&self, partition: i32) -> Result<mpsc::Sender<Command<S>>, CoordinatorError> {
        self.partitions.lock().get(&partition).map(|led| led.requests.clone()).ok_or(CoordinatorError::NotCoordinator)
    }

    async fn enqueue<T>(
        &self,
        requests: mpsc::Sender<Command<S>>,
        command: impl FnOnce(oneshot::Sender<Result<T, CoordinatorError>>) -> Command<S>,
    ) -> Result<T, CoordinatorError> {
        let (reply, result) = oneshot::channel();
        if requests.capacity() == 0 {
            metrics::counter!("rookery_coordinator_queue_full_total", "topic" => self.config.topic).increment(1);
        }
        // Both channels close when the task ends, which it does when the leadership ends.
        requests.send(command(reply)).await.map_err(|_| CoordinatorError::NotCoordinator)?;
        result.await.unwrap_or(Err(CoordinatorError::NotCoordinator))
    }

    /// Unloads all partitions and waits for their tasks.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.partitions.lock().clear();
        self.tasks.close();
        self.tasks.wait().await;
    }
}
