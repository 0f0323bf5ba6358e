//! Tracks a log's damaged batches. `recheck.rs` confirms them, and `repair.rs` replaces them.
//!
//! A stored batch is damaged if it disagrees with its CRC, its key or the leader epoch cache. The
//! last two cover the header fields outside the CRC. When a read or the scrub (a background check
//! of all batches) finds such a batch, the log **notes** it, so that the replica layer can fetch a
//! copy.
//!
//! | a noted batch | becomes | when |
//! |---|---|---|
//! | damaged | being repaired | [`PartitionLog::repair_run`] queues an intact copy |
//! | being repaired | forgotten | that copy is committed |
//! | damaged | unrepairable | no replica has an intact copy ([`PartitionLog::note_no_intact_copy`]) |
//! | any | forgotten | a truncation or a new log start removes it, or a recheck finds it intact |
//!
//! If keys or index blocks are damaged, the log cannot know which batches are missing. It is then
//! **unreadable** in that range. Reads there fail until the replica marks the log failed
//! ([`PartitionLog::mark_failed`]) in order to copy it from another replica.
//!
//! Loading and truncation rebuild the producer state and the time index from batch headers. A
//! damaged batch does not fail the log then, if its header can be recovered
//! ([`LogState::salvaged_header`]). It is noted like damage that a later read finds.
//!
//! A log with transactions fails instead if it must replay a batch with more than one damaged bit,
//! because it cannot guess that header. Only batches after the last producer snapshot are replayed.

use super::super::checksum::{self, BATCH_PREFIX};
use super::super::error::StorageError;
use super::super::log_store::StoreOp;
use super::super::producer_state::ProducerState;
use super::super::salvage::LogLoss;
use super::super::saved_tails::SavedTails;
use super::read::DiskBatch;
use super::{AppendOrigin, LogState, PartitionLog};
use rookery_protocol::batch::{HEADER_BYTES, RecordBatchHeader};
use std::sync::Arc;

/// The most damaged batches that one log tracks. Others are found again after these are repaired.
pub(super) const NOTED_MAX: usize = 1000;
/// Up to this number of notes with a queued repair do not count, so a repair rarely waits for a
/// commit. It exceeds the number of batches in 1 MiB.
const QUEUED_MAX: usize = 20_000;
/// Bounds the description of a salvaged log.
const CLAUSES_MAX: usize = 5;

/// A damaged batch of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The batch's last offset.
    pub last_offset: i64,
    /// What is wrong with it.
    pub what: Arc<str>,
    /// No replica has an intact copy.
    pub no_intact_copy: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Note {
    what: Arc<str>,
    no_intact_copy: bool,
    /// A copy is queued.
    pub is_repair_queued: bool,
    /// A recheck has found no key from this offset up to the batch's own.
    pub keyless_from: Option<i64>,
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
pub struct ScrubStep {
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
        self.note_within(NOTED_MAX, last_offset, what)
    }

    /// [`note`](Self::note) with another limit on the number of notes.
    pub(super) fn note_within(&mut self, limit: usize, last_offset: i64, what: &str) -> bool {
        let outside = last_offset < self.local_start || last_offset >= self.log_end;
        if outside || self.damaged.contains_key(&last_offset) || !self.can_note(limit) {
            return false;
        }
        let note = Note { what: what.into(), no_intact_copy: false, is_repair_queued: false, keyless_from: None };
        self.damaged.insert(last_offset, note);
        true
    }

    pub(super) fn can_note(&self, limit: usize) -> bool {
        let queued = || self.in_flight.iter().map(|write| write.repairs.len()).sum::<usize>();
        self.damaged.len() < limit || self.damaged.len() < limit + queued().min(QUEUED_MAX)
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

    /// The error of a read that meets this batch first.
    pub(super) fn unreadable(&self, last_offset: i64, what: &str) -> StorageError {
        match self.damaged.get(&last_offset) {
            Some(note) if note.no_intact_copy => StorageError::NoIntactCopy(what.into()),
            _ => StorageError::corrupt(what),
        }
    }
}

impl PartitionLog {
    /// Passes on the result of a store read, and marks the log unreadable if it is `Corrupt`. The
    /// caller must not hold `state`.
    pub(super) fn check_read<T>(&self, read: Result<T, StorageError>) -> Result<T, StorageError> {
        let Err(StorageError::Corrupt(what)) = &read else { return read };
        let (is_new, only_copy) = {
            let mut state = self.state.lock();
            let is_new = state.unreadable.is_none();
            let noted = state.unreadable.get_or_insert_with(|| Unreadable { what: what.clone(), only_copy: false });
            (is_new, noted.only_copy)
        };
        if is_new {
            self.report_damage(&[what]);
        }
        if only_copy { Err(StorageError::NoIntactCopy(what.clone())) } else { read }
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

    /// Marks a log that a salvage (the rebuild of a damaged index) has left incomplete as
    /// unreadable, so that it is copied again.
    pub(super) fn note_salvaged(&self, loss: &LogLoss) {
        let clauses = Vec::from_iter(loss.clauses().take(CLAUSES_MAX)).join("; ");
        let what: Arc<str> = format!("{}, which was salvaged: {clauses}", self.partition).into();
        let mut state = self.state.lock();
        if loss.keeps_offline() {
            tracing::error!(%what, "the log stays offline until it is copied again, or `rookery salvage` accepts this");
            state.failed = Some(StorageError::Corrupt(what.clone()));
        }
        state.unreadable = Some(Unreadable { what, only_copy: false });
    }

    /// What a salvage could not restore, until that loss is repaired or forgotten.
    pub fn salvage_loss(&self) -> Option<LogLoss> {
        self.store.salvage_loss(self.id)
    }

    /// Forgets the lost offsets below the local start, and with `forgets_accepted` all of an
    /// accepted loss. Returns whether that has ended the loss. Reads find other damage again.
    pub fn reconsider_salvage_loss(&self, forgets_accepted: bool) -> bool {
        self.reduce_salvage_loss(self.local_start(), forgets_accepted)
    }

    /// Forgets a salvage's lost offsets below `offset`, up to which the log was replaced.
    pub fn forget_lost_below(&self, offset: i64) {
        let forgets_accepted = false;
        self.reduce_salvage_loss(offset, forgets_accepted);
    }

    fn reduce_salvage_loss(&self, start: i64, forgets_accepted: bool) -> bool {
        let Some(mut loss) = self.salvage_loss() else { return false };
        loss.lost.retain(|lost| lost.end > start);
        loss.lost.iter_mut().for_each(|lost| lost.start = lost.start.max(start));
        let has_ended = loss.is_empty() || (forgets_accepted && loss.is_accepted);
        self.store.reduce_salvage_loss(self.id, if has_ended { LogLoss::default() } else { loss });
        if has_ended {
            self.state.lock().unreadable = None;
        }
        has_ended
    }

    /// The files in which this log's store keeps the records that followers have truncated.
    pub fn saved_tails(&self) -> Option<SavedTails> {
        self.store.saved_tails()
    }

    /// The cause, if a read has found part of the log unreadable.
    pub fn unreadable(&self) -> Option<Arc<str>> {
        self.state.lock().unreadable.as_ref().map(|unreadable| unreadable.what.clone())
    }

    /// Records that no other replica can replace the unreadable part, so reads of it return
    /// [`StorageError::NoIntactCopy`]. Returns whether that is a change.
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
        let noted = state.damaged.iter().filter(|(_, note)| !note.is_repair_queued);
        let damage = |(at, note): (&i64, &Note)| Damage {
            last_offset: *at,
            what: note.what.clone(),
            no_intact_copy: note.no_intact_copy,
        };
        noted.map(damage).collect()
    }

    /// Logs and counts new damage, and notifies the store and the listener. The caller must not
    /// hold `state`. Logs only the first cause.
    pub(super) fn report_damage(&self, causes: &[impl AsRef<str>]) {
        let Some(what) = causes.first().map(AsRef::as_ref) else { return };
        tracing::error!(partition = %self.partition, %what, batches = causes.len(), "a stored batch is damaged");
        metrics::counter!("rookery_storage_damage_found_total").increment(causes.len() as u64);
        self.store.note_damaged_batch();
        let listener = self.listener.lock().clone();
        if let Some(listener) = listener {
            listener.damaged();
        }
    }

    /// Validates the stored batches from `from` up to the synced end, and notes damaged ones. Reads
    /// at most `max_bytes`, but at least one batch. **Blocks.**
    pub fn scrub(&self, from: i64, max_bytes: usize) -> Result<ScrubStep, StorageError> {
        let pass = {
            let state = self.state.lock();
            state.check_online()?;
            // The disk may still hold what a queued truncation removes.
            state.disk_pass(from.max(state.local_start), state.synced_end.min(state.settled_end()))
        };
        let mut step = ScrubStep::default();
        if pass.from >= pass.to {
            return Ok(step);
        }
        let found = self.check_read(self.read_disk(&pass, max_bytes))?;
        let is_marker = |stored: &&DiskBatch| stored.header.as_ref().is_ok_and(RecordBatchHeader::is_control);
        let markers: Vec<i64> = found.iter().filter(is_marker).map(|stored| stored.last_offset).collect();
        let mut causes = Vec::new();
        let mut state = self.state.lock();
        state.check_online()?;
        if state.truncations != pass.truncations {
            return Ok(ScrubStep { next: Some(pass.from), ..step });
        }
        for DiskBatch { last_offset, batch, header } in found {
            step.batches += 1;
            step.bytes += batch.len() as u64;
            step.next = Some(last_offset + 1);
            if let Err(what) = header.and_then(|header| self.check_epoch(&state, &header)) {
                step.damaged += 1;
                if state.note(last_offset, &what) {
                    causes.push(what);
                }
            }
        }
        drop(state);
        self.report_damage(&causes);
        // Reading the markers' entries in the aborted-transaction index verifies their blocks.
        if let Some((&first, &last)) = markers.first().zip(markers.last()) {
            self.scrub_aborted_index(first..last + 1)?;
        }
        Ok(step)
    }

    /// Whether a batch is in memory.
    pub fn is_cached(&self, last_offset: i64) -> bool {
        let state = self.state.lock();
        last_offset >= state.tail.start_offset()
    }

    /// Sets whether all replicas lack an intact copy of a damaged batch. If so, reads of it return
    /// [`StorageError::NoIntactCopy`].
    pub fn note_no_intact_copy(&self, last_offset: i64, no_intact_copy: bool) {
        if let Some(note) = self.state.lock().damaged.get_mut(&last_offset) {
            note.no_intact_copy = no_intact_copy;
        }
    }
}
