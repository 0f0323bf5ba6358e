//! The task of one led partition: loads its shard (state machine), then drives the event loop. It
//! also *rewrites* the log in place of compaction (`live_keys.rs`).

use super::running_effects::RunningEffects;
use super::{Command, CoordinatorRuntime, Reply, RuntimeConfig};
use crate::batch::LogBatch;
use crate::loads::{LoadGuard, Loads};
use crate::{
    AppendError, Appended, CoordinatorError, CoordinatorLog, CoordinatorShard, DecodeError, EventLoop, Now, ReadError,
    RequestId, RewriteOutcome, ShardFactory,
};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use rookery_base::backoff::Backoff;
use rookery_base::clock;
use rookery_base::stalls::{Kind, StallGuard, Stalls, Work};
use rookery_protocol::batch::BatchError;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The pause before a refused batch is retried.
const APPEND_RETRY: Duration = Duration::from_millis(50);
/// The pause before a rewrite that got no memory is retried.
const REWRITE_RETRY: Duration = Duration::from_millis(200);
/// The delay from a load to its first rewrite. It is short, so that frequent failovers do not let
/// the log grow.
const FIRST_REWRITE: Duration = Duration::from_secs(3);
const RELOAD_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// How often an unconfirmed or read-only coordinator checks whether it can resume.
const RESUME_CHECK: Duration = Duration::from_millis(100);
/// The most requests that the loop handles before it polls its other events again.
const REQUESTS_PER_TURN: usize = 256;

/// The append that is under way; never ready if there is none.
type Append = Fuse<BoxFuture<'static, Result<Appended, AppendError>>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RewriteStep {
    /// The log may have more to rewrite. The next step starts as soon as the log start has moved,
    /// or after the interval.
    Continues,
    /// The remaining batches are kept for readers.
    Finished,
    NoMemory,
}

/// Why a partition stopped loading or serving.
#[derive(Debug, Error)]
enum End {
    #[error("another broker is the leader")]
    NotLeader,
    #[error("append: {0}")]
    Append(String),
    #[error("read: {0}")]
    Read(String),
    #[error("the coordinator panicked")]
    Panicked,
    #[error("one event wrote {0} bytes of records, more than a batch can hold")]
    OversizedEvent(usize),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Record(#[from] DecodeError),
}

impl From<ReadError> for End {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader => Self::NotLeader,
            ReadError::Failed(reason) => Self::Read(reason),
        }
    }
}

impl From<AppendError> for End {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::NotLeader => Self::NotLeader,
            AppendError::Refused(reason) | AppendError::Failed(reason) => Self::Append(reason),
        }
    }
}

pub(super) struct PartitionTask<S: CoordinatorShard, L> {
    log: Arc<L>,
    factory: Arc<dyn ShardFactory<S>>,
    loads: Arc<Loads>,
    loading: Option<LoadGuard>,
    config: RuntimeConfig,
    image: watch::Receiver<Option<Arc<MetadataImage>>>,
    partition: i32,
    epoch: LeaderEpoch,
    started: Instant,
    next_request: RequestId,
    waiting: BTreeMap<RequestId, Reply<S>>,
    stalls: Stalls,
}

impl<S: CoordinatorShard, L: CoordinatorLog> PartitionTask<S, L> {
    pub fn new(runtime: &CoordinatorRuntime<S, L>, log: Arc<L>, partition: i32, epoch: LeaderEpoch) -> Self {
        Self {
            log,
            factory: runtime.factory.clone(),
            loads: runtime.loads.clone(),
            // Starts here, so that partitions that are elected together are logged together.
            loading: Some(runtime.loads.begin()),
            config: runtime.config.clone(),
            image: runtime.image.subscribe(),
            partition,
            epoch,
            started: runtime.started,
            next_request: 0,
            waiting: BTreeMap::new(),
            stalls: runtime.stalls.get().cloned().unwrap_or_default(),
        }
    }

    /// Names `action` on this partition for `stalls`, the registry of work that keeps failing.
    fn work(&self, action: &'static str) -> Work {
        let image = self.image.borrow();
        let topic = image.as_ref().and_then(|image| image.topics.by_name(self.config.topic));
        let topic_id = topic.map_or(TopicId::NONE, |topic| topic.id);
        Work::new(Kind::Coordinator, action).on(TopicIdPartition { topic_id, partition: self.partition })
    }

    pub async fn run(mut self, mut queue: mpsc::Receiver<Command<S>>, mut stop: impl Future<Output = ()> + Unpin) {
        let (topic, partition, epoch) = (self.config.topic, self.partition, self.epoch);
        let mut backoff = RELOAD_BACKOFF;
        loop {
            let end = tokio::select! {
                biased;
                () = &mut stop => break,
                // Unwind safe: the whole shard is discarded, and waiting requests fail below.
                end = AssertUnwindSafe(self.load_and_serve(&mut queue, &mut backoff)).catch_unwind() => {
                    end.unwrap_or(End::Panicked)
                }
            };
            self.refuse_all(CoordinatorError::NotCoordinator);
            match end {
                End::NotLeader => break,
                End::Record(error) => {
                    tracing::error!(topic, partition, epoch = epoch.0, %error, "failed to load the coordinator; it remains unavailable");
                    metrics::counter!("rookery_coordinator_failed_loads_total", "topic" => topic).increment(1);
                    let mut stall = self.stalls.guard(self.work("load the coordinator of"));
                    stall.failed(error);
                    refuse_until(&mut queue, CoordinatorError::CoordinatorNotAvailable, &mut stop).await;
                    break;
                }
                End::Append(_) | End::Read(_) | End::Batch(_) | End::Panicked | End::OversizedEvent(_) => {
                    tracing::warn!(topic, partition, epoch = epoch.0, error = %end, "reloading the coordinator");
                    metrics::counter!("rookery_coordinator_reloads_total", "topic" => topic).increment(1);
                    // Not cleared by a load: the same failure may follow each one.
                    self.stalls.failed(self.work("run the coordinator of"), &end);
                    let mut slept = pin!(tokio::time::sleep(backoff.next_delay()));
                    refuse_until(&mut queue, CoordinatorError::CoordinatorLoadInProgress, &mut slept).await;
                }
            }
        }
        self.refuse_all(CoordinatorError::NotCoordinator);
        tracing::debug!(topic, partition, epoch = epoch.0, "coordinator unloaded");
    }

    async fn load_and_serve(&mut self, queue: &mut mpsc::Receiver<Command<S>>, backoff: &mut Backoff) -> End {
        let loaded = {
            let mut load = pin!(self.load());
            loop {
                tokio::select! {
                    biased;
                    loaded = &mut load => break loaded,
                    Some(command) = queue.recv() => command.refuse(CoordinatorError::CoordinatorLoadInProgress),
                }
            }
        };
        match loaded {
            Err(end) => end,
            Ok(event_loop) => {
                backoff.reset();
                match self.serve(event_loop, queue).await {
                    Ok(never) => match never {},
                    Err(end) => end,
                }
            }
        }
    }

    async fn load(&mut self) -> Result<EventLoop<S>, End> {
        let (topic, partition, epoch) = (self.config.topic, self.partition, self.epoch);
        let loading = self.loading.take().unwrap_or_else(|| self.loads.begin());
        let begun = Instant::now();
        let mut shard = self.factory.create(partition);
        shard.set_clock_guard(self.stalls.clock());
        let mut event_loop = EventLoop::new(shard, self.config.limits.clone()).with_coordinator_epoch(epoch.0);
        let bounds = self.log.bounds(partition, epoch).await?;
        let high_watermark = self.log.high_watermark(partition, epoch)?;
        let mut from = bounds.start;
        // A hole is an offset where records may have been lost, as after an unclean election.
        let mut hole = bounds.hole;
        while from < bounds.end {
            let _read_memory = self.config.reads.take(self.config.load_bytes).await;
            let read = self.log.read(partition, epoch, from, self.config.load_bytes).await?;
            let before = from;
            for bytes in &read {
                for batch in LogBatch::decode_all(bytes)? {
                    from = from.max(batch.last_offset + 1);
                    // Compaction may have removed the batch that ends at the hole.
                    if hole.take_if(|hole| *hole <= batch.base_offset).is_some() {
                        event_loop.load_hole();
                    }
                    event_loop.replay(batch)?;
                }
            }
            if from == before {
                return Err(End::Read(format!("no batch at offset {from}, the log ends at {}", bounds.end)));
            }
            let committed = *high_watermark.borrow();
            event_loop.high_watermark(self.now(), committed);
            tokio::task::yield_now().await;
        }
        if hole.is_some() {
            event_loop.load_hole();
        }
        event_loop.loaded(self.now());
        self.publish_image(&mut event_loop);
        let unknown = event_loop.unknown_records();
        if unknown > 0 {
            tracing::warn!(topic, partition, unknown, "kept records of types this version does not know");
            metrics::counter!("rookery_coordinator_unknown_records_total", "topic" => topic).increment(unknown);
        }
        let (start, end, keys) = (bounds.start, bounds.end, event_loop.live_keys().len());
        tracing::debug!(topic, partition, epoch = epoch.0, start, end, keys, "coordinator loaded");
        loading.done(keys);
        metrics::histogram!("rookery_coordinator_load_seconds", "topic" => topic).record(begun.elapsed().as_secs_f64());
        Ok(event_loop)
    }

    async fn serve(
        &mut self,
        mut event_loop: EventLoop<S>,
        queue: &mut mpsc::Receiver<Command<S>>,
    ) -> Result<std::convert::Infallible, End> {
        let (log, partition, epoch) = (self.log.clone(), self.partition, self.epoch);
        let mut high_watermark = log.high_watermark(partition, epoch)?;
        let mut append = Append::terminated();
        let mut effects = RunningEffects::new();
        let mut rewrite_at = Instant::now() + self.config.rewrite_interval.min(FIRST_REWRITE);
        let mut last_step = RewriteStep::Finished;
        loop {
            self.check_log(&mut event_loop);
            let committed = *high_watermark.borrow_and_update();
            event_loop.high_watermark(self.now(), committed);
            if let Some(log_start) = event_loop.log_start_due() {
                log.advance_log_start(partition, epoch, log_start).await?;
                if last_step == RewriteStep::Continues {
                    rewrite_at = Instant::now();
                }
            }
            self.start_append(&mut event_loop, &mut append);
            self.deliver(&mut event_loop);
            if let Some(bytes) = event_loop.oversized_event() {
                return Err(End::OversizedEvent(bytes));
            }
            event_loop.take_effects().into_iter().for_each(|effect| effects.start(effect));
            let check_at = event_loop.are_timers_paused().then(|| Instant::now() + RESUME_CHECK);
            let due = event_loop.next_deadline().map(|at| self.started + at);
            let tick = due.into_iter().chain(check_at).fold(rewrite_at, Instant::min);
            tokio::select! {
                appended = &mut append => event_loop.appended(self.now(), appended?),
                changed = high_watermark.changed() => changed.map_err(|_| End::NotLeader)?,
                Some(completion) = effects.next() => event_loop.complete(self.now(), completion),
                Ok(()) = self.image.changed() => self.publish_image(&mut event_loop),
                Some(command) = queue.recv() => {
                    self.handle(&mut event_loop, &mut append, command)?;
                    for _ in 1..REQUESTS_PER_TURN {
                        let Ok(command) = queue.try_recv() else { break };
                        self.handle(&mut event_loop, &mut append, command)?;
                    }
                }
                () = tokio::time::sleep_until(tick) => {
                    self.check_log(&mut event_loop);
                    event_loop.tick(self.now());
                    if rewrite_at <= Instant::now() {
                        last_step = self.rewrite(&mut event_loop).await?;
                        rewrite_at = Instant::now() + match last_step {
                            RewriteStep::NoMemory => REWRITE_RETRY,
                            RewriteStep::Continues | RewriteStep::Finished => self.config.rewrite_interval,
                        };
                    }
                }
            }
        }
    }

    fn start_append(&self, event_loop: &mut EventLoop<S>, append: &mut Append) {
        if let Some(batch) = event_loop.next_append(self.now()) {
            let stall = self.stalls.guard(self.work("write the coordinator's state to"));
            *append = append_until_taken(self.log.clone(), self.partition, self.epoch, batch, stall).boxed().fuse();
        }
    }

    /// Appends the emitted records, as far as the log accepts them without waiting.
    fn flush(&self, event_loop: &mut EventLoop<S>, append: &mut Append) -> Result<(), End> {
        loop {
            self.start_append(event_loop, append);
            let Some(appended) = (&mut *append).now_or_never() else { return Ok(()) };
            event_loop.appended(self.now(), appended?);
        }
    }

    /// Rewrites the first batches of the log, if enough of it is dead.
    async fn rewrite(&self, event_loop: &mut EventLoop<S>) -> Result<RewriteStep, End> {
        let bounds = self.log.bounds(self.partition, self.epoch).await?;
        if !event_loop.needs_rewriting(bounds.start) {
            return Ok(RewriteStep::Continues);
        }
        let bytes = self.config.limits.rewrite.bytes_per_step;
        // Does not wait for the memory, because that would delay the shard's requests.
        let Some(_read_memory) = self.config.reads.try_take(bytes) else { return Ok(RewriteStep::NoMemory) };
        let mut batches = Vec::new();
        for read in self.log.read(self.partition, self.epoch, bounds.start, bytes).await? {
            batches.extend(LogBatch::decode_all(&read)?);
        }
        let due = event_loop.live_keys().beyond_grace(&batches, self.now().unix_ms, self.config.reader_grace());
        // Otherwise a busy log would be read again for every batch that ages.
        let step = if due < batches.len() { RewriteStep::Finished } else { RewriteStep::Continues };
        batches.truncate(due);
        if batches.is_empty() {
            return Ok(step);
        }
        match event_loop.rewrite(batches) {
            RewriteOutcome::Emitted => {
                metrics::counter!("rookery_coordinator_rewrites_total", "topic" => self.config.topic).increment(1);
            }
            RewriteOutcome::Stuck => {
                tracing::debug!(
                    partition = self.partition,
                    offset = bounds.start,
                    "cannot compact the coordinator's partition: open transaction or unknown batch"
                );
            }
        }
        Ok(step)
    }

    /// Passes the state of the lease and of the ISR to the event loop. Precedes every request and
    /// timer.
    fn check_log(&self, event_loop: &mut EventLoop<S>) {
        event_loop.set_read_only(self.now(), self.log.is_below_min_isr(self.partition));
        event_loop.set_confirmed(self.now(), self.log.is_leadership_confirmed(self.partition, self.epoch));
    }

    fn publish_image(&mut self, event_loop: &mut EventLoop<S>) {
        let image = self.image.borrow_and_update().clone();
        if let Some(image) = image {
            event_loop.metadata_changed(self.now(), &image);
        }
    }

    fn handle(&mut self, event_loop: &mut EventLoop<S>, append: &mut Append, command: Command<S>) -> Result<(), End> {
        // A request sees all metadata that was published before it was sent.
        if self.image.has_changed().unwrap_or(false) {
            self.publish_image(event_loop);
        }
        self.check_log(event_loop);
        match command {
            Command::Request { request, reply } => {
                if S::only_reads(&request) && !event_loop.is_confirmed() {
                    let _ = reply.send(Err(CoordinatorError::NotCoordinator));
                    return Ok(());
                }
                let id = self.next_request;
                self.next_request += 1;
                self.waiting.insert(id, reply);
                event_loop.handle(self.now(), id, request);
            }
            Command::Call(call) => call(Ok((event_loop, self.now()))),
            Command::DirectWrite(write) => {
                self.flush(event_loop, append)?;
                write(Ok((event_loop, self.now()))).map_err(End::Append)?;
            }
        }
        Ok(())
    }

    fn deliver(&mut self, event_loop: &mut EventLoop<S>) {
        for response in event_loop.take_responses() {
            if let Some(reply) = self.waiting.remove(&response.request) {
                // The caller is gone if its connection has closed.
                let _ = reply.send(response.result);
            }
        }
    }

    fn refuse_all(&mut self, error: CoordinatorError) {
        for (_, reply) in std::mem::take(&mut self.waiting) {
            let _ = reply.send(Err(error));
        }
    }

    fn now(&self) -> Now {
        Now { monotonic: self.started.elapsed(), unix_ms: self.stalls.clock().not_behind(clock::unix_ms()) }
    }
}

/// Retries the append until the log accepts the batch or returns an error other than `Refused`.
async fn append_until_taken<L: CoordinatorLog>(
    log: Arc<L>,
    partition: i32,
    epoch: LeaderEpoch,
    batch: Bytes,
    mut stall: StallGuard,
) -> Result<Appended, AppendError> {
    loop {
        match log.append(partition, epoch, batch.clone()).await {
            Err(AppendError::Refused(reason)) => {
                tracing::debug!(partition, why = reason, "the log refused a batch; retrying");
                stall.failed(reason);
                tokio::time::sleep(APPEND_RETRY).await;
            }
            outcome => return outcome,
        }
    }
}

/// Fails every request with `error` until `done` resolves.
async fn refuse_until<S: CoordinatorShard>(
    queue: &mut mpsc::Receiver<Command<S>>,
    error: CoordinatorError,
    done: &mut (impl Future<Output = ()> + Unpin),
) {
    loop {
        tokio::select! {
            biased;
            () = &mut *done => return,
            Some(command) = queue.recv() => command.refuse(error),
        }
    }
}
