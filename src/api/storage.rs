//! Disk usage: `/admin/v1/storage`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The disk usage of the brokers.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageView {
    /// The data directories, sorted by broker id.
    pub directories: Vec<DataDirectory>,
    /// A page of replicas, largest first.
    pub replicas: Vec<StoredReplica>,
    /// The number of replicas on later pages.
    pub more: usize,
    /// The `after` value for the next page; null on the last page.
    pub next: Option<String>,
}

/// A broker's data directory.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataDirectory {
    /// The broker id.
    pub broker_id: i32,
    /// The path on the broker; null if the broker did not respond.
    pub path: Option<String>,
    /// The size of the file system; null if unknown.
    pub total_bytes: Option<i64>,
    /// The free space on the file system; null if unknown.
    pub usable_bytes: Option<i64>,
    /// The number of replicas in the directory that match the query.
    pub replicas: usize,
    /// The total size of the matching replicas.
    pub replica_bytes: i64,
    /// Why the directory is unusable, or why the broker did not respond.
    pub error: Option<String>,
}

/// A replica on a broker's disk.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredReplica {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The broker that hosts the replica.
    pub broker_id: i32,
    /// The size of the replica's log.
    pub size_bytes: i64,
    /// The number of offsets by which the replica trails the high watermark.
    pub offset_lag: i64,
    /// Whether this replica will replace one in another directory of the same broker.
    pub is_future: bool,
}
