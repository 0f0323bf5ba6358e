//! Users whose credentials move between clusters (`/admin/v1/user-imports`, and mirrors).
//!
//! A credential allows guessing its password offline. So these types have no `Debug`, and no error
//! quotes their content.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rookery_raft::controller::security_control::ScramUser;
use rookery_raft::record::{ScramMechanism, UserScramCredential};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The users in one [`ImportUsers`].
pub const IMPORTED_USERS_MAX: usize = 100;

/// A user with its salted keys.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct UserCredentials {
    pub name: String,
    pub scram_sha_256: Option<SaltedKeys>,
    pub scram_sha_512: Option<SaltedKeys>,
    /// Whether Rookery has set both from one password.
    #[serde(default)]
    pub is_pair: bool,
}

/// What a server stores for one SCRAM mechanism (RFC 5802). The salt and the keys are Base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SaltedKeys {
    pub salt: String,
    #[serde(alias = "storedKey")]
    pub stored_key: String,
    #[serde(alias = "serverKey")]
    pub server_key: String,
    pub iterations: i32,
}

impl UserCredentials {
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    pub fn keys_mut(&mut self, mechanism: ScramMechanism) -> &mut Option<SaltedKeys> {
        match mechanism {
            ScramMechanism::Sha256 => &mut self.scram_sha_256,
            ScramMechanism::Sha512 => &mut self.scram_sha_512,
        }
    }

    pub fn encode(user: &ScramUser) -> Self {
        let mut encoded = Self { is_pair: user.is_pair, ..Self::new(&user.name) };
        for credential in &user.credentials {
            *encoded.keys_mut(credential.mechanism) = Some(SaltedKeys {
                salt: BASE64_STANDARD.encode(&credential.salt),
                stored_key: BASE64_STANDARD.encode(&credential.stored_key),
                server_key: BASE64_STANDARD.encode(&credential.server_key),
                iterations: credential.iterations,
            });
        }
        encoded
    }

    /// Fails unless the user exists and can be stored.
    pub fn decode(&self) -> Result<ScramUser, String> {
        let bytes = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| "a salt or key is not Base64".to_owned());
        let mut user = ScramUser { is_pair: self.is_pair, ..ScramUser::absent(&self.name) };
        let both = [(ScramMechanism::Sha256, &self.scram_sha_256), (ScramMechanism::Sha512, &self.scram_sha_512)];
        for (mechanism, keys) in both {
            let Some(keys) = keys else { continue };
            user.credentials.push(UserScramCredential {
                user: self.name.clone(),
                mechanism,
                salt: bytes(&keys.salt)?,
                stored_key: bytes(&keys.stored_key)?,
                server_key: bytes(&keys.server_key)?,
                iterations: keys.iterations,
            });
        }
        user.check().map_err(|error| error.to_string())?;
        Ok(user)
    }
}

/// A request to create users from their salted keys.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportUsers {
    /// At most 100.
    pub users: Vec<UserCredentials>,
    /// Only return the outcomes.
    #[serde(default)]
    pub dry_run: bool,
}

impl ImportUsers {
    pub fn new(users: Vec<UserCredentials>, dry_run: bool) -> Self {
        Self { users, dry_run }
    }
}

/// The result of an import of users.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ImportedUsers {
    /// In the order of the request.
    pub users: Vec<ImportedUser>,
}

impl ImportedUsers {
    pub fn new(users: Vec<ImportedUser>) -> Self {
        Self { users }
    }
}

/// What an import did with one user.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ImportedUser {
    pub name: String,
    /// `created`, `unchanged`, `kept` if it exists with other credentials, or `refused`.
    pub outcome: String,
    /// The cause of a refusal, or a warning.
    pub message: Option<String>,
}

impl ImportedUser {
    pub fn new(name: &str, outcome: &str, message: Option<String>) -> Self {
        Self { name: name.to_owned(), outcome: outcome.to_owned(), message }
    }
}
