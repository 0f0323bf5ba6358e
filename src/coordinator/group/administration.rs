//! DescribeGroups, ListGroups and DeleteGroups on one shard (a partition of `__consumer_offsets`).

use super::classic::GroupState;
use super::shard::GroupShard;
use super::types::{DescribedGroup, DescribedMember, GroupId, ListGroupsFilter, ListedGroup};
use crate::{CoordinatorError, Now, ShardOutput};
use bytes::Bytes;

impl GroupShard {
    /// DescribeGroups. As in Kafka, only a classic group is found: each other type has its own API.
    pub(super) fn describe(&self, group_id: GroupId) -> DescribedGroup {
        let is_paused = self.controls.is_paused(&group_id);
        let Some(group) = self.groups.get(&group_id) else {
            let error = Some(CoordinatorError::GroupIdNotFound);
            let (protocol_type, protocol) = ("".into(), "".into());
            return DescribedGroup {
                group_id,
                error,
                state: "Dead",
                is_paused,
                protocol_type,
                protocol,
                members: Vec::new(),
            };
        };
        // As in Kafka, only a stable group shows its protocol and its members' subscriptions.
        let protocol = group.protocol.clone().filter(|_| group.state == GroupState::Stable);
        let members = group.members().map(|member| DescribedMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol.as_deref().map_or_else(Bytes::new, |protocol| member.metadata(Some(protocol))),
            assignment: member.assignment.clone(),
        });
        DescribedGroup {
            group_id,
            error: None,
            is_paused,
            state: group.state.name(),
            protocol_type: group.protocol_type.clone().unwrap_or_else(|| "".into()),
            members: members.collect(),
            protocol: protocol.unwrap_or_else(|| "".into()),
        }
    }

    pub(super) fn list(&self, filter: &ListGroupsFilter) -> Vec<ListedGroup> {
        let passes = |requested: &[String], name: &str| {
            requested.is_empty() || requested.iter().any(|value| value.trim().eq_ignore_ascii_case(name))
        };
        // Each kind is sorted on its own, so take a page of both. The caller keeps the lowest ids.
        let (first, limit) = filter.page();
        let classic = self.groups.iter_from(first).map(|group| ListedGroup {
            group_id: group.group_id.clone(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            state: group.state.name(),
            group_type: "classic",
        });
        let modern = self.groups.iter_modern_from(first).map(|group| ListedGroup {
            group_id: group.id().clone(),
            protocol_type: group.group_type().name().into(),
            state: group.state_name(),
            group_type: group.group_type().name(),
        });
        let is_listed =
            |group: &ListedGroup| passes(&filter.types, group.group_type) && passes(&filter.states, group.state);
        let classic = classic.take(if passes(&filter.types, "classic") { usize::MAX } else { 0 });
        classic.filter(is_listed).take(limit).chain(modern.filter(is_listed).take(limit)).collect()
    }

    pub(super) fn delete_group(
        &mut self,
        now: Now,
        group_id: &GroupId,
        out: &mut ShardOutput<Self>,
    ) -> Result<(), CoordinatorError> {
        let is_empty = match self.groups.modern(group_id) {
            Some(group) => group.is_empty(),
            None => self.groups.get(group_id).ok_or(CoordinatorError::GroupIdNotFound)?.state == GroupState::Empty,
        };
        if !is_empty {
            return Err(CoordinatorError::NonEmptyGroup);
        }
        self.delete_all_offsets(group_id, out);
        self.delete_control(group_id, out);
        self.remove_group(now, group_id, out);
        self.rebalances.forget(group_id);
        Ok(())
    }
}
