//! Collects a share-partition's changes into state writes for the group coordinator, and completes
//! transitions when a write commits.
//!
//! One write is in flight at a time. The changes made meanwhile form the next one.

use super::records::{Outcome, State};
use super::{Now, SharePartition, StateWrite, Ticket};
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::StateRange;
use std::mem;
use std::ops::Range;

/// The end offset waits for the next write once this many gaps are unwritten.
const GAPS_MAX: usize = 16_384;
/// New and deleted records wait for the next write once this many changes are unwritten, which
/// bounds a write.
const CHANGED_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The records whose stored form has changed. May have duplicates.
    changed: Vec<i64>,
    /// Offsets without records that the end has passed, ascending.
    gaps: Vec<Range<i64>>,
    is_requested: bool,
    /// A lowered end must be written before it rises again. Otherwise the store would not see the
    /// truncation, and would keep the reused offsets as finished.
    is_truncating: bool,
    /// The records whose transitions the write in flight completes.
    in_flight: Vec<i64>,
    started: u64,
    committed: u64,
}

impl Writes {
    pub fn add_record(&mut self, offset: i64) {
        self.changed.push(offset);
    }

    pub fn add_gap(&mut self, offsets: Range<i64>) {
        match self.gaps.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ => self.gaps.push(offsets),
        }
    }

    pub fn has_gap_at(&self, offset: i64) -> bool {
        self.gaps.iter().any(|gap| gap.contains(&offset))
    }

    pub fn truncate(&mut self) {
        self.is_truncating = !mutation!(TruncationNotStored);
    }

    pub fn is_truncating(&self) -> bool {
        self.is_truncating
    }

    pub fn can_raise_end(&self) -> bool {
        !self.is_truncating && self.gaps.len() < GAPS_MAX && !self.is_full()
    }

    pub fn is_full(&self) -> bool {
        self.changed.len() >= CHANGED_MAX
    }

    pub fn memory_bytes(&self) -> usize {
        (self.changed.capacity() + self.in_flight.capacity() + 2 * self.gaps.capacity()) * size_of::<i64>()
    }

    fn is_due(&self) -> bool {
        let has_changes = self.is_truncating || !self.changed.is_empty() || !self.gaps.is_empty();
        self.started == self.committed && (self.is_requested || has_changes)
    }
}

impl SharePartition {
    /// Ensures that a write starts after this call, even an empty one. The ticket names it.
    pub fn request_write(&mut self) -> Ticket {
        self.writes.is_requested = true;
        Ticket(self.writes.started + 1)
    }

    pub fn is_committed(&self, ticket: Ticket) -> bool {
        ticket.0 <= self.writes.committed
    }

    /// Starts the next write. `None` if there is nothing to write, or a write is in flight.
    pub fn take_write(&mut self) -> Option<StateWrite> {
        if !self.writes.is_due() {
            return None;
        }
        self.writes.started += 1;
        self.writes.is_requested = false;
        self.writes.is_truncating = false;
        let mut changed = mem::take(&mut self.writes.changed);
        changed.sort();
        changed.dedup();
        let finished = |gap: Range<i64>| StateRange { first: gap.start, last: gap.end - 1, state: None };
        let mut gaps = mem::take(&mut self.writes.gaps).into_iter().map(finished).peekable();
        let mut changes = Vec::new();
        // Merges the records and the gaps in offset order, and keeps the offsets whose transitions
        // this write completes.
        changed.retain(|&offset| {
            let Some(record) = self.records.get(offset) else { return false };
            while let Some(gap) = gaps.next_if(|gap| gap.first < offset) {
                push_merged(&mut changes, gap);
            }
            push_merged(&mut changes, StateRange { first: offset, last: offset, state: record.stored() });
            if mutation!(UnblockKeyBeforeCommit) && record.state == State::Committing(Outcome::Finish) {
                self.remove_finished(offset, record);
            }
            matches!(record.state, State::Committing(_))
        });
        gaps.for_each(|gap| push_merged(&mut changes, gap));
        self.writes.in_flight = changed;
        let write = StateWrite { end: self.end, changes };
        // A truncation may have left the end below the log start.
        self.skip_deleted();
        Some(write)
    }

    /// Completes the transitions of the write in flight.
    pub fn write_committed(&mut self, now: Now) {
        self.writes.committed = self.writes.started;
        for offset in mem::take(&mut self.writes.in_flight) {
            let Some(record) = self.records.get(offset) else { continue };
            let State::Committing(outcome) = record.state else { continue };
            match outcome {
                Outcome::Redeliver => self.schedule(offset, record, now),
                Outcome::DeadLetter(cause) => self.start_archiving(offset, record, cause),
                Outcome::Finish => {
                    self.working_until_ms = Some(now.monotonic_ms + self.policy.lock_duration_ms);
                    self.remove_finished(offset, record);
                }
            }
        }
        self.finish_deleted();
    }
}

fn push_merged(ranges: &mut Vec<StateRange>, range: StateRange) {
    match ranges.last_mut() {
        Some(last) if last.last + 1 == range.first && last.state == range.state => last.last = range.last,
        _ => ranges.push(range),
    }
}
