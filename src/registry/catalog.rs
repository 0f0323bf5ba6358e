//! [`Catalog`]: the shared state, and the parsing of its schemas.
//!
//! No lock of a catalog is held while a schema is parsed, and no two are held together. The state's
//! lock is not reentrant: drop its guard before calling another method of the catalog.

use crate::cache::{Cache, Entry};
use crate::error::{Code, RegistryError, Result, quoted};
use crate::state::{Digest, State, StoredSchema, digest};
use crate::subject::Subject;
use parking_lot::{Mutex, ReentrantMutex, ReentrantMutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rookery_api::SchemaReference;
use rookery_schema::limits::REFERENCES;
use rookery_schema::{Reference, Schema, SchemaError, Strictness};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The references that resolving one schema visits, counting repeated ones.
const REFERENCE_STEPS: usize = 50 * REFERENCES;
const TIME_SLICE: Duration = Duration::from_millis(200);
/// Parsing can take a hundred times the memory of the texts. Above this size, one runs at a time.
const LARGE_BYTES: usize = 64 << 10;
static LARGE_PARSE: ReentrantMutex<()> = ReentrantMutex::new(());

pub struct Catalog {
    state: RwLock<State>,
    cache: Mutex<Cache>,
    cache_bytes_max: usize,
    pub(crate) time_slice: Duration,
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

    fn generation(&self, schema: &StoredSchema) -> u64 {
        if schema.references.is_empty() { 0 } else { self.read().generation }
    }

    /// The result of [`Self::parsed`], if that needs no parsing.
    pub fn cached(&self, schema: &StoredSchema) -> Option<Result<Arc<Schema>>> {
        let generation = self.generation(schema);
        self.cache.lock().get((schema.digest, schema.id), generation)
    }

    /// Blocks while it parses.
    pub fn parsed(&self, schema: &StoredSchema) -> Result<Arc<Schema>> {
        self.cached(schema).unwrap_or_else(|| {
            let generation = self.generation(schema);
            let dependencies = self.dependencies(schema);
            let _turn = dependencies.as_ref().ok().and_then(|found| found.wait_for_turn(schema));
            if let Some(parsed_meanwhile) = self.cached(schema) {
                return parsed_meanwhile;
            }
            let parsed = dependencies.and_then(|found| Ok(Arc::new(found.parse(schema, Strictness::Stored)?)));
            let entry = Entry::new(parsed.clone(), generation);
            let _evicted = self.cache.lock().insert((schema.digest, schema.id), entry, self.cache_bytes_max);
            parsed
        })
    }

    pub(crate) fn parse(&self, schema: &StoredSchema, strictness: Strictness) -> Result<Schema> {
        Ok(self.dependencies(schema)?.parse(schema, strictness)?)
    }

    pub(crate) fn dependencies(&self, schema: &StoredSchema) -> Result<Dependencies> {
        Dependencies::collect(schema, |target| self.read().resolve(target).map(|version| version.schema.clone()))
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
            let parsed = dependencies.parse(schema, Strictness::Stored).ok()?;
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
pub(crate) struct Dependencies(Vec<(String, Arc<StoredSchema>)>);

impl Dependencies {
    pub fn collect(root: &StoredSchema, find: impl Fn(&(Subject, i32)) -> Option<Arc<StoredSchema>>) -> Result<Self> {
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
                let Some(Visit { name, schema, .. }) = path.pop() else { return Ok(Self(ordered)) };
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

    fn wait_for_turn(&self, schema: &StoredSchema) -> Option<ReentrantMutexGuard<'static, ()>> {
        let referenced: usize = self.0.iter().map(|(_, used)| used.text.len()).sum();
        (schema.text.len() + referenced > LARGE_BYTES).then(|| LARGE_PARSE.lock())
    }

    pub fn parse(&self, schema: &StoredSchema, strictness: Strictness) -> Result<Schema, SchemaError> {
        let _turn = self.wait_for_turn(schema);
        let references: Vec<_> = self.0.iter().map(|(name, used)| Reference { name, text: &used.text }).collect();
        Schema::parse(schema.format, &schema.text, &references, strictness)
    }
}
