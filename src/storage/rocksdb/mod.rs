//! The log store on disk: a journal, and one RocksDB per data directory as the index of all logs.
//!
//! ```text
//! writes ─▶ queue ─▶ commit thread ─1─▶ journal   batches and index changes: one write, one fsync
//!                                  └2─▶ RocksDB   batch locations, time index, epochs, producers
//! reads ──▶ RocksDB ─▶ journal
//! ```
//!
//! RocksDB's blob files would write each batch twice and copy it four times, which halves the
//! throughput of a disk. The journal writes it once. In return, the store needs its own garbage
//! collector, and the batches of different logs are interleaved until `reclaim` sorts them. One
//! index entry, an *extent*, then locates many of them. A compacted log's batches below 512 bytes
//! are first stored in RocksDB itself. BookKeeper's DbLedgerStorage and WiscKey (Lu et al., FAST
//! 2016) also separate values from their index.
//!
//! ```text
//! DIR/directory.json   format version, node id, directory id, cluster id
//! DIR/directory.lock   held while a process uses the directory
//! DIR/sync.mark        the last synced commit (see `sync_mark`)
//! DIR/log.lost         present while synced data is known to be missing
//! DIR/log.dropped      present from then until every replica has been in sync
//! DIR/log.open         present from an open until a clean close (see `open_mark`)
//! DIR/log.damaged      the column families with a damaged table, if there are any
//! DIR/quorum/          the metadata quorum's log, with its own sync.mark
//! DIR/voters.json      the voters' node ids, as last known (see `quorum_rebuild`)
//! DIR/log/             segments (`*.journal`, `*.moved`) and RocksDB's files (see `keys`)
//! DIR/log/catalog      a second copy of the logs' metadata (see `catalog`)
//! DIR/log.old-N/       a store that a salvage has replaced
//! DIR/log.partial/     the new store of a salvage; `log.new/` once it is complete
//! DIR/log.salvaged     present after an operator has accepted a salvage's loss
//! DIR/log.replicated   present while every log has another replica in sync
//! DIR/log.topics       the names of the logs' topics (see `salvage`)
//! DIR/.directory.json  a copy with a checksum, which restores a damaged `directory.json`
//! DIR/addresses.json   where the node last ran, and the addresses confirmed since a move
//! DIR/generated-cluster.secret   of a single node that secures its clients
//! DIR/moves.json       unfinished moves between log directories
//! DIR/scrub.json       the scrub's position
//! DIR/audit/           the audit log, unless `audit.log.dir` is set
//! DIR/saved-tails/     records that a follower has removed from the end of a log
//! DIR/backup.pins/     hard links to the files that a running backup has yet to copy
//! DIR/restore.partial  present while a restore is unfinished
//! DIR/restored.json    present until a restored node has caught up
//! DIR/reserve          space to release when the disk is full
//! ```
//!
//! | module | job |
//! |---|---|
//! | `store` | `RocksDbStore`: open, read, close, reopen |
//! | `commit` | the commit queue and its thread |
//! | `writer`, `write_batch` | that thread's work: commits, checkpoints, recovery |
//! | `index`, `changes` | applies the index changes of many commits at once; their encoding |
//! | `block_repair` | corrects a flipped bit in a table for the read that meets it |
//! | `cuts`, `edits` | cuts extents for a write; records which ranges have changed |
//! | `reclaim` | sorts batches into extents, and frees the space of deleted ones |
//! | `quorum_log` | `QuorumLog`: the metadata log, in a RocksDB of its own |
//! | `quorum_recover` | swaps in a recovered metadata log on a stopped node |
//! | `quorum_rebuild` | replaces a damaged metadata log on a stopped node |
//! | `backup` | copies a running or stopped directory, and restores the copy |
//! | `salvage`, `catalog` | builds a new index from a damaged one; a second copy of the logs' metadata |
//! | `witness` | decides before an open whether synced data is missing |
//! | `wal_scan` | reads commit numbers from the metadata log's write-ahead log |
//! | `sync_mark` | records the last synced commit in a file outside RocksDB |
//! | `open_mark` | records whether unsynced writes of an earlier open can be missing |
//! | `inspection` | finds missing files before an open, without writing |
//! | `data_directory` | identity, format version, lock |
//! | `options`, `properties` | RocksDB's options, each with its reason; its statistics |
//! | `ffi` | all C++ and all `unsafe` calls into RocksDB |
//! | `database`, `keys`, `errors` | column families; their keys (disk format); error conversion |
//!
//! # How the loss of synced data is detected
//!
//! Replay ends at the first commit that is neither intact nor recoverable (`journal/record`),
//! because a power loss can tear any unsynced commit. To distinguish that from lost data, every
//! commit carries its own number and that of the last synced commit. Replay scans past the damage
//! for the largest number that any commit names as synced, and `sync.mark` supplies a second one.
//! If replay ends below either, synced data is lost, and the store writes `log.lost` before it
//! commits anything.
//!
//! One case goes undetected, because it looks like a torn write: more than one bit of the very last
//! commit is corrupted, and the node crashes before `sync.mark` records that commit (within a
//! second). A batch that is corrupted after its checkpoint is found by a read or the scrub, and
//! repaired.
//!
//! This assumes that an interrupted write harms only the sectors that it addresses (4 KiB, or the
//! device's logical sector if that is larger). The journal never writes a synced sector again.
//! RocksDB does, in its manifest and in the metadata log's write-ahead log: those also assume that
//! such a sector is left old or new, and are protected by the mark alone where it is not.

pub(super) mod backup;
mod block_repair;
mod catalog;
mod changes;
mod commit;
mod cuts;
#[cfg(test)]
mod damage_tests;
mod data_directory;
mod database;
#[cfg(test)]
mod derived_damage_tests;
mod edits;
mod errors;
mod ffi;
#[cfg(test)]
mod incomplete_tests;
mod index;
#[cfg(test)]
mod index_tests;
mod inspection;
#[cfg(test)]
mod journal_damage_tests;
#[cfg(test)]
mod journal_tests;
mod keys;
mod open_mark;
mod options;
mod properties;
mod quorum_log;
pub mod quorum_rebuild;
pub mod quorum_recover;
mod reclaim;
pub(super) mod salvage;
#[cfg(test)]
mod sector_tests;
mod store;
mod summary;
mod sync_mark;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod transaction_tests;
mod wal_scan;
mod witness;
mod write_batch;
mod writer;

pub use super::RocksDbConfig;
pub use commit::by_caller::{commit_on_this_thread, commit_together};
pub use data_directory::{DataDirectory, DirectoryError};
pub use ffi::exit::exit_process;
pub use quorum_log::{QuorumLog, SyncedCommit};
#[cfg(test)]
pub(crate) use reclaim::extent_model::simulate as simulate_extents;
pub use store::{OpenError, RocksDbStore};
