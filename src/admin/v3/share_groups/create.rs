//! Creates and configures queues, with the steps of [`queue_setup`] and the caller's ACLs. A queue
//! is a share group, the topic that it consumes, and usually a dead-letter topic.

use super::{Scope, group_id, in_range};
use crate::extract::{JsonBody, NoQuery};
use crate::kafka::{coordinator, refused};
use crate::positions::list_offsets;
use crate::previews::words::counted;
use crate::queues::{pending_dead_letters, shares_dead_letter_topic};
use crate::v3::topics::CHANGE_MAX_MS;
use crate::{Api, Caller, Problem, named};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use parking_lot::Mutex;
use rookery_client::group_description::GroupType;
use rookery_client::queue_setup::{
    self, Configs, DEAD_LETTER_ENABLE, DEAD_LETTER_PREFIX, DELAY_HEADER_ENABLE, DescribedConfigs, Mode, Queue,
    QueueAdmin, QueueGroup, QueueSetup, READ_COMMITTED,
};
use rookery_client::retry::Repeat;
use rookery_client::share_groups::{self, DEAD_LETTER_TOPIC, WITHOUT_LAG};
use rookery_client::{ClientError, IsolationLevel, check, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::{CreateTopicsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest};
use rookery_raft::controller::capped_topics::DEFAULT_REPLICATION_FACTOR;
use rookery_raft::controller::topic_rules::RETENTION_RULES;
use rookery_raft::ids::{TopicId, TopicPartition};
use rookery_raft::image::queue_topics;
use rookery_raft::record::AclOperation::Describe;
use rookery_raft::record::{ConfigResource, FeatureLevel};
use rookery_security::acl::Action;
use rookery_share::rpc::ShareRouter;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use utoipa::ToSchema;

/// How long a step waits for a new topic, its leaders or the group's coordinator.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a group stays in `KnownGroups`. Longer than a receive can wait, so that a polling
/// worker keeps its group known.
const KNOWN_FOR: Duration = Duration::from_secs(30);
const KNOWN_GROUPS_MAX: usize = 1024;

/// The settings to apply. The others keep their values.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueRequest {
    /// The topic that holds the records (default: the queue's topic, or else its name).
    topic_name: Option<String>,
    /// For a new topic (default: the cluster's).
    partitions_count: Option<i32>,
    /// For new topics (default: the cluster's).
    replication_factor: Option<i16>,
    /// Group configs by name, such as `share.record.lock.duration.ms`.
    configs: Option<BTreeMap<String, String>>,
    /// For a creation: return 409 if the queue exists, and leave it as it is.
    #[serde(default)]
    only_new: bool,
}

/// A queue that was created or configured.
#[derive(Serialize, ToSchema)]
pub struct QueueResponse {
    topic_name: String,
    dead_letter_topic: Option<String>,
    /// What was not applied as requested, and what an earlier queue of this name has left.
    warnings: Vec<String>,
}

/// Create a queue with its topic and dead-letter topic
///
/// Without `only_new`, it completes and updates a queue that exists, so it is safe to repeat after
/// a failure. Also needs Describe and DescribeConfigs on its topics, Create on missing ones, and
/// Write on the dead-letter topic. A new queue also needs Read on the group and on each topic.
#[utoipa::path(
    put,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}",
    request_body = QueueRequest,
    responses((status = 201, body = QueueResponse), (status = 200, body = QueueResponse))
)]
pub async fn create_queue(
    State(api): State<Api>,
    scope: Scope,
    _: NoQuery,
    JsonBody(request): JsonBody<QueueRequest>,
) -> Result<(StatusCode, Json<QueueResponse>), Problem> {
    if !request.only_new {
        return set_up(scope, request, Mode::Create).await;
    }
    let _claim = api.new_queues.claim(group_id(&scope)?)?;
    set_up(scope, request, Mode::CreateNew).await
}

/// Change the settings of a queue
///
/// Creates its dead-letter topic if that is missing. Also needs Describe and DescribeConfigs on its
/// topics, Create on missing ones, and Write on the dead-letter topic.
#[utoipa::path(
    patch,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}",
    request_body = QueueRequest,
    responses((status = 200, body = QueueResponse))
)]
pub async fn configure_queue(
    scope: Scope,
    _: NoQuery,
    JsonBody(request): JsonBody<QueueRequest>,
) -> Result<(StatusCode, Json<QueueResponse>), Problem> {
    if request.only_new {
        return Err(Problem::bad_request("only_new: applies only to the creation of a queue"));
    }
    set_up(scope, request, Mode::Configure).await
}

/// The broker configs that shape a new dead-letter topic.
#[derive(Serialize, ToSchema)]
pub struct DeadLetterRules {
    /// The prefix of its name, its default replicas and its retention limits; empty if unset.
    configs: BTreeMap<String, String>,
}

/// Get the broker configs that shape a new dead-letter topic
///
/// Lets a user create a queue with Kafka requests, without DescribeConfigs on the cluster. Every
/// dead-letter topic shows these values.
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/share-groups/-/dead-letter-rules",
    responses((status = 200, body = DeadLetterRules))
)]
pub async fn get_dead_letter_rules(scope: Scope, _: NoQuery) -> Result<Json<DeadLetterRules>, Problem> {
    let mut steps = Steps::new(&scope.caller);
    let mut names = vec![DEAD_LETTER_PREFIX, DEFAULT_REPLICATION_FACTOR];
    names.extend(RETENTION_RULES.map(|rule| rule.max));
    let mut configs = BTreeMap::new();
    for name in names {
        let value = steps.broker_config(name).await?;
        configs.insert(name.to_owned(), value.to_string());
    }
    Ok(Json(DeadLetterRules { configs }))
}

async fn set_up(scope: Scope, request: QueueRequest, mode: Mode) -> Result<(StatusCode, Json<QueueResponse>), Problem> {
    let QueueRequest { topic_name, partitions_count, replication_factor, configs, .. } = request;
    let setup = QueueSetup {
        queue: group_id(&scope)?.to_owned(),
        topic: topic_name,
        partitions: partitions_count.map(|n| in_range("partitions_count", n, 1..=i32::MAX)).transpose()?,
        replication_factor: replication_factor.map(|n| in_range("replication_factor", n, 1..=i16::MAX)).transpose()?,
        configs: configs.into_iter().flatten().map(|(name, value)| (name.into(), value.into())).collect(),
    };
    let Queue { is_new, topic, dead_letter_topic, mut warnings } =
        setup.run(&mut Steps::new(&scope.caller), mode).await?;
    if is_new {
        warnings.extend(earlier_dead_letters(&scope.caller, group_id(&scope)?).await);
    }
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(QueueResponse { topic_name: topic, dead_letter_topic, warnings })))
}

/// Warns of the dead letters that a deleted queue of the same name has left.
async fn earlier_dead_letters(caller: &Caller, queue: &str) -> Option<String> {
    let count = pending_dead_letters(caller, queue).await.filter(|count| *count > 0)?;
    (!shares_dead_letter_topic(&caller.image(), queue)).then(|| {
        format!(
            "its dead-letter topic already has {}; a redrive runs those records again, even if they succeed in the \
             new queue, unless you dismiss the dead letters first",
            counted(count, "dead letter")
        )
    })
}

/// The queues that this node is creating with `only_new`, so that one of two such requests fails.
#[derive(Default)]
pub struct NewQueues(Mutex<BTreeSet<String>>);

/// Releases its name when it is dropped.
struct Claim<'q> {
    queues: &'q NewQueues,
    name: String,
}

impl NewQueues {
    fn claim(&self, name: &str) -> Result<Claim<'_>, Problem> {
        if !self.0.lock().insert(name.to_owned()) {
            return Err(Problem::conflict(format!("another request is creating queue `{name}`")));
        }
        Ok(Claim { queues: self, name: name.to_owned() })
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.queues.0.lock().remove(&self.name);
    }
}

/// The groups that were found to exist without a dead-letter config, and their latest receives.
/// One that loses only its delivery state while its workers poll is created again as it was.
#[derive(Default)]
pub struct KnownGroups(Mutex<BTreeMap<String, Instant>>);

impl KnownGroups {
    fn contains(&self, group: &str, now: Instant) -> bool {
        self.0.lock().get(group).is_some_and(|latest| now < *latest + KNOWN_FOR)
    }

    fn insert(&self, group: &str, now: Instant) {
        let mut groups = self.0.lock();
        if groups.len() >= KNOWN_GROUPS_MAX && !groups.contains_key(group) {
            groups.clear();
        }
        groups.insert(group.to_owned(), now);
    }
}

/// Makes a group that a receive from `topics` is about to create read committed records and honour
/// delays, and gives it a dead-letter topic. Refuses the receive if it cannot, because the group
/// would discard failed records.
///
/// It cannot with an authorizer. The group may later receive from any topic, whose failed records
/// would then reach other readers, or stall on the ACLs of the first worker.
pub async fn before_receive(api: &Api, scope: &Scope, group: &str, topics: &[String]) -> Result<(), Problem> {
    let has_dead_letter_config =
        scope.image.configs.of(&configs::of_group(group)).is_some_and(|set| set.contains_key(DEAD_LETTER_TOPIC));
    if has_dead_letter_config {
        return Ok(());
    }
    ShareRouter::check_enabled(&scope.image)?;
    if api.known_groups.contains(group, Instant::now()) || describe(&scope.caller, group).await?.is_some() {
        api.known_groups.insert(group, Instant::now());
        return Ok(());
    }
    // The current image, because the group may have been deleted since the request began.
    if queue_topics::is_deleted(&scope.caller.image(), group) {
        let detail = format!("queue `{group}` was deleted: create it again with `rookery queue create`");
        return Err(Problem::not_found(detail).kafka(ErrorCode::GroupIdNotFound));
    }
    let refusal = |cause: &str| {
        let detail = format!(
            "there is no queue `{group}`: create it with `rookery queue create`; a receive cannot give it a \
             dead-letter topic: {cause}"
        );
        Problem::not_found(detail).kafka(ErrorCode::GroupIdNotFound)
    };
    if scope.caller.authorizer().is_ok() {
        return Err(refusal("the cluster has an authorizer"));
    }
    if ![FeatureLevel::SHARE_2, FeatureLevel::METADATA_7].iter().all(|level| scope.image.features.is_finalized(*level))
    {
        return Err(refusal("the upgrade is not finalized"));
    }
    match add_defaults(&scope.caller, group, topics).await {
        Err(problem) if problem.status < StatusCode::INTERNAL_SERVER_ERROR.as_u16() => Err(refusal(&problem.detail)),
        result => result,
    }
}

/// Gives a new group its default configs and dead-letter topic. The user has not requested them, so
/// this changes no existing topic or config.
async fn add_defaults(caller: &Caller, group: &str, topics: &[String]) -> Result<(), Problem> {
    let mut steps = Steps::new(caller);
    let prefix = steps.dead_letter_prefix().await?;
    let name = format!("{prefix}{group}");
    for topic in topics {
        queue_setup::check_names(topic, &[], Some(&name), &prefix).map_err(Problem::bad_request)?;
    }
    if let Some(id) = queue_setup::create_dead_letter_topic(&mut steps, &name, topics, None).await?
        && let Some(warning) = queue_setup::record_created(&mut steps, group, &name, id).await
    {
        tracing::warn!("{warning}");
    }
    let image = caller.image();
    let enabled = image.configs.of(&ConfigResource::topic(name.as_str())).and_then(|set| set.get(DEAD_LETTER_ENABLE));
    if enabled.is_none_or(|enabled| enabled != "true") {
        return Err(Problem::conflict(format!("topic {name} exists and does not accept dead letters")));
    }
    let resource = configs::of_group(group);
    let defaults = [READ_COMMITTED, (DELAY_HEADER_ENABLE, "true"), (DEAD_LETTER_TOPIC, name.as_str())];
    let mut changes: Configs = defaults.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    changes.retain(|name, _| image.configs.of(&resource).is_none_or(|set| !set.contains_key(name.as_str())));
    let validate_only = false;
    steps.alter_configs(queue_setup::set(&resource, &changes, validate_only)).await
}

/// The type and the member count of a group, if it exists.
async fn describe(caller: &Caller, id: &str) -> Result<Option<(GroupType, usize)>, Problem> {
    match caller.kafka().with_retry_timeout(STEP_TIMEOUT).describe_group(id).await {
        Ok((_, group)) => Ok(Some((group.group_type, group.common.members.len()))),
        Err(error) if error.kafka() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Runs the steps of a queue setup as Kafka requests of the caller.
pub struct Steps(Caller);

impl Steps {
    pub fn new(caller: &Caller) -> Self {
        Self(caller.with_retry_timeout(STEP_TIMEOUT))
    }
}

impl QueueAdmin for Steps {
    type Error = Problem;

    fn is(problem: &Problem, code: ErrorCode) -> bool {
        problem.is(code)
    }

    fn invalid(message: String) -> Problem {
        Problem::bad_request(message)
    }

    fn missing(queue: &str) -> Problem {
        Problem::not_found(format!("there is no queue `{queue}`")).kafka(ErrorCode::GroupIdNotFound)
    }

    fn taken(queue: &str) -> Problem {
        Problem::conflict(format!("queue `{queue}` already exists"))
    }

    async fn group(&mut self, id: &str) -> Result<Option<QueueGroup>, Problem> {
        let Some((group_type, members)) = describe(&self.0, id).await? else { return Ok(None) };
        if group_type != GroupType::Share {
            return Err(Problem::conflict(format!("group `{id}` is not a share group")));
        }
        let offsets = self.0.kafka().share_offsets(id, WITHOUT_LAG).await?;
        Ok(Some(QueueGroup { members, topics: share_groups::topics(&offsets) }))
    }

    /// Reads a broker config as the node. The caller needs no ACL on the cluster: every dead-letter
    /// topic shows the values that the steps read.
    async fn broker_config(&mut self, name: &str) -> Result<SmolStr, Problem> {
        let node = self.0.acting_as_node();
        let image = node.image();
        let brokers = || image.cluster.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id());
        let broker = brokers().min_by_key(|id| *id != node.node_id());
        let broker = broker.ok_or_else(|| Problem::unavailable("no broker is in service"))?;
        let mut found = node.kafka().describe_configs(&ConfigResource::broker(broker), Some(name)).await?;
        Ok(found.pop().and_then(|config| config.value).unwrap_or_default())
    }

    async fn configs(&mut self, resource: &ConfigResource) -> Result<DescribedConfigs, Problem> {
        Ok(self.0.kafka().describe_configs(resource, None).await?)
    }

    async fn alter_configs(&mut self, request: IncrementalAlterConfigsRequest) -> Result<(), Problem> {
        Ok(self.0.kafka().send_idempotent(&request, |response| configs::altered(&response)).await?)
    }

    async fn create_topic(&mut self, topic: CreatableTopic) -> Result<Option<TopicId>, Problem> {
        let name = topic.name.clone();
        let exists = || self.0.image().topics.by_name(&name).is_some();
        if exists() && self.0.may(Action::topic(Describe, &name)) {
            return Ok(None);
        }
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: CHANGE_MAX_MS, validate_only: false };
        let kafka = self.0.kafka();
        let created = kafka.send_idempotent(&request, |response| {
            let result = response.topics.first().ok_or_else(|| ClientError::omitted("the topic"))?;
            if result.error_code == ErrorCode::TopicAlreadyExists.code() {
                return Ok(None);
            }
            check(result.error_code, result.error_message.as_ref()).map(|()| Some(TopicId(result.topic_id)))
        });
        let id = created.await?;
        let is_visible = || exists().then_some(()).ok_or_else(|| refused(ErrorCode::RequestTimedOut));
        kafka.retry(Repeat::Idempotent, None, &|| Box::pin(std::future::ready(is_visible()))).await?;
        Ok(id)
    }

    async fn replication_factor(&mut self, topic: &str) -> Result<usize, Problem> {
        let image = self.0.image();
        let Some(topic) = image.topics.by_name(topic) else { return Ok(0) };
        Ok(topic.iter().map(|(_, partition)| partition.replication_factor()).max().unwrap_or(0))
    }

    async fn offsets(&mut self, topic: &str, timestamp: i64) -> Result<Vec<(i32, i64)>, Problem> {
        let topic = named::topic(&self.0.image(), topic)?.clone();
        let ids: Vec<_> =
            topic.iter().map(|(partition, _)| TopicPartition { topic: topic.name.clone(), partition }).collect();
        Ok(offsets_of(&self.0, &ids, timestamp).await?)
    }

    async fn start_at(&mut self, group: &str, topic: &str, offsets: &[(i32, i64)]) -> Result<(), Problem> {
        let kafka = self.0.kafka();
        let find = FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
        let alter = share_groups::alter_offsets(group, topic, offsets);
        let attempt = || async {
            let Some(node) = coordinator(&kafka.image(), group)? else {
                // This creates `__consumer_offsets` in a new cluster.
                kafka.send_to_any(&find).await?;
                return Err(refused(ErrorCode::CoordinatorNotAvailable));
            };
            share_groups::altered(&kafka.send_once(node, &alter, i16::MAX).await?)
        };
        Ok(kafka.retry(Repeat::Idempotent, Some(topic), &|| Box::pin(attempt())).await?)
    }
}

async fn offsets_of(caller: &Caller, ids: &[TopicPartition], timestamp: i64) -> Result<Vec<(i32, i64)>, ClientError> {
    let offsets = list_offsets(caller.kafka(), ids.iter(), timestamp, IsolationLevel::ReadUncommitted).await?;
    offsets.into_iter().map(|(id, offset)| Ok((id.partition, offset?))).collect()
}

#[cfg(test)]
mod tests {
    use super::{Instant, KNOWN_FOR, KNOWN_GROUPS_MAX, KnownGroups};

    #[test]
    fn known_groups_expire_and_are_bounded() {
        let (known, now) = (KnownGroups::default(), Instant::now());
        known.insert("q", now);
        assert!(known.contains("q", now) && !known.contains("other", now));
        assert!(!known.contains("q", now + KNOWN_FOR));
        (0..KNOWN_GROUPS_MAX).for_each(|n| known.insert(&n.to_string(), now));
        assert!(known.0.lock().len() <= KNOWN_GROUPS_MAX);
    }
}
