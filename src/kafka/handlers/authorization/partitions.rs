//! Authorizes the APIs that inspect or truncate partitions.

use super::caller::Caller;
use super::{Ruling, message, take_denied};
use rookery_protocol::messages::delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use rookery_protocol::messages::describe_producers::{PartitionResponse, TopicResponse};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use rookery_protocol::messages::offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderTopicResult};
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation::{ClusterAction, Delete, Describe, Read};
use rookery_security::acl::Action;

pub(super) fn list_offsets(caller: &Caller<'_>, request: &mut ListOffsetsRequest) -> Ruling<ListOffsetsResponse> {
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Describe, &topic.name))?;
        let partitions = topic.partitions.iter().map(|partition| ListOffsetsPartitionResponse {
            partition_index: partition.partition_index,
            error_code,
            ..Default::default()
        });
        Some(ListOffsetsTopicResponse { name: topic.name.clone(), partitions: partitions.collect() })
    });
    Ruling::append(denied, |response| &mut response.topics)
}

pub(super) fn offset_for_leader_epoch(
    caller: &Caller<'_>,
    request: &mut OffsetForLeaderEpochRequest,
) -> Ruling<OffsetForLeaderEpochResponse> {
    if caller.has_on_cluster(ClusterAction) {
        return Ruling::Proceed;
    }
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Describe, &topic.topic))?;
        let partitions = topic.partitions.iter().map(|partition| EpochEndOffset {
            partition: partition.partition,
            error_code,
            ..Default::default()
        });
        Some(OffsetForLeaderTopicResult { topic: topic.topic.clone(), partitions: partitions.collect() })
    });
    Ruling::append(denied, |response| &mut response.topics)
}

pub(super) fn describe_producers(
    caller: &Caller<'_>,
    request: &mut DescribeProducersRequest,
) -> Ruling<DescribeProducersResponse> {
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Read, &topic.name))?;
        let partitions = topic.partition_indexes.iter().map(|&partition_index| PartitionResponse {
            partition_index,
            error_code,
            error_message: message(error_code),
            ..Default::default()
        });
        Some(TopicResponse { name: topic.name.clone(), partitions: partitions.collect() })
    });
    Ruling::append(denied, |response| &mut response.topics)
}

pub(super) fn delete_records(caller: &Caller<'_>, request: &mut DeleteRecordsRequest) -> Ruling<DeleteRecordsResponse> {
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Delete, &topic.name))?;
        let partitions = topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
            partition_index: partition.partition_index,
            low_watermark: -1,
            error_code,
        });
        Some(DeleteRecordsTopicResult { name: topic.name.clone(), partitions: partitions.collect() })
    });
    Ruling::append(denied, |response| &mut response.topics)
}
