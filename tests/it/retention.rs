//! Retention by time on real nodes: records expire although few arrive, and a backfill (records
//! with old timestamps) is kept for the retention time after it was written.

mod holds;

use crate::harness::{Cluster, Role, call};
use crate::settings::{TOPIC, alter};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{ListOffsetsRequest, ProduceRequest, UnregisterBrokerRequest};
use std::time::{Duration, Instant};

const EARLIEST: i64 = -2;
const FREQUENT_CHECKS: [&str; 2] = ["--set", "log.retention.check.interval.ms=100"];

fn start(nodes: usize) -> Cluster {
    let mut cluster = Cluster::planned(&vec![Role::Both; nodes]);
    (0..nodes).for_each(|i| cluster.launch_with(i, &FREQUENT_CHECKS));
    (0..nodes).for_each(|i| cluster.wait_ready(i));
    cluster
}

fn create(cluster: &Cluster, topic: &str, retention_ms: u64) {
    let config = format!("retention.ms={retention_ms}");
    cluster.rookery(&["topic", "create", topic, "--partitions", "1", "--config", &config], "");
}

/// The leader's port and log start, if a running node leads the partition.
fn leader_and_log_start(ports: &[u16], topic: &str) -> Option<(u16, i64)> {
    let partition = ListOffsetsPartition { timestamp: EARLIEST, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions: vec![partition] }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    ports.iter().find_map(|port| {
        let response = call(*port, 6, &request);
        let found = &response.topics[0].partitions[0];
        (found.error_code == 0).then_some((*port, found.offset))
    })
}

/// Writes one record with a timestamp in 1970.
fn backfill(cluster: &Cluster, ports: &[u16], topic: &str) {
    let mut batch = RecordBatchBuilder::new();
    batch.push(1, None, Some(b"old"), &[]);
    let records = Some(Records::from(batch.build().unwrap().into_bytes()));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    cluster.until("the record is acknowledged", || {
        let (leader, _) = leader_and_log_start(ports, topic)?;
        (call(leader, 9, &request).responses[0].partition_responses[0].error_code == 0).then_some(())
    });
}

/// Returns once the node at `port` has checked retention: it deletes a record of a new topic.
fn wait_for_a_check(cluster: &Cluster, port: u16, topic: &str) {
    backfill(cluster, &[port], topic);
    let start = || leader_and_log_start(&[port], topic).map(|(_, start)| start);
    cluster.until("retention has run", || start().filter(|start| *start > 0));
}

#[test]
fn a_topic_with_a_trickle_of_records_loses_the_old_ones() {
    let cluster = start(1);
    create(&cluster, "quiet", 2000);
    let began = Instant::now();
    let mut written = 0;
    let log_start = cluster.until("the first record expires", || {
        // Slow enough that the records of two minutes fill no chunk of the time index.
        if began.elapsed() >= written * Duration::from_millis(250) {
            written += u32::from(cluster.produce_once(0, "quiet", 0) == "NONE");
        }
        leader_and_log_start(&[cluster.nodes[0].kafka], "quiet").map(|(_, start)| start).filter(|start| *start > 0)
    });
    assert!(began.elapsed() >= Duration::from_secs(2), "the log starts at {log_start} too early");
}

#[test]
fn a_backfill_stays_after_a_restart_until_it_has_been_stored_for_the_retention_time() {
    let mut cluster = start(1);
    let port = cluster.nodes[0].kafka;
    create(&cluster, "backfill", 3_600_000);
    backfill(&cluster, &[port], "backfill");
    create(&cluster, "before", 1);
    wait_for_a_check(&cluster, port, "before");
    assert_eq!(cluster.consume("backfill"), ["old"]);

    cluster.kill(0);
    cluster.launch_with(0, &FREQUENT_CHECKS);
    cluster.wait_ready(0);
    create(&cluster, "after", 1);
    wait_for_a_check(&cluster, port, "after");
    assert_eq!(cluster.consume("backfill"), ["old"]);

    assert_eq!(alter(port, (TOPIC, "backfill"), "retention.ms", "1000"), (0, None));
    cluster.until("the record expires", || leader_and_log_start(&[port], "backfill").filter(|(_, start)| *start == 1));
}

#[test]
fn a_new_leader_keeps_a_backfill_for_the_retention_time_and_then_deletes_it() {
    const RETENTION: Duration = Duration::from_secs(6);
    let mut cluster = start(3);
    let mut ports: Vec<u16> = cluster.nodes.iter().map(|node| node.kafka).collect();
    create(&cluster, "backfill", RETENTION.as_secs() * 1000);
    cluster.wait_in_sync(0);
    let leader = cluster.leader("backfill", "0");
    let began = Instant::now();
    backfill(&cluster, &ports, "backfill");
    cluster.terminate(leader);
    ports.remove(leader);
    cluster.until("the record expires", || leader_and_log_start(&ports, "backfill").filter(|(_, start)| *start > 0));
    // The nodes count in whole milliseconds of another clock.
    assert!(began.elapsed() + Duration::from_millis(50) >= RETENTION, "deleted after {:?}", began.elapsed());
}

/// What a health check has found, if the node reports that check.
fn finding(cluster: &Cluster, i: usize, check: &str) -> Option<String> {
    let health = cluster.get(i, "/admin/v1/health")?;
    Some(health["checks"].as_array()?.iter().find(|found| found["name"] == check)?["found"].to_string())
}

#[test]
fn the_longest_default_applies_until_its_stopped_broker_is_removed() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    let port = cluster.nodes[0].kafka;
    cluster.launch_with(0, &[&FREQUENT_CHECKS[..], &["--set=log.retention.ms=1"]].concat());
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "ledger", "--partitions", "1"], "");
    create(&cluster, "short", 1);
    cluster.launch_with(1, &["--set=log.retention.hours=-1", "--set=offsets.retention.minutes=20000"]);
    cluster.wait_ready(1);
    cluster.terminate(1);

    backfill(&cluster, &[port], "ledger");
    wait_for_a_check(&cluster, port, "short");
    assert_eq!(cluster.consume("ledger"), ["old"]);
    let found = finding(&cluster, 0, "retention").unwrap();
    assert!(found.contains("-1 of broker 2") && found.contains("20000 of broker 2"), "{found}");

    assert_eq!(call(port, 0, &UnregisterBrokerRequest { broker_id: 2 }).error_code, 0);
    cluster.until("the record expires", || leader_and_log_start(&[port], "ledger").filter(|(_, start)| *start > 0));
    assert_eq!(finding(&cluster, 0, "retention"), None);
}
