//! Reads a log again from a batch that it has *noted* as damaged, to confirm the note and to find
//! the damaged batches that follow.
//!
//! A note is stale if the batch was repaired between the read and the note, or if the read failed
//! only once. Repairing an intact batch would only write the same bytes again, but a stale note
//! must never fail a log or report a loss.
//!
//! # Invariants
//!
//! 1. A recheck reads each batch once, because an unreadable sector can take seconds.
//! 2. It forgets a note only after it has read that offset, and found an intact batch or none.
//! 3. It may note twice as many batches as other reads, so that their notes cannot split up a run.

use super::PartitionLog;
use super::damage::NOTED_MAX;
use super::read::DiskBatch;
use crate::error::StorageError;
use std::ops::Range;

/// The size of one read for a repair. It holds about [`NOTED_MAX`] of the smallest batches.
pub(super) const PIECE_BYTES: usize = 64 << 10;
const RECHECK_NOTED_MAX: usize = 2 * NOTED_MAX;

/// The result of [`PartitionLog::recheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecheckOutcome {
    /// The last offsets of the damaged batches that need a repair, ascending. They are noted.
    pub damaged: Vec<i64>,
    /// The offset at which to continue, or `None` at the end of the log.
    pub next: Option<i64>,
    /// It ended early, because the log cannot note more batches or was truncated.
    pub is_interrupted: bool,
}

impl PartitionLog {
    /// Validates the stored batches from `from` on, notes the damaged ones and forgets the others.
    /// Reads 64 KiB at a time, until it has read `max_bytes` or found 1,000 damaged batches.
    /// **Blocks.**
    pub fn recheck(&self, from: i64, max_bytes: usize) -> Result<RecheckOutcome, StorageError> {
        let mut run = RecheckOutcome::default();
        let mut bytes = self.recheck_piece(from..i64::MAX, PIECE_BYTES, &mut run)?;
        while let Some(next) = run.next
            && bytes < max_bytes
            && run.damaged.len() < NOTED_MAX
            && !run.is_interrupted
        {
            // A recheck that continues at `next` returns the error.
            let Ok(more) = self.recheck_piece(next..i64::MAX, PIECE_BYTES, &mut run) else { break };
            bytes += more;
        }
        Ok(run)
    }

    /// Whether a noted batch is damaged now; it is forgotten if it is not. **Blocks.**
    pub fn is_still_damaged(&self, last_offset: i64) -> Result<bool, StorageError> {
        let is_noted = || {
            let state = self.state.lock();
            state.check_online().map(|()| state.damaged.contains_key(&last_offset))
        };
        if is_noted()? {
            self.recheck_piece(last_offset..last_offset + 1, 0, &mut RecheckOutcome::default())?;
        }
        is_noted()
    }

    /// Adds the result of one read to `run`, and returns its size.
    fn recheck_piece(
        &self,
        offsets: Range<i64>,
        max_bytes: usize,
        run: &mut RecheckOutcome,
    ) -> Result<usize, StorageError> {
        let state = self.state.lock();
        state.check_online()?;
        // The disk may still hold what a queued truncation removes.
        let end = offsets.end.min(state.synced_end).min(state.settled_end());
        let pass = state.disk_pass(offsets.start.max(state.local_start), end);
        let can_note = state.can_note(RECHECK_NOTED_MAX) || state.damaged.contains_key(&pass.from);
        drop(state);
        run.next = (pass.from < pass.to).then_some(pass.from);
        run.is_interrupted = run.next.is_some() && !can_note;
        if run.next.is_none() || run.is_interrupted {
            return Ok(0);
        }
        let found = self.check_read(self.read_disk(&pass, max_bytes))?;
        let mut state = self.state.lock();
        state.check_online()?;
        if state.truncations != pass.truncations {
            run.is_interrupted = true;
            return Ok(0);
        }
        let mut next = if found.is_empty() { pass.to } else { pass.from };
        let mut bytes = 0;
        let mut new_damage = Vec::new();
        let earlier = run.damaged.len();
        for DiskBatch { last_offset, batch, header } in found {
            if let Err(what) = header.and_then(|header| self.check_epoch(&state, &header)) {
                if state.note_within(RECHECK_NOTED_MAX, last_offset, &what) {
                    new_damage.push(what);
                }
                let Some(note) = state.damaged.get_mut(&last_offset) else {
                    run.is_interrupted = true;
                    break;
                };
                note.keyless_from = Some(next);
                run.damaged.extend((!note.is_repair_queued).then_some(last_offset));
            }
            bytes += batch.len();
            next = last_offset + 1;
        }
        let confirmed = &run.damaged[earlier..];
        let is_kept = |offset: &i64| !(pass.from..next).contains(offset) || confirmed.binary_search(offset).is_ok();
        state.damaged.retain(|last_offset, note| note.is_repair_queued || is_kept(last_offset));
        drop(state);
        run.next = Some(next);
        self.report_damage(&new_damage);
        Ok(bytes)
    }
}
