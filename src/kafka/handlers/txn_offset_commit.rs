//! TxnOffsetCommit (key 28): commits offsets as part of a transaction (KIP-447).
//!
//! Like Produce, it first verifies that the group's partition of `__consumer_offsets` belongs to
//! the transaction; from version 5 on, that adds it (KIP-890). Version 6 names topics by id.

use super::Handlers;
use super::commit_outcomes::CommitOutcomes;
use super::context::RequestContext;
use super::groups::{client_host, shared, shared_option};
use rookery_coordinator::group::{
    CommittedPartition, CommittedTopic, OffsetCommitRequest, PartitionErrors, TransactionalCommit,
};
use rookery_coordinator::transaction::{Producer, TransactionVersion, Verification};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequestTopic, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use rookery_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use rookery_raft::ids::TopicId;
use rookery_raft::image::TopicImage;
use rookery_replica::Partition;
use rookery_storage as storage;
use std::sync::Arc;

const ADDS_PARTITION_FROM: i16 = 5;
/// KIP-1319: topic ids, GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH.
const TOPIC_IDS_FROM: i16 = 6;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let version = context.version;
    let by_id = version >= TOPIC_IDS_FROM;
    let image = handlers.broker.image();
    let find = |topic: &TxnOffsetCommitRequestTopic| {
        if by_id { image.topics.by_id(TopicId(topic.topic_id)) } else { image.topics.by_name(&topic.name) }
    };
    let known: Vec<_> = request.topics.iter().filter_map(|topic| known_offsets(find(topic)?, topic)).collect();
    let host = client_host(&context.connection);
    let result = if known.is_empty() { Ok(Vec::new()) } else { commit(handlers, version, host, &request, known).await };
    let outcomes = CommitOutcomes::new(result.map_err(|error| for_client(error, version)), by_id);
    let topics = request.topics.iter().map(|topic| {
        let known = find(topic);
        let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: outcomes.code(known, partition.partition_index),
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

/// The offsets of the partitions that exist, if there are any.
fn known_offsets(known: &TopicImage, topic: &TxnOffsetCommitRequestTopic) -> Option<CommittedTopic> {
    let partitions = topic.partitions.iter().filter(|partition| known.partition(partition.partition_index).is_some());
    let partitions: Vec<_> = partitions
        .map(|partition| CommittedPartition {
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata.as_ref().map(shared).unwrap_or_default(),
        })
        .collect();
    (!partitions.is_empty()).then(|| CommittedTopic { name: known.name.clone(), topic_id: known.id, partitions })
}

async fn commit(
    handlers: &Handlers,
    version: i16,
    client_host: Arc<str>,
    request: &TxnOffsetCommitRequest,
    topics: Vec<CommittedTopic>,
) -> Result<PartitionErrors, ErrorCode> {
    handlers.transactions()?;
    let protocol = TransactionVersion::new(version >= ADDS_PARTITION_FROM);
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let partition = handlers.groups.replica_of(&request.group_id)?;
    let verification = verify(handlers, &partition, request, protocol).await?;
    let offsets = OffsetCommitRequest {
        group_id: shared(&request.group_id),
        generation: request.generation_id_or_member_epoch,
        member_id: shared(&request.member_id),
        group_instance_id: shared_option(request.group_instance_id.as_ref()),
        retention_ms: None,
        knows_group_id_not_found: version >= TOPIC_IDS_FROM,
        topics,
    };
    let commit = TransactionalCommit {
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        api_version: version,
        client_host,
        offsets,
    };
    handlers.groups.commit_transactional_offsets(partition, commit, verification).await
}

/// Verifies that the partition is in the transaction, or adds it (transaction version 2). `None` if
/// the transaction has already written to it.
async fn verify(
    handlers: &Handlers,
    partition: &Partition,
    request: &TxnOffsetCommitRequest,
    version: TransactionVersion,
) -> Result<Option<storage::Verification>, ErrorCode> {
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let guard = partition
        .begin_verification(producer.id, producer.epoch)
        .map_err(|error| ErrorCode::from_code(error.kafka_code()).unwrap_or(ErrorCode::UnknownServerError))?;
    let Some(guard) = guard else { return Ok(None) };
    let transactional_id = shared(&request.transactional_id);
    let verified = handlers
        .verify_transaction(Verification { transactional_id, producer, version, partitions: vec![partition.id()] })
        .await?;
    if !verified.missing.is_empty() {
        return Err(ErrorCode::TransactionAbortable);
    }
    Ok(Some(guard.verified(verified.coordinator_epoch, version == TransactionVersion::V2)))
}

/// Maps an error to one that a client of this version handles.
fn for_client(error: ErrorCode, version: i16) -> ErrorCode {
    use ErrorCode as E;
    match error {
        E::NotLeaderOrFollower | E::FencedLeaderEpoch | E::KafkaStorageError => E::NotCoordinator,
        E::NotEnoughReplicas | E::RequestTimedOut | E::UnknownLeaderEpoch => E::CoordinatorNotAvailable,
        // KAFKA-7296: the oldest producers treat a loading coordinator as fatal.
        E::CoordinatorLoadInProgress | E::ConcurrentTransactions if version < 2 => E::CoordinatorNotAvailable,
        E::ConcurrentTransactions if version < ADDS_PARTITION_FROM => E::CoordinatorLoadInProgress,
        E::TransactionAbortable if version < 4 => E::InvalidTxnState,
        E::StaleMemberEpoch if version < TOPIC_IDS_FROM => E::IllegalGeneration,
        error => error,
    }
}
