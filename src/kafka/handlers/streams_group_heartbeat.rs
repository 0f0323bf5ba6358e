//! StreamsGroupHeartbeat (key 88), which also creates the application's internal topics.

use super::authorization::in_handler;
use super::context::RequestContext;
use super::errors::controller_code;
use super::groups::client_host;
use super::throttling::mutations::{EXCEEDED, MutationQuota};
use super::{Handlers, auditing};
use rookery_coordinator::group::{GroupError, GroupType};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use rookery_raft::controller::{ControllerError, ControllerRequest, ControllerResponse, CreateTopicsRequest, NewTopic};
use rookery_security::audit::AuditOutcome;
use std::time::Duration;

/// The wait for the controller: short, because the member's session runs meanwhile. A later
/// heartbeat retries.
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

/// Creates the topics, and returns the errors. As in Kafka, it creates none unless the caller may
/// create them all.
async fn create_topics(handlers: &Handlers, context: &RequestContext, mut topics: Vec<NewTopic>) -> Vec<String> {
    let names: Vec<_> = topics.iter().map(|topic| SmolStr::new(&topic.name)).collect();
    let denied = names.iter().filter(|name| !in_handler::may_create_topic(handlers, context, name));
    let denied: Vec<_> = denied.map(|name| format!("{name} (not authorized to create it)")).collect();
    if !denied.is_empty() {
        return denied;
    }
    let mut quota = MutationQuota::new(context);
    let admitted =
        topics.iter().take_while(|topic| quota.admit(usize::try_from(topic.partitions).unwrap_or(1))).count();
    topics.truncate(admitted);
    let (names, throttled) = names.split_at(admitted);
    let mut errors: Vec<_> = throttled.iter().map(|name| format!("{name} ({})", EXCEEDED.name())).collect();
    if names.is_empty() {
        return errors;
    }
    let mut change = match auditing::begin_auto_creation(handlers, context, names) {
        Ok(change) => change,
        Err(error) => return vec![error.to_string()],
    };
    let request = ControllerRequest::CreateTopics(CreateTopicsRequest { topics, validate_only: false });
    let results = match handlers.broker.call_controller(request, CREATE_TIMEOUT).await {
        Ok(ControllerResponse::CreateTopics(results)) => results,
        Ok(_) => return vec!["unexpected response from the controller".to_owned()],
        Err(error) => return vec![error.to_string()],
    };
    quota.refund_failed(results.iter().map(|result| result.as_ref().err().map_or(0, |e| controller_code(e).code())));
    for (index, (name, result)) in names.iter().zip(results).enumerate() {
        let Err(error) = result else {
            change.set_outcome(index, AuditOutcome::Success, "");
            continue;
        };
        change.set_outcome(index, AuditOutcome::Failure, controller_code(&error).name());
        if !matches!(error, ControllerError::TopicAlreadyExists(_)) {
            errors.push(format!("{name} ({error})"));
        }
    }
    errors
}
