//! Serves ShareGroupDescribe (KIP-932).

use super::assignor;
use super::group::ShareGroup;
use crate::group::modern::{GroupError, ModernGroup, by_topic};
use crate::group::types::GroupId;
use crate::group::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};
use rookery_raft::ids::TopicId;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Describes a group. Fails with GROUP_ID_NOT_FOUND if the group is missing or of another type.
    pub async fn describe_share_group(&self, group_id: &str) -> Result<DescribedGroup, GroupError> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }
        let id = GroupId::from(group_id);
        self.call(group_id, Access::Read, move |shard, _, _| shard.describe_share_group(&id)).await?
    }
}

impl GroupShard {
    pub(super) fn describe_share_group(&self, id: &str) -> Result<DescribedGroup, GroupError> {
        let group = self.modern::<ShareGroup>(id)?;
        let members = group.members.by_id().iter().map(|(id, member)| {
            let topics = by_topic(member.current.assigned.keys()).filter_map(|(topic_id, partitions)| {
                let topic_name = SmolStr::new(&self.image.topics.by_id(TopicId(topic_id))?.name);
                Some(TopicPartitions { topic_id, topic_name, partitions })
            });
            Member {
                member_id: SmolStr::new(id),
                rack_id: member.metadata.rack_id.as_ref().map(SmolStr::new),
                member_epoch: member.current.epoch,
                client_id: SmolStr::new(&member.metadata.client_id),
                client_host: SmolStr::new(&member.metadata.client_host),
                subscribed_topic_names: member.metadata.topics.iter().map(SmolStr::new).collect(),
                assignment: Assignment { topic_partitions: topics.collect() },
            }
        });
        Ok(DescribedGroup {
            group_id: id.into(),
            group_state: group.state_name().into(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: assignor::NAME.into(),
            members: members.collect(),
            ..Default::default()
        })
    }
}
