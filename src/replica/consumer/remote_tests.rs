//! Tests Fetch and ListOffsets on a partition whose records are partly in the bucket.

use super::fetch_session::INITIAL_EPOCH;
use super::remote_wait::FAILURE_DELAY;
use crate::IsolationLevel::ReadUncommitted;
use crate::error::KAFKA_STORAGE_ERROR;
use crate::partition::consumer_read::ReadOutcome;
use crate::testing::*;
use crate::{
    ConsumerFetch, FetchBounds, FetchSessionCache, IsolationLevel, OffsetSpec, ReadSummary, ReplicaManager,
    TierBoundary,
};
use bytes::Bytes;
use rookery_base::mutation::{Mutation, plant};
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_raft::ids::LeaderEpoch;
use rookery_remote::testing::FaultyBucket;
use rookery_storage::{MarkerRules, MemoryStore, ReadLimit};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const ANY: LeaderEpoch = LeaderEpoch::NONE;
const HOUR: Duration = Duration::from_hours(1);
const MOMENT: Duration = Duration::from_millis(1);

/// The base offsets of the batches and the first offsets of the aborted transactions, or an error.
type Fetched = Result<(Vec<i64>, Vec<i64>), i16>;

/// `t` has offsets 0 to 5 in the bucket and 5 to 6 on disk. Offset 3 is aborted. `u` is empty.
struct Leader {
    store: Arc<MemoryStore>,
    manager: Arc<ReplicaManager>,
    bucket: FaultyBucket,
}

fn at(offset: i64) -> ConsumerFetch {
    ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: 1 << 20 }
}

impl Leader {
    async fn start() -> Self {
        rookery_storage::inline::turn_on();
        let store = store();
        let manager = Wire::default().start(ME, &store, Arc::default());
        let mut metadata = Log::new();
        metadata.register(&manager, 1);
        metadata.append_and_publish(&manager, &[alone("t", TOPIC), alone("u", OTHER_TOPIC)].concat());
        let partition = manager.partition(P).unwrap();
        for records in [batch(&[2000, 9000, 3000]), transactional_batch(1, 0, 0)] {
            partition.append_as_leader(records, acks_of_leader(ANY)).unwrap();
        }
        let marker = TransactionMarker::new(1, 0, 0, false);
        partition.append_marker(marker, MarkerRules::default(), LeaderEpoch(0)).unwrap();
        for records in [batch(&[4000]), batch(&[5000])] {
            partition.append_as_leader(records, acks_of_leader(ANY)).unwrap();
        }
        store.commit();
        let bucket = offload(&manager, &mut metadata, 5, 6).await;
        store.commit();
        Self { store, manager, bucket }
    }

    async fn fetch(&self, positions: &[(&str, i64)], max_wait: Duration) -> Vec<Fetched> {
        let fetches = positions.iter().map(|(name, offset)| (named(name), at(*offset))).collect();
        let mut sessions = FetchSessionCache::new(1, usize::MAX, Duration::ZERO);
        let context =
            sessions.begin(anonymous_client(), (0, INITIAL_EPOCH), fetches, &[], Duration::ZERO, || 7).unwrap();
        let bounds = FetchBounds { max_wait, min_bytes: usize::from(!max_wait.is_zero()), max_bytes: 1 << 20 };
        let response = self.manager.fetch(&context, bounds, IsolationLevel::ReadCommitted, None).await;
        let base_offset = |batch: &Bytes| RecordBatchHeader::parse(batch).unwrap().base_offset;
        let fetched = response.reads.into_iter().map(|read| -> Fetched {
            let result = read.result.map_err(|error| error.kafka_code())?;
            let aborted = result.aborted.iter().map(|aborted| aborted.first_offset).collect();
            Ok((result.read.batches.iter().map(base_offset).collect(), aborted))
        });
        fetched.collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_fetch_returns_when_its_download_ends_whatever_its_wait() {
    for max_wait in [Duration::ZERO, MOMENT, HOUR] {
        let leader = Leader::start().await;
        leader.bucket.set_latency(Duration::from_millis(100));
        let fetched = timeout(Duration::from_secs(1), leader.fetch(&[("t", 1)], max_wait)).await.unwrap();
        assert_eq!(fetched, [Ok((vec![0, 3, 4, 5], vec![3]))], "batches come with their aborts");
    }
}

#[test]
#[should_panic(expected = "batches come with their aborts")]
fn a_remote_read_without_its_aborts_is_caught() {
    let _planted = plant(Mutation::RemoteReadOmitsAborts);
    a_fetch_returns_when_its_download_ends_whatever_its_wait();
}

#[tokio::test(start_paused = true)]
async fn a_download_delays_no_other_partition_and_holds_no_response_memory() {
    let leader = Leader::start().await;
    leader.bucket.set_latency(HOUR);
    let mut fetch = Box::pin(leader.fetch(&[("t", 0), ("u", 0)], HOUR));
    assert!(timeout(MOMENT, &mut fetch).await.is_err());
    assert_eq!(leader.manager.response_budget().in_use(), 0);
    append(&leader.manager, Q, 0).unwrap();
    leader.store.commit();
    assert_eq!(timeout(MOMENT, fetch).await.unwrap(), [Ok((vec![], vec![])), Ok((vec![0], vec![]))]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_failing_bucket_gives_a_delayed_retriable_error() {
    for (latency, is_down) in [(HOUR, false), (Duration::ZERO, true)] {
        let leader = Leader::start().await;
        leader.bucket.set_latency(latency);
        leader.bucket.set_down(is_down);
        for attempt in 0..200 {
            let began = Instant::now();
            assert_eq!(leader.fetch(&[("t", 0)], Duration::ZERO).await, [Err(KAFKA_STORAGE_ERROR)]);
            assert!(began.elapsed() >= FAILURE_DELAY);
            assert!(attempt == 0 || is_down || began.elapsed() < 2 * FAILURE_DELAY, "only one fetch waits long");
        }
        assert_eq!(leader.fetch(&[("t", 6)], Duration::ZERO).await, [Ok((vec![6], vec![]))]);
        leader.bucket.set_latency(Duration::ZERO);
        leader.bucket.set_down(false);
        sleep(HOUR).await;
        assert_eq!(leader.fetch(&[("t", 0)], Duration::ZERO).await, [Ok((vec![0, 3, 4, 5], vec![3]))]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_read_that_the_local_start_overtakes_skips_nothing() {
    let leader = Leader::start().await;
    let partition = leader.manager.partition(P).unwrap();
    // Only an append evicts synced batches from the tail cache.
    partition.append_as_leader(batch(&[6000]), acks_of_leader(ANY)).unwrap();
    let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
    let outcome = partition.try_consumer_read(&at(5), limit, IsolationLevel::ReadCommitted);
    let Ok(ReadOutcome::NeedsDisk(disk)) = outcome else { panic!("the record is not on disk") };
    partition.log().advance_local_start(6, Default::default()).unwrap();
    leader.store.commit();
    assert!(disk.run().is_err());
    assert_eq!(leader.fetch(&[("t", 5)], Duration::ZERO).await, [Ok((vec![5], vec![]))]);
}

#[tokio::test(start_paused = true)]
async fn searches_by_time_cover_both_tiers_from_the_log_start() {
    let leader = Leader::start().await;
    // The timestamp -3 requests the record with the largest timestamp.
    for (log_start, timestamp, offset) in
        [(0, 0, 0), (0, 4500, 1), (0, 9001, -1), (0, -3, 1), (2, 0, 2), (2, 3500, 5), (2, 4500, 6), (2, -3, 6)]
    {
        leader.manager.partition(P).unwrap().log().advance_log_start(log_start, Default::default()).unwrap();
        leader.store.commit();
        let found = leader
            .manager
            .find_offset(P, ANY, OffsetSpec::from_wire(timestamp).unwrap(), ReadUncommitted)
            .await
            .unwrap();
        assert_eq!(found.offset, offset, "{timestamp} from {log_start}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_searches_for_uploaded_times_need_the_bucket() {
    let leader = Leader::start().await;
    leader.bucket.set_down(true);
    // -4 requests the earliest local offset, -5 the last uploaded one, and -6 the next to upload.
    for (id, timestamp, offset, epoch) in
        [(P, -4, 5, 0), (P, -5, 5, 0), (P, -6, 6, 0), (Q, -5, -1, -1), (Q, -6, -1, -1)]
    {
        let boundary = TierBoundary::from_wire(timestamp).unwrap();
        let found = leader.manager.partition(id).unwrap().tier_boundary(ANY, boundary).unwrap();
        assert_eq!((found.offset, found.leader_epoch.0), (offset, epoch), "{boundary:?} of {id}");
    }
    let find = |spec| leader.manager.find_offset(P, ANY, spec, ReadUncommitted);
    assert_eq!(find(OffsetSpec::Earliest).await.unwrap().offset, 0);
    assert_eq!(find(OffsetSpec::Timestamp(0)).await.unwrap_err().kafka_code(), KAFKA_STORAGE_ERROR);
    leader.manager.partition(P).unwrap().append_as_leader(batch(&[9500]), acks_of_leader(ANY)).unwrap();
    leader.store.commit();
    for spec in [OffsetSpec::Timestamp(9001), OffsetSpec::MaxTimestamp] {
        assert_eq!(find(spec).await.unwrap().offset, 7, "{spec:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_partition_and_a_remote_one_share_an_incremental_session() {
    for is_down in [false, true] {
        let leader = Leader::start().await;
        leader.bucket.set_down(is_down);
        let mut sessions = FetchSessionCache::new(1, usize::MAX, Duration::ZERO);
        let mut changed = vec![(named("u"), at(0)), (named("t"), at(0))];
        // One batch fills a response.
        let bounds = FetchBounds { max_wait: HOUR, min_bytes: 1, max_bytes: 1 };
        let mut positions = [0, 0];
        for epoch in 0..20 {
            leader.manager.partition(Q).unwrap().append_as_leader(batch(&[1]), acks_of_leader(ANY)).unwrap();
            leader.store.commit();
            let context = sessions
                .begin(anonymous_client(), (7, epoch), std::mem::take(&mut changed), &[], Duration::ZERO, || 7)
                .unwrap();
            let fetch = leader.manager.fetch(&context, bounds, IsolationLevel::ReadUncommitted, None);
            for partition_read in timeout(MOMENT, fetch).await.expect("no fetch waits for the bucket").reads {
                let Ok(read) = partition_read.result.map(|result| result.read) else { continue };
                let high_watermark = read.high_watermark;
                let summary =
                    ReadSummary { high_watermark, log_start: 0, has_records: read.size > 0, must_report: false };
                context.must_include(partition_read.requested.slot, summary, summary.high_watermark);
                if let Some(last) = read.batches.last() {
                    positions[partition_read.requested.slot] = RecordBatchHeader::parse(last).unwrap().next_offset();
                    changed.push((partition_read.requested.name, at(positions[partition_read.requested.slot])));
                }
            }
            sleep(FAILURE_DELAY).await;
        }
        assert_eq!(positions, if is_down { [20, 0] } else { [15, 7] });
    }
}
