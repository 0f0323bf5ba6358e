//! DeleteRecords (key 21, KIP-107): deletes the records below an offset, on every replica.

use super::Handlers;
use super::context::RequestContext;
use super::request::bounded_timeout;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use rookery_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicIdPartition;
use rookery_replica::RecordsDeleted;
use std::collections::BTreeMap;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let image = handlers.broker.image();
    // As in Kafka, if a partition is listed more than once, its last offset applies.
    let mut requested: BTreeMap<SmolStr, BTreeMap<i32, i64>> = BTreeMap::new();
    for topic in request.topics {
        requested.entry(topic.name).or_default().extend(topic.partitions.iter().map(|p| (p.partition_index, p.offset)));
    }
    let mut deletions = Vec::new();
    let mut topics = Vec::with_capacity(requested.len());
    for (name, offsets) in requested {
        let known = image.topics.by_name(&name);
        let mut partitions = Vec::with_capacity(offsets.len());
        for (partition, offset) in offsets {
            let is_known = known.is_some_and(|topic| topic.partition(partition).is_some());
            let error = match known.filter(|_| is_known) {
                None => ErrorCode::UnknownTopicOrPartition,
                Some(_) if is_internal(&name) => ErrorCode::InvalidTopicException,
                Some(topic) => {
                    deletions.push((TopicIdPartition { topic_id: topic.id, partition }, offset));
                    ErrorCode::None
                }
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: partition,
                low_watermark: -1,
                error_code: error.code(),
            });
        }
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    let outcomes = handlers.replicas.delete_records(deletions, bounded_timeout(request.timeout_ms)).await;
    let begun = topics.iter_mut().flat_map(|topic| &mut topic.partitions).filter(|p| p.error_code == 0);
    for (result, RecordsDeleted { low_watermark, error }) in begun.zip(outcomes) {
        result.low_watermark = low_watermark;
        result.error_code = error.map_or(ErrorCode::None.code(), |error| error.kafka_code());
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}
