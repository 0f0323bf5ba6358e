//! The membership records of a share group, in Kafka's schemas, and how the group is loaded.
//!
//! Each `store_` and `delete_` method changes the group and writes the record of that change.
//! Type 15, with which Kafka tracks requests to its share coordinator, is never written.

use super::group::ShareGroup;
use super::members::{Assignment, MemberMetadata, assignment};
use super::state::records::{HEAD, PAGE, TOPIC};
use crate::DecodeError;
use crate::group::modern::{
    GroupContext, GroupKind, MembershipRecords, ModernGroup, ModernRecord, Partitions, by_topic, group_key, member_key,
    of_topic,
};
use crate::group::types::{GroupId, MemberId};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::share_group_current_member_assignment_value::TopicPartitions;
use rookery_protocol::messages::data::{
    ShareGroupCurrentMemberAssignmentValue as CurrentValue, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataValue as EpochValue, Versioned,
};
use std::sync::Arc;

const MEMBER: i16 = 10;
const GROUP_EPOCH: i16 = 11;
const ASSIGNMENT_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;

/// The only member state in a share group.
const STABLE: i8 = 0;

const RECORDS: MembershipRecords = MembershipRecords {
    group_epoch: GROUP_EPOCH,
    assignment_epoch: ASSIGNMENT_EPOCH,
    member: MEMBER,
    target: TARGET,
    current: CURRENT,
};

pub(in crate::group) const KIND: GroupKind = GroupKind {
    record_types: &[MEMBER, GROUP_EPOCH, ASSIGNMENT_EPOCH, TARGET, CURRENT, TOPIC, HEAD, PAGE],
    validate: |record| ShareGroup::new(GroupId::default()).replay(record),
    restore,
};

fn restore(id: GroupId, records: &[ModernRecord]) -> Result<Box<dyn ModernGroup>, DecodeError> {
    let mut group = ShareGroup::new(id);
    for record in records {
        group.replay(record)?;
    }
    Ok(Box::new(group))
}

impl ShareGroup {
    fn replay(&mut self, record: &ModernRecord) -> Result<(), DecodeError> {
        match record.record_type() {
            MEMBER => {
                let metadata = decode_metadata(&record.value()?);
                self.members.update(&record.member_id()?, |member| member.metadata = metadata);
            }
            GROUP_EPOCH => {
                let value: EpochValue = record.value()?;
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            ASSIGNMENT_EPOCH => self.assignment_epoch = record.assignment_epoch()?,
            TARGET => {
                let target = record.target()?;
                self.members.update(&record.member_id()?, |member| member.target = target);
            }
            CURRENT => {
                let value: CurrentValue = record.value()?;
                let topics = value.assigned_partitions.iter();
                let partitions = topics.flat_map(|topic| of_topic(topic.topic_id, &topic.partitions));
                let current = assignment(value.member_epoch, value.previous_member_epoch, partitions);
                self.members.update(&record.member_id()?, |member| member.current = current);
            }
            _ => self.state.replay(record)?,
        }
        Ok(())
    }

    pub fn store_epoch(&mut self, cx: &mut GroupContext<'_>, epoch: i32, metadata_hash: i64) {
        cx.put(GROUP_EPOCH, &group_key(&self.id), &EpochValue { epoch, metadata_hash });
        self.epoch = epoch;
        self.metadata_hash = metadata_hash;
    }

    pub fn store_assignment_epoch(&mut self, cx: &mut GroupContext<'_>, assignment_epoch: i32) {
        RECORDS.put_assignment_epoch(cx, &self.id, assignment_epoch);
        self.assignment_epoch = assignment_epoch;
    }

    pub fn store_metadata(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, metadata: MemberMetadata) {
        cx.put(MEMBER, &member_key(&self.id, id), &encode_metadata(&metadata));
        self.members.update(id, |member| member.metadata = metadata);
    }

    pub fn store_target(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, target: Arc<Partitions>) {
        RECORDS.put_target(cx, &self.id, id, &target);
        self.members.update(id, |member| member.target = target);
    }

    pub fn store_current(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, current: Assignment) {
        let topics = by_topic(current.assigned.keys());
        let value = CurrentValue {
            member_epoch: current.epoch,
            previous_member_epoch: current.previous_epoch,
            state: STABLE,
            assigned_partitions: topics
                .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions })
                .collect(),
        };
        cx.put(CURRENT, &member_key(&self.id, id), &value);
        self.members.update(id, |member| member.current = current);
    }

    pub fn delete_member_records(&mut self, cx: &mut GroupContext<'_>, id: &str) {
        RECORDS.delete_member(cx, &self.id, id);
        self.members.remove(id);
    }

    pub fn delete_epoch_records(&self, cx: &mut GroupContext<'_>) {
        RECORDS.delete_epochs(cx, &self.id);
    }
}

/// The size of a member's record; `usize::MAX` if it cannot be encoded.
pub(super) fn metadata_record_bytes(metadata: &MemberMetadata) -> usize {
    encode_metadata(metadata).to_versioned_bytes(0).map_or(usize::MAX, |bytes| bytes.len())
}

fn encode_metadata(metadata: &MemberMetadata) -> MemberValue {
    MemberValue {
        rack_id: metadata.rack_id.as_ref().map(SmolStr::new),
        client_id: SmolStr::new(&metadata.client_id),
        client_host: SmolStr::new(&metadata.client_host),
        subscribed_topic_names: metadata.topics.iter().map(SmolStr::new).collect(),
    }
}

fn decode_metadata(value: &MemberValue) -> MemberMetadata {
    MemberMetadata {
        rack_id: value.rack_id.as_deref().map(Arc::from),
        client_id: value.client_id.as_str().into(),
        client_host: value.client_host.as_str().into(),
        topics: Arc::new(value.subscribed_topic_names.iter().map(|name| name.as_str().into()).collect()),
    }
}
