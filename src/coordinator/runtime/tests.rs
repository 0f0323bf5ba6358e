//! Tests the runtime's loads, leases and writes, with a group shard on an in-memory log.

use super::super::group::{
    CommittedPartition, CommittedTopic, FetchTopic, HeartbeatRequest, JoinGroupRequest, JoinProtocol, MemberId,
    OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use super::super::group::{GroupConfig, GroupCoordinator, GroupRequest, GroupResponse, GroupShard};
use super::super::{AppendError, CoordinatorRecord, MemoryLog, RewriteLimits};
use super::*;
use crate::batch::encode_batch;
use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rookery_base::mutation::{Mutation, plant};
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_raft::ids::TopicId;
use std::sync::atomic::{AtomicBool, Ordering};

type Runtime = CoordinatorRuntime<GroupShard, MemoryLog>;

fn runtime(change: impl FnOnce(&mut RuntimeConfig)) -> (Arc<MemoryLog>, Arc<Runtime>) {
    let log = Arc::new(MemoryLog::new());
    let mut config = RuntimeConfig::new("__consumer_offsets", 32 << 20);
    change(&mut config);
    let groups = Arc::new(GroupConfig::default());
    let factory =
        move |_| GroupShard::new(groups.clone(), StdRng::seed_from_u64(7), &StateBudget::unlimited(StateKind::Groups));
    (log.clone(), Arc::new(CoordinatorRuntime::new(factory, config)))
}

fn commit_request(offset: i64) -> OffsetCommitRequest {
    let partition = CommittedPartition { partition: 0, offset, leader_epoch: -1, metadata: "".into() };
    OffsetCommitRequest {
        group_id: "g".into(),
        generation: -1,
        member_id: "".into(),
        group_instance_id: None,
        retention_ms: None,
        knows_group_id_not_found: true,
        topics: vec![CommittedTopic { name: "t".into(), topic_id: TopicId::NONE, partitions: vec![partition] }],
    }
}

/// Commits as [`GroupCoordinator::offset_commit`] does. Panics if the group refuses the request.
async fn send_commit(runtime: &Runtime, request: OffsetCommitRequest) -> Result<(), CoordinatorError> {
    let access = Access::Write { bytes: request.record_bytes() };
    let result = runtime.call(0, access, move |shard, now, out| shard.apply_commit(now, request, 9, out)).await?;
    result.expect("the group accepts the commit");
    Ok(())
}

async fn commit(runtime: &Runtime, offset: i64) -> Result<(), CoordinatorError> {
    send_commit(runtime, commit_request(offset)).await
}

/// The committed offset, once the partition is loaded.
async fn fetch(runtime: &Runtime) -> Result<i64, CoordinatorError> {
    loop {
        let topics = vec![FetchTopic { name: "t".into(), topic_id: TopicId::NONE, partitions: vec![0] }];
        let fetch = OffsetFetchRequest { group_id: "g".into(), topics: Some(topics), require_stable: false };
        match runtime.request(0, GroupRequest::FetchOffsets(fetch)).await {
            Ok(GroupResponse::FetchOffsets(topics)) => return Ok(topics[0].partitions[0].offset),
            Ok(other) => panic!("{other:?}"),
            Err(CoordinatorError::CoordinatorLoadInProgress) => tokio::task::yield_now().await,
            Err(error) => return Err(error),
        }
    }
}

#[tokio::test]
async fn a_shard_serves_only_while_it_leads_and_reloads_its_state_from_the_log() {
    let (log, runtime) = runtime(|_| {});
    assert_eq!(commit(&runtime, 1).await, Err(CoordinatorError::NotCoordinator));
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    commit(&runtime, 1).await.unwrap();
    assert_eq!(fetch(&runtime).await, Ok(1));
    // An election in an older epoch is ignored.
    runtime.elected(&log, 0, LeaderEpoch(0));
    assert_eq!(fetch(&runtime).await, Ok(1));
    runtime.resigned(0);
    assert_eq!(fetch(&runtime).await, Err(CoordinatorError::NotCoordinator));
    log.lead(0, LeaderEpoch(3));
    runtime.elected(&log, 0, LeaderEpoch(3));
    assert_eq!(fetch(&runtime).await, Ok(1));
    runtime.shutdown().await;
    assert_eq!(fetch(&runtime).await, Err(CoordinatorError::NotCoordinator));
}

#[tokio::test]
async fn a_refused_append_is_retried_and_a_failed_one_reloads_the_shard() {
    let (log, runtime) = runtime(|_| {});
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    log.fail_next_append(0, AppendError::Refused("too few in-sync replicas".to_owned()));
    commit(&runtime, 1).await.unwrap();
    log.fail_next_append(0, AppendError::Failed("disk".to_owned()));
    assert_eq!(commit(&runtime, 2).await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(fetch(&runtime).await, Ok(1));
    commit(&runtime, 3).await.unwrap();
    assert_eq!(fetch(&runtime).await, Ok(3));
    // The coordinator is deposed without knowing it: the log refuses, and nothing is acknowledged.
    log.lead(0, LeaderEpoch(2));
    assert_eq!(commit(&runtime, 4).await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(fetch(&runtime).await, Err(CoordinatorError::NotCoordinator));
}

#[tokio::test]
async fn a_write_that_awaits_the_high_watermark_fails_when_the_leadership_ends() {
    let (log, runtime) = runtime(|_| {});
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    log.hold_high_watermark(0, true);
    let waiting = tokio::spawn({
        let runtime = runtime.clone();
        async move { commit(&runtime, 1).await }
    });
    while log.bounds(0, LeaderEpoch(1)).await.unwrap().end == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(fetch(&runtime).await, Ok(-1), "written, not committed");
    runtime.resigned(0);
    assert_eq!(waiting.await.unwrap(), Err(CoordinatorError::NotCoordinator));
}

/// The new leader knows only an old high watermark, and an offset above it was acknowledged. A
/// fetch at that high watermark would return an older offset.
#[tokio::test]
async fn a_new_coordinator_never_returns_an_offset_older_than_an_acknowledged_one() {
    let (log, runtime) = runtime(|_| {});
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    commit(&runtime, 1).await.unwrap();
    let first = log.bounds(0, LeaderEpoch(1)).await.unwrap().end;
    commit(&runtime, 2).await.unwrap();
    log.lead_behind(0, LeaderEpoch(2), first);
    runtime.elected(&log, 0, LeaderEpoch(2));
    let fetching = tokio::spawn({
        let runtime = runtime.clone();
        async move { fetch(&runtime).await }
    });
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    log.hold_high_watermark(0, false);
    assert_eq!(fetching.await.unwrap(), Ok(2));
}

/// Another coordinator may have been elected without this node knowing, and may have acknowledged
/// newer offsets.
#[tokio::test]
async fn a_coordinator_without_a_lease_serves_no_reads() {
    let (log, runtime) = runtime(|_| {});
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    log.confirm(0, false);
    assert_eq!(fetch(&runtime).await, Err(CoordinatorError::NotCoordinator));
    log.confirm(0, true);
    assert_eq!(fetch(&runtime).await, Ok(-1));
}

/// The only member of a stable group, in generation 1, with a session of ten seconds.
async fn member(runtime: &Runtime) -> MemberId {
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: "".into(),
        group_instance_id: None,
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: Bytes::new() }],
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        requires_known_member_id: false,
        supports_skipping_assignment: false,
    };
    let Ok(GroupResponse::Join(joined)) = runtime.request(0, GroupRequest::Join(join)).await else { panic!() };
    assert_eq!((joined.error, joined.generation), (None, 1));
    runtime.request(0, GroupRequest::Sync(sync(&joined.member_id))).await.unwrap();
    joined.member_id
}

fn sync(member: &MemberId) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: "g".into(),
        generation: 1,
        member_id: member.clone(),
        group_instance_id: None,
        protocol_type: None,
        protocol_name: None,
        assignments: vec![(member.clone(), Bytes::new())],
    }
}

async fn heartbeat(runtime: &Runtime, member: &MemberId) -> Result<GroupResponse, CoordinatorError> {
    let (group_id, member_id) = ("g".into(), member.clone());
    let beat = HeartbeatRequest { group_id, generation: 1, member_id, group_instance_id: None };
    runtime.request(0, GroupRequest::Heartbeat(beat)).await
}

/// The coordinator refuses heartbeats meanwhile, so that time must not count against the sessions.
#[tokio::test(start_paused = true)]
async fn a_coordinator_without_a_lease_expels_no_members() {
    let (log, runtime) = runtime(|_| {});
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    let member = member(&runtime).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    log.confirm(0, false);
    for _ in 0..10 {
        assert_eq!(heartbeat(&runtime, &member).await, Err(CoordinatorError::NotCoordinator));
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    log.confirm(0, true);
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(heartbeat(&runtime, &member).await, Ok(GroupResponse::Heartbeat), "its session restarted");
    tokio::time::sleep(Duration::from_secs(11)).await;
    let silent = heartbeat(&runtime, &member).await;
    assert_eq!(silent, Err(CoordinatorError::UnknownMemberId), "it missed its session timeout");
}

#[tokio::test(start_paused = true)]
async fn a_write_times_out_while_the_coordinator_has_no_lease() {
    let (log, runtime) = runtime(|_| {});
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    log.confirm(0, false);
    log.hold_high_watermark(0, true);
    let begun = Instant::now();
    assert_eq!(commit(&runtime, 1).await, Err(CoordinatorError::CoordinatorNotAvailable));
    assert_eq!(begun.elapsed().as_secs(), LoopLimits::default().write_timeout.as_secs());
}

#[tokio::test(start_paused = true)]
async fn below_min_isr_commits_fail_at_once_and_members_stay() {
    for is_mutated in [false, true] {
        let _mutation = is_mutated.then(|| plant(Mutation::CoordinateBelowMinIsr));
        let (log, runtime) = runtime(|_| {});
        log.lead(0, LeaderEpoch(1));
        runtime.elected(&log, 0, LeaderEpoch(1));
        assert_eq!(fetch(&runtime).await, Ok(-1));
        let member = member(&runtime).await;
        let request = OffsetCommitRequest { generation: 1, member_id: member.clone(), ..commit_request(1) };
        log.set_below_min_isr(0, true);
        let begun = Instant::now();
        send_commit(&runtime, request).await.unwrap_err();
        let failed_at_once = begun.elapsed().is_zero();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let is_member = heartbeat(&runtime, &member).await.is_ok();
        log.set_below_min_isr(0, false);
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!([failed_at_once, is_member, fetch(&runtime).await == Ok(-1)], [!is_mutated; 3]);
        assert_eq!(heartbeat(&runtime, &member).await, Err(CoordinatorError::UnknownMemberId), "timers run again");
    }
}

#[tokio::test]
async fn a_sync_group_during_a_load_is_sent_to_rejoin() {
    let log = Arc::new(MemoryLog::new());
    log.lead(0, LeaderEpoch(1));
    let unknown = CoordinatorRecord { key: Bytes::from_static(&[127, 0]), value: None };
    log.append(0, LeaderEpoch(1), encode_batch([&unknown], 0)).await.unwrap();
    let groups = GroupCoordinator::new(
        GroupConfig::default(),
        Default::default(),
        || 1,
        StateBudget::unlimited(StateKind::Groups),
    );
    groups.runtime.set_partition_count(Some(1));
    groups.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(groups.sync_group(sync(&"m".into())).await, Err(CoordinatorError::RebalanceInProgress));
}

#[tokio::test]
async fn a_coordinator_restarts_after_a_panic() {
    let log = Arc::new(MemoryLog::new());
    let (groups, panicked) = (Arc::new(GroupConfig::default()), AtomicBool::new(false));
    let factory = move |_| {
        assert!(panicked.swap(true, Ordering::Relaxed), "planted");
        GroupShard::new(groups.clone(), StdRng::seed_from_u64(7), &StateBudget::unlimited(StateKind::Groups))
    };
    let runtime = Runtime::new(factory, RuntimeConfig::new("__consumer_offsets", 32 << 20));
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
}

#[tokio::test(start_paused = true)]
async fn a_load_waits_for_memory_to_read_into() {
    let reads = Pool::new("test", 1);
    let (log, runtime) = runtime(|config| config.reads = reads.clone());
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    commit(&runtime, 7).await.unwrap();
    let of_another_load = reads.take(1).await;
    log.lead(0, LeaderEpoch(2));
    runtime.elected(&log, 0, LeaderEpoch(2));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(commit(&runtime, 8).await, Err(CoordinatorError::CoordinatorLoadInProgress));
    drop(of_another_load);
    assert_eq!(fetch(&runtime).await, Ok(7));
}

#[tokio::test]
async fn the_log_is_kept_short_while_it_is_written() {
    let (log, runtime) = runtime(|config| {
        config.rewrite_interval = Duration::from_millis(1);
        config.limits.rewrite = RewriteLimits { records_min: 50, live_percent_max: 50, bytes_per_step: 2_000 };
    });
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    assert_eq!(fetch(&runtime).await, Ok(-1));
    let mut last = 0;
    loop {
        last += 1;
        commit(&runtime, last).await.unwrap();
        let bounds = log.bounds(0, LeaderEpoch(1)).await.unwrap();
        if bounds.start > 100 {
            break;
        }
    }
    log.lead(0, LeaderEpoch(2));
    runtime.elected(&log, 0, LeaderEpoch(2));
    assert_eq!(fetch(&runtime).await, Ok(last));
}

/// A *stall* is a report to the operator of work that keeps failing.
#[tokio::test(start_paused = true)]
async fn failing_writes_and_loads_are_reported_as_stalls() {
    let (log, runtime) = runtime(|_| {});
    let stalls = Stalls::default();
    runtime.report_to(&stalls);
    log.lead(0, LeaderEpoch(1));
    runtime.elected(&log, 0, LeaderEpoch(1));
    for (error, expected) in [
        (AppendError::Refused("below min ISR".into()), "write the coordinator's state to: below min ISR"),
        (AppendError::Failed("disk".into()), "run the coordinator of: append: disk"),
    ] {
        let write = async || {
            log.fail_next_append(0, error.clone());
            let _ = tokio::time::timeout(Duration::from_millis(1), commit(&runtime, 1)).await;
        };
        stalls.repeat_until_listed(&[expected], write).await;
        stalls.repeat_until_listed(&[], async || _ = commit(&runtime, 2).await).await;
    }

    let truncated = CoordinatorRecord { key: Bytes::from_static(&[0]), value: None };
    log.lead(0, LeaderEpoch(2));
    log.append(0, LeaderEpoch(2), encode_batch([&truncated], 0)).await.unwrap();
    runtime.elected(&log, 0, LeaderEpoch(2));
    stalls.until_listed(&["load the coordinator of: record of type -1"]).await;
    runtime.resigned(0);
    stalls.until_listed(&[]).await;
}
