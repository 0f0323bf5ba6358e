//! The `/v3` routes that describe partitions and their replicas.

use super::super::{Api, Problem};
use super::resource::{Link, List, Metadata, Page};
use super::scope::Scope;
use crate::routing::routes;
use axum::Json;
use rookery_client::{EARLIEST, LATEST};
use rookery_raft::ids::NodeId;
use rookery_raft::image::PartitionRegistration;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_partitions))
        .routes(routes!(get_partition))
        .routes(routes!(get_partition_offsets))
        .routes(routes!(list_replicas))
        .routes(routes!(get_replica))
}

/// A partition.
#[derive(Serialize, ToSchema)]
struct PartitionData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    topic_name: String,
    partition_id: i32,
    /// The leader replica; absent if the partition is offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<Link>,
    replicas: Link,
    reassignment: Link,
}

/// The offset range of a partition.
#[derive(Serialize, ToSchema)]
struct PartitionWithOffsetsData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    topic_name: String,
    partition_id: i32,
    /// The log start offset.
    earliest_offset: i64,
    /// The offset after the last record that consumers can read.
    latest_offset: i64,
}

/// One broker's copy of a partition.
#[derive(Serialize, ToSchema)]
pub struct ReplicaData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    topic_name: String,
    partition_id: i32,
    broker_id: i32,
    is_leader: bool,
    is_in_sync: bool,
    broker: Link,
}

fn partition(scope: &Scope, topic: &str, number: i32, partition: &PartitionRegistration) -> PartitionData {
    let path = format!("topics/{topic}/partitions/{number}");
    let leader = partition.leader;
    PartitionData {
        kind: "KafkaPartition",
        metadata: scope.metadata(&path, format_args!("topic={topic}/partition={number}")),
        cluster_id: scope.cluster.clone(),
        topic_name: topic.to_owned(),
        partition_id: number,
        leader: partition.has_leader().then(|| scope.link(format_args!("{path}/replicas/{leader}"))),
        replicas: scope.link(format_args!("{path}/replicas")),
        reassignment: scope.link(format_args!("{path}/reassignment")),
    }
}

/// A replica of a partition.
pub fn replica(
    scope: &Scope,
    topic: &str,
    number: i32,
    partition: &PartitionRegistration,
    broker: NodeId,
) -> ReplicaData {
    let path = format_args!("topics/{topic}/partitions/{number}/replicas/{broker}");
    ReplicaData {
        kind: "KafkaReplica",
        metadata: scope.metadata(path, format_args!("topic={topic}/partition={number}/replica={broker}")),
        cluster_id: scope.cluster.clone(),
        topic_name: topic.to_owned(),
        partition_id: number,
        broker_id: broker.0,
        is_leader: partition.leader == broker,
        is_in_sync: partition.isr.contains(&broker),
        broker: scope.link(format_args!("brokers/{broker}")),
    }
}

/// List the partitions of a topic
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions",
    params(Page),
    responses((status = 200, body = List<PartitionData>))
)]
async fn list_partitions(scope: Scope, page: Page) -> Result<Json<List<PartitionData>>, Problem> {
    let topic = scope.topic()?;
    let path = format!("topics/{}/partitions", topic.name);
    let shown = |(number, found): (i32, &_)| partition(&scope, &topic.name, number, found);
    let first = page.after::<i32>()?.unwrap_or(0).max(0);
    let partitions = (first..=i32::MAX).map_while(|n| Some((n, &**topic.partition(n)?)));
    page.list(&scope, ("KafkaPartition", &path), partitions, |(n, _)| *n, shown).map(Json)
}

/// Get a partition
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}",
    responses((status = 200, body = PartitionData))
)]
async fn get_partition(scope: Scope) -> Result<Json<PartitionData>, Problem> {
    let (topic, number, found) = scope.partition()?;
    Ok(Json(partition(&scope, &topic.name, number, found)))
}

/// Get the earliest and latest offsets of a partition
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/offset",
    responses((status = 200, body = PartitionWithOffsetsData))
)]
async fn get_partition_offsets(scope: Scope) -> Result<Json<PartitionWithOffsetsData>, Problem> {
    let (topic, number, _) = scope.partition()?;
    let topic = &topic.name;
    let ends = scope.caller.kafka().on_leader(topic, number, |leader| async move {
        let earliest = leader.list_offset(EARLIEST).await?;
        Ok((earliest, leader.list_offset(LATEST).await?))
    });
    let (earliest, latest) = ends.await?;
    let path = format_args!("topics/{topic}/partitions/{number}/offset");
    Ok(Json(PartitionWithOffsetsData {
        kind: "KafkaPartitionWithOffsets",
        metadata: scope.metadata(path, format_args!("topic={topic}/partition={number}/offset")),
        cluster_id: scope.cluster.clone(),
        topic_name: topic.to_string(),
        partition_id: number,
        earliest_offset: earliest,
        latest_offset: latest,
    }))
}

/// List the replicas of a partition, the preferred leader first
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/replicas",
    params(Page),
    responses((status = 200, body = List<ReplicaData>))
)]
async fn list_replicas(scope: Scope, page: Page) -> Result<Json<List<ReplicaData>>, Problem> {
    let (topic, number, found) = scope.partition()?;
    let path = format!("topics/{}/partitions/{number}/replicas", topic.name);
    let shown = |(_, broker): (usize, &NodeId)| replica(&scope, &topic.name, number, found, *broker);
    page.list(&scope, ("KafkaReplica", &path), found.replicas.iter().enumerate(), |(at, _)| *at, shown).map(Json)
}

/// Get a replica
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/replicas/{broker_id}",
    responses((status = 200, body = ReplicaData))
)]
async fn get_replica(scope: Scope) -> Result<Json<ReplicaData>, Problem> {
    let (topic, number, found) = scope.partition()?;
    let broker = NodeId(scope.number("broker_id")?);
    if !found.replicas.contains(&broker) {
        return Err(Problem::not_found(format!("broker {broker} has no replica of {}-{number}", topic.name)));
    }
    Ok(Json(replica(&scope, &topic.name, number, found, broker)))
}
