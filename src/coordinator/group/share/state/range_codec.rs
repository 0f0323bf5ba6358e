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
use serde::{Deserializer, Serializer};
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

pub(super) fn encode(ranges: &[StateRange]) -> Vec<u8> {
    let mut out = Vec::with_capacity(ranges.len() * 8);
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
pub(super) fn decode(mut input: &[u8]) -> Option<Vec<StateRange>> {
    let mut ranges = Vec::new();
    let mut last = 0i64;
    let mut due = 0i64;
    while let Ok(flags) = input.try_get_u8() {
        if flags & RESERVED != 0 || ranges.len() == RANGES_MAX {
            return None;
        }
        let first = last.wrapping_add(get_zigzag(&mut input)?);
        let mut optional = |flag: u8| if flags & flag == 0 { Some(0) } else { get_zigzag(&mut input) };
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
        ranges.push(StateRange { first, last, state: (flags & KIND != FINISHED).then_some(state) });
    }
    Some(ranges)
}

fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    varint::put(out, ((value << 1) ^ (value >> 63)).cast_unsigned());
}

fn get_zigzag(input: &mut &[u8]) -> Option<i64> {
    varint::get(input, 10).map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

pub(super) fn serialize<S: Serializer>(ranges: &[StateRange], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(&encode(ranges))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<StateRange>, D::Error> {
    deserializer.deserialize_bytes(RangesVisitor)
}

struct RangesVisitor;

impl Visitor<'_> for RangesVisitor {
    type Value = Vec<StateRange>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("encoded offset ranges")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        decode(bytes).ok_or_else(|| E::custom("the offset ranges are malformed or too many"))
    }
}
