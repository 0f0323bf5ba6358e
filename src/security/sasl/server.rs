//! The SASL settings of one listener or of the HTTP API, and the checks of passwords and tokens.

use super::credentials::{Credentials, WRONG_PASSWORD, fingerprint, time_until, user_identity};
use super::jaas::{self, LoginModule};
use super::{AuthError, CredentialId, Identity, Mechanism};
use crate::oauth::{JWKS_URL, JwtVerifier};
use rookery_base::config::{ConfigError, Scope, Secret};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
const FRAME_BYTES_MAX: &str = "sasl.server.max.receive.size";
const FAILURE_DELAY: &str = "connection.failed.authentication.delay.ms";
const KAFKA_PACKAGE: &str = "org.apache.kafka.common.security.";
/// The classes in [`KAFKA_PACKAGE`] whose checks this module makes. Any other class may refuse
/// clients that this module would accept.
const EQUIVALENT_CLASSES: &[&str] = &[
    "plain.PlainLoginModule",
    "plain.internals.PlainServerCallbackHandler",
    "scram.ScramLoginModule",
    "scram.internals.ScramServerCallbackHandler",
    "oauthbearer.OAuthBearerLoginModule",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.BrokerJwtValidator",
    "oauthbearer.DefaultJwtValidator",
];

pub struct SaslServer {
    pub(super) credentials: Arc<Credentials>,
    pub(crate) jwt: Option<Arc<JwtVerifier>>,
    /// The enabled mechanisms, each with its `connections.max.reauth.ms`.
    mechanisms: BTreeMap<Mechanism, Option<Duration>>,
    /// The `user_NAME` options of PLAIN's login module. They take precedence over SCRAM users.
    pub(super) fixed_users: BTreeMap<String, Secret>,
    frame_bytes_max: usize,
    failure_delay: Duration,
}

impl SaslServer {
    fn new(credentials: Arc<Credentials>, frame_bytes_max: usize, failure_delay_ms: u64) -> Self {
        Self {
            credentials,
            jwt: None,
            mechanisms: BTreeMap::new(),
            fixed_users: BTreeMap::new(),
            frame_bytes_max,
            failure_delay: Duration::from_millis(failure_delay_ms),
        }
    }

    pub(super) fn for_listener(scope: &Scope, credentials: Arc<Credentials>) -> Result<Arc<Self>, ConfigError> {
        let mechanisms: Option<Vec<_>> = scope.list(MECHANISMS).map(Mechanism::from_name).collect();
        let mechanisms = mechanisms.filter(|mechanisms| !mechanisms.is_empty()).ok_or_else(|| {
            let names = Mechanism::ALL.map(Mechanism::name).join(", ");
            scope.invalid(MECHANISMS, format!("one or more of {names}. Kerberos (GSSAPI) is not supported"))
        })?;
        let frame_bytes_max = scope.number(FRAME_BYTES_MAX).ok().filter(|bytes: &usize| *bytes > 0);
        let frame_bytes_max = frame_bytes_max.ok_or_else(|| scope.invalid(FRAME_BYTES_MAX, "a positive number"))?;
        let mut server = Self::new(credentials, frame_bytes_max, scope.number(FAILURE_DELAY)?);
        for mechanism in mechanisms {
            server.enable(mechanism, &scope.mechanism(mechanism.name()))?;
        }
        Ok(Arc::new(server))
    }

    /// Accepts the passwords of SCRAM users, and what the settings with the prefix `http.` add.
    pub(super) fn for_http(scope: &Scope, credentials: Arc<Credentials>) -> Result<Self, ConfigError> {
        let mut server = Self::new(credentials, 0, scope.number(FAILURE_DELAY).unwrap_or(100));
        let plain = scope.mechanism(Mechanism::Plain.name());
        if plain.is_prefixed(JAAS) {
            server.enable(Mechanism::Plain, &plain)?;
        }
        let oauth = scope.mechanism(Mechanism::OAuthBearer.name());
        if !oauth.text(JWKS_URL).is_empty() && oauth.overrides_any("sasl.oauthbearer.") {
            server.enable(Mechanism::OAuthBearer, &oauth)?;
        }
        Ok(server)
    }

    fn enable(&mut self, mechanism: Mechanism, scope: &Scope) -> Result<(), ConfigError> {
        let check_setting = |name| check_class(scope, name, scope.text(name));
        check_setting("sasl.server.callback.handler.class")?;
        // As in Kafka, a server ignores a login module without a prefix.
        let module = match scope.secret(JAAS).filter(|_| scope.is_prefixed(JAAS)) {
            Some(text) => jaas::parse(text.expose()).map_err(|expected| scope.invalid(JAAS, expected))?,
            None => LoginModule::default(),
        };
        check_class(scope, JAAS, &module.class)?;
        let session_ms: i64 = scope.number("connections.max.reauth.ms")?;
        match mechanism {
            Mechanism::Plain => {
                for (name, password) in &module.options {
                    if let Some(user) = name.strip_prefix("user_") {
                        self.fixed_users.insert(user.to_owned(), password.as_str().into());
                    }
                }
            }
            Mechanism::OAuthBearer => {
                check_setting("sasl.oauthbearer.jwt.validator.class")?;
                self.jwt = Some(Arc::new(JwtVerifier::new(scope, &module)?));
            }
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {}
        }
        self.mechanisms.insert(mechanism, (session_ms > 0).then(|| Duration::from_millis(session_ms.unsigned_abs())));
        Ok(())
    }

    pub fn mechanisms(&self) -> impl Iterator<Item = Mechanism> {
        self.mechanisms.keys().copied()
    }

    pub fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    /// How long the caller must wait before it reports a failed login to the client.
    pub fn failure_delay(&self) -> Duration {
        self.failure_delay
    }

    /// The time until the client must authenticate again (KIP-368), if ever.
    pub fn session_lifetime(&self, mechanism: Mechanism, identity: &Identity) -> Option<Duration> {
        let configured = self.mechanisms.get(&mechanism).copied().flatten();
        configured.into_iter().chain(identity.expires_at_ms.map(time_until)).min()
    }

    /// Returns when the credential of `identity` is deleted, or its delegation token has expired.
    pub async fn revoked(&self, identity: &Identity) {
        self.credentials.revoked(identity).await;
    }

    /// Checks a clear-text password. Waits for its turn on the CPU, unless this password has been
    /// verified before.
    pub async fn verify_password(&self, user: &str, password: &str, from: IpAddr) -> Result<Identity, AuthError> {
        // HMAC pads its key with zeros, so trailing zeros would not change the derived keys.
        if user.is_empty() || password.is_empty() || password.contains('\0') {
            return Err(AuthError::of(user, "empty or malformed user name or password"));
        }
        let password = Secret::from(password);
        let fixed = self.fixed_users.get(user);
        if fixed == Some(&password) {
            return Ok(user_identity(user, CredentialId::External));
        }
        // A wrong password of a fixed user takes as long as any other.
        let stored = self.credentials.verify_password(user, password, from).await;
        if fixed.is_some() { Err(AuthError::of(user, WRONG_PASSWORD)) } else { stored }
    }

    /// Checks a bearer token. May wait a few seconds for the provider, if the token names an
    /// unknown key.
    pub async fn verify_bearer(&self, token: &str, from: IpAddr) -> Result<Identity, AuthError> {
        let verifier = self.jwt.clone().ok_or("bearer tokens are not enabled")?;
        let keys = verifier.keys_for(token).await?;
        let turn = self.credentials.cpu.turn(from, "").await;
        let token = Secret::from(token);
        turn.run(move || verifier.verify(token.expose(), &keys)).await?
    }

    /// A secret value that changes with the user's password. `None` if the user does not exist.
    pub fn password_fingerprint(&self, user: &str) -> Option<[u8; 32]> {
        match self.fixed_users.get(user) {
            Some(password) => Some(fingerprint(&[password.expose().as_bytes()])),
            None => self.credentials.for_password(user).map(|stored| fingerprint(&[&stored.stored_key])),
        }
    }
}

fn check_class(scope: &Scope, setting: &str, class: &str) -> Result<(), ConfigError> {
    if class.is_empty() || class.strip_prefix(KAFKA_PACKAGE).is_some_and(|name| EQUIVALENT_CLASSES.contains(&name)) {
        return Ok(());
    }
    Err(scope.invalid(setting, "Kafka's own class for PLAIN, SCRAM or signed bearer tokens; plugins cannot be loaded"))
}
