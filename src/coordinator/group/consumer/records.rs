//! The records of a consumer group, in Kafka's schemas.
//!
//! Each `store_` and `delete_` method changes the group and writes the record of that change.
//! Type 4, the partition metadata that the metadata hash replaced (KIP-1101), is never written.

use super::group::ConsumerGroup;
use super::member::{Assignment, ClassicMetadata, MemberMetadata, Partitions, TopicNames, by_topic, of_topic};
use crate::DecodeError;
use crate::group::modern::{
    GroupContext, GroupKind, MembershipRecords, ModernGroup, ModernRecord, group_key, member_key,
};
use crate::group::types::{GroupId, JoinProtocol, MemberId};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::consumer_group_current_member_assignment_value::TopicPartitions;
use rookery_protocol::messages::data::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use rookery_protocol::messages::data::{
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue, ConsumerGroupMemberMetadataValue as MemberValue,
    ConsumerGroupMetadataValue as EpochValue, ConsumerGroupRegularExpressionKey as PatternKey,
    ConsumerGroupRegularExpressionValue as PatternValue,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentEpochValue, Versioned,
};
use rookery_raft::ids::{MetadataOffset, TopicIdPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

const GROUP_EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const ASSIGNMENT_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const PATTERN: i16 = 16;

// The member states in a current assignment.
const STABLE: i8 = 0;
const UNREVOKED_PARTITIONS: i8 = 1;
const UNRELEASED_PARTITIONS: i8 = 2;

const RECORDS: MembershipRecords = MembershipRecords {
    group_epoch: GROUP_EPOCH,
    assignment_epoch: ASSIGNMENT_EPOCH,
    member: MEMBER,
    target: TARGET,
    current: CURRENT,
};

pub(in crate::group) const KIND: GroupKind = GroupKind {
    record_types: &[GROUP_EPOCH, MEMBER, ASSIGNMENT_EPOCH, TARGET, CURRENT, PATTERN],
    validate: |record| DecodedRecord::new(record).map(drop),
    restore,
};

enum DecodedRecord {
    GroupEpoch(EpochValue),
    Member(MemberId, MemberValue),
    AssignmentEpoch(AssignmentEpochValue),
    Target(MemberId, Arc<Partitions>),
    Current(MemberId, CurrentValue),
    Pattern(PatternKey, PatternValue),
}

impl DecodedRecord {
    fn new(record: &ModernRecord) -> Result<Self, DecodeError> {
        Ok(match record.record_type() {
            GROUP_EPOCH => Self::GroupEpoch(record.value()?),
            MEMBER => Self::Member(record.member_id()?, record.value()?),
            ASSIGNMENT_EPOCH => Self::AssignmentEpoch(record.value()?),
            TARGET => Self::Target(record.member_id()?, record.target()?),
            CURRENT => Self::Current(record.member_id()?, record.value()?),
            _ => Self::Pattern(record.key()?, record.value()?),
        })
    }
}

/// Builds a group from its live records. They are sorted by type, so a member precedes its
/// assignments.
fn restore(id: GroupId, records: &[ModernRecord]) -> Result<Box<dyn ModernGroup>, DecodeError> {
    let mut group = ConsumerGroup::new(id);
    for record in records {
        match DecodedRecord::new(record)? {
            DecodedRecord::GroupEpoch(value) => {
                group.epoch = value.epoch;
                group.metadata_hash = value.metadata_hash;
            }
            DecodedRecord::Member(id, value) => group.roster.set_metadata(&id, decode_metadata(value)),
            DecodedRecord::AssignmentEpoch(value) => {
                group.assignment_epoch = value.assignment_epoch;
                group.assigned_unix_ms = value.assignment_timestamp;
            }
            DecodedRecord::Target(id, target) => group.roster.set_target(&id, target),
            DecodedRecord::Current(id, value) => group.roster.set_current(&id, decode_current(&value)),
            DecodedRecord::Pattern(key, value) => {
                let topics = Arc::new(value.topics.iter().map(shared).collect());
                group.roster.set_matches(&shared(&key.regular_expression), Some(topics));
            }
        }
    }
    Ok(Box::new(group))
}

impl ConsumerGroup {
    pub(super) fn store_epoch(&mut self, cx: &mut GroupContext<'_>, epoch: i32, metadata_hash: i64) {
        cx.put(GROUP_EPOCH, &group_key(&self.id), &EpochValue { epoch, metadata_hash });
        self.epoch = epoch;
        self.metadata_hash = metadata_hash;
    }

    pub(super) fn store_assignment_epoch(&mut self, cx: &mut GroupContext<'_>, assignment_epoch: i32) {
        RECORDS.put_assignment_epoch(cx, &self.id, assignment_epoch);
        self.assignment_epoch = assignment_epoch;
        self.assigned_unix_ms = cx.now.unix_ms;
    }

    pub(super) fn store_metadata(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, metadata: MemberMetadata) {
        cx.put(MEMBER, &member_key(&self.id, id), &encode_metadata(&metadata));
        self.roster.set_metadata(id, metadata);
    }

    pub(super) fn store_target(&mut self, cx: &mut GroupContext<'_>, id: &str, target: Arc<Partitions>) {
        RECORDS.put_target(cx, &self.id, id, &target);
        self.roster.set_target(id, target);
    }

    pub(super) fn store_current(&mut self, cx: &mut GroupContext<'_>, id: &str, current: Assignment) {
        cx.put(CURRENT, &member_key(&self.id, id), &encode_current(&current));
        self.roster.set_current(id, current);
    }

    pub(super) fn store_matches(
        &mut self,
        cx: &mut GroupContext<'_>,
        pattern: &Arc<str>,
        topics: Arc<TopicNames>,
        image: MetadataOffset,
    ) {
        let value = PatternValue {
            topics: topics.iter().map(SmolStr::new).collect(),
            version: image.0,
            timestamp: cx.now.unix_ms,
        };
        cx.put(PATTERN, &self.pattern_key(pattern), &value);
        self.roster.set_matches(pattern, Some(topics));
    }

    pub(super) fn delete_matches(&mut self, cx: &mut GroupContext<'_>, pattern: &Arc<str>) {
        cx.tombstone(PATTERN, &self.pattern_key(pattern));
        self.roster.set_matches(pattern, None);
    }

    pub(super) fn delete_member_records(&mut self, cx: &mut GroupContext<'_>, id: &MemberId) {
        RECORDS.delete_member(cx, &self.id, id);
        self.roster.remove(id);
    }

    pub(super) fn delete_epoch_records(&self, cx: &mut GroupContext<'_>) {
        RECORDS.delete_epochs(cx, &self.id);
    }

    fn pattern_key(&self, pattern: &str) -> PatternKey {
        PatternKey { group_id: SmolStr::new(&self.id), regular_expression: pattern.into() }
    }
}

pub(super) fn shared(text: &SmolStr) -> Arc<str> {
    text.as_str().into()
}

/// The size of the member's record value; `usize::MAX` if it cannot be encoded.
pub(super) fn metadata_record_bytes(metadata: &MemberMetadata) -> usize {
    encode_metadata(metadata).to_versioned_bytes(0).map_or(usize::MAX, |value| value.len())
}

fn encode_metadata(metadata: &MemberMetadata) -> MemberValue {
    let protocol =
        |from: &JoinProtocol| ClassicProtocol { name: SmolStr::new(&from.name), metadata: from.metadata.clone() };
    MemberValue {
        instance_id: metadata.instance_id.as_ref().map(SmolStr::new),
        rack_id: metadata.rack_id.as_ref().map(SmolStr::new),
        client_id: SmolStr::new(&metadata.client_id),
        client_host: SmolStr::new(&metadata.client_host),
        subscribed_topic_names: metadata.topics.iter().map(SmolStr::new).collect(),
        subscribed_topic_regex: Some(metadata.pattern.as_deref().unwrap_or_default().into()),
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        server_assignor: metadata.assignor.as_ref().map(SmolStr::new),
        classic_member_metadata: metadata.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().map(protocol).collect(),
        }),
    }
}

fn decode_metadata(value: MemberValue) -> MemberMetadata {
    let protocol = |from: &ClassicProtocol| JoinProtocol {
        name: shared(&from.name),
        metadata: Bytes::copy_from_slice(&from.metadata),
    };
    MemberMetadata {
        instance_id: value.instance_id.as_ref().map(shared),
        rack_id: value.rack_id.as_ref().map(shared),
        client_id: shared(&value.client_id),
        client_host: shared(&value.client_host),
        topics: Arc::new(value.subscribed_topic_names.iter().map(shared).collect()),
        pattern: value.subscribed_topic_regex.as_ref().filter(|pattern| !pattern.is_empty()).map(shared),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.as_ref().map(shared),
        classic: value.classic_member_metadata.map(|classic| ClassicMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.supported_protocols.iter().map(protocol).collect(),
        }),
    }
}

fn encode_current(current: &Assignment) -> CurrentValue {
    let encode = |held: &BTreeMap<TopicIdPartition, i32>| {
        let mut epochs = held.values().copied();
        let topics = by_topic(held.keys()).map(|(topic_id, partitions)| TopicPartitions {
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            topic_id,
            partitions,
        });
        topics.collect::<Vec<_>>()
    };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match (current.revoking.is_empty(), current.is_waiting) {
            (false, _) => UNREVOKED_PARTITIONS,
            (true, true) => UNRELEASED_PARTITIONS,
            (true, false) => STABLE,
        },
        assigned_partitions: encode(&current.assigned),
        partitions_pending_revocation: encode(&current.revoking),
    }
}

fn decode_current(value: &CurrentValue) -> Assignment {
    let decode = |topics: &[TopicPartitions]| {
        let mut held = BTreeMap::new();
        for topic in topics {
            // A partition without a stored assignment epoch gets the member's epoch.
            let stored = topic.assignment_epochs.iter().flatten().copied();
            let epochs = stored.chain(std::iter::repeat(value.member_epoch.max(0)));
            held.extend(of_topic(topic.topic_id, &topic.partitions).zip(epochs));
        }
        held
    };
    Assignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: decode(&value.assigned_partitions),
        revoking: if mutation!(LoadWithoutRevocations) {
            BTreeMap::new()
        } else {
            decode(&value.partitions_pending_revocation)
        },
        // A member in a state of a newer version is reconciled again.
        is_waiting: !matches!(value.state, STABLE | UNREVOKED_PARTITIONS),
    }
}
