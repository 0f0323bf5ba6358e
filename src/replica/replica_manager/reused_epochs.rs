//! Compares a follower's log with its leader's by content, in a cluster whose quorum was recovered.
//!
//! If a disk rollback had forked the metadata log into two histories, both sides may have used one
//! leader epoch for different records, and a fetch would find no divergence. An epoch has one
//! writer on each side, so two logs that agree on one of its batches share the epoch and everything
//! before it. The first batch is compared, because compaction keeps at least its header.
//!
//! # Invariants
//!
//! - A follower whose log ends before the last unclean election does not fetch until it has been
//!   compared. It is outside the ISR and ELR, so no leader counts on what it removes.
//! - It saves and removes each epoch whose first batch the leader has not committed.
//! - A batch that is damaged, or that the leader no longer has on disk, is taken to be equal.

use super::repair::Repair;
use super::uploaded::UnconfirmedUpload;
use crate::error::{CORRUPT_MESSAGE, OFFSET_OUT_OF_RANGE, ReplicaError};
use crate::message::DivergingEpoch;
use crate::partition::Partition;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_storage::{self as storage, CompactionState, ReadLimit, StorageError, TailCopyError};
use std::sync::Arc;
use tokio::sync::Mutex;

#[derive(Debug, thiserror::Error)]
pub(super) enum ComparisonError {
    #[error("the partition has no leader")]
    NoLeader,
    #[error("the leader does not respond")]
    NoResponse,
    #[error("the leader is changing, or its own copy is damaged (docs/operate/divergence.md)")]
    Unconfirmed,
    #[error("the leader has not checked its copy from offset {0} yet")]
    Unscrubbed(i64),
    #[error("the leader responds with {0}")]
    Refused(&'static str),
    #[error(transparent)]
    Upload(#[from] UnconfirmedUpload),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Save(#[from] TailCopyError),
}

pub(super) struct ContentComparison {
    repair: Arc<Repair>,
    /// A leader serves few batch requests at once.
    turn: Mutex<()>,
}

impl ContentComparison {
    pub fn new(repair: Arc<Repair>) -> Self {
        Self { repair, turn: Mutex::new(()) }
    }

    /// Returns whether the follower may now fetch. If not, call again after its tail is saved.
    pub async fn run(&self, partition: &Arc<Partition>) -> Result<bool, ComparisonError> {
        let turn = self.turn.lock().await;
        let Some((leader, leader_epoch)) = partition.uncompared_leader() else { return Ok(false) };
        let log = partition.log();
        let end = log.end();
        let difference = self.first_difference(partition, leader, leader_epoch).await?;
        drop(turn);
        if let Some(end_offset) = difference {
            let diverging = DivergingEpoch { epoch: end.epoch, end_offset };
            let replica = partition.clone();
            let truncate = move || replica.resolve_divergence(leader_epoch, end, diverging, CompactionState::default());
            match storage::blocking(truncate).await.ok_or(StorageError::Closed)? {
                Err(ReplicaError::RemovalDeferred) if partition.tail_to_save().is_some() => return Ok(false),
                truncated => truncated?,
            };
        }
        // A reopened store must not bring the records back.
        log.when_written().await.unwrap_or(Err(StorageError::Closed))?;
        partition.compared_in(leader_epoch);
        Ok(true)
    }

    /// The start of the first epoch that the leader does not share, if there is one.
    async fn first_difference(
        &self,
        partition: &Partition,
        leader: NodeId,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<i64>, ComparisonError> {
        let offsets = partition.log().offsets();
        let mut epochs = partition.log().epochs();
        epochs.truncate_from_end(offsets.log_end);
        let local_start = partition.log().local_start();
        epochs.truncate_from_start(local_start - 1);
        let mut difference = None;
        for (index, entry) in epochs.entries().iter().enumerate().rev() {
            let start = entry.start_offset.max(local_start);
            let log = partition.log();
            let read = move || log.read(start, offsets.log_end, ReadLimit { max_bytes: 0, at_least_one: true });
            let own = match storage::blocking(read).await.ok_or(StorageError::Closed)? {
                Err(StorageError::Corrupt(_) | StorageError::NoIntactCopy(_)) => break,
                read => read?.batches.into_iter().next().unwrap_or_default(),
            };
            let Ok(header) = RecordBatchHeader::parse(&own) else { break };
            let response = self.repair.fetch_batch(leader, partition, leader_epoch, header.last_offset()).await;
            let is_shared = match response.ok_or(ComparisonError::NoResponse)? {
                Ok(peer) => {
                    let is_compacted = [peer.state, partition.compaction_state()] != [CompactionState::default(); 2];
                    // Compaction can have removed it only if this log begins inside the epoch.
                    peer.batch
                        .map_or(index == 0, |batch| batch == own || (is_compacted && is_version_of(&header, &batch)))
                }
                Err(CORRUPT_MESSAGE | OFFSET_OUT_OF_RANGE) => true,
                Err(code) if code == ReplicaError::OffsetNotAvailable.kafka_code() => false,
                Err(code) => {
                    let name = ErrorCode::from_code(code).map_or("an unknown error", |error| error.name());
                    return Err(ComparisonError::Refused(name));
                }
            };
            if is_shared {
                break;
            }
            difference = Some(start);
        }
        Ok(difference)
    }
}

/// Compares the fields that compaction never changes.
fn is_version_of(own: &RecordBatchHeader, batch: &[u8]) -> bool {
    let fields = |header: &RecordBatchHeader| {
        (
            header.base_offset,
            header.last_offset(),
            header.partition_leader_epoch,
            header.producer_id,
            header.base_sequence,
        )
    };
    RecordBatchHeader::parse(batch).is_ok_and(|other| {
        let is_emptied = own.records_count == 0 || other.records_count == 0;
        fields(own) == fields(&other) && (is_emptied || own.base_timestamp == other.base_timestamp)
    })
}
