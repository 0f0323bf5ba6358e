//! Marks: 64-bit hashes that name resources. A cluster stores them to record what each *owner* (a
//! named set of files) has applied, and which *entries* of their files brokers have applied at
//! startup.

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use rookery_api::AclBinding;
use rookery_client::quotas::Entity;
use uuid::Uuid;

const KIND_SHIFT: u32 = 60;
/// The bits of an entry's mark that depend on its content.
const CONTENT_BITS: u64 = (1 << 24) - 1;

/// The top four bits of a mark. The numbers are stored.
#[derive(Clone, Copy)]
pub enum Kind {
    Topic = 1,
    /// A topic that is being created, marked by name because its id is not known yet.
    NewTopic = 2,
    TopicConfig = 3,
    Queue = 4,
    GroupConfig = 5,
    ClusterConfig = 6,
    User = 7,
    Acl = 8,
    Quota = 9,
    Subject = 10,
    Member = 11,
    /// A topic, queue or subject that the owner declares, but has not created.
    Adopted = 12,
    /// An entry that a start has replaced or removed. Only `startup` uses this kind and the next
    /// two.
    Past = 13,
    /// A version of a node's files.
    Version = 14,
    Entry = 15,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark(u64);

impl Mark {
    fn of(kind: Kind, parts: &[&[u8]]) -> Self {
        Self((kind as u64) << KIND_SHIFT | hash(parts))
    }

    pub fn named(kind: Kind, name: &str) -> Self {
        Self::of(kind, &[name.as_bytes()])
    }

    pub fn with_id(kind: Kind, topic: Uuid) -> Self {
        Self::of(kind, &[topic.as_bytes()])
    }

    pub fn member(user: &str, group: &str) -> Self {
        Self::of(Kind::Member, &[user.as_bytes(), group.as_bytes()])
    }

    pub fn acl(acl: &AclBinding) -> Self {
        let AclBinding { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
        let parts = [resource_type, resource_name, pattern_type, principal, host, operation, permission];
        Self::of(Kind::Acl, &parts.map(|part| part.as_bytes()))
    }

    /// The mark of one quota. A default entity has an empty name, which no other can have.
    pub fn quota(entity: &Entity, name: &str) -> Self {
        let parts = entity.iter().flat_map(|(kind, name)| [kind.as_str(), name.as_deref().unwrap_or_default()]);
        Self::of(Kind::Quota, &parts.chain([name]).map(str::as_bytes).collect::<Vec<_>>())
    }

    /// The mark of an entry that a broker has applied at its start.
    pub fn entry(kind: &str, name: &str, content: &str) -> Self {
        let parts = [kind, name, content].map(str::as_bytes);
        Self(Self::of(Kind::Entry, &parts[..2]).0 & !CONTENT_BITS | hash(&parts) & CONTENT_BITS)
    }

    /// The same for all contents of an entry, and for its past ones.
    pub fn entry_name(self) -> Self {
        Self(self.with_kind(Kind::Entry).0 & !CONTENT_BITS)
    }

    pub fn version<'a>(entries: impl IntoIterator<Item = &'a Self>) -> Self {
        Self::named(Kind::Version, &encode(entries))
    }

    #[cfg(test)]
    pub fn digest(marks: impl IntoIterator<Item = Self>) -> u64 {
        marks.into_iter().fold(0, |digest, mark| digest ^ mark.0)
    }

    pub fn is(self, kind: Kind) -> bool {
        self.0 >> KIND_SHIFT == kind as u64
    }

    pub fn is_of_resource(self) -> bool {
        self.0 >> KIND_SHIFT <= Kind::Adopted as u64
    }

    pub fn with_kind(self, kind: Kind) -> Self {
        Self((kind as u64) << KIND_SHIFT | self.0 & ((1 << KIND_SHIFT) - 1))
    }

    /// Converts the mark of a created topic, queue or subject to the mark of an adopted one.
    pub fn adopted(self) -> Self {
        Self(self.0 ^ self.0 >> KIND_SHIFT).with_kind(Kind::Adopted)
    }

    /// The mark of one config of this resource.
    pub fn config(self, key: ConfigKey) -> Self {
        Self(self.0 ^ key.0)
    }
}

/// A config's name, hashed once for the search in all topics.
#[derive(Clone, Copy)]
pub struct ConfigKey(u64);

impl ConfigKey {
    pub fn of(name: &str) -> Self {
        Self(hash(&[b"config", name.as_bytes()]))
    }
}

/// The first 60 bits of the SHA-256 of the length-prefixed parts.
fn hash(parts: &[&[u8]]) -> u64 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let start = context.finish().as_ref().first_chunk().copied().expect("SHA-256 has 32 bytes");
    u64::from_be_bytes(start) >> (u64::BITS - KIND_SHIFT)
}

pub fn encode<'a>(marks: impl IntoIterator<Item = &'a Mark>) -> String {
    BASE64.encode(Vec::from_iter(marks.into_iter().flat_map(|mark| mark.0.to_be_bytes())))
}

/// Reads marks from Base64. Damaged text proves nothing, so it has none.
pub fn decode(text: &str) -> Vec<Mark> {
    let bytes = BASE64.decode(text).unwrap_or_default();
    bytes.as_chunks().0.iter().map(|bytes| Mark(u64::from_be_bytes(*bytes))).collect()
}
