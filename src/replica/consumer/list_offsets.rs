//! Serves ListOffsets. A search by time decompresses batches, so it runs on the [`Decompressors`].
//!
//! It searches the local log first and the bucket second, so that it misses no record that local
//! retention deletes meanwhile. It holds no thread while it waits for the bucket.
//!
//! # Invariants
//!
//! 1. A search that shares a job with others has the result that it would have alone. If it needs
//!    the bucket or more memory, the job leaves it without a result.

use crate::decompressors::{Decompressors, SEATS_MIN};
use crate::error::ReplicaError;
use crate::partition::consumer_read::IsolationLevel;
use crate::partition::offset_spec::{FoundOffset, OffsetSpec};
use crate::partition::remote_read::bucket_error;
use crate::partition::{Partition, time_search};
use crate::table::PartitionTable;
use futures_util::future::join_all;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Concurrent searches by time. One seat (a share of the memory) of the [`Decompressors`] stays
/// free for producers, unless a batch needs them all.
const SEARCHES_MAX: usize = SEATS_MIN - 1;
/// Concurrent searches in the bucket. Each holds one batch.
const REMOTE_SEARCHES_MAX: usize = 16;
/// The searches that share one job on a blocking thread, because the hand-off costs more than a
/// search. Other requests wait for a job.
const SEARCHES_PER_JOB: usize = 256;

/// One partition of a ListOffsets request by time.
#[derive(Clone, Copy)]
pub struct TimeSearch {
    pub id: TopicIdPartition,
    pub current_leader_epoch: LeaderEpoch,
    /// A timestamp, or the largest one.
    pub spec: OffsetSpec,
}

/// `None` if the partition must be searched on its own.
pub(crate) type LocalResult = Option<Result<FoundOffset, ReplicaError>>;

pub(crate) struct OffsetFinder {
    table: Arc<PartitionTable>,
    decompressors: Decompressors,
    /// One request can start thousands of searches; only a few may queue for the decompressors.
    searches: Semaphore,
    remote_searches: Semaphore,
}

impl OffsetFinder {
    pub fn new(table: Arc<PartitionTable>, decompressors: Decompressors) -> Self {
        Self {
            table,
            decompressors,
            searches: Semaphore::new(SEARCHES_MAX),
            remote_searches: Semaphore::new(REMOTE_SEARCHES_MAX),
        }
    }

    /// Searches the local logs in a few jobs. The results are in the order of `searches`.
    pub async fn search_locally(&self, searches: &[TimeSearch], isolation: IsolationLevel) -> Vec<LocalResult> {
        let mut jobs = Vec::new();
        for searches in searches.chunks(SEARCHES_PER_JOB) {
            jobs.push(self.search_in_one_job(searches.to_vec(), isolation));
        }
        join_all(jobs).await.into_iter().flatten().collect()
    }

    async fn search_in_one_job(&self, searches: Vec<TimeSearch>, isolation: IsolationLevel) -> Vec<LocalResult> {
        let count = searches.len();
        let table = self.table.clone();
        let job = move |limits| {
            let search = |search: TimeSearch| search_local_log(&*table.get(search.id)?, search, isolation, limits);
            Ok(searches.into_iter().map(search).collect())
        };
        self.decompressing(job).await.unwrap_or_else(|_| (0..count).map(|_| None).collect())
    }

    pub async fn find(
        &self,
        id: TopicIdPartition,
        current_leader_epoch: LeaderEpoch,
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<FoundOffset, ReplicaError> {
        let partition = self.table.get(id).ok_or(ReplicaError::NotLeaderOrFollower)?;
        match spec {
            OffsetSpec::Timestamp(_) | OffsetSpec::MaxTimestamp => {
                let replica = partition.clone();
                let search = move |limits| replica.search_by_time_within(current_leader_epoch, spec, isolation, limits);
                let local_start = partition.log().local_start();
                let local = self.decompressing(search).await?;
                let offsets = unsearched_offsets(&partition, local_start);
                if offsets.is_empty() {
                    return Ok(local);
                }
                let Some(remote) = Box::pin(self.search_bucket(&partition, offsets, spec, local)).await? else {
                    return Ok(local);
                };
                // A new leader's high watermark can be below the remote end.
                let visible_end = partition.visible_offsets(current_leader_epoch, isolation)?.upper_bound;
                if remote.offset < visible_end { Ok(remote) } else { Err(ReplicaError::OffsetNotAvailable) }
            }
            OffsetSpec::Earliest => partition.earliest_offset(current_leader_epoch),
            OffsetSpec::Latest => partition.end_offset(current_leader_epoch, isolation),
            OffsetSpec::Tiered => partition.tiered_offset(current_leader_epoch),
        }
    }

    /// The record in the bucket that takes precedence over the `local` result, if there is one.
    async fn search_bucket(
        &self,
        partition: &Partition,
        mut offsets: Range<i64>,
        spec: OffsetSpec,
        local: FoundOffset,
    ) -> Result<Option<FoundOffset>, ReplicaError> {
        let least_ms = if let OffsetSpec::Timestamp(ms) = spec { ms } else { local.timestamp_ms.max(0) };
        if partition.remote_tier(offsets.end - 1).is_ok_and(|(_, pointer)| pointer.max_timestamp < least_ms) {
            return Ok(None);
        }
        let _turn = self.remote_searches.acquire().await.expect("the semaphore is never closed");
        while !offsets.is_empty() {
            let (remote, pointer) = partition.remote_tier(offsets.end - 1)?;
            let from = offsets.start.max(pointer.log_start);
            let batch = match spec {
                OffsetSpec::Timestamp(ms) => {
                    remote.offset_for_time(partition.id(), &pointer, from..offsets.end, ms).await
                }
                _ => remote.max_timestamp(partition.id(), &pointer, from).await,
            };
            let Some(batch) = batch.map_err(bucket_error)? else { break };
            offsets.start = RecordBatchHeader::parse(&batch).map_err(bucket_error)?.next_offset();
            let log = partition.log();
            let search = move |limits| time_search::record_in(&log, &batch, spec, from, limits);
            if let Some(found) = self.decompressing(search).await? {
                return Ok((found.timestamp_ms >= least_ms).then_some(found));
            }
        }
        Ok(None)
    }

    async fn decompressing<T: Send + 'static>(
        &self,
        search: impl FnOnce(DecompressionLimits) -> Result<T, ReplicaError> + Clone + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let turn = self.searches.acquire().await.expect("the semaphore is never closed");
        let needs_more = |error: &ReplicaError| matches!(error, ReplicaError::DecompressionLimit(_));
        self.decompressors
            .stream(Some(turn), search, needs_more)
            .await
            .unwrap_or(Err(ReplicaError::NotLeaderOrFollower))
    }
}

/// Searches one local log. `None` if the search needs the bucket or more memory. **Blocks.**
fn search_local_log(
    partition: &Partition,
    search: TimeSearch,
    isolation: IsolationLevel,
    limits: DecompressionLimits,
) -> LocalResult {
    let local_start = partition.log().local_start();
    match partition.search_by_time_within(search.current_leader_epoch, search.spec, isolation, limits) {
        Err(ReplicaError::DecompressionLimit(_)) => None,
        Ok(_) if !unsearched_offsets(partition, local_start).is_empty() => None,
        result => Some(result),
    }
}

/// The offsets in the bucket, after a search of the local log from `local_start` on.
fn unsearched_offsets(partition: &Partition, local_start: i64) -> Range<i64> {
    // A backfill may have added records that the search did not see.
    let offsets = partition.remote_offsets();
    offsets.start..offsets.end.max(local_start)
}
