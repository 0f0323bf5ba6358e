//! The `/v3` routes that list, create, grow and delete topics.

use super::super::kafka::refused;
use super::super::{Api, Problem, named};
use super::operations;
use super::resource::{List, Page};
use super::scope::Scope;
use crate::extract::{JsonBody, Query};
use crate::routing::routes;
use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use rookery_api::TopicData;
use rookery_client::{ClientError, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopic;
use rookery_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreatableTopicResult,
};
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use rookery_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicId;
use rookery_raft::image::config_def::DURABILITY;
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// Time limit until a change is committed and applied by the broker that received the request.
pub const CHANGE_MAX_MS: i32 = 10_000;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_topics, create_topic)).routes(routes!(
        get_topic,
        grow_topic,
        delete_topic
    ))
}

/// Selects optional fields of a topic.
#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct TopicQuery {
    /// Include `authorized_operations` in the response.
    include_authorized_operations: bool,
}

/// A condition for deleting a topic.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeletionQuery {
    /// A Rookery extension: if given, nothing is deleted unless the topic has this id.
    topic_id: Option<String>,
}

/// The topic to create. Omitted fields take the cluster's defaults.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateTopicRequestData {
    topic_name: String,
    partitions_count: Option<i32>,
    replication_factor: Option<i16>,
    replicas_assignments: Option<ReplicasAssignments>,
    configs: Option<Vec<TopicConfig>>,
    /// Validate the request without creating the topic.
    validate_only: Option<bool>,
}

/// An explicit replica assignment, instead of `partitions_count` and `replication_factor`: a map
/// from partition number to broker ids, or the list that Confluent's Go client sends.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum ReplicasAssignments {
    ByNumber(BTreeMap<String, Vec<i32>>),
    List(Vec<ReplicasAssignment>),
}

// The derived implementation would not name the invalid nested field.
impl<'de> Deserialize<'de> for ReplicasAssignments {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = ReplicasAssignments;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a map of partitions to their brokers, or a list of partition_id and broker_ids")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                BTreeMap::deserialize(MapAccessDeserializer::new(map)).map(ReplicasAssignments::ByNumber)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(list)).map(ReplicasAssignments::List)
            }
        }
        deserializer.deserialize_any(Either)
    }
}

/// The replica assignment of a partition.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReplicasAssignment {
    partition_id: i32,
    broker_ids: Vec<i32>,
}

/// A new partition count for a topic.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdatePartitionCountRequestData {
    /// The new total, which must exceed the current count.
    partitions_count: i32,
}

/// An initial config of a topic.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TopicConfig {
    name: String,
    value: Option<String>,
}

fn topic(scope: &Scope, name: &str, partitions_count: usize, replication_factor: usize) -> TopicData {
    TopicData {
        kind: "KafkaTopic".to_owned(),
        metadata: scope.metadata(format_args!("topics/{name}"), format_args!("topic={name}")),
        cluster_id: scope.cluster.clone(),
        topic_name: name.to_owned(),
        is_internal: is_internal(name),
        replication_factor,
        partitions_count,
        durability: scope.image.durability(name).to_owned(),
        partitions: scope.link(format_args!("topics/{name}/partitions")),
        configs: scope.link(format_args!("topics/{name}/configs")),
        partition_reassignments: scope.link(format_args!("topics/{name}/partitions/-/reassignment")),
        authorized_operations: None,
    }
}

fn existing_topic(scope: &Scope, found: &rookery_raft::image::TopicImage) -> TopicData {
    let replicas = found.partitions.first().map_or(0, |partition| partition.replication_factor());
    topic(scope, &found.name, found.partitions.len(), replicas)
}

/// List topics, sorted by name
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics",
    params(Page),
    responses((status = 200, body = List<TopicData>))
)]
async fn list_topics(scope: Scope, page: Page) -> Result<Json<List<TopicData>>, Problem> {
    let from = page.after::<String>()?.unwrap_or_default();
    let topics = scope.topics_from(&from, AclOperation::Describe);
    page.list(&scope, ("KafkaTopic", "topics"), topics, |t| t.name.to_string(), |t| existing_topic(&scope, t)).map(Json)
}

/// Get a topic
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}",
    params(TopicQuery),
    responses((status = 200, body = TopicData))
)]
async fn get_topic(scope: Scope, Query(query): Query<TopicQuery>) -> Result<Json<TopicData>, Problem> {
    let mut found = existing_topic(&scope, scope.topic()?);
    if query.include_authorized_operations {
        found.authorized_operations = Some(operations::on_topic(scope.caller.kafka(), &found.topic_name).await?);
    }
    Ok(Json(found))
}

/// Create a topic
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/topics",
    request_body = CreateTopicRequestData,
    responses(
        (status = 201, body = TopicData, description = "The topic is created"),
        (status = 200, body = TopicData, description = "The request is valid; nothing was created (`validate_only`)")
    )
)]
async fn create_topic(scope: Scope, JsonBody(body): JsonBody<CreateTopicRequestData>) -> Result<Response, Problem> {
    let validate_only = body.validate_only.unwrap_or_default();
    let durability = body.configs.iter().flatten().rfind(|c| c.name == DURABILITY).and_then(|c| c.value.clone());
    let topics = vec![creatable(body)?];
    let request = CreateTopicsRequest { topics, timeout_ms: CHANGE_MAX_MS, validate_only };
    let result = scope.caller.kafka().send_to_any(&request).await?.topics.into_iter().next();
    let result = result.ok_or_else(|| ClientError::omitted("the topic"))?;
    let CreatableTopicResult { name, error_code, error_message, num_partitions, replication_factor, .. } = result;
    check(error_code, error_message.as_ref())?;
    let count = |count: i32| usize::try_from(count).unwrap_or(0);
    // The scope's image predates the topic, so the request's durability takes precedence.
    let by_default = topic(&scope, &name, count(num_partitions), count(replication_factor.into()));
    let created = TopicData { durability: durability.unwrap_or(by_default.durability), ..by_default };
    if validate_only {
        return Ok(Json(created).into_response());
    }
    let location = [(header::LOCATION, created.metadata.this.clone())];
    Ok((StatusCode::CREATED, location, Json(created)).into_response())
}

fn creatable(body: CreateTopicRequestData) -> Result<CreatableTopic, Problem> {
    let assignment = |(partition, broker_ids): (String, Vec<i32>)| match partition.parse() {
        Ok(partition_index) => Ok(CreatableReplicaAssignment { partition_index, broker_ids }),
        Err(_) => {
            Err(Problem::bad_request(format!("replicas_assignments: a partition must be a number, not `{partition}`")))
        }
    };
    let config = |c: TopicConfig| CreatableTopicConfig { name: c.name.into(), value: c.value.map(SmolStr::from) };
    let listed = |one: ReplicasAssignment| CreatableReplicaAssignment {
        partition_index: one.partition_id,
        broker_ids: one.broker_ids,
    };
    let assignments = match body.replicas_assignments {
        None => Vec::new(),
        Some(ReplicasAssignments::ByNumber(all)) => all.into_iter().map(assignment).collect::<Result<_, _>>()?,
        Some(ReplicasAssignments::List(all)) => all.into_iter().map(listed).collect(),
    };
    Ok(CreatableTopic {
        name: body.topic_name.into(),
        num_partitions: body.partitions_count.unwrap_or(-1),
        replication_factor: body.replication_factor.unwrap_or(-1),
        assignments,
        configs: body.configs.into_iter().flatten().map(config).collect(),
    })
}

/// Increase the partition count of a topic
#[utoipa::path(
    patch,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}",
    request_body = UpdatePartitionCountRequestData,
    responses((status = 200, body = TopicData))
)]
async fn grow_topic(
    mut scope: Scope,
    JsonBody(body): JsonBody<UpdatePartitionCountRequestData>,
) -> Result<Json<TopicData>, Problem> {
    let name = scope.topic()?.name.clone();
    let topic = CreatePartitionsTopic { name: SmolStr::new(&name), count: body.partitions_count, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms: CHANGE_MAX_MS, validate_only: false };
    let result = scope.caller.kafka().send_to_any(&request).await?.results.into_iter().next();
    let result = result.ok_or_else(|| ClientError::omitted("the topic"))?;
    check(result.error_code, result.error_message.as_ref())?;
    scope.refresh();
    Ok(Json(existing_topic(&scope, scope.topic()?)))
}

/// Delete a topic and all its records
#[utoipa::path(
    delete,
    path = "/v3/clusters/{cluster_id}/topics/{topic_name}",
    params(DeletionQuery),
    responses((status = 204, description = "The topic is deleted"))
)]
async fn delete_topic(scope: Scope, Query(query): Query<DeletionQuery>) -> Result<StatusCode, Problem> {
    let name = SmolStr::new(scope.text("topic_name"));
    let mut request = DeleteTopicsRequest { timeout_ms: CHANGE_MAX_MS, ..Default::default() };
    if let Some(id) = query.topic_id {
        // Deleting by id is safe even if this node's metadata is stale.
        request.topics.push(DeleteTopicState { name: None, topic_id: id_to_delete(&scope, &name, &id)?.0 });
    } else {
        request.topics.push(DeleteTopicState { name: Some(name.clone()), ..Default::default() });
        request.topic_names.push(name);
    }
    let result = scope.caller.kafka().send_to_any(&request).await?.responses.into_iter().next();
    let result = result.ok_or_else(|| ClientError::omitted("the topic"))?;
    check(result.error_code, result.error_message.as_ref())?;
    Ok(StatusCode::NO_CONTENT)
}

/// Checks that `id` is the topic's current id. A caller that may not delete the topic does not
/// learn whether it exists.
fn id_to_delete(scope: &Scope, name: &str, id: &str) -> Result<TopicId, Problem> {
    named::topic_id(&scope.image, name, id).map_err(|problem| {
        let may_delete = scope.caller.may(Action::topic(AclOperation::Delete, name))
            || scope.caller.may(Action::cluster(AclOperation::Delete));
        if may_delete { problem } else { refused(ErrorCode::TopicAuthorizationFailed).into() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn assignments_from_confluents_go_client_are_accepted() {
        let [by_number, listed] =
            [json!({ "1": [3, 2] }), json!([{ "partition_id": 1, "broker_ids": [3, 2] }])].map(|replicas| {
                let body = serde_json::from_value(json!({ "topic_name": "t", "replicas_assignments": replicas }));
                creatable(body.unwrap()).unwrap().assignments
            });
        assert_eq!(listed, [CreatableReplicaAssignment { partition_index: 1, broker_ids: vec![3, 2] }]);
        assert_eq!(by_number, listed);
    }
}
