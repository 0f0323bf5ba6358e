//! Updates a share-partition from the log's batches: which records exist, and their keys and
//! delays. Keys are not stored, so after a load they are *restored* by reading the log again.

use super::records::{Outcome, Record, State};
use super::{DUE_MALFORMED, DUE_MS_MAX, LogBatch, Now, RecordInfo, SharePartition};
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::StateEnd;
use rookery_raft::ids::LeaderEpoch;
use std::ops::Range;

/// This many keys are restored even without memory, or a full share-partition could not drain.
const RESTORED_KEYS_MIN: usize = 1024;

impl LogBatch<'_> {
    /// Whether some offset of the batch has no record to deliver.
    fn has_gaps(&self) -> bool {
        i64::from(self.record_count) <= self.last_offset - self.base_offset
    }

    /// Whether the batch is known to have a record at one of its offsets.
    pub(super) fn contains(&self, offset: i64) -> bool {
        !self.has_gaps() || find(self.decoded(), offset).is_some()
    }

    fn decoded(&self) -> &[RecordInfo] {
        self.records.filter(|_| self.record_count > 0).unwrap_or_default()
    }

    fn end_at(&self, offset: i64) -> StateEnd {
        StateEnd { offset, epoch: (self.leader_epoch >= 0).then_some(LeaderEpoch(self.leader_epoch)) }
    }
}

fn find(records: &[RecordInfo], offset: i64) -> Option<&RecordInfo> {
    records.get(records.binary_search_by_key(&offset, |record| record.offset).ok()?)
}

impl SharePartition {
    /// Whether the caller must decode the batch and set [`LogBatch::records`].
    pub fn needs_records(&self, batch: &LogBatch<'_>) -> bool {
        let reads_records = self.policy.key_ordering || self.policy.header_delays;
        let first_unread = self.first_unkeyed().unwrap_or(self.end.offset);
        batch.record_count > 0 && (batch.has_gaps() || (reads_records && first_unread <= batch.last_offset))
    }

    /// Takes in the first batch that a read at `from` returns. Repeating a batch is harmless.
    /// Does nothing if the batch lacks records that it [needs](Self::needs_records).
    pub fn observe(&mut self, from: i64, batch: &LogBatch<'_>, now: Now) {
        if batch.records.is_none() && self.needs_records(batch) {
            return;
        }
        let covered = from.min(batch.base_offset)..batch.last_offset + 1;
        let unkeyed = self.first_unkeyed().filter(|first| covered.contains(first) && self.can_restore_keys());
        // Searching a compacted batch at each delivery would cost as much as decoding it.
        let searches_batch = batch.has_gaps() && (unkeyed.is_some() || !batch.contains(from));
        let gaps_end = if searches_batch { covered.end } else { batch.base_offset };
        if self.finish_missing(covered.start..gaps_end, batch.decoded()) < gaps_end {
            return;
        }
        if let Some(first) = unkeyed {
            self.restore_keys(first..covered.end, batch.decoded());
        }
        let is_next = covered.contains(&self.end.offset) || (mutation!(SkipUnreadRecords) && from > self.end.offset);
        if is_next && self.first_unkeyed().is_none() && self.can_admit() {
            self.unkeyed_from = None;
            self.admit_batch(batch, now);
        }
    }

    /// The first record whose key must still be read.
    pub(super) fn first_unkeyed(&self) -> Option<i64> {
        self.records.starting_at(self.unkeyed_from?.max(self.log_start)).next().map(|(offset, _)| offset)
    }

    /// Whether more keys may be read. The memory limit does not apply while all records wait and
    /// one is due: no delivery would free memory before a delay ends.
    pub(super) fn can_restore_keys(&self) -> bool {
        let counts = self.counts();
        let waiting = counts.blocked + counts.delayed + counts.backing_off + counts.archiving;
        let is_stuck = counts.blocked > 0 && waiting == self.records.len();
        is_stuck || self.records.keyed() < RESTORED_KEYS_MIN || self.memory_bytes() < self.memory_limit
    }

    /// Whether a later fetch will probably read the batch. Delayed and blocked records count only
    /// if it `has_delivered`, because a fetch can pass thousands of such batches.
    pub fn will_reread(&self, batch: &LogBatch<'_>, has_delivered: bool) -> bool {
        let offsets = batch.base_offset..batch.last_offset + 1;
        let is_next =
            |state| state == State::Available || (has_delivered && matches!(state, State::Delayed | State::Blocked));
        offsets.contains(&self.end.offset) || self.records.select(offsets, is_next).next().is_some()
    }

    /// Whether the end offset may advance.
    pub(super) fn can_admit(&self) -> bool {
        self.end_due_ms.is_none() && self.reached_limit().is_none() && self.writes.can_raise_end()
    }

    /// Finishes the records in `offsets` that await delivery and are not in `present`. Returns the
    /// end of `offsets`, or the offset at which the next write was full.
    pub(super) fn finish_missing(&mut self, mut offsets: Range<i64>, present: &[RecordInfo]) -> i64 {
        while let Some(chunk) = self.records.next_chunk(&mut offsets) {
            for (offset, record) in chunk {
                let waits =
                    matches!(record.state, State::Available | State::Delayed | State::BackingOff | State::Blocked);
                if waits && find(present, offset).is_none() {
                    if self.writes.is_full() {
                        return offset;
                    }
                    self.counters.removed += 1;
                    self.begin_transition(offset, record, Outcome::Finish);
                }
            }
        }
        offsets.end
    }

    /// Raises the end over offsets that have no record.
    pub(super) fn skip_to(&mut self, end: StateEnd) {
        if end.offset > self.end.offset {
            self.writes.add_gap(self.end.offset..end.offset);
            self.end = end;
        }
    }

    /// Sets the keys of the records in `offsets`. Keys are restored in offset order, so a record
    /// can be delivered as soon as its own is known.
    fn restore_keys(&mut self, offsets: Range<i64>, decoded: &[RecordInfo]) {
        self.unkeyed_from = Some(offsets.end);
        self.change_each(offsets, |this, offset, mut record| {
            record.key = find(decoded, offset).and_then(|info| info.key).filter(|_| !record.redriven);
            match record.state {
                State::Blocked => this.enqueue(offset, record),
                _ => this.records.put(offset, record),
            }
        });
        self.has_key_overdraft |= self.records.keyed() > RESTORED_KEYS_MIN && self.memory_bytes() > self.memory_limit;
    }

    /// Whether keys were restored beyond the memory limit since the last call.
    pub(crate) fn take_key_overdraft(&mut self) -> bool {
        std::mem::take(&mut self.has_key_overdraft)
    }

    /// Adds the batch's records from the end offset on, as far as the limits allow.
    fn admit_batch(&mut self, batch: &LogBatch<'_>, now: Now) {
        let is_delayed = self.policy.delivery_delay_ms > 0 && batch.record_count > 0 && !mutation!(IgnoreGroupDelay);
        let due_ms = if is_delayed { batch.max_timestamp.saturating_add(self.policy.delivery_delay_ms) } else { 0 };
        // The batch waits in the log, at no cost. One with a future timestamp would hold back the
        // later batches for longer than the delay, so its records wait individually.
        if due_ms > now.wall_ms && batch.max_timestamp <= now.wall_ms {
            self.end_due_ms = Some(due_ms);
            return;
        }
        let first = self.end.offset.max(batch.base_offset);
        let admit = |info| self.admit_record(batch, info, due_ms, now);
        let is_complete = if batch.records.is_none() && batch.record_count > 0 {
            (first..=batch.last_offset).map(|offset| RecordInfo::new(offset, None, [])).all(admit)
        } else {
            let decoded = batch.decoded();
            decoded[decoded.partition_point(|info| info.offset < first)..].iter().copied().all(admit)
        };
        if is_complete {
            self.skip_to(batch.end_at(batch.last_offset + 1));
        }
    }

    /// Adds one record and moves the end offset past it. Returns `false` if a limit is reached.
    fn admit_record(&mut self, batch: &LogBatch<'_>, info: RecordInfo, due_ms: i64, now: Now) -> bool {
        if !self.can_admit() {
            return false;
        }
        self.skip_to(batch.end_at(info.offset));
        self.end = batch.end_at(info.offset + 1);
        let mut record = Record { key: info.key.filter(|_| self.policy.key_ordering), ..Record::NEW };
        let header_ms = if self.policy.header_delays { info.deliver_at_ms } else { Some(0) };
        self.counters.malformed_delays += u64::from(header_ms.is_none());
        let due_ms = header_ms.map_or(DUE_MALFORMED, |header_ms| header_ms.max(due_ms).min(DUE_MS_MAX));
        if due_ms > now.wall_ms {
            // Stored, so that the next leader does not have to read the delayed records.
            record.due_ms = due_ms;
            self.writes.add_record(info.offset);
        }
        self.schedule(info.offset, record, now);
        true
    }
}
