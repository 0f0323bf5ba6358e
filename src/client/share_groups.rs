//! The offsets of one share group: the requests, and the content of their responses.

use super::{ClientError, check};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use rookery_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use rookery_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
};
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;

/// The version of DescribeShareGroupOffsets without the lag, which needs no partition leader.
pub const WITHOUT_LAG: i16 = 0;
/// The version with the lag (KIP-1226).
pub const WITH_LAG: i16 = 1;
/// The group config that names the dead-letter topic (KIP-1191).
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// Starts the id of the share group that stores how far another group's dead letters have been
/// redriven (sent back for delivery).
pub const CURSOR_PREFIX: &str = "__redrive.";

/// A share group's progress in one partition. Both values are `None` until its start is decided.
#[derive(Debug, Clone, Copy)]
pub struct ShareProgress {
    /// The offset of the first unfinished record.
    pub start_offset: Option<i64>,
    /// The number of unfinished records.
    pub lag: Option<i64>,
}

/// The progress in each partition that a group consumes.
pub type ShareOffsets = BTreeMap<TopicPartition, Result<ShareProgress, ClientError>>;

/// Requests the group's offsets for all topics.
pub fn describe_offsets(group: &str) -> DescribeShareGroupOffsetsRequest {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
    DescribeShareGroupOffsetsRequest { groups: vec![group] }
}

/// The content of a response to [`describe_offsets`]; empty if there is no such share group.
pub fn described(response: DescribeShareGroupOffsetsResponse) -> Result<ShareOffsets, ClientError> {
    let group = response.groups.into_iter().next().ok_or_else(|| ClientError::omitted("the group"))?;
    if group.error_code != ErrorCode::GroupIdNotFound.code() {
        check(group.error_code, group.error_message.as_ref())?;
    }
    let known = |value: i64| (value >= 0).then_some(value);
    let mut offsets = ShareOffsets::new();
    for topic in group.topics {
        for p in topic.partitions {
            let id = TopicPartition { topic: topic.topic_name.as_str().into(), partition: p.partition_index };
            let progress = ShareProgress { start_offset: known(p.start_offset), lag: known(p.lag) };
            offsets.insert(id, check(p.error_code, p.error_message.as_ref()).map(|()| progress));
        }
    }
    Ok(offsets)
}

/// The start offsets that are decided, or the first error.
pub fn start_offsets(offsets: ShareOffsets) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let mut starts = BTreeMap::new();
    for (id, progress) in offsets {
        starts.extend(progress?.start_offset.map(|offset| (id, offset)));
    }
    Ok(starts)
}

/// The names of the topics, sorted.
pub fn topics(offsets: &ShareOffsets) -> Vec<String> {
    let mut topics: Vec<String> = offsets.keys().map(|id| id.topic.to_string()).collect();
    topics.dedup();
    topics
}

/// Sets the start offsets of a group without members, by partition. Creates a missing group.
pub fn alter_offsets(group: &str, topic: &str, offsets: &[(i32, i64)]) -> AlterShareGroupOffsetsRequest {
    let partitions = offsets.iter().map(|&(partition_index, start_offset)| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
    });
    let topic = AlterShareGroupOffsetsRequestTopic { topic_name: topic.into(), partitions: partitions.collect() };
    AlterShareGroupOffsetsRequest { group_id: group.into(), topics: vec![topic] }
}

/// The first error in a response to [`alter_offsets`].
pub fn altered(response: &AlterShareGroupOffsetsResponse) -> Result<(), ClientError> {
    check(response.error_code, response.error_message.as_ref())?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| check(partition.error_code, partition.error_message.as_ref()))
}
