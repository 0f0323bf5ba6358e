//! Reads and validates Avro's binary encoding. Only an error allocates.
//!
//! Nulls and empty records take no bytes, so a short payload can stand for any number of values.
//! The number of fields and items is therefore limited in proportion to the payload's length.

use super::AvroSchema;
use super::types::{Kind, Node, NodeId};
use crate::PayloadError;
use crate::limits::{AVRO_VALUES, AVRO_VALUES_PER_BYTE, PAYLOAD_DEPTH};

/// The result of reading a payload. The error is boxed so that results fit in registers.
pub type PayloadResult<T> = Result<T, Box<PayloadError>>;

#[cold]
pub fn invalid(problem: impl Into<String>) -> Box<PayloadError> {
    Box::new(PayloadError::new(problem))
}

#[cold]
pub fn in_field(mut error: Box<PayloadError>, name: &str) -> Box<PayloadError> {
    *error = error.within(name);
    error
}

/// Adds an array index to the error's path. A map's entry is also named by its index, because its
/// key is data and must not be logged.
#[cold]
pub fn in_item(error: Box<PayloadError>, index: usize) -> Box<PayloadError> {
    in_field(error, &format!("[{index}]"))
}

/// The depth inside a record, array or map.
pub fn deeper(depth: usize) -> PayloadResult<usize> {
    if depth == PAYLOAD_DEPTH {
        return Err(invalid(format!("values are nested more than {PAYLOAD_DEPTH} levels deep")));
    }
    Ok(depth + 1)
}

pub fn validate(schema: &AvroSchema, payload: &[u8]) -> PayloadResult<()> {
    let mut input = Input::new(payload);
    input.skip(&schema.nodes, schema.root, 0)?;
    match input.rest.len() {
        0 => Ok(()),
        1 => Err(invalid("1 byte follows the value".to_owned())),
        extra => Err(invalid(format!("{extra} bytes follow the value"))),
    }
}

pub struct Input<'a> {
    rest: &'a [u8],
    values_left: u64,
}

impl<'a> Input<'a> {
    pub fn new(payload: &'a [u8]) -> Self {
        Self { rest: payload, values_left: AVRO_VALUES + AVRO_VALUES_PER_BYTE * payload.len() as u64 }
    }

    fn skip(&mut self, nodes: &[Node], id: NodeId, depth: usize) -> PayloadResult<()> {
        match &nodes[id].kind {
            Kind::Null => Ok(()),
            Kind::Boolean => self.boolean().map(drop),
            Kind::Int => self.int().map(drop),
            Kind::Long => self.long().map(drop),
            Kind::Float => self.take(4).map(drop),
            Kind::Double => self.take(8).map(drop),
            Kind::Bytes => self.bytes().map(drop),
            Kind::String => self.skip_string(),
            Kind::Fixed(size) => self.take(*size).map(drop),
            Kind::Enum(values) => self.index(values.symbols.len(), "enum").map(drop),
            Kind::Union(union) => {
                let branch = self.index(union.branches.len(), "union")?;
                self.skip(nodes, union.branches[branch], depth)
            }
            Kind::Array(inner) => {
                let depth = deeper(depth)?;
                self.items(|input| input.skip(nodes, *inner, depth))
            }
            Kind::Map(inner) => {
                let depth = deeper(depth)?;
                self.items(|input| input.skip_string().and_then(|()| input.skip(nodes, *inner, depth)))
            }
            Kind::Record(record) => {
                let depth = deeper(depth)?;
                self.count_values(record.fields.len() as u64)?;
                for field in &record.fields {
                    self.skip(nodes, field.node, depth).map_err(|error| in_field(error, &field.name))?;
                }
                Ok(())
            }
        }
    }

    /// Reads the blocks of an array or a map. A negative count is followed by the block's size.
    pub fn items(&mut self, mut item: impl FnMut(&mut Self) -> PayloadResult<()>) -> PayloadResult<()> {
        let mut index = 0;
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            self.count_values(count.unsigned_abs())?;
            let size = if count < 0 { Some(self.length()?) } else { None };
            let before = self.rest.len();
            for _ in 0..count.unsigned_abs() {
                item(self).map_err(|error| in_item(error, index))?;
                index += 1;
            }
            if size.is_some_and(|size| size != before - self.rest.len()) {
                return Err(invalid("a block's size does not match its items"));
            }
        }
    }

    fn count_values(&mut self, count: u64) -> PayloadResult<()> {
        let left = self.values_left.checked_sub(count);
        self.values_left = left.ok_or_else(|| invalid("the payload has too many values for its size"))?;
        Ok(())
    }

    pub fn take(&mut self, length: usize) -> PayloadResult<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(|| invalid("the payload ends within the value"))
    }

    pub fn array<const N: usize>(&mut self) -> PayloadResult<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("take returns N bytes"))
    }

    pub fn boolean(&mut self) -> PayloadResult<bool> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            _ => Err(invalid("a boolean must be 0 or 1")),
        }
    }

    pub fn int(&mut self) -> PayloadResult<i64> {
        self.zigzag::<32>()
    }

    pub fn long(&mut self) -> PayloadResult<i64> {
        self.zigzag::<64>()
    }

    /// Reads a zigzag-encoded varint that must fit in `BITS` bits.
    #[inline]
    fn zigzag<const BITS: u32>(&mut self) -> PayloadResult<i64> {
        let mut value = 0;
        let mut shift = 0;
        loop {
            let [byte] = self.array()?;
            if BITS - shift < 7 && byte >> (BITS - shift) != 0 {
                return Err(invalid(if BITS == 32 { "an int exceeds 32 bits" } else { "a long exceeds 64 bits" }));
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
            }
            shift += 7;
        }
    }

    pub fn index(&mut self, count: usize, of: &str) -> PayloadResult<usize> {
        let index = usize::try_from(self.int()?).ok().filter(|index| *index < count);
        index.ok_or_else(|| invalid(format!("the {of} index is out of range")))
    }

    fn length(&mut self) -> PayloadResult<usize> {
        usize::try_from(self.long()?).map_err(|_| invalid("a length is negative"))
    }

    pub fn bytes(&mut self) -> PayloadResult<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    pub fn string(&mut self) -> PayloadResult<&'a str> {
        utf8(self.bytes()?)
    }

    fn skip_string(&mut self) -> PayloadResult<()> {
        let bytes = self.bytes()?;
        if bytes.is_ascii() { Ok(()) } else { utf8(bytes).map(drop) }
    }
}

fn utf8(bytes: &[u8]) -> PayloadResult<&str> {
    str::from_utf8(bytes).map_err(|_| invalid("a string is not UTF-8"))
}
