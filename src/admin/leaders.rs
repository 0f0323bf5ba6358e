//! Sends one request to each leader of some partitions, and keeps their failures apart.
//!
//! A retry covers only the partitions that failed, and goes to their current leaders.

use super::kafka::{Kafka, may_retry, refused};
use futures_util::future::{BoxFuture, join_all};
use rookery_client::ClientError;
use rookery_client::retry::{Repeat, Retries, VIEW_TIMEOUT};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A result for each partition, by default keyed by its number within one topic.
pub type PartitionResults<T, K = i32> = BTreeMap<K, Result<T, ClientError>>;

/// Sends an idempotent request for some partitions to their leader, once.
type LeaderRequest<'a, T, K> =
    dyn Fn(NodeId, Vec<K>) -> BoxFuture<'a, Result<PartitionResults<T, K>, ClientError>> + Sync + 'a;

/// The partitions of a request. Those that do not exist are left out. They are held by topic id, so
/// that a retry stops when this node sees that the topic was deleted and created again.
pub struct ByLeader<K>(BTreeMap<K, TopicIdPartition>);

impl ByLeader<i32> {
    pub fn in_topic(topic: &TopicImage, partitions: &BTreeSet<i32>) -> Self {
        Self(partitions.iter().filter_map(|&partition| Some((partition, id_in(topic, partition)?))).collect())
    }
}

impl ByLeader<TopicPartition> {
    pub fn in_cluster<'a>(image: &MetadataImage, partitions: impl Iterator<Item = &'a TopicPartition>) -> Self {
        let find = |id: &TopicPartition| Some((id.clone(), id_in(image.topics.by_name(&id.topic)?, id.partition)?));
        Self(partitions.filter_map(find).collect())
    }
}

fn id_in(topic: &TopicImage, partition: i32) -> Option<TopicIdPartition> {
    topic.partition(partition).map(|_| TopicIdPartition { topic_id: topic.id, partition })
}

impl<K: Ord + Clone> ByLeader<K> {
    /// Calls `send` for all leaders concurrently. A failed request fails only its own partitions.
    pub async fn request<T>(self, kafka: &Kafka, send: &LeaderRequest<'_, T, K>) -> PartitionResults<T, K> {
        self.retry(kafka, Repeat::Idempotent, kafka.retries(), send).await
    }

    /// Like [`Self::request`], but does not wait for a leader that is missing or unreachable.
    pub async fn view<T>(self, kafka: &Kafka, send: &LeaderRequest<'_, T, K>) -> PartitionResults<T, K> {
        self.retry(kafka, Repeat::IfLeaderChanges, Retries::new(VIEW_TIMEOUT), send).await
    }

    async fn retry<T>(
        mut self,
        kafka: &Kafka,
        repeat: Repeat,
        mut retries: Retries,
        send: &LeaderRequest<'_, T, K>,
    ) -> PartitionResults<T, K> {
        let mut results = PartitionResults::new();
        let began = Instant::now();
        loop {
            results.append(&mut self.attempt(&kafka.image(), send).await);
            let image = kafka.image();
            self.0.retain(|key, id| {
                let Some(Err(error)) = results.get(key) else { return false };
                kafka.keeps_waiting(error, began) && may_retry(repeat, error, image.partition(*id).is_some())
            });
            if self.0.is_empty() || !retries.back_off().await {
                return results;
            }
        }
    }

    async fn attempt<T>(&self, image: &MetadataImage, send: &LeaderRequest<'_, T, K>) -> PartitionResults<T, K> {
        let mut results = PartitionResults::new();
        let mut by_leader = BTreeMap::<NodeId, Vec<K>>::new();
        for (key, id) in &self.0 {
            match leader_of(image, *id) {
                Ok(leader) => by_leader.entry(leader).or_default().push(key.clone()),
                Err(error) => drop(results.insert(key.clone(), Err(error))),
            }
        }
        let requests: Vec<_> = by_leader.iter().map(|(leader, led)| send(*leader, led.clone())).collect();
        for (mut response, led) in join_all(requests).await.into_iter().zip(by_leader.into_values()) {
            for key in led {
                results.entry(key).or_insert_with_key(|key| match &mut response {
                    Ok(all) => all.remove(key).unwrap_or_else(|| Err(ClientError::omitted("the partition"))),
                    Err(error) => Err(error.clone()),
                });
            }
        }
        results
    }
}

fn leader_of(image: &MetadataImage, id: TopicIdPartition) -> Result<NodeId, ClientError> {
    let topic = image.topics.by_id(id.topic_id).ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition))?;
    let leader = topic.partition(id.partition).filter(|found| found.has_leader()).map(|found| found.leader);
    leader.ok_or_else(|| partition_error(ErrorCode::LeaderNotAvailable, &topic.name, id.partition))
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
    use crate::access::Identity;
    use crate::kafka::Brokers;
    use crate::tests::Fake;
    use parking_lot::Mutex;
    use rookery_testing::scenario::Scenario;
    use std::sync::Arc;

    fn kafka(scenario: &Scenario) -> Kafka {
        let node = Arc::new(Fake { image: scenario.image.clone(), ..Fake::default() });
        Kafka::new(Identity::of_user("alice").origin(), Arc::new(Brokers::new(NodeId(1), node, None)))
    }

    fn first_of(topic: &str) -> TopicPartition {
        TopicPartition { topic: topic.into(), partition: 0 }
    }

    #[tokio::test(start_paused = true)]
    async fn a_view_retries_new_leaders_but_does_not_wait_for_an_offline_partition() {
        let mut scenario = Scenario::with_brokers(3);
        let topics = [("healthy", 1), ("opening", 1), ("stale", 2), ("offline", 3)];
        for (topic, broker) in topics {
            scenario.create(topic, &[broker]);
        }
        scenario.kill(3);
        let ids = topics.map(|(topic, _)| first_of(topic));
        let sent = Mutex::new(Vec::new());
        let respond = |id: TopicPartition| {
            let is_first = !sent.lock().contains(&id);
            sent.lock().push(id.clone());
            match &*id.topic {
                "opening" if is_first => (id, Err(refused(ErrorCode::NotLeaderOrFollower))),
                "stale" if is_first => (id, Err(refused(ErrorCode::UnknownTopicOrPartition))),
                _ => (id, Ok(7)),
            }
        };
        let send: &LeaderRequest<'_, i64, TopicPartition> =
            &|_, led| Box::pin(std::future::ready(Ok(led.into_iter().map(&respond).collect())));
        let began = Instant::now();
        let results = ByLeader::in_cluster(&scenario.image, ids.iter()).view(&kafka(&scenario), send).await;
        assert_eq!(ids.map(|id| results[&id].is_ok()), [true, true, true, false]);
        assert_eq!(*sent.lock(), ["healthy", "opening", "stale", "opening", "stale"].map(first_of));
        assert!(began.elapsed() < VIEW_TIMEOUT / 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_getting_ready_is_awaited_for_longer_than_a_missing_one() {
        let mut scenario = Scenario::with_brokers(1);
        scenario.create("t", &[1]);
        for (code, seconds) in [(ErrorCode::NotLeaderOrFollower, 8), (ErrorCode::LeaderNotAvailable, 3)] {
            let send: &LeaderRequest<'_, i64, TopicPartition> =
                &|_, _| Box::pin(std::future::ready(Err(refused(code))));
            let began = Instant::now();
            ByLeader::in_cluster(&scenario.image, [first_of("t")].iter()).request(&kafka(&scenario), send).await;
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_exceeded_quota_and_a_deleted_topic_fail_at_once() {
        let mut scenario = Scenario::with_brokers(1);
        let without_topic = kafka(&scenario);
        scenario.create("t", &[1]);
        let send: &LeaderRequest<'_, i64, TopicPartition> =
            &|_, _| Box::pin(async { Err(refused(ErrorCode::ThrottlingQuotaExceeded)) });
        let id = first_of("t");
        let began = Instant::now();
        for (kafka, code) in [
            (kafka(&scenario), ErrorCode::ThrottlingQuotaExceeded),
            (without_topic, ErrorCode::UnknownTopicOrPartition),
        ] {
            let results = ByLeader::in_cluster(&scenario.image, [&id].into_iter()).request(&kafka, send).await;
            assert_eq!(results[&id], Err(refused(code)));
        }
        assert!(began.elapsed().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_or_missing_leader_fails_only_its_own_partitions() {
        let mut scenario = Scenario::with_brokers(3);
        for (topic, broker) in [("healthy", 1), ("silent", 2), ("offline", 3)] {
            scenario.create(topic, &[broker]);
        }
        scenario.kill(3);
        let ids = ["healthy", "silent", "offline", "deleted"].map(first_of);
        let send: &LeaderRequest<'_, i64, TopicPartition> = &|leader, led| {
            Box::pin(within(Duration::from_secs(1), async move {
                if leader == NodeId(2) {
                    std::future::pending::<()>().await;
                }
                Ok(led.into_iter().map(|id| (id, Ok(7))).collect::<PartitionResults<i64, _>>())
            }))
        };
        let results = ByLeader::in_cluster(&scenario.image, ids.iter()).view(&kafka(&scenario), send).await;
        let [healthy, silent, offline, deleted] = ids.map(|id| results.get(&id).cloned());
        assert!(matches!(healthy, Some(Ok(7))));
        assert!(matches!(silent, Some(Err(ClientError::Interrupted(_)))));
        assert_eq!(offline.unwrap().unwrap_err().kafka(), Some(ErrorCode::LeaderNotAvailable));
        assert!(deleted.is_none());
    }
}
