//! `rookery topic search`: pages through `records:search`, so the node parses and runs the filter.

use crate::http::{CHANGE_MAX, HttpAddress, Refusal, segment};
use crate::output::{OutputArgument, Results};
use crate::schema::decoded_text;
use anyhow::{Context, Result, bail};
use clap::Args;
use rookery_api::{DecodedRecord, EmbeddedProblem};
use rookery_base::text::escape;
use rookery_schema::wire::Part;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{BufWriter, Write};
use ureq::http::StatusCode;

const PAGE_RECORDS_MAX: usize = 1000;
const OUTPUT_BYTES: usize = 64 << 10;

/// Find records by text, regular expression or JSON fields, newest first
#[derive(Args)]
#[command(after_help = "\
Searches keys, values and headers. Prints the partition, offset, timestamp, key and value; binary data is base64. \
The command stops with an error if a partition cannot be read.

  rookery topic search logs timeout --ignore-case
  rookery topic search orders --fields \"status = 'paid' and (total >= 20 or customer.tier = gold)\"")]
pub struct SearchArguments {
    /// Topic name
    name: String,
    /// What to find
    text: String,
    /// TEXT compares JSON fields with =, !=, >, >=, <, <= or ~ (contains), joined by `and` and `or`
    #[arg(long)]
    fields: bool,
    /// TEXT is a regular expression
    #[arg(long, conflicts_with = "fields")]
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
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

/// A page of search results without its records, which deserializing would copy.
#[derive(Deserialize)]
struct SearchPage {
    cursor: Option<String>,
    errors: Vec<FailedPartition>,
}

#[derive(Deserialize)]
struct FailedPartition {
    partition_id: i32,
    error: EmbeddedProblem,
}

pub fn run(arguments: &SearchArguments) -> Result<()> {
    let SearchArguments { name, text, fields, regex, ignore_case, decode, max_records, output, address } = arguments;
    let path = format!("{}/topics/{}/records:search", address.cluster()?, segment(name));
    let mode = fields.then_some("JSON").or(regex.then_some("REGEX"));
    let filter = json!({ "text": text, "mode": mode, "ignore_case": ignore_case });
    let mut remaining = max_records.unwrap_or(usize::MAX);
    let mut cursor: Option<String> = None;
    while remaining > 0 {
        let request = json!({ "filter": filter, "cursor": cursor, "limit": remaining.min(PAGE_RECORDS_MAX), "decode": *decode || *fields });
        let mut page = address.post(&path, &request, CHANGE_MAX)?;
        let Some(Value::Array(records)) = page.get_mut("records").map(Value::take) else {
            bail!("the response to the search has no records");
        };
        let page: SearchPage = serde_json::from_value(page)?;
        let mut out = BufWriter::with_capacity(OUTPUT_BYTES, Results::new());
        for record in &records {
            let line = if output.is_json() { escape(&record.to_string()).into_owned() } else { line(name, record) };
            writeln!(out, "{line}")?;
        }
        out.flush()?;
        if let Some(FailedPartition { partition_id, error }) = page.errors.into_iter().next() {
            let refusal = Refusal { status: StatusCode::from_u16(error.status)?, detail: error.detail };
            return Err(refusal).context(format!("the search is incomplete: partition {partition_id}"));
        }
        cursor = page.cursor;
        remaining = if cursor.is_some() { remaining.saturating_sub(records.len()) } else { 0 };
    }
    Ok(())
}

fn line(topic: &str, record: &Value) -> String {
    let decoded = record.get("decoded").and_then(|decoded| DecodedRecord::deserialize(decoded).ok());
    let position = decoded.as_ref().map(|_| format!("{topic}-{}@{}", record["partition_id"], record["offset"]));
    let [key, value] = [Part::Key, Part::Value].map(|part| {
        let stored = || escape(record[part.name()]["data"].as_str().unwrap_or("null")).into_owned();
        decoded_text(decoded.as_ref(), part, position.as_deref().unwrap_or_default()).unwrap_or_else(stored)
    });
    format!("{}\t{}\t{}\t{key}\t{value}", record["partition_id"], record["offset"], record["timestamp_ms"])
}
