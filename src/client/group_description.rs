//! Describes groups of every type in one form.
//!
//! Each type has its own API, which returns GROUP_ID_NOT_FOUND for a group of another type.

use super::{ClientError, Connections, check};
use rookery_base::text::GROUP_IS_PAUSED;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use rookery_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
    consumer_group_describe, share_group_describe, streams_group_describe,
};
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};

/// The protocol type of consumers, in classic and in consumer groups.
pub const CONSUMER_PROTOCOL: &str = "consumer";
/// The protocol type of streams groups.
pub const STREAMS_PROTOCOL: &str = "streams";
/// The protocol type of share groups.
pub const SHARE_PROTOCOL: &str = "share";
/// The state of a group that `rookery group pause` has paused, whatever its members are doing.
pub const PAUSED_STATE: &str = "Paused";
/// `MemberType` of a classic member in ConsumerGroupDescribe.
const CLASSIC_MEMBER: i8 = 0;

/// The rebalance protocol of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupType {
    #[default]
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-1071.
    Streams,
    /// KIP-932.
    Share,
}

/// A group as its coordinator describes it.
#[derive(Debug, Default)]
pub struct GroupDescription {
    pub group_type: GroupType,
    /// The fields that all types have. `protocol_data` is the name of the assignor.
    pub common: DescribedGroup,
    /// The partitions that each member reads, by member id.
    pub assignments: BTreeMap<SmolStr, BTreeSet<TopicPartition>>,
    /// The members that have not reached the assignment epoch, and so hold up a rebalance.
    pub members_behind: Vec<SmolStr>,
    /// Whether a consumer group has members that use the classic protocol.
    pub has_classic_members: bool,
}

impl Connections {
    /// Describes those of the groups that exist, in no particular order.
    pub async fn describe_groups(
        &self,
        coordinator: &str,
        mut ids: Vec<SmolStr>,
    ) -> Result<Vec<GroupDescription>, ClientError> {
        let mut found = Vec::new();
        for group_type in [GroupType::Classic, GroupType::Consumer, GroupType::Streams, GroupType::Share] {
            if ids.is_empty() {
                break;
            }
            let groups = match self.describe_as(group_type, coordinator, std::mem::take(&mut ids)).await {
                // A broker without the API has no groups of this type or a newer one.
                Err(ClientError::Invalid(_)) if group_type != GroupType::Classic => break,
                groups => groups?,
            };
            for mut group in groups {
                if group.common.error_message.as_deref() == Some(GROUP_IS_PAUSED) && group.common.error_code == 0 {
                    group.common.group_state = PAUSED_STATE.into();
                }
                let checked = check(group.common.error_code, group.common.error_message.as_ref());
                let code = checked.as_ref().err().and_then(ClientError::kafka);
                if matches!(code, Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
                    || (checked.is_ok() && group.common.group_state == "Dead")
                {
                    // Not a group of this type, so the next type's API gets it.
                    ids.push(group.common.group_id);
                } else {
                    found.push(checked.map(|()| group)?);
                }
            }
        }
        Ok(found)
    }

    async fn describe_as(
        &self,
        group_type: GroupType,
        coordinator: &str,
        group_ids: Vec<SmolStr>,
    ) -> Result<Vec<GroupDescription>, ClientError> {
        Ok(match group_type {
            GroupType::Classic => {
                let request = DescribeGroupsRequest { groups: group_ids, ..Default::default() };
                self.send(coordinator, &request, i16::MAX).await?.groups.into_iter().map(classic).collect()
            }
            GroupType::Consumer => {
                let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
                self.send(coordinator, &request, i16::MAX).await?.groups.into_iter().map(consumer).collect()
            }
            GroupType::Streams => {
                let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
                self.send(coordinator, &request, i16::MAX).await?.groups.into_iter().map(streams).collect()
            }
            GroupType::Share => {
                let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
                self.send(coordinator, &request, i16::MAX).await?.groups.into_iter().map(share).collect()
            }
        })
    }
}

fn partitions(topic: &str, numbers: &[i32]) -> impl Iterator<Item = TopicPartition> {
    numbers.iter().map(move |&partition| TopicPartition { topic: topic.into(), partition })
}

fn classic(common: DescribedGroup) -> GroupDescription {
    let consumers = common.members.iter().filter(|_| common.protocol_type == CONSUMER_PROTOCOL);
    let assignments = consumers.filter_map(|member| {
        // The group leader may have written any bytes.
        let topics = ConsumerProtocolAssignment::from_bytes(member.member_assignment.clone()).ok()?.assigned_partitions;
        Some((member.member_id.clone(), topics.iter().flat_map(|t| partitions(&t.topic, &t.partitions)).collect()))
    });
    GroupDescription { assignments: assignments.collect(), common, ..Default::default() }
}

/// Copies the fields that have the same names in the responses for all types but classic.
macro_rules! shared_fields {
    ($group:ident, $protocol_type:expr, $assignor:expr $(, $instance_id:ident)?) => {{
        let behind = $group.members.iter().filter(|member| member.member_epoch != $group.assignment_epoch);
        let members_behind = behind.map(|member| member.member_id.clone()).collect();
        let members = $group.members.into_iter().map(|member| DescribedGroupMember {
            member_id: member.member_id,
            $(group_instance_id: member.$instance_id,)?
            client_id: member.client_id,
            client_host: member.client_host,
            ..Default::default()
        });
        let common = DescribedGroup {
            error_code: $group.error_code,
            error_message: $group.error_message,
            group_id: $group.group_id,
            group_state: $group.group_state,
            protocol_type: $protocol_type.into(),
            protocol_data: $assignor,
            members: members.collect(),
            ..Default::default()
        };
        GroupDescription { common, members_behind, ..Default::default() }
    }};
}

fn consumer(group: consumer_group_describe::DescribedGroup) -> GroupDescription {
    let assignments = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        (member.member_id.clone(), topics.flat_map(|t| partitions(&t.topic_name, &t.partitions)).collect())
    });
    GroupDescription {
        group_type: GroupType::Consumer,
        assignments: assignments.collect(),
        has_classic_members: group.members.iter().any(|member| member.member_type == CLASSIC_MEMBER),
        ..shared_fields!(group, CONSUMER_PROTOCOL, group.assignor_name, instance_id)
    }
}

fn share(group: share_group_describe::DescribedGroup) -> GroupDescription {
    let assignments = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        (member.member_id.clone(), topics.flat_map(|t| partitions(&t.topic_name, &t.partitions)).collect())
    });
    GroupDescription {
        group_type: GroupType::Share,
        assignments: assignments.collect(),
        ..shared_fields!(group, SHARE_PROTOCOL, group.assignor_name)
    }
}

/// Converts a streams group. Task `n` reads partition `n` of each source topic. A smaller source
/// topic may not have it.
fn streams(group: streams_group_describe::DescribedGroup) -> GroupDescription {
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
    let subtopologies: BTreeMap<_, _> = subtopologies.iter().map(|s| (&s.subtopology_id, s)).collect();
    let assignments = group.members.iter().map(|member| {
        let mut assigned = BTreeSet::new();
        for tasks in &member.assignment.active_tasks {
            let Some(subtopology) = subtopologies.get(&tasks.subtopology_id) else { continue };
            let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
            let sources = subtopology.source_topics.iter().chain(repartitioned);
            assigned.extend(sources.flat_map(|topic| partitions(topic, &tasks.partitions)));
        }
        (member.member_id.clone(), assigned)
    });
    GroupDescription {
        group_type: GroupType::Streams,
        assignments: assignments.collect(),
        ..shared_fields!(group, STREAMS_PROTOCOL, group.assignor_name.unwrap_or_default(), instance_id)
    }
}
