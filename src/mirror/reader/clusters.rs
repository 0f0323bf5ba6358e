//! Implements [`Log`] for a mirror's source and for the local cluster, with retries, the mirror's
//! throttle and a memory limit. Also looks up offsets and the source's topics, with retries.

use super::Log;
use crate::comparison::Side;
use crate::coordinator::{LocalTopic, MirrorRun};
use crate::error::MirrorError;
use crate::remote::{OffsetKind, Remote};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::memory::MemoryReservation;
use rookery_client::{IsolationLevel, check};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How many partitions one task reads at once. Together they use a third of the mirrors' memory
/// pool.
pub(crate) const SLOTS: usize = 4;
/// The least memory for one partition: a fetch response of each cluster, and a decompressed batch.
const SLOT_BYTES_MIN: usize = 3 << 20;
const BACKOFF: Duration = Duration::from_millis(250);

/// What the readers of one task share.
pub(crate) struct Readers {
    pub run: MirrorRun,
    retry_timeout: Duration,
    slots: Semaphore,
    /// The bytes that the throttle has yet to allow, and when they were counted.
    debt: Mutex<(f64, Instant)>,
}

/// The memory and the slots for reading one partition, held until it is dropped.
pub(crate) struct Reservation<'a> {
    memory: MemoryReservation,
    _slots: SemaphorePermit<'a>,
}

impl Reservation<'_> {
    /// The bytes left for the caller's own data beside the fetch responses: at least a quarter.
    pub fn spare_bytes(&self) -> usize {
        self.memory.bytes().saturating_sub(SLOT_BYTES_MIN).max(self.memory.bytes() / 4)
    }
}

impl Readers {
    pub fn new(run: MirrorRun, retry_timeout: Duration) -> Self {
        Self { run, retry_timeout, slots: Semaphore::new(SLOTS), debt: Mutex::new((0.0, Instant::now())) }
    }

    /// Waits for memory to read one partition. With `is_large`, it takes all slots but one. The
    /// caller must not hold another reservation.
    pub async fn reserve(&self, is_large: bool) -> Reservation<'_> {
        let count = if is_large { SLOTS - 1 } else { 1 };
        let slots = self.slots.acquire_many(count as u32).await.expect("the semaphore is never closed");
        let pool = &self.run.ctx.memory;
        Reservation { memory: pool.take((pool.total() / 3 / SLOTS * count).max(SLOT_BYTES_MIN)).await, _slots: slots }
    }

    pub fn log<'a>(&'a self, side: Side, partition: &'a TopicPartition) -> impl Log + 'a {
        ClusterLog { readers: self, side, partition }
    }

    /// Adds the transferred `bytes` to the debt, and waits until the throttle's rate has paid it
    /// off. It sleeps at most a second at a time, so that it notices a new rate.
    pub async fn throttle(&self, mut bytes: usize) {
        while let Some(rate) = self.run.mirror().and_then(|mirror| mirror.spec.throttle) {
            let rate = rate.max(1) as f64;
            let seconds = {
                let mut debt = self.debt.lock();
                let (owed_bytes, counted_at) = *debt;
                let remaining = (owed_bytes - counted_at.elapsed().as_secs_f64() * rate).max(0.0);
                *debt = (remaining + std::mem::take(&mut bytes) as f64, Instant::now());
                debt.0 / rate
            };
            sleep(Duration::from_secs_f64(seconds.min(1.0))).await;
            if seconds <= 1.0 {
                return;
            }
        }
    }
}

struct ClusterLog<'a> {
    readers: &'a Readers,
    side: Side,
    partition: &'a TopicPartition,
}

impl ClusterLog<'_> {
    async fn fetch_once(&self, offset: i64, isolation: IsolationLevel) -> Result<PartitionData, MirrorError> {
        let run = &self.readers.run;
        let remote = if self.side == Side::Source { &run.source } else { &run.local };
        let mut data = match remote.fetch(self.partition, offset, isolation).await {
            Err(error) if error.kafka() == Some(ErrorCode::OffsetOutOfRange) => {
                let mut starts = remote.offsets(std::slice::from_ref(self.partition), OffsetKind::Start).await;
                let log_start_offset = starts.remove(self.partition).ok_or(error)??;
                PartitionData { log_start_offset, ..Default::default() }
            }
            other => other?,
        };
        // Copying the records returns the response's memory to its pool. The next request may be
        // waiting for that memory.
        let records = Bytes::from(data.records.take().unwrap_or_default().pieces().concat());
        if self.side == Side::Source {
            self.readers.throttle(records.len()).await;
        }
        data.records = Some(records.into());
        Ok(data)
    }
}

impl Log for ClusterLog<'_> {
    fn fetch(&self, offset: i64, isolation: IsolationLevel) -> BoxFuture<'_, Result<PartitionData, String>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.readers.retry_timeout;
            loop {
                match self.fetch_once(offset, isolation).await {
                    Err(error) if error.is_retriable() && Instant::now() < deadline => sleep(BACKOFF).await,
                    result => return result.map_err(|error| error.to_string()),
                }
            }
        })
    }

    fn may_end_with_gap(&self) -> bool {
        // Empty responses can also mean a slow remote tier. For a compacted topic they do mean a
        // gap, because Kafka reads such a topic only from its local disks.
        self.side == Side::Source && self.readers.run.ctx.image().is_compacted(&self.partition.topic)
    }
}

/// The offset or the error of each partition that [`offsets`] looked up.
pub(crate) struct Offsets(BTreeMap<TopicPartition, Result<i64, MirrorError>>);

impl Offsets {
    pub fn of(&self, partition: &TopicPartition) -> Result<i64, String> {
        let result = self.0.get(partition).cloned().unwrap_or_else(|| Err(ErrorCode::OffsetNotAvailable.into()));
        result.map_err(|error| format!("cannot read the offsets of {partition}: {error}"))
    }
}

/// Calls [`Remote::offsets`], and retries the partitions with retriable errors until the timeout.
pub(crate) async fn offsets(
    remote: &Remote,
    partitions: &[TopicPartition],
    kind: OffsetKind,
    retry_timeout: Duration,
) -> Offsets {
    let deadline = Instant::now() + retry_timeout;
    let mut results = BTreeMap::new();
    let mut missing = partitions.to_vec();
    loop {
        results.append(&mut remote.offsets(&missing, kind).await);
        missing.retain(|partition| matches!(results.get(partition), Some(Err(error)) if error.is_retriable()));
        if missing.is_empty() || Instant::now() >= deadline {
            return Offsets(results);
        }
        sleep(BACKOFF).await;
    }
}

#[derive(Clone, Copy)]
pub(crate) struct SourceTopic {
    pub id: Option<Uuid>,
    pub partitions: usize,
    /// Whether it still has the id that the mirror recorded. `None` without topic ids.
    pub is_same: Option<bool>,
}

/// The source's topic for each of `topics`, in order. `None` if it does not exist.
pub(crate) async fn source_topics(
    run: &MirrorRun,
    topics: &[LocalTopic],
    retry_timeout: Duration,
) -> Vec<Result<Option<SourceTopic>, MirrorError>> {
    let started = Instant::now();
    loop {
        let results = describe(run, topics).await.unwrap_or_else(|error| vec![Err(error); topics.len()]);
        // Retry for the longest time that any of the results calls for.
        let timeout = results.iter().fold(Duration::ZERO, |timeout, result| match result {
            Err(error) if error.is_retriable() => retry_timeout,
            // A broker that has just started may not know the topic yet.
            Ok(None) => timeout.max(retry_timeout.min(4 * BACKOFF)),
            _ => timeout,
        });
        if started.elapsed() >= timeout {
            return results;
        }
        sleep(BACKOFF).await;
    }
}

async fn describe(
    run: &MirrorRun,
    topics: &[LocalTopic],
) -> Result<Vec<Result<Option<SourceTopic>, MirrorError>>, MirrorError> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let response = run.source.metadata(Some(&names)).await?;
    let by_name: BTreeMap<_, _> = response.topics.iter().map(|topic| (topic.name.as_deref(), topic)).collect();
    let described = topics.iter().map(|topic| -> Result<Option<SourceTopic>, MirrorError> {
        let found = by_name.get(&Some(topic.name.as_str())).ok_or(ErrorCode::LeaderNotAvailable)?;
        if found.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        check(found.error_code, None)?;
        let id = Some(found.topic_id).filter(|id| !id.is_nil());
        let is_same = id.zip(topic.mirrored.source_topic_id).map(|(now, recorded)| now == recorded);
        Ok(Some(SourceTopic { id, partitions: found.partitions.len(), is_same }))
    });
    Ok(described.collect())
}
