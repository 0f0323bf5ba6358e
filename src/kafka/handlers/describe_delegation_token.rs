//! DescribeDelegationToken (key 41): the tokens that the caller may see, with their HMACs.

use super::Handlers;
use super::authorization::in_handler::may_describe_token;
use super::context::RequestContext;
use super::delegation_tokens::{self, USER};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::describe_delegation_token::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use rookery_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use rookery_raft::controller::security_control::DelegationToken;
use rookery_security::token::TokenIssuer;
use std::collections::BTreeSet;

/// The first version whose response names the token's requester.
const REQUESTER_FROM: i16 = 3;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let issuer = match delegation_tokens::issuer(handlers, context) {
        Ok(issuer) => issuer,
        Err(error_code) => return DescribeDelegationTokenResponse { error_code, ..Default::default() },
    };
    // Null selects all tokens, and an empty list none. As in Kafka, it also matches renewers.
    let owners: Option<BTreeSet<String>> = request.owners.map(|owners| {
        owners.iter().map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name)).collect()
    });
    let image = handlers.broker.image();
    let tokens = DelegationToken::all(&image)
        .filter(|token| owners.as_ref().is_none_or(|owners| parties(token).any(|party| owners.contains(party))))
        .filter(|token| {
            parties(token).any(|party| party == context.session.principal.as_str())
                || may_describe_token(context, &image, &token.token_id, &token.owner)
        })
        .map(|token| describe(&token, issuer, context.version));
    DescribeDelegationTokenResponse { tokens: tokens.collect(), ..Default::default() }
}

fn parties(token: &DelegationToken) -> impl Iterator<Item = &String> {
    [&token.owner, &token.requester].into_iter().chain(&token.renewers)
}

fn describe(token: &DelegationToken, issuer: &TokenIssuer, version: i16) -> DescribedDelegationToken {
    let name = |principal: &str| SmolStr::new(principal.split_once(':').map_or(principal, |(_, name)| name));
    let renewer = |renewer: &String| DescribedDelegationTokenRenewer {
        principal_type: USER.into(),
        principal_name: name(renewer),
    };
    let mut described = DescribedDelegationToken {
        principal_type: USER.into(),
        principal_name: name(&token.owner),
        issue_timestamp: token.issue_ms,
        expiry_timestamp: token.expiry_ms,
        max_timestamp: token.max_ms,
        token_id: token.token_id.as_str().into(),
        hmac: issuer.hmac(&token.token_id).into(),
        renewers: token.renewers.iter().map(renewer).collect(),
        ..Default::default()
    };
    if version >= REQUESTER_FROM {
        described.token_requester_principal_type = USER.into();
        described.token_requester_principal_name = name(&token.requester);
    }
    described
}
