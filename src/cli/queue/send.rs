//! `rookery queue send`: `rookery produce` to the topic of a queue (a share group).

use super::{DELAY_HEADER_ENABLE, milliseconds, no_such_queue};
use crate::client::KafkaClient;
use crate::dual_address::RecordAddress;
use crate::exit::WrongUsage;
use crate::group_offsets::share_snapshot;
use crate::output::OutputArgument;
use crate::produce::{self, ProduceArguments};
use crate::record_input::RecordFlags;
use anyhow::{Result, bail, ensure};
use clap::Args;
use rookery_base::DELIVER_AT_HEADER;
use rookery_client::{configs, now_ms};
use rookery_protocol::error::ErrorCode;
use rookery_raft::shell;

/// Send records to a queue
#[derive(Args)]
pub struct SendArguments {
    /// Queue name
    queue: String,
    /// One record for each value [default: the lines of standard input]
    values: Vec<String>,
    /// Deliver the records no earlier than this long after the start of the command
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    delay: Option<u32>,
    /// Topic to write to, if the queue has several
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    records: RecordFlags,
}

pub async fn run(arguments: SendArguments, address: RecordAddress, output: OutputArgument) -> Result<()> {
    let SendArguments { queue, values, delay, topic, mut records } = arguments;
    let client = &mut address.cluster.clone().client();
    let topic = match topic {
        Some(topic) => topic,
        None => topic_of(client, &queue).await?,
    };
    if let Some(delay_ms) = delay {
        check_delay(client, &queue).await?;
        records.add_header(DELIVER_AT_HEADER, &(now_ms() + i64::from(delay_ms)).to_string());
    }
    let produce = ProduceArguments::new(topic, records, output, address);
    if values.is_empty() { produce::run(produce).await } else { produce::values(produce, &values).await }
}

/// The topic that a receive without topics reads.
async fn topic_of(client: &mut KafkaClient, queue: &str) -> Result<String> {
    match &share_snapshot(client, queue).await?.topics[..] {
        [topic] => Ok(topic.clone()),
        [] if client.topic(queue).await?.error_code == ErrorCode::None.code() => Ok(queue.to_owned()),
        [] => bail!(no_such_queue(queue)),
        topics => bail!(WrongUsage(format!("queue {queue} has the topics {}: choose with --topic", topics.join(", ")))),
    }
}

/// Fails if the broker would deliver the records early.
async fn check_delay(client: &mut KafkaClient, queue: &str) -> Result<()> {
    let all = client.describe_configs(&configs::of_group(queue), None).await?;
    let value = |name: &str| all.iter().find(|config| config.name == name).and_then(|config| config.value.as_deref());
    ensure!(
        value(DELAY_HEADER_ENABLE).is_some_and(|enabled| enabled.eq_ignore_ascii_case("true")),
        "queue {queue} ignores delays: run `{}`",
        shell::command("rookery queue configure {} --config {}=true", &[&queue, &DELAY_HEADER_ENABLE])
    );
    Ok(())
}
