//! DeleteRecords: each leader advances its log start, and responds once every live replica that
//! could be elected has done the same.
//!
//! Kafka keeps such requests in a purgatory (`DelayedDeleteRecords`). Here each partition has a
//! future that watches the low watermark during the leader epoch. Because a client is waiting, the
//! leader sends its followers the new log start at once. They report their own only when it is on
//! disk, so a confirmed deletion holds whichever of them leads next.

use crate::error::ReplicaError;
use crate::leader::replica_service::FollowerSessions;
use crate::partition::Partition;
use crate::partition::leader_ops::{Deletion, HIGH_WATERMARK};
use crate::partition::log_starts::advance_in_groups;
use crate::table::{PartitionTable, followers_of};
use futures_util::future::join_all;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_storage as storage;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The result of DeleteRecords for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsDeleted {
    /// No live, electable replica has records below this offset; -1 if unknown.
    pub low_watermark: i64,
    /// Set unless all live, electable replicas have deleted the records.
    pub error: Option<ReplicaError>,
}

impl From<ReplicaError> for RecordsDeleted {
    fn from(error: ReplicaError) -> Self {
        Self { low_watermark: -1, error: Some(error) }
    }
}

/// Serves DeleteRecords.
pub(super) struct RecordDeleter {
    pub node: NodeId,
    pub table: Arc<PartitionTable>,
    pub sessions: Arc<FollowerSessions>,
}

impl RecordDeleter {
    pub async fn delete(
        self: &Arc<Self>,
        requested: Vec<(TopicIdPartition, i64)>,
        timeout: Duration,
    ) -> Vec<RecordsDeleted> {
        let deadline = Instant::now() + timeout;
        let (this, partition_count) = (self.clone(), requested.len());
        let begin = move || this.begin_deletions(requested);
        let begun: Option<Vec<_>> = storage::blocking(begin).await;
        let Some(begun) = begun else {
            // The process is ending.
            return vec![ReplicaError::NotLeaderOrFollower.into(); partition_count];
        };
        join_all(begun.into_iter().map(async |deletion| match deletion {
            Ok(deletion) => finished(deletion, deadline).await,
            Err(error) => error.into(),
        }))
        .await
    }

    /// Advances the leaders' log starts, and completes their followers' parked fetches. **Blocks.**
    fn begin_deletions(&self, requested: Vec<(TopicIdPartition, i64)>) -> Vec<Result<Deletion, ReplicaError>> {
        let mut followers = BTreeSet::new();
        let deletions = advance_in_groups(
            requested,
            |&(id, offset)| {
                let partition = self.deletable(id).ok()?;
                let offset = if offset == HIGH_WATERMARK { partition.high_watermark() } else { offset };
                Some(partition.log().read_for_log_start(offset))
            },
            |(id, offset), reads| {
                // Evidence: an authorized client has named this offset.
                let deletion = self.deletable(id)?.begin_deletion(offset, reads)?;
                if deletion.is_awaited() {
                    followers.extend(followers_of(&self.table.image.load(), id, self.node));
                }
                Ok(deletion)
            },
        );
        self.sessions.call_back(followers);
        deletions
    }

    fn deletable(&self, id: TopicIdPartition) -> Result<Arc<Partition>, ReplicaError> {
        let leads = |partition: &Arc<Partition>| partition.leads_with_lease(LeaderEpoch::NONE);
        let partition = self.table.get(id).filter(leads).ok_or(ReplicaError::NotLeaderOrFollower)?;
        let image = self.table.image.load();
        let topic = image.topics.by_id(id.topic_id).ok_or(ReplicaError::UnknownTopicOrPartition)?;
        if image.is_only_compacted(&topic.name) {
            return Err(ReplicaError::OnlyCompacted);
        }
        Ok(partition)
    }
}

async fn finished(deletion: Deletion, deadline: Instant) -> RecordsDeleted {
    let so_far = deletion.low_watermark();
    match timeout_at(deadline, deletion.done()).await {
        Ok(Ok(low_watermark)) => RecordsDeleted { low_watermark, error: None },
        Ok(Err(error)) => error.into(),
        Err(_) => RecordsDeleted { low_watermark: so_far, error: Some(ReplicaError::RequestTimedOut) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{FetchPartition, ReplicaFetchRequest, SessionTurn};
    use crate::testing::*;
    use rookery_raft::ids::{BrokerEpoch, ClusterId};
    use rookery_raft::record::MetadataRecord;
    use uuid::Uuid;

    const LIFE: BrokerEpoch = BrokerEpoch(2);
    const TIMEOUT: Duration = Duration::from_secs(30);

    /// The fetch of a follower whose log ends at offset 3. Without `log_start` it lists no
    /// partition.
    fn fetch(session: SessionTurn, log_start: Option<i64>) -> ReplicaFetchRequest {
        let changed = log_start.map(|log_start| FetchPartition {
            id: P,
            leader_epoch: LeaderEpoch(0),
            fetch_offset: 3,
            synced: 3,
            last_fetched_epoch: LeaderEpoch(0),
            log_start,
            max_bytes: 1 << 20,
        });
        ReplicaFetchRequest {
            cluster: ClusterId(Uuid::from_u128(3)),
            broker: OTHER,
            broker_epoch: LIFE,
            session,
            max_wait_ms: 500,
            max_bytes: 1 << 20,
            changed: changed.into_iter().collect(),
            forgotten: vec![],
        }
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_gone_when_every_live_replica_says_so_and_each_hears_of_it_at_once() {
        let (store, mut log) = (store(), Log::new());
        let manager = start(&store);
        log.register(&manager, 1);
        log.append_and_publish(
            &manager,
            &[registration(OTHER, LIFE.0), MetadataRecord::UnfenceBroker { id: OTHER, epoch: LIFE }],
        );
        log.append_and_publish(&manager, &topic("t", TOPIC, ME));
        for _ in 0..3 {
            append(&manager, P, 0).unwrap();
        }
        store.commit();
        let service = manager.service().unwrap();
        let opened =
            service.fetch(fetch(SessionTurn::default(), Some(0)), Default::default(), Default::default()).await.0;
        let turn = |epoch| SessionTurn { id: opened.session_id, epoch };
        assert_eq!(manager.partition(P).unwrap().high_watermark(), 3);

        tokio::spawn(async move {
            loop {
                store.commit();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let began = Instant::now();
        let follower = async {
            let told = service.fetch(fetch(turn(1), None), Default::default(), Default::default()).await.0;
            assert_eq!(told.partitions.iter().map(|p| p.log_start).collect::<Vec<_>>(), [2]);
            assert!(began.elapsed() < Duration::from_millis(100), "its fetch was parked, and would wait for 500 ms");
            service.begin(&fetch(turn(2), Some(2)), &Default::default()).unwrap();
        };
        let gone = |low_watermark| vec![RecordsDeleted { low_watermark, error: None }];
        let ((), deleted) = tokio::join!(follower, manager.delete_records(vec![(P, 2)], TIMEOUT));
        assert_eq!(deleted, gone(2));
        assert_eq!(manager.delete_records(vec![(P, 1)], TIMEOUT).await, gone(2), "it starts above that already");

        // The follower is silent. The request times out, but the leader has deleted the records.
        let late = vec![RecordsDeleted { low_watermark: 2, error: Some(ReplicaError::RequestTimedOut) }];
        assert_eq!(manager.delete_records(vec![(P, -1)], TIMEOUT).await, late);
        assert_eq!(manager.partition(P).unwrap().log().offsets().log_start, 3);
        log.append_and_publish(&manager, &[MetadataRecord::FenceBroker { id: OTHER, epoch: LIFE }]);
        assert_eq!(manager.delete_records(vec![(P, -1)], TIMEOUT).await, gone(3), "it is not waited for any more");
    }
}
