//! What a compacted log must have in common with its uncleaned history.
//!
//! Below the *clean offset*, each key occurs at most once and no record depends on a marker.

use super::history::History;
use super::{LIMITS, VALUE_BYTES_MAX};
use crate::producer_state::{ProducerEntry, ProducerState};
use crate::time_index::CHUNK_BYTES;
use crate::{PartitionLog, ReadLimit};
use rookery_protocol::batch::{Record, RecordBatch, RecordBatchHeader};
use rookery_testing::invariants::Violation;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn ensure(holds: bool, invariant: &'static str, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, what())) }
}

/// All batches, in several reads.
pub(crate) fn read_all(log: &PartitionLog) -> Vec<RecordBatch> {
    let mut batches = Vec::new();
    let mut from = log.offsets().log_start;
    loop {
        let read = log.read(from, i64::MAX, ReadLimit { max_bytes: 150_000, at_least_one: true }).unwrap();
        if read.batches.is_empty() {
            return batches;
        }
        from = read.next_offset;
        batches.extend(read.batches.into_iter().map(|bytes| RecordBatch::parse(bytes).unwrap()));
    }
}

/// Reads the first batches again and again, as many consumers would, so that they are cached.
fn check_cached_read(log: &PartitionLog) -> Result<(), Violation> {
    let from = log.offsets().log_start;
    let limit = ReadLimit { max_bytes: 20_000, at_least_one: true };
    let read = log.read_for_consumer(from, i64::MAX, limit, false).unwrap();
    log.note_served(from..read.next_offset, read.size, i64::MAX);
    let is_current = log.read(from, i64::MAX, limit).unwrap().batches.starts_with(&read.batches);
    ensure(is_current, "cached_read", || format!("the batches from offset {from} on are outdated"))
}

pub(crate) fn records_of(batch: &RecordBatch) -> Vec<Record> {
    batch.records(LIMITS.plain_bytes).unwrap().map(Result::unwrap).collect()
}

pub(super) struct Expected<'a> {
    pub history: &'a History,
    pub high_watermark: i64,
    /// Tombstones and markers below it may be gone.
    pub expiry_end: i64,
}

impl Expected<'_> {
    /// Sizes describe the log after its queued writes, so they are checked only if `is_settled`.
    pub fn check(&self, log: &PartitionLog, is_settled: bool) -> Result<(), Violation> {
        let History { log_start, log_end, .. } = *self.history;
        let batches = read_all(log);
        let end = batches.last().map_or(log_start, RecordBatch::next_offset);
        let offsets = log.offsets();
        let has_same_ends = (offsets.log_start, offsets.log_end, end) == (log_start, log_end, log_end);
        ensure(has_same_ends, "offsets", || format!("{offsets:?}, read to {end}, expected {log_start}..{log_end}"))?;
        let (stable_end, committed) = self.history.committed(self.high_watermark);
        let found = log.last_stable_offset(self.high_watermark);
        ensure(found == stable_end, "stable_offset", || format!("{found} instead of {stable_end}"))?;
        self.check_identity(&batches, stable_end)?;
        self.check_records(log, &self.consume(log, &batches, stable_end)?, &committed)?;
        self.check_replicated_state(log)?;
        check_time_lookups(log, &batches)?;
        check_cached_read(log)?;

        let bytes = batches.iter().map(RecordBatch::size).sum::<usize>() as u64;
        // After a deletion, the size may still count deleted batches of the first time index chunk.
        let slack = if log_start == 0 { 0 } else { CHUNK_BYTES + 4 * VALUE_BYTES_MAX as u64 };
        let size = log.size_bytes();
        ensure(!is_settled || (bytes..=bytes + slack).contains(&size), "size", || format!("{size} instead of {bytes}"))
    }

    /// Compaction keeps each batch's offsets, leader epoch and producer fields, and changes nothing
    /// from the last stable offset on.
    fn check_identity(&self, batches: &[RecordBatch], stable_end: i64) -> Result<(), Violation> {
        let identity = |h: &RecordBatchHeader| {
            (h.base_offset, h.partition_leader_epoch, h.producer_id, h.producer_epoch, h.base_sequence)
        };
        let mut batches = batches.iter().peekable();
        for entry in self.history.batches.iter().filter(|entry| entry.batch.last_offset() >= self.history.log_start) {
            let offset = entry.batch.last_offset();
            let is_allowed = match batches.next_if(|batch| batch.last_offset() == offset) {
                Some(batch) if offset >= stable_end || entry.marker.is_some() => batch.header() == entry.batch.header(),
                Some(batch) => identity(batch.header()) == identity(entry.batch.header()),
                None => offset < stable_end && (entry.marker.is_none() || offset < self.expiry_end),
            };
            ensure(is_allowed, "batch_identity", || format!("the batch that ends at {offset} changed or is missing"))?;
        }
        ensure(batches.peek().is_none(), "batch_identity", || "a batch was never appended".into())
    }

    /// What a `read_committed` consumer gets.
    fn consume(&self, log: &PartitionLog, batches: &[RecordBatch], stable_end: i64) -> Result<Vec<Record>, Violation> {
        let aborted = log.aborted_transactions(self.history.log_start..self.history.log_end).unwrap();
        for entry in &aborted {
            // A consumer drops the producer's records until it reads the marker.
            let has_marker = batches.binary_search_by_key(&entry.marker_offset, RecordBatch::last_offset).is_ok();
            ensure(has_marker, "aborted_index", || format!("{entry:?} has no marker"))?;
        }
        let is_visible = |batch: &&RecordBatch| {
            let header = batch.header();
            let mut own = aborted.iter().filter(|entry| entry.producer_id == header.producer_id);
            let is_aborted = header.is_transactional()
                && own.any(|entry| (entry.first_offset..entry.marker_offset).contains(&header.last_offset()));
            !header.is_control() && !is_aborted && header.last_offset() < stable_end
        };
        let clean_offset = log.compaction_state().clean_offset;
        let mut clean = batches.iter().map(RecordBatch::header).filter(|header| header.last_offset() < clean_offset);
        let needs_marker = clean.find(|header| header.is_transactional() && !header.is_control());
        ensure(needs_marker.is_none(), "clean_offset", || format!("{needs_marker:?} depends on a marker"))?;
        let records = batches.iter().filter(is_visible).flat_map(records_of);
        Ok(records.filter(|record| record.offset >= self.history.log_start).collect())
    }

    fn check_records(&self, log: &PartitionLog, consumed: &[Record], committed: &[&Record]) -> Result<(), Violation> {
        let clean_offset = log.compaction_state().clean_offset;
        let mut clean_keys = BTreeSet::new();
        for record in consumed {
            let offset = record.offset;
            let original = committed.binary_search_by_key(&offset, |record| record.offset);
            ensure(original.is_ok_and(|at| committed[at] == record), "aborted_read", || format!("offset {offset}"))?;
            let is_unique = offset >= clean_offset || clean_keys.insert(record.key.as_deref());
            ensure(is_unique, "clean_offset", || format!("the key of offset {offset} repeats below {clean_offset}"))?;
        }
        let found: BTreeMap<_, _> = consumed.iter().map(|record| (record.key.as_deref(), record.offset)).collect();
        let newest: BTreeMap<_, _> = committed.iter().map(|record| (record.key.as_deref(), record)).collect();
        for (key, record) in newest {
            let has_expired = record.value.is_none() && record.offset < self.expiry_end;
            let found = found.get(&key);
            let is_right = found.map_or(has_expired, |offset| *offset == record.offset);
            ensure(is_right, "newest_value", || format!("key {key:?} is at {found:?}, not at {}", record.offset))?;
        }
        let last = committed.last().map(|record| record.offset);
        ensure(consumed.last().map(|record| record.offset) == last, "last_record", || format!("{last:?} is missing"))
    }

    fn check_replicated_state(&self, log: &PartitionLog) -> Result<(), Violation> {
        let epochs = log.epochs();
        for header in self.history.batches.iter().map(|entry| entry.batch.header()) {
            let epoch = epochs.epoch_of(header.base_offset).map(|epoch| epoch.0);
            let is_right = header.base_offset < self.history.log_start || epoch == Some(header.partition_leader_epoch);
            ensure(is_right, "leader_epochs", || format!("offset {} is in epoch {epoch:?}", header.base_offset))?;
        }
        let summary = |state: &ProducerState| -> Vec<_> {
            let batches = |entry: &ProducerEntry| -> Vec<_> {
                entry.batches.iter().map(|batch| (batch.first_sequence, batch.last_offset)).collect()
            };
            state.producers().iter().map(|(id, entry)| (*id, entry.epoch, batches(entry))).collect()
        };
        let found = summary(&log.producers());
        let expected = summary(&self.history.producers);
        ensure(found == expected, "producers", || format!("{found:?} instead of {expected:?}"))
    }
}

fn check_time_lookups(log: &PartitionLog, batches: &[RecordBatch]) -> Result<(), Violation> {
    let with_records = || batches.iter().filter(|batch| batch.header().records_count > 0);
    let timestamps = || with_records().map(|batch| batch.header().max_timestamp);
    let first_at = |ms| with_records().find(|batch| batch.header().max_timestamp >= ms).map(RecordBatch::bytes);
    let latest = log.find_batch_of_max_timestamp(i64::MAX).unwrap();
    ensure(latest.as_ref() == timestamps().max().and_then(first_at), "time_index", || "the largest timestamp".into())?;
    let ms = timestamps().nth(batches.len() / 2).unwrap_or(0);
    let found = log.find_batch_by_timestamp(ms, 0..i64::MAX).unwrap();
    ensure(found.as_ref() == first_at(ms), "time_index", || format!("timestamp {ms}"))
}
