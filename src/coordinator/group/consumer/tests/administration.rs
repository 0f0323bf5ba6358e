//! Tests the offsets, the administrative APIs and the stored records of consumer groups (KIP-848).

use super::*;
use crate::group::control::{ControlAction, ControlOperation, ControlRequest};
use crate::group::modern::LoadedRecords;
use crate::group::offset_rules::Committer;
use crate::group::{ListGroupsFilter, OffsetDeleteRequest};
use crate::{CoordinatorRecord, DecodeError};

/// Commits offset 7 as an administrator.
fn commit(f: &mut Fixture, topic: &str) {
    f.bench.commit_offsets(bench::commit(GROUP, -1, "", topic, 7)).unwrap();
}

#[test]
fn an_old_epoch_commits_only_the_partitions_held_since_then() {
    let f = &mut Fixture::new(&[]);
    let (mut x, y) = f.pair();
    let kept = *x.owned.first().unwrap();
    let moved = *y.owned.first().unwrap();
    let stale = Err(ErrorCode::StaleMemberEpoch);
    assert_eq!(f.may_commit("x", 2, moved), stale);
    f.send(&heartbeat("y", -1, None)).unwrap();
    x.beat(f);
    f.bench.fail_over(true);
    assert_eq!([1, 2, 4, 5].map(|epoch| f.may_commit("x", epoch, kept)), [stale, Ok(()), Ok(()), stale]);
    assert_eq!([2, 3, 4].map(|epoch| f.may_commit("x", epoch, moved)), [stale, stale, Ok(())]);
    assert_eq!(f.may_commit("y", 3, moved), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn offset_requests_without_a_member_epoch_follow_kafkas_rules() {
    let f = &mut Fixture::new(&[]);
    f.pair();
    let shard = f.bench.event_loop.shard();
    for (member, epoch, transactional, api_version, expected) in [
        ("x", 3, false, 8, Err(ErrorCode::UnsupportedVersion)),
        ("x", 3, true, 3, Ok(())),
        ("", -1, false, 9, Err(ErrorCode::UnknownMemberId)),
        ("", -1, true, 2, Ok(())),
    ] {
        let commit = &bench::commit(GROUP, epoch, member, "a", 0);
        assert_eq!(shard.validate_commit(&Committer { transactional, api_version, commit }), expected);
    }
    assert_eq!(shard.validate_fetch(GROUP, None, -1), Ok(()));
    assert_eq!(shard.validate_fetch(GROUP, Some("x"), 3), Ok(()));
    assert_eq!(shard.validate_fetch(GROUP, Some("x"), 2), Err(ErrorCode::StaleMemberEpoch));
    assert_eq!(shard.validate_fetch(GROUP, Some("z"), 3), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn groups_are_listed_by_type_and_state() {
    let f = &mut Fixture::new(&[]);
    f.bench.stable("old", 1);
    f.pair();
    let mut list = |state: &str, group_type: &str| {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let filter = ListGroupsFilter { states: words(state), types: words(group_type) };
        let Ok(GroupResponse::List(groups)) = f.bench.request(GroupRequest::List(filter)) else { panic!() };
        groups.iter().map(|group| format!("{} {}", group.group_id, group.group_type)).collect::<Vec<_>>()
    };
    assert_eq!(list("STABLE", ""), ["old classic", "g consumer"]);
    assert_eq!(list("", "Consumer"), ["g consumer"]);
    assert_eq!(list("", "classic streams"), ["old classic"]);
    assert!(list("Reconciling", "consumer").is_empty());
    assert_eq!(f.bench.describe(GROUP).error, Some(CoordinatorError::GroupIdNotFound));
    assert_eq!(f.bench.event_loop.shard().describe_consumer_group("old").unwrap_err().code, ErrorCode::GroupIdNotFound);
}

#[test]
fn a_group_is_deleted_without_a_trace_once_its_members_are_removed() {
    let f = &mut Fixture::new(&[]);
    commit(f, "a");
    Consumer::join(f, &as_static(join_by_pattern("x", "a")));
    Consumer::join(f, &join("y", &[]));
    let delete = |f: &mut Fixture| match f.bench.request(GroupRequest::DeleteGroups(vec![GROUP.into()])) {
        Ok(GroupResponse::DeleteGroups(results)) => results[0].1,
        other => panic!("{other:?}"),
    };
    assert_eq!(delete(f), Some(CoordinatorError::NonEmptyGroup));
    for (member, instance, error) in [
        ("z", None, Some(CoordinatorError::UnknownMemberId)),
        ("y", Some("instance"), Some(CoordinatorError::FencedInstanceId)),
        ("", Some("instance"), None),
        ("y", None, None),
    ] {
        let Ok(GroupResponse::Leave(left)) = f.bench.request(bench::leave(GROUP, member, instance)) else { panic!() };
        assert_eq!(left[0].error, error);
    }
    assert_eq!(delete(f), None);
    assert!(f.bench.event_loop.live_keys().is_empty());
    assert_eq!(f.bench.budget.usage().bytes, 0);
    assert_eq!(f.bench.event_loop.next_deadline(), Some(f.bench.config.offsets_retention_check_interval));
}

#[test]
fn offsets_of_subscribed_topics_neither_expire_nor_can_be_deleted() {
    let f = &mut Fixture::new(&[]);
    f.bench.shorten_retention();
    let topics = ["a", "deleted", "expired"];
    topics.iter().for_each(|topic| commit(f, topic));
    Consumer::join(f, &join_by_pattern("x", "a"));
    let delete = OffsetDeleteRequest {
        group_id: GROUP.into(),
        topics: vec![("a".into(), vec![0]), ("deleted".into(), vec![0])],
    };
    let Ok(GroupResponse::DeleteOffsets(errors)) = f.bench.request(GroupRequest::DeleteOffsets(delete)) else {
        panic!()
    };
    assert_eq!(errors[0].1, [(0, Some(CoordinatorError::GroupSubscribedToTopic))]);
    assert_eq!(topics.map(|topic| f.bench.fetch(GROUP, topic, 0)), [7, -1, 7]);
    f.bench.pass(30 * SECOND);
    assert_eq!(topics.map(|topic| f.bench.fetch(GROUP, topic, 0)), [7, -1, -1]);
    f.bench.pass(30 * SECOND);
    assert!(f.describe().is_none() && f.bench.event_loop.live_keys().is_empty());
}

#[test]
fn retention_starts_when_an_idle_subscriber_leaves() {
    for (has_other_member, assignment_interval) in [(false, "0"), (false, "15000"), (true, "0")] {
        let f = &mut Fixture::new(&[("group.consumer.assignment.interval.ms", assignment_interval)]);
        f.bench.shorten_retention();
        commit(f, "a");
        Consumer::join(f, &join("x", &["a"]));
        if has_other_member {
            Consumer::join(f, &join("y", &["b"]));
        }
        f.bench.pass(9 * SECOND);
        f.send(&heartbeat("x", -1, None)).unwrap();
        f.bench.assert_retention_starts(GROUP, "a");
    }
}

#[test]
fn no_offset_expires_while_a_pattern_is_unresolved() {
    let f = &mut Fixture::new(&[]);
    f.bench.shorten_retention();
    commit(f, "a");
    let mut x = Consumer::join(f, &join("x", &["a"]));
    f.bench.effects_held = true;
    x.send(f, &Request { member_epoch: x.epoch, ..join_by_pattern("x", "a|b") });
    f.bench.pass(20 * SECOND);
    assert_eq!(f.bench.fetch(GROUP, "a", 0), 7);
}

#[test]
fn a_group_and_its_offsets_load_in_reversed_key_order() {
    let f = &mut Fixture::new(&[]);
    commit(f, "a");
    f.pair();
    let before = (f.describe(), f.bench.budget.usage());
    for direction in [1, -1] {
        let mut records = f.bench.records();
        // The second byte of a key is its record type.
        records.sort_by_key(|record| direction * i32::from(record.key[1]));
        f.bench.log.clear();
        records.into_iter().for_each(|record| f.bench.append_foreign(record));
        f.bench.fail_over(true);
        assert_eq!((f.describe(), f.bench.budget.usage()), before);
        assert_eq!(f.bench.fetch(GROUP, "a", 0), 7);
    }
}

#[test]
fn a_truncated_or_newer_record_stops_the_load() {
    let f = &mut Fixture::new(&[]);
    Consumer::join(f, &join_by_pattern("x", "a")).beat(f);
    let records = f.bench.records();
    let types: std::collections::BTreeSet<_> = records.iter().map(|record| record.key[1]).collect();
    // Kafka's record types: group metadata, member metadata, target assignment metadata, target
    // assignment, current assignment and regular expression.
    assert_eq!(types, [3, 5, 6, 7, 8, 16].into());
    for CoordinatorRecord { key, value } in records {
        let load = |value| LoadedRecords::default().replay(&CoordinatorRecord { key: key.clone(), value: Some(value) });
        let value = value.unwrap();
        assert!((0..value.len()).all(|length| load(value.slice(..length)).is_err()));
        assert!(matches!(load(vec![0, 1].into()), Err(DecodeError::UnknownVersion { version: 1, .. })));
        assert_eq!(load(value), Ok(true));
    }
}

#[test]
fn a_pause_removes_no_member_before_it_was_asked_to_revoke() {
    let f = &mut Fixture::new(&[]);
    let epoch = f.send(&join("m", &["a"])).unwrap().member_epoch;
    let operation = Some(ControlOperation { id: 1, timeout_ms: 6000, action: ControlAction::Pause });
    let request = ControlRequest { group_id: "g".into(), operation, lists_topics: false };
    f.bench.call(|shard, now, out| shard.control(now, request, out)).unwrap();
    // Like librdkafka after a failover, the member does not report the partitions that it already
    // has.
    let mut revokes = || {
        f.bench.pass(Duration::from_secs(5));
        let assignment = f.send(&heartbeat("m", epoch, None)).unwrap().assignment;
        assignment.is_some_and(|assignment| assignment.topic_partitions.is_empty())
    };
    assert!(!revokes());
    assert!((0..5).any(|_| revokes()));
}
