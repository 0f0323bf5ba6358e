//! A record that a search has found, copied out of its batch and truncated.

use super::super::Data;
use super::groups::RecordGroup;
use crate::record_reader::escape_bytes;
use crate::v3::schemas::decoded_bytes;
use rookery_api::DecodedRecord;
use rookery_protocol::batch::{RecordBatchHeader, RecordRef};
use rookery_raft::ids::TopicPartition;
use serde::Serialize;
use utoipa::ToSchema;

/// The most headers shown of a record. One of two stored bytes takes about a hundred in a response.
const HEADERS_MAX: usize = 1 << 14;

/// A record that a search has found.
#[derive(Serialize, ToSchema)]
pub struct FoundRecord {
    pub topic_name: String,
    pub partition_id: i32,
    pub offset: i64,
    /// Milliseconds since 1970; -1 if the record has no timestamp.
    pub timestamp_ms: i64,
    key: Option<FoundData>,
    /// Null for a tombstone.
    value: Option<FoundData>,
    /// The first headers that fit `truncate_bytes` together, and at most 16,384.
    headers: Vec<FoundHeader>,
    /// The number of headers in the stored record.
    header_count: usize,
    /// Whether any byte of the key, the value or the headers is left out.
    is_truncated: bool,
    /// With `decode=true`, if the key or the value has a schema id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decoded: Option<Box<DecodedRecord>>,
    /// With `groups=true`, unless they could not be listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<RecordGroup>>,
}

/// A key or a value, or its first bytes.
#[derive(Serialize, ToSchema)]
struct FoundData {
    /// `STRING` if the bytes are valid UTF-8, otherwise `BINARY`.
    r#type: &'static str,
    /// Text for `STRING`, base64 for `BINARY`.
    data: String,
    /// The size in bytes before truncation.
    size: usize,
}

#[derive(Serialize, ToSchema)]
struct FoundHeader {
    /// U+FFFD if the stored name is not UTF-8.
    name: String,
    value: Option<FoundData>,
}

impl FoundRecord {
    pub fn new(id: &TopicPartition, batch: &RecordBatchHeader, record: RecordRef<'_>, truncate_bytes: usize) -> Self {
        let data = |bytes: Option<&[u8]>| bytes.map(|bytes| FoundData::new(bytes, truncate_bytes));
        let mut headers = Vec::new();
        let mut header_bytes = 0;
        for (name, value) in record.headers.take(HEADERS_MAX) {
            header_bytes += name.len().max(1) + length(value);
            if header_bytes > truncate_bytes {
                break;
            }
            headers.push(FoundHeader { name: name.to_owned(), value: data(value) });
        }
        let header_count = record.headers.size_hint().0;
        Self {
            topic_name: id.topic.to_string(),
            partition_id: id.partition,
            offset: record.offset(batch),
            timestamp_ms: record.timestamp(batch),
            key: data(record.key),
            value: data(record.value),
            is_truncated: headers.len() < header_count || length(record.key).max(length(record.value)) > truncate_bytes,
            headers,
            header_count,
            decoded: None,
            groups: None,
        }
    }

    pub fn escape_bytes(&self) -> usize {
        let fields = self.headers.iter().map(|header| &header.value).chain([&self.key, &self.value]);
        let groups = self.groups.iter().flatten().map(|group| &group.name);
        escape_bytes(fields.flatten().map(|field| &field.data).chain(groups))
    }

    pub fn size_in_memory(&self) -> usize {
        let size = |data: &Option<FoundData>| data.as_ref().map_or(0, |data| data.data.len());
        let headers = self.headers.iter().map(|h| size_of::<FoundHeader>() + h.name.len() + size(&h.value));
        let groups = self.groups.iter().flatten().map(|group| size_of::<RecordGroup>() + group.name.len());
        let content = size(&self.key) + size(&self.value) + decoded_bytes(&self.decoded);
        size_of::<Self>() + self.topic_name.len() + content + headers.chain(groups).sum::<usize>()
    }
}

impl FoundData {
    fn new(bytes: &[u8], truncate_bytes: usize) -> Self {
        let mut kept = &bytes[..bytes.len().min(truncate_bytes)];
        // A cut inside a character must not turn text into binary data.
        if kept.len() < bytes.len()
            && let Err(error) = std::str::from_utf8(kept)
            && error.error_len().is_none()
        {
            kept = &kept[..error.valid_up_to()];
        }
        let Data { r#type, data } = Data::of(kept);
        Self { r#type, data, size: bytes.len() }
    }
}

pub fn length(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(0, <[u8]>::len)
}
