//! Reading records. Confluent's v3 has no such thing: this is Rookery's own, in its style.

use super::super::time::rfc3339;
use super::super::{Api, Problem};
use super::resource::{List, ListMetadata, Metadata};
use super::scope::Scope;
use crate::client::{ClientError, EARLIEST, IsolationLevel, NAMED_TOPICS_VERSION_MAX, Unpacked, check, unpack_fetched};
use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use rookery_protocol::batch::{BatchError, Record};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_records))
}

const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1000;
/// As they are stored: a batch that is larger comes nevertheless, alone.
const FETCH_BYTES: i32 = 1 << 20;
/// Unpacked, of one answer.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// Records are in memory unpacked, as text, and as JSON, in which one byte may become six: so many times what other work on them takes.
const SHOWN_COST: usize = 4;

/// Selects the records to read.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Range {
    /// The offset of the first record (default: the log start offset).
    offset: Option<i64>,
    /// The maximum number of records, from 1 to 1000 (default 100).
    limit: Option<usize>,
}

/// A record.
#[derive(Serialize, ToSchema)]
struct RecordData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    topic_name: String,
    partition_id: i32,
    offset: i64,
    /// The timestamp (RFC 3339, UTC); null if the record has none.
    timestamp: Option<String>,
    headers: Vec<RecordHeaderData>,
    /// The key; null if the record has none.
    key: Option<Data>,
    /// The value; null for a tombstone.
    value: Option<Data>,
}

/// A header of a record.
#[derive(Serialize, ToSchema)]
struct RecordHeaderData {
    name: String,
    /// The header value in base64.
    value: Option<String>,
}

/// A key or value, in a form that the produce routes accept.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
struct Data {
    /// `STRING` if the bytes are valid UTF-8, otherwise `BINARY`.
    r#type: &'static str,
    /// Text for `STRING`, base64 for `BINARY`.
    data: String,
}

impl Data {
    fn of(bytes: &Bytes) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self { r#type: "STRING", data: text.to_owned() },
            Err(_) => Self { r#type: "BINARY", data: BASE64.encode(bytes) },
        }
    }
}

/// Read records from a partition (not part of Confluent's API)
///
/// Reads as `read_committed`. A page may end before `limit`, and is empty if it covers only aborted
/// records. Follow `metadata.next` to continue; it is null at the last stable offset.
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/records",
    params(Range),
    responses((status = 200, body = List<RecordData>))
)]
async fn list_records(
    State(api): State<Api>,
    scope: Scope,
    range: Result<Query<Range>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(Range { offset, limit }) = range?;
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad_request(format!("limit must be from 1 to {LIMIT_MAX}, not {limit}")));
    }
    if let Some(wrong) = offset.filter(|offset| *offset < 0) {
        return Err(Problem::bad_request(format!("offset must be 0 or more, not {wrong}")));
    }
    let (topic, number, _) = scope.partition()?;
    let topic = topic.name.clone();
    let _fetched = api.memory.take(FETCH_BYTES as usize)?;
    let (offset, fetched) = fetch(&scope, &topic, number, offset).await?;
    let end = fetched.last_stable_offset;
    let show = move |plain_bytes: usize| {
        let Unpacked { records, next_offset } =
            unpack_fetched(fetched, offset, limit, RECORD_BYTES_MAX.min(plain_bytes / SHOWN_COST))?;
        let path = format!("topics/{topic}/partitions/{number}/records");
        let this = scope.url(&path);
        let is_more = next_offset > offset && next_offset < end;
        let next = is_more.then(|| format!("{this}?offset={next_offset}&limit={limit}"));
        let data = records.into_iter().map(|record| shown(&scope, &topic, number, &path, record));
        let metadata = ListMetadata { this, next };
        Ok(Json(List { kind: "RookeryRecordList".to_owned(), metadata, data: data.collect() }).into_response())
    };
    let shown = api.unpackers.run(show, BatchError::is_beyond_limit).await;
    shown.ok_or_else(|| Problem::unavailable("this node is shutting down: use another node"))?.map_err(|error| {
        let detail = format!("cannot decode the batch at offset {offset}: {error}; try a Kafka client");
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail)
    })
}

/// What there is from an offset on, without waiting for more; and which offset that is.
async fn fetch(
    scope: &Scope,
    topic: &str,
    partition: i32,
    offset: Option<i64>,
) -> Result<(i64, PartitionData), ClientError> {
    let fetched = scope.caller.kafka().ask_leader(topic, partition, |leader| async move {
        let fetch_offset = match offset {
            Some(offset) => offset,
            None => leader.list_offset(EARLIEST).await?,
        };
        let wanted = FetchPartition { partition, fetch_offset, partition_max_bytes: FETCH_BYTES, ..Default::default() };
        let request = FetchRequest {
            max_bytes: FETCH_BYTES,
            isolation_level: IsolationLevel::ReadCommitted as i8,
            topics: vec![FetchTopic { topic: SmolStr::new(topic), partitions: vec![wanted], ..Default::default() }],
            ..Default::default()
        };
        let answer = leader.ask(&request, NAMED_TOPICS_VERSION_MAX).await?;
        check(answer.error_code, None)?;
        let found = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or_else(|| ClientError::nothing_said_of("the partition"))?;
        check(found.error_code, None)?;
        Ok((fetch_offset, found))
    });
    fetched.await
}

fn shown(scope: &Scope, topic: &str, partition: i32, path: &str, record: Record) -> RecordData {
    let offset = record.offset;
    let name = format_args!("topic={topic}/partition={partition}/record={offset}");
    let header = |header: rookery_protocol::batch::RecordHeader| RecordHeaderData {
        name: header.key.to_string(),
        value: header.value.map(|value| BASE64.encode(value)),
    };
    RecordData {
        kind: "RookeryRecord",
        metadata: scope.metadata(format_args!("{path}?offset={offset}&limit=1"), name),
        cluster_id: scope.cluster.clone(),
        topic_name: topic.to_owned(),
        partition_id: partition,
        offset,
        timestamp: (record.timestamp >= 0).then(|| rfc3339(record.timestamp)),
        headers: record.headers.into_iter().map(header).collect(),
        key: record.key.as_ref().map(Data::of),
        value: record.value.as_ref().map(Data::of),
    }
}
