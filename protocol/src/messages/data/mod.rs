//! Versioned values that are embedded in messages and records, each prefixed with an int16.
//!
//! `scripts/messages` generates the other files in this folder, like those in `api/`. This file
//! adds what the schemas do not specify. In `__consumer_offsets`, the prefix of a **key** is the
//! record type, and the prefix of a **value** is its version.

mod consumer_group_current_member_assignment_key;
pub mod consumer_group_current_member_assignment_value;
mod consumer_group_member_metadata_key;
pub mod consumer_group_member_metadata_value;
mod consumer_group_metadata_key;
pub mod consumer_group_metadata_value;
mod consumer_group_regular_expression_key;
pub mod consumer_group_regular_expression_value;
mod consumer_group_target_assignment_member_key;
pub mod consumer_group_target_assignment_member_value;
mod consumer_group_target_assignment_metadata_key;
pub mod consumer_group_target_assignment_metadata_value;
mod consumer_protocol_assignment;
mod consumer_protocol_subscription;
mod group_metadata_key;
mod group_metadata_value;
mod offset_commit_key;
mod offset_commit_value;
mod share_group_current_member_assignment_key;
pub mod share_group_current_member_assignment_value;
mod share_group_member_metadata_key;
pub mod share_group_member_metadata_value;
mod share_group_metadata_key;
pub mod share_group_metadata_value;
mod share_group_target_assignment_member_key;
pub mod share_group_target_assignment_member_value;
mod share_group_target_assignment_metadata_key;
pub mod share_group_target_assignment_metadata_value;
mod streams_group_current_member_assignment_key;
pub mod streams_group_current_member_assignment_value;
mod streams_group_member_metadata_key;
pub mod streams_group_member_metadata_value;
mod streams_group_metadata_key;
pub mod streams_group_metadata_value;
mod streams_group_target_assignment_member_key;
pub mod streams_group_target_assignment_member_value;
mod streams_group_target_assignment_metadata_key;
pub mod streams_group_target_assignment_metadata_value;
mod streams_group_topology_key;
pub mod streams_group_topology_value;
mod transaction_log_key;
pub mod transaction_log_value;

use bytes::Bytes;

/// The assignment that the leader of a classic group distributes (KIP-429), and its
/// `TopicPartition`.
pub mod assignment {
    pub use super::consumer_protocol_assignment::*;
}
/// The subscription of a classic group's member, and its `TopicPartition`.
pub mod subscription {
    pub use super::consumer_protocol_subscription::*;
}
pub use consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey;
pub use consumer_group_current_member_assignment_value::ConsumerGroupCurrentMemberAssignmentValue;
pub use consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey;
pub use consumer_group_member_metadata_value::ConsumerGroupMemberMetadataValue;
pub use consumer_group_metadata_key::ConsumerGroupMetadataKey;
pub use consumer_group_metadata_value::ConsumerGroupMetadataValue;
pub use consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey;
pub use consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;
pub use consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey;
pub use consumer_group_target_assignment_member_value::ConsumerGroupTargetAssignmentMemberValue;
pub use consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey;
pub use consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue;
pub use consumer_protocol_assignment::ConsumerProtocolAssignment;
pub use consumer_protocol_subscription::ConsumerProtocolSubscription;
pub use group_metadata_key::GroupMetadataKey;
pub use group_metadata_value::{GroupMetadataValue, MemberMetadata};
pub use offset_commit_key::OffsetCommitKey;
pub use offset_commit_value::OffsetCommitValue;
pub use share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey;
pub use share_group_current_member_assignment_value::ShareGroupCurrentMemberAssignmentValue;
pub use share_group_member_metadata_key::ShareGroupMemberMetadataKey;
pub use share_group_member_metadata_value::ShareGroupMemberMetadataValue;
pub use share_group_metadata_key::ShareGroupMetadataKey;
pub use share_group_metadata_value::ShareGroupMetadataValue;
pub use share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey;
pub use share_group_target_assignment_member_value::ShareGroupTargetAssignmentMemberValue;
pub use share_group_target_assignment_metadata_key::ShareGroupTargetAssignmentMetadataKey;
pub use share_group_target_assignment_metadata_value::ShareGroupTargetAssignmentMetadataValue;
pub use streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey;
pub use streams_group_current_member_assignment_value::StreamsGroupCurrentMemberAssignmentValue;
pub use streams_group_member_metadata_key::StreamsGroupMemberMetadataKey;
pub use streams_group_member_metadata_value::StreamsGroupMemberMetadataValue;
pub use streams_group_metadata_key::StreamsGroupMetadataKey;
pub use streams_group_metadata_value::StreamsGroupMetadataValue;
pub use streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey;
pub use streams_group_target_assignment_member_value::StreamsGroupTargetAssignmentMemberValue;
pub use streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey;
pub use streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue;
pub use streams_group_topology_key::StreamsGroupTopologyKey;
pub use streams_group_topology_value::StreamsGroupTopologyValue;
pub use transaction_log_key::TransactionLogKey;
pub use transaction_log_value::TransactionLogValue;

use super::Message;
use crate::codec::{DecodeError, Decoder, EncodeError, Encoder};

/// A value that is prefixed with its version.
pub trait Versioned: Message {
    /// Encodes the version, then the value in that version.
    fn to_versioned_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut out = Encoder::new();
        out.i16(version);
        self.encode(version, &mut out)?;
        Ok(out.into_bytes())
    }

    /// Decodes the version and the value. An unknown version is an error.
    fn from_versioned_bytes(bytes: Bytes) -> Result<(i16, Self), DecodeError> {
        let mut input = Decoder::new(bytes);
        let version = input.i16()?;
        Ok((version, Self::decode(version, &mut input)?))
    }
}

impl Versioned for OffsetCommitValue {}
impl Versioned for GroupMetadataValue {}
impl Versioned for ConsumerGroupCurrentMemberAssignmentValue {}
impl Versioned for ConsumerGroupMemberMetadataValue {}
impl Versioned for ConsumerGroupMetadataValue {}
impl Versioned for ConsumerGroupRegularExpressionValue {}
impl Versioned for ConsumerGroupTargetAssignmentMemberValue {}
impl Versioned for ConsumerGroupTargetAssignmentMetadataValue {}
impl Versioned for ShareGroupCurrentMemberAssignmentValue {}
impl Versioned for ShareGroupMemberMetadataValue {}
impl Versioned for ShareGroupMetadataValue {}
impl Versioned for ShareGroupTargetAssignmentMemberValue {}
impl Versioned for ShareGroupTargetAssignmentMetadataValue {}
impl Versioned for StreamsGroupCurrentMemberAssignmentValue {}
impl Versioned for StreamsGroupMemberMetadataValue {}
impl Versioned for StreamsGroupMetadataValue {}
impl Versioned for StreamsGroupTargetAssignmentMemberValue {}
impl Versioned for StreamsGroupTargetAssignmentMetadataValue {}
impl Versioned for StreamsGroupTopologyValue {}
impl Versioned for TransactionLogValue {}

macro_rules! consumer_protocol {
    ($($name:ident),*) => {$(
        impl $name {
            /// Decodes a value as clients write it. A newer version is read as the highest known
            /// one, because each version of this protocol only appends fields.
            pub fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
                let mut input = Decoder::new(bytes);
                let version = input.i16()?.min(*Self::VERSIONS.end());
                Self::decode(version, &mut input)
            }

            /// Encodes the version, then the value in that version.
            pub fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
                let mut out = Encoder::new();
                out.i16(version);
                self.encode(version, &mut out)?;
                Ok(out.into_bytes())
            }
        }
    )*};
}
consumer_protocol!(ConsumerProtocolSubscription, ConsumerProtocolAssignment);

/// The key of a record in `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq)]
pub enum CoordinatorKey {
    /// Types 0 and 1: the offset that a group committed for one partition.
    OffsetCommit(OffsetCommitKey),
    /// Type 2: a classic group.
    GroupMetadata(GroupMetadataKey),
    /// A type that this version does not know. The record is skipped, as in Kafka.
    Unknown(i16),
}

impl CoordinatorKey {
    const OFFSET_COMMIT: i16 = 1;
    const GROUP_METADATA: i16 = 2;

    /// Decodes the key of a record.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Decoder::new(bytes);
        match input.i16()? {
            // Kafka before 0.8.2 used type 0, with the same key.
            0 | Self::OFFSET_COMMIT => OffsetCommitKey::decode(0, &mut input).map(Self::OffsetCommit),
            Self::GROUP_METADATA => GroupMetadataKey::decode(0, &mut input).map(Self::GroupMetadata),
            other => Ok(Self::Unknown(other)),
        }
    }

    /// Encodes the key of a record.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        let mut out = Encoder::new();
        match self {
            Self::OffsetCommit(key) => {
                out.i16(Self::OFFSET_COMMIT);
                key.encode(0, &mut out)?;
            }
            Self::GroupMetadata(key) => {
                out.i16(Self::GROUP_METADATA);
                key.encode(0, &mut out)?;
            }
            Self::Unknown(kind) => out.i16(*kind),
        }
        Ok(out.into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_are_kafkas_bytes() {
        let key = CoordinatorKey::OffsetCommit(OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 3 });
        let bytes = key.encode().expect("fits");
        assert_eq!(bytes, [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 3][..]);
        assert_eq!(CoordinatorKey::decode(bytes), Ok(key));

        let value = OffsetCommitValue { offset: 9, leader_epoch: 4, commit_timestamp: 1, ..Default::default() };
        let bytes = value.to_versioned_bytes(3).expect("fits");
        let golden = [&[0, 3][..], &9i64.to_be_bytes(), &4i32.to_be_bytes(), &[0, 0], &1i64.to_be_bytes()].concat();
        assert_eq!(bytes, golden);
        assert_eq!(OffsetCommitValue::from_versioned_bytes(bytes), Ok((3, value)));

        let future = Bytes::from_static(&[0, 99, 1, 2, 3]);
        assert_eq!(CoordinatorKey::decode(future.clone()), Ok(CoordinatorKey::Unknown(99)));
        assert!(OffsetCommitValue::from_versioned_bytes(future).is_err());
    }

    #[test]
    fn a_subscription_of_the_future_is_read_as_the_last_known_version() {
        let wanted = ConsumerProtocolSubscription { topics: vec!["t".into()], ..Default::default() };
        let mut bytes = wanted.to_bytes(3).expect("fits").to_vec();
        bytes[1] = 4;
        bytes.push(1);
        assert_eq!(ConsumerProtocolSubscription::from_bytes(bytes.into()), Ok(wanted));
    }
}
