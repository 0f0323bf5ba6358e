//! [`Copier`]: applies the responses of a mirror's source to one local log. Its [`Cursor`] decides
//! what each response means, and first *validates* that the local log is a prefix of the source's.

use super::LeaderPartition;
use super::batches::Prefix;
use super::cursor::{CopyError, Cursor, LocalLog, PartitionResponse, Phase, Rules, Step};
use super::pacing::{Append, BACKOFF, Window, committed};
use super::router::{Route, SharedState};
use super::session::FetchPosition;
use crate::context::MirrorContext;
use crate::error::read_remedy;
use crate::sync::configs::DELETE_RETENTION;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_base::backoff::Backoff;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::{LeaderEvent, StopCause};
use rookery_replica::ReplicaError;
use rookery_storage::{AppendError, StorageError, blocking};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PARTITION_FETCH_BYTES: usize = 4 << 20;
/// The fetch size for records that will probably be dropped: the first response reveals a new
/// epoch, and a log that has refused an append may refuse the next.
const TRIAL_FETCH_BYTES: usize = 64 << 10;
const UNCOMMITTED_BYTES_MAX: usize = 2 * PARTITION_FETCH_BYTES;
/// The least time that a compacted partition may be behind. With a shorter `delete.retention.ms`,
/// every broker restart would otherwise stop the topic.
const TOMBSTONE_GRACE_MS_MIN: i64 = 60_000;

/// Keeps a partition out of the fetch session until it completes.
pub type Wait = BoxFuture<'static, Result<(), String>>;

/// Copies one partition from its leader on the source.
pub(super) struct Copier {
    pub leader_partition: LeaderPartition,
    pub route: Route,
    pub cursor: Cursor,
    pub waiting_since: Option<Duration>,
    /// When it last received records.
    pub served_at: Duration,
    pub error: Option<String>,
    shared: Arc<SharedState>,
    expects_append: bool,
    source_start: i64,
    uncommitted: Window,
    backoff: Backoff,
}

/// The effects of a response on the worker.
#[derive(Default)]
pub struct Outcome {
    pub append: Option<Append>,
    pub wait: Option<Wait>,
}

impl Copier {
    pub fn new(shared: Arc<SharedState>, leader_partition: LeaderPartition, route: Route) -> Self {
        Self {
            served_at: shared.ctx.clock.now(),
            leader_partition,
            route,
            shared,
            cursor: Cursor::default(),
            waiting_since: None,
            error: None,
            expects_append: false,
            source_start: 0,
            uncommitted: Window::default(),
            backoff: BACKOFF,
        }
    }

    /// Whether the validation still holds, as it does when a promotion begins. A resync that
    /// truncates the log starts a leader epoch.
    pub fn continues_as(&self, leader_partition: &LeaderPartition, route: Route) -> bool {
        self.leader_partition.has_same_leader(leader_partition) && self.route == route
    }

    pub fn rules<'a>(&self, image: &'a MetadataImage) -> Rules<'a> {
        let history = image.mirrors().history(self.leader_partition.id);
        let is_new_topic = image
            .mirrors()
            .topic(self.leader_partition.id.topic_id)
            .is_some_and(|mirrored| mirrored.caught_up_ms.is_none());
        Rules {
            epochs: history.map(|history| &history.source_epochs[..]).unwrap_or_default(),
            resume_offset: history.map_or(0, |history| history.resume_offset),
            is_first_copy: is_new_topic && self.leader_partition.tracker.lock().complete_at.is_none(),
            local_retention: self.shared.spec.local_retention,
            is_compacted: image.is_compacted(&self.leader_partition.topic),
            // Kafka Streams deletes the records of its repartition topics once it has read them.
            is_purged: !self.shared.spec.local_retention && self.leader_partition.topic.ends_with("-repartition"),
        }
    }

    pub fn fetch_position(&self) -> Option<FetchPosition> {
        let (offset, bytes) = match self.cursor.phase() {
            Phase::Unvalidated => return None,
            Phase::Comparing(last) => {
                (last.last_offset(), last.size().clamp(TRIAL_FETCH_BYTES / 4, PARTITION_FETCH_BYTES))
            }
            Phase::Copying(offset) => {
                (offset, if self.expects_append { PARTITION_FETCH_BYTES } else { TRIAL_FETCH_BYTES })
            }
        };
        Some(FetchPosition { offset, leader_epoch: self.route.leader.epoch, max_bytes: bytes as i32 })
    }

    /// Applies the partition's part of a fetch response. For `is_alone`, see [`PartitionResponse`].
    pub fn receive(
        &mut self,
        data: PartitionData,
        is_alone: bool,
        image: &MetadataImage,
        now: Duration,
    ) -> Result<Outcome, CopyError> {
        rookery_client::check(data.error_code, None).map_err(|error| match error.kafka() {
            Some(ErrorCode::CorruptMessage) => self.cursor.invalid_batch(error),
            Some(ErrorCode::TopicAuthorizationFailed) => {
                CopyError::Source(format!("the source returned {error}; {}", read_remedy(&self.leader_partition.topic)))
            }
            _ => CopyError::Source(format!("the source returned {error}")),
        })?;
        let records = data.records.unwrap_or_default().into_bytes();
        let fetched = PartitionResponse { records, high_watermark: data.high_watermark, is_alone };
        let rules = self.rules(image);
        let mut outcome = Outcome::default();
        let was_validated = self.cursor.source_end().is_some();
        let mut step = self.cursor.fetched(&fetched, rules, now)?;
        if rules.is_compacted && step.passes_gap(&fetched, self.cursor.log_end()) {
            self.check_tombstones(image, now)?;
        }
        self.source_start = data.log_start_offset.clamp(0, data.high_watermark.max(0));
        if let Step::Skip(offset) = step {
            let from = self.cursor.log_end();
            self.skip(offset)?;
            self.log_skip(from, "deleted", from == 0 || rules.is_purged);
            step = self.cursor.fetched(&fetched, rules, now)?;
        }
        match step {
            Step::Nothing | Step::Skip(_) => {}
            Step::Fill(end) => {
                let from = self.cursor.log_end();
                self.fill(end)?;
                let is_expected = false;
                self.log_skip(from, "compacted", is_expected);
            }
            Step::Append(prefix) => {
                self.served_at = now;
                outcome = self.append_prefix(fetched.records, prefix, now)?;
            }
        }
        if !was_validated && self.cursor.source_end().is_some() {
            self.error = None;
        }
        if outcome.append.is_some() || self.cursor.is_caught_up() {
            self.error = None;
            self.backoff.reset();
        }
        Ok(outcome)
    }

    /// Whether the local leader epoch has yet to be raised above the source's.
    pub fn must_reserve_epochs(&self, image: &MetadataImage) -> bool {
        image.must_reserve_epochs(self.leader_partition.id, self.route.leader.epoch)
    }

    /// A wait for a local leader epoch above the source's, if there is none yet. That epoch
    /// replaces this copier.
    pub fn reserve_epochs(&mut self, image: &MetadataImage) -> Option<Wait> {
        if !self.must_reserve_epochs(image) {
            return None;
        }
        let log_end = self.leader_partition.replica.log().offsets().log_end;
        let event = LeaderEvent::SourceLeaderEpoch { epoch: self.route.leader.epoch, log_end };
        let report = self.shared.reporter.report(self.leader_partition.report(event));
        // The local image may lag behind the controller's response.
        let delay = sleep(self.backoff.next_delay());
        Some(report.then(|result| delay.map(|()| result)).boxed())
    }

    /// A wait for the high watermark, if too many bytes are uncommitted.
    pub fn backpressure(&mut self) -> Option<Wait> {
        let oldest = self.uncommitted.excess(UNCOMMITTED_BYTES_MAX)?;
        Some(committed(oldest.replica, oldest.leader_epoch, oldest.end).boxed())
    }

    pub fn handle_error(&mut self, copy_error: CopyError) -> Wait {
        let delay = sleep(self.backoff.next_delay());
        match copy_error {
            CopyError::Refetch => {}
            CopyError::Local(why) => self.error = Some(why),
            CopyError::Source(why) => {
                self.error = Some(why);
                self.cursor.invalidate();
                self.shared.refresh.notify_one();
            }
            CopyError::Stop(cause, why) => {
                let message = format!("partition {}: {why}", self.leader_partition.id.partition);
                self.error = Some(why);
                self.cursor.invalidate();
                let report =
                    self.shared.reporter.report(self.leader_partition.report(LeaderEvent::Stop { cause, message }));
                return delay.then(|()| report).boxed();
            }
        }
        delay.map(Ok).boxed()
    }

    /// Updates the partition's lag tracker. `sent_at` is the time of a request that has confirmed
    /// the source's end.
    pub fn publish(&self, sent_at: Option<Duration>) {
        // A log that has restarted empty has caught up only once its followers have restarted too.
        let high_watermark =
            self.leader_partition.replica.mirror_position().map_or(-1, |position| position.high_watermark);
        let mut tracker = self.leader_partition.tracker.lock();
        tracker.is_validated = self.cursor.source_end().is_some();
        tracker.error.clone_from(&self.error);
        if let Some((source_end, sent_at)) = self.cursor.source_end().zip(sent_at) {
            tracker.source_start = Some(self.source_start);
            tracker.sample(source_end, sent_at);
        }
        tracker.committed(high_watermark);
    }

    /// The end of the committed records that the source has deleted, if any are still here.
    /// Evidence: the log start in a fetch response of a validated source.
    pub fn due_log_start(&self) -> Option<i64> {
        if self.shared.spec.local_retention || self.cursor.source_end().is_none() {
            return None;
        }
        let start = self.source_start.min(self.leader_partition.replica.high_watermark());
        (start > self.leader_partition.replica.log().offsets().log_start).then_some(start)
    }

    /// Stops the topic if the source may have removed tombstones that this log has not copied.
    fn check_tombstones(&self, image: &MetadataImage, now: Duration) -> Result<(), CopyError> {
        let ctx = &self.shared.ctx;
        let stored_ms = image.mirrors().topic(self.leader_partition.id.topic_id).and_then(|topic| topic.caught_up_ms);
        let behind = self.leader_partition.tracker.lock().time_behind(
            self.cursor.log_end(),
            stored_ms,
            now,
            ctx.clock.wall_ms(),
        );
        if behind <= Duration::from_millis(tombstone_grace_ms(ctx, image, &self.leader_partition.topic).unsigned_abs())
        {
            return Ok(());
        }
        let why = "it was behind for longer than delete.retention.ms, so it may lack tombstones or transaction \
                   markers; run `resync`";
        Err(CopyError::Stop(StopCause::TombstonesMissed, why.to_owned()))
    }

    fn log_skip(&self, from: i64, how: &str, is_expected: bool) {
        let topic = &*self.leader_partition.topic;
        let partition = self.leader_partition.id.partition;
        let to = self.cursor.log_end();
        if is_expected {
            tracing::info!(topic, partition, from, to, "skipped records that the source has {how}");
        } else {
            tracing::warn!(topic, partition, from, to, "skipped records that the source has {how}");
        }
    }

    /// Moves the log end to `offset`, past records that the source has deleted. Evidence: the
    /// source reported `offset` as its log start, and then served a fetch there.
    fn skip(&mut self, offset: i64) -> Result<(), CopyError> {
        let local = self.leader_partition.replica.log().offsets();
        if self.shared.spec.local_retention && local.log_start < local.log_end {
            return self.fill(offset);
        }
        // Above the log end, this reads nothing from the disk.
        self.leader_partition
            .replica
            .follow_source_log_start(offset, self.leader_partition.leader_epoch)
            .map_err(|error| self.refused(error))?;
        self.cursor.advanced(offset);
        Ok(())
    }

    fn append_prefix(&mut self, mut records: Bytes, prefix: Prefix, now: Duration) -> Result<Outcome, CopyError> {
        let mut outcome = Outcome::default();
        self.expects_append = true;
        if let Some(last) = prefix.last {
            let start = self.cursor.log_end();
            records.truncate(prefix.bytes);
            // The log stops before a damaged batch, which then comes first in the next response.
            let appended =
                self.leader_partition.replica.append_mirrored(records, self.leader_partition.leader_epoch, start);
            let end = appended.map_err(|error| self.refused(error))?;
            self.cursor.advanced(end);
            self.leader_partition.tracker.lock().appended(prefix.bytes, end - start, last.max_timestamp, now);
            let replica = self.leader_partition.replica.clone();
            let append = Append {
                replica,
                leader_epoch: self.leader_partition.leader_epoch,
                end,
                bytes: prefix.bytes,
                at: Instant::now(),
            };
            self.uncommitted.push(append.clone());
            outcome.append = Some(append);
        }
        if !prefix.new_epochs.is_empty() {
            let report = self.leader_partition.report(LeaderEvent::SourceEpochs(prefix.new_epochs));
            outcome.wait = Some(self.shared.reporter.report(report).boxed());
        }
        Ok(outcome)
    }

    /// Moves the log end to `end`, across offsets that the source no longer has.
    fn fill(&mut self, end: i64) -> Result<(), CopyError> {
        let appended = self.leader_partition.replica.append_mirrored_gap(
            end,
            self.leader_partition.leader_epoch,
            self.cursor.log_end(),
        );
        appended.map_err(|error| self.refused(error))?;
        self.cursor.advanced(end);
        Ok(())
    }

    fn refused(&mut self, error: ReplicaError) -> CopyError {
        match error {
            ReplicaError::Append(AppendError::CorruptBatch(_) | AppendError::InvalidBatch(_)) => {
                self.cursor.invalid_batch(error)
            }
            ReplicaError::NotEnoughReplicas
            | ReplicaError::ShortOfSpace
            | ReplicaError::Storage(StorageError::QueueFull { .. }) => {
                self.expects_append = false;
                CopyError::Local(format!("cannot write to the local log: {error}"))
            }
            _ => {
                self.cursor.invalidate();
                CopyError::Local(format!("cannot write to the local log: {error}"))
            }
        }
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        self.leader_partition.tracker.lock().is_validated = false;
    }
}

/// How long the source keeps the tombstones and markers of a topic.
pub fn tombstone_grace_ms(ctx: &MirrorContext, image: &MetadataImage, topic: &str) -> i64 {
    let retention_ms = ctx.config.topic_configs.number(image, topic, DELETE_RETENTION);
    if image.is_compacted(topic) { retention_ms.max(TOMBSTONE_GRACE_MS_MIN) } else { i64::MAX }
}

/// Reads the local log's end and last batch, to validate them against the source.
pub(super) async fn local_log(leader_partition: LeaderPartition) -> Result<LocalLog, CopyError> {
    let position = leader_partition
        .replica
        .mirror_position()
        .filter(|position| position.leader_epoch == leader_partition.leader_epoch);
    let end = position.ok_or(CopyError::Refetch)?.log_end;
    let remote = leader_partition.replica.read_remote(end - 1, 0).await;
    let read = blocking(move || {
        let batch = remote.and_then(|remote| match remote {
            Some(mut batches) => Ok(batches.pop()),
            None => leader_partition.replica.last_batch(leader_partition.leader_epoch),
        });
        let batch = batch.map_err(|error| error.to_string())?;
        batch.map(|batch| RecordBatchHeader::parse(&batch)).transpose().map_err(|error| error.to_string())
    });
    match read.await {
        // A worker that is being replaced may have appended meanwhile.
        Some(Ok(last_batch)) if last_batch.is_none_or(|last| last.next_offset() <= end) => {
            Ok(LocalLog { end, last_batch })
        }
        Some(Err(why)) => Err(CopyError::Local(format!("cannot read the last local batch: {why}"))),
        _ => Err(CopyError::Refetch),
    }
}

/// Moves each log start to the source's. One that fails to move is still due at the next sweep.
pub(super) async fn follow_log_starts(due: Vec<(LeaderPartition, i64)>) {
    for (leader_partition, start) in due {
        let id = leader_partition.id;
        if let Some(Err(error)) =
            blocking(move || leader_partition.replica.follow_source_log_start(start, leader_partition.leader_epoch))
                .await
        {
            tracing::debug!(partition = %id, %error, "cannot follow the source's log start");
        }
    }
}
