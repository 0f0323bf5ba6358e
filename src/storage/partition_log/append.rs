//! Appends. A leader assigns offsets, and a follower keeps those of its leader.

use super::super::batch_header::{OwnedBatch, checked};
use super::super::error::{AppendError, StorageError};
use super::super::leader_epoch_cache::OffsetAndEpoch;
use super::super::log_store::{Durability, StoreOp, StoreWrite};
use super::super::producer_state::{AppendOrigin, ChangedProducers};
use super::super::tail_cache::{EvictTail, TailBatch};
use super::super::verification::{CheckedAppendError, TransactionCheck, check_marker};
use super::state_lock::StateGuard;
use super::{LogState, PartitionLog};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatchHeader, TimestampType, TransactionMarker};
use rookery_raft::ids::LeaderEpoch;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::{Arc, Weak};

/// The parameters of a leader's append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderAppend {
    /// Stamped into every batch; never older than the log's newest.
    pub leader_epoch: LeaderEpoch,
    /// The topic's `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// Whether a client or a coordinator wrote the batches.
    pub origin: AppendOrigin,
    /// Wall clock in milliseconds since 1970.
    pub now_ms: i64,
}

/// The result of a leader's append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub first_offset: i64,
    /// Offset of the last record. The append is durable once the synced end is above it.
    pub last_offset: i64,
    /// The time set by LogAppendTime, else −1.
    pub log_append_time_ms: i64,
    /// The log's start at the time.
    pub log_start_offset: i64,
    /// The batch is an idempotent producer's retry. Nothing was queued, and the offsets are those
    /// of the original. The acknowledgement must still wait for those offsets.
    pub duplicate: bool,
}

/// The batches that a leader appends.
pub enum LeaderRecords {
    /// One or more batches, whose CRCs the log checks.
    Unchecked(Bytes),
    /// A batch whose CRC the caller has just checked or computed.
    Checked(RecordBatch),
}

impl LeaderRecords {
    /// The header of the first batch.
    pub fn first_header(&self) -> Result<RecordBatchHeader, AppendError> {
        match self {
            Self::Unchecked(bytes) => RecordBatchHeader::parse(bytes).map_err(corrupt),
            Self::Checked(batch) => Ok(*batch.header()),
        }
    }

    fn into_batches(self) -> Result<LogBatches, AppendError> {
        match self {
            Self::Unchecked(bytes) => split_batches(bytes, false),
            Self::Checked(batch) => {
                debug_assert!(batch.check().is_ok(), "the caller has checked the batch");
                Ok(SmallVec::from([(*batch.header(), batch.into_bytes())]))
            }
        }
    }
}

impl From<Bytes> for LeaderRecords {
    fn from(bytes: Bytes) -> Self {
        Self::Unchecked(bytes)
    }
}

/// Batches that have been checked, and their bytes as they will be stored.
pub(super) type LogBatches = SmallVec<(RecordBatchHeader, Bytes), 1>;

impl PartitionLog {
    /// Assigns offsets to one or more whole batches and queues them. Header and CRC of each are
    /// checked here; callers need not. The tail cache keeps no other part of the memory around
    /// them alive.
    pub fn append_as_leader(
        self: &Arc<Self>,
        records: Bytes,
        options: LeaderAppend,
    ) -> Result<AppendInfo, AppendError> {
        self.append_checked(records, options, TransactionCheck::Trusted).map_err(CheckedAppendError::flatten)
    }

    /// The same with the checks of `storage::verification`.
    pub fn append_checked(
        self: &Arc<Self>,
        records: impl Into<LeaderRecords>,
        options: LeaderAppend,
        check: TransactionCheck,
    ) -> Result<AppendInfo, CheckedAppendError<AppendError>> {
        let log_append_time = (options.timestamp_type == TimestampType::LogAppendTime).then_some(options.now_ms);
        // Before the lock, which the commit thread needs.
        let own = |(header, bytes)| (header, OwnedBatch::new(bytes, log_append_time));
        let sent: SmallVec<_, 1> = records.into().into_batches()?.into_iter().map(own).collect();
        let mut state = self.state.lock();
        state.check_online()?;
        if let Some(last) = state.epochs.latest().filter(|last| last.epoch > options.leader_epoch) {
            return Err(AppendError::StaleLeaderEpoch { epoch: options.leader_epoch, last: last.epoch }.into());
        }
        let first_offset = state.log_end;
        let info = |first_offset, last_offset, duplicate| AppendInfo {
            first_offset,
            last_offset,
            log_append_time_ms: log_append_time.unwrap_or(-1),
            log_start_offset: state.log_start,
            duplicate,
        };
        let mut producers = state.producers.begin();
        let mut batches = LogBatches::with_capacity(sent.len());
        let mut markers = Vec::new();
        let mut offset = first_offset;
        for (mut header, batch) in sent {
            if let Some(original) = producers.check_in(&header, options.origin, check)? {
                let append_time = log_append_time.map_or(-1, |_| original.timestamp);
                let duplicate = true;
                let info = info(original.first_offset, original.last_offset, duplicate);
                return Ok(AppendInfo { log_append_time_ms: append_time, ..info });
            }
            header.base_offset = offset;
            let marker = marker_in(&header, batch.bytes())?;
            if let Some(marker) = marker {
                check_marker(marker, &producers, check)?;
                markers.push(header);
            } else if header.has_producer_id() {
                state.fences.check_data(&header, &producers, check, options.leader_epoch)?;
            }
            header.partition_leader_epoch = options.leader_epoch.0;
            header.max_timestamp = log_append_time.unwrap_or(header.max_timestamp);
            offset = i64::from(header.last_offset_delta)
                .checked_add(1)
                .and_then(|records| offset.checked_add(records))
                .ok_or_else(|| AppendError::InvalidBatch("the log's offsets are exhausted".into()))?;
            producers.add_batch(&header, marker, options.now_ms);
            let stamped = batch.stamped(header.base_offset, options.leader_epoch.0);
            batches.push((header, stamped.map_err(corrupt)?));
        }
        let duplicate = false;
        let info = info(first_offset, offset - 1, duplicate);
        let changed = producers.finish();
        let bytes = self.queue_batches(&mut state, batches, changed, options.now_ms)?;
        markers.iter().for_each(|marker| state.fences.record(marker, check));
        drop(state);
        let log: Weak<dyn EvictTail> = Arc::<Self>::downgrade(self);
        self.config.tail_cache.charge(log, info.last_offset, bytes as usize);
        Ok(info)
    }

    /// Queues one or more whole batches fetched from the leader for a log that ends at `expected`;
    /// returns the new end. A partial last batch is ignored. They must begin at the log's end or
    /// above it (a gap is what compaction left on the leader), and epochs must not go back. The
    /// first batch of an empty log may begin below the log start, which stays. The bytes are not
    /// copied, and are released as soon as they are on disk.
    pub fn append_as_follower(
        self: &Arc<Self>,
        records: Bytes,
        expected: OffsetAndEpoch,
        now_ms: i64,
    ) -> Result<OffsetAndEpoch, AppendError> {
        let ignore_partial_tail = true;
        let fetched = split_batches(records, ignore_partial_tail)?;
        let mut state = self.state.lock();
        state.check_online()?;
        state.check_end(expected)?;
        let mut log_end = state.log_end;
        // An epoch without records was assigned while leading; a later leader need not know it.
        let mut last_epoch = state.epochs.latest().filter(|last| last.start_offset < log_end).map(|last| last.epoch);
        let mut producers = state.producers.begin();
        for (header, batch) in &fetched {
            let spans_log_start = log_end == state.local_start && header.last_offset() >= log_end;
            if header.base_offset < log_end && (!spans_log_start || mutation!(RefuseBatchAcrossLogStart)) {
                return Err(AppendError::NotAtLogEnd { base_offset: header.base_offset, log_end });
            }
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            if let Some(last) = last_epoch.filter(|last| *last > epoch) {
                return Err(AppendError::StaleLeaderEpoch { epoch, last });
            }
            if epoch.0 < 0 {
                return Err(AppendError::InvalidBatch("a replicated batch has no leader epoch".into()));
            }
            last_epoch = Some(epoch);
            log_end = header.last_offset() + 1;
            if state.mirror.covers(epoch) {
                producers.add_mirrored(header, Some(&batch[..]), now_ms);
                continue;
            }
            let marker = marker_in(header, batch)?.filter(|_| !mutation!(FollowerIgnoresMarkerContent));
            producers.add_batch(header, marker, now_ms);
        }
        let changed = producers.finish();
        self.queue_batches(&mut state, fetched, changed, now_ms)?;
        state.in_flight.back_mut().expect("just queued").is_fetched = true;
        Ok(state.end())
    }

    /// Queues markers that no coordinator has sent, in one write, and releases the lock.
    pub(super) fn queue_markers(
        self: &Arc<Self>,
        mut state: StateGuard<'_>,
        markers: Vec<TransactionMarker>,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        let mut producers = state.producers.begin();
        let mut batches = LogBatches::new();
        for (marker, offset) in markers.into_iter().zip(state.log_end..) {
            let batch = marker.to_batch(now_ms).assign_offsets(offset, leader_epoch.0);
            producers.add_batch(batch.header(), Some(marker), now_ms);
            batches.push((*batch.header(), batch.into_bytes()));
        }
        let Some(last_offset) = batches.last().map(|(header, _)| header.last_offset()) else { return Ok(()) };
        let changed = producers.finish();
        let bytes = self.queue_batches(&mut state, batches, changed, now_ms)?;
        drop(state);
        let log: Weak<dyn EvictTail> = Arc::<Self>::downgrade(self);
        self.config.tail_cache.charge(log, last_offset, bytes as usize);
        Ok(())
    }

    /// Queues batches that match their CRCs and have final offsets, updates the state, and returns
    /// their size in bytes. On `Err` the state is unchanged.
    pub(super) fn queue_batches(
        self: &Arc<Self>,
        state: &mut LogState,
        batches: LogBatches,
        changed: ChangedProducers,
        now_ms: i64,
    ) -> Result<u64, StorageError> {
        let class = state.class();
        let mut epochs = Cow::Borrowed(&state.epochs);
        // An epoch in which this replica led without writing must not come to cover a gap: the
        // records that compaction removed there belong to the epoch before it.
        if let Some((first, _)) = batches.first()
            && epochs.latest().is_some_and(|last| last.epoch.0 < first.partition_leader_epoch)
        {
            epochs.to_mut().truncate_from_end(state.log_end);
        }
        let mut new_epoch = false;
        let mut chunk = state.chunk.clone();
        let mut ops = SmallVec::with_capacity(batches.len() + 1);
        let mut bytes = 0;
        for (header, batch) in &batches {
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            let entry_changed =
                !epochs.is_continued_by(epoch, header.base_offset) && epochs.to_mut().assign(epoch, header.base_offset);
            // An entry without records is only in memory and reaches the disk with this batch. On a
            // follower, the batch may begin after a gap.
            new_epoch |= entry_changed || epochs.latest().is_some_and(|last| last.start_offset >= state.log_end);
            ops.push(StoreOp::PutBatch { class, last_offset: header.last_offset(), batch: batch.clone() });
            ops.extend(chunk.add(header, now_ms).map(StoreOp::PutTimeEntry));
            bytes += batch.len() as u64;
        }
        let log_end = batches.last().map_or(state.log_end, |(header, _)| header.last_offset() + 1);
        if new_epoch || state.ends_pause(log_end, now_ms) {
            let append_times = state.stored_times_after(log_end, now_ms);
            let meta = super::PartitionMeta { epochs: (*epochs).clone(), append_times, ..self.meta(state) };
            ops.push(StoreOp::PutMeta(meta.encode()));
        }
        let changed_epochs = matches!(epochs, Cow::Owned(_)).then(|| epochs.into_owned());
        let is_transactional = batches.iter().any(|(header, _)| header.is_transactional());
        let has_grown = state.since_snapshot.appended_bytes >= self.config.producer_snapshot_bytes;
        // A log with transactions must have a snapshot (`transactions.rs`, invariant 5).
        let due = (has_grown && state.has_outgrown_snapshot(0)) || (is_transactional && state.snapshots.is_empty());
        let snapshot = due.then(|| state.producer_snapshot());
        ops.extend(snapshot.iter().flat_map(|s| s.ops.iter().cloned()));
        ops.extend(is_transactional.then_some(StoreOp::RaiseFormat));
        ops.extend(changed.aborted.iter().copied().map(StoreOp::PutAborted));
        let has_marker = batches.iter().any(|(header, _)| header.is_control()) && !mutation!(MarkerWithoutFsync);
        // A coordinator never resends a marker, so it is synced under any `durability`.
        let durability = if has_marker { Durability::Fsync } else { state.write_durability };
        let write = StoreWrite { partition: self.id, durability, ops, has_checked_batches: true };
        self.submit_write(state, write, Some(log_end), None)?;

        if let Some(snapshot) = snapshot {
            state.take_snapshot(snapshot);
        }
        state.since_snapshot.appended_bytes += bytes;
        changed.aborted.iter().for_each(|entry| state.aborted.push(*entry, state.synced_end));
        state.change_producers(|producers| producers.apply(changed));
        if let Some(epochs) = changed_epochs {
            state.epochs = epochs;
        }
        state.chunk = chunk;
        state.append_times.record(state.log_end..log_end, now_ms);
        state.log_end = log_end;
        state.arrivals.record(log_end, now_ms);
        for (header, batch) in batches {
            let (base_offset, last_offset) = (header.base_offset, header.last_offset());
            state.tail.push(TailBatch { base_offset, last_offset, batch });
        }
        Ok(bytes)
    }
}

/// The content of a batch that ends a transaction. An unreadable one must not pass for a commit.
fn marker_in(header: &RecordBatchHeader, batch: &[u8]) -> Result<Option<TransactionMarker>, AppendError> {
    if !header.is_control() || !header.has_producer_id() || header.records_count == 0 {
        return Ok(None);
    }
    let malformed = || AppendError::InvalidBatch("the control batch is not a transaction marker".into());
    TransactionMarker::parse(batch).map(Some).ok_or_else(malformed)
}

pub(super) fn corrupt(error: BatchError) -> AppendError {
    AppendError::CorruptBatch(error.to_string().into())
}

/// Cuts records into batches and checks each. At least one whole batch, or an error.
fn split_batches(mut rest: Bytes, ignore_partial_tail: bool) -> Result<LogBatches, AppendError> {
    let mut batches = LogBatches::new();
    while !rest.is_empty() {
        // Bytes 8..12 hold the batch's length, which excludes those first 12 bytes.
        let size = rest.get(8..12).and_then(|b| b.first_chunk().copied()).map(i32::from_be_bytes);
        let size = size
            .map(|length| usize::try_from(length).map_err(|_| AppendError::CorruptBatch("negative length".into())))
            .transpose()?;
        match size.map(|length| length.saturating_add(12)) {
            Some(size) if size <= rest.len() => {
                let batch = rest.split_to(size);
                batches.push((checked(&batch).map_err(corrupt)?, batch));
            }
            _ if ignore_partial_tail => break,
            _ => return Err(AppendError::CorruptBatch("the last batch is truncated".into())),
        }
    }
    if batches.is_empty() {
        return Err(AppendError::InvalidBatch("no complete batch".into()));
    }
    Ok(batches)
}
