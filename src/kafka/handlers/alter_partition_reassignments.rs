//! AlterPartitionReassignments (key 45, KIP-455, KIP-860): starts or cancels reassignments.

use super::Handlers;
use super::context::RequestContext;
use super::errors::{channel_code, controller_code};
use super::request::bounded_timeout;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
};
use rookery_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest as Alter, ControllerError, ControllerRequest, ControllerResponse,
    PartitionReassignment,
};
use rookery_raft::ids::{NodeId, TopicPartition};
use std::sync::Arc;

/// The most partitions and replicas in one request. It bounds the request to the controller.
const REPLICAS_MAX: usize = 100_000;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let of_partition = |p: &ReassignablePartition| 1 + p.replicas.as_ref().map_or(0, Vec::len);
    let named = request.topics.iter().flat_map(|topic| &topic.partitions).map(of_partition).sum::<usize>();
    if named > REPLICAS_MAX {
        return refused(ErrorCode::InvalidRequest, "too many partitions and replicas in one request");
    }
    // Only the frame's size limits an illegal topic name, so it is not sent to the controller.
    let legal = |topic: &&ReassignableTopic| is_legal_topic_name(&topic.name);
    let partitions: Vec<_> = request.topics.iter().filter(legal).flat_map(reassignments).collect();
    let count = partitions.len();
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let alter = ControllerRequest::AlterPartitionReassignments(Alter { partitions, allow_replication_factor_change });
    let outcomes = match handlers.broker.call_controller(alter, bounded_timeout(request.timeout_ms)).await {
        Ok(ControllerResponse::AlterPartitionReassignments(outcomes)) if outcomes.len() == count => outcomes,
        Ok(_) => return refused(ErrorCode::UnknownServerError, "unexpected response from the controller"),
        Err(error) => return refused(channel_code(&error), &error.to_string()),
    };
    let mut outcomes = outcomes.into_iter();
    let responses = request.topics.iter().map(|topic| {
        let was_forwarded = legal(&topic);
        let of_partition = |p: &ReassignablePartition| {
            let outcome = if was_forwarded { outcomes.next() } else { None };
            response(p.partition_index, outcome.unwrap_or(Err(ControllerError::UnknownTopicOrPartition)))
        };
        let partitions = topic.partitions.iter().map(of_partition).collect();
        ReassignableTopicResponse { name: topic.name.clone(), partitions }
    });
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change,
        error_message: None,
        responses: responses.collect(),
        ..Default::default()
    }
}

fn reassignments(topic: &ReassignableTopic) -> impl Iterator<Item = PartitionReassignment> {
    let name: Arc<str> = topic.name.as_str().into();
    topic.partitions.iter().map(move |p| PartitionReassignment {
        partition: TopicPartition { topic: name.clone(), partition: p.partition_index },
        replicas: p.replicas.as_ref().map(|replicas| replicas.iter().copied().map(NodeId).collect()),
    })
}

fn response(partition_index: i32, outcome: Result<(), ControllerError>) -> ReassignablePartitionResponse {
    let (error_code, error_message) = match outcome {
        Ok(()) => (ErrorCode::None, None),
        Err(error) => (controller_code(&error), Some(SmolStr::new(error.to_string()))),
    };
    ReassignablePartitionResponse { partition_index, error_code: error_code.code(), error_message }
}

fn refused(error: ErrorCode, message: &str) -> AlterPartitionReassignmentsResponse {
    AlterPartitionReassignmentsResponse {
        error_code: error.code(),
        error_message: Some(SmolStr::new(message)),
        ..Default::default()
    }
}
