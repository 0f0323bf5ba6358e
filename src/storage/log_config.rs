//! The node-wide settings of partition logs.

use super::tail_cache::TailCache;
use std::sync::Arc;

/// Settings that all logs of a node share.
#[derive(Clone)]
pub struct LogConfig {
    /// Shared by all directories of a node.
    pub tail_cache: Arc<TailCache>,
    /// Bytes appended between two producer snapshots, or eight times the snapshot's size if that is
    /// more. Bounds the replay at startup.
    pub producer_snapshot_bytes: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { tail_cache: Arc::new(TailCache::new(64 << 20)), producer_snapshot_bytes: 4 << 20 }
    }
}
