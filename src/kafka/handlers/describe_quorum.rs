//! DescribeQuorum (key 55): the leader of the metadata quorum, and each replica's progress.
//!
//! Kafka's offsets point to the next entry and the metadata log's to the last one, so 1 is added.
//! The controller reports times as ages, which this node converts to timestamps with its own clock.

use super::Handlers;
use super::context::RequestContext;
use super::errors::channel_code;
use super::request::bounded_timeout;
use rookery_base::clock;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_quorum::{
    Listener, Node, ReplicaState, RequestTopicData, ResponsePartitionData, ResponseTopicData,
};
use rookery_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use rookery_protocol::topics::CLUSTER_METADATA_TOPIC;
use rookery_raft::controller::{ControllerRequest, ControllerResponse, LogProgress, QuorumDescription};
use std::time::Duration;

/// The listener name of the voters' addresses. Kafka's tools show `CONTROLLER://host:port`.
const LISTENER: &str = "CONTROLLER";
// The request has no timeout of its own.
const TIMEOUT_MS: i32 = 15_000;

/// Version 2 added directory ids and the voters' addresses (KIP-853).
const DIRECTORIES_FROM: i16 = 2;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let is_the_log = |topic: &RequestTopicData| {
        topic.topic_name == CLUSTER_METADATA_TOPIC
            && topic.partitions.len() == 1
            && topic.partitions[0].partition_index == 0
    };
    if request.topics.len() != 1 || !is_the_log(&request.topics[0]) {
        return DescribeQuorumResponse {
            error_message: None,
            topics: request.topics.iter().map(unknown).collect(),
            ..Default::default()
        };
    }
    let failed = |error: ErrorCode, why: String| DescribeQuorumResponse {
        error_code: error.code(),
        error_message: Some(SmolStr::new(why)),
        ..Default::default()
    };
    match handlers.broker.call_controller(ControllerRequest::DescribeQuorum, bounded_timeout(TIMEOUT_MS)).await {
        Ok(ControllerResponse::DescribeQuorum(quorum)) => described(context.version, &quorum),
        Ok(_) => failed(ErrorCode::UnknownServerError, "unexpected response from the controller".to_owned()),
        Err(error) => failed(channel_code(&error), error.to_string()),
    }
}

fn described(version: i16, quorum: &QuorumDescription) -> DescribeQuorumResponse {
    let now = clock::unix_time();
    let at = |age: Option<Duration>| {
        age.map_or(-1, |age| i64::try_from(now.saturating_sub(age).as_millis()).unwrap_or(i64::MAX))
    };
    let state = |replica: &LogProgress| ReplicaState {
        replica_id: replica.id.0,
        replica_directory_id: if version >= DIRECTORIES_FROM { replica.directory.0 } else { Default::default() },
        log_end_offset: replica.log_end.0 + 1,
        last_fetch_timestamp: at(replica.heard),
        last_caught_up_timestamp: at(replica.caught_up),
    };
    let node = |voter: &LogProgress| {
        let listener = |a: &rookery_raft::record::Address| Listener {
            name: LISTENER.into(),
            host: SmolStr::new(&a.host),
            port: a.port,
        };
        Node { node_id: voter.id.0, listeners: voter.address.iter().map(listener).collect() }
    };
    let partition = ResponsePartitionData {
        error_message: None,
        leader_id: quorum.leader.0,
        leader_epoch: i32::try_from(quorum.term).unwrap_or(i32::MAX),
        high_watermark: quorum.committed.0 + 1,
        current_voters: quorum.voters.iter().map(state).collect(),
        observers: quorum.observers.iter().map(state).collect(),
        ..Default::default()
    };
    DescribeQuorumResponse {
        error_message: None,
        topics: vec![ResponseTopicData { topic_name: CLUSTER_METADATA_TOPIC.into(), partitions: vec![partition] }],
        nodes: quorum.voters.iter().filter(|_| version >= DIRECTORIES_FROM).map(node).collect(),
        ..Default::default()
    }
}

fn unknown(topic: &RequestTopicData) -> ResponseTopicData {
    let error = ErrorCode::UnknownTopicOrPartition;
    let partitions = topic.partitions.iter().map(|partition| ResponsePartitionData {
        partition_index: partition.partition_index,
        error_code: error.code(),
        error_message: Some(error.message().into()),
        ..Default::default()
    });
    ResponseTopicData { topic_name: topic.topic_name.clone(), partitions: partitions.collect() }
}
