//! `--decode`: turns keys and values that have a schema id into JSON.
//!
//! A parsed schema stays cached until the cache is full, and a failed lookup for [`RETRY_AFTER`].

use super::{fetch, qualify};
use crate::address::ClusterAddress;
use crate::exit::Failure;
use crate::http::{HttpAddress, segment};
use crate::output::say;
use rookery_api::{ContextId, DecodedData, DecodedRecord, SubjectVersion};
use rookery_base::text::escape;
use rookery_protocol::batch::Record;
use rookery_schema::wire::{Framed, Part, SchemaId};
use rookery_schema::{Format, Schema};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CACHE_BYTES: usize = 128 << 20;
/// The charge for an entry's key, and for the reason of a failure.
const ENTRY_BYTES: usize = 4 << 10;
const RETRY_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct FailedLookup {
    reason: String,
    at: Instant,
}

impl FailedLookup {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < RETRY_AFTER
    }
}

struct FoundSchema {
    schema: Schema,
    /// A version that has the schema, if it was looked up and found.
    version: Option<SubjectVersion>,
}

type Lookup = Result<Arc<FoundSchema>, FailedLookup>;

pub struct Decoder {
    http: HttpAddress,
    /// Whether to look up the subject of each id. Only JSON output shows it.
    finds_subjects: bool,
    /// Each topic's name, qualified with its context.
    prefixes: BTreeMap<String, String>,
    /// By id and the subject that selects the id's context.
    cache: BTreeMap<(SchemaId, String), Lookup>,
    cache_bytes: usize,
    /// Set if the registry was unreachable. Applies to all ids, or each of them would wait for its
    /// own timeout.
    outage: Option<FailedLookup>,
}

impl Decoder {
    pub async fn new(topics: &[String], cluster: &ClusterAddress, http: HttpAddress, finds_subjects: bool) -> Self {
        let mut client = cluster.clone().client();
        let mut prefixes = BTreeMap::new();
        for topic in topics {
            prefixes.insert(topic.clone(), qualify(&fetch::topic_context(&mut client, topic).await, topic));
        }
        Self { http, finds_subjects, prefixes, cache: BTreeMap::new(), cache_bytes: 0, outage: None }
    }

    /// The JSON or the reason for a failure; `None` without a schema id. It may block on a request.
    pub fn decode(&mut self, topic: &str, record: &Record, part: Part) -> Option<DecodedData> {
        let data = if part == Part::Key { &record.key } else { &record.value };
        let header = record.headers.iter().rfind(|header| header.key.as_str() == part.header());
        let framed = Framed::read(data.as_deref()?, header.and_then(|header| header.value.as_deref()))?;
        // Every small 64-bit integer starts like id 0.
        if matches!(framed.id, SchemaId::Number(..=0)) {
            return None;
        }
        let subject = format!("{}-{}", self.prefixes.get(topic).map_or(topic, String::as_str), part.name());
        let decoded = self.schema(framed.id, subject.clone()).map_err(|failed| failed.reason).and_then(|found| {
            let FoundSchema { schema, version } = &*found;
            let body = framed.body(schema.format()).map_err(|error| error.to_string())?;
            Ok(DecodedData {
                json: Some(schema.decode(&body.message, body.payload).map_err(|error| error.to_string())?),
                // Without a subject, a copy would silently keep this cluster's id.
                subject: Some(version.as_ref().map_or(subject, |found| found.subject.clone())),
                schema_version: version.as_ref().map(|found| found.version),
                message: (schema.format() == Format::Protobuf).then(|| schema.record_name(&body.message)).flatten(),
                ..DecodedData::default()
            })
        });
        let failure =
            |reason| DecodedData { error: Some(format!("schema {}: {reason}", framed.id)), ..Default::default() };
        Some(decoded.unwrap_or_else(failure))
    }

    fn schema(&mut self, id: SchemaId, subject: String) -> Lookup {
        let key = (id, subject);
        if let Some(cached) = self.cache.get(&key)
            && cached.as_ref().err().is_none_or(FailedLookup::is_recent)
        {
            return cached.clone();
        }
        let lookup = self.fetch(id, &key.1);
        let bytes = ENTRY_BYTES + lookup.as_ref().map_or(0, |found| found.schema.memory_bytes());
        if self.cache_bytes + bytes > CACHE_BYTES {
            self.cache.clear();
            self.cache_bytes = 0;
        }
        self.cache_bytes += bytes;
        self.cache.insert(key, lookup.clone());
        lookup
    }

    fn fetch(&mut self, id: SchemaId, subject: &str) -> Lookup {
        if let Some(outage) = self.outage.clone().filter(FailedLookup::is_recent) {
            return Err(outage);
        }
        let path = match id {
            SchemaId::Number(id) => format!("/schemas/ids/{id}?subject={}", segment(subject)),
            SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
        };
        let parsed = fetch::body(&self.http, &path).and_then(|body| fetch::parse(&self.http, &body));
        let found = parsed.map(|schema| Arc::new(FoundSchema { schema, version: self.version_of(id, subject) }));
        found.map_err(|error| {
            let failed = FailedLookup { reason: format!("{error:#}"), at: Instant::now() };
            self.outage = (Failure::of(&error) == Failure::Unreached).then(|| failed.clone());
            failed
        })
    }

    /// A version that has the schema, preferably in the topic's subject `own`.
    fn version_of(&self, id: SchemaId, own: &str) -> Option<SubjectVersion> {
        let (number, hint) = match id {
            _ if !self.finds_subjects => return None,
            SchemaId::Number(number) => (number, own.to_owned()),
            SchemaId::Guid(guid) => {
                let ids = self.http.get::<Vec<ContextId>>(&format!("/schemas/guids/{guid}/ids")).ok()?;
                ids.first().map(|first| (first.id, format!(":{}:", first.context)))?
            }
        };
        let parameters = [("subject", hint), ("deleted", "true".to_owned())];
        let versions =
            self.http.get_with::<Vec<SubjectVersion>>(&format!("/schemas/ids/{number}/versions"), &parameters);
        versions.ok()?.body.into_iter().min_by_key(|version| version.subject != own)
    }
}

/// The escaped JSON of a part that the node has decoded. Warns if the node could not.
pub fn decoded_text(record: Option<&DecodedRecord>, part: Part, position: &str) -> Option<String> {
    let data = if part == Part::Key { record?.key.as_ref()? } else { record?.value.as_ref()? };
    if let Some(reason) = &data.error {
        say(format_args!("warning: cannot decode the {} of {position}: {reason}", part.name()));
    }
    data.json.as_deref().map(|json| escape(json).into_owned())
}
