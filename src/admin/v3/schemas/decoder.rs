//! Decodes records to JSON.
//!
//! A *pass* decodes some records on a blocking thread, with the node's copy of the schema registry
//! (its *catalog*). If it misses a schema, the request catches up with the registry and repeats the
//! pass. It catches up at most once, and never for records without a schema id.

use super::{catch_up, readable_version, topic_subject, unknown};
use crate::{Caller, Problem};
use bytes::Bytes;
use rookery_api::{DecodedData, DecodedRecord};
use rookery_protocol::batch::{Record, RecordRef};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_registry::{Catalog, Registry, StoredVersion, Workload};
use rookery_schema::wire::{Framed, Part, SchemaId};
use rookery_schema::{Format, Schema};
use rookery_share::rpc::OwnedRecord;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use utoipa::IntoParams;

/// A page ends with the record whose JSON exceeds this size, or this time.
const PAGE_BYTES_MAX: usize = 4 << 20;
const PAGE_TIME_MAX: Duration = Duration::from_secs(2);
/// The lookups that a pass keeps. Their schemas may have left the catalog's bounded cache.
const LOOKUPS_MAX: usize = 16;

/// Requests decoding.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Decode {
    /// Adds `decoded` to records that have a schema id (default false).
    pub decode: Option<bool>,
}

type Decoded = Option<Box<DecodedRecord>>;

/// What decoding needs of a record.
pub struct Encoded {
    /// Selects the context.
    topic: Arc<str>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    key_header: Option<Bytes>,
    value_header: Option<Bytes>,
}

impl Encoded {
    pub fn of(topic: &str, record: &Record) -> Self {
        let [key_header, value_header] = [Part::Key, Part::Value]
            .map(|part| record.headers.iter().rfind(|header| header.key == part.header())?.value.clone());
        Self { topic: topic.into(), key: record.key.clone(), value: record.value.clone(), key_header, value_header }
    }

    pub fn of_received(topic: &str, record: &OwnedRecord) -> Self {
        let [key_header, value_header] = [Part::Key, Part::Value]
            .map(|part| record.headers.iter().rfind(|(name, _)| *name == part.header())?.1.clone());
        Self { topic: topic.into(), key: record.key.clone(), value: record.value.clone(), key_header, value_header }
    }

    fn framed(&self, part: Part) -> Option<Framed<'_>> {
        match part {
            Part::Key => Framed::read(self.key.as_deref()?, self.key_header.as_deref()),
            Part::Value => Framed::read(self.value.as_deref()?, self.value_header.as_deref()),
        }
    }
}

/// Decodes for one request.
pub struct Decoder {
    caller: Caller,
    registry: Arc<Registry>,
    current: OnceCell<Result<Arc<Catalog>, Problem>>,
    has_missed: AtomicBool,
}

impl Decoder {
    /// `None` unless `decode` is set and the cluster has a registry.
    pub fn new(caller: &Caller, decode: Option<bool>) -> Option<Arc<Self>> {
        if decode != Some(true) || caller.image().topics.by_name(SCHEMAS_TOPIC).is_none() {
            return None;
        }
        let registry = caller.schemas().ok()?.clone();
        Some(Arc::new(Self { caller: caller.clone(), registry, current: OnceCell::new(), has_missed: false.into() }))
    }

    /// Runs `work` once, or twice if the local catalog lacks a schema.
    pub async fn run<T, F: Future<Output = T>>(self: &Arc<Self>, work: impl Fn(DecodingPass) -> F) -> T {
        let pass = || DecodingPass { decoder: self.clone(), lookups: Vec::new() };
        let was_current = self.current.initialized();
        let result = work(pass()).await;
        if was_current || !self.has_missed.load(Relaxed) {
            return result;
        }
        drop(result);
        self.current.get_or_init(|| catch_up(&self.registry)).await;
        work(pass()).await
    }

    /// The results for the first `records` that fit a page, and for at least one.
    pub async fn page(
        self: &Arc<Self>,
        records: Arc<[Encoded]>,
        truncate_bytes: usize,
    ) -> Result<Vec<Decoded>, Problem> {
        if records.iter().all(|record| record.framed(Part::Key).is_none() && record.framed(Part::Value).is_none()) {
            return Ok(records.iter().map(|_| None).collect());
        }
        let work = |pass: DecodingPass| {
            let records = records.clone();
            self.registry.compute(Workload::Records, (&self.caller).into(), move || pass.page(&records, truncate_bytes))
        };
        Ok(self.run(work).await?)
    }
}

struct Lookup {
    topic: String,
    part: Part,
    id: SchemaId,
    found: Option<(StoredVersion, Result<Arc<Schema>, String>)>,
}

/// One pass over some records. Its methods block.
pub struct DecodingPass {
    decoder: Arc<Decoder>,
    /// The newest first.
    lookups: Vec<Lookup>,
}

impl DecodingPass {
    pub fn record(&mut self, topic: &str, record: RecordRef<'_>) -> Decoded {
        both_parts(|part| {
            let data = if part == Part::Key { record.key } else { record.value };
            let header = record.headers.filter(|(name, _)| *name == part.header()).last();
            self.part(topic, part, Framed::read(data?, header.and_then(|(_, value)| value))?)
        })
    }

    fn page(mut self, records: &[Encoded], truncate_bytes: usize) -> Vec<Decoded> {
        let started = Instant::now();
        let mut page = Vec::new();
        let mut bytes = 0;
        for record in records {
            let mut decoded = both_parts(|part| self.part(&record.topic, part, record.framed(part)?));
            truncate(&mut decoded, truncate_bytes);
            bytes += decoded_bytes(&decoded);
            page.push(decoded);
            if bytes >= PAGE_BYTES_MAX || started.elapsed() >= PAGE_TIME_MAX {
                break;
            }
        }
        page
    }

    fn part(&mut self, topic: &str, part: Part, framed: Framed<'_>) -> Option<DecodedData> {
        let Some((version, schema)) = &self.look_up(topic, part, framed.id).found else {
            // Small binary numbers would otherwise make every page wait for the registry.
            if is_plausible(framed.id) {
                self.decoder.has_missed.store(true, Relaxed);
            }
            return match self.decoder.current.get() {
                Some(Err(problem)) => failure(framed.id, problem.detail.clone(), true),
                _ => failure(framed.id, unknown(framed.id), false),
            };
        };
        let format = version.schema.format;
        let mut data = DecodedData {
            schema_id: Some(version.schema.id),
            schema_type: Some(format.name().to_owned()),
            subject: Some(version.subject.to_string()),
            schema_version: Some(version.version),
            ..DecodedData::default()
        };
        let json = schema.clone().and_then(|schema| {
            let body = framed.body(format).map_err(|error| error.to_string())?;
            if format == Format::Protobuf {
                data.message = schema.record_name(&body.message);
            }
            schema.decode(&body.message, body.payload).map_err(|error| error.to_string())
        });
        Some(match json {
            Ok(json) => DecodedData { size: Some(json.len()), json: Some(json), ..data },
            Err(error) => DecodedData { error: Some(error), ..data },
        })
    }

    fn look_up(&mut self, topic: &str, part: Part, id: SchemaId) -> &Lookup {
        let is_same = |known: &Lookup| known.id == id && known.part == part && known.topic == topic;
        if let Some(index) = self.lookups.iter().position(is_same) {
            return &self.lookups[index];
        }
        let Decoder { caller, registry, current, .. } = &*self.decoder;
        let catalog = current.get().and_then(|result| result.as_ref().ok().cloned()).or_else(|| registry.local());
        let found = catalog.and_then(|catalog| {
            let version = readable_version(caller, &catalog, &topic_subject(caller, topic, part), id)?;
            let schema = catalog.parsed(&version.schema).map_err(|error| error.message);
            Some((version, schema))
        });
        self.lookups.truncate(LOOKUPS_MAX - 1);
        self.lookups.insert(0, Lookup { topic: topic.to_owned(), part, id, found });
        &self.lookups[0]
    }
}

fn both_parts(decode: impl FnMut(Part) -> Option<DecodedData>) -> Decoded {
    let [key, value] = [Part::Key, Part::Value].map(decode);
    (key.is_some() || value.is_some()).then(|| Box::new(DecodedRecord { key, value }))
}

/// Whether `id` can be a schema's. A 64-bit number below 2^24 reads as id 0, which no registry
/// assigns.
fn is_plausible(id: SchemaId) -> bool {
    !matches!(id, SchemaId::Number(..=0))
}

fn failure(id: SchemaId, error: String, is_retriable: bool) -> Option<DecodedData> {
    let schema_id = if let SchemaId::Number(number) = id { Some(number) } else { None };
    is_plausible(id).then(|| DecodedData { schema_id, error: Some(error), is_retriable, ..DecodedData::default() })
}

/// A retriable error, for a record that must be returned although no pass has decoded it.
pub fn temporary_failure(record: &Encoded, reason: &str) -> Decoded {
    both_parts(|part| failure(record.framed(part)?.id, reason.to_owned(), true))
}

pub fn truncate(decoded: &mut Decoded, bytes: usize) {
    let Some(DecodedRecord { key, value }) = decoded.as_deref_mut() else { return };
    for json in key.iter_mut().chain(value).filter_map(|data| data.json.as_mut()) {
        json.truncate(json.floor_char_boundary(bytes));
        json.shrink_to_fit();
    }
}

/// The size in memory. In a response it at most doubles, because JSON has no control characters.
pub fn decoded_bytes(decoded: &Decoded) -> usize {
    let Some(record) = decoded else { return 0 };
    let texts = record.parts().flat_map(|data| [&data.json, &data.error, &data.subject, &data.message]);
    size_of::<DecodedRecord>() + texts.flatten().map(String::len).sum::<usize>()
}
