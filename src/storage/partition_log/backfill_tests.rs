//! A log that is backfilled below its local start equals one that never deleted those batches.
//!
//! The *local start* of a tiered log is its first offset on disk. A *backfill* puts downloaded
//! batches back below it, newest first. A *piece* is the batches of one write.

use super::tests::{EVERYTHING, Rig, append_options, rig_with};
use super::*;
use crate::LogCheckpoint;
use crate::batch_header::testing::TestBatch;
use proptest::prelude::*;
use rookery_protocol::batch::TransactionMarker;

/// One record per batch, in transactions that abort and commit in turn. Leader epochs change.
fn source(timestamps: &[i64]) -> Rig {
    let rig = rig_with(0);
    for (id, timestamps) in (0_i64..).zip(timestamps.chunks(3)) {
        let options =
            LeaderAppend { leader_epoch: LeaderEpoch(id as i32 / 2), ..append_options(TimestampType::CreateTime, 0) };
        for (sequence, &timestamp) in (0..).zip(timestamps) {
            let producer = Some((id, 0, sequence));
            let batch = TestBatch { timestamp, producer, payload: vec![0; 35_000], ..TestBatch::transactional() };
            rig.log.append_as_leader(batch.build(), options).unwrap();
        }
        rig.log
            .append_as_leader(TransactionMarker::new(id, 0, 0, id % 2 == 1).to_batch(0).into_bytes(), options)
            .unwrap();
    }
    rig.store.commit();
    rig
}

fn batches(rig: &Rig, offsets: std::ops::Range<i64>) -> Vec<Bytes> {
    rig.log.read(offsets.start, offsets.end, EVERYTHING).unwrap().batches
}

/// A replica that has restarted at `start`, or whose local retention has reached it.
fn replica(source: &Rig, start: i64, is_new: bool) -> Rig {
    let rig = rig_with(0);
    if is_new {
        let checkpoint = (0..start).fold(LogCheckpoint::default(), |last, from| {
            source.log.export(from, i64::MAX, 0, Some(&last)).unwrap().unwrap().checkpoint
        });
        rig.log.restart_at(0, &checkpoint, rig.log.end()).unwrap();
    }
    for batch in batches(source, rig.log.end().offset..i64::MAX) {
        rig.log.append_as_follower(batch, rig.log.end(), 0).unwrap();
    }
    rig.store.commit();
    rig.log.advance_local_start(start, Default::default()).unwrap();
    rig.store.commit();
    rig
}

/// Leaves the write of the next piece in the queue.
fn queue_piece(source: &Rig, rig: &Rig, max_bytes: usize) -> Result<(), AppendError> {
    let offsets = 0..rig.log.local_start();
    let aborted = source.log.aborted_transactions(offsets.clone()).unwrap();
    let range = DownloadedRange { batches: batches(source, offsets.clone()), offsets, aborted, max_timestamp: -1 };
    let mut backfill = LogBackfill::begin(rig.log.clone(), range)?;
    loop {
        rig.store.commit();
        if !backfill.step(max_bytes, 0)? || rig.log.state.lock().queued_piece.is_some() {
            return Ok(());
        }
    }
}

fn assert_equal_from_local_start(source: &Rig, rig: &Rig) {
    let offsets = rig.log.local_start()..rig.log.end().offset;
    let expected = batches(source, offsets.clone());
    assert!(batches(rig, offsets.clone()) == expected, "the batches of {offsets:?}");
    let bytes = expected.iter().map(|batch| batch.len() as u64).sum::<u64>();
    assert!((bytes..bytes + 65_536).contains(&rig.log.size_bytes()), "{} for {bytes}", rig.log.size_bytes());
    let timestamp_of = |batch: &&Bytes| crate::batch_header::header_of(batch).unwrap().max_timestamp;
    for timestamp in 0..11 {
        let found = rig.log.find_batch_by_timestamp(timestamp, offsets.clone()).unwrap();
        assert!(found.as_ref() == expected.iter().find(|it| timestamp_of(it) >= timestamp), "time {timestamp}");
    }
    let latest = rig.log.find_batch_of_max_timestamp(i64::MAX).unwrap();
    assert!(latest.as_ref() == expected.iter().rev().max_by_key(timestamp_of), "the largest timestamp");
    let mut aborted = source.log.aborted_transactions(offsets.clone()).unwrap();
    aborted.retain(|entry| entry.marker_offset < offsets.end);
    assert_eq!(rig.log.aborted_transactions(offsets).unwrap(), aborted);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_backfill_survives_crashes_and_deletions_at_every_step(
        timestamps in prop::collection::vec(1..10_i64, 12),
        start in 1..=16_i64,
        is_new in any::<bool>(),
        steps in prop::collection::vec((0..8_u8, 0..150_000_usize, 0..=16_i64), 8),
    ) {
        let source = source(&timestamps);
        let mut rig = replica(&source, start, is_new);
        for (event, max_bytes, offset) in steps {
            queue_piece(&source, &rig, max_bytes).unwrap();
            assert_equal_from_local_start(&source, &rig);
            match event {
                0 => rig = rig.restarted(0),
                1 => _ = rig.log.advance_local_start(offset, Default::default()).unwrap(),
                2 => _ = rig.log.advance_log_start(offset / 3, Default::default()).unwrap(),
                3 => rig.log.set_class(LogClass::ALL[max_bytes % 3]).unwrap(),
                _ => rig.log.checkpoint(16).unwrap(),
            }
            rig.store.commit();
            if offset % 2 == 0 {
                let local_start = rig.log.local_start();
                rig = rig.restarted(0);
                assert_eq!(rig.log.local_start(), local_start);
            }
            assert_equal_from_local_start(&source, &rig);
            assert_eq!(rig.log.last_stable_offset(16), 16);
            for class in LogClass::ALL {
                assert_eq!(rig.store.last_offset_in(rig.log.id, class, 0..rig.log.local_start()), Ok(None));
            }
        }
        queue_piece(&source, &rig, usize::MAX).unwrap();
        rig.store.commit();
        assert_eq!(rig.log.local_start(), rig.log.offsets().log_start);
        assert_equal_from_local_start(&source, &rig);
        rig.log.truncate_to(8, rig.log.end(), 0).unwrap();
        rig.store.commit();
        assert_equal_from_local_start(&source, &rig);
        assert_equal_from_local_start(&source, &rig.restarted(0));
    }
}

#[test]
fn a_batch_of_another_leader_epoch_is_refused() {
    let rig = replica(&source(&[1; 3]), 1, true);
    let other = rig_with(0);
    other.timed(1, 10);
    assert!(matches!(queue_piece(&other, &rig, 1), Err(AppendError::InvalidBatch(_))));
    assert_eq!(rig.store.queued(), 0);
}

#[test]
fn a_copy_to_another_directory_includes_a_queued_piece_and_stops_further_ones() {
    let source = source(&[1; 3]);
    let rig = replica(&source, 2, true);
    queue_piece(&source, &rig, 1).unwrap();
    let target = rig_with(0);
    let mut moving = LogCopy::begin(rig.log.clone(), target.store.clone()).unwrap();
    rig.store.commit();
    queue_piece(&source, &rig, 1).unwrap();
    while !moving.step(1).unwrap() {}
    moving.seal().unwrap();
    target.store.commit();
    let moved = moving.load(target.log.generation(), 0).unwrap();
    assert_eq!((moved.local_start(), moved.read(1, 4, EVERYTHING)), (1, source.log.read(1, 4, EVERYTHING)));
}
