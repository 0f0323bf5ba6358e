//! Reads, searches and deletes records. These routes are Rookery's additions to Confluent's API.

mod delete;
mod download;
mod partitions;
mod search;

use super::super::record_reader::{
    FETCH_BYTES, PartitionFetch, SHOWN_COST, decode_page, decoded, fetch, record_escape_bytes,
};
use super::super::{Api, Problem};
use super::resource::{List, ListMetadata, Metadata};
use super::schemas::{Decoder, Encoded, decoded_bytes};
use super::scope::Scope;
use crate::blocking::off_runtime;
use crate::extract::Query;
use crate::routing::routes;
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use rookery_api::{Data, DecodedRecord, RecordHeaderData, rfc3339};
use rookery_client::{FetchedRecords, IsolationLevel, size_in_memory};
use rookery_protocol::batch::{BatchError, Record};
use rookery_protocol::codec::Records;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::TopicPartition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_records))
        .merge(search::routes())
        .merge(download::routes())
        .merge(delete::routes())
}

const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// Selects the records to read.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Range {
    /// The offset of the first record (default: the log start offset).
    offset: Option<i64>,
    /// The maximum number of records, from 1 to 1000 (default 100).
    limit: Option<usize>,
    /// Adds `decoded` to records that have a schema id (default false).
    decode: Option<bool>,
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
    /// With `decode=true`, if the key or the value has a schema id.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<Box<DecodedRecord>>,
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
    Query(Range { offset, limit, decode }): Query<Range>,
) -> Result<Response, Problem> {
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad_request(format!("limit must be from 1 to {LIMIT_MAX}, not {limit}")));
    }
    if let Some(wrong) = offset.filter(|offset| *offset < 0) {
        return Err(Problem::bad_request(format!("offset must be 0 or more, not {wrong}")));
    }
    let (topic, number, _) = scope.partition()?;
    let topic = topic.name.clone();
    let id = TopicPartition { topic: topic.clone(), partition: number };
    let PartitionFetch { offset, data: fetched, memory } =
        fetch(&api, scope.caller.kafka(), &id, offset, FETCH_BYTES, IsolationLevel::ReadCommitted).await?;
    // Refuse before the work, if slow clients hold the memory for responses.
    api.memory.take(fetched.records.as_ref().map_or(0, Records::len).min(FETCH_BYTES as usize))?;
    let end = fetched.last_stable_offset;
    let memory = Arc::new(memory);
    let responses = api.memory.clone();
    let decoder = Decoder::new(&scope.caller, decode);
    let decompress = move |limits: DecompressionLimits| {
        // The work goes on if the client leaves.
        decode_page(fetched, offset, limit, limits).map(|page| (page, memory))
    };
    let respond = move |FetchedRecords { records, next_offset }: FetchedRecords,
                        json: Vec<Option<Box<DecodedRecord>>>| {
        let path = format!("topics/{topic}/partitions/{number}/records");
        let this = scope.url(&path);
        let is_more = next_offset > offset && next_offset < end;
        let decode = if decode == Some(true) { "&decode=true" } else { "" };
        let next = is_more.then(|| format!("{this}?offset={next_offset}&limit={limit}{decode}"));
        let mut json = json.into_iter();
        let data = records.into_iter().map(|record| RecordData {
            decoded: json.next().flatten(),
            ..shown(&scope, &topic, number, &path, record)
        });
        let metadata = ListMetadata { this, next };
        Json(List { kind: "RookeryRecordList".to_owned(), metadata, data: data.collect() }).into_response()
    };
    let Some(decoder) = decoder else {
        let show = move |limits: DecompressionLimits| -> Result<Result<Response, Problem>, BatchError> {
            let (page, _memory) = decompress(limits)?;
            Ok(responses.take(record_escape_bytes(&page.records)).map(|_escapes| respond(page, Vec::new())))
        };
        return decoded(api.decompressors.read(show, BatchError::is_beyond_limit).await, offset)?;
    };
    // Decoding may wait for the registry, so it holds no decompressor and no memory for fetches.
    let (mut page, fetch_memory) =
        decoded(api.decompressors.read(decompress, BatchError::is_beyond_limit).await, offset)?;
    let record_bytes: usize = page.records.iter().map(size_in_memory).sum();
    let bytes = fetch_memory.bytes() + record_bytes * SHOWN_COST + record_escape_bytes(&page.records);
    let mut held = responses.take(bytes)?;
    drop(fetch_memory);
    let encoded = page.records.iter().map(|record| Encoded::of(&id.topic, record)).collect();
    let json = decoder.page(encoded, usize::MAX).await?;
    held.grow_to(bytes + json.iter().map(decoded_bytes).sum::<usize>() * SHOWN_COST)?;
    page.next_offset = page.records.get(json.len()).map_or(page.next_offset, |record| record.offset);
    page.records.truncate(json.len());
    off_runtime(move || {
        let _held = held;
        respond(page, json)
    })
    .await
}

fn shown(scope: &Scope, topic: &str, partition: i32, path: &str, record: Record) -> RecordData {
    let offset = record.offset;
    let name = format_args!("topic={topic}/partition={partition}/record={offset}");
    RecordData {
        kind: "RookeryRecord",
        metadata: scope.metadata(format_args!("{path}?offset={offset}&limit=1"), name),
        cluster_id: scope.cluster.clone(),
        topic_name: topic.to_owned(),
        partition_id: partition,
        offset,
        timestamp: (record.timestamp >= 0).then(|| rfc3339(record.timestamp)),
        headers: record.headers.iter().map(RecordHeaderData::of).collect(),
        key: record.key.as_deref().map(Data::of),
        value: record.value.as_deref().map(Data::of),
        decoded: None,
    }
}
