//! Decides which version and id the registration of a schema gets.
//!
//! | the schema is | result |
//! |---|---|
//! | a live version of the subject | that version, in every mode |
//! | soft-deleted, or in another subject of the context | a new version with the same id |
//! | new or hard-deleted | a new version with a new id |
//!
//! A positive `version` or `confluent:version` must be the next version. With `version` -1 or
//! `confluent:version` 0, only the latest version counts as existing, so an old schema can become
//! the latest again.

use super::import::Origin;
use super::lookup::{Candidate, Fit, prepare};
use super::{Decision, check_deadline};
use crate::catalog::{Catalog, invalid_reference, text_to_store};
use crate::change::Mode;
use crate::error::{Code, Result};
use crate::state::{Contract, Deleted, StoredSchema, StoredVersion, VERSION_PROPERTY, digest};
use crate::subject::Subject;
use rookery_api::SchemaBody;
use rookery_schema::{Format, Schema, Strictness};
use std::sync::Arc;
use tokio::time::Instant;
use uuid::Uuid;

/// The id or version, if the client gave one. Some clients send 0 or -1 for an absent one.
fn given(number: Option<i32>) -> Option<i32> {
    number.filter(|number| *number > 0)
}

fn must_be_latest(body: &SchemaBody, candidate: &Candidate) -> bool {
    body.version == Some(-1) || candidate.version_property().is_some_and(|number| number <= 0)
}

impl Catalog {
    /// The version that a registration would return without writing. Blocks while it parses.
    pub fn registered(&self, subject: &Subject, body: &SchemaBody, normalize: bool) -> Option<StoredVersion> {
        self.existing(subject, body, &self.candidate(subject, body, normalize).ok()?)
    }

    /// Computes the digests of the versions, for one time slice. A new text is compared with every
    /// version, which parses each one after a load.
    fn compute_forms(&self, subject: &Subject, candidate: &Candidate) -> Result<()> {
        let versions = self.copy_versions(subject, Deleted::Include).unwrap_or_default();
        let deadline = Instant::now() + self.time_slice;
        for old in versions.iter().filter(|old| old.schema.format == candidate.schema.format) {
            let may_be_foreign = self.read().ids.may_be_foreign(&old.schema);
            let mut has_parsed = false;
            for normalize in [candidate.normalize, candidate.normalize || may_be_foreign] {
                let is_new = old.schema.forms[usize::from(normalize)].get().is_none();
                has_parsed |= is_new && self.form(&old.schema, normalize).is_some();
            }
            if has_parsed {
                check_deadline(deadline)?;
            }
        }
        Ok(())
    }

    fn existing(&self, subject: &Subject, body: &SchemaBody, candidate: &Candidate) -> Option<StoredVersion> {
        let mut live = self.copy_versions(subject, Deleted::Exclude).ok()?;
        if must_be_latest(body, candidate) {
            live = Vec::from_iter(live.pop());
        }
        live.retain(|old| given(body.id).is_none_or(|id| id == old.schema.id));
        live.retain(|old| given(body.version).is_none_or(|number| number == old.version));
        let default_to_global = true;
        let is_writable = self.read().mode(subject, default_to_global) == Ok(Mode::ReadWrite);
        self.best_match(candidate, &live, if is_writable { Fit::Configured } else { Fit::Outdated })
    }
}

impl Decision<'_> {
    pub(super) fn register(&mut self, subject: &Subject, body: &SchemaBody, normalize: bool) -> Result<StoredVersion> {
        let catalog = self.catalog;
        let candidate = catalog.candidate(subject, body, normalize)?;
        catalog.compute_forms(subject, &candidate)?;
        if let Some(existing) = catalog.existing(subject, body, &candidate) {
            return Ok(existing);
        }
        subject.check()?;
        self.check_writable(subject)?;
        if candidate.schema.text.trim().is_empty() {
            return Err(Code::InvalidSchema.error("Invalid schema: the field 'schema' is missing or empty"));
        }
        let refuse = |problem: &str| Err(Code::NotPermitted.error(format!("Subject {} {problem}", subject.quoted())));
        let default_to_global = true;
        let mode = catalog.read().mode(subject, default_to_global)?;
        let number = given(body.version);
        match (mode, given(body.id)) {
            (Mode::Import, Some(_)) => {
                let version = number.map_or_else(|| self.next_version(subject), Ok)?;
                let body = SchemaBody { deleted: false, ..body.clone() };
                let imported = self.import(subject, version, body, Origin::Client)?;
                self.check_limit()?;
                return Ok(imported);
            }
            (Mode::Import, None) => return refuse("is in IMPORT mode, so a schema needs an id"),
            (_, Some(_)) => return refuse("is not in IMPORT mode, so a schema cannot have an id"),
            (_, None) => {}
        }
        let version = self.next_version(subject)?;
        if let Some(wrong) = number.into_iter().chain(candidate.version_property()).find(|n| *n > 0 && *n != version) {
            return Err(
                Code::InvalidSchema.error(format!("Invalid schema: the next version is {version}, not {wrong}"))
            );
        }

        let parsed = catalog.parse(&candidate.schema, Strictness::New)?;
        let live = catalog.copy_versions(subject, Deleted::Exclude).unwrap_or_default();
        let problems = catalog.incompatibilities(subject, &candidate, &parsed, &live, catalog.time_slice)?;
        if !problems.is_empty() {
            return Err(Code::Incompatible.error(format!(
                "The schema is incompatible with an earlier schema for subject {}: {}",
                subject.quoted(),
                problems.join(". ")
            )));
        }
        let contract = candidate.contract_after(live.last());
        let is_numbered = must_be_latest(body, &candidate) || contract.property(VERSION_PROPERTY).is_some();
        let contract = contract.with_version(is_numbered.then_some(version));
        contract.check()?;
        let schema = self.identify(subject, &candidate, &parsed, contract)?;
        let added = StoredVersion { subject: subject.clone(), version, deleted: false, schema };
        // The stored text can be longer than the given one, and its references in another order. An
        // import takes the other formats even if they do not parse with their references.
        if added.schema.format == Format::Avro && !added.schema.references.is_empty() {
            self.check_importable(&added, Origin::Registry)?;
        }
        self.add_version(&added)?;
        self.check_memory(subject)?;
        Ok(added)
    }

    /// The schema that the context already has, or one with a new id.
    fn identify(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        parsed: &Schema,
        contract: Contract,
    ) -> Result<Arc<StoredSchema>> {
        let Contract { metadata, rule_set } = contract;
        let mut body = SchemaBody { guid: None, metadata, rule_set, ..candidate.schema.body() };
        let verbatim = StoredSchema::new(subject.context(), body.clone())?;
        body.schema = text_to_store(parsed, candidate.normalize);
        if candidate.normalize {
            body.references.sort();
            body.references.dedup();
        }
        let mut schema = prepare(subject.context(), body, |_| None)?;
        schema.guid = self.new_guid(&schema)?;

        let deleted = self.catalog.copy_versions(subject, Deleted::Only).unwrap_or_default();
        let revived = self.catalog.best_match(candidate, &deleted, Fit::Configured).map(|old| old.schema);
        let revived = revived.filter(|old| old.references == schema.references && old.contract() == schema.contract());
        let state = self.catalog.read();
        let identical = state.ids.identical(&schema).or_else(|| state.ids.identical(&verbatim));
        if let Some(known) = revived.or_else(|| identical.cloned()) {
            return Ok(known);
        }
        schema.id = state.ids.next(subject.context(), self.conditions)?;
        Ok(Arc::new(schema))
    }

    /// The GUID of a new schema. The same reference can have other targets in other contexts, or
    /// after a hard deletion, so it covers the targets' GUIDs. Fails unless the targets are live.
    fn new_guid(&self, schema: &StoredSchema) -> Result<Uuid> {
        let state = self.catalog.read();
        let mut guid = schema.guid;
        for reference in &schema.references {
            let target = state.resolve(&schema.target(reference)).filter(|target| !target.deleted);
            let target = target.ok_or_else(|| invalid_reference(reference, "is deleted"))?;
            guid = digest([guid.into_bytes(), target.schema.guid.into_bytes()].as_flattened());
        }
        // The MD5 does not cover the format, and an import can bring any GUID.
        let holder = state.schemas_by_guid(guid).next();
        let is_taken = holder.is_some_and(|other| other.format != schema.format || other.text != schema.text);
        Ok(if is_taken { schema.digest } else { guid })
    }
}
