//! Repairs damaged batches from a replica that may have compacted its log differently, and reads
//! the copies on that replica.
//!
//! A log is *clean* as far as it is compacted. Its *basis* is the offset below which records may
//! have caused the removal of others. Its *horizon* is the offset below which tombstones and
//! markers may be removed. A *run* is the damaged batches that one write repairs.
//!
//! | the peer's version | is taken if |
//! |---|---|
//! | has the checksum or the contents of the damaged batch | always |
//! | may hold records that this log has dropped | the peer is clean at least as far as this log, and the batch needs no marker |
//! | may lack records, or is removed | this log holds the peer's basis, and needs no tombstone or marker that may be missing |
//!
//! This log takes over the peer's basis and horizon first. An empty batch stands in for a removed
//! one until the next pass. A running pass ends, because it may already have filtered the batch.
//! The batches of a run are judged in ascending order, each as if it were repaired alone.

use super::damage::RepairError;
use super::read::DiskBatch;
use super::recheck::PIECE_BYTES;
use super::repair::RepairWrite;
use super::{LogState, PartitionLog, gap_batch};
use crate::checksum::{BATCH_PREFIX, batch_crc};
use crate::{CompactionState, StorageError};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::LeaderEpoch;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Another replica's version of a committed batch.
pub struct PeerBatch {
    /// `None` if compaction has removed it.
    pub batch: Option<Bytes>,
    /// The state of that replica's log.
    pub state: CompactionState,
}

/// The result of a repair with an intact copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairOutcome {
    Queued,
    /// The copy could revive or lose records. It may fit after either replica has caught up.
    Incompatible,
}

impl CompactionState {
    /// No record depends on a tombstone or marker below this offset.
    fn resolved_end(self) -> i64 {
        self.clean_offset.max(self.horizon)
    }

    /// The clean offset that a peer must reach before a log in this state takes its version of the
    /// batch at `last_offset`, if it is below that.
    pub fn awaited_from(self, peer: &PeerBatch, last_offset: i64) -> Option<i64> {
        let may_revive = last_offset < self.resolved_end()
            && peer.state.resolved_end() < self.resolved_end()
            && !mutation!(RepairFromLessCleaned);
        // This log may have no aborted index entry for it.
        let header = peer.batch.as_ref().and_then(|batch| RecordBatchHeader::parse(batch).ok());
        let needs_marker = last_offset < self.basis_offset
            && header.is_some_and(|header| header.is_transactional() && !header.is_control())
            && !mutation!(RepairWithTransactionalBatch);
        (may_revive || needs_marker).then(|| self.resolved_end().max(last_offset.saturating_add(1)))
    }
}

impl LogState {
    /// Whether this log has the records on which the compaction in `state` has relied.
    fn holds_basis_of(&self, state: CompactionState) -> bool {
        let has_epoch =
            || self.epochs.epoch_of(state.basis_offset - 1).is_none_or(|epoch| epoch.0 == state.basis_epoch);
        state.basis_offset <= self.log_start || (state.basis_offset <= self.log_end && has_epoch())
    }

    /// Whether the peer's differing version is safe for this log (the table in the module docs).
    fn can_take(&self, peer: &PeerBatch, last_offset: i64) -> bool {
        let own = self.compaction_state();
        let has_same_history = own.lineage == peer.state.lineage
            && self.holds_basis_of(own)
            && (self.holds_basis_of(peer.state) || mutation!(RepairWithoutBasis));
        let may_lack_tombstone = (own.resolved_end()..peer.state.horizon).contains(&last_offset);
        has_same_history && !may_lack_tombstone && own.awaited_from(peer, last_offset).is_none()
    }
}

impl PartitionLog {
    /// Whether the log has all the records on which its compaction has relied to remove others. A
    /// copy in progress does not, nor does a log that an unclean election has cut short.
    pub fn holds_basis(&self) -> bool {
        let state = self.state.lock();
        state.holds_basis_of(state.compaction_state())
    }

    /// Queues the usable `copies` in one write, and returns a result for each, in order. They are
    /// keyed by last offset; `None` is a batch that the peer's compaction has removed. Without a
    /// `peer_state`, they must be the original batches. Everything below `committed_end` is
    /// committed, as far as this replica knows. **Blocks** (reads).
    pub fn repair_run(
        self: &Arc<Self>,
        copies: &BTreeMap<i64, Option<Bytes>>,
        committed_end: i64,
        peer_state: Option<CompactionState>,
    ) -> Result<Vec<Result<RepairOutcome, RepairError>>, RepairError> {
        let _removal = self.removal.lock();
        let mut run = Run {
            write: RepairWrite::new(committed_end),
            end: copies.last_key_value().map_or(0, |(last_offset, _)| last_offset.saturating_add(1)),
            is_step_in_flight: self.state.lock().step_in_flight().is_some(),
            stored: Vec::new(),
        };
        let add = |(&last_offset, batch): (&i64, &Option<Bytes>)| match (peer_state, batch) {
            (Some(state), _) => self.add_version(&mut run, last_offset, &PeerBatch { batch: batch.clone(), state }),
            (None, Some(copy)) => self.add_copy(&mut run.write, last_offset, copy).map(|()| RepairOutcome::Queued),
            (None, None) => Err(RepairError::WrongCopy("it is missing".to_owned())),
        };
        let results = copies.iter().map(add).collect();
        self.queue_repairs(run.write)?;
        Ok(results)
    }

    fn add_version(
        self: &Arc<Self>,
        run: &mut Run,
        last_offset: i64,
        peer: &PeerBatch,
    ) -> Result<RepairOutcome, RepairError> {
        let state = self.state.lock();
        let is_compacted = last_offset < state.compaction_state().basis_offset.max(peer.state.basis_offset);
        if is_compacted && run.is_step_in_flight {
            return Ok(RepairOutcome::Incompatible);
        }
        let can_take = state.can_take(peer, last_offset);
        let epoch = state.epochs.epoch_of(last_offset).ok_or(RepairError::NotDamaged)?;
        drop(state);
        if let Some(copy) = &peer.batch
            && (!is_compacted || self.stored_batch(run, last_offset)?.is_some_and(|stored| is_same(&stored, copy)))
        {
            return self.add_copy(&mut run.write, last_offset, copy).map(|()| RepairOutcome::Queued);
        }
        if !can_take {
            return Ok(RepairOutcome::Incompatible);
        }

        self.update_compaction_state(|own, _| {
            own.horizon = own.horizon.max(peer.state.horizon.min(own.clean_offset));
            if peer.state.basis_offset > own.basis_offset && !mutation!(RepairWithoutBasis) {
                own.basis_offset = peer.state.basis_offset;
                own.basis_epoch = peer.state.basis_epoch;
            }
        })?;
        // Counts as a truncation, which ends a running pass and invalidates cached reads.
        self.state.lock().truncations += u64::from(!mutation!(ContinuePassAfterRepair));
        let copy = peer.batch.clone().map_or_else(|| empty_batch(last_offset, epoch), Ok)?;
        self.add_copy(&mut run.write, last_offset, &copy)?;
        // If the damaged batch was an abort marker, its index entry must not outlive it.
        if !RecordBatchHeader::parse(&copy).is_ok_and(|header| header.is_control()) {
            run.write.dropped_markers.push(last_offset);
        }
        Ok(RepairOutcome::Queued)
    }

    /// The bytes on disk under `last_offset`. One read serves the following batches of the run too.
    fn stored_batch(&self, run: &mut Run, last_offset: i64) -> Result<Option<Bytes>, StorageError> {
        if run.stored.last().is_none_or(|last| last.last_offset < last_offset) {
            let pass = self.state.lock().disk_pass(last_offset, run.end);
            run.stored = self.read_disk(&pass, PIECE_BYTES)?;
        }
        let found = run.stored.binary_search_by_key(&last_offset, |stored| stored.last_offset);
        Ok(found.ok().map(|index| run.stored[index].batch.clone()))
    }

    /// This log's versions of the batches that end at the ascending `last_offsets`, for another
    /// replica's repair: `None` if compaction has removed one, or an error if it is damaged or
    /// below the local start. **Blocks.**
    ///
    /// Returns a prefix. It ends where no batch below `committed_end` follows, and before a further
    /// batch takes the bytes that were returned or skipped above `max_bytes`.
    pub fn read_for_repair(
        &self,
        last_offsets: &[i64],
        committed_end: i64,
        max_bytes: usize,
    ) -> Result<Vec<Result<Option<Bytes>, StorageError>>, StorageError> {
        let _removal = self.removal.lock();
        let state = self.state.lock();
        state.check_online()?;
        let log_start = state.local_start;
        let basis_offset = state.compaction_state().basis_offset;
        drop(state);
        let (deleted, requested) = last_offsets.split_at(last_offsets.partition_point(|offset| *offset < log_start));
        let out_of_range = |&offset| Err(StorageError::OffsetOutOfRange { offset, log_start, log_end: committed_end });
        let mut versions: Vec<_> = deleted.iter().map(out_of_range).collect();
        let Some((&first, &last)) = requested.first().zip(requested.last()) else { return Ok(versions) };
        let end = last.saturating_add(1).min(committed_end);
        // A batch after the last offset shows that the ones before it are removed.
        let mut batches = self.batches(first..end, PIECE_BYTES).chain(self.batches(end.max(first)..committed_end, 0));
        let mut current: Option<DiskBatch> = None;
        let mut bytes = 0;
        let mut new_damage = Vec::new();
        'offsets: for &last_offset in requested.iter().take_while(|offset| **offset < committed_end) {
            let stored = loop {
                if let Some(stored) = current.take_if(|stored| stored.last_offset >= last_offset) {
                    break stored;
                }
                current = match self.check_read(batches.next().transpose()) {
                    Err(error) if versions.is_empty() => return Err(error),
                    Ok(Some(next)) if versions.is_empty() || bytes + next.batch.len() <= max_bytes => Some(next),
                    _ => break 'offsets,
                };
                bytes += current.as_ref().map_or(0, |next| next.batch.len());
            };
            versions.push(match &stored.header {
                Ok(header) if header.base_offset > last_offset && last_offset < basis_offset => Ok(None),
                Ok(_) => Ok(Some(stored.batch.clone())),
                Err(what) => {
                    new_damage.extend(self.state.lock().note(stored.last_offset, what).then(|| what.clone()));
                    Err(StorageError::corrupt(what.as_str()))
                }
            });
            // A batch that ends elsewhere is no copy, and must not be returned for many offsets.
            if stored.last_offset != last_offset && matches!(versions.last(), Some(Ok(Some(_)))) {
                break;
            }
            current = Some(stored);
        }
        self.report_damage(&new_damage);
        Ok(versions)
    }
}

/// A repair of several batches in progress. It is valid while `removal` is held.
struct Run {
    write: RepairWrite,
    /// The offset after the last batch.
    end: i64,
    /// Whether a step of the cleaner was queued before the repair began.
    is_step_in_flight: bool,
    /// The result of the latest disk read.
    stored: Vec<DiskBatch>,
}

/// Whether `copy` is the damaged batch: its CRC field or the bytes under that CRC are equal.
fn is_same(damaged: &[u8], copy: &[u8]) -> bool {
    damaged.len() == copy.len()
        && (batch_crc(damaged) == batch_crc(copy) || damaged.get(BATCH_PREFIX..) == copy.get(BATCH_PREFIX..))
}

fn empty_batch(offset: i64, epoch: LeaderEpoch) -> Result<Bytes, RepairError> {
    let batch = gap_batch(offset..offset + 1, epoch).map_err(|error| RepairError::WrongCopy(error.to_string()))?;
    Ok(batch.into_bytes())
}
