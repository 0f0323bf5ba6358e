//! Tests each transition of a classic group, and each rule about offsets.

use super::bench::*;
use super::*;
use crate::CoordinatorError::*;
use crate::{CoordinatorRecord, LoopLimits, RewriteLimits};
use bytes::Bytes;
use rookery_base::memory::Pool;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::record::MetadataRecord;
use rookery_testing::scenario::Scenario;
use std::time::Duration;

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_group_id_hashes_to_the_same_partition_as_in_kafka() {
    // Kafka: Utils.abs(id.hashCode()) % 50.
    let ids = [("", 0), ("a", 47), ("group-1", 49), ("grüppe", 12), ("🚀rocket", 31), ("polygenelubricants", 0)];
    for (id, partition) in ids {
        assert_eq!(partition_of(id, 50), partition, "{id}");
    }
}

#[test]
fn a_new_member_gets_member_id_required_and_then_waits_for_the_initial_delay() {
    let mut bench = Bench::new();
    let first = bench.request_join(JoinGroupRequest { requires_known_member_id: true, ..join("g") });
    assert_eq!(first.error, Some(MemberIdRequired));
    assert!(first.member_id.starts_with("client-"));
    let waiting = bench.send(GroupRequest::Join(rejoin("g", &first.member_id)));
    assert_eq!(bench.state("g"), "PreparingRebalance");
    bench.pass(Duration::from_millis(2999));
    assert!(bench.responses.is_empty());
    bench.pass(Duration::from_millis(1));
    let joined = bench.joined(waiting);
    assert_eq!((joined.error, joined.generation, &joined.leader), (None, 1, &first.member_id));
    assert_eq!(joined.members.len(), 1);
    assert_eq!(bench.state("g"), "CompletingRebalance");
    let given = vec![(first.member_id.clone(), Bytes::from_static(b"all"))];
    let Ok(GroupResponse::Sync(synced)) = bench.request(GroupRequest::Sync(sync("g", &joined, given))) else {
        panic!()
    };
    assert_eq!((&synced.assignment[..], synced.protocol_name.as_deref()), (&b"all"[..], Some("range")));
    assert_eq!(bench.state("g"), "Stable");
    assert_eq!(bench.request(beat("g", 1, &first.member_id)), Ok(GroupResponse::Heartbeat));
}

#[test]
fn an_unused_pending_member_id_expires_with_its_empty_group() {
    let mut bench = Bench::new();
    let first = bench.request_join(JoinGroupRequest { requires_known_member_id: true, ..join("g") });
    assert_eq!(bench.state("g"), "Empty");
    bench.pass(seconds(10));
    assert_eq!(bench.state("g"), "Dead");
    assert_eq!(bench.request_join(rejoin("g", &first.member_id)).error, Some(UnknownMemberId));
    let retention = bench.config.offsets_retention_check_interval;
    assert_eq!(bench.event_loop.next_deadline(), Some(retention), "no timer is left behind");
}

#[test]
fn the_first_rebalance_waits_while_members_come_but_not_longer_than_the_rebalance_timeout() {
    let mut bench = Bench::new();
    let short = || JoinGroupRequest { rebalance_timeout_ms: 7_000, ..join("g") };
    let first = bench.send(GroupRequest::Join(short()));
    for _ in 0..3 {
        bench.pass(seconds(2));
        bench.send(GroupRequest::Join(short()));
    }
    assert!(bench.take(first).is_none());
    bench.pass(seconds(1));
    assert_eq!(bench.joined(first).generation, 1);
    assert_eq!(bench.describe("g").members.len(), 4);
}

#[test]
fn the_protocol_most_members_prefer_is_chosen_among_those_all_know() {
    let mut bench = Bench::new();
    let with =
        |names: &[&str]| JoinGroupRequest { protocols: names.iter().map(|name| protocol(name)).collect(), ..join("g") };
    let a = bench.send(GroupRequest::Join(with(&["range", "sticky", "roundrobin"])));
    bench.send(GroupRequest::Join(with(&["sticky", "range"])));
    bench.send(GroupRequest::Join(with(&["roundrobin", "sticky", "range", "sticky"])));
    assert_eq!(bench.request_join(with(&["other"])).error, Some(InconsistentGroupProtocol));
    let connect = JoinGroupRequest { protocol_type: "connect".into(), ..join("g") };
    assert_eq!(bench.request_join(connect).error, Some(InconsistentGroupProtocol));
    bench.pass(seconds(10));
    assert_eq!(bench.joined(a).protocol_name.as_deref(), Some("sticky"));
}

#[test]
fn a_session_timeout_out_of_range_and_a_join_without_protocols_are_refused_and_leave_no_group() {
    let mut bench = Bench::new();
    for session_timeout_ms in [-1, 5_999, 1_800_001] {
        let refused = bench.request_join(JoinGroupRequest { session_timeout_ms, ..join("g") });
        assert_eq!(refused.error, Some(InvalidSessionTimeout));
    }
    let empty = JoinGroupRequest { protocols: Vec::new(), ..join("g") };
    assert_eq!(bench.request_join(empty).error, Some(InconsistentGroupProtocol));
    assert_eq!(bench.state("g"), "Dead");
    let long = JoinGroupRequest { client_id: "x".repeat(40_000).into(), ..join("g") };
    assert_eq!(bench.request(GroupRequest::Join(long)), Err(InvalidRequest));
}

#[test]
fn a_rejoin_starts_a_rebalance_only_from_the_leader_or_with_changed_metadata() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 2);
    let again = bench.request_join(rejoin("g", &members[1].member_id));
    assert_eq!((again.generation, again.members.len()), (1, 0));
    let leader = bench.send(GroupRequest::Join(rejoin("g", &members[0].member_id)));
    assert_eq!(bench.state("g"), "PreparingRebalance");
    assert_eq!(bench.request(beat("g", 1, &members[1].member_id)), Err(RebalanceInProgress));
    let follower = bench.send(GroupRequest::Join(rejoin("g", &members[1].member_id)));
    let (leader, follower) = (bench.joined(leader), bench.joined(follower));
    assert_eq!((leader.generation, follower.generation), (2, 2));
    assert_eq!(leader.members.len(), 2);
    // After a lost response, the member gets the same generation. Changed metadata starts a
    // rebalance.
    assert_eq!(bench.request_join(rejoin("g", &members[1].member_id)).generation, 2);
    let mut changed = rejoin("g", &members[1].member_id);
    changed.protocols[0].metadata = subscription(&["payments"]);
    bench.send(GroupRequest::Join(changed));
    assert_eq!(bench.state("g"), "PreparingRebalance");
}

#[test]
fn a_leader_that_does_not_rejoin_in_time_is_removed_and_replaced() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 2);
    let mut changed = rejoin("g", &members[1].member_id);
    changed.protocols[0].metadata = subscription(&["payments"]);
    let follower = bench.send(GroupRequest::Join(changed));
    for _ in 0..12 {
        bench.pass(seconds(5));
        let beat = bench.request(beat("g", 1, &members[0].member_id));
        assert!(matches!(beat, Err(RebalanceInProgress | UnknownMemberId | IllegalGeneration)));
    }
    let follower = bench.joined(follower);
    assert_eq!((follower.generation, &follower.leader), (2, &members[1].member_id));
    assert_eq!(bench.request(beat("g", 2, &members[0].member_id)), Err(UnknownMemberId));
}

#[test]
fn a_silent_member_is_removed_when_its_session_ends() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 2);
    bench.pass(seconds(6));
    assert_eq!(bench.request(beat("g", 1, &members[0].member_id)), Ok(GroupResponse::Heartbeat));
    assert_eq!(bench.request(beat("g", 7, &members[0].member_id)), Err(IllegalGeneration));
    assert_eq!(bench.request(beat("g", 1, "nobody")), Err(UnknownMemberId));
    assert_eq!(bench.request(beat("nowhere", 1, "nobody")), Err(UnknownMemberId));
    bench.pass(seconds(6));
    assert_eq!(bench.request(beat("g", 1, &members[0].member_id)), Err(RebalanceInProgress));
    assert_eq!(bench.request_join(rejoin("g", &members[0].member_id)).members.len(), 1);
}

#[test]
fn the_last_one_to_leave_leaves_an_empty_group_of_the_next_generation() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 1);
    assert_eq!(
        bench.request(leave("g", "nobody", None)),
        Ok(GroupResponse::Leave(vec![LeftMember {
            identity: MemberIdentity { member_id: "nobody".into(), group_instance_id: None },
            error: Some(UnknownMemberId),
        }]))
    );
    bench.request(leave("g", &members[0].member_id, None)).unwrap();
    assert_eq!(bench.state("g"), "Empty");
    let Some(GroupChange::Group { value: Some(record), .. }) = bench.changes().pop() else { panic!() };
    assert_eq!((record.generation, record.protocol, record.members.len()), (2, None, 0));
    bench.fail_over(true);
    assert_eq!(bench.state("g"), "Empty");
    assert_eq!(bench.stable("g", 1)[0].generation, 3);
}

#[test]
fn an_assignment_is_given_only_when_it_is_committed() {
    let mut bench = Bench::new();
    let waiting: Vec<_> = (0..2).map(|_| bench.send(GroupRequest::Join(join("g")))).collect();
    bench.pass(seconds(6));
    let joined: Vec<_> = waiting.into_iter().map(|id| bench.joined(id)).collect();
    let (leader, follower) = if joined[0].members.is_empty() { (1, 0) } else { (0, 1) };
    let follower_sync = bench.send(GroupRequest::Sync(sync("g", &joined[follower], Vec::new())));
    bench.held = true;
    let given = vec![(joined[follower].member_id.clone(), Bytes::from_static(b"x"))];
    let leader_sync = bench.send(GroupRequest::Sync(sync("g", &joined[leader], given)));
    bench.settle();
    assert!(bench.responses.is_empty());
    assert_eq!(bench.state("g"), "CompletingRebalance");
    // The leader repeats its SyncGroup: the older request fails, and the first assignment stays.
    let again = bench.send(GroupRequest::Sync(sync("g", &joined[leader], Vec::new())));
    assert_eq!(bench.take(leader_sync), Some(Err(RebalanceInProgress)));
    bench.release();
    let Some(Ok(GroupResponse::Sync(synced))) = bench.take(follower_sync) else { panic!() };
    assert_eq!(&synced.assignment[..], b"x");
    assert!(bench.take(again).is_some());
    assert_eq!(bench.state("g"), "Stable");
    assert_eq!(bench.changes().len(), 1);
}

#[test]
fn an_assignment_that_does_not_commit_in_time_is_discarded() {
    let mut bench = Bench::new();
    let waiting = bench.send(GroupRequest::Join(join("g")));
    bench.pass(seconds(3));
    let joined = bench.joined(waiting);
    bench.held = true;
    let syncing = bench.send(GroupRequest::Sync(sync("g", &joined, vec![(joined.member_id.clone(), "x".into())])));
    bench.pass(seconds(5));
    assert_eq!(bench.take(syncing), Some(Err(CoordinatorNotAvailable)));
    assert_eq!(bench.state("g"), "PreparingRebalance");
    bench.release();
    assert_eq!(bench.state("g"), "PreparingRebalance", "the late commit belongs to an abandoned rebalance");
    assert_eq!(bench.request_join(rejoin("g", &joined.member_id)).generation, 2);
}

#[test]
fn a_member_that_does_not_sync_in_time_is_removed() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 2);
    let rejoined: Vec<_> = members.iter().map(|m| bench.send(GroupRequest::Join(rejoin("g", &m.member_id)))).collect();
    let leader = bench.joined(rejoined[0]);
    bench.request(GroupRequest::Sync(sync("g", &leader, Vec::new()))).unwrap();
    for _ in 0..12 {
        bench.pass(seconds(5));
        for member in &members {
            let _ = bench.request(beat("g", 2, &member.member_id));
        }
    }
    assert_eq!(bench.request(beat("g", 2, &members[1].member_id)), Err(UnknownMemberId));
    assert_eq!(bench.request(beat("g", 2, &leader.member_id)), Err(RebalanceInProgress));
}

#[test]
fn sync_group_is_refused_for_a_wrong_member_generation_or_protocol_and_during_a_rebalance() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 1);
    let sync_error = |bench: &mut Bench, change: &dyn Fn(&mut SyncGroupRequest)| {
        let mut request = sync("g", &members[0], Vec::new());
        change(&mut request);
        bench.request(GroupRequest::Sync(request)).err()
    };
    assert_eq!(sync_error(&mut bench, &|_| {}), None);
    assert_eq!(sync_error(&mut bench, &|s| s.group_id = "other".into()), Some(UnknownMemberId));
    assert_eq!(sync_error(&mut bench, &|s| s.member_id = "other".into()), Some(UnknownMemberId));
    assert_eq!(sync_error(&mut bench, &|s| s.generation = 0), Some(IllegalGeneration));
    assert_eq!(sync_error(&mut bench, &|s| s.protocol_name = Some("sticky".into())), Some(InconsistentGroupProtocol));
    assert_eq!(sync_error(&mut bench, &|s| s.protocol_type = Some("connect".into())), Some(InconsistentGroupProtocol));
    assert_eq!(sync_error(&mut bench, &|s| s.group_instance_id = Some("i".into())), Some(UnknownMemberId));
    bench.send(GroupRequest::Join(join("g")));
    assert_eq!(sync_error(&mut bench, &|_| {}), Some(RebalanceInProgress));
}

fn stable_static(bench: &mut Bench) -> JoinGroupResponse {
    let waiting = bench.send(GroupRequest::Join(join_static("g", "i")));
    bench.pass(seconds(3));
    let joined = bench.joined(waiting);
    let given = vec![(joined.member_id.clone(), assignment_of("i"))];
    bench.request(GroupRequest::Sync(sync("g", &joined, given))).unwrap();
    joined
}

#[test]
fn a_static_member_that_comes_back_takes_its_place_without_a_rebalance() {
    let mut bench = Bench::new();
    let old = stable_static(&mut bench);
    assert!(old.member_id.starts_with("i-"));
    // An older client must not assign, so the response does not name it as the leader.
    let second = bench.request_join(join_static("g", "i"));
    assert_eq!((second.error, second.generation, &second.leader), (None, 1, &old.member_id));
    assert!(second.members.is_empty());
    // A newer client is named as the leader, and gets `skip_assignment`.
    let third = bench.request_join(JoinGroupRequest { supports_skipping_assignment: true, ..join_static("g", "i") });
    assert_eq!((third.skip_assignment, &third.leader, third.members.len()), (true, &third.member_id, 1));
    assert_eq!(bench.state("g"), "Stable");
    bench.fail_over(true);
    let Ok(GroupResponse::Sync(synced)) = bench.request(GroupRequest::Sync(sync("g", &third, Vec::new()))) else {
        panic!()
    };
    assert_eq!(synced.assignment, assignment_of("i"));
    let fenced = HeartbeatRequest {
        group_id: "g".into(),
        generation: 1,
        member_id: second.member_id.clone(),
        group_instance_id: Some("i".into()),
    };
    assert_eq!(bench.request(GroupRequest::Heartbeat(fenced)), Err(FencedInstanceId));
    let mut commit = commit("g", 1, &second.member_id, "orders", 5);
    commit.group_instance_id = Some("i".into());
    assert_eq!(bench.commit_offsets(commit), Err(ErrorCode::FencedInstanceId));
    let refused = JoinGroupRequest { member_id: second.member_id, ..join_static("g", "i") };
    assert_eq!(bench.request_join(refused).error, Some(FencedInstanceId));
}

#[test]
fn a_static_member_that_returns_with_another_protocol_or_before_the_sync_starts_a_rebalance() {
    let mut bench = Bench::new();
    stable_static(&mut bench);
    let other = JoinGroupRequest { protocols: vec![protocol("sticky"), protocol("range")], ..join_static("g", "i") };
    let joined = bench.request_join(other);
    assert_eq!((joined.generation, joined.protocol_name.as_deref()), (2, Some("sticky")));
    // In CompletingRebalance: the leader may have assigned to the old id.
    let again = bench.request_join(JoinGroupRequest { protocols: vec![protocol("sticky")], ..join_static("g", "i") });
    assert_eq!(again.generation, 3);
}

#[test]
fn a_returning_static_member_starts_a_rebalance_only_if_its_topics_changed() {
    let mut bench = Bench::new();
    stable_static(&mut bench);
    for (topics, generation) in [(&["orders", "refunds"][..], 2), (&["refunds", "orders"], 2), (&["refunds"], 3)] {
        let mut request = join_static("g", "i");
        request.protocols[0].metadata = subscription(topics);
        let joined = bench.request_join(request);
        assert_eq!(joined.generation, generation, "{topics:?}");
        bench.request(GroupRequest::Sync(sync("g", &joined, Vec::new()))).unwrap();
        bench.fail_over(false);
    }
}

#[test]
fn a_static_member_that_waits_is_fenced_by_its_successor_and_survives_a_rebalance_it_misses() {
    let mut bench = Bench::new();
    let first = bench.send(GroupRequest::Join(join_static("g", "i")));
    let second = bench.send(GroupRequest::Join(join_static("g", "i")));
    assert_eq!(bench.joined(first).error, Some(FencedInstanceId));
    bench.pass(seconds(6));
    let member = bench.joined(second);
    assert_eq!(member.members.len(), 1);
    bench.request(GroupRequest::Sync(sync("g", &member, Vec::new()))).unwrap();
    let newcomer = bench.send(GroupRequest::Join(JoinGroupRequest { rebalance_timeout_ms: 5_000, ..join("g") }));
    for _ in 0..12 {
        bench.pass(seconds(5));
        let _ = bench.request(beat("g", 1, &member.member_id));
    }
    let newcomer = bench.joined(newcomer);
    assert_eq!((newcomer.members.len(), &newcomer.leader), (2, &newcomer.member_id));
    bench.request(leave("g", "", Some("i"))).unwrap();
    assert_eq!(bench.describe("g").members.len(), 1);
}

#[test]
fn a_full_classic_group_refuses_new_members() {
    let config = GroupConfig { size_max: 2, ..GroupConfig::default() };
    let mut bench = Bench::with(config, LoopLimits::default(), 1);
    let members = bench.stable("g", 2);
    assert_eq!(bench.request_join(join("g")).error, Some(GroupMaxSizeReached));
    bench.send(GroupRequest::Join(rejoin("g", &members[0].member_id)));
    assert_eq!(bench.state("g"), "PreparingRebalance");
    bench.config.size_max = 1;
    bench.fail_over(true);
    assert_eq!(bench.state("g"), "PreparingRebalance", "over the lowered limit");
    bench.send(GroupRequest::Join(rejoin("g", &members[0].member_id)));
    assert_eq!(bench.request_join(rejoin("g", &members[1].member_id)).error, Some(GroupMaxSizeReached));
    assert_eq!(bench.state("g"), "CompletingRebalance");
}

#[test]
fn a_stalled_shard_leaves_memory_for_the_others() {
    let limits = LoopLimits { memory: Pool::new("test", 100_000), ..LoopLimits::default() };
    let [mut stalled, mut other] = [1, 2].map(|seed| Bench::with(GroupConfig::default(), limits.clone(), seed));
    let large = || commit(&"g".repeat(30_000), -1, "", "orders", 1);
    stalled.held = true;
    let sent = [(); 3].map(|()| stalled.start_commit(large()));
    assert_eq!(sent.map(|mut pending| pending.take()), [None, None, Some(Err(ErrorCode::CoordinatorNotAvailable))]);
    other.held = true;
    let sent = [(); 2].map(|()| other.start_commit(large()));
    assert_eq!(sent.map(|mut pending| pending.take()), [None, Some(Err(ErrorCode::CoordinatorNotAvailable))]);
    other.release();

    let all = limits.memory.try_take(100_000 - limits.memory.in_use()).unwrap();
    assert!(other.commit_offsets(commit("g", -1, "", "orders", 7)).is_ok(), "each shard has a reserve");
    assert_eq!(stalled.fetch("g", "orders", 0), -1, "reads still succeed");
    drop(all);
    stalled.release();
    assert_eq!(limits.memory.in_use(), 0);
}

#[test]
fn members_of_a_stable_group_do_not_notice_a_fail_over() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 3);
    bench.commit_offsets(commit("g", 1, &members[1].member_id, "orders", 42)).unwrap();
    bench.fail_over(true);
    for member in &members {
        assert_eq!(bench.request(beat("g", 1, &member.member_id)), Ok(GroupResponse::Heartbeat));
        let Ok(GroupResponse::Sync(synced)) = bench.request(GroupRequest::Sync(sync("g", member, Vec::new()))) else {
            panic!()
        };
        assert_eq!(synced.assignment, assignment_of(&member.member_id));
    }
    assert_eq!(bench.fetch("g", "orders", 0), 42);
    // The session of a member that is silent after a failover still expires.
    bench.fail_over(true);
    bench.pass(seconds(9));
    assert_eq!(bench.state("g"), "Stable");
    bench.pass(seconds(1));
    assert_eq!(bench.state("g"), "Empty");
}

#[test]
fn offsets_are_taken_from_members_of_the_generation_or_from_anyone_while_the_group_is_empty() {
    let mut bench = Bench::new();
    assert_eq!(bench.commit_offsets(commit("g", 5, "m", "orders", 1)).err(), Some(ErrorCode::GroupIdNotFound));
    let old = OffsetCommitRequest { knows_group_id_not_found: false, ..commit("g", 5, "m", "orders", 1) };
    assert_eq!(bench.commit_offsets(old).err(), Some(ErrorCode::IllegalGeneration));
    assert_eq!(bench.commit_offsets(commit("g", -1, "", "orders", 1)).err(), None);
    assert_eq!((bench.state("g"), bench.fetch("g", "orders", 0), bench.fetch("g", "orders", 1)), ("Empty", 1, -1));
    let waiting = bench.send(GroupRequest::Join(join("g")));
    bench.pass(seconds(3));
    let member = bench.joined(waiting);
    assert_eq!(
        bench.commit_offsets(commit("g", 1, &member.member_id, "orders", 2)).err(),
        Some(ErrorCode::RebalanceInProgress)
    );
    bench.request(GroupRequest::Sync(sync("g", &member, Vec::new()))).unwrap();
    assert_eq!(bench.commit_offsets(commit("g", 1, &member.member_id, "orders", 2)).err(), None);
    assert_eq!(
        bench.commit_offsets(commit("g", 0, &member.member_id, "orders", 3)).err(),
        Some(ErrorCode::IllegalGeneration)
    );
    assert_eq!(bench.commit_offsets(commit("g", 1, "other", "orders", 3)).err(), Some(ErrorCode::UnknownMemberId));
    assert_eq!(bench.commit_offsets(commit("g", -1, "", "orders", 3)).err(), Some(ErrorCode::UnknownMemberId));
    bench.send(GroupRequest::Join(join("g")));
    // During the join phase, members of the old generation can still commit.
    assert_eq!(bench.commit_offsets(commit("g", 1, &member.member_id, "orders", 4)).err(), None);
    assert_eq!(bench.fetch("g", "orders", 0), 4);
}

#[test]
fn oversized_offset_metadata_fails_only_its_own_partition() {
    let mut bench = Bench::new();
    let mut request = commit("g", -1, "", "orders", 1);
    let mut bad = request.topics[0].partitions[0].clone();
    (bad.partition, bad.metadata) = (1, "x".repeat(4097).into());
    request.topics[0].partitions.push(bad);
    let result = bench.commit_offsets(request).unwrap();
    assert_eq!(result[0].1, [(0, None), (1, Some(OffsetMetadataTooLarge))]);
    assert_eq!((bench.fetch("g", "orders", 0), bench.fetch("g", "orders", 1)), (1, -1));
}

#[test]
fn a_commit_is_acknowledged_and_visible_only_below_the_high_watermark() {
    let mut bench = Bench::new();
    bench.commit_offsets(commit("g", -1, "", "orders", 1)).unwrap();
    bench.held = true;
    let mut committing = bench.start_commit(commit("g", -1, "", "orders", 2));
    bench.settle();
    assert_eq!(bench.fetch("g", "orders", 0), 1);
    let stable = OffsetFetchRequest { group_id: "g".into(), topics: None, require_stable: true };
    let fetching = bench.send(GroupRequest::FetchOffsets(stable));
    assert!(bench.responses.is_empty() && committing.take().is_none());
    bench.release();
    assert!(matches!(committing.take(), Some(Ok(_))));
    let Some(Ok(GroupResponse::FetchOffsets(topics))) = bench.take(fetching) else { panic!() };
    assert_eq!(topics[0].partitions[0].offset, 2);
    bench.held = true;
    let mut late = bench.start_commit(commit("g", -1, "", "orders", 3));
    bench.pass(seconds(5));
    assert_eq!(late.take(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    let mut lost = bench.start_commit(commit("g", -1, "", "orders", 4));
    bench.fail_over(true);
    assert_eq!(lost.take(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!(bench.fetch("g", "orders", 0), 2);
}

#[test]
fn a_group_is_deleted_whole_and_only_when_empty() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 1);
    bench.commit_offsets(commit("g", 1, &members[0].member_id, "orders", 7)).unwrap();
    let delete = || GroupRequest::DeleteGroups(vec!["g".into(), "none".into()]);
    let result = |g| Ok(GroupResponse::DeleteGroups(vec![("g".into(), g), ("none".into(), Some(GroupIdNotFound))]));
    assert_eq!(bench.request(delete()), result(Some(NonEmptyGroup)));
    bench.request(leave("g", &members[0].member_id, None)).unwrap();
    assert_eq!(bench.request(delete()), result(None));
    for _ in 0..2 {
        assert_eq!((bench.state("g"), bench.fetch("g", "orders", 0)), ("Dead", -1));
        assert!(bench.event_loop.live_keys().is_empty());
        bench.fail_over(true);
    }
}

#[test]
fn offsets_of_topics_in_use_cannot_be_deleted() {
    let mut bench = Bench::new();
    let members = bench.stable("g", 1);
    for topic in ["orders", "old"] {
        bench.commit_offsets(commit("g", 1, &members[0].member_id, topic, 7)).unwrap();
    }
    let topics: Vec<(TopicName, _)> = vec![("orders".into(), vec![0]), ("old".into(), vec![0, 9])];
    let delete = OffsetDeleteRequest { group_id: "g".into(), topics };
    let Ok(GroupResponse::DeleteOffsets(result)) = bench.request(GroupRequest::DeleteOffsets(delete.clone())) else {
        panic!()
    };
    assert_eq!(result[0].1, [(0, Some(GroupSubscribedToTopic))]);
    assert_eq!(result[1].1, [(0, None), (9, None)]);
    assert_eq!((bench.fetch("g", "orders", 0), bench.fetch("g", "old", 0)), (7, -1));
    let unknown = OffsetDeleteRequest { group_id: "none".into(), ..delete };
    assert_eq!(bench.request(GroupRequest::DeleteOffsets(unknown)), Err(GroupIdNotFound));
}

#[test]
fn a_retried_deletion_waits_until_the_first_attempt_is_committed() {
    let delete_offset = || {
        GroupRequest::DeleteOffsets(OffsetDeleteRequest {
            group_id: "g".into(),
            topics: vec![("orders".into(), vec![0])],
        })
    };
    let delete_group = || GroupRequest::DeleteGroups(vec!["g".into()]);
    for requests in
        [[delete_offset(), delete_offset()], [delete_group(), delete_group()], [delete_group(), delete_offset()]]
    {
        let mut bench = Bench::new();
        bench.commit_offsets(commit("g", -1, "", "orders", 7)).unwrap();
        bench.held = true;
        let ids = requests.map(|request| bench.send(request));
        bench.settle();
        assert!(ids.iter().all(|id| bench.take(*id).is_none()), "a failover could still undo the deletion");
        bench.release();
        assert!(ids.iter().all(|id| bench.take(*id).is_some()));
        assert_eq!(bench.fetch("g", "orders", 0), -1);
    }
}

#[test]
fn a_retried_leave_waits_until_the_first_attempt_is_committed() {
    let mut bench = Bench::new();
    let member = bench.stable("g", 1).remove(0);
    bench.held = true;
    let ids = [(); 2].map(|()| bench.send(leave("g", &member.member_id, None)));
    bench.settle();
    assert!(ids.iter().all(|id| bench.take(*id).is_none()), "a failover could still restore the member");
    bench.release();
    assert!(ids.iter().all(|id| bench.take(*id).is_some()));
}

#[test]
fn offsets_expire_a_week_after_the_last_use_and_the_empty_group_with_them() {
    let week = seconds(7 * 24 * 60 * 60);
    let mut bench = Bench::new();
    // Without members, an offset expires by the age of its commit, or by its own retention.
    bench.commit_offsets(commit("simple", -1, "", "orders", 1)).unwrap();
    let with_own_retention =
        OffsetCommitRequest { retention_ms: Some(3_600_000), ..commit("simple", -1, "", "brief", 1) };
    bench.commit_offsets(with_own_retention).unwrap();
    // While members subscribe to the topic, its offsets never expire.
    let member = bench.stable("used", 1).remove(0);
    for topic in ["orders", "old"] {
        bench.commit_offsets(commit("used", 1, &member.member_id, topic, 1)).unwrap();
    }
    let heartbeat_for = |bench: &mut Bench, time: Duration| {
        let end = bench.now.monotonic + time;
        while bench.now.monotonic < end {
            bench.pass(seconds(9).min(end - bench.now.monotonic));
            bench.event_loop.handle(
                bench.now,
                u64::MAX - bench.now.monotonic.as_millis() as u64,
                beat("used", 1, &member.member_id),
            );
            bench.event_loop.take_responses();
        }
    };
    heartbeat_for(&mut bench, seconds(2 * 60 * 60));
    assert_eq!((bench.fetch("simple", "orders", 0), bench.fetch("simple", "brief", 0)), (1, -1));
    heartbeat_for(&mut bench, week);
    assert_eq!((bench.fetch("simple", "orders", 0), bench.state("simple")), (-1, "Dead"));
    assert_eq!((bench.fetch("used", "orders", 0), bench.fetch("used", "old", 0)), (1, -1));
    // The offsets expire a week after the last member has left.
    bench.request(leave("used", &member.member_id, None)).unwrap();
    bench.pass(week - seconds(1200));
    assert_eq!(bench.fetch("used", "orders", 0), 1);
    bench.pass(seconds(2400));
    assert_eq!((bench.fetch("used", "orders", 0), bench.state("used")), (-1, "Dead"));
    bench.fail_over(true);
    assert!(bench.event_loop.live_keys().is_empty());
}

#[test]
fn an_offset_that_is_reset_in_an_empty_group_gets_a_whole_retention_time() {
    let mut bench = Bench::new();
    bench.shorten_retention();
    let member = bench.stable("g", 1).remove(0);
    bench.commit_offsets(commit("g", 1, &member.member_id, "orders", 1)).unwrap();
    bench.request(leave("g", &member.member_id, None)).unwrap();
    bench.pass(seconds(9));
    bench.commit_offsets(commit("g", -1, "", "orders", 0)).unwrap();
    bench.assert_retention_starts("g", "orders");
}

#[test]
fn a_retention_step_does_the_same_work_with_ten_times_the_groups() {
    for groups in [600, 6000] {
        let mut bench = Bench::new();
        bench.shorten_retention();
        for number in 0..groups {
            bench.commit_offsets(commit(&format!("g-{number}"), -1, "", "orders", 1)).unwrap();
        }
        bench.now.unix_ms += 10_000;
        bench.pass(seconds(1));
        assert_eq!(groups - bench.budget.usage().entries, super::retention::STEP_ENTRIES / 2);
        bench.pass(seconds(1) / 2);
        assert_eq!(bench.budget.usage().bytes, 0);
    }
}

#[test]
fn the_offsets_of_a_deleted_topic_are_dropped_but_not_those_of_a_new_topic_with_its_name() {
    let mut bench = Bench::new();
    let mut cluster = Scenario::with_brokers(1);
    cluster.create("orders", &[1]);
    let old = TopicId(uuid::Uuid::from_u128(1));
    let new = cluster.image.topics.id_of("orders").unwrap();
    for (group, id) in [("a", old), ("b", new), ("c", TopicId::NONE)] {
        let mut request = commit(group, -1, "", "orders", 1);
        request.topics[0].topic_id = id;
        bench.commit_offsets(request).unwrap();
    }
    let topics = Some(vec![FetchTopic { name: "orders".into(), topic_id: new, partitions: vec![0] }]);
    let stale = OffsetFetchRequest { group_id: "a".into(), topics, require_stable: false };
    let Ok(GroupResponse::FetchOffsets(topics)) = bench.request(GroupRequest::FetchOffsets(stale)) else { panic!() };
    assert_eq!(topics[0].partitions[0].offset, -1, "committed to the topic's predecessor");
    let mut offsets_after_publishing = |cluster: &Scenario| {
        bench.set_image(&cluster.image);
        bench.settle();
        ["a", "b", "c"].map(|group| bench.fetch(group, "orders", 0))
    };
    assert_eq!(offsets_after_publishing(&cluster), [-1, 1, 1], "without an id, an offset belongs to the current topic");
    cluster.replay(&[MetadataRecord::RemoveTopic { topic_id: new }]);
    assert_eq!(offsets_after_publishing(&cluster), [-1; 3]);
}

#[test]
fn groups_are_listed_by_state_and_type() {
    let mut bench = Bench::new();
    bench.stable("stable", 1);
    bench.commit_offsets(commit("simple", -1, "", "orders", 1)).unwrap();
    let mut list = |states: &[&str], types: &[&str]| {
        let to_owned_names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let filter = ListGroupsFilter { states: to_owned_names(states), types: to_owned_names(types) };
        match bench.request(GroupRequest::List(filter)) {
            Ok(GroupResponse::List(groups)) => groups.into_iter().map(|g| g.group_id.to_string()).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(list(&[], &[]), ["simple", "stable"]);
    assert_eq!(list(&["empty"], &["Classic"]), ["simple"]);
    assert_eq!(list(&["Stable"], &["consumer"]), [""; 0]);
}

#[test]
fn a_log_rewrite_drops_superseded_records_and_keeps_live_and_unknown_ones() {
    let rewrite = RewriteLimits { records_min: 50, live_percent_max: 50, bytes_per_step: 2_000 };
    let limits = LoopLimits { rewrite, ..LoopLimits::default() };
    let mut bench = Bench::with(GroupConfig::default(), limits, 1);
    let foreign = CoordinatorRecord { key: Bytes::from_static(b"\0\x63later"), value: Some(Bytes::from_static(b"v")) };
    bench.append_foreign(foreign.clone());
    bench.fail_over(true);
    assert_eq!(bench.event_loop.unknown_records(), 1);
    bench.stable("g", 2);
    for i in 0..400 {
        bench.commit_offsets(commit("s", -1, "", &format!("t{}", i % 7), i)).unwrap();
    }
    bench.commit_offsets(commit("gone", -1, "", "t", 1)).unwrap();
    bench.request(GroupRequest::DeleteGroups(vec!["gone".into()])).unwrap();
    let end = bench.log_end();
    let mut steps = 0;
    loop {
        // This commit is written before the copies and committed after them. It replaces a record
        // in the rewritten prefix.
        bench.held = true;
        let mut committing = bench.start_commit(commit("s", -1, "", "t0", 1000 + steps));
        bench.settle();
        let more = bench.rewrite();
        bench.settle();
        assert_eq!(bench.event_loop.log_start_due(), None, "the rewritten records are not committed yet");
        bench.release();
        assert!(matches!(committing.take(), Some(Ok(_))));
        bench.advance_log_start();
        steps += 1;
        assert!(steps < 100);
        if !more {
            break;
        }
    }
    assert!(steps > 1 && bench.log_start > 0 && bench.log_end() > end);
    assert!(bench.records().len() < 60, "{}", bench.records().len());
    bench.fail_over(true);
    assert_eq!(bench.state("g"), "Stable");
    assert_eq!(bench.state("gone"), "Dead");
    assert_eq!(bench.fetch("s", "t0", 0), 1000 + steps - 1);
    for i in 1..7 {
        let newest = (0..400).rfind(|n| n % 7 == i).unwrap();
        assert_eq!(bench.fetch("s", &format!("t{i}"), 0), newest);
    }
    assert!(bench.records().contains(&foreign));
}

/// The coordinator has no lease for `outage`, as when all nodes are frozen.
fn suspend(bench: &mut Bench, outage: Duration, meanwhile: impl FnOnce(&mut Bench)) {
    bench.event_loop.set_confirmed(bench.now, false);
    bench.pass(outage);
    meanwhile(bench);
    bench.event_loop.set_confirmed(bench.now, true);
}

/// librdkafka abandons its member id when its own session timer fires, and joins as a new member.
#[test]
fn after_an_outage_a_rebalance_waits_only_briefly_for_a_member_whose_session_has_run_out() {
    for joins_before_confirmation in [true, false] {
        let mut bench = Bench::new();
        let [_gone, returning] = <[_; 2]>::try_from(bench.stable("g", 2)).unwrap();
        let mut joining = None;
        suspend(&mut bench, seconds(60), |bench| {
            let abandoned = bench.request_join(JoinGroupRequest { requires_known_member_id: true, ..join("g") });
            assert_eq!(abandoned.error, Some(MemberIdRequired));
            joining = joins_before_confirmation.then(|| bench.send(GroupRequest::Join(join("g"))));
        });
        let joining = joining.unwrap_or_else(|| bench.send(GroupRequest::Join(join("g"))));
        bench.pass(seconds(2));
        assert_eq!(bench.request(beat("g", 1, &returning.member_id)), Err(RebalanceInProgress));
        bench.pass(seconds(2));
        let rejoined = bench.request_join(rejoin("g", &returning.member_id));
        assert_eq!((rejoined.error, rejoined.generation), (None, 2));
        assert_eq!(bench.joined(joining).generation, 2);
        assert_eq!(bench.describe("g").members.len(), 2);
    }
}

#[test]
fn a_short_outage_neither_shortens_a_session_nor_prolongs_a_rebalance() {
    let mut bench = Bench::new();
    bench.stable("g", 1);
    suspend(&mut bench, seconds(4), |_| ());
    let joining = bench.send(GroupRequest::Join(join("g")));
    bench.pass(seconds(5));
    assert_eq!(bench.state("g"), "PreparingRebalance");
    bench.pass(seconds(1));
    assert_eq!(bench.joined(joining).members.len(), 1);
}

#[test]
fn a_new_member_that_waits_for_a_rebalance_survives_an_outage() {
    let mut bench = Bench::new();
    let slow = bench.stable("g", 1).remove(0);
    let joining = bench.send(GroupRequest::Join(join("g")));
    suspend(&mut bench, seconds(1), |_| ());
    for _ in 0..10 {
        assert_eq!(bench.request(beat("g", 1, &slow.member_id)), Err(RebalanceInProgress));
        bench.pass(seconds(3));
    }
    bench.request_join(rejoin("g", &slow.member_id));
    assert_eq!(bench.joined(joining).error, None);
}
