//! Tests reads of tiered partitions from an in-memory bucket, in paused time.
//!
//! A *pointer* is the metadata entry that names a partition's current manifest.

use super::*;
use crate::manifest::Manifest;
use crate::segment;
use crate::segment::tests::{PARTITION, aborted, batch, range};
use crate::testing::FaultyBucket;
use bytes::Bytes;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_storage::ExportedRange;

const MIB: usize = 1 << 20;
const LIMIT: ReadLimit = ReadLimit { max_bytes: MIB, at_least_one: true };

struct Fixture {
    faults: FaultyBucket,
    logs: RemoteLogs,
    manifest: Manifest,
    pointer: RemotePointer,
}

impl Fixture {
    async fn new(cache_bytes: usize, ranges: impl IntoIterator<Item = ExportedRange>) -> Self {
        rookery_storage::inline::turn_on();
        let faults = FaultyBucket::new(1);
        let bucket = faults.bucket();
        let mut manifest = Manifest::new(PARTITION, 0);
        for range in ranges {
            manifest.append(segment::write(&bucket, PARTITION, 1, range, Vec::new()).await.unwrap()).unwrap();
        }
        let pointer = manifest.write(&bucket, 1).await.unwrap();
        // 30 ms on average.
        faults.set_latency(Duration::from_millis(60));
        Self { logs: RemoteLogs::new(faults.bucket(), Pool::new("test", cache_bytes)), faults, manifest, pointer }
    }

    async fn read(&self, offset: i64) -> Result<RemoteRead, RemoteError> {
        self.logs.read(PARTITION, &self.pointer, offset, i64::MAX, LIMIT).await
    }

    async fn replay(&self, mut offset: i64) -> Vec<Bytes> {
        let mut batches = Vec::new();
        while offset < self.pointer.end {
            let read = self.read(offset).await.unwrap().read;
            assert!(read.next_offset > offset);
            offset = read.next_offset;
            batches.extend(read.batches);
        }
        batches
    }

    fn requests(&self) -> u64 {
        self.logs.bucket().stats().requests
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_begins_with_a_small_range_then_needs_few_requests_and_its_memory_is_released() {
    let f = Fixture::new(32 * MIB, (0..2).map(|n| range(n * 512..n * 512 + 512, 65_000))).await;
    f.read(0).await.unwrap();
    assert!(f.logs.bucket().stats().bytes_read < 300_000);
    assert_eq!(f.replay(0).await.len(), 1024);
    assert!(f.requests() <= 22, "{}", f.requests());
    sleep(Duration::from_secs(35)).await;
    assert_eq!(f.logs.cached_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn tiny_segments_are_prefetched_with_one_request_each_that_readers_share() {
    let f = Fixture::new(32 * MIB, (0..300).map(|n| range(n..n + 1, 1))).await;
    let began = Instant::now();
    let (one, other) = tokio::join!(f.replay(0), f.replay(0));
    assert!(one == range(0..300, 1).batches && one == other);
    assert_eq!(f.requests(), 302, "with the root and one page");
    assert!(began.elapsed() < Duration::from_secs(2), "serial requests take 9 s");
}

#[tokio::test(start_paused = true)]
async fn a_thousand_partitions_pass_through_a_small_cache_without_repeated_downloads() {
    let f = Fixture::new(32 * MIB, [range(0..10, 16_000)]).await;
    let writer = f.faults.view(2).bucket();
    let mut positions = Vec::new();
    for partition in (1..=1000).map(|partition| TopicIdPartition { partition, ..PARTITION }) {
        positions.push((partition, f.manifest.copy_to(&writer, partition, 1).await.unwrap(), 0));
    }
    while !positions.is_empty() {
        // Like a slow consumer's fetch, which has a limit for all partitions together.
        let mut limit = LIMIT;
        for (partition, pointer, offset) in &mut positions {
            if let TryRead::Ready(found) = f.logs.try_read(*partition, pointer, *offset, 10, limit).unwrap() {
                *offset = found.read.next_offset;
                limit = ReadLimit { max_bytes: limit.max_bytes - found.read.size, at_least_one: false };
            }
        }
        positions.retain(|(_, _, offset)| *offset < 10);
        sleep(Duration::from_millis(200)).await;
        assert!(f.logs.cached_bytes() <= 32 * MIB);
    }
    assert!(f.logs.bucket().stats().bytes_read < f.pointer.bytes * 1020);
}

#[tokio::test(start_paused = true)]
async fn gaps_and_a_batch_larger_than_the_cache_are_read_despite_abandoned_ranges() {
    let gap = |offsets| ExportedRange { batches: Vec::new(), ..range(offsets, 0) };
    let huge = ExportedRange { batches: vec![batch(17, 0, 3 * MIB)], ..gap(15..20) };
    let f = Fixture::new(2 * MIB, [range(0..10, 100_000), gap(10..15), huge.clone(), gap(20..30)]).await;
    for offset in [0, 4] {
        f.logs.try_read(PARTITION, &f.pointer, offset, 30, LIMIT).unwrap();
    }
    assert!(f.replay(10).await == huge.batches);
    assert!(f.read(30).await.is_err(), "offsets beyond the pointer are not a gap");
}

#[tokio::test(start_paused = true)]
async fn a_read_honours_its_bounds_and_lists_the_aborted_transactions_of_its_batches() {
    let all = [aborted(0, 1), aborted(7, 8), aborted(3, 20)];
    let first = ExportedRange { aborted: vec![all[0], all[2]], ..range(0..5, 1) };
    let f = Fixture::new(32 * MIB, [first, ExportedRange { aborted: all[1..].to_vec(), ..range(5..10, 1) }]).await;
    f.replay(0).await;
    let cases = [(0, 99, MIB, 10, 0..3_usize), (2, 7, MIB, 7, 2..3), (0, 99, 140, 2, 0..1), (4, 99, 1, 4, 0..0)];
    for (offset, upper_bound, max_bytes, next_offset, listed) in cases {
        let limit = ReadLimit { max_bytes, at_least_one: false };
        let found = f.logs.read(PARTITION, &f.pointer, offset, upper_bound, limit).await.unwrap();
        assert_eq!(found.read.batches, range(offset..next_offset, 1).batches);
        assert_eq!((found.read.next_offset, found.aborted), (next_offset, all[listed].to_vec()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_batch_hides_no_other_and_is_listed_until_it_is_repaired() {
    for value_bytes in [1, 100_000] {
        let f = Fixture::new(32 * MIB, [range(0..5, value_bytes)]).await;
        let key = f.manifest.recent()[0].key(PARTITION);
        let second_leader_epoch = f.pointer.bytes as usize / 5 + 15;
        f.faults.damage(&key, second_leader_epoch).await;
        assert_eq!(f.read(0).await.unwrap().read.next_offset, 1);
        assert!(matches!(f.read(1).await, Err(RemoteError::Damaged { .. })));
        assert!(f.logs.try_read(PARTITION, &f.pointer, 1, 5, LIMIT).is_err(), "the failure is cached");
        assert_eq!(f.replay(2).await.len(), 3);
        assert_eq!(f.logs.problems()[0].offsets, 1..2);
        f.faults.damage(&key, second_leader_epoch).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(f.replay(0).await.len(), 5);
        assert!(f.logs.problems().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_segment_is_never_skipped_and_is_listed_until_the_log_start_passes_it() {
    let f = Fixture::new(32 * MIB, (0..3).map(|n| range(n..n + 1, 1))).await;
    f.faults.remove(&f.manifest.recent()[1].key(PARTITION)).await;
    f.read(2).await.unwrap();
    assert_eq!(f.read(0).await.unwrap().read.next_offset, 1);
    assert!(matches!(f.read(1).await, Err(RemoteError::Missing { .. })));
    for (log_start, problems) in [(1, 1), (2, 0)] {
        f.logs.retain_problems(|_| Some(RemotePointer { log_start, ..f.pointer }));
        assert_eq!(f.logs.problems().len(), problems);
    }
}

#[tokio::test(start_paused = true)]
async fn time_lookups_match_a_linear_search_from_any_log_start() {
    let time_of = |offset: i64| if offset == 30 { 9000 } else { offset * 37 % 101 + offset / 2 };
    let batch_at = |offset: i64| batch(offset, time_of(offset), 1);
    let ranges = (0..200).map(|n| range(n * 3..n * 3 + 3, 1));
    let ranges = ranges.map(|range| ExportedRange { batches: range.offsets.clone().map(batch_at).collect(), ..range });
    let f = Fixture::new(32 * MIB, ranges).await;
    for log_start in [0, 30, 31, 400, 599, 600] {
        let pointer = RemotePointer { log_start, ..f.pointer };
        for time in [0, 150, 350, 9000, 9001] {
            let expected = (log_start..600).find(|offset| time_of(*offset) >= time).map(batch_at);
            assert_eq!(f.logs.offset_for_time(PARTITION, &pointer, 0..600, time).await.unwrap(), expected);
        }
        let expected = (log_start..600).rev().max_by_key(|offset| time_of(*offset)).map(batch_at);
        assert_eq!(f.logs.max_timestamp(PARTITION, &pointer, 0).await.unwrap(), expected);
        assert_eq!(f.logs.checkpoint(PARTITION, &pointer).await.unwrap().is_some(), log_start < 600);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pinned_read_never_returns_batches_of_a_replaced_log() {
    let f = Fixture::new(32 * MIB, [range(0..2, 1)]).await;
    f.logs.read_pinned(PARTITION, &f.pointer, 0, 2, LIMIT).await.unwrap();
    let cleaned = ExportedRange { offsets: 0..2, ..range(1..2, 1) };
    let mut manifest = Manifest::new(PARTITION, 0);
    manifest.append(segment::write(f.logs.bucket(), PARTITION, 2, cleaned.clone(), Vec::new()).await.unwrap()).unwrap();
    let pointer = manifest.write(f.logs.bucket(), 2).await.unwrap();
    assert_eq!(f.logs.read_pinned(PARTITION, &pointer, 0, 2, LIMIT).await.unwrap().read.batches, cleaned.batches);
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_header_has_no_max_timestamp_is_indexed_by_its_records() {
    let mut unset = batch(1, 50, 1).to_vec();
    let mut header = RecordBatchHeader::parse(&unset).unwrap();
    header.max_timestamp = -1;
    header.seal(&mut unset).unwrap();
    let batches = vec![batch(0, 10, 1), unset.clone().into(), batch(2, 30, 1)];
    let f = Fixture::new(32 * MIB, [ExportedRange { batches, ..range(0..3, 1) }]).await;
    assert_eq!((f.pointer.oldest_segment_ms, f.pointer.max_timestamp), (50, 50));
    assert_eq!(f.logs.offset_for_time(PARTITION, &f.pointer, 0..3, 20).await.unwrap().unwrap(), unset);
    assert_eq!(f.logs.max_timestamp(PARTITION, &f.pointer, 0).await.unwrap().unwrap(), unset);
}

#[tokio::test(start_paused = true)]
async fn a_time_lookup_opens_no_segment_above_its_offsets() {
    let f = Fixture::new(32 * MIB, [range(0..2, 1), range(2..4, 1)]).await;
    assert_eq!(f.logs.offset_for_time(PARTITION, &f.pointer, 0..2, 3).await, Ok(None));
    assert_eq!(f.requests(), 1);
}
