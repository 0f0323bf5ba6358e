//! Authorizes the requests that list, describe and delete groups.

use super::caller::Caller;
use super::{Ruling, TOPIC_DENIED, message, take_denied};
use rookery_coordinator::group::ListGroupsFilter;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::delete_groups::DeletableGroupResult;
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation::{Delete, Describe};
use rookery_raft::record::ResourceType;
use rookery_security::acl::Action;

pub(super) fn list_groups(caller: &Caller<'_>, request: &mut ListGroupsRequest) -> Ruling<ListGroupsResponse> {
    if caller.has_on_cluster(Describe) {
        return Ruling::Proceed;
    }
    // Where a page ends would disclose the ids of the groups that are removed from it.
    for filter in request.types_filter.iter_mut().filter(|filter| filter.starts_with(ListGroupsFilter::PAGE_PREFIX)) {
        *filter = ListGroupsFilter::PAGE_PREFIX.into();
    }
    Ruling::amend(|caller, response: &mut ListGroupsResponse| {
        response.groups.retain(|group| caller.sees(Action::group(Describe, &group.group_id)));
    })
}

pub(super) fn delete_groups(caller: &Caller<'_>, request: &mut DeleteGroupsRequest) -> Ruling<DeleteGroupsResponse> {
    let denied = take_denied(&mut request.groups_names, |id| {
        let error_code = caller.denial(Action::group(Delete, id))?;
        Some(DeletableGroupResult { group_id: id.clone(), error_code, error_message: message(error_code) })
    });
    Ruling::append(denied, |response| &mut response.results)
}

pub(super) fn describe_groups(
    caller: &Caller<'_>,
    request: &mut DescribeGroupsRequest,
) -> Ruling<DescribeGroupsResponse> {
    let refusal = |id: &SmolStr, error_code| describe_groups::DescribedGroup {
        group_id: id.clone(),
        error_code,
        ..Default::default()
    };
    let denied = undescribable(caller, &mut request.groups, refusal);
    Ruling::amend(|caller, response: &mut DescribeGroupsResponse| {
        for group in &mut response.groups {
            caller.restrict(&mut group.authorized_operations, ResourceType::Group, &group.group_id);
        }
        response.groups.extend(denied);
    })
}

pub(super) fn consumer_group_describe(
    caller: &Caller<'_>,
    request: &mut ConsumerGroupDescribeRequest,
) -> Ruling<ConsumerGroupDescribeResponse> {
    let refusal = |id: &SmolStr, error_code| consumer_group_describe::DescribedGroup {
        group_id: id.clone(),
        error_code,
        error_message: message(error_code),
        ..Default::default()
    };
    let denied = undescribable(caller, &mut request.group_ids, refusal);
    Ruling::amend(move |caller, response: &mut ConsumerGroupDescribeResponse| {
        for group in &mut response.groups {
            caller.restrict(&mut group.authorized_operations, ResourceType::Group, &group.group_id);
            let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
            let topics = assignments.flat_map(|assignment| &assignment.topic_partitions).map(|topic| &topic.topic_name);
            if !may_describe_all(caller, topics) {
                *group = refusal(&group.group_id, TOPIC_DENIED);
            }
        }
        response.groups.extend(denied);
    })
}

pub(super) fn share_group_describe(
    caller: &Caller<'_>,
    request: &mut ShareGroupDescribeRequest,
) -> Ruling<ShareGroupDescribeResponse> {
    let refusal = |id: &SmolStr, error_code| share_group_describe::DescribedGroup {
        group_id: id.clone(),
        error_code,
        error_message: message(error_code),
        ..Default::default()
    };
    let denied = undescribable(caller, &mut request.group_ids, refusal);
    Ruling::amend(move |caller, response: &mut ShareGroupDescribeResponse| {
        for group in &mut response.groups {
            caller.restrict(&mut group.authorized_operations, ResourceType::Group, &group.group_id);
            let assigned = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
            let topics = assigned.map(|topic| &topic.topic_name);
            if !may_describe_all(caller, topics) {
                *group = refusal(&group.group_id, TOPIC_DENIED);
            }
        }
        response.groups.extend(denied);
    })
}

pub(super) fn streams_group_describe(
    caller: &Caller<'_>,
    request: &mut StreamsGroupDescribeRequest,
) -> Ruling<StreamsGroupDescribeResponse> {
    let refusal = |id: &SmolStr, error_code| streams_group_describe::DescribedGroup {
        group_id: id.clone(),
        error_code,
        error_message: message(error_code),
        ..Default::default()
    };
    let denied = undescribable(caller, &mut request.group_ids, refusal);
    Ruling::amend(move |caller, response: &mut StreamsGroupDescribeResponse| {
        for group in &mut response.groups {
            caller.restrict(&mut group.authorized_operations, ResourceType::Group, &group.group_id);
            let subtopologies = group.topology.iter().flat_map(|topology| &topology.subtopologies).flatten();
            let topics = subtopologies.flat_map(|part| {
                let internal = part.state_changelog_topics.iter().chain(&part.repartition_source_topics);
                internal.map(|topic| &topic.name).chain(&part.source_topics).chain(&part.repartition_sink_topics)
            });
            if !may_describe_all(caller, topics) {
                *group = refusal(&group.group_id, TOPIC_DENIED);
            }
        }
        response.groups.extend(denied);
    })
}

fn undescribable<G>(caller: &Caller<'_>, ids: &mut Vec<SmolStr>, refusal: impl Fn(&SmolStr, i16) -> G) -> Vec<G> {
    take_denied(ids, |id| Some(refusal(id, caller.denial(Action::group(Describe, id))?)))
}

/// Whether the caller may describe every topic. One that it may not hides the whole group.
fn may_describe_all<'a>(caller: &Caller<'_>, mut topics: impl Iterator<Item = &'a SmolStr>) -> bool {
    topics.all(|topic| caller.may(Action::topic(Describe, topic)))
}
