//! Tests retention by time: quiet logs, the minimum time in storage, and batches of older releases.
//!
//! A *chunk* is the batches under one entry of the time index, about 64 KiB.

use super::super::batch_header::testing::TestBatch;
use super::super::log_store::LocalPartitionId;
use super::tests::{Rig, append_options, rig_with};
use super::*;
use rookery_protocol::batch::{RecordBatchBuilder, RecordBatchHeader};

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
/// The wall clock at the start of each test.
const T0: i64 = 1000 * HOUR;

fn batch(timestamp: i64, payload: usize) -> Bytes {
    TestBatch { timestamp, payload: vec![0; payload], ..TestBatch::default() }.build()
}

impl Rig {
    fn store_at(&self, now_ms: i64, batch: Bytes) {
        self.log.append_as_leader(batch, append_options(TimestampType::CreateTime, now_ms)).unwrap();
        self.store.commit();
    }

    /// Applies retention until it deletes nothing, and returns the log start offset.
    fn retain(&self, now_ms: i64, retention_ms: i64) -> i64 {
        while let Some(start) = self.log.retention_candidate(now_ms, retention_ms, -1, i64::MAX).unwrap() {
            self.log.advance_log_start(start, Default::default()).unwrap();
            self.store.commit();
        }
        self.log.offsets().log_start
    }
}

#[test]
fn a_trickle_of_records_expires_one_by_one_also_after_restarts() {
    // The larger batches close a chunk now and then.
    for payload in [10, 9000] {
        let mut rig = rig_with(0);
        for hour in 0..30 {
            let now_ms = T0 + hour * HOUR;
            rig.store_at(now_ms, batch(now_ms, payload));
            if hour % 7 == 0 {
                rig = rig.restarted(now_ms);
            }
            assert_eq!(rig.retain(now_ms + 6 * MINUTE, 3 * HOUR), (hour - 2).max(0), "hour {hour}");
        }
    }
}

#[test]
fn a_check_reads_no_batch_until_the_first_one_is_overdue() {
    let rig = rig_with(0);
    for minute in 0..3 {
        rig.store_at(T0 + minute * MINUTE, batch(T0 + minute * MINUTE, 10));
    }
    rig.store.set_reads_left(Some(1));
    for minute in 3..=61 {
        assert_eq!(rig.retain(T0 + minute * MINUTE, HOUR), 0);
    }
    rig.store.set_reads_left(None);
    assert_eq!(rig.retain(T0 + 61 * MINUTE + 1, HOUR), 2);
}

#[test]
fn single_batches_go_only_below_the_high_watermark_and_a_batch_that_stays() {
    let rig = rig_with(0);
    for timestamp in [1, 2, 3, T0 + HOUR, 4] {
        rig.store_at(T0, batch(timestamp, 10));
    }
    let candidate = |high_watermark| rig.log.retention_candidate(T0 + HOUR, MINUTE, -1, high_watermark).unwrap();
    assert_eq!([0, 2, 5].map(candidate), [None, Some(2), Some(3)]);
}

#[test]
fn a_batch_that_replaces_a_truncated_one_is_judged_by_its_own_timestamp() {
    let rig = rig_with(0);
    rig.store_at(T0, batch(T0 + 9 * HOUR, 10));
    assert_eq!(rig.retain(T0 + HOUR, MINUTE), 0);
    rig.log.truncate_to(0, rig.log.end(), T0 + HOUR).unwrap();
    rig.store_at(T0 + HOUR, batch(1, 10));
    rig.store_at(T0 + HOUR, batch(T0 + 9 * HOUR, 10));
    assert_eq!(rig.retain(T0 + HOUR + SECOND, MINUTE), 0, "it has just arrived");
    assert_eq!(rig.retain(T0 + 2 * HOUR, MINUTE), 1);
}

#[test]
fn old_timestamps_stay_for_five_minutes_or_the_retention_time() {
    for (retention_ms, stays_ms) in [(HOUR, 5 * MINUTE), (20 * SECOND, 20 * SECOND)] {
        // In the open chunk, in chunks of two batches, and in a chunk each.
        for payload in [10, 40_000, 70_000] {
            let rig = rig_with(0);
            for arrival_ms in [T0, T0, T0, T0 + 10 * SECOND] {
                rig.store_at(arrival_ms, batch(1, payload));
            }
            let starts = [-1, 0, 10 * SECOND - 1, 10 * SECOND].map(|ms| rig.retain(T0 + stays_ms + ms, retention_ms));
            assert_eq!(starts, [0, 3, 3, 4], "retention.ms={retention_ms}, {payload} bytes");
        }
    }
}

#[test]
fn the_minimum_time_in_storage_begins_again_at_a_restart() {
    let rig = rig_with(0);
    rig.store_at(T0, batch(1, 70_000));
    rig.store_at(T0, batch(1, 10));
    let rig = rig.restarted(T0 + MINUTE);
    assert_eq!([6 * MINUTE - 1, 6 * MINUTE].map(|ms| rig.retain(T0 + ms, HOUR)), [0, 2]);
}

#[test]
fn a_new_leader_counts_the_time_in_storage_from_when_it_copied_the_records() {
    let rig = rig_with(0);
    let copied = TestBatch { leader_epoch: 0, timestamp: 1, ..TestBatch::default() }.build();
    rig.log.append_as_follower(copied, rig.log.end(), T0).unwrap();
    rig.store.commit();
    rig.log.assign_leader_epoch(LeaderEpoch(1)).unwrap();
    assert_eq!([5 * MINUTE - 1, 5 * MINUTE].map(|ms| rig.retain(T0 + ms, HOUR)), [0, 1]);
}

#[test]
fn retention_by_size_does_not_wait() {
    let rig = rig_with(0);
    for _ in 0..3 {
        rig.store_at(T0, batch(1, 70_000));
    }
    assert_eq!(rig.log.retention_candidate(T0, HOUR, 70_000, 3), Ok(Some(2)));
}

#[test]
fn batches_without_a_timestamp_and_damaged_ones_age_from_their_arrival() {
    let rig = rig_with(0);
    rig.store_at(T0, batch(-1, 10));
    rig.store_at(T0 + HOUR, batch(1, 10));
    rig.store_at(T0 + 2 * HOUR, batch(-1, 10));
    rig.store.corrupt_batch(LocalPartitionId(0), LogClass::Hours1, 1, 65);
    let starts = [3 * HOUR - 1, 3 * HOUR, 4 * HOUR - 1, 4 * HOUR].map(|ms| rig.retain(T0 + ms, 3 * HOUR));
    assert_eq!(starts, [0, 1, 1, 2]);
}

#[test]
fn a_batch_whose_header_has_no_largest_timestamp_is_judged_by_its_records() {
    let unset = |timestamps: &[i64]| {
        let mut builder = RecordBatchBuilder::new();
        for timestamp in timestamps {
            builder.push(*timestamp, None, Some(b"v"), &[]);
        }
        let mut bytes = builder.build().unwrap().into_bytes().to_vec();
        let mut header = RecordBatchHeader::parse(&bytes).unwrap();
        header.max_timestamp = -1;
        header.seal(&mut bytes).unwrap();
        Bytes::from(bytes)
    };
    let rig = rig_with(0);
    rig.store_at(T0, unset(&[T0, T0]));
    rig.store_at(T0 + HOUR, unset(&[T0, T0 + HOUR, T0]));
    let rig = rig.restarted(T0 + 2 * HOUR);
    assert_eq!([3, 4].map(|hours| rig.retain(T0 + hours * HOUR + 2 * MINUTE, 3 * HOUR)), [2, 5]);
}
