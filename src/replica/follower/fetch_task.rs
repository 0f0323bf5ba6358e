//! Runs one [`Fetcher`]: sends its requests to the leader and applies the responses to the logs.
//!
//! The task owns the connection, with one fetch and one progress message in flight at most. It
//! never holds the fetcher's lock during I/O. It applies a response one partition at a time. A
//! truncation runs on a blocking thread while the task waits; new log starts run beside the fetches
//! (`log_starts`). Before the next fetch, the task waits until a restarted log and the batches of
//! partitions that are behind the high watermark are on disk.
//! If the stream is dropped meanwhile, that work completes while the next stream runs;
//! `follower_ops` explains why that is safe.
//!
//! **Copies**, the fetches of replicas that are catching up, use a second connection (`copies`).
//! The same task applies their responses, so the two streams never append to a log at the same
//! time.
//!
//! **Stalls.** A stall is work that keeps failing, and is reported to the operator. A fetch that
//! fails as a whole is a stall of the stream. A partition that the leader refuses, or whose
//! response cannot be applied, is stalled until it gets records or is up to date.
//!
//! **One message instead of two.** After receiving records, the follower must report that it has
//! synced them, and request the next ones. The next fetch waits up to `SYNC_WAIT` for the sync, so
//! that it can do both. This saves a progress round trip, and a tenth of the CPU under a load of
//! single records. With a slower disk, or after a large response, the fetch goes first, and network
//! and disks work in parallel. It then waits for the large response before the last, so that a fast
//! link does not fill the commit queue.
//!
//! **One thread.** In a server, the task runs on a thread together with its connection, and commits
//! small responses itself. A record then costs one wake-up, one read, one commit and one write. If
//! the disk stalls in such a commit, the thread's streams fetch nothing until it ends. Their
//! leaders treat them as slow followers, because probes are served by other threads.

mod copies;
mod log_starts;
mod response_limit;

use super::fetcher::log_starts::LeaderLogStart;
use super::fetcher::{FetchEvent, FetchPosition, Fetcher, FetcherConfig};
use crate::context::Clock;
use crate::error::{OFFSET_OUT_OF_RANGE, ReplicaError};
use crate::message::{
    COPY_REQUIRED, CompactionStates, ConsumedPartitions, FetchedPartition, FetchedProducers, FetchedTimes,
    MessageError, ReplicaFetchRequest, ReplicaFetchResponse, ReplicaProgress,
};
use crate::partition::Partition;
use crate::replicas::Replicas;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use response_limit::ResponseLimit;
use rookery_base::scheduling;
use rookery_base::stalls::{Kind, StallGuard, Stalls, Work};
use rookery_peer::{Lane, PeerPool};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_storage::{self as storage, StorageError};
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

/// The kind of a follower's fetch on the lane `Replication`.
pub const KIND_FETCH: u16 = rookery_peer::kind::FETCH;
/// The kind of a follower's progress on the lane `Replication`.
pub const KIND_PROGRESS: u16 = rookery_peer::kind::PROGRESS;
/// The timeout of a request, in addition to the time for which the leader may park it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the next fetch waits for the previous response's records to be synced.
const SYNC_WAIT: Duration = Duration::from_millis(1);
/// The next fetch does not wait for the sync after a response of this size, whose write takes about
/// as long.
const LARGE_RESPONSE_BYTES: usize = 512 << 10;
/// The longest wait for the large response before the last. The stream may serve other disks too.
const EARLIER_WRITE_WAIT: Duration = Duration::from_millis(250);

/// How often a diverged replica compares its log with the leader's, while it keeps the records that
/// the leader lacks or saves them to a file.
const DIVERGED_PAUSE: Duration = Duration::from_secs(30);

/// How long a follower waits for the bucket's checkpoint before it fetches again. It then copies
/// what its leader still has, until the checkpoint arrives.
const REMOTE_PAUSE: Duration = Duration::from_secs(2);

/// What all fetch tasks of a broker share.
#[derive(Clone)]
pub struct FetchTaskContext {
    /// Connections to the leaders.
    pub pool: PeerPool,
    /// This broker's replicas.
    pub replicas: Arc<dyn Replicas>,
    /// The clock for backoffs and throttling.
    pub clock: Arc<dyn Clock>,
    /// Size limits and backoffs.
    pub config: FetcherConfig,
}

/// One source broker's stream; dropping it ends its task.
pub struct FetchTask {
    source: NodeId,
    stalls: Stalls,
    fetcher: Arc<Mutex<Fetcher>>,
    wake: Arc<Notify>,
    clock: Arc<dyn Clock>,
    task: JoinHandle<()>,
}

impl FetchTask {
    /// Starts fetching from `source` under the given broker epoch.
    pub fn start(
        source: NodeId,
        (cluster, node, broker_epoch): (ClusterId, NodeId, BrokerEpoch),
        context: FetchTaskContext,
    ) -> FetchTask {
        let fetcher = Fetcher::new(cluster, node, broker_epoch, context.config.clone());
        let (fetcher, wake) = (Arc::new(Mutex::new(fetcher)), Arc::new(Notify::new()));
        let clock = context.clock.clone();
        let stalls = context.pool.stalls().clone();
        let thread = context.pool.on_thread_for(source, "replica fetch");
        let may_block = thread.is_some();
        let (pool, runtime) = thread.unwrap_or_else(|| (context.pool.clone(), Handle::current()));
        let context = FetchTaskContext { pool, ..context };
        let stream = Stream {
            source,
            fetcher: fetcher.clone(),
            wake: wake.clone(),
            context,
            may_block,
            response_limit: ResponseLimit::new(),
        };
        FetchTask { source, stalls, fetcher, wake, clock, task: runtime.spawn(stream.run()) }
    }

    /// Whether the task has ended, which before a drop means that it panicked.
    pub fn is_broken(&self) -> bool {
        self.task.is_finished()
    }

    #[cfg(test)]
    pub(crate) fn fetcher(&self) -> Arc<Mutex<Fetcher>> {
        self.fetcher.clone()
    }

    /// Starts following a partition in `leader_epoch`.
    pub fn follow(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch, position: FetchPosition, has_space: bool) {
        let mut fetcher = self.fetcher.lock();
        fetcher.start(id, leader_epoch, position);
        fetcher.set_has_space(id, has_space);
        drop(fetcher);
        self.wake.notify_one();
    }

    /// See [`Fetcher::set_has_space`].
    pub fn set_has_space(&self, id: TopicIdPartition, has_space: bool) {
        self.fetcher.lock().set_has_space(id, has_space);
        self.wake.notify_one();
    }

    /// See [`Fetcher::mention`].
    pub(super) fn mention(&self, id: TopicIdPartition) {
        self.fetcher.lock().mention(id);
        self.wake.notify_one();
    }

    /// Ends the pause of a partition that has saved its tail.
    pub(super) fn resume(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch) {
        self.fetcher.lock().hold(id, leader_epoch, self.clock.now());
        self.wake.notify_one();
    }

    /// Stops following a partition. Returns whether the stream has none left.
    pub fn leave(&self, id: TopicIdPartition) -> bool {
        self.stalls.clear(replication(self.source, id));
        self.stalls.clear(log_starts::work(id));
        let mut fetcher = self.fetcher.lock();
        // The next fetch reports it, so the task needs no wake-up.
        fetcher.stop(id);
        fetcher.is_empty()
    }

    /// Resumes all throttled partitions.
    pub fn release_held(&self) {
        self.fetcher.lock().release_held(self.clock.now());
        self.wake.notify_one();
    }

    /// Reports a commit, and reads the synced offset under the fetcher's lock.
    pub(super) fn synced(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch, synced: &dyn Fn() -> Option<i64>) {
        let mut fetcher = self.fetcher.lock();
        let Some(synced) = synced() else { return };
        fetcher.synced(id, leader_epoch, synced);
        drop(fetcher);
        scheduling::notify(&self.wake);
    }
}

impl Drop for FetchTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A fetch response, with the optional sections that precede it in the message.
struct ExtendedResponse {
    response: ReplicaFetchResponse,
    states: CompactionStates,
    producers: FetchedProducers,
    times: FetchedTimes,
}

impl ExtendedResponse {
    fn decode(body: Bytes) -> Result<Self, MessageError> {
        let (times, body) = FetchedTimes::decode(body)?;
        let (producers, body) = FetchedProducers::decode(body)?;
        let (response, states) = CompactionStates::decode(body, ReplicaFetchResponse::decode)?;
        Ok(Self { response, states, producers, times })
    }

    /// The size of its batches.
    fn bytes(&self) -> usize {
        self.response.partitions.iter().map(FetchedPartition::size).sum()
    }
}

/// The error is the cause, for the operator.
type FetchResult = Result<ExtendedResponse, String>;
/// Completes when a write is on disk.
type PendingWrite = oneshot::Receiver<Result<(), StorageError>>;

/// What the next fetch waits for. Copies go on meanwhile, because one may hold its disk's turn.
struct FetchWrites {
    required: Vec<PendingWrite>,
    /// The writes of the large response before the last.
    earlier: Vec<PendingWrite>,
}

impl FetchWrites {
    /// Waits for the required writes, and at most [`EARLIER_WRITE_WAIT`] for the earlier ones.
    /// Ignores errors, because a failed log reports no position.
    async fn finish(self) {
        for written in self.required {
            let _failed = written.await;
        }
        let _is_slow = tokio::time::timeout(EARLIER_WRITE_WAIT, join_all(self.earlier)).await;
    }
}

/// Names the replication of one partition in a stall report.
fn replication(leader: NodeId, id: TopicIdPartition) -> Work {
    Work::new(Kind::Replication, "replicate").on(id).with_peer(leader)
}

struct Stream {
    source: NodeId,
    fetcher: Arc<Mutex<Fetcher>>,
    wake: Arc<Notify>,
    context: FetchTaskContext,
    /// Whether the task's thread may wait for the disk.
    may_block: bool,
    response_limit: ResponseLimit,
}

impl Stream {
    async fn run(self) {
        let mut fetch = None;
        let mut progress = None;
        let mut log_starts = None;
        let mut copy = None;
        let mut copy_writes = None;
        let mut fetch_writes = None;
        let mut large_writes = Vec::new();
        let work = Work::new(Kind::Replication, format!("fetch from broker {}", self.source));
        let mut stall = self.stalls().guard(work.with_peer(self.source));
        loop {
            let due = {
                let now = self.context.clock.now();
                let mut fetcher = self.fetcher.lock();
                if fetch.is_none() && fetch_writes.is_none() {
                    fetch =
                        fetcher.next_request(now).map(|request| Box::pin(self.fetch(request, fetcher.has_copies())));
                }
                if copy_writes.is_none()
                    && let Some(request) = fetcher.next_copy(now)
                {
                    copy = Some(Box::pin(self.copy(request, fetcher.is_copy_outpaced())));
                }
                if progress.is_none() {
                    progress = fetcher.next_progress(now).map(|message| Box::pin(self.progress(message)));
                }
                if let Some(group) = fetcher.next_log_starts(now) {
                    log_starts = Some(Box::pin(self.advance_log_starts(group)));
                }
                let can_send = fetch_writes.is_none() && (fetch.is_none() || progress.is_none());
                let due = fetcher.next_due().filter(|_| can_send);
                due.into_iter().chain(fetcher.log_starts_due()).min()
            };
            tokio::select! {
                biased;
                () = wait_for(&mut log_starts) => log_starts = None,
                () = wait_for(&mut copy_writes) => copy_writes = None,
                () = wait_for(&mut fetch_writes) => fetch_writes = None,
                (response, turn) = wait_for(&mut copy) => {
                    copy = None;
                    copy_writes = Some(Box::pin(self.copied(response, turn).await.finish()));
                }
                response = wait_for(&mut fetch) => {
                    fetch = None;
                    self.report_refusals(&response, &mut stall);
                    let writes = self.apply_response(response.ok(), &mut large_writes).await;
                    fetch_writes = writes.map(|writes| Box::pin(writes.finish()));
                }
                lost = wait_for(&mut progress) => {
                    progress = None;
                    if let Some(message) = lost {
                        self.fetcher.lock().progress_lost(&message);
                    }
                }
                () = self.until(due) => {}
                () = self.wake.notified() => {}
            }
        }
    }

    fn stalls(&self) -> &Stalls {
        self.context.pool.stalls()
    }

    /// Updates the stalls of the stream and of its partitions from a fetch's result.
    fn report_refusals(&self, response: &FetchResult, stream: &mut StallGuard) {
        let response = match response {
            Ok(fetched) => &fetched.response,
            Err(cause) => return stream.failed(cause),
        };
        match response.error {
            0 => stream.succeeded(),
            code => stream.failed(self.refusal(code)),
        }
        self.report_refused_partitions(response);
    }

    fn refusal(&self, code: i16) -> String {
        let name = ErrorCode::from_code(code).map_or("an unknown error", |error| error.name());
        format!("leader {} responds with {name}", self.source)
    }

    fn report_refused_partitions(&self, response: &ReplicaFetchResponse) {
        // The follower acts on OFFSET_OUT_OF_RANGE, so that error is reported only if it cannot.
        for refused in
            response.partitions.iter().filter(|p| !matches!(p.error, 0 | OFFSET_OUT_OF_RANGE | COPY_REQUIRED))
        {
            self.stalls().failed(replication(self.source, refused.id), self.refusal(refused.error));
        }
    }

    async fn until(&self, due: Option<Duration>) {
        match due {
            Some(due) => tokio::time::sleep(due.saturating_sub(self.context.clock.now())).await,
            None => pending().await,
        }
    }

    /// The memory for one response. The two streams share what is reserved for this leader.
    fn response_bytes_max(&self, has_copies: bool) -> u32 {
        let bytes = u32::try_from(self.context.replicas.response_bytes_max()).unwrap_or(u32::MAX);
        if has_copies { bytes.div_ceil(2) } else { bytes }
    }

    async fn fetch(&self, mut request: ReplicaFetchRequest, has_copies: bool) -> FetchResult {
        request.max_bytes = request.max_bytes.min(self.response_bytes_max(has_copies)).min(self.response_limit.bytes());
        let timeout = Duration::from_millis(u64::from(request.max_wait_ms)) + RESPONSE_TIMEOUT;
        let sent = self.context.clock.now();
        let result = self.send(&self.context.pool, KIND_FETCH, &request, timeout).await;
        match &result {
            Ok(fetched) => self.response_limit.received(fetched.bytes(), self.context.clock.now().saturating_sub(sent)),
            Err(_) => self.response_limit.failed(),
        }
        result
    }

    async fn send(&self, pool: &PeerPool, kind: u16, request: &ReplicaFetchRequest, timeout: Duration) -> FetchResult {
        let replicas = request.changed.iter().filter_map(|requested| self.context.replicas.replica(requested.id));
        let mut consumed = ConsumedPartitions::default();
        let replicas =
            replicas.inspect(|replica| consumed.0.extend(replica.has_follower_consumers().then(|| replica.id())));
        let states: CompactionStates = replicas.map(|replica| (replica.id(), replica.compaction_state())).collect();
        let body = consumed.encode(states.encode(vec![request.encode()]));
        match pool.call(self.source, Lane::Replication, kind, body, timeout).await {
            Ok(body) => match ExtendedResponse::decode(body) {
                Ok(response) => Ok(response),
                Err(error) => {
                    tracing::warn!(source = self.source.0, %error, "cannot decode a replica fetch response");
                    Err(format!("cannot decode the response: {error}"))
                }
            },
            Err(error) => {
                tracing::debug!(source = self.source.0, %error, "replica fetch failed");
                Err(error.to_string())
            }
        }
    }

    /// Sends a progress message, and returns it if it must be repeated.
    async fn progress(&self, message: ReplicaProgress) -> Option<ReplicaProgress> {
        let body = vec![message.encode()];
        let sent = self.context.pool.call(self.source, Lane::Replication, KIND_PROGRESS, body, RESPONSE_TIMEOUT).await;
        match sent {
            // The response is one byte, which is 0 if the leader has accepted the message.
            Ok(response) if response.as_ref() == [0] => None,
            _ => Some(message),
        }
    }

    /// Returns the writes that the next fetch must wait for. `large_writes` are those of the last
    /// large response.
    async fn apply_response(
        &self,
        response: Option<ExtendedResponse>,
        large_writes: &mut Vec<PendingWrite>,
    ) -> Option<FetchWrites> {
        let now = self.context.clock.now();
        let Some(fetched) = response else {
            self.fetcher.lock().on_failure(now);
            return None;
        };
        let is_large = fetched.bytes() >= LARGE_RESPONSE_BYTES;
        let ExtendedResponse { response, states, producers, times } = fetched;
        let events = self.fetcher.lock().on_response(response, now);
        let has_records =
            |event: &FetchEvent| matches!(event, FetchEvent::Records { batches, .. } if !batches.is_empty());
        let awaits_sync = !is_large && events.iter().any(has_records);
        let earlier_writes = if is_large { std::mem::take(large_writes) } else { Vec::new() };
        let mut writing = Vec::new();
        let apply_all = async {
            for event in events {
                let queued = is_large.then_some(&mut *large_writes);
                writing.extend(self.apply(event, &states, &producers, &times, queued).await);
            }
        };
        if self.may_block {
            let mut apply_all = pin!(apply_all);
            poll_fn(|context| storage::commit_on_this_thread(|| apply_all.as_mut().poll(context))).await;
        } else {
            apply_all.await;
        }
        if !writing.is_empty() || !earlier_writes.is_empty() {
            return Some(FetchWrites { required: writing, earlier: earlier_writes });
        }
        if awaits_sync {
            // Any other wake-up also ends the wait.
            let _is_slow = tokio::time::timeout(SYNC_WAIT, self.wake.notified()).await;
        }
        None
    }

    /// Applies one event. Returns the write, if any, that must complete before the next fetch.
    /// Adds any other write of records to `queued`.
    async fn apply(
        &self,
        event: FetchEvent,
        states: &CompactionStates,
        producers: &FetchedProducers,
        times: &FetchedTimes,
        queued: Option<&mut Vec<PendingWrite>>,
    ) -> Option<PendingWrite> {
        let (id, leader_epoch) = match &event {
            FetchEvent::Records { id, leader_epoch, .. }
            | FetchEvent::Diverged { id, leader_epoch, .. }
            | FetchEvent::OutOfRange { id, leader_epoch, .. } => (*id, *leader_epoch),
        };
        let Some(partition) = self.context.replicas.replica(id) else {
            self.fetcher.lock().stop(id);
            return None;
        };
        if restarts_from_bucket(&partition, &event) {
            // Pause before queueing the restart, because the restart ends this pause.
            self.fetcher.lock().hold(id, leader_epoch, self.context.clock.now() + REMOTE_PAUSE);
            partition.queue_tiered_step();
            return None;
        }
        let copied = match &event {
            FetchEvent::Records { batches, .. } => batches.iter().map(Bytes::len).sum(),
            _ => 0,
        };
        // A response with only a high watermark can arrive between two that fail.
        let ends_stall = matches!(&event, FetchEvent::Records { expected_end, high_watermark, .. }
            if copied > 0 || expected_end.offset >= *high_watermark);
        let compaction = states.get(id);
        let mut written = None;
        let applied = match event {
            FetchEvent::Records { expected_end, batches, high_watermark, log_start, .. } => {
                if copied > 0 && expected_end.offset < high_watermark {
                    partition.expect_old_records(leader_epoch, expected_end, high_watermark, times.0.get(&id));
                }
                let appended =
                    partition.append_fetched(leader_epoch, expected_end, &batches, high_watermark, compaction);
                if let (Ok(position), Some(ages)) = (&appended, producers.0.get(&id))
                    && let Err(error) =
                        partition.log().adopt_producer_ages(ages, position.end(), self.context.clock.wall_ms())
                {
                    tracing::debug!(partition = %id, %error, "failed to store the leader's producer ages");
                }
                if appended.as_ref().is_ok_and(|position| log_start > position.log_start) {
                    let start = LeaderLogStart { id, leader_epoch, offset: log_start };
                    self.fetcher.lock().queue_log_start(start, self.context.clock.now());
                }
                if copied > 0 && partition.lag() > 0 {
                    written = Some(partition.log().when_written());
                } else if let Some(queued) = queued.filter(|_| copied > 0 && appended.is_ok()) {
                    queued.push(partition.log().when_written());
                }
                appended
            }
            FetchEvent::Diverged { expected_end, diverging, .. } => {
                blocking(&partition, move |p| p.resolve_divergence(leader_epoch, expected_end, diverging, compaction))
                    .await
            }
            FetchEvent::OutOfRange { expected_end, log_start, .. } => {
                let restarted = blocking(&partition, move |p| p.restart(leader_epoch, expected_end, log_start)).await;
                // The next fetch reports the new log start, so it must be on disk first.
                written = restarted.is_ok().then(|| partition.log().when_written());
                restarted
            }
        };
        match applied {
            Ok(position) => {
                if ends_stall {
                    self.stalls().clear(replication(self.source, id));
                }
                let throttled_until = self.throttle(&partition, copied);
                let mut fetcher = self.fetcher.lock();
                if fetcher.moved(id, leader_epoch, position) {
                    tracing::info!(partition = %id, source = self.source.0, "replication of this partition resumed");
                }
                if let Some(until) = throttled_until {
                    fetcher.hold(id, leader_epoch, until);
                }
            }
            Err(ReplicaError::NotLeaderOrFollower) => {} // the partition was restarted or stopped
            Err(ReplicaError::RemovalDeferred | ReplicaError::OffsetNotAvailable) if partition.is_diverged() => {
                // Checked under the lock, so that this pause cannot replace a `resume`.
                let mut fetcher = self.fetcher.lock();
                let is_saved = partition.is_tail_saved() == Some(true);
                let pause = if is_saved { self.context.config.backoff } else { DIVERGED_PAUSE };
                fetcher.hold(id, leader_epoch, self.context.clock.now() + pause);
            }
            Err(error) => {
                let cause = format!("cannot apply the response of leader {}: {error}", self.source);
                self.stalls().failed(replication(self.source, id), cause);
                // Part of the response may have been appended, so continue from the log end.
                let position = partition.follower_position(leader_epoch).ok();
                let stuck = self.fetcher.lock().stuck(id, leader_epoch, position, self.context.clock.now());
                if stuck.is_some_and(|stuck| partition.fail_if_unreadable(&error, stuck)) {
                    // An offline log must not report a position.
                    self.fetcher.lock().stop(id);
                } else if stuck == Some(Duration::ZERO) && error != StorageError::Closed.into() {
                    tracing::warn!(partition = %id, source = self.source.0, %error, "replication of this partition is stuck; retrying");
                }
            }
        }
        written
    }

    /// Charges `bytes` to the replica's throttle, and returns the end of its pause.
    fn throttle(&self, replica: &Partition, bytes: usize) -> Option<Duration> {
        if replica.is_in_isr() {
            return None;
        }
        let now = self.context.clock.now();
        let pause = self.context.replicas.pause_after_copying(replica.id(), bytes, now);
        // Do not throttle a replica that has caught up: producers may be waiting for it.
        (!pause.is_zero() && replica.lag() > 0).then(|| now + pause)
    }
}

/// Requests a restart at the remote end if the follower is new, or below the leader's local start.
fn restarts_from_bucket(partition: &Partition, event: &FetchEvent) -> bool {
    match *event {
        FetchEvent::Records { leader_epoch, expected_end, log_start, .. } => {
            expected_end.offset == log_start
                && partition.prefers_remote_restart(leader_epoch)
                && partition.request_remote_restart(leader_epoch, expected_end.offset)
        }
        FetchEvent::OutOfRange { leader_epoch, expected_end, log_start, .. } => {
            // The leader could not compare a position without an epoch above its log start.
            let is_compared = expected_end.offset == log_start
                || (expected_end.offset > log_start && expected_end.epoch != LeaderEpoch::NONE);
            is_compared && partition.request_remote_restart(leader_epoch, expected_end.offset)
        }
        FetchEvent::Diverged { .. } => false,
    }
}

async fn blocking<T: Send + 'static>(
    partition: &Arc<Partition>,
    work: impl FnOnce(&Partition) -> Result<T, ReplicaError> + Send + 'static,
) -> Result<T, ReplicaError> {
    let partition = Arc::clone(partition);
    // A panic ends the stream, and with it the node.
    storage::blocking(move || work(&partition)).await.unwrap_or(Err(ReplicaError::NotLeaderOrFollower))
}

/// Awaits the future, or never completes if there is none.
async fn wait_for<T>(future: &mut Option<std::pin::Pin<Box<impl Future<Output = T>>>>) -> T {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
