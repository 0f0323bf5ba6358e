//! Tests uploads to tiered storage: the schedule on its own, and attempts on a real log with an
//! in-memory bucket.
//!
//! A *pointer* is the metadata entry that names a partition's current manifest. The *local start*
//! is the first offset that is still on disk.

mod rollback;

use super::attempt::{Attempt, Leadership};
use super::check::Findings;
use super::repair::Repair;
use super::schedule::{Limits, Plan, SEGMENTS_MAX, Schedule};
use super::survey::{RetentionLimits, SIZE_ERROR, Survey};
use super::transfer::Transfer;
use crate::error::TieringError;
use crate::rpc::FlushTarget;
use rookery_base::memory::Pool;
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_remote::keys::{self, ObjectKind};
use rookery_remote::manifest::Manifest;
use rookery_remote::segment::{self, SegmentEntry};
use rookery_remote::testing::FaultyBucket;
use rookery_replica::testing::{P, batch, open, store};
use rookery_storage::{AppendOrigin, LeaderAppend, LogClass, MemoryStore, PartitionLog, TimestampType};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const NOW_MS: i64 = 10_000;
const APPEND: LeaderAppend = LeaderAppend {
    leader_epoch: LeaderEpoch(0),
    timestamp_type: TimestampType::CreateTime,
    origin: AppendOrigin::Client,
    now_ms: NOW_MS,
};

fn by_time(ms: u64) -> RetentionLimits {
    RetentionLimits { ms: Some(ms), bytes: None }
}

fn by_size(bytes: u64) -> RetentionLimits {
    RetentionLimits { ms: None, bytes: Some(bytes) }
}

#[test]
fn a_partition_is_due_only_for_a_reason() {
    let limits =
        Limits { segment_bytes: 1000, interval: Duration::from_secs(100), retention_check: Duration::from_secs(10) };
    let pointer = Some(RemotePointer { end: 10, bytes: 500, oldest_segment_ms: 1000, ..RemotePointer::default() });
    let idle = Survey { now_ms: NOW_MS, pointer, ready_end: 10, local_bytes: 500, ..Survey::default() };
    let busy = Survey { ready_end: 20, ready_bytes: 100, bytes_above: 100, ..idle };
    let segments = |segments| Some(Plan { segments, ..Plan::default() });
    let all = segments(SEGMENTS_MAX);
    let whole = Some(Plan { replaces: true, ..Plan::default() });
    let cases = [
        ("idle, or behind an open transaction", idle, true, 9999, None),
        ("waiting", busy, false, 199, None),
        ("two intervals", busy, false, 200, all),
        ("flush", busy, true, 0, all),
        ("full", Survey { ready_bytes: 2500 + SIZE_ERROR, ..busy }, false, 0, segments(2)),
        ("local size, too soon", Survey { local_retention: by_size(1), ..busy }, false, 9, None),
        ("local size", Survey { local_retention: by_size(1), ..busy }, false, 10, all),
        ("local time", Survey { local_retention: by_time(50_000), ..busy }, false, 50, all),
        ("log start, no flush", Survey { log_start: 5, ..idle }, false, 0, None),
        ("log start", Survey { log_start: 5, ..idle }, true, 0, segments(0)),
        ("not expired", Survey { retention: by_time(9000), ..idle }, false, 10, None),
        ("expired", Survey { retention: by_time(8999), ..idle }, false, 10, segments(0)),
        ("the overlap counts once", Survey { retention: by_size(500), ..idle }, false, 10, None),
        ("too large", Survey { retention: by_size(400), ..idle }, false, 10, segments(0)),
        (
            "estimate",
            Survey { retention: by_size(600), bytes_above: 1 << 20, is_estimate: true, ..idle },
            false,
            10,
            None,
        ),
        ("hole", Survey { local_start: 15, ..busy }, false, 0, segments(0)),
        ("basis above the end", Survey { compacted: true, cleaner_basis: 15, ..busy }, false, 0, whole),
        ("unstable basis", Survey { compacted: true, cleaner_basis: 25, ..busy }, true, 0, None),
        ("shrunk", Survey { compacted: true, local_bytes: 200, ..idle }, false, 100, whole),
    ];
    for (name, survey, is_flushed, seconds, expected) in cases {
        let start = Instant::now();
        let mut schedule = Schedule::new(start);
        schedule.observe(&survey, &limits, start);
        if is_flushed {
            schedule.flush(FlushTarget { partition: P, log_start: survey.log_start, end: 20 });
        }
        assert_eq!(schedule.due(&survey, &limits, start + Duration::from_secs(seconds)), expected, "{name}");
    }
}

struct AlwaysLeader {
    log: Arc<PartitionLog>,
    finished_below: i64,
}

impl Leadership for AlwaysLeader {
    fn check(&self) -> Result<(), TieringError> {
        Ok(())
    }

    fn age_retention_limit(&self) -> futures_util::future::BoxFuture<'_, i64> {
        Box::pin(std::future::ready(self.finished_below))
    }

    fn group_hold(&self) -> futures_util::future::BoxFuture<'_, Option<rookery_replica::GroupHold>> {
        Box::pin(std::future::ready(None))
    }

    fn expire(&self, offset: i64, _: &Survey) -> Result<(), TieringError> {
        Ok(self.log.advance_log_start(offset, Default::default()).map(drop)?)
    }
}

/// A segment holds two batches of one record each.
struct Fixture {
    store: Arc<MemoryStore>,
    log: Arc<PartitionLog>,
    faults: FaultyBucket,
    transfer: Transfer,
    pointer: Option<RemotePointer>,
    retention: RetentionLimits,
    /// The last stable offset, if it is below the log end.
    stable_end: Option<i64>,
    /// The progress of a queue.
    finished_below: i64,
}

impl Fixture {
    fn new() -> Self {
        rookery_storage::inline::turn_on();
        let store = store();
        let log = open(&store).get_or_create(P, LogClass::of(false, -1, -1)).unwrap();
        log.assign_leader_epoch(LeaderEpoch(0)).unwrap();
        let faults = FaultyBucket::new(0);
        let segment_bytes = 2 * batch(&[0]).len();
        let transfer = Transfer::new(faults.bucket(), Pool::new("test", segment_bytes), segment_bytes);
        Self {
            store,
            log,
            faults,
            transfer,
            pointer: None,
            retention: RetentionLimits::default(),
            stable_end: None,
            finished_below: i64::MAX,
        }
    }

    fn leadership(&self) -> AlwaysLeader {
        AlwaysLeader { log: self.log.clone(), finished_below: self.finished_below }
    }

    fn append(&self, timestamps: &[i64]) {
        for timestamp in timestamps {
            self.log.append_as_leader(batch(&[*timestamp]), APPEND).unwrap();
        }
        self.store.commit();
    }

    async fn upload(&mut self, timestamps: &[i64]) -> Result<RemotePointer, TieringError> {
        self.append(timestamps);
        let offsets = self.log.offsets();
        let survey = Survey {
            now_ms: NOW_MS,
            pointer: self.pointer,
            generation: self.pointer.unwrap_or_default().manifest.generation + 1,
            log_start: offsets.log_start,
            local_start: self.log.local_start(),
            log_end: offsets.log_end,
            ready_end: self.stable_end.unwrap_or(offsets.log_end),
            retention: self.retention,
            ..Survey::default()
        };
        let leadership = Arc::new(self.leadership());
        let plan = Plan { segments: SEGMENTS_MAX, ..Plan::default() };
        let written = Attempt { transfer: &self.transfer, leadership, log: &self.log, survey, plan }.run().await?;
        Ok(*self.pointer.insert(written.pointer))
    }

    /// Checks the folder and repairs it, until nothing is due. Returns the last findings.
    async fn repair(&mut self) -> Findings {
        for _ in 0..10 {
            let findings = Findings::collect(&self.transfer.bucket, P, || self.pointer).await.unwrap();
            let survey = Survey {
                pointer: self.pointer,
                log_start: self.log.offsets().log_start,
                local_start: self.log.local_start(),
                ready_end: self.log.offsets().log_end,
                ..Survey::default()
            };
            let Some(repair) = Repair::due(&findings, &survey) else { return findings };
            self.pointer = Some(repair.run(&self.transfer, &self.leadership(), &self.log).await.unwrap());
        }
        panic!("the repairs do not end");
    }

    async fn segments(&self) -> Vec<SegmentEntry> {
        let manifest = Manifest::read(&self.transfer.bucket, P, self.pointer.unwrap().manifest).await.unwrap();
        manifest.segments(&self.transfer.bucket).await.unwrap()
    }

    /// The offsets of the segments that can be downloaded.
    async fn readable(&self) -> Vec<i64> {
        let mut offsets = Vec::new();
        for entry in self.segments().await {
            offsets.extend(segment::read(&self.transfer.bucket, P, &entry).await.map_or(0..0, |range| range.offsets));
        }
        offsets
    }

    async fn remove(&self, id: ObjectId, kind: ObjectKind) {
        self.faults.remove(&keys::object(P, id, kind)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_continue_after_a_loss_and_repair_what_the_log_still_has() {
    let all: &[i64] = &[0, 1, 2, 3, 4];
    let cases = [
        ("manifest", 0, Some(all)),
        ("manifest", 2, Some(all)),
        ("manifest", 3, None),
        ("segment", 2, Some(all)),
        ("segment", 4, Some(&[0, 1, 4][..])),
        ("last commit", 4, Some(all)),
        ("all commits", 4, Some(all)),
    ];
    for (lost, local_start, expected) in cases {
        let mut f = Fixture::new();
        let first = f.upload(&[1, 1]).await.unwrap();
        let second = f.upload(&[1, 1]).await.unwrap();
        f.log.advance_local_start(local_start, Default::default()).unwrap();
        match lost {
            "manifest" => f.remove(second.manifest, ObjectKind::Manifest).await,
            "segment" => f.remove(f.segments().await[1].id, ObjectKind::Segment).await,
            "last commit" => f.pointer = Some(first),
            _ => f.pointer = None,
        }
        let readable = if f.upload(&[1]).await.is_ok() { Some(f.readable().await) } else { None };
        assert_eq!(readable.as_deref(), expected, "{lost}, local start {local_start}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_adopted_manifest_survives_a_sweep_that_is_already_running() {
    // In the second case, the uncommitted manifest folds its older segments into a page.
    for earlier in [1, 191] {
        let mut f = Fixture::new();
        for _ in 0..earlier {
            f.upload(&[1, 1]).await.unwrap();
        }
        let previous = f.pointer;
        f.append(&[1; 4]);
        f.upload(&[]).await.unwrap();
        f.pointer = previous;
        let floor = f.upload(&[]).await.unwrap();
        f.log.advance_local_start(floor.end, Default::default()).unwrap();
        let bucket = f.faults.bucket();
        let needed = Manifest::read(&bucket, P, floor.manifest).await.unwrap().objects(&bucket).await.unwrap();

        // The sweep has read the floor's manifest, which is then lost.
        f.remove(floor.manifest, ObjectKind::Manifest).await;
        f.upload(&[1]).await.unwrap();
        for key in f.faults.keys().await {
            let (id, _) = keys::parse_object(&key).unwrap();
            if id.generation <= floor.manifest.generation && !needed.contains(&id) {
                f.faults.remove(&key).await;
            }
        }
        assert_eq!(f.readable().await, Vec::from_iter(0..=floor.end), "{earlier}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_copies_nothing_until_the_lost_offsets_are_stable() {
    let mut f = Fixture::new();
    f.upload(&[1, 1]).await.unwrap();
    let lost = f.upload(&[1, 1]).await.unwrap();
    f.log.advance_local_start(2, Default::default()).unwrap();
    f.remove(lost.manifest, ObjectKind::Manifest).await;
    let before = f.faults.keys().await;
    f.stable_end = Some(3);
    assert!(f.upload(&[]).await.unwrap_err().to_string().contains("not stable yet"));
    assert_eq!(f.faults.keys().await, before);

    f.stable_end = None;
    f.upload(&[]).await.unwrap();
    assert_eq!(f.readable().await, [0, 1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_segment_or_page_is_uploaded_again_if_the_disk_has_its_records() {
    // Of 200 segments, those from 1 to 128 are in a page.
    for (segment, log_start, local_start, is_repaired) in [
        (Some(0), 0, 0, true),
        (Some(199), 0, 398, true),
        (Some(50), 0, 100, true),
        (Some(50), 0, 101, false),
        (Some(50), 101, 101, true),
        (None, 0, 2, true),
        (None, 101, 101, true),
    ] {
        let mut f = Fixture::new();
        for _ in 0..25 {
            f.upload(&[1; 16]).await.unwrap();
        }
        f.log.advance_local_start(local_start, Default::default()).unwrap();
        f.log.advance_log_start(log_start, Default::default()).unwrap();
        let before = f.pointer;
        assert!(f.repair().await.lost.is_empty() && f.pointer == before);
        match segment {
            Some(index) => {
                let key = keys::object(P, f.segments().await[index].id, ObjectKind::Segment);
                f.transfer.bucket.put(&key, vec!["truncated".into()]).await.unwrap();
            }
            None => f.faults.remove(f.faults.keys().await.iter().find(|key| key.ends_with(".page")).unwrap()).await,
        }
        assert_eq!(f.repair().await.lost.is_empty(), is_repaired, "{segment:?} {local_start}");
        f.upload(&[1]).await.unwrap();
        assert_eq!(f.readable().await == Vec::from_iter(log_start..401), is_repaired, "{segment:?} {local_start}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_last_segment_keeps_many_idle_producers() {
    let mut f = Fixture::new();
    f.transfer = Transfer::new(f.faults.bucket(), Pool::new("test", 8 << 20), 1 << 20);
    for producer_id in 0..2000 {
        let mut batch = rookery_protocol::batch::RecordBatchBuilder::new().producer(producer_id, 0, 0);
        batch.push(1, None, Some(b"v"), &[]);
        f.log.append_as_leader(batch.build().unwrap().into_bytes(), APPEND).unwrap();
    }
    for _ in 0..12 {
        f.upload(&[1]).await.unwrap();
        let mut sizes: Vec<u64> = f.segments().await.iter().map(SegmentEntry::checkpoint_bytes).collect();
        assert!(sizes.pop().unwrap() > 100_000 && sizes.iter().all(|bytes| *bytes < 100), "{sizes:?}");
    }
    assert!(f.segments().await.len() < 8, "small segments are merged");
    assert_eq!(f.readable().await, Vec::from_iter(0..2012));
}

#[tokio::test(start_paused = true)]
async fn retention_passes_a_lost_page_that_contains_the_log_start() {
    let mut f = Fixture::new();
    for _ in 0..25 {
        f.upload(&[1; 16]).await.unwrap();
    }
    f.upload(&[NOW_MS; 2]).await.unwrap();
    f.log.advance_local_start(402, Default::default()).unwrap();
    let keys = f.faults.keys().await;
    f.faults.remove(keys.iter().find(|key| key.ends_with(".page")).unwrap()).await;
    f.log.advance_log_start(100, Default::default()).unwrap();
    assert_eq!(f.upload(&[]).await.unwrap().log_start, 100);

    f.retention = by_time(100);
    assert_eq!(f.upload(&[]).await.unwrap().log_start, 400);
    assert_eq!(f.readable().await, [400, 401]);
}

#[tokio::test(start_paused = true)]
async fn retention_drops_whole_segments_up_to_the_local_start() {
    let three_batches = 3 * batch(&[0]).len() as u64;
    let cases = [
        ([1, 1, 1, NOW_MS, 1, 1], by_time(100), 2),
        ([1; 6], by_time(100), 5),
        ([-1; 6], by_time(100), 0),
        ([1; 6], by_size(three_batches), 2),
    ];
    for (timestamps, retention, expected) in cases {
        let mut f = Fixture::new();
        f.upload(&timestamps).await.unwrap();
        f.log.advance_local_start(5, Default::default()).unwrap();
        f.retention = retention;
        assert_eq!(f.upload(&[]).await.unwrap().log_start, expected, "{timestamps:?}");
        assert_eq!(f.log.offsets().log_start, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_retention_by_size_passes_the_unfinished_records_of_a_queue() {
    let both = RetentionLimits { ms: Some(100), bytes: Some(3 * batch(&[0]).len() as u64) };
    for (retention, finished_below, expected) in
        [(by_time(100), 0, 0), (by_time(100), 3, 3), (both, 1, 2), (both, 3, 3)]
    {
        let mut f = Fixture::new();
        f.upload(&[1; 6]).await.unwrap();
        f.log.advance_local_start(5, Default::default()).unwrap();
        f.retention = retention;
        f.finished_below = finished_below;
        assert_eq!(f.upload(&[]).await.unwrap().log_start, expected, "{retention:?}, {finished_below}");
        assert!(f.readable().await.contains(&expected));
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_resume_at_a_log_start_above_the_remote_end() {
    let mut f = Fixture::new();
    f.upload(&[1, 1]).await.unwrap();
    f.append(&[1, 1]);
    f.log.advance_log_start(4, Default::default()).unwrap();
    let empty = f.upload(&[]).await.unwrap();
    assert!(FlushTarget { partition: P, log_start: 4, end: 4 }.is_covered_by(Some(&empty)));
    f.upload(&[1]).await.unwrap();
    assert_eq!(f.readable().await, [4]);
}

#[tokio::test(start_paused = true)]
async fn an_upload_keeps_to_the_rate_and_needs_three_requests_beside_its_segments() {
    let mut f = Fixture::new();
    f.upload(&[1]).await.unwrap();
    f.transfer.set_rate(f.transfer.segment_bytes as i64);
    let before = f.transfer.bucket.stats().requests;
    let start = Instant::now();
    assert_eq!(f.upload(&[1; 20]).await.unwrap().end, 17);
    assert_eq!(f.transfer.bucket.stats().requests - before, SEGMENTS_MAX + 3);
    assert!((6..=8).contains(&start.elapsed().as_secs()));
}
