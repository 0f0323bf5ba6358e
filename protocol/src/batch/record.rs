//! Records inside a batch: [`RecordRef`] borrows, [`Record`] owns slices.

use bytes::Bytes;
use smol_str::SmolStr;

use super::record_format::{Cursor, Fields, RecordInput, TRAILING_BYTES};
use super::{BatchError, RecordBatchHeader};

/// A view of one record in decompressed bytes. It allocates nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    /// Relative to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Relative to the batch's base offset; never negative.
    pub offset_delta: i32,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value; None is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// An iterator over the headers, which have already been validated.
    pub headers: RecordHeaders<'a>,
}

impl RecordRef<'_> {
    /// The record's offset, given the header of its batch.
    pub fn offset(&self, batch: &RecordBatchHeader) -> i64 {
        batch.base_offset.wrapping_add(i64::from(self.offset_delta))
    }

    /// The record's timestamp in milliseconds since 1970, given the header of its batch.
    pub fn timestamp(&self, batch: &RecordBatchHeader) -> i64 {
        batch.record_timestamp(self.timestamp_delta)
    }
}

/// The headers of a record, in order. Kafka accepts a name that is not UTF-8; this iterator yields
/// U+FFFD in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeaders<'a> {
    pub(super) left: usize,
    pub(super) bytes: Cursor<'a>,
}

impl<'a> RecordHeaders<'a> {
    /// The value of the last header with this name, unless that is null.
    #[inline]
    pub fn last_value(mut self, name: &str) -> Option<&'a [u8]> {
        let mut last = None;
        while let Some((key, value)) = self.next_raw() {
            if key == name.as_bytes() {
                last = value;
            }
        }
        last
    }

    #[inline]
    fn next_raw(&mut self) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        self.left = self.left.checked_sub(1)?;
        Some(self.bytes.header().expect("headers were checked when the record was read"))
    }
}

impl<'a> Iterator for RecordHeaders<'a> {
    type Item = (&'a str, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.next_raw()?;
        Some((std::str::from_utf8(name).unwrap_or("\u{FFFD}"), value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

/// An owned record. Its key, value and header values are slices of the decompressed records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Its offset.
    pub offset: i64,
    /// Milliseconds since 1970, -1 if it has none.
    pub timestamp: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; None is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers, in order. Names may repeat.
    pub headers: Vec<RecordHeader>,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// Its name, with U+FFFD for bytes that are not UTF-8.
    pub key: SmolStr,
    /// Its value.
    pub value: Option<Bytes>,
}

/// The type of a control record. Its key holds an int16 version, then the type as an int16.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlRecordType {
    /// The transaction was aborted.
    Abort,
    /// The transaction was committed.
    Commit,
    /// Another type, which consumers ignore.
    Other(i16),
}

impl ControlRecordType {
    /// Parses the key of a control record. Returns `None` if the key is too short.
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let kind = key.get(2..4)?;
        Some(match i16::from_be_bytes([kind[0], kind[1]]) {
            0 => Self::Abort,
            1 => Self::Commit,
            other => Self::Other(other),
        })
    }

    /// The key of a control record, version 0.
    pub fn to_key(self) -> [u8; 4] {
        let kind: i16 = match self {
            Self::Abort => 0,
            Self::Commit => 1,
            Self::Other(kind) => kind,
        };
        let [high, low] = kind.to_be_bytes();
        [0, 0, high, low]
    }
}

/// Iterates over decompressed records and validates each. Stops after the first error. Finding more
/// or fewer records than the batch declares is also an error.
#[derive(Clone, Debug)]
pub struct RecordRefs<'a> {
    bytes: Cursor<'a>,
    count: i32,
    index: usize,
    done: bool,
}

impl<'a> RecordRefs<'a> {
    pub(super) fn new(plain_records: &'a [u8], count: i32) -> Self {
        Self { bytes: Cursor(plain_records), count, index: 0, done: false }
    }
}

impl<'a> Iterator for RecordRefs<'a> {
    type Item = Result<RecordRef<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let (index, count) = (self.index, self.count);
        let at_end = index as i64 >= i64::from(count);
        if at_end && self.bytes.0.is_empty() {
            self.done = true;
            return None;
        }
        let record = match self.bytes.record() {
            _ if at_end => Err(BatchError::MalformedRecord { index, what: TRAILING_BYTES }),
            Ok(record) => Ok(record),
            Err(what) => Err(BatchError::MalformedRecord { index, what }),
        };
        self.index += 1;
        self.done = record.is_err();
        Some(record)
    }
}

/// Maximum headers of an owned record, because a header of 2 bytes on the wire takes 56 in memory.
const OWNED_HEADERS_MAX: usize = 1 << 14;

/// Iterates over the records of a batch. Stops after the first error. A record with more than
/// 16,384 headers is an error.
#[derive(Clone, Debug)]
pub struct RecordIter {
    header: RecordBatchHeader,
    plain: Bytes,
    read: usize,
    index: usize,
    done: bool,
}

impl RecordIter {
    pub(super) fn new(header: RecordBatchHeader, plain: Bytes) -> Self {
        Self { header, plain, read: 0, index: 0, done: false }
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut walk = RecordRefs {
            bytes: Cursor(&self.plain[self.read..]),
            count: self.header.records_count,
            index: self.index,
            done: self.done,
        };
        let next = walk.next();
        self.read = self.plain.len() - walk.bytes.0.len();
        (self.index, self.done) = (walk.index, walk.done);
        Some(next?.and_then(|record| {
            if record.headers.left > OWNED_HEADERS_MAX {
                self.done = true;
                return Err(BatchError::MalformedRecord { index: self.index - 1, what: "too many headers to decode" });
            }
            Ok(to_owned_record(&self.header, &self.plain, record))
        }))
    }
}

fn to_owned_record(batch: &RecordBatchHeader, plain: &Bytes, mut record: RecordRef<'_>) -> Record {
    let slice = |part: Option<&[u8]>| part.map(|part| plain.slice_ref(part));
    Record {
        offset: record.offset(batch),
        timestamp: record.timestamp(batch),
        key: slice(record.key),
        value: slice(record.value),
        headers: std::iter::from_fn(|| record.headers.next_raw())
            .map(|(key, value)| RecordHeader { key: String::from_utf8_lossy(key).into(), value: slice(value) })
            .collect(),
    }
}

impl<'a> Cursor<'a> {
    fn record(&mut self) -> Result<RecordRef<'a>, &'static str> {
        let length = self.record_length()?;
        let mut body = Cursor(self.take(length)?);
        let Fields { timestamp_delta, offset_delta, key, value, header_count } = body.fields()?;
        if offset_delta < 0 {
            return Err("its offset is below the batch's base offset");
        }
        let headers = RecordHeaders { left: header_count, bytes: body };
        body.skip_headers(header_count)?;
        Ok(RecordRef { timestamp_delta, offset_delta, key, value, headers })
    }
}
