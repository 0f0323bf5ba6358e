//! The fixture for the schema registry's tests: it decides requests and replays an in-memory log.
//!
//! Terms that the tests use:
//! - The *catalog* is the in-memory state that results from replaying the log.
//! - A *pin* is a record, written before a hard deletion, that keeps an id bound to its schema.
//! - A *marker* is the first write in an id epoch. It skips the ids that may have been lost.
//! - The *reserve* is the last eighth of `schema.registry.max.bytes`.

mod behaviour;
mod deadline;
mod foreign;
mod memory;
mod model;

use crate::{Catalog, Change, Code, Conditions, Deleted, Mode, Outcome, Record, Subject, Version};
use rookery_api::{SchemaBody, SchemaReference};
use serde_json::{Value, json};
use uuid::Uuid;

struct Fixture {
    catalog: Catalog,
    log: Vec<Record>,
    conditions: Conditions,
}

const START_MS: i64 = 1_800_000_000_000;
const CACHE_BYTES: usize = 64 << 10;

fn apply(catalog: &Catalog, record: &Record) {
    catalog.write().apply(Some(&record.key[..]), record.value.as_deref(), START_MS);
}

fn replay(log: &[Record]) -> Catalog {
    let mut catalog = Catalog::new(CACHE_BYTES);
    catalog.time_slice = std::time::Duration::from_secs(3600);
    log.iter().for_each(|record| apply(&catalog, record));
    catalog
}

/// Removes what `chooses` selects among superseded records, and among tombstones that may expire
/// and have no earlier value left.
fn compact(log: &[Record], may_expire: bool, mut chooses: impl FnMut() -> bool) -> Vec<Record> {
    let mut kept: Vec<Record> = Vec::new();
    for (index, record) in log.iter().enumerate() {
        let has_key = |others: &[Record]| others.iter().any(|other| other.key == record.key);
        let is_removable = has_key(&log[index + 1..]) || (may_expire && record.value.is_none() && !has_key(&kept));
        if !(is_removable && chooses()) {
            kept.push(record.clone());
        }
    }
    kept
}

fn text(schema: &str) -> SchemaBody {
    SchemaBody { schema: schema.to_owned(), ..SchemaBody::default() }
}

/// Distinct, compatible schemas, which are not in canonical form.
fn avro(number: i32) -> SchemaBody {
    text(&format!(r#"{{ "type": "record", "name": "R", "doc": "{number}", "fields": [] }}"#))
}

fn referencing(subject: &str, version: i32) -> SchemaBody {
    let references = vec![SchemaReference { name: "R".to_owned(), subject: subject.to_owned(), version }];
    SchemaBody { references, ..text(r#"{"type":"record","name":"Outer","fields":[{"name":"r","type":"R"}]}"#) }
}

/// Returns `body` with its subject, version and id set.
fn entry(subject: &str, version: i32, id: i32, body: SchemaBody) -> SchemaBody {
    SchemaBody { subject: Some(subject.to_owned()), version: Some(version), id: Some(id), ..body }
}

fn registration(subject: &str, body: SchemaBody) -> Change {
    Change::Register { subject: Subject::parse(subject), schema: Box::new(body), normalize: false }
}

impl Fixture {
    fn new() -> Self {
        let conditions = Conditions {
            id_epoch: Uuid::nil(),
            metadata_offset: 0,
            registered_at: 0,
            has_run_since_formation: true,
            now_ms: START_MS,
            bytes_max: usize::MAX,
            has_topic: true,
        };
        Self { catalog: replay(&[]), log: Vec::new(), conditions }
    }

    fn append(&mut self, record: Record) {
        apply(&self.catalog, &record);
        self.log.push(record);
    }

    fn load(&mut self, log: Vec<Record>) {
        self.catalog = replay(&log);
        self.log = log;
    }

    fn compact_and_restart(&mut self) {
        self.load(compact(&self.log, true, || true));
    }

    fn change(&mut self, change: Change) -> Result<Outcome, Code> {
        let (records, outcome) = self.catalog.decide(&change, &self.conditions).map_err(|error| error.code)?;
        records.into_iter().for_each(|record| self.append(record));
        Ok(outcome)
    }

    /// Returns the id and the version.
    fn register(&mut self, subject: &str, body: SchemaBody) -> Result<(i32, i32), Code> {
        let Outcome::Registered(body) = self.change(registration(subject, body))? else { panic!("wrong outcome") };
        Ok((body.id.unwrap(), body.version.unwrap()))
    }

    fn import(&mut self, schemas: &[SchemaBody]) -> Result<(), Code> {
        self.change(Change::Import { schemas: schemas.to_vec(), settings: Vec::new() }).map(drop)
    }

    fn delete(&mut self, subject: &str, permanent: bool) -> Result<(), Code> {
        self.change(Change::DeleteSubject { subject: Subject::parse(subject), permanent }).map(drop)
    }

    /// Soft-deletes and then hard-deletes `subject`.
    fn purge(&mut self, subject: &str) {
        self.delete(subject, false).unwrap();
        self.delete(subject, true).unwrap();
    }

    fn configure(&mut self, scope: &str, config: Value) {
        let config = serde_json::from_value(config).unwrap();
        self.change(Change::SetConfig { scope: Subject::parse(scope), config }).unwrap();
    }

    fn set_mode(&mut self, scope: &str, mode: Mode, force: bool) -> Result<(), Code> {
        self.change(Change::SetMode { scope: Subject::parse(scope), mode, force }).map(drop)
    }

    fn by_id(&self, id: i32, hint: &str) -> Option<SchemaBody> {
        self.catalog.read().find_schema(id, Some(&Subject::parse(hint))).ok().map(|schema| schema.body())
    }
}
