//! The settings of the RocksDB store.

use std::time::Duration;

/// What an operator may tune.
#[derive(Clone, Copy, Debug)]
pub struct RocksDbConfig {
    /// Bytes that may wait for a commit.
    pub queued_bytes_max: usize,
    /// Bytes of all memtables together.
    pub write_buffer_bytes: usize,
    /// How often the mark file follows the commits.
    pub mark_interval: Duration,
}

impl Default for RocksDbConfig {
    fn default() -> Self {
        let (queued_bytes_max, write_buffer_bytes) = (128 << 20, 256 << 20);
        Self { queued_bytes_max, write_buffer_bytes, mark_interval: Duration::from_secs(1) }
    }
}
