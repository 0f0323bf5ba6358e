//! The records that consumer groups and share groups have in common.
//!
//! Kafka's schemas for their keys, target assignments and assignment epochs have the same fields,
//! so both are written with those of consumer groups. Only the record types differ.

use super::{GroupContext, ModernRecord, Partitions, by_topic, of_topic};
use crate::DecodeError;
use crate::group::types::MemberId;
use rookery_protocol::messages::data::consumer_group_target_assignment_member_value::TopicPartition;
use rookery_protocol::messages::data::{
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMetadataKey as GroupKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentEpochValue,
};
use std::sync::Arc;

/// The record types of one type of group.
pub(in crate::group) struct MembershipRecords {
    pub group_epoch: i16,
    pub assignment_epoch: i16,
    pub member: i16,
    pub target: i16,
    pub current: i16,
}

impl MembershipRecords {
    pub fn put_assignment_epoch(&self, cx: &mut GroupContext<'_>, group_id: &str, assignment_epoch: i32) {
        let value = AssignmentEpochValue { assignment_epoch, assignment_timestamp: cx.now.unix_ms };
        cx.put(self.assignment_epoch, &group_key(group_id), &value);
    }

    pub fn put_target(&self, cx: &mut GroupContext<'_>, group_id: &str, member_id: &str, target: &Partitions) {
        let topics = by_topic(target).map(|(topic_id, partitions)| TopicPartition { topic_id, partitions });
        cx.put(self.target, &member_key(group_id, member_id), &TargetValue { topic_partitions: topics.collect() });
    }

    pub fn delete_member(&self, cx: &mut GroupContext<'_>, group_id: &str, member_id: &str) {
        for record_type in [self.current, self.target, self.member] {
            cx.tombstone(record_type, &member_key(group_id, member_id));
        }
    }

    pub fn delete_epochs(&self, cx: &mut GroupContext<'_>, group_id: &str) {
        for record_type in [self.assignment_epoch, self.group_epoch] {
            cx.tombstone(record_type, &group_key(group_id));
        }
    }
}

pub(in crate::group) fn group_key(group_id: &str) -> GroupKey {
    GroupKey { group_id: group_id.into() }
}

pub(in crate::group) fn member_key(group_id: &str, member_id: &str) -> MemberKey {
    MemberKey { group_id: group_id.into(), member_id: member_id.into() }
}

impl ModernRecord {
    pub fn member_id(&self) -> Result<MemberId, DecodeError> {
        Ok(self.key::<MemberKey>()?.member_id.as_str().into())
    }

    pub fn assignment_epoch(&self) -> Result<i32, DecodeError> {
        Ok(self.value::<AssignmentEpochValue>()?.assignment_epoch)
    }

    pub fn target(&self) -> Result<Arc<Partitions>, DecodeError> {
        let topics = self.value::<TargetValue>()?.topic_partitions;
        Ok(Arc::new(topics.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect()))
    }
}
