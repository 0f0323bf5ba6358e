//! The committed offsets and the deletion of one group: requests, and the content of responses.

use super::retry::Repeat;
use super::{ClientError, check};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use rookery_protocol::messages::{DeleteGroupsResponse, OffsetFetchRequest, OffsetFetchResponse};
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// The last version of OffsetFetch and OffsetCommit that names topics; later ones use ids.
pub const NAMED_TOPICS_VERSION_MAX: i16 = 9;

/// Requests the group's offsets for all topics.
pub fn fetch_offsets(group: &str) -> OffsetFetchRequest {
    let group = OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    OffsetFetchRequest { groups: vec![group], ..Default::default() }
}

/// The offsets in a response to [`fetch_offsets`], or its first error.
pub fn committed(response: OffsetFetchResponse) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let group = response.groups.into_iter().next().ok_or_else(|| ClientError::omitted("the group"))?;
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

/// The attempts to delete one group.
#[derive(Default)]
pub struct GroupDeletion {
    may_be_applied: AtomicBool,
}

impl GroupDeletion {
    /// The result of an attempt. A missing group is a success only after an attempt with an unknown
    /// outcome, which may have deleted it.
    pub fn result(&self, response: Result<DeleteGroupsResponse, ClientError>) -> Result<(), ClientError> {
        let checked = response.and_then(|response| {
            let result = response.results.first().ok_or_else(|| ClientError::omitted("the group"))?;
            check(result.error_code, result.error_message.as_ref())
        });
        let Err(error) = checked else { return Ok(()) };
        let topic_exists = false;
        let is_unknown = !Repeat::IfNotApplied.allows(&error, topic_exists);
        let may_be_applied = self.may_be_applied.fetch_or(is_unknown, Ordering::Relaxed);
        if may_be_applied && error.kafka() == Some(ErrorCode::GroupIdNotFound) { Ok(()) } else { Err(error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_group_counts_as_deleted_only_after_an_unknown_outcome() {
        let refused = |code: ErrorCode| check(code.code(), None).unwrap_err();
        for (earlier, is_deleted) in [
            (refused(ErrorCode::CoordinatorLoadInProgress), false),
            (ClientError::Unreachable(String::new()), false),
            (refused(ErrorCode::NotCoordinator), true),
            (ClientError::Interrupted(String::new()), true),
        ] {
            let deletion = GroupDeletion::default();
            assert_eq!(deletion.result(Err(earlier.clone())), Err(earlier));
            assert_eq!(deletion.result(Err(refused(ErrorCode::GroupIdNotFound))).is_ok(), is_deleted);
        }
    }
}
