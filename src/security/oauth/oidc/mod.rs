//! The console's login through an OpenID Connect provider: the authorization code flow (OpenID
//! Connect Core 1.0, section 3.1) with PKCE (RFC 7636).
//!
//! 1. [`OidcClient::start`] returns a random secret (the *attempt*) and the provider's login URL.
//!    The state, the nonce and the PKCE verifier are derived from the attempt.
//! 2. The browser tab keeps the attempt, visits the URL, and returns with a code and the state.
//! 3. [`OidcClient::finish`] takes all three, redeems the code and verifies the ID token.
//!
//! A provider need not put other claims than `sub` into that token (section 5.4). Okta sends them
//! from its UserInfo endpoint, and Keycloak puts roles only into the access token. So a missing
//! claim is taken from there, if that response or token has the same `sub`.
//!
//! # Invariants
//!
//! 1. A node stores nothing between the steps, so any node can serve any step. The provider
//!    expires a code, and accepts it only once and only with a registered redirect URI.
//! 2. A code logs in only with the attempt that requested it. No URL contains the attempt.
//! 3. The browser never receives a token or the client secret.
//! 4. At most `EXCHANGES_MAX` token requests run at once, and one address causes at most one
//!    failed request per `FAILURE_INTERVAL`. Both hold even if clients disconnect.

#[cfg(test)]
mod tests;

use super::discovery::{ProviderMetadata, confidential_uri};
use super::groups::{self, GroupsClaim};
use super::keys::{Endpoint, KeySet};
use super::{Claims, JwtVerifier, clock_skew_ms, http};
use crate::sasl::{AuthError, Identity};
use aws_lc_rs::{digest, hmac};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use rookery_base::config::{ConfigError, Scope, Secret};
use rookery_base::findings::Finding;
use rookery_raft::record::UserGroups;
use serde_json::{Map, Value};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

const ISSUER: &str = "http.oidc.issuer";
const CLIENT_ID: &str = "http.oidc.client.id";
const EXCHANGES_MAX: usize = 16;
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);
/// Addresses share this many queues by a secret hash, so the memory does not depend on the clients.
const QUEUES: usize = 1024;
/// Shorter than the time that an HTTP connection has to log in.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(7);

/// A failed login. The reasons are for the log, and contain no secret.
#[derive(Debug)]
pub enum OidcError {
    Refused(String),
    Unavailable(String),
}

impl From<AuthError> for OidcError {
    fn from(error: AuthError) -> Self {
        Self::Refused(format!("invalid ID token: {error}"))
    }
}

/// What the browser has when it returns from the provider.
pub struct Callback<'a> {
    pub attempt: &'a str,
    pub state: &'a str,
    pub code: &'a str,
    pub redirect_uri: &'a str,
    pub from: IpAddr,
}

struct Tokens {
    id: Secret,
    access: Option<Secret>,
}

pub struct OidcClient {
    pub issuer: String,
    client_id: String,
    client_secret: Option<Secret>,
    scope: String,
    agent: ureq::Agent,
    verifier: JwtVerifier,
    exchanges: Arc<Semaphore>,
    hasher: RandomState,
    /// The earliest time for the next token request of each queue.
    queues: Vec<Mutex<Instant>>,
}

impl OidcClient {
    /// `None` without an issuer. Does not contact the provider: a node starts while that is down.
    pub fn new(settings: &Scope) -> Result<Option<Arc<Self>>, ConfigError> {
        let issuer = settings.text(ISSUER);
        let client_id = settings.text(CLIENT_ID);
        if issuer.is_empty() && client_id.is_empty() {
            return Ok(None);
        }
        let uri = confidential_uri(issuer)
            .ok_or_else(|| settings.invalid(ISSUER, "an https URL, or an http URL on loopback"))?;
        if client_id.is_empty() {
            return Err(settings.invalid(CLIENT_ID, "the id under which the provider knows the console"));
        }
        if settings.text("http.authentication") == "none" {
            return Err(ConfigError::Conflict(format!("{ISSUER} needs http.authentication=required or optional")));
        }
        let ca_file = settings.text("http.oidc.ca.file").to_owned();
        let ssl = move |name: &str| (name == "ssl.ca.location").then(|| ca_file.clone());
        let agent = http::agent(settings, ISSUER, &uri, ssl)?;
        let scopes = settings.list("http.oidc.scopes").flat_map(str::split_whitespace);
        let scopes: Vec<_> = ["openid"].into_iter().chain(scopes.filter(|scope| *scope != "openid")).collect();
        Ok(Some(Arc::new(Self {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            client_secret: settings.secret("http.oidc.client.secret").cloned(),
            scope: scopes.join(" "),
            verifier: JwtVerifier {
                keys: KeySet::new(settings, ISSUER, Endpoint::Issuer(agent.clone(), issuer.to_owned()))?,
                issuer: Some(issuer.to_owned()),
                audiences: Some(vec![client_id.to_owned()]),
                skew_ms: clock_skew_ms(settings)?,
                subject_claim: settings.text("http.oidc.user.claim").to_owned(),
                groups: GroupsClaim::new(settings, groups_setting(settings).unwrap_or(groups::NAME))?,
            },
            agent,
            exchanges: Arc::new(Semaphore::new(EXCHANGES_MAX)),
            hasher: RandomState::new(),
            queues: (0..QUEUES).map(|_| Mutex::new(Instant::now())).collect(),
        })))
    }

    /// Keeps the provider's endpoints and keys current.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(self.verifier.keys.refresh()).await;
    }

    pub fn finding(&self) -> Option<Finding> {
        self.verifier.keys.finding()
    }

    pub fn groups_finding(&self) -> Option<Finding> {
        self.verifier.groups_finding()
    }

    /// Returns the attempt and the URL of the provider's login page.
    pub async fn start(&self, redirect_uri: &str) -> Result<(Secret, String), OidcError> {
        let provider = self.provider().await?;
        let attempt = BASE64.encode(rand::random::<[u8; 32]>());
        let challenge = digest::digest(&digest::SHA256, derive(&attempt, "verifier").as_bytes());
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &self.scope)
            .append_pair("state", &derive(&attempt, "state"))
            .append_pair("nonce", &derive(&attempt, "nonce"))
            .append_pair("code_challenge", &BASE64.encode(challenge))
            .append_pair("code_challenge_method", "S256")
            .finish();
        let endpoint = &provider.authorization_endpoint;
        let separator = if endpoint.query().is_some() { '&' } else { '?' };
        Ok((attempt.into(), format!("{endpoint}{separator}{query}")))
    }

    /// Completes a login (step 3). The identity expires with the ID token.
    pub async fn finish(&self, callback: &Callback<'_>) -> Result<Identity, OidcError> {
        require(callback.state == derive(callback.attempt, "state"), "the state belongs to another login")?;
        let deadline = Instant::now() + EXCHANGE_TIMEOUT;
        let tokens = timeout_at(deadline, self.redeem(callback)).await;
        let tokens = tokens.map_err(|_| OidcError::Unavailable("the token request timed out".to_owned()))??;
        let keys = self.verifier.keys_for(tokens.id.expose()).await?;
        let claims = self.verifier.claims(tokens.id.expose(), &keys)?;
        let claim = |name: &str| claims.others.get(name).unwrap_or(&Value::Null);
        require(*claim("nonce") == derive(callback.attempt, "nonce"), "the ID token has the nonce of another login")?;
        let is_for_this_client = match claim("azp") {
            Value::Null => claims.audiences().len() == 1,
            party => *party == self.client_id,
        };
        require(is_for_this_client, "the ID token was issued to another client")?;
        let mut user = self.user_name(|name| claims.text(name), &claims.others);
        let mut groups = self.groups_in(&claims.others)?;
        // Only a response of UserInfo shows that the provider has no groups to send.
        let mut info = Ok(Some(Map::new()));
        if let Some(access_token) = tokens.access.filter(|_| user.is_none() || groups.is_none()) {
            let response = timeout_at(deadline, self.user_info(&access_token, &claims)).await;
            info = response.unwrap_or_else(|_| Err("timed out".to_owned()));
            if let Ok(Some(info)) = &info {
                user = user.or_else(|| self.user_name(|name| info.get(name)?.as_str(), info));
                groups = if groups.is_some() { groups } else { self.groups_in(info)? };
            }
            if groups.is_none() {
                groups = self.groups_in(&self.access_claims(&access_token, &claims).await.unwrap_or_default())?;
            }
        }
        let groups = match (groups, info) {
            (groups, Err(why)) if user.is_none() || groups.is_none() => {
                return Err(OidcError::Unavailable(format!("UserInfo request: {why}")));
            }
            (Some(groups), _) => groups,
            (None, info) => {
                let absent = self.verifier.groups.as_ref().map(GroupsClaim::absent);
                absent
                    .filter(|_| matches!(info, Ok(Some(_))))
                    .unwrap_or_else(|| UserGroups::stored([UserGroups::UNKNOWN]))
            }
        };
        self.verifier.identity(&claims, user.as_deref(), groups).map_err(|_| {
            OidcError::Refused(match self.verifier.subject_claim.as_str() {
                "email" => "the login has no email with email_verified=true or xms_edov=true".to_owned(),
                name => format!("the login has no valid {name} (http.oidc.user.claim, http.oidc.scopes)"),
            })
        })
    }

    fn user_name<'a>(&self, text: impl Fn(&str) -> Option<&'a str>, claims: &Map<String, Value>) -> Option<String> {
        let name = &self.verifier.subject_claim;
        // Otherwise a user could enter the address of another user at the provider. Entra ID has a
        // claim of its own for this.
        let mut flags = ["email_verified", "xms_edov"].into_iter().filter_map(|flag| claims.get(flag));
        let is_verified = flags.next().is_some_and(|flag| *flag == true || *flag == "true" || *flag == "1");
        text(name).filter(|_| name != "email" || is_verified).map(str::to_owned)
    }

    /// The user's groups. `None` if the groups claim is set, and `claims` lack it.
    fn groups_in(&self, claims: &Map<String, Value>) -> Result<Option<UserGroups>, AuthError> {
        self.verifier.groups.as_ref().map_or(Ok(Some(UserGroups::NONE)), |claim| claim.find(claims))
    }

    /// The claims from the UserInfo endpoint. Empty if the provider has no such endpoint. `None` if
    /// it refuses the request, or does not describe the same user (section 5.3.2).
    async fn user_info(&self, access_token: &Secret, id: &Claims) -> Result<Option<Map<String, Value>>, String> {
        let provider = self.verifier.keys.provider().await;
        let Some(endpoint) = provider.and_then(|it| it.userinfo_endpoint.clone()) else { return Ok(Some(Map::new())) };
        let request = self.agent.get(endpoint).header("authorization", format!("Bearer {}", access_token.expose()));
        let permit = self.exchanges.clone().acquire_owned().await;
        let response = http::in_background(move || {
            let _permit = permit;
            let response = request.header("accept", "application/json").call().map_err(|error| error.to_string())?;
            match response.status().as_u16() {
                200 => Ok(http::read_json(response.into_body().into_reader()).unwrap_or_default()),
                400..=404 => Ok(Value::Null),
                status => Err(format!("HTTP status {status}")),
            }
        });
        Ok(match response.await? {
            Value::Object(info) if id.sub.is_some() && info.get("sub").and_then(Value::as_str) == id.sub.as_deref() => {
                Some(info)
            }
            _ => None,
        })
    }

    /// The claims of the access token. `None` unless the provider has signed the token for the same
    /// user. It came with the ID token, so its audience, which is some other service, does not
    /// matter.
    async fn access_claims(&self, access_token: &Secret, id: &Claims) -> Option<Map<String, Value>> {
        let keys = self.verifier.keys_for(access_token.expose()).await.ok()?;
        let claims = self.verifier.claims_for_any_audience(access_token.expose(), &keys).ok()?;
        (id.sub.is_some() && claims.sub == id.sub).then_some(claims.others)
    }

    async fn provider(&self) -> Result<Arc<ProviderMetadata>, OidcError> {
        let provider = self.verifier.keys.provider().await;
        provider.ok_or_else(|| {
            OidcError::Unavailable(self.finding().map_or_else(|| "no response yet".to_owned(), |it| it.cause))
        })
    }

    /// Exchanges the code for tokens.
    async fn redeem(&self, callback: &Callback<'_>) -> Result<Tokens, OidcError> {
        let provider = self.provider().await?;
        let mut not_before = self.queues[self.hasher.hash_one(callback.from) as usize % QUEUES].lock().await;
        sleep_until(*not_before).await;
        let permit = self.exchanges.clone().acquire_owned().await;
        *not_before = Instant::now() + FAILURE_INTERVAL;
        let mut request = self.agent.post(&provider.token_endpoint).header("accept", "application/json");
        let mut form = vec![
            ("grant_type", "authorization_code".to_owned()),
            ("code", callback.code.to_owned()),
            ("redirect_uri", callback.redirect_uri.to_owned()),
            ("code_verifier", derive(callback.attempt, "verifier")),
        ];
        match &self.client_secret {
            Some(secret) if !provider.needs_secret_in_body => {
                // RFC 6749, section 2.3.1.
                let pair = [self.client_id.as_str(), secret.expose()]
                    .map(|part| form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>());
                request = request.header("authorization", format!("Basic {}", BASE64_STANDARD.encode(pair.join(":"))));
            }
            secret => {
                form.push(("client_id", self.client_id.clone()));
                form.extend(secret.iter().map(|secret| ("client_secret", secret.expose().to_owned())));
            }
        }
        let response = http::in_background(move || {
            let _permit = permit;
            let response = request.send_form(form).map_err(|error| error.to_string())?;
            match response.status().as_u16() {
                200 | 400..=403 => http::read_json(response.into_body().into_reader()),
                status => Err(format!("HTTP status {status}")),
            }
        });
        let response = response.await.map_err(|error| OidcError::Unavailable(format!("token request: {error}")))?;
        // The error's description could quote the code or the secret.
        let error = response["error"].as_str().unwrap_or("no ID token");
        let token = response["id_token"].as_str().map(Secret::from);
        let token = token.ok_or_else(|| OidcError::Refused(format!("the token endpoint returned {error:.64}")))?;
        *not_before = Instant::now();
        Ok(Tokens { id: token, access: response["access_token"].as_str().map(Secret::from) })
    }
}

/// The setting that names the groups claim; `None` without an issuer. The fallback keeps this login
/// from avoiding the Deny of a group.
pub(super) fn groups_setting(settings: &Scope) -> Option<&'static str> {
    const CONSOLE_CLAIM: &str = "http.oidc.groups.claim";
    (!settings.text(ISSUER).is_empty())
        .then(|| if settings.text(CONSOLE_CLAIM).is_empty() { groups::NAME } else { CONSOLE_CLAIM })
}

/// 43 characters that reveal neither the attempt nor the value for another purpose.
fn derive(attempt: &str, purpose: &str) -> String {
    BASE64.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, attempt.as_bytes()), purpose.as_bytes()))
}

fn require(condition: bool, otherwise: &str) -> Result<(), OidcError> {
    if condition { Ok(()) } else { Err(OidcError::Refused(otherwise.to_owned())) }
}
