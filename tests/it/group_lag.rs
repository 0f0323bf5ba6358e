//! Lag in seconds, in the metrics, `group describe` and the console's route. Tiered topics are in
//! `tiering::reading`.

use crate::harness::{Cluster, Role};
use crate::mirroring::{attempt, run};
use crate::raw_clients::{Producer, join_consumer_group};
use rookery_base::clock::unix_ms;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use serde_json::Value;
use std::ops::Range;
use std::process::Command;

pub const HOUR_MS: i64 = 3_600_000;
/// No lag, as a range of seconds.
pub const NONE: Range<f64> = 0.0..0.001;
/// The age of a record that the test has written.
pub const RECENT: Range<f64> = 0.001..1800.0;

/// A lag of `count` hours, plus the time that the test may have taken.
pub fn hours(count: u8) -> Range<f64> {
    f64::from(count) * 3600.0..f64::from(count) * 3600.0 + RECENT.end
}

/// Produces one batch with a record for each character, to a cluster of one node.
pub fn produce(cluster: &Cluster, topic: &str, keys: &str, timestamp: i64) {
    let mut batch = RecordBatchBuilder::new();
    for key in keys.bytes() {
        batch.push(timestamp, Some(&[key]), Some(b"v"), &[]);
    }
    let records = Some(batch.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    crate::raw_clients::send(cluster, 9, &request, |r| r.responses[0].partition_responses[0].error_code);
}

pub fn metric(cluster: &Cluster, series: &str) -> Option<f64> {
    cluster.metrics(0).lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn gauge(cluster: &Cluster, group: &str, topic: &str) -> Option<f64> {
    metric(cluster, &format!("rookery_group_lag_seconds{{group=\"{group}\",topic=\"{topic}\"}}"))
}

/// Waits until every source has the expected lag of a group that reads one partition.
pub fn await_lag(cluster: &Cluster, group: &str, topic: &str, expected: Range<f64>) {
    let is_expected = |seconds: Option<f64>| seconds.is_some_and(|seconds| expected.contains(&seconds)).then_some(());
    let what = |source: &str| format!("{source} shows a lag in {expected:?} for {group}");
    cluster.until(&what("group describe"), || {
        let output = attempt(cluster, &format!("group describe {group} --output json"));
        is_expected(serde_json::from_slice::<Value>(&output.stdout).ok()?["lags"][0]["lag_seconds"].as_f64())
    });
    cluster.until(&what("the console's route"), || {
        is_expected(cluster.get(0, &format!("/admin/v1/groups/{group}"))?["partitions"][0]["lag_seconds"].as_f64())
    });
    cluster.until(&what("the metric"), || is_expected(gauge(cluster, group, topic)));
}

/// Launches the first node with its clock `days` ahead. Sessions are long, because the test's group
/// members send no further heartbeats.
fn launch(cluster: &mut Cluster, days: i64) {
    let settings = [
        "log.cleaner.backoff.ms=100",
        "log.retention.ms=-1",
        "offsets.topic.num.partitions=2",
        "offsets.topic.replication.factor=1",
        "group.consumer.session.timeout.ms=600000",
        "group.consumer.max.session.timeout.ms=600000",
    ];
    let command = cluster.with_clock(0, days, Command::new(&cluster.binary));
    cluster.launch_by(0, settings.map(|setting| ["--set", setting]).as_flattened(), command);
    cluster.wait_ready(0);
}

fn start(days: i64) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    launch(&mut cluster, days);
    cluster
}

fn restart(cluster: &mut Cluster, days: i64) {
    assert!(cluster.terminate(0).success());
    launch(cluster, days);
}

#[test]
fn an_idle_topic_ages_only_unread_records_whatever_their_timestamps() {
    let mut cluster = start(0);
    run(&cluster, "topic create t --partitions 1");
    for timestamp in [unix_ms() - 30_000 * HOUR_MS, unix_ms() + HOUR_MS / 2, -1] {
        produce(&cluster, "t", "a", timestamp);
    }
    for (offset, group) in ["first", "future", "unset"].into_iter().enumerate() {
        run(&cluster, &format!("group reset {group} t --to {offset} --yes"));
    }
    for group in ["first", "future", "unset"] {
        await_lag(&cluster, group, "t", RECENT);
    }
    assert!(!run(&cluster, "why group first").contains("has waited"));
    restart(&mut cluster, 1);
    produce(&cluster, "t", "a", unix_ms() / 1000);
    run(&cluster, "group reset second t --to 3 --yes");
    run(&cluster, "group reset end t --to 4 --yes");
    cluster.kill(0);
    launch(&mut cluster, 2);
    for group in ["first", "future", "unset"] {
        await_lag(&cluster, group, "t", hours(48));
    }
    await_lag(&cluster, "second", "t", hours(24));
    await_lag(&cluster, "end", "t", NONE);
    cluster.until("the lag is printed", || run(&cluster, "group describe second").contains(" 24.").then_some(()));
    cluster.until("the group is lagging", || run(&cluster, "why group future").contains("has waited").then_some(()));
    let api = crate::http::Api::of(&cluster, 0);
    assert!(hours(48).contains(&api.get("/consumer-groups/first/lag-summary")["max_lag_seconds"].as_f64().unwrap()));

    // A record that was deleted unread keeps ageing.
    for before_offset in [3, 4] {
        let deletion = format!(r#"{{"partitions":[{{"partition_id":0,"before_offset":{before_offset}}}]}}"#);
        assert_eq!(api.request("POST", "/topics/t/records:delete", &deletion).0, 200);
        let loss = "rookery_group_deleted_unread_offsets{group=\"first\",topic=\"t\"}";
        cluster
            .until("the loss is counted", || metric(&cluster, loss).filter(|count| *count == f64::from(before_offset)));
        await_lag(&cluster, "first", "t", hours(48));
    }
    run(&cluster, "group delete first");
    cluster.until("the series is gone", || gauge(&cluster, "first", "t").is_none().then_some(()));
    assert_eq!(metric(&cluster, "rookery_group_lag_omitted"), Some(0.0));
}

#[test]
fn compacted_records_are_no_lag() {
    let mut cluster = start(-3);
    run(&cluster, "topic create t --partitions 1 --config cleanup.policy=compact --config min.compaction.lag.ms=9d");
    for (keys, age) in [("a", 3), ("bc", 2), ("ac", 1)] {
        cluster.set_clock(0, -age);
        produce(&cluster, "t", keys, unix_ms() - age * 24 * HOUR_MS);
    }
    run(&cluster, "group reset start t --to 0");
    run(&cluster, "group reset inside t --to 2 --yes");
    restart(&mut cluster, 0);
    await_lag(&cluster, "start", "t", hours(72));
    await_lag(&cluster, "inside", "t", hours(48));
    run(&cluster, "config set topic t min.compaction.lag.ms=0 max.compaction.lag.ms=100 --yes");
    await_lag(&cluster, "start", "t", hours(48));
    // The batch of `b` still ends at offset 2.
    await_lag(&cluster, "inside", "t", hours(24));
}

#[test]
fn markers_aborted_records_and_open_transactions_are_no_lag() {
    let cluster = start(0);
    run(&cluster, "topic create t --partitions 1");
    let mut producer = Producer::init(&cluster, "p");
    producer.produce("t", "read").commit();
    producer.produce("t", "aborted").abort();
    producer.produce("t", "open");
    run(&cluster, "group reset before t --to 0");
    run(&cluster, "group reset after t --to 1 --yes");
    await_lag(&cluster, "before", "t", RECENT);
    await_lag(&cluster, "after", "t", NONE);
    assert_eq!(cluster.get(0, "/admin/v1/groups/after").unwrap()["partitions"][0]["lag"], 4);
    producer.commit();
    await_lag(&cluster, "after", "t", RECENT);
}

#[test]
fn a_member_without_a_commit_lags_from_its_assignment_and_not_in_a_topic_that_it_has_left() {
    let mut cluster = start(0);
    for topic in ["t", "empty"] {
        run(&cluster, &format!("topic create {topic} --partitions 1"));
    }
    produce(&cluster, "t", "a", unix_ms());
    run(&cluster, "group reset moved t --to 0 --yes");
    restart(&mut cluster, 1);
    await_lag(&cluster, "moved", "t", hours(24));
    join_consumer_group(&cluster, "stuck", "t");
    join_consumer_group(&cluster, "moved", "empty");
    await_lag(&cluster, "stuck", "t", RECENT);

    restart(&mut cluster, 2);
    await_lag(&cluster, "stuck", "t", hours(24));
    cluster.until("only the new topic has a series", || {
        (gauge(&cluster, "moved", "empty") == Some(0.0) && gauge(&cluster, "moved", "t").is_none()).then_some(())
    });
    cluster.until("neither topic has a lag", || {
        let details = cluster.get(0, "/admin/v1/groups/moved")?;
        [0, 1].iter().all(|row| details["partitions"][row]["lag_seconds"] == 0.0).then_some(())
    });
}

#[test]
fn a_leader_that_copied_the_records_later_reports_the_same_lag() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    launch(&mut cluster, -1);
    run(&cluster, "topic create t --partitions 1 --replication-factor 1 --config retention.ms=-1");
    produce(&cluster, "t", "a", unix_ms() - 30_000 * HOUR_MS);
    restart(&mut cluster, 0);
    cluster.launch_with(1, &["--set", "offsets.topic.replication.factor=1"]);
    cluster.wait_ready(1);
    run(&cluster, "reassign move t:0 --to 2");
    cluster.until("the second node leads", || (cluster.leader("t", "0") == 1).then_some(()));
    // The group is new, so its coordinator has no result of the first leader.
    run(&cluster, "group reset stuck t --to 0 --yes");
    cluster.until("the record is a day old", || {
        let details = cluster.get(0, "/admin/v1/groups/stuck")?;
        details["partitions"][0]["lag_seconds"].as_f64().filter(|seconds| hours(24).contains(seconds))
    });
}

#[test]
fn a_leader_that_is_down_makes_the_lag_unknown_unless_a_record_was_unread() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    let settings = ["--set", "offsets.topic.replication.factor=1"];
    cluster.launch_with(0, &settings);
    cluster.wait_ready(0);
    // The first node coordinates, because the second has not joined yet.
    run(&cluster, "topic create t --partitions 1 --replication-factor 1");
    cluster.produce("t", 0..2);
    run(&cluster, "group reset behind t --to 1 --yes");
    run(&cluster, "group reset end t --to 2 --yes");
    cluster.launch_with(1, &settings);
    cluster.wait_ready(1);
    run(&cluster, "reassign move t:0 --to 2 --yes");
    cluster.until("the second node leads", || (cluster.leader("t", "0") == 1).then_some(()));
    await_lag(&cluster, "behind", "t", RECENT);
    await_lag(&cluster, "end", "t", NONE);

    cluster.kill(1);
    cluster.until("the lag is omitted", || metric(&cluster, "rookery_group_lag_omitted").filter(|count| *count == 1.0));
    assert_eq!(gauge(&cluster, "end", "t"), None);
    let before = gauge(&cluster, "behind", "t").unwrap();
    cluster.until("the record keeps ageing", || gauge(&cluster, "behind", "t").filter(|age| *age > before));
    let details = cluster.until("the group is shown", || cluster.get(0, "/admin/v1/groups/end"));
    assert_eq!(details["partitions"][0].get("lag_seconds"), Some(&Value::Null), "{details}");
}
