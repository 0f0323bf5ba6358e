//! Decodes batches, and re-encodes those of which a fetch gets only a few records.

use crate::partition::{AcquiredRange, RecordInfo};
use crate::rpc::RpcError;
use bytes::Bytes;
use rookery_base::varint;
use rookery_protocol::batch::{BatchError, HEADER_BYTES, RecordBatch};
use rookery_protocol::compression::{Compression, CompressionError};
use rookery_protocol::error::ErrorCode;
use rookery_replica::Decompressors;

/// Up to this size, an uncompressed batch is decoded on the caller's thread.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Below these sizes, sending a whole batch costs less than trimming it.
const TRIM_BYTES_MIN: usize = 2 << 10;
const TRIM_COMPRESSED_BYTES_MIN: usize = 32 << 10;
/// The memory of a cached batch beside its contents: a map entry and six allocations.
const ENTRY_BYTES: usize = size_of::<DecodedBatch>() + 256;

/// A batch without compression, and what its keys and headers mean for delivery.
pub(super) struct DecodedBatch {
    /// The batch in the log, if it is compressed and consumers can use it so.
    pub compressed: Option<RecordBatch>,
    pub plain: RecordBatch,
    pub records: Vec<RecordInfo>,
    /// Where each record starts in `plain`, and where the last one ends.
    positions: Vec<u32>,
    largest_record_bytes: usize,
}

impl DecodedBatch {
    pub async fn new(batch: &RecordBatch, decompressors: &Decompressors) -> Result<Self, RpcError> {
        let source = batch.clone();
        let decode = move |limit| Self::within(source, limit);
        let decoded = if is_compressed(batch) || batch.size() > INLINE_BYTES_MAX {
            decompressors.run(decode, BatchError::is_beyond_limit).await.ok_or(ErrorCode::NotLeaderOrFollower)?
        } else {
            decode(usize::MAX)
        };
        decoded.map_err(|error| {
            let remedy = if error.is_beyond_limit() { "; raise memory.budget" } else { "" };
            let message = format!("cannot decode the batch at offset {}: {error}{remedy}", batch.base_offset());
            RpcError::new(ErrorCode::KafkaStorageError, message)
        })
    }

    fn within(batch: RecordBatch, limit: usize) -> Result<Self, BatchError> {
        let source = *batch.header();
        let count = source.records_count.unsigned_abs() as usize;
        let info_bytes = (size_of::<RecordInfo>() + size_of::<u32>()).saturating_mul(count);
        let too_large = CompressionError::TooLarge { compression: source.compression()?, limit };
        let limit = limit.checked_sub(info_bytes).ok_or(too_large)?;
        let compressed = is_compressed(&batch).then(|| batch.clone());
        let plain = if compressed.is_some() { batch.repack(Compression::None, None, limit)? } else { batch };
        let mut records = Vec::with_capacity(count.min(plain.size()));
        let mut positions = Vec::with_capacity(records.capacity() + 1);
        positions.push(HEADER_BYTES as u32);
        let mut rest = &plain.bytes()[HEADER_BYTES..];
        for record in plain.walk(rest) {
            let record = record?;
            let headers = record.headers.map(|(name, value)| (name.as_bytes(), value));
            records.push(RecordInfo::new(record.offset(&source), record.key, headers));
            // The record begins with its length, a 32-bit zigzag varint that the walk has checked.
            let length = varint::get(&mut rest, 10).unwrap_or_default() as u32 / 2;
            rest = rest.get(length as usize..).unwrap_or_default();
            positions.push((plain.size() - rest.len()) as u32);
        }
        let largest_record_bytes = positions.windows(2).map(|pair| (pair[1] - pair[0]) as usize).max().unwrap_or(0);
        Ok(Self { compressed, plain, records, positions, largest_record_bytes })
    }

    /// Prepares it for the cache. The log's bytes are copied, or they would pin a whole read.
    pub fn detach(mut self, keeps_compressed: bool) -> Result<Self, BatchError> {
        let copy = |batch: &RecordBatch| RecordBatch::parse(Bytes::copy_from_slice(batch.bytes()));
        self.compressed = self.compressed.as_ref().filter(|_| keeps_compressed).map(copy).transpose()?;
        self.plain = copy(&self.plain)?;
        Ok(self)
    }

    pub fn bytes(&self) -> usize {
        let batches = self.plain.size() + self.compressed.as_ref().map_or(0, RecordBatch::size);
        ENTRY_BYTES + batches + size_of_val(&self.records[..]) + size_of_val(&self.positions[..])
    }

    /// An upper bound of the size of a batch with `count` of its records.
    pub fn trimmed_bytes_max(&self, count: usize) -> usize {
        HEADER_BYTES + count.min(self.records.len()) * self.largest_record_bytes
    }

    /// The batch with only the records in `ranges`. To a client it looks like a compacted one.
    pub fn trim(&self, ranges: &[AcquiredRange]) -> Bytes {
        let mut header = *self.plain.header();
        header.records_count = 0;
        let mut bytes = vec![0; HEADER_BYTES];
        for range in &ranges[ranges.partition_point(|range| range.last_offset < header.base_offset)..] {
            let first = self.records.partition_point(|record| record.offset < range.first_offset);
            let count = self.records[first..].partition_point(|record| record.offset <= range.last_offset);
            header.records_count += count as i32;
            bytes.extend_from_slice(
                &self.plain.bytes()[self.positions[first] as usize..self.positions[first + count] as usize],
            );
        }
        header.seal(&mut bytes).expect("a part of a batch is not too large");
        bytes.into()
    }
}

pub(super) fn is_compressed(batch: &RecordBatch) -> bool {
    !matches!(batch.header().compression(), Ok(Compression::None))
}

/// Whether to re-encode a batch for a fetch that has `acquired` of its records. Otherwise every
/// consumer downloads all of it.
pub(super) fn is_worth_trimming(batch: &RecordBatch, acquired: usize) -> bool {
    let (bytes_min, divisor) = if is_compressed(batch) { (TRIM_COMPRESSED_BYTES_MIN, 8) } else { (TRIM_BYTES_MIN, 2) };
    batch.size() >= bytes_min && acquired <= batch.header().records_count.unsigned_abs() as usize / divisor
}
