//! Removes records from a batch, for log compaction.
//!
//! *Plain* bytes are uncompressed ones.
//!
//! A filtered batch keeps its identity: base and last offset, leader epoch, producer id, producer
//! epoch and base sequence. The records that stay are copied byte for byte. Everything works on a
//! stream, so no record and no key has to fit in memory, and nothing is allocated per record.

use std::hash::Hasher;
use std::io::{BufWriter, Write};
use std::ops::ControlFlow;

use super::record_batch::sealed;
use super::record_format::{RecordInput, TRAILING_BYTES, put_varlong};
use super::rewrite::{Rewrite, copy};
use super::scan::StreamedRecord;
use super::{BatchError, HEADER_BYTES, RecordBatch, TimestampType};
use crate::compression::{Compression, CompressionError, DecompressionLimits};

/// What compaction needs to know of a record.
#[derive(Clone, Copy, Debug)]
pub struct KeyedRecord<H> {
    /// Its offset in the log.
    pub offset: i64,
    /// Milliseconds since 1970, as a consumer sees it.
    pub timestamp: i64,
    /// The caller's hasher after it was fed the key. `None` for a null key.
    pub key: Option<H>,
    /// Whether its value is null.
    pub is_tombstone: bool,
    /// Its size without the length prefix.
    body_bytes: usize,
}

/// The records of a batch that stay.
#[derive(Default)]
struct Selection {
    /// One bit per record seen.
    bits: Vec<u64>,
    seen: usize,
    kept: usize,
    plain_bytes: usize,
    max_timestamp: Option<i64>,
}

impl Selection {
    fn push<H>(&mut self, record: &KeyedRecord<H>, is_kept: bool) {
        if self.seen.is_multiple_of(64) {
            self.bits.push(0);
        }
        if is_kept {
            self.bits[self.seen / 64] |= 1 << (self.seen % 64);
            self.kept += 1;
            // The size of the record's length as a zigzag varint.
            let length_bytes = (record.body_bytes * 2 + 1).ilog2() as usize / 7 + 1;
            self.plain_bytes += length_bytes + record.body_bytes;
            self.max_timestamp = self.max_timestamp.max(Some(record.timestamp));
        }
        self.seen += 1;
    }

    fn contains(&self, index: usize) -> bool {
        self.bits[index / 64] & (1 << (index % 64)) != 0
    }
}

impl RecordBatch {
    /// Calls `visit` for each record until it breaks. Each key is fed to a clone of `hasher`,
    /// possibly in pieces, so the hash must not depend on how its input is split.
    ///
    /// Fails for a malformed record, and for offsets that do not ascend within the batch.
    pub fn scan_keys<H: Hasher + Clone>(
        &self,
        limits: DecompressionLimits,
        hasher: &H,
        mut visit: impl FnMut(&KeyedRecord<H>) -> ControlFlow<()>,
    ) -> Result<(), BatchError> {
        let header = self.header();
        let count = usize::try_from(header.records_count).unwrap_or(0);
        let mut stream = self.decompressor(limits)?;
        let mut previous_delta = -1;
        for index in 0..count {
            let record = StreamedRecord::parse(&mut stream, index, |body| {
                let body_bytes = body.remaining;
                body.byte()?;
                let timestamp = header.record_timestamp(body.varlong()?);
                let delta = body.varint()?;
                if delta <= previous_delta || delta > header.last_offset_delta {
                    return Err("its offset is out of order");
                }
                previous_delta = delta;
                let key = hash_key(body, hasher)?;
                let is_tombstone = body.nullable()?.is_none();
                let headers = usize::try_from(body.varint()?).map_err(|_| "its header count is negative")?;
                body.skip_headers(headers)?;
                let offset = header.base_offset + i64::from(delta);
                Ok(KeyedRecord { offset, timestamp, key, is_tombstone, body_bytes })
            })?;
            if visit(&record).is_break() {
                return Ok(());
            }
        }
        if !stream.chunk()?.is_empty() {
            return Err(BatchError::MalformedRecord { index: count, what: TRAILING_BYTES });
        }
        Ok(())
    }

    /// The batch with only the records that `keep` accepts, in the same codec. Nothing is copied if
    /// all stay. If none stays, the result is [`without_records`](Self::without_records). See
    /// [`scan_keys`](Self::scan_keys) for `hasher` and the errors.
    ///
    /// The new batch may take `limits.memory_bytes` or twice the size of this one, whichever is
    /// more, in addition to the memory for decompression and as much again for compression.
    pub fn retain_records<H: Hasher + Clone>(
        &self,
        limits: DecompressionLimits,
        hasher: &H,
        mut keep: impl FnMut(&KeyedRecord<H>) -> bool,
    ) -> Result<Self, BatchError> {
        let mut selection = Selection::default();
        self.scan_keys(limits, hasher, |record| {
            selection.push(record, keep(record));
            ControlFlow::Continue(())
        })?;
        if selection.kept == selection.seen {
            return Ok(self.clone());
        }
        let Some(max_timestamp) = selection.max_timestamp else { return Ok(self.without_records()) };
        let mut header = *self.header();
        header.records_count = selection.kept as i32;
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = max_timestamp;
        }
        let codec = header.compression()?;
        let options =
            Rewrite { codec, level: None, renumber: false, plain_bytes: None, batch_bytes_max: usize::MAX, limits };
        let bytes_max = limits.memory_bytes.max(self.size() * 2);
        // With a smaller window than its producer used, a batch can grow a thousandfold.
        let window_bytes = codec.window_bytes(&self.bytes()[HEADER_BYTES..]);
        options.encode(header, window_bytes, selection.plain_bytes, bytes_max, |out| {
            self.copy_selected(&selection, &options, out)
        })
    }

    /// The header alone, as Kafka writes an empty batch: uncompressed, without a base timestamp,
    /// and with the largest timestamp that the batch had.
    #[must_use]
    pub fn without_records(&self) -> Self {
        let mut header = *self.header();
        header.set_compression(Compression::None);
        header.records_count = 0;
        header.base_timestamp = -1;
        let bytes = sealed(&mut header, &[]).expect("a header is smaller than 2 GiB");
        Self::from_parts(header, bytes)
    }

    /// The batch without the transactional flag, so that it no longer depends on a marker.
    #[must_use]
    pub fn without_transaction(self) -> Self {
        let mut header = *self.header();
        if !header.is_transactional() {
            return self;
        }
        header.clear_transactional();
        let bytes = sealed(&mut header, &self.bytes()[HEADER_BYTES..]).expect("the size does not change");
        Self::from_parts(header, bytes)
    }

    fn copy_selected(&self, selection: &Selection, options: &Rewrite, out: &mut dyn Write) -> Result<(), BatchError> {
        let failed = |source| BatchError::from(CompressionError::Codec { compression: options.codec, source });
        let mut stream = self.decompressor(options.limits)?;
        let mut out = BufWriter::new(out);
        let mut write = |bytes: &[u8]| out.write_all(bytes).map_err(failed);
        let mut length = Vec::new();
        for index in 0..selection.seen {
            let body_bytes = StreamedRecord::parse(&mut stream, index, |body| Ok(body.remaining))?;
            if selection.contains(index) {
                length.clear();
                put_varlong(&mut length, body_bytes as i64);
                write(&length)?;
                copy(&mut stream, body_bytes, &mut write)?;
            } else {
                copy(&mut stream, body_bytes, &mut |_: &[u8]| Ok(()))?;
            }
        }
        // Not `flush`, which would make the encoder end its block.
        out.into_inner().map_err(|error| failed(error.into_error()))?;
        Ok(())
    }
}

#[inline]
fn hash_key<H: Hasher + Clone>(body: &mut StreamedRecord<'_, '_>, hasher: &H) -> Result<Option<H>, &'static str> {
    let length = match body.varint()? {
        -1 => return Ok(None),
        length => usize::try_from(length).map_err(|_| "a length is negative")?,
    };
    let mut hasher = hasher.clone();
    body.read(length, |piece| hasher.write(piece))?;
    Ok(Some(hasher))
}
