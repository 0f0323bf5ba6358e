//! Many producers in one log: the cost of their snapshots, and their expiry.

use super::tests::{EVERYTHING, Rig, append_options, rig_with};
use super::*;
use crate::batch_header::testing::TestBatch;
use rookery_protocol::batch::TransactionMarker;
use std::ops::Range;

const DAY_MS: i64 = 86_400_000;

fn append(rig: &Rig, batch: Bytes, now_ms: i64) -> AppendInfo {
    let info = rig.log.append_as_leader(batch, append_options(TimestampType::CreateTime, now_ms)).unwrap();
    rig.store.commit();
    info
}

/// A producer's first batch, with a timestamp in 1970.
fn first_batch(id: i64) -> Bytes {
    TestBatch { producer: Some((id, 0, 0)), ..TestBatch::default() }.build()
}

fn checkpoint(rig: &Rig) {
    rig.log.checkpoint(rig.log.offsets().log_end).unwrap();
    rig.store.commit();
}

fn add_producers(rig: &Rig, ids: Range<i64>, now_ms: i64) {
    append(rig, ids.map(first_batch).collect::<Vec<_>>().concat().into(), now_ms);
    checkpoint(rig);
}

fn begin_transaction(rig: &Rig, id: i64) {
    append(rig, TestBatch { producer: Some((id, 0, 0)), ..TestBatch::transactional() }.build(), 0);
}

fn commit_transaction(rig: &Rig, id: i64) {
    append(rig, TransactionMarker::new(id, 0, 0, true).to_batch(0).into_bytes(), 0);
}

fn known(rig: &Rig) -> Vec<i64> {
    rig.log.producers().producers().keys().copied().collect()
}

/// The bytes of the snapshots that `steps` calls of `step` store, each followed by a checkpoint.
fn snapshot_bytes_of(rig: &Rig, steps: i64, step: impl Fn(i64)) -> usize {
    let stored = || rig.store.partitions().unwrap().remove(0).producer_snapshots;
    let written_by = |work: &dyn Fn()| -> usize {
        let before = stored();
        work();
        rig.store.commit();
        stored().iter().filter(|snapshot| !before.contains(snapshot)).map(|(_, bytes)| bytes.len()).sum()
    };
    (0..steps).map(|number| written_by(&|| step(number)) + written_by(&|| checkpoint(rig))).sum()
}

#[test]
fn snapshots_cost_a_fraction_of_the_traffic_at_any_number_of_idle_producers() {
    for producers in [500, 5000] {
        let rig = rig_with(0);
        add_producers(&rig, 0..producers, 0);
        assert_eq!(snapshot_bytes_of(&rig, 15, |_| _ = rig.timed(0, 1)), 0);
        let written = snapshot_bytes_of(&rig, 100, |_| _ = rig.timed(0, 50_000));
        assert!((5_000_000 / 16..5_000_000 / 5).contains(&written), "{written} bytes with {producers} producers");
        let restarted = rig.restarted(0);
        assert_eq!(restarted.log.producers(), rig.log.producers());
        let replayed = restarted.log.state.lock().since_snapshot.appended_bytes;
        assert!(replayed <= 8 * rig.log.producers().snapshot_bytes() as u64);
    }
}

#[test]
fn retention_and_expiry_in_small_steps_do_not_write_a_snapshot_each() {
    let rig = rig_with(0);
    (0..100).for_each(|at| add_producers(&rig, at * 10..(at + 1) * 10, at));
    (0..100).for_each(|_| _ = rig.timed(0, 1));
    checkpoint(&rig);
    let size = rig.log.producers().snapshot_bytes();
    let written = snapshot_bytes_of(&rig, 15, |step| {
        rig.log.advance_log_start(1001 + step, Default::default()).unwrap();
        assert_eq!(rig.log.expire_producers(DAY_MS + step, DAY_MS), 10);
        rig.log.checkpoint_producers().unwrap();
    });
    assert!(written <= 3 * size, "{written} bytes, {size} in one snapshot");
    assert!(append(&rig.restarted(DAY_MS), first_batch(999), DAY_MS).duplicate);
}

#[test]
fn neither_a_restart_nor_a_truncation_revives_expired_producers() {
    let rig = rig_with(0);
    // The clock steps back, so that the few producers after the snapshot expire alone.
    add_producers(&rig, 0..1000, DAY_MS);
    add_producers(&rig, 1000..1010, 0);
    rig.timed(0, 1);
    assert_eq!(rig.log.expire_producers(DAY_MS, DAY_MS), 10);
    checkpoint(&rig);
    let rig = rig.restarted(DAY_MS);
    assert_eq!(known(&rig).len(), 1000);
    assert_eq!(rig.log.truncate_to(1010, rig.log.end(), DAY_MS), Ok(1010));
    assert_eq!(known(&rig).len(), 1000);
    checkpoint(&rig);
    assert_eq!(known(&rig.restarted(DAY_MS)).len(), 1000);
}

#[test]
fn a_new_replica_knows_the_same_producers_as_its_leader_for_as_long() {
    let leader = rig_with(0);
    begin_transaction(&leader, 100);
    add_producers(&leader, 0..10, 0);
    commit_transaction(&leader, 100);
    begin_transaction(&leader, 101);
    add_producers(&leader, 10..11, DAY_MS - 5);
    assert_eq!(leader.log.expire_producers(DAY_MS, DAY_MS), 11);

    let follower = rig_with(0);
    let follower_now_ms = 9 * DAY_MS;
    for batch in leader.log.read(0, i64::MAX, EVERYTHING).unwrap().batches {
        let id = crate::batch_header::header_of(&batch).unwrap().producer_id;
        let end = follower.log.append_as_follower(batch, follower.log.end(), follower_now_ms).unwrap();
        follower.log.adopt_producer_ages(&leader.log.producer_ages([id], DAY_MS), end, follower_now_ms).unwrap();
        follower.store.commit();
        assert!(known(&follower).len() <= 2);
    }
    assert_eq!(known(&follower), [10, 101]);
    assert_eq!(follower.log.first_unstable_offset(), leader.log.first_unstable_offset());
    assert_eq!([6, 5].map(|expiration_ms| follower.log.expire_producers(follower_now_ms, expiration_ms)), [0, 1]);
    assert_eq!(known(&follower.restarted(follower_now_ms)), [10, 101], "a crash before the first checkpoint");
}

#[test]
fn early_expiry_spares_idempotent_producers_open_transactions_and_uncommitted_markers() {
    let rig = rig_with(0);
    (1..4).for_each(|id| begin_transaction(&rig, id));
    commit_transaction(&rig, 2);
    add_producers(&rig, 4..5, 0);
    commit_transaction(&rig, 3);
    append(&rig, first_batch(5), 0);
    rig.log.expire_ended_producers(DAY_MS, 1);
    assert_eq!(known(&rig), [1, 3, 4, 5]);
    assert!(rig.log.begin_verification(2, 0, LeaderEpoch(1)).unwrap().is_some(), "its coordinator fences a zombie");
}
