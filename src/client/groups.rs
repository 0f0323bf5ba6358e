//! The committed offsets and the deletion of one group: requests, and the content of responses.

use super::{ClientError, check};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use rookery_protocol::messages::{DeleteGroupsResponse, OffsetFetchRequest, OffsetFetchResponse};
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;

/// The last version of OffsetFetch and OffsetCommit that names topics; later ones use ids.
pub const NAMED_TOPICS_VERSION_MAX: i16 = 9;

/// Requests the group's offsets for all topics.
pub fn fetch_offsets(group: &str) -> OffsetFetchRequest {
    let group = OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    OffsetFetchRequest { groups: vec![group], ..Default::default() }
}

/// The offsets in a response to [`fetch_offsets`], or its first error.
pub fn committed(response: OffsetFetchResponse) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let group = response.groups.into_iter().next().ok_or_else(|| ClientError::nothing_said_of("the group"))?;
    check(group.error_code, None)?;
    let mut committed = BTreeMap::new();
    for topic in group.topics {
        topic.partitions.iter().try_for_each(|p| check(p.error_code, None))?;
        for p in topic.partitions.into_iter().filter(|p| p.committed_offset >= 0) {
            let partition = TopicPartition { topic: topic.name.as_str().into(), partition: p.partition_index };
            committed.insert(partition, p.committed_offset);
        }
    }
    Ok(committed)
}

/// The error in a response to the deletion of one group. A retry that finds no group succeeds,
/// because an earlier attempt may have deleted it.
#[doc(hidden)]
pub fn deleted(response: &DeleteGroupsResponse, is_retry: bool) -> Result<(), ClientError> {
    let result = response.results.first().ok_or_else(|| ClientError::nothing_said_of("the group"))?;
    if is_retry && result.error_code == ErrorCode::GroupIdNotFound.code() {
        return Ok(());
    }
    check(result.error_code, result.error_message.as_ref())
}
