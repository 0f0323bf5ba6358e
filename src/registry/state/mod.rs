//! [`State`]: the replayed records of `_schemas`, with an index for each query.
//!
//! A *spelling* is the exact bytes of a key: registries write the same key as different JSON.
//!
//! Replay parses no schema and refuses no record for its memory. It skips and counts invalid ones.
//!
//! # Invariants
//!
//! 1. **Each of Rookery's records holds the whole value of its key.** The state depends only on
//!    the last record of each key, so compaction does not change it. A reader that the cleaner
//!    overtakes reaches the same state, unless a tombstone expires before it is read.
//! 2. **A deletion writes a tombstone for every spelling of its key**, so nothing returns when the
//!    tombstones expire.
//! 3. **Another registry's DELETE_SUBJECT and CLEAR_SUBJECT affect only earlier records.** Rookery
//!    never writes their keys, so they stay in their place.
//! 4. **An id never changes its schema** ([`ids`]).

mod contract;
mod holdings;
mod ids;
mod queries;
mod settings;
mod stored;

pub(crate) use contract::{CONTRACT_BYTES, Contract, VERSION_PROPERTY};
pub(crate) use holdings::TopicKey;
pub(crate) use settings::{Level, config_bytes, inherit};
pub use stored::{Deleted, StoredSchema, StoredVersion};
pub(crate) use stored::{Digest, digest};

use crate::change::{Mode, Record};
use crate::error::quoted;
use crate::records::{Key, KeyFields, Pin, Update};
use crate::subject::Subject;
use bytes::Bytes;
use holdings::Holdings;
use ids::{ID_BYTES, Ids};
use rookery_api::{RegistryStatus, SchemaConfig, ScopeSettings};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The estimated heap of a map entry with a subject, without the name.
const ENTRY_BYTES: usize = 200;

type VersionKey = (Subject, i32);

#[derive(Default)]
pub struct State {
    versions: BTreeMap<VersionKey, StoredVersion>,
    /// The versions by whether they are soft-deleted.
    by_deletion: BTreeSet<(bool, VersionKey)>,
    by_id: BTreeSet<(i32, VersionKey)>,
    /// A target, which may not exist, and a version that references it.
    by_target: BTreeSet<(VersionKey, VersionKey)>,
    /// The bytes of each subject. A shared schema counts for each of its versions.
    subjects: BTreeMap<Subject, usize>,
    by_size: BTreeSet<(usize, Subject)>,
    pub(crate) holdings: Holdings,
    pub(crate) ids: Ids,
    configs: BTreeMap<Subject, Box<SchemaConfig>>,
    modes: BTreeMap<Subject, Mode>,
    /// The contexts that have a CONTEXT record.
    declared: BTreeSet<Subject>,
    /// The spellings other than Rookery's that have a value in the log.
    spellings: BTreeSet<(Key, Bytes)>,
    /// The `seq` and `node` of Redpanda's last write.
    last_sequence: Option<(i64, i64)>,
    /// Changes whenever a stored reference may resolve differently.
    pub(crate) generation: u64,
    /// The estimated heap in use, excluding `ids`.
    bytes: usize,
    skipped: Findings,
}

#[derive(Default)]
struct Findings {
    count: u64,
    last: Option<String>,
}

impl Findings {
    fn add(&mut self, description: String) {
        self.count += 1;
        self.last = Some(description);
    }
}

fn entry_bytes(subject: &Subject) -> usize {
    ENTRY_BYTES + subject.bytes()
}

/// Inserts or removes `item`, and returns whether that changed the set.
fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T, is_present: bool) -> bool {
    if is_present { set.insert(item) } else { set.remove(&item) }
}

impl State {
    /// Applies the next record of the log.
    pub fn apply(&mut self, key: Option<&[u8]>, value: Option<&[u8]>, timestamp_ms: i64) {
        self.ids.last_write_ms = self.ids.last_write_ms.max(timestamp_ms);
        let key = key.unwrap_or_default();
        let update = self.decode(key, value.filter(|value| !value.is_empty()));
        if let Err(reason) = update.and_then(|update| self.update(update)) {
            self.skipped.add(format!("key {}: {reason}", quoted(&String::from_utf8_lossy(key))));
        }
    }

    /// An estimate of the heap in use.
    pub fn bytes(&self) -> usize {
        self.bytes + self.ids.bytes()
    }

    /// Fills the fields that follow from the log.
    pub fn status(&self) -> RegistryStatus {
        RegistryStatus {
            subjects: self.subjects.len(),
            versions: self.versions.len(),
            schemas: self.ids.schema_count(),
            bytes: self.bytes(),
            largest_subject: self.by_size.last().map(|(_, subject)| subject.to_string()),
            skipped_records: self.skipped.count,
            last_skipped: self.skipped.last.clone(),
            id_conflicts: self.ids.conflicts.count,
            last_id_conflict: self.ids.conflicts.last.clone(),
            ..RegistryStatus::default()
        }
    }

    /// The bytes that applying the records of `added` would add. Its versions must be new.
    pub(crate) fn growth(&self, added: &Self) -> usize {
        let entries: BTreeSet<_> = added.subjects.keys().chain(added.modes.keys()).collect();
        let known: usize = entries.into_iter().filter(|subject| self.has_entry(subject)).map(entry_bytes).sum();
        let previous = added.configs.keys().filter_map(|scope| self.configs.get_key_value(scope));
        let replaced: usize = previous.map(|(scope, config)| entry_bytes(scope) + config_bytes(config)).sum();
        added.bytes().saturating_sub(known + replaced + self.ids.shared_bytes(&added.ids))
    }

    /// The first scope after `previous` that has a config or a mode of its own.
    pub fn next_configured_scope(&self, previous: Option<&Subject>) -> Option<Subject> {
        let rest = (previous.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let with_config = self.configs.range::<Subject, _>(rest).next().map(|(scope, _)| scope);
        let with_mode = self.modes.range::<Subject, _>(rest).next().map(|(scope, _)| scope);
        with_config.into_iter().chain(with_mode).min().cloned()
    }

    pub fn own_settings(&self, scope: &Subject) -> ScopeSettings {
        ScopeSettings {
            scope: scope.to_string(),
            // Removing an alias can leave an empty config, which has no effect.
            config: self.own_config(scope).filter(|config| **config != SchemaConfig::default()).cloned(),
            mode: self.own_mode(scope).map(|mode| mode.name().to_owned()),
        }
    }

    pub(crate) fn tombstones(&self, key: Key) -> Vec<Record> {
        let others = self.spellings.range((key.clone(), Bytes::new())..).take_while(|(other, _)| *other == key);
        let spellings = others.map(|(_, spelling)| spelling.clone()).chain([key.encode()]);
        spellings.map(|key| Record { key, value: None }).collect()
    }

    fn decode(&mut self, spelling: &[u8], value: Option<&[u8]>) -> Result<Update, String> {
        let fields = KeyFields::decode(spelling)?;
        let key = fields.key();
        if let Some(key) = &key
            && key.encode() != spelling
            && toggle(&mut self.spellings, (key.clone(), Bytes::copy_from_slice(spelling)), value.is_some())
        {
            self.account(ENTRY_BYTES + 2 * spelling.len(), value.is_some());
        }
        if let (Some(seq), Some(node), Some(_)) = (fields.seq, fields.node, value) {
            // Redpanda's nodes race to write at offset `seq`. The loser's record is void.
            if self.last_sequence.is_some_and(|(last, winner)| seq == last && node != winner) {
                return Ok(Update::Nothing);
            }
            self.last_sequence = Some((seq, node));
        }
        key.map_or_else(|| fields.foreign_update(value), |key| key.update(value))
    }

    fn update(&mut self, update: Update) -> Result<(), String> {
        match update {
            Update::Version { subject, version, deleted, schema } => {
                let schema = self.ids.acquire(*schema, &subject)?;
                // The versions of a subject share its name.
                let subject = self.subjects.get_key_value(&subject).map_or(&subject, |(known, _)| known).clone();
                let version = StoredVersion { subject, version, deleted, schema };
                self.remove_version(&version.key());
                self.index(&version, true);
                self.versions.insert(version.key(), version);
            }
            Update::Remove(Key::Schema(subject, version)) => self.remove_version(&(subject, version)),
            Update::Config(scope, config) => self.set_config(scope, Some(config)),
            Update::Remove(Key::Config(scope)) => self.set_config(scope, None),
            Update::Mode(scope, mode) => self.set_mode(scope, Some(mode)),
            Update::Remove(Key::Mode(scope)) => self.set_mode(scope, None),
            Update::Context(scope) => self.declare(scope, true),
            Update::Remove(Key::Context(scope)) => self.declare(scope, false),
            Update::Marker(marker) => self.ids.marker = Some(marker),
            Update::Pin(scope, id, pin) => {
                let previous = self.ids.pin(scope.context(), id).map(|previous| (previous, false));
                for (Pin { topic, targets, .. }, is_added) in previous.into_iter().chain([(&pin, true)]) {
                    if let Some(topic) = *topic {
                        self.holdings.account_in(scope.context(), topic, ID_BYTES + size_of_val(&**targets), is_added);
                    }
                }
                self.ids.set_pin(scope.context(), id, pin);
            }
            Update::DeleteSubject(subject, last) => {
                let is_deleted = false;
                let live = self.keys_in(&subject, is_deleted).take_while(|key| key.0 == subject && key.1 <= last);
                let live: Vec<VersionKey> = live.cloned().collect();
                self.generation += 1;
                for key in live {
                    self.versions.entry(key.clone()).and_modify(|version| version.deleted = true);
                    self.by_deletion.remove(&(false, key.clone()));
                    self.by_deletion.insert((true, key));
                }
            }
            Update::ClearSubject(scope) => {
                let deleted: Vec<VersionKey> = self.keys_in(&scope, true).cloned().collect();
                deleted.iter().for_each(|key| self.remove_version(key));
            }
            Update::Remove(Key::Marker | Key::Pin(..)) | Update::Nothing => {}
        }
        Ok(())
    }

    fn declare(&mut self, scope: Subject, is_present: bool) {
        let bytes = entry_bytes(&scope);
        if toggle(&mut self.declared, scope, is_present) {
            self.account(bytes, is_present);
        }
    }

    fn remove_version(&mut self, key: &VersionKey) {
        if let Some(version) = self.versions.remove(key) {
            self.index(&version, false);
            self.ids.release(&version.schema);
            // Changes of its targets are no longer noticed.
            self.generation += u64::from(!version.schema.references.is_empty());
        }
    }

    /// Adds a version to all indexes and totals, or removes it.
    fn index(&mut self, version: &StoredVersion, is_present: bool) {
        let StoredVersion { subject, schema, .. } = version;
        toggle(&mut self.by_deletion, (version.deleted, version.key()), is_present);
        toggle(&mut self.by_id, (schema.id, version.key()), is_present);
        for reference in &schema.references {
            toggle(&mut self.by_target, (schema.target(reference), version.key()), is_present);
        }
        let is_target = self.referrers(subject).next().is_some();
        self.generation += u64::from(is_target);

        let bytes = version.bytes() + schema.bytes();
        let before = self.subjects.remove(subject).unwrap_or_default();
        let after = if is_present { before + bytes } else { before - bytes };
        self.by_size.remove(&(before, subject.clone()));
        if after > 0 {
            self.subjects.insert(subject.clone(), after);
            self.by_size.insert((after, subject.clone()));
        }
        self.account(version.bytes(), is_present);
        self.holdings.account(subject, bytes + ID_BYTES, is_present);
        if before.min(after) == 0 && !self.modes.contains_key(subject) {
            self.account_for(subject, entry_bytes(subject), is_present);
        }
    }

    /// Whether the subject already has an entry. Its versions and its mode share one, so making it
    /// read-only never counts as growth.
    fn has_entry(&self, subject: &Subject) -> bool {
        self.subjects.contains_key(subject) || self.modes.contains_key(subject)
    }

    fn account_for(&mut self, subject: &Subject, bytes: usize, is_added: bool) {
        self.account(bytes, is_added);
        self.holdings.account(subject, bytes, is_added);
    }

    fn account(&mut self, bytes: usize, is_added: bool) {
        self.bytes = if is_added { self.bytes + bytes } else { self.bytes - bytes };
    }
}
