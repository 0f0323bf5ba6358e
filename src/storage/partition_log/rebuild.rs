//! Rebuilds a log's in-memory state from the store, on load and for a truncation.

use super::super::aborted_index::AbortedTransaction;
use super::super::append_times::AppendTimes;
use super::super::cleaner_meta::CleanerMeta;
use super::super::error::StorageError;
use super::super::log_class::LogClass;
use super::super::log_config::LogConfig;
use super::super::log_store::{IndexSummary, LocalPartitionId, LogStore, StoredPartition};
use super::super::mirror_meta::MirrorMeta;
use super::super::partition_meta::{ClassRange, PartitionMeta};
use super::super::producer_state::ProducerState;
use super::super::time_index::{OpenChunk, TimeIndexEntry};
use super::compaction::StepWrite;
use super::state_lock::StateLock;
use super::transactions::load_aborted;
use super::{LeaderEpochCache, LogState, PartitionLog};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::sync::Arc;

/// Without a snapshot, the producers of a log without transactions are rebuilt from this much of
/// its tail.
const PRODUCER_REPLAY_BYTES_MAX: u64 = 16 << 20;
/// Bytes of batches that a replay reads at once.
const REPLAY_READ_BYTES: usize = 1 << 20;

/// What a replay up to `end` needs of the log's state. It stays valid while `removal` is held.
pub(super) struct Replay {
    end: i64,
    local_start: i64,
    start_position: u64,
    settled_end: i64,
    synced_end: i64,
    /// The newest producer snapshot at or below `end`, and its offset.
    snapshot: Option<(i64, Bytes)>,
    /// A transaction may be open at `end`, and may have begun anywhere in the log.
    has_transactions: bool,
    /// False if the time index is known to have no entry of this log.
    may_have_entries: bool,
    cleaner: CleanerMeta,
    step_in_flight: Option<StepWrite>,
    mirror: MirrorMeta,
}

/// Applies a stored batch to `producers`. `intact` has its bytes, unless it is damaged. Returns the
/// transaction that it aborts, if any.
pub(crate) fn replay_batch(
    mirror: &MirrorMeta,
    producers: &mut ProducerState,
    header: &RecordBatchHeader,
    intact: Option<&[u8]>,
    now_ms: i64,
) -> Option<AbortedTransaction> {
    let mut update = producers.begin();
    if mirror.covers(LeaderEpoch(header.partition_leader_epoch)) {
        update.add_mirrored(header, intact, now_ms);
    } else {
        update.add_batch(header, intact.and_then(TransactionMarker::parse), now_ms);
    }
    let mut changed = update.finish();
    let aborted = changed.aborted.pop();
    producers.apply(changed);
    aborted
}

/// The in-memory state of a log at a given end offset.
pub(super) struct RebuiltState {
    chunk: OpenChunk,
    pub producers: ProducerState,
    replayed: u64,
    /// The last offset of each damaged batch that was met, and what is wrong with it.
    damaged: Vec<(i64, String)>,
}

impl LogState {
    pub(super) fn replay_to(&self, end: i64) -> Replay {
        let mut cleaner = self.cleaner.stored.clone();
        cleaner.truncate_shifts(end);
        Replay {
            end,
            local_start: self.local_start,
            start_position: self.start_position,
            settled_end: self.settled_end(),
            synced_end: self.synced_end,
            may_have_entries: true,
            cleaner,
            step_in_flight: self.step_in_flight().cloned(),
            snapshot: self.snapshots.iter().rev().find(|(taken_at, _)| *taken_at <= end).cloned(),
            // A mirrored transaction that has committed leaves no trace in the producer state.
            has_transactions: self.producers.has_transactions()
                || self.aborted.may_have(&(end..i64::MAX))
                || (end < self.log_end && self.mirror.was_ever_mirrored()),
            mirror: self.mirror.clone(),
        }
    }

    /// Returns the damage that is new, for the caller to report once it has released the lock.
    #[must_use]
    pub(super) fn take_rebuilt(&mut self, rebuilt: RebuiltState) -> Vec<String> {
        self.chunk = rebuilt.chunk;
        self.producers = rebuilt.producers;
        self.since_snapshot.appended_bytes = rebuilt.replayed;
        self.since_snapshot.is_requested = rebuilt.replayed > 0;
        rebuilt.damaged.into_iter().filter_map(|(offset, what)| self.note(offset, &what).then_some(what)).collect()
    }
}

/// The highest offset that the log is known to have reached, apart from its batches.
fn checkpointed_end(stored: &StoredPartition, meta: &PartitionMeta) -> i64 {
    let snapshots = stored.producer_snapshots.iter().map(|(offset, _)| *offset);
    snapshots.chain([meta.high_watermark, meta.end_floor]).fold(meta.local_start, i64::max)
}

/// The end of a log, or `Corrupt` if damage hides it.
fn stored_end(
    store: &dyn LogStore,
    stored: &StoredPartition,
    meta: &PartitionMeta,
    summary: Option<&IndexSummary>,
) -> Result<i64, StorageError> {
    let mut end = meta.end_floor.max(meta.local_start);
    for class_range in meta.class_ranges.iter().rev() {
        let last = match summary.and_then(|summary| summary.batches.get(&class_range.class)) {
            Some(of_class) => of_class.get(&stored.id).copied().filter(|last| *last >= class_range.from_offset),
            None => store.last_offset_in(stored.id, class_range.class, class_range.from_offset..i64::MAX)?,
        };
        if let Some(last) = last {
            end = end.max(last + 1);
            break;
        }
    }
    Ok(end)
}

impl PartitionLog {
    /// A log that has nothing in the store yet.
    pub(in super::super) fn fresh(
        store: Arc<dyn LogStore>,
        partition: TopicIdPartition,
        class: LogClass,
        config: LogConfig,
    ) -> Arc<Self> {
        let meta = PartitionMeta {
            partition,
            log_start: 0,
            local_start: 0,
            start_position: 0,
            end_floor: 0,
            high_watermark: 0,
            acks_from_cache: false,
            class_ranges: vec![ClassRange { from_offset: 0, class }],
            epochs: LeaderEpochCache::default(),
            cleaner: CleanerMeta::default(),
            held_from: None,
            mirror: MirrorMeta::default(),
            append_times: AppendTimes::default(),
        };
        let id = store.allocate_partition();
        Self::with_state(store, id, config, LogState::new(meta, 0), partition)
    }

    /// Loads a log, reading a bounded number of its last batches. Damage to those can fail only
    /// this log. Damaged metadata is an error, because it leaves the log's partition unknown.
    pub(in super::super) fn load(
        store: Arc<dyn LogStore>,
        stored: &StoredPartition,
        summary: Option<&IndexSummary>,
        config: LogConfig,
        now_ms: i64,
    ) -> Result<Arc<Self>, StorageError> {
        let damaged = || StorageError::corrupt(format!("the metadata of the log with local id {}", stored.id.0));
        let meta = PartitionMeta::decode(&stored.meta).ok_or_else(damaged)?;
        let partition = meta.partition;
        let (log_end, mut failure) = match stored_end(&*store, stored, &meta, summary) {
            Err(error @ StorageError::Corrupt(_)) => (checkpointed_end(stored, &meta), Some(error)),
            end => (end?, None),
        };
        let mut state = LogState::new(meta, log_end);
        state.high_watermark = state.high_watermark.clamp(state.local_start, log_end);
        state.load_snapshots(&stored.producer_snapshots);
        if state.has_lost_snapshots() && state.local_start > state.log_start {
            let what = format!("{partition}: the producer snapshots, which remote records may depend on");
            failure.get_or_insert(StorageError::corrupt(what));
        } else if state.derived_damage.snapshots {
            tracing::warn!(%partition, "a producer snapshot may be damaged; replaying batches instead");
        }
        state.arrivals.record_found(log_end, now_ms);
        state.append_times.cover(log_end, now_ms);
        if summary.is_none_or(|summary| summary.aborted.contains_key(&stored.id)) {
            state.aborted = load_aborted(&*store, stored.id, state.local_start..log_end);
        }
        let may_have_entries = summary.is_none_or(|summary| summary.time_entries.contains_key(&stored.id));
        let mut replay = Replay { may_have_entries, ..state.replay_to(log_end) };
        replay.has_transactions |= state.has_lost_snapshots();
        let log = Self::with_state(store, stored.id, config, state, partition);
        // No other thread has the log yet, so nothing removes batches.
        let rebuilt = failure.map_or_else(|| log.rebuilt(&replay, now_ms), Err);
        let mut state = log.state.lock();
        let mut damage = Vec::new();
        match rebuilt {
            Ok(rebuilt) => damage = state.take_rebuilt(rebuilt),
            Err(StorageError::Corrupt(what)) => {
                tracing::error!(%partition, %what, "the log is damaged and stays offline");
                state.failed = Some(StorageError::Corrupt(what));
            }
            Err(error) => return Err(error),
        }
        drop(state);
        damage.iter().for_each(|what| log.report_damage(&[what]));
        log.store.salvage_loss(stored.id).inspect(|loss| log.note_salvaged(loss));
        Ok(log)
    }

    fn with_state(
        store: Arc<dyn LogStore>,
        id: LocalPartitionId,
        config: LogConfig,
        state: LogState,
        partition: TopicIdPartition,
    ) -> Arc<Self> {
        Arc::new(Self {
            partition,
            id,
            generation: store.generation(),
            directory_id: store.identity().directory_id,
            is_being_copied: false.into(),
            recovered_high_watermark: state.high_watermark,
            recovered_durability: state.durability,
            store,
            config,
            listener: Mutex::new(None),
            removal: Mutex::new(()),
            state: StateLock::new(state),
        })
    }

    /// Rebuilds the producer state and the time index's open chunk as of `replay.end`, which is a
    /// batch boundary. Changes nothing. **Blocks.**
    pub(super) fn rebuilt(&self, replay: &Replay, now_ms: i64) -> Result<RebuiltState, StorageError> {
        let last_entry = self.last_entry_before(replay, replay.end)?;
        let mut chunk = last_entry.map_or(OpenChunk::at_position(replay.start_position), |e| OpenChunk::after(Some(e)));
        chunk.shift(
            replay.cleaner.shift_at(i64::MAX) - last_entry.map_or(0, |e| replay.cleaner.shift_at(e.last_offset)),
        );
        let chunk_from = last_entry.map_or(replay.local_start, |e| e.last_offset + 1);
        let (producers_from, mut producers) = match &replay.snapshot {
            Some((offset, bytes)) => {
                let damaged =
                    || StorageError::corrupt(format!("{}: the producer snapshot at {offset}", self.partition));
                (*offset, ProducerState::decode(bytes).ok_or_else(damaged)?)
            }
            None if replay.has_transactions => (replay.local_start, ProducerState::default()),
            None => (self.bounded_replay_start(replay, last_entry)?, ProducerState::default()),
        };
        let mut replayed = 0;
        let mut damaged = Vec::new();
        let mut unverified = None;
        let mut at = chunk_from.min(producers_from).max(replay.local_start);
        for stored in self.batches(at..replay.end, REPLAY_READ_BYTES) {
            let stored = stored?;
            let intact = stored.header.is_ok().then_some(&stored.batch[..]);
            let header = match stored.header {
                Ok(header) => header,
                Err(what) => {
                    let salvaged = self.state.lock().salvaged_header(at, stored.last_offset, &stored.batch);
                    let salvaged = salvaged.ok_or_else(|| StorageError::corrupt(what.as_str()))?;
                    if !salvaged.is_verified && stored.last_offset >= producers_from {
                        unverified.get_or_insert_with(|| what.clone());
                    }
                    damaged.push((stored.last_offset, what));
                    salvaged.plausible(&producers, now_ms)
                }
            };
            at = stored.last_offset + 1;
            if header.last_offset() >= chunk_from {
                chunk.extend(&header, now_ms);
            }
            if header.last_offset() >= producers_from {
                replay_batch(&replay.mirror, &mut producers, &header, intact, now_ms);
                replayed += header.size() as u64;
            }
        }
        // A wrong guess could lose the beginning or the end of a transaction.
        if let Some(what) = unverified.filter(|_| replay.has_transactions || producers.has_transactions()) {
            return Err(StorageError::corrupt(what));
        }
        // Queued entries may count the deleted part of the first chunk, which the replay missed.
        if last_entry.is_none() && replay.local_start > 0 && replay.synced_end < replay.end {
            chunk.shift(self.position_of(replay.end)?.wrapping_sub(chunk.position()).cast_signed());
        }
        Ok(RebuiltState { chunk, producers, replayed, damaged })
    }

    /// The producers as they were when the log ended where the replay does, without the times at
    /// which they were last seen. A damaged batch is skipped, so that it cannot hold up the
    /// retention that would remove it; its producer may get a sequence error after a crash.
    /// **Blocks.**
    pub(super) fn replayed_producers(&self, replay: &Replay) -> Result<ProducerState, StorageError> {
        let snapshot = replay.snapshot.as_ref();
        let mut producers = snapshot.and_then(|(_, bytes)| ProducerState::decode(bytes)).unwrap_or_default();
        let from = snapshot.map_or(replay.local_start, |s| s.0.max(replay.local_start));
        for stored in self.batches(from..replay.end, REPLAY_READ_BYTES) {
            let stored = stored?;
            match stored.header {
                Ok(header) => _ = replay_batch(&replay.mirror, &mut producers, &header, Some(&stored.batch[..]), 0),
                Err(what) => {
                    tracing::warn!(%what, "the producer snapshot skips a damaged batch");
                    // It may be a marker. All earlier records are being deleted, so their
                    // transactions need not hold back any reader.
                    producers.forget_open_transactions();
                }
            }
        }
        Ok(producers)
    }

    /// The newest entry of the time index that lies in the log and below `offset`. Queued and
    /// unreadable entries are not seen, so the caller reads their batches, with the same result.
    pub(super) fn last_entry_before(
        &self,
        replay: &Replay,
        offset: i64,
    ) -> Result<Option<TimeIndexEntry>, StorageError> {
        if !replay.may_have_entries {
            return Ok(None);
        }
        let mut entry = self.readable_entry_before(offset.min(replay.settled_end))?;
        // The log's sizes already assume the entries of a queued compaction step.
        if let Some(step) = &replay.step_in_flight
            && entry.is_none_or(|e| e.last_offset < step.last_offsets.end)
        {
            entry = match step.entries.iter().rfind(|e| e.last_offset < offset) {
                Some(queued) => Some(*queued),
                None => self.readable_entry_before(offset.min(step.last_offsets.start))?,
            };
        }
        Ok(entry.filter(|e| e.last_offset >= replay.local_start))
    }

    /// Where a replay without a snapshot begins: about `PRODUCER_REPLAY_BYTES_MAX` before `newest`.
    fn bounded_replay_start(&self, replay: &Replay, newest: Option<TimeIndexEntry>) -> Result<i64, StorageError> {
        let Some(newest) = newest else { return Ok(replay.local_start) };
        let mut entry = newest;
        while newest.end_position.saturating_sub(entry.end_position) < PRODUCER_REPLAY_BYTES_MAX {
            match self.last_entry_before(replay, entry.last_offset)? {
                Some(earlier) => entry = earlier,
                None => return Ok(replay.local_start),
            }
        }
        Ok(entry.last_offset + 1)
    }
}
