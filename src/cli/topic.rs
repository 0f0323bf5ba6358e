//! `rookery topic create|list|describe|search|grow|delete|elect`.

use super::client::{KafkaClient, check};
use super::confirm::Confirm;
use super::exit::WrongUsage;
use super::output::{OutputArgument, say};
use super::{elect, topic_delete, topic_search, topic_show};
use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use rookery_client::retry::Repeat;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopic;
use rookery_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use rookery_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest};
use rookery_raft::ids::TopicId;
use serde_json::json;

/// The timeout of a change. A controller with a majority decides at once; without one, the caller
/// gets an error only after this time.
pub const CHANGE_MAX_MS: i32 = 10_000;
/// The timeout of one attempt at a change that is retried.
const TRY_MAX_MS: i32 = 3_000;

/// Create, list, describe, search, grow and delete topics, and elect partition leaders
#[derive(Args)]
#[command(after_help = "\
Topic configs use Kafka's names; `rookery config` changes them later.

  rookery topic create orders --partitions 12 --config retention.ms=3600000
  rookery topic create orders --if-not-exists    succeed even if the topic exists
  rookery topic list --output json
  rookery topic describe orders                  show replicas, offsets, sizes, writers and readers
  rookery topic grow orders --partitions 24      changes which partition each key maps to
  rookery topic delete orders                    prompts on a terminal; --yes skips the prompt")]
pub struct TopicArguments {
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Subcommand)]
enum TopicCommand {
    /// Create a topic
    Create {
        /// Topic name: letters, digits, `.`, `_` and `-`
        name: String,
        /// Number of partitions [default: the cluster's num.partitions]
        #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Replicas per partition [default: the cluster's default.replication.factor]
        #[arg(long, value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// Topic config to set (repeatable)
        #[arg(long = "config", value_name = "NAME=VALUE")]
        configs: Vec<String>,
        /// Succeed if the topic already exists
        #[arg(long)]
        if_not_exists: bool,
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        cluster: super::ClusterAddress,
    },
    /// List all topics; on a terminal, with their records, sizes and traffic
    List {
        /// Show records, sizes and traffic also in a pipe, and in JSON
        #[arg(long, short)]
        long: bool,
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        cluster: super::ClusterAddress,
    },
    /// Show a topic's replicas, offsets and sizes, and who writes and reads it
    Describe {
        /// Topic name
        name: String,
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        cluster: super::ClusterAddress,
    },
    /// Increase the partition count of a topic
    Grow {
        /// Topic name
        name: String,
        /// New total number of partitions
        #[arg(long)]
        partitions: i32,
        #[command(flatten)]
        confirm: Confirm,
        #[command(flatten)]
        output: OutputArgument,
        #[command(flatten)]
        cluster: super::ClusterAddress,
    },
    Search(topic_search::SearchArguments),
    Elect(elect::ElectArguments),
    Delete(topic_delete::DeleteArguments),
}

/// Runs a `rookery topic` command.
pub async fn run(arguments: TopicArguments) -> Result<()> {
    match arguments.command {
        TopicCommand::Create { name, partitions, replication_factor, configs, if_not_exists, output, cluster } => {
            let topic = CreatableTopic {
                name: SmolStr::new(&name),
                num_partitions: partitions.unwrap_or(-1),
                replication_factor: replication_factor.unwrap_or(-1),
                configs: configs.iter().map(|c| config(c)).collect::<Result<_>>()?,
                ..Default::default()
            };
            let is_new = create(&mut cluster.client(), topic, if_not_exists).await?.is_some();
            output.show_json(&json!({ "topic": name, "status": if is_new { "created" } else { "exists" } }))
        }
        TopicCommand::List { long, output, cluster } => topic_show::list(cluster, long, output).await,
        TopicCommand::Describe { name, output, cluster } => topic_show::describe(cluster, &name, output).await,
        TopicCommand::Grow { name, partitions, confirm, output, cluster } => {
            confirm_growth(&mut cluster.clone().client(), &name, partitions, confirm).await?;
            let topic = CreatePartitionsTopic { name: SmolStr::new(&name), count: partitions, assignments: None };
            let request =
                CreatePartitionsRequest { topics: vec![topic], timeout_ms: CHANGE_MAX_MS, validate_only: false };
            let grow = async |client: &mut KafkaClient| {
                let response = client.send_to_any(&request).await?;
                let Some(result) = response.results.first() else { bail!("the response omits topic {name}") };
                check(result.error_code, result.error_message.as_ref()).with_context(|| format!("topic {name}"))
            };
            cluster.client().retry(Repeat::IfNotApplied, None, grow).await?;
            say(format_args!("warning: topic {name}: {}", rookery_declare::KEYS_MOVE));
            output.show_json(&json!({ "topic": name, "status": "grown", "partitions": partitions }))
        }
        TopicCommand::Search(arguments) => topic_search::run(&arguments),
        TopicCommand::Elect(arguments) => elect::run(arguments).await,
        TopicCommand::Delete(arguments) => topic_delete::run(arguments).await,
    }
}

/// Prompts on a terminal before a compacted topic gets more partitions.
async fn confirm_growth(client: &mut KafkaClient, name: &str, partitions: i32, confirm: Confirm) -> Result<()> {
    if !confirm.prompts() || i32::try_from(client.topic(name).await?.partitions.len())? >= partitions {
        return Ok(());
    }
    // A user who may not read the policy is not prompted, but gets the warning afterwards.
    let policy = client.topic_config(name, "cleanup.policy").await.ok().flatten();
    if !policy.is_some_and(|policy| policy.contains("compact")) {
        return Ok(());
    }
    let effect = format!(
        "topic {name} is compacted, and most keys will move to other partitions: new values and tombstones will not \
         replace their old records, and partitions cannot be removed"
    );
    confirm.ask_on_terminal([effect], &format!("Grow topic {name} to {partitions} partitions?"))
}

/// Parses the `NAME=VALUE` of a `--config` flag.
pub fn config(text: &str) -> Result<CreatableTopicConfig> {
    let Some((name, value)) = text.split_once('=') else {
        let why = format!("--config {text}: expected NAME=VALUE, such as --config retention.ms=3600000");
        return Err(WrongUsage(why).into());
    };
    Ok(CreatableTopicConfig { name: SmolStr::new(name), value: Some(SmolStr::new(value)) })
}

/// Creates a topic, and returns its id if it is new. Retries while there are too few brokers for
/// the replicas, as in a cluster that has just started. Does not retry after a broken connection,
/// because the topic may have been created. The id of a new topic is [`TopicId::NONE`] if the
/// attempt that probably created it timed out.
pub async fn create(client: &mut KafkaClient, topic: CreatableTopic, if_not_exists: bool) -> Result<Option<TopicId>> {
    let name = topic.name.to_string();
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: TRY_MAX_MS, ..Default::default() };
    let mut may_be_created = false;
    // The outer error is retried by `patiently`, and the inner one is not.
    let created = client.patiently(async |client| {
        let response = match client.send_to_any(&request).await {
            Ok(response) => response,
            Err(error) => return Ok(Err(error)),
        };
        let Some(result) = response.topics.first() else { bail!("the response omits topic {name}") };
        if (if_not_exists || may_be_created) && result.error_code == ErrorCode::TopicAlreadyExists.code() {
            return Ok(Ok(may_be_created.then_some(TopicId::NONE)));
        }
        // A creation that timed out may still be committed later.
        may_be_created |= result.error_code == ErrorCode::RequestTimedOut.code();
        check(result.error_code, result.error_message.as_ref())?;
        Ok(Ok(Some(TopicId(result.topic_id))))
    });
    let id = created.await??;
    client.patiently(async |client| client.created_topic(&name).await).await?;
    Ok(id)
}
