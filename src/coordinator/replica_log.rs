//! [`ReplicaLog`]: a coordinator's log, stored in the partitions that this broker leads.
//!
//! It is bound to one topic **id**. If the topic is deleted and recreated under its name, the old
//! coordinator can neither read nor write the new one.

use super::event_loop::DirectAppendError;
use super::log::{AppendError, Appended, CoordinatorLog, LogBounds, ReadError};
use bytes::Bytes;
use rookery_protocol::batch::TimestampType;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use rookery_replica::{AppendRequest, Partition, ReplicaError, ReplicaManager, RequiredAcks};
use rookery_storage::{self as storage, AppendOrigin, CheckedAppendError, ReadLimit, StorageError, TransactionCheck};
use std::sync::Arc;
use tokio::sync::watch;

const STOPPING: &str = "the node is shutting down";

/// The partitions of one internal topic, on their leader.
pub struct ReplicaLog {
    replicas: Arc<ReplicaManager>,
    topic_id: TopicId,
}

impl ReplicaLog {
    /// Uses this broker's replicas of the topic `topic_id`.
    pub fn new(replicas: Arc<ReplicaManager>, topic_id: TopicId) -> Self {
        Self { replicas, topic_id }
    }

    pub(super) fn partition(&self, partition: i32) -> Option<Arc<Partition>> {
        self.replicas.partition(TopicIdPartition { topic_id: self.topic_id, partition })
    }
}

fn append_request(leader_epoch: LeaderEpoch) -> AppendRequest {
    AppendRequest {
        acks: RequiredAcks::All,
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Coordinator,
        leader_epoch,
    }
}

/// Appends a transactional batch or a marker, if the producer's state in the log allows it.
pub(super) fn append_checked(
    partition: &Partition,
    batch: Bytes,
    leader_epoch: LeaderEpoch,
    check: TransactionCheck,
) -> Result<Appended, DirectAppendError> {
    use CheckedAppendError::{InvalidTxnState, Other, StaleVerification};
    let refusal = match partition.append_checked(batch, append_request(leader_epoch), check) {
        Ok(outcome) => {
            return Ok(Appended { base_offset: outcome.info.first_offset, last_offset: outcome.info.last_offset });
        }
        Err(InvalidTxnState(_)) => ErrorCode::InvalidTxnState,
        Err(
            StaleVerification | Other(ReplicaError::Overloaded | ReplicaError::Storage(StorageError::QueueFull { .. })),
        ) => ErrorCode::CoordinatorNotAvailable,
        Err(Other(error @ ReplicaError::Storage(_))) => return Err(DirectAppendError::Failed(error.to_string())),
        Err(Other(error)) => ErrorCode::from_code(error.kafka_code()).unwrap_or(ErrorCode::UnknownServerError),
    };
    Err(DirectAppendError::Refused(refusal))
}

fn read_error(error: ReplicaError) -> ReadError {
    match error {
        ReplicaError::NotLeaderOrFollower | ReplicaError::FencedLeaderEpoch => ReadError::NotLeader,
        other => ReadError::Failed(other.to_string()),
    }
}

impl CoordinatorLog for ReplicaLog {
    fn is_leadership_confirmed(&self, partition: i32, leader_epoch: LeaderEpoch) -> bool {
        self.partition(partition).is_some_and(|partition| partition.leads_with_lease(leader_epoch))
    }

    fn is_below_min_isr(&self, partition: i32) -> bool {
        let partition = self.partition(partition);
        partition.and_then(|partition| partition.with_leader(|leader| leader.is_under_min_isr())).unwrap_or(false)
    }

    async fn append(&self, partition: i32, leader_epoch: LeaderEpoch, batch: Bytes) -> Result<Appended, AppendError> {
        let partition = self.partition(partition).ok_or(AppendError::NotLeader)?;
        match partition.append_as_leader(batch, append_request(leader_epoch)) {
            // The high watermark reports the commit, so this append's waiter is not needed.
            Ok(outcome) => {
                Ok(Appended { base_offset: outcome.info.first_offset, last_offset: outcome.info.last_offset })
            }
            // This broker still leads, but its lease has expired. Either the lease is renewed or
            // the leader epoch ends.
            Err(ReplicaError::NotLeaderOrFollower) if partition.log_as_leader(leader_epoch).is_ok() => {
                Err(AppendError::Refused(
                    "neither a follower nor the controller has recently confirmed this leader".to_owned(),
                ))
            }
            Err(ReplicaError::NotLeaderOrFollower | ReplicaError::FencedLeaderEpoch) => Err(AppendError::NotLeader),
            Err(error @ ReplicaError::Storage(StorageError::QueueFull { .. })) => {
                Err(AppendError::Refused(error.to_string()))
            }
            Err(
                error @ (ReplicaError::NotEnoughReplicas | ReplicaError::Overloaded | ReplicaError::UnknownLeaderEpoch),
            ) => Err(AppendError::Refused(error.to_string())),
            Err(error) => Err(AppendError::Failed(error.to_string())),
        }
    }

    async fn read(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        from: i64,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        let partition = self.partition(partition).ok_or(ReadError::NotLeader)?;
        let log = partition.log_as_leader(leader_epoch).map_err(read_error)?;
        let limit = ReadLimit { max_bytes, at_least_one: true };
        let read = storage::blocking(move || log.read(from, log.offsets().log_end, limit)).await;
        match read {
            Some(Ok(read)) => Ok(read.batches),
            Some(Err(error)) => Err(ReadError::Failed(error.to_string())),
            None => Err(ReadError::Failed(STOPPING.to_owned())),
        }
    }

    async fn bounds(&self, partition: i32, leader_epoch: LeaderEpoch) -> Result<LogBounds, ReadError> {
        let partition = self.partition(partition).ok_or(ReadError::NotLeader)?;
        let offsets = partition.log_as_leader(leader_epoch).map_err(read_error)?.offsets();
        Ok(LogBounds { start: offsets.log_start, end: offsets.log_end, hole: partition.unclean_end() })
    }

    fn high_watermark(&self, partition: i32, leader_epoch: LeaderEpoch) -> Result<watch::Receiver<i64>, ReadError> {
        let partition = self.partition(partition).ok_or(ReadError::NotLeader)?;
        partition.watch_high_watermark(leader_epoch).map_err(read_error)
    }

    async fn advance_log_start(&self, partition: i32, leader_epoch: LeaderEpoch, to: i64) -> Result<(), AppendError> {
        let partition = self.partition(partition).ok_or(AppendError::NotLeader)?;
        partition.log_as_leader(leader_epoch).map_err(|_| AppendError::NotLeader)?;
        match storage::blocking(move || partition.delete_records(to, Default::default())).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(AppendError::Failed(error.to_string())),
            None => Err(AppendError::Failed(STOPPING.to_owned())),
        }
    }
}
