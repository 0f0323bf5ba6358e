//! The encoding of one record, parsed by the same code from a slice and from a stream.
//!
//! ```text
//! length | attributes u8 | timestamp delta | offset delta | key | value | header count | headers
//! ```
//!
//! Numbers are zigzag varints. A key, a value, and a header's name and value are each a length and
//! that many bytes; the length -1 means null. Errors say what is wrong with the record.

pub(super) const TRUNCATED: &str = "it is truncated";
pub(super) const TRAILING_BYTES: &str = "trailing bytes after the last record";
const TOO_MANY_BITS: &str = "a varint is too long";

/// The part of a record between its length and its headers.
pub(super) struct Fields<F> {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<F>,
    pub value: Option<F>,
    pub header_count: usize,
}

/// Bytes from which a record is parsed.
///
/// Inlining is forced because the compiler otherwise makes three calls per record, which pass the
/// cursor and each result through memory.
pub(super) trait RecordInput {
    /// What [`take`](Self::take) returns: the bytes, or nothing if they are skipped.
    type Field;

    fn byte(&mut self) -> Result<u8, &'static str>;
    fn take(&mut self, length: usize) -> Result<Self::Field, &'static str>;
    fn is_empty(&self) -> bool;

    /// A number of at most `bytes_max` bytes. Kafka's Java client fails on longer ones.
    #[inline(always)]
    fn zigzag(&mut self, bytes_max: u32) -> Result<i64, &'static str> {
        let mut value = 0u64;
        for at in 0..bytes_max {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * at);
            if byte & 0x80 == 0 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err(TOO_MANY_BITS)
    }

    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, &'static str> {
        self.zigzag(10)
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, &'static str> {
        i32::try_from(self.zigzag(5)?).map_err(|_| TOO_MANY_BITS)
    }

    #[inline(always)]
    fn nullable(&mut self) -> Result<Option<Self::Field>, &'static str> {
        match self.varint()? {
            -1 => Ok(None),
            length => Ok(Some(self.take(usize::try_from(length).map_err(|_| "a length is negative")?)?)),
        }
    }

    #[inline(always)]
    fn record_length(&mut self) -> Result<usize, &'static str> {
        usize::try_from(self.varint()?).map_err(|_| "its length is negative")
    }

    #[inline(always)]
    fn fields(&mut self) -> Result<Fields<Self::Field>, &'static str> {
        self.byte()?; // attributes: none are defined
        Ok(Fields {
            timestamp_delta: self.varlong()?,
            offset_delta: self.varint()?,
            key: self.nullable()?,
            value: self.nullable()?,
            header_count: usize::try_from(self.varint()?).map_err(|_| "its header count is negative")?,
        })
    }

    /// A header's name and value.
    #[inline]
    fn header(&mut self) -> Result<(Self::Field, Option<Self::Field>), &'static str> {
        let name = self.nullable()?.ok_or("a header key is null")?;
        Ok((name, self.nullable()?))
    }

    /// Checks that the rest of the input is exactly `count` headers.
    #[inline]
    fn skip_headers(&mut self, count: usize) -> Result<(), &'static str> {
        for _ in 0..count {
            self.header()?;
        }
        if self.is_empty() { Ok(()) } else { Err("it is shorter than its declared length") }
    }
}

/// The unread part of a slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cursor<'a>(pub &'a [u8]);

impl<'a> RecordInput for Cursor<'a> {
    type Field = &'a [u8];

    #[inline]
    fn byte(&mut self) -> Result<u8, &'static str> {
        self.0.split_off_first().copied().ok_or(TRUNCATED)
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..length).ok_or(TRUNCATED)
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

pub(super) fn put_varlong(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = (value << 1 ^ value >> 63) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}
