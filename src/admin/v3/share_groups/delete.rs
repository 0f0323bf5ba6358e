//! Purges and deletes queues: share groups with their topics. Both are safe to repeat after a
//! failure.
//!
//! A deletion checks all ACLs first. It then removes the topics, the group and its configs in this
//! order, because each is found through the next. It removes only topics that the queue created and
//! that are named after it, and only if every coordinator confirms that no other group uses them.
//!
//! If a consumed topic stays, so does the config [`queue_topics::DELETED`]. HTTP receivers are not
//! members, so they may still be running. A deletion that adds such a mark removes those older than
//! 30 days, so that temporary queues leave a bounded number.
//!
//! The redrive cursor, which records the dead letters that were delivered again (*redriven*), stays
//! with the dead-letter topic, so that a later queue of the same name is not offered the dead
//! letters that were redriven.

use super::create::Steps;
use super::{Scope, authorize_topic_id, existing_group, group_id};
use crate::extract::{JsonBody, NoQuery};
use crate::queues::{CONCURRENCY, check_purgeable, dead_letter_topic};
use crate::v3::topics::CHANGE_MAX_MS;
use crate::{Api, Caller, Problem, groups, named};
use axum::Json;
use axum::extract::State;
use futures_util::{StreamExt, TryStreamExt, stream};
use rookery_api::{DeleteQueueResponse, KeptTopic, PurgeResponse};
use rookery_base::clock;
use rookery_client::configs::{self, Change};
use rookery_client::queue_setup::{QUEUE_CONFIG_PREFIXES, QueueAdmin};
use rookery_client::share_groups::{CURSOR_PREFIX, DEAD_LETTER_TOPIC, WITHOUT_LAG};
use rookery_client::{ClientError, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use rookery_protocol::messages::{DeleteTopicsRequest, IncrementalAlterConfigsRequest};
use rookery_protocol::topics::is_internal;
use rookery_raft::controller::topic_rules::{DELETION_PROTECTION, is_protected};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, queue_topics};
use rookery_raft::record::AclOperation::{Delete, Describe};
use rookery_raft::record::{ConfigResource, FeatureLevel};
use rookery_security::acl::Action;
use serde::Deserialize;
use utoipa::ToSchema;

/// How long the mark of a deleted queue lasts at least.
const MARK_LIFETIME_MS: i64 = 30 * 24 * 60 * 60 * 1000;
/// The most marks that one deletion removes.
const OLD_MARKS_MAX: usize = 100;

/// An empty object.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeRequest {}

/// How to delete a queue.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteQueueRequest {
    /// Delete no topic.
    #[serde(default)]
    keep_topics: bool,
    /// Return the result without deleting anything.
    #[serde(default)]
    dry_run: bool,
}

/// Discard the unfinished records of a queue
///
/// Its consumers may keep running, but lose their locks. The records stay in the topic for other
/// groups, and the dead letters stay too. Also needs Read on each topic.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/purge",
    request_body = PurgeRequest,
    responses((status = 200, body = PurgeResponse))
)]
pub async fn purge_queue(scope: Scope, _: NoQuery, _: JsonBody<PurgeRequest>) -> Result<Json<PurgeResponse>, Problem> {
    let Scope { caller, image, .. } = &scope;
    check_purgeable(image)?;
    existing_group(&scope).await?;
    let queue = group_id(&scope)?;
    // As the node, so that a topic that is hidden from the caller is refused instead of skipped.
    let offsets = caller.acting_as_node().kafka().share_offsets(queue, WITHOUT_LAG).await?;
    let mut partitions = Vec::new();
    for id in offsets.into_keys() {
        let topic_id = image
            .topics
            .id_of(&id.topic)
            .ok_or_else(|| Problem::unavailable("the queue's topics have just changed"))?;
        authorize_topic_id(&scope, topic_id)?;
        partitions.push(TopicIdPartition { topic_id, partition: id.partition });
    }
    let router = caller.share_router()?;
    let mut purges = Vec::new();
    for (partition, end) in router.end_offsets(&partitions).await {
        purges.push(router.purge(caller.origin(), queue, partition, end?));
    }
    let counts: Vec<i64> = stream::iter(purges).buffered(CONCURRENCY).try_collect().await?;
    Ok(Json(PurgeResponse { purged: counts.into_iter().sum() }))
}

/// Delete a queue that has no members, with its configs and its own topics
///
/// Its own topics are `QUEUE` and `dlq.QUEUE`, if it created them and no other group uses them. If
/// its topic stays, a receive returns 404. Also needs Delete on the topics that it deletes.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/delete",
    request_body = DeleteQueueRequest,
    responses((status = 200, body = DeleteQueueResponse))
)]
pub async fn delete_queue(
    State(api): State<Api>,
    mut scope: Scope,
    _: NoQuery,
    JsonBody(request): JsonBody<DeleteQueueRequest>,
) -> Result<Json<DeleteQueueResponse>, Problem> {
    // Stale metadata could hide that another queue uses the dead-letter topic.
    scope.caller.acting_as_node().kafka().catch_up().await?;
    scope.refresh();
    let Scope { caller, image, .. } = &scope;
    let queue = group_id(&scope)?;
    let mut steps = Steps::new(caller);
    let removals = config_removals(image, queue);
    let topics = match steps.group(queue).await? {
        Some(group) if group.members > 0 => {
            let detail = format!("queue `{queue}` has members: stop its consumers first");
            return Err(Problem::conflict(detail).kafka(ErrorCode::NonEmptyGroup));
        }
        None if removals.is_empty() => return Err(Steps::missing(queue)),
        group => group.unwrap_or_default().topics,
    };
    let plan = plan(&api, &scope, topics, request.keep_topics).await?;
    if !request.dry_run {
        let validate_only = false;
        // As the node, so that a topic that is hidden from the caller counts too.
        let consumed = Steps::new(&caller.acting_as_node()).group(queue).await?.unwrap_or_default().topics;
        if image.features.is_finalized(FeatureLevel::METADATA_9)
            && consumed.iter().any(|name| !plan.deleted_topics.contains(name))
        {
            mark_deleted(caller, image, queue).await?;
        }
        for name in &plan.deleted_topics {
            delete_topic(caller, named::topic(image, name)?.id).await?;
        }
        let dead_letters = dead_letter_topic(image, queue);
        if !plan.kept_topics.iter().any(|kept| Some(kept.topic_name.as_str()) == dead_letters) {
            // A redrive has created this group as the node.
            delete_group(&caller.acting_as_node(), &format!("{CURSOR_PREFIX}{queue}")).await?;
        }
        delete_group(caller, queue).await?;
        steps.alter_configs(configs::alter(&configs::of_group(queue), removals, validate_only)).await?;
    }
    Ok(Json(plan))
}

/// Leaves the mark of a deleted queue, and removes old ones.
async fn mark_deleted(caller: &Caller, image: &MetadataImage, queue: &str) -> Result<(), Problem> {
    let validate_only = false;
    let alter = |group: &ConfigResource, change| {
        configs::alter(group, [(SmolStr::new(queue_topics::DELETED), change)], validate_only)
    };
    let guard = caller.controller()?.stalls().clock();
    let now_ms = guard.not_behind(clock::unix_ms());
    let old = queue_topics::deleted_before(image, now_ms - MARK_LIFETIME_MS).take(OLD_MARKS_MAX);
    let resources = Vec::from_iter(old.flat_map(|group| alter(group, Change::Delete).resources));
    if !resources.is_empty() && guard.trusts(now_ms) {
        let removal = IncrementalAlterConfigsRequest { resources, validate_only };
        Steps::new(&caller.acting_as_node()).alter_configs(removal).await?;
    }
    Steps::new(caller).alter_configs(alter(&configs::of_group(queue), Change::Set(now_ms.to_string().into()))).await
}

fn config_removals(image: &MetadataImage, queue: &str) -> Vec<(SmolStr, Change)> {
    let names = image.configs.of(&configs::of_group(queue)).into_iter().flat_map(|set| set.keys());
    let names = names.filter(|name| QUEUE_CONFIG_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
    let names = names.filter(|name| name.as_str() != queue_topics::DELETED);
    names.map(|name| (SmolStr::new(name), Change::Delete)).collect()
}

async fn plan(
    api: &Api,
    scope: &Scope,
    consumed: Vec<String>,
    keep_topics: bool,
) -> Result<DeleteQueueResponse, Problem> {
    let Scope { caller, image, .. } = scope;
    let queue = group_id(scope)?;
    let prefix = Steps::new(caller).dead_letter_prefix().await?;
    let mut topics: Vec<(bool, String)> = consumed.into_iter().map(|name| (name == queue, name)).collect();
    topics.extend(dead_letter_topic(image, queue).map(|name| (name == format!("{prefix}{queue}"), name.to_owned())));
    topics.retain(|(_, name)| image.topics.by_name(name).is_some());
    // Evidence: the queue's setup has recorded the id that CreateTopics returned to it.
    let created = queue_topics::created(image, queue);
    let mut plan = DeleteQueueResponse::default();
    for (is_named_after_queue, topic_name) in topics {
        let reason = if keep_topics {
            Some("as requested".to_owned())
        } else if !is_named_after_queue || is_internal(&topic_name) {
            Some("it is not named after the queue".to_owned())
        } else if image.topics.id_of(&topic_name).is_none_or(|id| !created.contains(&id)) {
            Some("the queue did not create it, or did so before the upgrade to 0.5.0".to_owned())
        } else if is_protected(image, &topic_name) {
            Some(format!("{DELETION_PROTECTION}=true protects it"))
        } else {
            other_user(api, scope, queue, &topic_name).await?
        };
        if let Some(reason) = reason {
            plan.kept_topics.push(KeptTopic { topic_name, reason });
            continue;
        }
        if !caller.may(Action::cluster(Delete)) {
            caller.authorize(Action::topic(Delete, &topic_name))?;
        }
        plan.deleted_topics.push(topic_name);
    }
    Ok(plan)
}

/// Names another group that consumes `topic` or writes its dead letters there.
///
/// Evidence: a topic counts as unused only if every coordinator has listed its consumers.
async fn other_user(api: &Api, scope: &Scope, queue: &str, topic: &str) -> Result<Option<String>, Problem> {
    let mut users = groups::consumers_of(api, &scope.caller, topic).await?;
    for (resource, set) in scope.image.configs.iter() {
        users.extend(set.get(DEAD_LETTER_TOPIC).is_some_and(|name| name.trim() == topic).then_some(resource.name));
    }
    // A cursor can outlast its queue, and the configs name each queue that still uses the topic.
    let other = users.iter().find(|id| id.as_str() != queue && !id.starts_with(CURSOR_PREFIX));
    Ok(other.map(|id| match scope.caller.may(Action::group(Describe, id)) {
        true => format!("group {id} uses it"),
        false => "another group uses it".to_owned(),
    }))
}

async fn delete_topic(caller: &Caller, id: TopicId) -> Result<(), ClientError> {
    let topics = vec![DeleteTopicState { name: None, topic_id: id.0 }];
    let request = DeleteTopicsRequest { topics, timeout_ms: CHANGE_MAX_MS, ..Default::default() };
    let result = caller.kafka().send_to_any(&request).await?.responses.pop();
    let result = result.ok_or_else(|| ClientError::omitted("the topic"))?;
    check(result.error_code, result.error_message.as_ref())
}

async fn delete_group(caller: &Caller, id: &str) -> Result<(), Problem> {
    match groups::delete(caller, id).await {
        Err(problem) if !problem.is(ErrorCode::GroupIdNotFound) => Err(problem),
        _ => Ok(()),
    }
}
