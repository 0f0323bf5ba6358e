//! ACLs, with an index by resource and by principal.
//!
//! The index is a persistent tree inside the image. Adding or removing an ACL costs O(log n), and
//! every other metadata change shares the tree with the previous image. So it is never rebuilt, and
//! it is always as recent as the rest of the image.
//!
//! Invariant: the index holds each ACL of `entries` exactly twice, once under its principal and
//! once under no principal, and nothing else.

use super::acl_filter::{AclFilter, PatternFilter};
use crate::record::{AccessControlEntry, PatternType, ResourceType};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Bound::Included;
use std::sync::Arc;
use uuid::Uuid;

/// The ACLs of the cluster.
#[derive(Clone, Default)]
pub struct AclsImage {
    entries: RedBlackTreeMapSync<Uuid, Arc<AccessControlEntry>>,
    index: RedBlackTreeSetSync<IndexEntry>,
    revision: AclsRevision,
}

/// Identifies a set of ACLs within this process: images with equal revisions have the same ACLs.
#[derive(Clone, Debug, Default)]
pub struct AclsRevision(Arc<()>);

impl PartialEq for AclsRevision {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl AclsImage {
    /// All ACLs, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<AccessControlEntry>> {
        self.entries.values()
    }

    /// Whether there is no ACL.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The number of ACLs.
    pub fn len(&self) -> usize {
        self.entries.size()
    }

    /// Changes whenever an ACL is added or removed.
    pub fn revision(&self) -> &AclsRevision {
        &self.revision
    }

    /// The ACL that equals `acl` in everything but its id.
    pub fn find(&self, acl: &AccessControlEntry) -> Option<&Arc<AccessControlEntry>> {
        let section = Section::new(Some(&acl.principal), acl.resource_type, acl.pattern_type);
        let key = |id| section.key(acl.resource_name.as_bytes(), Suffix::Acl(&acl.host, id));
        let mut same_host = self.between(key(Uuid::nil()), key(Uuid::max())).into_iter();
        same_host.find(|other| other.operation == acl.operation && other.permission == acl.permission)
    }

    /// The ACLs that a filter selects. It scans all ACLs unless the filter names a resource.
    pub fn matching(&self, filter: &AclFilter) -> Vec<&Arc<AccessControlEntry>> {
        let (Some(resource_type), Some(name)) = (filter.resource_type, &filter.resource_name) else {
            return self.iter().filter(|acl| filter.matches(acl)).collect();
        };
        let principal = filter.principal.as_deref();
        let mut found = match filter.pattern {
            PatternFilter::Exactly(pattern) => self.named(Section::new(principal, resource_type, pattern), name),
            PatternFilter::Any | PatternFilter::Match => self.applying_to(principal, resource_type, name),
        };
        found.retain(|acl| filter.matches(acl));
        found
    }

    /// The ACLs whose pattern matches a resource, the most specific pattern first. With a
    /// `principal`, only those that name exactly that principal.
    pub fn applying_to(
        &self,
        principal: Option<&str>,
        resource_type: ResourceType,
        name: &str,
    ) -> Vec<&Arc<AccessControlEntry>> {
        let literal = Section::new(principal, resource_type, PatternType::Literal);
        let prefixed = Section::new(principal, resource_type, PatternType::Prefixed);
        let mut found = self.named(literal, name);
        let mut rest = Some(name.as_bytes());
        while let Some(prefix) = rest.and_then(|rest| self.longest_prefix(prefixed, rest)) {
            found.extend(self.named(prefixed, prefix));
            rest = prefix.as_bytes().split_last().map(|(_, shorter)| shorter);
        }
        if name != "*" {
            found.extend(self.named(literal, "*"));
        }
        found
    }

    /// Whether the pattern of any ACL, of any principal, matches a resource.
    pub fn covers(&self, resource_type: ResourceType, name: &str) -> bool {
        let literal = Section::new(None, resource_type, PatternType::Literal);
        let prefixed = Section::new(None, resource_type, PatternType::Prefixed);
        [name, "*"].into_iter().any(|name| self.last_name_up_to(literal, name.as_bytes()) == Some(name))
            || self.longest_prefix(prefixed, name.as_bytes()).is_some()
    }

    /// The ACLs on one type of resource that name exactly this principal.
    pub fn of_principal(&self, principal: &str, resource_type: ResourceType) -> Vec<&Arc<AccessControlEntry>> {
        let section = |pattern| Section::new(Some(principal), resource_type, pattern);
        let first = section(PatternType::Literal).key(&[], Suffix::First);
        // UTF-8 has no byte 0xff.
        self.between(first, section(PatternType::Prefixed).key(&[0xff], Suffix::Last))
    }

    /// Adds an ACL, or replaces the one with its id.
    pub(crate) fn insert(&mut self, acl: AccessControlEntry) {
        self.remove(&acl.id);
        let acl = Arc::new(acl);
        for by_principal in [false, true] {
            self.index.insert_mut(IndexEntry { acl: acl.clone(), by_principal });
        }
        self.entries.insert_mut(acl.id, acl);
        self.revision = AclsRevision::default();
    }

    /// Returns whether the ACL existed.
    pub(crate) fn remove(&mut self, id: &Uuid) -> bool {
        let Some(acl) = self.entries.get(id).cloned() else { return false };
        for by_principal in [false, true] {
            self.index.remove_mut(&IndexEntry { acl: acl.clone(), by_principal });
        }
        self.revision = AclsRevision::default();
        self.entries.remove_mut(id)
    }

    fn named(&self, section: Section<'_>, name: &str) -> Vec<&Arc<AccessControlEntry>> {
        self.between(section.key(name.as_bytes(), Suffix::First), section.key(name.as_bytes(), Suffix::Last))
    }

    /// The longest name of the section with which `name` starts.
    fn longest_prefix(&self, section: Section<'_>, mut name: &[u8]) -> Option<&str> {
        loop {
            let candidate = self.last_name_up_to(section, name)?;
            let common = candidate.bytes().zip(name).take_while(|(a, b)| a == *b).count();
            if common == candidate.len() {
                return Some(candidate);
            }
            // A longer prefix of `name` would sort after the candidate.
            name = &name[..common];
        }
    }

    fn last_name_up_to(&self, section: Section<'_>, name: &[u8]) -> Option<&str> {
        let first = section.key(&[], Suffix::First);
        let last = section.key(name, Suffix::Last);
        let bounds = (Included(&first as &dyn Keyed), Included(&last as &dyn Keyed));
        self.index.range::<dyn Keyed, _>(bounds).next_back().map(|entry| entry.acl.resource_name.as_str())
    }

    fn between(&self, first: Key<'_>, last: Key<'_>) -> Vec<&Arc<AccessControlEntry>> {
        let bounds = (Included(&first as &dyn Keyed), Included(&last as &dyn Keyed));
        self.index.range::<dyn Keyed, _>(bounds).map(|entry| &entry.acl).collect()
    }
}

impl FromIterator<AccessControlEntry> for AclsImage {
    fn from_iter<I: IntoIterator<Item = AccessControlEntry>>(acls: I) -> Self {
        let mut image = Self::default();
        acls.into_iter().for_each(|acl| image.insert(acl));
        image
    }
}

impl PartialEq for AclsImage {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl Eq for AclsImage {}

impl std::fmt::Debug for AclsImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// A contiguous part of the index, sorted by resource name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Section<'a> {
    principal: Option<&'a str>,
    resource_type: ResourceType,
    pattern: PatternType,
}

impl<'a> Section<'a> {
    fn new(principal: Option<&'a str>, resource_type: ResourceType, pattern: PatternType) -> Self {
        Self { principal, resource_type, pattern }
    }

    fn key(self, name: &'a [u8], suffix: Suffix<'a>) -> Key<'a> {
        Key { section: self, name, suffix }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    section: Section<'a>,
    name: &'a [u8],
    suffix: Suffix<'a>,
}

/// Orders the ACLs of one name by host and id, between two bounds for searches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suffix<'a> {
    First,
    Acl(&'a str, Uuid),
    Last,
}

#[derive(Clone)]
struct IndexEntry {
    acl: Arc<AccessControlEntry>,
    by_principal: bool,
}

/// Lets the index compare its entries with a borrowed [`Key`], so that neither copies a string.
trait Keyed {
    fn key(&self) -> Key<'_>;
}

impl Keyed for Key<'_> {
    fn key(&self) -> Key<'_> {
        *self
    }
}

impl Keyed for IndexEntry {
    fn key(&self) -> Key<'_> {
        let acl = &*self.acl;
        let principal = self.by_principal.then_some(acl.principal.as_str());
        let section = Section::new(principal, acl.resource_type, acl.pattern_type);
        section.key(acl.resource_name.as_bytes(), Suffix::Acl(&acl.host, acl.id))
    }
}

impl<'a> Borrow<dyn Keyed + 'a> for IndexEntry {
    fn borrow(&self) -> &(dyn Keyed + 'a) {
        self
    }
}

macro_rules! ordered_by_key {
    ($type:ty) => {
        impl Ord for $type {
            fn cmp(&self, other: &Self) -> Ordering {
                self.key().cmp(&other.key())
            }
        }
        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }
        impl PartialEq for $type {
            fn eq(&self, other: &Self) -> bool {
                self.key() == other.key()
            }
        }
        impl Eq for $type {}
    };
}

ordered_by_key!(IndexEntry);
ordered_by_key!(dyn Keyed + '_);
