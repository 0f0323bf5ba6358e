//! Turns the input lines of `rookery produce` into records.

use super::exit::WrongUsage;
use super::lines::Separator;
use super::output::say;
use super::partitioner::Partitioner;
use super::producer::NewRecord;
use super::record_encoding::{Encoding, Encodings};
use super::record_json::{self, Origin, parse_timestamp};
use super::schema::{Encoder, SchemaFlags, SubjectMapper};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use memchr::memmem;
use rookery_protocol::batch::RecordHeader;
use rookery_schema::wire::Part;

/// Further lines without a key separator are only counted.
const WARNINGS_MAX: u64 = 5;
/// As seconds these timestamps are the years 2001 to 2286; as milliseconds, early 1970.
const LIKELY_SECONDS: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Input {
    Text,
    Json,
}

#[derive(Args)]
pub struct RecordFlags {
    /// Format of a line; json reads the JSON of `consume`, `topic search` and `queue receive`
    #[arg(long, default_value = "text", value_name = "FORMAT")]
    input: Input,
    /// Split each line into key and value at the first occurrence of TEXT
    #[arg(short = 'K', long, value_name = "TEXT")]
    pub key_separator: Option<Separator>,
    /// Key for lines that have none
    #[arg(short, long)]
    key: Option<String>,
    /// Add a header to every record; NAME alone has a null value. Repeatable
    #[arg(short = 'H', long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Record timestamp: milliseconds since 1970, or RFC 3339 [default: the current time]
    #[arg(long, value_parser = parse_timestamp)]
    timestamp: Option<i64>,
    /// Write empty values as null (tombstones)
    #[arg(short = 'Z', long)]
    tombstone: bool,
    /// Write all records to this partition
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Ignore the partition field of JSON input
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// Map keys to partitions as this client does by default; implies --repartition [default: java]
    #[arg(long, value_name = "CLIENT", conflicts_with = "partition")]
    pub partitioner: Option<Partitioner>,
    #[command(flatten)]
    encodings: Encodings,
    #[command(flatten)]
    pub schemas: SchemaFlags,
}

impl RecordFlags {
    /// Adds a header with a plain value, whichever encoding `--header` uses.
    pub fn add_header(&mut self, name: &str, value: &str) {
        let encoded = self.encodings.header().encode(&value.to_owned().into());
        self.header.push(format!("{name}={}", String::from_utf8_lossy(&encoded)));
    }
}

/// Parses lines as the flags describe them.
pub struct RecordParser {
    flags: RecordFlags,
    encoder: Encoder,
    mapper: Option<SubjectMapper>,
    /// The key, headers and timestamp that the flags give.
    defaults: NewRecord,
    lines_without_key: u64,
    warned_of_seconds: bool,
}

impl RecordParser {
    /// Fails with [`WrongUsage`] on invalid or conflicting flags.
    pub fn new(flags: RecordFlags, encoder: Encoder) -> Result<Self> {
        let has_text_flags = flags.key_separator.is_some() || flags.encodings != Encodings::default();
        let conflict = "--input json takes no key separator or encoding; use fields such as key and value_hex";
        ensure!(flags.input == Input::Text || !has_text_flags, WrongUsage(conflict.to_owned()));
        let decode = |flag: &str, text: Option<&str>, encoding: Encoding| {
            let decoded = text.map(|text| encoding.decode(text.to_owned().into())).transpose();
            decoded.map_err(|why| WrongUsage(format!("invalid {flag}: {why}")))
        };
        let headers = flags.header.iter().map(|text| {
            let (name, value) = text.split_once('=').map_or((text.as_str(), None), |(name, value)| (name, Some(value)));
            // This is rpk's syntax, which would otherwise become a name with a null value.
            ensure!(
                value.is_some() || !name.contains(':'),
                WrongUsage("invalid --header: expected NAME=VALUE".to_owned())
            );
            Ok(RecordHeader { key: name.into(), value: decode("--header", value, flags.encodings.header())? })
        });
        let defaults = NewRecord {
            key: decode("--key", flags.key.as_deref(), flags.encodings.key())?,
            headers: headers.collect::<Result<_>>()?,
            timestamp: flags.timestamp,
            ..NewRecord::default()
        };
        Ok(Self { flags, encoder, mapper: None, defaults, lines_without_key: 0, warned_of_seconds: false })
    }

    pub fn reads_json(&self) -> bool {
        self.flags.input == Input::Json
    }

    /// Sets the mapper for decoded keys and values that no flag gives a schema.
    pub fn map_subjects(&mut self, mapper: SubjectMapper) {
        self.mapper = Some(mapper);
    }

    /// The value of `--partition`.
    pub fn partition(&self) -> Option<i32> {
        self.flags.partition
    }

    /// The record of a line; `None` for a line of JSON input that has no object.
    pub fn parse(&mut self, number: u64, line: Bytes) -> Result<Option<NewRecord>> {
        if self.encoder.encodes(Part::Value) && !self.flags.tombstone && line.trim_ascii().is_empty() {
            return Ok(None);
        }
        let (mut record, origin) = match self.flags.input {
            Input::Text => (self.parse_text(number, line)?, Origin::default()),
            // Concatenated files keep their byte-order marks.
            Input::Json => match line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii() {
                // `queue receive --output json` prints an array with one record on each line.
                b"" | b"[" | b"]" | b"[]" => return Ok(None),
                json => record_json::parse(json.strip_suffix(b",").unwrap_or(json), self.defaults.clone())?,
            },
        };
        let keeps_partition = !self.flags.repartition && self.flags.partitioner.is_none();
        record.partition = self.flags.partition.or(record.partition.filter(|_| keeps_partition));
        record.value.take_if(|value| self.flags.tombstone && value.is_empty());
        for (part, decoded) in [(Part::Key, &origin.key), (Part::Value, &origin.value)] {
            if self.encoder.encodes(part) {
                // A flag gives the schema, so the decoded JSON is encoded again below.
                if let (Some(data), Some(json)) = (record.part_mut(part), &decoded.json) {
                    *data = json.clone().into();
                }
            } else if let Some(mapper) = &mut self.mapper {
                mapper.map(&mut record, part, &origin.topic, decoded)?;
            }
        }
        self.encoder.encode(&mut record)?;
        if !self.warned_of_seconds && record.timestamp.is_some_and(|time| LIKELY_SECONDS.contains(&time)) {
            self.warned_of_seconds = true;
            say(format_args!(
                "warning: line {number}: timestamps are in milliseconds, so this one is in 1970 and retention may \
                 delete the record"
            ));
        }
        Ok(Some(record))
    }

    fn parse_text(&mut self, number: u64, mut line: Bytes) -> Result<NewRecord> {
        let mut record = self.defaults.clone();
        if let Some(Separator(separator)) = &self.flags.key_separator {
            if let Some(position) = memmem::find(&line, separator) {
                record.key = Some(self.flags.encodings.key().decode(line.slice(..position)).context("invalid key")?);
                line = line.slice(position + separator.len()..);
            } else if record.key.is_none() {
                self.lines_without_key += 1;
                if self.lines_without_key <= WARNINGS_MAX {
                    say(format_args!("warning: line {number} has no key separator; its record has a null key"));
                }
            }
        }
        record.value = Some(self.flags.encodings.value().decode(line).context("invalid value")?);
        Ok(record)
    }

    /// Reports the total if some warnings were suppressed.
    pub fn summarize_warnings(&self) {
        if self.lines_without_key > WARNINGS_MAX {
            say(format_args!("warning: {} lines in total have no key separator", self.lines_without_key));
        }
    }
}
