//! CreateDelegationToken (key 38): issues a token for the caller, or for another owner (KIP-373).

use super::Handlers;
use super::context::RequestContext;
use super::delegation_tokens::{self, NO_TIMESTAMP, USER};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rookery_base::principal::Principal;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use rookery_raft::controller::security_control::{NewToken, ScramUser, SecurityCommand};
use rookery_raft::record::{FeatureLevel, UserGroups};
use rookery_security::oauth::reads_groups;

/// The first version whose response names the token's requester.
const REQUESTER_FROM: i16 = 3;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let caller = context.session.principal.name();
    let (owner_type, owner) = match request.owner_principal_name.as_deref() {
        None | Some("") => (USER, caller),
        Some(name) => (request.owner_principal_type.as_deref().unwrap_or_default(), name),
    };
    let mut response = CreateDelegationTokenResponse {
        principal_type: owner_type.into(),
        principal_name: owner.into(),
        issue_timestamp_ms: NO_TIMESTAMP,
        expiry_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        ..Default::default()
    };
    if context.version >= REQUESTER_FROM {
        response.token_requester_principal_type = USER.into();
        response.token_requester_principal_name = caller.into();
    }
    if let Err(error_code) = create(handlers, context, &request, &mut response).await {
        response.error_code = error_code;
    }
    response
}

/// Adds the token to `response`, which already names its owner.
async fn create(
    handlers: &Handlers,
    context: &RequestContext,
    request: &CreateDelegationTokenRequest,
    response: &mut CreateDelegationTokenResponse,
) -> Result<(), i16> {
    let issuer = delegation_tokens::issuer(handlers, context)?;
    if response.principal_type != USER || request.renewers.iter().any(|renewer| renewer.principal_type != USER) {
        return Err(ErrorCode::InvalidPrincipalType.code());
    }
    let new = NewToken {
        // Without its top bit an id cannot begin with `-`, which tools would take for a flag.
        token_id: BASE64_URL_SAFE_NO_PAD.encode((rand::random::<u128>() >> 1).to_be_bytes()),
        owner: Principal::user(&response.principal_name).to_string(),
        requester: context.session.principal.to_string(),
        renewers: request.renewers.iter().map(|renewer| Principal::user(&renewer.principal_name).to_string()).collect(),
        max_lifetime_ms: issuer.lifetime_ms(request.max_lifetime_ms),
        renew_period_ms: issuer.renew_period_ms(0),
    };
    // Without its owner's claims, a token would avoid the Deny of a group.
    let image = handlers.broker.image();
    let has_password = || ScramUser::stored(&image, &response.principal_name).exists();
    let groups = match new.owner == new.requester {
        true => context.session.principal.claimed_groups().lasting(),
        // An owner with a password can log in without claims anyway.
        false if reads_groups(&handlers.broker.config) && !has_password() => UserGroups::stored([UserGroups::UNKNOWN]),
        false => UserGroups::NONE,
    };
    let command = match !groups.is_empty() && image.features.is_finalized(FeatureLevel::METADATA_8) {
        true => SecurityCommand::CreateTokenInGroups(new, groups),
        false => SecurityCommand::CreateToken(new),
    };
    let token = delegation_tokens::submit(handlers, command).await?;
    response.issue_timestamp_ms = token.issue_ms;
    response.expiry_timestamp_ms = token.expiry_ms;
    response.max_timestamp_ms = token.max_ms;
    response.hmac = issuer.hmac(&token.token_id).into();
    response.token_id = token.token_id.into();
    Ok(())
}
