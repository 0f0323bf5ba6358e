//! Which records a share fetch acquires and returns, and the memory limits on that.

use super::*;
use crate::manager::batches::is_compressed;
use rookery_base::state_budget;
use rookery_coordinator::group::share::StateMemory;
use rookery_protocol::batch::TransactionMarker;
use rookery_storage::MarkerRules;

#[tokio::test(start_paused = true)]
pub(super) async fn only_batches_that_fit_the_response_are_acquired() {
    let leader = Leader::start();
    for bytes in [1000, 1000, 1000, 100_000, 1000] {
        leader.append(P, batch("a", bytes, Compression::None));
    }
    for expected in [&[0, 1][..], &[2], &[3], &[4]] {
        let fetched = leader.manager.fetch(ShareFetch { max_bytes: 2500, ..leader.request("m") }).await;
        let acquired = fetched.partitions[0].1.as_ref().unwrap();
        assert_eq!(acquired_offsets(acquired), expected);
        assert_eq!(fetched.memory.unwrap().bytes(), acquired.batches.iter().map(Bytes::len).sum::<usize>());
    }
    sleep(2 * SECOND).await;
    assert_eq!(leader.replicas.response_budget().in_use(), 0, "the read cache expires");
}

#[tokio::test(start_paused = true)]
pub(super) async fn read_committed_skips_aborted_records_and_stops_at_an_open_transaction() {
    let leader = Leader::start();
    leader.set("share.isolation.level", "read_committed");
    let write = |producer, sequence| leader.append(P, testing::transactional_batch(producer, 0, sequence));
    let end = |producer, commits| {
        let marker = TransactionMarker::new(producer, 0, 0, commits);
        leader.replica().append_marker(marker, MarkerRules::default(), LeaderEpoch(0)).unwrap();
        leader.store.commit();
    };
    write(1, 0);
    write(2, 0);
    end(1, false);
    end(2, true);
    write(1, 1);
    assert_eq!(leader.consume("m").await, [1], "only committed records");
    let poll = parked(leader.poll("m")).await;
    end(1, true);
    assert_eq!(at_once(poll).await, Ok(vec![4]));
    let uncommitted = ShareFetch { group: "other", holder: Holder::Receiver("r".into()), ..leader.request("") };
    assert_eq!(leader.send(uncommitted).await, Ok(vec![0, 1, 4]));
}

#[tokio::test(start_paused = true)]
async fn offsets_without_a_record_are_never_acquired() {
    let leader = Leader::start();
    leader.produce("abc");
    let mut compacted = RecordBatchBuilder::new().compression(Compression::Lz4);
    compacted.push_at(1, 0, None, None, &[]).push_at(4, 0, None, None, &[]);
    leader.append(P, compacted.build().unwrap().into_bytes());
    assert_eq!(leader.poll("m").await, Ok(vec![0]));
    leader.replica().delete_records(2, Default::default()).unwrap();
    leader.store.commit();
    assert_eq!(leader.consume("n").await, [2, 4, 7]);
    assert_eq!(leader.backend.unfinished(), [0]);
}

#[tokio::test(start_paused = true)]
async fn a_few_records_of_a_large_batch_are_sent_without_the_others() {
    for codec in Compression::ALL {
        let leader = Leader::start();
        leader.append(P, batch(&"k".repeat(40), 1000, codec));
        for expected in [[0, 1], [2, 3]] {
            let acquired = leader.acquire(ShareFetch { max_records: 2, ..leader.request("m") }).await;
            assert_eq!(sent_offsets(&acquired), expected, "{codec:?}");
        }
        let rest = leader.acquire(ShareFetch { holder: Holder::Receiver("r".into()), ..leader.request("") }).await;
        assert_eq!(acquired_offsets(&rest), Vec::from_iter(4..40));
        assert!(!is_compressed(&RecordBatch::parse(rest.batches[0].clone()).unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn keys_in_compressed_batches_keep_their_order_across_a_reload() {
    let leader = Leader::start();
    leader.set("rookery.share.ordering", "key");
    leader.append(P, batch("aab", 1, Compression::Zstd));
    leader.append(P, batch("ba", 1, Compression::Gzip));
    assert_eq!(leader.consume("m").await, [0, 2]);
    leader.reelect(1);
    assert_eq!(leader.consume("m").await, [1, 3]);
    assert_eq!(leader.consume("m").await, [4]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_decoded_once_however_many_fetches_share_it() {
    for holder in [Holder::Member("m".into()), Holder::Receiver("r".into())] {
        let leader = Leader::start();
        leader.set("rookery.share.ordering", "key");
        for key in 'a'..='j' {
            leader.append(P, batch(&key.to_string().repeat(100), 400, Compression::Zstd));
        }
        for round in 0..5 {
            // No whole batch fits beside another record.
            let request = ShareFetch { holder: holder.clone(), max_bytes: 20_000, ..leader.request("") };
            let acquired = leader.acquire(request).await;
            let offsets = sent_offsets(&acquired);
            assert_eq!(offsets, Vec::from_iter((round..1000).step_by(100)));
            let claimant = match holder {
                Holder::Member(_) => Claimant::Member("m"),
                Holder::Receiver(_) => Claimant::Receipt { token: acquired.token, acquisition: acquired.acquisition },
            };
            let accept = |offset| Ack { first_offset: offset, last_offset: offset, kind: AckKind::Accept };
            let acks: Vec<_> = offsets.into_iter().map(accept).collect();
            leader.manager.acknowledge(GROUP, P, claimant, &acks).wait().await.unwrap();
            sleep(SECOND).await;
        }
        assert_eq!(leader.manager.table.get(GROUP, P).unwrap().reader.batches_decoded(), 10);
        sleep(10 * SECOND).await;
        assert_eq!(leader.replicas.response_budget().in_use(), 0, "the cache expires");
    }
}

#[tokio::test(start_paused = true)]
async fn the_heaviest_group_stops_reading_first() {
    let leader = Leader::with(Arc::default(), 8 << 20);
    let mut elsewhere = leader.budget.account_of(state_budget::Holder::named(GROUP));
    elsewhere.set(state_budget::StateUsage::new(8 << 20, 1, 0));
    leader.produce(&"k".repeat(80_000));
    for (group, reads_all) in [(GROUP, false), ("light", true)] {
        let request = ShareFetch { group, holder: Holder::Receiver("r".into()), max_records: 1, ..leader.request("") };
        assert_eq!(leader.send(request).await, Ok(vec![0]));
        let report = leader.manager.inspect(group, P, RecordQuery::default()).await.unwrap();
        assert_eq!(report.inspection.end_offset == 80_000, reads_all, "{group}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_ordered_backlog_leaves_most_of_the_memory_to_other_groups() {
    const LIMIT: usize = 1 << 20;
    let leader = Leader::with(Arc::default(), LIMIT);
    leader.set("rookery.share.ordering", "key");
    leader.produce(&"k".repeat(30_000));
    assert_eq!(leader.fetch("m").await, [0]);
    assert_eq!(leader.fetch("m").await, NONE);
    assert!((LIMIT / 3..LIMIT * 2 / 5).contains(&leader.budget.usage().bytes), "{:?}", leader.budget.usage());
    assert!(leader.manager.stalled()[0].reason.contains("share.state.max.bytes"));
    leader.accept("m", &[0]).await.unwrap();
    assert_eq!(leader.fetch("m").await, [1]);
    assert!(leader.manager.stalled().is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiting_records_stop_growing_while_the_coordinator_has_no_memory() {
    let leader = Leader::start();
    leader.set("rookery.share.ordering", "key");
    leader.backend.0.lock().memory = StateMemory::Exhausted;
    leader.produce("k");
    assert_eq!(leader.consume("m").await, [0]);
    leader.produce(&("k".repeat(9000) + "z"));
    assert_eq!(leader.consume("m").await, [1]);
    sleep(31 * SECOND).await;
    assert_eq!(leader.fetch("m").await, [2]);
    assert!(leader.manager.stalled()[0].reason.contains("group.state.max.bytes"));
    sleep(SECOND).await;
    leader.backend.0.lock().memory = StateMemory::Available;
    sleep(10 * SECOND).await;
    assert_eq!(leader.fetch("m").await, [9001]);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_that_is_dropped_between_partitions_unlocks_its_records() {
    let leader = Leader::start();
    let both = || ShareFetch { partitions: &[P, Q], ..leader.request("m") };
    leader.send(both()).await.unwrap();
    leader.produce("a");
    leader.append(Q, testing::batch(&[0]));
    let other = leader.manager.table.get(GROUP, Q).unwrap();
    let _turn = other.reader.turn().await;
    let starts_with_p = std::iter::repeat_with(both).find(|request| request.arrived.scattered().is_multiple_of(2));
    let fetch = parked(leader.send(starts_with_p.unwrap())).await;
    let next = parked(leader.acquire(ShareFetch { max_wait: HOUR, ..leader.request("n") })).await;
    drop(fetch);
    assert_eq!(at_once(next).await.ranges[0].delivery_count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_log_start_inside_a_transaction_does_not_expose_its_aborted_records() {
    for (commits, expected) in [(false, &[4][..]), (true, &[1, 2, 4])] {
        let leader = Leader::start();
        leader.set("share.isolation.level", "read_committed");
        (0..3).for_each(|sequence| leader.append(P, testing::transactional_batch(1, 0, sequence)));
        assert_eq!(leader.fetch("m").await, NONE);
        leader.replica().delete_records(1, Default::default()).unwrap();
        leader.store.commit();
        assert_eq!(leader.fetch("m").await, NONE, "the transaction is still open");
        let marker = TransactionMarker::new(1, 0, 0, commits);
        leader.replica().append_marker(marker, MarkerRules::default(), LeaderEpoch(0)).unwrap();
        leader.produce("a");
        assert_eq!(leader.consume("m").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_record_of_an_aborted_transaction_is_dropped_under_read_committed() {
    let leader = Leader::start();
    leader.append(P, testing::transactional_batch(1, 0, 0));
    assert_eq!(leader.fetch("m").await, [0]);
    leader.set("share.isolation.level", "read_committed");
    let marker = TransactionMarker::new(1, 0, 0, false);
    leader.replica().append_marker(marker, MarkerRules::default(), LeaderEpoch(0)).unwrap();
    leader.produce("a");
    leader.acknowledge("m", &[0], AckKind::Release { delay_ms: None }).await.unwrap();
    assert_eq!(leader.consume("m").await, [2]);
    assert_eq!(leader.backend.unfinished(), NONE);
}
