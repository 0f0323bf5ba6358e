//! Tests how a consumer group refuses invalid requests, and requests beyond its limits.

use super::*;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_raft::record::FeatureLevel;

#[test]
fn an_invalid_heartbeat_gets_kafkas_error_and_changes_nothing() {
    let f = &mut Fixture::new(&[]);
    let valid = || join("new", &["a"]);
    let long = "x".repeat(32_768);
    let names = (0..40).map(|n| long[n + 1..].into()).collect();
    let invalid = [
        join("", &["a"]),
        join(&long, &["a"]),
        join("new", &[&long]),
        heartbeat("x", -2, None),
        heartbeat("x", -3, None),
        Request { group_id: " ".into(), ..valid() },
        Request { group_id: long.as_str().into(), ..valid() },
        Request { instance_id: Some("".into()), ..valid() },
        Request { rack_id: Some("".into()), ..valid() },
        Request { rebalance_timeout_ms: -1, ..valid() },
        Request { topic_partitions: None, ..valid() },
        Request { subscribed_topic_names: None, ..valid() },
        Request { subscribed_topic_names: Some(names), ..valid() },
    ];
    for unknown_member in [ErrorCode::GroupIdNotFound, ErrorCode::UnknownMemberId] {
        for request in &invalid {
            assert_eq!(f.refusal(request), ErrorCode::InvalidRequest);
        }
        for pattern in ["[", "a)|(b", "(?=a)", "a\\", "(a{1000}){1000}", &long, &"(".repeat(4000)] {
            assert_eq!(f.refusal(&join_by_pattern("new", pattern)), ErrorCode::InvalidRegularExpression);
        }
        assert_eq!(f.refusal(&heartbeat("new", 1, None)), unknown_member);
        assert_eq!(f.refusal(&heartbeat("new", -1, None)), unknown_member);
        Consumer::join(f, &join("x", &["a"]));
    }
}

#[test]
fn members_vote_among_the_enabled_assignors() {
    let f = &mut Fixture::new(&[("group.consumer.assignors", "range,uniform")]);
    let selecting = |name: &str| Request { server_assignor: Some(name.into()), ..join("y", &["a"]) };
    Consumer::join(f, &join("x", &["a"]));
    assert_eq!(f.describe().unwrap().assignor_name, "range");
    Consumer::join(f, &selecting("uniform"));
    assert_eq!(f.describe().unwrap().assignor_name, "uniform");
    f.restart_with(&[("group.consumer.assignors", "range")]);
    assert_eq!(f.describe().unwrap().assignor_name, "range");
    for name in ["uniform", "sticky", ""] {
        assert_eq!(f.refusal(&selecting(name)), ErrorCode::UnsupportedAssignor);
    }
}

#[test]
fn the_consumer_protocol_must_be_finalized_and_enabled() {
    let f = &mut Fixture::new(&[("group.coordinator.rebalance.protocols", "classic,streams")]);
    assert_eq!(f.refusal(&join("x", &["a"])), ErrorCode::UnsupportedVersion);
    f.restart_with(&[]);
    f.publish(&FeatureLevel::METADATA_3.as_newest());
    assert_eq!(f.refusal(&join("x", &["a"])), ErrorCode::UnsupportedVersion);
}

#[test]
fn a_full_consumer_group_refuses_new_members_of_both_protocols() {
    let f = &mut Fixture::new(&[("group.consumer.max.size", "2")]);
    f.pair();
    assert_eq!(f.refusal(&join("z", &["a"])), ErrorCode::GroupMaxSizeReached);
    let classic = f.classic_join("", &["a"], &Partitions::new());
    assert_eq!(f.bench.request_join(classic).error, Some(CoordinatorError::GroupMaxSizeReached));
}

#[test]
fn the_memory_limit_refuses_growth_but_not_existing_members() {
    let f = &mut Fixture::new(&[]);
    f.grow("wide", 1000);
    f.bench.budget = StateBudget::new(StateKind::Groups, 64 << 10);
    f.bench.fail_over(true);
    assert_eq!(f.refusal(&join("x", &["wide"])), ErrorCode::GroupMaxSizeReached, "assignments count");
    let mut x = Consumer::join(f, &join_by_pattern("x", "w.*"));
    assert_eq!(x.beat(f), 0, "so do those of a pattern");
    let admitted = (0..100).take_while(|n| f.send(&join(&n.to_string(), &["a"])).is_ok()).count();
    assert!((10..100).contains(&admitted) && f.bench.budget.usage().bytes <= 80 << 10, "{admitted}");
    assert_eq!(f.refusal(&join("late", &["a"])), ErrorCode::CoordinatorLoadInProgress);
    x.beat(f);
    f.send(&heartbeat("x", -1, None)).unwrap();
    Consumer::join(f, &join("y", &["a"]));
    Consumer::join(f, &Request { group_id: "other".into(), ..join("x", &[]) });
}

#[test]
fn a_group_cannot_outgrow_one_batch() {
    let f = &mut Fixture::new(&[]);
    f.pair();
    let admitted = f.bench.call(|shard, now, out| {
        shard.with_any_modern(now, GROUP, out, |group, cx| {
            let free = (80 << 20) - group.memory_bytes();
            [free, free + 1].map(|bytes| cx.admit(bytes).map_err(|error| error.code))
        })
    });
    assert_eq!(admitted, Some([Ok(()), Err(ErrorCode::GroupMaxSizeReached)]));
}

#[test]
fn group_configs_must_be_within_the_brokers_bounds() {
    for group_type in ["consumer", "share", "streams"] {
        for (name, min, max) in [
            ("heartbeat.interval.ms", 200, 300),
            ("session.timeout.ms", 7000, 8000),
            ("assignment.interval.ms", 20_000, 30_000),
        ] {
            let bound = |which: &str| format!("group.{group_type}.{which}.{name}");
            let f = Fixture::new(&[(&bound("min"), &min.to_string()), (&bound("max"), &max.to_string())]);
            let name = format!("{group_type}.{name}");
            let is_valid = |value: i32| {
                let value = value.to_string();
                f.bench.protocol_configs.validate_changes(&f.bench.image, GROUP, &[(&name, Some(&value))]).is_ok()
            };
            assert_eq!([min - 1, min, max, max + 1].map(is_valid), [false, true, true, false], "{name}");
        }
    }
    let f =
        Fixture::new(&[("group.consumer.min.session.timeout.ms", "1"), ("group.streams.max.standby.replicas", "3")]);
    for (name, valid, invalid) in
        [("consumer.session.timeout.ms", "6s", "5s"), ("streams.num.standby.replicas", "3", "4")]
    {
        let is_valid =
            |value| f.bench.protocol_configs.validate_changes(&f.bench.image, GROUP, &[(name, Some(value))]).is_ok();
        assert!(is_valid(valid) && !is_valid(invalid), "{name}");
    }
}
