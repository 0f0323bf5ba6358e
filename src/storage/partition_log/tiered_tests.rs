//! Tiering cases that the model test omits: recorded markers, damage, races and deep truncations.
//!
//! An *export* reads a range for upload, with a *checkpoint* of the log's state at its end. The
//! checkpoint *records* the outcome of each transaction that crosses that end, so that a log that
//! restarts from it can append the marker. The *local start* is the first offset on disk.

use super::tests::{EVERYTHING, Rig, append_options, rig_with};
use super::*;
use crate::batch_header::testing::TestBatch;
use crate::{ExportedRange, LogCheckpoint};
use rookery_base::mutation::{Mutation, plant};
use rookery_protocol::batch::TransactionMarker;

/// Producer `n` writes offset `n`: 0 is idempotent, 1 commits at 3, 2 aborts at 4, and 5 is open.
fn source() -> Rig {
    let rig = rig_with(0);
    let data = |id, batch: TestBatch| TestBatch { producer: Some((id, 0, 0)), ..batch }.build();
    let transactional = |id| data(id, TestBatch::transactional());
    let marker = |id, committed| TransactionMarker::new(id, 0, 0, committed).to_batch(0).into_bytes();
    let first = data(0, TestBatch::default());
    for batch in [first, transactional(1), transactional(2), marker(1, true), marker(2, false), transactional(5)] {
        rig.log.append_as_leader(batch, append_options(TimestampType::CreateTime, 0)).unwrap();
    }
    rig.store.commit();
    rig.restarted(0)
}

fn export(rig: &Rig, from: i64, high_watermark: i64) -> Result<Option<ExportedRange>, StorageError> {
    rig.log.export(from, high_watermark, usize::MAX, None)
}

/// Exports one batch at a time.
fn checkpoint_at(rig: &Rig, end: i64) -> LogCheckpoint {
    (0..end).fold(LogCheckpoint::default(), |last, from| {
        rig.log.export(from, 6, 0, Some(&last)).unwrap().unwrap().checkpoint
    })
}

#[test]
fn an_export_ends_at_the_last_stable_offset() {
    let rig = source();
    let end = |high_watermark| export(&rig, 0, high_watermark).unwrap().map(|range| range.offsets.end);
    assert_eq!([0, 3, 4, 6].map(end), [None, Some(1), Some(2), Some(5)]);
    let _planted = plant(Mutation::ExportUnstable);
    assert_eq!(end(6), Some(6));
}

#[test]
fn an_export_never_passes_damage() {
    let rig = source();
    rig.store.corrupt_batch(LocalPartitionId(0), LogClass::Hours1, 2, 62);
    assert_eq!(export(&rig, 0, 6).unwrap().unwrap().offsets, 0..2);
    assert!(matches!(export(&rig, 2, 6), Err(StorageError::Corrupt(_))));
}

#[test]
fn an_export_fails_if_a_truncation_removes_a_marker_meanwhile() {
    let rig = source();
    let log = rig.log.clone();
    rig.store.before_next_read(move || _ = log.truncate_to(4, log.end(), 0).unwrap());
    assert_eq!(export(&rig, 0, 6), Err(StorageError::Truncated { new_end: 4 }));
}

#[test]
fn a_checkpoint_has_the_producers_of_deleted_batches_until_they_expire() {
    let rig = source();
    rig.log.advance_log_start(1, Default::default()).unwrap();
    let known = || export(&rig, 1, 6).unwrap().unwrap().checkpoint.producers.producers().len();
    assert_eq!(known(), 3);
    rig.log.expire_producers(i64::MAX, 0);
    assert_eq!(known(), 0);
}

#[test]
fn a_recorded_commit_does_not_reach_a_batch_after_lost_offsets() {
    for (has_later_batch, is_committed) in [(false, true), (true, false)] {
        let checkpoint = checkpoint_at(&source(), 2);
        let rig = rig_with(0);
        rig.log.restart_at(0, &checkpoint, rig.log.end()).unwrap();
        rig.store.commit();
        let rig = rig.restarted(0);
        let log = &rig.log;
        // The commit of producer 1 was here.
        let lost = 2..4;
        log.append_as_follower(gap_batch(lost.clone(), log.end().epoch).unwrap().into_bytes(), log.end(), 0).unwrap();
        if has_later_batch {
            let next = TestBatch { producer: Some((1, 0, 1)), ..TestBatch::transactional() }.build();
            log.append_as_leader(next, append_options(TimestampType::CreateTime, 0)).unwrap();
        }
        let end = log.end().offset;
        log.append_recorded_markers(&checkpoint, &[lost], log.end().epoch, 0).unwrap();
        rig.store.commit();
        let marker = TransactionMarker::parse(&log.read(end, i64::MAX, EVERYTHING).unwrap().batches[0]).unwrap();
        assert_eq!((marker.producer_id, marker.committed), (1, is_committed));
    }
}

#[test]
fn a_restarted_leader_appends_the_recorded_markers_once_even_after_a_crash() {
    let outcomes = || {
        let checkpoint = checkpoint_at(&source(), 3);
        let rig = rig_with(0);
        rig.log.restart_at(0, &checkpoint, rig.log.end()).unwrap();
        rig.store.commit();
        let log = rig.restarted(0).log;
        assert_eq!((log.offsets().log_start, log.local_start(), log.end()), (0, 3, checkpoint.end()));
        for _ in 0..2 {
            log.append_recorded_markers(&checkpoint, &[], LeaderEpoch(2), 0).unwrap();
            assert!(!log.lacks_markers(3));
        }
        let batches = log.read(3, i64::MAX, EVERYTHING).unwrap().batches;
        let markers = batches.iter().map(|batch| TransactionMarker::parse(batch).unwrap());
        markers.map(|marker| (marker.producer_id, marker.committed)).collect::<Vec<_>>()
    };
    assert_eq!(outcomes(), [(1, true), (2, false)]);
    for (mistake, wrong) in
        [(Mutation::ExportAbortAsCommit, vec![(1, true), (2, true)]), (Mutation::RestartWithoutSnapshot, vec![])]
    {
        let _planted = plant(mistake);
        assert_eq!(outcomes(), wrong);
    }
}

#[test]
fn a_read_that_local_retention_overtakes_skips_nothing() {
    for is_mutated in [false, true] {
        let _planted = is_mutated.then(|| plant(Mutation::ReadBelowLocalStart));
        let Rig { log, store, .. } = source();
        let reader = log.clone();
        store.clone().before_next_read(move || {
            log.advance_local_start(3, Default::default()).unwrap();
            store.commit();
        });
        assert_eq!(
            reader.read(0, 6, EVERYTHING).err(),
            (!is_mutated).then_some(StorageError::Truncated { new_end: 3 })
        );
    }
}

#[test]
fn a_truncation_below_the_local_start_empties_the_log_at_the_log_start() {
    for (is_planted, start) in [(false, 1), (true, 3)] {
        let _planted = is_planted.then(|| plant(Mutation::TruncationRaisesLogStart));
        let log = source().log;
        log.advance_local_start(5, Default::default()).unwrap();
        assert_eq!(log.advance_log_start(1, Default::default()), Ok(0));
        assert_eq!(log.written_log_start(), 0);
        assert_eq!(log.truncate_to(3, log.end(), 0), Ok(start));
        assert_eq!((log.offsets().log_start, log.local_start(), log.end().epoch), (start, start, LeaderEpoch::NONE));
    }
}

#[test]
fn a_copy_to_another_directory_keeps_both_starts_although_local_retention_overtakes_it() {
    let rig = source();
    rig.log.advance_local_start(1, Default::default()).unwrap();
    let target = rig_with(0);
    let mut moving = LogCopy::begin(rig.log.clone(), target.store.clone()).unwrap();
    moving.step(1).unwrap();
    let log = rig.log.clone();
    rig.store.before_next_read(move || _ = log.advance_local_start(4, Default::default()).unwrap());
    while !moving.step(1).unwrap() {}
    moving.seal().unwrap();
    target.store.commit();
    let moved = moving.load(target.log.generation(), 0).unwrap();
    assert_eq!((moved.offsets().log_start, moved.local_start(), moved.epoch_of(0)), (0, 4, Some(LeaderEpoch(1))));
    assert_eq!(moved.read(4, 6, EVERYTHING), rig.log.read(4, 6, EVERYTHING));
    assert_eq!(moved.aborted_transactions(4..6).unwrap().len(), 1);
    assert_eq!(moved.last_stable_offset(6), 5);
}
