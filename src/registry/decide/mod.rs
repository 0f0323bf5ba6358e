//! Turns a [`Change`] into records. That step, a *decision*, reads the state and never changes it.
//!
//! Two records are Rookery's own: a *marker* skips ids that may already be assigned, and a *pin*
//! binds an id to its schema beyond a hard deletion.
//!
//! # Invariants
//!
//! 1. **Each prefix of a decision is a valid state**, so a large one may span batches. The marker
//!    comes first, a pin precedes its tombstone, and a version is written after its references and
//!    deleted before them. If a prefix ends between the tombstones for the spellings of one key,
//!    compaction may undo that unacknowledged deletion.
//! 2. **A reference never changes its target.** Version -1 is stored as a number, and even a
//!    soft-deleted referrer, whose id is still served, blocks a hard deletion.
//! 3. **A change that is already in effect writes nothing**, not even a marker.
//! 4. **Only growth is refused at the memory limit** ([`memory`]).
//! 5. **Work on many versions stops after a time slice**, with [`Code::Unavailable`]. The catalog
//!    keeps the progress, so the next attempt continues.

mod compatibility;
mod delete;
mod import;
mod lookup;
mod memory;
mod preview;
mod register;
mod settings;
#[cfg(test)]
mod tests;
mod unusable;

use crate::catalog::Catalog;
use crate::change::{Change, Conditions, Mode, Outcome, Record, Version};
use crate::error::{Code, Result};
use crate::state::{Deleted, State, StoredSchema, StoredVersion};
use crate::subject::Subject;
use tokio::time::Instant;

/// The limit for the value of a new record. JSON escapes make it larger than its schema. The body
/// of an import may be larger still, so every version fits into one.
const RECORD_BYTES: usize = 5 << 19;

fn check_deadline(deadline: Instant) -> Result<()> {
    if Instant::now() >= deadline {
        return Err(Code::Unavailable.error("The subject has many versions to compare; retry to continue"));
    }
    Ok(())
}

struct Decision<'a> {
    catalog: &'a Catalog,
    conditions: &'a Conditions,
    records: Vec<Record>,
    /// The result of replaying only the records that add state.
    added: State,
    /// An import checks the memory once, at its end.
    is_import: bool,
    /// In a preview, the memory for earlier versions that are neither stored nor in `added`.
    assumed_bytes: usize,
}

impl Catalog {
    /// Returns the records and the outcome of a change. Blocks while it parses. The state must be
    /// at the log's end, and not change meanwhile.
    pub fn decide(&self, change: &Change, conditions: &Conditions) -> Result<(Vec<Record>, Outcome)> {
        let mut decision = Decision::new(self, conditions, matches!(change, Change::Import { .. }));
        let outcome = match change {
            Change::Register { subject, schema, normalize } => {
                Outcome::Registered(Box::new(decision.register(subject, schema, *normalize)?.body()))
            }
            Change::Import { schemas, settings } => Outcome::Imported(decision.import_all(schemas, settings)?),
            Change::DeleteVersion { subject, version, permanent } => {
                Outcome::DeletedVersion(decision.delete_version(subject, *version, *permanent)?)
            }
            Change::DeleteSubject { subject, permanent } => {
                Outcome::DeletedSubject(decision.delete_subject(subject, *permanent)?)
            }
            Change::DeleteContext { context } => decision.delete_context(context).map(|()| Outcome::DeletedContext)?,
            Change::SetConfig { scope, config } => Outcome::Config(Box::new(decision.set_config(scope, config)?)),
            Change::DeleteConfig { scope } => Outcome::Config(Box::new(decision.delete_config(scope)?)),
            Change::SetMode { scope, mode, force } => Outcome::Mode(decision.set_mode(scope, *mode, *force)?),
            Change::DeleteMode { scope } => Outcome::Mode(decision.delete_mode(scope)?),
            Change::WriteMarker => Outcome::Imported(Default::default()),
        };
        let mut records = decision.records;
        let marker = match change {
            Change::WriteMarker => self.read().ids.due_marker(conditions),
            _ if records.is_empty() => None,
            Change::Import { .. } => self.read().ids.import_marker(&decision.added.ids, conditions),
            _ => self.read().ids.due_marker(conditions),
        };
        if let Some(marker) = marker {
            records.insert(0, Record::marker(&marker));
        }
        Ok((records, outcome))
    }

    fn copy_versions(&self, subject: &Subject, deleted: Deleted) -> Result<Vec<StoredVersion>> {
        Ok(self.read().versions(subject, deleted)?.into_iter().cloned().collect())
    }

    fn copy_version(&self, subject: &Subject, version: Version, deleted: Deleted) -> Result<StoredVersion> {
        self.read().version(subject, version, deleted).cloned()
    }
}

impl<'a> Decision<'a> {
    fn new(catalog: &'a Catalog, conditions: &'a Conditions, is_import: bool) -> Self {
        Self { catalog, conditions, records: Vec::new(), added: State::default(), is_import, assumed_bytes: 0 }
    }

    fn check_writable(&self, scope: &Subject) -> Result<()> {
        let default_to_global = true;
        let mode = self.catalog.read().mode(scope, default_to_global)?;
        if matches!(mode, Mode::ReadOnly | Mode::ReadOnlyOverride) {
            let name =
                if scope.is_global() { "The registry".to_owned() } else { format!("Subject {}", scope.quoted()) };
            return Err(Code::NotPermitted.error(format!("{name} is in read-only mode ({})", mode.name())));
        }
        Ok(())
    }

    /// Queries what this decision has added, and then the state.
    fn find<T>(&self, query: impl Fn(&State) -> Option<T>) -> Option<T> {
        query(&self.added).or_else(|| query(&self.catalog.read()))
    }

    fn next_version(&self, subject: &Subject) -> Result<i32> {
        let latest = self.catalog.read().latest(subject, Deleted::Include).map_or(0, |latest| latest.version);
        let exhausted = || Code::InvalidVersion.error(format!("Subject {} has no versions left", subject.quoted()));
        latest.checked_add(1).ok_or_else(exhausted)
    }

    /// The ids that the references of `schema` resolve to; empty if one is missing.
    fn target_ids(&self, schema: &StoredSchema) -> Box<[i32]> {
        let targets = schema.references.iter().map(|reference| schema.target(reference));
        let ids = targets.map(|target| self.find(|state| state.resolve(&target).map(|found| found.schema.id)));
        ids.collect::<Option<Box<[i32]>>>().unwrap_or_default()
    }

    /// Binds the id of a version to what it serves now.
    fn pin(&mut self, StoredVersion { subject, schema, .. }: &StoredVersion) {
        if let Some(served) = self.find(|state| state.ids.get(schema.context(), schema.id).cloned()) {
            self.records.push(Record::pin(&served, self.target_ids(&served), subject));
        }
    }

    fn set_deleted(&mut self, version: &StoredVersion, deleted: bool) {
        if self.catalog.read().ids.is_contested(&version.schema) {
            self.pin(version);
        }
        self.records.push(Record::version(&StoredVersion { deleted, ..version.clone() }));
    }

    fn add_version(&mut self, version: &StoredVersion) -> Result<()> {
        let context = version.subject.context();
        if !self.added.is_declared(context) && !self.catalog.read().is_declared(context) {
            self.add(Record::context(context))?;
        }
        self.add(Record::version(version))
    }

    /// Adds a record to the decision. It replays it first, so that nothing is acknowledged that
    /// readers would skip.
    fn add(&mut self, record: Record) -> Result<()> {
        if record.value.as_ref().is_some_and(|value| value.len() > RECORD_BYTES) {
            return Err(Code::SchemaTooLarge.error(format!("The schema's record exceeds {RECORD_BYTES} bytes")));
        }
        self.added.apply(Some(&record.key[..]), record.value.as_deref(), 0);
        if let Some(reason) = self.added.status().last_skipped {
            return Err(Code::InvalidSchema.error(format!("Cannot store the record with {reason}")));
        }
        self.records.push(record);
        Ok(())
    }
}
