//! The errors of replica operations, and their Kafka error codes.

use rookery_protocol::error::ErrorCode;
use rookery_storage::{AppendError, StorageError};

/// Kafka's OFFSET_OUT_OF_RANGE: the one error of a fetch that a follower acts on.
pub const OFFSET_OUT_OF_RANGE: i16 = 1;
/// Kafka's KAFKA_STORAGE_ERROR: clients look for another leader and try again.
pub const KAFKA_STORAGE_ERROR: i16 = 56;
/// Kafka's CORRUPT_MESSAGE.
pub const CORRUPT_MESSAGE: i16 = 2;

/// Why a replica operation failed. Cloned for all requests that waited for the same result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// This broker is not the leader, or has no lease. The client should refresh its metadata.
    #[error("this broker is not the leader of the partition")]
    NotLeaderOrFollower,
    /// The request names an older leader epoch than ours (KIP-320).
    #[error("the request's leader epoch is older than the partition's")]
    FencedLeaderEpoch,
    /// The request names a newer leader epoch than ours: the metadata has not arrived here yet.
    #[error("the request's leader epoch is newer than the partition's")]
    UnknownLeaderEpoch,
    /// No replica of such a partition here.
    #[error("no replica of this partition on this broker")]
    UnknownTopicOrPartition,
    /// No topic has this id.
    #[error("this broker knows no topic with this id")]
    UnknownTopicId,
    /// The offset is outside the readable range.
    #[error("offset {offset} is outside [{log_start}, {end}]")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: i64,
        /// The log start.
        log_start: i64,
        /// The end of what this reader may see.
        end: i64,
    },
    /// A new leader that does not know the high watermark yet (KIP-207).
    #[error("the high watermark is not known yet in this leader epoch")]
    OffsetNotAvailable,
    /// acks=all, and the ISR is smaller than min.insync.replicas: nothing was appended.
    #[error("fewer replicas in sync than min.insync.replicas")]
    NotEnoughReplicas,
    /// acks=all, and the ISR shrank below min.insync.replicas after the append; the records may yet
    /// be committed.
    #[error("fewer replicas in sync than min.insync.replicas, after the records were appended")]
    NotEnoughReplicasAfterAppend,
    /// acks other than 0, 1 and -1.
    #[error("acks={0} is not 0, 1 or -1")]
    InvalidRequiredAcks(i16),
    /// DeleteRecords on a topic whose `cleanup.policy` is only `compact`.
    #[error("cannot delete records from a topic whose cleanup.policy does not include `delete`")]
    OnlyCompacted,
    /// DeleteRecords on a partition that clients may not write to.
    #[error("cannot delete records from a partition that clients may not write to")]
    DeletionRefused,
    /// A follower keeps records that its leader lacks, because it holds them or has yet to save
    /// them. See `partition/hold.rs`.
    #[error("this replica cannot remove the records that its leader lacks yet")]
    RemovalDeferred,
    /// The request's timeout has passed.
    #[error("the request timed out")]
    RequestTimedOut,
    /// Too many requests are waiting on this broker. The request had no effect.
    #[error("too many requests are waiting on this broker")]
    Overloaded,
    /// The disk is nearly full: clients' records are refused.
    #[error("this broker's disk is nearly full: it rejects records until space is freed")]
    ShortOfSpace,
    /// The sender is an earlier incarnation of a broker, or is not a replica.
    #[error("the broker epoch of the request is stale")]
    StaleBrokerEpoch,
    /// A peer of another cluster.
    #[error("the cluster id in the request does not match this cluster")]
    InconsistentClusterId,
    /// The fetch session is not known (any more).
    #[error("no such fetch session")]
    FetchSessionNotFound,
    /// The fetch does not have its session's next epoch.
    #[error("the fetch session epoch does not match")]
    InvalidFetchSessionEpoch,
    /// A search found a batch whose decompressed size exceeds this limit in bytes.
    #[error("a batch decompresses to more than the {0} bytes that this node's memory.budget allows: raise the budget")]
    DecompressionLimit(usize),
    /// A rebuild cannot read or remove the records that it has set aside. The store stays online.
    #[error("cannot use the saved tail of the salvaged log: {0}")]
    SavedTail(String),
    /// The batches were refused; nothing was appended.
    #[error(transparent)]
    Append(AppendError),
    /// The disk failed, or stored data is damaged or unavailable.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<AppendError> for ReplicaError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Storage(error) => error.into(),
            error => Self::Append(error),
        }
    }
}

impl ReplicaError {
    /// The error code of Kafka's protocol, used on both ports.
    pub fn kafka_code(&self) -> i16 {
        match self {
            Self::OffsetOutOfRange { .. } | Self::Storage(StorageError::OffsetOutOfRange { .. }) => OFFSET_OUT_OF_RANGE,
            Self::UnknownTopicOrPartition | Self::Storage(StorageError::Deleted) => {
                ErrorCode::UnknownTopicOrPartition.code()
            }
            // A log that was truncated, or whose store was reopened, has lost its leadership.
            Self::NotLeaderOrFollower
            | Self::Append(AppendError::StaleLeaderEpoch { .. })
            | Self::Storage(StorageError::Truncated { .. }) => ErrorCode::NotLeaderOrFollower.code(),
            Self::RequestTimedOut | Self::Overloaded | Self::Storage(StorageError::QueueFull { .. }) => {
                ErrorCode::RequestTimedOut.code()
            }
            Self::NotEnoughReplicas => ErrorCode::NotEnoughReplicas.code(),
            Self::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend.code(),
            Self::InvalidRequiredAcks(_) => ErrorCode::InvalidRequiredAcks.code(),
            Self::OnlyCompacted | Self::DeletionRefused => ErrorCode::PolicyViolation.code(),
            Self::Append(AppendError::OutOfOrderSequence { .. }) => ErrorCode::OutOfOrderSequenceNumber.code(),
            Self::Append(AppendError::InvalidProducerEpoch { .. }) => ErrorCode::InvalidProducerEpoch.code(),
            Self::Append(AppendError::TransactionCoordinatorFenced { .. }) => {
                ErrorCode::TransactionCoordinatorFenced.code()
            }
            Self::FetchSessionNotFound => ErrorCode::FetchSessionIdNotFound.code(),
            Self::InvalidFetchSessionEpoch => ErrorCode::InvalidFetchSessionEpoch.code(),
            Self::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch.code(),
            Self::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch.code(),
            Self::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch.code(),
            Self::OffsetNotAvailable | Self::RemovalDeferred => ErrorCode::OffsetNotAvailable.code(),
            Self::Append(AppendError::CorruptBatch(_) | AppendError::NotAtLogEnd { .. })
            | Self::Storage(StorageError::NoIntactCopy(_)) => CORRUPT_MESSAGE,
            Self::Append(AppendError::InvalidBatch(_)) => ErrorCode::InvalidRecord.code(),
            Self::UnknownTopicId => ErrorCode::UnknownTopicId.code(),
            Self::InconsistentClusterId => ErrorCode::InconsistentClusterId.code(),
            Self::ShortOfSpace
            | Self::DecompressionLimit(_)
            | Self::SavedTail(_)
            | Self::Storage(_)
            | Self::Append(AppendError::Storage(_)) => KAFKA_STORAGE_ERROR,
        }
    }
}
