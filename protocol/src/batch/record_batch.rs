//! [`RecordBatch`]: one batch as a view over its bytes.

use crate::checksum::crc32c;
use bytes::{Bytes, BytesMut};

use super::header::{ATTRIBUTES_AT, CRC_AT, HEADER_BYTES, LEADER_EPOCH_AT, MAX_TIMESTAMP_AT};
use super::record::{RecordIter, RecordRefs};
use super::{BatchError, RecordBatchHeader};

/// One batch: its parsed header, and all its bytes including the header.
///
/// Invariants: `bytes` is exactly as long as the header declares, the parsed header matches the
/// bytes, and [`RecordBatchHeader::parse`] accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    header: RecordBatchHeader,
    bytes: Bytes,
}

impl RecordBatch {
    /// Creates a view of `bytes`, which must be exactly one batch. Does not verify the checksum;
    /// see [`check`](Self::check).
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        let header = RecordBatchHeader::parse(&bytes)?;
        if bytes.len() < header.size() {
            return Err(BatchError::Truncated { needed: header.size(), actual: bytes.len() });
        }
        if bytes.len() > header.size() {
            return Err(BatchError::NotOneBatch);
        }
        Ok(Self { header, bytes })
    }

    pub(super) fn from_parts(header: RecordBatchHeader, bytes: Bytes) -> Self {
        debug_assert_eq!(bytes.len(), header.size(), "the bytes are those of the header");
        Self { header, bytes }
    }

    /// Its header.
    pub fn header(&self) -> &RecordBatchHeader {
        &self.header
    }

    /// The whole batch, as it is on the wire and on disk.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the bytes of the whole batch.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The size in bytes, including the header.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Offset of the first record.
    pub fn base_offset(&self) -> i64 {
        self.header.base_offset
    }

    /// Offset of the last record.
    pub fn last_offset(&self) -> i64 {
        self.header.last_offset()
    }

    /// The first offset after the batch.
    pub fn next_offset(&self) -> i64 {
        self.header.next_offset()
    }

    /// Verifies the checksum and the codec id. A batch from a leader or from disk must pass this
    /// check.
    pub fn check(&self) -> Result<(), BatchError> {
        let computed = crc32c(&self.bytes[ATTRIBUTES_AT..]);
        if computed != self.header.crc {
            return Err(BatchError::Checksum { stored: self.header.crc, computed });
        }
        self.header.compression().map(|_| ())
    }

    /// Sets the base offset and the partition leader epoch. The two fields are rewritten in place
    /// if nothing else shares the bytes' allocation; otherwise the batch is copied once. So a
    /// produce request for one partition is patched in place, if its frame has its own allocation
    /// and the decoder and the request have been dropped. With several partitions, all batches but
    /// the last are copied, which also detaches them from the shared frame.
    ///
    /// `base_offset` must be at least 0, and the batch's last offset must stay below `i64::MAX`.
    #[must_use]
    pub fn assign_offsets(mut self, base_offset: i64, partition_leader_epoch: i32) -> Self {
        debug_assert!(base_offset >= 0 && base_offset < i64::MAX - i64::from(self.header.last_offset_delta));
        let mut bytes = into_mutable(self.bytes);
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes[LEADER_EPOCH_AT..][..4].copy_from_slice(&partition_leader_epoch.to_be_bytes());
        self.header.base_offset = base_offset;
        self.header.partition_leader_epoch = partition_leader_epoch;
        Self { bytes: bytes.freeze(), ..self }
    }

    /// Marks the batch as LogAppendTime with the leader's `timestamp` (milliseconds since 1970),
    /// and recomputes the checksum. Copies as [`assign_offsets`](Self::assign_offsets) does.
    #[must_use]
    pub fn assign_append_time(mut self, timestamp: i64) -> Self {
        self.header.set_append_time(timestamp);
        self.with_header_timestamps()
    }

    /// The batch marked as CreateTime, with this largest timestamp. It is copied only if that is a
    /// change.
    pub(super) fn assign_create_time(mut self, max_timestamp: i64) -> Self {
        let before = self.header;
        self.header.set_create_time(max_timestamp);
        if self.header == before { self } else { self.with_header_timestamps() }
    }

    /// Writes the header's timestamp type and largest timestamp into the bytes, with a new
    /// checksum.
    fn with_header_timestamps(mut self) -> Self {
        let mut bytes = into_mutable(self.bytes);
        bytes[ATTRIBUTES_AT..][..2].copy_from_slice(&self.header.attributes.to_be_bytes());
        bytes[MAX_TIMESTAMP_AT..][..8].copy_from_slice(&self.header.max_timestamp.to_be_bytes());
        self.header.crc = crc32c(&bytes[ATTRIBUTES_AT..]);
        bytes[CRC_AT..][..4].copy_from_slice(&self.header.crc.to_be_bytes());
        Self { bytes: bytes.freeze(), ..self }
    }

    /// Decompresses the records to at most `limit` bytes. [`walk`](Self::walk) iterates over the
    /// result.
    pub fn plain_records(&self, limit: usize) -> Result<Bytes, BatchError> {
        Ok(self.header.compression()?.decompress(&self.bytes.slice(HEADER_BYTES..), limit)?)
    }

    /// Iterates over decompressed records without copying them.
    pub fn walk<'a>(&self, plain_records: &'a [u8]) -> RecordRefs<'a> {
        RecordRefs::new(plain_records, self.header.records_count)
    }

    /// Iterates over the records, which may decompress to at most `limit` bytes. Keys and values
    /// are slices of the decompressed bytes, or of the batch itself if it is uncompressed.
    pub fn records(&self, limit: usize) -> Result<RecordIter, BatchError> {
        Ok(RecordIter::new(self.header, self.plain_records(limit)?))
    }
}

/// Joins `header` and the already compressed `records` into a batch, and sets the header's length
/// and checksum.
pub(super) fn sealed(header: &mut RecordBatchHeader, records: &[u8]) -> Result<Bytes, BatchError> {
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + records.len());
    bytes.resize(HEADER_BYTES, 0);
    bytes.extend_from_slice(records);
    header.seal(&mut bytes)?;
    Ok(bytes.freeze())
}

/// Copies the bytes only if they are shared.
fn into_mutable(bytes: Bytes) -> BytesMut {
    bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]))
}

/// Iterates over consecutive batches, such as those of a fetch response. Stops after the first
/// error. If the last batch is incomplete, the last item is [`BatchError::Truncated`].
#[derive(Clone, Debug)]
pub struct RecordBatches {
    rest: Bytes,
}

impl RecordBatches {
    /// Iterates over the batches in `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }
}

impl Iterator for RecordBatches {
    type Item = Result<RecordBatch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let mut rest = std::mem::take(&mut self.rest);
        Some(RecordBatchHeader::parse(&rest).and_then(|header| {
            if rest.len() < header.size() {
                return Err(BatchError::Truncated { needed: header.size(), actual: rest.len() });
            }
            let bytes = rest.split_to(header.size());
            // An empty rest would still hold the frame, and the last batch could not be patched in
            // place.
            self.rest = if rest.is_empty() { Bytes::new() } else { rest };
            Ok(RecordBatch { header, bytes })
        }))
    }
}
