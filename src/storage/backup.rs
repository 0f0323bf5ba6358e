//! Backup and restore of a data directory: requests and results. `rocksdb/backup` does the work.

pub use super::rocksdb::backup::{
    check_seed_target, create, make_new_cluster, release_pins, restore, stage_seed, verify,
};
use rookery_raft::ids::{ClusterId, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::quorum::recovery::BucketRestore;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What a backup holds. Part of the manifest's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// As Kafka prints it.
    pub cluster_id: String,
    pub node_id: NodeId,
    /// When the backup began, in milliseconds since 1970.
    pub created_ms: i64,
    /// The last offset of the metadata log. A node that is only a broker has none.
    pub metadata_offset: Option<i64>,
    pub replicas: usize,
    /// Batches and index tables that failed their checksums, and that the operator accepted.
    pub damaged: u64,
    /// The size of all files.
    pub bytes: u64,
}

/// How far one step has come, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct BackupProgress {
    pub step: &'static str,
    pub done: u64,
    pub total: u64,
}

/// Receives progress about once per MiB. It may sleep to slow the work down.
pub type OnProgress<'a> = &'a mut dyn FnMut(BackupProgress);

/// The node and cluster that a backup must be of. `None` accepts any.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpectedOrigin {
    pub node_id: Option<NodeId>,
    pub cluster_id: Option<ClusterId>,
}

/// The role of a copied data directory in a new cluster.
#[derive(Clone, Debug)]
pub enum NewCluster {
    /// Supplies the metadata, as the first voter at this peer address.
    Found { peer: String },
    /// Keeps only its partitions, and joins the cluster that another copy has founded.
    Join(ClusterId),
}

/// The identity of a directory that is ready to start.
#[derive(Clone, Copy, Debug)]
pub struct RestoredNode {
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
}

/// The first voter of a cluster that is restored from a bucket.
pub struct ClusterSeed {
    pub node: RestoredNode,
    pub peer: String,
    /// From the restore point.
    pub image: Arc<MetadataImage>,
    pub restore: BucketRestore,
}

/// Calling it lets a node start in the directory. Dropping it removes what was written.
pub type StagedSeed = Box<dyn FnOnce() -> std::io::Result<()>>;
