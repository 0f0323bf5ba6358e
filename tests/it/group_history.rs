//! What `why group`, `group describe` and the metrics remember of a consumer group: rebalances,
//! crash loops, and offsets that were deleted unread.

use crate::group_lag::{metric, produce};
use crate::harness::{Cluster, Role, call};
use crate::mirroring::{attempt, run};
use crate::raw_clients::send;
use rookery_base::clock::unix_ms;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use rookery_protocol::messages::{ConsumerGroupHeartbeatRequest, FetchRequest, JoinGroupRequest, LeaveGroupRequest};
use serde_json::Value;

fn launch(cluster: &mut Cluster) {
    let settings = ["group.initial.rebalance.delay.ms=0", "log.retention.check.interval.ms=200"];
    cluster.launch_with(0, settings.map(|setting| ["--set", setting]).as_flattened());
    cluster.wait_ready(0);
}

/// One node, on which group `g` has read two of the ten records of topic `t`.
fn start() -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    launch(&mut cluster);
    run(&cluster, "topic create t --partitions 1");
    produce(&cluster, "t", "0123456789", unix_ms());
    run(&cluster, "group reset g t --to 2 --yes");
    cluster
}

fn await_text(cluster: &Cluster, command: &str, part: &str) -> String {
    cluster.until(&format!("`{command}` prints {part}"), || {
        String::from_utf8(attempt(cluster, command).stdout).ok().filter(|text| text.contains(part))
    })
}

/// Waits until `rookery_group_NAME` of group `g` and topic `t` has an expected value.
fn await_gauge(cluster: &Cluster, name: &str, is_expected: impl Fn(f64) -> bool) {
    let series = format!("rookery_group_{name}{{group=\"g\",topic=\"t\"}}");
    cluster.until(&series, || metric(cluster, &series).filter(|value| is_expected(*value)));
}

/// Joins `g` as a new member, and returns the request with which that member leaves.
fn join_classic(cluster: &Cluster) -> LeaveGroupRequest {
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let member_id = send(cluster, 3, &join, |r| r.error_code).member_id;
    LeaveGroupRequest { group_id: "g".into(), member_id, ..Default::default() }
}

#[test]
fn a_crash_loop_is_named_with_its_lag_and_the_command_that_shows_its_record() {
    let mut cluster = start();
    for _ in 0..4 {
        send(&cluster, 1, &join_classic(&cluster), |r| r.error_code);
    }
    join_classic(&cluster);
    let why = await_text(&cluster, "why group g", "group g: crash loop: client ");
    for part in [
        "has restarted 4 times",
        "t-0 has stayed at offset 2 for",
        "it is rebalancing, and is 8 records behind in t-0",
        "it has rebalanced 9 times",
        "`rookery group pause g`",
        "`rookery group skip g t:0`",
    ] {
        assert!(why.contains(part), "{part}: {why}");
    }
    let show = why.split('`').find_map(|part| part.strip_prefix("rookery consume")).unwrap();
    assert_eq!(run(&cluster, &format!("consume{show}")).lines().count(), 1);
    assert_eq!(metric(&cluster, "rookery_coordinator_rebalances_total{type=\"classic\"}"), Some(9.0));
    let list = run(&cluster, "group list");
    assert!(list.contains(" 8 ") && list.trim_end().ends_with("crash loop"), "{list}");

    cluster.kill(0);
    let restarted = rookery_api::rfc3339(unix_ms());
    launch(&mut cluster);
    let why = await_text(&cluster, "why group g --output json", "it has rebalanced 0 times");
    let why: Value = serde_json::from_str(&why).unwrap();
    let watched = why["context"].as_array().unwrap().iter().find(|reason| reason.to_string().contains("watched"));
    assert!(watched.unwrap()["time"].as_str().unwrap() >= restarted.as_str(), "{why}");
}

#[test]
fn a_crash_loop_of_the_consumer_protocol_is_named_even_before_its_first_commit() {
    let cluster = start();
    let heartbeat = |member: u8, member_epoch| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "new".into(),
            member_id: format!("member-{member}").into(),
            member_epoch,
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        send(&cluster, 1, &request, |r| r.error_code);
    };
    for member in 0..4 {
        // The member epoch 0 joins, and -1 leaves.
        heartbeat(member, 0);
        heartbeat(member, -1);
    }
    assert!(await_text(&cluster, "why group new", "crash loop").contains("it has rebalanced 8 times"));
    heartbeat(4, 0);
    let why = await_text(&cluster, "why group new", "t-0 has no commit, and its first record is at offset 0");
    assert!(why.contains("`rookery group reset new t --partition 0 --to 1`"), "{why}");
}

#[test]
fn retention_is_announced_and_its_loss_outlasts_a_commit_past_the_gap() {
    let cluster = start();
    // The only batch exceeds `retention.bytes`, but retention keeps the last batch.
    run(&cluster, "config set topic t retention.bytes=100 --yes");
    await_text(&cluster, "why group g", "at risk: unread records in t-0 have reached 100% of retention.bytes");
    await_gauge(&cluster, "retention_used_ratio", |used| used > 0.8);
    await_text(&cluster, "why group g", "`rookery config set topic t rookery.retention.hold.groups=g`");
    run(&cluster, "config set topic t rookery.retention.hold.groups=g --yes");
    await_text(&cluster, "topic describe t", "hold: retention waits for g, up to");
    await_gauge(&cluster, "retention_used_ratio", |used| used < 0.01);
    run(&cluster, "config unset topic t rookery.retention.hold.groups --yes");

    run(&cluster, "config set topic t retention.ms=1 --yes");
    await_text(&cluster, "why group g", "records lost: 8 offsets deleted unread in t-0");
    await_gauge(&cluster, "deleted_unread_offsets", |count| count == 8.0);
    await_gauge(&cluster, "lag_seconds", |seconds| seconds > 0.0);
    let why = await_text(&cluster, "why group g", "the lag includes 8 of them");
    assert!(why.contains("topic t has retention.ms=1 (1 millisecond)"), "{why}");
    run(&cluster, "config set topic t rookery.retention.hold.groups=other --yes");
    await_text(&cluster, "why group g", "rookery.retention.hold.groups=other,g`");
    run(&cluster, "config set topic t rookery.retention.hold.groups=other,g --yes");
    assert!(!await_text(&cluster, "why group g", "it now waits for this group").contains("config set"));

    run(&cluster, "group reset g t --to latest --yes");
    await_gauge(&cluster, "lag_seconds", |seconds| seconds == 0.0);
    await_gauge(&cluster, "deleted_unread_offsets", |count| count == 8.0);
    await_text(&cluster, "why group g", "records lost: 8 offsets");
    await_text(&cluster, "group describe g", "t-0: 8 offsets deleted unread");
}

#[test]
fn a_consumer_that_resets_at_once_has_lost_records_and_one_that_read_them_has_not() {
    let cluster = start();
    let api = crate::http::Api::of(&cluster, 0);
    let delete = |offset: i64| {
        let deletion = format!(r#"{{"partitions":[{{"partition_id":0,"before_offset":{offset}}}]}}"#);
        assert_eq!(api.request("POST", "/topics/t/records:delete", &deletion).0, 200);
    };
    let commit = |offset| cluster.until("a commit", || (cluster.commit_offset(0, "t", offset) == "NONE").then_some(()));
    await_text(&cluster, "why group g", "has watched");
    commit(5);
    delete(5);
    assert!(!await_text(&cluster, "why group g", "has watched").contains("deleted"));

    delete(9);
    let partitions = vec![FetchPartition { fetch_offset: 5, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let refused = call(cluster.nodes[0].kafka, 11, &FetchRequest { topics, ..Default::default() });
    // OFFSET_OUT_OF_RANGE
    assert_eq!(refused.responses[0].partitions[0].error_code, 1);
    commit(10);
    await_text(&cluster, "why group g", "records lost: 4 offsets deleted unread in t-0");
}
