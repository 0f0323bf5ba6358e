//! `--decode`: turns keys and values that have a schema id into JSON.
//!
//! A parsed schema stays cached until the cache is full, and a failed lookup for [`RETRY_AFTER`].

use super::{fetch, qualify};
use crate::address::ClusterAddress;
use crate::exit::Failure;
use crate::http::{HttpAddress, segment};
use crate::output::say;
use rookery_api::DecodedRecord;
use rookery_base::text::escape;
use rookery_protocol::batch::Record;
use rookery_schema::Schema;
use rookery_schema::wire::{Framed, Part, SchemaId};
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

type Lookup = Result<Arc<Schema>, FailedLookup>;

pub struct Decoder {
    http: HttpAddress,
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
    pub async fn new(topics: &[String], cluster: &ClusterAddress, http: HttpAddress) -> Self {
        let mut client = cluster.clone().client();
        let mut prefixes = BTreeMap::new();
        for topic in topics {
            prefixes.insert(topic.clone(), qualify(&fetch::topic_context(&mut client, topic).await, topic));
        }
        Self { http, prefixes, cache: BTreeMap::new(), cache_bytes: 0, outage: None }
    }

    /// The JSON or the reason for a failure; `None` without a schema id. It may block on a request.
    pub fn decode(&mut self, topic: &str, record: &Record, part: Part) -> Option<Result<String, String>> {
        let data = if part == Part::Key { &record.key } else { &record.value };
        let header = record.headers.iter().rfind(|header| header.key.as_str() == part.header());
        let framed = Framed::read(data.as_deref()?, header.and_then(|header| header.value.as_deref()))?;
        // Every small 64-bit integer starts like id 0.
        if matches!(framed.id, SchemaId::Number(..=0)) {
            return None;
        }
        let subject = format!("{}-{}", self.prefixes.get(topic).map_or(topic, String::as_str), part.name());
        let json = self.schema(framed.id, subject).map_err(|failed| failed.reason).and_then(|schema| {
            let json = framed.body(schema.format()).and_then(|body| schema.decode(&body.message, body.payload));
            json.map_err(|error| error.to_string())
        });
        Some(json.map_err(|reason| format!("schema {}: {reason}", framed.id)))
    }

    fn schema(&mut self, id: SchemaId, subject: String) -> Lookup {
        let key = (id, subject);
        if let Some(cached) = self.cache.get(&key)
            && cached.as_ref().err().is_none_or(FailedLookup::is_recent)
        {
            return cached.clone();
        }
        let lookup = self.fetch(id, &key.1);
        let bytes = ENTRY_BYTES + lookup.as_ref().map_or(0, |schema| schema.memory_bytes());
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
        parsed.map(Arc::new).map_err(|error| {
            let failed = FailedLookup { reason: format!("{error:#}"), at: Instant::now() };
            self.outage = (Failure::of(&error) == Failure::Unreached).then(|| failed.clone());
            failed
        })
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
