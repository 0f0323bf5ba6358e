//! Share groups whose unfinished records are in tiered storage.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_bucket_outage_counts_no_delivery_and_stalls_no_other_partition() {
    for (latency, is_down) in [(HOUR, false), (Duration::ZERO, true)] {
        let mut leader = Leader::start();
        leader.produce("ab");
        let bucket = testing::offload(&leader.replicas, leader.metadata.get_mut(), 2, 2).await;
        leader.store.commit();
        bucket.set_latency(latency);
        bucket.set_down(is_down);
        for _ in 0..10 {
            let receive = ShareFetch { holder: Holder::Receiver("r".into()), ..leader.request("r") };
            assert_eq!(leader.send(receive).await, Err(ErrorCode::KafkaStorageError));
        }

        leader.append(Q, batch("c", 1, Compression::None));
        let both = ShareFetch { partitions: &[P, Q], max_wait: HOUR, ..leader.request("m") };
        let fetched = timeout(SECOND, leader.manager.fetch(both)).await.unwrap();
        assert!(fetched.partitions.iter().any(|(id, result)| *id == Q && result.is_ok()));

        bucket.set_latency(SECOND / 10);
        bucket.set_down(false);
        sleep(HOUR).await;
        let acquired = leader.acquire(ShareFetch { max_wait: SECOND, ..leader.request("m") }).await;
        assert_eq!(acquired_offsets(&acquired), [0, 1]);
        assert_eq!(acquired.ranges[0].delivery_count, 1);
    }
}
