//! Share groups as queues. Confluent's API has no such routes; these follow its style.
//!
//! | below `share-groups/{id}` | file | job |
//! |---|---|---|
//! | itself | this one | list, describe and delete groups |
//! | itself; `purge`, `delete` | [`create`]; [`delete`] | manage a queue with its topics |
//! | `receive`, `acknowledge` | [`receive`], [`acknowledge`] | consume without a Kafka client |
//! | `partitions`, `topics/…/records` | [`inspect`] | show unfinished records without locking them |
//! | `dead-letters`, `redrive` | [`dead_letters`], [`redrive`] | show and redeliver dead letters |
//!
//! The routes keep no state between requests, so any node serves any of them.

mod acknowledge;
mod create;
mod cursor;
mod dead_letters;
mod delete;
mod inspect;
mod receive;
mod redrive;

use super::groups::{Group, GroupKinds, describe, describe_listed, group_ids, screaming};
use super::resource::{List, Page};
use super::scope::Scope;
use crate::kafka::refused;
use crate::named::in_range;
use crate::queues::{CONCURRENCY, dead_letter_topic, pending_dead_letters, shares_dead_letter_topic};
use crate::routing::routes;
use crate::{Api, Caller, Problem, named, segment};
use axum::Json;
use axum::http::StatusCode;
use futures_util::{StreamExt, TryStreamExt, stream};
use rookery_api::ShareGroupData;
use rookery_client::group_description::{GroupType, SHARE_PROTOCOL};
use rookery_client::share_groups::{CURSOR_PREFIX, WITH_LAG, topics};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicId;
use rookery_raft::record::AclOperation;
use rookery_raft::record::FeatureLevel;
use rookery_security::acl::Action;
use std::ops::RangeInclusive;
use std::time::Duration;
use utoipa_axum::router::OpenApiRouter;

pub use create::{KnownGroups, NewQueues, Steps};

/// The most records that one request receives, acknowledges, lists or redrives.
const RECORDS_MAX: usize = 500;
/// Up to 12 hours. The leader also applies its own maximum.
const LOCK_MS: RangeInclusive<u32> = 1_000..=43_200_000;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_share_groups))
        .routes(routes!(get_share_group, delete_share_group))
        .routes(routes!(create: create_queue, configure_queue))
        .routes(routes!(create: get_dead_letter_rules))
        .routes(routes!(delete: purge_queue))
        .routes(routes!(delete: delete_queue))
        .routes(routes!(receive: receive))
        .routes(routes!(acknowledge: acknowledge))
        .routes(routes!(inspect: list_share_partitions))
        .routes(routes!(inspect: list_unfinished_records))
        .routes(routes!(dead_letters: list_dead_letters))
        .routes(routes!(redrive: redrive))
}

/// The group id in the path. Fails before share groups are enabled.
fn group_id(scope: &Scope) -> Result<&str, Problem> {
    if !scope.image.features.is_finalized(FeatureLevel::SHARE_1) {
        let detail = "share groups are not enabled: run `rookery cluster finalize-upgrade`";
        return Err(Problem::bad_request(detail).kafka(ErrorCode::UnsupportedVersion));
    }
    named::group_id(scope.text("share_group_id"))
}

/// The share group in the path, which must exist.
async fn existing_group(scope: &Scope) -> Result<Group, Problem> {
    let id = group_id(scope)?;
    let detail = match describe(scope, vec![id.to_owned()]).await?.pop() {
        Some(group) if group.described.group_type == GroupType::Share => return Ok(group),
        Some(_) => format!("group `{id}` is not a share group"),
        None => format!("there is no share group `{id}`: create it with `rookery queue create`"),
    };
    Err(Problem::not_found(detail).kafka(ErrorCode::GroupIdNotFound))
}

/// Checks Read on a topic without revealing the name behind its id.
fn authorize_topic_id(scope: &Scope, id: TopicId) -> Result<(), Problem> {
    match scope.caller.image().topics.by_id(id) {
        Some(topic) => {
            authorize_read(&scope.caller, &topic.name).map_err(|_| refused(ErrorCode::TopicAuthorizationFailed).into())
        }
        // The leader may know a topic that this node does not know yet.
        None if scope.caller.authorizer().is_ok() => Err(refused(ErrorCode::UnknownTopicId).into()),
        None => Ok(()),
    }
}

fn authorize_read(caller: &Caller, topic: &str) -> Result<(), Problem> {
    caller.authorize(Action::topic(AclOperation::Read, topic))
}

fn group_path(id: &str) -> String {
    format!("share-groups/{}", segment(id))
}

fn duration(field: &str, ms: Option<u32>, range: RangeInclusive<u32>) -> Result<Option<Duration>, Problem> {
    ms.map(|ms| Ok(Duration::from_millis(in_range(field, ms, range)?.into()))).transpose()
}

async fn shown(scope: &Scope, group: Group) -> Result<ShareGroupData, Problem> {
    let id = group.id();
    let offsets = scope.caller.kafka().share_offsets(id, WITH_LAG).await?;
    let dead_letter_count = pending_dead_letters(&scope.caller, id).await;
    let path = group_path(id);
    Ok(ShareGroupData {
        kind: "RookeryShareGroup".to_owned(),
        metadata: scope.metadata(&path, format_args!("share-group={id}")),
        cluster_id: scope.cluster.clone(),
        share_group_id: id.to_string(),
        state: screaming(&group.described.common.group_state),
        consumer_count: group.described.common.members.len(),
        topic_names: topics(&offsets),
        total_lag: offsets.into_values().map(|progress| progress.ok().map(|progress| progress.lag.unwrap_or(0))).sum(),
        dead_letter_topic: dead_letter_topic(&scope.image, id).map(str::to_owned),
        dead_letter_count,
        shares_dead_letters: dead_letter_count > Some(0) && shares_dead_letter_topic(&scope.image, id),
        coordinator: scope.link(format_args!("brokers/{}", group.coordinator)),
        consumers: scope.link(format_args!("consumer-groups/{}/consumers", segment(id))),
        configs: scope.link(format_args!("groups/{}/configs", segment(id))),
        partitions: scope.link(format_args!("{path}/partitions")),
        dead_letters: scope.link(format_args!("{path}/dead-letters")),
    })
}

/// List share groups, sorted by id
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/share-groups",
    params(Page),
    responses((status = 200, body = List<ShareGroupData>))
)]
async fn list_share_groups(scope: Scope, page: Page) -> Result<Json<List<ShareGroupData>>, Problem> {
    let kinds = GroupKinds { types: &[SHARE_PROTOCOL], is_listed: |id, _| !id.starts_with(CURSOR_PREFIX) };
    let ids = group_ids(&scope, &page, kinds).await?;
    let List { kind, metadata, data } =
        page.list(&scope, ("RookeryShareGroup", "share-groups"), ids, String::clone, |id| id)?;
    let groups = stream::iter(describe_listed(&scope, data).await?).map(|group| shown(&scope, group));
    let data = groups.buffered(CONCURRENCY).try_collect().await?;
    Ok(Json(List { kind, metadata, data }))
}

/// Get a share group
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}",
    responses((status = 200, body = ShareGroupData))
)]
async fn get_share_group(scope: Scope) -> Result<Json<ShareGroupData>, Problem> {
    let group = existing_group(&scope).await?;
    shown(&scope, group).await.map(Json)
}

/// Delete a share group that has no members
///
/// Discards its delivery state. Its topics and configs stay. Stop its HTTP receivers first: the
/// next receive creates the group again, and gets finished records again.
#[utoipa::path(
    delete,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}",
    responses((status = 204, description = "The group is deleted"))
)]
async fn delete_share_group(scope: Scope) -> Result<StatusCode, Problem> {
    let group = existing_group(&scope).await?;
    crate::groups::delete(&scope.caller, group.id()).await
}
