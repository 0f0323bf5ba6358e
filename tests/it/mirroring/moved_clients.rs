//! Tests running clients whose bootstrap name moves from a mirror's source to its target. They
//! arrive with the source's leader epochs, producer ids and group memberships.

use super::*;
use crate::harness::metadata;
use crate::raw_clients::Producer;
use rookery_protocol::ErrorCode;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::compression::Compression;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, OffsetCommitRequest, OffsetForLeaderEpochRequest,
    ProduceRequest, ShareGroupHeartbeatRequest,
};

fn leader_epoch(cluster: &Cluster) -> i32 {
    let topics = metadata(cluster.nodes[0].kafka).topics;
    topics.iter().find(|topic| topic.name.as_deref() == Some("orders")).unwrap().partitions[0].leader_epoch
}

/// The offset at which a consumer continues after it has validated its position (KIP-320), if its
/// last record has this epoch. Java and librdkafka use OffsetForLeaderEpoch, and other clients rely
/// on Fetch.
fn validated_position(cluster: &Cluster, offset: i64, leader_epoch: i32) -> i64 {
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "orders".into(), partitions }];
    let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
    let end = send(cluster, 4, &request, |r| r.topics[0].partitions[0].error_code).topics[0].partitions[0].end_offset;

    let position = FetchPartition { fetch_offset: offset, last_fetched_epoch: leader_epoch, ..Default::default() };
    let topics = vec![FetchTopic { topic: "orders".into(), partitions: vec![position], ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    let fetched = send(cluster, 12, &request, |r| r.responses[0].partitions[0].error_code);
    assert_eq!(fetched.responses[0].partitions[0].diverging_epoch.end_offset, if end < offset { end } else { -1 });
    end.min(offset)
}

#[test]
fn a_consumer_keeps_its_position_unless_it_has_read_records_that_were_never_copied() {
    let [mut source, mut target] = pair(&["orders"]);
    source.kill(0);
    start(&mut source, &target);
    source.produce("orders", 3..6);
    let source_epoch = leader_epoch(&source);
    assert!(source_epoch > 0);
    mirror(&source, &target);
    assert!(leader_epoch(&target) > source_epoch, "librdkafka would ignore this cluster's metadata");
    for (offset, epoch) in [(2, 0), (6, source_epoch), (6, 300)] {
        assert_eq!(validated_position(&target, offset, epoch), offset);
    }

    source.kill(0);
    run(&target, "mirror failover old --yes");
    target.produce("orders", 6..10);
    run(&target, "mirror delete old");
    target.kill(0);
    start(&mut target, &source);
    assert_eq!(validated_position(&target, 5, source_epoch), 5);
    assert_eq!(validated_position(&target, 8, source_epoch), 6, "it would skip the new records at offsets 6 and 7");
}

#[test]
fn consumers_can_follow_the_name_back_to_a_rookery_source() {
    let [old, new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    new.produce("orders", 3..6);
    run(&new, &format!("mirror reverse old --to-http {} --yes", old.url(0, "")));
    await_end(&old, "orders", 6);
    let source_epoch = leader_epoch(&new);
    assert!(leader_epoch(&old) > source_epoch);
    assert_eq!(validated_position(&old, 5, source_epoch), 5);
}

/// A batch of an idempotent producer with one of Kafka's ids.
fn request(sequence: i32, timestamp: i64, compression: Compression) -> ProduceRequest {
    let mut batch = RecordBatchBuilder::new().producer(7, 0, sequence).compression(compression);
    batch.push(timestamp, None, Some(format!("record {sequence}").as_bytes()), &[]);
    let records = Some(batch.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() }
}

#[test]
fn a_running_producer_waits_for_the_promotion_and_its_retries_are_stored_once() {
    let now = rookery_client::now_ms();
    let write_as = |cluster: &Cluster, sequence, compression| {
        let request = request(sequence, now + i64::from(sequence), compression);
        let response = send(cluster, 9, &request, |r| r.responses[0].partition_responses[0].error_code);
        response.responses[0].partition_responses[0].base_offset
    };
    let write = |cluster: &Cluster, sequence| write_as(cluster, sequence, Compression::None);
    for timestamp_type in ["CreateTime", "LogAppendTime"] {
        let [source, mut target] = pair(&[]);
        run(&source, &format!("topic create orders --partitions 1 --config message.timestamp.type={timestamp_type}"));
        // The last one is stored as a source with its own compression.type would store it.
        assert_eq!([write(&source, 0), write(&source, 1), write_as(&source, 2, Compression::Gzip)], [0, 1, 2]);
        source.produce("orders", 0..3);
        mirror(&source, &target);
        let early = call(target.nodes[0].kafka, 9, &request(1, now + 1, Compression::None));
        assert_eq!(early.responses[0].partition_responses[0].error_code, ErrorCode::NotEnoughReplicas.code());

        run(&target, "mirror promote old");
        assert_eq!([1, 2, 3].map(|sequence| write(&target, sequence)), [1, 2, 6], "{timestamp_type}");
        target.kill(0);
        start(&mut target, &source);
        assert_eq!([2, 3, 4].map(|sequence| write(&target, sequence)), [2, 6, 7], "{timestamp_type}");
    }
}

#[test]
fn members_from_the_source_must_join_again() {
    let [source, target] = pair(&["orders"]);
    run(&source, "group reset with-offsets orders --to 1 --yes");
    mirror(&source, &target);
    send(&target, 3, &FindCoordinatorRequest { key: "any".into(), ..Default::default() }, |r| r.error_code);
    let refusal = |send: &dyn Fn(u16) -> i16| {
        let error = || ErrorCode::from_code(send(target.nodes[0].kafka)).filter(|error| !error.is_retriable());
        target.until("the coordinator has loaded", error)
    };
    for group in ["with-offsets", "without"] {
        let consumer = ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "m".into(),
            member_epoch: 5,
            ..Default::default()
        };
        assert_eq!(refusal(&|port| call(port, 1, &consumer).error_code), ErrorCode::UnknownMemberId);
        let share = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "m".into(),
            member_epoch: 5,
            ..Default::default()
        };
        assert_eq!(refusal(&|port| call(port, 1, &share).error_code), ErrorCode::UnknownMemberId);
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let commit = OffsetCommitRequest {
            group_id: group.into(),
            member_id: "m".into(),
            generation_id_or_member_epoch: 5,
            topics: vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        let committed = refusal(&|port| call(port, 9, &commit).topics[0].partitions[0].error_code);
        assert_eq!(committed, ErrorCode::UnknownMemberId);
    }
}

#[test]
fn a_transactional_producer_is_named_by_the_dry_run_and_fails_instead_of_waiting() {
    let [source, target] = pair(&["orders"]);
    let mut producer = Producer::init(&source, "ledger");
    producer.produce("orders", "paid").commit();
    mirror(&source, &target);
    assert_contains(&run(&target, "mirror promote old --dry-run"), &["transactional_id ledger", "restart it"]);
    run(&target, "mirror promote old");
    let error = target.until("an error that the producer does not retry", || {
        let response = call(target.nodes[0].kafka, 12, &producer.produce_request("orders", "late"));
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).filter(|e| !e.is_retriable())
    });
    assert_eq!(error, ErrorCode::InvalidProducerIdMapping);
}
