//! Writing a few records at once, each under an id by which its answer is found.

use super::super::{Api, Problem};
use super::scope::Scope;
use super::writer::{ProduceRequest, ProduceRequestData, ProduceRequestHeader, Writer, WrittenRecord};
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(produce_records_batch))
}

/// As in Confluent's API: who has more to write opens a stream.
const ENTRIES_MAX: usize = 10;
const ID_LENGTH_MAX: usize = 80;

/// Records to write.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProduceBatchRequest {
    /// At most 10.
    entries: Vec<ProduceBatchRequestEntry>,
}

/// A record to write, as it is written alone, and its id.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProduceBatchRequestEntry {
    /// Of 1 to 80 characters; no other entry has it.
    id: String,
    partition_id: Option<i32>,
    headers: Option<Vec<ProduceRequestHeader>>,
    key: Option<ProduceRequestData>,
    value: Option<ProduceRequestData>,
    timestamp: Option<String>,
}

/// What became of the records.
#[derive(Default, Serialize, ToSchema)]
struct ProduceBatchResponse {
    successes: Vec<ProduceBatchResponseSuccessEntry>,
    failures: Vec<ProduceBatchResponseFailureEntry>,
}

/// A record that is written.
#[derive(Serialize, ToSchema)]
struct ProduceBatchResponseSuccessEntry {
    id: String,
    #[serde(flatten)]
    written: WrittenRecord,
}

/// A record that is not written.
#[derive(Serialize, ToSchema)]
struct ProduceBatchResponseFailureEntry {
    id: String,
    /// As in a problem document.
    error_code: u32,
    message: String,
}

/// Write up to ten records, and tell of each whether it is written
///
/// The answer comes once every in-sync replica has those that are. Its HTTP status says nothing of them.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/records:batch",
    request_body = ProduceBatchRequest,
    responses((status = 207, body = ProduceBatchResponse))
)]
async fn produce_records_batch(
    scope: Scope,
    body: Result<Json<ProduceBatchRequest>, JsonRejection>,
) -> Result<(StatusCode, Json<ProduceBatchResponse>), Problem> {
    scope.topic()?;
    let Json(ProduceBatchRequest { entries }) = body?;
    check(&entries).map_err(|detail| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail))?;
    let split = |entry| {
        let ProduceBatchRequestEntry { id, partition_id, headers, key, value, timestamp } = entry;
        (id, Ok(ProduceRequest { partition_id, headers, key, value, timestamp }))
    };
    let (ids, records): (Vec<_>, Vec<_>) = entries.into_iter().map(split).unzip();
    let mut response = ProduceBatchResponse::default();
    for (id, result) in ids.into_iter().zip(Writer::new(scope).write(records).await) {
        match result {
            Ok(written) => response.successes.push(ProduceBatchResponseSuccessEntry { id, written }),
            Err(Problem { error_code, message, .. }) => {
                response.failures.push(ProduceBatchResponseFailureEntry { id, error_code, message });
            }
        }
    }
    Ok((StatusCode::MULTI_STATUS, Json(response)))
}

fn check(entries: &[ProduceBatchRequestEntry]) -> Result<(), String> {
    if !(1..=ENTRIES_MAX).contains(&entries.len()) {
        return Err(format!(
            "entries: there may be 1 to {ENTRIES_MAX}, not {}; more can follow in a stream to `records`",
            entries.len()
        ));
    }
    let mut ids = BTreeSet::new();
    for ProduceBatchRequestEntry { id, .. } in entries {
        if !(1..=ID_LENGTH_MAX).contains(&id.chars().count()) {
            return Err(format!("entries: an id has 1 to {ID_LENGTH_MAX} characters, unlike `{id}`"));
        }
        if !ids.insert(id) {
            return Err(format!("entries: two have the id `{id}`"));
        }
    }
    Ok(())
}
