//! The node-wide settings of partition logs.

use super::tail_cache::TailCache;
use std::sync::Arc;

/// What a node decides for all its logs.
#[derive(Clone)]
pub struct LogConfig {
    /// Shared by all directories of a node.
    pub tail_cache: Arc<TailCache>,
    /// A producer snapshot is written after this many bytes: what a start has to replay.
    pub producer_snapshot_bytes: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { tail_cache: Arc::new(TailCache::new(64 << 20)), producer_snapshot_bytes: 4 << 20 }
    }
}
