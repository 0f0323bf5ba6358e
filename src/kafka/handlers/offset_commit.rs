//! OffsetCommit (key 8). Topics come by name, or by id from version 10 on.

use super::Handlers;
use super::commit_outcomes::CommitOutcomes;
use super::context::RequestContext;
use super::groups::{shared, shared_option};
use rookery_coordinator::group::{CommittedPartition, CommittedTopic, OffsetCommitRequest as Commit, PartitionErrors};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_commit::{
    OffsetCommitRequestTopic, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use rookery_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use rookery_raft::ids::TopicId;
use rookery_raft::image::{MetadataImage, TopicImage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let version = context.version;
    let image = handlers.broker.image();
    let mut topics = Vec::with_capacity(request.topics.len());
    // As in Kafka, unknown partitions fail individually. The others go to the coordinator.
    for topic in &request.topics {
        if let Some(known) = find(&image, version, topic) {
            let partitions: Vec<_> = topic
                .partitions
                .iter()
                .filter(|p| known.partition(p.partition_index).is_some())
                .map(|p| CommittedPartition {
                    partition: p.partition_index,
                    offset: p.committed_offset,
                    leader_epoch: p.committed_leader_epoch,
                    metadata: p.committed_metadata.as_ref().map(shared).unwrap_or_default(),
                })
                .collect();
            if !partitions.is_empty() {
                topics.push(CommittedTopic { name: known.name.clone(), topic_id: known.id, partitions });
            }
        }
    }
    let result = if topics.is_empty() {
        Ok(Vec::new())
    } else {
        let commit = Commit {
            group_id: shared(&request.group_id),
            generation: request.generation_id_or_member_epoch,
            member_id: shared(&request.member_id),
            group_instance_id: shared_option(request.group_instance_id.as_ref()),
            retention_ms: Some(request.retention_time_ms).filter(|ms| *ms >= 0),
            knows_group_id_not_found: version >= 9,
            topics,
        };
        handlers.groups.offset_commit(commit, version).await
    };
    let mut response = build_response(&image, version, &request, result);
    send_classic_member_to_rebalance(handlers, &request, &mut response).await;
    response
}

/// Replaces UNKNOWN_TOPIC_OR_PARTITION with REBALANCE_IN_PROGRESS if the member should rejoin.
/// Java's classic consumer would stall on the former, and acts on the first error of a response.
/// The coordinator's `missing_partitions.rs` limits these replacements.
async fn send_classic_member_to_rebalance(
    handlers: &Handlers,
    request: &OffsetCommitRequest,
    response: &mut OffsetCommitResponse,
) {
    let is_unknown = |p: &OffsetCommitResponsePartition| p.error_code == ErrorCode::UnknownTopicOrPartition.code();
    let mut missing = BTreeMap::<_, BTreeSet<_>>::new();
    for topic in response.topics.iter().filter(|topic| topic.partitions.iter().any(is_unknown)) {
        let partitions = topic.partitions.iter().filter(|partition| is_unknown(partition));
        missing.entry(shared(&topic.name)).or_default().extend(partitions.map(|partition| partition.partition_index));
    }
    if missing.is_empty() || request.member_id.is_empty() {
        return;
    }
    if handlers.groups.should_rejoin(shared(&request.group_id), shared(&request.member_id), missing).await {
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for partition in partitions.filter(|partition| is_unknown(partition)) {
            partition.error_code = ErrorCode::RebalanceInProgress.code();
        }
    }
}

fn find<'a>(image: &'a MetadataImage, version: i16, topic: &OffsetCommitRequestTopic) -> Option<&'a Arc<TopicImage>> {
    if version >= TOPIC_IDS_FROM {
        image.topics.by_id(TopicId(topic.topic_id))
    } else {
        image.topics.by_name(&topic.name)
    }
}

fn build_response(
    image: &MetadataImage,
    version: i16,
    request: &OffsetCommitRequest,
    result: Result<PartitionErrors, ErrorCode>,
) -> OffsetCommitResponse {
    let outcomes = CommitOutcomes::new(result, version >= TOPIC_IDS_FROM);
    let topics = request.topics.iter().map(|topic| {
        let known = find(image, version, topic);
        OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|p| OffsetCommitResponsePartition {
                    partition_index: p.partition_index,
                    error_code: outcomes.code(known, p.partition_index),
                })
                .collect(),
        }
    });
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
