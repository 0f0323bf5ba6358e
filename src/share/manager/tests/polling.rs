//! Tests which events wake a share fetch that waits for records.

use super::*;
use futures_util::future::join_all;
use futures_util::task::{ArcWake, waker};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
struct Wakeups(AtomicUsize);

impl ArcWake for Wakeups {
    fn wake_by_ref(this: &Arc<Self>) {
        this.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_wakes_one_fetch_and_needs_no_coordinator() {
    let leader = Leader::start();
    let wakeups = Arc::new(Wakeups::default());
    let mut polls = Vec::new();
    for member in ["a", "b", "c", "d"] {
        let mut poll = parked(leader.poll(member)).await;
        assert!(poll.as_mut().poll(&mut std::task::Context::from_waker(&waker(wakeups.clone()))).is_pending());
        polls.push(poll);
    }
    leader.backend.0.lock().latency = HOUR;
    leader.produce("a");
    assert_eq!(at_once(polls.remove(0)).await, Ok(vec![0]));
    sleep(2 * SECOND).await;
    assert_eq!(wakeups.0.load(Ordering::Relaxed), 0, "the others sleep on");

    leader.produce("bc");
    sleep(Duration::from_millis(1)).await;
    assert_eq!(wakeups.0.load(Ordering::Relaxed), 1);
    drop(polls.remove(0));
    assert_eq!(at_once(join_all(polls)).await, [Ok(vec![1]), Ok(vec![2])], "the dropped fetch passes its wakeup on");
}

#[tokio::test(start_paused = true)]
async fn the_write_of_a_fetchs_acknowledgements_is_its_barrier() {
    let leader = Leader::start();
    leader.produce("ab");
    leader.poll("m").await.unwrap();
    let request = leader.request("m");
    leader.accept("m", &[0]).await.unwrap();
    leader.backend.0.lock().latency = HOUR;
    assert_eq!(at_once(leader.send(request)).await, Ok(vec![1]));
}

#[tokio::test(start_paused = true)]
async fn a_partition_with_acknowledgements_does_not_starve_the_others() {
    let leader = Leader::start();
    leader.backend.0.lock().latency = Duration::from_millis(1);
    leader.produce(&"k".repeat(40));
    leader.append(Q, testing::batch(&[0; 20]));
    let mut from_q = 0;
    for _ in 0..20 {
        let held = leader.poll("m").await.unwrap();
        let request = ShareFetch { partitions: &[P, Q], max_records: 1, ..leader.request("m") };
        leader.accept("m", &held).await.unwrap();
        from_q += usize::from(leader.manager.fetch(request).await.partitions[0].0 == Q);
    }
    assert!((5..=15).contains(&from_q), "{from_q}");
}

#[tokio::test(start_paused = true)]
async fn an_expired_lock_and_its_backoff_wake_a_fetch_on_time() {
    let leader = Leader::start();
    leader.set("rookery.share.retry.backoff.ms", "100");
    leader.produce("a");
    leader.acquire(ShareFetch { lock: Some(Duration::from_millis(300)), ..leader.request("m") }).await;
    let started = Instant::now();
    assert_eq!(leader.poll("n").await, Ok(vec![0]));
    assert!((400..425).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    let poll = parked(leader.poll("m")).await;
    leader.manager.release(GROUP, "n", true);
    assert_eq!(at_once(poll).await, Ok(vec![0]));
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_locks_block_records_gets_to_acknowledge_them() {
    let leader = Leader::start();
    leader.set("rookery.share.ordering", "key");
    leader.produce("aa");
    assert_eq!(leader.fetch("m").await, [0]);
    assert_eq!(timeout(Duration::from_millis(20), leader.poll("m")).await, Ok(Ok(vec![])));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_waits_for_min_bytes_until_its_deadline() {
    let leader = Leader::start();
    let produce = || leader.append(P, batch("a", 1000, Compression::None));
    let fetch = |member| leader.send(ShareFetch { min_bytes: 2000, max_wait: SECOND, ..leader.request(member) });
    produce();
    let waiting = parked(fetch("m")).await;
    produce();
    assert_eq!(timeout(SECOND / 10, waiting).await, Ok(Ok(vec![0, 1])));
    produce();
    let started = Instant::now();
    assert_eq!((fetch("n").await, started.elapsed()), (Ok(vec![2]), SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_is_woken_and_does_not_fetch_delays_others_briefly() {
    let leader = Leader::start();
    let ready = parked(leader.manager.ready(GROUP, &[P], HOUR)).await;
    let poll = parked(leader.poll("m")).await;
    leader.produce("a");
    assert!(at_once(ready).await);
    assert_eq!(timeout(SECOND / 10, poll).await, Ok(Ok(vec![0])));
}

#[tokio::test(start_paused = true)]
async fn members_finish_every_record_once_despite_cancellations_and_reloads() {
    const RECORDS: i64 = 300;
    let leader = Leader::start();
    leader.backend.0.lock().latency = Duration::from_millis(2);
    let rng = Mutex::new(StdRng::seed_from_u64(1));
    let pause = || Duration::from_millis(rng.lock().random_range(0..12));
    let delivered = Mutex::new(BTreeSet::new());
    let confirmed = Mutex::new(BTreeSet::new());
    let work = async |member: &str| {
        loop {
            let limit = if member.starts_with("impatient") { pause() } else { HOUR };
            let Ok(Ok(offsets)) = timeout(limit, leader.poll(member)).await else {
                sleep(pause()).await;
                continue;
            };
            assert!(offsets.iter().all(|offset| !confirmed.lock().contains(offset)), "{offsets:?} returned");
            delivered.lock().extend(offsets.clone());
            sleep(pause()).await;
            if leader.accept(member, &offsets).await.is_ok() {
                assert!(offsets.iter().all(|offset| confirmed.lock().insert(*offset)), "{offsets:?} confirmed twice");
            }
        }
    };
    let produce = async {
        for round in 1..=RECORDS as i32 / 2 {
            leader.produce("ab");
            if round % 20 == 0 {
                leader.reelect(round / 20);
            }
            sleep(pause()).await;
        }
        sleep(SECOND / 2).await;
    };
    let members = join_all(["a", "b", "c", "impatient 1", "impatient 2"].map(&work));
    futures_util::future::select(Box::pin(produce), members).await;
    assert_eq!(*delivered.lock(), BTreeSet::from_iter(0..RECORDS));
    assert_eq!(leader.backend.unfinished(), NONE);
}

#[tokio::test(start_paused = true)]
async fn empty_partitions_share_one_check_that_fences_only_those_that_were_reset() {
    let leader = Leader::start();
    let holder = || Holder::Receiver("r".into());
    let receive = || leader.send(ShareFetch { holder: holder(), partitions: &[P, Q], ..leader.request("") });
    let checks = || std::mem::take(&mut leader.backend.0.lock().checks);
    receive().await.unwrap();
    assert_eq!((receive().await, checks()), (Ok(vec![]), 1));
    assert!(!leader.manager.ready(GROUP, &[P, Q], 7 * SECOND / 2).await);
    assert_eq!(checks(), 4, "one on arrival, and one a second");

    leader.backend.0.lock().states.retain(|key, _| key.partition == P);
    assert_eq!((receive().await, checks()), (Ok(vec![]), 1));
    assert_eq!(leader.backend.0.lock().loads, 3);

    leader.produce("abcdefgh");
    sleep(Duration::from_millis(1)).await;
    for offset in 0..8 {
        let request = ShareFetch { holder: holder(), partitions: &[P, Q], max_records: 1, ..leader.request("") };
        assert_eq!((leader.send(request).await, checks()), (Ok(vec![offset]), 0));
    }
}
