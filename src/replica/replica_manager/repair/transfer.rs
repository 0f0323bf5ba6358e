//! Fetches copies of damaged batches from another replica or the bucket, and serves such requests.
//!
//! A *run* is the batches of one request. A source may return only the first of the requested
//! batches.

use super::{KIND_BATCH, Repair};
use crate::error::{CORRUPT_MESSAGE, OFFSET_OUT_OF_RANGE, ReplicaError};
use crate::message::{
    BatchCopy, BatchRequest, BatchResponse, CompactionStates, RUN_BYTES_MAX, RunRequest, RunResponse,
};
use crate::partition::Partition;
use bytes::Bytes;
use rookery_peer::{Lane, PeerError, kind};
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_remote::RemoteError;
use rookery_storage::{self as storage, CompactionState, PeerBatch, StorageError};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// What one source has of a run.
pub(super) struct Copies {
    /// One for each of the first requested offsets. Never empty.
    pub batches: Vec<BatchCopy>,
    /// The peer's compaction state. The bucket has the original batches.
    pub state: Option<CompactionState>,
}

impl Repair {
    /// Fetches copies of a run. `None` if it is unknown what `source` has. `last_offsets` ascend,
    /// and are not empty.
    pub(super) async fn fetch_run(
        &self,
        source: NodeId,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        last_offsets: &[i64],
    ) -> Option<Copies> {
        let id = partition.id();
        let (cluster, broker, broker_epoch) = self.requester()?;
        let request = RunRequest { cluster, broker, broker_epoch, id, leader_epoch, last_offsets: last_offsets.into() };
        let body = self.call(source, partition, kind::BATCH_RUN, request.encode()).await.ok()?;
        match CompactionStates::decode(body, RunResponse::decode) {
            Ok((RunResponse { error, batches }, states)) => {
                let is_usable = error == 0 && (1..=last_offsets.len()).contains(&batches.len());
                is_usable.then(|| Copies { batches, state: Some(states.get(id)) })
            }
            Err(error) => {
                tracing::warn!(source = source.0, %error, "cannot decode another replica's copies of damaged batches");
                None
            }
        }
    }

    /// Fetches the batch that ends at `last_offset`, or the Kafka error code with which `source`
    /// refuses it. `None` without a usable response.
    pub(in crate::replica_manager) async fn fetch_batch(
        &self,
        source: NodeId,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        last_offset: i64,
    ) -> Option<Result<PeerBatch, i16>> {
        let id = partition.id();
        let (cluster, broker, broker_epoch) = self.requester()?;
        let request = BatchRequest { cluster, broker, broker_epoch, id, leader_epoch, last_offset };
        let body = self.call(source, partition, KIND_BATCH, request.encode()).await.ok()?;
        match CompactionStates::decode(body, BatchResponse::decode) {
            Ok((BatchResponse { error: 0, batch }, states)) => {
                let state = states.get(id);
                let is_removed = batch.is_empty() && last_offset < state.basis_offset;
                Some(Ok(PeerBatch { batch: (!is_removed).then_some(batch), state }))
            }
            Ok((BatchResponse { error, .. }, _)) => Some(Err(error)),
            Err(error) => {
                tracing::warn!(source = source.0, %error, "cannot decode another replica's copy of a damaged batch");
                None
            }
        }
    }

    /// What identifies this broker in a request. `None` before it knows its cluster.
    fn requester(&self) -> Option<(ClusterId, NodeId, BrokerEpoch)> {
        Some((self.table.image.load().cluster.cluster_id()?, self.context.node, self.context.broker_epoch()))
    }

    /// Sends a request with this replica's compaction state.
    async fn call(&self, source: NodeId, partition: &Partition, kind: u16, request: Bytes) -> Result<Bytes, PeerError> {
        let body = CompactionStates::from_iter([(partition.id(), partition.compaction_state())]).encode(vec![request]);
        self.pool.call(source, Lane::Replication, kind, body, TIMEOUT).await.inspect_err(|error| {
            tracing::info!(source = source.0, %error, "cannot fetch another replica's copy of a damaged batch");
        })
    }

    /// [`fetch_run`](Self::fetch_run) from the bucket, which may have what the other replicas have
    /// deleted from their disks.
    pub(super) async fn fetch_uploaded(&self, partition: &Partition, last_offsets: &[i64]) -> Option<Copies> {
        let missing = |count| Some(Copies { batches: vec![Err(OFFSET_OUT_OF_RANGE); count], state: None });
        let (Some(remote), Some(pointer), true) =
            (self.context.remote(), partition.remote_pointer(), partition.may_offload())
        else {
            return missing(last_offsets.len());
        };
        let uploaded = pointer.log_start..partition.local_start_limit().unwrap_or(0);
        let requested: Vec<i64> = last_offsets.iter().copied().take_while(|offset| uploaded.contains(offset)).collect();
        let Some(&first) = requested.first() else {
            return missing(last_offsets.iter().take_while(|offset| !uploaded.contains(offset)).count());
        };
        let max_bytes = if requested.len() > 1 { RUN_BYTES_MAX } else { 0 };
        let limit = storage::ReadLimit { max_bytes, at_least_one: true };
        let read = remote.read(partition.id(), &pointer, first, pointer.end, limit);
        let found = match tokio::time::timeout(TIMEOUT, read).await.ok()? {
            Ok(found) => found.read.batches,
            Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => Vec::new(),
            Err(_) => return None,
        };
        let ends_before =
            |batch: &Bytes, offset| RecordBatchHeader::parse(batch).is_ok_and(|header| header.last_offset() < offset);
        let copy_at = |offset: &i64| found.get(found.partition_point(|batch| ends_before(batch, *offset))).cloned();
        let batches: Vec<BatchCopy> = requested.iter().map_while(copy_at).map(|batch| Ok(Some(batch))).collect();
        if batches.is_empty() { missing(1) } else { Some(Copies { batches, state: None }) }
    }

    /// Committed batches for a replica whose own are damaged.
    pub(crate) async fn run_for(
        self: &Arc<Self>,
        request: RunRequest,
        states: CompactionStates,
    ) -> (RunResponse, CompactionStates) {
        let RunRequest { cluster, broker, broker_epoch, id, leader_epoch, last_offsets } = request;
        let offsets = last_offsets.clone();
        let read = move |partition: &Partition| partition.run_for_peer(leader_epoch, &offsets);
        let own = match self.read_for(Requester { cluster, broker, broker_epoch, id }, read).await {
            Ok(own) => own,
            Err(error) => return (RunResponse::refused(&error), CompactionStates::default()),
        };
        let batches: Vec<BatchCopy> =
            own.batches.into_iter().map(|version| version.map_err(|error| error_code(&error.into()))).collect();
        let awaited = batches.iter().zip(last_offsets).filter_map(|(copy, last_offset)| {
            states.get(id).awaited_from(&PeerBatch { batch: copy.clone().ok()?, state: own.state }, last_offset)
        });
        if let Some(offset) = awaited.max() {
            self.cleaner.request(id, offset);
        }
        (RunResponse { error: 0, batches }, CompactionStates::from_iter([(id, own.state)]))
    }

    /// [`run_for`](Self::run_for) for one batch. It is empty if compaction has removed it.
    pub(crate) async fn batch_for(
        self: &Arc<Self>,
        request: BatchRequest,
        states: CompactionStates,
    ) -> (BatchResponse, CompactionStates) {
        let BatchRequest { cluster, broker, broker_epoch, id, leader_epoch, last_offset } = request;
        let read = move |partition: &Partition| partition.batch_for_peer(leader_epoch, last_offset);
        match self.read_for(Requester { cluster, broker, broker_epoch, id }, read).await {
            Ok(own) => {
                if let Some(offset) = states.get(id).awaited_from(&own, last_offset) {
                    self.cleaner.request(id, offset);
                }
                let response = BatchResponse { error: 0, batch: own.batch.unwrap_or_default() };
                (response, CompactionStates::from_iter([(id, own.state)]))
            }
            Err(error) => {
                (BatchResponse { error: error_code(&error), batch: Bytes::new() }, CompactionStates::default())
            }
        }
    }

    /// Runs `read` on a thread that may block, if the requester is a current replica.
    async fn read_for<T: Send + 'static>(
        &self,
        requester: Requester,
        read: impl FnOnce(&Partition) -> Result<T, ReplicaError> + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let _permit = self.batches.try_acquire().map_err(|_| ReplicaError::Overloaded)?;
        let image = self.table.image.load_full();
        if image.cluster.cluster_id() != Some(requester.cluster) {
            return Err(ReplicaError::InconsistentClusterId);
        }
        let is_replica = image.partition(requester.id).is_some_and(|p| p.replicas.contains(&requester.broker));
        let epoch = image.cluster.broker(requester.broker).map(|broker| broker.epoch());
        if !is_replica || epoch != Some(requester.broker_epoch) {
            return Err(ReplicaError::StaleBrokerEpoch);
        }
        let partition = self.table.get(requester.id).ok_or(ReplicaError::UnknownTopicOrPartition)?;
        storage::blocking(move || read(&partition)).await.unwrap_or(Err(ReplicaError::NotLeaderOrFollower))
    }
}

/// The replica that a request claims to come from.
struct Requester {
    cluster: ClusterId,
    broker: NodeId,
    broker_epoch: BrokerEpoch,
    id: TopicIdPartition,
}

fn error_code(error: &ReplicaError) -> i16 {
    match error {
        // This replica repairs its own copy; the requester tries another one.
        ReplicaError::Storage(StorageError::Corrupt(_) | StorageError::NoIntactCopy(_)) => CORRUPT_MESSAGE,
        error => error.kafka_code(),
    }
}
