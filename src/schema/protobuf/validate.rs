//! Reads the wire format, and checks a payload in one pass.
//!
//! A known field must have its declared wire type, and strings must be UTF-8, also in proto2.
//! Unknown fields must be well formed. Unknown enum numbers and the content of an `Any` pass. Each
//! occurrence of a message must have all its required fields. A valid payload causes no allocation
//! unless a message has more than 128 of those.

use super::model::{Field, Message, Model};
use crate::PayloadError;
use crate::limits::PAYLOAD_DEPTH;
use prost::encoding::WireType;
use prost_types::field_descriptor_proto::Type;
use std::collections::BTreeSet;

/// An error in the wire format. It is smaller than a [`PayloadError`], which keeps the readers'
/// results in registers.
pub enum Malformed {
    Truncated,
    Varint,
    Tag,
    Depth,
}

impl From<Malformed> for PayloadError {
    #[cold]
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::Truncated => Self::new("the data ends within a value"),
            Malformed::Varint => Self::new("a varint exceeds 64 bits"),
            Malformed::Tag => Self::new("a field tag is invalid"),
            Malformed::Depth => Self::new(format!("messages are nested more than {PAYLOAD_DEPTH} deep")),
        }
    }
}

/// Checks that `payload` is a valid `message`. `depth` counts the messages around this one.
pub fn validate(model: &Model, message: &Message, mut payload: &[u8], depth: usize) -> Result<(), PayloadError> {
    walk(model, message, &mut payload, None, depth)
}

/// Reads to the end tag with the number `group`, or else to the end of `bytes`.
fn walk(
    model: &Model,
    message: &Message,
    bytes: &mut &[u8],
    group: Option<u32>,
    depth: usize,
) -> Result<(), PayloadError> {
    let depth = deeper(depth)?;
    // The required fields that were found: a bit for each of the first 128, and a set for the rest.
    let mut seen = 0u128;
    let mut seen_beyond = None::<BTreeSet<usize>>;
    while group.is_some() || !bytes.is_empty() {
        let (number, wire) = tag(bytes)?;
        if wire == WireType::EndGroup && group == Some(number) {
            break;
        }
        let Some((_, field)) = message.field(number) else {
            value(bytes, number, wire, depth)?;
            continue;
        };
        check_field(model, field, wire, bytes, depth).map_err(|error| error.within(&field.name))?;
        match field.required {
            None => {}
            Some(position @ ..128) => seen |= 1 << position,
            Some(position) => seen_beyond.get_or_insert_default().extend([position]),
        }
    }
    let is_missing = |position: &usize| match position {
        ..128 => seen & (1 << position) == 0,
        _ => !seen_beyond.as_ref().is_some_and(|seen| seen.contains(position)),
    };
    match (0..message.required.len()).find(is_missing) {
        Some(position) => {
            Err(PayloadError::new("the required field is missing")
                .within(&message.fields[message.required[position]].name))
        }
        None => Ok(()),
    }
}

#[inline(always)]
fn check_field(
    model: &Model,
    field: &Field,
    wire: WireType,
    bytes: &mut &[u8],
    depth: usize,
) -> Result<(), PayloadError> {
    if wire != field.wire {
        // The only valid exception is a packed list of numbers.
        if !(wire == WireType::LengthDelimited && field.repeated && field.is_numeric()) {
            return Err(PayloadError::new(format!(
                "the wire type {} does not match {}",
                wire as u8,
                model.type_name(field)
            )));
        }
        let mut packed = value(bytes, field.number, wire, depth)?;
        while !packed.is_empty() {
            number(&mut packed, field.wire)?;
        }
        return Ok(());
    }
    if wire == WireType::StartGroup {
        return walk(model, &model.messages[field.target], bytes, Some(field.number), depth);
    }
    let content = value(bytes, field.number, wire, depth)?;
    match field.kind {
        Type::Message => validate(model, &model.messages[field.target], content, depth),
        Type::String if !content.is_ascii() && str::from_utf8(content).is_err() => {
            Err(PayloadError::new("the string is not UTF-8"))
        }
        _ => Ok(()),
    }
}

#[inline]
pub fn deeper(depth: usize) -> Result<usize, Malformed> {
    if depth < PAYLOAD_DEPTH { Ok(depth + 1) } else { Err(Malformed::Depth) }
}

/// A field's number, and its content without tags or length.
pub fn next_field<'a>(bytes: &mut &'a [u8]) -> Result<(u32, &'a [u8]), Malformed> {
    let (number, wire) = tag(bytes)?;
    Ok((number, value(bytes, number, wire, 0)?))
}

/// The bits of one numeric value.
#[inline(always)]
pub fn number(bytes: &mut &[u8], wire: WireType) -> Result<u64, Malformed> {
    let length = match wire {
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        _ => return varint(bytes),
    };
    let content = bytes.split_off(..length).ok_or(Malformed::Truncated)?;
    Ok(content.iter().rev().fold(0, |bits, byte| (bits << 8) | u64::from(*byte)))
}

#[inline(always)]
fn value<'a>(bytes: &mut &'a [u8], field: u32, wire: WireType, depth: usize) -> Result<&'a [u8], Malformed> {
    let start = *bytes;
    match wire {
        WireType::LengthDelimited => {
            let length = usize::try_from(varint(bytes)?).unwrap_or(usize::MAX);
            bytes.split_off(..length).ok_or(Malformed::Truncated)
        }
        WireType::StartGroup => group(bytes, field, deeper(depth)?),
        WireType::EndGroup => Err(Malformed::Tag),
        _ => number(bytes, wire).map(|_| &start[..start.len() - bytes.len()]),
    }
}

fn group<'a>(bytes: &mut &'a [u8], field: u32, depth: usize) -> Result<&'a [u8], Malformed> {
    let start = *bytes;
    loop {
        let content = &start[..start.len() - bytes.len()];
        match tag(bytes)? {
            (number, WireType::EndGroup) if number == field => return Ok(content),
            (number, wire) => value(bytes, number, wire, depth)?,
        };
    }
}

#[inline(always)]
fn tag(bytes: &mut &[u8]) -> Result<(u32, WireType), Malformed> {
    use WireType::{EndGroup, LengthDelimited, SixtyFourBit, StartGroup, ThirtyTwoBit, Varint};
    const WIRE_TYPES: &[WireType] = &[Varint, SixtyFourBit, LengthDelimited, StartGroup, EndGroup, ThirtyTwoBit];
    // The low three bits are the wire type. The rest is the field number, which starts at 1.
    let tag = u32::try_from(varint(bytes)?).ok().filter(|tag| *tag >= 8).ok_or(Malformed::Tag)?;
    Ok((tag >> 3, *WIRE_TYPES.get(tag as usize & 7).ok_or(Malformed::Tag)?))
}

#[inline(always)]
fn varint(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    let mut value = 0;
    let mut shift = 0;
    loop {
        let byte = *bytes.split_off_first().ok_or(Malformed::Truncated)?;
        if shift == 63 && byte > 1 {
            return Err(Malformed::Varint);
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
        shift += 7;
    }
}
