//! Verifies bearer tokens (JWT, RFC 7519) against the keys of an OAuth provider (KIP-768).
//!
//! There is no unsigned mode. Keys come only from the configured URL, never from a token's `jku`,
//! `jwk` or `x5u`, and only asymmetric keys are used (RFC 8725, section 3).

mod keys;
#[cfg(test)]
mod tests;

use super::sasl::jaas::LoginModule;
use super::sasl::{AuthError, CredentialId, Identity, unix_ms};
use crate::config::{ConfigError, Scope};
use crate::principal::Principal;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation};
use keys::{KeySet, SigningKey};
use serde_json::{Map, Value};
use std::sync::Arc;

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const SKEW: &str = "sasl.oauthbearer.clock.skew.seconds";
const SKEW_MAX_SECONDS: u64 = 86_400;
/// The header is parsed before the signature is verified.
const HEADER_BYTES_MAX: usize = 16 << 10;
const SUBJECT_BYTES_MAX: usize = 1 << 10;
const MALFORMED: &str = "malformed or unsigned bearer token";
const BAD_SIGNATURE: &str = "the bearer token has an invalid signature";

pub(crate) struct JwtVerifier {
    pub(super) keys: KeySet,
    validation: Validation,
    subject_claim: String,
}

/// The keys that may have signed a token.
pub(super) struct Candidates {
    algorithm: Algorithm,
    keys: Vec<Arc<SigningKey>>,
}

impl JwtVerifier {
    pub(super) fn new(scope: &Scope, module: &LoginModule) -> Result<Self, ConfigError> {
        let keys = KeySet::new(scope, module)?;
        let leeway = scope.number(SKEW).ok().filter(|seconds| *seconds <= SKEW_MAX_SECONDS);
        let leeway = leeway.ok_or_else(|| scope.invalid(SKEW, format!("0 to {SKEW_MAX_SECONDS}")))?;
        let mut validation = Validation { leeway, validate_nbf: true, validate_aud: false, ..Validation::default() };
        // The library checks these claims only if the token has them, so they are also required.
        if let Some(setting) = expectation(scope, "issuer")? {
            validation.set_issuer(&[scope.text(&setting)]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        if let Some(setting) = expectation(scope, "audience")? {
            validation.set_audience(&scope.list(&setting).collect::<Vec<_>>());
            validation.required_spec_claims.insert("aud".to_owned());
            validation.validate_aud = true;
        }
        Ok(Self { keys, validation, subject_claim: scope.text("sasl.oauthbearer.sub.claim.name").to_owned() })
    }

    pub(super) async fn keys_for(&self, token: &str) -> Result<Candidates, AuthError> {
        token.rsplitn(3, '.').nth(2).filter(|header| header.len() <= HEADER_BYTES_MAX).ok_or(MALFORMED)?;
        let (algorithm, id) =
            jsonwebtoken::decode_header(token).map(|header| (header.alg, header.kid)).map_err(reason)?;
        if algorithm.family() == AlgorithmFamily::Hmac {
            return Err("the bearer token is signed with a shared secret".into());
        }
        let keys = self.keys.find(algorithm, id.as_deref()).await;
        if keys.is_empty() {
            return Err("the JWKS has no key for the bearer token".into());
        }
        Ok(Candidates { algorithm, keys })
    }

    /// Verifies the signature and then the claims.
    pub(super) fn verify(&self, token: &str, candidates: &Candidates) -> Result<Identity, AuthError> {
        let validation = Validation { algorithms: vec![candidates.algorithm], ..self.validation.clone() };
        for candidate in &candidates.keys {
            match jsonwebtoken::decode(token, &candidate.key, &validation) {
                Ok(token) => return self.identity(&token.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(reason(error).into()),
            }
        }
        Err(BAD_SIGNATURE.into())
    }

    fn identity(&self, claims: &Map<String, Value>) -> Result<Identity, AuthError> {
        let subject = claims.get(&self.subject_claim).and_then(Value::as_str);
        let subject = subject
            .filter(|subject| !subject.trim().is_empty() && subject.len() <= SUBJECT_BYTES_MAX)
            .ok_or("the bearer token has no valid subject (sasl.oauthbearer.sub.claim.name)")?;
        let mut expiry_ms = (claims.get("exp").and_then(Value::as_f64).ok_or(MALFORMED)? * 1000.0) as i64;
        // A token that only the tolerance has admitted needs it for its session too.
        if expiry_ms <= unix_ms() {
            expiry_ms = expiry_ms.saturating_add_unsigned(self.validation.leeway * 1000);
        }
        Ok(Identity {
            principal: Principal::user(subject),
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

/// The library's own messages can quote the token.
fn reason(error: Error) -> &'static str {
    match error.kind() {
        ErrorKind::ExpiredSignature => "the bearer token has expired",
        ErrorKind::ImmatureSignature => "the bearer token is not valid yet",
        ErrorKind::InvalidIssuer => "the bearer token has another issuer (sasl.oauthbearer.expected.issuer)",
        ErrorKind::InvalidAudience => "the bearer token has another audience (sasl.oauthbearer.expected.audience)",
        ErrorKind::MissingRequiredClaim(_) => "the bearer token lacks one of the claims exp, iss and aud",
        _ => MALFORMED,
    }
}
