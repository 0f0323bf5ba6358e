//! What the four delegation token APIs share (KIP-48). Errors are Kafka's error codes.

use super::Handlers;
use super::context::RequestContext;
use super::errors::channel_code;
use crate::net::LoginKind;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::security_control::{DelegationToken, SecurityCommand, SecurityResponse};
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_security::token::TokenIssuer;
use std::time::Duration;

/// The only principal type.
pub const USER: &str = "User";
/// The timestamps of a response with an error.
pub const NO_TIMESTAMP: i64 = -1;
/// How long to wait for the controller. These requests have no timeout of their own.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The broker's token issuer. Refuses anonymous callers, and those that logged in with a token:
/// they could extend their own access.
pub fn issuer<'a>(handlers: &'a Handlers, context: &RequestContext) -> Result<&'a TokenIssuer, i16> {
    if !matches!(context.session.login, LoginKind::Sasl | LoginKind::Certificate) {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed.code());
    }
    let issuer = handlers.security.as_ref().and_then(|security| security.sasl.tokens());
    issuer.ok_or(ErrorCode::DelegationTokenAuthDisabled.code())
}

/// The id of the token with this HMAC.
pub async fn find(handlers: &Handlers, issuer: &TokenIssuer, hmac: &[u8]) -> Result<String, i16> {
    issuer.find(&handlers.broker.image(), hmac).await.ok_or(ErrorCode::DelegationTokenNotFound.code())
}

/// Sends the command to the controller, and returns the token after the change.
pub async fn submit(handlers: &Handlers, command: SecurityCommand) -> Result<DelegationToken, i16> {
    match handlers.broker.command(ControllerCommand::Security(command), TIMEOUT).await {
        Ok(CommandResponse::Security(SecurityResponse::Token(token))) => token.map_err(|error| error.code()),
        Ok(_) => Err(ErrorCode::UnknownServerError.code()),
        Err(error) => Err(channel_code(&error).code()),
    }
}
