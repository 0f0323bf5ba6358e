//! Delegation tokens (KIP-48, KIP-373).
//!
//! [`StateTable::DelegationTokens`] maps a token id to these lines: the issue, expiry and maximum
//! times, the owner, the requester, and each renewer. From `metadata.version` 8, each group that
//! the owner's bearer token claimed follows as `Group:NAME`. Brokers derive a token's HMAC from its
//! id, so the log holds no secret.

use super::{SecurityControl, SecurityError, check_capacity};
use crate::image::MetadataImage;
use crate::record::{MetadataRecord, StateTable, UserGroups};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const TABLE: StateTable = StateTable::DelegationTokens;
// Any authenticated user may create tokens, so these limits are tight.
const TOKENS_MAX: usize = 10_000;
const TOKENS_PER_OWNER_MAX: usize = 1000;
const TOKEN_ID_BYTES_MAX: usize = 64;
/// The total size of one token's principals.
const PRINCIPAL_BYTES_MAX: usize = 2048;
/// Once the stored tokens reach this size, no token with groups is created.
const TABLE_BYTES_MAX: usize = 32 << 20;

/// A token to create. Principals have the form `User:NAME`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewToken {
    /// Chosen at random by the broker, so that a repeated command creates one token.
    pub token_id: String,
    /// The principal that the token authenticates.
    pub owner: String,
    /// The principal that sent the request.
    pub requester: String,
    /// Who may renew or expire the token, besides its owner.
    pub renewers: Vec<String>,
    /// The time after which the token cannot be renewed.
    pub max_lifetime_ms: i64,
    /// The time until it first expires.
    pub renew_period_ms: i64,
}

/// A stored token. Principals have the form `User:NAME`; times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// The SCRAM user name of a login with this token.
    pub token_id: String,
    /// The principal that the token authenticates.
    pub owner: String,
    /// The principal that created it.
    pub requester: String,
    /// Who may renew or expire it, besides its owner.
    pub renewers: Vec<String>,
    /// When it was created.
    pub issue_ms: i64,
    /// When it expires unless it is renewed.
    pub expiry_ms: i64,
    /// The latest possible expiry.
    pub max_ms: i64,
}

impl DelegationToken {
    /// The token with this id. It may have expired.
    pub fn get(image: &MetadataImage, token_id: &str) -> Option<Self> {
        Self::decode(token_id, image.configs.table(TABLE).get(token_id)?)
    }

    /// All tokens, by id. Some may have expired.
    pub fn all(image: &MetadataImage) -> impl Iterator<Item = Self> {
        image.configs.table(TABLE).iter().filter_map(|(token_id, value)| Self::decode(token_id, value))
    }

    /// The groups that the owner's bearer token claimed when it created this token.
    pub fn groups(&self, image: &MetadataImage) -> UserGroups {
        let lines = image.configs.table(TABLE).get(&self.token_id).unwrap_or_default().split('\n');
        UserGroups::stored(lines.filter_map(|line| line.strip_prefix(UserGroups::PREFIX)))
    }

    /// Whether the token has expired at this time.
    pub fn is_expired(&self, unix_ms: i64) -> bool {
        self.expiry_ms < unix_ms
    }

    fn decode(token_id: &str, value: &str) -> Option<Self> {
        let mut lines = value.split('\n');
        Some(Self {
            token_id: token_id.to_owned(),
            issue_ms: lines.next()?.parse().ok()?,
            expiry_ms: lines.next()?.parse().ok()?,
            max_ms: lines.next()?.parse().ok()?,
            owner: lines.next()?.to_owned(),
            requester: lines.next()?.to_owned(),
            renewers: lines.take_while(|line| !line.starts_with(UserGroups::PREFIX)).map(str::to_owned).collect(),
        })
    }

    fn record(&self, groups: &UserGroups) -> MetadataRecord {
        let Self { token_id, owner, requester, renewers, issue_ms, expiry_ms, max_ms } = self;
        let mut value = format!("{issue_ms}\n{expiry_ms}\n{max_ms}\n{owner}\n{requester}");
        value.extend(renewers.iter().map(String::as_str).chain(groups.principals()).flat_map(|line| ["\n", line]));
        TABLE.put(token_id, value)
    }

    fn check_caller(&self, caller: &str) -> Result<(), SecurityError> {
        let is_allowed = self.owner == caller || self.renewers.iter().any(|renewer| renewer == caller);
        if is_allowed { Ok(()) } else { Err(SecurityError::TokenOwnerMismatch) }
    }
}

impl SecurityControl<'_> {
    pub(super) fn create_token(
        &mut self,
        new: NewToken,
        groups: &UserGroups,
    ) -> Result<DelegationToken, SecurityError> {
        check_new(&new)?;
        let NewToken { token_id, owner, requester, renewers, max_lifetime_ms, renew_period_ms } = new;
        if let Some(stored) = DelegationToken::get(self.image, &token_id) {
            let is_repeat = stored.owner == owner && stored.requester == requester;
            return if is_repeat { Ok(stored) } else { Err(SecurityError::invalid("the token id is in use")) };
        }
        let (expired, valid): (Vec<_>, Vec<_>) =
            DelegationToken::all(self.image).partition(|token| token.is_expired(self.unix_ms));
        check_capacity("delegation tokens", valid.len(), TOKENS_MAX)?;
        let owned = valid.iter().filter(|token| token.owner == owner).count();
        check_capacity("delegation tokens for one owner", owned, TOKENS_PER_OWNER_MAX)?;
        if !groups.is_empty() {
            let bytes = self.image.configs.table(TABLE).iter().map(|(_, value)| value.len()).sum();
            check_capacity("bytes of delegation tokens", bytes, TABLE_BYTES_MAX)?;
        }
        // The limits count only valid tokens, so expired ones must not accumulate.
        if expired.len() >= TOKENS_PER_OWNER_MAX {
            self.remove_expired_tokens();
        }
        let issue_ms = self.unix_ms;
        let max_ms = issue_ms.saturating_add(max_lifetime_ms);
        let expiry_ms = issue_ms.saturating_add(renew_period_ms).min(max_ms);
        let token = DelegationToken { token_id, owner, requester, renewers, issue_ms, expiry_ms, max_ms };
        self.records.push(token.record(groups));
        Ok(token)
    }

    pub(super) fn renew_token(
        &mut self,
        token_id: &str,
        caller: &str,
        period_ms: i64,
    ) -> Result<DelegationToken, SecurityError> {
        let mut token = DelegationToken::get(self.image, token_id).ok_or(SecurityError::TokenNotFound)?;
        if token.is_expired(self.unix_ms) {
            return Err(SecurityError::TokenExpired);
        }
        token.check_caller(caller)?;
        token.expiry_ms = self.unix_ms.saturating_add(period_ms).min(token.max_ms);
        self.records.push(token.record(&token.groups(self.image)));
        Ok(token)
    }

    pub(super) fn expire_token(
        &mut self,
        token_id: &str,
        caller: &str,
        period_ms: i64,
    ) -> Result<DelegationToken, SecurityError> {
        let token = DelegationToken::get(self.image, token_id).ok_or(SecurityError::TokenNotFound)?;
        token.check_caller(caller)?;
        if period_ms >= 0 {
            return self.renew_token(token_id, caller, period_ms);
        }
        self.records.push(TABLE.remove(token_id));
        Ok(DelegationToken { expiry_ms: self.unix_ms, ..token })
    }

    /// Removes the tokens that `users` own. Also removes those that they requested or may renew,
    /// because they know the HMACs.
    pub(super) fn remove_tokens_of(&mut self, users: &BTreeSet<&str>) {
        if users.is_empty() {
            return;
        }
        let is_listed = |principal: &str| principal.strip_prefix("User:").is_some_and(|user| users.contains(user));
        let held = DelegationToken::all(self.image).filter(|token| {
            is_listed(&token.owner)
                || is_listed(&token.requester)
                || token.renewers.iter().any(|renewer| is_listed(renewer))
        });
        self.records.extend(held.map(|token| TABLE.remove(token.token_id)));
    }

    pub(super) fn remove_expired_tokens(&mut self) {
        let expired = DelegationToken::all(self.image).filter(|token| token.is_expired(self.unix_ms));
        self.records.extend(expired.map(|token| TABLE.remove(token.token_id)));
    }
}

fn check_new(new: &NewToken) -> Result<(), SecurityError> {
    let principals = || [&new.owner, &new.requester].into_iter().chain(&new.renewers);
    if principals().any(|principal| !principal.starts_with("User:")) {
        return Err(SecurityError::InvalidPrincipalType);
    }
    if principals().any(|principal| principal.contains('\n')) {
        return Err(SecurityError::invalid("a principal must not contain a line break"));
    }
    if principals().map(String::len).sum::<usize>() > PRINCIPAL_BYTES_MAX {
        return Err(SecurityError::invalid(format!("the token's principals exceed {PRINCIPAL_BYTES_MAX} bytes")));
    }
    if new.token_id.is_empty() || new.token_id.len() > TOKEN_ID_BYTES_MAX {
        return Err(SecurityError::invalid(format!("the token id must have 1 to {TOKEN_ID_BYTES_MAX} bytes")));
    }
    if new.max_lifetime_ms <= 0 || new.renew_period_ms <= 0 {
        return Err(SecurityError::invalid("the token's lifetime must be greater than 0"));
    }
    Ok(())
}
