//! Record batches of format version 2 (KIP-98): the only format that is accepted, stored and sent.
//!
//! This module takes the `records` of a message or from disk, and returns a [`RecordBatch`], a
//! checked view over the same `Bytes`. It never chooses offsets, epochs or sequences; the owner of
//! the log does.
//!
//! ```text
//!  0 base offset i64            21 attributes i16         51 producer epoch i16
//!  8 length of the rest i32     23 last offset delta i32  53 base sequence i32
//! 12 partition leader epoch i32 27 base timestamp i64     57 number of records i32
//! 16 magic i8 = 2               35 max timestamp i64      61 records, compressed or not
//! 17 CRC-32C of 21.. u32        43 producer id i64
//! ```
//!
//! A batch is opaque once it is validated: the log rewrites only the first 21 bytes, which the
//! checksum does not cover, and for LogAppendTime the timestamps and the checksum. Only compaction
//! changes its records ([`RecordBatch::retain_records`]).
//!
//! | step | checks | used for |
//! |---|---|---|
//! | [`RecordBatch::parse`], [`RecordBatches`] | structure, offsets in range | every batch |
//! | [`RecordBatch::check`] | checksum, codec | batches from a leader or the disk |
//! | [`RecordBatch::from_produce`] | the above; one batch, size, counts, sequence | batches from a client |
//! | [`RecordBatch::validate_records`] | every record; corrects the largest timestamp | batches from a client |
//! | [`ValidatedBatch::into_stored`] | size, after changing the codec or the offset deltas | batches from a client |
//!
//! The broker takes all these steps for every produced batch, because one malformed record under a
//! correct checksum stops every consumer of its partition.

mod builder;
mod error;
mod filter;
#[cfg(test)]
mod filter_tests;
mod header;
mod marker;
mod record;
mod record_batch;
mod record_format;
mod rewrite;
mod scan;
#[cfg(test)]
mod tests;
mod validation;
#[cfg(test)]
mod validation_tests;
mod window;

pub use builder::RecordBatchBuilder;
pub use error::BatchError;
pub use filter::KeyedRecord;
pub use header::{HEADER_BYTES, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, RecordBatchHeader, TimestampType};
pub use marker::TransactionMarker;
pub use record::{ControlRecordType, Record, RecordHeader, RecordHeaders, RecordIter, RecordRef, RecordRefs};
pub use record_batch::{RecordBatch, RecordBatches};
pub use scan::RecordInspector;
pub use scan::ScannedRecord;
pub use validation::{InvalidRecords, ProduceRules, RECORD_ERRORS_MAX, ValidatedBatch};
pub use window::RecordWindow;
