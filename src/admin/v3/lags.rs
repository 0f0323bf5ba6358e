//! Consumer group lag: the distance between a group's committed offsets and the log end offsets.

use super::super::pages::PartitionKey;
use super::super::positions::{Position, group_history, lag_seconds, positions, share_positions};
use super::super::{Api, Problem, segment};
use super::groups::Group;
use super::resource::{Link, List, Metadata, Page};
use super::scope::Scope;
use crate::routing::routes;
use axum::Json;
use futures_util::future::OptionFuture;
use rookery_api::ConsumerLagData;
use rookery_client::group_description::GroupType;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation::Describe;
use rookery_security::acl::Action;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_lags)).routes(routes!(get_lag)).routes(routes!(get_lag_summary))
}

/// The total and maximum lag of a consumer group.
#[derive(Serialize, ToSchema)]
struct ConsumerGroupLagSummaryData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    consumer_group_id: String,
    max_lag_consumer_id: String,
    max_lag_instance_id: Option<String>,
    max_lag_client_id: String,
    max_lag_topic_name: String,
    max_lag_partition_id: i32,
    max_lag: i64,
    /// The longest that an unread record has waited, also in assigned partitions without a
    /// committed offset; null if it is unknown in a partition that has one.
    max_lag_seconds: Option<f64>,
    /// The sum over the partitions that have a committed offset.
    total_lag: i64,
    /// The number of other partitions in the topics that the group is assigned or has offsets for.
    /// `total_lag` omits their records.
    partitions_without_offset: usize,
    max_lag_consumer: Link,
    max_lag_partition: Link,
}

/// The lag in each existing partition for which the group has committed an offset.
async fn lags(scope: &Scope, group: &Group) -> Result<BTreeMap<PartitionKey, ConsumerLagData>, Problem> {
    let assigned = group.assigned();
    let id = group.id();
    let lag = |TopicPartition { topic, partition }, position: Position, lag: i64| {
        let key = PartitionKey::new(&topic, partition);
        let path = format_args!("consumer-groups/{}/lags/{topic}/partitions/{partition}", segment(id));
        let reader = assigned.get(&key);
        let lag = ConsumerLagData {
            kind: "KafkaConsumerLag".to_owned(),
            metadata: scope.metadata(path, format_args!("consumer-group={id}/lag={topic}/partition={partition}")),
            cluster_id: scope.cluster.clone(),
            consumer_group_id: id.to_string(),
            topic_name: key.topic.clone(),
            partition_id: partition,
            current_offset: position.committed,
            log_end_offset: position.end,
            lag,
            lag_seconds: None,
            deleted_unread: None,
            deleted_may_be_markers: None,
            consumer_id: reader.map_or_else(String::new, |m| m.member_id.to_string()),
            instance_id: reader.and_then(|m| m.group_instance_id.as_ref()).map(ToString::to_string),
            client_id: reader.map_or_else(String::new, |m| m.client_id.to_string()),
        };
        (key, lag)
    };
    let lags: BTreeMap<_, _> = if group.described.group_type == GroupType::Share {
        let positions = share_positions(scope.caller.kafka(), id).await?;
        positions.into_iter().map(|(id, (position, unfinished))| lag(id, position, unfinished)).collect()
    } else {
        let positions = positions(scope.caller.kafka(), id).await?;
        positions.into_iter().map(|(id, position)| lag(id, position, position.lag())).collect()
    };
    match lags.is_empty() {
        true => Err(Problem::not_found(format!("group `{id}` has committed no offsets"))),
        false => Ok(lags),
    }
}

fn partition_of(lag: &ConsumerLagData) -> TopicPartition {
    TopicPartition { topic: lag.topic_name.as_str().into(), partition: lag.partition_id }
}

async fn add_measurements(scope: &Scope, group: &Group, lags: &mut [ConsumerLagData]) {
    let offsets = lags.iter().map(|lag| (partition_of(lag), Some(lag.current_offset))).collect();
    let commits_offsets = group.described.group_type != GroupType::Share;
    let (ages, history) = tokio::join!(
        lag_seconds(&scope.caller, &group.described, offsets),
        OptionFuture::from(commits_offsets.then(|| group_history(&scope.caller, group.id())))
    );
    let partitions = history.flatten().into_iter().flat_map(|history| history.partitions);
    let deleted: BTreeMap<_, _> = partitions.map(|at| (at.id, (at.deleted, at.may_be_markers))).collect();
    for lag in lags {
        (lag.deleted_unread, lag.deleted_may_be_markers) = deleted.get(&partition_of(lag)).copied().unzip();
        lag.lag_seconds = ages.get(&partition_of(lag)).copied();
    }
}

/// The group's largest lag in seconds. `None` if it is unknown in a partition that has an offset.
async fn max_lag_seconds(scope: &Scope, group: &Group, lags: &BTreeMap<PartitionKey, ConsumerLagData>) -> Option<f64> {
    let assigned = group.described.assignments.values().flatten();
    let assigned = assigned.filter(|id| scope.caller.may(Action::topic(Describe, &id.topic)));
    let mut offsets: BTreeMap<_, _> = assigned.map(|id| (id.clone(), None)).collect();
    offsets.extend(lags.values().map(|lag| (partition_of(lag), Some(lag.current_offset))));
    let ages = lag_seconds(&scope.caller, &group.described, offsets.into_iter().collect()).await;
    let is_known = lags.values().all(|lag| ages.contains_key(&partition_of(lag)));
    is_known.then(|| ages.into_values().fold(0.0, f64::max))
}

/// List a consumer group's lag per partition
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/lags",
    params(Page),
    responses((status = 200, body = List<ConsumerLagData>))
)]
async fn list_lags(scope: Scope, page: Page) -> Result<Json<List<ConsumerLagData>>, Problem> {
    let group = Group::of(&scope).await?;
    let lags = lags(&scope, &group).await?;
    let path = format!("consumer-groups/{}/lags", segment(group.id()));
    let mut list = page.list(&scope, ("KafkaConsumerLag", &path), lags, |(key, _)| key.clone(), |(_, lag)| lag)?;
    add_measurements(&scope, &group, &mut list.data).await;
    Ok(Json(list))
}

/// Get a consumer group's lag on one partition
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/lags/{topic_name}/partitions/{partition_id}",
    responses((status = 200, body = ConsumerLagData))
)]
async fn get_lag(scope: Scope) -> Result<Json<ConsumerLagData>, Problem> {
    let key = PartitionKey::new(scope.text("topic_name"), scope.number("partition_id")?);
    let group = Group::of(&scope).await?;
    let mut lag = lags(&scope, &group).await?.remove(&key);
    add_measurements(&scope, &group, lag.as_mut_slice()).await;
    lag.map(Json).ok_or_else(|| Problem::not_found(format!("group `{}` has no offset for {key}", group.id())))
}

/// Get a consumer group's total and maximum lag
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/lag-summary",
    responses((status = 200, body = ConsumerGroupLagSummaryData))
)]
async fn get_lag_summary(scope: Scope) -> Result<Json<ConsumerGroupLagSummaryData>, Problem> {
    let group = Group::of(&scope).await?;
    let lags = lags(&scope, &group).await?;
    let max_lag_seconds = max_lag_seconds(&scope, &group, &lags).await;
    let total_lag = lags.values().fold(0i64, |total, lag| total.saturating_add(lag.lag));
    let assigned = group.assigned();
    let names: BTreeSet<_> = lags.keys().chain(assigned.keys()).map(|key| &key.topic).collect();
    let image = scope.caller.image();
    let visible = names.into_iter().filter(|name| scope.caller.may(Action::topic(Describe, name)));
    let topics = visible.filter_map(|name| image.topics.by_name(name));
    let partitions_without_offset =
        topics.map(|topic| topic.partitions.len()).sum::<usize>().saturating_sub(lags.len());
    let (id, max) =
        (group.id(), lags.into_values().max_by_key(|lag| lag.lag).expect("the group has at least one offset"));
    let path = format!("consumer-groups/{}", segment(id));
    let (topic, partition) = (&max.topic_name, max.partition_id);
    Ok(Json(ConsumerGroupLagSummaryData {
        kind: "KafkaConsumerGroupLagSummary",
        metadata: scope.metadata(format_args!("{path}/lag-summary"), format_args!("consumer-group={id}/lag-summary")),
        cluster_id: scope.cluster.clone(),
        consumer_group_id: id.to_string(),
        max_lag_consumer: scope.link(format_args!("{path}/consumers/{}", segment(&max.consumer_id))),
        max_lag_partition: scope.link(format_args!("topics/{topic}/partitions/{partition}")),
        max_lag_consumer_id: max.consumer_id,
        max_lag_instance_id: max.instance_id,
        max_lag_client_id: max.client_id,
        max_lag_partition_id: partition,
        max_lag: max.lag,
        max_lag_seconds,
        total_lag,
        partitions_without_offset,
        max_lag_topic_name: max.topic_name,
    }))
}
