//! [`LogStore`]: the contract between partition logs and the disk.
//!
//! A *stamp* identifies the newest cluster metadata that the store's broker has acted on. A log's
//! *class ranges* say which of its offsets are in which retention class (`LogClass`). A *salvage*
//! rebuilds a damaged index from what is readable.
//!
//! **Order.** Writes are atomic, and are committed in the order of their submission. A commit holds
//! one or more writes. After a crash, the store holds a prefix of the submitted writes, with all
//! that completed under [`Durability::Fsync`]. The prefix also has those that completed under
//! [`Durability::Os`], unless [`loss`](LogStore::loss) reports otherwise.
//!
//! **Visibility.** A read sees every completed write, and may see later ones that have reached
//! their requested durability. Only under [`Durability::Os`] can it see a write that a crash could
//! still undo.
//!
//! **Completion.** The store completes every accepted write exactly once, in order, while holding
//! none of its locks. The result is `Ok` once the write has its requested durability, or `Err` if
//! its commit failed. After the first `Err`, no write of that generation gets `Ok`.
//!
//! **Generations.** Each time a store opens, it begins a new [`StoreGeneration`]. A write carries
//! the generation that its log was loaded under. The store refuses older generations, so a log from
//! before a reopen can never write to it.

use super::aborted_index::AbortedTransaction;
use super::error::StorageError;
use super::io_budget::IoBudget;
use super::log_class::LogClass;
use super::salvage::LogLoss;
use super::saved_tails::SavedTails;
use super::time_index::TimeIndexEntry;
use bytes::Bytes;
use rookery_raft::history::Stamp;
use rookery_raft::ids::{ClusterId, DirectoryId};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A partition's id within one store. Ids are sequential and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LocalPartitionId(pub u32);

/// Counts the opens of a store within one process; the first is 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StoreGeneration(pub u64);

/// When a write counts as done.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Durability {
    /// After its fsync. The write survives a power loss.
    #[default]
    Fsync,
    /// Once the kernel has it. Until the sync that soon follows, the write survives a crash of the
    /// process, but not of the machine.
    Os,
}

/// Which completed writes were missing when the store opened.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Loss {
    /// No write is missing.
    Nothing,
    /// Writes under [`Durability::Os`] may be missing, because the machine crashed or the disk
    /// failed before they were synced.
    Unsynced,
    /// As for `Unsynced`. Also, an operator has just accepted that salvaged logs lack records.
    Salvaged,
    /// Synced data is missing or damaged.
    Synced,
}

/// One atomic change of one partition.
#[derive(Debug, Clone)]
pub struct StoreWrite {
    /// The partition to change.
    pub partition: LocalPartitionId,
    /// The durability that the write must reach before it completes.
    pub durability: Durability,
    /// Applied in order.
    pub ops: SmallVec<StoreOp, 4>,
    /// Every batch is known to match its CRC, so the store need not read it for a checksum.
    pub(crate) has_checked_batches: bool,
}

impl StoreWrite {
    pub(crate) fn new(partition: LocalPartitionId, durability: Durability, ops: SmallVec<StoreOp, 4>) -> Self {
        Self { partition, durability, ops, has_checked_batches: false }
    }

    /// What the write costs in the queue, in bytes.
    pub(crate) fn size(&self) -> usize {
        let payload = |op: &StoreOp| match op {
            StoreOp::PutBatch { batch, .. } => batch.len(),
            StoreOp::PutProducerSnapshot { snapshot, .. } => snapshot.len(),
            StoreOp::PutMeta(meta) => meta.len(),
            _ => 0,
        };
        self.ops.iter().map(|op| payload(op) + 32).sum()
    }

    /// Whether a full queue must take the write: no later write may overtake a stamp.
    pub(crate) fn ignores_queue_limit(&self) -> bool {
        self.is_stamp() || self.ops.iter().any(|op| matches!(op, StoreOp::IgnoreQueueLimit))
    }

    pub(crate) fn is_stamp(&self) -> bool {
        matches!(self.ops[..], [StoreOp::PutStamp(_)])
    }
}

/// One operation of a [`StoreWrite`]. Batches are keyed by their **last** offsets, and ranges are
/// half-open ranges of those keys.
#[derive(Debug, Clone)]
pub enum StoreOp {
    /// Stores a batch under its last offset.
    PutBatch {
        /// The column family of its class range.
        class: LogClass,
        /// The key.
        last_offset: i64,
        /// The batch as on the wire.
        batch: Bytes,
    },
    /// Removes every batch whose last offset is in the range.
    DeleteBatches {
        /// The column family of the class range.
        class: LogClass,
        /// Last offsets.
        last_offsets: Range<i64>,
    },
    /// Stores an entry of the time index.
    PutTimeEntry(TimeIndexEntry),
    /// Removes the entries of the time index whose last offset is in the range.
    DeleteTimeEntries(Range<i64>),
    /// Stores the producer state as it was when the log ended at `offset`.
    PutProducerSnapshot {
        /// The log's end at the time.
        offset: i64,
        /// Encoded by `ProducerState`.
        snapshot: Bytes,
    },
    /// Removes one producer snapshot.
    DeleteProducerSnapshot {
        /// The key it was put under.
        offset: i64,
    },
    /// Replaces the partition's metadata (log start, end floor, class ranges, leader epochs, high
    /// watermark). The first one of a partition creates it.
    PutMeta(Bytes),
    /// Removes everything the store knows of the partition in these classes.
    DeletePartition {
        /// Every class a class range of the partition ever used.
        classes: Vec<LogClass>,
    },
    /// The write holds data of `metadata.version` 3. Before it is committed, the store durably
    /// takes a format that older releases refuse to open.
    RaiseFormat,
    /// Replaces the store's [`stamp`](LogStore::stamp), whatever partition the write names. Must
    /// be the write's only operation.
    PutStamp(Stamp),
    /// Changes nothing. A full queue takes the write, which must be small and rare.
    IgnoreQueueLimit,
    /// Stores an entry of the aborted-transaction index.
    PutAborted(AbortedTransaction),
    /// Removes the entries of that index whose marker offset is in the range.
    DeleteAborted(Range<i64>),
    /// Removes the producer snapshots whose offset is in the range, even unreadable ones.
    DeleteProducerSnapshots(Range<i64>),
    /// Like [`StoreOp::PutBatch`], for a result of [`LogStore::stage_batches`]. Must follow the
    /// write's `PutBatch` and `DeleteBatches` operations.
    PutStaged {
        /// The column family of its class range.
        class: LogClass,
        /// The key.
        last_offset: i64,
        /// Staged by this store, in this generation.
        batch: StagedBatch,
    },
    /// Removes one batch. Many small [`StoreOp::DeleteBatches`] would slow down every read.
    DeleteBatch {
        /// The column family of its class range.
        class: LogClass,
        /// The key.
        last_offset: i64,
    },
}

/// A batch that is on disk, but not part of any log yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedBatch {
    pub(super) location: [u8; 16],
    /// The store does not reclaim the batch's space while this is held.
    pub(super) lease: Arc<()>,
}

/// Notified when a write has reached its requested durability, or has failed.
pub trait WriteCompletion: Send + Sync {
    /// Reports the result of the write that was submitted with the number `ticket`. Runs on the
    /// thread that commits, which may be a follower's. Must be short and not block.
    fn complete(&self, ticket: u64, result: &Result<(), StorageError>);
}

/// The stored state from which a partition's log is loaded.
#[derive(Debug, Clone)]
pub struct StoredPartition {
    /// The partition's id in this store.
    pub id: LocalPartitionId,
    /// The newest [`StoreOp::PutMeta`].
    pub meta: Bytes,
    /// Producer snapshots by offset, ascending. If damage may hide some, the first is empty and has
    /// offset -1.
    pub producer_snapshots: Vec<(i64, Bytes)>,
}

/// Whether a store takes writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreHealth {
    /// The store accepts writes.
    Online,
    /// The store refuses writes with this error until it is reopened.
    Offline(StorageError),
}

/// The ids of a store's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreIdentity {
    /// The directory's own id: a wiped directory gets another.
    pub directory_id: DirectoryId,
    /// The cluster it belongs to.
    pub cluster_id: ClusterId,
}

/// A batch under its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBatch {
    /// The key.
    pub last_offset: i64,
    /// The batch as on the wire.
    pub batch: Bytes,
}

/// What the damaged tables of a store's index affect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableDamage {
    /// The column families that have one.
    pub families: Vec<String>,
    /// Bytes of segments that cannot be freed because a damaged block may point to them, as of the
    /// last [`reclaim`](LogStore::reclaim).
    pub pinned_bytes: u64,
}

/// The largest offset of each log in each index of a store. A log without entries is absent.
#[derive(Debug)]
pub struct IndexSummary {
    pub(super) batches: BTreeMap<LogClass, BTreeMap<LocalPartitionId, i64>>,
    pub(super) time_entries: BTreeMap<LocalPartitionId, i64>,
    pub(super) aborted: BTreeMap<LocalPartitionId, i64>,
}

/// The disk under partition logs. See the module's contract.
pub trait LogStore: Send + Sync + 'static {
    /// The current generation.
    fn generation(&self) -> StoreGeneration;

    /// The directory id and cluster id.
    fn identity(&self) -> StoreIdentity;

    /// Which writes of earlier generations are missing. The broker must report this when it
    /// registers. It persists across crashes and reopens until
    /// [`acknowledge_loss`](Self::acknowledge_loss).
    fn loss(&self) -> Loss;

    /// Whether synced data is missing, so that any log in the directory may be incomplete.
    fn log_lost(&self) -> bool {
        self.loss() == Loss::Synced
    }

    /// Durably clears the [`loss`](Self::loss). Call it once the controller has committed the
    /// registration that reported the loss. Does nothing if `generation` has been closed. Blocks.
    fn acknowledge_loss(&self, generation: StoreGeneration) -> Result<(), StorageError>;

    /// Queues a write and returns at once. `ticket` is any number by which `done` recognizes the
    /// write. On `Err` nothing was queued and nothing will be completed.
    fn submit(
        &self,
        generation: StoreGeneration,
        write: StoreWrite,
        done: Arc<dyn WriteCompletion>,
        ticket: u64,
    ) -> Result<(), StorageError>;

    /// Entries of the aborted-transaction index with a marker offset in the range, ascending, at
    /// most `max_entries`. Damage is an error, never a missing entry. Blocks.
    fn aborted_transactions(
        &self,
        _partition: LocalPartitionId,
        _marker_offsets: Range<i64>,
        _max_entries: usize,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        Ok(Vec::new())
    }

    /// Writes batches durably, outside the commit queue, for [`StoreOp::PutStaged`]. Returns one
    /// for each, or none if the caller should use [`StoreOp::PutBatch`] instead. An error does not
    /// take the store offline. Blocks.
    fn stage_batches(
        &self,
        _generation: StoreGeneration,
        _batches: &[Bytes],
    ) -> Result<Vec<StagedBatch>, StorageError> {
        Ok(Vec::new())
    }

    /// Whether the store may keep consecutive batches under one key (an extent). That begins with
    /// its first metadata stamp. It then prefers to replace whole ranges. A write that replaces a
    /// batch must delete it first, and reads below a log's start may return deleted batches. May
    /// block.
    fn has_extents(&self) -> bool {
        false
    }

    /// The id for a partition about to be created. Unused ids are not given back.
    fn allocate_partition(&self) -> LocalPartitionId;

    /// Every partition, in order of id. Blocks.
    fn partitions(&self) -> Result<Vec<StoredPartition>, StorageError>;

    /// The newest metadata that the broker has acted on. Blocks.
    fn stamp(&self) -> Result<Option<Stamp>, StorageError> {
        Ok(None)
    }

    /// The last offsets of all logs, read in one scan to speed up startup. If `None`, each log
    /// queries its own. Blocks.
    fn index_summary(&self) -> Option<IndexSummary> {
        None
    }

    /// Batches whose last offset is in the range, ascending. Always returns the first, and more
    /// while the sum stays within `max_bytes`. Blocks.
    fn read_batches(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
        max_bytes: usize,
    ) -> Result<Vec<StoredBatch>, StorageError>;

    /// The largest last offset in the range, if there is a batch in it. Blocks.
    fn last_offset_in(
        &self,
        partition: LocalPartitionId,
        class: LogClass,
        last_offsets: Range<i64>,
    ) -> Result<Option<i64>, StorageError>;

    /// Entries of the time index with a last offset in the range, ascending, at most `max_entries`.
    /// Blocks.
    fn time_entries(
        &self,
        partition: LocalPartitionId,
        last_offsets: Range<i64>,
        max_entries: usize,
    ) -> Result<Vec<TimeIndexEntry>, StorageError>;

    /// The entry of the time index with the largest last offset below `offset`. Blocks.
    fn last_time_entry_before(
        &self,
        partition: LocalPartitionId,
        offset: i64,
    ) -> Result<Option<TimeIndexEntry>, StorageError>;

    /// The number of column families that RocksDB no longer compacts because of a damaged table.
    fn damaged_tables(&self) -> usize {
        0
    }

    /// What damaged tables affect, if there are any.
    fn table_damage(&self) -> Option<TableDamage> {
        None
    }

    /// What a salvage could not restore of a log, until that loss is repaired or forgotten.
    fn salvage_loss(&self, _partition: LocalPartitionId) -> Option<LogLoss> {
        None
    }

    /// Replaces a [`salvage_loss`](Self::salvage_loss) with the part that still counts.
    fn reduce_salvage_loss(&self, _partition: LocalPartitionId, _rest: LogLoss) {}

    /// Takes the store offline, and makes the next [`reopen`](Self::reopen) rebuild its index.
    /// Fails without effect if that would be refused. Blocks.
    fn request_salvage(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Reports a damaged batch: recovery after a crash should not depend on the bytes
    /// around it. Returns at once.
    fn note_damaged_batch(&self) {}

    /// Whether the store accepts writes.
    fn health(&self) -> StoreHealth;

    /// Fails, and takes an open store offline, if its directory is no longer at its path. Blocks.
    fn check_mounted(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// How long the current commit has been running, which reveals a hung disk. Writes queued
    /// behind it do not count: a disk that is merely slow keeps finishing commits.
    fn oldest_unfinished_commit_age(&self) -> Option<Duration>;

    /// The budget that paces background work on this store's disk.
    fn io_budget(&self) -> IoBudget {
        IoBudget::default()
    }

    /// Bytes that are durable only in the journal and will be written once more. May block.
    fn unflushed_bytes(&self) -> u64;

    /// Frees the space of deleted batches, if that is worth the I/O. Call it after a retention
    /// pass. Blocks.
    fn reclaim(&self) -> Result<(), StorageError>;

    /// The failure that the last [`reclaim`](Self::reclaim) left for a later one to retry. Blocks.
    fn reclaim_failure(&self) -> Option<String> {
        None
    }

    /// Why small batches are not being regrouped by log, if an operator should know. Never blocks.
    fn sorting_problem(&self) -> Option<String> {
        None
    }

    /// Where followers save what they truncate. Without it, those outside the ISR cannot truncate.
    fn saved_tails(&self) -> Option<SavedTails> {
        None
    }

    /// Merges small tables of the index, to bound their number. [`reclaim`](Self::reclaim) does
    /// this too; call it regularly while nothing is deleted. Blocks.
    fn merge_tables(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Reports that writes already submitted turn about `bytes` into garbage. Returns at once.
    fn note_deleted(&self, _bytes: u64) {}

    /// Notifies the next [`reclaim`](Self::reclaim) that more logs will probably be deleted soon.
    fn expect_deletions(&self) {}

    /// Whether [`reclaim`](Self::reclaim) should run again even without new deletions. Each call
    /// does a limited amount of work.
    fn wants_to_reclaim(&self) -> bool {
        false
    }

    /// Completes what is queued, then closes. Later writes get [`StorageError::Closed`]. Blocks.
    fn close(&self) -> Result<(), StorageError>;

    /// Opens again after a close or a failure, as a new generation. What was queued and not
    /// completed has been completed with an error before this returns. Blocks.
    fn reopen(&self) -> Result<StoreGeneration, StorageError>;
}
