//! Manages users, which are names with SCRAM credentials (KIP-554). Passwords are hashed here, so
//! no request holds one.
//!
//! One request sets both mechanisms. A deletion takes one request for each, and can be repeated
//! after a failure between the two.

use super::{ClientError, check};
use rookery_base::secret::Secret;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use rookery_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use rookery_raft::controller::security_control::{SCRAM_ITERATIONS, SecurityError};
use rookery_raft::image::ScramImage;
use rookery_raft::record::ScramMechanism;
use rookery_security::sasl::scram::{ITERATIONS_MIN, random_salt, salted_password};
use std::collections::BTreeMap;

/// The mechanisms of every user. SCRAM-SHA-512, which generated client configs use, is first: it
/// survives an interrupted change.
const MECHANISMS: [(ScramMechanism, &str); 2] =
    [(ScramMechanism::Sha512, "SCRAM-SHA-512"), (ScramMechanism::Sha256, "SCRAM-SHA-256")];
const PASSWORD_BYTES_MAX: usize = 1024;

/// A user's iteration counts, by mechanism name.
pub type Credentials = BTreeMap<String, i32>;

pub fn describe_all() -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest { users: None }
}

/// A request that describes no user. It names one that cannot exist, because an empty list means
/// all users.
pub fn describe_none() -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest { users: Some(vec![Default::default()]) }
}

/// The credentials in a response, by user name.
pub fn described(response: DescribeUserScramCredentialsResponse) -> Result<BTreeMap<String, Credentials>, ClientError> {
    check(response.error_code, response.error_message.as_ref())?;
    let users = response.results.into_iter().map(|user| {
        check(user.error_code, user.error_message.as_ref())?;
        let credentials = MECHANISMS.iter().filter_map(|(mechanism, name)| {
            let info = user.credential_infos.iter().find(|info| info.mechanism == *mechanism as i8)?;
            Some(((*name).to_owned(), info.iterations))
        });
        Ok((user.user.to_string(), credentials.collect()))
    });
    users.collect()
}

/// The users in a node's own metadata, sorted by name and starting at `from`.
pub fn stored(scram: &ScramImage, from: &str) -> impl Iterator<Item = (String, Credentials)> {
    let mut previous = None;
    let names = scram.iter_from(from).map(|credential| &credential.user);
    names.filter(move |name| previous.replace(*name) != Some(*name)).map(move |name| {
        let credentials = MECHANISMS.iter().filter_map(|(mechanism, label)| {
            Some(((*label).to_owned(), scram.credential(name, *mechanism)?.iterations))
        });
        (name.clone(), credentials.collect())
    })
}

/// Sets both mechanisms, so that no old password stays valid. Takes milliseconds of CPU.
pub fn set_password(
    user: &str,
    password: &Secret,
    iterations: Option<i32>,
) -> Result<AlterUserScramCredentialsRequest, ClientError> {
    let invalid = |why: String| Err(ClientError::Invalid(why));
    let password = password.expose().as_bytes();
    let iterations = iterations.unwrap_or(ITERATIONS_MIN);
    if ["", "*", "ANONYMOUS"].contains(&user) || user.contains(|c: char| c == ':' || c.is_control()) {
        return invalid(
            "a user name cannot be empty, `*` or `ANONYMOUS`, or contain a colon or a control character".to_owned(),
        );
    }
    if password.contains(&b'\n') {
        return invalid("password: it has more than one line".to_owned());
    }
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) || password.iter().any(u8::is_ascii_control) {
        return invalid(format!("password: expected 1 to {PASSWORD_BYTES_MAX} bytes without control characters"));
    }
    if !SCRAM_ITERATIONS.contains(&iterations) {
        return invalid(format!(
            "iterations must be from {ITERATIONS_MIN} to {}, not {iterations}",
            SCRAM_ITERATIONS.end()
        ));
    }
    // The common salt makes them a pair, so a new password for one ends both.
    let salt = random_salt();
    let upsertions = MECHANISMS.map(|(mechanism, _)| ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism as i8,
        iterations,
        salted_password: salted_password(mechanism, password, &salt, iterations.unsigned_abs()).to_vec().into(),
        salt: salt.clone().into(),
    });
    Ok(AlterUserScramCredentialsRequest { upsertions: upsertions.into(), ..request() })
}

/// Whether a [`set_password`] with the tagged field `only_new` has found the user. Its error code
/// is also that of [`refuses_pair`].
pub fn is_taken(error: &ClientError) -> bool {
    let taken = SecurityError::UserExists.to_string();
    matches!(error, ClientError::Refused { message: Some(message), .. } if message.as_str() == taken)
}

/// Whether Kafka or a node of 0.4.0 has refused to set both mechanisms, which needs [`one_by_one`].
pub fn refuses_pair(error: &ClientError) -> bool {
    error.kafka() == Some(ErrorCode::DuplicateResource) && !is_taken(error)
}

/// One request for each mechanism of a [`set_password`].
pub fn one_by_one(request: &AlterUserScramCredentialsRequest) -> Vec<AlterUserScramCredentialsRequest> {
    let upsertions = request.upsertions.iter().map(|upsertion| vec![upsertion.clone()]);
    upsertions.map(|upsertions| AlterUserScramCredentialsRequest { upsertions, ..self::request() }).collect()
}

pub fn delete(user: &str, credentials: &Credentials) -> Vec<AlterUserScramCredentialsRequest> {
    let existing = MECHANISMS.into_iter().rev().filter(|(_, name)| credentials.contains_key(*name));
    let deletions =
        existing.map(|(mechanism, _)| vec![ScramCredentialDeletion { name: user.into(), mechanism: mechanism as i8 }]);
    deletions.map(|deletions| AlterUserScramCredentialsRequest { deletions, ..request() }).collect()
}

/// A request without changes. Its tagged field says that a deleted credential means a deleted user,
/// and that a new password must end the old one.
pub fn request() -> AlterUserScramCredentialsRequest {
    AlterUserScramCredentialsRequest { whole_users: true, ..Default::default() }
}

pub fn altered(response: &AlterUserScramCredentialsResponse) -> Result<(), ClientError> {
    let result = response.results.first().ok_or_else(|| ClientError::omitted("the user"))?;
    check(result.error_code, result.error_message.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_of_several_lines_is_refused_for_that_reason() {
        let error = set_password("alice", &"secret\r\n# rotated in May".into(), None).err().unwrap();
        assert_eq!(error.to_string(), "password: it has more than one line");
    }
}
