//! Tests when the log cleaner runs and what it spares, and the failures that
//! `storage::compaction_model` does not inject.
//!
//! The *head* is the newest records, which are not cleaned, like Kafka's active segment. Tombstones
//! and markers may be removed only below the *horizon*. The *basis* is the offset below which
//! records may have caused the removal of others. A *pass* cleans one log, in *steps*.

use super::*;
use crate::compaction_model::{EAGER, LIMITS, PARTITION, as_leader, memory_store, open_log, read_all, records_of};
use crate::{LogStore, MemoryStore};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_protocol::batch::{RecordBatchBuilder, TransactionMarker};
use rookery_protocol::compression::{Compression, DecompressionLimits};
use rookery_testing::{every_seed, seeds};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Keeps all records in the head of the log, which the cleaner does not compact.
const LAZY: CleanerPolicy = CleanerPolicy { segment_bytes: 1 << 30, segment_ms: i64::MAX, ..EAGER };

struct Fixture {
    store: Arc<MemoryStore>,
    log: Arc<PartitionLog>,
    policy: CleanerPolicy,
    map_bytes: usize,
    now_ms: i64,
}

impl Fixture {
    fn new(policy: CleanerPolicy) -> Self {
        let store = memory_store();
        Self { log: open_log(store.clone(), 0), store, policy, map_bytes: 1 << 20, now_ms: 1_000_000 }
    }

    fn restart(&mut self) {
        self.store.reopen().unwrap();
        self.log = open_log(self.store.clone(), self.now_ms);
    }

    fn append(&self, builder: RecordBatchBuilder) {
        self.log.append_as_leader(builder.build().unwrap().into_bytes(), as_leader(0, self.now_ms)).unwrap();
        self.store.commit();
    }

    /// One batch with a record for each letter. A capital is a tombstone, and `-` has no key.
    fn put_at(&self, keys: &str, timestamp: i64) {
        let mut builder = RecordBatchBuilder::new();
        for letter in keys.bytes() {
            let key = [letter.to_ascii_lowercase()];
            let value = (!letter.is_ascii_uppercase()).then_some(&[0; 10_000][..]);
            builder.push(timestamp, (letter != b'-').then_some(&key[..]), value, &[]);
        }
        self.append(builder);
    }

    fn put(&self, keys: &str) {
        self.put_at(keys, self.now_ms);
    }

    /// A record without a key and one with `key`, compressed better than the cleaner does it.
    fn put_growing(&self, key: u8) {
        let value: Vec<u8> = (0..4000_u64).map(|n| (n.pow(5) % 65_537 % 2) as u8).collect();
        let mut builder = RecordBatchBuilder::new();
        builder.push(1, None, None, &[]).push(1, Some(&[key]), Some(&value), &[]);
        let batch = builder.build().unwrap().repack(Compression::Zstd, Some(19), 1 << 20).unwrap();
        self.log.append_as_leader(batch.into_bytes(), as_leader(0, self.now_ms)).unwrap();
        self.store.commit();
    }

    fn bounds(&self) -> CleanerBounds {
        let end = self.log.offsets().log_end;
        CleanerBounds { high_watermark: end, last_stable_offset: end }
    }

    fn backlog(&self) -> CleanerBacklog {
        self.log.cleaner_backlog(&self.policy, self.bounds(), self.now_ms).unwrap()
    }

    fn begin(&self) -> CleanerPass {
        self.log.begin_cleaning(&self.policy, self.bounds(), self.map_bytes, self.now_ms).unwrap().unwrap()
    }

    fn finish(&self, pass: &mut CleanerPass) -> Result<(), CleanerError> {
        while !pass.step(0, LIMITS, self.now_ms)?.is_done {
            self.store.commit();
        }
        Ok(())
    }

    /// Runs the passes that are due, and returns the offsets of the records that are left.
    fn clean(&self) -> Vec<i64> {
        self.run_due_passes();
        read_all(&self.log).iter().flat_map(records_of).map(|record| record.offset).collect()
    }

    fn set_horizon(&self, horizon: i64) {
        self.log.update_compaction_state(|state, _| state.horizon = horizon).unwrap();
        self.log.start_delete_retention(&self.policy, self.now_ms).unwrap();
        self.store.commit();
    }

    /// Cleans the log, and lets all its tombstones and markers expire.
    fn expire(&mut self) {
        self.run_due_passes();
        self.set_horizon(self.log.offsets().log_end);
        self.now_ms += self.policy.delete_retention_ms;
    }

    fn run_due_passes(&self) {
        for _ in 0..20 {
            if !self.backlog().is_due {
                return;
            }
            self.finish(&mut self.begin()).unwrap();
        }
        panic!("the log stays due");
    }
}

#[test]
fn a_pass_is_due_above_the_dirty_ratio_and_polling_below_it_reads_nothing() {
    let f = Fixture::new(CleanerPolicy { min_dirty_ratio: 0.5, ..EAGER });
    f.put("ab-ca");
    assert_eq!(f.clean(), [1, 3, 4]);
    f.put("ab");
    assert!((0.39..0.41).contains(&f.backlog().dirty_ratio));
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    f.store.before_each_read(move || _ = counter.fetch_add(1, Ordering::Relaxed));
    assert!(!f.backlog().is_due);
    assert_eq!(reads.load(Ordering::Relaxed), 0);
    f.put("ab");
    assert_eq!(f.clean(), [3, 7, 8]);
}

#[test]
fn a_record_stays_for_segment_ms_after_its_arrival_whatever_its_timestamp() {
    for timestamp in [-1, 1, 1_000_000, i64::MAX] {
        let mut f = Fixture::new(CleanerPolicy { segment_ms: 5000, ..LAZY });
        f.put_at("aa", timestamp);
        f.now_ms += 4000;
        f.put("aa");
        f.now_ms += 999;
        assert_eq!(f.clean(), [0, 1, 2, 3], "{timestamp}");
        f.now_ms += 1;
        assert_eq!(f.clean(), [1, 2, 3], "{timestamp}");
    }
}

#[test]
fn the_maximum_lag_starts_a_pass_that_spares_its_second_half() {
    for timestamp in [-1, 1, 1_000_000, i64::MAX] {
        let mut f = Fixture::new(CleanerPolicy { max_lag_ms: 4000, min_dirty_ratio: 1.0, ..LAZY });
        f.put_at("aa", timestamp);
        for pause_ms in [2000, 1000] {
            f.now_ms += pause_ms;
            f.put("aa");
        }
        f.now_ms += 999;
        assert_eq!(f.clean().len(), 6, "{timestamp}");
        f.now_ms += 1;
        assert_eq!(f.clean(), [3, 4, 5], "{timestamp}");
        f.now_ms += 3000;
        assert_eq!(f.clean(), [5], "{timestamp}");
    }
}

#[test]
fn after_a_restart_segment_ms_counts_between_timestamps_and_the_maximum_lag_from_them() {
    let by_segment = CleanerPolicy { segment_ms: 16_000, ..LAZY };
    let by_lag = CleanerPolicy { max_lag_ms: 16_000, ..LAZY };
    for (policy, timestamps, left) in [
        (by_segment, [1, 16_000], &[0, 1, 2, 3][..]),
        (by_segment, [1, 16_001], &[1, 2, 3]),
        (by_segment, [999_000, i64::MAX], &[0, 1, 2, 3]),
        (by_segment, [i64::MAX, 1], &[0, 1, 2, 3]),
        (by_lag, [985_000, 985_000], &[0, 1, 2, 3]),
        (by_lag, [984_000, 999_000], &[1, 2, 3]),
    ] {
        let mut f = Fixture::new(policy);
        timestamps.into_iter().for_each(|timestamp| f.put_at("aa", timestamp));
        assert_eq!(f.clean().len(), 4);
        f.restart();
        assert_eq!(f.clean(), left, "{timestamps:?}");
        f.now_ms += 16_000;
        assert_eq!(f.clean(), [3], "{timestamps:?}");
    }
}

#[test]
fn after_a_restart_a_backfill_stays_for_segment_ms_from_its_stored_append_time() {
    let mut f = Fixture::new(CleanerPolicy { segment_ms: 160_000, ..LAZY });
    f.log.store_append_times();
    f.put_at("aa", 1);
    f.now_ms += 100_000;
    f.put_at("aa", 2);
    f.put_at("aa", 900_000);
    f.restart();
    assert_eq!(f.clean().len(), 6);
    f.now_ms += 60_000;
    assert_eq!(f.clean(), [1, 2, 3, 4, 5]);
}

#[test]
fn polling_a_log_that_is_mostly_head_reads_nothing() {
    let mut f = Fixture::new(CleanerPolicy { segment_ms: 160_000, min_dirty_ratio: 0.5, ..LAZY });
    f.put_at("abc", 1);
    f.put_at("a", 200_000);
    f.restart();
    assert_eq!(f.clean(), [0, 1, 2, 3]);
    f.put("aaaaaaaa");
    f.restart();
    assert!((0.24..0.26).contains(&f.backlog().dirty_ratio));
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    f.store.before_each_read(move || _ = counter.fetch_add(1, Ordering::Relaxed));
    f.now_ms += 1000;
    assert!(!f.backlog().is_due);
    assert_eq!(reads.load(Ordering::Relaxed), 0);
}

#[test]
fn the_head_keeps_segment_bytes_and_little_more_through_passes_and_restarts() {
    const HEAD_RECORDS: i64 = 30;
    every_seed(seeds(10, 5), |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let mut f = Fixture::new(CleanerPolicy { segment_bytes: HEAD_RECORDS as u64 * 10_000, ..LAZY });
        for _ in 0..100 {
            f.put(&"aba"[..random.random_range(1..=3)]);
            match random.random_range(0..8) {
                0 => f.restart(),
                1 if f.backlog().is_due => {
                    let mut cancelled = f.begin();
                    for _ in 0..random.random_range(0..12) {
                        cancelled.step(0, LIMITS, f.now_ms).unwrap();
                        f.store.commit();
                    }
                }
                2 | 3 => {
                    let left = f.clean();
                    let end = f.log.offsets().log_end;
                    assert!(left.ends_with(&Vec::from_iter((end - HEAD_RECORDS).max(0)..end)), "{left:?}");
                    assert!(left.len() as i64 <= HEAD_RECORDS + 12, "{left:?}");
                }
                _ => {}
            }
        }
        Ok(())
    });
}

#[test]
fn a_pass_for_expired_tombstones_leaves_the_head_alone() {
    let mut f = Fixture::new(EAGER);
    f.put("Ab");
    f.expire();
    f.policy = LAZY;
    f.put("bb");
    assert_eq!(f.clean(), [1, 2, 3]);
}

#[test]
fn the_head_begins_after_the_batch_that_holds_the_clean_offset_of_a_peer() {
    for peer_clean_offset in [1, 2] {
        let f = Fixture::new(CleanerPolicy { peer_clean_offset, ..LAZY });
        f.put("aa");
        f.put("aa");
        f.finish(&mut f.begin()).unwrap();
        assert_eq!((f.clean(), f.log.compaction_state().clean_offset), (vec![1, 2, 3], 2));
    }
}

#[test]
fn the_minimum_lag_counts_from_the_timestamp_or_else_from_the_arrival() {
    let mut f = Fixture::new(CleanerPolicy { min_lag_ms: 10_000, ..EAGER });
    f.put_at("aa", f.now_ms - 10_000);
    f.put_at("a", f.now_ms - 9999);
    f.put_at("a", -1);
    f.put_at("a", i64::MAX);
    assert_eq!(f.clean(), [1, 2, 3, 4]);
    f.now_ms += 9999;
    assert_eq!(f.clean(), [2, 3, 4]);
    f.now_ms += 1;
    assert_eq!(f.clean(), [4]);
}

#[test]
fn the_retention_of_a_tombstone_starts_at_the_horizon_and_runs_across_a_restart() {
    let mut f = Fixture::new(EAGER);
    f.put_at("aAb", 1);
    f.clean();
    f.set_horizon(3);
    f.set_horizon(1);
    f.now_ms += EAGER.delete_retention_ms;
    assert_eq!((f.clean(), f.backlog().awaited_horizon), (vec![1, 2], Some(3)));
    f.set_horizon(3);
    f.now_ms += EAGER.delete_retention_ms - 1;
    f.restart();
    assert_eq!((f.clean(), f.backlog().awaited_horizon), (vec![1, 2], None));
    f.now_ms += 1;
    assert_eq!(f.clean(), [2]);
}

#[test]
fn the_last_record_stays_until_a_later_one_is_cleaned() {
    for keys in ["aBC", "aB-"] {
        let mut f = Fixture::new(EAGER);
        f.put(keys);
        f.expire();
        assert_eq!(f.clean(), [0, 2]);
        f.put("d");
        assert_eq!(f.clean(), [0, 3]);
    }
}

#[test]
fn markers_and_aborted_records_do_not_replace_the_last_record() {
    let mut f = Fixture::new(EAGER);
    f.put("A");
    f.put("B");
    for sequence in 0..20 {
        let mut aborted = RecordBatchBuilder::new().producer(1, 0, sequence).transactional(true);
        aborted.push(1, Some(b"b"), Some(b"aborted"), &[]);
        f.append(aborted);
        let marker = TransactionMarker::new(1, 0, 0, false).to_batch(1);
        f.log.append_as_leader(marker.into_bytes(), as_leader(0, f.now_ms)).unwrap();
        f.store.commit();
        f.expire();
        assert_eq!(f.clean(), [1, f.log.offsets().log_end - 1], "the tombstone and the last marker");
    }
}

#[test]
fn the_search_for_the_last_record_reads_only_the_end_of_the_log() {
    let mut f = Fixture::new(EAGER);
    "AbcdefghijklmnopqrstuvwxyZ".chars().for_each(|key| f.put(&key.to_string()));
    f.expire();
    let mut pass = f.begin();
    let mut read_bytes = 0;
    while !matches!(pass.phase, pass::Phase::Rewriting(_)) {
        read_bytes += pass.step(0, LIMITS, f.now_ms).unwrap().read_bytes;
    }
    assert_eq!(pass.filter.last_record_batch, Some(25));
    assert!(read_bytes < f.log.size_bytes() / 3);
}

#[test]
fn a_batch_with_more_keys_than_the_map_takes_several_passes() {
    let f = Fixture { map_bytes: 72, ..Fixture::new(EAGER) };
    f.put("abcdeabcde");
    f.finish(&mut f.begin()).unwrap();
    assert_eq!(f.log.compaction_state().clean_offset, 2);
    assert_eq!(f.clean(), [5, 6, 7, 8, 9]);
}

#[test]
fn the_time_index_shrinks_with_the_log_and_retention_sees_only_the_survivors() {
    let f = Fixture::new(EAGER);
    f.put_at("z", 1000);
    for _ in 0..10 {
        (0..5).for_each(|_| f.put("aaaa"));
        f.clean();
    }
    assert_eq!(f.log.index_entries(0..i64::MAX, 100).unwrap().len(), 1);
    assert!((20_000..21_000).contains(&f.log.size_bytes()));
    assert_eq!(f.log.retention_candidate(f.now_ms, -1, 30_000, 201), Ok(None));
    assert_eq!(f.log.retention_candidate(f.now_ms + 300_000, 400_000, -1, 201), Ok(Some(1)));
    assert_eq!(f.log.retention_candidate(f.now_ms + 500_000, 400_000, -1, 201), Ok(Some(201)));
}

#[test]
fn a_future_timestamp_that_compaction_removes_no_longer_blocks_retention() {
    let f = Fixture::new(EAGER);
    f.put_at("a", i64::MAX);
    f.put("a");
    let candidate = || f.log.retention_candidate(f.now_ms + 500_000, 400_000, -1, 2).unwrap();
    let mut pass = f.begin();
    let mut is_done = false;
    while !is_done {
        is_done = pass.step(1 << 20, LIMITS, f.now_ms).unwrap().is_done;
        // While the step is queued, this reads the batch that it removes.
        candidate();
        f.store.commit();
    }
    assert_eq!(candidate(), Some(2));
}

#[test]
fn a_damaged_batch_stops_the_pass_and_is_noted_for_repair() {
    let f = Fixture::new(EAGER);
    f.put("a");
    f.clean();
    f.put("A");
    f.store.corrupt(PARTITION, 0, 100);
    assert!(matches!(f.finish(&mut f.begin()), Err(CleanerError::Storage(StorageError::Corrupt(_)))));
    assert_eq!((f.log.damaged().len(), f.log.compaction_state().clean_offset), (1, 1));
}

#[test]
fn a_malformed_batch_supersedes_nothing_and_keeps_later_tombstones_until_it_is_deleted() {
    let mut builder = RecordBatchBuilder::new();
    builder.push(1, Some(b"a"), None, &[]).push(1, Some(b"b"), Some(b"value"), &[]);
    let batch = builder.build().unwrap();
    let mut malformed = [&batch.bytes()[..], b"trailing"].concat();
    let mut header = *batch.header();
    header.seal(&mut malformed).unwrap();
    // The small map fills up inside the malformed batch.
    for map_bytes in [1 << 20, 72] {
        let mut f = Fixture { map_bytes, ..Fixture::new(EAGER) };
        f.put("aaZ");
        f.log.append_as_leader(malformed.clone().into(), as_leader(0, f.now_ms)).unwrap();
        f.put("bBcc");
        f.expire();
        f.run_due_passes();
        let mut batches = read_all(&f.log);
        assert_eq!(batches.remove(1).header().crc, header.crc);
        assert_eq!(Vec::from_iter(batches.iter().flat_map(records_of).map(|record| record.offset)), [1, 6, 8]);

        f.log.advance_log_start(5, Default::default()).unwrap();
        f.put("c");
        assert_eq!(f.clean(), [9]);
    }
}

#[test]
fn a_step_can_be_retried_with_higher_limits_and_after_a_full_queue() {
    let f = Fixture::new(EAGER);
    let mut builder = RecordBatchBuilder::new().compression(Compression::Zstd);
    builder.push(1, Some(b"a"), Some(&[0; 5000]), &[]).push(1, Some(b"a"), Some(b""), &[]);
    f.append(builder);
    let mut pass = f.begin();
    assert!(pass.step(0, DecompressionLimits::of(100), f.now_ms).unwrap_err().is_beyond_limit());
    f.store.set_queued_bytes_max(0);
    assert!(matches!(f.finish(&mut pass), Err(CleanerError::Storage(StorageError::QueueFull { .. }))));
    f.store.set_queued_bytes_max(usize::MAX);
    f.finish(&mut pass).unwrap();
    assert!(!f.backlog().is_due);
    assert_eq!(f.clean(), [1]);
}

#[test]
fn the_clean_offset_is_reported_only_after_an_fsync_even_under_durability_os() {
    let f = Fixture::new(EAGER);
    f.log.set_durability(Durability::Os).unwrap();
    f.put("aa");
    let mut older = f.begin();
    let mut pass = f.begin();
    assert!(matches!(f.finish(&mut older), Err(CleanerError::Superseded)));
    f.store.commit();
    for _ in 0..5 {
        assert!(!pass.step(0, LIMITS, f.now_ms).unwrap().is_done);
        f.store.write();
    }
    assert_eq!((f.log.compaction_state().clean_offset, f.log.cleaner_rewrites()), (0, 1));
    f.store.commit();
    assert_eq!((f.log.compaction_state().clean_offset, f.log.cleaner_rewrites()), (2, 2));
}

#[test]
fn a_step_ends_early_if_its_batches_grow_when_they_are_compressed_again() {
    let f = Fixture::new(EAGER);
    (0..60).for_each(|key| f.put_growing(key));
    let whole_log = f.log.size_bytes() as usize;
    let mut pass = f.begin();
    let [_mapped, rewritten] = [(); 2].map(|()| pass.step(whole_log, LIMITS, f.now_ms).unwrap());
    assert!((1..60).contains(&rewritten.removed_records), "{rewritten:?}");
    f.finish(&mut pass).unwrap();
    assert_eq!(f.clean(), Vec::from_iter((1..120).step_by(2)));
}

#[test]
fn a_batch_never_grows_too_large_to_replicate() {
    let f = Fixture::new(CleanerPolicy { batch_bytes_max: 100, ..EAGER });
    f.put("aa");
    assert_eq!(f.clean(), [1], "a batch above the limit may shrink");
    f.put_growing(b'b');
    let before = read_all(&f.log);
    assert!(matches!(f.finish(&mut f.begin()), Err(CleanerError::Grown { offset: 2, .. })));
    f.store.commit();
    assert_eq!((read_all(&f.log), f.log.compaction_state().clean_offset), (before, 2));
}

#[test]
fn the_minimum_lag_takes_precedence_over_a_lower_maximum() {
    let mut f = Fixture::new(CleanerPolicy { min_lag_ms: 10_000, max_lag_ms: 1, ..EAGER });
    f.put("aa");
    f.now_ms += 9999;
    assert_eq!(f.clean(), [0, 1]);
    f.now_ms += 1;
    assert_eq!(f.clean(), [1]);
}

#[test]
fn a_batch_that_expands_enormously_ends_its_step() {
    let f = Fixture::new(EAGER);
    for _ in 0..3 {
        let mut builder = RecordBatchBuilder::new().compression(Compression::Zstd);
        builder.push(1, Some(b"a"), Some(&vec![0; 300_000]), &[]);
        f.append(builder);
    }
    let mut pass = f.begin();
    let removed = [(); 6].map(|()| {
        let step = pass.step(1 << 20, LIMITS, f.now_ms).unwrap();
        f.store.commit();
        step.removed_records
    });
    assert_eq!(removed, [0, 0, 0, 1, 1, 0]);
    let left = Vec::from_iter(read_all(&f.log).iter().map(|batch| (batch.base_offset(), batch.header().records_count)));
    assert_eq!(left, [(0, 0), (2, 1)], "the first batch of the epoch stays");
    assert_eq!(f.log.compaction_state().clean_offset, 3);
}

#[test]
fn a_pass_runs_up_to_the_remote_end_although_all_snapshots_are_later() {
    let f = Fixture::new(EAGER);
    (0..3).for_each(|_| f.put("a"));
    f.log.checkpoint(3).unwrap();
    let bounds = CleanerBounds { high_watermark: 2, last_stable_offset: 2 };
    f.finish(&mut f.log.begin_cleaning(&f.policy, bounds, f.map_bytes, f.now_ms).unwrap().unwrap()).unwrap();
    assert_eq!((f.log.compaction_state().clean_offset, f.log.cleaner_basis()), (2, 2));
}

#[test]
fn a_pause_stops_the_cleaner_until_it_is_dropped() {
    let f = Fixture::new(EAGER);
    f.put("aa");
    let mut pass = f.begin();
    let pause = f.log.pause_cleaner();
    assert!(matches!(f.finish(&mut pass), Err(CleanerError::Superseded)));
    assert!(f.log.begin_cleaning(&f.policy, f.bounds(), f.map_bytes, f.now_ms).unwrap().is_none());
    drop(pause);
    assert_eq!(f.clean(), [1]);
}

#[test]
fn a_download_has_the_horizon_and_basis_of_the_exported_batches() {
    let f = Fixture::new(EAGER);
    f.put("aab");
    f.clean();
    let first = f.log.export(0, 3, usize::MAX, None).unwrap().unwrap();
    f.set_horizon(3);
    f.put("c");
    let last = f.log.export(3, 4, usize::MAX, Some(&first.checkpoint)).unwrap().unwrap();

    let copy = Fixture::new(EAGER).log;
    copy.begin_download(0, &last.checkpoint, copy.end()).unwrap();
    assert!(!copy.holds_basis());
    for range in [&first, &last] {
        assert_eq!(copy.append_as_follower(range.batches.concat().into(), copy.end(), 0), Ok(range.checkpoint.end()));
    }
    assert_eq!(copy.compaction_state(), CompactionState { basis_offset: 3, ..CompactionState::default() });
    assert_eq!(copy.size_bytes(), f.log.size_bytes());
}

#[test]
fn an_export_fails_if_the_cleaner_rewrites_its_batches_meanwhile() {
    let f = Fixture::new(EAGER);
    (0..3).for_each(|_| f.put("a"));
    let f = Fixture { log: open_log(f.store.clone(), 0), ..f };
    let log = f.log.clone();
    let mut pass = f.begin();
    f.store.clone().before_next_read(move || f.finish(&mut pass).unwrap());
    assert_eq!(log.export(0, 3, usize::MAX, None), Err(StorageError::Truncated { new_end: 3 }));
    assert_eq!(log.export(0, 3, usize::MAX, None).unwrap().unwrap().checkpoint.compaction.basis_offset, 3);
}
