//! ExpireDelegationToken (key 40): sets a token's expiry. A negative period removes the token.

use super::Handlers;
use super::context::RequestContext;
use super::delegation_tokens::{self, NO_TIMESTAMP};
use rookery_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use rookery_raft::controller::security_control::SecurityCommand;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let changed = async {
        let issuer = delegation_tokens::issuer(handlers, context)?;
        let command = SecurityCommand::ExpireToken {
            token_id: delegation_tokens::find(handlers, issuer, &request.hmac).await?,
            caller: context.session.principal.to_string(),
            period_ms: request.expiry_time_period_ms,
        };
        delegation_tokens::submit(handlers, command).await
    };
    match changed.await {
        Ok(token) => ExpireDelegationTokenResponse { expiry_timestamp_ms: token.expiry_ms, ..Default::default() },
        Err(error_code) => {
            ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms: NO_TIMESTAMP, ..Default::default() }
        }
    }
}
