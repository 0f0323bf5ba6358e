//! `rookery queue create` and `configure`. A queue is a share group with its topic and usually a
//! dead-letter topic. The commands need only the Kafka port.

use super::{milliseconds, no_such_queue};
use crate::address::ClusterAddress;
use crate::client::KafkaClient;
use crate::exit::WrongUsage;
use crate::group_offsets::{GroupSnapshot, places, set_start_offsets, share_snapshot};
use crate::http::HttpAddress;
use crate::output::{OutputArgument, say};
use crate::topic;
use anyhow::{Context, Result, ensure};
use clap::Args;
use rookery_base::text::escape;
use rookery_client::offset_reset::ResetTarget;
use rookery_client::queue_setup::{Configs, DescribedConfigs, Mode, Queue, QueueAdmin, QueueGroup, QueueSetup};
use rookery_client::share_groups::DEAD_LETTER_TOPIC;
use rookery_client::{ClientError, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::IncrementalAlterConfigsRequest;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::record::ConfigResource;
use serde_json::{Value, json};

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
    /// How long a consumer holds a record: 15s to 12h, unless the brokers change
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
}

pub async fn run(
    arguments: CreateArguments,
    mode: Mode,
    cluster: ClusterAddress,
    output: OutputArgument,
) -> Result<()> {
    let configs = arguments.group_configs()?;
    let CreateArguments { queue, topic, partitions, replication_factor, .. } = arguments;
    let setup = QueueSetup { queue: queue.clone(), topic, partitions, replication_factor, configs };
    let Queue { is_new, topic, dead_letter_topic, warnings } = setup.run(&mut cluster.client(), mode).await?;
    warnings.into_iter().for_each(say);
    let status = if is_new { "created" } else { "configured" };
    let result = json!({ "queue": queue, "status": status, "topic": topic, "dead_letter_topic": dead_letter_topic });
    output.show(&result, || {
        format!(
            "{status} queue {}: topic {topic}, dead-letter topic {}",
            escape(&queue),
            dead_letter_topic.as_deref().unwrap_or("none")
        )
    })
}

impl QueueAdmin for KafkaClient {
    type Error = anyhow::Error;

    fn invalid(message: String) -> anyhow::Error {
        WrongUsage(message).into()
    }

    fn missing(queue: &str) -> anyhow::Error {
        no_such_queue(queue).into()
    }

    fn is(error: &anyhow::Error, code: ErrorCode) -> bool {
        error.downcast_ref().and_then(ClientError::kafka) == Some(code)
    }

    async fn group(&mut self, id: &str) -> Result<Option<QueueGroup>> {
        let group = share_snapshot(self, id).await?;
        Ok(group.exists.then_some(QueueGroup { members: group.members, topics: group.topics }))
    }

    async fn broker_config(&mut self, name: &str) -> Result<SmolStr> {
        let is_denied = |error: &anyhow::Error| Self::is(error, ErrorCode::ClusterAuthorizationFailed);
        match self.patiently(async |client| broker_config(client, name).await).await {
            Err(denial) if is_denied(&denial) => dead_letter_rule(self.admin_api(), name).map_err(|error| {
                denial.context(format!(
                    "reading {name} needs DescribeConfigs on the cluster, or the admin API ({error:#})"
                ))
            }),
            result => result,
        }
    }

    async fn configs(&mut self, resource: &ConfigResource) -> Result<DescribedConfigs> {
        self.describe_configs(resource, None).await
    }

    async fn alter_configs(&mut self, request: IncrementalAlterConfigsRequest) -> Result<()> {
        self.patiently(async |client| Ok(configs::altered(&client.send_to_any(&request).await?)?)).await
    }

    async fn create_topic(&mut self, new: CreatableTopic) -> Result<Option<TopicId>> {
        Ok(topic::create(self, new, true).await?.filter(|id| *id != TopicId::NONE))
    }

    async fn replication_factor(&mut self, topic: &str) -> Result<usize> {
        let metadata = self.patiently(async |client| Ok(client.metadata(Some(&[topic])).await?)).await?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        // The fewest, because a partition that is being reassigned lists its old and new replicas.
        Ok(partitions.map(|partition| partition.replica_nodes.len()).min().unwrap_or(0))
    }

    async fn offsets(&mut self, topic: &str, timestamp: i64) -> Result<Vec<(i32, i64)>> {
        places(self, topic, None, ResetTarget::Time(timestamp), &GroupSnapshot::default()).await
    }

    async fn start_at(&mut self, group: &str, topic: &str, offsets: &[(i32, i64)]) -> Result<()> {
        self.patiently(async |client| set_start_offsets(client, group, topic, offsets).await).await
    }
}

/// Reads one of the broker configs that the HTTP API shows to every user.
fn dead_letter_rule(api: &HttpAddress, name: &str) -> Result<SmolStr> {
    let rules = api.resource::<Value>("share-groups/-/dead-letter-rules")?;
    rules.json["configs"][name].as_str().map(SmolStr::new).context("the response omits it")
}

async fn broker_config(client: &mut KafkaClient, name: &str) -> Result<SmolStr> {
    let broker = client.metadata(Some(&[])).await?.brokers.first().context("no broker is in service")?.node_id;
    let request = configs::describe(&ConfigResource::broker(NodeId(broker)), Some(name));
    let mut found = configs::described(client.cluster().send_to_node(broker, &request, i16::MAX).await?)?;
    Ok(found.pop().and_then(|config| config.value).unwrap_or_default())
}
