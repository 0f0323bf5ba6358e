//! CreatePartitions (key 37): adds partitions to existing topics.

use super::Handlers;
use super::context::RequestContext;
use super::errors::{channel_code, controller_code};
use super::request::{bounded_timeout, find_duplicates};
use super::throttling::mutations::{EXCEEDED, MutationQuota};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_partitions::{CreatePartitionsTopic, CreatePartitionsTopicResult};
use rookery_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use rookery_protocol::topics::is_internal;
use rookery_raft::controller::{
    ControllerRequest, ControllerResponse, CreatePartitionsRequest as Create, NewPartitions,
};
use rookery_raft::ids::NodeId;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    // As in Kafka, a duplicate topic name is refused with a single result.
    let duplicate_names = find_duplicates(request.topics.iter().map(|topic| &topic.name));
    let refused = |error: ErrorCode, message: &str| (error, Some(SmolStr::new(message)));
    let mut results: Vec<_> = duplicate_names
        .iter()
        .map(|name| result(name, refused(ErrorCode::InvalidRequest, "Duplicate topic name.")))
        .collect();
    // Kafka allows more partitions for internal topics, after which a group maps to a partition
    // that does not have its offsets.
    let (internal, accepted): (Vec<_>, Vec<_>) =
        request.topics.iter().filter(|t| !duplicate_names.contains(&t.name)).partition(|t| is_internal(&t.name));
    let message = "an internal topic cannot get more partitions: coordinators would no longer find their stored state";
    results.extend(internal.iter().map(|topic| result(&topic.name, refused(ErrorCode::InvalidRequest, message))));
    let mut quota = MutationQuota::new(context);
    let image = handlers.broker.image();
    let (accepted, throttled): (Vec<_>, Vec<_>) = accepted.into_iter().partition(|topic: &&CreatePartitionsTopic| {
        let known = image.topics.by_name(&topic.name).filter(|_| !request.validate_only);
        let count = usize::try_from(topic.count).unwrap_or(0);
        quota.admit(known.map_or(0, |known| count.saturating_sub(known.partitions.len())))
    });
    results.extend(throttled.iter().map(|topic| result(&topic.name, refused(EXCEEDED, EXCEEDED.message()))));
    if !accepted.is_empty() {
        let create = Create {
            topics: accepted.iter().map(|topic| new_partitions(topic)).collect(),
            validate_only: request.validate_only,
        };
        let timeout = bounded_timeout(request.timeout_ms);
        let reply = handlers.broker.call_controller(ControllerRequest::CreatePartitions(create), timeout).await;
        match reply {
            Ok(ControllerResponse::CreatePartitions(outcomes)) if outcomes.len() == accepted.len() => {
                results.extend(accepted.iter().zip(outcomes).map(|(topic, outcome)| {
                    let outcome = match outcome {
                        Ok(()) => (ErrorCode::None, None),
                        Err(error) => refused(controller_code(&error), &error.to_string()),
                    };
                    result(&topic.name, outcome)
                }));
            }
            other => {
                let outcome = match other {
                    Ok(_) => refused(ErrorCode::UnknownServerError, "unexpected response from the controller"),
                    Err(error) => refused(channel_code(&error), &error.to_string()),
                };
                results.extend(accepted.iter().map(|topic| result(&topic.name, outcome.clone())));
            }
        }
        quota.refund_failed(results[results.len() - accepted.len()..].iter().map(|result| result.error_code));
    }
    CreatePartitionsResponse { results, ..Default::default() }
}

fn new_partitions(topic: &CreatePartitionsTopic) -> NewPartitions {
    let brokers = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
    NewPartitions {
        topic: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|all| all.iter().map(|one| brokers(&one.broker_ids)).collect()),
    }
}

fn result(name: &SmolStr, (error, error_message): (ErrorCode, Option<SmolStr>)) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult { name: name.clone(), error_code: error.code(), error_message }
}
