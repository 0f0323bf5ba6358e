//! Records on their way to the dead-letter topic, and *redrive*, which delivers a finished record
//! again.

use super::records::{Outcome, Record, State};
use super::{DeadLetter, REASON_BYTES_MAX, ReviveError, SharePartition, Ticket};
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::DeadLetterCause;

/// The memory of one reason and its map entry.
pub(super) const REASON_BYTES: usize = REASON_BYTES_MAX + 80;

impl SharePartition {
    /// The first `max` records that are committed as Archiving. Each is returned until
    /// [`dead_lettered`](Self::dead_lettered) is called for it.
    pub fn dead_letters(&self, max: usize) -> Vec<DeadLetter> {
        let letter = |offset| {
            let record = self.records.get(offset)?;
            let State::Archiving(cause) = record.state else { return None };
            let reason = self.reasons.get(&offset).map(ToString::to_string);
            Some(DeadLetter { offset, delivery_count: record.delivery_count, cause, reason })
        };
        self.records.archiving().take(max).filter_map(letter).collect()
    }

    /// Finishes a record whose dead letter is durable.
    pub fn dead_lettered(&mut self, offset: i64) {
        if let Some(record @ Record { state: State::Archiving(_), .. }) = self.records.get(offset) {
            self.counters.dead_lettered += 1;
            self.begin_transition(offset, record, Outcome::Finish);
        }
    }

    /// Makes a finished record unfinished, with a delivery count of 0. Also returns whether it was
    /// finished. Either result holds once the state write that the ticket names is committed.
    pub fn revive(&mut self, offset: i64) -> Result<(Ticket, bool), ReviveError> {
        if offset < self.log_start {
            return Err(ReviveError::Deleted);
        }
        match self.records.get(offset).map(|record| record.state) {
            // A dead letter is readable before its record is finished.
            Some(State::Archiving(_) | State::Committing(Outcome::Finish | Outcome::DeadLetter(_))) => {
                Err(ReviveError::Busy)
            }
            state if state.is_some() || offset >= self.end.offset => Ok((self.request_write(), false)),
            _ if self.writes.has_gap_at(offset) => Err(ReviveError::Busy),
            _ if self.reached_limit().is_some() => Err(ReviveError::Full),
            _ => {
                self.begin_transition(offset, Record { redriven: true, ..Record::NEW }, Outcome::Redeliver);
                Ok((self.request_write(), true))
            }
        }
    }

    /// Ends the deliveries of a record that was not accepted.
    pub(super) fn archive(&mut self, offset: i64, record: Record, cause: DeadLetterCause, reason: Option<&str>) {
        if self.policy.dead_letter.is_none() || mutation!(ArchiveWithoutDeadLetter) {
            self.begin_transition(offset, record, Outcome::Finish);
            return;
        }
        // Reasons must not accumulate while the dead-letter topic is unavailable.
        if let Some(reason) = reason.filter(|_| self.reasons.len() < self.policy.max_locks) {
            self.reasons.insert(offset, reason.into());
        }
        self.begin_transition(offset, record, Outcome::DeadLetter(cause));
    }

    /// Queues the dead letter of a record, or discards it if the group no longer has such a topic.
    pub(super) fn start_archiving(&mut self, offset: i64, record: Record, cause: DeadLetterCause) {
        match self.policy.dead_letter {
            Some(_) => self.records.put(offset, Record { state: State::Archiving(cause), ..record }),
            None => {
                self.counters.removed += 1;
                self.begin_transition(offset, record, Outcome::Finish);
            }
        }
    }
}
