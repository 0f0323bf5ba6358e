//! The produce and topic listing routes of the REST Proxy's API v2, on the writer of v3.
//!
//! Log shippers check only the HTTP status. So, unlike in Confluent's proxy, 200 means that a retry
//! would not help: each record is written, or the topic refuses it for its content. A malformed
//! request writes nothing.

use super::scope::Scope;
use super::writer::{self, EmbeddedFormat, ProduceRequest, ProduceRequestData, Writer};
use crate::blocking::off_runtime;
use crate::body::WholeBody;
use crate::guard::media_type;
use crate::memory::{BODY_COST, Reservation};
use crate::previews::words::counted;
use crate::routing::routes;
use crate::{Api, Problem, named};
use axum::Json;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use rookery_protocol::topics::is_internal;
use rookery_raft::record::AclOperation;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_topics_v2))
        .routes(routes!(produce_to_topic_v2))
        .routes(routes!(produce_to_partition_v2))
}

const RECORDS_MAX: usize = 100_000;
/// Bytes of memory for a parsed record and its result, beyond its key and value.
const RECORD_COST: usize = 192;
/// Bounds the error messages of one response.
const REFUSED_MAX: usize = 1000;
/// Confluent's code for a Kafka error that is not retriable.
const NOT_RETRIABLE: u32 = 50002;
/// Fluent Bit treats a response above 4 KiB as a failure, and sends all its records again.
const FLUENT_BIT_OFFSETS_MAX: usize = 5;

/// Records to produce.
#[derive(Deserialize, ToSchema)]
struct V2ProduceRequest {
    /// From 1 to 100,000 records.
    records: Vec<V2Record>,
}

/// Counts the records of a request without allocating them.
#[derive(Deserialize)]
struct RecordCount {
    records: Vec<IgnoredAny>,
}

/// A record. Its key and value are any JSON, or base64 in the binary format.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct V2Record {
    #[schema(value_type = serde_json::Value, required = false)]
    key: Option<Box<RawValue>>,
    #[schema(value_type = serde_json::Value, required = false)]
    value: Option<Box<RawValue>>,
    /// By default it is chosen by the key's hash, or at random if there is no key.
    partition: Option<i32>,
}

/// The result for each record, in request order.
#[derive(Default, Serialize, ToSchema)]
struct V2ProduceResponse {
    offsets: Vec<V2Offset>,
    /// Always null.
    key_schema_id: Option<i32>,
    /// Always null.
    value_schema_id: Option<i32>,
}

/// The position of a written record, or why the topic refused it.
#[derive(Default, Serialize, ToSchema)]
struct V2Offset {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<u32>,
    error: Option<String>,
}

/// List the names of topics (API v2)
#[utoipa::path(get, path = "/topics", responses((status = 200, body = Vec<String>)))]
async fn list_topics_v2(scope: Scope, headers: HeaderMap) -> Response {
    let topics = scope.topics_from("", AclOperation::Describe).filter(|topic| !is_internal(&topic.name));
    let names: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
    ([(header::CONTENT_TYPE, response_type(&headers))], Json(names)).into_response()
}

/// Produce records (API v2)
///
/// The content type selects the format: `application/vnd.kafka.json.v2+json` (or
/// `application/json`), or `application/vnd.kafka.binary.v2+json`. Check each `error_code`. The
/// topic must exist. JSON keys are stored without whitespace and optional escapes, and values as
/// written.
///
/// A malformed request gets 4xx and writes nothing. If the topic refuses some records, the status
/// is 200 and their `offsets` have an `error`; it is 4xx if the topic refuses all of them, or
/// 1,000. An unavailable partition causes 503 and a quota 429, where Confluent's proxy can return
/// 200, and a retry then duplicates the records that were written.
///
/// Fluent Bit sends its records again if a response exceeds 4 KiB, so its `User-Agent` gets only
/// five `offsets`, errors first. It does not report those errors. This follows its source code; the
/// program itself is not tested.
#[utoipa::path(
    post,
    path = "/topics/{topic_name}",
    request_body = V2ProduceRequest,
    responses((status = 200, body = V2ProduceResponse))
)]
async fn produce_to_topic_v2(scope: Scope, headers: HeaderMap, body: WholeBody) -> Result<Response, Problem> {
    let format = format_of(&headers)?;
    let target = scope.clone();
    let (records, mut memory) = off_runtime(move || parse(&target, format, body)).await??;
    let mut offsets = write(Writer::new(scope), format, records, &mut memory).await?;
    if headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Fluent-Bit")) {
        offsets.sort_by_key(|offset| offset.error.is_none());
        offsets.truncate(FLUENT_BIT_OFFSETS_MAX);
    }
    let response = V2ProduceResponse { offsets, ..Default::default() };
    let json = serde_json::to_vec(&response).expect("it holds only text and numbers");
    Ok(([(header::CONTENT_TYPE, response_type(&headers))], memory.into_body(json)).into_response())
}

/// Produce records to one partition (API v2)
#[utoipa::path(
    post,
    path = "/topics/{topic_name}/partitions/{partition_id}",
    request_body = V2ProduceRequest,
    responses((status = 200, body = V2ProduceResponse))
)]
async fn produce_to_partition_v2(scope: Scope, headers: HeaderMap, body: WholeBody) -> Result<Response, Problem> {
    produce_to_topic_v2(scope, headers, body).await
}

fn format_of(headers: &HeaderMap) -> Result<EmbeddedFormat, Problem> {
    match media_type(headers).as_str() {
        "application/vnd.kafka.json.v2+json" | "application/json" => Ok(EmbeddedFormat::Json),
        "application/vnd.kafka.binary.v2+json" => Ok(EmbeddedFormat::Binary),
        _ => Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "content-type must be application/vnd.kafka.json.v2+json or application/vnd.kafka.binary.v2+json; \
             to produce with a schema, use API v3",
        )),
    }
}

fn response_type(headers: &HeaderMap) -> &'static str {
    match headers.get(header::ACCEPT).is_some_and(|accepted| accepted == "application/json") {
        true => "application/json",
        false => "application/vnd.kafka.v2+json",
    }
}

/// Returns the validated records, and the memory for them and their results.
fn parse(scope: &Scope, format: EmbeddedFormat, body: WholeBody) -> Result<(Vec<V2Record>, Reservation), Problem> {
    let WholeBody { bytes, mut memory } = body;
    // API v2 has separate codes for an unknown topic and an unknown partition.
    let topic = scope.topic().map_err(|problem| Problem { error_code: 40401, ..problem })?;
    let count = Json::<RecordCount>::from_bytes(&bytes)?.records.len();
    if !(1..=RECORDS_MAX).contains(&count) {
        let detail = format!("records: expected 1 to {RECORDS_MAX}, not {count}");
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
    }
    memory.grow_to(bytes.len() * BODY_COST + count * RECORD_COST)?;
    let mut records = Json::<V2ProduceRequest>::from_bytes(&bytes)?.0.records;
    drop(bytes);
    let in_path = scope.has("partition_id").then(|| scope.number("partition_id")).transpose()?;
    for (index, record) in records.iter_mut().enumerate() {
        record.partition = record.partition.or(in_path);
        if let Some(partition) = record.partition {
            named::partition(topic, partition).map_err(|problem| Problem { error_code: 40402, ..problem })?;
        }
        if matches!(format, EmbeddedFormat::Json) {
            record.key = record.key.take().map(|key| compact(key.get()).unwrap_or(key));
            continue;
        }
        for (field, data) in [("key", &record.key), ("value", &record.value)] {
            if let Some(data) = data {
                format.decode(format_args!("records[{index}].{field}"), data)?;
            }
        }
    }
    Ok((records, memory))
}

/// Removes whitespace and optional escapes. Confluent's proxy serializes a key again, so the way
/// a client formats it does not change its partition. `None` for a string that is not Unicode.
fn compact(mut json: &str) -> Option<Box<RawValue>> {
    let mut compact = String::with_capacity(json.len());
    while let Some(quote) = json.find('"') {
        compact.extend(json[..quote].split_ascii_whitespace());
        let mut strings = serde_json::Deserializer::from_str(&json[quote..]).into_iter::<String>();
        compact.push_str(&serde_json::to_string(&strings.next()?.ok()?).ok()?);
        json = &json[quote + strings.byte_offset()..];
    }
    compact.extend(json.split_ascii_whitespace());
    RawValue::from_string(compact).ok()
}

impl V2Record {
    fn json_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(|data| data.get().len()).sum()
    }

    fn into_v3(self, format: EmbeddedFormat) -> ProduceRequest {
        let [key, value] = [self.key, self.value]
            .map(|data| Some(ProduceRequestData { r#type: Some(format), data, ..Default::default() }));
        ProduceRequest { partition_id: self.partition, headers: None, key, value, timestamp: None }
    }
}

/// Writes the records in rounds of limited size. Stops after the first round with a failure that is
/// not the fault of a record.
async fn write(
    mut writer: Writer,
    format: EmbeddedFormat,
    records: Vec<V2Record>,
    memory: &mut Reservation,
) -> Result<Vec<V2Offset>, Problem> {
    let total = records.len();
    let mut offsets = Vec::with_capacity(total);
    let mut refused = 0;
    let mut records = records.into_iter().peekable();
    while records.peek().is_some() {
        let mut round = Vec::new();
        let mut bytes = 0;
        while let Some(record) = records.next_if(|next| writer::fits_round(round.len(), bytes + next.json_bytes())) {
            bytes += record.json_bytes();
            round.push(Ok(record.into_v3(format)));
        }
        let mut failure = None;
        for result in writer.write(round, memory).await {
            let mut entry = V2Offset::default();
            match result {
                Ok(written) => {
                    entry.partition = Some(written.partition_id);
                    entry.offset = Some(written.offset);
                }
                Err(problem) => {
                    refused += 1;
                    entry.error_code = Some(NOT_RETRIABLE);
                    entry.error = Some(problem.message.clone());
                    // Refused records fail the request only if all are refused, or too many.
                    if !is_refused_for_content(&problem) || refused == total.min(REFUSED_MAX) {
                        failure.get_or_insert(problem);
                    }
                }
            }
            offsets.push(entry);
        }
        if let Some(problem) = failure {
            let note = format!("{} of {} acknowledged", offsets.len() - refused, counted(total, "record"));
            return Err(problem.with_note(&note));
        }
    }
    Ok(offsets)
}

fn is_refused_for_content(problem: &Problem) -> bool {
    crate::producers::RECORD_ERRORS.into_iter().any(|error| problem.is(error))
}
