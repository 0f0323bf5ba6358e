//! Tests how a log stores batches that a mirror copies from another cluster (the *source*), on
//! leaders, on followers and after a restart. At the *switch*, the log becomes writable.

use super::tests::{EVERYTHING, Rig, append_options, rig_with};
use super::*;
use crate::batch_header::testing::TestBatch;
use crate::compaction_model::{EAGER, LIMITS, records_of};
use rookery_base::mutation::{Mutation, plant};
use rookery_protocol::batch::{ControlRecordType, HEADER_BYTES, RecordBatch, RecordBatchBuilder, TransactionMarker};
use rookery_raft::mirror::{EpochRange, MirrorHistory, Truncation};

const PRODUCER: i64 = 7;
/// The log is mirrored from this leader epoch until `WRITABLE`.
const MIRRORED: LeaderEpoch = LeaderEpoch(2);
const WRITABLE: LeaderEpoch = LeaderEpoch(4);

fn history() -> MirrorHistory {
    MirrorHistory { mirrored_epochs: vec![EpochRange { first: MIRRORED, end: Some(WRITABLE) }], ..Default::default() }
}

fn mirror() -> Rig {
    let rig = rig_with(0);
    assert!(rig.log.adopt_mirror_history(&history()));
    rig
}

fn idempotent(base_offset: i64, records: i32) -> Bytes {
    TestBatch { base_offset, records, leader_epoch: 90, producer: Some((PRODUCER, 0, 0)), ..Default::default() }.build()
}

fn transactional(base_offset: i64, epoch: i16) -> Bytes {
    TestBatch { base_offset, producer: Some((PRODUCER, epoch, 0)), ..TestBatch::transactional() }.build()
}

/// A marker whose producer epoch and coordinator epoch would fence the local ones.
fn marker(offset: i64, committed: bool) -> Bytes {
    TransactionMarker::new(PRODUCER, 50, 50, committed).to_batch(1000).assign_offsets(offset, 90).into_bytes()
}

fn control(offset: i64, kind: ControlRecordType) -> Bytes {
    let mut builder =
        RecordBatchBuilder::new().place(offset, 90).producer(PRODUCER, 0, -1).transactional(true).control(true);
    builder.push(0, Some(&kind.to_key()), None, &[]);
    builder.build().unwrap().into_bytes()
}

fn append_mirrored(rig: &Rig, batches: &[Bytes]) -> Result<i64, AppendError> {
    let end = rig.log.append_mirrored(&batches.concat(), MIRRORED, rig.log.end().offset, 0);
    rig.store.commit();
    end
}

fn produce(rig: &Rig, batch: Bytes, leader_epoch: LeaderEpoch) -> AppendInfo {
    rig.log
        .append_as_leader(batch, LeaderAppend { leader_epoch, ..append_options(TimestampType::CreateTime, 0) })
        .unwrap()
}

fn stored(rig: &Rig) -> Vec<Bytes> {
    rig.log.read(rig.log.offsets().log_start, i64::MAX, EVERYTHING).unwrap().batches
}

/// Checks the leader, a new follower, and the leader after a crash.
fn on_every_replica(leader: &Rig, check: impl Fn(&Rig)) {
    let follower = mirror();
    follower.log.append_as_follower(stored(leader).concat().into(), follower.log.end(), 0).unwrap();
    assert_eq!(follower.log.epochs(), leader.log.epochs());
    check(&follower);
    check(leader);
    check(&leader.restarted(0));
}

#[test]
fn a_batch_keeps_its_bytes_and_an_epoch_that_starts_at_a_gap_is_the_same_on_all_replicas() {
    let rig = mirror();
    rig.log.assign_leader_epoch(MIRRORED).unwrap();
    assert_eq!(append_mirrored(&rig, &[idempotent(5, 2), idempotent(9, 1), idempotent(10, 1).slice(..30)]), Ok(10));
    let mut expected = idempotent(5, 2).to_vec();
    expected[12..16].copy_from_slice(&MIRRORED.0.to_be_bytes());
    on_every_replica(&rig, |rig| assert_eq!(stored(rig)[1], expected));
}

#[test]
fn only_the_first_batch_may_begin_below_the_log_end() {
    let rig = mirror();
    rig.log.restart_mirrored(6, MIRRORED, rig.log.end()).unwrap();
    assert_eq!(append_mirrored(&rig, &[idempotent(5, 3)]), Ok(8));
    assert_eq!(
        append_mirrored(&rig, &[idempotent(7, 3)]),
        Err(AppendError::NotAtLogEnd { base_offset: 7, log_end: 8 })
    );
    assert_eq!(rig.restarted(0).log.offsets(), LogOffsets { log_start: 6, log_end: 8, synced_end: 8 });
}

#[test]
fn a_copy_stops_exactly_at_an_invalid_batch() {
    let flipped = |at: usize| {
        let mut bytes = idempotent(1, 1).to_vec();
        bytes[at] ^= 0x40;
        Bytes::from(bytes)
    };
    // The base offset, the length, the magic byte and a record.
    for invalid in [flipped(0), flipped(8), flipped(16), flipped(HEADER_BYTES), control(1, ControlRecordType::Abort)] {
        let rig = mirror();
        assert_eq!(append_mirrored(&rig, &[idempotent(0, 1), invalid.clone(), idempotent(2, 1)]), Ok(1));
        assert!(matches!(
            append_mirrored(&rig, &[invalid]),
            Err(AppendError::CorruptBatch(_) | AppendError::InvalidBatch(_))
        ));
    }
}

#[test]
fn a_local_batch_is_no_duplicate_of_a_mirrored_one() {
    for is_mutated in [false, true] {
        let _planted = is_mutated.then(|| plant(Mutation::KeepForeignProducers));
        let rig = mirror();
        append_mirrored(&rig, &[transactional(0, 50), marker(1, true), idempotent(2, 1)]).unwrap();
        on_every_replica(&rig, |rig| {
            assert_eq!(rig.log.knows_producer(PRODUCER), is_mutated);
            assert_eq!(produce(rig, idempotent(0, 1), WRITABLE).duplicate, is_mutated);
        });
    }
}

#[test]
fn a_source_marker_ends_the_local_transaction_of_an_adopted_log_and_fences_nothing() {
    let rig = mirror();
    produce(&rig, transactional(0, 3), LeaderEpoch(1));
    append_mirrored(&rig, &[marker(1, false), transactional(2, 50), marker(3, true)]).unwrap();
    on_every_replica(&rig, |rig| {
        assert_eq!(rig.log.last_stable_offset(4), 4);
        assert_eq!(rig.log.aborted_transactions(0..4).unwrap().len(), 1);
        assert_eq!(rig.log.producers().coordinator_epoch(PRODUCER), -1);
        assert!(produce(rig, transactional(0, 3), WRITABLE).duplicate);
    });
}

#[test]
fn a_transaction_outlasts_an_unknown_control_batch_and_ends_with_the_switch() {
    let rig = mirror();
    append_mirrored(&rig, &[transactional(0, 0), control(1, ControlRecordType::Other(9))]).unwrap();
    on_every_replica(&rig, |rig| {
        let planted = plant(Mutation::SkipMirrorAbortMarkers);
        assert_eq!(rig.log.abort_open_transactions(MIRRORED, 0), Ok(2));
        assert_eq!(rig.log.last_stable_offset(2), 0);
        drop(planted);
        assert_eq!(rig.log.abort_open_transactions(MIRRORED, 0), Ok(3));
        assert_eq!(rig.log.abort_open_transactions(MIRRORED, 0), Ok(3));
        assert_eq!([2, 3].map(|high_watermark| rig.log.last_stable_offset(high_watermark)), [0, 3]);
        assert_eq!(rig.log.aborted_transactions(0..3).unwrap().len(), 1);
        assert!(!rig.log.knows_producer(PRODUCER));
    });
}

#[test]
fn a_damaged_batch_after_a_gap_is_repaired() {
    let rig = mirror();
    append_mirrored(&rig, &[idempotent(0, 1), idempotent(5, 1)]).unwrap();
    let intact = stored(&rig);
    rig.store.corrupt(rig.log.topic_id_partition(), 5, HEADER_BYTES);
    let rig = rig.restarted(0);
    let copies = [(5, intact.last().cloned())].into();
    assert_eq!(rig.log.repair_run(&copies, 6, Some(Default::default())), Ok(vec![Ok(RepairOutcome::Queued)]));
    rig.store.commit();
    assert_eq!(stored(&rig), intact);
}

#[test]
fn a_truncation_ends_at_a_batch_and_is_applied_once() {
    let rig = mirror();
    append_mirrored(&rig, &[transactional(0, 0), marker(5, true)]).unwrap();
    let leader_epoch = MIRRORED.next();
    let history = MirrorHistory { truncations: vec![Truncation { offset: 5, leader_epoch }], ..history() };
    assert!(!rig.log.adopt_mirror_history(&history));
    assert_eq!(rig.log.end_after_truncation(5), Ok(1));
    rig.log.update_compaction_state(|state, _| state.basis_offset = 6).unwrap();
    assert_eq!(rig.log.end_after_truncation(5), Ok(0));
    rig.log.truncate_to(1, rig.log.end(), 0).unwrap();
    assert_eq!(rig.log.open_transactions(), 1);
    assert!(rig.log.adopt_mirror_history(&history));
    rig.log.restart_mirrored(20, leader_epoch, rig.log.end()).unwrap();
    rig.store.commit();
    assert_eq!(rig.restarted(0).log.pending_truncation(&history), None);
}

#[test]
fn a_cleaner_pass_keeps_the_last_committed_value_and_the_open_transaction() {
    let keyed = |offset| {
        let mut builder = RecordBatchBuilder::new().place(offset, 90).producer(PRODUCER, 0, 0).transactional(true);
        builder.push(1, Some(b"k"), Some(b"v"), &[]);
        builder.build().unwrap().into_bytes()
    };
    let rig = mirror();
    append_mirrored(&rig, &[keyed(2), keyed(5), marker(6, true), keyed(9), marker(12, false), keyed(15)]).unwrap();
    let bounds = CleanerBounds { high_watermark: 16, last_stable_offset: 15 };
    let mut pass = rig.log.begin_cleaning(&EAGER, bounds, 4096, 1_000_000).unwrap().unwrap();
    while !pass.step(0, LIMITS, 1_000_000).unwrap().is_done {
        rig.store.commit();
    }
    rig.store.commit();
    on_every_replica(&rig, |rig| {
        let batches = stored(rig).into_iter().map(|bytes| RecordBatch::parse(bytes).unwrap());
        let data: Vec<_> = batches.filter(|batch| !batch.header().is_control()).collect();
        let offsets: Vec<_> = data.iter().flat_map(records_of).map(|record| record.offset).collect();
        assert_eq!(offsets, [5, 15]);
        assert_eq!(rig.log.last_stable_offset(16), 15);
    });
}

#[test]
fn a_log_in_another_directory_is_still_mirrored() {
    let rig = mirror();
    append_mirrored(&rig, &[transactional(3, 0), marker(6, false), transactional(9, 0)]).unwrap();
    let target = rig_with(0);
    let mut moving = LogCopy::begin(rig.log.clone(), target.store.clone()).unwrap();
    while !moving.step(1).unwrap() {
        target.store.commit();
    }
    moving.seal().unwrap();
    target.store.commit();
    let moved = moving.load(target.log.generation(), 0).unwrap();
    assert_eq!(moved.read(0, i64::MAX, EVERYTHING).unwrap().batches, stored(&rig));
    assert_eq!(moved.append_mirrored(&marker(10, false), MIRRORED, 10, 0), Ok(11));
    assert_eq!(moved.aborted_transactions(0..11).unwrap().len(), 2);
    assert!(!moved.knows_producer(PRODUCER));
}
