//! `rookery queue`: a share group, its topic and its dead-letter topic, handled under one name.
//!
//! The cluster has no queue objects. A queue's name is the id of its share group, so the commands
//! also work on groups that Kafka clients created. `create` and `send` use the Kafka protocol; the
//! others use the HTTP API, whose locks outlive the command.

mod create;
mod delete;
mod inspect;
mod receive;
mod redrive;
mod send;

use super::block_on;
use super::exit::WrongUsage;
use super::record_api::{RecordFormat, RecordOutput};
use super::tries::NotThere;
use crate::dual_address::{DualAddress, RecordAddress};
use anyhow::Result;
use clap::{Args, Subcommand};
use rookery_client::queue_setup::{DELAY_HEADER_ENABLE, Mode};
use rookery_raft::image::config_def::units;

/// Manage queues, and send, receive, inspect and redrive their records
#[derive(Args)]
#[command(after_help = "\
A queue is a share group with a topic and a dead-letter topic; see docs/develop/queues.md.

  rookery queue create jobs --max-deliveries 3 --backoff 10s
  rookery queue send jobs 'resize photo 7'
  rookery queue receive jobs                  lock a record and print it with its receipt
  rookery queue acknowledge jobs RECEIPT      finish it, or --release or --reject it
  rookery queue inspect jobs                  show waiting, locked and dead-lettered records
  rookery queue redrive jobs                  deliver the dead-lettered records again
  rookery queue purge jobs                    discard its unfinished records
  rookery queue delete jobs                   delete it with its own topics
  rookery why queue jobs                      explain a stall

`rookery group` describes and resets the share group.")]
pub struct QueueArguments {
    #[command(subcommand)]
    command: QueueCommand,
    #[command(flatten)]
    output: RecordOutput,
    #[command(flatten)]
    address: DualAddress,
}

#[derive(Subcommand)]
enum QueueCommand {
    /// Create a queue with its topic and dead-letter topic, or complete and update one that exists
    Create(create::CreateArguments),
    /// Change the given settings of a queue; the others keep their values
    Configure(create::CreateArguments),
    /// List all queues
    List,
    Send(Box<send::SendArguments>),
    Receive(receive::ReceiveArguments),
    #[command(visible_alias = "ack")]
    Acknowledge(receive::AcknowledgeArguments),
    Inspect(inspect::InspectArguments),
    Redrive(redrive::RedriveArguments),
    Purge(delete::PurgeArguments),
    Delete(delete::DeleteArguments),
}

pub fn run(QueueArguments { command, output: records, address }: QueueArguments) -> Result<()> {
    if records.format == RecordFormat::Jsonl && !matches!(command, QueueCommand::Receive(_)) {
        return Err(WrongUsage("only `queue receive` has --output jsonl".to_owned()).into());
    }
    let output = records.of_results();
    match command {
        QueueCommand::Create(arguments) => block_on(create::run(arguments, Mode::Create, address.kafka()?, output)),
        QueueCommand::Configure(arguments) => {
            block_on(create::run(arguments, Mode::Configure, address.kafka()?, output))
        }
        QueueCommand::Purge(arguments) => delete::purge(&arguments, &address, output),
        QueueCommand::Delete(arguments) => delete::delete(&arguments, &address, output),
        QueueCommand::List => inspect::list(&address, output),
        QueueCommand::Send(arguments) => {
            let address = RecordAddress { http: address.http.clone(), cluster: address.kafka()? };
            block_on(send::run(*arguments, address, output))
        }
        QueueCommand::Receive(arguments) => receive::receive(&arguments, &address, records),
        QueueCommand::Acknowledge(arguments) => receive::acknowledge(&arguments, &address, output),
        QueueCommand::Inspect(arguments) => inspect::run(&arguments, &address, output),
        QueueCommand::Redrive(arguments) => redrive::run(&arguments, &address, output),
    }
}

fn no_such_queue(queue: &str) -> NotThere {
    NotThere(format!("there is no queue `{queue}`: create it with `rookery queue create`"))
}

/// Parses a duration flag.
fn milliseconds(text: &str) -> Result<u32, &'static str> {
    if text == "0" {
        return Ok(0);
    }
    let duration = units::duration(text).ok_or("expected a duration, such as 500ms, 10s, 5m or 1h")?;
    u32::try_from(duration.as_millis()).map_err(|_| "the duration is too long")
}
