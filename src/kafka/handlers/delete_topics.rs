//! DeleteTopics (key 20): by name, or by id from version 6 on.

use super::Handlers;
use super::context::RequestContext;
use super::errors::{channel_code, controller_code};
use super::request::{bounded_timeout, find_duplicates};
use super::throttling::mutations::{EXCEEDED, MutationQuota};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_topics::{DeletableTopicResult, DeleteTopicState};
use rookery_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use rookery_raft::controller::{ControllerRequest, ControllerResponse, TopicRef};
use rookery_raft::ids::TopicId;

/// The first version that knows TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_FROM: i16 = 3;
/// The first version that can name topics by id.
const TOPIC_IDS_FROM: i16 = 6;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let version = context.version;
    let mut requested: Vec<DeleteTopicState> = if version >= TOPIC_IDS_FROM {
        request.topics
    } else {
        let by_name = |name| DeleteTopicState { name: Some(name), ..Default::default() };
        request.topic_names.into_iter().map(by_name).collect()
    };
    if !handlers.broker.config.topics.may_delete {
        let code =
            if version < DELETION_DISABLED_FROM { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
        let responses = requested.iter().map(|t| refused(version, t, code, "Topic deletion is disabled.")).collect();
        return DeleteTopicsResponse { responses, ..Default::default() };
    }
    let invalid = take_invalid(&mut requested);
    let mut quota = MutationQuota::new(context);
    let image = handlers.broker.image();
    let (requested, throttled): (Vec<_>, Vec<_>) = requested.into_iter().partition(|topic: &DeleteTopicState| {
        let id = topic.name.as_ref().and_then(|name| image.topics.id_of(name)).unwrap_or(TopicId(topic.topic_id));
        quota.admit(image.topics.by_id(id).map_or(0, |known| known.partitions.len()))
    });
    let mut responses =
        if requested.is_empty() { Vec::new() } else { delete(handlers, version, &requested, request.timeout_ms).await };
    quota.refund_failed(responses.iter().map(|response| response.error_code));
    responses.extend(throttled.iter().map(|topic| refused(version, topic, EXCEEDED, EXCEEDED.message())));
    responses.extend(invalid);
    DeleteTopicsResponse { responses, ..Default::default() }
}

/// Removes and refuses duplicates, and entries with both or neither of name and id.
pub(super) fn take_invalid(topics: &mut Vec<DeleteTopicState>) -> Vec<DeletableTopicResult> {
    let named = |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id);
    let repeated = find_duplicates(topics.iter().map(named));
    let is_valid = |t: &DeleteTopicState| t.name.is_some() == t.topic_id.is_nil() && !repeated.contains(&named(t));
    let refusal = |topic: DeleteTopicState| DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some("specify each topic once, either by name or by id".into()),
    };
    topics.extract_if(.., |topic| !is_valid(topic)).map(refusal).collect()
}

async fn delete(
    handlers: &Handlers,
    version: i16,
    requested: &[DeleteTopicState],
    timeout_ms: i32,
) -> Vec<DeletableTopicResult> {
    let topics = requested
        .iter()
        .map(|topic| match &topic.name {
            Some(name) => TopicRef::Name(name.to_string()),
            None => TopicRef::Id(TopicId(topic.topic_id)),
        })
        .collect();
    let reply =
        handlers.broker.call_controller(ControllerRequest::DeleteTopics { topics }, bounded_timeout(timeout_ms)).await;
    match reply {
        Ok(ControllerResponse::DeleteTopics(outcomes)) if outcomes.len() == requested.len() => requested
            .iter()
            .zip(outcomes)
            .map(|(topic, outcome)| match outcome {
                Ok(deleted) => DeletableTopicResult {
                    name: Some(SmolStr::new(&deleted.name)),
                    topic_id: deleted.id.0,
                    ..Default::default()
                },
                Err(error) => refused(version, topic, controller_code(&error), &error.to_string()),
            })
            .collect(),
        Ok(_) => requested
            .iter()
            .map(|t| refused(version, t, ErrorCode::UnknownServerError, "unexpected response from the controller"))
            .collect(),
        Err(error) => {
            let (code, message) = (channel_code(&error), error.to_string());
            requested.iter().map(|t| refused(version, t, code, &message)).collect()
        }
    }
}

fn refused(version: i16, topic: &DeleteTopicState, error: ErrorCode, message: &str) -> DeletableTopicResult {
    // Versions below 6 always identify topics by name, and the name cannot be null.
    let name =
        if version >= TOPIC_IDS_FROM { topic.name.clone() } else { Some(topic.name.clone().unwrap_or_default()) };
    DeletableTopicResult {
        name,
        topic_id: topic.topic_id,
        error_code: error.code(),
        error_message: Some(SmolStr::new(message)),
    }
}
