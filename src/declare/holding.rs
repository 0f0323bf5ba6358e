//! Decides for each existing resource whether its owner keeps it, prunes it or reports it as drift.
//!
//! An *owner* is the name under which a set of files is applied. The cluster records the resources
//! that it *holds* as *marks*, which are hashes. To *prune* is to delete what is no longer
//! declared, and to *disown* is to keep it without an owner. *Drift* is what a prune would delete.
//!
//! # Invariants
//!
//! 1. An owner holds what it declares, also if it has not created it.
//! 2. What it holds and no longer declares is drift, until it is pruned or disowned. So is an
//!    undeclared config of one of its topics.
//! 3. A prune spares what another owner holds, and needs the cluster to confirm that none does.
//! 4. A topic, queue or subject is deleted only by the owner that has created it.

use crate::admin::{Admin, preview};
use crate::marks::{self, Kind, Mark};
use crate::ownership::owner_of;
use crate::plan::{Planner, Purpose, Undeclared};
use crate::{Error, Problem};
use rookery_api::{OwnerPreview, OwnerQuery, PreviewRequest};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::APPLY_CREATED;
use rookery_raft::record::ConfigResourceType;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The most marks in one query for other owners.
const QUERIED_MAX: usize = 50_000;
const CLUSTER_WIDE_KINDS: [Kind; 5] = [Kind::ClusterConfig, Kind::User, Kind::Member, Kind::Acl, Kind::Quota];

/// What the files say about a resource.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Desired {
    Yes,
    No,
    /// They name it, but it is paused or unmanaged.
    Unmanaged,
}

impl Desired {
    pub fn new(is_declared: bool, is_left_alone: bool) -> Self {
        match () {
            () if is_declared => Self::Yes,
            () if is_left_alone => Self::Unmanaged,
            () => Self::No,
        }
    }
}

/// What the cluster has reported about other owners.
#[derive(Default)]
pub struct OtherOwners {
    holders: HashMap<Mark, String>,
    /// The groups that have configs.
    pub groups: BTreeSet<String>,
    /// Why the cluster did not report the other owners, if it did not.
    unknown: Option<String>,
}

/// Serves an [`OwnerQuery`] on a broker. Skips `startup` records, whose names start with a dot.
/// Without `sees_cluster`, the caller must not learn which users and rights exist.
pub fn other_owners(
    image: &MetadataImage,
    query: &OwnerQuery,
    sees_cluster: bool,
    may_describe: impl Fn(&str) -> bool,
) -> OwnerPreview {
    let is_visible = |mark: &Mark| sees_cluster || !CLUSTER_WIDE_KINDS.iter().any(|kind| mark.is(*kind));
    let desired: HashSet<Mark> = marks::decode(&query.marks).into_iter().filter(is_visible).collect();
    let mut held = HashMap::<String, Vec<Mark>>::new();
    let mut groups = Vec::new();
    for (group, configs) in image.configs.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::Group) {
        match owner_of(&group.name) {
            Some(owner) if owner == query.name || owner.starts_with('.') => {}
            Some(owner) => {
                let page = marks::decode(configs.get(APPLY_CREATED).map_or("", String::as_str));
                held.entry(owner.to_owned())
                    .or_default()
                    .extend(page.into_iter().filter(|mark| desired.contains(mark)));
            }
            None if query.with_groups && may_describe(&group.name) => groups.push(group.name),
            None => {}
        }
    }
    held.retain(|_, held| !held.is_empty());
    OwnerPreview { holders: held.into_iter().map(|(owner, held)| (owner, marks::encode(&held))).collect(), groups }
}

impl Planner<'_> {
    /// Finds the other owners of every resource that this owner holds.
    pub async fn find_other_owners(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let is_created = |mark: &Mark| [Kind::Topic, Kind::Queue, Kind::Subject].iter().any(|kind| mark.is(*kind));
        let adopted = self.ownership.marks().filter(is_created).map(Mark::adopted);
        let held = self.ownership.marks().chain(adopted).collect();
        let groups = true;
        self.query_holders(admin, held, groups).await
    }

    /// Finds the other owners of those `marks` that this owner does not hold.
    pub async fn find_holders(&mut self, admin: &mut impl Admin, mut marks: Vec<Mark>) -> Result<(), Error> {
        marks.retain(|mark| !self.ownership.has(*mark));
        let groups = false;
        self.query_holders(admin, marks, groups).await
    }

    async fn query_holders(&mut self, admin: &mut impl Admin, marks: Vec<Mark>, groups: bool) -> Result<(), Error> {
        let owner = self.declared.owner.as_ref().map(|owner| owner.value.as_str()).or(self.ownership.owner());
        let Some(name) = owner.filter(|_| self.others.unknown.is_none()) else { return Ok(()) };
        for (index, marks) in marks.chunks(QUERIED_MAX).enumerate() {
            let with_groups = groups && index == 0;
            let query = OwnerQuery { name: name.to_owned(), marks: marks::encode(marks), with_groups };
            let request = PreviewRequest { owner: Some(query), ..Default::default() };
            let response = preview(admin, &request).await.map_err(Error::cannot("find the other owners"))?;
            match response.and_then(|response| response.owner.ok_or_else(|| "the response omits them".to_owned())) {
                Ok(OwnerPreview { holders, groups }) => {
                    self.others.groups.extend(groups);
                    for (owner, held) in holders {
                        self.others.holders.extend(marks::decode(&held).into_iter().map(|mark| (mark, owner.clone())));
                    }
                }
                Err(cause) => {
                    self.others.unknown = Some(cause);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Another owner of any of these marks, among those that have been queried.
    pub fn holder(&self, marks: &[Mark]) -> Option<&str> {
        marks.iter().find_map(|mark| self.others.holders.get(mark)).map(String::as_str)
    }

    /// Refuses each change that overwrites a value which another owner declares.
    pub async fn refuse_conflicts(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let overwritten = self.changes.iter().flat_map(|change| &change.overwrites).map(|(mark, _)| *mark).collect();
        self.find_holders(admin, overwritten).await?;
        let mut conflicts = Vec::new();
        for change in &self.changes {
            for (owner, what) in change.overwrites.iter().filter_map(|(mark, it)| Some((self.holder(&[*mark])?, it))) {
                let remedy = "remove it from one owner's files, and apply those with --prune or --disown";
                conflicts.push(change.refusal(format_args!("owner {owner} declares {what} too; {remedy}")));
            }
        }
        self.refusals.extend(conflicts);
        Ok(())
    }

    /// Notes that a resource exists, and returns whether to remove it.
    pub fn prunes(&mut self, mark: Mark, desired: Desired, what: impl FnOnce() -> String) -> bool {
        self.prunes_unless_held(mark, &[mark], desired, what)
    }

    /// [`Self::prunes`] for a topic, queue or subject. It stays if another owner holds a part.
    pub fn deletes(&mut self, created: Mark, parts: &[Mark], desired: Desired, what: impl FnOnce() -> String) -> bool {
        let adopted = created.adopted();
        // Evidence: only the owner's own creation has stored this mark.
        if self.ownership.has(created) {
            return self.prunes_unless_held(created, &[&[created, adopted], parts].concat(), desired, what);
        }
        match (desired, self.options.undeclared) {
            (Desired::No | Desired::Unmanaged, _) if !self.ownership.has(adopted) => {}
            (Desired::No, Undeclared::Disown) => self.disowned += 1,
            (Desired::No, Undeclared::Prune) if self.purpose == Purpose::Command => {
                self.warnings.push(format!("{} stays, because the owner has not created it", what()));
            }
            (Desired::No, Undeclared::Prune) => {}
            _ => self.kept.extend([adopted]),
        }
        false
    }

    fn prunes_unless_held(
        &mut self,
        mark: Mark,
        all: &[Mark],
        desired: Desired,
        what: impl FnOnce() -> String,
    ) -> bool {
        // Evidence: only a run whose files declared the resource has stored its mark.
        if desired != Desired::Yes && !self.ownership.has(mark) {
            return false;
        }
        let is_pruned = match (desired, self.options.undeclared, self.holder(all)) {
            (Desired::No, Undeclared::Disown, _) => {
                self.disowned += 1;
                return false;
            }
            // The mark is dropped even without a prune. Otherwise two owners that no longer declare
            // the resource would each spare it for the other.
            (Desired::No, _, Some(owner)) if self.purpose != Purpose::Additions => {
                self.warnings.push(format!("{} stays, because owner {owner} declares it", what()));
                return false;
            }
            (Desired::No, _, None) => self.removes(what),
            _ => false,
        };
        self.kept.insert(mark);
        is_pruned
    }

    /// Whether to remove a config of the owner's topic that its files have never declared.
    pub fn prunes_override(&mut self, mark: Mark, what: impl FnOnce() -> String) -> bool {
        self.holder(&[mark]).is_none() && self.removes(what)
    }

    /// Whether this run prunes an undeclared resource. If it does not, records the drift.
    fn removes(&mut self, what: impl FnOnce() -> String) -> bool {
        if self.options.undeclared != Undeclared::Prune {
            self.drift.push(what());
            return false;
        }
        if let Some(cause) = &self.others.unknown {
            self.failure.get_or_insert_with(|| {
                Problem(format!("{}: cannot check whether another owner declares it: {cause}", what()))
            });
        }
        true
    }
}
