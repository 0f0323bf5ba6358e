//! Consumer fetches, which wait for records and for memory ([`super::response_budget`]).
//!
//! Each round reads the partitions that may have changed ([`super::fetch_session`]). If that yields
//! too few bytes, the fetch releases them and waits for a partition to change or for its timeout.
//!
//! A fetch waits for `fetch.min.bytes` only if it has read all its partitions to the end. When a
//! size limit leaves records behind, the consumer has a backlog, and waiting would only slow it.
//! `remote_wait` has the rules for partitions that are read from the bucket.

use super::fetch_clock::FetchClock;
use super::fetch_session::{ConsumerFetch, FetchContext, RequestedPartition};
use super::read_ahead::{ReadAheadJob, ServedPartition};
use super::remote_wait::{self, RemoteMiss};
use super::replica_selector::ClientLocation;
use super::response_budget;
use crate::context::ReplicaContext;
use crate::error::{KAFKA_STORAGE_ERROR, ReplicaError};
use crate::leader::replica_service::FollowerSessions;
use crate::partition::Partition;
use crate::partition::consumer_read::{ConsumerRead, DiskRead, IsolatedRead, IsolationLevel, ReadFrom, ReadOutcome};
use crate::table::PartitionTable;
use crate::traffic::TopicTraffic;
use rookery_base::memory::MemoryReservation;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_storage::{self as storage, ReadLimit};
use std::convert::Infallible;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time and size limits of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct FetchBounds {
    /// The longest wait for `min_bytes` (`fetch.max.wait.ms`).
    pub max_wait: Duration,
    /// The response size that ends the wait (`fetch.min.bytes`).
    pub min_bytes: usize,
    /// The largest response (`fetch.max.bytes`). The first batch may exceed it.
    pub max_bytes: usize,
}

/// One partition's part of a fetch response.
#[derive(Debug)]
pub struct PartitionResult {
    pub requested: RequestedPartition,
    pub id: Option<TopicIdPartition>,
    pub result: Result<IsolatedRead, ReplicaError>,
    pub(super) miss: Option<RemoteMiss>,
}

impl PartitionResult {
    fn read(&self) -> Option<&ConsumerRead> {
        self.result.as_ref().ok().map(|result| &result.read)
    }

    fn preferred_replica(&self) -> Option<NodeId> {
        self.result.as_ref().ok()?.preferred_replica
    }

    /// Whether the consumer may read more than it gets.
    fn has_backlog(&self) -> bool {
        let Ok(result) = &self.result else { return false };
        let last = result.read.batches.last().and_then(|batch| RecordBatchHeader::parse(batch).ok());
        last.map_or(self.requested.fetch.offset, |header| header.last_offset() + 1) < result.upper_bound()
    }
}

/// The result of a fetch.
#[derive(Debug)]
pub struct FetchResult {
    /// The partitions, in the order in which they were read.
    pub reads: Vec<PartitionResult>,
    /// The memory reservation. Keep it until the records have been sent.
    pub memory: MemoryReservation,
}

/// What all partitions share in one pass over them.
struct Pass {
    location: Option<ClientLocation>,
    incremental: bool,
    isolation: IsolationLevel,
    max_bytes: usize,
}

/// Where a read that failed at `offset` continues. A coordinator compacts its log by copying the
/// live records to the end and moving the log start. Readers see that as a gap, as in Kafka.
fn resume_at(image: &MetadataImage, partition: &Partition, offset: i64, error: &ReplicaError) -> Option<i64> {
    let is_compacted = error.kafka_code() == ErrorCode::OffsetOutOfRange.code()
        && image.topics.by_id(partition.id().topic_id).is_some_and(|topic| is_internal(&topic.name));
    is_compacted.then(|| partition.log().offsets().log_start).filter(|log_start| (0..*log_start).contains(&offset))
}

/// Serves the Fetch requests of consumers.
pub(crate) struct ConsumerFetches {
    pub context: Arc<ReplicaContext>,
    pub table: Arc<PartitionTable>,
    pub traffic: Arc<TopicTraffic>,
    pub followers: Arc<FollowerSessions>,
}

impl ConsumerFetches {
    /// Serves a consumer's fetch, including its long poll.
    pub async fn serve(
        self: &Arc<Self>,
        fetch: &FetchContext,
        bounds: FetchBounds,
        isolation: IsolationLevel,
        location: Option<ClientLocation>,
    ) -> FetchResult {
        fetch.set_isolation(isolation);
        let mut clock = FetchClock::start();
        let mut timed_out = bounds.max_wait.is_zero();
        let mut bytes_needed = response_budget::SMALL.min(bounds.max_bytes);
        loop {
            let mut memory = self.context.config.response_budget.reserve(bytes_needed, bounds.max_bytes).await;
            let capacity = memory.bytes().min(bounds.max_bytes);
            // A leader's lease expires without an event, so every partition must be checked.
            let reads_all = !self.context.has_lease(self.context.clock.now());
            let requested = fetch.requested(reads_all);
            // True if there is nothing to wait for, or the response is full.
            let mut is_over = requested.is_none();
            let requested = requested.unwrap_or_default();
            let count = requested.len();
            let pass =
                Pass { location: location.clone(), incremental: fetch.incremental, isolation, max_bytes: capacity };
            let mut reads = match self.read_all(&requested, &pass, |disk| Break(disk.read_ahead_job())) {
                Continue(reads) => {
                    // A waiting fetch keeps no copy of its partitions.
                    drop(requested);
                    reads
                }
                // Boxed, to keep the future of a fetch at the log end small.
                Break(job) => Box::pin(self.read_from_disk(requested, pass, job)).await,
            };
            is_over |= reads.len() < count;
            let found = || reads.iter().filter_map(|read| Some((read, read.read()?)));
            let size: usize = found().map(|(_, read)| read.size).sum();
            // A pool that is smaller than `bytes_needed` grants all it has.
            if size > memory.bytes().max(bytes_needed) {
                bytes_needed = size;
                continue;
            }
            let ends_wait = |read: &PartitionResult| {
                read.read().is_none_or(|read| read.diverging.is_some()) || read.preferred_replica().is_some()
            };
            let bucket_wait =
                if size == 0 { remote_wait::max_wait(&reads, clock.began, bounds.max_wait) } else { None };
            // An error, a divergence or a referral ends the wait. Without records, `bucket_wait`
            // decides for the reads from the bucket.
            is_over |= reads.iter().any(|read| ends_wait(read) && (size > 0 || read.miss.is_none()));
            let is_due = match bucket_wait {
                Some(wait) => is_over || Instant::now() >= clock.deadline(wait),
                None => is_over || timed_out || size >= bounds.min_bytes,
            };
            // The log may have more than was read ahead.
            let short_read_aheads = found().filter(|(entry, read)| {
                let max_bytes = entry.requested.fetch.max_bytes.min(capacity);
                read.from_disk.is_some_and(|read| self.context.read_ahead.forget_if_short(&read, max_bytes))
            });
            if !is_due && short_read_aheads.count() > 0 {
                continue;
            }
            let has_backlog = size > 0 && reads.iter().any(PartitionResult::has_backlog);
            if has_backlog {
                self.context.config.response_budget.note_backlog(capacity, bounds.max_bytes);
            }
            // Without a permit to wait, the fetch responds now.
            let permit = match is_due || has_backlog {
                true => None,
                false => self.context.config.fetch_purgatory.try_acquire(),
            };
            if permit.is_some() || fetch.has_session() {
                let watched = found().filter(|(_, read)| permit.is_some() || read.size == 0);
                fetch.watch(watched.map(|(entry, read)| (entry.requested.slot, &read.seen)));
            }
            let Some(_permit) = permit else {
                memory.keep(size);
                for (entry, read) in found().filter(|(_, read)| read.size > 0) {
                    let Some(id) = entry.id else { continue };
                    self.traffic.sent(id.topic_id, &read.batches);
                    if let Some(partition) = self.table.load().get(&id) {
                        partition.meter.sent(read.size);
                    }
                }
                for follower in reads.iter().filter_map(PartitionResult::preferred_replica) {
                    metrics::counter!("rookery_fetch_referrals_total").increment(1);
                    // A follower without consumers may not have received the high watermark yet.
                    self.followers.call_back([follower]);
                }
                self.read_ahead(&reads, capacity);
                if bucket_wait.is_some() && !is_over {
                    remote_wait::fail_downloads(&mut reads);
                }
                clock.stop();
                return FetchResult { reads, memory };
            };
            let downloads = if bucket_wait.is_some() { remote_wait::downloads(&reads) } else { Vec::new() };
            let deadline = clock.deadline(bucket_wait.unwrap_or(bounds.max_wait));
            // A waiting fetch holds no memory.
            drop((reads, memory));
            let parked = Instant::now();
            timed_out |= match downloads.is_empty() {
                true => !fetch.woken_before(deadline).await,
                false => !Box::pin(remote_wait::woken_before(fetch, downloads, deadline)).await,
            };
            clock.waited_since(parked);
        }
    }

    /// Reads ahead in each partition that was served from disk. `capacity` is the response's limit.
    fn read_ahead(&self, reads: &[PartitionResult], capacity: usize) {
        let served = reads.iter().filter_map(|entry| {
            let found = entry.read().filter(|found| found.size > 0)?;
            let (read, max_bytes) = (found.from_disk?, entry.requested.fetch.max_bytes.min(capacity));
            Some(ServedPartition { read, log: self.table.get(read.place.id)?.log(), size: found.size, max_bytes })
        });
        self.context.read_ahead.prefetch_after(served, &self.context.config.response_budget);
    }

    /// Repeats a pass that missed in memory. `job` is reading ahead what it missed.
    async fn read_from_disk(
        self: &Arc<Self>,
        requested: Vec<RequestedPartition>,
        pass: Pass,
        job: Option<ReadAheadJob>,
    ) -> Vec<PartitionResult> {
        if let Some(job) = job {
            job.wait().await;
            if let Continue(reads) = self.read_all(&requested, &pass, |_| Break(())) {
                return reads;
            }
        }
        let this = Arc::clone(self);
        let requested = Arc::new(requested);
        let shared = Arc::clone(&requested);
        let read = storage::blocking(move || this.read_all::<Infallible>(&shared, &pass, |disk| Continue(disk.run())));
        let gone = |requested| PartitionResult {
            requested,
            id: None,
            result: Err(ReplicaError::NotLeaderOrFollower),
            miss: None,
        };
        read.await
            .and_then(ControlFlow::continue_value)
            .unwrap_or_else(|| requested.iter().cloned().map(gone).collect())
    }

    /// One pass over the partitions, up to its `max_bytes`. `on_miss` either completes a read that
    /// needs the disk, or abandons the pass.
    fn read_all<B>(
        &self,
        partitions: &[RequestedPartition],
        pass: &Pass,
        on_miss: impl Fn(DiskRead<'_>) -> ControlFlow<B, Result<IsolatedRead, ReplicaError>>,
    ) -> ControlFlow<B, Vec<PartitionResult>> {
        let Pass { incremental, isolation, max_bytes: capacity, .. } = *pass;
        let (table, image) = (self.table.load(), self.table.image.load());
        let (mut left, mut nothing_yet) = (capacity, true);
        let mut reads = Vec::with_capacity(partitions.len());
        for requested in partitions {
            let RequestedPartition { name, fetch, .. } = requested;
            let limit = ReadLimit { max_bytes: fetch.max_bytes.min(left), at_least_one: nothing_yet };
            let id = name.find(&image);
            let from = |partition: &Partition| {
                pass.location.as_ref().map_or(ReadFrom::Leader, |client| client.select(&image, partition, fetch.offset))
            };
            let mut miss = None;
            let read = match id.as_ref().map(|id| table.get(id)) {
                Err(unknown) => Err(unknown.clone()),
                Ok(None) => Err(ReplicaError::NotLeaderOrFollower),
                Ok(Some(partition)) => {
                    let mut fetch = *fetch;
                    let is_remote = |offset: i64| partition.remote_offsets().contains(&offset);
                    loop {
                        let read = match partition.try_read_from(from(partition), &fetch, limit, isolation) {
                            Ok(ReadOutcome::Ready(read)) => Ok(read),
                            Ok(ReadOutcome::NeedsDisk(disk)) => match on_miss(disk)? {
                                // The local start has overtaken the read.
                                Err(_) if is_remote(fetch.offset) => continue,
                                read => read,
                            },
                            Ok(ReadOutcome::NeedsDownload(read, download)) => {
                                miss = Some(RemoteMiss::Downloading(download));
                                Ok(read)
                            }
                            Err(error) if error.kafka_code() == KAFKA_STORAGE_ERROR && is_remote(fetch.offset) => {
                                miss = Some(RemoteMiss::Failed);
                                Err(error)
                            }
                            Err(error) => Err(error),
                        };
                        match read.as_ref().err().and_then(|error| resume_at(&image, partition, fetch.offset, error)) {
                            Some(offset) => fetch = ConsumerFetch { offset, last_fetched_epoch: -1, ..fetch },
                            None => break read,
                        }
                    }
                }
            };
            if let Ok(result) = &read
                && result.preferred_replica.is_none()
                && miss.is_none()
            {
                let read = &result.read;
                // The partition has records, but the rest of the response is too small for them.
                let is_cut = read.size == 0 && fetch.offset < result.upper_bound() && left < fetch.max_bytes;
                if incremental && is_cut && !nothing_yet {
                    break; // the response is full; the other partitions come first in the next
                }
                left = if is_cut && response_budget::is_full(capacity - left, capacity) {
                    0
                } else {
                    left.saturating_sub(read.size)
                };
                nothing_yet &= read.size == 0;
            }
            reads.push(PartitionResult { requested: requested.clone(), id: id.ok(), result: read, miss });
        }
        Continue(reads)
    }
}
