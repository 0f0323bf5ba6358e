//! Reads the batches for one step of a compaction pass, with the aborted transactions among them.

use super::super::PartitionLog;
use crate::AbortedTransaction;
use crate::error::StorageError;
use crate::io_budget::{IoClass, IoCost};
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatchHeader};
use rookery_protocol::compression::DecompressionLimits;
use std::ops::Range;
use std::time::Duration;

/// Bytes of batches read at once.
const READ_BYTES: usize = 256 << 10;
/// Bounds the index changes of one step, for which producers wait on the commit thread.
const BATCHES_MAX: usize = 1024;
/// A batch ends its step if it decompresses to more than this many times its size, and to more than
/// [`READ_BYTES`]. Otherwise a step could decompress gigabytes while a truncation waits for it.
const EXPANSION_MAX: usize = 64;

/// Runs `work`, which decompresses `batch`, once or twice. Also returns whether the step must end.
pub(super) fn metered<T>(
    batch: &RecordBatch,
    limits: DecompressionLimits,
    mut work: impl FnMut(DecompressionLimits) -> Result<T, BatchError>,
) -> (Result<T, BatchError>, bool) {
    crate::yield_cpu();
    let plain_bytes = batch.size().saturating_mul(EXPANSION_MAX).max(READ_BYTES).min(limits.plain_bytes);
    match work(DecompressionLimits { plain_bytes, ..limits }) {
        Err(error) if error.is_beyond_limit() && plain_bytes < limits.plain_bytes => (work(limits), true),
        result => (result, false),
    }
}

/// Consecutive, intact batches.
#[derive(Default)]
pub(super) struct Span {
    pub batches: Vec<RecordBatch>,
    pub bytes: usize,
    /// Ascending by producer id, then by offset.
    aborted: Vec<AbortedTransaction>,
}

impl Span {
    /// Whether a `read_committed` consumer gets records from a batch of this span.
    pub fn has_records(&self, header: &RecordBatchHeader) -> bool {
        header.records_count > 0 && !header.is_control() && !self.is_aborted(header)
    }

    /// Whether a data batch of this span belongs to an aborted transaction.
    pub fn is_aborted(&self, header: &RecordBatchHeader) -> bool {
        let batch = (header.producer_id, header.last_offset());
        let next = self.aborted.partition_point(|aborted| (aborted.producer_id, aborted.marker_offset) < batch);
        let contains = |aborted: &AbortedTransaction| {
            aborted.producer_id == header.producer_id && aborted.first_offset <= header.last_offset()
        };
        header.is_transactional() && self.aborted.get(next).is_some_and(contains)
    }
}

impl PartitionLog {
    /// Reads the first batches of a range: about `max_bytes`, and one if there is any. A damaged
    /// batch is noted for repair and fails the read. The caller holds `removal`. **Blocks.**
    pub(super) fn read_span(&self, last_offsets: Range<i64>, max_bytes: usize) -> Result<Span, StorageError> {
        let mut span = Span::default();
        let is_cached = last_offsets.start >= self.state.lock().tail.start_offset();
        let mut rest = last_offsets.clone();
        let mut read = Vec::new().into_iter();
        while span.batches.len() < BATCHES_MAX && (read.len() > 0 || !rest.is_empty()) {
            let Some(stored) = read.next() else {
                read =
                    self.check_read(self.next_batches(&mut rest, READ_BYTES.min(max_bytes - span.bytes)))?.into_iter();
                continue;
            };
            if let Err(what) = stored.header {
                let is_new = self.state.lock().note(stored.last_offset, &what);
                if is_new {
                    self.report_damage(&[&what]);
                }
                return Err(StorageError::corrupt(what));
            }
            span.bytes += stored.batch.len();
            let batch = RecordBatch::parse(stored.batch).map_err(|error| StorageError::corrupt(error.to_string()))?;
            span.batches.push(batch);
            if span.bytes >= max_bytes {
                break;
            }
        }
        if is_cached {
            // The store has seen no read, so the budget would size each step for the worst case.
            IoClass::Cleaner.run(|| self.io_budget().record_read(IoCost::default(), span.bytes, Duration::ZERO));
        }
        let needs_marker = |batch: &&RecordBatch| batch.header().is_transactional() && !batch.header().is_control();
        if let Some(last) = span.batches.iter().rfind(needs_marker) {
            span.aborted = self.aborted_transactions(last_offsets.start..last.next_offset())?;
            span.aborted.sort_unstable_by_key(|aborted| (aborted.producer_id, aborted.marker_offset));
        }
        Ok(span)
    }
}
