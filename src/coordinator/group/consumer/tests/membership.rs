//! Tests consumer group membership: reconciliation, timeouts, static members, patterns and pacing.
//!
//! `Consumer::beat` sends a heartbeat, and returns how many partitions the member then owns. Topic
//! `a` has four. A heartbeat with epoch -1 leaves the group, and one with -2 is a static member's
//! temporary leave.

use super::*;
use crate::effects::Effect;
use crate::group::Pattern;

#[test]
fn a_partition_moves_only_after_its_owner_confirms_the_revocation() {
    let f = &mut Fixture::new(&[]);
    let mut x = Consumer::join(f, &join("x", &["a"]));
    assert_eq!((x.epoch, x.owned.len()), (2, 4));
    let mut y = Consumer::join(f, &join("y", &["a"]));
    assert_eq!((x.beat(f), x.epoch), (2, 2), "it keeps its epoch while it revokes");
    x.send(f, &heartbeat("x", 2, None));
    f.bench.fail_over(true);
    assert_eq!((y.beat(f), &*f.state()), (0, "Reconciling"));
    assert_eq!((x.beat(f), x.epoch, y.beat(f), &*f.state()), (2, 3, 2, "Stable"));

    let end = f.bench.log_end();
    assert_eq!(f.send(&heartbeat("x", 3, None)).unwrap().assignment, None);
    assert_eq!(f.bench.log_end(), end, "a stable member writes nothing");
    assert_eq!(f.send(&heartbeat("y", -1, None)).unwrap().member_epoch, -1);
    assert_eq!(x.beat(f), 4);
}

#[test]
fn a_member_keeps_partitions_that_it_has_not_reported_yet_for_five_seconds() {
    let f = &mut Fixture::new(&[]);
    let mut x = Consumer::join(f, &join("x", &["a"]));
    let mut y = Consumer::join(f, &join("y", &["a"]));
    // librdkafka sends this while it fetches the metadata of its first assignment.
    let nothing_yet = heartbeat("x", x.epoch, Some(&Partitions::new()));
    for _ in 0..2 {
        x.send(f, &nothing_yet);
        assert_eq!((x.owned.len(), y.beat(f)), (4, 0));
        f.bench.fail_over(true);
    }
    f.bench.pass(5 * SECOND);
    x.send(f, &nothing_yet);
    assert_eq!((x.owned.len(), y.beat(f)), (2, 2));
}

#[test]
fn the_wait_for_a_report_starts_again_when_a_lost_assignment_is_resent() {
    for timeout in [4 * SECOND, 30 * SECOND] {
        let f = &mut Fixture::new(&[]);
        let mut x = Consumer::join(f, &join("x", &["b"]));
        f.grow("b", 4);
        let nothing_yet = |x: &Consumer| heartbeat("x", x.epoch, Some(&Partitions::new()));
        let lost = f.send(&nothing_yet(&x)).unwrap();
        assert!(lost.assignment.is_some());
        f.bench.pass(timeout);
        assert_eq!(x.beat(f), 4);

        let mut y = Consumer::join(f, &join("y", &["b"]));
        for expected in [0, 0, 2] {
            f.bench.pass(2 * SECOND);
            x.send(f, &nothing_yet(&x));
            assert_eq!(y.beat(f), expected);
        }
    }
}

#[test]
fn a_member_that_repeats_a_partial_heartbeat_gets_its_assignment_until_it_reports_it() {
    let f = &mut Fixture::new(&[]);
    let (mut x, _) = f.pair();
    f.send(&heartbeat("y", -1, None)).unwrap();
    let repeated = heartbeat("x", x.epoch, None);
    f.send(&repeated).unwrap();
    // The target changes back while the member reconnects.
    Consumer::join(f, &join("y", &["a"]));
    f.bench.pass(9 * SECOND);
    x.send(f, &repeated);
    assert_eq!(x.owned.len(), 4);

    f.send(&heartbeat("x", x.epoch, Some(&x.owned))).unwrap();
    assert_eq!(x.beat(f), 2, "the revocation is repeated too");
    x.beat(f);
    assert_eq!(f.send(&heartbeat("x", x.epoch, None)).unwrap().assignment, None);
}

#[test]
fn lost_responses_do_not_fence_but_a_wrong_epoch_does() {
    let f = &mut Fixture::new(&[]);
    let (x, y) = f.pair();
    for (newcomer, epoch) in [("p", 4), ("q", 5), ("r", 6)] {
        Consumer::join(f, &join(newcomer, &[]));
        assert_eq!(f.send(&heartbeat("x", 3, Some(&x.owned))).unwrap().member_epoch, epoch);
    }
    f.send(&heartbeat("x", 6, None)).unwrap();
    for (epoch, owned) in [(7, Some(&x.owned)), (2, Some(&x.owned)), (3, Some(&y.owned)), (3, None)] {
        assert_eq!(f.refusal(&heartbeat("x", epoch, owned)), ErrorCode::FencedMemberEpoch);
    }
    assert_eq!(Consumer::join(f, &join("x", &["a"])).owned, x.owned);
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed() {
    let f = &mut Fixture::new(&[]);
    let x = Consumer::join(f, &join("x", &["a"]));
    let mut y = Consumer::join(f, &join("y", &["a"]));
    for _ in 0..2 {
        f.send(&heartbeat("x", x.epoch, Some(&x.owned))).unwrap();
        f.bench.pass(REBALANCE_TIMEOUT / 2);
    }
    assert_eq!(f.refusal(&heartbeat("x", x.epoch, None)), ErrorCode::UnknownMemberId);
    assert_eq!(y.beat(f), 4);
}

#[test]
fn the_session_timeout_follows_the_broker_then_the_group_within_bounds() {
    let settings = [
        ("group.consumer.session.timeout.ms", "20000"),
        ("group.consumer.min.session.timeout.ms", "10000"),
        ("group.consumer.max.session.timeout.ms", "30000"),
    ];
    for (group_value, seconds) in [(None, 20), (Some("25000"), 25), (Some("6000"), 10), (Some("90000"), 30)] {
        let f = &mut Fixture::new(&settings);
        if let Some(group_value) = group_value {
            f.configure("consumer.session.timeout.ms", group_value);
        }
        Consumer::join(f, &join("x", &["a"]));
        f.bench.pass((seconds - 1) * SECOND);
        f.bench.fail_over(true);
        f.bench.pass((seconds - 1) * SECOND);
        assert_eq!(f.state(), "Stable", "a failover restarts the session");
        f.bench.pass(SECOND);
        assert_eq!(f.state(), "Empty");
    }
}

#[test]
fn heartbeats_are_frequent_after_a_change_and_slow_down_to_the_configured_interval() {
    let f = &mut Fixture::new(&[("group.consumer.heartbeat.interval.ms", "3000")]);
    let mut x = Consumer::join(f, &join("x", &["a"]));
    assert_eq!(x.interval_ms, 500);
    for _ in 0..20 {
        f.bench.pass(Duration::from_millis(x.interval_ms as u64));
        x.beat(f);
    }
    assert_eq!(x.interval_ms, 3000);
    f.configure("consumer.heartbeat.interval.ms", "1000");
    x.beat(f);
    assert_eq!(x.interval_ms, 1000);
}

#[test]
fn fifty_members_share_a_thousand_partitions_within_three_short_heartbeats() {
    let f = &mut Fixture::new(&[]);
    f.grow("a", 1000);
    let mut members: Vec<_> = (0..50).map(|n| Consumer::join(f, &join(&n.to_string(), &["a"]))).collect();
    for _ in 0..3 {
        f.bench.pass(SECOND / 2);
        for member in &mut members {
            assert_eq!(member.interval_ms, 500);
            member.beat(f);
        }
    }
    assert_eq!(f.state(), "Stable");
    assert!(members.iter().all(|member| member.owned.len() == 20));
}

#[test]
fn a_large_group_is_assigned_in_the_background_once_per_interval() {
    let f = &mut Fixture::new(&[("group.consumer.assignment.interval.ms", "500")]);
    let missing: Vec<_> = (0..4096).map(|n| n.to_string()).collect();
    let topics: Vec<_> = missing.iter().map(String::as_str).chain(["a"]).collect();
    f.bench.effects_held = true;
    let mut x = Consumer::join(f, &join("x", &topics));
    Consumer::join(f, &join("y", &["a"]));
    assert_eq!((x.epoch, x.owned.len()), (1, 0));
    f.bench.effects_held = false;
    f.bench.settle();
    f.bench.pass(Duration::from_millis(499));
    assert_eq!((x.beat(f), &*f.state()), (4, "Assigning"), "an outdated result is still used");
    f.bench.pass(Duration::from_millis(1));
    assert_eq!(x.beat(f), 2);
}

#[test]
fn an_assignment_for_a_deleted_group_does_not_reach_its_successor() {
    let f = &mut Fixture::new(&[]);
    f.configure("consumer.assignment.interval.ms", "2000");
    f.bench.effects_held = true;
    Consumer::join(f, &join("x", &["a"]));
    let Some(Effect::Compute(assign)) = f.bench.event_loop.take_effects().pop() else { panic!("no assignor runs") };
    let assignment = assign();
    f.send(&heartbeat("x", -1, None)).unwrap();
    f.bench.request(GroupRequest::DeleteGroups(vec![GROUP.into()])).unwrap();
    f.configure("consumer.assignment.interval.ms", "0");
    Consumer::join(f, &join("y", &["a"]));
    let before = f.describe();
    f.bench.event_loop.complete(f.bench.now, assignment);
    assert_eq!(f.describe(), before);
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_rebalance() {
    let f = &mut Fixture::new(&[("group.consumer.max.size", "1")]);
    let old = Consumer::join(f, &as_static(join("old", &["a"])));
    assert_eq!(Consumer::join(f, &as_static(join("old", &["a"]))).epoch, old.epoch, "a repeated join");
    assert_eq!(f.refusal(&as_static(join("new", &["a"]))), ErrorCode::UnreleasedInstanceId);
    assert_eq!(f.send(&as_static(heartbeat("old", -2, None))).unwrap().member_epoch, -2);
    f.bench.fail_over(true);
    let new = Consumer::join(f, &as_static(join("new", &["a"])));
    assert_eq!((new.epoch, &new.owned), (old.epoch, &old.owned));
    for epoch in [old.epoch, -1, -2] {
        assert_eq!(f.refusal(&as_static(heartbeat("old", epoch, None))), ErrorCode::FencedInstanceId);
    }
    f.send(&heartbeat("new", -2, None)).expect("franz-go omits the instance id");
    assert_eq!(f.member_count(), 1);
    f.bench.pass(45 * SECOND);
    assert_eq!(f.state(), "Empty");
}

#[test]
fn the_assignment_follows_topics_that_grow_or_are_recreated() {
    let f = &mut Fixture::new(&[]);
    let mut x = Consumer::join(f, &join("x", &["a"]));
    f.grow("unrelated", 1);
    assert_eq!((x.beat(f), x.epoch), (4, 2));
    f.grow("a", 5);
    f.bench.fail_over(true);
    assert_eq!(x.beat(f), 5);
    f.delete_topic("a");
    f.grow("a", 5);
    assert_eq!([x.beat(f), x.beat(f)], [0, 5]);
    assert_eq!(x.owned, f.partitions(&["a"]));
}

#[test]
fn a_pattern_follows_new_topics_and_survives_a_failover() {
    let f = &mut Fixture::new(&[]);
    let mut x = Consumer::join(f, &join_by_pattern("x", "a|b.*"));
    assert_eq!(x.beat(f), 4);
    f.grow("bb", 1);
    f.grow("ab", 1);
    f.bench.pass(SECOND);
    assert_eq!([x.beat(f), x.beat(f)], [4, 5]);
    let epoch = x.epoch;
    f.bench.fail_over(true);
    assert_eq!((x.beat(f), x.beat(f), x.epoch), (5, 5, epoch));
    x.send(f, &Request { subscribed_topic_regex: Some("".into()), ..heartbeat("x", epoch, None) });
    assert!(x.owned.is_empty());
}

#[test]
fn a_pattern_matches_whole_names() {
    for (pattern, matching, other) in [
        ("a|ab", "ab", "abc"),
        ("(^a.*)|(^b)", "a1", "b1"),
        (r"\Qa.b\E-\d+", "a.b-1", "axb-1"),
        (r"a\\Q?", r"a\", "a"),
        ("(?i)a[[:digit:]]", "A1", "xa1"),
    ] {
        let regex = Pattern::for_topics(pattern).unwrap();
        assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
    }
}
