//! Tests share group heartbeats, their errors, and the other group APIs on a share group.

use super::*;
use crate::group::modern::heartbeat_access;
use crate::group::{ListGroupsFilter, OffsetDeleteRequest, bench};
use rookery_protocol::messages::ConsumerGroupHeartbeatRequest;

#[test]
fn a_join_returns_the_assignment_and_a_steady_heartbeat_writes_nothing() {
    let mut f = Fixture::new(&[]);
    let joined = f.share_heartbeat(&join("m")).unwrap();
    assert_eq!((joined.member_id.as_deref(), assigned(&joined)), (Some("m"), Some(f.partitions(&["a"]))));
    f.bench.pass(Duration::from_secs(30));
    let end = f.bench.log_end();
    let steady = f.share_heartbeat(&heartbeat("m", joined.member_epoch)).unwrap();
    assert_eq!((assigned(&steady), steady.heartbeat_interval_ms), (None, 5000));
    // A heartbeat with all fields gets the assignment again.
    for full in [join("m"), subscribe("m", joined.member_epoch, &["a"])] {
        assert_eq!(assigned(&f.share_heartbeat(&full).unwrap()), assigned(&joined));
    }
    assert_eq!(f.bench.log_end(), end);
}

#[test]
fn a_repeated_join_waits_for_the_commit_of_the_first() {
    let mut f = Fixture::new(&[]);
    f.bench.held = true;
    let mut replies = [(); 2].map(|()| {
        let join = Heartbeat::new(&join("m"), "c".into(), "h".into()).unwrap();
        f.bench.start_call(heartbeat_access(), move |shard, now, out| shard.share_heartbeat(now, &join, out))
    });
    f.bench.settle();
    assert!(replies.iter_mut().all(|reply| reply.try_recv().is_err()));
    f.bench.release();
    assert!(replies.iter_mut().all(|reply| matches!(reply.try_recv(), Ok(Ok(Ok(_))))));
}

#[test]
fn a_silent_member_is_removed_after_the_groups_session_timeout() {
    let mut f = Fixture::new(&[]);
    f.configure("share.session.timeout.ms", "50000");
    f.share_heartbeat(&join("m")).unwrap();
    f.bench.pass(Duration::from_secs(49));
    assert_eq!(f.share_group().unwrap().group_state, "Stable");
    f.bench.pass(Duration::from_secs(2));
    assert_eq!(f.share_group().unwrap().group_state, "Empty");
}

#[test]
fn share_timeouts_follow_the_broker() {
    let mut f = Fixture::new(&[
        ("group.share.assignment.interval.ms", "3000"),
        ("group.share.heartbeat.interval.ms", "6000"),
        ("group.share.session.timeout.ms", "55000"),
    ]);
    f.share_heartbeat(&join("m")).unwrap();
    f.bench.settle();
    f.share_heartbeat(&join("n")).unwrap();
    for (seconds, is_assigned) in [(2, false), (2, true)] {
        f.bench.pass(Duration::from_secs(seconds));
        let group = f.share_group().unwrap();
        assert_eq!(group.assignment_epoch == group.group_epoch, is_assigned);
    }
    let epoch = f.share_heartbeat(&join("n")).unwrap().member_epoch;
    f.bench.pass(Duration::from_secs(50));
    assert_eq!(f.share_heartbeat(&heartbeat("n", epoch)).unwrap().heartbeat_interval_ms, 6000);
    assert_eq!(f.share_group().unwrap().members.len(), 2);
    f.bench.pass(Duration::from_secs(2));
    assert_eq!(f.share_group().unwrap().members.len(), 1);
}

#[test]
fn a_refused_heartbeat_writes_nothing() {
    let mut f = Fixture::new(&[("group.share.max.size", "1")]);
    let epoch = f.share_heartbeat(&join("m")).unwrap().member_epoch;
    let end = f.bench.log_end();
    let long = "x".repeat(32_768);
    for (request, expected) in [
        (join(" "), ErrorCode::InvalidRequest),
        (join(&long), ErrorCode::InvalidRequest),
        (subscribe("m", epoch, &[&long]), ErrorCode::InvalidRequest),
        (subscribe("m", 0, &[]), ErrorCode::InvalidRequest),
        (heartbeat("m", 0), ErrorCode::InvalidRequest),
        (heartbeat("m", -2), ErrorCode::InvalidRequest),
        (ShareGroupHeartbeatRequest { rack_id: Some("".into()), ..join("m") }, ErrorCode::InvalidRequest),
        (ShareGroupHeartbeatRequest { group_id: "other".into(), ..heartbeat("m", 1) }, ErrorCode::GroupIdNotFound),
        (heartbeat("m", epoch + 1), ErrorCode::FencedMemberEpoch),
        (heartbeat("m", epoch - 1), ErrorCode::FencedMemberEpoch),
        (heartbeat("other", epoch), ErrorCode::UnknownMemberId),
        (heartbeat("other", -1), ErrorCode::UnknownMemberId),
        (join("other"), ErrorCode::GroupMaxSizeReached),
    ] {
        assert_eq!(f.share_heartbeat(&request).unwrap_err().code, expected, "{request:?}");
    }
    assert_eq!(f.bench.log_end(), end);
}

#[test]
fn nothing_is_written_before_finalization() {
    let mut f = Fixture::new(&[]);
    f.publish(&FeatureLevel::METADATA_4.as_newest());
    assert!(f.share_heartbeat(&join("m")).unwrap_err().message.unwrap().contains("finalize-upgrade"));
    assert_eq!(f.try_load(f.load_request(0, 0)), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(f.reset_offset(0, 0), ErrorCode::UnsupportedVersion.code());
    assert_eq!(f.bench.log_end(), 0);
}

#[test]
fn other_protocols_cannot_use_or_replace_an_empty_share_group() {
    let mut f = Fixture::new(&[]);
    f.load_state(0, 7);
    let end = f.bench.log_end();
    assert_eq!(f.bench.request_join(bench::join(GROUP)).error, Some(CoordinatorError::InconsistentGroupProtocol));
    let delete = OffsetDeleteRequest { group_id: GROUP.into(), topics: vec![("a".into(), vec![0])] };
    for (request, expected) in [
        (bench::beat(GROUP, 1, "m"), CoordinatorError::UnknownMemberId),
        (bench::leave(GROUP, "m", None), CoordinatorError::UnknownMemberId),
        (GroupRequest::DeleteOffsets(delete), CoordinatorError::GroupIdNotFound),
    ] {
        assert_eq!(f.bench.request(request).unwrap_err(), expected);
    }
    assert_eq!(f.bench.commit_offsets(bench::commit(GROUP, -1, "", "a", 1)), Err(ErrorCode::GroupIdNotFound));
    let consumer = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec!["a".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(f.send(&consumer).unwrap_err().code, ErrorCode::GroupIdNotFound);
    assert_eq!(f.bench.describe(GROUP).error, Some(CoordinatorError::GroupIdNotFound));
    assert_eq!(f.bench.fetch(GROUP, "a", 0), -1);
    assert_eq!(f.bench.log_end(), end);
}

#[test]
fn a_share_group_does_not_replace_an_empty_classic_group() {
    let mut f = Fixture::new(&[]);
    f.bench.commit_offsets(bench::commit(GROUP, -1, "", "a", 9)).unwrap();
    assert_eq!(f.share_heartbeat(&join("m")).unwrap_err().code, ErrorCode::GroupIdNotFound);
    assert_eq!(f.try_load(f.load_request(0, 0)), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(f.reset_offset(0, 0), ErrorCode::GroupIdNotFound.code());
    assert_eq!(f.delete_topic_offsets("a"), ErrorCode::GroupIdNotFound.code());
    assert_eq!((f.share_group(), f.bench.fetch(GROUP, "a", 0)), (None, 9));
}

#[test]
fn a_group_is_listed_and_can_be_reset_or_deleted_only_when_empty() {
    let mut f = Fixture::new(&[]);
    f.share_heartbeat(&join("m")).unwrap();
    let token = f.load_state(0, 0).token;
    f.write_state(token, 1, 200, (0..200).map(waiting).collect()).unwrap();
    let filter = ListGroupsFilter { states: vec!["stable".into()], types: vec!["Share".into()] };
    let Ok(GroupResponse::List(listed)) = f.bench.request(GroupRequest::List(filter)) else { panic!("no list") };
    assert_eq!((&*listed[0].group_id, &*listed[0].protocol_type), (GROUP, "share"));

    assert_eq!(f.reset_offset(0, 0), ErrorCode::NonEmptyGroup.code());
    assert_eq!(f.delete_topic_offsets("a"), ErrorCode::NonEmptyGroup.code());
    assert_eq!(f.delete_share_group(), Err(CoordinatorError::NonEmptyGroup));
    assert_eq!(f.share_heartbeat(&heartbeat("m", -1)).unwrap().member_epoch, -1);
    assert_eq!(f.delete_share_group(), Ok(()));
    assert_eq!((f.bench.event_loop.live_keys().len(), f.bench.budget.usage().bytes), (0, 0));
}

#[test]
fn a_member_can_load_the_partitions_of_a_topic_that_grows_or_is_recreated() {
    let mut f = Fixture::new(&[]);
    let mut epoch = f.share_heartbeat(&join("x")).unwrap().member_epoch;
    for (recreates, partitions) in [(false, 5), (true, 5), (true, 2)] {
        if recreates {
            f.delete_topic("a");
        }
        f.grow("a", partitions);
        f.bench.fail_over(false);
        let response = f.share_heartbeat(&heartbeat("x", epoch)).unwrap();
        epoch = response.member_epoch;
        assert_eq!(assigned(&response), Some(f.partitions(&["a"])));
        let load = LoadState { create_group: false, ..f.load_request(partitions as i32 - 1, 0) };
        assert_eq!(f.try_load(load).unwrap().end.offset, 0);
    }
}
