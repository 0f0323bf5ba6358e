//! What authorization stores besides the ACLs (`metadata.version` 7).

use super::{Decoder, Encoder, RecordError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The settings with which a node enforces the ACLs.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuthorizerSettings {
    /// `super.users`, each as `User:NAME`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl AuthorizerSettings {
    pub fn new(super_users: BTreeSet<String>, allows_without_acl: bool) -> Self {
        Self { super_users, allows_without_acl }
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.list(&Vec::from_iter(&self.super_users), |out, user| out.string(user));
        out.bool(self.allows_without_acl);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self::new(input.list(|input| input.string())?.into_iter().collect(), input.bool()?))
    }
}

/// The client that made a share group copy records to its dead-letter topic.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadLetterOwner {
    /// `User:NAME`.
    pub principal: String,
    /// Its IP address.
    pub host: String,
}

impl DeadLetterOwner {
    /// The group config that names the dead-letter topic.
    pub const TOPIC_CONFIG: &'static str = "errors.deadletterqueue.topic.name";
    /// The group config that makes a dead letter a copy of its record. It defaults to true.
    pub const COPY_CONFIG: &'static str = "errors.deadletterqueue.copy.record.enable";

    pub fn new(principal: String, host: String) -> Self {
        Self { principal, host }
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.string(&self.principal);
        out.string(&self.host);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self::new(input.string()?, input.string()?))
    }
}
