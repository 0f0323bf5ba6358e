//! ElectLeaders (key 43, KIP-183, KIP-460): preferred leader elections, and unclean ones, which may
//! lose committed records.

use super::Handlers;
use super::context::RequestContext;
use super::errors::{channel_code, controller_code};
use super::request::bounded_timeout;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::elect_leaders::{PartitionResult, ReplicaElectionResult, TopicPartitions};
use rookery_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::controller::{
    ControllerError, ControllerRequest, ControllerResponse, ElectLeadersRequest as Elect, ElectedLeader,
    ElectionRequest,
};
use rookery_raft::ids::{TopicName, TopicPartition};

/// Versions 1 and above have an election type and a top-level error code.
const ELECTION_TYPE_FROM: i16 = 1;
/// The most partitions in one request. The controller handles them all in one step.
const PARTITIONS_MAX: usize = 100_000;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let version = context.version;
    // Kafka's `ElectionType`.
    let election = match request.election_type {
        0 => ElectionRequest::Preferred,
        1 if version >= ELECTION_TYPE_FROM => ElectionRequest::Unclean,
        _ => return refused(version, &[], ErrorCode::InvalidRequest, "unknown election type"),
    };
    let named = request.topic_partitions.iter().flatten().map(|topic| topic.partitions.len()).sum::<usize>();
    if named > PARTITIONS_MAX {
        return refused(version, &[], ErrorCode::InvalidRequest, "too many partitions in one request");
    }
    // Only the frame's size limits an illegal topic name, so it is not sent to the controller.
    let (legal, illegal) = match request.topic_partitions {
        Some(topics) => {
            let (legal, illegal) = topics.into_iter().partition::<Vec<_>, _>(|t| is_legal_topic_name(&t.topic));
            (Some(legal), illegal)
        }
        None => (None, Vec::new()),
    };
    let partitions: Option<Vec<TopicPartition>> = legal.map(|topics| {
        let of_topic = |topic: TopicPartitions| {
            let name: TopicName = topic.topic.as_str().into();
            topic.partitions.into_iter().map(move |partition| TopicPartition { topic: name.clone(), partition })
        };
        topics.into_iter().flat_map(of_topic).collect()
    });
    let requested = partitions.clone().unwrap_or_default();
    let elect = ControllerRequest::ElectLeaders(Elect { election, partitions });
    match handlers.broker.call_controller(elect, bounded_timeout(request.timeout_ms)).await {
        Ok(ControllerResponse::ElectLeaders(outcomes)) => {
            let mut replica_election_results = by_topic(outcomes.into_iter().map(|(partition, outcome)| {
                let result = result(partition.partition, outcome);
                (partition.topic, result)
            }));
            replica_election_results.extend(illegal.into_iter().map(unknown));
            ElectLeadersResponse { replica_election_results, ..Default::default() }
        }
        Ok(_) => refused(version, &requested, ErrorCode::UnknownServerError, "unexpected response from the controller"),
        Err(error) => refused(version, &requested, channel_code(&error), &error.to_string()),
    }
}

fn result(partition_id: i32, outcome: Result<ElectedLeader, ControllerError>) -> PartitionResult {
    match outcome {
        Ok(_) => PartitionResult { partition_id, error_message: None, ..Default::default() },
        Err(error) => PartitionResult {
            partition_id,
            error_code: controller_code(&error).code(),
            error_message: Some(SmolStr::new(error.to_string())),
        },
    }
}

fn unknown(topic: TopicPartitions) -> ReplicaElectionResult {
    let partition_error = |id: i32| result(id, Err(ControllerError::UnknownTopicOrPartition));
    ReplicaElectionResult {
        topic: topic.topic,
        partition_result: topic.partitions.into_iter().map(partition_error).collect(),
    }
}

fn by_topic(results: impl Iterator<Item = (impl AsRef<str>, PartitionResult)>) -> Vec<ReplicaElectionResult> {
    let mut topics: Vec<ReplicaElectionResult> = Vec::new();
    for (topic, result) in results {
        match topics.last_mut().filter(|last| last.topic == topic.as_ref()) {
            Some(last) => last.partition_result.push(result),
            None => {
                topics.push(ReplicaElectionResult { topic: SmolStr::new(topic), partition_result: vec![result] });
            }
        }
    }
    topics
}

/// The response when the whole request fails. Each partition in `requested` has the error, and so
/// has the top level if the version allows.
fn refused(version: i16, requested: &[TopicPartition], error: ErrorCode, message: &str) -> ElectLeadersResponse {
    let partition_error = |partition_id| PartitionResult {
        partition_id,
        error_code: error.code(),
        error_message: Some(SmolStr::new(message)),
    };
    ElectLeadersResponse {
        error_code: if version >= ELECTION_TYPE_FROM { error.code() } else { ErrorCode::None.code() },
        replica_election_results: by_topic(requested.iter().map(|p| (&p.topic, partition_error(p.partition)))),
        ..Default::default()
    }
}
