//! Session cookies: `base64url(claims).base64url(HMAC)`, and for many groups `.base64url(digests)`.
//!
//! The key comes from the cluster secret, so every node accepts a cookie. Without a secret it is
//! random, and only the issuing process does. The HMAC also covers a fingerprint of the user's
//! password, so a new password or a deleted user ends the session on every node.
//!
//! The claims include the groups of the user's token. A browser stores 4,096 bytes in a cookie, so
//! a longer value is split: the first cookie begins with `PARTS~`, and the others are numbered.
//!
//! A logout is stored in the metadata. The node that served it also remembers it, because the
//! metadata cannot take it without a quorum or before `metadata.version` 7.

use super::group_digests;
use aws_lc_rs::hmac;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::AppendHeaders;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_raft::image::Logouts;
use rookery_raft::record::UserGroups;
use rookery_security::secret::{ClusterSecret, Purpose};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const NAME: &str = "rookery-session";
const PART_BYTES: usize = 3800;
/// The most cookies that one value is split into. More would not fit into the head of a request.
const PARTS_MAX: usize = 9;

pub type SetCookies = AppendHeaders<Vec<(HeaderName, String)>>;

/// A secret value that changes with a user's password.
pub type Fingerprint = [u8; 32];

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    pub user: String,
    pub issued_ms: i64,
    pub expires_ms: i64,
    /// False if the user logged in with a bearer token.
    has_password: bool,
    #[serde(default, skip_serializing_if = "UserGroups::is_empty")]
    pub groups: UserGroups,
    /// The digests of the groups that are not in `groups`. They follow the JSON in the cookie,
    /// which saves a second round of base64.
    #[serde(skip)]
    pub digests: Vec<u8>,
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
        principal: &Principal,
        password: Option<Fingerprint>,
        not_after_ms: Option<i64>,
        now_ms: i64,
    ) -> (String, i64) {
        let expires_ms = now_ms.saturating_add(self.timeout_ms).min(not_after_ms.unwrap_or(i64::MAX));
        let user = principal.name();
        let (groups, digests) = group_digests::shorten(principal.claimed_groups());
        let claims = Claims {
            user: user.to_owned(),
            issued_ms: now_ms.max(self.valid_from_ms(user)),
            expires_ms,
            has_password: password.is_some(),
            groups,
            digests: Vec::new(),
        };
        let claims = serde_json::to_vec(&claims).expect("claims are plain data");
        let message = signed_message(&claims, &digests, password);
        let tag = match &self.key {
            Key::Cluster(secret) => BASE64.encode(secret.sign(Purpose::HttpSession, &[&message])),
            Key::Process(key) => BASE64.encode(hmac::sign(key, &message)),
        };
        let digests = if digests.is_empty() { String::new() } else { format!(".{}", BASE64.encode(digests)) };
        (format!("{}.{tag}{digests}", BASE64.encode(claims)), expires_ms)
    }

    /// The claims of a valid cookie, and the password that it depends on.
    pub fn verify(
        &self,
        cookie: &str,
        fingerprint_of: impl Fn(&str) -> Option<Fingerprint>,
        now_ms: i64,
    ) -> Option<(Claims, Option<Fingerprint>)> {
        let (json, tag) = cookie.split_once('.')?;
        let (tag, digests) = tag.split_once('.').filter(|(_, digests)| !digests.is_empty()).unwrap_or((tag, ""));
        let json = BASE64.decode(json).ok()?;
        let tag = BASE64.decode(tag).ok()?;
        let mut claims: Claims = serde_json::from_slice(&json).ok()?;
        claims.digests = BASE64.decode(digests).ok()?;
        let password = if claims.has_password { Some(fingerprint_of(&claims.user)?) } else { None };
        let message = signed_message(&json, &claims.digests, password);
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

/// The input of the HMAC. JSON has no zero byte, so no byte can move between the claims and the
/// digests.
fn signed_message(claims: &[u8], digests: &[u8], password: Option<Fingerprint>) -> Vec<u8> {
    let separator: &[u8] = if digests.is_empty() { &[] } else { &[0] };
    [&password.unwrap_or_default(), claims, separator, digests].concat()
}

/// Joins the parts of a request's session cookie. A missing part is left out, so that the value
/// fails its verification.
pub fn find(headers: &HeaderMap) -> Option<String> {
    let first = find_part(headers, 0)?;
    let Some((count, start)) = first.split_once('~') else { return Some(first.to_owned()) };
    let others = (1..count.parse().unwrap_or(0).min(PARTS_MAX)).filter_map(|index| find_part(headers, index));
    Some(std::iter::once(start).chain(others).collect())
}

fn find_part(headers: &HeaderMap, index: usize) -> Option<&str> {
    let name = part_name(index);
    let pairs = headers.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(|pair| str::from_utf8(pair).ok())
        .find_map(|pair| pair.trim().strip_prefix(&name)?.strip_prefix('='))
}

fn part_name(index: usize) -> String {
    if index == 0 { NAME.to_owned() } else { format!("{NAME}-{index}") }
}

/// The `Set-Cookie` headers for `value`, which must be ASCII.
pub fn set(value: &str, lifetime_ms: i64, is_https: bool) -> SetCookies {
    let secure = if is_https { "; Secure" } else { "" };
    let attributes = format!("Max-Age={}; Path=/; HttpOnly; SameSite=Strict{secure}", lifetime_ms / 1000);
    let count = value.len().div_ceil(PART_BYTES).max(1);
    let cookies = (0..count).map(|index| {
        let part = &value[index * PART_BYTES..value.len().min((index + 1) * PART_BYTES)];
        let prefix = if index == 0 && count > 1 { format!("{count}~") } else { String::new() };
        (header::SET_COOKIE, format!("{}={prefix}{part}; {attributes}", part_name(index)))
    });
    AppendHeaders(cookies.collect())
}
