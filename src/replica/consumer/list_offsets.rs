//! Serves ListOffsets. A search by time decompresses batches, so it runs on the [`Unpackers`].

use crate::error::ReplicaError;
use crate::partition::consumer_read::IsolationLevel;
use crate::partition::offset_spec::{FoundOffset, OffsetSpec};
use crate::table::PartitionTable;
use crate::unpackers::{SEATS_MIN, Unpackers};
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Concurrent searches by time. One seat of the [`Unpackers`] stays free for producers, unless a
/// batch needs them all.
const SEARCHES_MAX: usize = SEATS_MIN - 1;

pub(crate) struct OffsetFinder {
    table: Arc<PartitionTable>,
    unpackers: Unpackers,
    /// One request can start thousands of searches; only a few may queue for the unpackers.
    searches: Semaphore,
}

impl OffsetFinder {
    pub fn new(table: Arc<PartitionTable>, unpackers: Unpackers) -> Self {
        Self { table, unpackers, searches: Semaphore::new(SEARCHES_MAX) }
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
                let turn = self.searches.acquire().await.expect("the semaphore is never closed");
                let search =
                    move |limits| partition.search_by_time_within(current_leader_epoch, spec, isolation, limits);
                let needs_more = |error: &ReplicaError| matches!(error, ReplicaError::UnpacksToMore(_));
                self.unpackers
                    .stream(Some(turn), search, needs_more)
                    .await
                    .unwrap_or(Err(ReplicaError::NotLeaderOrFollower))
            }
            OffsetSpec::Earliest => partition.earliest_offset(current_leader_epoch),
            OffsetSpec::Latest => partition.end_offset(current_leader_epoch, isolation),
            OffsetSpec::Tiered => partition.tiered_offset(current_leader_epoch),
        }
    }
}
