//! Lists the reassignments in progress. [`super::super::moves`] or Kafka's
//! AlterPartitionReassignments starts them.

use super::super::pages::PartitionKey;
use super::super::{Api, Problem};
use super::resource::{Link, List, Metadata, Page};
use super::scope::Scope;
use crate::routing::routes;
use axum::Json;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use rookery_raft::image::{PartitionRegistration, TopicImage};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_reassignments))
        .routes(routes!(list_reassignments_of_topic))
        .routes(routes!(get_reassignment))
}

/// A partition reassignment.
#[derive(Serialize, ToSchema)]
struct ReassignmentData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    topic_name: String,
    partition_id: i32,
    /// The replicas being added.
    adding_replicas: Vec<i32>,
    /// The replicas to remove when the reassignment completes.
    removing_replicas: Vec<i32>,
    replicas: Link,
}

fn reassignment(scope: &Scope, topic: &str, number: i32, partition: &PartitionRegistration) -> ReassignmentData {
    let path = format!("topics/{topic}/partitions/{number}");
    let ids = |replicas: &[NodeId]| replicas.iter().map(|r| r.0).collect();
    ReassignmentData {
        kind: "KafkaReassignment",
        metadata: scope.metadata(
            format_args!("{path}/reassignment"),
            format_args!("topic={topic}/partition={number}/reassignment"),
        ),
        cluster_id: scope.cluster.clone(),
        topic_name: topic.to_owned(),
        partition_id: number,
        adding_replicas: ids(&partition.adding),
        removing_replicas: ids(&partition.removing),
        replicas: scope.link(format_args!("{path}/replicas")),
    }
}

fn list<'i>(
    scope: &Scope,
    page: &Page,
    path: &str,
    topics: impl Iterator<Item = &'i TopicImage>,
) -> Result<Json<List<ReassignmentData>>, Problem> {
    let moving = topics.flat_map(|topic| {
        topic.iter().filter(|(_, p)| p.is_reassigning()).map(move |(number, p)| (&*topic.name, number, &**p))
    });
    let key = |(topic, number, _): &(&str, i32, &PartitionRegistration)| PartitionKey::new(topic, *number);
    let shown = |(topic, number, partition): (&str, i32, &_)| reassignment(scope, topic, number, partition);
    page.list(scope, ("KafkaReassignment", path), moving, key, shown).map(Json)
}

/// List the reassignments in progress
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/-/partitions/-/reassignment",
    params(Page),
    responses((status = 200, body = List<ReassignmentData>))
)]
async fn list_reassignments(scope: Scope, page: Page) -> Result<Json<List<ReassignmentData>>, Problem> {
    let from = page.after::<PartitionKey>()?.map(|key| key.topic).unwrap_or_default();
    let topics = scope.image.topics.iter_by_name_from(&from).map(AsRef::as_ref);
    list(&scope, &page, "topics/-/partitions/-/reassignment", topics)
}

/// List a topic's reassignments in progress
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/-/reassignment",
    params(Page),
    responses((status = 200, body = List<ReassignmentData>))
)]
async fn list_reassignments_of_topic(scope: Scope, page: Page) -> Result<Json<List<ReassignmentData>>, Problem> {
    let topic = scope.topic()?;
    let path = format!("topics/{}/partitions/-/reassignment", topic.name);
    list(&scope, &page, &path, std::iter::once(topic.as_ref()))
}

/// Get the reassignment of a partition
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/reassignment",
    responses((status = 200, body = ReassignmentData))
)]
async fn get_reassignment(scope: Scope) -> Result<Json<ReassignmentData>, Problem> {
    let (topic, number, partition) = scope.partition()?;
    if !partition.is_reassigning() {
        let why = format!("no reassignment is in progress for {}-{number}", topic.name);
        return Err(Problem::not_found(why).kafka(ErrorCode::NoReassignmentInProgress));
    }
    Ok(Json(reassignment(&scope, &topic.name, number, partition)))
}
