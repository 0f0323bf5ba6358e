//! Sends one request to each leader of some partitions, and keeps their failures apart.

use futures_util::future::join_all;
use rookery_client::ClientError;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

/// A result for each partition, by default keyed by its number within one topic.
pub type PartitionResults<T, K = i32> = BTreeMap<K, Result<T, ClientError>>;

/// Partitions grouped by leader. Those that do not exist are left out.
pub struct ByLeader<K> {
    led: BTreeMap<NodeId, Vec<K>>,
    leaderless: Vec<(K, ClientError)>,
}

impl ByLeader<i32> {
    pub fn in_topic(topic: &TopicImage, partitions: &BTreeSet<i32>) -> Self {
        let mut grouped = Self::empty();
        for &partition in partitions {
            grouped.add(partition, topic, partition);
        }
        grouped
    }
}

impl ByLeader<TopicPartition> {
    pub fn in_cluster<'a>(image: &MetadataImage, partitions: impl Iterator<Item = &'a TopicPartition>) -> Self {
        let mut grouped = Self::empty();
        for id in partitions {
            if let Some(topic) = image.topics.by_name(&id.topic) {
                grouped.add(id.clone(), topic, id.partition);
            }
        }
        grouped
    }
}

impl<K: Ord + Clone> ByLeader<K> {
    fn empty() -> Self {
        Self { led: BTreeMap::new(), leaderless: Vec::new() }
    }

    fn add(&mut self, key: K, topic: &TopicImage, partition: i32) {
        let Some(found) = topic.partition(partition) else { return };
        if found.has_leader() {
            self.led.entry(found.leader).or_default().push(key);
        } else {
            self.leaderless.push((key, partition_error(ErrorCode::LeaderNotAvailable, &topic.name, partition)));
        }
    }

    /// Calls `send` for all leaders concurrently. A failed request fails only its own partitions.
    pub async fn request<T, F>(self, send: impl Fn(NodeId, Vec<K>) -> F) -> PartitionResults<T, K>
    where
        F: Future<Output = Result<PartitionResults<T, K>, ClientError>>,
    {
        let requests: Vec<_> = self.led.iter().map(|(leader, led)| send(*leader, led.clone())).collect();
        let responses = join_all(requests).await;
        let mut results: PartitionResults<T, K> =
            self.leaderless.into_iter().map(|(key, error)| (key, Err(error))).collect();
        for (mut response, led) in responses.into_iter().zip(self.led.into_values()) {
            for key in led {
                results.entry(key).or_insert_with_key(|key| match &mut response {
                    Ok(all) => all.remove(key).unwrap_or_else(|| Err(ClientError::nothing_said_of("the partition"))),
                    Err(error) => Err(error.clone()),
                });
            }
        }
        results
    }
}

/// Fails a request to a leader that takes longer than `time`.
pub async fn within<T>(
    time: Duration,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    timeout(time, request).await.unwrap_or_else(|_| {
        Err(ClientError::Interrupted(format!("the leader did not respond within {} s", time.as_secs())))
    })
}

/// A Kafka error whose message names the partition.
pub fn partition_error(error: ErrorCode, topic: &str, partition: i32) -> ClientError {
    let message = format!("partition {partition} of {topic}: {}", error.message());
    ClientError::Refused { code: error.code(), message: Some(message.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_testing::scenario::Scenario;

    #[tokio::test(start_paused = true)]
    async fn a_silent_or_missing_leader_fails_only_its_own_partitions() {
        let mut scenario = Scenario::with_brokers(3);
        for (topic, broker) in [("healthy", 1), ("silent", 2), ("offline", 3)] {
            scenario.create(topic, &[broker]);
        }
        scenario.kill(3);
        let ids = ["healthy", "silent", "offline", "deleted"]
            .map(|topic| TopicPartition { topic: topic.into(), partition: 0 });
        let send = |leader: NodeId, led: Vec<TopicPartition>| {
            within(Duration::from_secs(1), async move {
                if leader == NodeId(2) {
                    std::future::pending::<()>().await;
                }
                Ok(led.into_iter().map(|id| (id, Ok(7))).collect::<PartitionResults<i64, _>>())
            })
        };
        let results = ByLeader::in_cluster(&scenario.image, ids.iter()).request(send).await;
        let [healthy, silent, offline, deleted] = ids.map(|id| results.get(&id).cloned());
        assert!(matches!(healthy, Some(Ok(7))));
        assert!(matches!(silent, Some(Err(ClientError::Interrupted(_)))));
        assert_eq!(offline.unwrap().unwrap_err().kafka(), Some(ErrorCode::LeaderNotAvailable));
        assert!(deleted.is_none());
    }
}
