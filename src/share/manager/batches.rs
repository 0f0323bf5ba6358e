//! Decodes batches, and re-encodes those of which a fetch gets only a few records.

use crate::partition::{AcquiredRange, RecordInfo};
use crate::rpc::RpcError;
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatchHeader};
use rookery_protocol::compression::{Compression, CompressionError, DecompressionLimits};
use rookery_protocol::error::ErrorCode;
use rookery_replica::Unpackers;
use std::hash::Hasher;

/// Up to this size, an uncompressed batch is decoded on the caller's thread.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Below these sizes, sending a whole batch costs less than trimming it.
const TRIM_BYTES_MIN: usize = 2 << 10;
const TRIM_COMPRESSED_BYTES_MIN: usize = 32 << 10;

/// A batch without compression, and what its keys and headers mean for delivery.
pub(super) struct Decoded {
    /// The header in the log.
    pub source: RecordBatchHeader,
    pub plain: RecordBatch,
    pub records: Vec<RecordInfo>,
}

impl Decoded {
    pub async fn new(batch: &RecordBatch, unpackers: &Unpackers) -> Result<Self, RpcError> {
        let source = batch.clone();
        let decode = move |limit| Self::within(source, limit);
        let decoded = if is_compressed(batch) || batch.size() > INLINE_BYTES_MAX {
            unpackers.run(decode, BatchError::is_beyond_limit).await.ok_or(ErrorCode::NotLeaderOrFollower)?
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
        let info_bytes = size_of::<RecordInfo>().saturating_mul(source.records_count.unsigned_abs() as usize);
        let too_large = CompressionError::TooLarge { compression: source.compression()?, limit };
        let limit = limit.checked_sub(info_bytes).ok_or(too_large)?;
        let plain = if is_compressed(&batch) { batch.repack(Compression::None, None, limit)? } else { batch };
        let mut records = Vec::new();
        for record in plain.walk(&plain.plain_records(plain.size())?) {
            let record = record?;
            let headers = record.headers.map(|(name, value)| (name.as_bytes(), value));
            records.push(RecordInfo::new(record.offset(&source), record.key, headers));
        }
        Ok(Self { source, plain, records })
    }

    pub fn bytes(&self) -> usize {
        self.plain.size() + self.records.capacity() * size_of::<RecordInfo>()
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

/// The batch with only the records in `ranges`. To a client it looks like a compacted one.
pub(super) fn trim(plain: &RecordBatch, ranges: &[AcquiredRange]) -> Result<RecordBatch, BatchError> {
    plain.retain_records(DecompressionLimits::of(plain.size()), &IgnoreKeys, |record| {
        let index = ranges.partition_point(|range| range.last_offset < record.offset);
        ranges.get(index).is_some_and(|range| range.first_offset <= record.offset)
    })
}

#[derive(Clone)]
struct IgnoreKeys;

impl Hasher for IgnoreKeys {
    fn write(&mut self, _: &[u8]) {}

    fn finish(&self) -> u64 {
        0
    }
}
