//! Decides which records of each batch a compaction pass keeps. Does no I/O. The numbered
//! invariants are those of `compaction/mod.rs`.

use super::offset_map::OffsetMap;
use crate::producer_state::ProducerState;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatchHeader};
use rookery_protocol::compression::DecompressionLimits;
use std::ops::ControlFlow;

/// The rules of one pass. They do not change once its mapping has ended.
pub(super) struct Filter {
    pub map: OffsetMap,
    /// The map has every dirty key below this offset: the next clean offset. It lies inside a batch
    /// if the map filled up there.
    pub mapped_end: i64,
    /// The end of the last batch that was mapped, wholly or in part.
    pub end: i64,
    /// The last offset of the batch that holds the last record below `end`. See invariant 11.
    pub last_record_batch: Option<i64>,
    /// Tombstones and markers below this offset are removed.
    pub expiry_end: i64,
    /// From a committed snapshot at or above `end`. The state at the log end would not do: after a
    /// truncation, producers are judged by older batches.
    pub producers: ProducerState,
}

/// What the filter carries from one batch to the next.
#[derive(Clone, Copy, Default)]
pub(super) struct FilterState {
    pub leader_epoch: Option<i32>,
    /// The first tombstone or marker that stayed only because it has not expired.
    pub first_expirable: Option<i64>,
    /// The last offset of the newest malformed batch. See invariant 10.
    pub last_malformed: Option<i64>,
}

impl Filter {
    /// The filtered batch, or `None` if it is deleted.
    pub fn apply(
        &self,
        batch: &RecordBatch,
        is_aborted: bool,
        limits: DecompressionLimits,
        seen: &mut FilterState,
    ) -> Result<Option<RecordBatch>, BatchError> {
        let header = batch.header();
        let is_needed = self.is_needed_by_copies(header, seen);
        if header.is_control() {
            return Ok((is_needed || self.is_unexpired(header.last_offset(), seen)).then(|| batch.clone()));
        }
        let filtered = if is_aborted && !mutation!(KeepAbortedRecords) {
            batch.without_records()
        } else {
            self.without_superseded(batch, limits, seen)?
        };
        let kept = (is_needed || filtered.header().records_count > 0).then_some(filtered);
        Ok(if mutation!(KeepTransactionalFlag) { kept } else { kept.map(RecordBatch::without_transaction) })
    }

    /// Whether the records are invalid although the checksum is right, so on every replica.
    pub fn is_malformed(&self, batch: &RecordBatch, limits: DecompressionLimits) -> Result<bool, BatchError> {
        match batch.scan_keys(limits, &self.map.hasher(), |_| ControlFlow::Continue(())) {
            Err(error) if error.is_beyond_limit() => Err(error),
            scanned => Ok(scanned.is_err()),
        }
    }

    fn without_superseded(
        &self,
        batch: &RecordBatch,
        limits: DecompressionLimits,
        seen: &mut FilterState,
    ) -> Result<RecordBatch, BatchError> {
        let before = *seen;
        let keeps_tombstones = seen.last_malformed.is_some();
        let keeps_last = self.last_record_batch == Some(batch.last_offset()) && !mutation!(DropLastRecord);
        let mut remaining = batch.header().records_count;
        let filtered = batch.retain_records(limits, &self.map.hasher(), |record| {
            remaining -= 1;
            if keeps_last && remaining == 0 {
                return true;
            }
            // A record without a key predates the topic's `compact` policy. Kafka drops it too.
            let is_newest = record.key.is_some_and(|key| !self.map.supersedes(&key, record.offset));
            is_newest && (!record.is_tombstone || keeps_tombstones || self.is_unexpired(record.offset, seen))
        });
        match filtered {
            Err(error) if !error.is_beyond_limit() && self.is_malformed(batch, limits)? => {
                *seen = FilterState { last_malformed: Some(batch.last_offset()), ..before };
                Ok(batch.clone())
            }
            other => other,
        }
    }

    fn is_unexpired(&self, offset: i64, seen: &mut FilterState) -> bool {
        if offset >= self.expiry_end {
            seen.first_expirable.get_or_insert(offset);
        }
        offset >= self.expiry_end
    }

    /// Whether a replica that copies this log needs the batch, even if it is empty (invariant 4).
    fn is_needed_by_copies(&self, header: &RecordBatchHeader, seen: &mut FilterState) -> bool {
        let epoch = header.partition_leader_epoch;
        let begins_epoch = seen.leader_epoch.replace(epoch) != Some(epoch);
        let marks_epoch = begins_epoch && !mutation!(DropFirstBatchOfEpoch);
        let marks_end = header.next_offset() == self.end && !mutation!(DropLastCleanedBatch);
        marks_epoch || marks_end || (self.producers.retains(header) && !mutation!(DropRememberedBatch))
    }
}
