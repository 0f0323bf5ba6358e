//! The settings of the RocksDB store.

use std::time::Duration;

/// The store's memory limits and intervals.
#[derive(Clone, Copy, Debug)]
pub struct RocksDbConfig {
    /// Bytes that may wait for a commit.
    pub queued_bytes_max: usize,
    /// Bytes of all memtables together.
    pub write_buffer_bytes: usize,
    /// How often the last synced commit is recorded in `sync.mark`.
    pub mark_interval: Duration,
}

impl Default for RocksDbConfig {
    fn default() -> Self {
        let (queued_bytes_max, write_buffer_bytes) = (128 << 20, 256 << 20);
        Self { queued_bytes_max, write_buffer_bytes, mark_interval: Duration::from_secs(1) }
    }
}
