//! The `/v3` routes that describe the cluster and its brokers.

use super::super::kafka::listener;
use super::super::pages::PartitionKey;
use super::super::{Api, Problem};
use super::partitions::{ReplicaData, replica};
use super::resource::{List, ListMetadata, Page};
use super::scope::Scope;
use crate::routing::routes;
use axum::Json;
use rookery_api::{BrokerData, ClusterData};
use rookery_raft::image::BrokerRegistration;
use rookery_raft::record::AclOperation;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_clusters))
        .routes(routes!(get_cluster))
        .routes(routes!(list_brokers))
        .routes(routes!(get_broker))
        .routes(routes!(list_replicas_of_broker))
}

fn cluster(scope: &Scope) -> ClusterData {
    // As in Metadata responses: the active controller if it is also a broker, and otherwise any
    // broker, because all brokers forward to the controller.
    let active = scope.brokers().map(|b| b.id()).find(|id| Some(*id) == scope.controller);
    let controller = active.or_else(|| scope.brokers().next().map(|b| b.id()));
    ClusterData {
        kind: "KafkaCluster".to_owned(),
        metadata: scope.cluster_metadata(),
        cluster_id: scope.cluster.clone(),
        controller: controller.map(|id| scope.link(format_args!("brokers/{id}"))),
        acls: scope.link("acls"),
        brokers: scope.link("brokers"),
        broker_configs: scope.link("broker-configs"),
        consumer_groups: scope.link("consumer-groups"),
        topics: scope.link("topics"),
        partition_reassignments: scope.link("topics/-/partitions/-/reassignment"),
    }
}

fn broker(scope: &Scope, broker: &BrokerRegistration) -> BrokerData {
    let id = broker.id();
    // As in Metadata responses, a Kafka client learns only the listener that it has connected to.
    let listener = match scope.caller.identity().kafka_listener() {
        Some(name) => broker.record.listeners.iter().find(|listener| listener.name == name),
        None => listener(broker),
    };
    BrokerData {
        kind: "KafkaBroker".to_owned(),
        metadata: scope.metadata(format_args!("brokers/{id}"), format_args!("broker={id}")),
        cluster_id: scope.cluster.clone(),
        broker_id: id.0,
        host: listener.map(|l| l.host.clone()),
        port: listener.map(|l| l.port),
        rack: broker.record.rack.clone(),
        configs: scope.link(format_args!("brokers/{id}/configs")),
        partition_replicas: scope.link(format_args!("brokers/{id}/partition-replicas")),
    }
}

/// List clusters (always one: this node's cluster)
#[utoipa::path(get, path = "/v3/clusters", responses((status = 200, body = List<ClusterData>)))]
async fn list_clusters(scope: Scope) -> Json<List<ClusterData>> {
    let data = cluster(&scope);
    let this = data.metadata.this.trim_end_matches(&format!("/{}", scope.cluster)).to_owned();
    let metadata = ListMetadata { this, next: None };
    Json(List { kind: "KafkaClusterList".to_owned(), metadata, data: vec![data] })
}

/// Get the cluster
#[utoipa::path(get, path = "/v3/clusters/{cluster_id}", responses((status = 200, body = ClusterData)))]
async fn get_cluster(scope: Scope) -> Json<ClusterData> {
    Json(cluster(&scope))
}

/// List the brokers that serve clients
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/brokers",
    params(Page),
    responses((status = 200, body = List<BrokerData>))
)]
async fn list_brokers(scope: Scope, page: Page) -> Result<Json<List<BrokerData>>, Problem> {
    let shown = |found: &_| broker(&scope, found);
    let kind_and_path = ("KafkaBroker", "brokers");
    page.list(&scope, kind_and_path, scope.brokers().map(|b| &**b), |b| b.id().0, shown).map(Json)
}

/// Get a broker
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/brokers/{broker_id}",
    responses((status = 200, body = BrokerData))
)]
async fn get_broker(scope: Scope) -> Result<Json<BrokerData>, Problem> {
    Ok(Json(broker(&scope, scope.broker()?)))
}

/// List the replicas that a broker holds
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/brokers/{broker_id}/partition-replicas",
    params(Page),
    responses((status = 200, body = List<ReplicaData>))
)]
async fn list_replicas_of_broker(scope: Scope, page: Page) -> Result<Json<List<ReplicaData>>, Problem> {
    let id = scope.broker()?.id();
    let from = page.after::<PartitionKey>()?.map(|key| key.topic).unwrap_or_default();
    let partitions = scope.topics_from(&from, AclOperation::Describe).flat_map(|topic| {
        let hosted = topic.iter().filter(|(_, partition)| partition.replicas.contains(&id));
        hosted.map(|(number, partition)| (PartitionKey::new(&topic.name, number), &**partition))
    });
    let path = format!("brokers/{id}/partition-replicas");
    let shown = |(key, partition): (PartitionKey, &_)| replica(&scope, &key.topic, key.partition, partition, id);
    page.list(&scope, ("KafkaReplica", &path), partitions, |(key, _)| key.clone(), shown).map(Json)
}
