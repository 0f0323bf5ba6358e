//! ListOffsets (key 2): a partition's earliest or latest offset, or the offset for a timestamp.

use super::Handlers;
use super::context::RequestContext;
use futures_util::future::join_all;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use rookery_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use rookery_replica::{FoundOffset, IsolationLevel, OffsetSpec, ReplicaError, TierBoundary};
use std::time::Duration;
use tokio::time::timeout;

/// Versions 4 and above carry leader epochs.
const EPOCHS_FROM: i16 = 4;
/// Older versions do not know OFFSET_NOT_AVAILABLE (KIP-207).
const NOT_AVAILABLE_FROM: i16 = 5;
/// Bounds a lookup in a tiered topic if the request has no timeout (KIP-1075).
const TIERED_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let version = context.version;
    let isolation = IsolationLevel::from_wire(request.isolation_level);
    let max_wait =
        if request.timeout_ms > 0 { Duration::from_millis(request.timeout_ms as u64) } else { TIERED_TIMEOUT };
    let image = handlers.broker.image();
    let topics = request.topics.into_iter().map(|topic| {
        let id = image.topics.id_of(&topic.name);
        let max_wait = id.is_some_and(|id| image.is_tiered(id)).then_some(max_wait);
        async move {
            let partitions = topic.partitions.iter().map(|p| partition(handlers, version, isolation, max_wait, id, p));
            ListOffsetsTopicResponse { partitions: join_all(partitions).await, name: topic.name }
        }
    });
    ListOffsetsResponse { topics: join_all(topics).await, ..Default::default() }
}

async fn partition(
    handlers: &Handlers,
    version: i16,
    isolation: IsolationLevel,
    max_wait: Option<Duration>,
    topic_id: Option<TopicId>,
    asked: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let refused = |code: i16| ListOffsetsPartitionResponse {
        partition_index: asked.partition_index,
        error_code: code,
        ..Default::default()
    };
    let id = topic_id.map(|topic_id| TopicIdPartition { topic_id, partition: asked.partition_index });
    let Some(id) = id.filter(|id| handlers.broker.image().partition(*id).is_some()) else {
        return refused(ErrorCode::UnknownTopicOrPartition.code());
    };
    let spec = OffsetSpec::from_wire(asked.timestamp).filter(|spec| is_known_to(*spec, version, asked.timestamp));
    let Some(spec) = spec else { return refused(ErrorCode::UnsupportedVersion.code()) };
    let epoch = LeaderEpoch(asked.current_leader_epoch);
    let find = || handlers.replicas.find_offset_isolated(id, epoch, spec, isolation);
    let found = match (TierBoundary::from_wire(asked.timestamp), max_wait) {
        (Some(boundary), _) => match handlers.replicas.partition(id) {
            Some(replica) => replica.tier_boundary(epoch, boundary),
            None => Err(ReplicaError::NotLeaderOrFollower),
        },
        (None, Some(max_wait)) => timeout(max_wait, find()).await.unwrap_or(Err(ReplicaError::RequestTimedOut)),
        (None, None) => find().await,
    };
    match found {
        Ok(FoundOffset { offset, timestamp_ms, leader_epoch }) => ListOffsetsPartitionResponse {
            partition_index: asked.partition_index,
            timestamp: timestamp_ms,
            offset,
            leader_epoch: if version >= EPOCHS_FROM { leader_epoch.0 } else { -1 },
            ..Default::default()
        },
        Err(error) => refused(error_code(&error, version)),
    }
}

fn error_code(error: &ReplicaError, version: i16) -> i16 {
    match ErrorCode::from_code(error.kafka_code()) {
        Some(ErrorCode::OffsetNotAvailable) if version < NOT_AVAILABLE_FROM => ErrorCode::LeaderNotAvailable.code(),
        // The log was truncated during a search by time. librdkafka and Java's admin client would
        // not retry that code.
        Some(ErrorCode::OffsetOutOfRange) => ErrorCode::NotLeaderOrFollower.code(),
        _ => error.kafka_code(),
    }
}

/// Whether the version supports this special timestamp (KIP-734, KIP-405, KIP-1005, KIP-1023).
fn is_known_to(spec: OffsetSpec, version: i16, timestamp: i64) -> bool {
    match (spec, timestamp) {
        (OffsetSpec::MaxTimestamp, _) => version >= 7,
        (OffsetSpec::Earliest, -4) => version >= 8,
        (OffsetSpec::Tiered, -5) => version >= 9,
        (OffsetSpec::Tiered, _) => version >= 11,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_during_a_leader_change_gets_an_error_that_its_client_retries() {
        let truncated = rookery_storage::StorageError::OffsetOutOfRange { offset: 9, log_start: 0, log_end: 5 };
        assert_eq!(error_code(&truncated.into(), 5), ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(error_code(&ReplicaError::OffsetNotAvailable, 4), ErrorCode::LeaderNotAvailable.code());
        assert_eq!(error_code(&ReplicaError::OffsetNotAvailable, 5), ErrorCode::OffsetNotAvailable.code());
    }
}
