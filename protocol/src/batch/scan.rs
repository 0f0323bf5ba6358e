//! [`RecordBatch::scan_records`]: walks a batch's records as a stream, without holding any in
//! memory. Only a [`RecordInspector`] needs a copy of a record that spans several chunks.

use std::ops::ControlFlow;

use super::record_format::{Cursor, Fields, RecordInput, TRAILING_BYTES, TRUNCATED};
use super::{BatchError, HEADER_BYTES, RecordBatch, RecordHeaders, RecordRef};
use crate::compression::{CompressionError, DecompressionLimits, Decompressor};

const TOO_LARGE: &str = "it is larger than max.decompressed.message.bytes";

/// A well-formed record, without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScannedRecord {
    /// Its position in the batch, from 0.
    pub index: usize,
    /// Milliseconds from the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Distance from the batch's base offset, as the producer wrote it.
    pub offset_delta: i32,
    /// Whether its key is not null.
    pub has_key: bool,
}

/// Reads the keys, values and headers of well-formed records during a scan. The scan may then use
/// its memory limit twice: for the codec, and for one record.
pub trait RecordInspector {
    /// If false, the inspection is compiled out of the scan.
    const IS_ACTIVE: bool = true;

    /// Receives the record at position `index` in the batch. Its offset delta is unchecked.
    fn inspect(&mut self, index: usize, record: &RecordRef<'_>);
}

impl RecordInspector for () {
    const IS_ACTIVE: bool = false;

    fn inspect(&mut self, _: usize, _: &RecordRef<'_>) {}
}

impl RecordBatch {
    /// Calls `visit` for each record until it breaks, and returns the decompressed size of the
    /// records visited. It is an error if there are more or fewer records than the header says.
    pub fn scan_records(
        &self,
        limits: DecompressionLimits,
        visit: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<usize, BatchError> {
        self.scan_stream(&mut self.decompressor(limits)?, &mut (), visit)
    }

    /// Passes every record to `inspector`.
    pub fn inspect_records(
        &self,
        limits: DecompressionLimits,
        inspector: &mut impl RecordInspector,
    ) -> Result<(), BatchError> {
        self.scan_stream(&mut self.decompressor(limits)?, inspector, |_| ControlFlow::Continue(())).map(drop)
    }

    pub(super) fn scan_stream<I: RecordInspector>(
        &self,
        stream: &mut Decompressor<'_>,
        inspector: &mut I,
        mut visit: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<usize, BatchError> {
        let count = usize::try_from(self.header().records_count).unwrap_or(0);
        let record_bytes_max = stream.record_bytes_max();
        let mut index = 0;
        let mut copy = Vec::new();
        let mut flow = ControlFlow::Continue(());
        while index < count && flow.is_continue() {
            // Most records lie within one chunk, where they are parsed in place.
            let chunk = stream.chunk()?;
            if chunk.is_empty() {
                return Err(BatchError::MalformedRecord {
                    index,
                    what: "it is missing, although the batch header counts it",
                });
            }
            let mut rest = Cursor(chunk);
            while index < count && flow.is_continue() {
                let mut after = rest;
                let Ok(body) = after.record_length().and_then(|length| after.take(length)) else { break };
                if body.len() > record_bytes_max {
                    return Err(BatchError::MalformedRecord { index, what: TOO_LARGE });
                }
                let record =
                    if I::IS_ACTIVE { inspect(body, index, inspector) } else { scan(&mut Cursor(body), index) };
                flow = visit(record.map_err(|what| BatchError::MalformedRecord { index, what })?);
                rest = after;
                index += 1;
            }
            match chunk.len() - rest.0.len() {
                0 => {
                    flow = visit(StreamedRecord::parse(stream, index, |record| {
                        if !I::IS_ACTIVE {
                            return scan(record, index);
                        }
                        record.copy_to(&mut copy)?;
                        inspect(&copy, index, inspector)
                    })?);
                    index += 1;
                }
                parsed => stream.consume(parsed),
            }
        }
        if flow.is_continue() && !stream.chunk()?.is_empty() {
            return Err(BatchError::MalformedRecord { index, what: TRAILING_BYTES });
        }
        Ok(stream.position())
    }

    pub(super) fn decompressor(&self, limits: DecompressionLimits) -> Result<Decompressor<'_>, BatchError> {
        Ok(Decompressor::new(self.header().compression()?, &self.bytes()[HEADER_BYTES..], limits))
    }
}

#[inline]
fn scan(body: &mut impl RecordInput, index: usize) -> Result<ScannedRecord, &'static str> {
    let fields = body.fields()?;
    body.skip_headers(fields.header_count)?;
    let has_key = fields.key.is_some();
    Ok(ScannedRecord { index, timestamp_delta: fields.timestamp_delta, offset_delta: fields.offset_delta, has_key })
}

#[inline(always)]
fn inspect(body: &[u8], index: usize, inspector: &mut impl RecordInspector) -> Result<ScannedRecord, &'static str> {
    let mut body = Cursor(body);
    let Fields { timestamp_delta, offset_delta, key, value, header_count } = body.fields()?;
    let headers = RecordHeaders { left: header_count, bytes: body };
    body.skip_headers(header_count)?;
    inspector.inspect(index, &RecordRef { timestamp_delta, offset_delta, key, value, headers });
    Ok(ScannedRecord { index, timestamp_delta, offset_delta, has_key: key.is_some() })
}

/// The body of one record, which may span many chunks of a stream.
pub(super) struct StreamedRecord<'s, 'a> {
    stream: &'s mut Decompressor<'a>,
    /// Bytes of the record that have not been read.
    pub remaining: usize,
    /// If the stream has failed, this is the real cause of the parse error.
    failure: Option<CompressionError>,
}

impl<'s, 'a> StreamedRecord<'s, 'a> {
    /// Reads the length of the next record and passes its body to `parse`.
    pub fn parse<T>(
        stream: &'s mut Decompressor<'a>,
        index: usize,
        parse: impl FnOnce(&mut Self) -> Result<T, &'static str>,
    ) -> Result<T, BatchError> {
        let mut record = Self { stream, remaining: usize::MAX, failure: None };
        let parsed = match record.record_length() {
            Ok(length) if length > record.stream.record_bytes_max() => Err(TOO_LARGE),
            Ok(length) => {
                record.stream.expect(length)?;
                record.remaining = length;
                parse(&mut record)
            }
            Err(what) => Err(what),
        };
        parsed.map_err(|what| record.failure.map_or(BatchError::MalformedRecord { index, what }, BatchError::from))
    }

    /// Copies the rest of the record. Reserves nothing in advance, because the record's length is
    /// untrusted.
    fn copy_to(&mut self, copy: &mut Vec<u8>) -> Result<(), &'static str> {
        if let Err(error) = self.stream.allow_copy(self.remaining) {
            self.failure = Some(error);
            return Err(TRUNCATED);
        }
        copy.clear();
        self.read(self.remaining, |piece| copy.extend_from_slice(piece))
    }

    /// Passes the next `length` bytes to `visit`, in pieces.
    #[inline]
    pub fn read(&mut self, mut length: usize, mut visit: impl FnMut(&[u8])) -> Result<(), &'static str> {
        self.remaining = self.remaining.checked_sub(length).ok_or(TRUNCATED)?;
        while length > 0 {
            let piece = match self.stream.chunk() {
                Ok([]) => return Err(TRUNCATED),
                Ok(chunk) => &chunk[..length.min(chunk.len())],
                Err(error) => {
                    self.failure = Some(error);
                    return Err(TRUNCATED);
                }
            };
            visit(piece);
            let read = piece.len();
            self.stream.consume(read);
            length -= read;
        }
        Ok(())
    }
}

impl RecordInput for StreamedRecord<'_, '_> {
    type Field = ();

    #[inline]
    fn byte(&mut self) -> Result<u8, &'static str> {
        let mut byte = 0;
        self.read(1, |piece| byte = piece[0])?;
        Ok(byte)
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<(), &'static str> {
        self.read(length, |_| ())
    }

    fn is_empty(&self) -> bool {
        self.remaining == 0
    }
}
