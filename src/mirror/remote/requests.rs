//! A mirror's requests for many partitions, groups or topics, batched by broker. Each returned map
//! has a result for every item.

use super::{PartitionLeader, Remote, Target};
use crate::error::MirrorError;
use futures_util::future::join_all;
use rookery_client::{ClientError, EARLIEST, IsolationLevel, LATEST, NAMED_TOPICS_VERSION_MAX, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use rookery_protocol::messages::{
    DescribeConfigsRequest, FetchRequest, FindCoordinatorRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
};
use rookery_raft::ids::{TopicName, TopicPartition};
use rookery_raft::record::ConfigResourceType;
use std::collections::{BTreeMap, BTreeSet};

/// The size of a fetch. A larger first batch is returned whole.
const FETCH_BYTES: i32 = 1 << 20;
const NAMES_PER_REQUEST: usize = 500;
/// The first version of FindCoordinator with several keys (KIP-699).
const BATCHED_COORDINATORS: i16 = 4;

type Results<K, V> = BTreeMap<K, Result<V, MirrorError>>;
/// The partitions of one leader by topic, each with its leader epoch.
type LeaderPartitions = BTreeMap<TopicName, BTreeMap<i32, i32>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetKind {
    Start,
    HighWatermark,
    LastStable,
    /// Includes the records that only the leader has.
    LogEnd,
    /// The first record with at least this timestamp in milliseconds, or -1 if there is none.
    Since(i64),
}

impl Remote {
    /// Reads the current leaders, and then the offsets. Only [`OffsetKind::Since`] can be negative.
    pub async fn offsets(&self, partitions: &[TopicPartition], kind: OffsetKind) -> Results<TopicPartition, i64> {
        let topics: BTreeSet<String> = partitions.iter().map(|partition| partition.topic.to_string()).collect();
        if !topics.is_empty()
            && let Err(error) = self.metadata(Some(&Vec::from_iter(topics))).await
        {
            return complete(partitions, Err(error));
        }
        self.offsets_at_known_leaders(partitions, kind).await
    }

    /// Like [`Self::offsets`], for a caller that has just read these topics' metadata by name.
    pub async fn offsets_at_known_leaders(
        &self,
        partitions: &[TopicPartition],
        kind: OffsetKind,
    ) -> Results<TopicPartition, i64> {
        let mut results = Results::new();
        let mut by_leader: BTreeMap<i32, LeaderPartitions> = BTreeMap::new();
        for partition in partitions {
            match self.known_leader(partition) {
                Ok(PartitionLeader { id, epoch }) => {
                    let topic = by_leader.entry(id).or_default().entry(partition.topic.clone());
                    topic.or_default().insert(partition.partition, epoch);
                }
                Err(error) => {
                    results.insert(partition.clone(), Err(error));
                }
            }
        }
        let requests: Vec<_> =
            by_leader.into_iter().map(|(id, leader_partitions)| self.offsets_at(id, leader_partitions, kind)).collect();
        results.extend(join_all(requests).await.into_iter().flatten());
        results
    }

    async fn offsets_at(
        &self,
        leader: i32,
        leader_partitions: LeaderPartitions,
        kind: OffsetKind,
    ) -> Results<TopicPartition, i64> {
        let mut found = Results::new();
        let mut add = |topic: &str, partition: i32, code: i16, offset: i64| {
            let is_missing = offset < 0 && !matches!(kind, OffsetKind::Since(_));
            let code = if code == 0 && is_missing { ErrorCode::OffsetNotAvailable.code() } else { code };
            found.insert(TopicPartition { topic: topic.into(), partition }, checked(code, None, offset));
        };
        let sent = if kind == OffsetKind::LogEnd {
            self.node(leader, &log_ends_request(&leader_partitions), i16::MAX).await.map(|response| {
                for topic in &response.topics {
                    topic.partitions.iter().for_each(|p| add(&topic.topic, p.partition, p.error_code, p.end_offset));
                }
            })
        } else {
            self.node(leader, &list_offsets_request(&leader_partitions, kind), i16::MAX).await.map(|response| {
                for topic in &response.topics {
                    topic.partitions.iter().for_each(|p| add(&topic.name, p.partition_index, p.error_code, p.offset));
                }
            })
        };
        let mut requested = Vec::new();
        for (topic, epochs) in &leader_partitions {
            requested.extend(epochs.keys().map(|&partition| TopicPartition { topic: topic.clone(), partition }));
        }
        complete(&requested, sent.map(|()| found))
    }

    /// Reads about 1 MiB without waiting for new records. The last batch may be incomplete. The
    /// caller reserves the memory for what it keeps.
    pub async fn fetch(
        &self,
        partition: &TopicPartition,
        offset: i64,
        isolation: IsolationLevel,
    ) -> Result<PartitionData, MirrorError> {
        let leader = self.leader(partition).await?;
        let fetch_partition = FetchPartition {
            partition: partition.partition,
            current_leader_epoch: leader.epoch,
            fetch_offset: offset,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: SmolStr::new(&partition.topic),
            partitions: vec![fetch_partition],
            ..Default::default()
        };
        let request = FetchRequest {
            max_bytes: FETCH_BYTES,
            isolation_level: isolation as i8,
            topics: vec![topic],
            ..Default::default()
        };
        let fetched = self.node(leader.id, &request, NAMED_TOPICS_VERSION_MAX).await.and_then(|response| {
            check(response.error_code, None)?;
            let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            let data = data.ok_or_else(|| ClientError::omitted(partition))?;
            checked(data.error_code, None, data)
        });
        if let (Err(_), Target::Source(source)) = (&fetched, &self.0) {
            source.forget_leader(partition);
        }
        fetched
    }

    /// The broker id of each group's coordinator. Either cluster creates its offsets topic if that
    /// is missing.
    pub async fn coordinators(&self, groups: &[String]) -> Results<String, i32> {
        if groups.is_empty() {
            return Results::new();
        }
        match &self.0 {
            Target::Source(_) => complete(groups, self.find_coordinators(groups).await),
            Target::Local(local) => local.coordinators(groups).await,
        }
    }

    async fn find_coordinators(&self, groups: &[String]) -> Result<Results<String, i32>, MirrorError> {
        let mut found = Results::new();
        if self.version::<FindCoordinatorRequest>(None).await? < Some(BATCHED_COORDINATORS) {
            for group in groups {
                let response = self.any(&FindCoordinatorRequest { key: group.into(), ..Default::default() }).await?;
                found.insert(group.clone(), checked(response.error_code, None, response.node_id));
            }
            return Ok(found);
        }
        for chunk in groups.chunks(NAMES_PER_REQUEST) {
            let coordinator_keys = chunk.iter().map(SmolStr::new).collect();
            let response = self.any(&FindCoordinatorRequest { coordinator_keys, ..Default::default() }).await?;
            for coordinator in response.coordinators.into_iter().take(chunk.len()) {
                found.insert(coordinator.key.to_string(), checked(coordinator.error_code, None, coordinator.node_id));
            }
        }
        Ok(found)
    }

    /// The effective configs of each topic, without synonyms.
    pub async fn topic_configs(&self, names: &[String]) -> Results<String, Vec<DescribeConfigsResourceResult>> {
        let mut found = Results::new();
        for chunk in names.chunks(NAMES_PER_REQUEST) {
            let response = match self.any(&configs_request(chunk)).await {
                Ok(response) => response,
                Err(error) => return complete(names, Err(error)),
            };
            for result in response.results.into_iter().take(chunk.len()) {
                let configs = checked(result.error_code, result.error_message.as_ref(), result.configs);
                found.insert(result.resource_name.to_string(), configs);
            }
        }
        complete(names, Ok(found))
    }
}

fn checked<T>(code: i16, message: Option<&SmolStr>, value: T) -> Result<T, MirrorError> {
    check(code, message)?;
    Ok(value)
}

/// Exactly one result for each key, whatever the response contains.
fn complete<K: Ord + Clone, V>(keys: &[K], mut found: Result<Results<K, V>, MirrorError>) -> Results<K, V> {
    let mut results = Results::new();
    for key in keys {
        results.entry(key.clone()).or_insert_with(|| match &mut found {
            Ok(found) => found.remove(key).unwrap_or_else(|| Err(ClientError::omitted("it").into())),
            Err(error) => Err(error.clone()),
        });
    }
    results
}

fn list_offsets_request(leader_partitions: &LeaderPartitions, kind: OffsetKind) -> ListOffsetsRequest {
    let timestamp = match kind {
        OffsetKind::Start => EARLIEST,
        OffsetKind::Since(timestamp) => timestamp,
        _ => LATEST,
    };
    let topics = leader_partitions.iter().map(|(name, epochs)| {
        let partitions = epochs.iter().map(|(&partition_index, &current_leader_epoch)| ListOffsetsPartition {
            partition_index,
            current_leader_epoch,
            timestamp,
        });
        ListOffsetsTopic { name: SmolStr::new(name), partitions: partitions.collect() }
    });
    let isolation_level = i8::from(kind == OffsetKind::LastStable);
    ListOffsetsRequest { replica_id: -1, isolation_level, topics: topics.collect(), ..Default::default() }
}

/// Requests the log ends, as the ends of the current leader epochs.
fn log_ends_request(leader_partitions: &LeaderPartitions) -> OffsetForLeaderEpochRequest {
    let topics = leader_partitions.iter().map(|(name, epochs)| {
        let partitions = epochs.iter().map(|(&partition, &epoch)| OffsetForLeaderPartition {
            partition,
            current_leader_epoch: epoch,
            leader_epoch: epoch,
        });
        OffsetForLeaderTopic { topic: SmolStr::new(name), partitions: partitions.collect() }
    });
    OffsetForLeaderEpochRequest { replica_id: -1, topics: topics.collect() }
}

fn configs_request(names: &[String]) -> DescribeConfigsRequest {
    let resources = names.iter().map(|name| DescribeConfigsResource {
        resource_type: ConfigResourceType::Topic as i8,
        resource_name: SmolStr::new(name),
        configuration_keys: None,
    });
    DescribeConfigsRequest { resources: resources.collect(), ..Default::default() }
}
