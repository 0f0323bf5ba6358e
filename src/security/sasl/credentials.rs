//! Verifies clients against the SCRAM credentials and delegation tokens in the metadata. An unknown
//! user is checked against a made-up credential (a *decoy*), so that a client cannot tell whether a
//! user exists.

use super::cpu_queue::CpuQueue;
use super::scram::{self, ITERATIONS_MIN, ScramKeys};
use super::{AuthError, Identity};
use crate::secret::{ClusterSecret, Purpose};
use crate::token::TokenIssuer;
use aws_lc_rs::{digest, hmac};
use parking_lot::Mutex;
use rookery_base::clock::unix_ms;
use rookery_base::config::Secret;
use rookery_base::principal::Principal;
use rookery_raft::controller::security_control::{DelegationToken, has_scram_pair};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{ScramMechanism, UserScramCredential};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;

/// The most cached PBKDF2 results, which take about 1 MiB.
const CACHED_KEYS_MAX: usize = 4096;
const UNKNOWN_USER: &str = "unknown user, or no credential for this mechanism";
pub(super) const WRONG_PASSWORD: &str = "wrong password";

/// The credential whose removal ends a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialId {
    /// A bearer token, or a user of `sasl.jaas.config`: the metadata cannot revoke it.
    External,
    /// Any SCRAM credential of the principal, for PLAIN and for a pair of credentials. A password
    /// change removes one of a pair for a moment, which must not close connections.
    Password,
    Scram(ScramMechanism),
    Token(String),
}

pub(super) struct Credentials {
    pub tokens: Option<TokenIssuer>,
    pub cpu: LazyLock<CpuQueue>,
    /// Which of two credentials checks a clear-text password.
    preferred: ScramMechanism,
    /// Always the latest image. Receivers wake only when a credential or a token has changed.
    image: watch::Sender<Arc<MetadataImage>>,
    /// Derives decoy salts and cache keys. With a cluster secret it is the same on all nodes.
    key: hmac::Key,
    /// The results of PBKDF2 for valid passwords, by a MAC of all its inputs. A client that has
    /// logged in before therefore never waits behind failing logins.
    derived: Mutex<BTreeMap<[u8; 32], ScramKeys>>,
}

impl Credentials {
    pub fn new(preferred: ScramMechanism, tokens: Option<TokenIssuer>, secret: Option<&ClusterSecret>) -> Arc<Self> {
        let key: [u8; 32] = secret.map_or_else(rand::random, |secret| secret.sign(Purpose::ScramSalt, &[]));
        Arc::new(Self {
            tokens,
            preferred,
            cpu: LazyLock::new(CpuQueue::new),
            image: watch::Sender::new(MetadataImage::empty()),
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            derived: Mutex::default(),
        })
    }

    pub fn update(&self, image: &Arc<MetadataImage>, credentials_changed: bool) {
        self.image.send_if_modified(|current| {
            *current = image.clone();
            credentials_changed
        });
    }

    fn stored(&self, user: &str, mechanism: ScramMechanism) -> Option<Arc<UserScramCredential>> {
        self.image.borrow().scram.credential(user, mechanism).cloned()
    }

    /// The credential that PLAIN and the HTTP API use.
    pub fn for_password(&self, user: &str) -> Option<Arc<UserScramCredential>> {
        let image = self.image.borrow();
        let mechanisms = [self.preferred, ScramMechanism::Sha512, ScramMechanism::Sha256];
        mechanisms.into_iter().find_map(|mechanism| image.scram.credential(user, mechanism).cloned())
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    fn token(&self, id: &str) -> Option<DelegationToken> {
        DelegationToken::get(&self.image.borrow(), id).filter(|token| !token.is_expired(unix_ms()))
    }

    fn mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let tag = hmac::sign(&self.key, &fingerprint(parts));
        std::array::from_fn(|index| tag.as_ref()[index])
    }

    /// A credential with a stable salt and no keys, so that nothing verifies against it.
    fn decoy(&self, user: &str, mechanism: ScramMechanism, iterations: i32) -> Arc<UserScramCredential> {
        // Real users have one salt for both mechanisms or two, so decoys do too.
        let is_pair = self.mac(&[user.as_bytes()])[0] < 128;
        let salted_for = if is_pair { ScramMechanism::Sha512 } else { mechanism };
        let salt = scram::salt_from(&self.mac(&[user.as_bytes(), &[salted_for.id()]]));
        Arc::new(UserScramCredential {
            user: user.to_owned(),
            mechanism,
            salt,
            stored_key: Vec::new(),
            server_key: Vec::new(),
            iterations,
        })
    }

    /// The mechanism and iterations of some real user, for decoys to imitate.
    fn usual_cost(&self) -> (ScramMechanism, i32) {
        let first = self.image.borrow().scram.iter().next().cloned();
        let model = first.and_then(|first| self.for_password(&first.user));
        model.map_or((ScramMechanism::Sha256, ITERATIONS_MIN), |model| (model.mechanism, model.iterations))
    }

    /// The salt and iterations for SCRAM's first response, whether or not `name` exists.
    pub fn challenge(&self, name: &str, mechanism: ScramMechanism, is_token: bool) -> Arc<UserScramCredential> {
        if is_token {
            // Another salt than an unknown user of this name gets: equal salts would reveal decoys.
            let salt = scram::salt_from(&fingerprint(&[name.as_bytes()]));
            return Arc::new(UserScramCredential {
                salt,
                ..Arc::unwrap_or_clone(self.decoy(name, mechanism, ITERATIONS_MIN))
            });
        }
        let (_, iterations) = self.usual_cost();
        let decoy = self.decoy(name, mechanism, iterations);
        self.stored(name, mechanism).unwrap_or(decoy)
    }

    /// The current keys of the user of `challenge`, and the identity that they prove.
    pub fn user_keys(&self, challenge: &UserScramCredential) -> Result<(ScramKeys, Identity), AuthError> {
        let user = &challenge.user;
        let stored = self.stored(user, challenge.mechanism).ok_or_else(|| AuthError::of(user, UNKNOWN_USER))?;
        let is_pair = has_scram_pair(&self.image.borrow(), user);
        let credential = if is_pair { CredentialId::Password } else { CredentialId::Scram(challenge.mechanism) };
        Ok((ScramKeys::of(&stored), user_identity(user, credential)))
    }

    /// Like [`user_keys`](Self::user_keys), for a delegation token.
    pub async fn token_keys(
        &self,
        challenge: &Arc<UserScramCredential>,
        from: IpAddr,
    ) -> Result<(ScramKeys, Identity), AuthError> {
        let id = &challenge.user;
        let issuer = self.tokens.as_ref().ok_or("delegation.token.secret.key is not set")?;
        let current = || self.token(id).ok_or_else(|| AuthError::of(id, "unknown or expired delegation token"));
        current()?;
        let keys = self.derive(challenge, issuer.password(id), from, |_| true).await?;
        // From one image, so that a token that is removed meanwhile does not lose its groups.
        let image = self.image();
        current()?;
        let token = DelegationToken::get(&image, id).ok_or_else(|| AuthError::of(id, "unknown delegation token"))?;
        let owner = Principal::parse(&token.owner).ok_or("the owner of the delegation token is not a user")?;
        let identity = Identity {
            principal: owner.claiming(token.groups(&image)),
            expires_at_ms: Some(token.expiry_ms),
            credential: CredentialId::Token(token.token_id),
        };
        Ok((keys, identity))
    }

    pub async fn verify_password(&self, user: &str, password: Secret, from: IpAddr) -> Result<Identity, AuthError> {
        let (mechanism, iterations) = self.usual_cost();
        let challenge = self.for_password(user).unwrap_or(self.decoy(user, mechanism, iterations));
        let keys = self.derive(&challenge, password, from, |keys| keys.has_stored_key(&challenge.stored_key)).await?;
        // The credential may have changed during the wait.
        match self.for_password(user) {
            Some(current) if keys.has_stored_key(&current.stored_key) => {
                Ok(user_identity(user, CredentialId::Password))
            }
            Some(_) => Err(AuthError::of(user, WRONG_PASSWORD)),
            None => Err(AuthError::of(user, UNKNOWN_USER)),
        }
    }

    /// Derives the keys of `password` with the salt of `challenge`, and caches valid ones.
    async fn derive(
        &self,
        challenge: &Arc<UserScramCredential>,
        password: Secret,
        from: IpAddr,
        is_valid: impl FnOnce(&ScramKeys) -> bool,
    ) -> Result<ScramKeys, AuthError> {
        let mechanism = challenge.mechanism;
        let iterations = challenge.iterations.unsigned_abs();
        let salt = challenge.salt.clone();
        let inputs = self.mac(&[&[mechanism.id()], &iterations.to_be_bytes(), &salt, password.expose().as_bytes()]);
        let cached = || self.derived.lock().get(&inputs).cloned();
        if let Some(keys) = cached() {
            return Ok(keys);
        }
        let turn = self.cpu.turn(from, &challenge.user).await;
        if let Some(keys) = cached() {
            return Ok(keys);
        }
        let salting = move || scram::salted_password(mechanism, password.expose().as_bytes(), &salt, iterations);
        let keys = ScramKeys::new(mechanism, &turn.run(salting).await?);
        if is_valid(&keys) {
            let mut derived = self.derived.lock();
            if derived.len() >= CACHED_KEYS_MAX {
                derived.clear();
            }
            derived.insert(inputs, keys.clone());
        }
        Ok(keys)
    }

    /// Returns when the credential is deleted or the delegation token has expired. A new password
    /// does not end a session, so that passwords can be rotated without an outage.
    pub async fn revoked(&self, identity: &Identity) {
        let user = identity.principal.name();
        let mut changes = self.image.subscribe();
        loop {
            let mut expiry_ms = None;
            let exists = match &identity.credential {
                CredentialId::External => true,
                CredentialId::Password => self.for_password(user).is_some(),
                CredentialId::Scram(mechanism) => self.stored(user, *mechanism).is_some(),
                CredentialId::Token(id) => {
                    expiry_ms = self.token(id).map(|token| token.expiry_ms);
                    expiry_ms.is_some()
                }
            };
            if !exists {
                return;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(expiry_ms.map_or(Duration::ZERO, time_until)), if expiry_ms.is_some() => {}
            }
        }
    }
}

/// The time until `at_ms`, and at least 1 ms: on the wire, a lifetime of 0 means no limit.
pub(super) fn time_until(at_ms: i64) -> Duration {
    Duration::from_millis(at_ms.saturating_sub(unix_ms()).max(1).unsigned_abs())
}

pub(super) fn user_identity(user: &str, credential: CredentialId) -> Identity {
    Identity { principal: Principal::user(user), expires_at_ms: None, credential }
}

/// SHA-256 of the parts, each with its length.
pub(super) fn fingerprint(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let digest = context.finish();
    std::array::from_fn(|index| digest.as_ref()[index])
}
