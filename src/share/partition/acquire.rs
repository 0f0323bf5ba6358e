//! Selects and locks the records of a fetch.
//!
//! The caller reads the log at [`SharePartition::next_read`], passes each batch to `observe`, and
//! then to `acquire` if it fits the response. Acquiring a record that is not sent would lose it:
//! consumers acknowledge it as a gap.

use super::locks::Lock;
use super::records::{Record, State};
use super::{AcquiredRange, Claim, Holder, LogBatch, Now, SharePartition};

/// The progress of one fetch from one share-partition.
#[derive(Debug)]
pub(crate) struct Fetch {
    holder: Holder,
    acquisition: u64,
    lock_ms: i64,
    requested_records: usize,
    /// The requested number, unless the fetch is throttled.
    max_records: usize,
    strict: bool,
    /// The offset after the previous batch.
    position: i64,
    is_throttled: bool,
    count: usize,
    acquired: Vec<AcquiredRange>,
}

impl Fetch {
    /// Ascending and disjoint. Every offset has a record.
    pub fn acquired(&self) -> &[AcquiredRange] {
        &self.acquired
    }

    /// The number of acquired records.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Identifies this fetch's locks in the receipts of an HTTP consumer ([`Claim::Receipt`]). It
    /// stays valid when a lock is renewed.
    pub fn acquisition(&self) -> u64 {
        self.acquisition
    }

    /// The lock duration in effect.
    pub fn lock_ms(&self) -> i64 {
        self.lock_ms
    }

    /// Lowers the fetch's limit for the next record. Throttled records and others are never mixed.
    fn apply_throttle(&mut self, throttle: Option<usize>) {
        let is_mixed = self.count > 0 && self.is_throttled != throttle.is_some();
        if let Some(limit) = if is_mixed { Some(self.count) } else { throttle } {
            self.max_records = self.max_records.min(limit);
            self.strict = true;
            self.is_throttled = true;
        }
    }

    fn push(&mut self, offset: i64, delivery_count: i16) {
        self.count += 1;
        match self.acquired.last_mut() {
            Some(last) if last.last_offset + 1 == offset && last.delivery_count == delivery_count => {
                last.last_offset = offset;
            }
            _ => self.acquired.push(AcquiredRange { first_offset: offset, last_offset: offset, delivery_count }),
        }
    }
}

impl SharePartition {
    /// Starts a fetch. Unless it is `strict` (`record_limit`, KIP-1206), it may exceed
    /// `max_records` to complete a batch. `lock_ms` is capped by the broker's maximum.
    pub fn begin_fetch(&mut self, holder: Holder, max_records: usize, strict: bool, lock_ms: Option<i64>) -> Fetch {
        self.last_acquisition += 1;
        Fetch {
            holder,
            acquisition: self.last_acquisition,
            lock_ms: lock_ms.map_or(self.policy.lock_duration_ms, |ms| ms.clamp(1, self.policy.max_lock_duration_ms)),
            requested_records: max_records,
            max_records,
            strict,
            position: 0,
            is_throttled: false,
            count: 0,
            acquired: Vec::new(),
        }
    }

    /// The offset that a new fetch would read first.
    pub fn next_offset(&self) -> Option<i64> {
        self.next_offset_from(0)
    }

    /// The offset to read next, which the log may not have yet. `None` if the fetch is complete.
    pub fn next_read(&self, fetch: &Fetch) -> Option<i64> {
        self.next_offset_from(fetch.position).filter(|_| fetch.count < fetch.max_records)
    }

    fn next_offset_from(&self, position: i64) -> Option<i64> {
        if self.locks.len() >= self.policy.max_locks {
            return None;
        }
        let unread = || match self.first_unkeyed() {
            Some(offset) => self.can_restore_keys().then_some(offset),
            None => self.can_admit().then_some(self.end.offset),
        };
        self.records
            .first_available(position.max(self.log_start))
            .or_else(|| unread().filter(|offset| *offset >= position))
    }

    /// An upper bound of the number of records that the fetch takes from its next batch.
    pub fn most_acquirable(&self, fetch: &Fetch) -> usize {
        let remaining = if fetch.strict { fetch.max_records.saturating_sub(fetch.count) } else { usize::MAX };
        remaining.min(self.counts().available)
    }

    /// Locks available records of a batch, and returns their number.
    pub fn acquire(&mut self, fetch: &mut Fetch, batch: &LogBatch<'_>, now: Now) -> usize {
        let mut next = fetch.position.max(batch.base_offset).max(self.log_start);
        fetch.position = fetch.position.max(batch.last_offset + 1);
        if fetch.count >= fetch.max_records || self.locks.len() >= self.policy.max_locks {
            return 0;
        }
        let count_before = fetch.count;
        let lock = Lock {
            holder: fetch.holder.clone(),
            acquisition: fetch.acquisition,
            acquired_ms: now.monotonic_ms,
            duration_ms: fetch.lock_ms,
            deadline_ms: now.monotonic_ms + fetch.lock_ms,
        };
        while let Some(offset) = self.records.first_available(next).filter(|offset| *offset <= batch.last_offset) {
            next = offset + 1;
            let Some(record) = self.records.get(offset).filter(|_| batch.contains(offset)) else { continue };
            fetch.apply_throttle(self.throttle(record.delivery_count, fetch.requested_records));
            // As in Kafka, completing a batch may exceed the lock limit. The excess is bounded.
            let max_locks = if fetch.strict { self.policy.max_locks } else { 2 * self.policy.max_locks };
            if self.locks.len() >= max_locks || (fetch.strict && fetch.count >= fetch.max_records) {
                break;
            }
            let delivery_count = record.delivery_count.saturating_add(1);
            self.records.put(offset, Record { state: State::Acquired, delivery_count, due_ms: 0, ..record });
            self.locks.insert(offset, lock.clone());
            fetch.push(offset, delivery_count);
            self.counters.acquired += 1;
        }
        fetch.count - count_before
    }

    /// The size of the largest fetch for a record whose deliveries have failed `failures` times.
    ///
    /// A record that crashes its consumer fails everything fetched with it. So from half the
    /// delivery limit on, fetches halve, and the last attempt is made alone (KAFKA-17541).
    /// Kafka halves the record's batch instead, which delivers small batches one record at a time.
    fn throttle(&self, failures: i16, requested_records: usize) -> Option<usize> {
        let threshold = ((self.policy.delivery_limit + 1) / 2).max(2);
        let halvings = u32::try_from(failures.checked_sub(threshold)?).ok()? + 1;
        if failures >= self.policy.delivery_limit - 1 {
            return Some(1);
        }
        Some((requested_records.min(self.policy.max_locks) >> halvings).max(1))
    }

    /// Undoes an acquisition whose response was never sent. The delivery does not count.
    pub fn cancel(&mut self, acquisition: u64) {
        for offset in self.locks.remove_if(|lock| lock.acquisition == acquisition) {
            let Some(record) = self.records.get(offset) else { continue };
            self.counters.acquired = self.counters.acquired.saturating_sub(1);
            self.enqueue(offset, Record { delivery_count: record.delivery_count - 1, ..record });
        }
    }

    /// Whether a member holds any lock. Scans the locks.
    pub fn holds_locks(&self, member: &str) -> bool {
        self.locks.values().any(|lock| lock.matches(Claim::Member(member)))
    }
}
