//! [`RecordBatch::window`]: some consecutive records of a batch that is too large to decompress
//! into memory.
//!
//! *Plain* bytes are uncompressed ones.

use std::ops::Range;

use bytes::Bytes;

use super::record_format::{RecordInput, TRAILING_BYTES, put_varlong};
use super::scan::StreamedRecord;
use super::{BatchError, RecordBatch, RecordBatchHeader, RecordIter, RecordRefs};
use crate::compression::{CompressionError, DecompressionLimits};

/// The decompressed records of a batch, or of a part of it.
#[derive(Clone, Debug)]
pub struct RecordWindow {
    /// The batch's header, but with the number of records in `plain`.
    header: RecordBatchHeader,
    plain: Bytes,
    offsets: Range<i64>,
}

impl RecordWindow {
    /// The header from which the records' offsets and timestamps count.
    pub fn header(&self) -> &RecordBatchHeader {
        &self.header
    }

    /// The offsets that the window covers. It has every record of the batch in this range.
    pub fn offsets(&self) -> Range<i64> {
        self.offsets.clone()
    }

    /// The decompressed size.
    pub fn plain_bytes(&self) -> usize {
        self.plain.len()
    }

    /// Iterates over the records without copying them.
    pub fn walk(&self) -> RecordRefs<'_> {
        RecordRefs::new(&self.plain, self.header.records_count)
    }

    /// Iterates over the records. Keys and values are slices of the window.
    pub fn records(&self) -> RecordIter {
        RecordIter::new(self.header, self.plain.clone())
    }
}

/// What became of one record of a stream.
enum Step {
    Skipped,
    Kept,
    /// It does not fit, and has this offset.
    DoesNotFit(i64),
}

impl RecordBatch {
    /// All records, if they decompress to at most `bytes_max`.
    pub fn whole_window(&self, bytes_max: usize) -> Result<RecordWindow, BatchError> {
        let offsets = self.base_offset()..self.next_offset();
        Ok(RecordWindow { header: *self.header(), plain: self.plain_records(bytes_max)?, offsets })
    }

    /// The records from `offset` on that fit into `bytes_max`. The batch is decompressed as a
    /// stream within `limits`, up to the window's end. Fails as beyond a limit if the first of
    /// those records does not fit.
    pub fn window(
        &self,
        offset: i64,
        bytes_max: usize,
        limits: DecompressionLimits,
    ) -> Result<RecordWindow, BatchError> {
        let mut header = *self.header();
        let count = usize::try_from(header.records_count).unwrap_or(0);
        let mut stream = self.decompressor(limits)?;
        let mut offsets = offset.max(self.base_offset())..self.next_offset();
        let mut plain = Vec::new();
        let mut kept = 0;
        let mut is_complete = true;
        for index in 0..count {
            let step =
                StreamedRecord::parse(&mut stream, index, |record| self.copy(record, offset, bytes_max, &mut plain))?;
            match step {
                Step::Skipped => {}
                Step::Kept => kept += 1,
                Step::DoesNotFit(_) if kept == 0 => {
                    let compression = header.compression()?;
                    return Err(CompressionError::TooLarge { compression, limit: bytes_max }.into());
                }
                Step::DoesNotFit(next) => {
                    offsets.end = next;
                    is_complete = false;
                    break;
                }
            }
        }
        if is_complete && !stream.chunk()?.is_empty() {
            return Err(BatchError::MalformedRecord { index: count, what: TRAILING_BYTES });
        }
        header.records_count = kept;
        Ok(RecordWindow { header, plain: plain.into(), offsets })
    }

    /// Appends `record` to `plain`, if it is not before `from` and fits.
    fn copy(
        &self,
        record: &mut StreamedRecord<'_, '_>,
        from: i64,
        bytes_max: usize,
        plain: &mut Vec<u8>,
    ) -> Result<Step, &'static str> {
        let attributes = record.byte()?;
        let timestamp_delta = record.varlong()?;
        let offset_delta = record.varint()?;
        if !(0..=self.header().last_offset_delta).contains(&offset_delta) {
            return Err("its offset is outside the batch");
        }
        let offset = self.base_offset() + i64::from(offset_delta);
        let rest = record.remaining;
        if offset < from {
            return record.take(rest).map(|()| Step::Skipped);
        }
        // The length comes first, but counts the fields that have been read.
        let start = plain.len();
        plain.push(attributes);
        put_varlong(plain, timestamp_delta);
        put_varlong(plain, i64::from(offset_delta));
        let head = plain.len() - start;
        put_varlong(plain, (head + rest) as i64);
        plain[start..].rotate_left(head);
        if plain.len() + rest > bytes_max {
            plain.truncate(start);
            return Ok(Step::DoesNotFit(offset));
        }
        record.read(rest, |piece| plain.extend_from_slice(piece))?;
        Ok(Step::Kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::RecordBatchBuilder;
    use crate::compression::Compression;

    const CODECS: [Compression; 5] =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    const LIMITS: DecompressionLimits = DecompressionLimits::of(16 << 20);

    fn batch(compression: Compression, sizes: impl IntoIterator<Item = usize>) -> RecordBatch {
        let mut builder = RecordBatchBuilder::new().compression(compression).place(100, 0);
        for (n, size) in (0..).zip(sizes) {
            builder.push(5_000 - n, Some(b"key"), Some(&vec![n as u8; size]), &[("h", Some(b"1"))]);
        }
        builder.build().unwrap()
    }

    #[test]
    fn consecutive_windows_have_every_record_once() {
        for compression in CODECS {
            let batch = batch(compression, (0..1500).map(|n| n * 7 % 2000));
            let mut records = Vec::new();
            let mut offset = 0;
            while offset < batch.next_offset() {
                let window = batch.window(offset, 300_000, LIMITS).unwrap();
                assert!(window.plain_bytes() <= 300_000);
                assert_eq!(window.offsets().start, offset.max(100));
                records.extend(window.records().map(Result::unwrap));
                offset = window.offsets().end;
            }
            assert!(records.into_iter().eq(batch.records(16 << 20).unwrap().map(Result::unwrap)), "{compression}");
        }
    }

    #[test]
    fn a_record_that_is_larger_than_the_window_fails_only_a_read_that_starts_at_it() {
        let batch = batch(Compression::Zstd, [10, 5_000, 10]);
        assert_eq!(batch.window(100, 1000, LIMITS).unwrap().offsets(), 100..101);
        assert!(batch.window(101, 1000, LIMITS).unwrap_err().is_beyond_limit());
        assert_eq!(batch.window(102, 1000, LIMITS).unwrap().offsets(), 102..103);
        assert!(batch.window(102, 1000, DecompressionLimits::of(4_000)).unwrap_err().is_beyond_limit());
    }
}
