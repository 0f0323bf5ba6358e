//! Validation of batches from clients (Kafka's `LogValidator` and
//! `ProduceRequest.validateRecords`).

use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;
use thiserror::Error;

use super::rewrite::Rewrite;
use super::{BatchError, HEADER_BYTES, NO_SEQUENCE, RecordBatch, RecordBatches, RecordInspector};
use crate::compression::{Compression, DecompressionLimits};

/// The timestamp of a record that has none. As in Kafka, it passes every range check.
const NO_TIMESTAMP: i64 = -1;

/// Validation stops at this many invalid records in one batch.
pub const RECORD_ERRORS_MAX: usize = 1000;

/// The topic's requirements for a produced batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceRules {
    /// `max.message.bytes`: the batch with its header, compressed.
    pub batch_bytes_max: usize,
    /// The accepted CreateTime timestamps, in milliseconds since 1970: from now minus
    /// `message.timestamp.before.max.ms` to now plus `message.timestamp.after.max.ms`. A topic
    /// with LogAppendTime accepts any, because its leader overwrites them.
    pub timestamps: RangeInclusive<i64>,
    /// Whether to reject records without a key, as compacted topics must.
    pub keys_required: bool,
}

impl Default for ProduceRules {
    /// Kafka's default size limit, any timestamp, and optional keys.
    fn default() -> Self {
        Self { batch_bytes_max: (1 << 20) + 12, timestamps: i64::MIN..=i64::MAX, keys_required: false }
    }
}

/// Why [`RecordBatch::validate_records`] refuses a batch.
#[derive(Debug, Error)]
#[error("{error}")]
pub struct InvalidRecords {
    /// The error that decides the error code. As in Kafka, an invalid timestamp outranks a missing
    /// key.
    pub error: BatchError,
    /// The index in the batch and the error of each invalid record, in order (KIP-467). Empty if
    /// the fault is not in one record.
    pub records: Vec<(usize, BatchError)>,
}

impl From<BatchError> for InvalidRecords {
    fn from(error: BatchError) -> Self {
        Self { error, records: Vec::new() }
    }
}

/// A produced batch whose records are all valid.
#[derive(Clone, Debug)]
pub struct ValidatedBatch {
    /// The batch, whose header has the largest timestamp of its records.
    batch: RecordBatch,
    plain_bytes: usize,
    has_consecutive_offsets: bool,
    /// Whether every client can decompress it as it is.
    is_portable: bool,
}

impl ValidatedBatch {
    /// The size of the records when decompressed.
    pub fn plain_bytes(&self) -> usize {
        self.plain_bytes
    }

    /// Whether [`into_stored`](Self::into_stored) has to encode the records again.
    pub fn needs_rewrite(&self, codec: Compression) -> bool {
        !self.has_consecutive_offsets || !self.is_portable || self.batch.header().compression().ok() != Some(codec)
    }

    /// The batch as the log stores it: in `codec`, with the offset deltas 0, 1, 2 and so on. Like
    /// Kafka, this renumbers records instead of refusing them, because some old clients get the
    /// deltas wrong. A rewritten batch may have `batch_bytes_max` bytes.
    pub fn into_stored(
        self,
        codec: Compression,
        level: Option<i32>,
        batch_bytes_max: usize,
        limits: DecompressionLimits,
    ) -> Result<RecordBatch, BatchError> {
        if !self.needs_rewrite(codec) {
            return Ok(self.batch);
        }
        let plain_bytes = self.has_consecutive_offsets.then_some(self.plain_bytes);
        let renumber = !self.has_consecutive_offsets;
        self.batch.rewrite(&Rewrite { codec, level, renumber, plain_bytes, batch_bytes_max, limits })
    }
}

impl RecordBatch {
    /// Parses the one batch that a produce request carries for a partition, and checks its checksum
    /// and header. Of the `rules`, only the size applies: [`Self::validate_records`] has the rest.
    pub fn from_produce(records: Bytes, rules: &ProduceRules) -> Result<Self, BatchError> {
        let mut batches = RecordBatches::new(records);
        let batch = batches.next().ok_or(BatchError::NotOneBatch)??;
        if batches.next().is_some() {
            return Err(BatchError::NotOneBatch);
        }
        drop(batches);
        let size = batch.size();
        if size > rules.batch_bytes_max {
            return Err(BatchError::TooLarge { size, max: rules.batch_bytes_max });
        }
        batch.check()?;
        batch.check_produced_header()?;
        Ok(batch)
    }

    fn check_produced_header(&self) -> Result<(), BatchError> {
        let header = self.header();
        if header.base_offset != 0 {
            return Err(BatchError::NonZeroBaseOffset(header.base_offset));
        }
        let (count, expected) = (header.records_count, i64::from(header.last_offset_delta) + 1);
        if count <= 0 || i64::from(count) != expected {
            return Err(BatchError::Count { count, expected });
        }
        if header.is_control() {
            return Err(BatchError::ControlBatch);
        }
        if header.has_producer_id() && header.base_sequence <= NO_SEQUENCE {
            let (producer_id, base_sequence) = (header.producer_id, header.base_sequence);
            return Err(BatchError::InvalidSequence { producer_id, base_sequence });
        }
        Ok(())
    }

    /// Checks every record of a produced batch, decompressing it as a stream within `limits`. All
    /// clients must be able to read the framing, each record must parse, the count must match the
    /// header, and keys and timestamps must satisfy `rules`. `inspector` receives the records.
    ///
    /// Clients cannot be trusted with the header's largest timestamp and timestamp type. The result
    /// is marked CreateTime and has the largest timestamp of its records.
    pub fn validate_records(
        self,
        rules: &ProduceRules,
        limits: DecompressionLimits,
        inspector: &mut impl RecordInspector,
    ) -> Result<ValidatedBatch, InvalidRecords> {
        let header = self.header();
        header.compression()?.check_framing(&self.bytes()[HEADER_BYTES..]).map_err(BatchError::from)?;
        let mut max_timestamp = NO_TIMESTAMP;
        let mut has_consecutive_offsets = true;
        let mut records = Vec::new();
        let mut stream = self.decompressor(limits)?;
        stream.check_portability();
        let scanned = self.scan_stream(&mut stream, inspector, |record| {
            let index = record.index;
            let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
            max_timestamp = max_timestamp.max(timestamp);
            has_consecutive_offsets &= usize::try_from(record.offset_delta) == Ok(index);
            if rules.keys_required && !record.has_key {
                records.push((index, BatchError::MissingKey { index }));
            } else if let Err(error) = check_timestamp(timestamp, rules) {
                records.push((index, error));
            }
            if records.len() < RECORD_ERRORS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let plain_bytes = scanned.map_err(|error| match error {
            BatchError::MalformedRecord { index, what } if (index as i64) < i64::from(header.records_count) => {
                InvalidRecords { error, records: vec![(index, BatchError::MalformedRecord { index, what })] }
            }
            error => error.into(),
        })?;
        let Some(&(index, _)) = records.first() else {
            let is_portable = stream.is_portable();
            drop(stream);
            let batch = self.assign_create_time(max_timestamp);
            return Ok(ValidatedBatch { batch, plain_bytes, has_consecutive_offsets, is_portable });
        };
        let invalid_timestamp = records.iter().find_map(|(_, error)| match error {
            BatchError::Timestamp(timestamp) => Some(BatchError::Timestamp(*timestamp)),
            _ => None,
        });
        Err(InvalidRecords { error: invalid_timestamp.unwrap_or(BatchError::MissingKey { index }), records })
    }
}

fn check_timestamp(timestamp: i64, rules: &ProduceRules) -> Result<(), BatchError> {
    if timestamp == NO_TIMESTAMP || rules.timestamps.contains(&timestamp) {
        return Ok(());
    }
    Err(BatchError::Timestamp(timestamp))
}
