//! Record batch errors, and their Kafka error codes.

use thiserror::Error;

use crate::compression::CompressionError;
use crate::error::ErrorCode;

/// Why a batch is rejected.
#[derive(Debug, Error)]
pub enum BatchError {
    /// The bytes end inside a batch.
    #[error("the batch is truncated: expected {needed} bytes, found {actual}")]
    Truncated {
        /// The size of the batch, or of its header if the header is incomplete.
        needed: usize,
        /// The number of bytes available.
        actual: usize,
    },
    /// The length field is smaller than a header.
    #[error("invalid batch length {0}")]
    InvalidLength(i32),
    /// A format version other than 2: the legacy formats 0 and 1, or a newer one.
    #[error("format version {0} is not supported, only 2 is")]
    UnsupportedMagic(i8),
    /// The checksum does not match.
    #[error("checksum mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    Checksum {
        /// The checksum in the header.
        stored: u32,
        /// The checksum computed from the bytes.
        computed: u32,
    },
    /// An unknown codec id.
    #[error("unknown compression type {0}")]
    UnknownCompression(u8),
    /// Offsets below zero or beyond 64 bits.
    #[error("invalid offsets: base offset {base_offset}, last offset delta {last_offset_delta}")]
    InvalidOffsets {
        /// First offset.
        base_offset: i64,
        /// The last offset minus the first.
        last_offset_delta: i32,
    },
    /// A produce request whose offsets do not start at 0.
    #[error("the base offset of a produced batch is {0}, not 0")]
    NonZeroBaseOffset(i64),
    /// The batch has no records, or its record count does not match its offsets.
    #[error("the batch declares {count} records, but its offsets imply {expected}")]
    Count {
        /// The record count in the header.
        count: i32,
        /// The count that the batch's offsets or bytes imply.
        expected: i64,
    },
    /// A produce request has no batch, or more than one, for a partition.
    #[error("a produce request must contain exactly one batch per partition")]
    NotOneBatch,
    /// Larger than the topic allows.
    #[error("the batch has {size} bytes, but the topic allows {max} (max.message.bytes)")]
    TooLarge {
        /// Size with header.
        size: usize,
        /// `max.message.bytes`.
        max: usize,
    },
    /// Only brokers write control batches.
    #[error("clients may not write control batches")]
    ControlBatch,
    /// A producer id without a sequence.
    #[error("a batch with producer id {producer_id} has invalid base sequence {base_sequence}")]
    InvalidSequence {
        /// The producer id.
        producer_id: i64,
        /// The sequence.
        base_sequence: i32,
    },
    /// A timestamp outside the topic's range.
    #[error("the timestamp {0} is out of range")]
    Timestamp(i64),
    /// A record without key where keys are required.
    #[error("record {index} has no key, which a compacted topic needs")]
    MissingKey {
        /// The record's index in the batch, from 0.
        index: usize,
    },
    /// A record that cannot be parsed.
    #[error("record {index}: {what}")]
    MalformedRecord {
        /// The record's index in the batch, from 0.
        index: usize,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The records cannot be compressed or decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// More than 2 GiB.
    #[error("{0} bytes exceed the maximum batch size")]
    TooManyBytes(usize),
}

impl BatchError {
    /// Whether the only known problem is that decompressing the records exceeds a limit.
    pub fn is_beyond_limit(&self) -> bool {
        matches!(self, Self::Compression(CompressionError::TooLarge { .. }))
    }

    /// The error code for the client. Corruption in transit is retriable; a batch that was built
    /// incorrectly is not.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Truncated { .. } | Self::InvalidLength(_) | Self::Checksum { .. } => ErrorCode::CorruptMessage,
            Self::UnknownCompression(_) => ErrorCode::UnsupportedCompressionType,
            Self::TooLarge { .. } | Self::TooManyBytes(_) => ErrorCode::MessageTooLarge,
            Self::Timestamp(_) => ErrorCode::InvalidTimestamp,
            Self::UnsupportedMagic(_)
            | Self::InvalidOffsets { .. }
            | Self::NonZeroBaseOffset(_)
            | Self::Count { .. }
            | Self::NotOneBatch
            | Self::ControlBatch
            | Self::InvalidSequence { .. }
            | Self::MissingKey { .. }
            | Self::MalformedRecord { .. }
            | Self::Compression(_) => ErrorCode::InvalidRecord,
        }
    }
}
