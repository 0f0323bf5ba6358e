//! The records of modern (consumer, share and streams) groups, and how a shard (a partition of
//! `__consumer_offsets`) loads them.
//!
//! Rewriting the log, which replaces compaction, reorders its keys, so replaying records one by one
//! would pass through states that never existed, such as a partition with two owners (KAFKA-19862)
//! or offsets without their group (KAFKA-20254). Instead the shard keeps the last value of each
//! key, and builds each group once, when the whole log is read.

use super::ModernGroup;
use crate::group::records::group_key_bytes;
use crate::group::types::{GroupId, STRING_BYTES_MAX};
use crate::group::{consumer, share, streams};
use crate::{CoordinatorRecord, DecodeError, LiveKeys};
use bytes::{Buf, Bytes};
use rookery_protocol::codec::{DecodeLimits, Decoder, Encoder};
use rookery_protocol::messages::Message;
use rookery_protocol::messages::data::GroupMetadataKey;
use std::collections::BTreeMap;

const KINDS: &[GroupKind] = &[consumer::KIND, streams::KIND, share::KIND];

type Restored = Result<Box<dyn ModernGroup>, DecodeError>;

/// How to load one type of group.
pub(in crate::group) struct GroupKind {
    /// The numbers that its keys begin with. The group id follows.
    pub record_types: &'static [i16],
    /// Checks that a record can be read. An error stops the load.
    pub validate: fn(&ModernRecord) -> Result<(), DecodeError>,
    /// Builds a group from its live records, sorted by key. Must accept all that `validate` does.
    pub restore: fn(GroupId, &[ModernRecord]) -> Restored,
}

/// An encoded record that is not a tombstone.
#[derive(Debug)]
pub(in crate::group) struct ModernRecord {
    key: Bytes,
    value: Bytes,
}

impl ModernRecord {
    pub fn record_type(&self) -> i16 {
        leading_number(&self.key)
    }

    pub fn key<K: Message>(&self) -> Result<K, DecodeError> {
        decode(self.record_type(), 0, &self.key)
    }

    pub fn value<V: Message>(&self) -> Result<V, DecodeError> {
        let version = leading_number(&self.value);
        if version > *V::VERSIONS.end() {
            return Err(DecodeError::UnknownVersion { record_type: self.record_type(), version });
        }
        decode(self.record_type(), version, &self.value)
    }

    /// For a record without a Kafka schema, in version 0: its key after the group id, and its value
    /// after the version.
    pub fn fields(&self) -> Result<(&[u8], &[u8]), DecodeError> {
        let version = leading_number(&self.value);
        if version != 0 {
            return Err(DecodeError::UnknownVersion { record_type: self.record_type(), version });
        }
        let prefix: GroupMetadataKey = self.key()?;
        Ok((self.key.get(group_key_bytes(&prefix.group)..).unwrap_or_default(), &self.value[2..]))
    }
}

/// The type of a key or the version of a value; -1 if it is missing.
fn leading_number(mut bytes: &[u8]) -> i16 {
    bytes.try_get_i16().unwrap_or(-1)
}

fn decode<M: Message>(record_type: i16, version: i16, bytes: &Bytes) -> Result<M, DecodeError> {
    // A record must load even if it consists of elements that are much larger in memory.
    let mut input = Decoder::with_limits(bytes.clone(), DecodeLimits { factor: 256, ..DecodeLimits::default() });
    let message = input.i16().and_then(|_| M::decode(version, &mut input));
    message.map_err(|reason| DecodeError::Malformed { record_type, reason: reason.to_string() })
}

/// Encodes `leading_number`, then `message` in version 0.
pub(super) fn encode(leading_number: i16, message: &impl Message) -> Bytes {
    let mut out = Encoder::new();
    out.i16(leading_number);
    message.encode(0, &mut out).expect("strings were bounded when the request was validated");
    out.into_bytes()
}

/// Whether a record can hold this string.
pub(in crate::group) fn fits_in_key(text: &str) -> bool {
    text.len() <= STRING_BYTES_MAX
}

/// The memory that the runtime uses for a live record whose key has `key_bytes`.
pub(in crate::group) fn record_bytes(key_bytes: usize) -> usize {
    LiveKeys::entry_bytes(key_bytes)
}

/// The live records of modern groups while a shard loads.
#[derive(Debug, Default)]
pub(in crate::group) struct LoadedRecords {
    /// By group id and index into [`KINDS`], then by key.
    groups: BTreeMap<(GroupId, usize), BTreeMap<Bytes, Bytes>>,
}

impl LoadedRecords {
    /// Applies a record of the log. Returns whether its type is known.
    pub fn replay(&mut self, record: &CoordinatorRecord) -> Result<bool, DecodeError> {
        let record_type = leading_number(&record.key);
        let Some(kind) = KINDS.iter().position(|kind| kind.record_types.contains(&record_type)) else {
            return Ok(false);
        };
        // Every key begins like that of a classic group.
        let prefix: GroupMetadataKey = decode(record_type, 0, &record.key)?;
        let group = (GroupId::from(&*prefix.group), kind);
        if let Some(value) = &record.value {
            // A slice would keep the whole read buffer alive.
            let copy = ModernRecord { key: Bytes::copy_from_slice(&record.key), value: Bytes::copy_from_slice(value) };
            (KINDS[kind].validate)(&copy)?;
            self.groups.entry(group).or_default().insert(copy.key, copy.value);
        } else if let Some(records) = self.groups.get_mut(&group) {
            records.remove(&record.key);
            if records.is_empty() {
                self.groups.remove(&group);
            }
        }
        Ok(true)
    }

    pub fn into_groups(self) -> impl Iterator<Item = Box<dyn ModernGroup>> {
        self.groups.into_iter().map(|((group_id, kind), records)| {
            let records: Vec<_> = records.into_iter().map(|(key, value)| ModernRecord { key, value }).collect();
            (KINDS[kind].restore)(group_id, &records).expect("each record was validated")
        })
    }
}
