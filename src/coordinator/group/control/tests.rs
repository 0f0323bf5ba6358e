//! Tests the pausing and resuming of running groups, and the moving of their offsets, in the cases
//! that the simulation in `consumer/simulation/control.rs` does not reach.
//!
//! An operation waits until the members have released their partitions, and removes those that take
//! too long. A *skip* is a move that names the offset which it expects, and a *reset* is one that
//! does not. After a move, a *guard* refuses commits until the partition's next owner has fetched
//! the new offset. A *fence* then still refuses the late transactional commits of a removed member.

use super::*;
use crate::group::bench::{self, Bench};
use crate::group::records::{GroupChange, OffsetAndMetadata};
use crate::group::{GroupRequest, JoinGroupRequest, JoinProtocol};
use crate::{CoordinatorError, CoordinatorShard};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicId;
use std::sync::atomic::{AtomicU64, Ordering};

const TOPIC: &str = "orders";
const SECOND: Duration = Duration::from_secs(1);

/// Starts `action` on the group `g`, or with `None` only reads its status.
fn send(b: &mut Bench, action: Option<ControlAction>) -> Result<ControlStatus, ControlError> {
    static OPERATIONS: AtomicU64 = AtomicU64::new(1);
    let operation = action.map(|action| ControlOperation {
        id: OPERATIONS.fetch_add(1, Ordering::Relaxed),
        timeout_ms: 2000,
        action,
    });
    b.call(|shard, now, out| {
        shard.control(now, ControlRequest { group_id: "g".into(), operation, lists_topics: false }, out)
    })
}

fn move_to(offset: i64, expected: Option<i64>) -> Option<ControlAction> {
    let moved = OffsetMove { topic: TOPIC.into(), topic_id: TopicId::NONE, partition: 0, offset, expected };
    Some(ControlAction::Move(vec![moved]))
}

fn commit_without_generation(b: &mut Bench, offset: i64) -> Result<(), ErrorCode> {
    b.commit_offsets(bench::commit("g", -1, "", TOPIC, offset)).map(drop)
}

#[test]
fn a_stuck_member_is_removed_and_cannot_undo_the_move_even_after_a_failover() {
    let b = &mut Bench::new();
    let member = b.stable("g", 1).remove(0);
    let commit = |offset| bench::commit("g", member.generation, &member.member_id, TOPIC, offset);
    assert!(send(b, move_to(3, None)).unwrap().is_waiting);
    b.commit_offsets(commit(9)).unwrap();
    assert!(matches!(send(b, Some(ControlAction::Pause)), Err(ControlError::Conflict(_))));
    b.pass(3 * SECOND);
    let status = send(b, None).unwrap();
    assert!(status.is_done);
    assert_eq!((status.moved[0].old, status.members[0].progress), (Some(9), MemberProgress::Removed));

    b.fail_over(false);
    b.pass(SECOND);
    assert_eq!(send(b, None).unwrap().removed, 1);
    assert_eq!(b.commit_offsets(commit(10)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(commit_without_generation(b, 10), Err(ErrorCode::UnknownMemberId));
    assert_eq!(b.fetch("g", TOPIC, 0), 3);
    b.pass(300 * SECOND);
    assert_eq!(commit_without_generation(b, 10), Ok(()));
    b.fail_over(false);
    assert_eq!(send(b, None).unwrap().operation, None);
}

#[test]
fn a_removed_member_stays_in_the_report_when_it_rejoins_under_the_same_id() {
    let now = crate::Now { monotonic: SECOND, unix_ms: 0 };
    for (is_held, is_settled) in [(true, false), (false, false), (false, true)] {
        let member = MemberView {
            instance_id: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            assigned: Vec::new(),
            has_revoked: false,
            is_waiting: false,
            joining: None,
        };
        let mut control = Control { is_held, ..Control::default() };
        control.holders.insert("m".into(), Holder::new(&member, now));
        control.report("m", &member, MemberProgress::Holding);
        control.end_holder("m", MemberProgress::Removed);
        let members = BTreeMap::from([("m".into(), member)]);
        control.observe(now, &GroupView { members, is_recorded: true, is_settled });
        let reported = Vec::from_iter(control.members.values().map(|report| report.progress));
        assert_eq!((reported, control.removed), (vec![MemberProgress::Removed], 1));
    }
}

#[test]
fn an_open_transaction_prevents_a_skip_and_loses_its_offset_to_a_reset() {
    let b = &mut Bench::new();
    commit_without_generation(b, 5).unwrap();
    assert!(send(b, move_to(5, Some(4))).unwrap().refusal.unwrap().contains("now 5, not 4"));
    b.call(|shard, _, _| {
        let committed = shard.offsets.get(&"g".into(), &TOPIC.into(), 0, true).unwrap().clone();
        let value = Some(OffsetAndMetadata { offset: 8, ..committed });
        shard.replay_transactional(
            1,
            GroupChange::Offset { group_id: "g".into(), topic: TOPIC.into(), partition: 0, value },
        );
    });
    assert!(send(b, move_to(6, Some(5))).unwrap().refusal.unwrap().contains("open transaction"));
    assert_eq!(send(b, move_to(2, None)).unwrap().refusal, None);
    assert!(b.call(|shard, _, _| shard.replay_marker(1, true)).is_empty());
    assert_eq!(b.fetch("g", TOPIC, 0), 2);
    assert_eq!(commit_without_generation(b, 7), Ok(()), "a group without members needs no guard");
}

#[test]
fn a_pause_keeps_the_offsets_and_their_retention_restarts_at_its_end() {
    let b = &mut Bench::new();
    b.shorten_retention();
    commit_without_generation(b, 5).unwrap();
    assert!(send(b, Some(ControlAction::Pause)).unwrap().is_done);
    b.fail_over(false);
    b.pass(600 * SECOND);
    assert!(b.describe("g").is_paused);
    send(b, Some(ControlAction::Resume)).unwrap();
    b.assert_retention_starts("g", TOPIC);
}

#[test]
fn members_that_need_their_assignment_are_refused_or_wait_for_the_end_of_a_pause() {
    let streams = vec![JoinProtocol { name: "stream".into(), metadata: bench::subscription(&[TOPIC]) }];
    let joins = [
        JoinGroupRequest { protocol_type: "connect".into(), ..bench::join("g") },
        JoinGroupRequest { protocols: streams, ..bench::join("g") },
    ];
    for join in joins {
        let b = &mut Bench::new();
        commit_without_generation(b, 5).unwrap();
        send(b, Some(ControlAction::Pause)).unwrap();
        assert_eq!(b.request_join(join.clone()).error, Some(CoordinatorError::CoordinatorLoadInProgress));
        send(b, Some(ControlAction::Resume)).unwrap();
        b.send(GroupRequest::Join(join));
        assert!(matches!(send(b, Some(ControlAction::Pause)), Err(ControlError::Conflict(_))));
    }
}

#[test]
fn the_report_of_a_paused_group_has_short_ids_and_expires() {
    let long = "c".repeat(30_000);
    let [first, second] = ["1", "2"].map(|end| members::reported_id(&format!("{long}{end}")));
    assert!(first != second && first.len() <= 256);

    let b = &mut Bench::new();
    b.stable("g", 1);
    send(b, Some(ControlAction::Pause)).unwrap();
    b.pass(3 * SECOND);
    b.pass(290 * SECOND);
    assert_eq!(send(b, None).unwrap().members.len(), 1);
    b.pass(20 * SECOND);
    let status = send(b, None).unwrap();
    assert!(status.members.is_empty() && status.is_done && status.paused_unix_ms.is_some());
}

#[test]
fn steps_slow_down_in_a_long_wait_but_stay_well_within_the_timeout() {
    let interval_ms = |timeout: u32, waited: u32| {
        let control = Control { timeout: timeout * SECOND, ..Control::default() };
        control.interval(crate::Now { monotonic: waited * SECOND, unix_ms: 0 }).as_millis()
    };
    assert_eq!([0, 10, 60, 3000].map(|waited| interval_ms(3600, waited)), [50, 50, 300, 1000]);
    assert_eq!(interval_ms(2, 60), 100);
}

#[test]
fn an_operation_right_after_a_resumption_waits_for_the_members_again() {
    for action in [Some(ControlAction::Pause), move_to(3, None)] {
        let b = &mut Bench::new();
        let member = b.stable("g", 1).remove(0);
        send(b, Some(ControlAction::Pause)).unwrap();
        send(b, Some(ControlAction::Resume)).unwrap();
        assert!(!send(b, action).unwrap().is_done);
        // This JoinGroup is no evidence that the member has released its partitions.
        let member = b.request_join(bench::rejoin("g", &member.member_id));
        b.request(GroupRequest::Sync(bench::sync("g", &member, Vec::new()))).unwrap();
        let status = send(b, None).unwrap();
        assert_eq!((status.is_done, status.members[0].progress), (false, MemberProgress::Holding));
        assert_eq!(b.fetch("g", TOPIC, 0), -1);
    }
}

#[test]
fn a_fence_refuses_the_stale_transactional_commits_of_a_removed_member() {
    const REMOVED: &str = "/127.0.0.1";
    const HEALTHY: &str = "/127.0.0.2";
    let accepts = |b: &Bench, host: &str, offset: i64| {
        b.event_loop.shard().check_fences(&bench::commit("g", -1, "", TOPIC, offset), host).is_ok()
    };
    let b = &mut Bench::new();
    b.stable("g", 1);
    // The pause removes the member, so the move finds an empty group and sets no guard.
    send(b, Some(ControlAction::Pause)).unwrap();
    b.pass(3 * SECOND);
    b.fail_over(false);
    b.pass(SECOND);
    send(b, move_to(5, None)).unwrap();
    send(b, Some(ControlAction::Resume)).unwrap();
    b.fail_over(false);
    b.pass(SECOND);
    assert_eq!([4, 5, 9].map(|offset| accepts(b, REMOVED, offset)), [false, true, false]);
    assert_eq!([4, 5, 9].map(|offset| accepts(b, HEALTHY, offset)), [false, true, true]);

    commit_without_generation(b, 2).unwrap();
    assert!(accepts(b, HEALTHY, 3), "another client has reset the offset");
    commit_without_generation(b, 7).unwrap();
    b.stable("g", 1);
    assert_eq!([5, 6, 9].map(|offset| accepts(b, REMOVED, offset)), [false, true, true], "the host has a member");
    b.pass(300 * SECOND);
    assert!(accepts(b, REMOVED, 4));
}
