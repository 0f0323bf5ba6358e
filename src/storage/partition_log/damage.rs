//! Tracks a log's damaged batches, and repairs them.
//!
//! A stored batch is damaged if it disagrees with its CRC, its key or the leader epoch cache. The
//! last two cover the header fields outside the CRC. When a read or the scrub finds such a batch,
//! the log **notes** it, so that the replica layer can fetch a copy.
//!
//! | a noted batch | becomes | when |
//! |---|---|---|
//! | damaged | being repaired | [`PartitionLog::repair`] queues an intact copy |
//! | being repaired | forgotten | that copy is committed |
//! | damaged | unrepairable | no replica has an intact copy ([`PartitionLog::note_nowhere_sound`]) |
//! | any | forgotten | a truncation or a new log start removes it, or a recheck finds it intact |
//!
//! If keys or index blocks are damaged, the log cannot know which batches are missing. It is then
//! **unreadable** in that range. Reads there fail until the replica marks the log failed
//! ([`PartitionLog::give_up`]) in order to copy it from another replica.
//!
//! Loading and truncation rebuild the producer state and the time index from batch headers. A
//! damaged batch does not fail the log then, if its header can be recovered
//! ([`LogState::salvaged_header`]). It is noted like damage that a later read finds.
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
//! 4. A note is stale if the batch was repaired between the read and the note.
//!    [`PartitionLog::is_still_damaged`] rechecks before the replica requests a copy. Repairing an
//!    intact batch would only write the same bytes again.
//! 5. A repair reads the disk under `removal`, not under `state`, which appends and commits need.

use super::super::batch_header::checked;
use super::super::checksum::{self, BATCH_PREFIX};
use super::super::error::StorageError;
use super::super::log_store::{ExtendedOp, StoreOp};
use super::super::partition_meta::ClassRange;
use super::super::producer_state::ProducerState;
use super::read::DiskBatch;
use super::{AppendOrigin, LogState, PartitionLog};
use bytes::Bytes;
use rookery_base::planted::planted;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatchHeader};
use smallvec::{SmallVec, smallvec};
use std::sync::Arc;

/// The most damaged batches that one log tracks. Others are found again after these are repaired.
const NOTED_MAX: usize = 1000;

/// A damaged batch of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The batch's last offset.
    pub last_offset: i64,
    /// What is wrong with it.
    pub what: Arc<str>,
    /// No replica has an intact copy.
    pub nowhere_sound: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Note {
    what: Arc<str>,
    nowhere_sound: bool,
    mending: bool,
}

/// Damage to a log's index.
#[derive(Clone, Debug)]
pub(super) struct Unreadable {
    what: Arc<str>,
    only_copy: bool,
}

/// The header of a damaged batch. Its offsets are right.
pub(super) struct SalvagedHeader {
    pub header: RecordBatchHeader,
    /// Whether the CRC confirms the other fields. It cannot if more than one bit has flipped.
    pub is_verified: bool,
}

impl SalvagedHeader {
    /// The header without the unverified fields that are implausible. A wrong timestamp would
    /// delete records early or block retention, and a wrong epoch would fence a live producer.
    pub(super) fn plausible(self, producers: &ProducerState, now_ms: i64) -> RecordBatchHeader {
        let Self { mut header, is_verified } = self;
        if is_verified {
            return header;
        }
        if !(header.record_timestamp(0)..=now_ms).contains(&header.max_timestamp) {
            header.max_timestamp = -1;
        }
        if !matches!(producers.begin().check(&header, AppendOrigin::Client), Ok(None)) {
            header.producer_id = -1;
        }
        header
    }
}

/// One step of a scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// The offset at which to continue, or `None` at the end.
    pub next: Option<i64>,
    /// Batches read.
    pub batches: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Damaged ones among them.
    pub damaged: u64,
}

/// Why a repair was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RepairError {
    /// The batch needs no repair, or is outside the committed part of the log.
    #[error("there is nothing to repair")]
    NotDamaged,
    /// The copy is a different batch, or is damaged itself.
    #[error("the copy does not match the damaged batch: {0}")]
    WrongCopy(String),
    /// The log refused.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl LogState {
    /// Notes a damaged batch, unless it is outside the log. Returns whether a note was added.
    pub(super) fn note(&mut self, last_offset: i64, what: &str) -> bool {
        let outside = last_offset < self.local_start || last_offset >= self.log_end;
        if outside || self.damaged.len() >= NOTED_MAX || self.damaged.contains_key(&last_offset) {
            return false;
        }
        self.damaged.insert(last_offset, Note { what: what.into(), nowhere_sound: false, mending: false });
        true
    }

    /// The header of a damaged batch that is stored under `last_offset` and should begin at
    /// `base_offset`, for rebuilding what is kept in memory. It is exact after one flipped bit
    /// anywhere in the batch, and after any damage to its records alone.
    ///
    /// `None` unless the header agrees with the key and with itself.
    pub(super) fn salvaged_header(&self, base_offset: i64, last_offset: i64, batch: &[u8]) -> Option<SalvagedHeader> {
        if batch.len() < HEADER_BYTES {
            return None;
        }
        let mut bytes = batch.to_vec();
        let is_verified = checksum::correct(&mut bytes[BATCH_PREFIX..], checksum::batch_crc(batch)?);
        // Restores the fields outside the CRC: the length, the leader epoch and the magic byte.
        bytes[8..12].copy_from_slice(&i32::try_from(batch.len() - 12).ok()?.to_be_bytes());
        let epoch = self.epochs.epoch_of(last_offset)?;
        bytes[12..16].copy_from_slice(&epoch.0.to_be_bytes());
        bytes[16] = 2;
        // A log's first batch may begin below the log's start, so the stored base offset counts.
        let stored = i64::from_be_bytes(*batch.first_chunk()?);
        // Compaction, here or on a mirror's source, leaves gaps between batches and within them.
        let is_compacted = base_offset < self.compaction_state().basis_offset || self.mirror.covers(epoch);
        [base_offset, if is_compacted { stored } else { stored.min(base_offset) }].into_iter().find_map(|base_offset| {
            bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
            let header = RecordBatchHeader::parse(&bytes).ok()?;
            let offsets = i64::from(header.last_offset_delta) + 1;
            let counts = if is_compacted { 0..=offsets } else { offsets..=offsets };
            let fits = header.last_offset() == last_offset && counts.contains(&header.records_count.into());
            fits.then_some(SalvagedHeader { header, is_verified })
        })
    }

    fn check_repairable(&self, last_offset: i64, committed_end: i64) -> Result<(), RepairError> {
        self.check_online()?;
        let is_noted = self.damaged.get(&last_offset).is_some_and(|note| !note.mending);
        let is_committed = (self.local_start..committed_end.min(self.synced_end)).contains(&last_offset);
        if is_noted && is_committed { Ok(()) } else { Err(RepairError::NotDamaged) }
    }

    /// The error of a read that meets this batch first.
    pub(super) fn unreadable(&self, last_offset: i64, what: &str) -> StorageError {
        match self.damaged.get(&last_offset) {
            Some(note) if note.nowhere_sound => StorageError::NowhereSound(what.into()),
            _ => StorageError::corrupt(what),
        }
    }
}

impl PartitionLog {
    /// Passes on the result of a store read, and marks the log unreadable if it is `Corrupt`. The
    /// caller must not hold `state`.
    pub(super) fn noted<T>(&self, read: Result<T, StorageError>) -> Result<T, StorageError> {
        let Err(StorageError::Corrupt(what)) = &read else { return read };
        let (is_new, only_copy) = {
            let mut state = self.state.lock();
            let is_new = state.unreadable.is_none();
            let noted = state.unreadable.get_or_insert_with(|| Unreadable { what: what.clone(), only_copy: false });
            (is_new, noted.only_copy)
        };
        if is_new {
            self.tell_damage(what);
        }
        if only_copy { Err(StorageError::NowhereSound(what.clone())) } else { read }
    }

    /// Reads the index at the ends of the ranges that `ops` delete. Their commit does the same to
    /// cut extents, and would fail the whole store if it met damage. **Blocks.**
    pub(super) fn check_cuts(&self, ops: &[StoreOp]) -> Result<(), StorageError> {
        for op in ops.iter().filter(|_| self.store.has_extents()) {
            let StoreOp::DeleteBatches { class, last_offsets } = op else { continue };
            for bound in [last_offsets.start, last_offsets.end].into_iter().filter(|bound| *bound < i64::MAX) {
                self.store.last_offset_in(self.id, *class, bound..bound)?;
            }
        }
        Ok(())
    }

    /// The cause, if a read has found part of the log unreadable.
    pub fn unreadable(&self) -> Option<Arc<str>> {
        self.state.lock().unreadable.as_ref().map(|unreadable| unreadable.what.clone())
    }

    /// Records that no other replica can replace the unreadable part, so reads of it return
    /// [`StorageError::NowhereSound`]. Returns whether that is a change.
    pub fn note_only_copy(&self) -> bool {
        self.state
            .lock()
            .unreadable
            .as_mut()
            .is_some_and(|unreadable| !std::mem::replace(&mut unreadable.only_copy, true))
    }

    /// The known damaged batches that have no repair queued, ascending.
    pub fn damaged(&self) -> Vec<Damage> {
        let state = self.state.lock();
        let noted = state.damaged.iter().filter(|(_, note)| !note.mending);
        let damage = |(at, note): (&i64, &Note)| Damage {
            last_offset: *at,
            what: note.what.clone(),
            nowhere_sound: note.nowhere_sound,
        };
        noted.map(damage).collect()
    }

    /// Logs and counts new damage, and notifies the store and the listener. The caller must not
    /// hold `state`.
    pub(super) fn tell_damage(&self, what: &str) {
        tracing::error!(partition = %self.partition, %what, "a stored batch is damaged");
        metrics::counter!("rookery_storage_damage_found_total").increment(1);
        self.store.note_damaged_batch();
        let listener = self.listener.lock().clone();
        if let Some(listener) = listener {
            listener.damaged();
        }
    }

    /// Validates the stored batches from `from` up to the synced end, and notes damaged ones. Reads
    /// at most `max_bytes`, but at least one batch. **Blocks.**
    pub fn scrub(&self, from: i64, max_bytes: usize) -> Result<Scrubbed, StorageError> {
        let pass = {
            let state = self.state.lock();
            state.check_online()?;
            // The disk may still hold what a queued truncation removes.
            state.disk_pass(from.max(state.local_start), state.synced_end.min(state.settled_end()))
        };
        let mut step = Scrubbed::default();
        if pass.from >= pass.to {
            return Ok(step);
        }
        let found = self.noted(self.read_disk(&pass, max_bytes))?;
        let is_marker = |stored: &&DiskBatch| stored.header.as_ref().is_ok_and(RecordBatchHeader::is_control);
        let markers: Vec<i64> = found.iter().filter(is_marker).map(|stored| stored.last_offset).collect();
        let mut told = Vec::new();
        let mut state = self.state.lock();
        state.check_online()?;
        if state.truncations != pass.truncations {
            return Ok(Scrubbed { next: Some(pass.from), ..step });
        }
        for DiskBatch { last_offset, batch, header } in found {
            step.batches += 1;
            step.bytes += batch.len() as u64;
            step.next = Some(last_offset + 1);
            if let Err(what) = header.and_then(|header| self.check_epoch(&state, &header)) {
                step.damaged += 1;
                if state.note(last_offset, &what) {
                    told.push(what);
                }
            }
        }
        drop(state);
        told.iter().for_each(|what| self.tell_damage(what));
        // Reading the markers' entries in the aborted-transaction index verifies their blocks.
        if let Some((&first, &last)) = markers.first().zip(markers.last()) {
            self.scrub_aborted_index(first..last + 1)?;
        }
        Ok(step)
    }

    /// Whether a noted batch is damaged now; it is forgotten if it is not. **Blocks.**
    pub fn is_still_damaged(&self, last_offset: i64) -> Result<bool, StorageError> {
        let pass = {
            let state = self.state.lock();
            state.check_online()?;
            if !state.damaged.contains_key(&last_offset) {
                return Ok(false);
            }
            state.disk_pass(last_offset, last_offset + 1)
        };
        let found = self.read_disk(&pass, 0)?.into_iter().next();
        let mut state = self.state.lock();
        if state.truncations != pass.truncations {
            return Ok(state.damaged.contains_key(&last_offset));
        }
        let is_sound = |found: DiskBatch| found.header.and_then(|header| self.check_epoch(&state, &header)).is_ok();
        // A batch that is gone needs no repair either.
        let is_sound = found.is_none_or(is_sound);
        if is_sound {
            state.damaged.remove(&last_offset);
        }
        Ok(!is_sound)
    }

    /// Queues an intact copy of a damaged batch under its own key. Everything below `committed_end`
    /// is committed, as far as this replica knows. **Blocks** (reads).
    pub fn repair(self: &Arc<Self>, last_offset: i64, committed_end: i64, copy: &Bytes) -> Result<(), RepairError> {
        let _removal = self.removal.lock();
        self.queue_repair(last_offset, committed_end, copy, false)
    }

    /// With `drops_marker`, the same write removes any aborted index entry at `last_offset`. The
    /// caller holds `removal`.
    pub(super) fn queue_repair(
        self: &Arc<Self>,
        last_offset: i64,
        committed_end: i64,
        copy: &Bytes,
        drops_marker: bool,
    ) -> Result<(), RepairError> {
        let wrong = |what: &str| RepairError::WrongCopy(what.to_owned());
        let header = checked(copy).map_err(|error| RepairError::WrongCopy(error.to_string()))?;
        let mut state = self.state.lock();
        state.check_repairable(last_offset, committed_end)?;
        if header.last_offset() != last_offset {
            return Err(wrong("its last offset differs"));
        }
        let epoch = state.epochs.epoch_of(last_offset).map(|epoch| epoch.0);
        if epoch != Some(header.partition_leader_epoch) && !planted!(RepairFromAnotherEpoch) {
            return Err(wrong("its leader epoch differs"));
        }
        let class_range =
            state.class_ranges.iter().rposition(|class_range| class_range.from_offset <= last_offset).unwrap_or(0);
        // The log start is no lower bound for the copy, because the first batch may span it.
        let class_ranges = state.class_ranges[..=class_range].to_vec();
        let before = state.unlocked(|| self.last_offset_below(&class_ranges, last_offset))?;
        if before.is_some_and(|before| header.base_offset <= before) {
            return Err(wrong("it overlaps the previous batch"));
        }
        let class = class_ranges[class_range].class;
        let write: SmallVec<[StoreOp; 4]> = smallvec![
            StoreOp::DeleteBatches { class, last_offsets: last_offset..last_offset + 1 },
            StoreOp::PutBatch { class, last_offset, batch: Bytes::copy_from_slice(copy) }
        ];
        state.unlocked(|| self.check_cuts(&write))?;
        // `removal` does not prevent a deletion or a failure of the log.
        state.check_repairable(last_offset, committed_end)?;
        if drops_marker {
            let entry = vec![ExtendedOp::DeleteAborted(last_offset..last_offset + 1)];
            self.submit_extended(&mut state, write, entry, None, None)?;
            state.aborted.remove(last_offset);
        } else {
            self.submit(&mut state, write, None, None)?;
        }
        state.in_flight.back_mut().expect("just submitted").mends = Some(last_offset);
        if let Some(note) = state.damaged.get_mut(&last_offset) {
            note.mending = true;
        }
        Ok(())
    }

    /// Whether a batch is in memory.
    pub fn is_cached(&self, last_offset: i64) -> bool {
        let state = self.state.lock();
        last_offset >= state.tail.start_offset()
    }

    /// Sets whether all replicas lack an intact copy of a damaged batch. If so, reads of it return
    /// [`StorageError::NowhereSound`].
    pub fn note_nowhere_sound(&self, last_offset: i64, nowhere_sound: bool) {
        if let Some(note) = self.state.lock().damaged.get_mut(&last_offset) {
            note.nowhere_sound = nowhere_sound;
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
