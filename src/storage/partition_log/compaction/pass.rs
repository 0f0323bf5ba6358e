//! One compaction pass over a log, as a sequence of bounded steps.
//!
//! A pass *maps* each dirty key to its newest offset, *seeks* backwards for the last record if it
//! has mapped none, and then *rewrites* the batches from the log start on.

mod clean_prefix;

use super::super::PartitionLog;
use super::backlog::{CleanerBounds, CleanerPolicy};
use super::filter::Filter;
use super::offset_map::OffsetMap;
use super::rewrite::Cursor;
use super::span::metered;
use crate::error::StorageError;
use crate::producer_state::ProducerState;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{BatchError, RecordBatch};
use rookery_protocol::compression::DecompressionLimits;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// The first window of the search for the last record.
const SEEK_OFFSETS_MIN: i64 = 8;

/// Why a step failed. It has changed nothing in the log.
#[derive(Debug, thiserror::Error)]
pub enum CleanerError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A batch's records cannot be read. Skipping it is not safe: it may hold an old value of a
    /// deleted key.
    #[error("cannot read the records of the batch at offset {offset}: {source}")]
    Records { offset: i64, source: BatchError },
    /// The filtered batch is too large to replicate. For the same reason, it cannot stay as it is.
    #[error("the batch at offset {offset} would grow to {bytes} bytes, which is too large to replicate")]
    Grown { offset: i64, bytes: usize },
    #[error("the log was truncated or repaired during the pass, or another pass began")]
    Superseded,
}

impl CleanerError {
    /// Whether the step may succeed with higher decompression limits.
    pub fn is_beyond_limit(&self) -> bool {
        matches!(self, Self::Records { source, .. } if source.is_beyond_limit())
    }
}

/// What one step did.
#[derive(Clone, Copy, Debug, Default)]
pub struct CleanerStep {
    /// The pass is complete and on disk.
    pub is_done: bool,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub removed_records: u64,
    /// Bytes of the batches that were deleted, replaced or moved, which the store can now reclaim.
    pub garbage_bytes: u64,
}

pub(super) enum Phase {
    Mapping {
        cleanable_end: i64,
    },
    /// Reads `window` from `next` on. No batch above the window has records.
    Seeking {
        window: Range<i64>,
        next: i64,
    },
    Rewriting(Cursor),
    Done,
}

/// A pass in progress. Dropping it cancels it, and keeps what its steps have removed.
pub struct CleanerPass {
    pub(super) log: Arc<PartitionLog>,
    pub(super) filter: Filter,
    pub(super) phase: Phase,
    pub(super) policy: CleanerPolicy,
    /// The log's counters when the pass began.
    pub(super) truncations: u64,
    number: u64,
    dirty_start: i64,
    /// Set by the first malformed batch. From then on each batch is checked before it is mapped.
    checks_batches: bool,
}

impl PartitionLog {
    /// Begins a pass, due or not, whose offset map takes at most `map_bytes`. `None` if there is
    /// nothing to clean. From then on the directory has format 3. **Blocks.**
    pub fn begin_cleaning(
        self: &Arc<Self>,
        policy: &CleanerPolicy,
        bounds: CleanerBounds,
        map_bytes: usize,
        now_ms: i64,
    ) -> Result<Option<CleanerPass>, StorageError> {
        let _removal = self.removal.lock();
        let mut state = self.state.lock();
        let start = state.dirty_start();
        let decided_end = state.decided_end(policy, bounds, now_ms);
        drop(state);
        let cleanable_end = self.cleanable_end(start, decided_end, policy, now_ms)?;

        let mut state = self.state.lock();
        state.check_online()?;
        // Appends may have replaced snapshots meanwhile.
        let cleanable_end = cleanable_end.min(state.decided_end(policy, bounds, now_ms));
        let expiry_end = state.expiry_end(policy, now_ms);
        if state.cleaner.pauses > 0 || (cleanable_end <= start && !state.has_expirable_below(expiry_end)) {
            return Ok(None);
        }
        let committed_end = state.committed_end(bounds).max(state.cleaner.stored.committed_end);
        let mut meta = self.meta(&state);
        meta.cleaner.committed_end = committed_end;
        meta.high_watermark = meta.high_watermark.max(committed_end);
        let snapshot = (committed_end == state.log_end).then(|| state.producer_snapshot());
        let ops = snapshot.iter().flat_map(|snapshot| snapshot.ops.iter().cloned()).collect();
        self.submit_cleaner_write(&mut state, meta, ops, Vec::new())?;
        state.high_watermark = state.high_watermark.max(committed_end);
        if let Some(snapshot) = snapshot {
            state.take_snapshot(snapshot);
        }
        state.cleaner.passes += 1;
        let number = state.cleaner.passes;
        let truncations = state.truncations;
        let usable = start..=state.high_watermark;
        let snapshot = state.snapshots.iter().rfind(|(taken_at, _)| usable.contains(taken_at)).cloned();
        drop(state);

        let Some((offset, snapshot)) = snapshot else { return Ok(None) };
        let damaged = || StorageError::corrupt(format!("{}: the producer snapshot at {offset}", self.partition));
        let producers = ProducerState::decode(&snapshot).ok_or_else(damaged)?;
        let map = OffsetMap::new(map_bytes, policy.load_factor, usize::try_from(cleanable_end - start).unwrap_or(0));
        Ok(Some(CleanerPass {
            log: self.clone(),
            filter: Filter { map, mapped_end: start, end: start, last_record_batch: None, expiry_end, producers },
            phase: Phase::Mapping { cleanable_end },
            policy: *policy,
            truncations,
            number,
            dirty_start: start,
            checks_batches: false,
        }))
    }
}

impl CleanerPass {
    /// Works on about `max_bytes` of batches, and queues at most one write. Does nothing while the
    /// previous one is in flight: await [`PartitionLog::when_written`] between steps. A step that
    /// failed may be retried. **Blocks**, but never waits for a commit.
    pub fn step(
        &mut self,
        max_bytes: usize,
        limits: DecompressionLimits,
        now_ms: i64,
    ) -> Result<CleanerStep, CleanerError> {
        let log = self.log.clone();
        let _removal = log.removal.lock();
        let state = log.state.lock();
        state.check_online()?;
        if state.truncations != self.truncations || state.cleaner.passes != self.number {
            return Err(CleanerError::Superseded);
        }
        if state.step_in_flight().is_some() && !mutation!(CleanDuringOwnWrite) {
            return Ok(CleanerStep::default());
        }
        let start = Cursor::at_local_start(&state);
        drop(state);
        match &self.phase {
            &Phase::Mapping { cleanable_end } => self.map(start, cleanable_end, max_bytes, limits),
            Phase::Seeking { window, next } => {
                let window = window.clone();
                let next = *next;
                self.seek(start, window, next, max_bytes)
            }
            Phase::Rewriting(cursor) => {
                let cursor = cursor.or_later(start);
                self.rewrite(cursor, max_bytes, limits, now_ms)
            }
            Phase::Done => Ok(CleanerStep { is_done: true, ..CleanerStep::default() }),
        }
    }

    fn map(
        &mut self,
        local_start: Cursor,
        cleanable_end: i64,
        max_bytes: usize,
        limits: DecompressionLimits,
    ) -> Result<CleanerStep, CleanerError> {
        let filter = &mut self.filter;
        let from = filter.mapped_end.max(local_start.offset);
        let span = self.log.read_span(from..cleanable_end, max_bytes)?;
        let step = CleanerStep { read_bytes: span.bytes as u64, ..CleanerStep::default() };
        let mut refused = None;
        for batch in &span.batches {
            let is_aborted = span.is_aborted(batch.header()) && !mutation!(MapAbortedRecords);
            let (scanned, ends_step) = metered(batch, limits, |limits| {
                if batch.header().is_control()
                    || is_aborted
                    || (self.checks_batches && filter.is_malformed(batch, limits)?)
                {
                    return Ok(());
                }
                // The scan goes on when the map is full, because a later record may be malformed.
                batch.scan_keys(limits, &filter.map.hasher(), |record| {
                    let is_due = refused.is_none() && record.offset >= from;
                    if is_due && record.key.is_some_and(|key| !filter.map.put(&key, record.offset)) {
                        refused = Some(record.offset);
                    }
                    ControlFlow::Continue(())
                })
            });
            if !self.checks_batches && scanned.as_ref().is_err_and(|error| !error.is_beyond_limit()) {
                // The map may hold keys of this batch, so mapping starts again.
                self.checks_batches = true;
                filter.map.clear();
                filter.mapped_end = self.dirty_start;
                filter.end = self.dirty_start;
                filter.last_record_batch = None;
                return Ok(step);
            }
            scanned.map_err(|source| CleanerError::Records { offset: batch.base_offset(), source })?;
            filter.end = batch.next_offset();
            if span.has_records(batch.header()) {
                filter.last_record_batch = Some(batch.last_offset());
            }
            filter.mapped_end = refused.filter(|_| !mutation!(SkipUnmappedKeys)).unwrap_or(filter.end);
            if refused.is_some() || ends_step {
                break;
            }
        }
        if refused.is_some() || span.batches.is_empty() || filter.end == cleanable_end {
            self.seek_or_rewrite(local_start, self.dirty_start);
        }
        Ok(step)
    }

    fn seek(
        &mut self,
        local_start: Cursor,
        window: Range<i64>,
        next: i64,
        max_bytes: usize,
    ) -> Result<CleanerStep, CleanerError> {
        let span = self.log.read_span(next.max(local_start.offset)..window.end, max_bytes)?;
        if let Some(batch) = span.batches.iter().rfind(|batch| span.has_records(batch.header())) {
            self.filter.last_record_batch = Some(batch.last_offset());
        }
        match span.batches.last().map(RecordBatch::next_offset) {
            Some(next) if next < window.end => self.phase = Phase::Seeking { window, next },
            _ => self.seek_or_rewrite(local_start, window.start),
        }
        Ok(CleanerStep { read_bytes: span.bytes as u64, ..CleanerStep::default() })
    }

    /// Chooses the next phase, once the batches from `searched` on have been read. The store reads
    /// only forwards, so the search goes back in windows that double.
    fn seek_or_rewrite(&mut self, local_start: Cursor, searched: i64) {
        self.phase = if self.filter.last_record_batch.is_some() || searched <= local_start.offset {
            Phase::Rewriting(local_start)
        } else {
            let next = searched - (self.dirty_start - searched).max(SEEK_OFFSETS_MIN);
            Phase::Seeking { window: next..searched, next }
        };
    }
}
