//! Describes a share-partition for metrics and `rookery why`. The serde names are sent between
//! nodes.
//!
//! Only hashes of keys are in memory. To name a key, read the record at the reported offset.

use super::records::{Outcome, Record, State};
use super::{DUE_MALFORMED, Holder, Now, SharePartition};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The length of the lists in an [`Inspection`].
const LISTED: usize = 10;

/// Unfinished records by state, without those that wait for a state write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub available: usize,
    pub acquired: usize,
    pub delayed: usize,
    pub backing_off: usize,
    pub blocked: usize,
    pub archiving: usize,
}

/// Why no record from the end offset on can be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stall {
    /// `share.partition.max.record.locks` is reached.
    LockLimit,
    /// `rookery.share.max.waiting.records` is reached.
    WaitingLimit,
    /// The memory for share-partitions is used up.
    Memory,
    /// The next batch is younger than `rookery.share.delivery.delay.ms`.
    GroupDelay,
}

/// The state of an unfinished record, as operators see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordState {
    Available,
    Acquired,
    Delayed,
    BackingOff,
    Blocked,
    Archiving,
}

/// One unfinished record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSummary {
    pub offset: i64,
    pub state: RecordState,
    pub delivery_count: i16,
    pub holder: Option<Holder>,
    /// The time since the acquisition, including renewals.
    pub held_ms: Option<i64>,
    /// The time until the lock expires, or until the record is due. `None` for a malformed delay.
    pub remaining_ms: Option<i64>,
    pub due_unix_ms: Option<i64>,
    /// The first unfinished record of its key, if that is another one.
    pub blocked_by: Option<i64>,
}

impl RecordSummary {
    pub fn has_malformed_delay(&self) -> bool {
        self.state == RecordState::Delayed && self.remaining_ms.is_none()
    }
}

/// The key with the most unfinished records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    pub head: RecordSummary,
    /// The number of records behind the head.
    pub blocked: usize,
}

/// A summary of one share-partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The first unfinished offset.
    pub start_offset: i64,
    /// The first offset that no fetch has read.
    pub end_offset: i64,
    pub counts: Counts,
    pub stall: Option<Stall>,
    pub oldest: Vec<RecordSummary>,
    pub hot_key: Option<HotKey>,
    /// The holders with the most locks, and the number of their locks.
    pub holders: Vec<(Holder, usize)>,
}

impl SharePartition {
    pub fn counts(&self) -> Counts {
        self.records.counts()
    }

    /// A limit is no stall while records are available: fetching them frees capacity. Nor is it
    /// while consumers work through a key-ordered backlog.
    pub fn stall(&self) -> Option<Stall> {
        if self.locks.len() >= self.policy.max_locks {
            return Some(Stall::LockLimit);
        }
        let is_working = self.working_until_ms.is_some() && self.reads_ahead_for_keys();
        let limit = self.reached_limit().filter(|_| !is_working);
        limit.or(self.end_due_ms.map(|_| Stall::GroupDelay)).filter(|_| self.counts().available == 0)
    }

    /// Scans all keys and locks, so it is not for the path of a fetch.
    pub fn inspect(&self, now: Now) -> Inspection {
        let mut locks_by_holder = BTreeMap::<&Holder, usize>::new();
        self.locks.values().for_each(|lock| *locks_by_holder.entry(&lock.holder).or_default() += 1);
        let mut holders: Vec<_> = locks_by_holder.into_iter().map(|(holder, locks)| (holder.clone(), locks)).collect();
        holders.sort_by_key(|(_, locks)| Reverse(*locks));
        holders.truncate(LISTED);
        let hot_key = self.records.longest_key_queue().and_then(|(head, blocked)| {
            Some(HotKey { head: self.summarize(head, self.records.get(head)?, now)?, blocked })
        });
        let oldest = self.list(0, LISTED, None, now);
        Inspection {
            start_offset: oldest.first().map_or(self.end.offset, |record| record.offset),
            end_offset: self.end.offset,
            counts: self.counts(),
            stall: self.stall(),
            oldest,
            hot_key,
            holders,
        }
    }

    /// Up to `limit` unfinished records from the offset `from` on, optionally of one state.
    pub fn list(&self, from: i64, limit: usize, state: Option<RecordState>, now: Now) -> Vec<RecordSummary> {
        let may_match = |actual| {
            state.is_none()
                || matches!(actual, State::Committing(_))
                || shown(&Record { state: actual, ..Record::NEW }) == state
        };
        let selected = self
            .records
            .select(from..i64::MAX, may_match)
            .filter(|(_, record)| state.is_none() || shown(record) == state);
        selected.filter_map(|(offset, record)| self.summarize(offset, record, now)).take(limit).collect()
    }

    /// `None` for a record that is about to be finished.
    fn summarize(&self, offset: i64, record: Record, now: Now) -> Option<RecordSummary> {
        let state = shown(&record)?;
        let lock = self.locks.get(offset);
        let wait_ms = match state {
            RecordState::Delayed if record.due_ms == DUE_MALFORMED => None,
            RecordState::Delayed => Some(record.due_ms.saturating_sub(now.wall_ms)),
            RecordState::BackingOff => Some(record.retry_ms.saturating_sub(now.monotonic_ms).max(0)),
            _ => None,
        };
        Some(RecordSummary {
            offset,
            state,
            delivery_count: record.delivery_count,
            holder: lock.map(|lock| lock.holder.clone()),
            held_ms: lock.map(|lock| now.monotonic_ms - lock.acquired_ms),
            remaining_ms: lock.map(|lock| lock.deadline_ms - now.monotonic_ms).or(wait_ms).map(|ms| ms.max(0)),
            due_unix_ms: wait_ms.map(|ms| now.wall_ms.saturating_add(ms)),
            blocked_by: record.key.and_then(|key| self.records.first_of_key(key)).filter(|first| *first < offset),
        })
    }
}

/// A record that waits for a state write is shown with the outcome of that write.
fn shown(record: &Record) -> Option<RecordState> {
    Some(match record.state {
        State::Committing(Outcome::Finish) => return None,
        State::Committing(Outcome::Redeliver) if record.due_ms > 0 => RecordState::BackingOff,
        State::Available | State::Committing(Outcome::Redeliver) => RecordState::Available,
        State::Acquired => RecordState::Acquired,
        State::Delayed => RecordState::Delayed,
        State::BackingOff => RecordState::BackingOff,
        State::Blocked => RecordState::Blocked,
        State::Archiving(_) | State::Committing(Outcome::DeadLetter(_)) => RecordState::Archiving,
    })
}
