//! Decides when a record without a lock becomes available: due times first, then key order.

use super::records::{Outcome, Record, State};
use super::{DUE_MALFORMED, Now, SharePartition};
use rand::RngExt;
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::DeadLetterCause;
use std::time::Duration;

/// Millions of records can be due at once. Beyond this many blocks, they wait for the next tick.
const DUE_BLOCKS_PER_TICK: usize = 16;

impl SharePartition {
    /// Expires locks, and ends the delays and backoffs that are due.
    pub fn tick(&mut self, now: Now) {
        if self.locks.next_check_ms().is_some_and(|check_ms| check_ms <= now.monotonic_ms) {
            let random = self.jitter.random();
            for offset in self.locks.remove_if(|lock| lock.deadline_ms <= now.monotonic_ms) {
                self.counters.expired += 1;
                self.release(offset, None, random, now);
            }
        }
        for _ in 0..DUE_BLOCKS_PER_TICK {
            let Some(due) = self.records.take_due(now) else { break };
            due.into_iter().for_each(|(offset, record)| self.enqueue(offset, record));
        }
        self.working_until_ms.take_if(|until_ms| *until_ms <= now.monotonic_ms);
        self.end_due_ms.take_if(|due_ms| *due_ms <= now.wall_ms);
    }

    /// When to call [`tick`](Self::tick) next. `None` if nothing depends on time.
    pub fn next_timer(&self, now: Now) -> Option<Duration> {
        let lock = self.locks.next_check_ms().map(|check_ms| check_ms - now.monotonic_ms);
        let record = self.records.next_due(now).map(|(wait_ms, _)| wait_ms);
        let end = self.end_due_ms.map(|due_ms| due_ms - now.wall_ms);
        [lock, record, end].into_iter().flatten().min().map(|wait_ms| Duration::from_millis(wait_ms.max(0) as u64))
    }

    /// Stores a record that awaits delivery, in the state that fits it now.
    pub(super) fn schedule(&mut self, offset: i64, record: Record, now: Now) {
        let is_in_log = offset >= self.log_start;
        if is_in_log && record.retry_ms > now.monotonic_ms {
            self.records.put(offset, Record { state: State::BackingOff, ..record });
        } else if is_in_log && record.delivery_count == 0 && record.due_ms > now.wall_ms && self.policy.has_delays() {
            // A malformed delay header has no due time: the record is rejected, or keeps waiting.
            if record.due_ms == DUE_MALFORMED && self.policy.rejects_malformed_delays() {
                self.archive(offset, Record { due_ms: 0, ..record }, DeadLetterCause::Rejected, None);
            } else {
                self.records.put(offset, Record { state: State::Delayed, ..record });
            }
        } else {
            self.enqueue(offset, record);
        }
    }

    /// Like [`schedule`](Self::schedule), for a record that is due.
    pub(super) fn enqueue(&mut self, offset: i64, record: Record) {
        if offset < self.log_start {
            self.counters.removed += 1;
            self.begin_transition(offset, record, Outcome::Finish);
            return;
        }
        // A record waits for the earlier ones of its key. After a load, it also waits until its key
        // has been read from the log again.
        let is_blocked = match record.key {
            Some(key) => self.records.first_of_key(key).is_some_and(|first| first < offset),
            None => self.unkeyed_from.is_some_and(|from| offset >= from),
        };
        let state = if is_blocked && !mutation!(IgnoreKeyOrder) { State::Blocked } else { State::Available };
        self.records.put(offset, Record { state, ..record });
    }

    /// Removes a record that is committed as finished, and unblocks the next one of its key.
    pub(super) fn remove_finished(&mut self, offset: i64, record: Record) {
        self.records.remove(offset);
        self.reasons.remove(&offset);
        if let Some(next_offset) = record.key.and_then(|key| self.records.first_of_key(key))
            && let Some(next) = self.records.get(next_offset).filter(|next| next.state == State::Blocked)
        {
            self.enqueue(next_offset, next);
        }
    }
}
