//! Tests the share manager's state writes, fencing, and loading and unloading of share-partitions.

use super::*;
use crate::manager::task::IDLE_MAX;
use rookery_raft::ids::NodeId;
use rookery_replica::Clock;

#[tokio::test(start_paused = true)]
pub(super) async fn acknowledgements_share_a_write_and_wait_for_its_commit() {
    let leader = Leader::start();
    leader.produce("abc");
    assert_eq!(leader.fetch("m").await, [0, 1, 2]);
    leader.backend.0.lock().latency = SECOND;
    let first = parked(leader.accept("m", &[0])).await;
    let second = parked(leader.accept("m", &[1])).await;
    let third = parked(leader.accept("m", &[2])).await;
    assert_eq!((first.await, leader.backend.unfinished()), (Ok(()), vec![1, 2]));
    assert_eq!((second.await, leader.backend.unfinished()), (Ok(()), vec![]));
    assert_eq!(at_once(third).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn locks_and_acknowledgements_survive_a_coordinator_outage() {
    let leader = Leader::start();
    leader.produce("ab");
    leader.fetch("m").await;
    leader.backend.0.lock().loses_responses = true;
    assert_eq!(leader.accept("m", &[0]).await, Err(ErrorCode::NotLeaderOrFollower), "the outcome is unknown");
    assert!(leader.manager.stalled()[0].reason.contains("coordinator"));
    let receive = ShareFetch { holder: Holder::Receiver("r".into()), ..leader.request("") };
    assert_eq!(leader.send(receive).await, Err(ErrorCode::CoordinatorNotAvailable));
    leader.backend.0.lock().loses_responses = false;
    assert_eq!(leader.accept("m", &[1]).await, Ok(()));
    assert_eq!(leader.backend.unfinished(), NONE);
    assert_eq!(leader.backend.0.lock().loads, 1);
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_deposed_leader_does_not_deliver_what_its_successor_finished() {
    let old = Leader::start();
    let new = Leader::with(old.backend.clone(), usize::MAX);
    old.backend.0.lock().has_stale_reads = true;
    assert_eq!(old.fetch("m").await, NONE);
    old.produce("a");
    new.produce("a");
    assert_eq!(new.consume("n").await, [0]);
    assert_eq!(old.fetch("m").await, NONE, "a deposed leader delivered");
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_new_session_sees_a_reset_at_once() {
    let leader = Leader::start();
    leader.produce("a");
    assert_eq!(leader.consume("m").await, [0]);
    leader.manager.release(GROUP, "m", true);
    leader.backend.0.lock().states.clear();
    assert_eq!(leader.fetch("m").await, [0], "the reset was missed");
}

#[tokio::test(start_paused = true)]
async fn locks_and_waits_survive_consecutive_epochs_of_one_leader() {
    let leader = Leader::start();
    leader.set("share.record.lock.duration.ms", "43200000");
    leader.produce("a");
    assert_eq!(leader.fetch("m").await, [0]);
    let poll = parked(leader.poll("n")).await;
    for epoch in 1..=3 {
        leader.apply(testing::change_of(epoch, ME));
        sleep(100 * SECOND).await;
    }
    assert_eq!(leader.replica().role().1, LeaderEpoch(3));
    leader.produce("b");
    assert_eq!(at_once(poll).await, Ok(vec![1]));
    assert_eq!(leader.accept("m", &[0]).await, Ok(()));
    assert_eq!(leader.backend.0.lock().loads, 1);
}

#[tokio::test(start_paused = true)]
async fn a_receipt_from_an_earlier_load_is_refused() {
    let leader = Leader::start();
    leader.produce("a");
    let receive = || leader.acquire(ShareFetch { holder: Holder::Receiver("r".into()), ..leader.request("") });
    let old = receive().await;
    leader.reelect(1);
    let new = receive().await;
    assert_eq!(old.acquisition, new.acquisition);
    leader.manager.cancel(GROUP, P, &old);
    let accept = |AcquiredBatches { token, acquisition, .. }| {
        let ack = Ack { first_offset: 0, last_offset: 0, kind: AckKind::Accept };
        leader.manager.acknowledge(GROUP, P, Claimant::Receipt { token, acquisition }, &[ack]).wait()
    };
    assert_eq!(accept(old).await.unwrap_err().code, ErrorCode::InvalidRecordState);
    assert_eq!(accept(new).await, Ok(()));
}

#[tokio::test(start_paused = true)]
pub(super) async fn offsets_that_a_truncated_log_reuses_are_delivered() {
    let old = Leader::start();
    old.produce("a");
    old.produce("bc");
    assert_eq!(old.consume("m").await, [0, 1, 2]);
    let unclean = Leader::with(old.backend.clone(), usize::MAX);
    unclean.produce("a");
    unclean.apply(testing::change_of(1, ME));
    unclean.produce("xyz");
    assert_eq!(unclean.poll("m").await, Ok(vec![1]), "reused offsets were skipped");
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_rejected_record_is_kept_until_its_dead_letter_is_written() {
    let leader = Leader::start();
    leader.set("errors.deadletterqueue.topic.name", "dlq.t");
    leader.backend.0.lock().refuses_dead_letters = true;
    leader.produce("ab");
    leader.fetch("m").await;
    leader.acknowledge("m", &[0, 1], AckKind::Reject { reason: None }).await.unwrap();
    sleep(2 * IDLE_MAX).await;
    assert_eq!((leader.backend.unfinished(), leader.manager.stalled().len()), (vec![0, 1], 1), "archived early");
    assert_eq!(leader.manager.revive(GROUP, P, &[0]).await, Ok(vec![Revival::Archiving]));

    leader.reelect(1);
    assert_eq!(leader.inspect().await.unwrap().inspection.counts.archiving, 2);
    leader.backend.0.lock().refuses_dead_letters = false;
    sleep(3 * SECOND).await;
    assert_eq!(leader.backend.0.lock().dead_letters, [0, 1]);
    assert_eq!((leader.backend.unfinished(), leader.manager.stalled().len()), (vec![], 0));

    assert_eq!(leader.manager.revive(GROUP, P, &[1, 2]).await, Ok(vec![Revival::Revived, Revival::Unfinished]));
    assert_eq!(leader.backend.unfinished(), [1]);
    assert_eq!(leader.fetch("m").await, [1]);
}

#[tokio::test(start_paused = true)]
async fn the_first_fetch_decides_the_start_and_an_inspection_does_not() {
    let leader = Leader::start();
    leader.clock.advance(2 * SECOND);
    leader.append(P, testing::batch(&[0, 1500]));
    assert_eq!(leader.inspect().await.unwrap_err().code, ErrorCode::GroupIdNotFound);
    leader.set("share.auto.offset.reset", "by_duration:PT1S");
    assert_eq!(leader.fetch("m").await, [1]);
    assert_eq!(leader.send(ShareFetch { group: "members", ..leader.request("m") }).await, Ok(vec![]));
    let receive = ShareFetch { group: "receivers", holder: Holder::Receiver("r".into()), ..leader.request("") };
    assert_eq!(leader.send(receive).await, Ok(vec![0, 1]));
}

#[tokio::test(start_paused = true)]
async fn a_leader_change_or_topic_deletion_ends_all_waits_and_frees_the_state() {
    for (change, code) in [
        (testing::change_of(1, NodeId::NONE), ErrorCode::NotLeaderOrFollower),
        (MetadataRecord::RemoveTopic { topic_id: TOPIC }, ErrorCode::UnknownTopicId),
    ] {
        let leader = Leader::start();
        leader.produce("a");
        leader.fetch("m").await;
        let poll = parked(leader.poll("n")).await;
        leader.backend.0.lock().latency = HOUR;
        let accept = parked(leader.accept("m", &[0])).await;
        leader.apply(change);
        assert_eq!(at_once(accept).await, Err(ErrorCode::NotLeaderOrFollower));
        assert_eq!(timeout(SECOND, poll).await, Ok(Err(code)));
        assert_eq!((leader.budget.usage().bytes, leader.manager.table.all().len()), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unused_or_deleted_share_partition_is_unloaded() {
    let leader = Leader::start();
    leader.fetch("m").await;
    sleep(IDLE_MAX - SECOND).await;
    assert_eq!(leader.budget.usage().entries, 1);
    sleep(3 * SECOND).await;
    assert_eq!(leader.budget.usage().entries, 0);
    assert_eq!(leader.backend.0.lock().writes, 0);

    leader.inspect().await.unwrap();
    leader.backend.0.lock().states.clear();
    sleep(7 * SECOND).await;
    assert_eq!(leader.budget.usage().entries, 0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_readiness_does_not_recreate_a_deleted_group() {
    let leader = Leader::start();
    let ready = parked(leader.manager.ready(GROUP, &[P], HOUR)).await;
    leader.backend.0.lock().states.clear();
    assert_eq!(timeout(2 * SECOND, ready).await, Ok(true));
    assert!(leader.backend.0.lock().states.is_empty());
}

#[tokio::test(start_paused = true)]
async fn large_states_load_up_to_twice_the_memory_limit_and_small_ones_beyond() {
    let receive = async |leader: &Leader, group: &str| {
        leader
            .send(ShareFetch { group, holder: Holder::Receiver("r".into()), max_records: 1, ..leader.request("") })
            .await
    };
    let old = Leader::start();
    let new = Leader::with(old.backend.clone(), 100 << 10);
    old.produce(&"k".repeat(30_000));
    new.produce(&"k".repeat(30_000));
    // The barrier of each second receive stores the records that the first has read.
    for group in ["a", "a", "b", "b", "c", "c"] {
        receive(&old, group).await.unwrap();
    }
    assert_eq!(receive(&new, "a").await, Ok(vec![0]));
    assert_eq!(receive(&new, "b").await, Ok(vec![0]));
    assert!(receive(&new, "c").await.unwrap_err().is_retriable());
    assert_eq!(receive(&new, "small").await, Ok(vec![0]));
    sleep(2 * IDLE_MAX).await;
    assert_eq!(receive(&new, "c").await, Ok(vec![0]));
}

#[tokio::test(start_paused = true)]
async fn keys_restored_beyond_the_memory_limit_do_not_stop_other_queues() {
    const DELAYED: i64 = 5_000;
    const LIMIT: usize = 100 << 10;
    let old = Leader::start();
    let new = Leader::with(old.backend.clone(), LIMIT);
    let later = (old.clock.wall_ms() + 3_600_000).to_string();
    let mut delayed = RecordBatchBuilder::new();
    for key in 0..DELAYED {
        delayed.push(0, Some(&key.to_be_bytes()), None, &[(rookery_base::DELIVER_AT_HEADER, Some(later.as_bytes()))]);
    }
    let delayed = delayed.build().unwrap().into_bytes();
    for leader in [&old, &new] {
        leader.set("rookery.share.ordering", "key");
        leader.set("rookery.share.delay.header.enable", "true");
        leader.append(P, delayed.clone());
        leader.produce("kk");
    }
    assert_eq!(old.poll("m").await, Ok(vec![DELAYED]));
    old.accept("m", &[DELAYED]).await.unwrap();

    new.inspect().await.unwrap();
    let loaded = new.budget.usage().bytes;
    assert_eq!(new.poll("m").await, Ok(vec![DELAYED + 1]));
    assert!(new.budget.usage().bytes > loaded.max(LIMIT) + LIMIT / 2, "the keys must exceed all reserves");
    let other = ShareFetch { group: "other", holder: Holder::Receiver("r".into()), max_records: 1, ..new.request("") };
    assert_eq!(new.send(other).await, Ok(vec![0]));
}

#[tokio::test(start_paused = true)]
async fn no_record_is_skipped_if_the_new_leader_never_saw_the_stored_epoch() {
    let old = Leader::start();
    old.produce("a");
    old.apply(testing::change_of(1, ME));
    old.produce("bc");
    assert_eq!(old.consume("m").await, [0, 1, 2]);
    let unclean = Leader::with(old.backend.clone(), usize::MAX);
    unclean.produce("a");
    unclean.produce("xy");
    unclean.apply(testing::change_of(1, rookery_raft::ids::NodeId::NONE));
    unclean.apply(testing::change_of(2, ME));
    assert_eq!(unclean.consume("m").await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn no_record_is_skipped_if_an_unclean_leader_reuses_offsets_that_were_deleted() {
    let old = Leader::start();
    old.produce("a");
    assert_eq!(old.consume("m").await, [0]);
    old.produce("bcd");
    old.replica().delete_records(4, Default::default()).unwrap();
    old.store.commit();
    assert_eq!(old.fetch("m").await, NONE);
    sleep(2 * SECOND).await;
    let unclean = Leader::with(old.backend.clone(), usize::MAX);
    unclean.produce("a");
    unclean.apply(testing::change_of(1, ME));
    unclean.produce("wxyz");
    assert_eq!(unclean.consume("m").await, [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_was_emptied_neither_repeats_nor_skips_records_after_a_leader_change() {
    let leader = Leader::start();
    leader.produce("a");
    assert_eq!(leader.consume("m").await, [0]);
    leader.reelect(1);
    leader.produce("bc");
    leader.replica().delete_records(3, Default::default()).unwrap();
    leader.store.commit();
    for election in [2, 3] {
        assert_eq!(leader.fetch("m").await, NONE);
        sleep(2 * SECOND).await;
        leader.reelect(election);
    }
    leader.produce("d");
    assert_eq!(leader.consume("m").await, [3]);
}

#[tokio::test(start_paused = true)]
async fn a_position_beyond_the_end_of_an_empty_log_moves_back() {
    let old = Leader::start();
    old.produce("abc");
    assert_eq!(old.consume("m").await, [0, 1, 2]);
    let empty = Leader::with(old.backend.clone(), usize::MAX);
    empty.apply(testing::change_of(1, ME));
    assert_eq!(empty.fetch("m").await, NONE);
    empty.produce("x");
    assert_eq!(empty.consume("m").await, [0]);
}
