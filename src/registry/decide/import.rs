//! Stores versions with given ids and numbers: verbatim, and without compatibility checks.

use super::Decision;
use super::lookup::prepare;
use crate::catalog::Dependencies;
use crate::change::Mode;
use crate::error::{Code, Result};
use crate::state::{Deleted, StoredSchema, StoredVersion};
use crate::subject::Subject;
use rookery_api::{ImportedSchemas, SchemaBody, ScopeSettings};
use rookery_schema::{Format, SchemaError, Strictness};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A registration in IMPORT mode.
    Client,
    /// A copy of a registry, which may have Protobuf that does not compile: Karapace accepts
    /// undeclared options, for example. Its ids must still be served, as they are from an adopted
    /// `_schemas` topic.
    Registry,
    /// An earlier preview has checked it, so it is not parsed again.
    Assumed,
}

impl Decision<'_> {
    /// Imports each of `bodies`, and returns the number of versions that changed.
    pub(super) fn import_versions(&mut self, bodies: &[SchemaBody], origin: Origin) -> Result<usize> {
        let mut imported = 0;
        let mut flags = BTreeMap::new();
        for (index, body) in bodies.iter().enumerate() {
            let (Some(subject), Some(version @ 1..), Some(0..)) = (&body.subject, body.version, body.id) else {
                let message = format!("Entry {index} of the import needs a subject, a positive version and an id");
                return Err(Code::InvalidSchema.error(message));
            };
            let subject = Subject::parse(subject);
            let before = self.records.len();
            let result = match flags.insert((subject.clone(), version), body.deleted) {
                Some(deleted) if deleted != body.deleted => {
                    Err(Code::InvalidSchema.error("It is both live and deleted"))
                }
                _ => self.import(&subject, version, body.clone(), origin),
            };
            result.map_err(|error| {
                error.code.error(format!("Cannot import version {version} of subject {}. {error}", subject.quoted()))
            })?;
            imported += usize::from(self.records.len() > before);
        }
        Ok(imported)
    }

    /// Imports everything or nothing.
    pub(super) fn import_all(&mut self, bodies: &[SchemaBody], settings: &[ScopeSettings]) -> Result<ImportedSchemas> {
        let mut imported = self.import_versions(bodies, Origin::Registry)?;
        let mut scopes = BTreeSet::new();
        for ScopeSettings { scope, config, mode } in settings {
            let scope = Subject::parse(scope);
            if !scopes.insert(scope.clone()) {
                return Err(Code::InvalidSubject.error(format!("The import repeats the scope {}", scope.quoted())));
            }
            let before = self.records.len();
            // A repeated import must pass, also if it has made the scope read-only.
            if let Some(config) =
                config.as_ref().filter(|config| self.catalog.read().own_config(&scope) != Some(*config))
            {
                self.set_config(&scope, config)?;
            }
            if let Some(mode) = mode {
                self.set_mode(&scope, Mode::parse(mode)?, true)?;
            }
            imported += usize::from(self.records.len() > before);
        }
        self.check_limit()?;
        Ok(ImportedSchemas { imported, unchanged: bodies.len() + settings.len() - imported })
    }

    /// Imports one version, whose `body` has an id. If it exists, only its `deleted` flag is
    /// updated.
    pub(super) fn import(
        &mut self,
        subject: &Subject,
        version: i32,
        body: SchemaBody,
        origin: Origin,
    ) -> Result<StoredVersion> {
        subject.check()?;
        if body.guid.as_deref().is_some_and(|guid| !guid.is_empty() && Uuid::parse_str(guid).is_err()) {
            return Err(Code::InvalidSchema.error("Invalid schema: the GUID is not a UUID"));
        }
        let deleted = body.deleted;
        let schema = prepare(subject.context(), body, |target| {
            let stored = self.catalog.read().latest(target, Deleted::Exclude).map(|latest| latest.version);
            stored.max(self.added.latest(target, Deleted::Exclude).map(|latest| latest.version))
        })?;
        let imported = StoredVersion { subject: subject.clone(), version, deleted, schema: self.claim_id(schema)? };
        match self.find(|state| state.resolve(&imported.key()).cloned()) {
            Some(old) if old.schema.id != imported.schema.id => {
                let message = format!("Version {version} already exists, with id {}", old.schema.id);
                return Err(Code::NotPermitted.error(message));
            }
            Some(old) if old.deleted == deleted => {}
            Some(old) => {
                self.check_writable(subject)?;
                if !deleted {
                    self.check_importable(&imported, origin)?;
                }
                self.set_deleted(&old, deleted);
            }
            None => {
                self.check_writable(subject)?;
                self.check_importable(&imported, origin)?;
                self.add_version(&imported)?;
            }
        }
        Ok(imported)
    }

    /// Fails if the id or the GUID stands for another schema, or if the id once did.
    fn claim_id(&self, schema: StoredSchema) -> Result<Arc<StoredSchema>> {
        let id = schema.id;
        let refuse = |problem: String| Err(Code::NotPermitted.error(format!("{problem}; import into a new registry")));
        if let Some(known) = self.find(|state| state.ids.get(schema.context(), id).cloned()) {
            let is_same = known.contract() == schema.contract() && self.catalog.is_equivalent(&schema, &known, false);
            return if is_same { Ok(known) } else { refuse(format!("Id {id} already has a different schema")) };
        }
        if let Some(pin) = self.find(|state| state.ids.pin(schema.context(), id).cloned())
            && (pin.digest != schema.digest || (!pin.targets.is_empty() && pin.targets != self.target_ids(&schema)))
        {
            return refuse(format!("Id {id} had a different schema or different references before it was deleted"));
        }
        let holder = self.find(|state| state.schemas_by_guid(schema.guid).next().cloned());
        if holder.is_some_and(|holder| holder.text != schema.text) {
            return Err(Code::NotPermitted.error(format!("GUID {} already has a different schema", schema.guid)));
        }
        Ok(Arc::new(schema))
    }

    pub(super) fn dependencies(&self, schema: &StoredSchema) -> Result<Dependencies> {
        Dependencies::collect(self.catalog, schema, |target| {
            self.find(|state| state.resolve(target).map(|found| found.schema.clone()))
        })
    }

    pub(super) fn check_importable(&self, version: &StoredVersion, origin: Origin) -> Result<()> {
        let schema = &version.schema;
        schema.contract().check()?;
        if origin == Origin::Assumed {
            return Ok(());
        }
        let dependencies = self.dependencies(schema);
        // Other registries let a soft-deleted version outlive its references.
        if version.deleted && dependencies.is_err() {
            return Ok(());
        }
        match dependencies?.parse(schema, Strictness::TextOnly) {
            Ok(_) | Err(SchemaError::Unsupported(_)) => Ok(()),
            Err(_) if origin == Origin::Registry && schema.format == Format::Protobuf => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
