//! Transaction cases that the model test omits: refusals, expiry, snapshots and damage.
//!
//! A leader takes a *guard* before it verifies a producer's first batch with the coordinator, and
//! presents it with the append. Versions 1 and 2 are the transaction protocols before and after
//! KIP-890.

use super::super::batch_header::stamped;
use super::super::batch_header::testing::TestBatch;
use super::super::tail_cache::TailCache;
use super::super::{CheckedAppendError, MarkerRules, TransactionCheck};
use super::tests::{EVERYTHING, Rig, append_options, rig_of, rig_with};
use super::*;
use rookery_protocol::batch::{HEADER_BYTES, TransactionMarker};

const PRODUCER: i64 = 7;

fn data(producer_id: i64, epoch: i16, sequence: i32) -> Bytes {
    TestBatch { producer: Some((producer_id, epoch, sequence)), ..TestBatch::transactional() }.build()
}

fn abort(producer_id: i64, epoch: i16) -> Bytes {
    TransactionMarker::new(producer_id, epoch, 3, false).to_batch(1000).into_bytes()
}

fn append(rig: &Rig, batch: Bytes, check: TransactionCheck) -> Result<i64, CheckedAppendError<AppendError>> {
    let appended = rig.log.append_checked(batch, append_options(TimestampType::CreateTime, 1000), check);
    rig.store.commit();
    appended.map(|info| info.first_offset)
}

fn log_of(batches: impl IntoIterator<Item = Bytes>) -> Rig {
    let rig = rig_with(0);
    for batch in batches {
        append(&rig, batch, TransactionCheck::Trusted).unwrap();
    }
    rig
}

fn verified(rig: &Rig, epoch: i16, bumps_epoch: bool) -> TransactionCheck {
    let guard = rig.log.begin_verification(PRODUCER, epoch, LeaderEpoch(1)).unwrap();
    TransactionCheck::Data(guard.map(|guard| guard.verified(3, bumps_epoch)))
}

fn flip_bits(rig: &Rig, offset: i64, bits: usize) {
    (0..bits).for_each(|byte| rig.store.corrupt(rig.log.topic_id_partition(), offset, HEADER_BYTES + byte));
}

#[test]
fn only_the_first_batch_of_a_transaction_needs_a_verification() {
    let rig = log_of([]);
    let unverified = TransactionCheck::Data(None);
    let is_refused = |batch| matches!(append(&rig, batch, unverified), Err(CheckedAppendError::InvalidTxnState(_)));
    assert!(is_refused(data(PRODUCER, 0, 0)));
    assert_eq!(append(&rig, data(PRODUCER, 0, 0), verified(&rig, 0, false)), Ok(0));
    assert_eq!(append(&rig, data(PRODUCER, 0, 1), unverified), Ok(1));
    assert!(is_refused(data(PRODUCER, 1, 0)), "another epoch");
    assert!(is_refused(TestBatch { producer: Some((PRODUCER, 0, 2)), ..TestBatch::default() }.build()));
    assert_eq!(append(&rig, abort(PRODUCER, 0), TransactionCheck::Trusted), Ok(2));
    assert!(is_refused(data(PRODUCER, 0, 2)), "after the marker");
    assert_eq!(append(&rig, data(PRODUCER, 0, 1), unverified), Ok(1), "a duplicate");
}

#[test]
fn a_version_2_guard_survives_the_previous_marker_but_not_its_own() {
    let bumping = TransactionCheck::Marker(MarkerRules { bumps_epoch: true });
    let rig = log_of([data(PRODUCER, 0, 0)]);
    let check = verified(&rig, 1, true);
    append(&rig, abort(PRODUCER, 1), bumping).unwrap();
    assert_eq!(append(&rig, data(PRODUCER, 1, 0), check), Ok(2));
    append(&rig, abort(PRODUCER, 2), bumping).unwrap();
    let fenced = AppendError::InvalidProducerEpoch { producer_id: PRODUCER, epoch: 1, current: 2 };
    assert_eq!(append(&rig, data(PRODUCER, 1, 1), check), Err(fenced.clone().into()));
    assert_eq!(append(&rig, abort(PRODUCER, 1), bumping), Err(fenced.clone().into()));
    assert_eq!(rig.log.begin_verification(PRODUCER, 1, LeaderEpoch(1)), Err(fenced));
}

#[test]
fn an_unknown_producer_starts_at_sequence_0_only_under_version_2() {
    let rig = log_of([]);
    let gap = AppendError::OutOfOrderSequence { producer_id: PRODUCER, first_sequence: 4, expected: 0 };
    assert_eq!(append(&rig, data(PRODUCER, 0, 4), verified(&rig, 0, true)), Err(gap.into()));
    assert_eq!(append(&rig, data(PRODUCER, 0, 4), verified(&rig, 0, false)), Ok(0));
}

#[test]
fn a_log_that_starts_at_a_marker_continues_its_producer_only_under_version_1() {
    let rig = log_of([abort(PRODUCER, 2)]);
    let gap = |first_sequence, expected| {
        Err(AppendError::OutOfOrderSequence { producer_id: PRODUCER, first_sequence, expected }.into())
    };
    assert_eq!(append(&rig, data(PRODUCER, 2, 3), verified(&rig, 2, true)), gap(3, 0));
    assert_eq!(append(&rig, data(PRODUCER, 3, 3), verified(&rig, 3, false)), gap(3, 0), "a new epoch");
    assert_eq!(append(&rig, data(PRODUCER, 2, 3), verified(&rig, 2, false)), Ok(1));
    append(&rig, abort(PRODUCER, 2), TransactionCheck::Trusted).unwrap();
    assert_eq!(append(&rig, data(PRODUCER, 2, 5), verified(&rig, 2, false)), gap(5, 4));
    append(&rig, abort(PRODUCER, 3), TransactionCheck::Trusted).unwrap();
    assert_eq!(append(&rig, data(PRODUCER, 3, 1), verified(&rig, 3, false)), gap(1, 0), "the marker began the epoch");
}

#[test]
fn a_guard_stays_invalid_when_the_producer_of_its_marker_expires() {
    let rig = log_of([]);
    let check = verified(&rig, 0, false);
    append(&rig, abort(PRODUCER, 0), TransactionCheck::Trusted).unwrap();
    assert_eq!(rig.log.expire_producers(2000, 1), 1);
    assert_eq!(append(&rig, data(PRODUCER, 0, 0), check), Err(CheckedAppendError::StaleVerification));
    assert_eq!(append(&rig, data(PRODUCER, 0, 0), verified(&rig, 0, false)), Ok(1));
}

#[test]
fn a_malformed_marker_is_refused() {
    let rig = log_of([data(PRODUCER, 0, 0)]);
    let producer = Some((PRODUCER, 0, -1));
    let batch = TestBatch { base_offset: 1, leader_epoch: 1, producer, attributes: 0x30, ..TestBatch::default() };
    let appended = rig.log.append_as_follower(batch.build(), rig.log.end(), 0);
    assert!(matches!(appended, Err(AppendError::InvalidBatch(_))));
}

#[test]
fn transactions_that_begin_and_end_within_one_append_are_indexed() {
    let rig = log_of([data(1, 0, 0)]);
    let batches = [data(2, 0, 0), abort(1, 0), data(1, 0, 1), abort(1, 0), abort(2, 0)];
    let fetched: Vec<_> = (1..).zip(batches).map(|(offset, batch)| stamped(batch, offset, 1, None).unwrap()).collect();
    rig.log.append_as_follower(fetched.concat().into(), rig.log.end(), 0).unwrap();
    let index = rig.log.aborted_transactions(0..6).unwrap();
    let offsets: Vec<_> = index.iter().map(|e| [e.first_offset, e.marker_offset, e.last_stable_offset]).collect();
    assert_eq!(offsets, [[0, 2, 1], [3, 4, 1], [1, 5, 6]]);
}

#[test]
fn batches_are_read_again_after_compaction_removes_an_index_entry() {
    let rig = log_of([data(PRODUCER, 0, 0), abort(PRODUCER, 0)]);
    let version = rig.log.aborted_index_version();
    let read = rig.log.read(0, 2, EVERYTHING).unwrap();
    rig.log.state.lock().aborted.remove(1);
    assert_eq!(rig.log.aborted_in(0, &read, version, true), Ok(None));
}

#[test]
fn only_a_log_with_transactions_writes_snapshot_format_2() {
    let idempotent = TestBatch { producer: Some((1, 0, 0)), ..TestBatch::default() }.build();
    assert_eq!(log_of([idempotent]).log.producers().encode()[0], 1);

    let rig = log_of([data(1, 0, 0), data(2, 0, 0), abort(1, 0)]);
    let bytes = rig.log.producers().encode();
    assert_eq!(bytes[0], 2);
    assert!((0..bytes.len()).all(|length| ProducerState::decode(&bytes[..length]).is_none()));
    let rig = rig.restarted(1000);
    rig.log.checkpoint(2).unwrap();
    rig.store.commit();
    let log = rig.restarted(9000).log;
    assert_eq!(log.producers().encode(), bytes);
    assert_eq!((log.producers().coordinator_epoch(1), log.oldest_transaction_started_ms()), (3, Some(1000)));
}

#[test]
fn a_transaction_far_behind_the_log_end_survives_restarts_and_the_loss_of_all_snapshots() {
    let rig = rig_of(LogConfig { tail_cache: Arc::new(TailCache::new(0)), producer_snapshot_bytes: u64::MAX });
    append(&rig, data(PRODUCER, 0, 0), TransactionCheck::Trusted).unwrap();
    for payload in [100_000, 17 << 20, 1] {
        rig.timed(1000, payload);
    }
    rig.store.commit();
    let rig = rig.restarted(0);
    assert_eq!(rig.log.last_stable_offset(4), 0);
    for _ in 0..2 {
        rig.log.checkpoint(rig.timed(1000, 1) + 1).unwrap();
    }
    assert!(rig.log.state.lock().snapshots.iter().all(|(offset, _)| *offset > 3));
    rig.log.truncate_to(3, rig.log.end(), 0).unwrap();
    rig.store.commit();
    assert_eq!(rig.restarted(0).log.last_stable_offset(3), 0);
}

#[test]
fn a_restart_replays_a_damaged_marker_only_if_its_header_is_certain() {
    let restarted = |bits| {
        let rig = log_of([data(PRODUCER, 0, 0), abort(PRODUCER, 0)]);
        flip_bits(&rig, 1, bits);
        rig.restarted(2000).log
    };
    let log = restarted(1);
    assert_eq!((log.last_stable_offset(2), log.aborted_transactions(0..2).unwrap().len()), (2, 1));
    assert!(matches!(restarted(2).failure(), Some(StorageError::Corrupt(_))));
}

#[test]
fn deleting_a_damaged_marker_does_not_leave_its_transaction_open() {
    let rig = log_of([data(1, 0, 0), data(2, 0, 0), abort(1, 0), TestBatch::default().build(), data(2, 0, 1)]);
    let rig = rig.restarted(1000);
    flip_bits(&rig, 2, 2);
    rig.log.advance_log_start(3, Default::default()).unwrap();
    rig.store.commit();
    assert_eq!(rig.restarted(1000).log.last_stable_offset(5), 4);
}
