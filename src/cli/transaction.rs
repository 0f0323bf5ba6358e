//! `rookery transaction`: lists and aborts transactions through the admin API.

use super::confirm::{Confirm, abridged};
use super::http::{CHANGE_MAX, HttpAddress, Typed, segment};
use super::output::{OutputArgument, counted, joined, or_dash, row, say, table};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use rookery_api::{BlockingTransactions, Transaction, variant_name};
use serde_json::json;

const TRANSACTIONS: &str = "/admin/v1/transactions";
const BLOCKING: &str = "/admin/v1/blocking-transactions";

/// List, describe and abort transactions
#[derive(Args)]
#[command(after_help = "\
An open transaction stops read_committed consumers at its first record.

  rookery transaction blocking                      show which transaction holds back which partition
  rookery transaction abort billing-1               fence the producer and abort its transaction
  rookery transaction abort-hanging orders 3 1742   abort a transaction that no coordinator knows")]
pub struct TransactionArguments {
    #[command(subcommand)]
    command: TransactionCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum TransactionCommand {
    /// List all transactional ids
    List,
    /// Show the state and partitions of a transaction
    Describe {
        /// Transactional id
        id: String,
    },
    /// List the oldest open transaction of each partition
    Blocking,
    /// Abort an open transaction and fence its producer
    Abort {
        /// Transactional id
        id: String,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Abort a hanging transaction in one partition
    AbortHanging {
        /// Topic name
        topic: String,
        /// Partition number
        partition: i32,
        /// First offset of the transaction
        first_offset: i64,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub fn run(TransactionArguments { command, output, address }: TransactionArguments) -> Result<()> {
    match command {
        TransactionCommand::List => {
            let (transactions, _) = address.pages::<Transaction>(TRANSACTIONS, "transactions")?;
            output.show(&transactions, || states(&transactions))
        }
        TransactionCommand::Describe { id } => {
            let found = address.get::<Transaction>(&format!("{TRANSACTIONS}/{}", segment(&id)))?;
            output.show(&found, || {
                let state = states(std::slice::from_ref(&found));
                std::iter::once(state).chain(partitions(&found)).collect::<Vec<_>>().join("\n")
            })
        }
        TransactionCommand::Blocking => {
            let found = address.get::<BlockingTransactions>(BLOCKING)?;
            if found.unchecked_partitions != 0 {
                say(format_args!("warning: could not check {}", counted(found.unchecked_partitions, "partition")));
            }
            output.show(&found, || blocking(&found))
        }
        TransactionCommand::Abort { id, confirm } => {
            let path = format!("{TRANSACTIONS}/{}", segment(&id));
            let found = address.get::<Transaction>(&path)?;
            ensure!(found.is_ongoing(), "{id} has no open transaction: its state is {}", found.state);
            say(format_args!("aborting fences the producer of {id} and discards its uncommitted records in:"));
            confirm.ask(abridged(partitions(&found)), "Abort the transaction?")?;
            let response = address.post(&format!("{path}/abort"), &json!({}), CHANGE_MAX)?;
            if response["aborted"] == false {
                say("the producer has ended the transaction first, and may have committed it");
            }
            output.show_json(&response)
        }
        TransactionCommand::AbortHanging { topic, partition, first_offset, confirm } => {
            let loss = format!(
                "aborting discards the transaction's records in {topic}-{partition}, even if it committed in other \
                 partitions"
            );
            confirm.ask([loss], "Abort the transaction?")?;
            let hanging = json!({ "topic": topic, "partition": partition, "first_offset": first_offset });
            output.show_json(&address.post(&format!("{BLOCKING}/abort"), &hanging, CHANGE_MAX)?)
        }
    }
}

fn states(transactions: &[Typed<Transaction>]) -> String {
    let mut table = table(["transactional id", "state", "age ms", "timeout ms", "producer id", "epoch", "coordinator"]);
    table.add_rows(transactions.iter().map(|t| {
        let age = or_dash(&t.age_ms);
        row(&[&t.transactional_id, &t.state, &age, &t.timeout_ms, &t.producer_id, &t.producer_epoch, &t.coordinator])
    }));
    table.to_string()
}

/// One line for each topic of a transaction.
fn partitions(transaction: &Transaction) -> impl Iterator<Item = String> {
    transaction
        .partitions
        .iter()
        .map(|(topic, numbers)| format!("topic {topic}, partitions [{}]", joined(numbers, ",")))
}

fn blocking(found: &BlockingTransactions) -> String {
    let mut table = table([
        "partition",
        "first offset",
        "unstable records",
        "ownership",
        "producer id",
        "transactional id",
        "age ms",
    ]);
    for t in &found.transactions {
        let name = format!("{}-{}", t.topic, t.partition);
        let ownership = variant_name(t.ownership);
        let owner = t.owner.as_ref().map_or("-", |owner| &owner.transactional_id);
        let age = or_dash(&t.age_ms());
        table.add_row(row(&[&name, &t.first_offset, &t.unstable_records, &ownership, &t.producer_id, &owner, &age]));
    }
    table.to_string()
}
