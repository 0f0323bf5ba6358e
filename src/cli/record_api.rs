//! Records as the HTTP API returns them from a search or a queue, and the `--output` flag of the
//! commands that print records.
//!
//! `--output jsonl` is the one format of `record_json` in every such command. `--output json` of
//! `topic search` and `queue receive` was released with the API's fields, whose `key` and `value`
//! are objects, so it keeps them.

use super::output::OutputArgument;
use super::record_encoding::{Encoding, Encodings};
use super::record_json;
use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use rookery_api::{DecodedRecord, parse_rfc3339};
use rookery_protocol::batch::{Record, RecordHeader};
use serde::Deserialize;
use serde_json::{Map, Value};

/// The fields that a line of `--output jsonl` keeps from the API's record.
const KEPT_FIELDS: [&str; 4] = ["groups", "receipt", "delivery_count", "lock_ms"];

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RecordFormat {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON.
    Json,
    /// One record on each line, with the same fields in every command.
    Jsonl,
}

#[derive(Args, Clone, Copy)]
pub struct RecordOutput {
    /// Output format
    #[arg(id = "output", long = "output", global = true, default_value = "table", value_name = "FORMAT")]
    pub format: RecordFormat,
}

impl RecordOutput {
    pub fn is_json(self) -> bool {
        self.format != RecordFormat::Table
    }

    /// The flag for results that are not records.
    pub fn of_results(self) -> OutputArgument {
        OutputArgument::json_if(self.is_json())
    }
}

#[derive(Deserialize)]
pub struct ApiRecord {
    /// A search of a 0.4.0 node omits it.
    #[serde(default)]
    topic_name: String,
    partition_id: i32,
    offset: i64,
    /// From a search.
    timestamp_ms: Option<i64>,
    /// From a queue, in RFC 3339.
    timestamp: Option<String>,
    key: Option<Content>,
    /// Required, so that a missing value is no tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Content>,
    #[serde(default)]
    headers: Vec<Header>,
    #[serde(default)]
    is_truncated: bool,
    decoded: Option<DecodedRecord>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Deserialize)]
struct Header {
    name: String,
    value: Option<Content>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an object with type and data")]
enum Content {
    Typed {
        r#type: ContentType,
        data: String,
    },
    /// A header's value from a queue.
    Base64(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum ContentType {
    String,
    Binary,
}

fn bytes(content: Option<Content>) -> Result<Option<Bytes>> {
    let decoded = content.map(|content| match content {
        Content::Typed { r#type: ContentType::String, data } => Ok(data.into()),
        Content::Typed { data, .. } | Content::Base64(data) => Encoding::Base64.decode(data.into()),
    });
    decoded.transpose()
}

impl ApiRecord {
    /// The record in the format of `record_json`.
    pub fn line(self) -> Result<String> {
        let is_typed = |content: &Content| matches!(content, Content::Typed { .. });
        ensure!(self.key.iter().chain(&self.value).all(is_typed), "a key or value needs type and data");
        let header = |Header { name, value }| Ok(RecordHeader { key: name.into(), value: bytes(value)? });
        let record = Record {
            offset: self.offset,
            timestamp: self.timestamp_ms.or_else(|| parse_rfc3339(self.timestamp.as_deref()?)).unwrap_or(-1),
            key: bytes(self.key)?,
            value: bytes(self.value)?,
            headers: self.headers.into_iter().map(header).collect::<Result<_>>()?,
        };
        let mut object = record_json::object(&self.topic_name, self.partition_id, &record, Encodings::default());
        for (name, field) in self.others.into_iter().filter(|(name, _)| KEPT_FIELDS.contains(&name.as_str())) {
            object[name] = field;
        }
        if self.is_truncated {
            object["is_truncated"] = true.into();
        }
        Ok(record_json::line(object, self.decoded.as_ref()))
    }
}
