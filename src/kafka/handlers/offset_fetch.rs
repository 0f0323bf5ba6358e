//! OffsetFetch (key 9): a group's committed offsets. Version 8 and above has several groups, and
//! version 10 and above names topics by id.
//!
//! A repeated partition of a group is returned once: its 4 bytes in the request can take 4,000 in
//! the response.
//!
//! After NOT_COORDINATOR, librdkafka finds the new coordinator but does not resend the request. Its
//! partitions stay assigned and unread until the next rebalance (librdkafka issue 5586). It does
//! retry after UNSTABLE_OFFSET_COMMIT. So a client that supports that code (`require_stable`,
//! KIP-447) gets it for each partition, in addition to the group's error. Other clients look only
//! at the group's error.
//!
//! For the same reason, a fetch without `require_stable` that waits for a mirror's offsets gets
//! COORDINATOR_LOAD_IN_PROGRESS for the group, and UNSTABLE_OFFSET_COMMIT for each partition.

use super::Handlers;
use super::authorization::in_handler::may_join_group;
use super::context::RequestContext;
use super::groups::{client_host, shared, shared_option, text};
use rookery_coordinator::group::{
    FetchTopic, FetchedOffsets, FetchedTopic, FetchingConsumer, FetchingMember, OffsetFetchRequest as FetchOffsets,
};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use rookery_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use rookery_protocol::topics::TRANSACTION_STATE_TOPIC;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// The first version with several groups in one request.
const BATCHED_FROM: i16 = 8;
/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

/// What earlier entries of the request have selected from one group.
#[derive(Default)]
struct Selection {
    everything: bool,
    partitions: BTreeMap<TopicName, BTreeSet<i32>>,
}

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let version = context.version;
    let image = handlers.broker.image();
    if version >= BATCHED_FROM {
        let mut groups = Vec::with_capacity(request.groups.len());
        let mut by_group = BTreeMap::<&SmolStr, Selection>::new();
        for group in &request.groups {
            let selected = by_group.entry(&group.group_id).or_default();
            // Only the first request for all topics of a group is served.
            if group.topics.is_some() || !std::mem::replace(&mut selected.everything, true) {
                let consumer = as_consumer(context, &image, &group.group_id);
                groups
                    .push(fetch(handlers, &image, version, consumer, (group, selected), request.require_stable).await);
            }
        }
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    let topics =
        request.topics.map(|topics| {
            let renamed = |t: rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic| {
                OffsetFetchRequestTopics { name: t.name, partition_indexes: t.partition_indexes, ..Default::default() }
            };
            topics.into_iter().map(renamed).collect()
        });
    let group = OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() };
    let consumer = as_consumer(context, &image, &group.group_id);
    single(
        fetch(handlers, &image, version, consumer, (&group, &mut Selection::default()), request.require_stable).await,
    )
}

/// The sender, unless it may only monitor the group. A monitor can have a member's client id.
fn as_consumer(context: &RequestContext, image: &MetadataImage, group: &str) -> Option<FetchingConsumer> {
    may_join_group(context, image, group)
        .then(|| FetchingConsumer { client_id: context.client_id(), client_host: client_host(&context.connection) })
}

/// Converts one group's result to a response of a version below 8.
fn single(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|p| OffsetFetchResponsePartition {
                partition_index: p.partition_index,
                committed_offset: p.committed_offset,
                committed_leader_epoch: p.committed_leader_epoch,
                metadata: p.metadata,
                error_code: p.error_code,
            })
            .collect(),
    });
    OffsetFetchResponse { topics: topics.collect(), error_code: group.error_code, ..Default::default() }
}

async fn fetch(
    handlers: &Handlers,
    image: &MetadataImage,
    version: i16,
    consumer: Option<FetchingConsumer>,
    (group, selected): (&OffsetFetchRequestGroup, &mut Selection),
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let mut requested: Option<Vec<FetchTopic>> =
        group.topics.as_ref().map(|topics| topics.iter().filter_map(|t| known_topic(image, version, t)).collect());
    for FetchTopic { name, partitions, .. } in requested.iter_mut().flatten() {
        let seen = selected.partitions.entry(name.clone()).or_default();
        partitions.retain(|partition| seen.insert(*partition));
    }
    let request = FetchOffsets { group_id: shared(&group.group_id), topics: requested, require_stable };
    let mut response = OffsetFetchResponseGroup { group_id: group.group_id.clone(), ..Default::default() };
    let member = FetchingMember { id: shared_option(group.member_id.as_ref()), epoch: group.member_epoch, consumer };
    let uses_transactions = image.topics.by_name(TRANSACTION_STATE_TOPIC).is_some();
    match handlers.groups.offset_fetch(request, member, uses_transactions).await {
        Ok(offsets) => response.topics = found(image, version, offsets),
        Err(error) => {
            let waits_for_mirror = error == ErrorCode::UnstableOffsetCommit;
            response.error_code = if waits_for_mirror { ErrorCode::CoordinatorLoadInProgress } else { error }.code();
            let of_partitions = match error {
                // These versions have error codes only for partitions.
                _ if version < 2 => response.error_code,
                ErrorCode::NotCoordinator if require_stable => ErrorCode::UnstableOffsetCommit.code(),
                _ if waits_for_mirror => error.code(),
                _ => return response,
            };
            response.topics = group.topics.iter().flatten().map(|t| missing(t, of_partitions)).collect();
            return response;
        }
    }
    if version >= TOPIC_IDS_FROM {
        let unknown = group.topics.iter().flatten().filter(|t| image.topics.by_id(TopicId(t.topic_id)).is_none());
        response.topics.extend(unknown.map(|t| missing(t, ErrorCode::UnknownTopicId.code())));
    }
    response
}

/// The topic in the coordinator's form; `None` for an unknown topic id.
fn known_topic(image: &MetadataImage, version: i16, topic: &OffsetFetchRequestTopics) -> Option<FetchTopic> {
    let (name, topic_id) = if version >= TOPIC_IDS_FROM {
        let known = image.topics.by_id(TopicId(topic.topic_id))?;
        (known.name.clone(), known.id)
    } else {
        (shared(&topic.name), image.topics.id_of(&topic.name).unwrap_or_default())
    };
    Some(FetchTopic { name, topic_id, partitions: topic.partition_indexes.clone() })
}

fn found(image: &MetadataImage, version: i16, offsets: FetchedOffsets) -> Vec<OffsetFetchResponseTopics> {
    let FetchedOffsets { topics, unstable } = offsets;
    let convert = |topic: FetchedTopic| {
        // A deleted topic has no id, so versions that name topics by id omit its offsets.
        let id = image.topics.id_of(&topic.name).unwrap_or_default();
        if version >= TOPIC_IDS_FROM && id == TopicId::NONE {
            return None;
        }
        let partitions = topic.partitions.iter().map(|p| OffsetFetchResponsePartitions {
            partition_index: p.partition,
            committed_offset: p.offset,
            committed_leader_epoch: p.leader_epoch,
            metadata: Some(text(&p.metadata)),
            error_code: if unstable.contains(&(topic.name.clone(), p.partition)) {
                ErrorCode::UnstableOffsetCommit.code()
            } else {
                0
            },
        });
        Some(OffsetFetchResponseTopics {
            name: SmolStr::new(&topic.name),
            topic_id: id.0,
            partitions: partitions.collect(),
        })
    };
    topics.into_iter().filter_map(convert).collect()
}

fn missing(topic: &OffsetFetchRequestTopics, error_code: i16) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|index| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        error_code,
        ..Default::default()
    });
    OffsetFetchResponseTopics { name: topic.name.clone(), topic_id: topic.topic_id, partitions: partitions.collect() }
}
