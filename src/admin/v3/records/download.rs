//! Downloads the key or the value of one record, as it was produced.

use super::super::scope::Scope;
use crate::extract::Query;
use crate::named::in_range;
use crate::record_reader::{PartitionFetch, PlainBatches, decoded, fetch};
use crate::routing::routes;
use crate::{Api, Problem};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use rookery_client::IsolationLevel;
use rookery_protocol::batch::BatchError;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicPartition;
use rookery_storage::blocking;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(download_record))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Download {
    /// The offset of the record.
    offset: i64,
    /// Downloads the key instead of the value.
    key: Option<bool>,
}

/// Download the value or the key of a record (not part of Confluent's API)
///
/// Reads as `read_uncommitted`. Returns 404 if there is no such record, or if that part is null.
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/records:download",
    params(Download),
    responses((status = 200, content_type = "application/octet-stream", body = String))
)]
async fn download_record(
    State(api): State<Api>,
    scope: Scope,
    Query(Download { offset, key }): Query<Download>,
) -> Result<Response, Problem> {
    in_range("offset", offset, 0..=i64::MAX)?;
    let (topic, partition, _) = scope.partition()?;
    let id = TopicPartition { topic: topic.name.clone(), partition };
    let is_key = key == Some(true);
    let part = if is_key { "key" } else { "value" };
    let missing = || Problem::not_found(format!("{id} has no record with a {part} at offset {offset}"));

    // A fetch always returns its first batch.
    let fetched = fetch(&api, scope.caller.kafka(), &id, Some(offset), 1, IsolationLevel::ReadUncommitted).await;
    let PartitionFetch { data: fetched, memory: _fetch_memory, .. } = match fetched {
        Ok(fetched) if offset < fetched.data.high_watermark => fetched,
        Err(problem) if !problem.is(ErrorCode::OffsetOutOfRange) => return Err(problem),
        _ => return Err(missing()),
    };
    let plain = PlainBatches::decompress(&api.decompressors, fetched, offset..offset + 1).await?;
    let _memory = api.memory.take(plain.stored_bytes + 2 * plain.plain_bytes)?;
    let bytes = decoded(blocking(move || copy_part(&plain, offset, is_key)).await, offset)?.ok_or_else(missing)?;
    // A browser must never render a record as a page of this origin.
    let disposition = format!("attachment; filename=\"{id}-{offset}.{part}\"");
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_DISPOSITION, disposition.as_str()),
    ];
    Ok((headers, bytes).into_response())
}

fn copy_part(plain: &PlainBatches, offset: i64, is_key: bool) -> Result<Option<Vec<u8>>, BatchError> {
    for batch in &plain.visible {
        for record in batch.walk() {
            let record = record?;
            if record.offset(batch.header()) == offset {
                return Ok(if is_key { record.key } else { record.value }.map(<[u8]>::to_vec));
            }
        }
    }
    Ok(None)
}
