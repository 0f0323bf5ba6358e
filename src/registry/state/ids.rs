//! The schema of each id, and the next id of each context.
//!
//! The `id_epoch` comes from the metadata, and changes whenever records may have been lost.
//!
//! - **An id is never forgotten.** A [`Pin`] precedes each hard deletion and stays in the log. So
//!   the highest id survives, and an import can restore only the schema that the id had.
//! - **Lost ids are skipped.** The first write in an `id_epoch` is a [`Marker`]. It raises every
//!   context by [`SKIPPED_IDS`], plus one id per second since the previous marker. Unlike the time
//!   of the last write, that is the same in all backups of an epoch, however they are compacted.
//!   If a marker is itself lost, as when one backup is restored twice, only the seconds separate
//!   the two ranges: the first must have used at most one id per second.
//! - **A writer that has restarted since the last marker writes another**, with [`RESTART_GAP`] and
//!   the seconds. It cannot know whether all nodes started from snapshots. The gap is small, so
//!   that a restore still skips the ids after many lost restarts.
//! - **The first id is 1 only if the writer has run since the cluster formed.** Any other writer
//!   may have started from a snapshot that predates the first marker, and skips as after a restore.
//! - **A burst of lost ids needs the operator's `skip-ids`.** Only the clock outlasts a lost
//!   marker: at more than one id per second, it would use up the 31 bits in a cluster's lifetime.
//! - **An import leaves a gap** of [`IMPORT_GAP`] ids, which its source may have hard-deleted or
//!   may still assign.
//! - **If another registry gave an id several schemas**, each version keeps its own. The id serves
//!   the pinned or else the first one, while a version has it. A rewritten version moves to the end
//!   of the log, so a pin precedes it.

use super::{Digest, Findings, StoredSchema};
use crate::change::Conditions;
use crate::error::{Code, Result, quoted};
use crate::records::{Marker, Pin};
use crate::subject::Subject;
use rookery_base::mutation::mutation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

const SKIPPED_IDS: i32 = 100_000;
/// The ids that an import skips. Well below [`SKIPPED_IDS`], so that a restore also skips the ids
/// after a lost gap.
const IMPORT_GAP: i32 = 10_000;
const RESTART_GAP: i32 = 1_000;
/// The most seconds for which ids are skipped, about 16 years. It keeps a wrong clock from using up
/// all ids.
const SKIPPED_SECONDS_MAX: i64 = 500_000_000;
/// 2026-01-01, from which an empty log counts seconds.
const ORIGIN_MS: i64 = 1_767_225_600_000;
/// The most contexts in a marker. It lists those with the highest ids, and its floor covers the
/// others.
const MARKER_CONTEXTS: usize = 256;
const SCHEMAS_PER_ID: usize = 16;
pub(super) const ID_BYTES: usize = 120;
pub(super) const CONTEXT_BYTES: usize = 1200;

#[derive(Default)]
pub(crate) struct Ids {
    contexts: BTreeMap<Arc<str>, Context>,
    by_guid: BTreeMap<GuidKey, Arc<StoredSchema>>,
    pub(super) marker: Option<Marker>,
    pub(super) last_write_ms: i64,
    pub(super) conflicts: Findings,
    bytes: usize,
}

type GuidKey = (Uuid, Arc<str>, i32, Digest);

fn guid_key(schema: &StoredSchema) -> GuidKey {
    (schema.guid, schema.context.clone(), schema.id, schema.digest)
}

/// The highest id that `marker` has skipped.
fn skipped(context: &str, marker: Option<&Marker>) -> i32 {
    marker.map_or(0, |marker| marker.highest.get(context).copied().unwrap_or(marker.floor))
}

fn skip_to(marker: &mut Marker, context: &str, id: i32) {
    let end = id.max(skipped(context, Some(marker)));
    if marker.highest.len() < MARKER_CONTEXTS || marker.highest.contains_key(context) {
        marker.highest.insert(context.to_owned(), end);
    } else {
        marker.floor = end;
    }
}

#[derive(Default)]
struct Context {
    entries: BTreeMap<i32, Entry>,
    by_digest: BTreeSet<(Digest, i32)>,
}

struct Entry {
    /// From a pin record, or else from the id's first schema.
    pin: Pin,
    /// Each with the number of its versions. Empty after a hard deletion.
    schemas: Vec<(Arc<StoredSchema>, usize)>,
}

impl Ids {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes of the contexts, ids and schemas that both have. It visits all of `added`.
    pub(super) fn shared_bytes(&self, added: &Self) -> usize {
        let schemas = added.by_guid.keys().filter_map(|key| self.by_guid.get(key)).map(|schema| schema.bytes());
        let contexts = added.contexts.iter().filter_map(|(name, context)| {
            let known = self.contexts.get(name)?;
            let ids = context.entries.keys().filter(|id| known.entries.contains_key(*id)).count();
            Some(CONTEXT_BYTES + name.len() + ids * ID_BYTES)
        });
        schemas.chain(contexts).sum()
    }

    pub(super) fn schema_count(&self) -> usize {
        self.by_guid.len()
    }

    pub(super) fn contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts.iter().filter(|(_, context)| !context.by_digest.is_empty()).map(|(name, _)| &**name)
    }

    fn entry(&self, context: &str, id: i32) -> Option<&Entry> {
        self.contexts.get(context)?.entries.get(&id)
    }

    pub fn get(&self, context: &str, id: i32) -> Option<&Arc<StoredSchema>> {
        let Entry { pin, schemas } = self.entry(context, id)?;
        schemas.iter().find(|(schema, _)| schema.digest == pin.digest).or(schemas.first()).map(|(schema, _)| schema)
    }

    pub fn pin(&self, context: &str, id: i32) -> Option<&Pin> {
        self.entry(context, id).map(|entry| &entry.pin)
    }

    /// Whether more than one schema is stored under this schema's id.
    pub fn is_contested(&self, schema: &StoredSchema) -> bool {
        self.entry(schema.context(), schema.id).is_some_and(|entry| entry.schemas.len() > 1)
    }

    /// Whether the id precedes the last id epoch or import, as all foreign ones do.
    pub fn may_be_foreign(&self, schema: &StoredSchema) -> bool {
        let marker = self.marker.as_ref().map(|marker| marker.foreign.as_deref().unwrap_or(marker));
        marker.is_none() || schema.id <= skipped(schema.context(), marker)
    }

    /// The stored schema with the same context and identity.
    pub fn identical(&self, schema: &StoredSchema) -> Option<&Arc<StoredSchema>> {
        let ids = self.contexts.get(schema.context())?.by_digest.range((schema.digest, 0)..=(schema.digest, i32::MAX));
        ids.filter_map(|(_, id)| self.get(schema.context(), *id)).find(|stored| stored.digest == schema.digest)
    }

    pub(super) fn by_guid(&self, guid: Uuid) -> impl Iterator<Item = &Arc<StoredSchema>> {
        let first: GuidKey = (guid, Arc::default(), 0, Uuid::nil());
        self.by_guid.range(first..).map(|(_, schema)| schema).take_while(move |schema| schema.guid == guid)
    }

    /// The highest id in the log, or 0.
    pub(super) fn highest(&self, context: &str) -> i32 {
        let mut entries = self.contexts.get(context).into_iter().flat_map(|context| &context.entries);
        let forgets = mutation!(ForgetHighestSchemaId);
        entries.rfind(|(_, entry)| !(forgets && entry.schemas.is_empty())).map_or(0, |(id, _)| *id)
    }

    /// The highest id that may have been assigned.
    fn reserved(&self, context: &str, marker: Option<&Marker>) -> i32 {
        self.highest(context).max(skipped(context, marker)).max(0)
    }

    pub fn next(&self, context: &str, conditions: &Conditions) -> Result<i32> {
        let due = self.due_marker(conditions);
        self.reserved(context, due.as_ref().or(self.marker.as_ref())).checked_add(1).ok_or_else(|| {
            Code::NotPermitted.error(format!("Context {} has no schema ids left; use another context", quoted(context)))
        })
    }

    /// The marker that must precede the next write.
    pub fn due_marker(&self, conditions: &Conditions) -> Option<Marker> {
        let Conditions { id_epoch, metadata_offset, registered_at, now_ms, .. } = *conditions;
        let previous = self.marker.as_ref();
        let same_epoch = previous.filter(|marker| marker.id_epoch == id_epoch);
        let since_ms = match previous {
            // Evidence: a rollback needs a restart, and this process has run since the marker.
            Some(marker) if marker.id_epoch == id_epoch && registered_at <= marker.metadata_offset => return None,
            Some(marker) => marker.time_ms,
            // Evidence: this process has seen the cluster's whole history, which has no earlier id.
            None if id_epoch.is_nil() && conditions.has_run_since_formation => {
                return Some(Marker { time_ms: now_ms, metadata_offset, ..Marker::default() });
            }
            None if self.last_write_ms > 0 => self.last_write_ms,
            None => ORIGIN_MS,
        };
        let seconds = (now_ms.saturating_sub(since_ms) / 1000).clamp(0, SKIPPED_SECONDS_MAX) as i32;
        let gap = if same_epoch.is_some() { RESTART_GAP } else { SKIPPED_IDS };
        let skip = if mutation!(ReuseLostSchemaIds) { 0 } else { gap + seconds };

        let listed = previous.into_iter().flat_map(|marker| marker.highest.keys().map(String::as_str));
        let names = self.contexts.keys().map(|name| &**name).chain(listed);
        let reserved: BTreeSet<(i32, &str)> = names.map(|name| (self.reserved(name, previous), name)).collect();
        let mut descending = reserved.into_iter().rev();
        let top = descending.by_ref().take(MARKER_CONTEXTS);
        let highest = top.map(|(id, name)| (name.to_owned(), id.saturating_add(skip))).collect();
        let floor = descending.next().map_or(0, |(id, _)| id).max(previous.map_or(0, |marker| marker.floor));
        // A start with an unset clock must not make the next restart skip decades.
        let time_ms = same_epoch.filter(|_| now_ms < ORIGIN_MS).map_or(now_ms, |marker| marker.time_ms.max(now_ms));
        let foreign = same_epoch.map(|marker| Box::new(marker.foreign.as_deref().unwrap_or(marker).clone()));
        Some(Marker { id_epoch, time_ms, highest, floor: floor.saturating_add(skip), metadata_offset, foreign })
    }

    /// Like [`Self::due_marker`], with a gap above the ids of `imported`.
    pub fn import_marker(&self, imported: &Self, conditions: &Conditions) -> Option<Marker> {
        let mut marker = self.due_marker(conditions).or_else(|| self.marker.clone())?;
        for context in imported.contexts() {
            let end = imported.highest(context).saturating_add(IMPORT_GAP);
            skip_to(&mut marker, context, end);
            if let Some(foreign) = &mut marker.foreign {
                skip_to(foreign, context, end);
            }
        }
        (self.marker.as_ref() != Some(&marker)).then_some(marker)
    }

    fn entry_or_insert(&mut self, context: &Arc<str>, id: i32, digest: Digest) -> &mut Entry {
        let known = self.contexts.entry(context.clone()).or_insert_with(|| {
            self.bytes += CONTEXT_BYTES + context.len();
            Context::default()
        });
        known.entries.entry(id).or_insert_with(|| {
            self.bytes += ID_BYTES;
            Entry { pin: Pin { digest, targets: Box::default(), topic: None }, schemas: Vec::new() }
        })
    }

    pub(super) fn set_pin(&mut self, context: &str, id: i32, pin: Pin) {
        self.bytes += size_of_val(&*pin.targets);
        let entry = self.entry_or_insert(&Arc::from(context), id, pin.digest);
        let previous = std::mem::replace(&mut entry.pin, pin);
        self.bytes -= size_of_val(&*previous.targets);
    }

    /// Counts a version of `subject` that has `schema`, and returns the shared copy.
    pub(super) fn acquire(&mut self, mut schema: StoredSchema, subject: &Subject) -> Result<Arc<StoredSchema>, String> {
        if let Some((name, _)) = self.contexts.get_key_value(schema.context()) {
            schema.context = name.clone();
        }
        let entry = self.entry_or_insert(&schema.context, schema.id, schema.digest);
        let same = entry.schemas.iter_mut().find(|(old, _)| old.digest == schema.digest && old.guid == schema.guid);
        if let Some((known, versions)) = same {
            *versions += 1;
            return Ok(known.clone());
        }
        if entry.schemas.len() == SCHEMAS_PER_ID {
            return Err(format!("id {} already has {SCHEMAS_PER_ID} different schemas", schema.id));
        }
        let schema = Arc::new(schema);
        entry.schemas.reserve_exact(1);
        entry.schemas.push((schema.clone(), 1));
        if entry.pin.digest != schema.digest || entry.schemas[0].0.digest != schema.digest {
            self.conflicts.add(format!("subject {} gives id {} a second schema", subject.quoted(), schema.id));
        }
        self.contexts.entry(schema.context.clone()).or_default().by_digest.insert((schema.digest, schema.id));
        self.by_guid.insert(guid_key(&schema), schema.clone());
        self.bytes += schema.bytes();
        Ok(schema)
    }

    /// Undoes one [`Self::acquire`].
    pub(super) fn release(&mut self, schema: &Arc<StoredSchema>) {
        let context = self.contexts.get_mut(schema.context()).expect("contexts are never removed");
        let schemas = &mut context.entries.get_mut(&schema.id).expect("ids are never removed").schemas;
        let index = schemas.iter().position(|(known, _)| Arc::ptr_eq(known, schema)).expect("the schema was acquired");
        schemas[index].1 -= 1;
        if schemas[index].1 > 0 {
            return;
        }
        schemas.remove(index);
        schemas.shrink_to_fit();
        if schemas.iter().all(|(other, _)| other.digest != schema.digest) {
            context.by_digest.remove(&(schema.digest, schema.id));
        }
        self.by_guid.remove(&guid_key(schema));
        self.bytes -= schema.bytes();
    }
}
