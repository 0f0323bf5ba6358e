//! `rookery topic search`: pages through `records:search`, so the node parses and runs the filter.
//!
//! A search for a key or in several topics *follows* its records: it shows their topics, and which
//! groups have passed them. Other searches use only what a 0.4.0 node offers.

use crate::exit::WrongUsage;
use crate::http::{CHANGE_MAX, HttpAddress, Refusal, segment};
use crate::output::{Results, joined, say};
use crate::position::{Place, place};
use crate::record_api::{ApiRecord, RecordFormat, RecordOutput};
use crate::record_encoding::Encoding;
use crate::schema::decoded_text;
use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use rookery_api::{DecodedRecord, EmbeddedProblem, rfc3339};
use rookery_base::text::escape;
use rookery_client::LATEST;
use rookery_schema::wire::Part;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{BufWriter, Write};
use ureq::http::StatusCode;

const PAGE_RECORDS_MAX: usize = 1000;
const OUTPUT_BYTES: usize = 64 << 10;

/// Find records by key, text, regular expression or JSON fields
#[derive(Args)]
#[command(after_help = "\
Searches keys, values and headers. Prints the partition, offset, timestamp, key and value; binary data is base64. \
The newest records come first, unless you pass --key or --since. The command stops with an error if a partition \
cannot be read.

With --key or several topics, a line has the time, TOPIC-PARTITION@OFFSET, the key, the value, and the groups that \
have passed the record or not. Topics that you may not read and groups that you may not describe are left out.

  rookery topic search 'shop.*' --key order-4711 --since 1h
  rookery topic search logs timeout --ignore-case
  rookery topic search orders --fields \"status = 'paid' and (total >= 20 or customer.tier = gold)\"
  rookery topic search orders --key order-4711 --output jsonl | rookery produce copy --input json")]
pub struct SearchArguments {
    /// Topic names, comma-separated; * stands for any characters
    name: String,
    /// What to find
    #[arg(required_unless_present_any = ["key", "since"])]
    text: Option<String>,
    /// Only records with exactly this key, in any partition; implies --decode
    #[arg(short, long)]
    key: Option<String>,
    /// Encoding of --key
    #[arg(long, default_value = "raw", value_name = "ENCODING", requires = "key")]
    key_encoding: Encoding,
    /// Start at an age (1h), a time (2026-03-01T14:00:00Z) or earliest
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<i64>,
    /// TEXT compares JSON fields with =, !=, >, >=, <, <= or ~ (contains), joined by `and` and `or`
    #[arg(long, requires = "text")]
    fields: bool,
    /// TEXT is a regular expression
    #[arg(long, conflicts_with = "fields", requires = "text")]
    regex: bool,
    /// Ignore case in text, in a regular expression and after ~
    #[arg(short, long)]
    ignore_case: bool,
    /// Search and show keys and values that have a schema id as JSON, as --fields always does
    #[arg(long)]
    decode: bool,
    /// Stop after this many matches [default: all]
    #[arg(short = 'n', long, value_name = "COUNT")]
    max_records: Option<usize>,
    #[command(flatten)]
    output: RecordOutput,
    #[command(flatten)]
    address: HttpAddress,
}

/// A page of search results without its records, which deserializing would copy.
#[derive(Deserialize)]
struct SearchPage {
    cursor: Option<String>,
    errors: Vec<FailedPartition>,
    #[serde(default)]
    group_errors: Vec<String>,
}

#[derive(Deserialize)]
struct FailedPartition {
    topic_name: Option<String>,
    partition_id: i32,
    error: EmbeddedProblem,
}

/// Parses a time into milliseconds since 1970.
fn since(text: &str) -> Result<i64> {
    match place(text) {
        Ok(Place::Time(time)) if time != LATEST => Ok(time.max(0)),
        _ => bail!("expected an age such as 15m, a time such as 2026-03-01T14:00:00Z or @1772373600000, or earliest"),
    }
}

impl SearchArguments {
    fn follows(&self) -> bool {
        self.key.is_some() || self.name.contains(['*', ','])
    }

    /// The path below the cluster, and the fields that all pages share.
    fn request(&self) -> Result<(String, Value)> {
        let mode = self.fields.then_some("JSON").or(self.regex.then_some("REGEX"));
        let filter = |text: &String| json!({ "text": text, "mode": mode, "ignore_case": self.ignore_case });
        let mut request = json!({
            "filter": self.text.as_ref().map(filter),
            "order": (self.key.is_some() || self.since.is_some()).then_some("OLDEST"),
            // A search for the time 0 would pass over records without a timestamp.
            "timestamp_ms": self.since.filter(|time| *time > 0),
            "decode": self.decode || self.fields || self.key.is_some(),
        });
        if !self.follows() {
            return Ok((format!("topics/{}/records:search", segment(&self.name)), request));
        }
        if let Some(key) = &self.key {
            let key = self.key_encoding.decode(key.clone().into());
            request["key_base64"] =
                BASE64.encode(key.map_err(|why| WrongUsage(format!("invalid --key: {why}")))?).into();
        }
        request["topics"] = self.name.split(',').collect();
        request["groups"] = true.into();
        Ok(("records:search".to_owned(), request))
    }

    fn line(&self, mut record: Value) -> Result<String> {
        if record["topic_name"].is_null() {
            record["topic_name"] = self.name.as_str().into();
        }
        Ok(match self.output.format {
            RecordFormat::Table => text_line(&record, self.follows()),
            RecordFormat::Json => escape(&record.to_string()).into_owned(),
            RecordFormat::Jsonl => escape(&ApiRecord::deserialize(record)?.line()?).into_owned(),
        })
    }
}

pub fn run(arguments: &SearchArguments) -> Result<()> {
    let (path, mut request) = arguments.request()?;
    let path = format!("{}/{path}", arguments.address.cluster()?);
    let mut remaining = arguments.max_records.unwrap_or(usize::MAX);
    let mut has_warned = false;
    while remaining > 0 {
        request["limit"] = remaining.min(PAGE_RECORDS_MAX).into();
        let mut page = arguments.address.post(&path, &request, CHANGE_MAX).map_err(explain_missing_route)?;
        let Some(Value::Array(records)) = page.get_mut("records").map(Value::take) else {
            bail!("the response to the search has no records");
        };
        let page: SearchPage = serde_json::from_value(page)?;
        remaining = if page.cursor.is_some() { remaining.saturating_sub(records.len()) } else { 0 };
        let mut out = BufWriter::with_capacity(OUTPUT_BYTES, Results::new());
        for record in records {
            writeln!(out, "{}", arguments.line(record)?)?;
        }
        out.flush()?;
        if let Some(error) = page.group_errors.first().filter(|_| !has_warned) {
            has_warned = true;
            say(format_args!("warning: some groups are missing: {error}"));
        }
        if let Some(FailedPartition { topic_name, partition_id, error }) = page.errors.into_iter().next() {
            let refusal = Refusal { status: StatusCode::from_u16(error.status)?, detail: error.detail };
            let topic = topic_name.as_ref().unwrap_or(&arguments.name);
            return Err(refusal).context(format!("the search is incomplete: partition {partition_id} of {topic}"));
        }
        request["cursor"] = page.cursor.into();
    }
    Ok(())
}

fn explain_missing_route(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.detail.starts_with("no such resource")) {
        true => error.context("this node cannot search by key or in several topics: use one of release 0.5.0 or later"),
        false => error,
    }
}

fn text_line(record: &Value, follows: bool) -> String {
    let decoded = record.get("decoded").and_then(|decoded| DecodedRecord::deserialize(decoded).ok());
    let topic = escape(record["topic_name"].as_str().unwrap_or_default());
    let position = format!("{topic}-{}@{}", record["partition_id"], record["offset"]);
    let [key, value] = [Part::Key, Part::Value].map(|part| {
        let stored = || escape(record[part.name()]["data"].as_str().unwrap_or("null")).into_owned();
        decoded_text(decoded.as_ref(), part, &position).unwrap_or_else(stored)
    });
    if !follows {
        return format!("{}\t{}\t{}\t{key}\t{value}", record["partition_id"], record["offset"], record["timestamp_ms"]);
    }
    let time = record["timestamp_ms"].as_i64().filter(|time| *time >= 0).map_or_else(|| "-".to_owned(), rfc3339);
    format!("{time}\t{position}\t{key}\t{value}\t{}", groups(record))
}

/// Such as `passed: audit, billing; not passed: shipping`.
fn groups(record: &Value) -> String {
    let all = record["groups"].as_array().map_or(&[][..], Vec::as_slice);
    let lists = [(Some(true), "passed"), (Some(false), "not passed"), (None, "unknown")].map(|(has_passed, label)| {
        let listed = all.iter().filter(|group| group["has_passed"].as_bool() == has_passed);
        let names: Vec<_> = listed.filter_map(|group| group["name"].as_str()).map(escape).collect();
        (!names.is_empty()).then(|| format!("{label}: {}", joined(names, ", ")))
    });
    if all.is_empty() { "-".to_owned() } else { joined(lists.into_iter().flatten(), "; ") }
}
