//! Creates and configures a queue, for both the command line and the HTTP API.
//!
//! A queue is a share group, the topic that it consumes, and usually a dead-letter topic.
//!
//! Nothing changes until the configs are validated. Every step is idempotent, so running it again
//! completes an interrupted run. The group comes last, so it never lacks its dead-letter topic.
//!
//! The id of each topic that a run creates is recorded in the group's configs. If the run is
//! interrupted before it records the id, deleting the queue later keeps that topic.

use super::configs::Change;
use super::share_groups::{CURSOR_PREFIX, DEAD_LETTER_TOPIC};
use super::{EARLIEST, LATEST, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::IncrementalAlterConfigsRequest;
use rookery_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use rookery_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::controller::capped_topics::DEFAULT_REPLICATION_FACTOR;
use rookery_raft::controller::topic_rules::RETENTION_RULES;
use rookery_raft::ids::TopicId;
use rookery_raft::image::config_def::{DURABILITY, DURABILITY_FSYNC, MESSAGE_BYTES_MAX};
use rookery_raft::image::queue_topics::{CREATED_TOPIC_IDS, DELETED};
use rookery_raft::record::ConfigResource;
use std::collections::BTreeMap;

/// The group config that makes the broker honour per-record delays.
pub const DELAY_HEADER_ENABLE: &str = "rookery.share.delay.header.enable";
/// The broker config with which the names of dead-letter topics start.
pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
/// The topic config that admits dead letters.
pub const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The group config that keeps the jobs of open and aborted transactions from the workers.
pub const READ_COMMITTED: (&str, &str) = ("share.isolation.level", "read_committed");
/// The group configs that the deletion of a queue removes.
pub const QUEUE_CONFIG_PREFIXES: [&str; 3] = ["share.", "rookery.share.", "errors.deadletterqueue."];
const OFFSET_RESET: &str = "share.auto.offset.reset";
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// Added to the source's `max.message.bytes`, for the headers of a dead letter.
const DEAD_LETTER_OVERHEAD: i64 = 64 << 10;
/// Kafka's `ConfigSource` of a value that is set on the topic, and on the group.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_GROUP_CONFIG: i8 = 8;
/// The start offset with which the first fetch applies `share.auto.offset.reset`.
const UNDECIDED: i64 = -1;

pub type Configs = BTreeMap<SmolStr, SmolStr>;
pub type DescribedConfigs = Vec<DescribeConfigsResourceResult>;

/// The admin requests that a setup needs. Each is sent with the user's ACLs, and retried.
#[allow(async_fn_in_trait, reason = "only the HTTP API's futures are Send")]
pub trait QueueAdmin {
    type Error;

    /// The error for a setup that is refused.
    fn invalid(message: String) -> Self::Error;
    /// The error for a queue that does not exist.
    fn missing(queue: &str) -> Self::Error;
    /// The error for a name that is in use.
    fn taken(queue: &str) -> Self::Error {
        Self::invalid(format!("queue `{queue}` already exists"))
    }
    /// Whether the error carries this Kafka error.
    fn is(error: &Self::Error, code: ErrorCode) -> bool;
    /// Fails if the group exists and is not a share group.
    async fn group(&mut self, id: &str) -> Result<Option<QueueGroup>, Self::Error>;
    /// The value on any one broker; empty if it has no such config.
    async fn broker_config(&mut self, name: &str) -> Result<SmolStr, Self::Error>;
    async fn dead_letter_prefix(&mut self) -> Result<SmolStr, Self::Error> {
        self.broker_config(DEAD_LETTER_PREFIX).await
    }
    async fn configs(&mut self, resource: &ConfigResource) -> Result<DescribedConfigs, Self::Error>;
    async fn alter_configs(&mut self, request: IncrementalAlterConfigsRequest) -> Result<(), Self::Error>;
    /// Returns the id from the response that confirms the creation, or `None` if the topic existed.
    async fn create_topic(&mut self, topic: CreatableTopic) -> Result<Option<TopicId>, Self::Error>;
    /// The topic's replication factor; 0 if it is not visible yet.
    async fn replication_factor(&mut self, topic: &str) -> Result<usize, Self::Error>;
    /// The offset of each partition at a ListOffsets timestamp.
    async fn offsets(&mut self, topic: &str, timestamp: i64) -> Result<Vec<(i32, i64)>, Self::Error>;
    /// Sets the group's start offsets in `topic`. Creates the group if it is missing.
    async fn start_at(&mut self, group: &str, topic: &str, offsets: &[(i32, i64)]) -> Result<(), Self::Error>;
}

#[derive(Default)]
pub struct QueueGroup {
    pub members: usize,
    pub topics: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Also gives the group those defaults of a queue that it does not override.
    Create,
    /// Like `Create`, but the group must not exist. Kafka cannot create one conditionally, so this
    /// is checked at the start, and again right before the configs are set.
    CreateNew,
    /// The group must exist.
    Configure,
}

/// What the user has specified.
pub struct QueueSetup {
    pub queue: String,
    pub topic: Option<String>,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub configs: Configs,
}

/// The queue after its setup.
pub struct Queue {
    pub is_new: bool,
    pub topic: String,
    pub dead_letter_topic: Option<String>,
    /// What was not applied as specified.
    pub warnings: Vec<String>,
}

impl QueueSetup {
    pub async fn run<A: QueueAdmin>(self, admin: &mut A, mode: Mode) -> Result<Queue, A::Error> {
        let Self { queue, topic, partitions, replication_factor, configs: mut changes } = self;
        if queue.starts_with(CURSOR_PREFIX) {
            return Err(A::invalid(format!("the prefix `{CURSOR_PREFIX}` is reserved")));
        }
        let before = admin.group(&queue).await?;
        let is_new = before.is_none();
        if is_new && mode == Mode::Configure {
            return Err(A::missing(&queue));
        }
        if !is_new && mode == Mode::CreateNew {
            return Err(A::taken(&queue));
        }
        let consumed = before.unwrap_or_default().topics;
        let topic = topic.unwrap_or_else(|| consumed.first().unwrap_or(&queue).clone());
        let group = configs::of_group(&queue);
        let mut effective = overrides(admin.configs(&group).await?);
        let prefix = admin.dead_letter_prefix().await?;
        if mode != Mode::Configure {
            let dead_letter_topic = format!("{prefix}{queue}");
            let defaults = [
                (OFFSET_RESET, "earliest"),
                (DELAY_HEADER_ENABLE, "true"),
                READ_COMMITTED,
                (DEAD_LETTER_TOPIC, &*dead_letter_topic),
            ];
            for (name, value) in defaults.into_iter().filter(|(name, _)| !effective.contains_key(*name)) {
                changes.entry(name.into()).or_insert_with(|| value.into());
            }
        }
        let mut removals = vec![DELETED];
        removals.retain(|name| effective.contains_key(*name) && !changes.contains_key(*name));
        effective.extend(changes.clone());
        let dead_letter_topic =
            effective.get(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty()).map(SmolStr::to_string);
        check_names(&topic, &consumed, dead_letter_topic.as_deref(), &prefix).map_err(A::invalid)?;
        // This only validates the configs. They are applied once the topics exist.
        admin.alter_configs(set(&group, &changes, true)).await?;

        let mut warnings = Vec::new();
        if let Some(id) = admin.create_topic(new_topic(&topic, partitions, replication_factor)).await? {
            warnings.extend(record_created(admin, &queue, &topic, id).await);
        } else if partitions.is_some() || replication_factor.is_some() {
            warnings.push(format!("topic {topic} exists, and keeps its partitions and replicas"));
        }
        if let Some(name) = &dead_letter_topic {
            match create_dead_letter_topic(admin, name, std::slice::from_ref(&topic), replication_factor).await? {
                Some(id) => warnings.extend(record_created(admin, &queue, name, id).await),
                None => enable_dead_letters(admin, name).await?,
            }
        }
        if mode == Mode::CreateNew && admin.group(&queue).await?.is_some() {
            return Err(A::taken(&queue));
        }
        let mut edits: Vec<(SmolStr, Change)> = Vec::new();
        edits.extend(changes.into_iter().map(|(name, value)| (name, Change::Set(value))));
        edits.extend(removals.into_iter().map(|name| (SmolStr::new(name), Change::Delete)));
        admin.alter_configs(configs::alter(&group, edits, false)).await?;
        let reset = effective.get(OFFSET_RESET).map_or("earliest", SmolStr::as_str);
        if !consumed.contains(&topic) && !subscribe(admin, &queue, &topic, reset).await? {
            warnings.push(format!(
                "queue {queue} has members, so it gets topic {topic} only when a consumer subscribes to it"
            ));
        }
        Ok(Queue { is_new, topic, dead_letter_topic, warnings })
    }
}

/// Records that a topic was created for a queue. Returns a warning if that fails, because the queue
/// works without it, and another run would no longer know who created the topic.
pub async fn record_created<A: QueueAdmin>(admin: &mut A, queue: &str, topic: &str, id: TopicId) -> Option<String> {
    let change = [(SmolStr::new(CREATED_TOPIC_IDS), Change::Append(id.to_string().into()))];
    let is_recorded = admin.alter_configs(configs::alter(&configs::of_group(queue), change, false)).await.is_ok();
    (!is_recorded)
        .then(|| format!("failed to record that topic {topic} belongs to queue {queue}; this needs metadata.version 9"))
}

pub fn check_names(
    topic: &str,
    consumed: &[String],
    dead_letter_topic: Option<&str>,
    prefix: &str,
) -> Result<(), String> {
    if let Some(name) = std::iter::once(topic).chain(dead_letter_topic).find(|name| !is_legal_topic_name(name)) {
        return Err(format!("`{name}` is not a valid topic name: use up to 249 letters, digits, `.`, `_` and `-`"));
    }
    match dead_letter_topic {
        Some(name) if !name.starts_with(prefix) => {
            Err(format!("the dead-letter topic {name} must start with `{prefix}` ({DEAD_LETTER_PREFIX})"))
        }
        Some(name) if name == topic || consumed.iter().any(|consumed| consumed == name) => {
            Err(format!("the dead-letter topic {name} must not be a topic of the queue"))
        }
        _ => Ok(()),
    }
}

/// The configs that are set on the group itself.
fn overrides(all: DescribedConfigs) -> Configs {
    let own = all.into_iter().filter(|config| config.config_source == DYNAMIC_GROUP_CONFIG);
    own.map(|config| (config.name, config.value.unwrap_or_default())).collect()
}

pub fn set(resource: &ConfigResource, values: &Configs, validate_only: bool) -> IncrementalAlterConfigsRequest {
    configs::alter(resource, values.iter().map(|(name, value)| (name.clone(), Some(value.clone()))), validate_only)
}

fn new_topic(name: &str, partitions: Option<i32>, replication_factor: Option<i16>) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replication_factor.unwrap_or(-1),
        ..Default::default()
    }
}

/// Creates a dead-letter topic with the longest retention that the cluster allows. It takes the
/// highest durability and record size among `sources`, and their highest replication factor as far
/// as brokers take new partitions. Returns `None` if it existed.
pub async fn create_dead_letter_topic<A: QueueAdmin>(
    admin: &mut A,
    name: &str,
    sources: &[String],
    replication_factor: Option<i16>,
) -> Result<Option<TopicId>, A::Error> {
    let mut values = BTreeMap::from([(DEAD_LETTER_ENABLE, "true"), ("cleanup.policy", "delete")]);
    let mut largest: i64 = 0;
    for source in sources {
        for config in admin.configs(&ConfigResource::topic(source.as_str())).await? {
            let value = config.value.unwrap_or_default();
            if config.name == MAX_MESSAGE_BYTES {
                largest = largest.max(value.parse().unwrap_or(0));
            } else if config.name == DURABILITY
                && config.config_source == DYNAMIC_TOPIC_CONFIG
                && value == DURABILITY_FSYNC
            {
                values.insert(DURABILITY, DURABILITY_FSYNC);
            }
        }
    }
    let limit = largest.saturating_add(DEAD_LETTER_OVERHEAD).min(MESSAGE_BYTES_MAX.into()).to_string();
    let mut topic = new_topic(name, Some(1), replication_factor);
    for (name, value) in values.into_iter().chain([(MAX_MESSAGE_BYTES, limit.as_str())]) {
        topic.configs.push(CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    }
    for rule in RETENTION_RULES {
        let max = admin.broker_config(rule.max).await?;
        let value = if max.is_empty() { "-1".into() } else { max };
        topic.configs.push(CreatableTopicConfig { name: rule.config.into(), value: Some(value) });
    }
    if replication_factor.is_none() {
        for replication_factor in factors_above_default(admin, sources).await? {
            match admin.create_topic(CreatableTopic { replication_factor, ..topic.clone() }).await {
                Err(error) if A::is(&error, ErrorCode::InvalidReplicationFactor) => {}
                result => return result,
            }
        }
    }
    admin.create_topic(topic).await
}

/// The replication factors that exceed the default, from the highest among `topics` down. Without
/// one, a new topic keeps the default, with which it also grows as brokers join.
async fn factors_above_default<A: QueueAdmin>(admin: &mut A, topics: &[String]) -> Result<Vec<i16>, A::Error> {
    let mut highest: usize = 0;
    for topic in topics {
        highest = highest.max(admin.replication_factor(topic).await?);
    }
    let default: usize = admin.broker_config(DEFAULT_REPLICATION_FACTOR).await?.parse().unwrap_or(1);
    Ok((default + 1..=highest).rev().filter_map(|factor| i16::try_from(factor).ok()).collect())
}

/// Makes an existing topic admit dead letters. If it already does, the user needs only one of the
/// DescribeConfigs and AlterConfigs permissions, so a failure to describe it is ignored.
async fn enable_dead_letters<A: QueueAdmin>(admin: &mut A, name: &str) -> Result<(), A::Error> {
    let topic = ConfigResource::topic(name);
    let current = admin.configs(&topic).await.unwrap_or_default();
    if current.iter().any(|config| config.name == DEAD_LETTER_ENABLE && config.value.as_deref() == Some("true")) {
        return Ok(());
    }
    admin.alter_configs(set(&topic, &Configs::from([(DEAD_LETTER_ENABLE.into(), "true".into())]), false)).await
}

/// Creates the group and decides its start in a topic. Returns false if members prevent that.
async fn subscribe<A: QueueAdmin>(admin: &mut A, queue: &str, topic: &str, reset: &str) -> Result<bool, A::Error> {
    let mut offsets = admin.offsets(topic, if reset == "latest" { LATEST } else { EARLIEST }).await?;
    if !["earliest", "latest"].contains(&reset) {
        offsets.iter_mut().for_each(|(_, offset)| *offset = UNDECIDED);
    }
    let group = admin.group(queue).await?.unwrap_or_default();
    if group.topics.iter().any(|consumed| consumed == topic) {
        return Ok(true);
    }
    if group.members == 0 {
        admin.start_at(queue, topic, &offsets).await?;
    }
    Ok(group.members == 0)
}
