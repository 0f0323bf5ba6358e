//! The identity on whose behalf a request runs, on the Kafka listeners and in the HTTP API.

use rookery_raft::record::UserGroups;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

const USER_PREFIX: &str = "User:";
const NODE: &str = "Node:internal";
const ANONYMOUS: &str = "ANONYMOUS";

/// A user, like Kafka's `KafkaPrincipal`. It displays as `User:NAME` and is cheap to clone.
#[derive(Clone, Debug)]
pub struct Principal {
    /// With the prefix, as ACLs name it.
    text: Arc<str>,
    /// The user for whom a node acts. Only the audit log reads it.
    initiator: Option<Arc<Principal>>,
    /// The groups in the user's token. Comparisons ignore them: a user with a new token keeps its
    /// connection, sessions and quotas.
    claimed_groups: UserGroups,
}

impl Principal {
    /// The principal of a client that has not authenticated: `User:ANONYMOUS`.
    pub fn anonymous() -> Self {
        Self::user(ANONYMOUS)
    }

    /// The principal `User:NAME`. Names are case-sensitive.
    pub fn user(name: &str) -> Self {
        Self { text: [USER_PREFIX, name].concat().into(), initiator: None, claimed_groups: UserGroups::NONE }
    }

    /// A node of this cluster, which passes every ACL check. No login yields it, and
    /// [`parse`](Self::parse) refuses it, because its type is not `User`.
    pub fn node() -> Self {
        Self { text: NODE.into(), initiator: None, claimed_groups: UserGroups::NONE }
    }

    /// A [`node`](Self::node) that performs a step of an operation that `initiator` may request.
    pub fn node_for(initiator: Self) -> Self {
        Self { initiator: Some(Arc::new(initiator)), ..Self::node() }
    }

    /// The same user, with the groups that a verified token has named.
    pub fn claiming(self, claimed_groups: UserGroups) -> Self {
        Self { claimed_groups, ..self }
    }

    /// The groups in the user's token, without those that the metadata stores for the user.
    pub fn claimed_groups(&self) -> &UserGroups {
        &self.claimed_groups
    }

    fn key(&self) -> (&Arc<str>, Option<&Self>) {
        (&self.text, self.initiator())
    }

    pub fn initiator(&self) -> Option<&Self> {
        self.initiator.as_deref()
    }

    pub fn is_node(&self) -> bool {
        &*self.text == NODE
    }

    /// Parses `User:NAME`. Returns `None` for another type or an empty name.
    pub fn parse(text: &str) -> Option<Self> {
        text.strip_prefix(USER_PREFIX).filter(|name| !name.is_empty()).map(Self::user)
    }

    /// The name, without `User:`.
    pub fn name(&self) -> &str {
        self.text.strip_prefix(USER_PREFIX).unwrap_or(&self.text)
    }

    /// `User:NAME`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn is_anonymous(&self) -> bool {
        self.name() == ANONYMOUS
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Principal {}

impl PartialOrd for Principal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Principal {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displays_as_in_kafka() {
        assert_eq!(Principal::anonymous().to_string(), "User:ANONYMOUS");
        assert_eq!(Principal::user("alice").to_string(), "User:alice");
    }

    #[test]
    fn neither_a_name_nor_a_claim_makes_another_principal() {
        assert_eq!(Principal::user("Group:ops").as_str(), "User:Group:ops");
        assert_eq!(Principal::parse("Group:ops"), None);
        assert_eq!(Principal::user("alice").claiming(UserGroups::stored(["ops"])), Principal::user("alice"));
    }
}
