//! The authorization metadata besides ACLs: each node's ACL and login settings, and the client that
//! set up each share group's dead-letter topic (`metadata.version` 7).

use super::{Decoder, Encoder, RecordError, UserGroups};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a node demands of its clients. Other nodes read it so that they demand no less.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePolicy {
    /// `None` unless the node enforces ACLs.
    pub authorizer: Option<AuthorizerSettings>,
    /// What its Kafka listeners demand.
    pub logins: LoginDemands,
}

impl NodePolicy {
    /// `None` if there is nothing to publish.
    pub fn new(authorizer: Option<AuthorizerSettings>, logins: LoginDemands) -> Option<Self> {
        (authorizer.is_some() || logins != LoginDemands::default()).then_some(Self { authorizer, logins })
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.option(self.authorizer.as_ref(), |out, settings| settings.encode(out));
        out.bool(self.logins.certificate);
        out.bool(self.logins.sasl);
        out.bool(self.logins.token);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let authorizer = input.option(AuthorizerSettings::decode)?;
        Ok(Self { authorizer, logins: LoginDemands::new(input.bool()?, input.bool()?, input.bool()?) })
    }
}

/// What a login on a broker's Kafka listeners needs, where a password is not enough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginDemands {
    /// Every login needs a client certificate.
    pub certificate: bool,
    /// That certificate counts only together with SASL.
    pub sasl: bool,
    /// SASL takes only bearer tokens.
    pub token: bool,
}

impl LoginDemands {
    pub fn new(certificate: bool, sasl: bool, token: bool) -> Self {
        Self { certificate, sasl, token }
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self::new(self.certificate || other.certificate, self.sasl || other.sasl, self.token || other.token)
    }
}

/// The settings with which a node enforces the ACLs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterOwner {
    /// `User:NAME`.
    pub principal: String,
    /// Its IP address; empty while the owner is [suspended](Self::is_suspended).
    pub host: String,
    /// The groups that its bearer token claimed (`metadata.version` 8). They have their own
    /// encoding, which follows that of the other fields.
    #[serde(default, skip_serializing_if = "UserGroups::is_empty")]
    pub groups: UserGroups,
}

impl DeadLetterOwner {
    /// The group config that names the dead-letter topic.
    pub const TOPIC_CONFIG: &'static str = "errors.deadletterqueue.topic.name";
    /// The group config that makes a dead letter a copy of its record. It defaults to true.
    pub const COPY_CONFIG: &'static str = "errors.deadletterqueue.copy.record.enable";

    pub fn new(principal: String, host: String) -> Self {
        Self { principal, host, groups: UserGroups::default() }
    }

    pub fn in_groups(self, groups: UserGroups) -> Self {
        Self { groups, ..self }
    }

    pub(crate) fn suspended(&self) -> Self {
        Self::new(self.principal.clone(), String::new())
    }

    /// Whether dead letters wait until a client sets their topic again.
    pub fn is_suspended(&self) -> bool {
        self.host.is_empty()
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.string(&self.principal);
        out.string(&self.host);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self::new(input.string()?, input.string()?))
    }
}
