//! The record of the resources that an *owner* (a named set of files) has applied. It is the
//! evidence for pruning, which deletes those that the files no longer declare.
//!
//! It is a set of *marks*, which are hashes of resources. Its pages are a config of the groups
//! `__apply.OWNER.N`, so it is in the metadata and its backups, and group ACLs protect it.
//!
//! # Invariants
//!
//! 1. The mark of a resource that a run creates is stored first, so an interrupted run leaves
//!    nothing without its owner.
//! 2. A mark is removed if its creation is refused, and by any run that finds its resource missing.
//! 3. The marks of a topic and its configs contain the topic's id, so they never match a later
//!    topic of that name. Until the id is known, a `NewTopic` mark stands in. That one permits no
//!    deletion, and the next run converts it if the topic exists and is still declared.
//!
//! Two runs of one owner at the same time can overwrite each other's marks.

use crate::admin::{Admin, call};
use crate::marks::{self, Kind, Mark};
use crate::{Error, state};
use rookery_client::check;
use rookery_client::configs::{alter, of_group};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{APPLY_CREATED, APPLY_GROUP_PREFIX};
use rookery_raft::record::ConfigResource;
use std::collections::{BTreeSet, HashMap};

const PAGES: usize = 256;
/// The marks in one page: 32,000 characters, which fit into a string of Kafka's protocol.
const PAGE_MARKS: usize = 3000;
pub const MARKS_MAX: usize = PAGES * PAGE_MARKS;
const PAGES_PER_REQUEST: usize = 32;

/// One owner's record. Without an owner, it has no pages and stays empty.
#[derive(Default)]
pub struct Ownership {
    owner: String,
    config: &'static str,
    pages: Vec<BTreeSet<Mark>>,
    page_of: HashMap<Mark, usize>,
    unsaved: BTreeSet<usize>,
}

fn group(owner: &str, page: usize) -> ConfigResource {
    of_group(&format!("{APPLY_GROUP_PREFIX}{owner}.{page}"))
}

/// The owner whose record has a page in this group.
pub fn owner_of(group: &str) -> Option<&str> {
    Some(group.strip_prefix(APPLY_GROUP_PREFIX)?.rsplit_once('.')?.0)
}

impl Ownership {
    pub async fn load(admin: &mut impl Admin, owner: &str) -> Result<Self, Error> {
        let requested: Vec<_> = (0..PAGES).map(|page| (group(owner, page), vec![APPLY_CREATED])).collect();
        let found = state::configs(admin, None, &requested).await?;
        Ok(Self::parse(owner, APPLY_CREATED, |group| found.get(group)?.first()?.value.as_deref()))
    }

    pub fn in_image(image: &MetadataImage, owner: &str, config: &'static str) -> Self {
        Self::parse(owner, config, |group| image.configs.of(group)?.get(config).map(String::as_str))
    }

    fn parse<'a>(owner: &str, config: &'static str, text: impl Fn(&ConfigResource) -> Option<&'a str>) -> Self {
        let pages = vec![BTreeSet::new(); PAGES];
        let mut loaded = Self { owner: owner.to_owned(), config, pages, ..Self::default() };
        for page in 0..PAGES {
            for mark in marks::decode(text(&group(owner, page)).unwrap_or_default()) {
                // A mark on two pages stays on the first, and the next save rewrites the other.
                if *loaded.page_of.entry(mark).or_insert(page) == page {
                    loaded.pages[page].insert(mark);
                } else {
                    loaded.unsaved.insert(page);
                }
            }
        }
        loaded
    }

    pub fn owner(&self) -> Option<&str> {
        Some(self.owner.as_str()).filter(|owner| !owner.is_empty())
    }

    pub fn marks(&self) -> impl ExactSizeIterator<Item = Mark> {
        self.page_of.keys().copied()
    }

    pub fn has(&self, mark: Mark) -> bool {
        self.page_of.contains_key(&mark)
    }

    pub fn has_any(&self, kind: Kind) -> bool {
        self.marks().any(|mark| mark.is(kind))
    }

    /// Adds a mark. The caller has checked that there is space.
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

    /// Removes and returns the marks that `is_gone` selects.
    pub fn remove_if(&mut self, is_gone: impl Fn(Mark) -> bool) -> BTreeSet<Mark> {
        let gone = BTreeSet::from_iter(self.marks().filter(|mark| is_gone(*mark)));
        gone.iter().for_each(|mark| self.remove(*mark));
        gone
    }

    /// Leaves exactly these marks of resources.
    pub fn replace(&mut self, marks: &BTreeSet<Mark>) {
        self.remove_if(|mark| mark.is_of_resource() && !marks.contains(&mark));
        marks.iter().for_each(|mark| self.insert(*mark));
    }

    /// Writes the pages that have changed. Those of one batch go in one request.
    pub async fn save(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        for pages in Vec::from_iter(self.unsaved.clone()).chunks(PAGES_PER_REQUEST) {
            let mut request = IncrementalAlterConfigsRequest::default();
            for &page in pages {
                let value = (!self.pages[page].is_empty()).then(|| SmolStr::new(marks::encode(&self.pages[page])));
                let change = [(SmolStr::new(self.config), value)];
                let validate_only = false;
                request.resources.extend(alter(&group(&self.owner, page), change, validate_only).resources);
            }
            let saved = call(admin, None, &request, |response: IncrementalAlterConfigsResponse| {
                response.responses.iter().try_for_each(|page| check(page.error_code, page.error_message.as_ref()))
            });
            let what = format!("record ownership in the configs of the groups {APPLY_GROUP_PREFIX}{}.*", self.owner);
            saved.await.map_err(Error::cannot(what))?;
        }
        self.unsaved.clear();
        Ok(())
    }
}
