//! RocksDB's options. The values come from benchmarks, so measure before changing them.

use super::ffi::flush_pace::FlushPace;
use super::ffi::{delete_pace, tables, unwrapped};
use crate::journal::takes_direct_io;
use ::rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel, Options,
    WriteBufferManager,
};
use std::path::Path;
use std::sync::Arc;

const MIB: usize = 1 << 20;
/// Memtables per column family: the active one, and those that are being flushed.
pub const WRITE_BUFFERS: usize = 6;
/// RocksDB begins a new manifest at this size. In tests it does so often.
const MANIFEST_BYTES: usize = if cfg!(test) { 8 << 10 } else { 2 * MIB };

/// Options of the database at `path`, in a directory that exists.
pub fn database(path: &Path, write_buffers: &WriteBufferManager) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // A power loss may persist later pages without earlier ones, so a stricter mode could refuse to
    // open on all replicas at once. `witness` detects synced data that this mode silently drops.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    // Flushes all column families at the same commit, so a small one never keeps an old WAL alive.
    options.set_atomic_flush(true);
    options.set_write_buffer_manager(write_buffers);
    // Reopening costs about five CPU seconds per GB of WAL.
    options.set_max_total_wal_size(512 * MIB as u64);
    // Recycling gains nothing with sync, and RocksDB has lost data on recovery with it.
    options.set_recycle_log_file_num(0);
    // Background write-back must not pile up in front of a commit's fsync.
    options.set_bytes_per_sync(MIB as u64);
    // Flushing through the page cache costs a copy, and evicts pages that readers need.
    options.set_use_direct_io_for_flush_and_compaction(path.parent().is_some_and(takes_direct_io));
    // Reads are sequential, so keep the kernel's readahead.
    options.set_advise_random_on_open(false);
    options.set_max_background_jobs(2);
    // By default each open starts 15 threads, and aborts the process if a limit prevents one.
    options.set_max_file_opening_threads(1);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    // Every flush appends to the manifest, and an open reads all of it. RocksDB raises this limit
    // to six times the size of a new manifest.
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    delete_pace::delete_in_pieces(&mut options);
    // After an error, the node itself reopens the store under a new generation.
    unwrapped::switch_off_automatic_resume(&mut options);
    options
}

/// Options of the partition logs' index, which must flush only on request (`writer`, invariant 2).
pub fn index(path: &Path, pace: &FlushPace) -> Options {
    let mut options = database(path, pace.buffers());
    pace.install(&mut options);
    // A compaction waits for the rate limiter only when this buffer is full. With the default of 1
    // MiB it computes for 20 ms at a time, while appends wait for a CPU.
    options.set_writable_file_max_buffer_size(128 << 10);
    unwrapped::switch_off_flush_at_close(&mut options);
    options
}

/// One small cache for all column families, instead of the default 32 MiB for each. Batch reads do
/// not fill it, and the page cache holds the files.
pub fn block_cache() -> Cache {
    Cache::new_lru_cache(2 * MIB)
}

pub fn index_family(cache: &Cache, hook: Arc<tables::CompactionHook>) -> Options {
    let mut options = column_family(cache);
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    // Only the top level stays in memory. A whole block index takes 0.5% of its table's size.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    options.set_block_based_table_factory(&blocks);
    // Never reached, so RocksDB starts no flush by itself.
    options.set_write_buffer_size(1024 * MIB);
    tables::install_compaction_filter(&mut options, hook);
    options
}

/// Options of every column family.
pub fn column_family(cache: &Cache) -> Options {
    let mut tables = BlockBasedOptions::default();
    tables.set_block_cache(cache);
    let mut options = Options::default();
    options.set_block_based_table_factory(&tables);
    options.set_max_write_buffer_number(WRITE_BUFFERS as i32);
    // Producers compress.
    options.set_compression_type(DBCompressionType::None);
    // The index is tiny: an append never waits for its compaction.
    options.set_level_zero_slowdown_writes_trigger(1 << 20);
    options.set_level_zero_stop_writes_trigger(1 << 20);
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
    options
}
