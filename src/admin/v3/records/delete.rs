//! DeleteRecords over HTTP. The leaders validate and audit it.

use super::super::scope::Scope;
use super::partitions::{self, RecordsError};
use crate::extract::{JsonBody, NoQuery};
use crate::kafka::Kafka;
use crate::leaders::{ByLeader, PartitionResults};
use crate::named::{self, in_range};
use crate::routing::routes;
use crate::{Api, Problem};
use axum::Json;
use rookery_client::{ClientError, check};
use rookery_protocol::messages::DeleteRecordsRequest;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_raft::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(delete_records))
}

/// How long a leader waits for its followers to delete the records.
const TIMEOUT_MS: i32 = 10_000;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RecordDeletion {
    /// If given, nothing is deleted unless the topic has this id.
    topic_id: Option<String>,
    partitions: Vec<DeletionBoundary>,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DeletionBoundary {
    partition_id: i32,
    /// The records below this offset are deleted. At most the high watermark.
    before_offset: i64,
}

#[derive(Default, Serialize, ToSchema)]
struct RecordDeletionResult {
    /// The partitions that succeeded, with their new log start offsets.
    partitions: Vec<DeletionBoundary>,
    /// The partitions that failed. After a timeout, the records may still be deleted.
    errors: Vec<RecordsError>,
}

/// Delete the oldest records of partitions (not part of Confluent's API)
///
/// Each partition succeeds or fails on its own, so check `errors`. If all fail, the response is a
/// problem. The request is safe to repeat. Kafka's DeleteRecords has no topic id, so `topic_id` is
/// checked only against this node's metadata.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/records:delete",
    request_body = RecordDeletion,
    responses((status = 200, body = RecordDeletionResult))
)]
async fn delete_records(
    scope: Scope,
    _: NoQuery,
    JsonBody(request): JsonBody<RecordDeletion>,
) -> Result<Json<RecordDeletionResult>, Problem> {
    let topic = scope.topic()?;
    if let Some(id) = &request.topic_id {
        named::topic_id(&scope.image, &topic.name, id)?;
    }
    let partitions: Vec<_> = request.partitions.iter().map(|boundary| boundary.partition_id).collect();
    let partitions = partitions::validate(topic, &partitions)?;
    let mut offsets = BTreeMap::new();
    for DeletionBoundary { partition_id, before_offset } in request.partitions {
        offsets.insert(partition_id, in_range("before_offset", before_offset, 0..=i64::MAX)?);
    }
    let kafka = scope.caller.kafka();
    let delete = |leader, led: Vec<i32>| {
        let led =
            led.into_iter().map(|index| DeleteRecordsPartition { partition_index: index, offset: offsets[&index] });
        send(kafka, leader, DeleteRecordsTopic { name: (*topic.name).into(), partitions: led.collect() })
    };
    let leaders = ByLeader::in_topic(topic, &partitions);
    let results = leaders.request(kafka, &|leader, led| Box::pin(delete(leader, led))).await;
    let mut response = RecordDeletionResult::default();
    for (partition_id, result) in results {
        match result {
            Ok(before_offset) => response.partitions.push(DeletionBoundary { partition_id, before_offset }),
            Err(error) => response.errors.push(RecordsError::new(&topic.name, partition_id, error.into())),
        }
    }
    if response.partitions.is_empty()
        && let Some(problem) = RecordsError::of_all(&response.errors)
    {
        return Err(problem);
    }
    Ok(Json(response))
}

async fn send(kafka: &Kafka, leader: NodeId, topic: DeleteRecordsTopic) -> Result<PartitionResults<i64>, ClientError> {
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS };
    let results =
        kafka.send_once(leader, &request, i16::MAX).await?.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(results.map(|p| (p.partition_index, check(p.error_code, None).map(|()| p.low_watermark))).collect())
}
