//! DescribeProducers (key 61, KIP-664): a partition's producers, as this broker's replica knows
//! them.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_producers::{PartitionResponse, ProducerState, TopicResponse};
use rookery_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::TopicImage;
use rookery_replica::Role;
use rookery_storage::producer_state::ProducerEntry;
use std::collections::{BTreeMap, BTreeSet};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let image = handlers.broker.image();
    // Skip repeated partitions: each costs a few bytes, but adds many producers to the response.
    let mut requested: BTreeMap<SmolStr, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics {
        requested.entry(topic.name).or_default().extend(topic.partition_indexes);
    }
    let topics = requested.into_iter().map(|(name, partitions)| {
        let topic = match image.topics.by_name(&name) {
            _ if !is_legal_topic_name(&name) => Err(ErrorCode::InvalidTopicException),
            None => Err(ErrorCode::UnknownTopicOrPartition),
            Some(topic) => Ok(topic),
        };
        let partitions = partitions.into_iter().map(|partition| match &topic {
            Ok(topic) => of_partition(handlers, topic, partition),
            Err(error) => refused(partition, *error),
        });
        TopicResponse { partitions: partitions.collect(), name }
    });
    DescribeProducersResponse { topics: topics.collect(), ..Default::default() }
}

fn of_partition(handlers: &Handlers, topic: &TopicImage, partition: i32) -> PartitionResponse {
    if topic.partition(partition).is_none() {
        return refused(partition, ErrorCode::UnknownTopicOrPartition);
    }
    let replica = handlers.replicas.partition(TopicIdPartition { topic_id: topic.id, partition });
    // As in Kafka, followers respond too, so that an operator who looks for a hanging transaction
    // can compare the replicas.
    let Some(replica) = replica.filter(|replica| !matches!(replica.role(), (Role::Offline, _))) else {
        return refused(partition, ErrorCode::NotLeaderOrFollower);
    };
    let producers = replica.log().producers();
    let active = producers.producers().iter().map(|(id, entry)| state(*id, entry, producers.coordinator_epoch(*id)));
    PartitionResponse {
        partition_index: partition,
        error_message: None,
        active_producers: active.collect(),
        ..Default::default()
    }
}

fn state(producer_id: i64, entry: &ProducerEntry, coordinator_epoch: i32) -> ProducerState {
    let last = entry.batches.back();
    ProducerState {
        producer_id,
        producer_epoch: entry.epoch.into(),
        last_sequence: last.map_or(-1, |batch| batch.last_sequence),
        // Markers and transactional offset commits are not among the remembered batches.
        last_timestamp: last.map_or(entry.last_seen_ms, |batch| batch.timestamp),
        coordinator_epoch,
        current_txn_start_offset: entry.transaction_first_offset.unwrap_or(-1),
    }
}

fn refused(partition_index: i32, error: ErrorCode) -> PartitionResponse {
    let error_message = Some(SmolStr::new(error.message()));
    PartitionResponse { partition_index, error_code: error.code(), error_message, ..Default::default() }
}
