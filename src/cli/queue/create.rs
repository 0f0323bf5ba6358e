//! `rookery queue create` and `configure`. Every step is idempotent, so running the command again
//! completes an interrupted run.

use super::{DELAY_HEADER_ENABLE, milliseconds, no_such_queue};
use crate::address::ClusterAddress;
use crate::client::KafkaClient;
use crate::exit::WrongUsage;
use crate::group_offsets::{Place, places, set_start_offsets, share_snapshot};
use crate::output::{OutputArgument, say};
use crate::topic;
use anyhow::{Context, Result, ensure};
use clap::Args;
use rookery_base::text::escape;
use rookery_client::share_groups::{CURSOR_PREFIX, DEAD_LETTER_TOPIC};
use rookery_client::{EARLIEST, LATEST, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::topics::is_legal_topic_name;
use rookery_raft::ids::NodeId;
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;
use rookery_raft::record::ConfigResource;
use serde_json::json;
use std::collections::BTreeMap;

const OFFSET_RESET: &str = "share.auto.offset.reset";
const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Added to the source's `max.message.bytes`, for the headers of a dead letter.
const DEAD_LETTER_OVERHEAD: i64 = 64 << 10;
/// Kafka's `ConfigSource` of a value that is set on the group.
const DYNAMIC_GROUP_CONFIG: i8 = 8;
/// The start offset with which the first fetch applies `share.auto.offset.reset`.
const UNDECIDED: i64 = -1;

type Configs = BTreeMap<SmolStr, SmolStr>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Also gives the group those defaults of a queue that it does not override.
    Create,
    /// The group must exist.
    Configure,
}

#[derive(Args)]
pub struct CreateArguments {
    /// Queue name, which is the id of its share group
    queue: String,
    /// Topic that holds the records; several queues can share one [default: the queue name]
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions of a new topic; it does not limit the number of consumers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replicas per partition of new topics [default: the cluster's default.replication.factor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// How long a consumer holds a record: 15s to 1m, unless the brokers change
    /// group.share.min.record.lock.duration.ms or its maximum [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    lock: Option<u32>,
    /// Deliveries after which a record is dead-lettered [default: 5]
    #[arg(long, value_name = "N")]
    max_deliveries: Option<u32>,
    /// Wait before the first retry; it doubles with each further one [default: 0s]
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    backoff: Option<u32>,
    /// Delay every record [default: 0s]
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    delay: Option<u32>,
    /// With `key`, deliver the records of each key one at a time and in order [default: none]
    #[arg(long, value_parser = ["none", "key"])]
    ordering: Option<String>,
    /// Topic for rejected and exhausted records [default: dlq.QUEUE]
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Discard rejected and exhausted records
    #[arg(long, conflicts_with = "dead_letter_topic")]
    no_dead_letter_topic: bool,
    /// Any other group config to set (repeatable)
    #[arg(long = "config", value_name = "NAME=VALUE")]
    configs: Vec<String>,
}

impl CreateArguments {
    fn group_configs(&self) -> Result<Configs> {
        let number = |value: Option<u32>| value.map(|value| value.to_string());
        let flags = [
            ("share.record.lock.duration.ms", number(self.lock)),
            ("share.delivery.count.limit", number(self.max_deliveries)),
            ("rookery.share.retry.backoff.ms", number(self.backoff)),
            ("rookery.share.delivery.delay.ms", number(self.delay)),
            ("rookery.share.ordering", self.ordering.clone()),
            (DEAD_LETTER_TOPIC, self.dead_letter_topic.clone().or(self.no_dead_letter_topic.then(String::new))),
        ];
        let mut configs: Configs =
            flags.into_iter().filter_map(|(name, value)| Some((name.into(), value?.into()))).collect();
        for config in &self.configs {
            let (name, value) =
                config.split_once('=').ok_or_else(|| WrongUsage(format!("--config {config}: expected NAME=VALUE")))?;
            ensure!(configs.insert(name.into(), value.into()).is_none(), WrongUsage(format!("{name} is set twice")));
        }
        Ok(configs)
    }

    fn new_topic(&self, name: &str, num_partitions: i32) -> CreatableTopic {
        let replication_factor = self.replication_factor.unwrap_or(-1);
        CreatableTopic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
    }
}

pub async fn run(
    arguments: CreateArguments,
    mode: Mode,
    cluster: ClusterAddress,
    output: OutputArgument,
) -> Result<()> {
    let queue = &arguments.queue;
    ensure!(!queue.starts_with(CURSOR_PREFIX), WrongUsage(format!("the prefix `{CURSOR_PREFIX}` is reserved")));
    let mut changes = arguments.group_configs()?;
    let client = &mut cluster.client();
    let before = share_snapshot(client, queue).await?;
    ensure!(before.exists || mode == Mode::Create, no_such_queue(queue));
    let topic = arguments.topic.as_ref().or(before.topics.first()).unwrap_or(queue);
    let group = configs::of_group(queue);
    let current = overrides(client, &group).await?;
    let prefix = client.patiently(dead_letter_prefix).await?;
    if mode == Mode::Create {
        let defaults = [
            (OFFSET_RESET, "earliest"),
            (DELAY_HEADER_ENABLE, "true"),
            (DEAD_LETTER_TOPIC, &format!("{prefix}{queue}")),
        ];
        for (name, value) in defaults.into_iter().filter(|(name, _)| !current.contains_key(*name)) {
            changes.entry(name.into()).or_insert_with(|| value.into());
        }
    }
    let effective = |name: &str| changes.get(name).or(current.get(name)).map(SmolStr::as_str);
    let dead_letter_topic = effective(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty());
    for name in std::iter::once(topic.as_str()).chain(dead_letter_topic) {
        let wrong = format!("`{name}` is not a valid topic name: use up to 249 letters, digits, `.`, `_` and `-`");
        ensure!(is_legal_topic_name(name), WrongUsage(wrong));
    }
    if let Some(name) = dead_letter_topic {
        let wrong = |why: &str| WrongUsage(format!("the dead-letter topic {name} {why}"));
        ensure!(name.starts_with(&*prefix), wrong(&format!("must start with `{prefix}` ({DEAD_LETTER_PREFIX})")));
        ensure!(
            before.topics.iter().chain([topic]).all(|consumed| consumed != name),
            wrong("must not be a topic of the queue")
        );
    }
    set_configs(client, &group, &changes, true).await?;

    let is_new = topic::create(client, arguments.new_topic(topic, arguments.partitions.unwrap_or(-1)), true).await?;
    if !is_new && (arguments.partitions.is_some() || arguments.replication_factor.is_some()) {
        say(format_args!("topic {topic} exists, and keeps its partitions and replicas"));
    }
    if let Some(name) = dead_letter_topic {
        create_dead_letter_topic(client, arguments.new_topic(name, 1), topic).await?;
    }
    set_configs(client, &group, &changes, false).await?;
    if !before.topics.contains(topic) {
        subscribe(client, queue, topic, effective(OFFSET_RESET).unwrap_or("earliest")).await?;
    }

    let status = if before.exists { "configured" } else { "created" };
    let result = json!({ "queue": queue, "status": status, "topic": topic, "dead_letter_topic": dead_letter_topic });
    output.show(&result, || {
        format!(
            "{status} queue {}: topic {topic}, dead-letter topic {}",
            escape(queue),
            dead_letter_topic.unwrap_or("none")
        )
    })
}

/// The configs that are set on the group itself.
async fn overrides(client: &mut KafkaClient, group: &ConfigResource) -> Result<Configs> {
    let all = configs::described(client.ask_any(&configs::describe(group, None)).await?)?;
    let own = all.into_iter().filter(|config| config.config_source == DYNAMIC_GROUP_CONFIG);
    Ok(own.map(|config| (config.name, config.value.unwrap_or_default())).collect())
}

async fn set_configs(
    client: &mut KafkaClient,
    resource: &ConfigResource,
    values: &Configs,
    validate_only: bool,
) -> Result<()> {
    let changes = values.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
    let request = configs::alter(resource, changes, validate_only);
    client.patiently(async |client| Ok(configs::altered(&client.ask_any(&request).await?)?)).await
}

async fn dead_letter_prefix(client: &mut KafkaClient) -> Result<SmolStr> {
    let broker = client.metadata(Some(&[])).await?.brokers.first().context("no broker is in service")?.node_id;
    let request = configs::describe(&ConfigResource::broker(NodeId(broker)), Some(DEAD_LETTER_PREFIX));
    let mut found = configs::described(client.cluster().ask_node(broker, &request, i16::MAX).await?)?;
    Ok(found.pop().and_then(|config| config.value).unwrap_or_default())
}

/// A new topic keeps its records forever, and takes the largest records of `source`.
async fn create_dead_letter_topic(client: &mut KafkaClient, mut new: CreatableTopic, source: &str) -> Result<()> {
    let limit = client.patiently(async |client| client.topic_config(source, "max.message.bytes").await).await?;
    let limit: i64 = limit.and_then(|limit| limit.parse().ok()).context("the topic has no max.message.bytes")?;
    let limit =
        format!("max.message.bytes={}", limit.saturating_add(DEAD_LETTER_OVERHEAD).min(MESSAGE_BYTES_MAX.into()));
    let configs = ["cleanup.policy=delete", "retention.ms=-1", "retention.bytes=-1", &limit];
    new.configs = configs.into_iter().map(topic::config).collect::<Result<_>>()?;
    let resource = ConfigResource::topic(new.name.as_str());
    topic::create(client, new, true).await?;
    set_configs(client, &resource, &Configs::from([(DEAD_LETTER_ENABLE.into(), "true".into())]), false).await
}

/// Creates the group and decides its start in a topic that it does not consume yet.
async fn subscribe(client: &mut KafkaClient, queue: &str, topic: &str, reset: &str) -> Result<()> {
    let mut offsets =
        places(client, topic, None, Place::Time(if reset == "latest" { LATEST } else { EARLIEST })).await?;
    if !["earliest", "latest"].contains(&reset) {
        offsets.iter_mut().for_each(|(_, offset)| *offset = UNDECIDED);
    }
    let group = share_snapshot(client, queue).await?;
    if group.topics.iter().any(|consumed| consumed == topic) {
        return Ok(());
    }
    if group.members > 0 {
        say(format_args!("queue {queue} has members, so it gets topic {topic} only when a consumer subscribes to it"));
        return Ok(());
    }
    client.patiently(async |client| set_start_offsets(client, queue, topic, &offsets).await).await
}
