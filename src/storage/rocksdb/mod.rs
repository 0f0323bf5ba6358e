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
//! collector (`reclaim`), and the batches of different logs are interleaved. Batches below 512
//! bytes are stored in RocksDB itself. BookKeeper's DbLedgerStorage and WiscKey (Lu et al., FAST
//! 2016) have the same design.
//!
//! ```text
//! DIR/directory.json   format version, node id, directory id, cluster id
//! DIR/directory.lock   held while a process uses the directory
//! DIR/sync.mark        the last synced commit (see `sync_mark`)
//! DIR/log.lost         present while synced data is known to be missing
//! DIR/log.open         present while the store is open, or was not closed in order (see `open_mark`)
//! DIR/log.damaged      the column families with a damaged table, if there are any
//! DIR/quorum/          the metadata quorum's log, with a mark of its own (where the server puts it)
//! DIR/voters.json      the voters' node ids, as last known (see `quorum_rebuild`)
//! DIR/log/             segments (`*.journal`, `*.moved`), and RocksDB: `default`, `time`, and one `log.<class>` per retention class
//! ```
//!
//! | module | job |
//! |---|---|
//! | `store` | `RocksDbStore`: open, read, close, reopen |
//! | `commit` | the commit queue and its thread |
//! | `writer`, `write_batch` | that thread's work: commits, checkpoints, recovery |
//! | `index`, `changes` | applies the index changes of many commits at once; their encoding |
//! | `reclaim` | frees the space of deleted batches |
//! | `quorum_log` | `QuorumLog`: the metadata log, in a RocksDB of its own |
//! | `quorum_recover` | swaps in a recovered metadata log on a stopped node |
//! | `quorum_rebuild` | replaces a damaged metadata log on a stopped node |
//! | `backup` | copies a running or stopped directory, and restores the copy |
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
//! # Why loss of synced data cannot pass unseen
//!
//! Replay ends at the first commit that is neither whole nor recoverable (`journal/record`),
//! since a loss of power may leave any. So every commit carries its number and that of the last
//! synced one before it. The search goes on behind damage, and takes the largest number that any
//! commit names as synced. The mark file names another. If fewer commits are recovered than either
//! says, synced data is gone: `log.lost` is written before anything else.
//!
//! What neither sees: more than one bit of the very last commit rotting after its sync and before
//! the next mark (at most a second), which looks like a torn write. A batch that rots after its
//! checkpoint is found by a read or the scrub, and repaired.
//!
//! This assumes that an interrupted write harms only the sectors that it addresses (4 KiB, or the
//! device's logical sector if that is larger). The journal never writes a synced sector again.
//! RocksDB does, in its manifest and in the metadata log's write-ahead log: those also assume that
//! such a sector is left old or new, and are protected by the mark alone where it is not.

pub(super) mod backup;
mod changes;
mod commit;
#[cfg(test)]
mod damage_tests;
mod data_directory;
mod database;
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
pub(crate) mod quorum_rebuild;
pub(crate) mod quorum_recover;
mod reclaim;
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
pub(crate) use commit::by_caller::commit_on_this_thread;
pub use data_directory::{DataDirectory, DirectoryError};
pub(crate) use ffi::exit::exit_process;
pub use quorum_log::{QuorumLog, SyncedCommit};
pub use store::{OpenError, RocksDbStore};
