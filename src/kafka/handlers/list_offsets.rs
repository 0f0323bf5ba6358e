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
use rookery_raft::image::MetadataImage;
use rookery_replica::{FoundOffset, IsolationLevel, OffsetSpec, ReplicaError, TierBoundary, TimeSearch};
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
    let mut searches = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let topic_id = image.topics.id_of(&topic.name);
        let max_wait = topic_id.is_some_and(|id| image.is_tiered(id)).then_some(max_wait);
        let mut lookups = Vec::with_capacity(topic.partitions.len());
        for requested in topic.partitions {
            let mut lookup =
                Lookup { target: target(&image, version, topic_id, &requested), requested, max_wait, search: None };
            if let Some(search) = lookup.local_search() {
                lookup.search = Some(searches.len());
                searches.push(search);
            }
            lookups.push(lookup);
        }
        topics.push((topic.name, lookups));
    }
    let searched = &handlers.replicas.search_local_logs(&searches, isolation).await;
    let topics = topics.into_iter().map(|(name, lookups)| async move {
        let partitions = lookups.into_iter().map(|lookup| {
            let found = lookup.search.and_then(|index| searched[index].clone());
            partition(handlers, version, isolation, lookup, found)
        });
        ListOffsetsTopicResponse { partitions: join_all(partitions).await, name }
    });
    ListOffsetsResponse { topics: join_all(topics).await, ..Default::default() }
}

/// One partition of a request.
struct Lookup {
    requested: ListOffsetsPartition,
    target: Result<(TopicIdPartition, OffsetSpec), ErrorCode>,
    /// Set for a tiered topic.
    max_wait: Option<Duration>,
    /// Its index in the batch of searches by time that `search_local_logs` runs.
    search: Option<usize>,
}

impl Lookup {
    /// The search to add to that batch, if this is a lookup by time. A search in a tiered topic
    /// runs on its own, because it has a timeout.
    fn local_search(&self) -> Option<TimeSearch> {
        let (id, spec) = self.target.ok().filter(|_| self.max_wait.is_none())?;
        let current_leader_epoch = LeaderEpoch(self.requested.current_leader_epoch);
        let is_by_time = matches!(spec, OffsetSpec::Timestamp(_) | OffsetSpec::MaxTimestamp);
        is_by_time.then_some(TimeSearch { id, current_leader_epoch, spec })
    }
}

fn target(
    image: &MetadataImage,
    version: i16,
    topic_id: Option<TopicId>,
    requested: &ListOffsetsPartition,
) -> Result<(TopicIdPartition, OffsetSpec), ErrorCode> {
    let id = topic_id.map(|topic_id| TopicIdPartition { topic_id, partition: requested.partition_index });
    let id = id.filter(|id| image.partition(*id).is_some()).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let spec =
        OffsetSpec::from_wire(requested.timestamp).filter(|spec| is_supported(*spec, version, requested.timestamp));
    Ok((id, spec.ok_or(ErrorCode::UnsupportedVersion)?))
}

/// The response for one partition. `searched` is its result from the batch of searches, if any.
async fn partition(
    handlers: &Handlers,
    version: i16,
    isolation: IsolationLevel,
    Lookup { requested, target, max_wait, .. }: Lookup,
    searched: Option<Result<FoundOffset, ReplicaError>>,
) -> ListOffsetsPartitionResponse {
    let partition_index = requested.partition_index;
    let refused = |error_code: i16| ListOffsetsPartitionResponse { partition_index, error_code, ..Default::default() };
    let (id, spec) = match target {
        Ok(target) => target,
        Err(error) => return refused(error.code()),
    };
    let epoch = LeaderEpoch(requested.current_leader_epoch);
    let find = || handlers.replicas.find_offset(id, epoch, spec, isolation);
    let found = match (searched, TierBoundary::from_wire(requested.timestamp), max_wait) {
        (Some(found), ..) => found,
        (None, Some(boundary), _) => match handlers.replicas.partition(id) {
            Some(replica) => replica.tier_boundary(epoch, boundary),
            None => Err(ReplicaError::NotLeaderOrFollower),
        },
        (None, None, Some(max_wait)) => timeout(max_wait, find()).await.unwrap_or(Err(ReplicaError::RequestTimedOut)),
        (None, None, None) => find().await,
    };
    match found {
        Ok(FoundOffset { offset, timestamp_ms, leader_epoch }) => ListOffsetsPartitionResponse {
            partition_index,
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
fn is_supported(spec: OffsetSpec, version: i16, timestamp: i64) -> bool {
    // -4 is the earliest local offset, -5 the latest tiered one, and -6 the earliest pending
    // upload.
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
