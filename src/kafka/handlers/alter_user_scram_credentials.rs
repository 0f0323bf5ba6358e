//! AlterUserScramCredentials (key 51): sets and deletes SCRAM credentials (KIP-554).
//!
//! A salted password is enough to log in, so only the keys derived from it leave this broker.
//!
//! Rookery's tools add two tagged fields. With `only_new`, the controller refuses a user that
//! exists. With `whole_users`, a deletion removes the user from its groups, and a change is refused
//! if a fixed password would outlive it. Other tools also delete credentials to replace a password.

use super::Handlers;
use super::context::RequestContext;
use super::errors::channel_code;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use rookery_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use rookery_raft::controller::security_control::{ScramChange, ScramUser, SecurityCommand, SecurityResponse};
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{FeatureLevel, ScramMechanism, UserScramCredential};
use rookery_security::sasl::scram::{self, ScramKeys};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait for the controller. The request has no timeout of its own.
const TIMEOUT: Duration = Duration::from_secs(15);
const FIXED_USER: &str = "the user also has a fixed PLAIN password, which would stay valid: first remove it from the \
                          JAAS config or KAFKA_CLIENT_USERS, and restart. To lock the user out at once, use \
                          `rookery acl deny`";
const NOT_ONE_PASSWORD: &str = "a request with only_new must set both credentials of one user, and nothing else";

type Validated<T> = Result<T, (ErrorCode, &'static str)>;

pub async fn handle(
    handlers: &Handlers,
    _: &mut RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut results = Vec::new();
    let mut users = Vec::new();
    let mut changes = Vec::new();
    let change_count = request.deletions.len() + request.upsertions.len();
    for (user, of_user) in by_user(&request) {
        let is_fixed = || handlers.security.as_ref().is_some_and(|security| security.sasl.is_fixed_user(&user));
        match of_user {
            Ok(of_user) if request.only_new && (of_user.len() != 2 || change_count != 2) => {
                results.push(result(user, ErrorCode::InvalidRequest.code(), Some(NOT_ONE_PASSWORD)));
            }
            Ok(of_user)
                if request.whole_users && is_fixed() && ends_password(&handlers.broker.image(), &of_user[0]) =>
            {
                results.push(result(user, ErrorCode::PolicyViolation.code(), Some(FIXED_USER)));
            }
            Ok(of_user) => {
                users.push((changes.len(), user));
                changes.extend(of_user);
            }
            Err((error, message)) => results.push(result(user, error.code(), Some(message))),
        }
    }
    if !changes.is_empty() {
        let creates = request.only_new && handlers.broker.image().features.is_finalized(FeatureLevel::METADATA_8);
        let command = ControllerCommand::Security(match new_user(&changes).filter(|_| creates) {
            Some(user) => SecurityCommand::ImportUsers(vec![user]),
            None => SecurityCommand::AlterScram(changes),
        });
        let response = handlers.broker.command(command, TIMEOUT).await;
        results.extend(users.into_iter().map(|(index, user)| match &response {
            Ok(CommandResponse::Security(SecurityResponse::Results(all))) if index < all.len() => match &all[index] {
                Ok(()) => result(user, ErrorCode::None.code(), None),
                Err(error) => result(user, error.code(), Some(&error.to_string())),
            },
            Ok(_) => result(user, ErrorCode::UnknownServerError.code(), None),
            Err(error) => result(user, channel_code(error).code(), Some(&error.to_string())),
        }));
    }
    AlterUserScramCredentialsResponse { results, ..Default::default() }
}

/// The user, if the changes set both credentials of one password.
fn new_user(changes: &[ScramChange]) -> Option<ScramUser> {
    let mut pair = ScramChange::pair(changes)?;
    pair.sort_by_key(|credential| credential.mechanism != ScramMechanism::Sha256);
    Some(ScramUser { name: pair[0].user.clone(), credentials: pair.into_iter().cloned().collect(), is_pair: true })
}

/// Whether the change deletes a credential, or replaces the stored password with another.
fn ends_password(image: &MetadataImage, change: &ScramChange) -> bool {
    match change {
        // Both credentials of one password have the same salt.
        ScramChange::Upsert(new) => {
            ScramUser::stored(image, &new.user).credentials.iter().any(|old| old.salt != new.salt)
        }
        ScramChange::Delete { .. } => true,
    }
}

fn result(user: SmolStr, error_code: i16, message: Option<&str>) -> AlterUserScramCredentialsResult {
    AlterUserScramCredentialsResult { user, error_code, error_message: message.map(SmolStr::new) }
}

/// Groups the changes by user. As in Kafka, a request may change one credential of each user,
/// unless it sets both credentials of one password.
fn by_user(request: &AlterUserScramCredentialsRequest) -> BTreeMap<SmolStr, Validated<Vec<ScramChange>>> {
    let deletions = request.deletions.iter().map(|item| (&item.name, deletion(item, request.whole_users)));
    let upsertions = request.upsertions.iter().map(|item| (&item.name, upsertion(item)));
    let mut changes: BTreeMap<SmolStr, Vec<_>> = BTreeMap::new();
    for (user, change) in deletions.chain(upsertions) {
        changes.entry(user.clone()).or_default().push(change);
    }
    let validate = |of_user: Vec<Validated<ScramChange>>| {
        let is_pair = of_user.len() == 2 && ScramChange::pair(of_user.iter().flatten()).is_some();
        match of_user.len() == 1 || is_pair {
            true => of_user.into_iter().collect(),
            false => Err((ErrorCode::DuplicateResource, "the request changes this user more than once")),
        }
    };
    changes.into_iter().map(|(user, of_user)| (user, validate(of_user))).collect()
}

fn mechanism(id: i8) -> Validated<ScramMechanism> {
    ScramMechanism::from_id(id as u8).ok_or((ErrorCode::UnsupportedSaslMechanism, "unknown SCRAM mechanism"))
}

fn deletion(item: &ScramCredentialDeletion, leaves_groups: bool) -> Validated<ScramChange> {
    Ok(ScramChange::Delete { user: item.name.to_string(), mechanism: mechanism(item.mechanism)?, leaves_groups })
}

fn upsertion(item: &ScramCredentialUpsertion) -> Validated<ScramChange> {
    let mechanism = mechanism(item.mechanism)?;
    if item.salted_password.len() != scram::key_bytes(mechanism) {
        return Err((ErrorCode::UnacceptableCredential, "the salted password has the wrong length for its mechanism"));
    }
    let ScramKeys { stored_key, server_key, .. } = ScramKeys::new(mechanism, &item.salted_password);
    Ok(ScramChange::Upsert(UserScramCredential {
        user: item.name.to_string(),
        mechanism,
        salt: item.salt.to_vec(),
        stored_key,
        server_key,
        iterations: item.iterations,
    }))
}
