//! The record of a group that is paused, or whose offsets are being moved. It needs
//! `metadata.version` 9.
//!
//! The parent module defines *hold*, *guard* and *move*, and `fences.rs` the *fences*.
//!
//! The key is the type and the group id. Strings have an i16 length, and lists an i32 count.
//!
//! | field of the value | type |
//! |---|---|
//! | version, 0 | i16 |
//! | start of the pause in milliseconds since 1970, or -1 | i64 |
//! | operation, timeout in milliseconds, removed members | u64, u32, u32 |
//! | refusal, or empty | string |
//! | waiting move: topic, topic id, partition, offset, expected offset or -1 | list |
//! | guards: topic, partition | list |
//! | fenced hosts | list |
//! | fenced offsets: topic, partition, offset | list |

use super::fences::{HOST_BYTES_MAX, HOSTS_MAX};
use super::{Control, Controls, OffsetMove};
use crate::group::modern::fields_key;
use crate::group::{GroupId, GroupShard};
use crate::{CoordinatorRecord, DecodeError, ShardOutput};
use bytes::{Buf, BufMut, Bytes};
use rookery_base::mutation::mutation;
use rookery_raft::ids::{TopicId, TopicPartition};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Far above Kafka's types, so that its tools skip the record.
const CONTROL: i16 = 0x4020;
/// An upper bound on the size of the value without its lists of partitions.
const FIXED_BYTES: usize = 256 + HOSTS_MAX * (2 + HOST_BYTES_MAX);
/// The same for an entry of such a list, without its topic name.
const ENTRY_BYTES: usize = 38;

impl Controls {
    /// Applies a record of the log. Returns whether it is of this module's type.
    pub fn replay(&mut self, record: &CoordinatorRecord) -> Result<bool, DecodeError> {
        let Some(mut key) = record.key.strip_prefix(&CONTROL.to_be_bytes()) else { return Ok(false) };
        let malformed = || DecodeError::Malformed { record_type: CONTROL, reason: "it is truncated".to_owned() };
        let id = text(&mut key).ok_or_else(malformed)?;
        let Some(value) = record.value.as_deref().filter(|_| !mutation!(ForgetPause)) else {
            self.0.remove(&id);
            return Ok(true);
        };
        let mut fields = value;
        let version = fields.try_get_i16().unwrap_or(-1);
        if version != 0 {
            return Err(DecodeError::UnknownVersion { record_type: CONTROL, version });
        }
        let control = decode(fields).ok_or_else(malformed)?;
        self.0.insert(id, Control { written: Some(Bytes::copy_from_slice(value)), ..control });
        Ok(true)
    }
}

impl Control {
    /// Writes the record if it has changed, or its tombstone if a failover need not restore it.
    pub(super) fn store(&mut self, id: &GroupId, out: &mut ShardOutput<GroupShard>) {
        // Until the rebalance after a hold is done, the log has a classic group's empty assignment.
        let is_resuming = !self.is_done && self.written.is_some();
        let refuses_commits = !self.guards.is_empty() || !self.fences.offsets.is_empty();
        let value = (self.is_held || is_resuming || refuses_commits).then(|| self.encode());
        if value != self.written {
            self.written.clone_from(&value);
            out.write_record(CoordinatorRecord { key: fields_key(CONTROL, id, &[]).into(), value });
        }
    }

    /// An upper bound on the size of the value once it includes `moves`.
    pub(super) fn record_bytes(&self, moves: &[OffsetMove]) -> usize {
        // Each move may become a guard and a fence.
        let moved = moves.iter().flat_map(|it| [&it.topic; 2]);
        let topics = moved.chain(self.guards.keys().chain(self.fences.offsets.keys()).map(|it| &it.topic));
        FIXED_BYTES + topics.map(|topic| ENTRY_BYTES + topic.len()).sum::<usize>()
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_i16(0);
        out.put_i64(self.paused_unix_ms.unwrap_or(-1));
        out.put_u64(self.operation);
        out.put_u32(self.timeout.as_millis() as u32);
        out.put_u32(self.removed);
        put_text(&mut out, self.refusal.as_deref().unwrap_or_default());
        out.put_u32(self.waiting.len() as u32);
        for it in &self.waiting {
            put_text(&mut out, &it.topic);
            out.put_u128(it.topic_id.0.as_u128());
            out.put_i32(it.partition);
            out.put_i64(it.offset);
            out.put_i64(it.expected.unwrap_or(-1));
        }
        out.put_u32(self.guards.len() as u32);
        for it in self.guards.keys() {
            put_text(&mut out, &it.topic);
            out.put_i32(it.partition);
        }
        out.put_u32(self.fences.hosts.len() as u32);
        for host in &self.fences.hosts {
            put_text(&mut out, host);
        }
        out.put_u32(self.fences.offsets.len() as u32);
        for (it, offset) in &self.fences.offsets {
            put_text(&mut out, &it.topic);
            out.put_i32(it.partition);
            out.put_i64(*offset);
        }
        out.into()
    }
}

fn decode(mut input: &[u8]) -> Option<Control> {
    let input = &mut input;
    let mut control = Control {
        paused_unix_ms: Some(input.try_get_i64().ok()?).filter(|unix_ms| *unix_ms >= 0),
        operation: input.try_get_u64().ok()?,
        timeout: Duration::from_millis(input.try_get_u32().ok()?.into()),
        removed: input.try_get_u32().ok()?,
        refusal: Some(text(input)?.to_string()).filter(|refusal| !refusal.is_empty()),
        ..Control::default()
    };
    for _ in 0..input.try_get_u32().ok()? {
        control.waiting.push(OffsetMove {
            topic: text(input)?,
            topic_id: TopicId(Uuid::from_u128(input.try_get_u128().ok()?)),
            partition: input.try_get_i32().ok()?,
            offset: input.try_get_i64().ok()?,
            expected: Some(input.try_get_i64().ok()?).filter(|offset| *offset >= 0),
        });
    }
    for _ in 0..input.try_get_u32().ok()? {
        control.guards.insert(TopicPartition { topic: text(input)?, partition: input.try_get_i32().ok()? }, None);
    }
    for _ in 0..input.try_get_u32().ok()? {
        control.fences.hosts.insert(text(input)?);
    }
    for _ in 0..input.try_get_u32().ok()? {
        let partition = TopicPartition { topic: text(input)?, partition: input.try_get_i32().ok()? };
        control.fences.offsets.insert(partition, input.try_get_i64().ok()?);
    }
    Some(control)
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

fn text(input: &mut &[u8]) -> Option<Arc<str>> {
    let length = input.try_get_u16().ok()?;
    std::str::from_utf8(input.split_off(..usize::from(length))?).ok().map(Arc::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    /// The bytes are derived from the table in the module's documentation.
    #[test]
    fn a_record_keeps_its_bytes() {
        let hex = |text: &str| -> Bytes {
            let digits = text.replace(' ', "");
            (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
        };
        let topic_id = TopicId(Uuid::from_u128(0x0102));
        let entry = |partition, expected| OffsetMove { topic: "t".into(), topic_id, partition, offset: 6, expected };
        let mut full = Control {
            paused_unix_ms: Some(1000),
            operation: 7,
            timeout: Duration::from_secs(15),
            removed: 1,
            refusal: Some("no".to_owned()),
            waiting: vec![entry(2, Some(5)), entry(3, None)],
            guards: [(TopicPartition { topic: "u".into(), partition: 4 }, None)].into(),
            ..Control::default()
        };
        full.fences.hosts.insert("/h".into());
        full.fences.offsets.insert(TopicPartition { topic: "v".into(), partition: 8 }, 9);
        let full_bytes = "0000 00000000000003e8 0000000000000007 00003a98 00000001 0002 6e6f 00000002 \
            0001 74 00000000000000000000000000000102 00000002 0000000000000006 0000000000000005 \
            0001 74 00000000000000000000000000000102 00000003 0000000000000006 ffffffffffffffff \
            00000001 0001 75 00000004 \
            00000001 0002 2f68 \
            00000001 0001 76 00000008 0000000000000009";
        let empty_bytes = "0000 ffffffffffffffff 0000000000000000 00000000 00000000 0000 \
            00000000 00000000 00000000 00000000";
        let key = hex("4020 0001 67");
        assert_eq!(key, fields_key(CONTROL, "g", &[]));
        for (control, bytes) in [(full, full_bytes), (Control::default(), empty_bytes)] {
            assert_eq!(control.encode(), hex(bytes));
            let mut controls = Controls::default();
            assert_eq!(controls.replay(&CoordinatorRecord { key: key.clone(), value: Some(hex(bytes)) }), Ok(true));
            assert_eq!(controls.0["g"].encode(), hex(bytes));
        }
    }

    #[test]
    fn a_record_is_read_back_and_a_damaged_one_never_panics() {
        for seed in 0..200 {
            let random = &mut StdRng::seed_from_u64(seed);
            let topic = Arc::<str>::from("t".repeat(random.random_range(0..250)));
            let entry = OffsetMove {
                topic: topic.clone(),
                topic_id: TopicId(Uuid::from_u128(random.random())),
                partition: random.random(),
                offset: random.random(),
                expected: random.random_bool(0.5).then_some(7),
            };
            let control = Control {
                paused_unix_ms: random.random_bool(0.5).then_some(5),
                operation: random.random(),
                refusal: random.random_bool(0.5).then(|| "why".to_owned()),
                waiting: vec![entry; random.random_range(0..3)],
                guards: [(TopicPartition { topic, partition: 1 }, None)].into(),
                ..Control::default()
            };
            let mut value = control.encode().to_vec();
            assert!(value.len() <= control.record_bytes(&control.waiting));
            let read = decode(&value[2..]).unwrap();
            assert_eq!((&read.waiting, read.encode()), (&control.waiting, control.encode()));
            let at = random.random_range(2..value.len());
            assert!(decode(&value[2..at]).is_none());
            value[at] = random.random();
            decode(&value[2..]);
        }
    }
}
