//! Queries of schemas, subjects and references. None resolves an alias.
//!
//! A `context` is spelled as [`Subject::context`] returns it.

use super::{Deleted, State, StoredSchema, StoredVersion, VersionKey};
use crate::change::Version;
use crate::error::{Code, RegistryError, Result};
use crate::subject::{DEFAULT_CONTEXT, Subject};
use rookery_api::SubjectSummary;
use rookery_schema::limits::REFERENCES;
use rookery_schema::wire::SchemaId;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use uuid::Uuid;

fn lowest_key() -> VersionKey {
    (Subject::global(), 0)
}

fn subject_not_found(subject: &Subject) -> RegistryError {
    Code::SubjectNotFound.error(format!("Subject {} not found.", subject.quoted()))
}

impl State {
    /// The schema with an id. A number is looked up only in `context`, and a GUID there first.
    pub fn schema(&self, context: &str, id: SchemaId) -> Option<&Arc<StoredSchema>> {
        match id {
            SchemaId::Number(id) => self.ids.get(context, id),
            SchemaId::Guid(guid) => self.schemas_by_guid(guid).min_by_key(|schema| schema.context() != context),
        }
    }

    /// Looks up an id as the REST API does. A qualified `hint` selects the context. An unqualified
    /// one selects the first context in which that name has the id, or else the default one.
    /// Without a hint, other contexts count if the default one never had the id.
    pub fn find_schema(&self, id: i32, hint: Option<&Subject>) -> Result<&Arc<StoredSchema>> {
        let context = hint.map_or(DEFAULT_CONTEXT, Subject::context);
        // The lowest name of another context.
        let mut others = self.keys_with_id(id, Subject::new("\0", "")).map(|(subject, _)| subject);
        let user = match hint.filter(|hint| !hint.is_context()) {
            _ if context != DEFAULT_CONTEXT => None,
            Some(hint) if !self.has_id(hint, id, Deleted::Include) => others.find(|user| user.name() == hint.name()),
            None if self.ids.pin(context, id).is_none() => others.next(),
            _ => None,
        };
        let found = self.ids.get(user.map_or(context, Subject::context), id);
        found.ok_or_else(|| Code::SchemaNotFound.error(format!("Schema {id} not found")))
    }

    pub fn schemas_by_guid(&self, guid: Uuid) -> impl Iterator<Item = &Arc<StoredSchema>> {
        self.ids.by_guid(guid)
    }

    /// The highest id of a context, including hard-deleted ones. It is 0 in an unused context.
    pub fn highest_id(&self, context: &str) -> i32 {
        self.ids.highest(context)
    }

    pub fn contexts(&self) -> Vec<String> {
        let names = self.declared.iter().map(Subject::context).chain(self.ids.contexts()).chain([DEFAULT_CONTEXT]);
        names.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
    }

    pub(crate) fn is_declared(&self, context: &str) -> bool {
        context == DEFAULT_CONTEXT || self.declared.contains(&Subject::new(context, ""))
    }

    /// The versions with `id` in any context, from the subject `first` on.
    fn keys_with_id(&self, id: i32, first: Subject) -> impl Iterator<Item = &VersionKey> {
        self.by_id.range((id, (first, 0))..).take_while(move |(other, _)| *other == id).map(|(_, key)| key)
    }

    fn has_id(&self, subject: &Subject, id: i32, deleted: Deleted) -> bool {
        let mut keys = self.keys_with_id(id, subject.clone()).take_while(|key| key.0 == *subject);
        keys.any(|key| deleted.admits(self.versions[key].deleted))
    }

    /// Whether a version of `subject` has this schema. Imports can give a schema several ids, which
    /// a GUID does not distinguish, so each counts.
    pub fn has_schema(&self, subject: &Subject, schema: &StoredSchema, deleted: Deleted) -> bool {
        let is_copy = |other: &StoredSchema| other.context == schema.context && other.digest == schema.digest;
        subject.context() == schema.context()
            && (self.has_id(subject, schema.id, deleted)
                || self
                    .schemas_by_guid(schema.guid)
                    .any(|copy| is_copy(copy) && self.has_id(subject, copy.id, deleted)))
    }

    /// The versions that have the id of `schema`, sorted by subject.
    pub fn uses<'a>(
        &'a self,
        schema: &StoredSchema,
        deleted: Deleted,
    ) -> impl Iterator<Item = &'a StoredVersion> + use<'a> {
        let scope = Subject::new(schema.context(), "");
        let keys =
            self.keys_with_id(schema.id, scope.clone()).take_while(move |key| key.0.context() == scope.context());
        keys.map(move |key| &self.versions[key]).filter(move |version| deleted.admits(version.deleted))
    }

    /// The subjects that start with `prefix`, which may start with a context, or with `:*:` for
    /// all. A subject is soft-deleted if all its versions are.
    pub fn subjects<'a>(&'a self, prefix: &str, deleted: Deleted) -> impl Iterator<Item = &'a Subject> + use<'a> {
        let anywhere = prefix.strip_prefix(":*:");
        let is_anywhere = anywhere.is_some();
        let first = Subject::parse(anywhere.unwrap_or(prefix));
        let name = first.name().to_owned();
        self.subjects
            .range(first.clone()..)
            .map(|(subject, _)| subject)
            .take_while(move |next| {
                is_anywhere || (next.context() == first.context() && next.name().starts_with(first.name()))
            })
            .filter(move |subject| subject.name().starts_with(&name))
            .filter(move |subject| deleted == Deleted::Include || deleted.admits(self.last(subject, false).is_none()))
    }

    /// The live or the soft-deleted versions of a subject or a context.
    pub(crate) fn keys_in(&self, scope: &Subject, is_deleted: bool) -> impl Iterator<Item = &VersionKey> {
        let rest = self.by_deletion.range((is_deleted, (scope.clone(), 0))..);
        rest.take_while(move |(flag, (subject, _))| {
            *flag == is_deleted && (subject == scope || (scope.is_context() && subject.context() == scope.context()))
        })
        .map(|(_, key)| key)
    }

    fn last(&self, subject: &Subject, is_deleted: bool) -> Option<&VersionKey> {
        let range = (is_deleted, (subject.clone(), 0))..=(is_deleted, (subject.clone(), i32::MAX));
        self.by_deletion.range(range).next_back().map(|(_, key)| key)
    }

    pub(crate) fn latest(&self, subject: &Subject, deleted: Deleted) -> Option<&StoredVersion> {
        let flags = [false, true].into_iter().filter(|flag| deleted.admits(*flag));
        self.versions.get(flags.filter_map(|flag| self.last(subject, flag)).max()?)
    }

    /// The versions of a subject in ascending order; never empty.
    pub fn versions(&self, subject: &Subject, deleted: Deleted) -> Result<Vec<&StoredVersion>> {
        let all = self.versions.range((subject.clone(), 0)..=(subject.clone(), i32::MAX)).map(|(_, version)| version);
        let versions: Vec<_> = all.filter(|version| deleted.admits(version.deleted)).collect();
        if versions.is_empty() { Err(subject_not_found(subject)) } else { Ok(versions) }
    }

    pub fn version(&self, subject: &Subject, version: Version, deleted: Deleted) -> Result<&StoredVersion> {
        let latest = self.latest(subject, deleted).ok_or_else(|| subject_not_found(subject))?;
        let Version::Number(number) = version else { return Ok(latest) };
        let found = self.versions.get(&(subject.clone(), number)).filter(|found| deleted.admits(found.deleted));
        found.ok_or_else(|| Code::VersionNotFound.error(format!("Version {number} not found.")))
    }

    /// The next version in the order of all subjects, including soft-deleted ones.
    pub(crate) fn version_after(&self, previous: Option<&VersionKey>) -> Option<&StoredVersion> {
        let rest = (previous.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.versions.range::<VersionKey, _>(rest).next().map(|(_, version)| version)
    }

    pub fn summary(&self, subject: &Subject) -> Option<SubjectSummary> {
        let latest = self.latest(subject, Deleted::Exclude).or_else(|| self.latest(subject, Deleted::Only))?;
        Some(SubjectSummary {
            subject: subject.to_string(),
            schema_type: latest.schema.format.name().to_owned(),
            latest_version: latest.version,
            latest_id: latest.schema.id,
            versions: self.keys_in(subject, latest.deleted).take_while(|key| key.0 == *subject).count(),
            compatibility: self.level(subject).name().to_owned(),
            deleted: latest.deleted,
        })
    }

    /// The latest version that has all of these metadata properties.
    pub fn latest_with_metadata(
        &self,
        subject: &Subject,
        properties: &[(String, String)],
        deleted: Deleted,
    ) -> Result<&StoredVersion> {
        let found = self.versions(subject, deleted)?.into_iter().rfind(|version| {
            let contract = version.schema.contract();
            properties.iter().all(|(name, value)| contract.property(name) == Some(value.as_str()))
        });
        found.ok_or_else(|| Code::SchemaNotFound.error("Schema not found"))
    }

    /// What a reference resolves to. Rookery stores numbers, but other registries also store -1,
    /// which means the latest version.
    pub(crate) fn resolve(&self, target: &VersionKey) -> Option<&StoredVersion> {
        let (subject, version) = target;
        if *version == -1 { self.latest(subject, Deleted::Exclude) } else { self.versions.get(target) }
    }

    /// Whether `target` is among the first [`REFERENCES`] direct and indirect references of `root`.
    pub(crate) fn depends_on(&self, root: &StoredVersion, target: &StoredVersion) -> bool {
        let mut reached = BTreeSet::new();
        let mut pending = vec![root];
        while let Some(StoredVersion { schema, .. }) = pending.pop().filter(|_| reached.len() < REFERENCES) {
            let used = schema.references.iter().filter_map(|reference| self.resolve(&schema.target(reference)));
            pending.extend(used.filter(|version| reached.insert(version.key())));
        }
        reached.contains(&target.key())
    }

    /// The versions that reference `target` directly, also soft-deleted ones.
    pub fn dependents(&self, target: &StoredVersion) -> Vec<&StoredVersion> {
        let is_deleted = false;
        let is_latest = self.last(&target.subject, is_deleted).is_some_and(|key| key.1 == target.version);
        let keys = std::iter::once(target.key()).chain(is_latest.then(|| (target.subject.clone(), -1)));
        let edges = keys.flat_map(|key| {
            self.by_target.range((key.clone(), lowest_key())..).take_while(move |(other, _)| *other == key)
        });
        edges.map(|(_, referrer)| &self.versions[referrer]).collect()
    }

    /// The schemas of the live versions that reference this one, sorted by id.
    pub fn referenced_by(&self, target: &StoredVersion) -> Vec<&Arc<StoredSchema>> {
        let live = self.dependents(target).into_iter().filter(|referrer| !referrer.deleted);
        let mut schemas: Vec<_> = live.map(|referrer| &referrer.schema).collect();
        schemas.sort_by_key(|schema| schema.id);
        schemas.dedup_by_key(|schema| (schema.id, schema.context.clone()));
        schemas
    }

    /// The versions that reference `subject` directly, also soft-deleted ones. They may repeat.
    pub fn referrers<'a>(&'a self, subject: &Subject) -> impl Iterator<Item = &'a StoredVersion> + use<'a> {
        let subject = subject.clone();
        let edges = self.by_target.range(((subject.clone(), -1), lowest_key())..);
        // While a version is being indexed, it is not yet stored.
        edges.take_while(move |(target, _)| target.0 == subject).filter_map(|(_, key)| self.versions.get(key))
    }
}
