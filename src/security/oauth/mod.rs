//! Verifies bearer tokens (JWT, RFC 7519) against the keys of an OAuth provider (KIP-768).
//!
//! There is no unsigned mode. Keys come only from the configured URL, never from a token's `jku`,
//! `jwk` or `x5u`, and only asymmetric keys are used (RFC 8725, section 3).
//!
//! aws-lc verifies the signatures. The `jsonwebtoken` crate is not used, because it lacks ES512 and
//! admits claims that Kafka refuses, such as a list of issuers.
//!
//! | file | job |
//! |---|---|
//! | this one | a token's header and claims |
//! | `groups` | the claim that lists a user's groups |
//! | `jwk` | key formats and signature algorithms |
//! | `keys`, `discovery`, `http` | load a provider's keys and endpoints |
//! | [`oidc`] | the console's login through a provider |

mod discovery;
mod groups;
mod http;
mod jwk;
mod keys;
pub mod oidc;
#[cfg(test)]
mod tests;

use super::sasl::jaas::LoginModule;
use super::sasl::{AuthError, CredentialId, Identity};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use groups::GroupsClaim;
use jwk::{Algorithm, SigningKey};
use keys::{Endpoint, KeySet};
use rookery_base::clock::unix_ms;
use rookery_base::config::{ConfigError, Scope, ServerConfig};
use rookery_base::findings::Finding;
use rookery_base::principal::Principal;
use rookery_raft::record::UserGroups;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::sync::Arc;

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const SKEW: &str = "sasl.oauthbearer.clock.skew.seconds";
const SKEW_MAX_SECONDS: i64 = 86_400;
/// Limits a token's header, which is parsed before the signature is verified.
const HEADER_BYTES_MAX: usize = 16 << 10;
const SUBJECT_BYTES_MAX: usize = 1 << 10;
const MALFORMED: &str = "malformed or unsigned bearer token";
const BAD_CLAIMS: &str = "the bearer token lacks exp or iat, or has a claim twice or of the wrong type";

pub(crate) struct JwtVerifier {
    pub(super) keys: KeySet,
    /// The expected `iss`; `None` accepts any.
    issuer: Option<String>,
    /// The accepted values of `aud`; `None` accepts any.
    audiences: Option<Vec<String>>,
    skew_ms: i64,
    subject_claim: String,
    /// `None` if tokens name no groups.
    groups: Option<GroupsClaim>,
}

/// The keys that may have signed a token.
pub(super) struct Candidates {
    algorithm: Algorithm,
    keys: Vec<Arc<SigningKey>>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Vec<String>>,
    cty: Option<String>,
    b64: Option<bool>,
}

impl Header {
    /// No mandatory extension, no nested token, and no unencoded payload (RFC 7797).
    fn is_supported(&self) -> bool {
        self.crit.as_ref().is_none_or(Vec::is_empty)
            && !self.cty.as_ref().is_some_and(|content| matches!(&*content.to_lowercase(), "jwt" | "application/jwt"))
            && self.b64 != Some(false)
    }
}

/// The registered claims have the types that Kafka requires. Times are seconds since 1970.
#[derive(Deserialize)]
struct Claims {
    exp: f64,
    iat: f64,
    nbf: Option<f64>,
    iss: Option<String>,
    aud: Option<Audience>,
    sub: Option<String>,
    jti: Option<String>,
    #[serde(flatten, deserialize_with = "rookery_base::untrusted_json::fields")]
    others: Map<String, Value>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Many(Vec<String>),
}

impl Claims {
    fn audiences(&self) -> &[String] {
        match &self.aud {
            None => &[],
            Some(Audience::One(audience)) => std::slice::from_ref(audience),
            Some(Audience::Many(audiences)) => audiences,
        }
    }

    fn text(&self, name: &str) -> Option<&str> {
        match (name, &self.aud) {
            ("sub", _) => self.sub.as_deref(),
            ("iss", _) => self.iss.as_deref(),
            ("jti", _) => self.jti.as_deref(),
            ("aud", Some(Audience::One(audience))) => Some(audience),
            _ => self.others.get(name)?.as_str(),
        }
    }
}

/// For each way to log in to this node with a token, whether it reads the token's groups.
fn token_logins(config: &ServerConfig) -> Vec<bool> {
    let settings = &config.settings;
    let listeners = settings.sasl_mechanisms().into_iter().filter(|(_, it)| it.eq_ignore_ascii_case("OAUTHBEARER"));
    let listeners = listeners.map(|(name, _)| settings.listener(&name));
    let scopes = listeners.chain([settings.http()]).map(|scope| scope.mechanism("OAUTHBEARER"));
    let with_tokens = scopes.filter(|scope| !scope.text(JWKS_URL).is_empty());
    let console = oidc::groups_setting(&settings.node()).map(|setting| settings.text(setting));
    let claims = with_tokens.map(|scope| scope.text(groups::NAME)).chain(console);
    claims.map(|claim| !claim.is_empty()).collect()
}

/// Whether this node takes groups from tokens.
pub fn reads_groups(config: &ServerConfig) -> bool {
    token_logins(config).contains(&true)
}

/// Whether this node accepts tokens, and ignores their groups.
pub fn ignores_groups(config: &ServerConfig) -> bool {
    token_logins(config).contains(&false)
}

/// Refuses settings under which a user could choose the login that lacks its groups.
pub(super) fn check_groups_claims(config: &ServerConfig) -> Result<(), ConfigError> {
    if reads_groups(config) && ignores_groups(config) {
        return Err(ConfigError::Conflict(format!(
            "some logins with a token would ignore its groups, and so avoid their Deny entries: set {} without a prefix",
            groups::NAME
        )));
    }
    Ok(())
}

impl JwtVerifier {
    pub(super) fn new(scope: &Scope, module: &LoginModule) -> Result<Self, ConfigError> {
        Ok(Self {
            keys: KeySet::new(scope, JWKS_URL, Endpoint::from_jwks_url(scope, module)?)?,
            skew_ms: clock_skew_ms(scope)?,
            issuer: expectation(scope, "issuer")?.map(|setting| scope.text(&setting).to_owned()),
            audiences: expectation(scope, "audience")?.map(|setting| scope.list(&setting).map(str::to_owned).collect()),
            subject_claim: scope.text("sasl.oauthbearer.sub.claim.name").to_owned(),
            groups: GroupsClaim::new(scope, groups::NAME)?,
        })
    }

    pub(super) async fn keys_for(&self, token: &str) -> Result<Candidates, AuthError> {
        let header = token.rsplitn(3, '.').nth(2).filter(|header| header.len() <= HEADER_BYTES_MAX);
        let header = header.and_then(decode::<Header>).filter(Header::is_supported).ok_or(MALFORMED)?;
        let algorithm =
            Algorithm::from_name(&header.alg).ok_or("the bearer token has no RSA, ECDSA or EdDSA signature")?;
        let keys = self.keys.find(&header.alg, header.kid.as_deref()).await;
        if keys.is_empty() {
            return Err("the JWKS has no key for the bearer token".into());
        }
        Ok(Candidates { algorithm, keys })
    }

    pub(super) fn verify(&self, token: &str, candidates: &Candidates) -> Result<Identity, AuthError> {
        let claims = self.claims(token, candidates)?;
        let groups = match &self.groups {
            Some(claim) => claim.find(&claims.others)?.unwrap_or_else(|| claim.absent()),
            None => UserGroups::NONE,
        };
        self.identity(&claims, claims.text(&self.subject_claim), groups)
    }

    /// Reports recent logins whose groups were unknown.
    pub(super) fn groups_finding(&self) -> Option<Finding> {
        self.groups.as_ref()?.finding()
    }

    /// Verifies the signature and then the claims.
    fn claims(&self, token: &str, candidates: &Candidates) -> Result<Claims, AuthError> {
        let claims = self.claims_for_any_audience(token, candidates)?;
        let names_one_of = |expected: &[String]| claims.audiences().iter().any(|audience| expected.contains(audience));
        match self.audiences.as_deref().is_none_or(names_one_of) {
            true => Ok(claims),
            false => Err("the bearer token has another audience (sasl.oauthbearer.expected.audience)".into()),
        }
    }

    fn claims_for_any_audience(&self, token: &str, candidates: &Candidates) -> Result<Claims, AuthError> {
        let (message, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| MALFORMED)?;
        if !candidates.keys.iter().any(|key| key.has_signed(candidates.algorithm, message.as_bytes(), &signature)) {
            return Err("the bearer token has an invalid signature".into());
        }
        let claims: Claims = message.split_once('.').and_then(|(_, claims)| decode(claims)).ok_or(BAD_CLAIMS)?;
        let now_ms = unix_ms();
        let not_before = claims.nbf.unwrap_or(0.0);
        let reason = if to_ms(claims.exp) <= now_ms - self.skew_ms {
            "the bearer token has expired"
        } else if to_ms(not_before) > now_ms + self.skew_ms {
            "the bearer token is not valid yet"
        } else if claims.iat < 0.0 || claims.exp < claims.iat.max(not_before) || to_ms(claims.exp) == i64::MAX {
            "the bearer token has impossible times in iat, nbf or exp"
        } else if self.issuer.is_some() && claims.iss != self.issuer {
            "the bearer token has another issuer (sasl.oauthbearer.expected.issuer)"
        } else {
            return Ok(claims);
        };
        Err(reason.into())
    }

    fn identity(&self, claims: &Claims, subject: Option<&str>, groups: UserGroups) -> Result<Identity, AuthError> {
        let subject = subject
            .filter(|subject| !subject.trim().is_empty() && subject.len() <= SUBJECT_BYTES_MAX)
            // Kafka trims the name. Untrimmed it avoids a Deny; trimmed it is another user's.
            .filter(|subject| subject.trim_matches(|c: char| c <= ' ') == *subject)
            .ok_or("the bearer token has no valid subject (sasl.oauthbearer.sub.claim.name)")?;
        let mut expiry_ms = to_ms(claims.exp);
        // A token that is valid only thanks to the allowed clock skew gets it for its session too.
        if expiry_ms <= unix_ms() {
            expiry_ms += self.skew_ms;
        }
        Ok(Identity {
            principal: Principal::user(subject).claiming(groups),
            expires_at_ms: Some(expiry_ms),
            credential: CredentialId::External,
        })
    }
}

/// The setting that holds the expected `claim`, or `None` if the operator has waived the check.
fn expectation(scope: &Scope, claim: &str) -> Result<Option<String>, ConfigError> {
    let setting = format!("sasl.oauthbearer.expected.{claim}");
    let waiver = format!("sasl.oauthbearer.allow.unverified.{claim}");
    if scope.list(&setting).next().is_some() {
        Ok(Some(setting))
    } else if scope.boolean(&waiver)? {
        Ok(None)
    } else {
        Err(scope.invalid(&setting, format!("the {claim} of the tokens for this cluster, or {waiver}=true")))
    }
}

fn clock_skew_ms(scope: &Scope) -> Result<i64, ConfigError> {
    let seconds = scope.number::<i64>(SKEW).ok().filter(|seconds| (0..=SKEW_MAX_SECONDS).contains(seconds));
    Ok(1000 * seconds.ok_or_else(|| scope.invalid(SKEW, format!("0 to {SKEW_MAX_SECONDS}")))?)
}

/// A JSON object in base64url. Drops the parser's message, which can quote the token.
fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(part).ok().filter(|json| json.trim_ascii_start().starts_with(b"{"))?;
    serde_json::from_slice(&json).ok()
}

/// Converts seconds to milliseconds, saturating at the limits of `i64`.
fn to_ms(seconds: f64) -> i64 {
    (seconds * 1000.0) as i64
}
