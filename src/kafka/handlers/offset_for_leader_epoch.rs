//! OffsetForLeaderEpoch (key 23, KIP-320): the end offset of a leader epoch. Consumers use it to
//! detect log truncation.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use rookery_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let image = handlers.broker.image();
    let topics = request.topics.into_iter().map(|topic| {
        let id = image.topics.id_of(&topic.topic);
        OffsetForLeaderTopicResult {
            partitions: topic.partitions.iter().map(|p| partition(handlers, id, p)).collect(),
            topic: topic.topic,
        }
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() }
}

fn partition(handlers: &Handlers, topic_id: Option<TopicId>, requested: &OffsetForLeaderPartition) -> EpochEndOffset {
    let result = |error: i16, leader_epoch: i32, end_offset: i64| EpochEndOffset {
        error_code: error,
        partition: requested.partition,
        leader_epoch,
        end_offset,
    };
    let id = topic_id.map(|topic_id| TopicIdPartition { topic_id, partition: requested.partition });
    let Some(id) = id.filter(|id| handlers.broker.image().partition(*id).is_some()) else {
        return result(ErrorCode::UnknownTopicOrPartition.code(), -1, -1);
    };
    let Some(partition) = handlers.replicas.partition(id) else {
        return result(ErrorCode::NotLeaderOrFollower.code(), -1, -1);
    };
    match partition.epoch_end(LeaderEpoch(requested.current_leader_epoch), LeaderEpoch(requested.leader_epoch)) {
        Ok(Some(end)) => result(0, end.epoch.0, end.end_offset),
        Ok(None) => result(0, -1, -1),
        Err(error) => result(error.kafka_code(), -1, -1),
    }
}
