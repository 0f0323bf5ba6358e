//! `rookery queue receive` and `acknowledge`: consume a queue (a share group) over HTTP. `receive`
//! locks records and prints a *receipt* for each, by which `acknowledge` names the record.

use super::inspect::{contents, position};
use super::{DualAddress, milliseconds};
use crate::client::CLIENT_ID;
use crate::http::{CHANGE_MAX, Typed};
use crate::output::{OutputArgument, Results, counted, joined, say};
use crate::record_api::{ApiRecord, RecordFormat, RecordOutput};
use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use rookery_api::{AcknowledgeResponse, ReceiveResponse, ReceivedRecord};
use rookery_base::text::{escape, escape_bytes};
use rookery_raft::shell;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::Write;

/// The longest wait of one HTTP request.
const POLL_MAX_MS: u32 = 20_000;

/// Lock records and print them with their receipts
#[derive(Args)]
pub struct ReceiveArguments {
    /// Queue name
    queue: String,
    /// Maximum number of records, up to 500
    #[arg(short = 'n', long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=500))]
    max_records: u32,
    /// How long to wait for the first record
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = milliseconds)]
    wait: u32,
    /// How long to hold the records [default: the queue's lock duration]
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    lock: Option<u32>,
    /// Accept the records once they are printed
    #[arg(long)]
    accept: bool,
    /// Show keys and values that have a schema id as JSON
    #[arg(long)]
    decode: bool,
    /// Name under which `inspect` and `why` show the locks
    #[arg(long, default_value = CLIENT_ID, value_name = "NAME")]
    consumer: String,
    /// Topic to receive from (repeatable) [default: the queue's topics]
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Option<Vec<String>>,
}

/// Accept received records, or release, reject or renew them
#[derive(Args)]
pub struct AcknowledgeArguments {
    /// Queue name
    queue: String,
    /// Receipts that `receive` printed
    #[arg(required = true)]
    receipts: Vec<String>,
    /// Deliver the records again
    #[arg(long, group = "action")]
    release: bool,
    /// Move the records to the dead-letter topic
    #[arg(long, group = "action")]
    reject: bool,
    /// Restart the locks
    #[arg(long, group = "action")]
    renew: bool,
    /// With --release: the wait before the next delivery [default: the queue's backoff]
    #[arg(long, requires = "release", value_name = "TIME", value_parser = milliseconds)]
    delay: Option<u32>,
    /// With --reject: a note to store with the dead letters
    #[arg(long, requires = "reject", value_name = "TEXT")]
    reason: Option<String>,
    /// With --renew: the new lock duration [default: the same again]
    #[arg(long, requires = "renew", value_name = "TIME", value_parser = milliseconds)]
    lock: Option<u32>,
}

pub fn receive(arguments: &ReceiveArguments, address: &DualAddress, output: RecordOutput) -> Result<()> {
    let path = address.queue_path(&arguments.queue)?;
    let mut remaining_ms = arguments.wait;
    let response = loop {
        let wait_ms = remaining_ms.min(POLL_MAX_MS);
        remaining_ms -= wait_ms;
        let request = json!({
            "topics": arguments.topics,
            "max_records": arguments.max_records,
            "wait_ms": wait_ms,
            "lock_ms": arguments.lock,
            "consumer": arguments.consumer,
            "decode": arguments.decode,
        });
        let response = address.http.post(&format!("{path}/receive"), &request, CHANGE_MAX)?;
        let response = Typed::<ReceiveResponse>::parse(response)?;
        if !response.records.is_empty() || remaining_ms == 0 {
            break response;
        }
    };
    let records = &response.records;
    if records.first().is_some_and(|record| Some(record.lock_ms) < arguments.lock.map(u64::from)) {
        say("warning: --lock is shortened to the broker's group.share.max.record.lock.duration.ms");
    }
    match output.format {
        RecordFormat::Table => {
            output
                .of_results()
                .show(&(), || records.iter().map(|record| block(record, !arguments.accept)).collect())?;
        }
        format => print_json(response.json["records"].as_array().map_or(&[], Vec::as_slice), format)?,
    }
    match records.first() {
        Some(_) if arguments.accept => {
            let accepts = records.iter().map(|record| json!({ "receipt": record.receipt, "action": "accept" }));
            check_results(&post_acknowledgements(address, &path, accepts.collect())?.body)?;
        }
        _ if output.is_json() => {}
        Some(first) => say(format_args!(
            "locked for {} s; finish with `{}`",
            first.lock_ms as f64 / 1000.0,
            shell::command("rookery queue ack {} RECEIPT", &[&arguments.queue])
        )),
        None => say("no record is available"),
    }
    Ok(())
}

/// Prints one record on each line, also within the array of `--output json`, so that `produce
/// --input json` can read it.
fn print_json(records: &[Value], format: RecordFormat) -> Result<()> {
    let text = match format {
        RecordFormat::Jsonl => {
            let line = |record: &Value| Ok(format!("{}\n", escape(&ApiRecord::deserialize(record)?.line()?)));
            records.iter().map(line).collect::<Result<String>>()?
        }
        _ if records.is_empty() => "[]\n".to_owned(),
        _ => {
            format!("[\n{}\n]\n", joined(records.iter().map(|record| escape(&record.to_string()).into_owned()), ",\n"))
        }
    };
    Ok(Results::new().write_all(text.as_bytes())?)
}

/// A record as a paragraph of text, with one field on each line.
fn block(record: &ReceivedRecord, with_receipt: bool) -> String {
    let position = position(&record.topic_name, record.partition_id, record.offset);
    let [key, value] = contents(&record.key, &record.value, record.decoded.as_deref(), &position);
    let mut fields = vec![("record", format!("{position}, delivery {}", record.delivery_count))];
    fields.extend(record.key.is_some().then_some(("key", key)));
    fields.extend(record.headers.iter().map(|header| {
        let value = header.value.as_ref().and_then(|value| BASE64.decode(value).ok()).unwrap_or_default();
        ("header", format!("{}={}", escape(&header.name), escape_bytes(&value)))
    }));
    fields.push(("value", value));
    fields.extend(with_receipt.then(|| ("receipt", record.receipt.clone())));
    let lines: Vec<_> = fields.iter().map(|(name, value)| format!("{name:<8} {value}")).collect();
    lines.join("\n") + "\n\n"
}

pub fn acknowledge(arguments: &AcknowledgeArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    let action = match arguments {
        AcknowledgeArguments { release: true, .. } => "release",
        AcknowledgeArguments { reject: true, .. } => "reject",
        AcknowledgeArguments { renew: true, .. } => "renew",
        _ => "accept",
    };
    let acknowledgements = arguments.receipts.iter().map(|receipt| {
        json!({
            "receipt": receipt,
            "action": action,
            "delay_ms": arguments.delay,
            "reason": arguments.reason,
            "lock_ms": arguments.lock,
        })
    });
    let response = post_acknowledgements(address, &address.queue_path(&arguments.queue)?, acknowledgements.collect())?;
    // A closed pipe must not turn a failure into success.
    let shown = output.show_json(&response.json["results"]);
    check_results(&response).and(shown)
}

fn post_acknowledgements(address: &DualAddress, path: &str, all: Value) -> Result<Typed<AcknowledgeResponse>> {
    Typed::parse(address.http.post(&format!("{path}/acknowledge"), &json!({ "acknowledgements": all }), CHANGE_MAX)?)
}

fn check_results(response: &AcknowledgeResponse) -> Result<()> {
    let failed: Vec<_> = response.results.iter().filter_map(|r| Some((&r.receipt, r.error.as_ref()?))).collect();
    for (receipt, problem) in &failed {
        say(format_args!("{receipt}: {}", problem.detail));
    }
    ensure!(failed.is_empty(), "{} failed; the others are confirmed", counted(failed.len(), "acknowledgement"));
    Ok(())
}
