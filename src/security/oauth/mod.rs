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
//! | `jwk` | key formats and signature algorithms |
//! | `keys`, `discovery`, `http` | load a provider's keys and endpoints |
//! | [`oidc`] | the console's login through a provider |

mod discovery;
mod http;
mod jwk;
mod keys;
pub mod oidc;
#[cfg(test)]
mod tests;

use super::sasl::jaas::LoginModule;
use super::sasl::{AuthError, CredentialId, Identity};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jwk::{Algorithm, SigningKey};
use keys::{Endpoint, KeySet};
use rookery_base::clock::unix_ms;
use rookery_base::config::{ConfigError, Scope, ServerConfig};
use rookery_base::principal::Principal;
use rookery_raft::record::UserGroups;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::sync::Arc;

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name";
const SKEW: &str = "sasl.oauthbearer.clock.skew.seconds";
const SKEW_MAX_SECONDS: i64 = 86_400;
/// The header is parsed before the signature is verified.
const HEADER_BYTES_MAX: usize = 16 << 10;
const SUBJECT_BYTES_MAX: usize = 1 << 10;
const MALFORMED: &str = "malformed or unsigned bearer token";
const BAD_CLAIMS: &str = "the bearer token lacks exp or iat, or has a claim twice or of the wrong type";

pub(crate) struct JwtVerifier {
    pub(super) keys: KeySet,
    /// `None` accepts any.
    issuer: Option<String>,
    /// `None` accepts any.
    audiences: Option<Vec<String>>,
    skew_ms: i64,
    subject_claim: String,
    /// Empty if tokens name no groups.
    groups_claim: String,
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

    /// `name` is a claim, or else a path through objects. A token whose groups are not all known is
    /// refused, because one of them may have a Deny.
    fn groups(&self, name: &str) -> Result<UserGroups, AuthError> {
        if name.is_empty() {
            return Ok(UserGroups::NONE);
        }
        // OpenID Connect Core 1.0, section 5.6.2. Entra ID sends this for more than 200 groups.
        if self.others.get("_claim_names").is_some_and(|names| names.get(name).is_some())
            || self.others.get("hasgroups").is_some_and(|flag| name == "groups" && *flag == true)
        {
            return Err("the token refers to its groups instead of listing them".into());
        }
        let nested = || {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.others.get(first)?, |object, key| object.get(key))
        };
        let values = match self.others.get(name).or_else(nested) {
            None | Some(Value::Null) => &[],
            Some(Value::Array(values)) => values.as_slice(),
            Some(value) => std::slice::from_ref(value),
        };
        let names: Option<Vec<&str>> = values.iter().map(Value::as_str).collect();
        let names = names.ok_or("the token's groups are not a string or a list of strings")?;
        let groups = UserGroups::new(names.into_iter().filter(|name| !name.is_empty()));
        groups.map_err(|_| "the token has too many groups, or one with an invalid name".into())
    }
}

/// For each way to log in to this node with a token, whether it reads the token's groups.
pub fn reads_groups(config: &ServerConfig) -> Vec<bool> {
    let settings = &config.settings;
    let listeners = config.listeners.iter().map(|listener| settings.listener(&listener.name));
    let scopes = listeners.chain([settings.http()]).map(|scope| scope.mechanism("OAUTHBEARER"));
    let with_tokens = scopes.filter(|scope| !scope.text(JWKS_URL).is_empty());
    let claims = with_tokens.map(|scope| scope.text(GROUPS_CLAIM)).chain(oidc::groups_claim(&settings.node()));
    claims.map(|claim| !claim.is_empty()).collect()
}

impl JwtVerifier {
    pub(super) fn new(scope: &Scope, module: &LoginModule) -> Result<Self, ConfigError> {
        Ok(Self {
            keys: KeySet::new(scope, JWKS_URL, Endpoint::from_jwks_url(scope, module)?)?,
            skew_ms: clock_skew_ms(scope)?,
            issuer: expectation(scope, "issuer")?.map(|setting| scope.text(&setting).to_owned()),
            audiences: expectation(scope, "audience")?.map(|setting| scope.list(&setting).map(str::to_owned).collect()),
            subject_claim: scope.text("sasl.oauthbearer.sub.claim.name").to_owned(),
            groups_claim: scope.text(GROUPS_CLAIM).to_owned(),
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
        self.identity(&claims, claims.groups(&self.groups_claim)?)
    }

    /// Verifies the signature and then the claims.
    fn claims(&self, token: &str, candidates: &Candidates) -> Result<Claims, AuthError> {
        let (message, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| MALFORMED)?;
        if !candidates.keys.iter().any(|key| key.has_signed(candidates.algorithm, message.as_bytes(), &signature)) {
            return Err("the bearer token has an invalid signature".into());
        }
        let claims: Claims = message.split_once('.').and_then(|(_, claims)| decode(claims)).ok_or(BAD_CLAIMS)?;
        let now_ms = unix_ms();
        let not_before = claims.nbf.unwrap_or(0.0);
        let names_one_of = |expected: &[String]| claims.audiences().iter().any(|audience| expected.contains(audience));
        let reason = if to_ms(claims.exp) <= now_ms - self.skew_ms {
            "the bearer token has expired"
        } else if to_ms(not_before) > now_ms + self.skew_ms {
            "the bearer token is not valid yet"
        } else if claims.iat < 0.0 || claims.exp < claims.iat.max(not_before) || to_ms(claims.exp) == i64::MAX {
            "the bearer token has impossible times in iat, nbf or exp"
        } else if self.issuer.is_some() && claims.iss != self.issuer {
            "the bearer token has another issuer (sasl.oauthbearer.expected.issuer)"
        } else if !self.audiences.as_deref().is_none_or(names_one_of) {
            "the bearer token has another audience (sasl.oauthbearer.expected.audience)"
        } else {
            return Ok(claims);
        };
        Err(reason.into())
    }

    fn identity(&self, claims: &Claims, groups: UserGroups) -> Result<Identity, AuthError> {
        let subject = claims
            .text(&self.subject_claim)
            .filter(|subject| !subject.trim().is_empty() && subject.len() <= SUBJECT_BYTES_MAX)
            // Kafka trims the name. Untrimmed it avoids a Deny; trimmed it is another user's.
            .filter(|subject| subject.trim_matches(|c: char| c <= ' ') == *subject)
            .ok_or("the bearer token has no valid subject (sasl.oauthbearer.sub.claim.name)")?;
        let mut expiry_ms = to_ms(claims.exp);
        // A token that only the tolerance has admitted needs it for its session too.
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

/// Saturates.
fn to_ms(seconds: f64) -> i64 {
    (seconds * 1000.0) as i64
}
