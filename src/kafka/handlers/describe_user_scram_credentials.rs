//! DescribeUserScramCredentials (key 50): mechanisms and iterations, never salts or keys (KIP-554).

use super::Handlers;
use super::context::RequestContext;
use super::request::find_duplicates;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_user_scram_credentials::{CredentialInfo, DescribeUserScramCredentialsResult};
use rookery_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use rookery_raft::record::ScramMechanism;
use std::collections::BTreeSet;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = handlers.broker.image();
    let named = || request.users.iter().flatten().map(|user| user.name.as_str());
    let duplicates = find_duplicates(named());
    let mut users: BTreeSet<&str> = named().collect();
    if users.is_empty() {
        users.extend(image.scram.iter().map(|credential| credential.user.as_str()));
    }
    let results = users.into_iter().map(|user| {
        let refused = |error: ErrorCode, message: &str| DescribeUserScramCredentialsResult {
            user: user.into(),
            error_code: error.code(),
            error_message: Some(message.into()),
            credential_infos: Vec::new(),
        };
        let credential_infos: Vec<_> = [ScramMechanism::Sha256, ScramMechanism::Sha512]
            .into_iter()
            .filter_map(|mechanism| image.scram.credential(user, mechanism))
            .map(|stored| CredentialInfo { mechanism: stored.mechanism.id() as i8, iterations: stored.iterations })
            .collect();
        if duplicates.contains(user) {
            refused(ErrorCode::DuplicateResource, "the request names this user more than once")
        } else if credential_infos.is_empty() {
            refused(ErrorCode::ResourceNotFound, "the user has no SCRAM credential")
        } else {
            DescribeUserScramCredentialsResult { user: user.into(), credential_infos, ..Default::default() }
        }
    });
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}
