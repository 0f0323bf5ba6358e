//! DescribeGroups (key 15): describes classic groups and their members.

use super::Handlers;
use super::authorized_operations::ON_GROUP;
use super::context::RequestContext;
use super::groups::{code_of, shared, text, text_option};
use rookery_base::text::GROUP_IS_PAUSED;
use rookery_coordinator::CoordinatorError;
use rookery_coordinator::group::DescribedGroup as Described;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use rookery_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use std::collections::BTreeSet;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    // Skip repeated ids: each costs a few bytes, but adds all of a group's members to the response.
    let mut seen = BTreeSet::new();
    let ids = request.groups.iter().filter(|id| seen.insert(*id)).map(shared).collect();
    let groups = handlers.groups.describe_groups(ids).await;
    let mut groups: Vec<_> = groups.into_iter().map(|g| describe(context.version, g)).collect();
    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|g| g.error_code == 0) {
            group.authorized_operations = ON_GROUP;
        }
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

fn describe(version: i16, group: Described) -> DescribedGroup {
    // GROUP_ID_NOT_FOUND needs version 6. Older versions report an unknown group as `Dead`.
    let error = group.error.filter(|e| version >= 6 || *e != CoordinatorError::GroupIdNotFound);
    let message = error.map(|e| SmolStr::new(e.to_string())).or(group.is_paused.then(|| GROUP_IS_PAUSED.into()));
    DescribedGroup {
        error_code: error.map_or(0, code_of),
        error_message: message.filter(|_| version >= 6),
        group_id: text(&group.group_id),
        group_state: group.state.into(),
        protocol_type: text(&group.protocol_type),
        protocol_data: text(&group.protocol),
        members: group
            .members
            .iter()
            .map(|m| DescribedGroupMember {
                member_id: text(&m.member_id),
                group_instance_id: text_option(m.group_instance_id.as_ref()),
                client_id: text(&m.client_id),
                client_host: text(&m.client_host),
                member_metadata: m.metadata.clone(),
                member_assignment: m.assignment.clone(),
            })
            .collect(),
        ..Default::default()
    }
}
