//! RenewDelegationToken (key 39): postpones a token's expiry, up to its maximum lifetime.

use super::Handlers;
use super::context::RequestContext;
use super::delegation_tokens::{self, NO_TIMESTAMP};
use rookery_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use rookery_raft::controller::security_control::SecurityCommand;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let changed = async {
        let issuer = delegation_tokens::issuer(handlers, context)?;
        let command = SecurityCommand::RenewToken {
            token_id: delegation_tokens::find(handlers, issuer, &request.hmac).await?,
            caller: context.session.principal.to_string(),
            period_ms: issuer.renew_period_ms(request.renew_period_ms),
        };
        delegation_tokens::submit(handlers, command).await
    };
    match changed.await {
        Ok(token) => RenewDelegationTokenResponse { expiry_timestamp_ms: token.expiry_ms, ..Default::default() },
        Err(error_code) => {
            RenewDelegationTokenResponse { error_code, expiry_timestamp_ms: NO_TIMESTAMP, ..Default::default() }
        }
    }
}
