//! Keys and values that the node has decoded with their schemas (`decode=true`).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The parts of a record that have a schema id, in a prefix or in a header.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DecodedRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<DecodedData>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<DecodedData>,
}

impl DecodedRecord {
    pub fn parts(&self) -> impl Iterator<Item = &DecodedData> {
        self.key.iter().chain(&self.value)
    }
}

/// A key or value with either `json` or `error`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DecodedData {
    /// Null for an unknown GUID.
    pub schema_id: Option<i32>,
    /// `AVRO`, `PROTOBUF` or `JSON`; null if the schema is unknown.
    pub schema_type: Option<String>,
    /// A subject that has the schema, preferably the topic's own.
    pub subject: Option<String>,
    /// The version in `subject`.
    pub schema_version: Option<i32>,
    /// The full name of the Protobuf message.
    pub message: Option<String>,
    /// JSON as text, so that no parser rounds a 64-bit integer. It is truncated to the same length
    /// as the stored bytes.
    pub json: Option<String>,
    /// The size of `json` in bytes before truncation.
    pub size: Option<usize>,
    /// Why it was not decoded.
    pub error: Option<String>,
    /// Whether the cause of `error` is temporary, such as an unavailable registry.
    pub is_retriable: bool,
}
