//! Log compaction: removes superseded and aborted records, and expired tombstones and markers.
//!
//! Each replica cleans its own log. The replica layer schedules and throttles the passes, and sets
//! the *horizon*: the offset below which tombstones and markers may be removed. A log's *basis* is
//! the offset below which records may have caused the removal of others.
//!
//! ```text
//! log start ──── clean ──── clean offset ──── dirty ──── cleanable end ──── head ──── log end
//! ```
//!
//! | a pass is | each step | until |
//! |---|---|---|
//! | mapping | adds dirty keys to the offset map | the cleanable end, or the map is full |
//! | seeking | searches backwards, if no record was mapped | the last record, or the log start |
//! | rewriting | filters batches from the log start on, in one write | the last mapped batch |
//! | done | nothing | |
//!
//! Dropping a pass cancels it. Where little changes, only the changed batches are written.
//!
//! | file | job |
//! |---|---|
//! | `backlog` | what may be cleaned, and whether a pass is due |
//! | `head` | the newest records, which no pass touches |
//! | `pass` | the phases; mapping and seeking |
//! | `span` | reads the batches of one step, and finds the aborted ones |
//! | `offset_map` | key hash to newest offset, in bounded memory |
//! | `filter` | decides what stays of a batch |
//! | `rewrite` | the write of one step, with its time index entries |
//!
//! # Invariants
//!
//! 1. **A pass relies only on decided records**: below the last stable offset, the high watermark
//!    and the synced end. A truncation below that high watermark empties the log.
//! 2. **Aborted records supersede nothing**: they never enter the map.
//! 3. **Batches are never merged or split**, and keep their offsets, epochs and sequences. None
//!    grows too large to replicate: the pass fails instead.
//! 4. **A copy of a cleaned log has the same end, leader epochs and producers.** So these batches
//!    stay, empty if need be: the last of a pass, the first of each leader epoch, and those that
//!    the producer state remembers. Markers stay whole.
//! 5. **No recovery replays cleaned batches**: a producer snapshot lies between the end of every
//!    pass and the checkpointed high watermark.
//! 6. **Nothing below the clean offset needs a tombstone or a marker.** Surviving batches lose
//!    their transactional flag, and the clean offset advances in the last write of a pass.
//! 7. **A tombstone or marker expires** `delete.retention.ms` after both the clean offset and the
//!    horizon passed it, by this node's clock. Until they do, a replica may serve records that
//!    depend on it. A marker's aborted index entry goes in the same write.
//! 8. **Every write leaves a consistent log**: batches, time index and sizes change together.
//! 9. **A write revives nothing.** A step holds `removal` from its read until its write is queued,
//!    and does not start while the previous write is in flight.
//! 10. **A malformed batch stays whole and supersedes nothing.** Release 0.1.0 could store one.
//!     Some clients may read values from it, so as an exception to 6 and 7, later tombstones stay.
//! 11. **The last record of a pass stays**, even an expired tombstone or one without a key: clients
//!     wait for it to learn that they have reached the end. Markers and aborted records do not
//!     count. It makes no pass due, and goes in the first pass that covers a later record.

mod backlog;
mod filter;
mod head;
mod offset_map;
mod pass;
mod rewrite;
mod span;
#[cfg(test)]
mod tests;

pub use backlog::{CleanerBacklog, CleanerBounds, CleanerPolicy};
pub use pass::{CleanerError, CleanerPass, CleanerStep};

use super::{LogOffsets, LogState, PartitionLog};
use crate::cleaner_meta::{CleanerMeta, CompactionState};
use crate::error::StorageError;
use crate::log_store::{Durability, StoreOp, StoreWrite};
use crate::partition_meta::PartitionMeta;
use crate::time_index::TimeIndexEntry;
use rookery_base::mutation::mutation;
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;

/// The cleaner's part of a log's state.
#[derive(Default)]
pub(super) struct CleanerState {
    /// As of the last write that was queued.
    pub stored: CleanerMeta,
    /// Counts the passes begun. Only the newest may go on.
    passes: u64,
    /// Counts the rewriting steps queued.
    pub writes: u64,
    /// The number of `CleanerPause` guards.
    pub pauses: u32,
    last_write: Option<StepWrite>,
    dirty_start: Option<backlog::DirtyStart>,
}

/// What the store may not show yet while a rewriting step is in flight.
#[derive(Clone)]
pub(super) struct StepWrite {
    ticket: u64,
    previous_clean_offset: i64,
    /// The time index entries in this range are replaced by `entries`.
    pub last_offsets: Range<i64>,
    pub entries: Vec<TimeIndexEntry>,
}

impl CleanerState {
    pub(super) fn new(stored: CleanerMeta) -> Self {
        Self { stored, ..Self::default() }
    }

    /// The log was emptied.
    pub(super) fn reset(&mut self, stored: CleanerMeta) {
        *self = Self { stored, passes: self.passes, writes: self.writes, pauses: self.pauses, ..Self::default() };
    }

    /// Supersedes the running pass. The caller holds `removal`.
    pub(super) fn pause(&mut self) {
        self.pauses += 1;
        self.passes += 1;
    }
}

impl LogState {
    /// The rewriting step that is not known to be on disk, if there is one.
    pub(super) fn step_in_flight(&self) -> Option<&StepWrite> {
        let oldest = self.in_flight.front().map_or(u64::MAX, |write| write.ticket);
        self.cleaner.last_write.as_ref().filter(|write| write.ticket >= oldest || self.failed.is_some())
    }

    pub(super) fn compaction_state(&self) -> CompactionState {
        let stored = self.cleaner.stored.state;
        let durable = self.step_in_flight().map_or(stored.clean_offset, |write| write.previous_clean_offset);
        CompactionState { clean_offset: durable, ..stored }
    }

    /// Counts the queueing and the completion of rewriting steps. See
    /// [`PartitionLog::cleaner_rewrites`].
    pub(super) fn cleaner_rewrites(&self) -> u64 {
        2 * self.cleaner.writes - u64::from(self.step_in_flight().is_some())
    }

    /// See [`PartitionLog::size_bytes`].
    pub(super) fn size_bytes(&self) -> u64 {
        self.cleaner.stored.net_position(self.chunk.position(), i64::MAX).saturating_sub(self.start_position)
    }

    fn dirty_start(&self) -> i64 {
        self.cleaner.stored.state.clean_offset.max(self.local_start)
    }
}

impl PartitionLog {
    /// How far the log is compacted. The clean offset is on disk, and may be below the log start.
    pub fn compaction_state(&self) -> CompactionState {
        self.state.lock().compaction_state()
    }

    /// Lets `update` change everything but the clean offset, and queues a write if it did. The
    /// write is ordered before later appends.
    pub fn update_compaction_state(
        self: &Arc<Self>,
        update: impl FnOnce(&mut CompactionState, LogOffsets),
    ) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_online()?;
        let mut updated = state.compaction_state();
        update(&mut updated, state.offsets());
        updated.clean_offset = state.cleaner.stored.state.clean_offset;
        if updated == state.cleaner.stored.state {
            return Ok(());
        }
        let mut meta = self.meta(&state);
        meta.cleaner.state = updated;
        if updated.horizon < state.cleaner.stored.state.horizon {
            meta.cleaner.cancel_retention_above_horizon();
        }
        self.submit_cleaner_write(&mut state, meta, SmallVec::new(), Vec::new())
    }

    /// Starts `delete.retention.ms` for what the clean offset and the horizon have passed since the
    /// last call, if anything, and queues a write so that it keeps running across a restart.
    pub fn start_delete_retention(self: &Arc<Self>, policy: &CleanerPolicy, now_ms: i64) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.check_online()?;
        let CompactionState { clean_offset, horizon, .. } = state.compaction_state();
        let ignores_horizon = [mutation!(RetainFromOwnPass), mutation!(ExpireAboveHorizon)].contains(&true);
        let end = if ignores_horizon { clean_offset } else { clean_offset.min(horizon) };
        if end <= state.cleaner.stored.retention_started_end() {
            return Ok(());
        }
        let mut meta = self.meta(&state);
        meta.cleaner.start_retention(end, policy.delete_retention_ms, now_ms);
        self.submit_cleaner_write(&mut state, meta, SmallVec::new(), Vec::new())
    }

    /// Whether the next step of a pass has to wait for the write of the previous one.
    pub fn has_step_in_flight(&self) -> bool {
        self.state.lock().step_in_flight().is_some()
    }

    /// Changes when a step that rewrites batches is queued, and again when it is on disk.
    pub fn cleaner_rewrites(&self) -> u64 {
        self.state.lock().cleaner_rewrites()
    }

    /// Queues `ops`, `meta` and `last_ops` as one write, and adopts the cleaner state of `meta`.
    fn submit_cleaner_write(
        self: &Arc<Self>,
        state: &mut LogState,
        meta: PartitionMeta,
        mut ops: SmallVec<StoreOp, 4>,
        last_ops: Vec<StoreOp>,
    ) -> Result<(), StorageError> {
        ops.push(StoreOp::PutMeta(meta.encode()));
        ops.extend(last_ops);
        ops.push(StoreOp::RaiseFormat);
        // Also under `durability=os`: other replicas rely on the clean offset.
        let write = StoreWrite::new(self.id, Durability::Fsync, ops);
        self.submit_write(state, write, None, None)?;
        state.cleaner.stored = meta.cleaner;
        Ok(())
    }
}
