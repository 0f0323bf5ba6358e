//! `rookery.retention.hold.groups`: retention waits for the named groups, within limits. A
//! hold keeps expired records that such a group has not read, up to a cap in bytes.

use super::{FREQUENT_CHECKS, leader_and_log_start, start};
use crate::harness::{Cluster, Role, call};
use crate::http_security::secured_node;
use crate::mirroring::{assert_contains, attempt, await_text, both_streams, committed, exits, mirror, pair, run};
use crate::raw_clients::send;
use crate::settings::{TOPIC, alter};
use crate::small_disk::SmallDisk;
use crate::tiering::TestBucket;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::{DeleteRecordsRequest, OffsetCommitRequest};
use rookery_storage::disk_space::FileSystemSpace;

const GROUPS: &str = "rookery.retention.hold.groups";
const CAP: &str = "rookery.retention.hold.bytes";
const HELD: &str = "retention_held";
const OVERRIDDEN: &str = "retention_hold_overridden";

/// The causes of the findings with this code, one per line.
fn finding_causes(cluster: &Cluster, code: &str) -> Option<String> {
    let health = cluster.get(0, "/admin/v1/health")?;
    let found = health["findings"].as_array().into_iter().flatten().filter(|finding| finding["code"] == code);
    Some(Vec::from_iter(found.map(|finding| finding["cause"].as_str().unwrap())).join("\n"))
}

fn await_finding(cluster: &Cluster, code: &str, parts: &[&str]) {
    cluster.until(&format!("{code} with {parts:?}"), || {
        finding_causes(cluster, code)?.lines().any(|cause| parts.iter().all(|part| cause.contains(part))).then_some(())
    });
}

/// Waits until the log start on one of `nodes` is at least `offset`, and returns it.
fn await_start(cluster: &Cluster, nodes: &[usize], topic: &str, offset: i64) -> i64 {
    let ports = Vec::from_iter(nodes.iter().map(|i| cluster.nodes[*i].kafka));
    cluster.until(&format!("{topic} starts at {offset}"), || {
        leader_and_log_start(&ports, topic).map(|(_, start)| start).filter(|start| *start >= offset)
    })
}

/// Writes batches of one record of 128 KiB.
fn write_large(cluster: &Cluster, topic: &str, count: usize) {
    for _ in 0..count {
        assert!(cluster.try_produce(topic, &[format!("key:{}", "x".repeat(128 << 10))]));
    }
}

#[test]
fn retention_waits_for_the_slowest_named_group() {
    let cluster = start(1);
    run(&cluster, &format!("topic create t --partitions 1 --config {GROUPS}=fast,slow"));
    cluster.produce("t", 0..10);
    run(&cluster, "group reset fast t --to 8");
    run(&cluster, "group reset unnamed t --to 1");
    let preview = run(&cluster, "config set topic t retention.ms=1 --yes");
    assert_contains(
        &preview,
        &["group unnamed has not read", "1 GiB of expired records until they are read by fast, slow"],
    );
    await_finding(&cluster, HELD, &["t-0", "group slow", "no committed offset"]);
    assert_eq!(await_start(&cluster, &[0], "t", 0), 0);

    run(&cluster, "group reset slow t --to 4 --yes");
    assert_eq!(await_start(&cluster, &[0], "t", 4), 4);

    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 5 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let deleted = call(cluster.nodes[0].kafka, 1, &DeleteRecordsRequest { topics, timeout_ms: 30_000 });
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 5, "DeleteRecords does not wait");

    let shorter = format!("config set topic t {GROUPS}=fast");
    assert_contains(&exits(1, &cluster, &shorter), &["held for slow", "--yes"]);
    run(&cluster, &format!("{shorter} --yes"));
    assert_eq!(await_start(&cluster, &[0], "t", 8), 8);
    run(&cluster, "group reset fast t --to 10 --yes");
    await_start(&cluster, &[0], "t", 10);
    cluster.until("the finding ends", || finding_causes(&cluster, HELD).filter(String::is_empty));
    assert_eq!(finding_causes(&cluster, OVERRIDDEN).unwrap(), "");

    let pattern = attempt(&cluster, &format!("config set topic t {GROUPS}=shop.*"));
    assert_contains(&both_streams(&pattern), &["without `*`"]);
}

#[test]
fn the_cap_and_the_topic_rules_override_a_hold() {
    let cluster = start(1);
    // Of ten records, the cap keeps four more than retention.
    for (topic, retention, log_start) in [("aged", "retention.ms=1", 6), ("sized", "retention.bytes=256KiB", 4)] {
        run(&cluster, &format!("topic create {topic} --partitions 1 --config {GROUPS}=g --config {CAP}=512KiB"));
        write_large(&cluster, topic, 10);
        run(&cluster, &format!("config set topic {topic} {retention} --yes"));
        await_finding(&cluster, OVERRIDDEN, &[topic, "group g", CAP]);
        await_finding(&cluster, HELD, &[topic]);
        assert_eq!(await_start(&cluster, &[0], topic, log_start), log_start, "{topic}");
    }
    run(&cluster, "config set broker all topic.rules.max.retention.ms=1");
    await_start(&cluster, &[0], "aged", 10);
    assert_eq!(await_start(&cluster, &[0], "sized", 8), 8, "a rule deletes only expired records");
}

#[test]
fn a_compacted_topic_is_held_if_retention_applies_to_it() {
    let cluster = start(1);
    run(&cluster, "topic create t --partitions 1 --config cleanup.policy=compact");
    assert_contains(&run(&cluster, &format!("config set topic t {GROUPS}=g")), &["has no effect"]);
    cluster.rookery(&["produce", "t", "--key-separator", ":"], "a:1\nb:2\nc:3\n");
    run(&cluster, "group reset g t --to 2");
    run(&cluster, "config set topic t cleanup.policy=compact,delete retention.ms=1 --yes");
    await_finding(&cluster, HELD, &["t-0", "group g"]);
    assert_eq!(await_start(&cluster, &[0], "t", 2), 2);
}

#[test]
fn the_offset_of_a_named_group_does_not_expire() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set=offsets.retention.check.interval.ms=100", "--set=offsets.topic.num.partitions=1"]);
    cluster.wait_ready(0);
    run(&cluster, &format!("topic create t --partitions 1 --config {GROUPS}=named"));
    cluster.produce("t", 0..3);
    for group in ["named", "other"] {
        run(&cluster, &format!("group reset {group} t --to 1"));
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 2, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
        let commit = OffsetCommitRequest { group_id: group.into(), retention_time_ms: 1, topics, ..Default::default() };
        send(&cluster, 2, &commit, |response| response.topics[0].partitions[0].error_code);
    }
    cluster.until("the other offset expires", || committed(&cluster, "other").is_none().then_some(()));
    assert_eq!(committed(&cluster, "named"), Some(2));
    run(&cluster, &format!("config unset topic t {GROUPS} --yes"));
    cluster.until("the named offset expires", || committed(&cluster, "named").is_none().then_some(()));
}

#[test]
fn records_stay_without_a_coordinator_and_after_a_failover() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker]);
    let one_replica = ["--set=offsets.topic.num.partitions=1", "--set=offsets.topic.replication.factor=1"];
    let settings = [&FREQUENT_CHECKS[..], &one_replica].concat();
    (0..3).for_each(|i| cluster.launch_with(i, &settings));
    (0..3).for_each(|i| cluster.wait_ready(i));
    let configs = format!("--config min.insync.replicas=1 --config {GROUPS}=g");
    run(&cluster, &format!("topic create t --partitions 1 --replication-factor 2 {configs}"));
    cluster.produce("t", 0..10);
    run(&cluster, "group reset g t --to 4");
    cluster.wait_in_sync(1);
    let coordinator = cluster.leader("__consumer_offsets", "0");
    // The brokers have the indexes 1 and 2.
    let other = 3 - coordinator;

    cluster.terminate(coordinator);
    assert_eq!(alter(cluster.nodes[other].kafka, (TOPIC, "t"), "retention.ms", "1"), (0, None));
    await_finding(&cluster, HELD, &["t-0", "its coordinator has not responded"]);
    assert_eq!(await_start(&cluster, &[other], "t", 0), 0);

    cluster.launch_with(coordinator, &settings);
    cluster.wait_ready(coordinator);
    cluster.wait_in_sync(coordinator);
    assert_eq!(await_start(&cluster, &[1, 2], "t", 4), 4);
    cluster.terminate(other);
    run(&cluster, "group reset g t --to 7 --yes");
    assert_eq!(await_start(&cluster, &[coordinator], "t", 7), 7);
}

#[test]
fn a_follower_that_is_short_of_space_ends_the_hold_before_it_refuses_records() {
    let Some(disk) = SmallDisk::new(128) else { return };
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    disk.place(&cluster.data_dir(1));
    (0..2).for_each(|i| cluster.launch_with(i, &FREQUENT_CHECKS));
    (0..2).for_each(|i| cluster.wait_ready(i));
    let configs = format!("--config retention.ms=1 --config {GROUPS}=g");
    run(&cluster, &format!("topic create t --partitions 2 --replication-factor 2 {configs}"));
    let led_by = |i| (0..2).find(|partition: &i32| cluster.leader("t", &partition.to_string()) == i).unwrap();
    let (followed, led) = (led_by(0), led_by(1));
    cluster.until("a write", || (cluster.produce_once(0, "t", followed) == "NONE").then_some(()));
    await_finding(&cluster, HELD, &[&format!("t-{followed}")]);

    // The soft watermark is 16 MiB.
    let free_mib = FileSystemSpace::of(&disk.data()).unwrap().available >> 20;
    disk.ballast(u32::try_from(free_mib - 30).unwrap());
    await_finding(&cluster, OVERRIDDEN, &[&format!("t-{followed}"), "broker 2 was short of disk space"]);
    assert_eq!(cluster.produce_once(1, "t", led), "NONE");
    cluster.until("the held record is deleted", || cluster.consume("t").is_empty().then_some(()));
}

#[test]
fn a_tiered_topic_holds_records_in_the_bucket() {
    let bucket = TestBucket::new(&[]);
    let cluster = bucket.start(1);
    let await_offload = |topic: &str, end: i64| {
        run(&cluster, "tiering flush");
        let status = || cluster.get(0, &format!("/admin/v1/tiering?topic={topic}"));
        cluster.until("local retention", || (status()?["partitions"][0]["local_start"] == end).then_some(()));
    };
    let configs = format!("--config remote.storage.enable=true --config {GROUPS}=g --config retention.ms=1");
    run(&cluster, &format!("topic create t --partitions 1 {configs}"));
    for end in 1..=6 {
        write_large(&cluster, "t", 1);
        await_offload("t", end);
    }
    await_finding(&cluster, HELD, &["t-0"]);
    assert_eq!(cluster.consume("t").len(), 6);
    run(&cluster, "group reset g t --to 1 --yes");
    assert_eq!(await_start(&cluster, &[0], "t", 1), 1);
    run(&cluster, &format!("config set topic t {CAP}=256KiB --yes"));
    await_finding(&cluster, OVERRIDDEN, &["t-0", CAP]);
    assert_eq!(await_start(&cluster, &[0], "t", 4), 4);
}

#[test]
fn naming_a_group_needs_the_right_to_describe_it() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["user", "create", "team"], "team-secret\n");
    run(&cluster, "acl allow team all --topic t");
    run(&cluster, "acl allow team describe --group mine");
    let config = cluster.client_config("team", "team-secret");
    let as_team = |line: String| cluster.rookery_as(&config, &Vec::from_iter(line.split(' ')), "");
    let assert_refused = |line: String| {
        let output = as_team(line);
        assert!(!output.status.success());
        assert_contains(&both_streams(&output), &["needs Describe on that group"]);
    };
    assert_refused(format!("topic create t --config {GROUPS}=mine,theirs"));
    assert!(as_team(format!("topic create t --config {GROUPS}=mine")).status.success());
    assert_refused(format!("config set topic t {GROUPS}=mine,theirs"));
    run(&cluster, &format!("config set topic t {GROUPS}=theirs --yes"));
    assert!(as_team(format!("config set topic t {GROUPS}=theirs,mine")).status.success());
}

#[test]
fn a_hold_is_applied_exported_and_mirrored() {
    let [source, target] = pair(&[]);
    let file = |configs: &str| format!("owner: shop\ntopics: [{{name: t, partitions: 1, config: {{{configs}}}}}]");
    source.rookery(&["apply", "-"], &file(&format!("{GROUPS}: 'a,b', {CAP}: 2GiB")));
    let exported = run(&source, "export");
    assert_contains(&exported, &[GROUPS, "a,b", CAP]);
    let refused = source.rookery_fallible(&["apply", "-", "--prune"], &file(""));
    assert_contains(&both_streams(&refused), &["held for a, b", "--accept-data-loss"]);

    mirror(&source, &target);
    await_text(&target, "config get topic t", "a,b");
    await_text(&target, "config get topic t", "2147483648");
}
