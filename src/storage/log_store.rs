//! `LogStore`: what a disk must do for partition logs, and what it promises.
//!
//! **Order.** Writes are committed in the order in which they were submitted; each is atomic; a commit holds one or more
//! of them. After a crash the store holds a prefix of the submitted writes that includes every one completed under
//! [`Durability::Fsync`]. It includes those completed under [`Durability::Os`] too, unless [`loss`](LogStore::loss) says otherwise.
//!
//! **Visibility.** A read sees every completed write and may see later ones once they are as durable as they are to be. It never sees a write
//! that a crash could still take back, but for those under [`Durability::Os`].
//!
//! **Completion.** Every accepted write is completed exactly once, in order, with no lock of the store held: `Ok` once it is as durable as it
//! asked to be, `Err` if its commit failed. After the first `Err` of a generation no later write of it gets `Ok`.
//!
//! **Generations.** Each open is a new [`StoreGeneration`]. A write names the generation its log was loaded under; after
//! a reopen the old ones are refused, so that a log that outlived its store can never write to the next one.

use super::aborted_index::AbortedTransaction;
use super::error::StorageError;
use super::log_class::LogClass;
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

/// A partition's short name inside one store: dense, never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LocalPartitionId(pub u32);

/// Counts the opens of a store within one process; the first is 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StoreGeneration(pub u64);

/// When a write counts as done.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Durability {
    /// Once its fsync has come back: it outlives a loss of power.
    #[default]
    Fsync,
    /// Once the operating system has it: it outlives the process, not the machine. It is synced soon after.
    Os,
}

/// What an open lacks of what was completed before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Loss {
    /// Nothing.
    Nothing,
    /// Perhaps writes under [`Durability::Os`]: the machine went down, or the disk failed, before they were synced.
    Unsynced,
    /// Synced data is missing or damaged.
    Synced,
}

/// One atomic change of one partition.
#[derive(Debug, Clone)]
pub struct StoreWrite {
    /// Whose.
    pub partition: LocalPartitionId,
    /// When it is completed.
    pub durability: Durability,
    /// Applied in order.
    pub ops: SmallVec<[StoreOp; 4]>,
}

/// One operation of a [`StoreWrite`]. Ranges are half-open and count **last** offsets, which are the keys of the log.
#[derive(Debug, Clone)]
pub enum StoreOp {
    /// Stores a batch under its last offset.
    PutBatch {
        /// The column family of its extent.
        class: LogClass,
        /// The key.
        last_offset: i64,
        /// The batch as on the wire.
        batch: Bytes,
    },
    /// Removes every batch whose last offset is in the range.
    DeleteBatches {
        /// The column family of the extent.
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
    /// Replaces the partition's metadata (log start, end floor, extents, leader epochs, high watermark). The first one of
    /// a partition creates it.
    PutMeta(Bytes),
    /// Removes everything the store knows of the partition in these classes.
    DeletePartition {
        /// Every class an extent of the partition ever used.
        classes: Vec<LogClass>,
    },
}

impl StoreWrite {
    /// What the write costs in the queue, in bytes.
    pub fn size(&self) -> usize {
        let payload = |op: &StoreOp| match op {
            StoreOp::PutBatch { batch, .. } => batch.len(),
            StoreOp::PutProducerSnapshot { snapshot, .. } => snapshot.len(),
            StoreOp::PutMeta(meta) => meta.len(),
            _ => 0,
        };
        self.ops.iter().map(|op| payload(op) + 32).sum()
    }
}

/// A [`StoreWrite`] with operations for which [`StoreOp`] has no variant. All of it is atomic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ExtendedWrite {
    /// The partition, the durability and the first operations.
    pub write: StoreWrite,
    /// Applied in order, after those of `write`.
    pub ops: Vec<ExtendedOp>,
}

/// One operation of an [`ExtendedWrite`]. New operations go here, because [`StoreOp`] is
/// exhaustive. A store must refuse a write with one that it does not know.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtendedOp {
    /// The write holds data of `metadata.version` 3. Before it is committed, the store durably
    /// takes a format that older releases refuse to open.
    RaiseFormat,
    /// Replaces the store's [`stamp`](LogStore::stamp), whatever partition the write names.
    #[doc(hidden)]
    PutStamp(Stamp),
    /// Stores an entry of the aborted-transaction index.
    PutAborted(AbortedTransaction),
    /// Removes the entries of that index whose marker offset is in the range.
    DeleteAborted(Range<i64>),
    /// Like [`StoreOp::PutBatch`], for a result of [`LogStore::stage_batches`].
    PutStaged {
        /// The column family of its extent.
        class: LogClass,
        /// The key.
        last_offset: i64,
        /// Staged by this store, in this generation.
        batch: StagedBatch,
    },
    /// Removes one batch. Many small [`StoreOp::DeleteBatches`] would slow down every read.
    DeleteBatch {
        /// The column family of its extent.
        class: LogClass,
        /// The key.
        last_offset: i64,
    },
}

/// A batch that is on disk, but not part of any log yet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StagedBatch {
    pub(super) location: [u8; 16],
    /// The store does not reclaim the batch's space while this is held.
    pub(super) lease: Arc<()>,
}

impl ExtendedWrite {
    /// What the write costs in the queue, in bytes.
    pub fn size(&self) -> usize {
        self.write.size() + self.ops.len() * size_of::<ExtendedOp>()
    }

    /// Whether a full queue must take the write: no later write may overtake a stamp.
    pub(super) fn is_stamp(&self) -> bool {
        matches!(self.ops[..], [ExtendedOp::PutStamp(_)])
    }
}

impl From<StoreWrite> for ExtendedWrite {
    fn from(write: StoreWrite) -> Self {
        Self { write, ops: Vec::new() }
    }
}

/// Told when a write is as durable as it asked to be, or never will be.
pub trait WriteCompletion: Send + Sync {
    /// Runs on the thread that commits, which may be a follower's. Must be short and not block.
    fn complete(&self, ticket: u64, result: &Result<(), StorageError>);
}

/// What a partition left in the store.
#[derive(Debug, Clone)]
pub struct StoredPartition {
    /// Its short name.
    pub id: LocalPartitionId,
    /// The newest [`StoreOp::PutMeta`].
    pub meta: Bytes,
    /// Producer snapshots by offset, ascending.
    pub producer_snapshots: Vec<(i64, Bytes)>,
}

/// Whether a store takes writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreHealth {
    /// It does.
    Online,
    /// It does not, until it is reopened.
    Offline(StorageError),
}

/// What an open found.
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
    /// The current open.
    fn generation(&self) -> StoreGeneration;

    /// Who the directory is.
    fn identity(&self) -> StoreIdentity;

    /// What this open lacks of what earlier ones had completed: the broker has to register with it. Stays so over crashes and reopens
    /// until [`acknowledge_loss`](Self::acknowledge_loss).
    fn loss(&self) -> Loss;

    /// Whether synced data is missing: no log of the directory is what it was.
    fn log_lost(&self) -> bool {
        self.loss() == Loss::Synced
    }

    /// Clears the [`loss`](Self::loss) of this open, durably: the registration that said so has been committed. Nothing happens if the store has
    /// been closed since. Blocks.
    fn acknowledge_loss(&self, generation: StoreGeneration) -> Result<(), StorageError>;

    /// Queues a write and returns at once. On `Err` nothing was queued and nothing will be completed.
    fn submit(
        &self,
        generation: StoreGeneration,
        write: StoreWrite,
        done: Arc<dyn WriteCompletion>,
        ticket: u64,
    ) -> Result<(), StorageError>;

    /// Like [`submit`](Self::submit), in the same queue. The default refuses every [`ExtendedOp`].
    fn submit_extended(
        &self,
        generation: StoreGeneration,
        write: ExtendedWrite,
        done: Arc<dyn WriteCompletion>,
        ticket: u64,
    ) -> Result<(), StorageError> {
        if !write.ops.is_empty() {
            return Err(StorageError::Offline("this store supports neither transactions nor compaction".into()));
        }
        self.submit(generation, write.write, done, ticket)
    }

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

    /// Writes batches durably, outside the commit queue, for [`ExtendedOp::PutStaged`]. Returns one
    /// for each, or none if the caller should use [`StoreOp::PutBatch`] instead. An error does not
    /// take the store offline. Blocks.
    fn stage_batches(
        &self,
        _generation: StoreGeneration,
        _batches: &[Bytes],
    ) -> Result<Vec<StagedBatch>, StorageError> {
        Ok(Vec::new())
    }

    /// The id for a partition about to be created. Unused ids are not given back.
    fn allocate_partition(&self) -> LocalPartitionId;

    /// Every partition, in order of id. Blocks.
    fn partitions(&self) -> Result<Vec<StoredPartition>, StorageError>;

    /// The newest metadata that the broker has acted on. Blocks.
    #[doc(hidden)]
    fn stamp(&self) -> Result<Option<Stamp>, StorageError> {
        Ok(None)
    }

    /// Saves most queries when all logs are opened. Without it, each log makes its own. Blocks.
    fn index_summary(&self) -> Option<IndexSummary> {
        None
    }

    /// Batches whose last offset is in the range, ascending: the first in any case, more while the sum stays within
    /// `max_bytes`. Blocks.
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

    /// Entries of the time index with a last offset in the range, ascending, at most `max_entries`. Blocks.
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

    /// Column families with a damaged table: they are compacted no more.
    fn damaged_tables(&self) -> usize {
        0
    }

    /// What damaged tables affect, if there are any.
    fn table_damage(&self) -> Option<TableDamage> {
        None
    }

    /// Reports a damaged batch: recovery after a crash should not depend on the bytes
    /// around it. Returns at once.
    fn note_damaged_batch(&self) {}

    /// Whether writes are taken.
    fn health(&self) -> StoreHealth;

    /// For how long the commit that is under way has not come back: a hanging disk shows here. What waits behind it does not count: a slow
    /// disk ends one commit after the other, however long the queue.
    fn oldest_unfinished_commit_age(&self) -> Option<Duration>;

    /// Bytes that are durable only in the journal and will be written once more. May block.
    fn unflushed_bytes(&self) -> u64;

    /// Gives space of deleted batches back to the file system where that is worth it. Blocks; call after a retention pass.
    fn reclaim(&self) -> Result<(), StorageError>;

    /// The failure that the last [`reclaim`](Self::reclaim) left for a later one to retry. Blocks.
    #[doc(hidden)]
    fn reclaim_failure(&self) -> Option<String> {
        None
    }

    /// Where followers save what they truncate. Without it, those outside the ISR cannot truncate.
    #[doc(hidden)]
    fn saved_tails(&self) -> Option<SavedTails> {
        None
    }

    /// Merges small tables of the index, to bound their number. [`reclaim`](Self::reclaim) does
    /// this too; call it regularly while nothing is deleted. Blocks.
    fn merge_tables(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Notifies the next [`reclaim`](Self::reclaim) that more logs will probably be deleted soon.
    fn expect_deletions(&self) {}

    /// Whether [`reclaim`](Self::reclaim) has more to do, though nothing more was deleted: it works in portions.
    fn wants_to_reclaim(&self) -> bool {
        false
    }

    /// Completes what is queued, then closes. Later writes get [`StorageError::Closed`]. Blocks.
    fn close(&self) -> Result<(), StorageError>;

    /// Opens again after a close or a failure, as a new generation. What was queued and not completed has been completed
    /// with an error before this returns. Blocks.
    fn reopen(&self) -> Result<StoreGeneration, StorageError>;
}
