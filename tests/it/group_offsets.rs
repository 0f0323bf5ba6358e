//! Committed offsets when their topic is deleted, and readers of `__consumer_offsets`.

use crate::harness::{Cluster, Role, call, metadata};
use crate::raw_clients::{Producer, join_consumer_group, send};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::data::assignment::TopicPartition;
use rookery_protocol::messages::data::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::sync_group::SyncGroupRequestAssignment;
use rookery_protocol::messages::{
    FetchRequest, JoinGroupRequest, OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};

const SETTINGS: &[&str] = &[
    "--set=offsets.topic.num.partitions=1",
    "--set=offsets.topic.replication.factor=1",
    "--set=transaction.state.log.num.partitions=1",
    "--set=transaction.state.log.replication.factor=1",
];

fn create(cluster: &Cluster, topic: &str) {
    cluster.rookery(&["topic", "create", topic, "--partitions", "1", "--replication-factor", "1"], "");
}

pub fn commit(cluster: &Cluster, topic: &str) {
    cluster.until("the commit succeeds", || (cluster.commit_offset(0, topic, 5) == "NONE").then_some(()));
}

pub fn topics_with_offsets(cluster: &Cluster) -> Vec<String> {
    let request = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    send(cluster, 7, &request, |r| r.error_code).topics.iter().map(|topic| topic.name.to_string()).collect()
}

#[test]
fn a_topic_that_is_recreated_while_the_coordinator_is_down_has_no_offsets() {
    let mut cluster = Cluster::planned(&[Role::Broker, Role::Broker, Role::Controller]);
    [2, 0].into_iter().for_each(|i| cluster.launch_with(i, SETTINGS));
    cluster.wait_ready(0);
    ["kept", "plain", "pending"].into_iter().for_each(|topic| create(&cluster, topic));
    commit(&cluster, "kept");
    commit(&cluster, "plain");
    Producer::init(&cluster, "writer").send_offset("g", "pending", 5);
    cluster.launch_with(1, SETTINGS);
    cluster.wait_ready(1);

    cluster.kill(0);
    cluster.until("the coordinator is fenced", || (metadata(cluster.nodes[1].kafka).brokers.len() == 1).then_some(()));
    for topic in ["plain", "pending"] {
        cluster.rookery(&["topic", "delete", topic], "");
        create(&cluster, topic);
    }
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    Producer::resume(&cluster, "writer").commit();
    let stable = OffsetFetchRequest { group_id: "g".into(), topics: None, require_stable: true, ..Default::default() };
    send(&cluster, 7, &stable, |r| r.error_code);
    assert_eq!(topics_with_offsets(&cluster), ["kept"]);
}

#[test]
fn only_a_classic_member_is_sent_to_rebalance_by_a_commit_to_a_deleted_partition() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    ["kept", "deleted"].into_iter().for_each(|topic| create(&cluster, topic));
    join_consumer_group(&cluster, "modern", "kept");
    let subscription =
        ConsumerProtocolSubscription { topics: vec!["kept".into(), "deleted".into()], ..Default::default() };
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: subscription.to_bytes(0).unwrap() }],
        ..Default::default()
    };
    let member = send(&cluster, 3, &join, |r| r.error_code).member_id;
    let assigned_partitions = vec![TopicPartition { topic: "deleted".into(), partitions: vec![0] }];
    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None }.to_bytes(0).unwrap();
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id: 1,
        member_id: member.clone(),
        assignments: vec![SyncGroupRequestAssignment { member_id: member.clone(), assignment }],
        ..Default::default()
    };
    send(&cluster, 3, &sync, |r| r.error_code);
    cluster.rookery(&["topic", "delete", "deleted"], "");

    let errors = |group: &str, member: &str| {
        let topics = [("kept", 0), ("kept", 1), ("deleted", 0), ("other", 0)].map(|(name, partition_index)| {
            let partitions = vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
            OffsetCommitRequestTopic { name: name.into(), partitions, ..Default::default() }
        });
        let request = OffsetCommitRequest {
            group_id: group.into(),
            member_id: member.into(),
            generation_id_or_member_epoch: 1,
            topics: topics.into(),
            ..Default::default()
        };
        let topics = call(cluster.nodes[0].kafka, 9, &request).topics;
        topics.iter().map(|topic| ErrorCode::from_code(topic.partitions[0].error_code).unwrap()).collect::<Vec<_>>()
    };
    let [rebalance, unknown] = [ErrorCode::RebalanceInProgress, ErrorCode::UnknownTopicOrPartition];
    // The coordinator asks for a rebalance three times, and then reports the real error.
    for expected in [rebalance, rebalance, rebalance, unknown] {
        assert_eq!(errors("g", &member), [ErrorCode::None, expected, expected, expected]);
        send(&cluster, 3, &sync, |r| r.error_code);
    }
    assert_eq!(topics_with_offsets(&cluster), ["kept"]);
    assert_eq!(errors("g", "stranger")[1..], [unknown; 3]);
    assert_eq!(errors("modern", "member")[1..], [unknown; 3]);
}

/// Commits 100 offsets with 4,000 bytes each, `requests` times. All but the last are outdated.
fn commit_repeatedly(cluster: &Cluster, requests: usize) {
    create(cluster, "t");
    commit(cluster, "t");
    let partition =
        OffsetCommitRequestPartition { committed_metadata: Some("m".repeat(4000).into()), ..Default::default() };
    let topic = OffsetCommitRequestTopic { name: "t".into(), partitions: vec![partition; 100], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    for _ in 0..requests {
        send(cluster, 8, &request, |r| r.topics[0].partitions[0].error_code);
    }
}

fn first_batch_of(topic: &str) -> FetchRequest {
    let partitions = vec![FetchPartition { fetch_offset: 0, partition_max_bytes: 1, ..Default::default() }];
    FetchRequest {
        topics: vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }],
        ..Default::default()
    }
}

#[test]
fn the_coordinators_logs_stay_small_although_they_fit_in_the_head_of_a_compacted_log() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    commit_repeatedly(&cluster, 40);
    let id = "p".repeat(32_000);
    for _ in 0..500 {
        Producer::init(&cluster, &id);
    }

    for (topic, record_bytes) in [("__consumer_offsets", 4000), ("__transaction_state", 32_000)] {
        cluster.until(&format!("{topic} has shrunk"), || {
            let data =
                call(cluster.nodes[0].kafka, 12, &first_batch_of(topic)).responses.remove(0).partitions.remove(0);
            assert_eq!(data.error_code, 0, "{topic}");
            assert!(data.high_watermark * record_bytes >= 16_000_000, "{topic}");
            // 4 MiB are kept for readers, and a rewrite takes steps of 1 MiB.
            ((data.high_watermark - data.log_start_offset) * record_bytes < 6 << 20).then_some(())
        });
    }
    cluster.kill(0);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    assert_eq!(topics_with_offsets(&cluster), ["t"]);
}

#[test]
fn a_reader_of_the_offsets_topic_continues_when_the_log_start_passes_it() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    // 6 MB of outdated records.
    commit_repeatedly(&cluster, 15);

    let fetch = first_batch_of("__consumer_offsets");
    cluster.until("the log start moves", || {
        let data = call(cluster.nodes[0].kafka, 12, &fetch).responses.remove(0).partitions.remove(0);
        assert_eq!(data.error_code, 0);
        assert!(data.records.is_some_and(|records| !records.is_empty()));
        (data.log_start_offset > 0).then_some(())
    });
}
