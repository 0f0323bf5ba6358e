//! Batches that a mirror copies from another cluster, at the source's offsets.
//!
//! A leader epoch is *mirrored* if its batches come from that cluster. It accepts gaps in the
//! offsets under any cleanup policy. An empty batch or an unknown control type is stored, and
//! neither opens nor ends a transaction.
//!
//! # Invariants
//!
//! 1. A mirrored batch keeps every byte except its leader epoch, which is the local one.
//! 2. A log stores which leader epochs are mirrored before it takes a batch of one. So leaders,
//!    followers and replays all treat a batch alike.
//! 3. Versions before 0.4.0 issued the same producer ids as the source. A mirrored batch therefore
//!    only opens or ends a transaction, and leaves no sequence, producer epoch or coordinator epoch
//!    behind. Its marker also ends a local transaction that was open when the log was adopted.
//! 4. A leader epoch starts at the same offset on all replicas. Followers take that offset from the
//!    first batch, so a leader that would start with a gap writes an empty batch there.
//! 5. No transaction outlasts a switch, which ends mirroring and makes the log writable. If an
//!    unclean election or a quorum recovery has lost the abort markers, the next leader writes them
//!    before any client's batch.

use super::append::{LogBatches, corrupt};
use super::{LogState, PartitionLog, StorageError};
use crate::error::AppendError;
use crate::leader_epoch_cache::OffsetAndEpoch;
use crate::log_store::StoreOp;
use crate::mirror_meta::MirrorMeta;
use crate::tail_cache::EvictTail;
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{
    BatchError, ControlRecordType, RecordBatch, RecordBatchBuilder, RecordBatchHeader, TransactionMarker,
};
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;
use rookery_raft::mirror::MirrorHistory;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// Leaves enough offsets for markers and local records. The CRC does not cover a base offset.
const OFFSET_MAX: i64 = i64::MAX / 2;
/// Bounds the memory of a mirrored log's producers, which no budget counts.
const OPEN_TRANSACTIONS_MAX: usize = 100_000;
/// Bounds the decompressed size of a control batch.
const CONTROL_BYTES_MAX: usize = 64 << 10;

impl PartitionLog {
    /// Queues a copy of the batches up to the first partial or invalid one, and returns the new log
    /// end offset. The first batch of an empty log may begin below the log start, which stays.
    pub fn append_mirrored(
        self: &Arc<Self>,
        records: &[u8],
        leader_epoch: LeaderEpoch,
        expected_log_end: i64,
        now_ms: i64,
    ) -> Result<i64, AppendError> {
        if self.open_transactions() > OPEN_TRANSACTIONS_MAX {
            return Err(invalid(format!("the source has more than {OPEN_TRANSACTIONS_MAX} open transactions")));
        }
        self.queue_mirrored(valid_prefix(records, leader_epoch)?, leader_epoch, expected_log_end, now_ms)
    }

    /// Queues an abort marker for each open transaction, and returns the new log end offset.
    pub fn abort_open_transactions(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<i64, AppendError> {
        let log_end = self.offsets().log_end;
        if mutation!(SkipMirrorAbortMarkers) {
            return Ok(log_end);
        }
        let producers = self.producers();
        let open = producers.producers().iter().filter(|(_, entry)| entry.transaction_first_offset.is_some());
        let markers = open.zip(log_end..).map(|((id, entry), offset)| {
            let committed = false;
            let marker = TransactionMarker::new(*id, entry.epoch, 0, committed).to_batch(now_ms);
            into_parts(marker.assign_offsets(offset, leader_epoch.0))
        });
        self.queue_mirrored(markers.collect(), leader_epoch, log_end, now_ms)
    }

    /// Queues an abort marker for each transaction that began before the last switch (invariant 5).
    pub fn abort_transactions_before_switch(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        let state = self.state.lock();
        let switched_in = state.mirror.switched_in().filter(|_| !mutation!(SkipMirrorAbortMarkers));
        let Some(switched_in) = switched_in else { return Ok(()) };
        // The epochs are known from the last deleted record on.
        let is_older = |offset: i64| {
            state.epochs.epoch_of(offset.max(state.log_start - 1)).is_some_and(|epoch| epoch < switched_in)
        };
        let entries = state.producers.producers().iter();
        let open = entries.filter(|(_, entry)| entry.transaction_first_offset.is_some_and(is_older));
        // The source's producer epoch would fence a local producer with the same id.
        let (producer_epoch, coordinator_epoch, committed) = (0, 0, false);
        let markers =
            open.map(|(id, _)| TransactionMarker::new(*id, producer_epoch, coordinator_epoch, committed)).collect();
        self.queue_markers(state, markers, leader_epoch, now_ms)
    }

    fn queue_mirrored(
        self: &Arc<Self>,
        mut batches: LogBatches,
        leader_epoch: LeaderEpoch,
        expected_log_end: i64,
        now_ms: i64,
    ) -> Result<i64, AppendError> {
        let mut state = self.state.lock();
        state.check_online()?;
        let end = state.end();
        state.check_end(OffsetAndEpoch { offset: expected_log_end, ..end })?;
        let last = state.epochs.latest().map_or(LeaderEpoch::NONE, |last| last.epoch);
        if last > leader_epoch || !state.mirror.covers(leader_epoch) {
            return Err(AppendError::StaleLeaderEpoch { epoch: leader_epoch, last });
        }
        let Some(first_offset) = batches.first().map(|(header, _)| header.base_offset) else { return Ok(end.offset) };
        if first_offset > end.offset && end.epoch != leader_epoch {
            batches.insert(0, into_parts(gap_batch(end.offset..first_offset, leader_epoch)?));
        }
        let mut log_end = end.offset;
        let mut producers = state.producers.begin();
        for (header, batch) in &batches {
            let spans_log_start = log_end == state.local_start && header.last_offset() >= log_end;
            if header.base_offset < log_end && !spans_log_start {
                return Err(AppendError::NotAtLogEnd { base_offset: header.base_offset, log_end });
            }
            log_end = header.next_offset();
            producers.add_mirrored(header, Some(&batch[..]), now_ms);
        }
        let changed = producers.finish();
        let bytes = self.queue_batches(&mut state, batches, changed, now_ms)?;
        drop(state);
        let log: Weak<dyn EvictTail> = Arc::<Self>::downgrade(self);
        self.config.tail_cache.charge(log, log_end - 1, bytes as usize);
        Ok(log_end)
    }

    /// Empties a leader's log, and continues its epoch at the source's log start. **Blocks** while
    /// another removal reads.
    pub fn restart_mirrored(
        self: &Arc<Self>,
        offset: i64,
        leader_epoch: LeaderEpoch,
        expected: OffsetAndEpoch,
    ) -> Result<(), AppendError> {
        if offset > OFFSET_MAX {
            return Err(invalid(format!("the log start offset {offset} is too high")));
        }
        self.truncate_fully_and_start_at(offset, expected)?;
        self.assign_leader_epoch(leader_epoch).map(drop)
    }

    /// The number of transactions without a marker.
    pub fn open_transactions(&self) -> usize {
        self.state.lock().producers.open_transactions()
    }

    /// Queues the mirrored epochs, and marks all truncations as applied. Returns false, and changes
    /// nothing, if there is a [`pending_truncation`](Self::pending_truncation).
    pub fn adopt_mirror_history(self: &Arc<Self>, history: &MirrorHistory) -> bool {
        if self.pending_truncation(history).is_some() {
            return false;
        }
        self.store_mirror(&mut self.state.lock(), MirrorMeta::of(history));
        true
    }

    /// Makes all later leader epochs local, for recovered metadata that lacks the log's mirror.
    pub fn close_mirrored_epochs(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.mirror.is_mirrored() {
            let mirror = state.mirror.closed_at(state.end().epoch.next());
            self.store_mirror(&mut state, mirror);
        }
    }

    fn store_mirror(self: &Arc<Self>, state: &mut LogState, mirror: MirrorMeta) {
        if state.mirror != mirror {
            state.mirror = mirror;
            let meta = self.meta(state);
            // Only an offline log or store refuses this, and it refuses all later batches too.
            let _offline = self.sync_meta(state, &meta, Some(StoreOp::IgnoreQueueLimit));
        }
    }

    /// The lowest offset from which `history` has removed records that this log still has.
    pub fn pending_truncation(&self, history: &MirrorHistory) -> Option<i64> {
        let state = self.state.lock();
        let applied = state.mirror.truncated_in.max(Some(state.end().epoch));
        let missed = history.truncations.iter().filter(|truncation| Some(truncation.leader_epoch) > applied);
        missed.map(|truncation| truncation.offset.max(0)).min().filter(|offset| *offset < state.log_end)
    }

    /// Where the log must end to have no record from `offset` on. That is the end of a batch,
    /// because followers could not reach a log end in a gap. It is the log start if compaction has
    /// relied on a later record, or if `offset` is below the local start. All writes must have
    /// completed. **Blocks** (reads).
    pub fn end_after_truncation(&self, offset: i64) -> Result<i64, StorageError> {
        let state = self.state.lock();
        let log_start = state.log_start;
        let local_start = state.local_start;
        let relied_on = state.cleaner_basis();
        let class_ranges = state.class_ranges.clone();
        drop(state);
        if offset <= log_start || offset < local_start {
            return Ok(offset.min(log_start));
        }
        let mut end = local_start;
        for range in class_ranges {
            let last = self.store.last_offset_in(self.id, range.class, local_start..offset)?;
            end = last.map_or(end, |last| end.max(last + 1));
        }
        Ok(if end < relied_on { log_start } else { end })
    }
}

/// A batch without records that covers `offsets`, or their first 2^31.
pub fn gap_batch(offsets: Range<i64>, leader_epoch: LeaderEpoch) -> Result<RecordBatch, AppendError> {
    if offsets.is_empty() || offsets.start < 0 || offsets.end > OFFSET_MAX {
        return Err(invalid(format!("the offsets {offsets:?} are not a valid gap")));
    }
    let mut builder = RecordBatchBuilder::new().place(offsets.start, leader_epoch.0);
    builder.push(-1, None, None, &[]);
    let delta = i32::try_from(offsets.end - 1 - offsets.start).unwrap_or(i32::MAX);
    Ok(builder.last_offset_delta(delta).build().map_err(corrupt)?.without_records())
}

/// Copies the leading valid batches. Fails only for the first batch, so that a mirror stops exactly
/// at an invalid one.
fn valid_prefix(mut rest: &[u8], leader_epoch: LeaderEpoch) -> Result<LogBatches, AppendError> {
    let mut batches = LogBatches::new();
    loop {
        match copy_first(rest) {
            Ok(Some(batch)) => {
                rest = &rest[batch.size()..];
                let base_offset = batch.base_offset();
                batches.push(into_parts(batch.assign_offsets(base_offset, leader_epoch.0)));
            }
            Err(error) if batches.is_empty() => return Err(error),
            _ => return Ok(batches),
        }
    }
}

/// Validates and copies the first batch. `None` if it is incomplete.
fn copy_first(records: &[u8]) -> Result<Option<RecordBatch>, AppendError> {
    let header = match RecordBatchHeader::parse(records) {
        Err(BatchError::Truncated { .. }) => return Ok(None),
        header => header.map_err(corrupt)?,
    };
    let refused = |problem: &str| invalid(format!("the batch at offset {} {problem}", header.base_offset));
    if header.size() > MESSAGE_BYTES_MAX as usize {
        return Err(refused("is too large to replicate"));
    }
    let Some(bytes) = records.get(..header.size()) else { return Ok(None) };
    let batch = RecordBatch::parse(Bytes::copy_from_slice(bytes)).map_err(corrupt)?;
    batch.check().map_err(corrupt)?;
    if header.next_offset() > OFFSET_MAX {
        return Err(refused("has an offset that is too high"));
    }
    if header.records_count < 0 || header.records_count - 1 > header.last_offset_delta {
        return Err(refused("has a record count that does not fit its offsets"));
    }
    // Consumers would end the transaction at such a marker, but this log could not.
    let may_be_marker = header.is_control() && header.has_producer_id() && header.records_count > 0;
    if may_be_marker
        && TransactionMarker::parse(bytes).is_none()
        && !matches!(control_type(&batch), Some(ControlRecordType::Other(_)))
    {
        return Err(refused("is a malformed transaction marker"));
    }
    Ok(Some(batch))
}

fn control_type(batch: &RecordBatch) -> Option<ControlRecordType> {
    let record = batch.records(CONTROL_BYTES_MAX).ok()?.next()?.ok()?;
    ControlRecordType::from_key(record.key.as_deref()?)
}

fn into_parts(batch: RecordBatch) -> (RecordBatchHeader, Bytes) {
    (*batch.header(), batch.into_bytes())
}

fn invalid(problem: String) -> AppendError {
    AppendError::InvalidBatch(problem.into())
}
