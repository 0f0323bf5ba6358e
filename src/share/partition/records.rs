//! The table of unfinished records, and the indexes that spare requests from scanning it.

use super::{Counts, Now};
use rookery_base::planted::planted;
use rookery_coordinator::group::share::{DeadLetterCause, Unfinished};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

/// The memory of one record in the table, a timer index and the key index, with B-tree nodes at
/// their minimum occupancy.
pub(crate) const RECORD_BYTES: usize = 184;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired,
    /// Waits for the time of its first delivery.
    Delayed,
    /// Waits for the time of a redelivery.
    BackingOff,
    /// Waits for an earlier record of its key, or for its key to be read.
    Blocked,
    /// Waits for the write of its dead letter.
    Archiving(DeadLetterCause),
    /// Waits for a state write to commit.
    Committing(Outcome),
}

/// What happens to a record when its state write commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Redeliver,
    DeadLetter(DeadLetterCause),
    Finish,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub state: State,
    pub delivery_count: i16,
    pub redriven: bool,
    /// Set if the record takes part in key ordering.
    pub key: Option<NonZeroU64>,
    /// The end of its delay or backoff on the wall clock; 0 for none.
    pub due_ms: i64,
    /// The end of its backoff on the monotonic clock.
    pub retry_ms: i64,
}

impl Record {
    /// A record that was never delivered.
    pub const NEW: Self =
        Self { state: State::Available, delivery_count: 0, redriven: false, key: None, due_ms: 0, retry_ms: i64::MIN };

    /// The remaining backoff is capped, because the previous leader's clock may have been wrong.
    pub fn restore(stored: Unfinished, max_backoff_ms: i64, now: Now) -> Self {
        let Unfinished { delivery_count, due_unix_ms: due_ms, redriven, .. } = stored;
        let mut record = Self { delivery_count, due_ms, redriven, ..Self::NEW };
        if delivery_count > 0 && due_ms > now.wall_ms {
            record.retry_ms = now.after(due_ms.saturating_sub(now.wall_ms).min(max_backoff_ms)).monotonic_ms;
        }
        record
    }

    /// The stored form; `None` if finished. A delivery in progress does not count.
    pub fn stored(&self) -> Option<Unfinished> {
        let dead_letter = match self.state {
            State::Committing(Outcome::Finish) if !planted!(AcceptNotStored) => return None,
            State::Committing(Outcome::DeadLetter(_)) if planted!(ArchivingStoredAsFinished) => return None,
            State::Committing(Outcome::DeadLetter(cause)) | State::Archiving(cause) => Some(cause),
            _ => None,
        };
        Some(Unfinished {
            delivery_count: self.delivery_count - i16::from(self.state == State::Acquired),
            due_unix_ms: if planted!(DueTimeNotStored) { 0 } else { self.due_ms },
            dead_letter,
            redriven: self.redriven,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Records {
    table: BTreeMap<i64, Record>,
    available: BTreeSet<i64>,
    archiving: BTreeSet<i64>,
    /// `due_ms` and offset.
    delayed: BTreeSet<(i64, i64)>,
    /// `retry_ms` and offset.
    backing_off: BTreeSet<(i64, i64)>,
    /// Key and offset: the queues of all keys, without an allocation per key.
    keys: BTreeSet<(NonZeroU64, i64)>,
    acquired: usize,
    blocked: usize,
}

impl Records {
    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn get(&self, offset: i64) -> Option<Record> {
        self.table.get(&offset).copied()
    }

    pub fn starting_at(&self, offset: i64) -> impl Iterator<Item = (i64, Record)> {
        self.table.range(offset..).map(|(offset, record)| (*offset, *record))
    }

    /// Copies some records, so that the caller can change them while it iterates.
    pub fn snapshot(&self, offsets: Range<i64>) -> Vec<(i64, Record)> {
        self.starting_at(offsets.start).take_while(|(offset, _)| *offset < offsets.end).collect()
    }

    /// Adds or replaces a record. A replacement may add a key but not change it.
    pub fn put(&mut self, offset: i64, record: Record) {
        let previous = self.table.insert(offset, record);
        if let Some(previous) = &previous {
            self.index(offset, previous, false);
        }
        self.index(offset, &record, true);
        if let Some(key) = record.key
            && previous.is_none_or(|previous| previous.key.is_none())
        {
            self.keys.insert((key, offset));
        }
    }

    pub fn remove(&mut self, offset: i64) {
        let Some(record) = self.table.remove(&offset) else { return };
        self.index(offset, &record, false);
        if let Some(key) = record.key {
            self.keys.remove(&(key, offset));
        }
    }

    /// Adds a record to the index of its state, or removes it.
    fn index(&mut self, offset: i64, record: &Record, add: bool) {
        fn update<T: Ord>(set: &mut BTreeSet<T>, item: T, add: bool) {
            let changed = if add { set.insert(item) } else { set.remove(&item) };
            debug_assert!(changed, "an index differs from the table");
        }
        let count = |count: usize| if add { count + 1 } else { count - 1 };
        match record.state {
            State::Available => update(&mut self.available, offset, add),
            State::Archiving(_) => update(&mut self.archiving, offset, add),
            State::Delayed => update(&mut self.delayed, (record.due_ms, offset), add),
            State::BackingOff => update(&mut self.backing_off, (record.retry_ms, offset), add),
            State::Acquired => self.acquired = count(self.acquired),
            State::Blocked => self.blocked = count(self.blocked),
            State::Committing(_) => {}
        }
    }

    pub fn clear_keys(&mut self) {
        self.keys.clear();
        self.table.values_mut().for_each(|record| record.key = None);
    }

    pub fn first_available(&self, from: i64) -> Option<i64> {
        self.available.range(from..).next().copied()
    }

    pub fn first_of_key(&self, key: NonZeroU64) -> Option<i64> {
        self.keys.range((key, i64::MIN)..).next().filter(|(found, _)| *found == key).map(|(_, offset)| *offset)
    }

    /// The milliseconds until the next delay or backoff ends, and the offset of its record.
    pub fn next_due(&self, now: Now) -> Option<(i64, i64)> {
        let delayed = self.delayed.first().map(|(due_ms, offset)| (due_ms.saturating_sub(now.wall_ms), *offset));
        let retried = self.backing_off.first().map(|(retry_ms, offset)| (retry_ms - now.monotonic_ms, *offset));
        delayed.into_iter().chain(retried).min()
    }

    pub fn archiving(&self) -> impl Iterator<Item = i64> {
        self.archiving.iter().copied()
    }

    /// The first offset of the key with the most records, and how many follow it. Scans all keys.
    pub fn longest_key_queue(&self) -> Option<(i64, usize)> {
        let mut longest = None;
        let mut entries = self.keys.iter().peekable();
        while let Some((key, head)) = entries.next() {
            let following = std::iter::from_fn(|| entries.next_if(|(next, _)| next == key)).count();
            if following > longest.map_or(0, |(_, most)| most) {
                longest = Some((*head, following));
            }
        }
        longest
    }

    pub fn counts(&self) -> Counts {
        Counts {
            available: self.available.len(),
            acquired: self.acquired,
            delayed: self.delayed.len(),
            backing_off: self.backing_off.len(),
            blocked: self.blocked,
            archiving: self.archiving.len(),
        }
    }
}
