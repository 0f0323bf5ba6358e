//! `rookery queue list` and `inspect`. Neither locks a record.

use super::DualAddress;
use crate::http::{rows, segment, text};
use crate::output::{OutputArgument, table};
use anyhow::Result;
use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::Value;

/// The states of unfinished records in the HTTP API.
const STATES: [&str; 7] = ["unread", "available", "locked", "delayed", "backing_off", "blocked", "dead_lettering"];
const DEAD: &str = "dead_lettered";
/// Characters of a key or value in a table.
const PREVIEW_CHARS: usize = 40;

/// Show a queue's waiting, locked and dead-lettered records, without locking any
#[derive(Args)]
pub struct InspectArguments {
    /// Queue name
    queue: String,
    /// List only the records in this state
    #[arg(long, value_parser = PossibleValuesParser::new(STATES.into_iter().chain([DEAD])))]
    state: Option<String>,
    /// Maximum number of unfinished records, and of dead letters
    #[arg(short = 'n', long, default_value_t = 20, value_name = "N")]
    max_records: usize,
}

pub fn list(address: &DualAddress, output: OutputArgument) -> Result<()> {
    let queues = address.http.list("share-groups")?;
    output.show(&queues, || {
        let mut table = table(["queue", "unfinished", "members", "topics", "dead-letter topic"]);
        table.add_rows(rows(&queues).map(|queue| {
            [
                text(&queue["share_group_id"]),
                text(&queue["total_lag"]),
                text(&queue["consumer_count"]),
                rows(&queue["topic_names"]).map(text).collect::<Vec<_>>().join(","),
                text(&queue["dead_letter_topic"]),
            ]
        }));
        table.to_string()
    })
}

pub fn run(arguments: &InspectArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    let InspectArguments { queue, state, max_records } = arguments;
    let path = format!("share-groups/{}", segment(queue));
    let mut found = address.http.resource(&path)?;
    let partitions = address.http.list(&format!("{path}/partitions"))?;
    let page = format!("page_size={}", (*max_records).clamp(1, 100));
    let filter = state.as_ref().map(|state| format!("&state={state}")).unwrap_or_default();
    let is_wanted = |name: &str| state.as_ref().is_none_or(|state| state == name);
    let mut records = Vec::new();
    for partition in rows(&partitions) {
        if STATES.iter().any(|name| is_wanted(name) && partition["counts"][*name].as_u64() > Some(0)) {
            let topic = text(&partition["topic_name"]);
            let path = format!("{path}/topics/{topic}/partitions/{}/records?{page}{filter}", partition["partition_id"]);
            records.extend(address.http.list_first(&path, max_records - records.len())?);
        }
    }
    let dead_letters_max = if is_wanted(DEAD) { *max_records } else { 0 };
    found["dead_letters"] = address.http.list_first(&format!("{path}/dead-letters?{page}"), dead_letters_max)?.into();
    found["partitions"] = partitions;
    found["records"] = records.into();
    output.show(&found, || {
        let parts = [Some(counts(&found)), unfinished(&found["records"]), dead_letters(&found, *max_records)];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    })
}

fn counts(queue: &Value) -> String {
    let mut table =
        table(["partition", "unread", "available", "locked", "delayed", "backing off", "blocked", "dead-lettering"]);
    let mut lines = Vec::new();
    for partition in rows(&queue["partitions"]) {
        let name = format!("{}-{}", text(&partition["topic_name"]), partition["partition_id"]);
        let problems = [
            &partition["error"]["detail"],
            &partition["stall"],
            &partition["read_error"],
            &partition["dead_letter_error"],
        ];
        lines.extend(
            problems
                .into_iter()
                .filter(|problem| !problem.is_null())
                .map(|problem| format!("{name}: {}", text(problem))),
        );
        table.add_row(std::iter::once(name).chain(STATES.map(|state| text(&partition["counts"][state]))));
    }
    lines.insert(0, table.to_string());
    lines.join("\n")
}

fn unfinished(records: &Value) -> Option<String> {
    let mut table = table(["record", "state", "deliveries", "key", "value"]);
    for record in rows(records) {
        let seconds = record["remaining_ms"].as_u64().unwrap_or_default().div_ceil(1000);
        let state = match text(&record["state"]).as_str() {
            "locked" => format!("locked by {}, {seconds} s left", text(&record["consumer"])),
            "delayed" => format!("delayed, {seconds} s left"),
            "backing_off" => format!("backing off, {seconds} s left"),
            "blocked" => format!("blocked by offset {}", text(&record["blocked_by"])),
            other => other.replace('_', "-"),
        };
        table.add_row([
            position(record),
            state,
            text(&record["delivery_count"]),
            preview(&record["key"]),
            preview(&record["value"]),
        ]);
    }
    (!table.is_empty()).then(|| table.to_string())
}

fn dead_letters(queue: &Value, max_records: usize) -> Option<String> {
    let mut table = table(["dead letter", "cause", "deliveries", "key", "value"]);
    for letter in rows(&queue["dead_letters"]) {
        let [cause, deliveries] = [&letter["cause"], &letter["delivery_count"]].map(text);
        table.add_row([
            position(&letter["source"]),
            cause,
            deliveries,
            preview(&letter["key"]),
            preview(&letter["value"]),
        ]);
    }
    let more = if table.row_count() == max_records { "\nthere may be more dead letters: raise -n" } else { "" };
    (!table.is_empty()).then(|| format!("{table}{more}"))
}

/// Such as `jobs-0@17`.
pub fn position(record: &Value) -> String {
    format!("{}-{}@{}", text(&record["topic_name"]), record["partition_id"], record["offset"])
}

/// A key or value, escaped.
pub fn content(data: &Value) -> String {
    format!("{}{}", if data["type"] == "BINARY" { "base64:" } else { "" }, text(&data["data"]))
}

fn preview(data: &Value) -> String {
    let content = content(data);
    match content.char_indices().nth(PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &content[..end]),
        None => content,
    }
}
