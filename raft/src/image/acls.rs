//! ACLs, with an index by resource and by principal, and the stored groups of users.
//!
//! The index is a persistent tree inside the image. Adding or removing an ACL costs O(log n), and
//! every other metadata change shares the tree with the previous image. So it is never rebuilt, and
//! it is always as recent as the rest of the image.
//!
//! # Invariants
//!
//! 1. The index holds each ACL of `entries` once under its principal and once under no principal.
//!    It holds a group's ACL a third time, with those of all groups, so that the cost of a decision
//!    does not grow with the groups of a user. It holds nothing else.
//! 2. A change of a membership changes the revision, so no cached decision outlives it.

use super::acl_filter::{AclFilter, PatternFilter};
use crate::record::{AccessControlEntry, PatternType, ResourceType, UserGroups};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound::{self, Included};
use std::ops::RangeBounds;
use std::sync::Arc;
use uuid::Uuid;

/// The ACLs of the cluster.
#[derive(Clone, Default)]
pub struct AclsImage {
    entries: RedBlackTreeMapSync<Uuid, Arc<AccessControlEntry>>,
    index: RedBlackTreeSetSync<IndexEntry>,
    /// By user name. No value is empty.
    members: RedBlackTreeMapSync<String, UserGroups>,
    membership_count: usize,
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

/// A place among the ACLs of one type of resource. It sorts by its fields, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclPosition<'a> {
    /// The name of the resource.
    pub resource_name: &'a str,
    /// How the name is matched.
    pub pattern_type: PatternType,
    /// For example `User:alice`.
    pub principal: &'a str,
    /// The host, as text.
    pub host: &'a str,
}

impl<'a> AclPosition<'a> {
    /// Precedes every ACL.
    pub const FIRST: Self = Self { resource_name: "", pattern_type: PatternType::Literal, principal: "", host: "" };

    /// The position of `acl`, which it shares with those for other operations or permissions.
    pub fn of(acl: &'a AccessControlEntry) -> Self {
        let AccessControlEntry { resource_name, pattern_type, principal, host, .. } = acl;
        Self { resource_name, pattern_type: *pattern_type, principal, host }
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

    /// The stored groups of a user, whose name has no prefix.
    pub fn groups_of(&self, user: &str) -> &UserGroups {
        static NONE: UserGroups = UserGroups::NONE;
        self.members.get(user).unwrap_or(&NONE)
    }

    /// The users that have stored groups, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = (&str, &UserGroups)> {
        self.members.iter().map(|(user, groups)| (user.as_str(), groups))
    }

    /// [`Self::members`], from `user` on.
    pub fn members_from(&self, user: &str) -> impl Iterator<Item = (&str, &UserGroups)> {
        self.members.range::<String, _>(user.to_owned()..).map(|(user, groups)| (user.as_str(), groups))
    }

    pub(crate) fn membership_count(&self) -> usize {
        self.membership_count
    }

    pub(crate) fn set_groups(&mut self, user: &str, groups: UserGroups) {
        if *self.groups_of(user) == groups {
            return;
        }
        self.membership_count = self.membership_count - self.groups_of(user).len() + groups.len();
        if groups.is_empty() {
            self.members.remove_mut(user);
        } else {
            self.members.insert_mut(user.to_owned(), groups);
        }
        self.revision = AclsRevision::default();
    }

    /// A token that changes whenever an ACL or a user's group is added or removed.
    pub fn revision(&self) -> &AclsRevision {
        &self.revision
    }

    /// The ACL that equals `acl` in everything but its id.
    pub fn find(&self, acl: &AccessControlEntry) -> Option<&Arc<AccessControlEntry>> {
        let section = Section::new(Some(&acl.principal), acl.resource_type, acl.pattern_type);
        let key = |id| section.key(acl.resource_name.as_bytes(), Suffix::Acl(&acl.principal, &acl.host, id));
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

    /// The ACLs on one type of resource that a filter selects, ordered by position and starting at
    /// `from`. It visits no ACL before `from`, and none of another principal or name than selected.
    pub fn matching_from<'a>(
        &'a self,
        filter: &'a AclFilter,
        resource_type: ResourceType,
        from: AclPosition<'a>,
    ) -> impl Iterator<Item = &'a Arc<AccessControlEntry>> {
        let names: Vec<(&[u8], &[u8])> = match &filter.resource_name {
            _ if filter.resource_type.is_some_and(|selected| selected != resource_type) => Vec::new(),
            // UTF-8 has no byte 0xff.
            None => vec![(b"".as_slice(), b"\xff".as_slice())],
            Some(name) if filter.pattern == PatternFilter::Match => {
                let prefixes = (0..=name.len()).map(|length| &name.as_bytes()[..length]);
                let names: BTreeSet<&[u8]> = prefixes.chain([b"*".as_slice()]).collect();
                names.into_iter().map(|name| (name, name)).collect()
            }
            Some(name) => vec![(name.as_bytes(), name.as_bytes())],
        };
        let in_order = names.into_iter().flat_map(move |names| {
            let section = |pattern| Section::new(filter.principal.as_deref(), resource_type, pattern);
            let mut literal = self.named_from(section(PatternType::Literal), names, from).peekable();
            let mut prefixed = self.named_from(section(PatternType::Prefixed), names, from).peekable();
            std::iter::from_fn(move || match (literal.peek(), prefixed.peek()) {
                (Some(first), Some(second)) if second.resource_name < first.resource_name => prefixed.next(),
                (Some(_), _) => literal.next(),
                (None, _) => prefixed.next(),
            })
        });
        in_order.filter(move |acl| filter.matches(acl))
    }

    /// The ACLs of a section whose names lie between two, both included, starting at `from`.
    fn named_from<'a>(
        &'a self,
        section: Section<'a>,
        (first, last): (&'a [u8], &'a [u8]),
        from: AclPosition<'a>,
    ) -> impl Iterator<Item = &'a Arc<AccessControlEntry>> {
        let suffix = match section.pattern.cmp(&from.pattern_type) {
            Ordering::Less => Suffix::Last,
            Ordering::Equal => Suffix::Acl(from.principal, from.host, Uuid::nil()),
            Ordering::Greater => Suffix::First,
        };
        let last = section.key(last, Suffix::Last);
        let first = section.key(first, Suffix::First).max(section.key(from.resource_name.as_bytes(), suffix));
        let keys = Keys { first: first.min(last), last };
        self.index.range::<dyn Keyed + 'a, _>(keys).map(|entry| &entry.acl)
    }

    /// The ACLs whose pattern matches a resource, the most specific pattern first. With a
    /// `principal`, only those that name exactly that principal.
    pub fn applying_to(
        &self,
        principal: Option<&str>,
        resource_type: ResourceType,
        name: &str,
    ) -> Vec<&Arc<AccessControlEntry>> {
        self.applying_in(principal.into(), resource_type, name)
    }

    /// Like [`Self::applying_to`], for the ACLs of all groups.
    pub fn applying_to_groups(&self, resource_type: ResourceType, name: &str) -> Vec<&Arc<AccessControlEntry>> {
        self.applying_in(Holder::Groups, resource_type, name)
    }

    fn applying_in(
        &self,
        holder: Holder<'_>,
        resource_type: ResourceType,
        name: &str,
    ) -> Vec<&Arc<AccessControlEntry>> {
        let literal = Section { holder, resource_type, pattern: PatternType::Literal };
        let prefixed = Section { pattern: PatternType::Prefixed, ..literal };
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
        self.held_by(Holder::Principal(principal), resource_type)
    }

    /// The ACLs on one type of resource that name a group.
    pub fn of_groups(&self, resource_type: ResourceType) -> Vec<&Arc<AccessControlEntry>> {
        self.held_by(Holder::Groups, resource_type)
    }

    /// The ACLs that name a group.
    pub fn of_all_groups(&self) -> impl Iterator<Item = &Arc<AccessControlEntry>> {
        (0..=u8::MAX).filter_map(ResourceType::from_id).flat_map(|resource_type| self.of_groups(resource_type))
    }

    fn held_by(&self, holder: Holder<'_>, resource_type: ResourceType) -> Vec<&Arc<AccessControlEntry>> {
        let section = |pattern| Section { holder, resource_type, pattern };
        let first = section(PatternType::Literal).key(&[], Suffix::First);
        // UTF-8 has no byte 0xff.
        self.between(first, section(PatternType::Prefixed).key(&[0xff], Suffix::Last))
    }

    /// Adds an ACL, or replaces the one with its id.
    pub(crate) fn insert(&mut self, acl: AccessControlEntry) {
        self.remove(&acl.id);
        let acl = Arc::new(acl);
        for entry in IndexEntry::all_of(&acl) {
            self.index.insert_mut(entry);
        }
        self.entries.insert_mut(acl.id, acl);
        self.revision = AclsRevision::default();
    }

    /// Removes an ACL, and returns whether it existed.
    pub(crate) fn remove(&mut self, id: &Uuid) -> bool {
        let Some(acl) = self.entries.get(id).cloned() else { return false };
        for entry in IndexEntry::all_of(&acl) {
            self.index.remove_mut(&entry);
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
        self.entries == other.entries && self.members == other.members
    }
}

impl Eq for AclsImage {}

impl std::fmt::Debug for AclsImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).entries(self.members()).finish()
    }
}

/// Whose ACLs a section has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder<'a> {
    Everyone,
    Groups,
    Principal(&'a str),
}

impl<'a> From<Option<&'a str>> for Holder<'a> {
    fn from(principal: Option<&'a str>) -> Self {
        principal.map_or(Self::Everyone, Self::Principal)
    }
}

/// A contiguous part of the index, sorted by resource name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Section<'a> {
    holder: Holder<'a>,
    resource_type: ResourceType,
    pattern: PatternType,
}

impl<'a> Section<'a> {
    fn new(principal: Option<&'a str>, resource_type: ResourceType, pattern: PatternType) -> Self {
        Self { holder: principal.into(), resource_type, pattern }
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

/// Orders the ACLs of one name by principal, host and id, between two bounds for searches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suffix<'a> {
    First,
    Acl(&'a str, &'a str, Uuid),
    Last,
}

/// A range that owns its bounds, so that an iterator over it can be returned.
struct Keys<'a> {
    first: Key<'a>,
    last: Key<'a>,
}

impl<'a> RangeBounds<dyn Keyed + 'a> for Keys<'a> {
    fn start_bound(&self) -> Bound<&(dyn Keyed + 'a)> {
        Included(&self.first as &(dyn Keyed + 'a))
    }

    fn end_bound(&self) -> Bound<&(dyn Keyed + 'a)> {
        Included(&self.last as &(dyn Keyed + 'a))
    }
}

#[derive(Clone)]
struct IndexEntry {
    acl: Arc<AccessControlEntry>,
    listing: Listing,
}

/// The kind of [`Holder`] under which an entry is listed.
#[derive(Clone, Copy)]
enum Listing {
    Everyone,
    Groups,
    Principal,
}

impl IndexEntry {
    fn all_of(acl: &Arc<AccessControlEntry>) -> impl Iterator<Item = Self> {
        let groups = acl.principal.starts_with(UserGroups::PREFIX).then_some(Listing::Groups);
        let listings = [Listing::Everyone, Listing::Principal].into_iter().chain(groups);
        listings.map(|listing| Self { acl: acl.clone(), listing })
    }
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
        let holder = match self.listing {
            Listing::Everyone => Holder::Everyone,
            Listing::Groups => Holder::Groups,
            Listing::Principal => Holder::Principal(&acl.principal),
        };
        let section = Section { holder, resource_type: acl.resource_type, pattern: acl.pattern_type };
        section.key(acl.resource_name.as_bytes(), Suffix::Acl(&acl.principal, &acl.host, acl.id))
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
