//! The coordinator runtime's batching, calls, effects and metadata, with a shard that only records
//! its events.
//!
//! A record is *dead* once its key has a newer one. In place of compaction, the runtime *rewrites*
//! a prefix of the log: it appends the live records again and deletes the prefix (`live_keys.rs`).

use super::*;
use crate::batch::LogBatch;
use crate::batch::RECORD_BYTES_MAX;
use crate::{AppendError, CoordinatorRecord, DecodeError, Effects, MemoryLog, RequestId};
use bytes::Bytes;
use rookery_base::clock::SIMULATED_UNIX_MS;

const EPOCH: LeaderEpoch = LeaderEpoch(4);
const WRITE: Access = Access::Write { bytes: 0 };

type Out = ShardOutput<Recorder>;

#[derive(Default)]
struct Recorder {
    events: Vec<&'static str>,
    effects: Effects<Self>,
}

impl CoordinatorShard for Recorder {
    type Request = ();
    type Response = ();
    type Change = CoordinatorRecord;

    fn only_reads((): &()) -> bool {
        true
    }

    fn record_bytes((): &()) -> Option<usize> {
        None
    }

    fn encode(record: &CoordinatorRecord) -> CoordinatorRecord {
        record.clone()
    }

    fn decode(_: &CoordinatorRecord) -> Result<Option<CoordinatorRecord>, DecodeError> {
        Ok(None)
    }

    fn replay_record(&mut self, _: &CoordinatorRecord) -> Result<bool, DecodeError> {
        self.events.push("record");
        Ok(true)
    }

    fn metadata_changed(&mut self, _: Now, _: &Arc<MetadataImage>, _: &mut Out) {
        self.events.push("image");
    }

    fn effects(&mut self) -> Option<&mut Effects<Self>> {
        Some(&mut self.effects)
    }

    fn replay(&mut self, _: &CoordinatorRecord) {}
    fn loaded(&mut self, _: Now, _: &mut Out) {}
    fn handle(&mut self, _: Now, _: RequestId, (): (), _: &mut Out) {}
    fn committed(&mut self, _: Now, _: &CoordinatorRecord, _: &mut Out) {}
    fn tick(&mut self, _: Now, _: &mut Out) {}
    fn resumed(&mut self, _: Now, _: Duration, _: &mut Out) {}

    fn next_deadline(&self) -> Option<Duration> {
        None
    }
}

type Runtime = CoordinatorRuntime<Recorder, MemoryLog>;

/// On the paused clock, returns once the shard is idle.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

async fn start() -> (Arc<MemoryLog>, Runtime) {
    let mut config = RuntimeConfig::new("test", 32 << 20);
    config.limits.batch_bytes_max = 1_000;
    let runtime = Runtime::new(|_| Recorder::default(), config);
    let log = Arc::new(MemoryLog::new());
    log.lead(0, EPOCH);
    runtime.elected(&log, 0, EPOCH);
    settle().await;
    (log, runtime)
}

fn record(key: u8, bytes: usize) -> CoordinatorRecord {
    CoordinatorRecord { key: Bytes::from(vec![key]), value: Some(vec![0; bytes].into()) }
}

async fn events(runtime: &Runtime) -> Vec<&'static str> {
    settle().await;
    runtime.call(0, Access::Read, |shard, _, _| shard.events.clone()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_batch_ends_only_where_the_shard_allows_it() {
    let (log, runtime) = start().await;
    let written = runtime.call(0, WRITE, |_, _, out| {
        for records in [1, 2, 9, 2, 2] {
            (0..records).for_each(|key| out.write_record(record(key, 250)));
            out.allow_split();
        }
    });
    written.await.unwrap();
    let batches = log.read(0, EPOCH, 0, 1 << 20).await.unwrap();
    let sizes: Vec<_> = batches.iter().map(|bytes| LogBatch::decode_all(bytes).unwrap()[0].records.len()).collect();
    assert_eq!(sizes, [3, 9, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_no_batch_can_hold_is_discarded_whole() {
    let (_log, runtime) = start().await;
    runtime.call(0, WRITE, |_, _, out| out.write(record(0, 1))).await.unwrap();
    let oversized = runtime.call(0, WRITE, |shard, _, out| {
        shard.events.push("oversized");
        std::iter::repeat_n(record(1, RECORD_BYTES_MAX / 100), 101).for_each(|record| out.write(record));
    });
    assert_eq!(oversized.await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(events(&runtime).await, ["record"]);
}

#[tokio::test(start_paused = true)]
async fn an_io_effect_waits_for_the_commit_and_a_computation_does_not() {
    let (log, runtime) = start().await;
    log.hold_high_watermark(0, true);
    let written = runtime.call(0, WRITE, |shard, _, out| {
        shard.effects.after_commit(async { "sent" }, |shard, _, result, _| shard.events.push(result));
        shard.effects.compute(|| "computed", |shard, _, result, _| shard.events.push(result));
        out.write(record(0, 1));
    });
    assert_eq!(written.await, Err(CoordinatorError::CoordinatorNotAvailable));
    assert_eq!(events(&runtime).await, ["computed"]);
    log.hold_high_watermark(0, false);
    assert_eq!(events(&runtime).await, ["computed", "sent"]);
}

#[tokio::test(start_paused = true)]
async fn a_reload_cancels_running_effects() {
    let (log, runtime) = start().await;
    let (sender, receiver) = oneshot::channel::<()>();
    runtime.call(0, WRITE, |shard, _, _| shard.effects.after_commit(receiver, |_, _, _, _| ())).await.unwrap();
    settle().await;
    assert!(!sender.is_closed());
    log.fail_next_append(0, AppendError::Failed("disk".into()));
    runtime.call(0, WRITE, |_, _, out| out.write(record(0, 1))).await.unwrap_err();
    assert!(sender.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_call_that_writes_nothing_needs_the_lease_and_waits_for_earlier_writes() {
    let (log, runtime) = start().await;
    let epoch = |access| runtime.call(0, access, |_, _, out| out.coordinator_epoch());
    let set_lease_valid = |is_valid| log.confirm(0, is_valid);
    set_lease_valid(false);
    assert_eq!(epoch(WRITE).await, Err(CoordinatorError::NotCoordinator));
    set_lease_valid(true);
    log.hold_high_watermark(0, true);
    runtime.call(0, WRITE, |_, _, out| out.write(record(0, 1))).await.unwrap_err();
    assert_eq!(epoch(Access::Read).await, Ok(EPOCH.0));
    assert_eq!(epoch(Access::StableRead).await, Err(CoordinatorError::CoordinatorNotAvailable));
    assert_eq!(epoch(WRITE).await, Err(CoordinatorError::CoordinatorNotAvailable));
}

#[tokio::test(start_paused = true)]
async fn a_shard_gets_the_newest_image_before_the_next_request_and_after_a_load() {
    let (log, runtime) = start().await;
    for count in 1..10 {
        runtime.set_image(&Arc::default());
        assert_eq!(runtime.call(0, Access::Read, |shard, _, _| shard.events.len()).await, Ok(count));
    }
    log.fail_next_append(0, AppendError::Failed("disk".into()));
    runtime.call(0, WRITE, |_, _, out| out.write(record(0, 1))).await.unwrap_err();
    assert_eq!(events(&runtime).await, ["image"]);
}

#[tokio::test(start_paused = true)]
async fn a_few_large_records_are_rewritten_only_if_most_of_their_bytes_are_dead() {
    // With one key, seven of the eight records are dead. Recent ones go only while the dead records
    // exceed 4 MiB, so offsets 0 to 3 go and three stay. With eight keys, none is dead.
    for (keys, log_start) in [(1, 4), (8, 0)] {
        let (log, runtime) = start().await;
        for index in 0..8 {
            runtime.call(0, WRITE, move |_, _, out| out.write(record(index % keys, 1 << 20))).await.unwrap();
        }
        tokio::time::sleep(runtime.config.rewrite_interval * 3).await;
        let bounds = log.bounds(0, EPOCH).await.unwrap();
        assert_eq!((bounds.start, bounds.end), (log_start, 8));
    }
}

#[tokio::test(start_paused = true)]
async fn dead_records_stay_for_five_minutes_under_any_leader() {
    let at_minute = |minute: i64| SIMULATED_UNIX_MS.set(Some(minute * 60_000));
    let (log, runtime) = start().await;
    let write = async |count| {
        for _ in 0..count {
            runtime.call(0, WRITE, |_, _, out| (0..1000).for_each(|_| out.write(record(0, 1)))).await.unwrap();
        }
    };
    let log_start = async |epoch| {
        tokio::time::sleep(runtime.config.rewrite_interval * 3).await;
        log.bounds(0, epoch).await.unwrap().start
    };
    at_minute(0);
    write(20).await;
    at_minute(4);
    write(20).await;
    assert_eq!(log_start(EPOCH).await, 0);
    let next = LeaderEpoch(EPOCH.0 + 1);
    log.lead(0, next);
    runtime.elected(&log, 0, next);
    assert_eq!(log_start(next).await, 0);
    at_minute(5);
    assert_eq!(log_start(next).await, 20_000);
    SIMULATED_UNIX_MS.set(None);
}
