//! The locks of acquired records.
//!
//! Most locks end by acknowledgement, so deadlines have no index. Expiry and the end of a session
//! scan the table, which the lock limit keeps small.

use super::{Claim, Holder};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// One entry, with B-tree nodes at their minimum occupancy.
const LOCK_BYTES: usize = 152;

/// The lock on one record. Times are on the monotonic clock.
#[derive(Clone, Debug)]
pub(super) struct Lock {
    pub holder: Holder,
    pub acquisition: u64,
    pub acquired_ms: i64,
    pub duration_ms: i64,
    pub deadline_ms: i64,
}

impl Lock {
    pub fn matches(&self, claim: Claim<'_>) -> bool {
        match (&self.holder, claim) {
            (Holder::Member(holder), Claim::Member(member)) => **holder == *member,
            (Holder::Receiver(_), Claim::Receipt(acquisition)) => self.acquisition == acquisition,
            _ => false,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Locks {
    table: BTreeMap<i64, Lock>,
    next_check_ms: Option<i64>,
}

impl Locks {
    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.table.len() * LOCK_BYTES
    }

    pub fn get(&self, offset: i64) -> Option<&Lock> {
        self.table.get(&offset)
    }

    /// `offsets` must not be empty.
    pub fn range(&self, offsets: RangeInclusive<i64>) -> impl Iterator<Item = (i64, &Lock)> {
        self.table.range(offsets).map(|(offset, lock)| (*offset, lock))
    }

    pub fn values(&self) -> impl Iterator<Item = &Lock> {
        self.table.values()
    }

    /// A time at or before the earliest deadline. `None` without locks.
    pub fn next_check_ms(&self) -> Option<i64> {
        self.next_check_ms
    }

    pub fn insert(&mut self, offset: i64, lock: Lock) {
        self.next_check_ms = Some(self.next_check_ms.unwrap_or(i64::MAX).min(lock.deadline_ms));
        self.table.insert(offset, lock);
    }

    pub fn remove(&mut self, offset: i64) -> Option<Lock> {
        let lock = self.table.remove(&offset);
        if self.table.is_empty() {
            self.next_check_ms = None;
        }
        lock
    }

    /// Removes the locks that `ends` selects, and returns their offsets.
    pub fn remove_if(&mut self, ends: impl Fn(&Lock) -> bool) -> Vec<i64> {
        let offsets: Vec<i64> = self.table.iter().filter(|(_, lock)| ends(lock)).map(|(offset, _)| *offset).collect();
        for offset in &offsets {
            self.table.remove(offset);
        }
        self.next_check_ms = self.values().map(|lock| lock.deadline_ms).min();
        offsets
    }
}
