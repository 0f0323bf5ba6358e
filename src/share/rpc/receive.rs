//! A *receive*: the long poll of an HTTP consumer, which has no share session, over the partitions
//! of several leaders.
//!
//! 1. Try to acquire at one leader, a different one each time, so that no backlog starves another.
//! 2. Check the other leaders together, and try each one that has records.
//! 3. Wait at all leaders together (`watch.rs`), and try the first one that gets records.
//!
//! The first acquisition that returns records ends the receive. The deadline interrupts only waits,
//! so no acquired record is dropped. If a response is lost, its locks expire.

use super::router::by_leader;
use super::watch::Source;
use super::{Blob, Call, LocalBroker, Receipt, RpcError, ShareRouter, Target, Traffic, kind};
use crate::manager::{AcquiredBatches, ShareFetch};
use crate::partition::{AcquiredRange, Holder};
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_base::memory::MemoryReservation;
use rookery_client::envelope::Origin;
use rookery_coordinator::group::share::FencingToken;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatch};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The most bytes of records in one acquisition, unless its first batch is larger.
const BYTES_MAX: usize = 4 << 20;
/// An acquisition reserves this fraction of the free memory, or [`BYTES_MIN`]. So those that wait
/// for a slow leader make the others smaller instead of blocking them.
const MEMORY_DIVISOR: usize = 16;
const BYTES_MIN: usize = 4 << 10;
/// An acquisition also reserves at least this fraction of the largest batch, so the batches in
/// transit take at most this multiple of the memory. Reserving a whole batch would waste the small
/// pool, because few batches are that large.
const BATCH_DIVISOR: usize = 8;
/// The memory of a decoded header, which may take only two bytes in its batch.
const HEADER_COST: usize = 96;
/// How long a receive may wait for memory, if its own wait is shorter.
const MEMORY_WAIT_MIN: Duration = Duration::from_secs(5);
/// Pauses before the next wait at a leader whose acquisition was empty, or failed.
const PAUSE_AFTER_MISS: Duration = Duration::from_millis(2);
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub struct Receive {
    pub client: Origin,
    pub group: Arc<str>,
    pub topics: Vec<TopicId>,
    /// The name that operators see as the holder of the locks.
    pub consumer: Arc<str>,
    pub max_records: usize,
    pub max_bytes: usize,
    /// The largest `max.message.bytes` of the topics. A first batch is returned whatever its size.
    pub batch_bytes_max: usize,
    pub wait: Duration,
    /// Replaces the group's lock duration.
    pub lock: Option<Duration>,
}

#[derive(Debug)]
pub struct DeliveredRecord {
    pub receipt: Receipt,
    pub delivery_count: i16,
    pub lock: Duration,
    pub record: OwnedRecord,
    _memory: Arc<MemoryReservation>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedRecord {
    pub offset: i64,
    /// Unix milliseconds.
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Acquire {
    client: Origin,
    group: Arc<str>,
    partitions: Arc<[TopicIdPartition]>,
    consumer: Arc<str>,
    max_records: usize,
    max_bytes: usize,
    lock: Option<Duration>,
}

/// The records that were acquired in one partition.
#[derive(Serialize, Deserialize)]
pub(super) struct Delivery {
    partition: TopicIdPartition,
    /// Uncompressed. They may also hold records outside `ranges`.
    batches: Vec<Blob>,
    ranges: Vec<AcquiredRange>,
    token: FencingToken,
    acquisition: u64,
    lock: Duration,
}

/// The result of a receive that gets no record: an error only if every attempt has failed.
struct EmptyResult(Result<Vec<DeliveredRecord>, RpcError>);

impl EmptyResult {
    /// Records an attempt. Returns its result if that ends the receive.
    fn record_attempt(
        &mut self,
        attempt: Result<Vec<DeliveredRecord>, RpcError>,
    ) -> Option<Result<Vec<DeliveredRecord>, RpcError>> {
        // Records end the receive, and so does an error that no retry can fix.
        if attempt.as_ref().map_or_else(|error| !error.code.is_retriable(), |records| !records.is_empty()) {
            return Some(attempt);
        }
        // Once an attempt has succeeded without records, later errors do not replace it.
        if self.0.is_err() {
            self.0 = attempt;
        }
        None
    }
}

impl ShareRouter {
    /// Acquires records of one leader, or returns none after `request.wait`. The caller bounds the
    /// number of concurrent receives.
    pub async fn receive(self: &Arc<Self>, request: Receive) -> Result<Vec<DeliveredRecord>, RpcError> {
        let deadline = Instant::now() + request.wait;
        let memory_deadline = Instant::now() + request.wait.max(MEMORY_WAIT_MIN);
        let mut images = self.metadata.images();
        let mut sources = find_sources(&images.borrow_and_update().clone(), &request)?;
        let mut empty = EmptyResult(Err(ErrorCode::LeaderNotAvailable.into()));
        if let Some(result) = self.try_each(&sources, &request, memory_deadline, &mut empty).await {
            return result;
        }
        let turn = |source: Source, pause: Duration| async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            self.await_turn(&source).await;
            source
        };
        let mut turns = FuturesUnordered::new();
        while Instant::now() < deadline {
            turns.extend(sources.drain(..).map(|source| turn(source, Duration::ZERO)));
            let source = tokio::select! {
                biased;
                () = sleep_until(deadline) => break,
                Ok(()) = images.changed() => {
                    sources = find_sources(&images.borrow_and_update().clone(), &request)?;
                    turns.clear();
                    continue;
                }
                Some(source) = turns.next() => source,
            };
            let attempt = self.acquire(&source, &request, memory_deadline).await;
            turns.push(turn(source, if attempt.is_ok() { PAUSE_AFTER_MISS } else { PAUSE_AFTER_ERROR }));
            if let Some(result) = empty.record_attempt(attempt) {
                return result;
            }
        }
        empty.0
    }

    /// Steps 1 and 2 of the module doc. `None` if the receive goes on to wait.
    async fn try_each(
        &self,
        sources: &[Source],
        request: &Receive,
        memory_deadline: Instant,
        empty: &mut EmptyResult,
    ) -> Option<Result<Vec<DeliveredRecord>, RpcError>> {
        // Hashed, because groups that take turns would each meet the same leader every time.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(self.receives.fetch_add(1, Ordering::Relaxed));
        let first = &sources[(hash as usize).checked_rem(sources.len())?];
        if let Some(result) = empty.record_attempt(self.acquire(first, request, memory_deadline).await) {
            return Some(result);
        }
        let mut checks = FuturesUnordered::new();
        for (index, source) in sources.iter().enumerate().filter(|(_, source)| source.leader != first.leader) {
            checks.push(self.has_records(source, Duration::ZERO).map(move |result| (index, result)));
        }
        while let Some((index, has_records)) = checks.next().await {
            let attempt = if has_records == Ok(false) {
                Ok(Vec::new())
            } else {
                self.acquire(&sources[index], request, memory_deadline).await
            };
            if let Some(result) = empty.record_attempt(attempt) {
                return Some(result);
            }
        }
        None
    }

    async fn acquire(
        &self,
        source: &Source,
        request: &Receive,
        memory_deadline: Instant,
    ) -> Result<Vec<DeliveredRecord>, RpcError> {
        let free = self.receive_memory.total() - self.receive_memory.in_use();
        let max_bytes = request.max_bytes.min((free / MEMORY_DIVISOR).clamp(BYTES_MIN, BYTES_MAX));
        let reserved = self.receive_memory.take(max_bytes.max(request.batch_bytes_max / BATCH_DIVISOR));
        let mut memory = timeout_at(memory_deadline, reserved).await.map_err(|_| {
            let message = "other receives have used up this node's memory (memory.budget): retry, or use another node";
            RpcError::new(ErrorCode::RequestTimedOut, message)
        })?;
        let call = Acquire {
            client: request.client.clone(),
            group: source.group.clone(),
            partitions: source.partitions.clone(),
            consumer: request.consumer.clone(),
            max_records: request.max_records,
            max_bytes,
            lock: request.lock,
        };
        let deliveries = self.call_once(Target::Broker(source.leader), &call).await?;
        let bytes = deliveries.iter().flat_map(|delivery| &delivery.batches).map(decoded_bytes).sum();
        if !memory.try_grow_to(bytes) {
            // The records are locked, so they are kept. No acquisition starts during this wait.
            memory.wait_for(bytes).await;
        }
        memory.keep(bytes);
        let memory = Arc::new(memory);
        let mut received = Vec::new();
        for delivery in deliveries {
            delivery.decode(&memory, &mut received)?;
        }
        Ok(received)
    }
}

/// The request's partitions that have a leader, by leader.
fn find_sources(image: &MetadataImage, request: &Receive) -> Result<Vec<Source>, RpcError> {
    let mut partitions = BTreeSet::new();
    for &topic_id in &request.topics {
        let topic = image.topics.by_id(topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        partitions.extend(topic.iter().map(|(partition, _)| TopicIdPartition { topic_id, partition }));
    }
    let sources = by_leader(image, partitions, |id| *id).into_iter().filter_map(|(leader, partitions)| {
        Some(Source { leader: leader.ok()?, group: request.group.clone(), partitions: partitions.into() })
    });
    Ok(sources.collect())
}

fn decoded_bytes(Blob(bytes): &Blob) -> usize {
    let Ok(batch) = RecordBatch::parse(bytes.clone()) else { return bytes.len() };
    let headers: usize = batch.walk(&bytes[HEADER_BYTES..]).flatten().map(|record| record.headers.size_hint().0).sum();
    bytes.len() + headers * HEADER_COST
}

impl Delivery {
    fn decode(self, memory: &Arc<MemoryReservation>, received: &mut Vec<DeliveredRecord>) -> Result<(), RpcError> {
        let Self { partition, batches, ranges, token, acquisition, lock } = self;
        for Blob(bytes) in batches {
            let batch = RecordBatch::parse(bytes.clone())?;
            let slice = |part: Option<&[u8]>| part.map(|part| bytes.slice_ref(part));
            for record in batch.walk(&bytes[HEADER_BYTES..]) {
                let record = record?;
                let offset = record.offset(batch.header());
                let range = ranges.get(ranges.partition_point(|range| range.last_offset < offset));
                let Some(range) = range.filter(|range| range.first_offset <= offset) else { continue };
                let headers = record.headers.map(|(name, value)| (Bytes::from(name.to_owned()), slice(value)));
                received.push(DeliveredRecord {
                    receipt: Receipt { partition, offset, token, acquisition },
                    delivery_count: range.delivery_count,
                    lock,
                    record: OwnedRecord {
                        offset,
                        timestamp: record.timestamp(batch.header()),
                        key: slice(record.key),
                        value: slice(record.value),
                        headers: headers.collect(),
                    },
                    _memory: memory.clone(),
                });
            }
        }
        Ok(())
    }
}

impl Call for Acquire {
    const KIND: u16 = kind::ACQUIRE;
    const TRAFFIC: Traffic = Traffic::Records;
    type Response = Vec<Delivery>;

    /// Reports a partition's error only if no other partition has records.
    async fn serve(self, local: &LocalBroker) -> Result<Vec<Delivery>, RpcError> {
        local.authorize(&self.client, "receive", &self.group, self.partitions.iter().copied())?;
        let manager = local.manager()?;
        let fetch = ShareFetch {
            group: &self.group,
            holder: Holder::Receiver(self.consumer.clone()),
            partitions: &self.partitions,
            arrived: manager.arrival(),
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: self.max_bytes.min(BYTES_MAX),
            max_records: self.max_records,
            strict: true,
            lock: self.lock,
        };
        let mut deliveries = Vec::new();
        let mut failure = None;
        for (partition, result) in manager.fetch(fetch).await.partitions {
            match result {
                Ok(AcquiredBatches { batches, ranges, token, acquisition, lock }) => {
                    let batches = batches.into_iter().map(Blob).collect();
                    deliveries.push(Delivery { partition, batches, ranges, token, acquisition, lock });
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| deliveries.is_empty()).map_or(Ok(deliveries), Err)
    }
}
