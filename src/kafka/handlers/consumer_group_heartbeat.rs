//! ConsumerGroupHeartbeat (key 68, KIP-848): passes a member's heartbeat to the coordinator.

use super::Handlers;
use super::context::RequestContext;
use super::groups::{client_host, heartbeat_interval};
use rookery_coordinator::group::{GroupError, GroupType};
use rookery_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(error) = handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Consumer) {
        return refusal(error);
    }
    let host = client_host(&context.connection);
    let access = context.session.access.clone();
    let response =
        handlers.groups.consumer_group_heartbeat(&request, context.version, context.client_id(), host, access);
    let mut response = response.await.unwrap_or_else(refusal);
    let config = "consumer.heartbeat.interval.ms";
    response.heartbeat_interval_ms =
        heartbeat_interval(handlers, context, &request.group_id, config, response.heartbeat_interval_ms);
    response
}

fn refusal(error: GroupError) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: error.message.map(Into::into),
        ..Default::default()
    }
}
