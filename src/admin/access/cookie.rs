//! Session cookies: `base64url(claims).base64url(HMAC)`.
//!
//! The key comes from the cluster secret, so every node accepts a cookie. Without a secret it is
//! random, and only the issuing process does. The HMAC also covers a fingerprint of the user's
//! password, so a new password or a deleted user ends the session on every node.
//!
//! A logout is stored in the metadata. The node that served it also remembers it, because the
//! metadata cannot take it without a quorum or before `metadata.version` 7.

use aws_lc_rs::hmac;
use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use rookery_raft::image::Logouts;
use rookery_security::secret::{ClusterSecret, Purpose};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const NAME: &str = "rookery-session";

/// Changes with a user's password. It is secret.
pub type Fingerprint = [u8; 32];

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    pub user: String,
    pub issued_ms: i64,
    pub expires_ms: i64,
    /// False if the user logged in with a bearer token.
    has_password: bool,
}

enum Key {
    Cluster(Arc<ClusterSecret>),
    Process(Box<hmac::Key>),
}

pub struct Cookies {
    key: Key,
    timeout_ms: i64,
    local_logouts: Mutex<Logouts>,
    cluster_logouts: Box<dyn Fn() -> Logouts + Send + Sync>,
}

impl Cookies {
    pub fn new(
        secret: Option<Arc<ClusterSecret>>,
        timeout_ms: i64,
        cluster_logouts: impl Fn() -> Logouts + Send + Sync + 'static,
    ) -> Self {
        let random = || Key::Process(Box::new(hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>())));
        Self {
            key: secret.map_or_else(random, Key::Cluster),
            timeout_ms,
            local_logouts: Mutex::default(),
            cluster_logouts: Box::new(cluster_logouts),
        }
    }

    /// Returns the cookie's value and its expiry, which is no later than `not_after_ms`.
    pub fn issue(
        &self,
        user: &str,
        password: Option<Fingerprint>,
        not_after_ms: Option<i64>,
        now_ms: i64,
    ) -> (String, i64) {
        let expires_ms = now_ms.saturating_add(self.timeout_ms).min(not_after_ms.unwrap_or(i64::MAX));
        let claims = Claims {
            user: user.to_owned(),
            issued_ms: now_ms.max(self.valid_from_ms(user)),
            expires_ms,
            has_password: password.is_some(),
        };
        let claims = serde_json::to_vec(&claims).expect("claims are plain data");
        let message = signed_message(&claims, password);
        let tag = match &self.key {
            Key::Cluster(secret) => BASE64.encode(secret.sign(Purpose::HttpSession, &[&message])),
            Key::Process(key) => BASE64.encode(hmac::sign(key, &message)),
        };
        (format!("{}.{tag}", BASE64.encode(claims)), expires_ms)
    }

    /// The claims of a valid cookie, and the password that it depends on.
    pub fn verify(
        &self,
        cookie: &str,
        fingerprint_of: impl Fn(&str) -> Option<Fingerprint>,
        now_ms: i64,
    ) -> Option<(Claims, Option<Fingerprint>)> {
        let (json, tag) = cookie.split_once('.')?;
        let json = BASE64.decode(json).ok()?;
        let tag = BASE64.decode(tag).ok()?;
        let mut claims: Claims = serde_json::from_slice(&json).ok()?;
        let password = if claims.has_password { Some(fingerprint_of(&claims.user)?) } else { None };
        let message = signed_message(&json, password);
        let is_authentic = match &self.key {
            Key::Cluster(secret) => secret.verify(Purpose::HttpSession, &[&message], &tag),
            Key::Process(key) => hmac::verify(key, &message, &tag).is_ok(),
        };
        claims.expires_ms = claims.expires_ms.min(claims.issued_ms.saturating_add(self.timeout_ms));
        (is_authentic && now_ms < claims.expires_ms && claims.issued_ms >= self.valid_from_ms(&claims.user))
            .then_some((claims, password))
    }

    /// Revokes the user's cookies up to now, or up to `issued_ms` if the issuer's clock is ahead.
    /// Returns that time, for the other nodes.
    pub fn revoke(&self, user: &str, issued_ms: Option<i64>, now_ms: i64) -> i64 {
        let until_ms = now_ms.max(issued_ms.unwrap_or(0)).max(self.valid_from_ms(user));
        self.local_logouts.lock().end(Logouts::key(user), until_ms);
        until_ms
    }

    pub fn valid_from_ms(&self, user: &str) -> i64 {
        let key = Logouts::key(user);
        (self.cluster_logouts)().valid_from_ms(key).max(self.local_logouts.lock().valid_from_ms(key))
    }
}

fn signed_message(claims: &[u8], password: Option<Fingerprint>) -> Vec<u8> {
    [&password.unwrap_or_default(), claims].concat()
}

pub fn find(headers: &HeaderMap) -> Option<&str> {
    let pairs = headers.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(|pair| str::from_utf8(pair).ok())
        .find_map(|pair| pair.trim().strip_prefix(NAME)?.strip_prefix('='))
}

/// The value of `Set-Cookie`.
pub fn set(value: &str, lifetime_ms: i64, is_https: bool) -> String {
    let secure = if is_https { "; Secure" } else { "" };
    format!("{NAME}={value}; Max-Age={}; Path=/; HttpOnly; SameSite=Strict{secure}", lifetime_ms / 1000)
}
