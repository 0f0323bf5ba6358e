//! [`Cursor`]: where a mirrored partition fetches next, and what each response means. No I/O.
//!
//! Before it copies, the cursor *validates* that the local log is a prefix of the source's.
//!
//! | from | to | when |
//! |---|---|---|
//! | `Unvalidated` | `Comparing` | the source's offsets and epochs cover the last local batch |
//! | `Unvalidated` | `Copying` | the logs have no batch in common that could be compared |
//! | `Comparing` | `Copying` | the source has that batch, or has compacted it away |
//! | any | `Unvalidated` | an error from the source, or a new connection |
//!
//! Only a successful fetch in `Copying` changes the log. It names the topic by id where it can,
//! which the requests behind [`SourceLog`] cannot.

use super::batches::{Prefix, appendable_prefix, epoch_at, has_no_gap, have_same_origin, is_filler, whole_batch};
use bytes::Bytes;
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatchHeader};
use rookery_raft::mirror::{SourceEpoch, StopCause};
use std::fmt::Display;
use std::time::Duration;

/// How many times a mismatch, gap or invalid batch must be seen before the cursor acts on it.
const CONFIRMATIONS: u32 = 3;
/// Long enough for a metadata refresh, which may show a new leader or a recreated topic.
pub const CONFIRM_AFTER: Duration = Duration::from_secs(1);
/// A deposed leader and a restored cluster both have an old epoch. Only the second stays that way.
pub const CONFIRM_OLD_EPOCH_AFTER: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, Default)]
pub struct LocalLog {
    pub end: i64,
    pub last_batch: Option<RecordBatchHeader>,
}

impl LocalLog {
    /// The source epoch whose end must not lie before the end of the last batch.
    pub fn source_epoch(&self, epochs: &[SourceEpoch]) -> Option<i32> {
        epoch_at(epochs, self.last_batch.filter(|last| !is_filler(last))?.base_offset)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SourceLog {
    pub leader_epoch: i32,
    pub start: i64,
    /// The log end, because a new leader's high watermark may be behind.
    pub end: i64,
    /// The end of [`LocalLog::source_epoch`], if the source knows it.
    pub epoch_end: Option<i64>,
}

/// What the metadata says about a partition.
#[derive(Clone, Copy, Default)]
pub struct Rules<'a> {
    pub epochs: &'a [SourceEpoch],
    /// The source's log start at the last resync. A gap below it is no new loss.
    pub resume_offset: i64,
    /// The partition has not caught up since it was created or resynced.
    pub is_first_copy: bool,
    pub local_retention: bool,
    pub is_compacted: bool,
    /// The source deletes records as soon as they are consumed, so their loss is expected.
    pub is_purged: bool,
}

/// One partition of a fetch response without an error.
pub struct PartitionResponse {
    pub records: Bytes,
    pub high_watermark: i64,
    /// The request named no other partition, and was not throttled. Only then must the source
    /// return a whole batch (KIP-74): Kafka charges another partition's pending remote read to the
    /// response's limit, even if that read returns nothing.
    pub is_alone: bool,
}

/// What to do to the local log after a response.
#[derive(Debug, PartialEq)]
pub enum Step {
    Nothing,
    Append(Prefix),
    /// The source has deleted the records from the local log end to this offset.
    Skip(i64),
    /// The source has compacted away the records from the local log end to this offset. The log
    /// end must move there, or a promoted partition would reuse offsets that consumers have passed.
    Fill(i64),
}

impl Step {
    /// Whether the log would pass an offset whose record the source has removed.
    pub fn passes_gap(&self, fetched: &PartitionResponse, log_end: i64) -> bool {
        match self {
            Self::Nothing => false,
            Self::Append(prefix) => !has_no_gap(&fetched.records[..prefix.bytes], log_end),
            Self::Skip(_) | Self::Fill(_) => true,
        }
    }
}

/// Why a partition made no progress, and how it continues.
#[derive(Debug, PartialEq)]
pub enum CopyError {
    /// Fetch the same offset again shortly.
    Refetch,
    /// Back off, refresh the source's metadata, and validate again.
    Source(String),
    /// A failure on this cluster. Back off.
    Local(String),
    /// Report to the controller that the topic must stop.
    Stop(StopCause, String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Phase {
    #[default]
    Unvalidated,
    Comparing(RecordBatchHeader),
    /// From this offset, which exceeds the log end if the source's log starts there.
    Copying(i64),
}

/// Counts how often, and since when, a mismatch or a gap has been seen.
#[derive(Default)]
struct Evidence {
    since: Duration,
    count: u32,
}

impl Evidence {
    fn confirms(&mut self, now: Duration, after: Duration) -> bool {
        if self.count == 0 {
            self.since = now;
        }
        self.count = self.count.saturating_add(1);
        self.count >= CONFIRMATIONS && now >= self.since + after
    }
}

#[derive(Default)]
pub struct Cursor {
    phase: Phase,
    log_end: i64,
    /// From the last response since the validation began.
    high_watermark: Option<i64>,
    mismatch: Evidence,
    gap: Evidence,
    invalid_batches: u32,
}

impl Cursor {
    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn log_end(&self) -> i64 {
        self.log_end
    }

    /// The source's high watermark, if the position is validated.
    pub fn source_end(&self) -> Option<i64> {
        self.high_watermark.filter(|_| matches!(self.phase, Phase::Copying(_)))
    }

    pub fn is_caught_up(&self) -> bool {
        self.source_end() == Some(self.log_end)
    }

    pub fn invalidate(&mut self) {
        self.phase = Phase::Unvalidated;
        self.high_watermark = None;
    }

    /// Compares the logs' offsets and epochs, and chooses the next phase.
    pub fn validate(
        &mut self,
        local: LocalLog,
        source: SourceLog,
        rules: Rules<'_>,
        now: Duration,
    ) -> Result<(), CopyError> {
        self.invalidate();
        self.log_end = local.end;
        let common = local.last_batch.filter(|last| last.next_offset() > source.start);
        let has_no_common_batch = local.last_batch.is_some() && common.is_none();
        if let Some(copied) = epoch_at(rules.epochs, local.end - 1)
            && (0..copied).contains(&source.leader_epoch)
            && (source.end < local.end || has_no_common_batch)
        {
            let message = format!(
                "the source's leader has epoch {}, but records of epoch {copied} were copied: the broker is stale, \
                 or the source was restored or recreated",
                source.leader_epoch
            );
            return Err(self.stop_if_confirmed(StopCause::Diverged, message, now, CONFIRM_OLD_EPOCH_AFTER));
        }
        let truncated_at =
            source.epoch_end.filter(|end| local.last_batch.is_some_and(|last| *end < last.next_offset()));
        if let Some(end) = truncated_at.or((source.end < local.end).then_some(source.end)) {
            let message = format!("the source was truncated to offset {end}, but the copy ends at {}", local.end);
            return Err(self.stop_if_confirmed(StopCause::Diverged, message, now, CONFIRM_AFTER));
        }
        // A first copy reads the records that retention deletes next. Starting over gives the same
        // log as a mirror that was created later, unless local retention keeps the earlier records.
        let is_new = rules.is_first_copy && (local.last_batch.is_none() || !rules.local_retention);
        if source.start > local.end.max(rules.resume_offset) && !is_new && !rules.is_purged {
            let message =
                format!("the source deleted offsets {} to {} before they were copied", local.end, source.start - 1);
            return Err(self.stop_if_confirmed(StopCause::RecordsLost, message, now, CONFIRM_AFTER));
        }
        match common {
            Some(last) => self.phase = Phase::Comparing(last),
            None => self.copy_from(local.end.max(source.start)),
        }
        Ok(())
    }

    /// Decides what a response means for the local log.
    pub fn fetched(&mut self, fetched: &PartitionResponse, rules: Rules<'_>, now: Duration) -> Result<Step, CopyError> {
        let (offset, needed) = match self.phase {
            Phase::Unvalidated => return Ok(Step::Nothing),
            Phase::Comparing(last) => (last.last_offset(), self.log_end),
            Phase::Copying(offset) => (offset, offset),
        };
        let end = fetched.high_watermark;
        if end < needed {
            return Err(CopyError::Source(format!(
                "the source's high watermark {end} has not reached offset {needed}"
            )));
        }
        if self.high_watermark.replace(end) != Some(end) || !fetched.records.is_empty() {
            self.gap = Evidence::default();
        }
        if end == offset {
            return Ok(if offset > self.log_end { Step::Skip(offset) } else { Step::Nothing });
        }
        if fetched.records.is_empty() {
            let is_gap = fetched.is_alone && self.gap.confirms(now, CONFIRM_AFTER);
            return if is_gap { self.pass_gap(offset, end, rules) } else { Ok(Step::Nothing) };
        }
        let first = match whole_batch(&fetched.records) {
            Ok(first) => first,
            Err(BatchError::Truncated { .. }) if !fetched.is_alone => return Ok(Step::Nothing),
            Err(error) => return Err(self.invalid_batch(error)),
        };
        // The CRC does not cover the base offset.
        if !(offset..end).contains(&first.last_offset()) {
            return Err(self.invalid_batch(format_args!("its last offset {} is out of range", first.last_offset())));
        }
        if let Phase::Comparing(last) = self.phase {
            return self.compare(&last, fetched.records.slice(..first.size()), now).map(|()| Step::Nothing);
        }
        if first.base_offset < self.log_end {
            if is_filler(&first) {
                return Ok(Step::Fill(first.next_offset()));
            }
            let message = format!("the copy ends at offset {}, inside a batch of the source", self.log_end);
            return Err(self.refetch_or_stop(StopCause::Diverged, message));
        }
        // A log can start inside a batch, which is copied whole.
        let start = first.base_offset.min(offset);
        if start > self.log_end {
            return Ok(Step::Skip(start));
        }
        Ok(Step::Append(appendable_prefix(&fetched.records, end, rules.epochs)))
    }

    /// Records that the local log now ends at `log_end`.
    pub fn advanced(&mut self, log_end: i64) {
        self.log_end = log_end;
        self.invalid_batches = 0;
        if let Phase::Copying(offset) = &mut self.phase {
            *offset = log_end.max(*offset);
        }
    }

    pub fn invalid_batch(&mut self, why: impl Display) -> CopyError {
        let offset = match self.phase {
            Phase::Unvalidated => self.log_end,
            Phase::Comparing(last) => last.base_offset,
            Phase::Copying(offset) => offset,
        };
        self.refetch_or_stop(
            StopCause::InvalidBatch,
            format!("the source's batch at offset {offset} is invalid: {why}"),
        )
    }

    fn compare(&mut self, last: &RecordBatchHeader, batch: Bytes, now: Duration) -> Result<(), CopyError> {
        let checked = RecordBatch::parse(batch).and_then(|batch| batch.check().map(|()| *batch.header()));
        let source_header = checked.map_err(|error| self.invalid_batch(error))?;
        let is_gap = source_header.base_offset > last.last_offset() || is_filler(&source_header) || is_filler(last);
        if !is_gap && !have_same_origin(last, &source_header) {
            let message = format!("the source has a different batch at offset {}", last.last_offset());
            return Err(self.stop_if_confirmed(StopCause::Diverged, message, now, CONFIRM_AFTER));
        }
        self.copy_from(self.log_end);
        Ok(())
    }

    /// Handles offsets for which the source returns no batch. Evidence of the gap: repeated fetches
    /// of this partition alone found no batch below one high watermark.
    fn pass_gap(&mut self, offset: i64, end: i64, rules: Rules<'_>) -> Result<Step, CopyError> {
        // Slow tiered storage also returns nothing, but compacted topics are always read from disk.
        if !rules.is_compacted {
            return Err(CopyError::Source(format!(
                "the source returns no records at offset {offset}, but ends at {end}"
            )));
        }
        if offset > self.log_end {
            return Ok(Step::Skip(offset));
        }
        if matches!(self.phase, Phase::Comparing(_)) {
            self.copy_from(self.log_end);
        }
        Ok(if end > self.log_end { Step::Fill(end) } else { Step::Nothing })
    }

    fn copy_from(&mut self, offset: i64) {
        self.phase = Phase::Copying(offset);
        self.mismatch = Evidence::default();
    }

    /// Stops the topic once a mismatch has repeated and lasted for `after`. Until then it retries.
    fn stop_if_confirmed(&mut self, cause: StopCause, message: String, now: Duration, after: Duration) -> CopyError {
        if self.mismatch.confirms(now, after) { CopyError::Stop(cause, message) } else { CopyError::Source(message) }
    }

    fn refetch_or_stop(&mut self, cause: StopCause, message: String) -> CopyError {
        self.invalid_batches = self.invalid_batches.saturating_add(1);
        if self.invalid_batches < CONFIRMATIONS { CopyError::Refetch } else { CopyError::Stop(cause, message) }
    }
}
