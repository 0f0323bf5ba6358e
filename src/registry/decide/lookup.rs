//! Finds the version of a subject that a client's schema stands for.
//!
//! A schema's *contract* is its `metadata` and `ruleSet`.
//!
//! Imported texts keep another registry's spelling, so texts match if their canonical forms do.
//! Karapace also reorders keys and fields, so without such a match, the versions that may come from
//! another registry are compared in normalized form. An invalid text matches only itself.

use crate::catalog::{Catalog, invalid_reference};
use crate::change::Version;
use crate::error::{Code, Result};
use crate::state::{Contract, Deleted, StoredSchema, StoredVersion, VERSION_PROPERTY};
use crate::subject::Subject;
use rookery_api::{SchemaBody, SchemaConfig};
use rookery_schema::limits::{REFERENCES, SCHEMA_BYTES};
use rookery_schema::{Format, SchemaError, Strictness, is_bundled_import};
use std::cmp::Reverse;
use std::collections::BTreeSet;

const REFERENCE_NAME_BYTES: usize = 2048;

/// A client's schema, with the config of its subject.
pub(super) struct Candidate {
    pub schema: StoredSchema,
    pub contract: Contract,
    pub config: SchemaConfig,
    pub normalize: bool,
    omits_metadata: bool,
    omits_rule_set: bool,
}

impl Candidate {
    /// Its contract, with the omitted parts taken from `previous`.
    pub fn inheriting(&self, previous: &Contract) -> Contract {
        let source = |is_omitted: bool| if is_omitted { previous } else { &self.contract };
        Contract {
            metadata: source(self.omits_metadata).metadata.clone(),
            rule_set: source(self.omits_rule_set).rule_set.clone(),
        }
    }

    /// The contract of a version that follows `latest`.
    pub fn contract_after(&self, latest: Option<&StoredVersion>) -> Contract {
        self.inheriting(&latest.map(|latest| latest.schema.contract()).unwrap_or_default()).configured(&self.config)
    }

    pub fn version_property(&self) -> Option<i32> {
        self.contract.property(VERSION_PROPERTY)?.parse().ok()
    }

    fn fit(&self, version: &StoredVersion) -> Option<Fit> {
        let stored = version.schema.contract();
        if self.version_property().is_some_and(|number| number > 0 && number != version.version)
            && stored.property(VERSION_PROPERTY) != self.contract.property(VERSION_PROPERTY)
        {
            return None;
        }
        let stored = stored.with_version(None);
        let equals = |contract: Contract| contract.with_version(None) == stored;
        if equals(self.contract.clone()) {
            Some(Fit::Exact)
        } else if equals(self.inheriting(&stored).configured(&self.config)) {
            Some(Fit::Configured)
        } else {
            equals(self.inheriting(&stored)).then_some(Fit::Outdated)
        }
    }
}

/// How well a stored contract matches that of a request, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    Exact,
    /// Equal after inheritance, defaults and overrides.
    Configured,
    /// Equal in the parts that the request has, but without the current defaults or overrides.
    Outdated,
}

/// Checks the limits, and replaces version -1 in references with the result of `latest`.
pub(super) fn prepare(
    context: &str,
    mut body: SchemaBody,
    latest: impl Fn(&Subject) -> Option<i32>,
) -> Result<StoredSchema> {
    if body.schema.len() > SCHEMA_BYTES {
        let message = format!("The schema has {} bytes, and the limit is {SCHEMA_BYTES}", body.schema.len());
        return Err(Code::SchemaTooLarge.error(message));
    }
    if body.references.len() > REFERENCES {
        return Err(Code::InvalidSchema.error(format!("Invalid schema: it exceeds {REFERENCES} references")));
    }
    for reference in &mut body.references {
        if reference.name.len() > REFERENCE_NAME_BYTES {
            return Err(invalid_reference(reference, &format!("has a name of over {REFERENCE_NAME_BYTES} bytes")));
        }
        if reference.version == -1 {
            let version = latest(&Subject::parse_in(context, &reference.subject));
            reference.version = version.ok_or_else(|| invalid_reference(reference, "is not found"))?;
        }
    }
    StoredSchema::new(context, body)
}

impl Catalog {
    /// Finds the version that matches. Of several, it prefers a live and then a later one. Blocks
    /// while it parses.
    pub fn lookup(
        &self,
        subject: &Subject,
        body: &SchemaBody,
        normalize: bool,
        deleted: Deleted,
    ) -> Result<StoredVersion> {
        self.lookup_among(subject, body, normalize, &self.copy_versions(subject, deleted)?)
    }

    /// Like [`Self::lookup`], in some versions of `subject`.
    pub fn lookup_among(
        &self,
        subject: &Subject,
        body: &SchemaBody,
        normalize: bool,
        versions: &[StoredVersion],
    ) -> Result<StoredVersion> {
        let candidate = self.candidate(subject, body, normalize)?;
        if let Some(found) = self.best_match(&candidate, versions, Fit::Outdated) {
            return Ok(found);
        }
        if self.form(&candidate.schema, candidate.normalize).is_none()
            && let Err(error @ SchemaError::Invalid(_)) =
                self.dependencies(&candidate.schema)?.parse(&candidate.schema, Strictness::TextOnly)
        {
            return Err(error.into());
        }
        Err(Code::SchemaNotFound.error("Schema not found"))
    }

    pub(super) fn candidate(&self, subject: &Subject, body: &SchemaBody, normalize: bool) -> Result<Candidate> {
        let omits_metadata = body.metadata.is_none();
        let omits_rule_set = body.rule_set.is_none();
        let mut body = SchemaBody { guid: None, ..body.clone() };
        // A request with only metadata or rules applies them to the latest schema.
        if body.schema.is_empty()
            && !(omits_metadata && omits_rule_set)
            && let Ok(latest) = self.copy_version(subject, Version::Latest, Deleted::Exclude)
        {
            body = SchemaBody { metadata: body.metadata, rule_set: body.rule_set, ..latest.schema.body() };
        }
        let latest = |target: &Subject| self.read().latest(target, Deleted::Exclude).map(|latest| latest.version);
        let schema = prepare(subject.context(), body, latest)?;
        let contract = schema.contract();
        contract.check()?;
        let default_to_global = true;
        let config = self.read().config(subject, default_to_global)?;
        let normalize = normalize || config.normalize == Some(true);
        Ok(Candidate { schema, contract, config, normalize, omits_metadata, omits_rule_set })
    }

    pub(super) fn best_match(
        &self,
        candidate: &Candidate,
        versions: &[StoredVersion],
        worst: Fit,
    ) -> Option<StoredVersion> {
        self.best_match_in_form(candidate, versions.iter().collect(), worst, candidate.normalize).or_else(|| {
            let foreign = versions.iter().filter(|old| self.read().ids.may_be_foreign(&old.schema)).collect();
            self.best_match_in_form(candidate, foreign, worst, true)
        })
    }

    fn best_match_in_form(
        &self,
        candidate: &Candidate,
        mut ordered: Vec<&StoredVersion>,
        worst: Fit,
        normalize: bool,
    ) -> Option<StoredVersion> {
        let is_same = |stored: &StoredSchema| self.is_equivalent(&candidate.schema, stored, normalize);
        // An identical text comes first, and needs no parsing.
        ordered.sort_by_cached_key(|old| (old.deleted, old.schema.text != candidate.schema.text, Reverse(old.version)));
        let mut matches = Vec::new();
        for version in ordered.into_iter().filter(|version| is_same(&version.schema)) {
            // Another registry may have given the id a second schema, which consumers would get.
            let served = self.read().ids.get(version.schema.context(), version.schema.id).cloned();
            if served.is_some_and(|served| is_same(&served))
                && let Some(fit) = candidate.fit(version).filter(|fit| *fit <= worst)
            {
                matches.push((fit, version));
                if fit == Fit::Exact {
                    break;
                }
            }
        }
        matches.into_iter().min_by_key(|(fit, version)| (version.deleted, *fit)).map(|(_, version)| version.clone())
    }

    /// Compares format, text and references.
    pub(super) fn is_equivalent(&self, new: &StoredSchema, old: &StoredSchema, normalize: bool) -> bool {
        let has_same_form = || self.form(new, normalize).is_some_and(|form| self.form(old, normalize) == Some(form));
        new.format == old.format
            && (new.text == old.text || has_same_form())
            && (new.references == old.references || (self.covers(new, old) && self.covers(old, new)))
    }

    /// Whether `schema` has all references of `other`. Only some clients list bundled imports.
    fn covers(&self, schema: &StoredSchema, other: &StoredSchema) -> bool {
        let resolved = |target: (Subject, i32)| self.read().resolve(&target).map_or(target, StoredVersion::key);
        let own: BTreeSet<_> = schema.references.iter().map(|to| (&to.name, resolved(schema.target(to)))).collect();
        let names: BTreeSet<_> = schema.references.iter().map(|to| &to.name).collect();
        other.references.iter().all(|to| {
            own.contains(&(&to.name, resolved(other.target(to))))
                || (schema.format == Format::Protobuf && is_bundled_import(&to.name) && !names.contains(&to.name))
        })
    }
}
