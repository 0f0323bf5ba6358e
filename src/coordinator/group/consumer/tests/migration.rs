//! Tests conversions between classic and consumer groups, and classic members in a consumer group.

use super::*;
use crate::group::consumer::migration::parse_assignment;
use crate::group::{JoinGroupRequest, JoinGroupResponse, JoinProtocol};
use CoordinatorError::{IllegalGeneration, InconsistentGroupProtocol, RebalanceInProgress, UnknownMemberId};
use bytes::Bytes;

const POLICY: &str = "group.consumer.migration.policy";

fn first_join(f: &Fixture) -> JoinGroupRequest {
    f.classic_join("", &["a"], &Partitions::new())
}

/// A stable classic group with one member.
fn classic_group(f: &mut Fixture, join: JoinGroupRequest, assignment: Bytes) -> JoinGroupResponse {
    let request = f.bench.send(GroupRequest::Join(join));
    f.bench.pass(SECOND);
    let joined = f.bench.joined(request);
    f.bench
        .request(GroupRequest::Sync(bench::sync(GROUP, &joined, vec![(joined.member_id.clone(), assignment)])))
        .unwrap();
    joined
}

/// A stable classic group whose only member owns all partitions of `a`.
fn classic_owner_of_all(f: &mut Fixture) -> JoinGroupResponse {
    classic_group(f, first_join(f), f.classic_assignment(&f.partitions(&["a"]), None))
}

/// JoinGroup and SyncGroup; returns the assignment.
fn rejoin(f: &mut Fixture, member: &mut JoinGroupResponse, owned: &Partitions) -> Partitions {
    *member = f.bench.request_join(f.classic_join(&member.member_id, &["a"], owned));
    match f.bench.request(GroupRequest::Sync(bench::sync(GROUP, member, Vec::new()))) {
        Ok(GroupResponse::Sync(synced)) => parse_assignment(&f.bench.image, "range", &synced.assignment).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn beat(f: &mut Fixture, member: &JoinGroupResponse) -> Option<CoordinatorError> {
    f.bench.request(bench::beat(GROUP, member.generation, &member.member_id)).err()
}

#[test]
fn a_group_is_upgraded_and_downgraded_while_a_member_keeps_its_partitions() {
    let f = &mut Fixture::new(&[]);
    let all = f.partitions(&["a"]);
    let mut old = classic_owner_of_all(f);
    f.bench.commit_offsets(bench::commit(GROUP, 1, &old.member_id, "a", 7)).unwrap();
    let batches = f.bench.log.len();
    let mut new = Consumer::join(f, &join("new", &["a"]));
    assert_eq!(f.bench.log.len(), batches + 1, "the conversion is atomic");
    f.bench.fail_over(true);
    assert_eq!(beat(f, &old), Some(RebalanceInProgress));
    let kept = rejoin(f, &mut old, &all);
    assert_eq!((kept.len(), new.beat(f)), (2, 0));
    assert_eq!(rejoin(f, &mut old, &kept), kept);
    assert_eq!((beat(f, &old), new.beat(f)), (None, 2));
    assert_eq!(f.may_commit(&old.member_id, 1, *new.owned.first().unwrap()), Err(ErrorCode::IllegalGeneration));

    f.send(&heartbeat("new", -1, None)).unwrap();
    assert_eq!(beat(f, &old), Some(RebalanceInProgress));
    assert_eq!(rejoin(f, &mut old, &kept), all);
    assert_eq!(beat(f, &old), Some(RebalanceInProgress));
    f.bench.fail_over(true);
    assert_eq!(f.bench.state(GROUP), "PreparingRebalance", "it still needs a leader");
    assert_eq!(f.bench.request_join(f.classic_join(&old.member_id, &["a"], &all)).leader, old.member_id);
    assert_eq!((f.bench.fetch(GROUP, "a", 0), f.bench.event_loop.live_keys().len()), (7, 2));
}

#[test]
fn an_upgrade_waits_for_a_cooperative_revocation_and_releases_waiting_joins() {
    let f = &mut Fixture::new(&[]);
    let mut old = classic_group(f, f.classic_join("", &["a"], &f.partitions(&["a"])), Bytes::new());
    let waiting = f.bench.send(GroupRequest::Join(f.classic_join("", &[], &Partitions::new())));
    let mut new = Consumer::join(f, &join("new", &["a"]));
    assert_eq!((f.bench.joined(waiting).error, new.beat(f)), (Some(RebalanceInProgress), 0));
    rejoin(f, &mut old, &Partitions::new());
    assert_eq!(new.beat(f), 2);
}

#[test]
fn the_migration_policy_allows_each_direction_separately() {
    for (policy, upgrades, downgrades) in [
        ("bidirectional", true, true),
        ("UPGRADE", true, false),
        ("downgrade", false, true),
        ("disabled", false, false),
    ] {
        let f = &mut Fixture::new(&[(POLICY, policy)]);
        let mut old = classic_owner_of_all(f);
        if !upgrades {
            assert_eq!(f.refusal(&join("new", &["a"])), ErrorCode::GroupIdNotFound);
            f.restart_with(&[]);
        }
        Consumer::join(f, &join("new", &["a"]));
        f.send(&heartbeat("new", -1, None)).unwrap();
        rejoin(f, &mut old, &Partitions::new());
        f.restart_with(&[(POLICY, policy)]);
        beat(f, &old);
        assert_eq!(f.describe().is_none(), downgrades, "{policy}");
        let error = f.bench.request_join(f.classic_join(&old.member_id, &["a"], &Partitions::new())).error;
        assert_eq!(error, (policy == "disabled").then_some(InconsistentGroupProtocol));
    }
}

#[test]
fn an_empty_group_changes_its_type_under_any_policy() {
    let f = &mut Fixture::new(&[(POLICY, "disabled")]);
    for _ in 0..2 {
        let old = classic_owner_of_all(f);
        assert_eq!(f.bench.event_loop.live_keys().len(), 1);
        f.bench.request(bench::leave(GROUP, &old.member_id, None)).unwrap();
        assert_eq!(Consumer::join(f, &join("new", &["a"])).owned.len(), 4);
        f.send(&heartbeat("new", -1, None)).unwrap();
        assert_eq!(f.bench.request_join(bench::rejoin(GROUP, "unknown")).error, Some(UnknownMemberId));
        assert_eq!(f.state(), "Empty", "a refused join converts nothing");
    }
}

#[test]
fn a_classic_group_that_cannot_be_upgraded_is_unchanged() {
    let f = Fixture::new(&[]);
    let custom = f.classic_assignment(&Partitions::new(), Some("state".into()));
    for (first, assignment, expected) in [
        (first_join(&f), custom, ErrorCode::GroupIdNotFound),
        (first_join(&f), "malformed".into(), ErrorCode::GroupIdNotFound),
        (
            JoinGroupRequest { protocol_type: "connect".into(), ..first_join(&f) },
            Bytes::new(),
            ErrorCode::GroupIdNotFound,
        ),
        (first_join(&f), Bytes::new(), ErrorCode::GroupMaxSizeReached),
    ] {
        let f = &mut Fixture::new(&[("group.consumer.max.size", "1")]);
        let old = classic_group(f, first, assignment);
        assert_eq!(f.refusal(&join("new", &["a"])), expected);
        assert_eq!(beat(f, &old), None);
    }
}

#[test]
fn a_consumer_group_validates_classic_requests() {
    let f = &mut Fixture::new(&[]);
    let old = classic_owner_of_all(f);
    let new = Consumer::join(f, &join("new", &["a"]));
    let before = f.describe();
    let malformed = JoinProtocol { name: "range".into(), metadata: Bytes::new() };
    for invalid in [
        JoinGroupRequest { protocol_type: "connect".into(), ..first_join(f) },
        JoinGroupRequest { protocols: Vec::new(), ..first_join(f) },
        JoinGroupRequest { protocols: vec![bench::protocol("other")], ..first_join(f) },
        JoinGroupRequest { protocols: vec![malformed], ..first_join(f) },
    ] {
        assert_eq!(f.bench.request_join(invalid).error, Some(InconsistentGroupProtocol));
    }
    assert_eq!(f.bench.request(bench::beat(GROUP, 9, &old.member_id)), Err(IllegalGeneration));
    assert_eq!(f.bench.request(bench::beat(GROUP, new.epoch, "new")), Err(UnknownMemberId));
    assert_eq!(f.refusal(&heartbeat(&old.member_id, old.generation, None)), ErrorCode::UnknownMemberId);
    assert_eq!(f.describe(), before);
}

#[test]
fn a_classic_member_that_only_heartbeats_misses_its_join_or_sync_deadline() {
    for joins in [false, true] {
        let f = &mut Fixture::new(&[]);
        let mut old = classic_owner_of_all(f);
        Consumer::join(f, &join("new", &["a"]));
        if joins {
            old = f.bench.request_join(f.classic_join(&old.member_id, &["a"], &Partitions::new()));
        }
        for _ in 0..2 {
            assert_eq!(beat(f, &old), (!joins).then_some(RebalanceInProgress));
            f.bench.pass(REBALANCE_TIMEOUT / 2);
        }
        assert_eq!(f.member_count(), 1);
    }
}

#[test]
fn the_data_that_librdkafka_echoes_in_cooperative_assignments_does_not_prevent_an_upgrade() {
    let f = &mut Fixture::new(&[]);
    let mut first = first_join(f);
    first.protocols[0].name = "cooperative-sticky".into();
    classic_group(f, first, f.classic_assignment(&f.partitions(&["a"]), Some("echo".into())));
    assert_eq!((Consumer::join(f, &join("new", &["a"])).owned.len(), f.member_count()), (0, 2));
}
