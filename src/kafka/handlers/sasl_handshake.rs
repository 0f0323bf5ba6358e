//! SaslHandshake (key 17). `net/authenticator.rs` handles those that begin a login. This handler
//! gets the others: the listener has no SASL, or the session never expires.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

pub async fn handle(_: &Handlers, _: &mut RequestContext, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() }
}
