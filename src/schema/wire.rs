//! How Confluent's serializers put a schema id into a record.
//!
//! The id is byte 0 and a 32-bit number, or byte 1 and a GUID. For Protobuf, message indexes follow
//! it. Both are in a record header, or else in front of the payload.

use crate::limits::SCHEMA_DEPTH;
use crate::{Format, PayloadError};
use std::borrow::Cow;
use std::fmt;
use uuid::Uuid;

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// `key` or `value`, which is also the suffix of the subject under the topic name strategy.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The name of the header with the schema id. If a record has several headers of this name, the
    /// last one counts.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// Unique within a context, the registry's namespace of subjects.
    Number(i32),
    Guid(Uuid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(formatter),
            Self::Guid(guid) => guid.fmt(formatter),
        }
    }
}

/// A key or value whose schema id is known.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    pub id: SchemaId,
    after_id: &'a [u8],
    /// The payload, if the id is in a header.
    separate: Option<&'a [u8]>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Body<'a> {
    pub message: Cow<'static, [u32]>,
    pub payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Reads the schema id of a key or value. `header` is the value of [`Part::header`]. Returns
    /// `None` if there is no schema id.
    #[inline]
    pub fn read(data: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (id, after_id) = match header.unwrap_or(data).split_first()? {
            (0, rest) => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest)),
            (1, rest) => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Uuid::from_bytes(*id)), rest)),
            _ => None,
        }?;
        Some(Self { id, after_id, separate: header.map(|_| data) })
    }

    #[inline]
    pub fn body(&self, format: Format) -> Result<Body<'a>, PayloadError> {
        let mut rest = self.after_id;
        let message = match format {
            Format::Protobuf => {
                read_indexes(&mut rest).ok_or_else(|| PayloadError::new("the Protobuf message indexes are invalid"))?
            }
            _ => Cow::Borrowed(&[][..]),
        };
        Ok(Body { message, payload: self.separate.unwrap_or(rest) })
    }
}

/// A count and the indexes, as zigzag varints. The count 0 means the first message.
fn read_indexes(bytes: &mut &[u8]) -> Option<Cow<'static, [u32]>> {
    let mut next = || {
        let zigzag = prost::encoding::decode_varint(bytes).ok().filter(|zigzag| zigzag % 2 == 0)?;
        u32::try_from(zigzag / 2).ok()
    };
    match next()? as usize {
        0 => Some(Cow::Borrowed(&[0])),
        count @ ..=SCHEMA_DEPTH => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

/// A key or value with the id in front. `message` is empty except for Protobuf.
pub fn frame(id: i32, message: &[u32], payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0];
    bytes.extend(id.to_be_bytes());
    match message {
        [] => {}
        [0] => bytes.push(0),
        _ => {
            for number in [message.len() as u64].into_iter().chain(message.iter().copied().map(u64::from)) {
                prost::encoding::encode_varint(number * 2, &mut bytes);
            }
        }
    }
    bytes.extend_from_slice(payload);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_indexes_follow_the_id_in_a_prefix_and_in_a_header() {
        let body = Body { message: vec![1, 0].into(), payload: b"x" };
        let prefixed = frame(7, &[1, 0], b"x");
        assert_eq!(prefixed, b"\0\0\0\0\x07\x04\x02\0x");
        assert_eq!(Framed::read(&prefixed, None).unwrap().body(Format::Protobuf).unwrap(), body);
        let header = [&[1; 17][..], &[4, 2, 0]].concat();
        let framed = Framed::read(b"x", Some(&header)).unwrap();
        assert_eq!(framed.id, SchemaId::Guid(Uuid::from_bytes([1; 16])));
        assert_eq!(framed.body(Format::Protobuf).unwrap(), body);
    }

    #[test]
    fn short_ids_and_invalid_indexes_are_refused() {
        for data in [&b""[..], b"\0\0\0\0", b"\x01\0\0\0\x01", b"hello"] {
            assert!(Framed::read(data, None).is_none());
        }
        for indexes in [&b""[..], b"\x01", b"\x04\x02", b"\xfe\xff\xff\x07"] {
            assert!(Framed::read(&frame(1, &[], indexes), None).unwrap().body(Format::Protobuf).is_err());
        }
    }
}
