//! The engine: a journal that every commit is written to once, and one RocksDB per data directory as the index of all logs in it.
//!
//! ```text
//! writes ─▶ commit queue ─▶ one thread ─1─▶ journal   batches and changes of the index: one write, one sync
//!                                      └2─▶ RocksDB   (partition, last offset) → where the batch lies; time index, epochs, producers
//! reads ──▶ RocksDB ─▶ journal
//! ```
//!
//! With batches as RocksDB's values (blob files), each was written twice, to the write-ahead log and then to its place, and copied four times on the way: the disk
//! was the limit at half of what Kafka takes (`docs/benchmarks.md` has both). The price is a garbage collector of our own (`reclaim`), and that the batches of a log lie
//! between those of others. Batches below 512 bytes still lie in RocksDB itself. The arrangement is that of BookKeeper's DbLedgerStorage and of WiscKey (Lu et al., FAST 2016).
//!
//! ```text
//! DIR/directory.json   who the directory is: format version, node id, directory id, cluster id
//! DIR/directory.lock   held while a process uses the directory
//! DIR/sync.mark        second witness of what was synced (see `sync_mark`)
//! DIR/log.lost         present while synced data is known to be missing
//! DIR/log.open         present while the store is open, or was not closed in order (see `open_mark`)
//! DIR/log.damaged      the column families with a damaged table, if there are any
//! DIR/quorum/          the metadata quorum's log, with a mark of its own (where the server puts it)
//! DIR/voters.json      the voters' node ids, as last known (see `quorum_rebuild`)
//! DIR/log/             segments (`*.journal`, `*.moved`), and RocksDB: `default`, `time`, and one `log.<class>` per retention class
//! ```
//!
//! | file | what |
//! |---|---|
//! | `data_directory` | identity, format version, lock |
//! | `keys` | the keys of each column family: part of the disk format |
//! | `options`, `unwrapped` | RocksDB's options, each with its reason |
//! | `flush_pace` | how fast full write buffers are written away |
//! | `delete_pace` | how files go that are not needed any more |
//! | `reclaim` | how the space of deleted batches comes back |
//! | `properties` | what RocksDB says of itself, for metrics |
//! | `commit` | the queue and the one thread that writes |
//! | `writer`, `write_batch` | what that thread does: commits, checkpoints, recovery |
//! | `journal` | its files; first witness: what later commits say about earlier ones |
//! | `wal_scan` | the same witness for RocksDB's own write-ahead log, which the metadata log has |
//! | `sync_mark` | second witness: a file outside RocksDB |
//! | `inspection` | finds missing files before an open, without writing |
//! | `witness` | asks both before an open |
//! | `open_mark` | whether unsynced writes of an earlier open can be missing |
//! | `store` | `RocksDbStore`: open, read, close, reopen |
//! | `quorum_log` | `QuorumLog`: the metadata quorum's log, in a RocksDB of its own |
//! | `quorum_rebuild` | replaces a damaged metadata log on a stopped node |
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
//!
//! # Not here yet
//!
//! Latest-key rewriting of `__consumer_offsets` (until there is a log cleaner): it belongs beside `reclaim`, reads the
//! compacted class below the high watermark, and puts rewritten batches under their old keys through the commit thread.

mod commit;
#[cfg(test)]
mod damage_tests;
mod data_directory;
mod database;
mod errors;
mod ffi;
#[cfg(test)]
mod incomplete_tests;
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
mod reclaim;
mod store;
mod sync_mark;
#[cfg(test)]
mod tests;
mod wal_scan;
mod witness;
mod write_batch;
mod writer;

pub use data_directory::{DataDirectory, DirectoryError};
pub(crate) use ffi::exit::exit_process;
pub use quorum_log::{QuorumLog, SyncedCommit};
pub use store::{OpenError, RocksDbConfig, RocksDbStore};
