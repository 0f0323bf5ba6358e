//! Tests `rookery mirror promote`, which moves writes from a mirror's source to its copy: no record
//! is lost, and groups resume where they stopped.

use super::*;
use crate::harness::{BINARY, WAIT_TIMEOUT, expected};
use crate::raw_clients::Producer;
use crate::raw_clients::share::{ACCEPT, ShareConsumer, configure_group};
use rookery_protocol::ErrorCode;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Writes as a local producer that has the id, epoch, sequences and time of the first copied batch.
fn produce_colliding(cluster: &Cluster, topic: &str) -> i64 {
    let header = *batches(cluster, topic)[0].header();
    assert!(header.has_producer_id());
    let mut batch = RecordBatchBuilder::new().producer(header.producer_id, header.producer_epoch, header.base_sequence);
    for _ in 0..header.records_count {
        batch.push(header.base_timestamp, None, Some(b"another record"), &[]);
    }
    let batch = batch.build().unwrap();
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.into_bytes().into()) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let response = send(cluster, 9, &request, |r| r.responses[0].partition_responses[0].error_code);
    response.responses[0].partition_responses[0].base_offset
}

#[test]
fn a_colliding_producer_id_loses_no_record_after_a_promotion_or_a_restart() {
    let [source, mut target] = pair(&["first", "second"]);
    mirror(&source, &target);
    run(&target, "mirror promote old first");
    assert_eq!(produce_colliding(&target, "first"), 3);
    assert_eq!(source.produce_once(0, "first", 0), "POLICY_VIOLATION");
    assert_eq!(target.produce_once(0, "second", 0), "POLICY_VIOLATION");

    run(&target, "mirror promote old");
    run(&target, "mirror delete old");
    target.kill(0);
    start(&mut target, &source);
    assert_eq!(produce_colliding(&target, "second"), 3);
    assert_eq!(produce_colliding(&target, "first"), 3, "a local producer's retry is still a duplicate");
}

#[test]
fn groups_and_queues_resume_where_they_stopped() {
    let [source, mut target] = pair(&["orders", "jobs"]);
    run(&source, "group reset billing orders --to 1 --yes");
    mirror(&source, &target);
    assert_eq!(committed(&target, "billing"), Some(1), "`status --wait` includes the first offsets");

    configure_group(&source, "workers", &["share.auto.offset.reset=earliest"]);
    let mut worker = ShareConsumer::join(&source, "workers", "member", "jobs");
    worker.take(2);
    worker.close(&[(0, ACCEPT), (1, ACCEPT)]);
    assert_eq!(worker.heartbeat(&source, -1), ErrorCode::None);
    source.produce("orders", 3..6);
    run(&source, "group reset billing orders --to 4 --yes");
    run(&target, "mirror promote old");

    target.kill(0);
    start(&mut target, &source);
    assert_eq!(target.until("the group is loaded", || committed(&target, "billing")), 4);
    assert_eq!(target.consume("orders"), expected(6));
    assert_eq!(ShareConsumer::join(&target, "workers", "member", "jobs").take(1), [(2, 1)]);
}

#[test]
fn a_promotion_waits_for_an_open_transaction_and_can_be_cancelled_or_outlast_a_restart() {
    let [source, mut target] = pair(&["orders"]);
    let mut producer = Producer::init(&source, "slow");
    producer.produce("orders", "slow");
    mirror(&source, &target);
    assert_contains(&run(&target, "mirror promote old --no-wait"), &["`rookery mirror resume old`"]);
    await_obstacle(&target, "orders", "open transaction");
    assert_eq!(source.produce_once(0, "orders", 0), "NONE", "the transaction may hang, so there is no fence yet");
    run(&target, "mirror resume old");

    let mut promotion = Command::new("timeout")
        .arg(WAIT_TIMEOUT.as_secs().to_string())
        .args([BINARY, "mirror", "promote", "old", "--http", &target.url(0, "")])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notices = BufReader::new(promotion.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(notices.any(|line| line.contains("waiting") && line.contains("transaction")));
    target.kill(0);
    start(&mut target, &source);
    producer.commit();
    let rest: Vec<_> = notices.collect();
    assert!(promotion.wait().unwrap().success(), "{rest:?}");
    assert_same_batches(&source, &target, "orders");
    assert_eq!(target.consume("orders").last().unwrap(), "slow");
}

#[test]
fn a_promotion_waits_for_a_first_offset_in_an_open_transaction() {
    let [source, target] = pair(&["orders"]);
    let mut producer = Producer::init(&source, "slow");
    producer.send_offset("billing", "orders", 2);
    mirror(&source, &target);
    run(&target, "mirror promote old --no-wait");
    let has_decided = |t: &Value| t["state"] == "promoted" || t["waiting_for"].to_string().contains("billing");
    assert_eq!(await_topic(&target, "orders", has_decided)["state"], "promoting");
    producer.commit();
    await_topic(&target, "orders", |topic| topic["state"] == "promoted");
    assert_eq!(committed(&target, "billing"), Some(2));
}

#[test]
fn a_known_group_conflict_leaves_the_source_writable() {
    let [source, target] = pair(&["orders"]);
    mirror(&source, &target);
    run(&target, "group reset billing orders --to 2 --yes");
    run(&source, "group reset billing orders --to 1 --yes");
    await_text(&target, "mirror status old", "billing");
    run(&target, "mirror promote old --no-wait");
    await_topic(&target, "orders", |topic| topic["waiting_for"].to_string().contains("billing"));
    assert_eq!(source.produce_once(0, "orders", 0), "NONE");
    run(&target, "group delete billing --yes");
    await_topic(&target, "orders", |topic| topic["state"] == "promoted");
}

#[test]
fn retention_waits_for_a_mirrored_queue_as_it_did_on_the_source() {
    const CHECKS: &str = "--set=log.retention.check.interval.ms=100";
    let [mut source, mut target] = planned_pair();
    launch(&mut source, 0, &target.bootstrap(), &[CHECKS, "--set=log.retention.ms=1000"]);
    launch(&mut target, 0, &source.bootstrap(), &[CHECKS]);
    source.wait_ready(0);
    target.wait_ready(0);
    for (queue, topic) in [("q", "jobs"), ("named", "named"), ("limited", "limited")] {
        run(&source, &format!("queue create {queue} --topic {topic} --partitions 1"));
    }
    run(&source, "config set topic limited retention.ms=1000 --yes");
    // Retention deletes whole batches.
    for line in ["queue send q a", "queue send q b", "queue send named a", "queue send named b"] {
        run(&source, line);
    }
    mirror(&source, &target);
    run(&target, "mirror promote old");
    run(&target, "mirror delete old");

    let api = crate::http::Api::of(&target, 0);
    let start = |topic: &str| api.get(&format!("/topics/{topic}/partitions/0/offset"))["earliest_offset"].as_i64();
    let await_start = |topic: &str, offset: i64| {
        target.until(&format!("{topic} starts at {offset}"), || (start(topic) == Some(offset)).then_some(()));
    };
    run(&target, "queue send limited a");
    await_start("limited", 1);
    assert_eq!([start("jobs"), start("named")], [Some(0); 2]);
    run(&target, "queue receive q --accept --wait 1m");
    await_start("jobs", 1);
    run(&target, "config set topic jobs retention.ms=2000 --yes");
    await_start("jobs", 2);
    assert_contains(&run(&target, "queue delete named"), &["did not create it"]);
    await_start("named", 2);
}
