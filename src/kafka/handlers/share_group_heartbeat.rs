//! ShareGroupHeartbeat (key 76, KIP-932): passes a member's heartbeat to the coordinator.

use super::Handlers;
use super::context::RequestContext;
use super::groups::{client_host, heartbeat_interval};
use rookery_coordinator::group::{GroupError, GroupType};
use rookery_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    if let Err(error) = handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Share) {
        return refusal(error);
    }
    let host = client_host(&context.connection);
    let response = handlers.groups.share_group_heartbeat(&request, context.client_id(), host);
    let mut response = response.await.unwrap_or_else(refusal);
    let config = "share.heartbeat.interval.ms";
    response.heartbeat_interval_ms =
        heartbeat_interval(handlers, context, &request.group_id, config, response.heartbeat_interval_ms);
    response
}

fn refusal(error: GroupError) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: error.message.map(Into::into),
        ..Default::default()
    }
}
