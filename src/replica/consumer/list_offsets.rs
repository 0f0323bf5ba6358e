//! Serves ListOffsets. A search by time decompresses batches, so it runs on the [`Unpackers`].
//!
//! It searches the local log first and the bucket second, so that it misses no record that local
//! retention deletes meanwhile. It holds no thread while it waits for the bucket.

use crate::error::ReplicaError;
use crate::partition::consumer_read::IsolationLevel;
use crate::partition::offset_spec::{FoundOffset, OffsetSpec};
use crate::partition::remote_read::bucket_error;
use crate::partition::{Partition, time_search};
use crate::table::PartitionTable;
use crate::unpackers::{SEATS_MIN, Unpackers};
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Concurrent searches by time. One seat of the [`Unpackers`] stays free for producers, unless a
/// batch needs them all.
const SEARCHES_MAX: usize = SEATS_MIN - 1;
/// Concurrent searches in the bucket. Each holds one batch.
const REMOTE_SEARCHES_MAX: usize = 16;

pub(crate) struct OffsetFinder {
    table: Arc<PartitionTable>,
    unpackers: Unpackers,
    /// One request can start thousands of searches; only a few may queue for the unpackers.
    searches: Semaphore,
    remote_searches: Semaphore,
}

impl OffsetFinder {
    pub fn new(table: Arc<PartitionTable>, unpackers: Unpackers) -> Self {
        Self {
            table,
            unpackers,
            searches: Semaphore::new(SEARCHES_MAX),
            remote_searches: Semaphore::new(REMOTE_SEARCHES_MAX),
        }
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
                // A backfill may have added records that the search did not see.
                let mut offsets = partition.remote_offsets();
                offsets.end = offsets.end.max(local_start);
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
        let needs_more = |error: &ReplicaError| matches!(error, ReplicaError::UnpacksToMore(_));
        self.unpackers.stream(Some(turn), search, needs_more).await.unwrap_or(Err(ReplicaError::NotLeaderOrFollower))
    }
}
