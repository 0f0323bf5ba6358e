//! Applies topic ACLs to subjects.
//!
//! `orders-key`, `orders-value` and `orders-com.shop.Order` map to the topic `orders`, and any
//! other subject to a topic of its name. The context plays no part, so no spelling avoids a Deny.
//!
//! A schema is useless without its references, so Describe on a subject also opens those that it
//! references, at any depth. In turn, a request may reference only what its caller can read.

use crate::{Caller, Problem};
use rookery_api::SchemaBody;
use rookery_raft::record::AclOperation::{self, Describe};
use rookery_registry::{Code, Deleted, State, StoredSchema, Subject};
use rookery_schema::limits::REFERENCES;
use rookery_security::acl::Action;
use std::collections::BTreeSet;

pub(super) fn action(operation: AclOperation, subject: &Subject) -> Action<'_> {
    let name = subject.name();
    let parts = name.rsplit_once('-').filter(|(_, end)| matches!(*end, "key" | "value") || is_record_name(end));
    Action::topic(operation, parts.map_or(name, |(topic, _)| topic))
}

/// The capital letter distinguishes it from the end of `shared-types` or `shared-types.proto`.
fn is_record_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'))
        && text.rsplit('.').next().is_some_and(|name| name.starts_with(|first: char| first.is_ascii_uppercase()))
}

/// Whether `allows` passes on one of `subjects`, or on a subject that references one.
fn reaches<'a>(
    state: &'a State,
    subjects: impl IntoIterator<Item = &'a Subject>,
    allows: impl Fn(Action<'_>) -> bool,
) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = Vec::new();
    let mut visit = |subject: &'a Subject, pending: &mut Vec<&'a Subject>| {
        let is_new = seen.insert(subject);
        pending.extend(is_new.then_some(subject));
        is_new && allows(action(Describe, subject))
    };
    let mut is_allowed = subjects.into_iter().any(|subject| visit(subject, &mut pending));
    while !is_allowed && let Some(subject) = pending.pop() {
        is_allowed = state.referrers(subject).any(|referrer| visit(referrer, &mut pending));
    }
    is_allowed
}

fn subjects_of<'a>(state: &'a State, schema: &'a StoredSchema) -> impl Iterator<Item = &'a Subject> {
    state.uses(schema, Deleted::Include).map(|version| &version.subject)
}

/// Whether a list may name the subject.
pub(super) fn may_list(caller: &Caller, subject: &Subject) -> bool {
    caller.may(action(Describe, subject))
}

/// Records nothing.
pub fn may_read(caller: &Caller, state: &State, subject: &Subject) -> bool {
    reaches(state, [subject], |action| caller.may(action))
}

/// Whether the caller may read any subject that has the schema. Records nothing.
pub fn may_read_schema(caller: &Caller, state: &State, schema: &StoredSchema) -> bool {
    reaches(state, subjects_of(state, schema), |action| caller.may(action))
}

/// A denial is logged and audited.
pub fn authorize(caller: &Caller, state: &State, operation: AclOperation, subject: &Subject) -> Result<(), Problem> {
    if operation == Describe && reaches(state, [subject], |action| caller.is_granted(action)) {
        return Ok(());
    }
    caller.authorize(action(operation, subject))
}

/// The audit log names a subject of the schema, but the error does not.
pub(super) fn authorize_schema(caller: &Caller, state: &State, schema: &StoredSchema) -> Result<(), Problem> {
    let passes = |subject: &Subject| caller.authorize(action(Describe, subject)).is_ok();
    if reaches(state, subjects_of(state, schema), |action| caller.is_granted(action))
        || subjects_of(state, schema).next().is_some_and(passes)
    {
        return Ok(());
    }
    let principal = &caller.identity().principal;
    Err(Code::Forbidden.error(format!("{principal} lacks Describe on the topics of this schema's subjects")).into())
}

/// Lookups and compatibility tests need this too, because their errors quote referenced schemas.
pub(super) fn authorize_references(
    caller: &Caller,
    state: &State,
    subject: &Subject,
    schema: &SchemaBody,
) -> Result<(), Problem> {
    if schema.references.len() > REFERENCES {
        return Err(Code::InvalidSchema.error(format!("Invalid schema: it has over {REFERENCES} references")).into());
    }
    let referenced: BTreeSet<_> =
        schema.references.iter().map(|reference| Subject::parse_in(subject.context(), &reference.subject)).collect();
    referenced.iter().try_for_each(|referenced| authorize(caller, state, Describe, referenced))
}
