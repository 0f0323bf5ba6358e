//! [`Catalog`]: a node's in-memory copy of the registry's state, and the parsing of its schemas.
//!
//! No lock of a catalog is held while a schema is parsed, and no two are held together. The state's
//! lock is not reentrant: drop its guard before calling another method of the catalog.
//!
//! Only the parse of a new schema and comparisons have a CPU deadline, and neither is cached. A
//! stored schema must work on the slowest node, so loads, lookups and imports have none. The last
//! two use [`Strictness::TextOnly`].

use crate::cache::{Cache, Entry};
use crate::error::{Code, RegistryError, Result, quoted};
use crate::state::{Digest, State, StoredSchema, digest};
use crate::subject::Subject;
use parking_lot::{Mutex, ReentrantMutex, ReentrantMutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rookery_api::SchemaReference;
use rookery_schema::limits::{REFERENCES, RESOLVED_BYTES};
use rookery_schema::{Reference, Schema, SchemaError, Strictness, interruptible};
use rookery_storage::process::CpuDeadline;
use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most references that resolving one schema may visit, counting repeated ones.
const REFERENCE_STEPS: usize = 50 * REFERENCES;
const TIME_SLICE: Duration = Duration::from_millis(200);
/// The CPU time for one parse or one comparison. A debug build is several times slower.
const CPU_TIME_MAX: Duration = Duration::from_secs(if cfg!(debug_assertions) { 10 } else { 2 });
/// One parse may use this multiple of the cache's size. The product is a quarter of the shared
/// budget.
const PARSE_CACHE_MULTIPLE: usize = 4;
/// The memory that one parse may use, however small the budget is.
const PARSE_BYTES_MIN: usize = 16 << 20;
/// Parses above this fraction of their memory limit run one at a time, whatever their tenants.
const LARGE_DIVISOR: usize = 32;
const LARGE_BYTES_MIN: usize = 1 << 20;
static LARGE_PARSE: ReentrantMutex<()> = ReentrantMutex::new(());

pub struct Catalog {
    state: RwLock<State>,
    cache: Mutex<Cache>,
    cache_bytes_max: usize,
    pub(crate) time_slice: Duration,
    pub(crate) cpu_time_max: Duration,
    /// The inputs of interrupted compatibility checks, and the number of versions that had passed.
    pub(crate) interrupted: Mutex<VecDeque<(Digest, usize)>>,
}

impl Catalog {
    pub fn new(cache_bytes_max: usize) -> Self {
        Self {
            state: RwLock::default(),
            cache: Mutex::default(),
            cache_bytes_max,
            time_slice: TIME_SLICE,
            cpu_time_max: CPU_TIME_MAX,
            interrupted: Mutex::default(),
        }
    }

    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    pub fn cache_bytes(&self) -> usize {
        self.cache.lock().bytes
    }

    pub(crate) fn generation(&self, schema: &StoredSchema) -> u64 {
        if schema.references.is_empty() { 0 } else { self.read().generation }
    }

    /// The result of [`Self::parsed`], if that needs no parsing.
    pub fn cached(&self, schema: &StoredSchema) -> Option<Result<Arc<Schema>>> {
        let generation = self.generation(schema);
        self.cache.lock().get((schema.digest, schema.id), generation)
    }

    /// Returns the parsed form of a stored schema, from the cache if possible. Blocks while it
    /// parses.
    pub fn parsed(&self, schema: &StoredSchema) -> Result<Arc<Schema>> {
        self.cached(schema).unwrap_or_else(|| {
            let generation = self.generation(schema);
            let dependencies = self.dependencies(schema);
            let _turn = dependencies.as_ref().ok().and_then(Dependencies::wait_for_turn);
            if let Some(parsed_meanwhile) = self.cached(schema) {
                return parsed_meanwhile;
            }
            let parsed = dependencies.and_then(|found| Ok(Arc::new(found.parse(schema, Strictness::Stored)?)));
            let entry = Entry::new(parsed.clone(), generation);
            let _evicted = self.cache.lock().insert((schema.digest, schema.id), entry, self.cache_bytes_max);
            parsed
        })
    }

    /// Ends `work` at the CPU deadline. `task` and `remedy` are for the error's message.
    pub(crate) fn within_deadline<T>(&self, task: &str, remedy: &str, work: impl FnOnce() -> T) -> Result<T> {
        let limit = self.cpu_time_max;
        let mut deadline = CpuDeadline::after(limit);
        interruptible(move || deadline.has_passed(), work)
            .ok_or_else(|| Code::SchemaTooLarge.error(format!("{task} takes over {limit:?} of CPU time; {remedy}")))
    }

    /// Parses a client's new schema, within the CPU deadline.
    pub(crate) fn parse(&self, schema: &StoredSchema, strictness: Strictness) -> Result<Schema> {
        let dependencies = self.dependencies(schema)?;
        let parse = || dependencies.parse(schema, strictness);
        let parsed =
            self.within_deadline("Parsing the schema", "use a smaller schema or simpler patterns", parse)??;
        // The canonical text is the one that is stored and parsed again.
        let [given, stored] = [&*schema.text, parsed.canonical()].map(|text| schema.format.parse_bytes(text));
        dependencies.check_memory(dependencies.parse_bytes - given + stored)?;
        Ok(parsed)
    }

    /// Resolves the references of a schema. Fails if parsing would take too much memory.
    pub(crate) fn dependencies(&self, schema: &StoredSchema) -> Result<Dependencies> {
        let found = Dependencies::collect(self, schema, |target| {
            self.read().resolve(target).map(|version| version.schema.clone())
        })?;
        found.check_memory(found.parse_bytes)?;
        Ok(found)
    }

    /// The digest of the canonical or normalized text, which is computed once. It bypasses the
    /// cache, so that old versions do not evict those in use.
    pub(crate) fn form(&self, schema: &StoredSchema, normalize: bool) -> Option<Digest> {
        let cell = &schema.forms[usize::from(normalize)];
        if let Some(form) = cell.get() {
            return *form;
        }
        // A missing reference may still arrive, so that failure is not remembered.
        let dependencies = self.dependencies(schema).ok()?;
        *cell.get_or_init(|| {
            let parsed = dependencies.parse(schema, Strictness::TextOnly).ok()?;
            Some(digest(text_to_store(&parsed, normalize).as_bytes()))
        })
    }
}

pub(crate) fn text_to_store(schema: &Schema, normalize: bool) -> String {
    if normalize { schema.normalized() } else { schema.canonical().to_owned() }
}

pub(crate) fn invalid_reference(reference: &SchemaReference, problem: &str) -> RegistryError {
    Code::InvalidSchema.error(format!(
        "Invalid schema: the reference {} to version {} of subject {} {problem}",
        quoted(&reference.name),
        reference.version,
        quoted(&reference.subject)
    ))
}

/// The direct and indirect references of a schema by name, each after those that it uses.
pub(crate) struct Dependencies {
    ordered: Vec<(String, Arc<StoredSchema>)>,
    /// The estimated peak of parsing the schema with them.
    parse_bytes: usize,
    bytes_max: usize,
}

impl Dependencies {
    pub fn collect(
        catalog: &Catalog,
        root: &StoredSchema,
        find: impl Fn(&(Subject, i32)) -> Option<Arc<StoredSchema>>,
    ) -> Result<Self> {
        struct Visit {
            name: String,
            schema: Arc<StoredSchema>,
            next: usize,
        }
        let mut ordered = Vec::new();
        let mut finished = BTreeSet::new();
        let mut path: Vec<Visit> = Vec::new();
        let mut root_next = 0;
        for _ in 0..REFERENCE_STEPS {
            let (parent, next) = match path.last_mut() {
                Some(visit) => (&*visit.schema, &mut visit.next),
                None => (root, &mut root_next),
            };
            let Some(reference) = parent.references.get(*next).cloned() else {
                let Some(Visit { name, schema, .. }) = path.pop() else { return Ok(Self::new(catalog, root, ordered)) };
                finished.insert((schema.digest, name.clone()));
                ordered.push((name, schema));
                continue;
            };
            *next += 1;
            let schema =
                find(&parent.target(&reference)).ok_or_else(|| invalid_reference(&reference, "is not found"))?;
            if finished.contains(&(schema.digest, reference.name.clone())) {
                continue;
            }
            if path.iter().any(|visit| visit.schema.digest == schema.digest) {
                return Err(invalid_reference(&reference, "is part of a cycle"));
            }
            if ordered.len() + path.len() == REFERENCES {
                break;
            }
            path.push(Visit { name: reference.name, schema, next: 0 });
        }
        let limits = format!("{REFERENCES} direct and indirect references, or {REFERENCE_STEPS} with repeated ones");
        Err(Code::InvalidSchema.error(format!("Invalid schema: it exceeds {limits}")))
    }

    fn new(catalog: &Catalog, root: &StoredSchema, ordered: Vec<(String, Arc<StoredSchema>)>) -> Self {
        // The parser refuses longer texts at once, so they need no scan.
        let mut text_bytes = 0;
        let referenced = ordered.iter().map(|(_, used)| &*used.text).take_while(|text| {
            text_bytes += text.len();
            text_bytes <= RESOLVED_BYTES
        });
        let parse_bytes = referenced.chain([&*root.text]).map(|text| root.format.parse_bytes(text)).sum();
        let bytes_max = catalog.cache_bytes_max.saturating_mul(PARSE_CACHE_MULTIPLE).max(PARSE_BYTES_MIN);
        Self { ordered, parse_bytes, bytes_max }
    }

    fn check_memory(&self, bytes: usize) -> Result<(), SchemaError> {
        if bytes <= self.bytes_max {
            return Ok(());
        }
        Err(SchemaError::Unsupported(format!(
            "parsing it needs up to {} MiB, and the limit is {} MiB; raise memory.budget, or use a smaller schema",
            bytes.div_ceil(1 << 20),
            self.bytes_max >> 20
        )))
    }

    fn is_large(&self, bytes: usize) -> bool {
        bytes > LARGE_BYTES_MIN.max(self.bytes_max / LARGE_DIVISOR)
    }

    fn wait_for_turn(&self) -> Option<ReentrantMutexGuard<'static, ()>> {
        self.is_large(self.parse_bytes).then(|| LARGE_PARSE.lock())
    }

    pub fn parse(&self, schema: &StoredSchema, strictness: Strictness) -> Result<Schema, SchemaError> {
        self.check_memory(self.parse_bytes)?;
        let _turn = self.wait_for_turn();
        let references: Vec<_> = self.ordered.iter().map(|(name, used)| Reference { name, text: &used.text }).collect();
        let turn_for_patterns = OnceCell::new();
        let admits = |pattern_bytes: usize| {
            if self.is_large(pattern_bytes) {
                turn_for_patterns.get_or_init(|| LARGE_PARSE.lock());
            }
            self.parse_bytes + pattern_bytes <= self.bytes_max
        };
        Schema::parse_within(schema.format, &schema.text, &references, strictness, &admits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_ordinary_schema_does_not_wait_for_a_large_parse() {
        let fields: String = (1..1000).map(|number| format!("optional int32 f{number} = {number};")).collect();
        let body = json!({ "schemaType": "PROTOBUF", "schema": format!("message M {{ {fields} }}") });
        let schema = StoredSchema::new(".", serde_json::from_value(body).unwrap()).unwrap();
        let waits = |cache_bytes| Catalog::new(cache_bytes).dependencies(&schema).unwrap().wait_for_turn().is_some();
        assert!(!waits(76 << 20), "with the default budget");
        assert!(waits(4 << 20));
    }

    #[test]
    fn the_budget_limits_a_parse() {
        let patterns: Vec<_> = (0..1000).map(|number| json!({ "pattern": format!("a{number}") })).collect();
        let large = json!({ "enum": vec![json!({ "": 0 }); 20_000] });
        for (text, cause) in [(large, "parsing it needs"), (json!({ "allOf": patterns }), "its patterns need")] {
            let body = serde_json::from_value(json!({ "schemaType": "JSON", "schema": text.to_string() })).unwrap();
            let schema = StoredSchema::new(".", body).unwrap();
            let small = Catalog::new(4 << 20);
            for error in [small.parse(&schema, Strictness::New).err(), small.parsed(&schema).err()] {
                let message = error.unwrap().message;
                assert!(message.contains("memory.budget") && message.contains(cause), "{message}");
            }
            assert!(Catalog::new(76 << 20).parsed(&schema).is_ok());
        }
    }
}
