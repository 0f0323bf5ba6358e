//! `rookery queue list` and `inspect`: show the queues (share groups), and the records that one has
//! not finished. Neither locks a record.

use super::DualAddress;
use crate::http::{Typed, segment};
use crate::output::{OutputArgument, or_dash, row, table};
use crate::schema::decoded_text;
use anyhow::Result;
use clap::Args;
use clap::builder::PossibleValuesParser;
use rookery_api::{Data, DeadLetterData, DecodedRecord, ShareGroupData, SharePartitionData, UnfinishedRecord};
use rookery_base::text::escape;
use rookery_schema::wire::Part;
use serde_json::json;

/// The states of unfinished records in the HTTP API.
const STATES: [&str; 7] = ["unread", "available", "locked", "delayed", "backing_off", "blocked", "dead_lettering"];
const DEAD_LETTERED: &str = "dead_lettered";
/// Characters of a key or value in a table.
const PREVIEW_CHARS: usize = 40;

/// Show a queue's waiting, locked and dead-lettered records, without locking any
#[derive(Args)]
pub struct InspectArguments {
    /// Queue name
    queue: String,
    /// List only the records in this state
    #[arg(long, value_parser = PossibleValuesParser::new(STATES.into_iter().chain([DEAD_LETTERED])))]
    state: Option<String>,
    /// Maximum number of unfinished records, and of dead letters
    #[arg(short = 'n', long, default_value_t = 20, value_name = "N")]
    max_records: usize,
    /// Show keys and values that have a schema id as JSON
    #[arg(long)]
    decode: bool,
}

pub fn list(address: &DualAddress, output: OutputArgument) -> Result<()> {
    let queues = address.http.list::<ShareGroupData>("share-groups")?;
    output.show(&queues, || {
        let mut table = table(["queue", "unfinished", "members", "topics", "dead-letter topic", "dead letters"]);
        for queue in &queues {
            let lag = or_dash(&queue.total_lag);
            let topics = queue.topic_names.join(",");
            let dead_letter_topic = or_dash(&queue.dead_letter_topic);
            let letters = match queue.dead_letter_count {
                Some(count @ 1..) if queue.shares_dead_letters => format!("up to {count}"),
                count => or_dash(&count),
            };
            let members = queue.consumer_count;
            table.add_row(row(&[&queue.share_group_id, &lag, &members, &topics, &dead_letter_topic, &letters]));
        }
        table.to_string()
    })
}

pub fn run(arguments: &InspectArguments, address: &DualAddress, output: OutputArgument) -> Result<()> {
    let InspectArguments { queue, state, max_records, decode } = arguments;
    let path = format!("share-groups/{}", segment(queue));
    let mut found = address.http.resource::<ShareGroupData>(&path)?.json;
    let partitions = address.http.list::<SharePartitionData>(&format!("{path}/partitions"))?;
    let page = format!("page_size={}{}", (*max_records).clamp(1, 100), if *decode { "&decode=true" } else { "" });
    let filter = state.as_ref().map(|state| format!("&state={state}")).unwrap_or_default();
    let is_selected = |name: &str| state.as_ref().is_none_or(|state| state == name);
    let mut records = Vec::new();
    for partition in &partitions {
        if STATES.into_iter().zip(by_state(partition)).any(|(name, count)| is_selected(name) && count > Some(0)) {
            let SharePartitionData { topic_name, partition_id, .. } = &partition.body;
            let path = format!("{path}/topics/{topic_name}/partitions/{partition_id}/records?{page}{filter}");
            records.extend(address.http.list_first::<UnfinishedRecord>(&path, max_records - records.len())?);
        }
    }
    let letters_max = if is_selected(DEAD_LETTERED) { *max_records } else { 0 };
    let letters = address.http.list_first::<DeadLetterData>(&format!("{path}/dead-letters?{page}"), letters_max)?;
    found["dead_letters"] = json!(letters);
    found["partitions"] = json!(partitions);
    found["records"] = json!(records);
    output.show(&found, || {
        let parts = [Some(counts(&partitions)), unfinished(&records), dead_letters(&letters, *max_records)];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    })
}

/// The number of records in each of [`STATES`], if known.
fn by_state(partition: &SharePartitionData) -> [Option<usize>; 7] {
    let Some(c) = &partition.counts else { return [None; 7] };
    let unread = usize::try_from(c.unread).unwrap_or(0);
    [unread, c.available, c.locked, c.delayed, c.backing_off, c.blocked, c.dead_lettering].map(Some)
}

fn counts(partitions: &[Typed<SharePartitionData>]) -> String {
    let mut table =
        table(["partition", "unread", "available", "locked", "delayed", "backing off", "blocked", "dead-lettering"]);
    let mut lines = Vec::new();
    for partition in partitions {
        let name = format!("{}-{}", partition.topic_name, partition.partition_id);
        let error = partition.error.as_ref().map(|problem| problem.detail.clone());
        let problems = [&error, &partition.stall, &partition.read_error, &partition.dead_letter_error];
        lines.extend(problems.into_iter().flatten().map(|problem| format!("{name}: {}", escape(problem))));
        table.add_row(std::iter::once(name).chain(by_state(partition).map(|count| or_dash(&count))));
    }
    lines.insert(0, table.to_string());
    lines.join("\n")
}

fn unfinished(records: &[Typed<UnfinishedRecord>]) -> Option<String> {
    let mut table = table(["record", "state", "deliveries", "key", "value"]);
    for record in records {
        let seconds = record.remaining_ms.unwrap_or(0).max(0).cast_unsigned().div_ceil(1000);
        let state = match record.state.as_str() {
            "locked" => format!("locked by {}, {seconds} s left", or_dash(&record.consumer)),
            "delayed" if record.remaining_ms.is_none() => "delayed by a malformed header".to_owned(),
            "delayed" => format!("delayed, {seconds} s left"),
            "backing_off" => format!("backing off, {seconds} s left"),
            "blocked" => format!("blocked by offset {}", or_dash(&record.blocked_by)),
            other => other.replace('_', "-"),
        };
        let name = position(&record.topic_name, record.partition_id, record.offset);
        let [key, value] = contents(&record.key, &record.value, record.decoded.as_deref(), &name).map(preview);
        table.add_row(row(&[&name, &state, &record.delivery_count, &key, &value]));
    }
    (!table.is_empty()).then(|| table.to_string())
}

pub fn dead_letters(letters: &[Typed<DeadLetterData>], max_records: usize) -> Option<String> {
    let mut table = table(["dead letter", "cause", "deliveries", "key", "value"]);
    for letter in letters {
        let DeadLetterData { source, cause, delivery_count, key, value, .. } = &letter.body;
        let name = position(&source.topic_name, source.partition_id, source.offset);
        let [key, value] = contents(key, value, letter.decoded.as_deref(), &name).map(preview);
        table.add_row(row(&[&name, cause, delivery_count, &key, &value]));
    }
    let more = if table.row_count() == max_records { "\nthere may be more dead letters: raise -n" } else { "" };
    (!table.is_empty()).then(|| format!("{table}{more}"))
}

/// Such as `jobs-0@17`.
pub fn position(topic: &str, partition: i32, offset: i64) -> String {
    format!("{topic}-{partition}@{offset}")
}

/// The key and the value, escaped, and as JSON if they are decoded.
pub fn contents(
    key: &Option<Data>,
    value: &Option<Data>,
    decoded: Option<&DecodedRecord>,
    position: &str,
) -> [String; 2] {
    [(Part::Key, key), (Part::Value, value)]
        .map(|(part, data)| decoded_text(decoded, part, position).unwrap_or_else(|| content(data)))
}

fn content(data: &Option<Data>) -> String {
    let Some(Data { r#type, data }) = data else { return "-".to_owned() };
    format!("{}{}", if *r#type == "BINARY" { "base64:" } else { "" }, escape(data))
}

fn preview(content: String) -> String {
    match content.char_indices().nth(PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &content[..end]),
        None => content,
    }
}
