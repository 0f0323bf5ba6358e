//! `group.state.max.bytes` and `producer.state.max.bytes` on real nodes.
//!
//! They limit the memory of group state and of producer state. A holder is the application, as far
//! as its names reveal it, to which state is attributed. A reserve above the limit serves producers
//! that are already known.

use crate::harness::{Cluster, Role, call};
use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData};
use rookery_protocol::messages::{DeleteGroupsRequest, FindCoordinatorRequest, OffsetCommitRequest, ProduceRequest};
use std::ops::Range;

fn name(code: i16) -> &'static str {
    ErrorCode::from_code(code).unwrap().name()
}

/// The value of one series; `None` until it is exported.
fn metric(cluster: &Cluster, node: usize, series: &str) -> Option<f64> {
    cluster.metrics(node).lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn wait_for_metric(cluster: &Cluster, node: usize, series: &str, value: usize) {
    let is_reached = || (metric(cluster, node, series) == Some(value as f64)).then_some(());
    cluster.until(&format!("{series} is {value} on node {}", node + 1), is_reached);
}

/// Whether the node is ready and its health check warns about `setting`.
fn warns_of(cluster: &Cluster, node: usize, setting: &str) -> bool {
    let health = cluster.until("the node is ready", || cluster.get(node, "/health/ready"));
    health["warnings"].to_string().contains(setting)
}

fn has_logged(cluster: &Cluster, node: usize, parts: &[&str]) -> bool {
    let log = std::fs::read_to_string(cluster.log(node)).unwrap();
    log.lines().any(|line| parts.iter().all(|part| line.contains(part)))
}

/// A long group id, so that a few groups reach the limit.
fn group(number: usize) -> String {
    format!("{number:01000}")
}

/// Commits an offset for partition 0 of `t`, retrying until the coordinator decides.
fn commit(cluster: &Cluster, group: &str) -> &'static str {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
    let request =
        OffsetCommitRequest { group_id: group.into(), generation_id_or_member_epoch: -1, topics, ..Default::default() };
    cluster.until("the commit is accepted or refused", || {
        let error = name(call(cluster.nodes[0].kafka, 8, &request).topics[0].partitions[0].error_code);
        (!error.contains("COORDINATOR") && error != "UNKNOWN_TOPIC_OR_PARTITION").then_some(error)
    })
}

#[test]
fn limits_change_without_a_restart_and_any_node_names_the_holder() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch_with(0, &["--set", "memory.budget=128MiB", "--set", "offsets.topic.num.partitions=1"]);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    call(cluster.nodes[0].kafka, 3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });
    assert!((0..70).all(|number| commit(&cluster, &format!("leak-{}", group(number))) == "NONE"));
    cluster.launch(1);
    cluster.wait_ready(1);
    let limit = |kind| format!("rookery_memory_state_limit_bytes{{kind=\"{kind}\"}}");
    wait_for_metric(&cluster, 0, &limit("transactions"), 8 << 20);
    for (prefix, kind) in
        [("group", "groups"), ("producer", "producers"), ("transaction", "transactions"), ("share", "share-partitions")]
    {
        cluster.rookery(&["config", "set", "broker", "all", &format!("{prefix}.state.max.bytes=64KiB")], "");
        wait_for_metric(&cluster, 0, &limit(kind), 64 << 10);
    }
    let health = || cluster.get(1, "/admin/v1/health").unwrap_or_default().to_string();
    cluster.until("the other node names the holder", || health().contains("leak-*").then_some(()));
    assert_ne!(commit(&cluster, "leak-1"), "NONE");
    assert_eq!(commit(&cluster, "another"), "NONE");

    cluster.rookery(&["config", "set", "broker", "1", "group.state.max.bytes=1MiB"], "");
    wait_for_metric(&cluster, 0, &limit("groups"), 1 << 20);
    assert_eq!(commit(&cluster, "leak-1"), "NONE");
    assert!(!health().contains("leak-*"));
}

#[test]
fn groups_are_limited_after_a_warning_and_load_above_the_limit() {
    const SETTING: &str = "group.state.max.bytes";
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", "group.state.max.bytes=128KiB", "--set", "offsets.topic.num.partitions=3"]);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    let port = cluster.nodes[0].kafka;
    call(port, 3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });

    let mut groups = 0;
    while !warns_of(&cluster, 0, SETTING) {
        assert_eq!(commit(&cluster, &group(groups)), "NONE", "refused without a warning");
        groups += 1;
        assert!(groups < 100, "no warning");
    }
    assert!(has_logged(&cluster, 0, &["WARN", SETTING]) && !has_logged(&cluster, 0, &["refused", SETTING]));
    let groups = (groups..100).find(|number| commit(&cluster, &group(*number)) != "NONE").expect("no refusal");
    assert_eq!(commit(&cluster, &group(groups)), "INVALID_COMMIT_OFFSET_SIZE");
    assert!(has_logged(&cluster, 0, &["request refused", SETTING]));
    assert_eq!(metric(&cluster, 0, "rookery_memory_state_refused_total{kind=\"groups\"}"), Some(2.0));
    assert_eq!(metric(&cluster, 0, "rookery_memory_state_limit_bytes{kind=\"groups\"}"), Some(131_072.0));

    cluster.kill(0);
    cluster.launch_with(0, &["--set", "group.state.max.bytes=64KiB"]);
    cluster.wait_ready(0);
    wait_for_metric(&cluster, 0, "rookery_coordinator_groups", groups);
    wait_for_metric(&cluster, 0, "rookery_coordinator_offsets", groups);
    assert!((0..groups).all(|number| commit(&cluster, &group(number)) == "NONE"));
    assert_eq!(commit(&cluster, &group(groups)), "INVALID_COMMIT_OFFSET_SIZE");

    call(port, 2, &DeleteGroupsRequest { groups_names: (0..groups).map(|number| group(number).into()).collect() });
    wait_for_metric(&cluster, 0, "rookery_memory_state_bytes{kind=\"groups\"}", 0);
    assert!(!warns_of(&cluster, 0, SETTING));
    assert_eq!(commit(&cluster, "new"), "NONE");
}

/// Sends one batch of each producer in `ids` (-1: not idempotent) to a partition of `t`.
fn produce(port: u16, index: i32, ids: Range<i64>, sequence: i32) -> Vec<PartitionProduceResponse> {
    produce_to_topic(port, "t", index, ids, sequence)
}

fn produce_to_topic(
    port: u16,
    topic: &str,
    index: i32,
    ids: Range<i64>,
    sequence: i32,
) -> Vec<PartitionProduceResponse> {
    let now = clock::unix_ms();
    let batch = |id| {
        let mut builder = RecordBatchBuilder::new();
        if id >= 0 {
            builder = builder.producer(id, 0, sequence);
        }
        // Timestamps must not matter for expiry.
        builder.push(now - 2 * 86_400_000, None, Some(b"value"), &[]);
        PartitionProduceData { index, records: Some(Records::from(builder.build().unwrap().into_bytes())) }
    };
    let partition_data = ids.map(batch).collect();
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    call(port, 9, &request).responses.remove(0).partition_responses
}

/// [`produce`] to the partition's leader, repeated until the only errors are those of the limit.
fn produce_to_leader(cluster: &Cluster, index: i32, ids: Range<i64>, sequence: i32) -> Vec<PartitionProduceResponse> {
    let is_final = |response: &PartitionProduceResponse| {
        response.error_code == 0 || response.error_message.as_ref().is_some_and(|it| it.contains("producer.state"))
    };
    cluster.until("the batches are accepted or refused", || {
        let mut live = (0..cluster.nodes.len()).filter(|node| cluster.not_ready(*node).is_none());
        live.find_map(|node| {
            let responses = produce(cluster.nodes[node].kafka, index, ids.clone(), sequence);
            responses.iter().all(is_final).then_some(responses)
        })
    })
}

fn accepted(responses: &[PartitionProduceResponse]) -> usize {
    responses.iter().filter(|response| response.error_code == 0).count()
}

#[test]
fn producer_ids_are_limited_and_expiry_releases_their_memory() {
    const SETTING: &str = "producer.state.max.bytes";
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", "producer.state.max.bytes=64KiB"]);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "2", "--replication-factor", "1"], "");

    let responses = produce_to_leader(&cluster, 0, 0..400, 0);
    let known = accepted(&responses);
    assert!((150..300).contains(&known), "{known}");
    assert!(responses[399].error_message.as_ref().is_some_and(|message| message.contains(SETTING)));
    assert!(warns_of(&cluster, 0, SETTING) && has_logged(&cluster, 0, &["request refused", SETTING]));
    wait_for_metric(&cluster, 0, "rookery_replica_producer_ids", known);
    // Their new batches must leave part of the reserve for the next step.
    assert_eq!(accepted(&produce_to_leader(&cluster, 0, 0..50, 1)), 50, "known producers");
    assert_eq!(accepted(&produce_to_leader(&cluster, 1, 0..2, 0)), 2, "known producers on another partition");
    assert_eq!(accepted(&produce_to_leader(&cluster, 1, -1..0, 0)), 1, "a producer without an id");
    assert_eq!(accepted(&produce_to_leader(&cluster, 1, 399..400, 0)), 0, "a new producer");
    assert_eq!(name(responses[399].error_code), "NOT_ENOUGH_REPLICAS");

    (2..8).for_each(|sequence| assert_eq!(accepted(&produce_to_leader(&cluster, 0, 0..50, sequence)), 50));
    cluster.rookery(&["topic", "create", "other", "--partitions", "1", "--replication-factor", "1"], "");
    let bytes = || metric(&cluster, 0, "rookery_memory_state_bytes{kind=\"producers\"}");
    cluster.until("usage is above every reserve", || bytes().filter(|bytes| *bytes > 92_000.0));
    let port = cluster.nodes[0].kafka;
    let is_admitted = || (accepted(&produce_to_topic(port, "other", 0, 500..510, 0)) == 10).then_some(());
    cluster.until("another topic accepts new producers", is_admitted);

    cluster.rookery(&["config", "set", "broker", "all", "producer.state.max.bytes=1MiB"], "");
    cluster.until("the new limit applies", || (accepted(&produce(port, 0, 398..399, 0)) == 1).then_some(()));
    let in_order = [1, 0, 1].map(|sequence| accepted(&produce(port, 0, 399..400, sequence)));
    assert_eq!(in_order, [0, 1, 1], "a batch cannot overtake one that was refused");

    assert!(cluster.terminate(0).success());
    let expiring =
        ["producer.state.max.bytes=64KiB", "producer.id.expiration.ms=1", "log.retention.check.interval.ms=100"];
    cluster.launch_with(0, &expiring.map(|setting| ["--set", setting]).concat());
    cluster.wait_ready(0);
    wait_for_metric(&cluster, 0, "rookery_replica_producer_ids", 0);
    assert!(metric(&cluster, 0, "rookery_memory_state_bytes{kind=\"producers\"}").unwrap() < 1000.0);
    assert!(!warns_of(&cluster, 0, SETTING));
    assert_eq!(accepted(&produce_to_leader(&cluster, 1, 399..400, 0)), 1);
}

#[test]
fn a_moved_replica_knows_only_the_producers_that_have_not_expired() {
    const IDS: &str = "rookery_replica_producer_ids";
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    let expiring = ["--set", "producer.id.expiration.ms=1", "--set", "log.retention.check.interval.ms=100"];
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    assert_eq!(accepted(&produce_to_leader(&cluster, 0, 0..300, 0)), 300);
    for settings in [&expiring[..], &[]] {
        assert!(cluster.terminate(0).success());
        cluster.launch_with(0, settings);
        cluster.wait_ready(0);
        wait_for_metric(&cluster, 0, IDS, 0);
    }
    let live = produce_to_leader(&cluster, 0, 300..302, 0);

    cluster.launch(1);
    cluster.wait_ready(1);
    let plan = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2]}]}"#).unwrap();
    cluster.admin_ok(&["reassign", "apply", plan.path().to_str().unwrap(), "--yes"]);
    let retry = || produce(cluster.nodes[1].kafka, 0, 301..302, 0).pop().filter(|response| response.error_code == 0);
    assert_eq!(cluster.until("node 2 leads", retry).base_offset, live[1].base_offset, "recognised as a duplicate");
    wait_for_metric(&cluster, 1, IDS, 2);
}

#[test]
fn followers_replicate_producers_above_their_limit_and_serve_them_after_a_failover() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.launch(0);
    (1..3).for_each(|node| cluster.launch_with(node, &["--set", "producer.state.max.bytes=64KiB"]));
    (0..3).for_each(|node| cluster.wait_ready(node));
    cluster.rookery(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "3"], "");
    let led_by_first = || (0..3).find(|index: &i32| cluster.leader("t", &index.to_string()) == 0);
    let index = cluster.until("node 1 leads a partition", led_by_first);

    let first = produce_to_leader(&cluster, index, 0..600, 0);
    assert_eq!(accepted(&first), 600);
    (1..3).for_each(|node| wait_for_metric(&cluster, node, "rookery_replica_producer_ids", 600));
    let at_follower = produce(cluster.nodes[1].kafka, index, 600..601, 0);
    assert_eq!(name(at_follower[0].error_code), "NOT_LEADER_OR_FOLLOWER");

    cluster.kill(0);
    let retried = produce_to_leader(&cluster, index, 599..600, 0);
    assert_eq!(retried[0].base_offset, first[599].base_offset, "recognised as a duplicate");
    assert_eq!(accepted(&produce_to_leader(&cluster, index, 0..600, 1)), 600);
    assert_eq!(accepted(&produce_to_leader(&cluster, index, 600..601, 0)), 0);
}
