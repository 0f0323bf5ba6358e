//! Less common requests that Kafka accepts, sent to a real node.

use crate::harness::{Cluster, Role, WAIT_TIMEOUT, call, metadata};
use crate::settings::described;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::describe_configs::DescribeConfigsResource;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::sync_group::SyncGroupRequestAssignment;
use rookery_protocol::messages::{AlterConfigsRequest, alter_configs};
use rookery_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    IncrementalAlterConfigsRequest, JoinGroupRequest, OffsetCommitRequest, SyncGroupRequest, request_frame,
};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use std::io::{Read, Write};
use std::net::TcpStream;

// Kafka's `ConfigResource.Type`.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;

fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

/// A node whose `__consumer_offsets` was created by a client.
fn coordinator(setting: &str) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", setting]);
    cluster.wait_ready(0);
    let topic = CreatableTopic {
        name: GROUP_METADATA_TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, validate_only: false };
    cluster.until("the offsets topic exists", || {
        let created = error(call(cluster.nodes[0].kafka, 7, &request).topics[0].error_code);
        (created == ErrorCode::TopicAlreadyExists).then_some(())
    });
    cluster
}

fn set_config(resource_type: i8, resource: &str, name: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let configs = vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }];
    let resources = vec![AlterConfigsResource { resource_type, resource_name: resource.into(), configs }];
    IncrementalAlterConfigsRequest { resources, validate_only: false }
}

/// Rebalances a group of one static member, with an assignment of `bytes`.
fn assign(port: u16, group: &str, bytes: usize) -> ErrorCode {
    let join = JoinGroupRequest {
        group_id: group.into(),
        group_instance_id: Some("worker".into()),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "connect".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "default".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined = call(port, 9, &join);
    if error(joined.error_code) != ErrorCode::None {
        return error(joined.error_code);
    }
    let assignment =
        SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment: vec![7; bytes].into() };
    let sync = SyncGroupRequest {
        group_id: join.group_id,
        group_instance_id: join.group_instance_id,
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        assignments: vec![assignment],
        ..Default::default()
    };
    error(call(port, 3, &sync).error_code)
}

#[test]
fn no_request_gives_the_offsets_topic_a_policy_that_deletes() {
    let cluster = coordinator("log.cleanup.policy=delete");
    let port = cluster.nodes[0].kafka;
    cluster.until("the broker knows the topic", || metadata(port).topics.pop());
    let policy = || described(port, (TOPIC, GROUP_METADATA_TOPIC), "cleanup.policy").0;
    assert_eq!(policy(), "compact");
    // Set, delete, append and subtract.
    for (operation, value) in [(0, "delete"), (1, "compact"), (2, "delete"), (3, "compact")] {
        let mut request = set_config(TOPIC, GROUP_METADATA_TOPIC, "cleanup.policy", value);
        request.resources[0].configs[0].config_operation = operation;
        assert_eq!(error(call(port, 1, &request).responses[0].error_code), ErrorCode::InvalidConfig);
    }
    let resource = alter_configs::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: GROUP_METADATA_TOPIC.into(),
        configs: Vec::new(),
    };
    let replaced = call(port, 2, &AlterConfigsRequest { resources: vec![resource], validate_only: false });
    assert_eq!((error(replaced.responses[0].error_code), policy().as_str()), (ErrorCode::None, "compact"));
}

#[test]
fn a_group_may_be_as_large_as_max_message_bytes_and_loads_after_the_limit_is_lowered() {
    let mut cluster = coordinator("message.max.bytes=2000000");
    let port = cluster.nodes[0].kafka;
    let alter = |request: IncrementalAlterConfigsRequest| {
        assert_eq!(error(call(port, 1, &request).responses[0].error_code), ErrorCode::None)
    };
    let expect = |group, bytes, outcome: ErrorCode| {
        cluster
            .until(&format!("{group}: {}", outcome.name()), || (assign(port, group, bytes) == outcome).then_some(()));
    };
    expect("static", 1_500_000, ErrorCode::None);
    expect("broker", 2_500_000, ErrorCode::UnknownServerError);
    alter(set_config(BROKER, "1", "message.max.bytes", "3000000"));
    expect("broker", 2_500_000, ErrorCode::None);
    expect("topic", 3_500_000, ErrorCode::UnknownServerError);
    alter(set_config(TOPIC, GROUP_METADATA_TOPIC, "max.message.bytes", "4000000"));
    expect("topic", 3_500_000, ErrorCode::None);

    alter(set_config(TOPIC, GROUP_METADATA_TOPIC, "max.message.bytes", "1000"));
    cluster.kill(0);
    cluster.launch_all();
    let describe = DescribeGroupsRequest { groups: vec!["topic".into()], ..Default::default() };
    let member = cluster.until("the group is loaded", || call(port, 5, &describe).groups[0].members.pop());
    assert_eq!(member.member_assignment.len(), 3_500_000);
}

#[test]
fn invalid_utf8_is_replaced_and_metadata_that_no_string_holds_is_refused() {
    let cluster = coordinator("offset.metadata.max.bytes=100000");
    let port = cluster.nodes[0].kafka;
    let partitions = ["~".to_owned(), "x".repeat(40_000)]
        .map(|text| OffsetCommitRequestPartition { committed_metadata: Some(text.into()), ..Default::default() });
    let outcomes = partitions.map(|partition| {
        let topic = OffsetCommitRequestTopic {
            name: GROUP_METADATA_TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let commit = OffsetCommitRequest { group_id: "gr~n".into(), topics: vec![topic], ..Default::default() };
        let mut frame = request_frame(&commit, 8, 1, Some("m~ller")).unwrap().into_bytes().to_vec();
        // Each tilde becomes a Latin-1 letter.
        frame[4..].iter_mut().filter(|byte| **byte == b'~').for_each(|byte| *byte = 0xfc);
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        cluster.until("the coordinator handles the commit", || {
            stream.write_all(&frame).unwrap();
            let mut length = [0; 4];
            stream.read_exact(&mut length).unwrap();
            let mut body = vec![0; u32::from_be_bytes(length) as usize];
            stream.read_exact(&mut body).unwrap();
            let (_, response) = read_response::<OffsetCommitRequest>(body.into(), 8).unwrap();
            Some(error(response.topics[0].partitions[0].error_code)).filter(|error| !error.is_retriable())
        })
    });
    assert_eq!(outcomes, [ErrorCode::None, ErrorCode::OffsetMetadataTooLarge]);
    let describe = DescribeGroupsRequest { groups: vec!["gr\u{FFFD}n".into()], ..Default::default() };
    cluster.until("the group exists", || (call(port, 5, &describe).groups[0].group_state == "Empty").then_some(()));
}

#[test]
fn api_versions_detects_a_misrouted_connection() {
    let cluster = Cluster::start(1);
    let port = cluster.nodes[0].kafka;
    let own = metadata(port).cluster_id;
    for (cluster_id, node_id, expected) in [
        (None, -1, ErrorCode::None),
        (own.clone(), 1, ErrorCode::None),
        (own.clone(), 2, ErrorCode::RebootstrapRequired),
        (Some("another".into()), 1, ErrorCode::RebootstrapRequired),
        (own, -1, ErrorCode::InvalidRequest),
        (None, 1, ErrorCode::InvalidRequest),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into(),
            cluster_id,
            node_id,
        };
        assert_eq!(error(call(port, 5, &request).error_code), expected, "{request:?}");
    }
}

#[test]
fn broker_loggers_change_the_log_filter() {
    let cluster = Cluster::start(1);
    let port = cluster.nodes[0].kafka;
    let alter = |request: IncrementalAlterConfigsRequest| error(call(port, 1, &request).responses[0].error_code);
    let set = |broker, level| set_config(BROKER_LOGGER, broker, "rookery.gossip", level);
    assert_eq!(alter(set("1", "DEBUG")), ErrorCode::None);
    assert_eq!(alter(set("2", "ERROR")), ErrorCode::InvalidRequest);
    assert_eq!(alter(IncrementalAlterConfigsRequest { validate_only: true, ..set("1", "ERROR") }), ErrorCode::None);

    let configuration_keys = Some(vec!["rookery.gossip".into()]);
    let resources =
        vec![DescribeConfigsResource { resource_type: BROKER_LOGGER, resource_name: "1".into(), configuration_keys }];
    let described = call(port, 4, &DescribeConfigsRequest { resources, ..Default::default() });
    assert_eq!(described.results[0].configs[0].value.as_deref(), Some("DEBUG"));
    let filter = cluster.until("the log filter", || cluster.get(0, "/admin/v1/log/level"));
    assert!(filter["level"].as_str().unwrap().contains("rookery::gossip=debug"), "{filter}");
}
