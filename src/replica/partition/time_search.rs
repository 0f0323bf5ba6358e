//! ListOffsets by time: finds the record in the batches that the log's time index points to.
//!
//! Batches are decompressed as streams. Produce validates every batch, but a log from an older
//! release may hold one that is malformed, exceeds [`PLAIN_BYTES_MAX`], or has no largest timestamp
//! in its header. A search does not fail for these: it looks inside a batch without that timestamp,
//! and where it cannot read the records, it returns the batch's first offset, so that no record is
//! skipped.

use super::offset_spec::{FoundOffset, OffsetSpec};
use crate::decompressors::PLAIN_BYTES_MAX;
use crate::error::ReplicaError;
use bytes::Bytes;
use rookery_protocol::batch::RecordBatch;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::{PartitionLog, StorageError};
use std::ops::{ControlFlow, Range};

/// The first record in `offsets` that reaches a timestamp, or the first with the largest one. Fails
/// with [`ReplicaError::DecompressionLimit`] if higher `limits` could give an exact result.
/// **Blocks.**
pub(super) fn search(
    log: &PartitionLog,
    spec: OffsetSpec,
    offsets: Range<i64>,
    limits: DecompressionLimits,
) -> Result<FoundOffset, ReplicaError> {
    let search_batch = |batch: &Bytes| record_in(log, batch, spec, offsets.start, limits).transpose();
    let found = match spec {
        OffsetSpec::Timestamp(ms) => log.search_by_timestamp(ms, offsets.clone(), search_batch)?,
        _ => log.find_batch_of_max_timestamp(offsets.end)?.as_ref().and_then(search_batch),
    };
    found.unwrap_or(Ok(FoundOffset::NONE))
}

/// Like `search`, within one batch, from `log_start` on. **Blocks.**
pub(crate) fn record_in(
    log: &PartitionLog,
    batch: &Bytes,
    spec: OffsetSpec,
    log_start: i64,
    limits: DecompressionLimits,
) -> Result<Option<FoundOffset>, ReplicaError> {
    let batch = RecordBatch::parse(batch.clone()).map_err(|error| StorageError::Corrupt(error.to_string().into()))?;
    let header = batch.header();
    let leader_epoch = log.epoch_of(batch.last_offset()).unwrap_or(LeaderEpoch::NONE);
    let mut best: Option<FoundOffset> = None;
    let mut consider = |offset: i64, timestamp_ms: i64| {
        let is_better = match spec {
            OffsetSpec::Timestamp(ms) => best.is_none() && timestamp_ms >= ms,
            _ => best.is_none_or(|best| timestamp_ms > best.timestamp_ms),
        };
        if !is_better || offset < log_start || offset > header.last_offset() {
            return ControlFlow::Continue(());
        }
        best = Some(FoundOffset { offset, timestamp_ms, leader_epoch });
        if matches!(spec, OffsetSpec::Timestamp(_)) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let scanned = batch.scan_records(limits, |record| {
        let offset = header.base_offset.saturating_add(i64::from(record.offset_delta.max(0)));
        consider(offset, header.record_timestamp(record.timestamp_delta))
    });
    match scanned {
        Ok(_) => {}
        Err(error) if error.is_beyond_limit() && limits.plain_bytes < PLAIN_BYTES_MAX => {
            return Err(ReplicaError::DecompressionLimit(limits.plain_bytes));
        }
        Err(error) => {
            tracing::debug!(offset = header.base_offset, %error, "searching a batch by its header alone");
            let largest = match spec {
                // The header's value is wrong, so the records may have any timestamp.
                OffsetSpec::Timestamp(ms) if header.max_timestamp < header.base_timestamp => ms,
                _ => header.max_timestamp,
            };
            let _ = consider(header.base_offset.max(log_start), largest.max(header.base_timestamp));
        }
    }
    Ok(best)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::IsolationLevel::ReadUncommitted;
    use crate::testing::*;
    use rookery_protocol::batch::{HEADER_BYTES, RecordBatchBuilder, RecordBatchHeader};
    use rookery_protocol::compression::Compression;
    use std::sync::Arc;
    use std::time::Duration;

    /// The batch as a release without validation could have stored it.
    fn unvalidated(batch: Bytes, change: impl FnOnce(&mut RecordBatchHeader, &mut [u8])) -> Bytes {
        let mut header = RecordBatchHeader::parse(&batch).unwrap();
        let mut bytes = batch.to_vec();
        change(&mut header, &mut bytes[HEADER_BYTES..]);
        header.seal(&mut bytes).unwrap();
        bytes.into()
    }

    /// The offsets that searches for these timestamps find in a log of these batches.
    async fn offsets(batches: Vec<Bytes>, timestamps: &[i64]) -> Vec<i64> {
        offsets_for(batches, timestamps.iter().map(|ms| OffsetSpec::Timestamp(*ms))).await
    }

    async fn offsets_for(batches: Vec<Bytes>, specs: impl IntoIterator<Item = OffsetSpec>) -> Vec<i64> {
        let (store, mut log) = (store(), Log::new());
        let clock = Arc::new(TestClock::default());
        clock.advance(Duration::from_secs(10));
        let manager = start_with_clock(&store, clock);
        log.register(&manager, 1);
        log.append_and_publish(&manager, &alone("t", TOPIC));
        for batch in batches {
            manager.partition(P).unwrap().append_as_leader(batch, acks_of_leader(LeaderEpoch::NONE)).unwrap();
        }
        store.commit();
        let mut found = Vec::new();
        for spec in specs {
            found.push(manager.find_offset(P, LeaderEpoch::NONE, spec, ReadUncommitted).await.unwrap().offset);
        }
        found
    }

    #[tokio::test]
    async fn stored_batches_with_a_wrong_largest_timestamp_are_searched_by_their_records() {
        let claiming = |max_timestamp, timestamps: &[i64]| {
            unvalidated(batch(timestamps), |header, _| header.max_timestamp = max_timestamp)
        };
        let batches =
            vec![claiming(-1, &[10, 20]), claiming(9_000, &[30]), claiming(-1, &[40, 50]), claiming(5, &[60, 5])];
        assert_eq!(offsets(batches, &[15, 25, 45, 55, 65]).await, [1, 2, 4, 5, -1]);
    }

    #[tokio::test]
    async fn a_stored_batch_that_is_malformed_is_found_by_its_header() {
        let malformed = unvalidated(batch(&[20, 30]), |_, records| records.fill(0xFF));
        assert_eq!(offsets(vec![batch(&[10]), malformed, batch(&[40])], &[25, 35]).await, [1, 3]);
        let unset = unvalidated(batch(&[20, 30]), |header, records| {
            header.max_timestamp = -1;
            records.fill(0xFF);
        });
        assert_eq!(offsets(vec![batch(&[10]), unset, batch(&[40])], &[25]).await, [1]);
    }

    #[tokio::test]
    async fn the_largest_timestamp_is_found_beside_batches_whose_header_has_none() {
        let largest = async |batches| offsets_for(batches, [OffsetSpec::MaxTimestamp]).await[0];
        assert_eq!(largest(vec![batch(&[10, 20]), batch(&[-1])]).await, 1);
        let unset = unvalidated(batch(&[30, 40]), |header, _| header.max_timestamp = -1);
        assert_eq!(largest(vec![batch(&[10, 20]), unset]).await, 3);
    }

    #[tokio::test]
    async fn a_record_behind_a_very_large_one_is_found_exactly() {
        let mut builder = RecordBatchBuilder::new().compression(Compression::Zstd);
        builder.push(10, None, Some(&vec![0; 70 << 20]), &[]).push(20, None, None, &[]);
        assert_eq!(offsets(vec![builder.build().unwrap().into_bytes()], &[1, 15]).await, [0, 1]);
    }
}
