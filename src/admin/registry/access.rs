//! Applies topic ACLs to the schema registry's subjects.
//!
//! `orders-key`, `orders-value` and `orders-com.shop.Order` map to the topic `orders`, and any
//! other subject to a topic of its name. The context plays no part, so no spelling avoids a Deny.
//!
//! A schema is useless without its references, so Describe on a subject also *opens* (makes
//! readable) the versions that it references, at any depth. It opens nothing else of their
//! subjects: a request for another version is denied whether or not that exists. In turn, a request
//! may reference only what its caller can read.

use crate::{Caller, Problem};
use rookery_api::SchemaBody;
use rookery_raft::record::AclOperation::{self, Describe};
use rookery_registry::{Code, Deleted, RegistryError, State, StoredSchema, StoredVersion, Subject, Version};
use rookery_schema::limits::REFERENCES;
use rookery_security::acl::Action;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn action(operation: AclOperation, subject: &Subject) -> Action<'_> {
    Action::topic(operation, subject.topic())
}

fn key(version: &StoredVersion) -> (&Subject, i32) {
    (&version.subject, version.version)
}

/// Whether `allows` passes on the subject of one of `versions`, or of a version that references one
/// at any depth.
fn reaches<'a>(
    state: &'a State,
    versions: impl IntoIterator<Item = &'a StoredVersion>,
    allows: impl Fn(Action<'_>) -> bool,
) -> bool {
    let mut seen = BTreeSet::new();
    let mut checked = BTreeSet::new();
    let mut pending = Vec::new();
    let mut visit = |version: &'a StoredVersion, pending: &mut Vec<&'a StoredVersion>| {
        pending.extend(seen.insert(key(version)).then_some(version));
        checked.insert(&version.subject) && allows(action(Describe, &version.subject))
    };
    let mut is_allowed = versions.into_iter().any(|version| visit(version, &mut pending));
    while !is_allowed && let Some(version) = pending.pop() {
        is_allowed = state.dependents(version).into_iter().any(|referrer| visit(referrer, &mut pending));
    }
    is_allowed
}

/// Those of `versions` that the caller is granted. Unlike a call of [`reaches`] for each, it walks
/// every reference once: up to the subjects with Describe, and back down from those.
fn granted<'a>(caller: &Caller, state: &'a State, versions: &[&'a StoredVersion]) -> BTreeSet<(&'a Subject, i32)> {
    let mut seen = BTreeSet::new();
    let mut grants = BTreeMap::new();
    let mut targets = BTreeMap::<_, Vec<_>>::new();
    let mut downward = Vec::new();
    let mut upward = versions.to_vec();
    while let Some(version) = upward.pop() {
        let subject = &version.subject;
        if *grants.entry(subject).or_insert_with(|| caller.is_granted(action(Describe, subject))) {
            downward.push(key(version));
        } else if seen.insert(key(version)) {
            for referrer in state.dependents(version) {
                targets.entry(key(referrer)).or_default().push(key(version));
                upward.push(referrer);
            }
        }
    }
    let mut opened = BTreeSet::new();
    while let Some(next) = downward.pop() {
        opened.insert(next);
        downward.extend(targets.remove(&next).unwrap_or_default());
    }
    versions.iter().copied().map(key).filter(|version| opened.contains(version)).collect()
}

/// Whether a list may name the subject.
pub(super) fn may_list(caller: &Caller, subject: &Subject) -> bool {
    caller.may(action(Describe, subject))
}

/// Whether the caller may read the version. A denial is neither logged nor audited.
pub fn may_read(caller: &Caller, state: &State, version: &StoredVersion) -> bool {
    reaches(state, [version], |action| caller.may(action))
}

/// Whether the caller may read any version that has the schema. Records nothing.
pub fn may_read_schema(caller: &Caller, state: &State, schema: &StoredSchema) -> bool {
    reaches(state, state.uses(schema, Deleted::Include), |action| caller.may(action))
}

/// Authorizes an operation on the whole subject, so references do not count. A denial is logged and
/// audited.
pub(super) fn authorize(caller: &Caller, operation: AclOperation, subject: &Subject) -> Result<(), Problem> {
    caller.authorize(action(operation, subject))
}

/// Authorizes the result of a search in `subject`, also if it has found nothing.
pub fn authorize_version(
    caller: &Caller,
    state: &State,
    subject: &Subject,
    found: Option<&StoredVersion>,
) -> Result<(), Problem> {
    if reaches(state, found, |action| caller.is_granted(action)) {
        return Ok(());
    }
    authorize(caller, Describe, subject)
}

/// The subject that a read of `named` goes to. It is not yet authorized.
fn follow_alias(caller: &Caller, state: &State, named: &Subject) -> Result<Subject, Problem> {
    let target = state.resolve_alias(named);
    // A reference names a version of the subject itself, not of its alias target. So the alias is
    // not followed for a caller that can read the subject only through references.
    if target == *named || (!may_list(caller, named) && state.versions(named, Deleted::Include).is_ok()) {
        return Ok(named.clone());
    }
    // Another registry may have stored a reference to an alias without versions.
    if !caller.is_granted(action(Describe, named))
        && !reaches(state, state.referrers(named), |action| caller.is_granted(action))
    {
        authorize(caller, Describe, named)?;
    }
    Ok(target)
}

/// Follows an alias, and authorizes the version that `find` selects.
pub(super) fn read_version<'a>(
    caller: &Caller,
    state: &'a State,
    named: &Subject,
    find: impl FnOnce(&'a State, &Subject) -> Result<&'a StoredVersion, RegistryError>,
) -> Result<StoredVersion, Problem> {
    let subject = follow_alias(caller, state, named)?;
    let found = find(state, &subject);
    authorize_version(caller, state, &subject, found.as_ref().ok().copied())?;
    Ok(found?.clone())
}

/// A subject of which the caller may read all versions or some.
pub struct ReadableSubject {
    pub subject: Subject,
    /// Without Describe on the subject: the versions that references open, in ascending order.
    pub only: Option<Vec<StoredVersion>>,
}

/// Follows an alias. Fails if the caller may read no version, whatever `deleted` selects.
pub fn read_subject(
    caller: &Caller,
    state: &State,
    named: &Subject,
    deleted: Deleted,
) -> Result<ReadableSubject, Problem> {
    let subject = follow_alias(caller, state, named)?;
    if caller.is_granted(action(Describe, &subject)) {
        return Ok(ReadableSubject { subject, only: None });
    }
    let opened = granted(caller, state, &state.versions(&subject, Deleted::Include).unwrap_or_default());
    if opened.is_empty() {
        authorize(caller, Describe, &subject)?;
        return Ok(ReadableSubject { subject, only: None });
    }
    let selected = state.versions(&subject, deleted).unwrap_or_default();
    let only = selected.into_iter().filter(|version| opened.contains(&key(version))).cloned().collect();
    Ok(ReadableSubject { subject, only: Some(only) })
}

/// Authorizes reading a schema through any version that has it. The audit log names a subject of
/// the schema, but the error does not.
pub(super) fn authorize_schema(caller: &Caller, state: &State, schema: &StoredSchema) -> Result<(), Problem> {
    let uses = || state.uses(schema, Deleted::Include);
    if reaches(state, uses(), |action| caller.is_granted(action))
        || uses().next().is_some_and(|version| authorize(caller, Describe, &version.subject).is_ok())
    {
        return Ok(());
    }
    let principal = &caller.identity().principal;
    Err(Code::Forbidden.error(format!("{principal} lacks Describe on the topics of this schema's subjects")).into())
}

/// Checks that the caller may read what `schema` references. Lookups and compatibility tests need
/// this too, because their errors quote referenced schemas.
///
/// Replaces version -1 with the number that it has authorized, since the latest can change.
pub(super) fn authorize_references(
    caller: &Caller,
    state: &State,
    subject: &Subject,
    schema: &mut SchemaBody,
) -> Result<(), Problem> {
    if schema.references.len() > REFERENCES {
        return Err(Code::InvalidSchema.error(format!("Invalid schema: it has over {REFERENCES} references")).into());
    }
    let mut targets = Vec::new();
    for reference in &mut schema.references {
        let referenced = Subject::parse_in(subject.context(), &reference.subject);
        let found = match reference.version {
            -1 => state.version(&referenced, Version::Latest, Deleted::Exclude),
            number => state.version(&referenced, Version::Number(number), Deleted::Include),
        };
        reference.version = found.as_ref().map_or(reference.version, |found| found.version);
        targets.push((referenced, found.ok()));
    }
    let existing: Vec<_> = targets.iter().filter_map(|(_, found)| *found).collect();
    let opened = granted(caller, state, &existing);
    targets.retain(|(_, found)| found.is_none_or(|found| !opened.contains(&key(found))));
    targets.iter().try_for_each(|(referenced, _)| authorize(caller, Describe, referenced))
}
