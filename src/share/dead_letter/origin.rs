//! The headers that say where a dead letter comes from. All values are UTF-8 text.
//!
//! They follow the record's own headers, and start with [`TOPIC`]. So the last header of that name
//! separates the two, also if the source record was itself a dead letter or imitates one.

use bytes::Bytes;
use rookery_raft::ids::TopicId;
use std::str::FromStr;

pub(super) const TOPIC: &str = "__dlq.errors.topic";
pub(super) const PARTITION: &str = "__dlq.errors.partition";
pub(super) const OFFSET: &str = "__dlq.errors.offset";
pub(super) const GROUP: &str = "__dlq.errors.group";
pub(super) const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
pub(super) const MESSAGE: &str = "__dlq.errors.message";
/// Distinguishes the source topic from a later one of the same name.
pub(super) const TOPIC_ID: &str = "rookery.dlq.topic.id";
/// Only in a copy: the source record's timestamp, in Unix milliseconds.
pub(super) const TIMESTAMP: &str = "rookery.dlq.timestamp";
/// Only in a dead letter without the record's content: why it was not copied.
pub(super) const NOT_COPIED: &str = "rookery.dlq.not.copied";

type Header = (Bytes, Option<Bytes>);

/// The source of a dead letter. Any producer can write these headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub group: String,
    pub topic: String,
    /// `None` in a dead letter that Kafka wrote.
    pub topic_id: Option<TopicId>,
    pub partition: i32,
    pub offset: i64,
    pub delivery_count: i16,
    pub cause: String,
    pub timestamp: Option<i64>,
    /// Whether the dead letter is known to have the source record's key, value and headers.
    pub is_copy: bool,
    /// The number of leading headers that are the source record's.
    pub own_headers: usize,
}

impl Origin {
    /// Reads the added headers. The error names the header that is missing or malformed.
    pub fn parse(headers: &[Header]) -> Result<Self, String> {
        let own_headers = headers.iter().rposition(|(name, _)| name == TOPIC).unwrap_or(0);
        let added = &headers[own_headers..];
        let timestamp = optional(added, TIMESTAMP)?;
        Ok(Self {
            topic: required(added, TOPIC)?,
            group: required(added, GROUP)?,
            topic_id: optional(added, TOPIC_ID)?,
            partition: required::<u32>(added, PARTITION)?.try_into().map_err(|_| malformed(PARTITION))?,
            offset: required::<u64>(added, OFFSET)?.try_into().map_err(|_| malformed(OFFSET))?,
            delivery_count: optional(added, DELIVERY_COUNT)?.unwrap_or(0),
            cause: optional(added, MESSAGE)?.unwrap_or_default(),
            timestamp,
            is_copy: timestamp.is_some(),
            own_headers,
        })
    }
}

fn optional<T: FromStr>(headers: &[Header], name: &str) -> Result<Option<T>, String> {
    let Some((_, value)) = headers.iter().find(|(key, _)| key == name) else { return Ok(None) };
    let parsed = value.as_deref().and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
    parsed.map(Some).ok_or_else(|| malformed(name))
}

fn required<T: FromStr>(headers: &[Header], name: &str) -> Result<T, String> {
    optional(headers, name)?.ok_or_else(|| format!("the header {name} is missing"))
}

fn malformed(name: &str) -> String {
    format!("the header {name} is malformed")
}
