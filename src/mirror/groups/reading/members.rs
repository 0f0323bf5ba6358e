//! Finds the topics that the members of a group read.
//!
//! Each group type has its own API, and a group can change its type. So a group that one API does
//! not find goes on to the next.

use super::{BrokerRead, ENTRY_BYTES, GROUPS_PER_REQUEST};
use crate::error::MirrorError;
use rookery_client::check;
use rookery_client::group_description::{CONSUMER_PROTOCOL, GroupType};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
    consumer_group_describe, describe_groups, share_group_describe, streams_group_describe,
};
use std::collections::{BTreeMap, BTreeSet};

struct GroupDescription {
    error_code: i16,
    state: SmolStr,
    has_members: bool,
    topics: BTreeSet<String>,
}

/// The id and the description of a group of any type.
macro_rules! described {
    ($group:ident, $topics:expr) => {{
        let topics = $topics.map(|topic| topic.to_string()).collect();
        let state = $group.group_state.clone();
        let has_members = !$group.members.is_empty();
        ($group.group_id.clone(), GroupDescription { error_code: $group.error_code, state, has_members, topics })
    }};
}

impl BrokerRead<'_> {
    pub(super) async fn read_members(&mut self) -> Result<(), MirrorError> {
        let budget = self.budget;
        let mut remaining = self.ids(|group| !group.is_empty);
        for group_type in [GroupType::Classic, GroupType::Consumer, GroupType::Streams, GroupType::Share] {
            if remaining.is_empty() || !self.supports(group_type).await {
                continue;
            }
            for ids in std::mem::take(&mut remaining).chunks(GROUPS_PER_REQUEST) {
                let results = self.describe(group_type, ids.to_vec()).await?;
                self.apply(ids, results, |id, group, described| {
                    match ErrorCode::from_code(described.error_code) {
                        Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) => remaining.push(id.clone()),
                        // Its members also read a topic that the mirror's user may not describe.
                        Some(ErrorCode::TopicAuthorizationFailed) => group.has_unknown_subscriptions = true,
                        _ if described.error_code != 0 => check(described.error_code, None)?,
                        _ if described.state == "Dead" => remaining.push(id.clone()),
                        _ if described.has_members => {
                            budget.charge(described.topics.iter().map(|topic| ENTRY_BYTES + topic.len()).sum())?;
                            group.has_unknown_subscriptions =
                                described.state != "Stable" || described.topics.is_empty();
                            group.subscriptions = described.topics;
                        }
                        _ => {}
                    }
                    Ok(())
                });
            }
        }
        // Such a group has changed its type meanwhile, or is gone and then has no offsets.
        for id in remaining {
            if let Some(group) = self.groups.get_mut(id.as_str()) {
                group.has_unknown_subscriptions = true;
            }
        }
        Ok(())
    }

    async fn supports(&self, group_type: GroupType) -> bool {
        match group_type {
            GroupType::Classic => true,
            GroupType::Consumer => self.version::<ConsumerGroupDescribeRequest>().await.is_some(),
            GroupType::Streams => self.version::<StreamsGroupDescribeRequest>().await.is_some(),
            // Kafka 4.0 has only version 0, which later releases have dropped.
            GroupType::Share => self.version::<ShareGroupDescribeRequest>().await >= Some(1),
        }
    }

    async fn describe(
        &self,
        group_type: GroupType,
        group_ids: Vec<SmolStr>,
    ) -> Result<BTreeMap<SmolStr, GroupDescription>, MirrorError> {
        Ok(match group_type {
            GroupType::Classic => {
                let request = DescribeGroupsRequest { groups: group_ids, ..Default::default() };
                self.remote.node(self.broker, &request, i16::MAX).await?.groups.iter().map(classic).collect()
            }
            GroupType::Consumer => {
                let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
                self.remote.node(self.broker, &request, i16::MAX).await?.groups.iter().map(consumer).collect()
            }
            GroupType::Streams => {
                let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
                self.remote.node(self.broker, &request, i16::MAX).await?.groups.iter().map(streams).collect()
            }
            GroupType::Share => {
                let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
                self.remote.node(self.broker, &request, i16::MAX).await?.groups.iter().map(share).collect()
            }
        })
    }
}

fn classic(group: &describe_groups::DescribedGroup) -> (SmolStr, GroupDescription) {
    let consumers = group.members.iter().filter(|_| group.protocol_type == CONSUMER_PROTOCOL);
    let assignments =
        consumers.filter_map(|m| ConsumerProtocolAssignment::from_bytes(m.member_assignment.clone()).ok());
    described!(group, assignments.flat_map(|assignment| assignment.assigned_partitions).map(|assigned| assigned.topic))
}

fn consumer(group: &consumer_group_describe::DescribedGroup) -> (SmolStr, GroupDescription) {
    let named = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
    let assigned = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    described!(group, named.chain(assigned.map(|topic| &topic.topic_name)))
}

fn streams(group: &streams_group_describe::DescribedGroup) -> (SmolStr, GroupDescription) {
    let subtopologies = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    let topics = subtopologies.flat_map(|subtopology| {
        subtopology.source_topics.iter().chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
    });
    described!(group, topics)
}

fn share(group: &share_group_describe::DescribedGroup) -> (SmolStr, GroupDescription) {
    described!(group, group.members.iter().flat_map(|member| &member.subscribed_topic_names))
}
