//! Authorizes requests for group offsets. Each needs a right on the group and one on the topic.

use super::caller::Caller;
use super::{Ruling, message, take_denied};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use rookery_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic;
use rookery_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use rookery_protocol::messages::offset_commit::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use rookery_protocol::messages::offset_delete::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use rookery_protocol::messages::offset_fetch::{
    OffsetFetchRequestTopic, OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation::{Delete, Describe, Read};
use rookery_replica::NamedTopic;
use rookery_security::acl::Action;
use std::collections::BTreeMap;
use std::collections::BTreeSet;

/// The first version of OffsetFetch with several groups in one request.
const BATCHED_FROM: i16 = 8;
/// The first version of OffsetCommit and OffsetFetch that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

pub(super) fn offset_commit(caller: &Caller<'_>, request: &mut OffsetCommitRequest) -> Ruling<OffsetCommitResponse> {
    let group_error = caller.denial(Action::group(Read, &request.group_id));
    let denied = take_denied(&mut request.topics, |topic| {
        let named = NamedTopic::new(caller.version >= TOPIC_IDS_FROM, &topic.name, topic.topic_id);
        let error_code = group_error.or_else(|| caller.topic_denial(Read, &named))?;
        let partitions = topic
            .partitions
            .iter()
            .map(|partition| OffsetCommitResponsePartition { partition_index: partition.partition_index, error_code });
        Some(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        })
    });
    match group_error {
        Some(_) => Ruling::Refuse(OffsetCommitResponse { topics: denied, ..Default::default() }),
        None => Ruling::append(denied, |response| &mut response.topics),
    }
}

pub(super) fn offset_fetch(caller: &Caller<'_>, request: &mut OffsetFetchRequest) -> Ruling<OffsetFetchResponse> {
    if caller.version < BATCHED_FROM {
        return offset_fetch_of_one_group(caller, request);
    }
    let denied_groups = take_denied(&mut request.groups, |group| {
        let error_code = caller.denial(Action::group(Describe, &group.group_id))?;
        Some(OffsetFetchResponseGroup { group_id: group.group_id.clone(), error_code, topics: Vec::new() })
    });
    let mut hidden = HiddenTopics::new();
    for group in &mut request.groups {
        hidden.take(&group.group_id, group.topics.as_mut(), |topic| {
            let named = NamedTopic::new(caller.version >= TOPIC_IDS_FROM, &topic.name, topic.topic_id);
            let error_code = caller.topic_denial(Describe, &named)?;
            let partitions = topic.partition_indexes.iter().map(|&partition_index| OffsetFetchResponsePartitions {
                partition_index,
                committed_offset: -1,
                error_code,
                ..Default::default()
            });
            Some(OffsetFetchResponseTopics {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            })
        });
    }
    Ruling::amend(move |caller, response: &mut OffsetFetchResponse| {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            hidden.amend(&group.group_id, &mut group.topics, |topic| caller.sees_topic(&topic.name));
        }
        response.groups.extend(denied_groups);
    })
}

fn offset_fetch_of_one_group(caller: &Caller<'_>, request: &mut OffsetFetchRequest) -> Ruling<OffsetFetchResponse> {
    let refusal = |topic: &OffsetFetchRequestTopic, error_code| {
        let partitions = topic.partition_indexes.iter().map(|&partition_index| OffsetFetchResponsePartition {
            partition_index,
            committed_offset: -1,
            error_code,
            ..Default::default()
        });
        OffsetFetchResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
    };
    if let Some(error_code) = caller.denial(Action::group(Describe, &request.group_id)) {
        // Version 1 has error codes only for partitions.
        let topics = request.topics.iter().flatten().filter(|_| caller.version < 2);
        let topics = topics.map(|topic| refusal(topic, error_code)).collect();
        return Ruling::Refuse(OffsetFetchResponse { error_code, topics, ..Default::default() });
    }
    let Some(topics) = &mut request.topics else {
        return Ruling::amend(|caller, response: &mut OffsetFetchResponse| {
            response.topics.retain(|topic| caller.sees_topic(&topic.name));
        });
    };
    let denied =
        take_denied(topics, |topic| Some(refusal(topic, caller.denial(Action::topic(Describe, &topic.name))?)));
    Ruling::append(denied, |response| &mut response.topics)
}

pub(super) fn offset_delete(caller: &Caller<'_>, request: &mut OffsetDeleteRequest) -> Ruling<OffsetDeleteResponse> {
    if let Some(error_code) = caller.denial(Action::group(Delete, &request.group_id)) {
        return Ruling::Refuse(OffsetDeleteResponse { error_code, ..Default::default() });
    }
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Read, &topic.name))?;
        let partitions = topic
            .partitions
            .iter()
            .map(|partition| OffsetDeleteResponsePartition { partition_index: partition.partition_index, error_code });
        Some(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() })
    });
    Ruling::append(denied, |response| &mut response.topics)
}

pub(super) fn describe_share_group_offsets(
    caller: &Caller<'_>,
    request: &mut DescribeShareGroupOffsetsRequest,
) -> Ruling<DescribeShareGroupOffsetsResponse> {
    let denied_groups = take_denied(&mut request.groups, |group| {
        let error_code = caller.denial(Action::group(Describe, &group.group_id))?;
        Some(DescribeShareGroupOffsetsResponseGroup {
            group_id: group.group_id.clone(),
            error_code,
            error_message: message(error_code),
            ..Default::default()
        })
    });
    let mut hidden = HiddenTopics::new();
    for group in &mut request.groups {
        hidden.take(&group.group_id, group.topics.as_mut(), |topic| {
            let error_code = caller.denial(Action::topic(Describe, &topic.topic_name))?;
            let partitions =
                topic.partitions.iter().map(|&partition_index| DescribeShareGroupOffsetsResponsePartition {
                    partition_index,
                    start_offset: -1,
                    error_code,
                    error_message: message(error_code),
                    ..Default::default()
                });
            Some(DescribeShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            })
        });
    }
    Ruling::amend(move |caller, response: &mut DescribeShareGroupOffsetsResponse| {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            hidden.amend(&group.group_id, &mut group.topics, |topic| caller.sees_topic(&topic.topic_name));
        }
        response.groups.extend(denied_groups);
    })
}

pub(super) fn alter_share_group_offsets(
    caller: &Caller<'_>,
    request: &mut AlterShareGroupOffsetsRequest,
) -> Ruling<AlterShareGroupOffsetsResponse> {
    if let Some(error_code) = caller.denial(Action::group(Read, &request.group_id)) {
        return Ruling::Refuse(AlterShareGroupOffsetsResponse {
            error_code,
            error_message: message(error_code),
            ..Default::default()
        });
    }
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Read, &topic.topic_name))?;
        let partitions = topic.partitions.iter().map(|partition| AlterShareGroupOffsetsResponsePartition {
            partition_index: partition.partition_index,
            error_code,
            error_message: message(error_code),
        });
        Some(AlterShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    });
    Ruling::append(denied, |response| &mut response.responses)
}

pub(super) fn delete_share_group_offsets(
    caller: &Caller<'_>,
    request: &mut DeleteShareGroupOffsetsRequest,
) -> Ruling<DeleteShareGroupOffsetsResponse> {
    if let Some(error_code) = caller.denial(Action::group(Delete, &request.group_id)) {
        return Ruling::Refuse(DeleteShareGroupOffsetsResponse {
            error_code,
            error_message: message(error_code),
            ..Default::default()
        });
    }
    let denied = take_denied(&mut request.topics, |topic| {
        let error_code = caller.denial(Action::topic(Read, &topic.topic_name))?;
        Some(DeleteShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name.clone(),
            error_code,
            error_message: message(error_code),
            ..Default::default()
        })
    });
    Ruling::append(denied, |response| &mut response.responses)
}

/// The topics to hide in a response with the offsets of several groups. A topic that the request
/// names gets an error. From "all topics", it is left out.
struct HiddenTopics<T> {
    denied: BTreeMap<SmolStr, Vec<T>>,
    groups_with_all_topics: BTreeSet<SmolStr>,
}

impl<T> HiddenTopics<T> {
    fn new() -> Self {
        Self { denied: BTreeMap::new(), groups_with_all_topics: BTreeSet::new() }
    }

    fn take<E>(&mut self, group: &SmolStr, topics: Option<&mut Vec<E>>, refusal: impl FnMut(&E) -> Option<T>) {
        match topics {
            Some(topics) => self.denied.entry(group.clone()).or_default().extend(take_denied(topics, refusal)),
            None => _ = self.groups_with_all_topics.insert(group.clone()),
        }
    }

    fn amend(&mut self, group: &SmolStr, topics: &mut Vec<T>, is_visible: impl Fn(&T) -> bool) {
        if self.groups_with_all_topics.contains(group) {
            topics.retain(is_visible);
        }
        topics.extend(self.denied.remove(group).into_iter().flatten());
    }
}
