//! Produces several records in one request. Each has an id that identifies its result.

use super::super::{Api, Problem};
use super::produce::failure_of;
use super::scope::Scope;
use super::writer::{
    Headers, ProduceRequest, ProduceRequestData, ProduceRequestHeader, Writer, WrittenRecord, check_formats,
};
use crate::body::WholeBody;
use crate::extract::Prefix;
use crate::routing::routes;
use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(produce_records_batch))
}

/// The limit of Confluent's API. A client with more records uses a produce stream.
const ENTRIES_MAX: usize = 10;
const ID_LENGTH_MAX: usize = 80;

/// A batch of records to produce.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProduceBatchRequest {
    /// From 1 to 10 records.
    #[schema(value_type = Vec<ProduceBatchRequestEntry>)]
    entries: Entries,
}

type Entries = Prefix<ProduceBatchRequestEntry, ENTRIES_MAX>;

/// A record to produce, with an id that identifies its result.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProduceBatchRequestEntry {
    /// An id of 1 to 80 characters, unique within the batch.
    id: String,
    partition_id: Option<i32>,
    #[schema(value_type = Option<Vec<ProduceRequestHeader>>)]
    headers: Option<Headers>,
    key: Option<ProduceRequestData>,
    value: Option<ProduceRequestData>,
    timestamp: Option<String>,
}

/// The result for each record.
#[derive(Default, Serialize, ToSchema)]
struct ProduceBatchResponse {
    successes: Vec<ProduceBatchResponseSuccessEntry>,
    failures: Vec<ProduceBatchResponseFailureEntry>,
}

/// A record that was written.
#[derive(Serialize, ToSchema)]
struct ProduceBatchResponseSuccessEntry {
    id: String,
    #[serde(flatten)]
    written: WrittenRecord,
}

/// A record whose write failed.
#[derive(Serialize, ToSchema)]
struct ProduceBatchResponseFailureEntry {
    id: String,
    /// The error code, as in a problem document.
    error_code: u32,
    message: String,
}

/// Produce a batch of up to 10 records
///
/// The response is sent once all in-sync replicas have the successful records. If there are none,
/// it is a problem. Otherwise check `failures`.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/records:batch",
    request_body = ProduceBatchRequest,
    responses((status = 207, body = ProduceBatchResponse))
)]
async fn produce_records_batch(
    scope: Scope,
    body: WholeBody,
) -> Result<(StatusCode, Json<ProduceBatchResponse>), Problem> {
    scope.topic()?;
    let WholeBody { bytes, mut memory } = body;
    let entries = Json::<ProduceBatchRequest>::from_bytes(&bytes)?.0.entries;
    drop(bytes);
    check(&entries).map_err(|detail| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail))?;
    let split = |entry| {
        let ProduceBatchRequestEntry { id, partition_id, headers, key, value, timestamp } = entry;
        (id, Ok(ProduceRequest { partition_id, headers, key, value, timestamp }))
    };
    let (ids, records): (Vec<_>, Vec<_>) = entries.items.into_iter().map(split).unzip();
    let results = Writer::new(scope).write(records, &mut memory).await;
    if let Some(problem) = failure_of(&results) {
        return Err(problem);
    }
    let mut response = ProduceBatchResponse::default();
    for (id, result) in ids.into_iter().zip(results) {
        match result {
            Ok(written) => response.successes.push(ProduceBatchResponseSuccessEntry { id, written }),
            Err(Problem { error_code, message, .. }) => {
                response.failures.push(ProduceBatchResponseFailureEntry { id, error_code, message });
            }
        }
    }
    Ok((StatusCode::MULTI_STATUS, Json(response)))
}

fn check(entries: &Entries) -> Result<(), String> {
    if !(1..=ENTRIES_MAX).contains(&entries.total) {
        return Err(format!(
            "entries: expected 1 to {ENTRIES_MAX}, not {}; to send more, stream them to `records`",
            entries.total
        ));
    }
    let mut ids = BTreeSet::new();
    for ProduceBatchRequestEntry { id, key, value, .. } in &entries.items {
        check_formats(key.as_ref(), value.as_ref()).map_err(|detail| format!("entries: {detail}"))?;
        if !(1..=ID_LENGTH_MAX).contains(&id.chars().count()) {
            return Err(format!("entries: id `{id}` must have 1 to {ID_LENGTH_MAX} characters"));
        }
        if !ids.insert(id) {
            return Err(format!("entries: duplicate id `{id}`"));
        }
    }
    Ok(())
}
