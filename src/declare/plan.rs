//! Compares declarations with a cluster to make a plan. This file plans users, ACLs and quotas.
//!
//! An *owner* is the name under which a set of files is applied, and *holds* the resources that it
//! manages. The cluster records each one as a hash, its *mark*. To *prune* is to delete those that
//! the files no longer declare. A *paused* user, from a paused Strimzi resource, is left as it is.
//!
//! A kind of resource is read only if the files declare it or the owner holds it, so the caller
//! needs no permission for the others.

use crate::admin::Admin;
use crate::change::{Action, Change, Refusal, Step, acl_name, entity_name};
use crate::holding::{Desired, OtherOwners};
use crate::marks::{Kind, Mark};
use crate::model::Declarations;
use crate::ownership::{MARKS_MAX, Ownership};
use crate::{Error, Place, Problem, apply, losses, passwords, state};
use rookery_base::config::Secret;
use rookery_client::unmatchable;
use rookery_client::users::{self, Credentials};
use rookery_raft::controller::security_control::ENTITY_USER;
use rookery_raft::ids::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// What happens to a resource that the owner holds and no longer declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Undeclared {
    #[default]
    Keep,
    Prune,
    /// The resource stays, and has no owner from now on.
    Disown,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub undeclared: Undeclared,
    /// Overwrites the passwords that the cluster cannot check against the declared ones. A declared
    /// password that cannot be read is then an error.
    pub update_passwords: bool,
}

/// Who runs the plan, which limits the changes that it may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// `rookery apply`.
    Command,
    /// A starting broker applies some entries of its files.
    Additions,
    /// A starting broker removes what its files no longer declare.
    Removals,
}

pub struct Plan {
    /// In the order in which they are made.
    pub changes: Vec<Change>,
    /// The resources and configs that only a prune removes.
    pub drift: Vec<String>,
    /// The number of passwords that the cluster could not check against the declared ones.
    pub uncompared: usize,
    pub warnings: Vec<String>,
    pub(crate) refusals: Vec<Refusal>,
    /// Already with the marks of the resources that exist, but not saved.
    pub(crate) ownership: Ownership,
    pub(crate) created_topics: BTreeMap<String, TopicId>,
}

pub(crate) struct Planner<'a> {
    pub declared: &'a Declarations,
    pub options: Options,
    pub purpose: Purpose,
    pub ownership: Ownership,
    pub others: OtherOwners,
    pub changes: Vec<Change>,
    pub drift: Vec<String>,
    pub refusals: Vec<Refusal>,
    /// Prevents all changes.
    pub failure: Option<Problem>,
    pub warnings: Vec<String>,
    /// The marks whose resources exist, and are the owner's from now on.
    pub kept: BTreeSet<Mark>,
    pub disowned: usize,
    uncompared: usize,
}

/// Finds the changes, and has the cluster validate them. Changes nothing.
pub async fn plan(admin: &mut impl Admin, declared: &Declarations, options: Options) -> Result<Plan, Error> {
    if declared.owner.is_none() && options.undeclared != Undeclared::Keep {
        let cause = "--prune and --disown need an owner: write `owner: NAME` in a file, or pass --owner";
        return Err(Error::Invalid(vec![Problem(cause.to_owned())]));
    }
    let ownership = record_of_owner(admin, declared).await?;
    let plan = compare(admin, declared, ownership, options, Purpose::Command).await?;
    match plan.refusals.is_empty() {
        true => Ok(plan),
        false => Err(Error::Conflict(plan.refusals.into_iter().map(|(_, problem)| problem).collect())),
    }
}

pub(crate) async fn record_of_owner(admin: &mut impl Admin, declared: &Declarations) -> Result<Ownership, Error> {
    match &declared.owner {
        Some(owner) => Ownership::load(admin, &owner.value).await,
        None => Ok(Ownership::default()),
    }
}

/// [`plan`], which leaves the refusals of single resources to the caller.
pub(crate) async fn compare(
    admin: &mut impl Admin,
    declared: &Declarations,
    ownership: Ownership,
    options: Options,
    purpose: Purpose,
) -> Result<Plan, Error> {
    let mut planner = Planner {
        declared,
        options,
        purpose,
        ownership,
        others: OtherOwners::default(),
        changes: Vec::new(),
        drift: Vec::new(),
        refusals: Vec::new(),
        failure: None,
        warnings: declared.warnings.clone(),
        kept: BTreeSet::new(),
        disowned: 0,
        uncompared: 0,
    };
    let metadata = state::metadata(admin).await?;
    if purpose == Purpose::Additions {
        // Keeps the marks of the resources that the owner declares, but has not created.
        planner.keep_all(&[Kind::Adopted]);
    }
    planner.find_other_owners(admin).await?;
    planner.cluster(admin).await?;
    planner.topics(admin, &metadata).await?;
    planner.groups(admin, &metadata).await?;
    planner.guard_queue_topics(admin, &metadata).await?;
    let obstacles = losses::preview(admin, &metadata, &mut planner.changes, purpose == Purpose::Command).await?;
    planner.refusals.extend(obstacles);
    planner.memberships(admin).await?;
    planner.users(admin).await?;
    planner.acls(admin).await?;
    planner.quotas(admin).await?;
    planner.schemas(admin).await?;
    planner.refuse_conflicts(admin).await?;

    let Planner { mut ownership, mut changes, mut refusals, mut warnings, mut failure, kept, disowned, .. } = planner;
    changes.sort_by_key(Change::phase);
    if ownership.owner().is_some() && kept.len() + changes.iter().map(apply::marks).sum::<usize>() > MARKS_MAX {
        let cause = format!("an owner can have at most {MARKS_MAX} resources and configs; split the files");
        failure = Some(Problem(cause));
    }
    if let Some(failure) = failure {
        return Err(Error::Conflict(vec![failure]));
    }
    refusals.extend(apply::validate(admin, &changes).await?);
    if purpose == Purpose::Command && refusals.is_empty() {
        warnings.extend(losses::lockout(admin, &changes).await);
    }
    if disowned > 0 {
        warnings.push(match disowned {
            1 => "the files no longer declare 1 resource or config; it stays, without an owner".to_owned(),
            _ => format!("the files no longer declare {disowned} resources and configs; they stay, without an owner"),
        });
    }
    ownership.replace(&kept);
    let Planner { drift, uncompared, .. } = planner;
    Ok(Plan { changes, drift, uncompared, warnings, refusals, ownership, created_topics: BTreeMap::new() })
}

impl Planner<'_> {
    /// Whether the plan has the changes that create and set what the files declare.
    pub fn adds(&self) -> bool {
        self.purpose != Purpose::Removals
    }

    /// Whether the plan must read a kind of resource of which the files declare none. If not, the
    /// owner keeps its marks.
    pub fn reads_held(&mut self, kinds: &[Kind]) -> bool {
        if self.purpose == Purpose::Additions {
            self.keep_all(kinds);
            return false;
        }
        kinds.iter().any(|kind| self.ownership.has_any(*kind))
    }

    fn keep_all(&mut self, kinds: &[Kind]) {
        self.kept.extend(self.ownership.marks().filter(|mark| kinds.iter().any(|kind| mark.is(*kind))));
    }

    pub fn refuse(&mut self, kind: &'static str, name: &str, place: &Place, cause: impl std::fmt::Display) {
        let key = (if kind == "queue" { "group" } else { kind }, name.to_owned());
        self.refusals.push((key, place.problem(format_args!("{kind} {name}: {cause}"))));
    }

    async fn users(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let Declarations { users: declared, members, paused_users, .. } = self.declared;
        if declared.is_empty() && !self.reads_held(&[Kind::User]) {
            return Ok(());
        }
        let live = state::users(admin).await?;
        for (name, credentials) in &live {
            let mark = Mark::named(Kind::User, name);
            // An entry that only lists a user's memberships does not declare its credentials.
            let is_declared = declared.get(name).is_some_and(|it| it.value.is_some() || !members.contains_key(name));
            let is_left_alone = declared.contains_key(name) || paused_users.contains(name);
            let desired = Desired::new(is_declared, is_left_alone);
            if self.prunes(mark, desired, || format!("user {name}")) {
                let step = Step::Credentials(users::delete(name, credentials));
                self.changes.push(Change::new(Action::Delete, "user", name, step, None).marked(mark));
            }
        }
        if self.adds() { self.passwords(admin, &live).await } else { Ok(()) }
    }

    async fn passwords(&mut self, admin: &mut impl Admin, live: &BTreeMap<String, Credentials>) -> Result<(), Error> {
        let Declarations { users: declared, members, kept_passwords, .. } = self.declared;
        let joining = self.changes.iter().filter(|change| change.kind == "member" && change.action == Action::Create);
        let new_members: BTreeSet<String> = joining.map(|change| change.name.clone()).collect();
        let mut existing = Vec::new();
        for (name, user) in declared.iter().filter(|(it, _)| !live.contains_key(*it) || !kept_passwords.contains(*it)) {
            let exists = live.contains_key(name);
            match user.value.as_ref().map(|password| password.read()) {
                Some(Ok(password)) if exists => existing.push((name.as_str(), password)),
                Some(Ok(password)) => self.set_password(Action::Create, name, &password),
                Some(Err(why)) if exists && !self.options.update_passwords => {
                    self.uncompared += 1;
                    self.warnings.push(format!("{}: user {name}: {why}", user.place));
                }
                Some(Err(why)) => self.refuse("user", name, &user.place, why),
                None if exists => {}
                None if new_members.contains(name) => {
                    let note = "has no password, so it needs a certificate or a token to log in";
                    self.warnings.push(format!("{}: user {name} {note}", user.place));
                }
                None if members.contains_key(name) => {}
                None => {
                    let cause = "a new user needs a `password`; for a KafkaUser, pass --secrets-dir";
                    self.refuse("user", name, &user.place, cause);
                }
            }
        }
        let matches = match passwords::compare(admin, &existing).await? {
            Ok(matches) => matches,
            Err(_) if self.options.update_passwords => vec![false; existing.len()],
            Err(cause) => {
                self.uncompared += existing.len();
                self.warnings.push(format!("cannot compare the passwords: {cause}; --update-passwords sets them"));
                Vec::new()
            }
        };
        for ((name, password), _) in existing.iter().zip(matches).filter(|(_, is_same)| !is_same) {
            self.set_password(Action::Update, name, password);
        }
        Ok(())
    }

    fn set_password(&mut self, action: Action, name: &str, password: &Secret) {
        let place = &self.declared.users[name].place;
        let mark = Mark::named(Kind::User, name);
        match users::set_password(name, password, None) {
            Ok(request) => {
                let mut change = Change::new(action, "user", name, Step::Credentials(vec![request]), Some(place));
                if action == Action::Update {
                    change.details.push("password".to_owned());
                    change.overwrites.push((mark, "this user"));
                }
                self.changes.push(change.marked(mark));
            }
            Err(why) => self.refuse("user", name, place, why),
        }
    }

    async fn acls(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let Declarations { acls: declared, paused_users, .. } = self.declared;
        if declared.is_empty() && !self.reads_held(&[Kind::Acl]) {
            return Ok(());
        }
        let Some(live) = state::acls(admin).await? else {
            // The stored ACLs are unknown, so their marks must not be dropped either.
            self.keep_all(&[Kind::Acl]);
            let cause = "ACLs need an authorizer, and this cluster has none: set authorizer.class.name";
            let problem = declared.values().next().map_or(Problem(cause.into()), |place| place.problem(cause));
            self.refusals.push((("acl", String::new()), problem));
            return Ok(());
        };
        for acl in &live {
            let mark = Mark::acl(acl);
            let is_paused = acl.principal.strip_prefix("User:").is_some_and(|user| paused_users.contains(user));
            if self
                .prunes(mark, Desired::new(declared.contains_key(acl), is_paused), || format!("acl {}", acl_name(acl)))
            {
                let change = Change::new(Action::Delete, "acl", &acl_name(acl), Step::DeleteAcl(acl.clone()), None);
                self.changes.push(Change { lifts_deny: acl.permission == "DENY", ..change }.marked(mark));
            }
        }
        let adds = self.adds();
        for (acl, place) in declared.iter().filter(|(acl, _)| adds && live.binary_search(acl).is_err()) {
            let change = Change::new(Action::Create, "acl", &acl_name(acl), Step::CreateAcl(acl.clone()), Some(place));
            // CreateAcls has no dry run.
            self.refusals.extend(unmatchable::check_acl(acl).err().map(|why| change.refusal(why)));
            self.changes.push(change.marked(Mark::acl(acl)));
        }
        Ok(())
    }

    async fn quotas(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let Declarations { quotas: declared, paused_users, .. } = self.declared;
        if declared.is_empty() && !self.reads_held(&[Kind::Quota]) {
            return Ok(());
        }
        let live = state::quotas(admin).await?;
        for entity in live.keys().chain(declared.keys()).collect::<BTreeSet<_>>() {
            let present = live.get(entity).cloned().unwrap_or_default();
            let desired = declared.get(entity).cloned().unwrap_or_default();
            let mut limits = BTreeMap::new();
            let mut details = Vec::new();
            let mut claims = Vec::new();
            let mut releases = Vec::new();
            let mut overwrites = Vec::new();
            let is_paused = matches!(entity.get(ENTITY_USER), Some(Some(user)) if paused_users.contains(user));
            for (name, limit) in &present {
                let mark = Mark::quota(entity, name);
                let what = || format!("quota {}: {name} {limit}", entity_name(entity));
                if self.prunes(mark, Desired::new(desired.contains_key(name.as_str()), is_paused), what) {
                    limits.insert(name.clone(), None);
                    details.push(format!("{name} {limit} -> none"));
                    releases.push(mark);
                }
            }
            for (name, limit) in
                desired.iter().filter(|(name, it)| self.adds() && present.get(**name) != Some(&it.value))
            {
                limits.insert((*name).to_owned(), Some(limit.value));
                let old = present.get(*name).map(|old| format!("{old} -> "));
                match old {
                    Some(_) => overwrites.push((Mark::quota(entity, name), *name)),
                    None => claims.push(Mark::quota(entity, name)),
                }
                details.push(format!("{name} {}{}", old.unwrap_or_default(), limit.value));
            }
            let action = match () {
                () if limits.is_empty() => continue,
                () if present.is_empty() => Action::Create,
                () if desired.is_empty() && releases.len() == present.len() => Action::Delete,
                () => Action::Update,
            };
            let place = desired.values().next().map(|limit| &limit.place);
            let change =
                Change::new(action, "quota", &entity_name(entity), Step::SetQuota(entity.clone(), limits), place);
            self.changes.push(Change { details, claims, releases, overwrites, ..change });
        }
        Ok(())
    }
}
