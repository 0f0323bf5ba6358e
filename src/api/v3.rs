//! The resources of Confluent's REST API: `/v3`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rookery_protocol::batch::RecordHeader;
use serde::{Deserialize, Serialize};
use std::primitive;
use utoipa::ToSchema;

/// The URL and name of a resource.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Metadata {
    /// The URL of the resource.
    #[serde(rename = "self")]
    pub this: String,
    /// The Confluent Resource Name (CRN).
    pub resource_name: String,
}

/// A link to a related resource.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Link {
    /// The URL of the resource.
    pub related: String,
}

/// One page of a list.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct List<T> {
    /// The list type, such as `KafkaTopicList`.
    pub kind: String,
    /// The pagination links.
    pub metadata: ListMetadata,
    /// The resources on this page.
    pub data: Vec<T>,
}

/// The pagination links of a list.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ListMetadata {
    /// The URL of the list.
    #[serde(rename = "self")]
    pub this: String,
    /// The URL of the next page; null at the end.
    pub next: Option<String>,
}

/// The cluster.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ClusterData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    /// A broker that accepts requests for the controller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller: Option<Link>,
    pub acls: Link,
    pub brokers: Link,
    pub broker_configs: Link,
    pub consumer_groups: Link,
    pub topics: Link,
    pub partition_reassignments: Link,
}

/// A broker that serves clients.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct BrokerData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    pub broker_id: i32,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub rack: Option<String>,
    pub configs: Link,
    pub partition_replicas: Link,
}

/// A topic.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct TopicData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    pub topic_name: String,
    pub is_internal: bool,
    pub replication_factor: usize,
    pub partitions_count: usize,
    /// A Rookery extension: `fsync`, or `os` if records are acknowledged before they reach the
    /// disk.
    pub durability: String,
    pub partitions: Link,
    pub configs: Link,
    pub partition_reassignments: Link,
    /// The operations that the caller may perform; present with `include_authorized_operations`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorized_operations: Option<Vec<String>>,
}

/// A consumer group.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct ConsumerGroupData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    pub consumer_group_id: String,
    /// Whether the group only stores offsets and has never had members.
    pub is_simple: bool,
    pub partition_assignor: String,
    /// `STABLE`, `EMPTY`, `PAUSED`, `PREPARING_REBALANCE`, `COMPLETING_REBALANCE`, `ASSIGNING`,
    /// `RECONCILING`, `NOT_READY` or `DEAD`.
    pub state: String,
    /// `CLASSIC`, `CONSUMER` (KIP-848), `STREAMS` (KIP-1071) or `SHARE` (KIP-932).
    pub r#type: String,
    /// Whether a group of type `CONSUMER` has members that use the classic protocol.
    pub is_mixed_consumer_group: bool,
    pub coordinator: Link,
    pub consumers: Link,
    pub lag_summary: Link,
}

/// A member of a consumer group.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ConsumerData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    pub consumer_group_id: String,
    pub consumer_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub assignments: Link,
}

/// A partition assigned to a consumer.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ConsumerAssignmentData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    pub consumer_group_id: String,
    pub consumer_id: String,
    pub topic_name: String,
    pub partition_id: i32,
    pub partition: Link,
    pub lag: Link,
}

/// The lag of a consumer group on one partition.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct ConsumerLagData {
    pub kind: String,
    pub metadata: Metadata,
    pub cluster_id: String,
    pub consumer_group_id: String,
    pub topic_name: String,
    pub partition_id: i32,
    /// The committed offset; for a share group, that of the first unfinished record.
    pub current_offset: i64,
    pub log_end_offset: i64,
    /// The number of unread records; for a share group, of unfinished ones.
    pub lag: i64,
    /// How long the oldest of these records has waited; 0 if there is none or the group has left
    /// the topic, and null if it is unknown.
    pub lag_seconds: Option<f64>,
    /// The offsets that were deleted before the group had committed them, as far as its present
    /// coordinator has seen; null if that is unknown, and for a share group.
    pub deleted_unread: Option<i64>,
    /// Whether those offsets may have held only transaction markers and aborted records.
    pub deleted_may_be_markers: Option<bool>,
    /// The assigned consumer; empty if the partition is unassigned.
    pub consumer_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
}

/// A header of a record.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RecordHeaderData {
    pub name: String,
    /// The header value in base64.
    pub value: Option<String>,
}

impl RecordHeaderData {
    pub fn of(header: &RecordHeader) -> Self {
        Self::new(&header.key, header.value.as_deref())
    }

    pub fn new(name: &str, value: Option<&[u8]>) -> Self {
        Self { name: name.to_owned(), value: value.map(|value| BASE64.encode(value)) }
    }
}

/// A key or value, in a form that the produce routes accept.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Data {
    /// `STRING` if the bytes are valid UTF-8, otherwise `BINARY`.
    #[serde(deserialize_with = "crate::interned::required")]
    pub r#type: &'static primitive::str,
    /// Text for `STRING`, base64 for `BINARY`.
    pub data: String,
}

impl Data {
    pub fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self { r#type: "STRING", data: text.to_owned() },
            Err(_) => Self { r#type: "BINARY", data: BASE64.encode(bytes) },
        }
    }
}
