//! Replaces damaged batches with intact copies. A run of them takes one write.
//!
//! A batch is *noted* once a read has found it damaged. `removal` and `state` are the log's locks.
//!
//! Each copy is checked alone, and one that fails does not affect the others.
//!
//! # Invariants
//!
//! 1. **A repair writes only what the log held before.** The copy must be intact, end at the offset
//!    in the key, have the leader epoch that the cache has for that offset, and begin after the
//!    previous batch. An epoch and an offset identify the same record on every replica, and records
//!    below the high watermarks of both replicas are not truncated. So the copy is the original
//!    batch. Compaction can make copies differ; `peer_repair.rs` decides which of them are safe.
//! 2. **A repair never revives a removed batch.** The batch must be noted and within [log start,
//!    synced end). The log checks that and queues the write under one lock. An earlier truncation,
//!    new log start or deletion makes the check fail. A later one is queued after the repair, and
//!    removes the copy.
//! 3. Like every write, a repair goes through the commit queue with the log's store generation, so
//!    it never reaches a reopened store.
//! 4. A repair reads the disk under `removal`, not under `state`, which appends and commits need.

use super::damage::RepairError;
use super::{LogState, PartitionLog};
use crate::batch_header::checked;
use crate::error::StorageError;
use crate::log_store::StoreOp;
use crate::partition_meta::ClassRange;
use bytes::Bytes;
use rookery_base::mutation::mutation;
use std::sync::Arc;

/// Checked copies that are not queued yet. It is valid while `removal` is held.
#[derive(Default)]
pub(super) struct RepairWrite {
    /// Everything below is committed, as far as this replica knows.
    committed_end: i64,
    /// Ascending.
    last_offsets: Vec<i64>,
    deletions: Vec<StoreOp>,
    puts: Vec<StoreOp>,
    /// The offsets at which the write removes any aborted index entry.
    pub dropped_markers: Vec<i64>,
}

impl RepairWrite {
    pub fn new(committed_end: i64) -> Self {
        Self { committed_end, ..Self::default() }
    }
}

impl LogState {
    fn check_repairable(&self, last_offset: i64, committed_end: i64) -> Result<(), RepairError> {
        self.check_online()?;
        let is_noted = self.damaged.get(&last_offset).is_some_and(|note| !note.is_repair_queued);
        let is_committed = (self.local_start..committed_end.min(self.synced_end)).contains(&last_offset);
        if is_noted && is_committed { Ok(()) } else { Err(RepairError::NotDamaged) }
    }
}

impl PartitionLog {
    /// Checks a copy and adds it to `write`. Calls must have ascending offsets. **Blocks** (reads).
    pub(super) fn add_copy(&self, write: &mut RepairWrite, last_offset: i64, copy: &Bytes) -> Result<(), RepairError> {
        let wrong = |what: &str| RepairError::WrongCopy(what.to_owned());
        let header = checked(copy).map_err(|error| RepairError::WrongCopy(error.to_string()))?;
        let state = self.state.lock();
        state.check_repairable(last_offset, write.committed_end)?;
        if header.last_offset() != last_offset {
            return Err(wrong("its last offset differs"));
        }
        let epoch = state.epochs.epoch_of(last_offset).map(|epoch| epoch.0);
        if epoch != Some(header.partition_leader_epoch) && !mutation!(RepairFromAnotherEpoch) {
            return Err(wrong("its leader epoch differs"));
        }
        let class_range =
            state.class_ranges.iter().rposition(|class_range| class_range.from_offset <= last_offset).unwrap_or(0);
        // The log start is no lower bound for the copy, because the first batch may span it.
        let class_ranges = state.class_ranges[..=class_range].to_vec();
        let keyless_from = state.damaged.get(&last_offset).and_then(|note| note.keyless_from);
        drop(state);
        // A recheck may have shown already that no batch ends within the copy's offsets.
        let before = match keyless_from {
            Some(offset) if offset <= header.base_offset => None,
            _ => self.last_offset_below(&class_ranges, last_offset)?,
        };
        if before.max(write.last_offsets.last().copied()).is_some_and(|before| header.base_offset <= before) {
            return Err(wrong("it overlaps the previous batch"));
        }
        let class = class_ranges[class_range].class;
        match write.deletions.last_mut() {
            // Evidence for deleting a range: the copies in this write hold every offset of it.
            Some(StoreOp::DeleteBatches { class: same, last_offsets })
                if *same == class && last_offsets.end == header.base_offset =>
            {
                last_offsets.end = last_offset + 1;
            }
            _ => write.deletions.push(StoreOp::DeleteBatches { class, last_offsets: last_offset..last_offset + 1 }),
        }
        write.puts.push(StoreOp::PutBatch { class, last_offset, batch: Bytes::copy_from_slice(copy) });
        write.last_offsets.push(last_offset);
        Ok(())
    }

    /// Queues all the copies of `write`, or none. **Blocks** (reads).
    pub(super) fn queue_repairs(self: &Arc<Self>, write: RepairWrite) -> Result<(), RepairError> {
        let RepairWrite { committed_end, last_offsets, deletions, puts, dropped_markers } = write;
        if last_offsets.is_empty() {
            return Ok(());
        }
        self.check_read(self.check_cuts(&deletions))?;
        let entries = dropped_markers.iter().map(|&marker| StoreOp::DeleteAborted(marker..marker + 1));
        let ops = deletions.into_iter().chain(puts).chain(entries).collect();
        let mut state = self.state.lock();
        // `removal` does not prevent a deletion or a failure of the log.
        last_offsets.iter().try_for_each(|&last_offset| state.check_repairable(last_offset, committed_end))?;
        self.submit(&mut state, ops, None, None)?;
        for marker in dropped_markers {
            state.aborted.remove(marker);
        }
        for last_offset in &last_offsets {
            state.damaged.entry(*last_offset).and_modify(|note| note.is_repair_queued = true);
        }
        state.in_flight.back_mut().expect("just submitted").repairs = last_offsets.into();
        Ok(())
    }

    /// Forgets the notes of the batches whose copies are committed.
    pub(super) fn settle_repairs(&self, state: &mut LogState, last_offsets: &[i64]) {
        let batches = last_offsets.iter().filter(|last_offset| state.damaged.remove(*last_offset).is_some()).count();
        if batches > 0 {
            metrics::counter!("rookery_storage_damage_mended_total").increment(batches as u64);
            let last_offset = last_offsets[last_offsets.len() - 1];
            tracing::info!(partition = %self.partition, batches, last_offset, "repaired damaged batches from another replica");
        }
    }

    fn last_offset_below(&self, class_ranges: &[ClassRange], mut end: i64) -> Result<Option<i64>, StorageError> {
        for range in class_ranges.iter().rev() {
            if let Some(found) = self.store.last_offset_in(self.id, range.class, range.from_offset..end)? {
                return Ok(Some(found));
            }
            end = range.from_offset;
        }
        Ok(None)
    }
}
