//! The secret part of delegation tokens (KIP-48).
//!
//! A token's HMAC is HMAC-SHA-512 of its id under `delegation.token.secret.key`. It is computed
//! when it is needed, so neither the metadata log nor the controller ever holds it.

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_base::config::{ConfigError, Scope, Secret};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::StateTable;

pub struct TokenIssuer {
    key: hmac::Key,
    lifetime_max_ms: i64,
    renew_period_max_ms: i64,
}

impl TokenIssuer {
    /// `None` if delegation tokens are disabled.
    pub fn new(scope: &Scope) -> Result<Option<Self>, ConfigError> {
        let Some(key) = scope.secret("delegation.token.secret.key") else { return Ok(None) };
        Ok(Some(Self {
            key: hmac::Key::new(hmac::HMAC_SHA512, key.expose().as_bytes()),
            lifetime_max_ms: scope.number("delegation.token.max.lifetime.ms")?,
            renew_period_max_ms: scope.number("delegation.token.expiry.time.ms")?,
        }))
    }

    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        hmac::sign(&self.key, token_id.as_bytes()).as_ref().to_vec()
    }

    /// The token's SCRAM password.
    pub fn password(&self, token_id: &str) -> Secret {
        BASE64_STANDARD.encode(self.hmac(token_id)).into()
    }

    /// The id of the token that has this HMAC. It tries every token, and yields in between.
    pub async fn find(&self, image: &MetadataImage, tag: &[u8]) -> Option<String> {
        let ids: Vec<&str> = image.configs.table(StateTable::DelegationTokens).iter().map(|(id, _)| id).collect();
        for id in ids {
            if hmac::verify(&self.key, id.as_bytes(), tag).is_ok() {
                return Some(id.to_owned());
            }
            tokio::task::coop::consume_budget().await;
        }
        None
    }

    /// Limits the lifetime that a client requests. Zero or less requests the maximum.
    pub fn lifetime_ms(&self, requested: i64) -> i64 {
        if requested > 0 { requested.min(self.lifetime_max_ms) } else { self.lifetime_max_ms }
    }

    /// Limits a renewal in the same way.
    pub fn renew_period_ms(&self, requested: i64) -> i64 {
        if requested > 0 { requested.min(self.renew_period_max_ms) } else { self.renew_period_max_ms }
    }
}
