//! UnregisterBroker (key 64): removes the registration of a broker that is gone permanently.

use super::Handlers;
use super::context::RequestContext;
use super::errors::channel_code;
use super::request::bounded_timeout;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use rookery_raft::controller::ControllerRequest;
use rookery_raft::ids::NodeId;

// The request has no timeout of its own.
const TIMEOUT_MS: i32 = 15_000;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let unregister = ControllerRequest::UnregisterBroker { id: NodeId(request.broker_id) };
    match handlers.broker.call_controller(unregister, bounded_timeout(TIMEOUT_MS)).await {
        Ok(_) => UnregisterBrokerResponse { error_message: None, ..Default::default() },
        Err(error) => UnregisterBrokerResponse {
            error_code: channel_code(&error).code(),
            error_message: Some(SmolStr::new(error.to_string())),
            ..Default::default()
        },
    }
}
