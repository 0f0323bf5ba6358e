//! StreamsGroupHeartbeat (key 88), which also creates the application's internal topics.

use super::Handlers;
use super::authorization::in_handler;
use super::context::RequestContext;
use super::groups::client_host;
use crate::coordinator::group::{GroupError, GroupType};
use rookery_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use rookery_raft::controller::{ControllerError, ControllerRequest, ControllerResponse, CreateTopicsRequest, NewTopic};
use std::time::Duration;

/// Short, because the member's session runs meanwhile. A later heartbeat retries.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    heartbeat(handlers, context, request).await.unwrap_or_else(|error| StreamsGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: error.message.map(Into::into),
        ..Default::default()
    })
}

async fn heartbeat(
    handlers: &Handlers,
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
    handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Streams)?;
    let host = client_host(&context.connection);
    let mut outcome = handlers.groups.streams_heartbeat(request, context.version, &context.client_id(), &host).await?;
    if !outcome.topics_to_create.is_empty() {
        let errors = create_topics(handlers, context, std::mem::take(&mut outcome.topics_to_create)).await;
        outcome.report_creation_errors(&errors);
    }
    Ok(outcome.response)
}

/// Returns the errors. As in Kafka, it creates no topic unless the caller may create them all.
async fn create_topics(handlers: &Handlers, context: &RequestContext, topics: Vec<NewTopic>) -> Vec<String> {
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let denied = names.iter().filter(|name| !in_handler::may_create_topic(handlers, context, name));
    let denied: Vec<_> = denied.map(|name| format!("{name} (not authorized to create it)")).collect();
    if !denied.is_empty() {
        return denied;
    }
    let request = ControllerRequest::CreateTopics(CreateTopicsRequest { topics, validate_only: false });
    match handlers.broker.ask_controller(request, CREATE_TIMEOUT).await {
        Ok(ControllerResponse::CreateTopics(results)) => {
            let errors = names.iter().zip(results).filter_map(|(name, result)| match result {
                Ok(_) | Err(ControllerError::TopicAlreadyExists(_)) => None,
                Err(error) => Some(format!("{name} ({error})")),
            });
            errors.collect()
        }
        Ok(_) => vec!["unexpected response from the controller".to_owned()],
        Err(error) => vec![error.to_string()],
    }
}
