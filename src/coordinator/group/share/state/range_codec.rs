//! The encoding of a list of [`StateRange`], on disk and between nodes.
//!
//! Each range is a byte of flags and up to four zigzag varints: 2 to 7 bytes in practice.
//!
//! | field | present | value |
//! |---|---|---|
//! | gap | always | `first`, minus `last` of the previous range or 0 |
//! | length | with [`LONG`] | `last - first` |
//! | delivery count | with [`DELIVERED`] | |
//! | due time | with [`DUE`] | the difference from the previous due time in the list, or from 0 |
//!
//! Differences wrap, so every list can be encoded. The reader validates the order.

use super::types::{DeadLetterCause, RANGES_MAX, StateRange, Unfinished};
use bytes::Buf;
use rookery_base::varint;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

// The two low bits of the flags.
const KIND: u8 = 3;
const FINISHED: u8 = 0;
const AVAILABLE: u8 = 1;
const REJECTED: u8 = 2;
const AT_DELIVERY_LIMIT: u8 = 3;

const LONG: u8 = 1 << 2;
const DELIVERED: u8 = 1 << 3;
const DUE: u8 = 1 << 4;
const REDRIVEN: u8 = 1 << 5;
const RESERVED: u8 = 3 << 6;

/// A well-formed list that stays encoded, because it can have millions of ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedRanges {
    bytes: Vec<u8>,
    offset_count: u64,
}

impl EncodedRanges {
    /// Decodes them one by one.
    pub fn ranges(&self) -> impl Iterator<Item = StateRange> {
        decode_each(&self.bytes).flatten()
    }

    /// The sum of the lengths of the ranges. It saturates.
    pub fn offset_count(&self) -> u64 {
        self.offset_count
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let offset_count = decode_each(bytes).try_fold(0, |count, range| Some(add_length(count, &range?)))?;
        Some(Self { bytes: bytes.to_vec(), offset_count })
    }
}

impl FromIterator<StateRange> for EncodedRanges {
    fn from_iter<I: IntoIterator<Item = StateRange>>(ranges: I) -> Self {
        let mut offset_count = 0;
        let bytes = encode(ranges.into_iter().inspect(|range| offset_count = add_length(offset_count, range)));
        Self { bytes, offset_count }
    }
}

impl Serialize for EncodedRanges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes)
    }
}

impl<'de> Deserialize<'de> for EncodedRanges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(RangesVisitor(Self::parse))
    }
}

fn add_length(count: u64, range: &StateRange) -> u64 {
    count.saturating_add(range.last.abs_diff(range.first)).saturating_add(1)
}

pub(super) fn encode(ranges: impl Iterator<Item = StateRange>) -> Vec<u8> {
    let mut out = Vec::with_capacity(ranges.size_hint().0 * 8);
    let mut last = 0;
    let mut due = 0;
    for range in ranges {
        let kind = range.state.map_or(FINISHED, |state| match state.dead_letter {
            None => AVAILABLE,
            Some(DeadLetterCause::Rejected) => REJECTED,
            Some(DeadLetterCause::DeliveryLimit) => AT_DELIVERY_LIMIT,
        });
        let state = range.state.unwrap_or_default();
        let flags = out.len();
        out.push(if state.redriven { kind | REDRIVEN } else { kind });
        put_zigzag(&mut out, range.first.wrapping_sub(last));
        last = range.last;
        if range.last != range.first {
            out[flags] |= LONG;
            put_zigzag(&mut out, range.last.wrapping_sub(range.first));
        }
        if state.delivery_count != 0 {
            out[flags] |= DELIVERED;
            put_zigzag(&mut out, state.delivery_count.into());
        }
        if state.due_unix_ms != 0 {
            out[flags] |= DUE;
            put_zigzag(&mut out, state.due_unix_ms.wrapping_sub(due));
            due = state.due_unix_ms;
        }
    }
    out
}

/// `None` if the input is malformed or has more than [`RANGES_MAX`] ranges.
pub(super) fn decode(input: &[u8]) -> Option<Vec<StateRange>> {
    decode_each(input).enumerate().map(|(index, range)| range.filter(|_| index < RANGES_MAX)).collect()
}

/// Yields `None` for a malformed range.
fn decode_each(mut input: &[u8]) -> impl Iterator<Item = Option<StateRange>> {
    let mut last = 0i64;
    let mut due = 0i64;
    let mut decode_one = move |input: &mut &[u8]| {
        let flags = input.try_get_u8().ok().filter(|flags| flags & RESERVED == 0)?;
        let first = last.wrapping_add(get_zigzag(input)?);
        let mut optional = |flag: u8| if flags & flag == 0 { Some(0) } else { get_zigzag(input) };
        last = first.wrapping_add(optional(LONG)?);
        let delivery_count = i16::try_from(optional(DELIVERED)?).ok()?;
        due = due.wrapping_add(optional(DUE)?);
        let state = Unfinished {
            delivery_count,
            due_unix_ms: if flags & DUE == 0 { 0 } else { due },
            dead_letter: match flags & KIND {
                REJECTED => Some(DeadLetterCause::Rejected),
                AT_DELIVERY_LIMIT => Some(DeadLetterCause::DeliveryLimit),
                _ => None,
            },
            redriven: flags & REDRIVEN != 0,
        };
        Some(StateRange { first, last, state: (flags & KIND != FINISHED).then_some(state) })
    };
    std::iter::from_fn(move || (!input.is_empty()).then(|| decode_one(&mut input)))
}

fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    varint::put(out, ((value << 1) ^ (value >> 63)).cast_unsigned());
}

fn get_zigzag(input: &mut &[u8]) -> Option<i64> {
    varint::get(input, 10).map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

pub(super) fn serialize<S: Serializer>(ranges: &[StateRange], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(&encode(ranges.iter().copied()))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<StateRange>, D::Error> {
    deserializer.deserialize_bytes(RangesVisitor(decode))
}

struct RangesVisitor<T>(fn(&[u8]) -> Option<T>);

impl<T> Visitor<'_> for RangesVisitor<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("encoded offset ranges")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        (self.0)(bytes).ok_or_else(|| E::custom("the offset ranges are malformed or too many"))
    }
}
