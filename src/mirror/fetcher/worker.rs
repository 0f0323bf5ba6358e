//! Fetches one mirror's partitions from one source broker, on one connection.
//!
//! Each partition is in the fetch session, is due for *validation* (the check that its log is a
//! prefix of the source's), or waits: for a backoff, a report or its high watermark. Appends only
//! queue their writes, so the next fetch overlaps the sync.
//!
//! A partition that is behind and gets no batch in its turn is fetched alone, between two fetches
//! of the session. Only such a response shows that the source has no batch for it.

use super::LeaderPartition;
use super::batches::whole_batch;
use super::copier::{Copier, Outcome, Wait, follow_log_starts, local_log};
use super::cursor::CopyError;
use super::pacing::{BACKOFF, FetchLimit, Window, fetch_bytes};
use super::probe::{Probe, send, source_logs};
use super::router::{Route, SharedState};
use super::session::{FetchSession, SourceTopic};
use crate::error::MirrorError;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_base::backoff::Backoff;
use rookery_client::{Connection, NAMED_TOPICS_VERSION_MAX, Stream};
use rookery_protocol::SmolStr;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_protocol::messages::{FetchRequest, FetchResponse};
use rookery_raft::ids::TopicIdPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::coop::unconstrained;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// The longest poll, and the interval of work on idle partitions.
const POLL_MAX: Duration = Duration::from_millis(250);
const POLL_MIN: Duration = Duration::from_millis(2);
/// The interval between small fetches. It trades this much lag for fewer requests and syncs.
const FETCH_INTERVAL: Duration = Duration::from_millis(10);
/// A partition that is behind and gets nothing for this long causes a full request.
const STARVED_AFTER: Duration = Duration::from_secs(1);
/// Without topic ids, a partition that was not fetched for this long may have been recreated.
const UNWATCHED_MAX: Duration = Duration::from_secs(1);
/// Bounds the reads of local logs between two fetches.
const VALIDATION_TIME_MAX: Duration = Duration::from_millis(50);
const QUOTA_PAUSE_MAX_MS: i32 = 30_000;

type Assigned = watch::Receiver<Vec<(LeaderPartition, Route)>>;

struct Worker {
    shared: Arc<SharedState>,
    assigned: Assigned,
    copiers: BTreeMap<TopicIdPartition, Copier>,
    session: FetchSession,
    unvalidated: BTreeSet<TopicIdPartition>,
    /// The partitions that are due for a fetch of their own.
    unserved: Vec<TopicIdPartition>,
    waits: FuturesUnordered<BoxFuture<'static, (TopicIdPartition, Result<(), String>)>>,
    uncommitted: Window,
    backoff: Backoff,
    limit: FetchLimit,
    /// The duration of the last fetch that did not wait for records.
    round_trip: Duration,
    has_backlog: bool,
    /// Whether fetches name topics by id.
    is_by_id: bool,
    /// When a partition last began a wait that is expected to be short.
    short_wait_at: Duration,
    full_request_at: Duration,
    swept_at: Duration,
    log_start_task: Option<AbortOnDropHandle<()>>,
}

pub(super) async fn run(shared: Arc<SharedState>, broker: i32, assigned: Assigned) {
    let mut worker = Worker {
        shared: shared.clone(),
        assigned,
        copiers: BTreeMap::new(),
        session: FetchSession::default(),
        unvalidated: BTreeSet::new(),
        unserved: Vec::new(),
        waits: FuturesUnordered::new(),
        uncommitted: Window::default(),
        backoff: BACKOFF,
        limit: FetchLimit::default(),
        round_trip: Duration::ZERO,
        has_backlog: false,
        is_by_id: false,
        short_wait_at: Duration::ZERO,
        full_request_at: Duration::ZERO,
        swept_at: Duration::ZERO,
        log_start_task: None,
    };
    while let Err(error) = worker.serve(broker).await {
        worker.reassign();
        for copier in worker.copiers.values_mut() {
            copier.cursor.invalidate();
            copier.error = Some(format!("source broker {broker}: {error}"));
            copier.publish(None);
        }
        shared.refresh.notify_one();
        worker.backoff.wait().await;
    }
}

impl Worker {
    /// Runs until the connection fails or the router ends.
    async fn serve(&mut self, broker: i32) -> Result<(), MirrorError> {
        let mut connection = self.shared.source.connect(broker).await?;
        self.reassign();
        while let Ok(has_changed) = self.assigned.has_changed() {
            if has_changed {
                self.reassign();
            }
            while let Some(Some((id, result))) = unconstrained(self.waits.next()).now_or_never() {
                self.resume(id, result);
            }
            self.validate(&mut connection).await?;
            if !self.session.is_empty() {
                self.fetch(&mut connection, None).await?;
                if let Some(id) = self.unserved.pop() {
                    self.fetch(&mut connection, Some(id)).await?;
                }
            } else if self.unvalidated.is_empty() {
                tokio::select! {
                    biased;
                    _ = self.assigned.changed() => self.reassign(),
                    Some((id, result)) = self.waits.next() => self.resume(id, result),
                }
            }
        }
        Ok(())
    }

    fn now(&self) -> Duration {
        self.shared.ctx.clock.now()
    }

    fn reassign(&mut self) {
        let assigned = self.assigned.borrow_and_update().clone();
        let topics = assigned.iter().map(|(leader_partition, route)| {
            (
                leader_partition.id.topic_id,
                SourceTopic { name: SmolStr::new(&*leader_partition.topic), id: route.topic_id },
            )
        });
        self.session.set_topics(topics.collect());
        self.unvalidated.clear();
        let mut old = std::mem::take(&mut self.copiers);
        for (leader_partition, route) in assigned {
            let id = leader_partition.id;
            let kept = old.remove(&id).filter(|copier| copier.continues_as(&leader_partition, route));
            let mut copier = kept.unwrap_or_else(|| Copier::new(self.shared.clone(), leader_partition.clone(), route));
            copier.leader_partition = leader_partition;
            self.copiers.insert(id, copier);
            self.schedule(id, Ok(None), None);
        }
    }

    /// Puts a partition into the fetch session, into a wait, or into the queue for validation. For
    /// `sent_at`, see [`Copier::publish`].
    fn schedule(&mut self, id: TopicIdPartition, result: Result<Option<Wait>, CopyError>, sent_at: Option<Duration>) {
        let now = self.now();
        let Some(copier) = self.copiers.get_mut(&id).filter(|copier| copier.waiting_since.is_none()) else { return };
        let wait = match result {
            Ok(wait) => wait.or_else(|| copier.backpressure()),
            Err(copy_error) => Some(copier.handle_error(copy_error)),
        };
        copier.publish(sent_at);
        let position = copier.fetch_position();
        self.session.set(id, position.filter(|_| wait.is_none()));
        if let Some(wait) = wait {
            copier.waiting_since = Some(now);
            if copier.error.is_none() {
                self.short_wait_at = now;
            }
            self.waits.push(wait.map(move |result| (id, result)).boxed());
        } else if position.is_none() {
            self.unvalidated.insert(id);
        }
    }

    /// Schedules a partition whose wait has ended. The wait may be that of a replaced copier; an
    /// early end costs only a repeated fetch.
    fn resume(&mut self, id: TopicIdPartition, result: Result<(), String>) {
        let now = self.now();
        let Some(copier) = self.copiers.get_mut(&id) else { return };
        let Some(since) = copier.waiting_since.take() else { return };
        if !self.is_by_id && now > since + UNWATCHED_MAX {
            copier.cursor.invalidate();
        }
        self.schedule(id, result.map(|()| None).map_err(CopyError::Local), None);
    }

    async fn validate(&mut self, connection: &mut Connection<Stream>) -> Result<(), MirrorError> {
        let began = self.now();
        let mut locals = Vec::new();
        let mut probes = Vec::new();
        while self.now() < began + VALIDATION_TIME_MAX
            && let Some(id) = self.unvalidated.pop_first()
        {
            let image = self.shared.ctx.image();
            if let Some(wait) = self.copiers.get_mut(&id).and_then(|copier| copier.reserve_epochs(&image)) {
                self.schedule(id, Ok(Some(wait)), None);
                continue;
            }
            let leader_partition = self.copiers[&id].leader_partition.clone();
            match local_log(leader_partition).await {
                Ok(local) => {
                    let copier = &self.copiers[&id];
                    probes.push(Probe {
                        topic: SmolStr::new(&*copier.leader_partition.topic),
                        partition: id.partition,
                        leader_epoch: copier.route.leader.epoch,
                        copied_epoch: local.source_epoch(copier.rules(&self.shared.ctx.image()).epochs),
                    });
                    locals.push((id, local));
                }
                Err(copy_error) => self.schedule(id, Err(copy_error), None),
            }
        }
        if probes.is_empty() {
            return Ok(());
        }
        let sources = source_logs(connection, &probes).await?;
        let image = self.shared.ctx.image();
        for ((id, local), source) in locals.into_iter().zip(sources) {
            let Some(copier) = self.copiers.get_mut(&id) else { continue };
            let rules = copier.rules(&image);
            let source =
                source.map_err(|error| CopyError::Source(format!("cannot read the source's offsets: {error}")));
            let result = source.and_then(|source| copier.cursor.validate(local, source, rules, began));
            // The source would omit an idle partition that has never left its session.
            if self.session.has_changed(id) {
                self.session.restart();
            }
            self.schedule(id, result.map(|()| None), None);
        }
        Ok(())
    }

    /// Fetches the session's partitions, or only `alone`.
    async fn fetch(
        &mut self,
        connection: &mut Connection<Stream>,
        alone: Option<TopicIdPartition>,
    ) -> Result<(), MirrorError> {
        if alone.is_some_and(|id| !self.session.contains(id) || self.copiers[&id].cursor.is_caught_up()) {
            return Ok(());
        }
        let share_bytes = self.shared.ctx.sources.fetches.total() / self.shared.worker_count.load(Ordering::Relaxed);
        let max_bytes = self.limit.begin(fetch_bytes(share_bytes, self.shared.spec.throttle, self.round_trip));
        self.uncommitted.shrink_to(2 * max_bytes).await;
        let sent_at = self.now();
        let (mut request, order) = match alone {
            Some(id) => (self.session.request_alone(id), vec![id]),
            None => self.session.request(|id| self.copiers[id].served_at),
        };
        request.max_wait_ms = if alone.is_some() { POLL_MAX } else { self.poll_time(sent_at) }.as_millis() as i32;
        request.min_bytes = 1;
        request.max_bytes = max_bytes as i32;
        let version_max = if self.session.has_topic_ids() { i16::MAX } else { NAMED_TOPICS_VERSION_MAX };
        let version = connection.version::<FetchRequest>(version_max)?;
        self.is_by_id = version > NAMED_TOPICS_VERSION_MAX;
        let response = send(connection, &request, version).await?;
        let elapsed = self.now().saturating_sub(sent_at);
        self.limit.completed(max_bytes, elapsed);
        // Epoch 0 marks a full request. After an error in any other, the next one is full.
        if request.session_epoch == 0 {
            self.full_request_at = sent_at;
        } else if response.error_code != 0 {
            self.session.restart();
            return Ok(());
        }
        rookery_client::check(response.error_code, None)?;
        if alone.is_none() {
            self.session.responded(response.session_id);
        }
        self.backoff.reset();
        let quota_pause = Duration::from_millis(response.throttle_time_ms.clamp(0, QUOTA_PAUSE_MAX_MS) as u64);
        let had_backlog = std::mem::take(&mut self.has_backlog);
        // A throttled response may be empty although the source has records.
        let is_withheld =
            !quota_pause.is_zero() && !response.responses.iter().flat_map(|topic| &topic.partitions).any(has_records);
        let appended = self.receive(response, if is_withheld { &[] } else { &order[..] }, alone.is_some(), sent_at);
        if had_backlog && self.has_backlog {
            self.round_trip = elapsed;
        }
        if alone.is_none() && !is_withheld && sent_at >= self.swept_at + POLL_MAX {
            self.sweep(sent_at);
        }
        let interval = if self.has_backlog { Duration::ZERO } else { FETCH_INTERVAL.saturating_sub(elapsed) };
        let pause = self.shared.throttle.pause_after(appended, self.now()).max(quota_pause).max(interval);
        if pause.is_zero() {
            tokio::task::yield_now().await;
        } else {
            sleep(pause).await;
        }
        Ok(())
    }

    /// The next fetch's longest wait. A poll cannot be interrupted, so it is short while a
    /// partition may soon need a fetch.
    fn poll_time(&self, now: Duration) -> Duration {
        if !self.unvalidated.is_empty() || !self.unserved.is_empty() {
            POLL_MIN
        } else if self.waits.is_empty() {
            POLL_MAX
        } else {
            (now.saturating_sub(self.short_wait_at) / 2).clamp(POLL_MIN, POLL_MAX)
        }
    }

    /// Applies a response, and returns the appended bytes. `order` is the one in which the source
    /// has read, if it is known.
    fn receive(
        &mut self,
        response: FetchResponse,
        order: &[TopicIdPartition],
        is_alone: bool,
        sent_at: Duration,
    ) -> usize {
        let mut received: BTreeMap<TopicIdPartition, PartitionData> = BTreeMap::new();
        for topic in response.responses {
            let Some(topic_id) = self.session.local_topic(&topic) else { continue };
            for data in topic.partitions {
                let id = TopicIdPartition { topic_id, partition: data.partition_index };
                if self.session.contains(id) {
                    received.insert(id, data);
                }
            }
        }
        let first_served = order.iter().position(|id| received.get(id).is_some_and(has_records));
        if !is_alone && self.unserved.is_empty() {
            // The source owes a batch only to the first partition with records, so the partitions
            // up to the first one served have had their turn.
            let in_turn = &order[..first_served.map_or(order.len(), |index| index + 1)];
            let is_unserved = |id: &TopicIdPartition| {
                received.get(id).zip(self.copiers[id].fetch_position()).is_some_and(|(data, position)| {
                    let records = data.records.clone().unwrap_or_default().into_bytes();
                    data.high_watermark > position.offset && whole_batch(&records).is_err()
                })
            };
            self.unserved = in_turn.iter().rev().copied().filter(is_unserved).collect();
        }
        let image = self.shared.ctx.image();
        let now = self.now();
        let mut appended = 0;
        for (id, data) in received {
            let Some(copier) = self.copiers.get_mut(&id) else { continue };
            let sent_at = (data.error_code == 0).then_some(sent_at);
            let result =
                copier.receive(data, is_alone && order == [id], &image, now).map(|Outcome { append, wait }| {
                    if let Some(append) = append {
                        appended += append.bytes;
                        self.has_backlog |= !copier.cursor.is_caught_up();
                        self.uncommitted.push(append);
                    }
                    wait
                });
            self.schedule(id, result, sent_at);
        }
        appended
    }

    /// Serves the partitions that responses omit because they have not changed.
    fn sweep(&mut self, sent_at: Duration) {
        self.swept_at = sent_at;
        if self.log_start_task.as_ref().is_none_or(|task| task.is_finished()) {
            let due = |copier: &Copier| copier.due_log_start().map(|start| (copier.leader_partition.clone(), start));
            let due: Vec<_> = self.copiers.values().filter_map(due).collect();
            self.log_start_task =
                (!due.is_empty()).then(|| AbortOnDropHandle::new(tokio::spawn(follow_log_starts(due))));
        }
        // These were validated before an upgrade was finalized.
        let image = self.shared.ctx.image();
        let unreserved = self.copiers.values_mut().filter(|copier| copier.must_reserve_epochs(&image));
        let invalidated = unreserved.map(|copier| {
            copier.cursor.invalidate();
            copier.leader_partition.id
        });
        for id in invalidated.collect::<Vec<_>>() {
            self.schedule(id, Ok(None), None);
        }
        for (id, copier) in &self.copiers {
            let is_fetched = self.session.contains(*id);
            copier.publish(is_fetched.then_some(sent_at));
            // A large batch arrives only for the first partition that has records, and only a full
            // request sets the order. Only a response that lists a partition clears its error.
            let is_starved = sent_at >= copier.served_at.max(self.full_request_at) + STARVED_AFTER;
            if is_fetched && is_starved && (!copier.cursor.is_caught_up() || copier.error.is_some()) {
                self.session.restart();
            }
        }
    }
}

fn has_records(data: &PartitionData) -> bool {
    data.records.as_ref().is_some_and(|records| !records.is_empty())
}
