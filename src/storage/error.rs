//! Storage errors. All are `Clone`, because one failed commit is reported to many waiters.

use super::leader_epoch_cache::OffsetAndEpoch;
use super::log_store::StoreGeneration;
use rookery_raft::ids::{DirectoryId, LeaderEpoch};
use std::sync::Arc;

/// Why an operation on a store or a log failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// A write or an fsync failed. Final for this generation of the store: nothing is retried on
    /// it.
    #[error("the store is offline: {0}")]
    Offline(Arc<str>),
    /// The disk is full. Final like [`Offline`](Self::Offline); reopen the store once there is
    /// space.
    #[error("the store is offline: no space left on the device ({0})")]
    DiskFull(Arc<str>),
    /// The store was closed cleanly.
    #[error("the store is closed")]
    Closed,
    /// The log belongs to an earlier generation of its store.
    #[error("the store was reopened: the log has {held:?}, but the store has {current:?}")]
    StaleGeneration {
        /// The generation the log was loaded under.
        held: StoreGeneration,
        /// The store's generation now.
        current: StoreGeneration,
    },
    /// The commit queue is full. Retry after a commit has finished.
    #[error(
        "the disk cannot keep up with writes: {queued_bytes} queued bytes fill the write queue's share of \
         memory.budget"
    )]
    QueueFull {
        /// Bytes that wait for a commit.
        queued_bytes: usize,
    },
    /// A read outside [log start, log end].
    #[error("offset {offset} is outside the log [{log_start}, {log_end}]")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: i64,
        /// The log start offset.
        log_start: i64,
        /// The log end offset.
        log_end: i64,
    },
    /// Data read from disk differs from what was written. Damage that fails a whole store reaches
    /// its logs as [`Offline`](Self::Offline).
    #[error("corrupt data on disk: {0}")]
    Corrupt(Arc<str>),
    /// Like [`Corrupt`](Self::Corrupt), and no replica has an intact copy.
    #[error("corrupt data on disk, and no replica has an intact copy: {0}")]
    NoIntactCopy(Arc<str>),
    /// The log was truncated below the awaited offset. From a read: the offset is below the local
    /// start, so only remote storage has it.
    #[error("the log was truncated to {new_end}")]
    Truncated {
        /// The log's end after the truncation, or its local start.
        new_end: i64,
    },
    /// The log does not end where the caller expected. Nothing was changed.
    #[error("the log end offset changed: expected {expected}, found {end}")]
    EndMoved {
        /// The log end that the caller passed.
        expected: OffsetAndEpoch,
        /// The actual log end.
        end: OffsetAndEpoch,
    },
    /// Remote storage did not return the records. The local log and its store are not affected.
    #[error("cannot read from the bucket: {0}")]
    RemoteRead(Arc<str>),
    /// The partition's log was deleted.
    #[error("the log was deleted")]
    Deleted,
}

impl StorageError {
    pub(crate) fn corrupt(what: impl Into<String>) -> Self {
        Self::Corrupt(Arc::from(what.into()))
    }
}

/// A log directory that did not open when the node started. It is offline until the next start.
#[derive(Debug, Clone)]
pub struct UnavailableDirectory {
    pub id: DirectoryId,
    pub cause: String,
}

/// Why an append was refused. Nothing was queued, and the log is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// Not a record batch of magic 2, a wrong length, or a CRC that does not match. Kafka:
    /// CORRUPT_MESSAGE (2).
    #[error("corrupt record batch: {0}")]
    CorruptBatch(Arc<str>),
    /// A batch that is well-formed but not allowed here. Kafka: INVALID_RECORD (87).
    #[error("invalid record batch: {0}")]
    InvalidBatch(Arc<str>),
    /// The sequence does not follow the producer's last one. Kafka: OUT_OF_ORDER_SEQUENCE_NUMBER
    /// (45).
    #[error("producer {producer_id} sent sequence {first_sequence}, expected {expected}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: i64,
        /// The batch's first sequence.
        first_sequence: i32,
        /// What would have been accepted.
        expected: i32,
    },
    /// A newer instance of the producer has written. Kafka: INVALID_PRODUCER_EPOCH (47).
    #[error("producer {producer_id} sent epoch {epoch} after epoch {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: i64,
        /// The batch's epoch.
        epoch: i16,
        /// The newest epoch seen.
        current: i16,
    },
    /// A transaction marker from a coordinator that has been replaced. Kafka:
    /// TRANSACTION_COORDINATOR_FENCED (52).
    #[error("the transaction marker's coordinator epoch {epoch} is older than {current}")]
    TransactionCoordinatorFenced {
        /// The marker's coordinator epoch.
        epoch: i32,
        /// The newest coordinator epoch seen.
        current: i32,
    },
    /// A follower's batch does not continue its log.
    #[error("the batch starts at offset {base_offset}, but the log end offset is {log_end}")]
    NotAtLogEnd {
        /// The batch's base offset.
        base_offset: i64,
        /// The log's end.
        log_end: i64,
    },
    /// A batch, or a leader, of an epoch older than the log's last.
    #[error("leader epoch {epoch} is older than the log's latest epoch {last}")]
    StaleLeaderEpoch {
        /// The batch's epoch.
        epoch: LeaderEpoch,
        /// The log's newest epoch.
        last: LeaderEpoch,
    },
    /// The store refused.
    #[error(transparent)]
    Storage(#[from] StorageError),
}
