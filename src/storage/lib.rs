//! Partition logs on disk.
//!
//! This module takes record batches in wire format, truncations and retention passes. It assigns
//! offsets at once, reports completion after the fsync, and reads batches back. It knows nothing of
//! leadership, the ISR, what a consumer may see, Kafka requests or the network.
//!
//! ```text
//! LogDirectory       one per data directory: topic id + partition → PartitionLog
//!   PartitionLog     offsets, epochs, producers, time index, tail, retention; no disk access
//!     LogStore       applies a list of operations atomically, and reports when it is durable
//!       RocksDbStore   a journal, with RocksDB as its index (feature `rocksdb`)
//!       MemoryStore    in memory, for tests, which decide when each commit completes
//! ```
//!
//! | module | job |
//! |---|---|
//! | [`log_store`] | the `LogStore` trait and its contract |
//! | [`partition_log`] | one partition's log over any store |
//! | [`log_directory`], `log_config` | all logs of a store, and their node-wide settings |
//! | [`leader_epoch_cache`] | where each leader epoch begins (KIP-101, KIP-279) |
//! | [`producer_state`] | producers: sequences, epochs, duplicates, open transactions (KIP-98) |
//! | `verification` | a leader's checks of transactional batches and markers (KIP-890) |
//! | `aborted_index` | one entry per aborted transaction, for `read_committed` consumers |
//! | [`time_index`] | one entry per 64 KiB: timestamps and byte positions |
//! | `append_times` | coarse times of the appends, for lag in seconds |
//! | `cleaner_meta` | the persistent state of log compaction (`partition_log/compaction`) |
//! | `tiered` | the ranges and checkpoints that a log exchanges with remote storage |
//! | [`tail_cache`] | recently appended and recently read batches of every log, under one budget |
//! | [`log_class`] | groups logs with similar retention into one column family |
//! | `journal` | the append-only files that hold commits and their batches |
//! | `rocksdb` | the store: commit thread, index, recovery, freeing of space; the metadata log |
//! | `fs` | file system helpers for those two |
//! | `io_budget` | paces background work by the latency of commits and readers |
//! | `background` | makes background work yield the CPU |
//! | `shared_gauge` | combines the gauges of several stores |
//! | `saved_tails` | files with the records that a follower has truncated |
//! | [`privacy`] | denies other OS accounts access to directories with records |
//! | `backup` | backup and restore of a data directory |
//! | `salvage` | rebuilds a damaged index, and reports what is lost |
//! | [`disk_space`], [`disk_reserve`] | disk watermarks; space set aside for a full disk |
//! | [`open_files`] | how many files and connections the process may have open |
//!
//! **Group commit.** An append assigns offsets, queues the write and returns. The log end offset
//! advances at once, so followers can fetch while the leader's disk works. The *synced end*, below
//! which all records are on disk, advances when the commit is on disk, and only it counts for the
//! high watermark. A topic may choose to count a write as soon as the operating system has it: see
//! [`Durability`].
//!
//! **A failed commit is final.** After a failed fsync the store is offline, and returns the same
//! error for every write and read. Only [`LogStore::reopen`] ends that, under a new
//! [`StoreGeneration`]. Logs of an older generation never work again.
//!
//! **Leader epochs are stored with the log.** An epoch's entry is written atomically with its first
//! batch, and removed atomically with a truncation.
//!
//! **A large batch is not copied.** The part of the request's buffer that holds it becomes the
//! entry of the tail cache, and the journal writes it from there.

mod aborted_index;
pub mod allocator;
mod append_times;
mod background;
pub mod backup;
mod batch_header;
mod blocking;
mod checksum;
mod cleaner_meta;
#[cfg(test)]
pub(crate) mod compaction_model;
pub mod disk_quota;
pub mod disk_reserve;
pub mod disk_space;
pub mod error;
mod fs;
mod io_budget;
mod journal;
pub mod leader_epoch_cache;
pub mod log_class;
mod log_config;
pub mod log_directory;
pub mod log_store;
pub mod memory_store;
mod mirror_meta;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod mutations;
pub mod open_files;
pub mod partition_log;
mod partition_meta;
pub mod privacy;
pub mod process;
pub mod producer_state;
pub mod restore_marker;
pub mod rocksdb;
pub mod salvage;
pub mod saved_tails;
mod shared_gauge;
mod stamp;
mod store_config;
pub mod tail_cache;
pub mod tiered;
pub mod time_index;
mod verification;

pub use self::rocksdb::{DataDirectory, QuorumLog, RocksDbStore, SyncedCommit};
pub use self::rocksdb::{commit_on_this_thread, commit_together, exit_process, quorum_rebuild, quorum_recover};
pub use aborted_index::AbortedTransaction;
pub use append_times::AppendTimes;
pub use background::{in_background, yield_cpu};
#[cfg(any(test, feature = "testing"))]
pub use blocking::inline;
pub use blocking::{blocking, start_blocking};
pub use cleaner_meta::CompactionState;
pub use error::{AppendError, StorageError, UnavailableDirectory};
pub use fs::write_durably;
pub use io_budget::{CopyTurn, IoBudget, IoClass};
pub use journal::extent;
pub use leader_epoch_cache::{EpochEndOffset, EpochEntry, LeaderEpochCache, OffsetAndEpoch};
pub use log_class::LogClass;
pub use log_directory::{LogConfig, LogDirectory};
pub use log_store::{Durability, LocalPartitionId, LogStore, Loss, StoreGeneration, StoreHealth};
pub use memory_store::MemoryStore;
pub use partition_log::{
    AppendInfo, AppendOrigin, Damage, LeaderAppend, LogListener, LogOffsets, LogRead, PartitionLog, ReadLimit,
    RepairError, ScrubStep, TimestampType,
};
pub use partition_log::{CleanerBacklog, CleanerBounds, CleanerError, CleanerPass, CleanerPolicy, CleanerStep};
pub use partition_log::{
    CleanerPause, CopiedTimes, DownloadedRange, LeaderRecords, LogBackfill, LogCopy, PeerBatch, RecheckOutcome,
    RepairOutcome, TailCopy, TailCopyError, gap_batch,
};
pub use shared_gauge::SharedGauge;
pub use store_config::RocksDbConfig;
pub use tiered::{ExportedRange, LogCheckpoint};
pub use verification::{CheckedAppendError, MarkerRules, TransactionCheck, Verification, VerificationGuard};
