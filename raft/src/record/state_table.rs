//! Tables of durable controller state, with string keys and values (`metadata.version` 5).
//!
//! A table entry is stored as a `Config` record of a broker resource whose name is `@` and the
//! table's name. Clients cannot write it, because the controller accepts only broker ids as such
//! names. They cannot read it either: the image keeps tables apart from configs, and a change makes
//! no event.
//!
//! Add no further tables: new state gets a [`MetadataRecord`] of its own.

use super::{ConfigResource, ConfigResourceType, MetadataRecord};

/// A table. Read it with [`ConfigsImage::table`](crate::image::ConfigsImage::table). The module
/// that writes a table defines its keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateTable {
    /// Delegation tokens, without their HMACs.
    DelegationTokens,
    /// The last known head of each node's audit log.
    AuditAnchors,
    /// Steps that a cluster takes only once, such as creating its first admin, and the origin of
    /// values that it chose itself.
    Bootstrap,
    /// Brokers in maintenance mode.
    Maintenance,
    /// Reassignments that the balancer started.
    AutomaticMoves,
}

impl StateTable {
    /// The record that sets `key` to `value`.
    pub fn put(self, key: impl Into<String>, value: impl Into<String>) -> MetadataRecord {
        self.record(key.into(), Some(value.into()))
    }

    /// The record that removes `key`, if it is present.
    pub fn remove(self, key: impl Into<String>) -> MetadataRecord {
        self.record(key.into(), None)
    }

    fn record(self, name: String, value: Option<String>) -> MetadataRecord {
        let resource = ConfigResource { kind: ConfigResourceType::Broker, name: self.resource_name().to_owned() };
        MetadataRecord::Config { resource, name, value }
    }

    /// The name in the log and in snapshots.
    pub(crate) fn resource_name(self) -> &'static str {
        match self {
            Self::DelegationTokens => "@delegation-tokens",
            Self::AuditAnchors => "@audit-anchors",
            Self::Bootstrap => "@bootstrap",
            Self::Maintenance => "@maintenance",
            Self::AutomaticMoves => "@automatic-moves",
        }
    }
}

impl ConfigResource {
    pub(crate) fn is_state_table(&self) -> bool {
        self.kind == ConfigResourceType::Broker && self.name.starts_with('@')
    }
}
