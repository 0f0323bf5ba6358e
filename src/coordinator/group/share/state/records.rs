//! The records that store the state of share-partitions. Their types are far above Kafka's, whose
//! tools skip them.
//!
//! A share-partition has one *head* record. Its unfinished ranges are divided into *pages*, each
//! named by the offset at which it ends (its *bound*). The last page, the *tail*, is in the head.
//!
//! A key begins with the type and the group id, and a value with its version, 0. Numbers are
//! big-endian, and ranges (see `range_codec`) fill the rest of a value.
//!
//! | type | key | value |
//! |---|---|---|
//! | [`TOPIC`] | topic id | the fields of [`TrackedTopic`]: i32, i64 |
//! | [`HEAD`] | topic id, partition | those of [`Head`]: u64, u64, i32, i64, i32; the tail's ranges |
//! | [`PAGE`] | topic id, partition, bound | ranges |

use super::pages::{Page, TAIL};
use super::types::{FencingToken, StateEnd};
use crate::DecodeError;
use crate::group::mirrored::Origin;
use crate::group::modern::{GroupContext, ModernRecord};
use bytes::{Buf, BufMut};
use rookery_raft::ids::{LeaderEpoch, MetadataOffset, TopicId, TopicIdPartition};
use uuid::Uuid;

pub const TOPIC: i16 = 0x4000;
pub const HEAD: i16 = 0x4001;
pub const PAGE: i16 = 0x4002;

/// The length of the longest key after the group id.
pub(super) const KEY_FIELD_BYTES: usize = 28;
/// The length of a head without its ranges.
const HEAD_BYTES: usize = 32;

/// A topic as it was when the group first used it.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrackedTopic {
    /// Partitions from this number on were added later, and start at offset 0.
    pub partition_count: i32,
    /// The metadata offset at which the topic existed. A coordinator with older metadata cannot
    /// conclude that the topic was deleted.
    pub seen_at: MetadataOffset,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    /// `None`, stored as 0, from a reset until the next load.
    pub token: Option<FencingToken>,
    /// The last write under this token, or 0.
    pub sequence: u64,
    /// The leader epoch of the last load.
    pub leader_epoch: LeaderEpoch,
    pub end: StateEnd,
    /// Stored in place of the end's epoch if that is unknown. It is always unknown unless the
    /// origin is local.
    pub origin: Origin,
}

impl Head {
    pub fn starting_at(end: StateEnd) -> Self {
        Self { token: None, sequence: 0, leader_epoch: LeaderEpoch(0), end, origin: Origin::Local }
    }
}

pub(super) enum StateRecord {
    Topic(TopicId, TrackedTopic),
    Head(TopicIdPartition, Head, Page),
    Page(TopicIdPartition, i64, Page),
}

impl StateRecord {
    pub fn decode(record: &ModernRecord) -> Result<Self, DecodeError> {
        let record_type = record.record_type();
        let (key, value) = record.fields()?;
        Self::read(record_type, key, value)
            .ok_or_else(|| DecodeError::Malformed { record_type, reason: "invalid share-partition state".to_owned() })
    }

    fn read(record_type: i16, mut key: &[u8], mut value: &[u8]) -> Option<Self> {
        let topic_id = TopicId(Uuid::from_u128(key.try_get_u128().ok()?));
        if record_type == TOPIC {
            let partition_count = value.try_get_i32().ok()?;
            let seen_at = MetadataOffset(value.try_get_i64().ok()?);
            return Some(Self::Topic(topic_id, TrackedTopic { partition_count, seen_at }));
        }
        let partition = TopicIdPartition { topic_id, partition: key.try_get_i32().ok()? };
        if record_type == PAGE {
            let bound = key.try_get_i64().ok().filter(|bound| *bound != TAIL)?;
            return Some(Self::Page(partition, bound, Page::decode(value, bound)?));
        }
        let token = Some(FencingToken(value.try_get_u64().ok()?)).filter(|token| token.0 != 0);
        let sequence = value.try_get_u64().ok()?;
        let leader_epoch = LeaderEpoch(value.try_get_i32().ok()?);
        let offset = value.try_get_i64().ok()?;
        let end_epoch = value.try_get_i32().ok()?;
        let end = StateEnd { offset, epoch: (end_epoch >= 0).then_some(LeaderEpoch(end_epoch)) };
        let head = Head { token, sequence, leader_epoch, end, origin: Origin::decode(end_epoch.into()) };
        Some(Self::Head(partition, head, Page::decode(value, head.end.offset)?))
    }
}

/// Writes a topic's record, or for `None` its tombstone.
pub(super) fn put_topic(cx: &mut GroupContext<'_>, topic_id: TopicId, topic: Option<TrackedTopic>) {
    let value = topic.map(|topic| [&topic.partition_count.to_be_bytes()[..], &topic.seen_at.0.to_be_bytes()].concat());
    cx.put_fields(TOPIC, topic_id.0.as_bytes(), value.as_deref());
}

pub(super) fn put_head(cx: &mut GroupContext<'_>, partition: TopicIdPartition, head: &Head, tail: &Page) {
    let mut value = Vec::with_capacity(HEAD_BYTES + tail.encoded().len());
    value.put_u64(head.token.map_or(0, |token| token.0));
    value.put_u64(head.sequence);
    value.put_i32(head.leader_epoch.0);
    value.put_i64(head.end.offset);
    value.put_i32(head.end.epoch.map_or(head.origin as i32, |epoch| epoch.0));
    value.put_slice(tail.encoded());
    cx.put_fields(HEAD, &partition_key(partition), Some(&value));
}

pub(super) fn delete_head(cx: &mut GroupContext<'_>, partition: TopicIdPartition) {
    cx.put_fields(HEAD, &partition_key(partition), None);
}

/// Writes a page, or for `None` its tombstone. The tail has no record of its own.
pub(super) fn put_page(cx: &mut GroupContext<'_>, partition: TopicIdPartition, bound: i64, page: Option<&Page>) {
    if bound != TAIL {
        let mut key = partition_key(partition);
        key.put_i64(bound);
        cx.put_fields(PAGE, &key, page.map(Page::encoded));
    }
}

fn partition_key(partition: TopicIdPartition) -> Vec<u8> {
    let mut key = Vec::with_capacity(KEY_FIELD_BYTES);
    key.put_slice(partition.topic_id.0.as_bytes());
    key.put_i32(partition.partition);
    key
}
