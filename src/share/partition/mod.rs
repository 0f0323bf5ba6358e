//! `SharePartition`: the delivery state of one partition for one share group (KIP-932).
//!
//! It has no clock and does no I/O. The caller supplies the time and the log's batches, stores the
//! writes that it emits, and discards it if a write fails or its outcome is unknown.
//!
//! Only unfinished records below the *end offset* have an entry. Every other offset below the end
//! is finished, so a slow record costs one entry and does not hold back the records after it. An
//! operator's *redrive* makes a finished record unfinished again.
//!
//! | from | event | to |
//! |---|---|---|
//! | the log | a fetch reads it | Delayed, Blocked or Available |
//! | the log | the same, with a malformed delay header | Delayed without end |
//! | Delayed without end | the group has a dead-letter topic, or has chosen none | Archiving, or finished * |
//! | Delayed, BackingOff | its due time | Blocked or Available |
//! | Blocked | the previous record of its key finishes | Available |
//! | Available | a fetch acquires it | Acquired |
//! | Acquired | accept, gap | finished * |
//! | Acquired | release, lock expiry, end of session | BackingOff or Available * |
//! | Acquired | the same at the delivery limit; reject | Archiving, or finished * |
//! | Archiving | its dead letter is written | finished * |
//! | Available, Delayed, BackingOff, Blocked | the log no longer has it | finished * |
//! | finished | redrive | Available * |
//!
//! A transition marked * passes through Committing, which only the commit of its write ends.
//!
//! # Invariants
//!
//! The simulation in `tests` checks them under these names.
//!
//! - `single_holder`: a record has at most one lock, and only its holder can acknowledge it.
//! - `no_return`: after a confirmed accept or reject, only a redrive delivers a record again.
//! - `no_loss`: a record stays unfinished until it is accepted, dead-lettered or deleted from the
//!   log. A group without a dead-letter topic discards what would go there.
//! - `commit_first`: a record is delivered again only after its release is committed.
//! - `not_early`: no record is delivered before its delay or backoff ends.
//! - `key_order`: a record is delivered only after the earlier ones of its key are committed as
//!   finished. Redriven records are outside this order.
//! - `liveness`: below the limits, a fetch delivers a record if these rules allow any.

mod acknowledge;
mod acquire;
mod archive;
mod block;
mod inspect;
mod locks;
mod observe;
mod records;
mod schedule;
#[cfg(test)]
pub(crate) mod tests;
mod types;
mod writes;

pub(crate) use acquire::Fetch;
pub use inspect::*;
pub(crate) use records::RECORD_BYTES;
pub use types::*;

use super::policy::SharePolicy;
use locks::Locks;
use rand::SeedableRng;
use rand::rngs::StdRng;
use records::{Outcome, Record, Records, State};
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::{StateEnd, StateRange};
use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use writes::Writes;

/// An allowance for the root nodes of the trees.
const ROOT_BYTES: usize = 3 << 10;

/// The state machine of one share-partition.
#[derive(Debug)]
pub(crate) struct SharePartition {
    policy: SharePolicy,
    /// The first offset that no fetch has read.
    end: StateEnd,
    log_start: i64,
    /// The records from here to the log start are deleted, and must still be finished.
    deleted_from: i64,
    records: Records,
    locks: Locks,
    writes: Writes,
    /// Under key ordering, the keys of the records from this offset on must still be read.
    unkeyed_from: Option<i64>,
    /// The wall-clock time at which the group's delay ends for the batch at the end offset.
    end_due_ms: Option<i64>,
    /// Why consumers rejected records that are not yet dead-lettered. Not stored.
    reasons: BTreeMap<i64, Box<str>>,
    /// One lock duration after a record was last finished, on the monotonic clock.
    working_until_ms: Option<i64>,
    memory_limit: usize,
    /// Whether reading the keys again after a load has exceeded `memory_limit`.
    has_key_overdraft: bool,
    last_acquisition: u64,
    jitter: StdRng,
    counters: Counters,
}

impl SharePartition {
    /// Restores the committed state. No record is locked. `seed` seeds the jitter.
    pub fn load(
        policy: SharePolicy,
        end: StateEnd,
        unfinished: impl IntoIterator<Item = StateRange>,
        seed: u64,
        now: Now,
    ) -> Self {
        let mut partition = Self {
            unkeyed_from: (policy.key_ordering && !mutation!(SkipKeyRebuild)).then_some(0),
            policy,
            end,
            log_start: 0,
            deleted_from: 0,
            records: Records::default(),
            locks: Locks::default(),
            writes: Writes::default(),
            end_due_ms: None,
            reasons: BTreeMap::new(),
            working_until_ms: None,
            memory_limit: usize::MAX,
            has_key_overdraft: false,
            last_acquisition: 0,
            jitter: StdRng::seed_from_u64(seed),
            counters: Counters::default(),
        };
        for range in unfinished {
            let Some(stored) = range.state else { continue };
            let record = Record::restore(stored, partition.policy.backoff.max_ms, now);
            for offset in range.first..=range.last {
                match stored.dead_letter {
                    Some(cause) => partition.start_archiving(offset, record, cause),
                    None => partition.schedule(offset, record, now),
                }
            }
        }
        partition
    }

    /// Drops the state from `end` on, because the log was truncated and reuses those offsets.
    /// Call it directly after [`load`](Self::load).
    pub fn truncate(&mut self, end: StateEnd) {
        if end.offset >= self.end.offset {
            return;
        }
        self.change_each(end.offset..self.end.offset, |this, offset, _| this.records.remove(offset));
        self.end = end;
        self.writes.truncate();
    }

    /// Finishes the records below the log start. Holders can still acknowledge theirs.
    pub fn set_log_start(&mut self, log_start: i64) {
        if log_start <= self.log_start {
            return;
        }
        self.log_start = log_start;
        self.finish_deleted();
        self.skip_deleted();
    }

    /// Finishes as many deleted records as the next write takes.
    fn finish_deleted(&mut self) {
        self.deleted_from = self.finish_missing(self.deleted_from..self.log_start, &[]);
    }

    /// Calls `change` for each record in `offsets`. It may change only that record.
    fn change_each(&mut self, mut offsets: Range<i64>, mut change: impl FnMut(&mut Self, i64, Record)) {
        while let Some(chunk) = self.records.next_chunk(&mut offsets) {
            chunk.into_iter().for_each(|(offset, record)| change(self, offset, record));
        }
    }

    /// Raises the end offset to the log start. The epoch stays that of the last record read, so
    /// that the next load can detect a leader that has other records at the skipped offsets.
    fn skip_deleted(&mut self) {
        if self.log_start > self.end.offset && !self.writes.is_truncating() {
            self.counters.removed += (self.log_start - self.end.offset) as u64;
            self.skip_to(StateEnd { offset: self.log_start, ..self.end });
            self.end_due_ms = None;
        }
    }

    pub fn policy(&self) -> &SharePolicy {
        &self.policy
    }

    /// Applies changed configs. Existing locks stay valid, and new delays apply from the end
    /// offset on. Disabling both kinds of delay makes the delayed records due.
    pub fn set_policy(&mut self, policy: SharePolicy, now: Now) {
        if policy == self.policy {
            return;
        }
        let old = mem::replace(&mut self.policy, policy);
        if old.key_ordering != self.policy.key_ordering {
            self.unkeyed_from = self.policy.key_ordering.then_some(0);
        }
        self.end_due_ms = None;
        // Only these configs affect the records that already wait, so other changes need no scan.
        let for_waiting_records = |policy: &SharePolicy| {
            (
                policy.key_ordering,
                policy.has_delays(),
                policy.backoff.max_ms,
                policy.dead_letter.is_some(),
                policy.discards,
            )
        };
        if for_waiting_records(&old) == for_waiting_records(&self.policy) {
            return;
        }
        let latest_retry_ms = now.after(self.policy.backoff.max_ms).monotonic_ms;
        self.change_each(0..self.end.offset, |this, offset, record| {
            let key = record.key.filter(|_| this.policy.key_ordering);
            let record = Record { key, retry_ms: record.retry_ms.min(latest_retry_ms), ..record };
            match record.state {
                State::Archiving(cause) => this.start_archiving(offset, record, cause),
                State::Acquired | State::Committing(_) => this.records.put(offset, record),
                _ => this.schedule(offset, record, now),
            }
        });
    }

    /// Whether new records would mostly wait for their keys. Reading them only adds parallelism,
    /// whereas a record behind delayed ones cannot be reached otherwise.
    pub fn reads_ahead_for_keys(&self) -> bool {
        let counts = self.counts();
        self.policy.key_ordering && counts.blocked >= counts.delayed
    }

    /// An upper estimate of the memory in use.
    pub fn memory_bytes(&self) -> usize {
        let records = self.records.memory_bytes() + self.reasons.len() * archive::REASON_BYTES;
        size_of::<Self>() + ROOT_BYTES + records + self.locks.memory_bytes() + self.writes.memory_bytes()
    }

    /// Takes no new record from the log beyond `bytes`. Known records are still delivered.
    pub fn set_memory_limit(&mut self, bytes: usize) {
        self.memory_limit = bytes;
    }

    /// The events since the previous call.
    pub fn take_counters(&mut self) -> Counters {
        mem::take(&mut self.counters)
    }

    /// The limit that keeps another record from being added, if any.
    fn reached_limit(&self) -> Option<Stall> {
        if self.records.len() - self.locks.len() >= self.policy.max_waiting {
            Some(Stall::WaitingLimit)
        } else {
            (self.memory_bytes() >= self.memory_limit).then_some(Stall::Memory)
        }
    }

    /// Starts a transition that takes effect when the next write commits.
    fn begin_transition(&mut self, offset: i64, record: Record, outcome: Outcome) {
        self.records.put(offset, Record { state: State::Committing(outcome), ..record });
        self.writes.add_record(offset);
    }
}
