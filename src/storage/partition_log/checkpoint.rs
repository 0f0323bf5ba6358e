//! Occasional writes: the high watermark, producer snapshots, config changes, and the creation and
//! deletion of a log.
//!
//! A *checkpoint* is the periodic write of the high watermark. A snapshot holds all producers, so
//! it waits for an amount of work that matches its size:
//!
//! | written by | when |
//! |---|---|
//! | an append | the log has grown by `producer_snapshot_bytes`, and by eight times the snapshot |
//! | a checkpoint | the log has grown by eight times the part of the snapshot above 8 KiB |
//! | a checkpoint, or expiry | a quarter of the snapshot was added or removed, or one was requested |
//!
//! A replay counts its batches as just written. So a snapshot is requested after a replay, and when
//! a producer expires that a replay would bring back.

use super::super::error::StorageError;
use super::super::log_class::LogClass;
use super::super::log_store::{Durability, StoreOp};
use super::super::partition_meta::ClassRange;
use super::super::producer_state::ProducerState;
use super::{LogState, PartitionLog, notify};
use bytes::Bytes;
use smallvec::SmallVec;
use std::sync::Arc;

/// The log keeps one snapshot at or below the high watermark, which survives truncation, and a few
/// newer ones.
const SNAPSHOTS_KEPT: usize = 4;
/// Bytes of batches that justify one byte of a snapshot.
const GROWTH_PER_SNAPSHOT_BYTE: u64 = 8;
/// A snapshot of this size adds little to the cost of a checkpoint.
const SMALL_SNAPSHOT_BYTES: u64 = 8 << 10;
/// A superseded snapshot of this size is not worth a write to delete it.
const NEGLIGIBLE_SNAPSHOT_BYTES: usize = 512;

/// What has happened since the newest producer snapshot.
#[derive(Default)]
pub(super) struct SinceSnapshot {
    pub appended_bytes: u64,
    /// The sum of all increases and decreases of the snapshot's size.
    pub changed_bytes: usize,
    pub is_requested: bool,
}

/// A snapshot about to be written, and the older ones it replaces.
pub(super) struct ProducerSnapshot {
    pub(super) ops: SmallVec<StoreOp, 4>,
    offset: i64,
    bytes: Bytes,
    replaced: Vec<i64>,
}

impl LogState {
    /// Changes the producers, and counts that towards the next snapshot.
    pub(super) fn change_producers(&mut self, change: impl FnOnce(&mut ProducerState)) {
        let before = self.producers.snapshot_bytes();
        change(&mut self.producers);
        self.since_snapshot.changed_bytes += self.producers.snapshot_bytes().abs_diff(before);
    }

    /// Whether the appended bytes justify a snapshot, of which `free_bytes` do not count.
    pub(super) fn has_outgrown_snapshot(&self, free_bytes: u64) -> bool {
        let size = (self.producers.snapshot_bytes() as u64).saturating_sub(free_bytes);
        self.since_snapshot.appended_bytes > size * GROWTH_PER_SNAPSHOT_BYTE
    }

    pub(super) fn have_many_producers_changed(&self) -> bool {
        self.since_snapshot.changed_bytes > self.producers.snapshot_bytes() / 4
    }

    fn is_snapshot_outdated(&self) -> bool {
        self.since_snapshot.is_requested || self.have_many_producers_changed()
    }

    /// Requests a snapshot, unless the newest one includes the batch at `offset`.
    pub(super) fn request_snapshot_of(&mut self, offset: i64) {
        self.since_snapshot.is_requested |= self.snapshots.last().map_or(0, |(taken_at, _)| *taken_at) <= offset;
    }

    /// Snapshots the producer state at the log end offset, and picks the older snapshots to delete.
    pub(super) fn producer_snapshot(&self) -> ProducerSnapshot {
        let (offset, bytes) = (self.log_end, self.producers.encode());
        let offsets: Vec<i64> = self.snapshots.iter().map(|(taken_at, _)| *taken_at).filter(|o| *o != offset).collect();
        let below_watermark = offsets.iter().rposition(|o| *o <= self.high_watermark).unwrap_or(0);
        let mut replaced = offsets[..below_watermark].to_vec();
        // While the high watermark stalls, keep only the newest of the snapshots above it.
        let middle = &offsets[(below_watermark + 1).min(offsets.len())..];
        let excess = middle.len().saturating_sub(SNAPSHOTS_KEPT - 2);
        replaced.extend(&middle[..excess]);
        let mut ops = SmallVec::from([StoreOp::PutProducerSnapshot { offset, snapshot: bytes.clone() }]);
        ops.extend(replaced.iter().map(|offset| StoreOp::DeleteProducerSnapshot { offset: *offset }));
        ProducerSnapshot { ops, offset, bytes, replaced }
    }

    /// Records a snapshot after its write was queued.
    pub(super) fn take_snapshot(&mut self, snapshot: ProducerSnapshot) {
        self.snapshots.retain(|(taken_at, _)| *taken_at != snapshot.offset && !snapshot.replaced.contains(taken_at));
        self.snapshots.push((snapshot.offset, snapshot.bytes));
        self.since_snapshot = SinceSnapshot::default();
    }
}

impl PartitionLog {
    /// Queues the high watermark, and a producer snapshot if due: call every few seconds and
    /// before a clean close. Does nothing if nothing changed.
    pub fn checkpoint(self: &Arc<Self>, high_watermark: i64) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_online()?;
        let replicated_end = high_watermark.min(state.synced_end);
        state.producers.forget_replicated(replicated_end);
        // A lower high watermark would allow the deletion of the producer snapshot that compaction
        // relies on.
        let high_watermark = high_watermark.max(state.cleaner.stored.committed_end);
        let moved = high_watermark != state.high_watermark;
        let is_snapshot_due = state.has_outgrown_snapshot(SMALL_SNAPSHOT_BYTES) || state.is_snapshot_outdated();
        if !moved && !is_snapshot_due {
            return Ok(());
        }
        let previous = std::mem::replace(&mut state.high_watermark, high_watermark);
        let mut ops: SmallVec<StoreOp, 4> = SmallVec::from([StoreOp::PutMeta(self.meta(&state).encode())]);
        let snapshot = is_snapshot_due.then(|| state.producer_snapshot());
        ops.extend(snapshot.iter().flat_map(|s| s.ops.iter().cloned()));
        if let Err(error) = self.submit(&mut state, ops, None, None) {
            state.high_watermark = previous;
            return Err(error);
        }
        if let Some(snapshot) = snapshot {
            state.take_snapshot(snapshot);
        }
        Ok(())
    }

    /// Queues a snapshot if the newest is outdated, and deletes a superseded one whose producers
    /// have mostly expired: a quiet log would cache it for ever. Call it after expiry.
    pub fn checkpoint_producers(self: &Arc<Self>) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_online()?;
        if state.is_snapshot_outdated() {
            let snapshot = state.producer_snapshot();
            self.submit(&mut state, snapshot.ops.clone(), None, None)?;
            state.take_snapshot(snapshot);
        }
        // Delete the oldest snapshot if the next one is committed and less than half its size.
        while let Some((next_offset, next)) = state.snapshots.get(1)
            && *next_offset <= state.high_watermark
            && state.snapshots[0].1.len() > 2 * next.len() + NEGLIGIBLE_SNAPSHOT_BYTES
        {
            let offset = state.snapshots[0].0;
            self.submit(&mut state, SmallVec::from([StoreOp::DeleteProducerSnapshot { offset }]), None, None)?;
            state.snapshots.remove(0);
        }
        Ok(())
    }

    /// Stores future batches in `class`, after a change of the topic's retention. Existing batches
    /// do not move.
    pub fn set_class(self: &Arc<Self>, class: LogClass) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_online()?;
        if state.class() == class {
            return Ok(());
        }
        let mut class_ranges = state.class_ranges.clone();
        class_ranges.retain(|e| e.from_offset < state.log_end);
        // If an empty class range was just removed, the previous one may already have this class.
        if class_ranges.last().is_none_or(|last| last.class != class) {
            class_ranges.push(ClassRange { from_offset: state.log_end, class });
        }
        let meta = super::PartitionMeta { class_ranges: class_ranges.clone(), ..self.meta(&state) };
        self.submit(&mut state, SmallVec::from([StoreOp::PutMeta(meta.encode())]), None, None)?;
        state.class_ranges = class_ranges;
        Ok(())
    }

    /// Applies the topic's `durability` config. `Fsync` takes effect at once, and `Os` once the
    /// change is synced.
    pub fn set_durability(self: &Arc<Self>, durability: Durability) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_online()?;
        if state.durability == durability {
            return Ok(());
        }
        // Syncing this write also syncs all earlier appends.
        state.write_durability = Durability::Fsync;
        let meta = super::PartitionMeta { acks_from_cache: durability == Durability::Os, ..self.meta(&state) };
        self.submit(&mut state, SmallVec::from([StoreOp::PutMeta(meta.encode())]), None, None)?;
        state.durability = durability;
        state.in_flight.iter_mut().for_each(|write| write.enables_os_durability = false);
        state.in_flight.back_mut().expect("just submitted").enables_os_durability = durability == Durability::Os;
        Ok(())
    }

    /// Queues the partition's first metadata.
    pub(in super::super) fn create_in_store(self: &Arc<Self>) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let meta = self.meta(&state).encode();
        self.submit(&mut state, SmallVec::from([StoreOp::PutMeta(meta)]), None, None)
    }

    /// Queues the deletion of the whole log, even if it is damaged. Later operations fail.
    pub(in super::super) fn delete_from_store(self: &Arc<Self>) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        match state.check_online() {
            Ok(()) | Err(StorageError::Corrupt(_)) => {}
            Err(error) => return Err(error),
        }
        let mut classes: Vec<LogClass> = state.class_ranges.iter().map(|e| e.class).collect();
        classes.sort_unstable();
        classes.dedup();
        self.submit(&mut state, SmallVec::from([StoreOp::DeletePartition { classes }]), None, None)?;
        self.store.note_deleted(state.size_bytes());
        let log_end = state.log_end;
        state.tail.reset(log_end);
        let waiters = state.fail(StorageError::Deleted);
        drop(state);
        notify(waiters);
        Ok(())
    }
}
