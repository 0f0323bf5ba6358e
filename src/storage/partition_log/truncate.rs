//! Truncates a log.
//!
//! A truncation reads first, holding the log's `removal` lock and not its `state` lock, and then
//! changes the log in one step under `state`. A read that fails leaves the log as it was: the
//! operation can be tried again, and the replica can lead or be deleted meanwhile.

use super::super::cleaner_meta::CleanerMeta;
use super::super::error::StorageError;
use super::super::leader_epoch_cache::OffsetAndEpoch;
use super::super::log_store::StoreOp;
use super::super::partition_meta::ClassRange;
use super::super::tiered::LogCheckpoint;
use super::super::time_index::OpenChunk;
use super::read::DiskBatch;
use super::{LogState, Notification, PartitionLog, notify};
use rookery_base::mutation::mutation;
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;

impl LogState {
    /// Removal of every batch whose last offset is in the range, from each column family the range
    /// touches.
    pub(super) fn delete_batches(&self, last_offsets: Range<i64>) -> SmallVec<StoreOp, 4> {
        let mut ops = SmallVec::new();
        for (i, class_range) in self.class_ranges.iter().enumerate() {
            let next = self.class_ranges.get(i + 1).map_or(i64::MAX, |e| e.from_offset);
            let part = class_range.from_offset.max(last_offsets.start)..next.min(last_offsets.end);
            if !part.is_empty() {
                ops.push(StoreOp::DeleteBatches { class: class_range.class, last_offsets: part });
            }
        }
        ops
    }

    /// Sets the log end offset, and clamps the other offsets to it. Returns the waiters for offsets
    /// that were truncated.
    fn lower_end(&mut self, end: i64) -> Vec<Notification> {
        self.log_end = end;
        self.synced_end = self.synced_end.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.end_floor = end;
        self.truncations += 1;
        self.arrivals.truncate(end);
        self.append_times.truncate(end);
        self.first_kept = None;
        self.damaged.split_off(&end);
        for write in &mut self.in_flight {
            write.synced_end = write.synced_end.map(|e| e.min(end));
        }
        let lost = self.waiters.split_off(&(end + 1, 0));
        lost.into_values().map(|w| (w, Err(StorageError::Truncated { new_end: end }))).collect()
    }
}

impl PartitionLog {
    /// Removes everything at or above `offset`, and a batch that spans it, with the epochs, index
    /// entries and producer snapshots above, in one write. A transaction that loses its marker is
    /// open again. Returns the new end. Refused unless the log ends at `expected`. **Blocks.**
    ///
    /// If compaction has relied on a record that this removes, the log is emptied instead: it lacks
    /// the values that the record superseded. That takes an unclean leader election.
    /// It is also emptied, back to the log start, if `offset` is below the local start, where its
    /// producers are unknown.
    pub fn truncate_to(
        self: &Arc<Self>,
        offset: i64,
        expected: OffsetAndEpoch,
        now_ms: i64,
    ) -> Result<i64, StorageError> {
        let removal = self.removal.lock();
        let mut state = self.state.lock();
        state.check_online()?;
        state.check_end(expected)?;
        if offset >= state.log_end {
            return Ok(state.log_end);
        }
        let undoes_cleaning = offset < state.cleaner.stored.committed_end && !mutation!(TruncateCleanedLog);
        if offset < state.local_start || undoes_cleaning {
            let offset = if mutation!(TruncationRaisesLogStart) { offset } else { offset.min(state.log_start) };
            drop(state);
            drop(removal);
            self.truncate_fully_and_start_at(offset, expected)?;
            return Ok(offset);
        }
        let spanning = state.unlocked(|| self.batches(offset..expected.offset, 0).next()).transpose()?;
        let header_of = |stored: DiskBatch| {
            stored.header.or_else(|what| {
                let salvaged = state.salvaged_header(offset, stored.last_offset, &stored.batch);
                salvaged.map(|salvaged| salvaged.header).ok_or_else(|| StorageError::corrupt(what))
            })
        };
        let base = spanning.map(header_of).transpose()?;
        let end = base.map_or(offset, |header| header.base_offset.clamp(state.local_start, offset));
        let replay = state.replay_to(end);
        let mut rebuilt = state.unlocked(|| self.rebuilt(&replay, now_ms))?;
        let deletions = state.delete_batches(end..i64::MAX);
        state.unlocked(|| self.check_read(self.check_cuts(&deletions)))?;
        // The log may have grown or failed during the reads.
        state.check_online()?;
        state.check_end(expected)?;
        rebuilt.producers.take_last_seen(&state.producers);

        let mut ops = state.delete_batches(end..i64::MAX);
        ops.push(StoreOp::DeleteTimeEntries(end..i64::MAX));
        let later = state.snapshots.iter().filter(|(taken_at, _)| *taken_at > end);
        ops.extend(later.map(|(taken_at, _)| StoreOp::DeleteProducerSnapshot { offset: *taken_at }));
        let mut meta = self.meta(&state);
        meta.epochs.truncate_from_end(end);
        meta.append_times.truncate(end);
        meta.end_floor = end;
        meta.cleaner.truncate_shifts(end);
        meta.high_watermark = meta.high_watermark.min(end);
        meta.held_from = meta.held_from.filter(|from| *from < end);
        meta.class_ranges = truncated_classes(&state.class_ranges, end);
        ops.push(StoreOp::PutMeta(meta.encode()));
        let needs_snapshot =
            rebuilt.producers.has_transactions() && state.snapshots.iter().all(|(taken_at, _)| *taken_at > end);
        let snapshot = needs_snapshot.then(|| rebuilt.producers.encode());
        ops.extend(snapshot.clone().map(|snapshot| StoreOp::PutProducerSnapshot { offset: end, snapshot }));
        if !mutation!(TruncationKeepsAbortedEntries) {
            ops.extend(state.delete_aborted(end..i64::MAX));
        }
        ops.extend(state.delete_unknown_snapshots(end + 1..i64::MAX));
        self.submit(&mut state, ops, Some(end), Some(end))?;

        state.epochs = meta.epochs;
        state.class_ranges = meta.class_ranges;
        state.held_from = meta.held_from;
        state.cleaner.stored = meta.cleaner;
        state.snapshots.retain(|(taken_at, _)| *taken_at <= end);
        state.snapshots.extend(snapshot.map(|snapshot| (end, snapshot)));
        state.aborted.truncate(end);
        let lost = state.lower_end(end);
        state.tail.truncate(end);
        let damage = state.take_rebuilt(rebuilt);
        drop(state);
        notify(lost);
        damage.iter().for_each(|what| self.report_damage(&[what]));
        Ok(end)
    }

    /// Empties the log and restarts it at `offset` (Kafka: truncateFullyAndStartAt). A follower
    /// does this when the leader's log starts above its own end. Refused unless the log ends at
    /// `expected`. **Blocks** while another removal reads.
    pub fn truncate_fully_and_start_at(
        self: &Arc<Self>,
        offset: i64,
        expected: OffsetAndEpoch,
    ) -> Result<(), StorageError> {
        self.replace_with(offset, LogCheckpoint { end_offset: offset, ..LogCheckpoint::default() }, expected)
    }

    /// Removes all batches, and continues from `checkpoint`, which ends at or above `log_start`.
    pub(super) fn replace_with(
        self: &Arc<Self>,
        log_start: i64,
        checkpoint: LogCheckpoint,
        expected: OffsetAndEpoch,
    ) -> Result<(), StorageError> {
        let LogCheckpoint { end_offset: offset, epochs, compaction, producers, .. } = checkpoint;
        let needs_snapshot = !producers.producers().is_empty() && !mutation!(RestartWithoutSnapshot);
        let snapshot = needs_snapshot.then(|| producers.encode());
        let _removal = self.removal.lock();
        let mut state = self.state.lock();
        state.check_online()?;
        state.check_end(expected)?;
        let delete_all =
            |class_range: &ClassRange| StoreOp::DeleteBatches { class: class_range.class, last_offsets: 0..i64::MAX };
        let mut ops: SmallVec<StoreOp, 4> = state.class_ranges.iter().map(delete_all).collect();
        ops.push(StoreOp::DeleteTimeEntries(0..i64::MAX));
        ops.extend(state.snapshots.iter().map(|(taken_at, _)| StoreOp::DeleteProducerSnapshot { offset: *taken_at }));
        ops.extend(snapshot.clone().map(|snapshot| StoreOp::PutProducerSnapshot { offset, snapshot }));
        let mut meta = self.meta(&state);
        meta.epochs = epochs;
        meta.epochs.truncate_from_start(log_start - 1);
        meta.cleaner = CleanerMeta::default();
        meta.cleaner.state = compaction;
        meta.log_start = log_start;
        meta.local_start = offset;
        meta.end_floor = offset;
        meta.high_watermark = offset;
        meta.held_from = None;
        meta.append_times.truncate(0);
        meta.start_position = state.chunk.position();
        meta.class_ranges = vec![ClassRange { from_offset: offset, class: state.class() }];
        ops.push(StoreOp::PutMeta(meta.encode()));
        ops.extend(state.delete_aborted(0..i64::MAX));
        // These follow the new snapshot, so they must spare it.
        ops.extend(state.delete_unknown_snapshots(0..offset));
        ops.extend(state.delete_unknown_snapshots(offset.saturating_add(needs_snapshot.into())..i64::MAX));
        if producers.has_transactions() || meta.cleaner != CleanerMeta::default() {
            ops.push(StoreOp::RaiseFormat);
        }
        // `truncates_to` is 0, because this write removes every entry of the time index.
        self.submit(&mut state, ops, Some(offset), Some(0))?;

        let lost = state.lower_end(offset);
        state.log_start = log_start;
        state.local_start = offset;
        state.unwritten_start = None;
        state.queued_piece = None;
        state.high_watermark = offset;
        state.held_from = None;
        state.start_position = meta.start_position;
        state.epochs = meta.epochs;
        state.class_ranges = meta.class_ranges;
        state.snapshots = snapshot.map(|snapshot| (offset, snapshot)).into_iter().collect();
        state.aborted.truncate(0);
        state.append_times.truncate(0);
        state.damaged.clear();
        state.cleaner.reset(meta.cleaner);
        state.producers = producers;
        state.fences = super::GuardFences::default();
        state.since_snapshot = super::checkpoint::SinceSnapshot::default();
        state.chunk = OpenChunk::at_position(meta.start_position);
        state.tail.reset(offset);
        drop(state);
        notify(lost);
        Ok(())
    }
}

/// The offset ranges of the log's retention classes after a truncation to `end`. New batches keep
/// the current class.
fn truncated_classes(class_ranges: &[ClassRange], end: i64) -> Vec<ClassRange> {
    let class = class_ranges.last().expect("a log always has a class").class;
    let mut kept: Vec<ClassRange> = class_ranges.iter().copied().filter(|e| e.from_offset < end).collect();
    if kept.last().is_none_or(|last| last.class != class) {
        kept.push(ClassRange { from_offset: end, class });
    }
    kept
}
