//! The record of what an owner has created, which is the evidence for pruning.
//!
//! It is a set of marks, which are 64-bit hashes. Its pages are a config of the groups
//! `__apply.OWNER.N`, so it is in the metadata and its backups, and group ACLs protect it.
//!
//! # Invariants
//!
//! 1. A mark is added only for a resource that the plan found missing. It is stored just before the
//!    batch that creates the resource, so an interrupted run leaves nothing without its owner.
//! 2. A mark is removed if its creation is refused, and by any run that finds its resource missing.
//! 3. The marks of a topic and its configs contain the topic's id, so they never match a later
//!    topic of that name. Until the id is known, a `NewTopic` mark stands in. That one permits no
//!    deletion, and the next run converts it if the topic exists and is still declared.
//!
//! Two runs of one owner at the same time can overwrite each other's marks.

use crate::admin::{Admin, ask};
use crate::{Error, Problem, state};
use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use rookery_api::AclBinding;
use rookery_client::check;
use rookery_client::configs::{alter, of_group};
use rookery_client::quotas::Entity;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use rookery_raft::image::config_def::{APPLY_CREATED, APPLY_GROUP_PREFIX};
use rookery_raft::record::ConfigResource;
use std::collections::{BTreeSet, HashMap};
use uuid::Uuid;

const PAGES: usize = 256;
/// 32,000 characters, which fit into a string of Kafka's protocol.
const PAGE_MARKS: usize = 3000;
pub const MARKS_MAX: usize = PAGES * PAGE_MARKS;
const PAGES_PER_REQUEST: usize = 32;
const KIND_SHIFT: u32 = 60;
/// The bits of an entry's mark that depend on its content.
const CONTENT: u64 = (1 << 24) - 1;

/// The top four bits of a mark. The numbers are stored.
#[derive(Clone, Copy)]
pub enum Kind {
    Topic = 1,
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
    /// Only in the record of `startup`.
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

    /// A default entity has an empty name, which no other can have.
    pub fn quota(entity: &Entity, name: &str) -> Self {
        let parts = entity.iter().flat_map(|(kind, name)| [kind.as_str(), name.as_deref().unwrap_or_default()]);
        Self::of(Kind::Quota, &parts.chain([name]).map(str::as_bytes).collect::<Vec<_>>())
    }

    /// The mark of an entry that a broker has applied at its start.
    pub fn entry(kind: &str, name: &str, content: &str) -> Self {
        let parts = [kind, name, content].map(str::as_bytes);
        Self(Self::of(Kind::Entry, &parts[..2]).0 & !CONTENT | hash(&parts) & CONTENT)
    }

    #[cfg(test)]
    pub fn digest(marks: &BTreeSet<Self>) -> u64 {
        marks.iter().fold(0, |digest, mark| digest ^ mark.0)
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

/// 60 bits.
fn hash(parts: &[&[u8]]) -> u64 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let start = context.finish().as_ref().first_chunk().copied().expect("SHA-256 has 32 bytes");
    u64::from_be_bytes(start) >> (u64::BITS - KIND_SHIFT)
}

/// Without an owner, it has no pages and stays empty.
#[derive(Default)]
pub struct Ownership {
    owner: String,
    pages: Vec<BTreeSet<Mark>>,
    page_of: HashMap<Mark, usize>,
    unsaved: BTreeSet<usize>,
}

impl Ownership {
    pub async fn load(admin: &mut impl Admin, owner: &str) -> Result<Self, Error> {
        let mut loaded = Self { owner: owner.to_owned(), pages: vec![BTreeSet::new(); PAGES], ..Self::default() };
        let wanted: Vec<_> = (0..PAGES).map(|page| (loaded.group(page), vec![APPLY_CREATED])).collect();
        let found = state::configs(admin, None, &wanted).await?;
        for (page, (group, _)) in wanted.iter().enumerate() {
            let text = found.get(group).and_then(|configs| configs.first()?.value.as_deref());
            // A damaged page proves nothing, so its resources have no owner.
            let bytes = BASE64.decode(text.unwrap_or_default()).unwrap_or_default();
            for mark in bytes.as_chunks().0.iter().map(|bytes| Mark(u64::from_be_bytes(*bytes))) {
                if *loaded.page_of.entry(mark).or_insert(page) == page {
                    loaded.pages[page].insert(mark);
                } else {
                    loaded.unsaved.insert(page);
                }
            }
        }
        Ok(loaded)
    }

    fn group(&self, page: usize) -> ConfigResource {
        of_group(&format!("{APPLY_GROUP_PREFIX}{}.{page}", self.owner))
    }

    pub fn has(&self, mark: Mark) -> bool {
        self.page_of.contains_key(&mark)
    }

    pub fn has_any(&self, kind: Kind) -> bool {
        self.page_of.keys().any(|mark| mark.0 >> KIND_SHIFT == kind as u64)
    }

    /// The plan has checked that there is space.
    pub fn insert(&mut self, mark: Mark) {
        if let Some(page) = self.pages.iter().position(|page| page.len() < PAGE_MARKS).filter(|_| !self.has(mark)) {
            self.pages[page].insert(mark);
            self.page_of.insert(mark, page);
            self.unsaved.insert(page);
        }
    }

    pub fn remove(&mut self, mark: Mark) {
        if let Some(page) = self.page_of.remove(&mark) {
            self.pages[page].remove(&mark);
            self.unsaved.insert(page);
        }
    }

    /// Leaves exactly `marks`, and the marks of kinds that only a later release knows.
    pub fn replace(&mut self, marks: &BTreeSet<Mark>) {
        let is_gone = |mark: &&Mark| mark.0 >> KIND_SHIFT <= Kind::Member as u64 && !marks.contains(mark);
        let gone: Vec<Mark> = self.page_of.keys().filter(is_gone).copied().collect();
        gone.into_iter().for_each(|mark| self.remove(mark));
        marks.iter().for_each(|mark| self.insert(*mark));
    }

    /// Adds the marks of entries, in place of those for their earlier content.
    pub fn replace_entries(&mut self, marks: &BTreeSet<Mark>) -> Result<(), Error> {
        let is_replaced = |old: &&Mark| marks.range(Mark(old.0 & !CONTENT)..=Mark(old.0 | CONTENT)).next().is_some();
        let replaced: Vec<Mark> = self.page_of.keys().filter(is_replaced).copied().collect();
        replaced.into_iter().for_each(|mark| self.remove(mark));
        if self.page_of.len() + marks.len() > MARKS_MAX {
            let cause = format!("a cluster records at most {MARKS_MAX} applied entries; use `rookery apply`");
            return Err(Error::Conflict(vec![Problem(cause)]));
        }
        marks.iter().for_each(|mark| self.insert(*mark));
        Ok(())
    }

    /// Writes the pages that have changed. Those of one batch go in one request.
    pub async fn save(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        for pages in Vec::from_iter(self.unsaved.clone()).chunks(PAGES_PER_REQUEST) {
            let mut request = IncrementalAlterConfigsRequest::default();
            for &page in pages {
                let bytes: Vec<u8> = self.pages[page].iter().flat_map(|mark| mark.0.to_be_bytes()).collect();
                let value = (!bytes.is_empty()).then(|| SmolStr::new(BASE64.encode(bytes)));
                let change = [(SmolStr::new(APPLY_CREATED), value)];
                request.resources.extend(alter(&self.group(page), change, false).resources);
            }
            let saved = ask(admin, None, &request, |response: IncrementalAlterConfigsResponse| {
                response.responses.iter().try_for_each(|page| check(page.error_code, page.error_message.as_ref()))
            });
            let what = format!("record ownership in the configs of the groups {APPLY_GROUP_PREFIX}{}.*", self.owner);
            saved.await.map_err(Error::cannot(what))?;
        }
        self.unsaved.clear();
        Ok(())
    }
}
