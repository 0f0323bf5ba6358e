//! Serves running clients that have moved here from a mirror's *source*, the cluster whose topics
//! were copied here.
//!
//! A consumer brings the source's leader epochs, which [`rookery_raft::mirror`] reserves. An
//! idempotent producer brings the batches whose responses it has missed. The source may have stored
//! them, but a log keeps no sequences of mirrored batches, so the leader searches for the copy.
//!
//! # Invariants
//!
//! 1. A batch is acknowledged without an append only if a mirrored batch has its producer id,
//!    producer epoch, sequences, first timestamp and records. Equal ids alone prove nothing.
//! 2. That copy is committed, because a partition becomes writable only then.
//! 3. A search covers the last [`SEARCHED_BYTES_MAX`] of mirrored batches. If it finds nothing or
//!    fails, the batch is appended: it may be stored twice, but is never lost.

use super::Partition;
use super::leader_ops::{AckWait, AppendOutcome};
use crate::error::ReplicaError;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatch, RecordBatchHeader};
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::image::MetadataImage;
use rookery_storage::{AppendInfo, EpochEndOffset, PartitionLog, StorageError, TimestampType, blocking};

const SEARCHED_BYTES_MAX: u64 = 64 << 20;
/// Limits each of two batches that are compared after the source has changed the compression.
const PLAIN_BYTES_MAX: usize = 4 << 20;
/// How far a producer's clock may be ahead of the source's, on a topic with LogAppendTime.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

impl Partition {
    /// Where the epoch of a consumer's last record ends in `log`, which is in the epoch `current`.
    pub(super) fn consumer_epoch_end(
        &self,
        log: &PartitionLog,
        current: LeaderEpoch,
        epoch: LeaderEpoch,
    ) -> Option<EpochEndOffset> {
        if epoch == LeaderEpoch::NONE {
            return None;
        }
        match self.context.image.load().mirrors().history(self.id).filter(|history| history.is_reserved(epoch)) {
            Some(history) => {
                let end = log.end_offset_for_epoch(history.last_mirrored_epoch(current))?;
                Some(EpochEndOffset { epoch, ..end })
            }
            None => log.end_offset_for_epoch(epoch),
        }
    }

    /// Whether a batch may be a retry of one that a mirror has copied. Reads nothing from the disk.
    pub fn may_have_copy(&self, image: &MetadataImage, header: &RecordBatchHeader) -> bool {
        if !image.is_foreign_producer(header.producer_id)
            || header.is_transactional()
            || image.mirrors().history(self.id).is_none()
        {
            return false;
        }
        // A known producer's next batch follows one that was appended here.
        let log = self.log();
        !log.knows_producer(header.producer_id)
            || log.producer_has_reached(header.producer_id, header.producer_epoch, header.base_sequence)
    }

    /// The result of a retry whose original a mirror has copied. `None` if it must be appended.
    pub async fn acknowledge_copy(
        &self,
        batch: &RecordBatch,
        timestamp_type: TimestampType,
    ) -> Option<Result<AppendOutcome, ReplicaError>> {
        let (log, end) = {
            let role = self.role.read();
            self.check_leads(&role, LeaderEpoch::NONE, self.context.clock.now()).ok()?;
            let image = self.context.image.load();
            let history = image.mirrors().history(self.id).filter(|history| !history.is_open())?;
            let mirrored = role.log.end_offset_for_epoch(history.last_mirrored_epoch(role.leader_epoch))?;
            (role.log.clone(), mirrored.end_offset)
        };
        let log_start_offset = log.offsets().log_start;
        let retry = batch.clone();
        let found = blocking(move || find_copy(&log, end, &retry, timestamp_type)).await?;
        let log_error = |error: &StorageError| tracing::debug!(partition = %self.id, %error, "cannot find a copy");
        let copy = found.inspect_err(log_error).ok()??;
        // As in an append, this retry lets the producer's later batches through.
        if let Some(refusal) = self.refused.error_if_held_up(batch.header().into(), || self.log()) {
            return Some(Err(refusal));
        }
        let has_append_time = copy.timestamp_type() == TimestampType::LogAppendTime;
        let info = AppendInfo {
            first_offset: copy.base_offset,
            last_offset: copy.last_offset(),
            log_append_time_ms: if has_append_time { copy.max_timestamp } else { -1 },
            log_start_offset,
            duplicate: true,
        };
        Some(Ok(AppendOutcome { info, wait: AckWait::None }))
    }
}

/// Searches below `end`. The time index spares a new batch from reading older ones. **Blocks.**
fn find_copy(
    log: &PartitionLog,
    end: i64,
    retry: &RecordBatch,
    timestamp_type: TimestampType,
) -> Result<Option<RecordBatchHeader>, StorageError> {
    let mut start = log.local_start();
    if start >= end {
        return Ok(None);
    }
    let bytes_max = log.bytes_from(end - 1)? + SEARCHED_BYTES_MAX;
    // Binary search for the first offset within `SEARCHED_BYTES_MAX` of `end`.
    if log.bytes_from(start)? > bytes_max {
        let mut within = end - 1;
        while start < within {
            let middle = start.midpoint(within);
            if log.bytes_from(middle)? > bytes_max { start = middle + 1 } else { within = middle }
        }
    }
    let skew_ms = if timestamp_type == TimestampType::LogAppendTime { CLOCK_SKEW_MS_MAX } else { 0 };
    let since_ms = retry.header().record_timestamp(0).saturating_sub(skew_ms);
    log.search_by_timestamp(since_ms, start..end, |stored| {
        let stored = RecordBatch::parse(stored.clone()).ok()?;
        is_copy(&stored, retry).then_some(*stored.header())
    })
}

fn is_copy(stored: &RecordBatch, retry: &RecordBatch) -> bool {
    let identity = |batch: &RecordBatch| {
        let header = batch.header();
        let sequences = header.base_sequence..=header.last_sequence();
        (header.producer_id, header.producer_epoch, sequences, header.base_timestamp, header.is_transactional())
    };
    let contents = |batch: &RecordBatch| {
        let records = batch.records(PLAIN_BYTES_MAX).ok()?;
        records
            .map(|record| record.ok().map(|record| (record.key, record.value, record.headers)))
            .collect::<Option<Vec<_>>>()
    };
    identity(stored) == identity(retry)
        && (stored.bytes()[HEADER_BYTES..] == retry.bytes()[HEADER_BYTES..]
            || contents(stored).is_some_and(|stored| Some(stored) == contents(retry)))
}
