//! SaslAuthenticate (key 36) outside a login. `net/authenticator.rs` handles those within one.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

pub async fn handle(_: &Handlers, _: &mut RequestContext, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("no SASL exchange is in progress on this connection".into()),
        ..Default::default()
    }
}
