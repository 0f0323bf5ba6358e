//! RocksDB's options. The figures were measured; a change needs a measurement.

use super::ffi::flush_pace::FlushPace;
use super::ffi::{delete_pace, tables, unwrapped};
use crate::storage::journal::takes_direct_io;
use ::rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel, Options, WriteBufferManager};
use std::path::Path;

const MIB: usize = 1 << 20;
/// Of a column family: one is filled, some are written away.
pub const WRITE_BUFFERS: usize = 6;

/// Options of the database at `path`, in a directory that exists.
pub fn database(path: &Path, write_buffers: &WriteBufferManager) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // A power cut may persist later pages and not earlier ones: stricter modes could refuse to open on every replica at
    // once. What this mode drops silently, the witnesses notice.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    // All column families at one point of one history; small ones never hold a WAL back.
    options.set_atomic_flush(true);
    options.set_write_buffer_manager(write_buffers);
    // Reopening costs about five CPU seconds per GB of WAL.
    options.set_max_total_wal_size(512 * MIB as u64);
    // Recycling gains nothing with sync, and RocksDB has lost data on recovery with it.
    options.set_recycle_log_file_num(0);
    // Background write-back must not pile up in front of a commit's fsync.
    options.set_bytes_per_sync(MIB as u64);
    // The copy of a flush into the page cache is dear, and pushes out what is read again.
    options.set_use_direct_io_for_flush_and_compaction(path.parent().is_some_and(takes_direct_io));
    // A batch is read with those that follow it: the kernel may read ahead.
    options.set_advise_random_on_open(false);
    options.set_max_background_jobs(2);
    // By default each open starts 15 threads, and aborts the process if a limit prevents one.
    options.set_max_file_opening_threads(1);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    delete_pace::delete_in_pieces(&mut options);
    // The store is closed and reopened by us, under a new generation.
    unwrapped::switch_off_automatic_resume(&mut options);
    options
}

/// Options of the index of the partition logs. It is flushed when we ask for it, and never else: see `writer`.
pub fn index(path: &Path, pace: &FlushPace) -> Options {
    let mut options = database(path, pace.buffers());
    pace.hold(&mut options);
    // A compaction waits for its pace only when this is full: with the usual MiB it computes for 20 ms on end, while appends wait for a processor.
    options.set_writable_file_max_buffer_size(128 << 10);
    unwrapped::switch_off_flush_at_close(&mut options);
    options
}

/// One for all column families of a database: left alone, each has its own, of 32 MiB. Reads of batches go past it, and the kernel has the files.
pub fn block_cache() -> Cache {
    Cache::new_lru_cache(2 * MIB)
}

/// Options of a column family of that index.
pub fn index_family(cache: &Cache) -> Options {
    let mut options = column_family(cache);
    // Never reached.
    options.set_write_buffer_size(1024 * MIB);
    tables::install_compaction_filter(&mut options);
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
