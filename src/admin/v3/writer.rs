//! Validates the JSON records of a produce request, chooses their partitions, writes them, and
//! returns their offsets. The records that are written together are a *round*.

use super::super::Problem;
use super::super::producers::{NewRecord, ProducerLease, RecordMetadata};
use super::schemas::{self, SubjectNameStrategy};
use super::scope::Scope;
use crate::extract::Prefix;
use crate::memory::{BODY_COST, Reservation};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rookery_api::{parse_rfc3339, rfc3339, variant_name};
use rookery_client::{now_ms, partition_of_key};
use rookery_raft::image::TopicImage;
use rookery_schema::wire::Part;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::fmt;
use utoipa::ToSchema;

/// The size limit of a round with several records. It is below the default `max.message.bytes`.
const ROUND_BYTES: usize = 512 << 10;
/// The most records in a round. The smallest ones are much larger in memory, and in the response.
const ROUND_RECORDS: usize = 1000;
/// The limit on headers. An empty one is ten times as large in memory as in JSON.
const HEADERS_MAX: usize = 1 << 15;

/// Whether a call of [`Writer::write`] with `records` may take another that brings it to `bytes`.
pub fn fits_round(records: usize, bytes: usize) -> bool {
    records == 0 || (bytes <= ROUND_BYTES && records < ROUND_RECORDS)
}

pub type Headers = Prefix<ProduceRequestHeader, HEADERS_MAX>;

/// A record to produce.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProduceRequest {
    /// The partition. By default it is chosen by the key's hash, or at random if there is no key.
    pub partition_id: Option<i32>,
    #[schema(value_type = Option<Vec<ProduceRequestHeader>>)]
    pub headers: Option<Headers>,
    pub key: Option<ProduceRequestData>,
    pub value: Option<ProduceRequestData>,
    /// The timestamp in RFC 3339 format (default: the current time).
    pub timestamp: Option<String>,
}

/// A header of a record.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProduceRequestHeader {
    name: String,
    /// The header value in base64.
    value: Option<String>,
}

/// A key or a value. It has a `type`, or names the registered schema that encodes it.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProduceRequestData {
    /// The format of `data`. Optional with a schema.
    pub r#type: Option<EmbeddedFormat>,
    /// Text for `STRING`, base64 for `BINARY`, or any JSON value for `JSON` (stored verbatim) and
    /// with a schema.
    #[schema(value_type = serde_json::Value)]
    pub data: Option<Box<RawValue>>,
    pub schema_id: Option<i32>,
    /// Default: by `subject_name_strategy`.
    pub subject: Option<String>,
    /// Default: `TOPIC_NAME`.
    pub subject_name_strategy: Option<SubjectNameStrategy>,
    /// The version of the subject (default: the latest).
    pub schema_version: Option<i32>,
    /// The full name of the Protobuf message (default: the first), and the record name for
    /// `subject_name_strategy`. A Rookery extension.
    pub message: Option<String>,
    /// Replaces `data` once its schema has encoded it.
    #[serde(skip)]
    pub encoded: Option<(Vec<u8>, ProduceResponseData)>,
}

impl ProduceRequestData {
    pub fn names_subject(&self) -> bool {
        self.subject.is_some() || self.subject_name_strategy.is_some() || self.schema_version.is_some()
    }

    fn names_schema(&self) -> bool {
        self.schema_id.is_some() || self.names_subject()
    }

    /// Whether a schema must encode the data. A null stays a null, so that it can be a tombstone.
    pub fn needs_encoding(&self) -> bool {
        self.names_schema() && self.data.is_some()
    }

    fn check(&self, field: &str) -> Result<(), String> {
        let is_plain =
            matches!(self.r#type, Some(EmbeddedFormat::Binary | EmbeddedFormat::Json | EmbeddedFormat::String));
        let problem = match self.r#type {
            Some(format) if is_plain && (self.names_schema() || self.message.is_some()) => {
                format!("type {} takes no schema: omit the type", variant_name(format))
            }
            _ if is_plain => return Ok(()),
            Some(format) if !self.names_schema() => format!("type {} needs schema_id or subject", variant_name(format)),
            None if !self.names_schema() => "expected type, schema_id or subject".to_owned(),
            _ if self.schema_id.is_some() && self.schema_version.is_some() => {
                "schema_id and schema_version cannot be used together".to_owned()
            }
            _ if self.subject.is_some() && self.subject_name_strategy.is_some() => {
                "subject and subject_name_strategy cannot be used together".to_owned()
            }
            _ => return Ok(()),
        };
        Err(format!("{field}: {problem}"))
    }
}

/// Refuses fields of a key or value that are missing or contradict each other.
pub fn check_formats(key: Option<&ProduceRequestData>, value: Option<&ProduceRequestData>) -> Result<(), String> {
    key.map_or(Ok(()), |key| key.check("key"))?;
    value.map_or(Ok(()), |value| value.check("value"))
}

/// The format of a key or value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum EmbeddedFormat {
    Binary,
    Json,
    String,
    Avro,
    JsonSchema,
    Protobuf,
}

/// The position and size of a produced record.
#[derive(Serialize, ToSchema)]
pub struct WrittenRecord {
    cluster_id: String,
    topic_name: String,
    pub partition_id: i32,
    pub offset: i64,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<ProduceResponseData>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ProduceResponseData>,
}

/// The format of a key or value, and its size in bytes.
#[derive(Serialize, ToSchema)]
pub struct ProduceResponseData {
    pub r#type: EmbeddedFormat,
    pub size: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_version: Option<i32>,
}

/// Writes records for one HTTP request.
pub struct Writer {
    scope: Scope,
    producer: ProducerLease,
}

impl Writer {
    /// A writer for the topic that the path names.
    pub fn new(scope: Scope) -> Self {
        Self { producer: scope.caller.producer(), scope }
    }

    /// Writes records and returns one result per record, in input order. Records that could not be
    /// parsed keep their errors. `memory` covers the request, and grows if encoding enlarges the
    /// records.
    pub async fn write(
        &mut self,
        records: Vec<Result<ProduceRequest, Problem>>,
        memory: &mut Reservation,
    ) -> Vec<Result<WrittenRecord, Problem>> {
        // During a stream, the credentials may expire and the topic may change.
        self.scope.refresh();
        let topic = match self.scope.caller.check_login().and_then(|()| self.scope.topic()) {
            Ok(topic) => topic.clone(),
            Err(problem) => return records.iter().map(|_| Err(problem.clone())).collect(),
        };
        let held_before = memory.bytes();
        let count = records.len();
        let encoded = schemas::encode(&self.scope.caller, &topic.name, records).await;
        let records = match encoded
            .and_then(|(records, growth)| memory.grow_to(held_before + growth * BODY_COST).map(|()| records))
        {
            Ok(records) => records,
            Err(problem) => return (0..count).map(|_| Err(problem.clone())).collect(),
        };
        // Records without partition and key stay together: one batch instead of many.
        let keyless_partition = any_partition(&topic);
        let (mut summaries, mut new, mut problems) = (Vec::new(), Vec::new(), Vec::new());
        for record in records {
            match record.and_then(|record| validate(record, &topic, keyless_partition)) {
                Ok(ValidRecord { partition, record, key, value }) => {
                    summaries.push((key, value));
                    new.push((partition, record));
                    problems.push(None);
                }
                Err(problem) => problems.push(Some(problem)),
            }
        }
        let mut written = self.producer.write(&topic, &new).await.into_iter().zip(new.iter().zip(summaries));
        memory.keep(held_before);
        let result_of = |problem: Option<Problem>| {
            let (result, ((partition, _), (key, value))) = match problem {
                Some(problem) => return Err(problem),
                None => written.next().expect("there is a result for each record"),
            };
            let RecordMetadata { offset, timestamp } = result?;
            Ok(WrittenRecord {
                cluster_id: self.scope.cluster.clone(),
                topic_name: topic.name.to_string(),
                partition_id: *partition,
                offset,
                timestamp: rfc3339(timestamp),
                key,
                value,
            })
        };
        problems.into_iter().map(result_of).collect()
    }
}

/// A validated record, and the summaries of its key and value for the response.
struct ValidRecord {
    partition: i32,
    record: NewRecord,
    key: Option<ProduceResponseData>,
    value: Option<ProduceResponseData>,
}

fn validate(mut request: ProduceRequest, topic: &TopicImage, keyless_partition: i32) -> Result<ValidRecord, Problem> {
    // Readers would prefer an id in a header to the prefix that encoding has added.
    for (part, data) in [(Part::Key, &request.key), (Part::Value, &request.value)] {
        if let (Some(headers), Some(ProduceRequestData { encoded: Some(_), .. })) = (&mut request.headers, data) {
            headers.items.retain(|header| header.name != part.header());
        }
    }
    let Content { bytes: key, summary: key_summary } = content("key", request.key)?;
    let Content { bytes: value, summary: value_summary } = content("value", request.value)?;
    let count = u32::try_from(topic.partitions.len()).expect("partition numbers are i32");
    let partition = match (request.partition_id, &key) {
        (Some(number), _) if topic.partition(number).is_none() => {
            let detail =
                format!("partition_id: topic `{}` has no partition {number} (partition count: {count})", topic.name);
            return Err(Problem::unknown_partition(detail));
        }
        (Some(number), _) => number,
        (None, Some(key)) => partition_of_key(key, count).cast_signed(),
        (None, None) => keyless_partition,
    };
    let timestamp = match &request.timestamp {
        None => now_ms(),
        Some(text) => parse_rfc3339(text).filter(|ms| *ms >= 0).ok_or_else(|| {
            Problem::bad_request(format!(
                "timestamp: expected an RFC 3339 time such as 2026-03-01T14:02:11Z, not `{text}`"
            ))
        })?,
    };
    let header = |header: ProduceRequestHeader| match header.value.map(|value| BASE64.decode(value)).transpose() {
        Ok(value) => Ok((header.name, value)),
        Err(error) => Err(Problem::bad_request(format!("headers: `{}` is not valid base64: {error}", header.name))),
    };
    if request.headers.as_ref().is_some_and(|headers| headers.total > HEADERS_MAX) {
        return Err(Problem::bad_request(format!("headers: a record may have at most {HEADERS_MAX}")));
    }
    let headers =
        request.headers.into_iter().flat_map(|headers| headers.items).map(header).collect::<Result<_, _>>()?;
    Ok(ValidRecord {
        partition,
        record: NewRecord { timestamp, key, value, headers },
        key: key_summary,
        value: value_summary,
    })
}

/// A key or value as it is stored, and as the response describes it.
#[derive(Default)]
struct Content {
    bytes: Option<Vec<u8>>,
    summary: Option<ProduceResponseData>,
}

fn content(field: &str, data: Option<ProduceRequestData>) -> Result<Content, Problem> {
    Ok(match data {
        Some(ProduceRequestData { encoded: Some((bytes, summary)), .. }) => {
            Content { bytes: Some(bytes), summary: Some(summary) }
        }
        Some(ProduceRequestData { r#type: Some(r#type), data, .. }) => {
            let bytes = data.map(|data| r#type.decode(format_args!("{field}.data"), &data)).transpose()?;
            let size = bytes.as_ref().map_or(0, Vec::len);
            let summary = ProduceResponseData { r#type, size, subject: None, schema_id: None, schema_version: None };
            Content { bytes, summary: Some(summary) }
        }
        _ => Content::default(),
    })
}

impl EmbeddedFormat {
    /// The bytes to store for `data`. An error names `field`.
    pub fn decode(self, field: fmt::Arguments<'_>, data: &RawValue) -> Result<Vec<u8>, Problem> {
        let text = || {
            let expected = || Problem::bad_request(format!("{field}: {self:?} needs a string"));
            serde_json::from_str::<String>(data.get()).map_err(|_| expected())
        };
        match self {
            Self::Json => Ok(data.get().as_bytes().to_vec()),
            Self::String => text().map(String::into_bytes),
            Self::Avro | Self::JsonSchema | Self::Protobuf => {
                Err(Problem::bad_request(format!("{field} needs a schema")))
            }
            Self::Binary => BASE64
                .decode(text()?)
                .map_err(|error| Problem::bad_request(format!("{field} is not valid base64: {error}"))),
        }
    }
}

/// A random partition that has a leader, or 0 if none has.
fn any_partition(topic: &TopicImage) -> i32 {
    let with_leader: Vec<i32> = topic.iter().filter(|(_, p)| p.has_leader()).map(|(number, _)| number).collect();
    with_leader.get(rand::random_range(0..with_leader.len().max(1))).copied().unwrap_or(0)
}
