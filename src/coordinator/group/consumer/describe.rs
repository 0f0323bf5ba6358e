//! Serves ConsumerGroupDescribe (KIP-848).

use super::assignor::Assignor;
use super::group::ConsumerGroup;
use super::member::by_topic;
use crate::group::modern::{GroupError, ModernGroup};
use crate::group::types::GroupId;
use crate::group::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog};
use rookery_base::text::GROUP_IS_PAUSED;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::consumer_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;

// The member types of KIP-1099.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Describes a group. Fails with GROUP_ID_NOT_FOUND for a group of another type; clients then
    /// use DescribeGroups.
    pub async fn describe_consumer_group(&self, group_id: &str) -> Result<DescribedGroup, GroupError> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }
        let id = GroupId::from(group_id);
        self.call(group_id, Access::Read, move |shard, _, _| shard.describe_consumer_group(&id)).await?
    }
}

impl GroupShard {
    pub(super) fn describe_consumer_group(&self, id: &str) -> Result<DescribedGroup, GroupError> {
        let group = self.modern::<ConsumerGroup>(id)?;
        let members = group.roster.members().iter().map(|(id, member)| {
            let metadata = &member.metadata;
            Member {
                member_id: SmolStr::new(id),
                instance_id: metadata.instance_id.as_ref().map(SmolStr::new),
                rack_id: metadata.rack_id.as_ref().map(SmolStr::new),
                member_epoch: member.current.epoch,
                client_id: SmolStr::new(&metadata.client_id),
                client_host: SmolStr::new(&metadata.client_host),
                subscribed_topic_names: metadata.topics.iter().map(SmolStr::new).collect(),
                subscribed_topic_regex: Some(metadata.pattern.as_deref().unwrap_or_default().into()),
                assignment: with_names(&self.image, member.current.assigned.keys()),
                target_assignment: with_names(&self.image, member.target.iter()),
                member_type: if metadata.classic.is_some() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
            }
        });
        let assignor = group.assignor(self.protocol_configs.broker_text(&self.image, Assignor::SETTING));
        Ok(DescribedGroup {
            group_id: id.into(),
            error_message: self.controls.is_paused(id).then(|| GROUP_IS_PAUSED.into()),
            group_state: group.state_name().into(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: assignor.name().into(),
            members: members.collect(),
            ..Default::default()
        })
    }
}

/// Groups partitions by topic and adds the names. Omits deleted topics.
fn with_names<'a>(image: &MetadataImage, partitions: impl Iterator<Item = &'a TopicIdPartition>) -> Assignment {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        let topic_name = SmolStr::new(&image.topics.by_id(TopicId(topic_id))?.name);
        Some(TopicPartitions { topic_id, topic_name, partitions })
    });
    Assignment { topic_partitions: topics.collect() }
}
