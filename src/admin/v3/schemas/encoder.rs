//! Encodes keys and values from JSON, with the schema id as a prefix. It works on one *round*: the
//! records of a produce request that are written together.

use super::super::writer::{EmbeddedFormat, ProduceRequest, ProduceRequestData, ProduceResponseData};
use super::{catch_up, readable_version, topic_subject, unknown};
use crate::registry::access::{authorize_version, read_subject};
use crate::{Caller, Problem};
use axum::http::StatusCode;
use rookery_api::variant_name;
use rookery_registry::{Catalog, Deleted, StoredVersion, Subject, Version, Workload};
use rookery_schema::wire::{Part, SchemaId, frame};
use rookery_schema::{Format, PayloadError};
use serde::Deserialize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use utoipa::ToSchema;

/// How much larger than its JSON a round may become. Defaults can make `{}` as large as a schema.
const GROWTH_BYTES_MAX: usize = 8 << 20;
/// The time limit of a round. A costly schema must not hold a thread that other topics need.
const ROUND_TIME_MAX: Duration = Duration::from_secs(5);

/// Derives the subject: `TOPIC-key` or `TOPIC-value`, `MESSAGE`, or `TOPIC-MESSAGE`.
#[derive(Clone, Copy, Deserialize, ToSchema)]
pub enum SubjectNameStrategy {
    #[serde(rename = "TOPIC_NAME")]
    Topic,
    #[serde(rename = "RECORD_NAME")]
    Record,
    #[serde(rename = "TOPIC_RECORD_NAME")]
    TopicRecord,
}

type Round = Vec<Result<ProduceRequest, Problem>>;

/// Sets `encoded` in each key and value that names a schema, or fails its record. Also returns the
/// bytes by which the records have grown. An error applies to the whole round.
pub async fn encode(caller: &Caller, topic: &str, mut records: Round) -> Result<(Round, usize), Problem> {
    let mut ids = Vec::new();
    for data in records.iter().flatten().flat_map(|record| record.key.iter().chain(&record.value)) {
        if data.needs_encoding() {
            ids.push(data.schema_id.filter(|_| !data.names_subject()));
        }
    }
    if ids.is_empty() {
        return Ok((records, 0));
    }
    ids.sort_unstable();
    ids.dedup();
    let registry = caller.schemas()?;
    let mut encoder = Encoder { caller: caller.clone(), topic: topic.to_owned(), growth_bytes: 0 };
    let probe = encoder.clone();
    let local = registry.local();
    // The local copy of the registry suffices only if each schema is given by an id that it has.
    let knows_all = move || local.filter(|catalog| ids.iter().all(|id| id.is_some_and(|id| probe.knows(catalog, id))));
    let catalog = match registry.compute(Workload::Records, caller.into(), knows_all).await? {
        Some(local) => Ok(local),
        None => catch_up(registry).await,
    };
    let work = move || {
        let began = Instant::now();
        for entry in &mut records {
            let Ok(record) = entry else { continue };
            if began.elapsed() > ROUND_TIME_MAX {
                let detail = "the records take too long to encode: send fewer at a time";
                *entry = Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
                continue;
            }
            let key = encoder.part(&catalog, Part::Key, record.key.as_mut());
            if let Err(problem) = key.and_then(|()| encoder.part(&catalog, Part::Value, record.value.as_mut())) {
                *entry = Err(problem);
            }
        }
        (records, encoder.growth_bytes)
    };
    Ok(registry.compute(Workload::Records, caller.into(), work).await?)
}

#[derive(Clone)]
struct Encoder {
    caller: Caller,
    topic: String,
    growth_bytes: usize,
}

impl Encoder {
    fn knows(&self, catalog: &Catalog, id: i32) -> bool {
        let default_subject = topic_subject(&self.caller, &self.topic, Part::Value);
        readable_version(&self.caller, catalog, &default_subject, SchemaId::Number(id)).is_some()
    }

    fn part(
        &mut self,
        catalog: &Result<Arc<Catalog>, Problem>,
        part: Part,
        data: Option<&mut ProduceRequestData>,
    ) -> Result<(), Problem> {
        let Some(data) = data.filter(|data| data.needs_encoding()) else { return Ok(()) };
        let Some(json) = data.data.take() else { return Ok(()) };
        if self.growth_bytes > GROWTH_BYTES_MAX {
            let detail = "the encoded records are much larger than their JSON: send fewer at a time";
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
        }
        let catalog = catalog.clone()?;
        let version = self.version(&catalog, part, data)?;
        let id = version.schema.id;
        let format = match version.schema.format {
            Format::Avro => EmbeddedFormat::Avro,
            Format::Protobuf => EmbeddedFormat::Protobuf,
            Format::Json => EmbeddedFormat::JsonSchema,
        };
        if data.r#type.is_some_and(|given| given != format) {
            return Err(invalid(part, &format!("type: schema {id} is {}", variant_name(format))));
        }
        let schema = catalog.parsed(&version.schema)?;
        let mismatch =
            |field: &str, error: PayloadError| invalid(part, &format!("{field} does not match schema {id}: {error}"));
        let message = schema.message_indexes(data.message.as_deref()).map_err(|error| mismatch("message", error))?;
        let payload = schema.encode(&message, json.get()).map_err(|error| mismatch("data", error))?;
        let bytes = frame(id, &message, &payload);
        self.growth_bytes += bytes.len().saturating_sub(json.get().len());
        let summary = ProduceResponseData {
            r#type: format,
            size: bytes.len(),
            subject: Some(version.subject.to_string()),
            schema_id: Some(id),
            schema_version: Some(version.version),
        };
        data.encoded = Some((bytes, summary));
        Ok(())
    }

    fn version(&self, catalog: &Catalog, part: Part, data: &ProduceRequestData) -> Result<StoredVersion, Problem> {
        let Self { caller, topic, .. } = self;
        let default_subject = topic_subject(caller, topic, part);
        let name =
            || data.message.as_deref().ok_or_else(|| invalid(part, "message: this strategy needs a record name"));
        let mut subject = match (&data.subject, data.subject_name_strategy) {
            (Some(subject), _) => Subject::parse_in(default_subject.context(), subject),
            (None, Some(SubjectNameStrategy::Record)) => Subject::new(default_subject.context(), name()?),
            (None, Some(SubjectNameStrategy::TopicRecord)) => {
                Subject::new(default_subject.context(), &format!("{topic}-{}", name()?))
            }
            (None, Some(SubjectNameStrategy::Topic) | None) => default_subject.clone(),
        };
        if data.names_subject() {
            subject = read_subject(caller, &catalog.read(), &subject, Deleted::Include)?.subject;
        }
        // The same id means another schema in the context in which this topic is read.
        if subject.context() != default_subject.context() {
            let detail = "subject is not in the topic's context (confluent.schema.validation.context.name)";
            return Err(invalid(part, detail));
        }
        if let Some(id) = data.schema_id.map(SchemaId::Number) {
            return match readable_version(caller, catalog, &subject, id) {
                Some(version) if !data.names_subject() || version.subject == subject => Ok(version),
                Some(_) => Err(invalid(part, &format!("schema_id: the subject has no schema {id}"))),
                None => Err(invalid(part, &format!("schema_id: {}", unknown(id)))),
            };
        }
        let state = catalog.read();
        let version = data.schema_version.filter(|number| *number != -1).map_or(Version::Latest, Version::Number);
        let found = state.version(&subject, version, Deleted::Exclude).cloned();
        if data.names_subject() {
            authorize_version(caller, &state, &subject, found.as_ref().ok())?;
        }
        found.map_err(|error| invalid(part, &format!("subject: {error}")))
    }
}

/// The error for a key or value that cannot be encoded. Always 400, because the registry's codes
/// have other meanings in the REST Proxy's API.
fn invalid(part: Part, detail: &str) -> Problem {
    Problem::bad_request(format!("{}.{detail}", part.name()))
}
