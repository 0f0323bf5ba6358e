//! `rookery queue receive` and `acknowledge`.

use super::inspect::{content, position};
use super::{DualAddress, milliseconds};
use crate::client::CLIENT_ID;
use crate::http::{CHANGE_MAX, rows, text};
use crate::output::{OutputArgument, counted, say};
use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use rookery_base::text::escape_bytes;
use serde_json::{Value, json};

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

pub fn receive(arguments: &ReceiveArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    let path = address.queue_path(&arguments.queue)?;
    let mut remaining_ms = arguments.wait;
    let records = loop {
        let wait_ms = remaining_ms.min(POLL_MAX_MS);
        remaining_ms -= wait_ms;
        let request = json!({
            "topics": arguments.topics,
            "max_records": arguments.max_records,
            "wait_ms": wait_ms,
            "lock_ms": arguments.lock,
            "consumer": arguments.consumer,
        });
        let response = address.http.post(&format!("{path}/receive"), &request, CHANGE_MAX)?;
        let records: Vec<Value> = rows(&response["records"]).cloned().collect();
        if !records.is_empty() || remaining_ms == 0 {
            break records;
        }
    };
    if records.first().is_some_and(|record| record["lock_ms"].as_u64() < arguments.lock.map(u64::from)) {
        say("warning: --lock is shortened to the broker's group.share.max.record.lock.duration.ms");
    }
    output.show(&records, || records.iter().map(|record| block(record, !arguments.accept)).collect())?;
    match records.first() {
        Some(_) if arguments.accept => {
            let accepts = records.iter().map(|record| json!({ "receipt": record["receipt"], "action": "accept" }));
            check_results(&post_acknowledgements(address, &path, accepts.collect())?)?;
        }
        _ if output.is_json() => {}
        Some(first) => say(format_args!(
            "locked for {} s; finish with `rookery queue ack {} RECEIPT`",
            first["lock_ms"].as_f64().unwrap_or_default() / 1000.0,
            arguments.queue
        )),
        None => say("no record is available"),
    }
    Ok(())
}

fn block(record: &Value, with_receipt: bool) -> String {
    let mut fields = vec![("record", format!("{}, delivery {}", position(record), record["delivery_count"]))];
    fields.extend(record["key"].is_object().then(|| ("key", content(&record["key"]))));
    fields.extend(rows(&record["headers"]).map(|header| {
        let value = header["value"].as_str().and_then(|value| BASE64.decode(value).ok()).unwrap_or_default();
        ("header", format!("{}={}", text(&header["name"]), escape_bytes(&value)))
    }));
    fields.push(("value", content(&record["value"])));
    fields.extend(with_receipt.then(|| ("receipt", text(&record["receipt"]))));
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
    let shown = output.tell(&response["results"]);
    check_results(&response).and(shown)
}

fn post_acknowledgements(address: &DualAddress, path: &str, acknowledgements: Value) -> Result<Value> {
    address.http.post(&format!("{path}/acknowledge"), &json!({ "acknowledgements": acknowledgements }), CHANGE_MAX)
}

fn check_results(response: &Value) -> Result<()> {
    let failed: Vec<_> = rows(&response["results"]).filter(|result| !result["error"].is_null()).collect();
    for result in &failed {
        say(format_args!("{}: {}", text(&result["receipt"]), text(&result["error"]["detail"])));
    }
    ensure!(failed.is_empty(), "{} failed; the others are confirmed", counted(failed.len(), "acknowledgement"));
    Ok(())
}
