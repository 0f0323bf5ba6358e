//! Retention by time and by size.
//!
//! A check first looks at whole *chunks* (the batches under one entry of the time index, about 64
//! KiB), which costs no read of a batch. If no chunk can go, it looks at the batches of the first
//! one: a quiet log takes months to fill a chunk. The log remembers the first batch that stayed,
//! and reads no batch until that one is due.
//!
//! # Invariants
//!
//! 1. Retention by time deletes no record that this replica has stored for less than
//!    [`STORED_MS_MIN`] or `retention.ms`, whichever is shorter. Retention by size does not wait.
//! 2. The first batch that stays keeps all later ones, as the first segment does in Kafka.
//! 3. Nothing at or above the high watermark or the synced end is deleted.

use super::super::error::StorageError;
use super::super::log_class::LogClass;
use super::super::time_index::{CHUNK_BYTES, TimeIndexEntry};
use super::PartitionLog;
use super::arrivals::RECENT_MS;
use super::read::DiskBatch;
use rookery_protocol::batch::RecordBatch;
use rookery_protocol::compression::DecompressionLimits;
use std::ops::{ControlFlow, Range};

/// Entries of the time index read at once.
const PAGE: usize = 256;
/// Bytes of batches read at once.
const READ_BYTES: usize = 16 << 10;
/// Gives consumers time to read records that arrive with old timestamps.
const STORED_MS_MIN: i64 = RECENT_MS;
/// Single batches are deleted once the first is overdue by a tenth of `retention.ms`, or by this
/// long. That spares a log with a steady trickle a read and a write at every check.
const OVERDUE_MS_MAX: i64 = 60_000;
/// Bounds the search for the largest timestamp in a batch whose header understates it.
const SEARCH_LIMITS: DecompressionLimits = DecompressionLimits::of(4 << 20);

/// What retention by time needs to know of a batch.
#[derive(Clone, Copy)]
struct BatchAge {
    last_offset: i64,
    /// `None` if the batch has none or is damaged: it ages from its arrival.
    max_timestamp: Option<i64>,
}

/// The first batch that the last scan of single batches had to keep.
#[derive(Clone, Copy)]
pub(super) struct FirstKept {
    /// It is the first batch for as long as the log starts here and is not truncated.
    local_start: i64,
    /// From before the read. A compaction step that was queued then may since have removed it.
    cleaner_rewrites: u64,
    age: BatchAge,
}

/// Which records `retention.ms` allows to delete at one moment.
#[derive(Clone, Copy)]
struct Expiry {
    /// Smaller timestamps have expired.
    oldest_kept: i64,
    /// Records below this offset have been stored for the minimum time.
    unprotected_end: i64,
    /// Records below this offset have been stored for `retention.ms`.
    outlived_end: i64,
}

impl Expiry {
    fn covers(self, age: BatchAge) -> bool {
        match age.max_timestamp {
            Some(timestamp) => timestamp < self.oldest_kept && age.last_offset < self.unprotected_end,
            None => age.last_offset < self.outlived_end,
        }
    }
}

impl BatchAge {
    fn of(stored: &DiskBatch) -> Self {
        let max_timestamp = match &stored.header {
            Ok(header) if header.max_timestamp >= header.record_timestamp(0) => Some(header.max_timestamp),
            // Release 0.1.0 stored the field as the producer sent it, and some leave it unset.
            Ok(_) => max_timestamp_of_records(stored),
            Err(_) => None,
        };
        Self { last_offset: stored.last_offset, max_timestamp: max_timestamp.filter(|timestamp| *timestamp >= 0) }
    }
}

fn max_timestamp_of_records(stored: &DiskBatch) -> Option<i64> {
    let batch = RecordBatch::parse(stored.batch.clone()).ok()?;
    let mut max_timestamp = None;
    let scanned = batch.scan_records(SEARCH_LIMITS, |record| {
        max_timestamp = max_timestamp.max(Some(batch.header().record_timestamp(record.timestamp_delta)));
        ControlFlow::Continue(())
    });
    scanned.ok().and(max_timestamp)
}

impl PartitionLog {
    /// The log start that retention asks for, if it is above the present one. −1 for a setting
    /// means no bound; a compacted log is never shortened. **Blocks.**
    ///
    /// Records are deleted when their timestamps are older than `retention_ms` and they have been
    /// stored for five minutes or `retention_ms`, whichever is shorter. A chunk is also deleted
    /// when `retention_bytes` would remain without it. A call that removes whole chunks leaves the
    /// expired batches of the next chunk to the next call.
    ///
    /// It looks only at local batches. While remote storage has older ones, the result is a local
    /// start, and the caller caps `high_watermark` at the remote end.
    pub fn retention_candidate(
        &self,
        now_ms: i64,
        retention_ms: i64,
        retention_bytes: i64,
        high_watermark: i64,
    ) -> Result<Option<i64>, StorageError> {
        let _removal = self.removal.lock();
        let rewrites = self.cleaner_rewrites();
        let mut state = self.state.lock();
        state.check_online()?;
        if state.class() == LogClass::Compacted {
            return Ok(None);
        }
        let local_start = state.local_start;
        let log_end = state.log_end;
        let bound = high_watermark.min(state.synced_end).min(state.settled_end());
        let open_chunk = state.chunk.clone();
        let cleaner = state.cleaner.stored.clone();
        let being_cleaned = state.step_in_flight().map_or(0..0, |step| step.last_offsets.clone());
        let first_kept =
            state.first_kept.filter(|first| first.local_start == local_start && first.cleaner_rewrites == rewrites);
        let expiry = (retention_ms >= 0).then(|| Expiry {
            oldest_kept: now_ms.saturating_sub(retention_ms),
            unprotected_end: state.arrivals.stored_for(retention_ms.min(STORED_MS_MIN), now_ms),
            outlived_end: state.arrivals.stored_for(retention_ms, now_ms),
        });
        let is_too_large = u64::try_from(retention_bytes).is_ok_and(|keep| state.size_bytes() >= keep);
        drop(state);

        // Most checks end here, without a query.
        let first_timestamp = first_kept.and_then(|first| first.age.max_timestamp);
        let may_expire = expiry.is_some_and(|expiry| {
            expiry.unprotected_end > local_start && first_timestamp.is_none_or(|first| first < expiry.oldest_kept)
        });
        if !may_expire && !is_too_large {
            return Ok(None);
        }

        let is_expired = |last_offset, timestamp| {
            expiry.is_some_and(|expiry| expiry.covers(BatchAge { last_offset, max_timestamp: Some(timestamp) }))
        };
        let end_position = cleaner.net_position(open_chunk.position(), i64::MAX);
        // Whether `retention.bytes` would remain without this chunk and those before it.
        let is_spare = |entry: &TimeIndexEntry, margin: u64| {
            let rest = end_position.saturating_sub(cleaner.net_position(entry.end_position, entry.last_offset));
            u64::try_from(retention_bytes).is_ok_and(|keep| rest >= keep + margin)
                && !being_cleaned.contains(&entry.last_offset)
        };
        let mut start = local_start;
        let mut chunks = self.chunk_reader(None, local_start..bound, PAGE);
        let kept_chunk_end = loop {
            let Some(entry) = chunks.next_entry()? else {
                let newest = open_chunk.max_timestamp();
                if !chunks.has_derived() && bound == log_end && newest >= 0 && is_expired(log_end - 1, newest) {
                    start = log_end;
                }
                break bound;
            };
            // A derived position may be too low, and a derived timestamp too high.
            let margin = if chunks.has_derived() { CHUNK_BYTES } else { 0 };
            if !is_expired(entry.last_offset, entry.chunk_max_timestamp) && !is_spare(&entry, margin) {
                break if chunks.has_derived() { bound } else { entry.last_offset + 1 };
            }
            start = entry.last_offset + 1;
        };
        if let Some(expiry) = expiry.filter(|_| start == local_start) {
            let overdue_ms = (retention_ms / 10).min(OVERDUE_MS_MAX);
            let overdue = Expiry { oldest_kept: expiry.oldest_kept.saturating_sub(overdue_ms), ..expiry };
            if first_kept.is_none_or(|first| overdue.covers(first.age)) {
                start = self.end_of_expired_batches(start..kept_chunk_end.min(expiry.unprotected_end), expiry)?;
            }
        }
        Ok((start > local_start).then_some(start))
    }

    /// The offset after the expired batches at the start of `offsets`. The caller holds `removal`.
    fn end_of_expired_batches(&self, offsets: Range<i64>, expiry: Expiry) -> Result<i64, StorageError> {
        let cleaner_rewrites = self.cleaner_rewrites();
        let mut end = offsets.start;
        for stored in self.batches(offsets, READ_BYTES) {
            let age = BatchAge::of(&self.check_read(stored)?);
            if !expiry.covers(age) {
                self.state.lock().first_kept = Some(FirstKept { local_start: end, cleaner_rewrites, age });
                break;
            }
            end = age.last_offset + 1;
        }
        Ok(end)
    }
}
