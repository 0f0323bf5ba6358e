//! Verifies the transactional batches of a Produce request with their coordinator (KIP-890).
//!
//! One call covers all partitions in which the transaction is not open yet. It runs before the
//! request's first append and in the connection's reader, so no pipelined request overtakes it.
//! `storage/verification.rs` explains the guard.

use super::Handlers;
use rookery_coordinator::transaction::{Producer, TransactionVersion, Verification};
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_replica::{NamedTopic, Partition, ReplicaError};
use rookery_storage::{TransactionCheck, VerificationGuard};
use std::collections::{BTreeMap, BTreeSet};

/// Version 11 and above knows TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// Version 12 and above adds its partitions to the transaction.
const TRANSACTION_V2_FROM: i16 = 12;

/// Why a transactional batch may not be appended.
#[derive(Clone)]
pub enum VerificationFailure {
    Partition(ReplicaError),
    Transaction(ErrorCode, &'static str),
}

/// The result of the verification, for each partition or for the whole request.
pub struct Verifications(
    Result<BTreeMap<TopicIdPartition, Result<TransactionCheck, VerificationFailure>>, VerificationFailure>,
);

impl Verifications {
    /// Returns at once for a request without a transactional id. `by_id`: it names topics by id.
    pub async fn of(
        handlers: &Handlers,
        image: &MetadataImage,
        request: &ProduceRequest,
        version: i16,
        by_id: bool,
    ) -> Self {
        let refused = |code, why| Self(Err(VerificationFailure::Transaction(code, why)));
        let Some(protocol) = handlers.transaction_version(version >= TRANSACTION_V2_FROM) else {
            return refused(ErrorCode::InvalidTxnState, "transactions require `rookery cluster finalize-upgrade`");
        };
        let Some(transactional_id) = &request.transactional_id else {
            return refused(ErrorCode::TransactionalIdAuthorizationFailed, "the request has no transactional id");
        };
        let mut producer = None;
        let mut results = BTreeMap::new();
        let mut guards = BTreeMap::new();
        for (id, sender) in transactional_batches(image, request, by_id) {
            if *producer.get_or_insert(sender) != sender {
                return refused(ErrorCode::InvalidProducerIdMapping, "the request has batches of several producers");
            }
            let Some(partition) = handlers.replicas.partition(id) else { continue };
            match partition.begin_verification(sender.id, sender.epoch) {
                Ok(Some(guard)) => _ = guards.insert(id, guard),
                Ok(None) => _ = results.insert(id, Ok(TransactionCheck::Data(None))),
                Err(error) => _ = results.insert(id, Err(VerificationFailure::Partition(error))),
            }
        }
        let Some(producer) = producer.filter(|_| !guards.is_empty()) else { return Self(Ok(results)) };
        let transactional_id = transactional_id.as_str().into();
        let partitions = guards.keys().copied().collect();
        let verified = handlers
            .verify_transaction(Verification { transactional_id, producer, version: protocol, partitions })
            .await;
        let missing: BTreeSet<_> = verified.iter().flat_map(|verified| &verified.missing).collect();
        let result_of = |id, guard: VerificationGuard| match &verified {
            Ok(_) if missing.contains(&id) => Err(refusal(ErrorCode::TransactionAbortable, version)),
            Ok(verified) => {
                let bumps_epoch = protocol == TransactionVersion::V2;
                Ok(TransactionCheck::Data(Some(guard.verified(verified.coordinator_epoch, bumps_epoch))))
            }
            Err(code) => Err(refusal(*code, version)),
        };
        results.extend(guards.into_iter().map(|(id, guard)| (id, result_of(id, guard))));
        Self(Ok(results))
    }

    /// What the append of a batch must check. After a retriable refusal, the partition also refuses
    /// the batches that the producer has pipelined behind this one.
    pub fn check_for(
        &self,
        partition: &Partition,
        batch: &RecordBatchHeader,
    ) -> Result<TransactionCheck, VerificationFailure> {
        if !batch.is_transactional() {
            return Ok(TransactionCheck::Data(None));
        }
        let results = self.0.as_ref().map_err(VerificationFailure::clone)?;
        if !batch.has_producer_id() {
            return Err(VerificationFailure::Transaction(
                ErrorCode::InvalidRecord,
                "a transactional batch needs a producer id",
            ));
        }
        // Without a result, the replica was created during the request.
        let result = results.get(&partition.id()).cloned();
        let result = result.unwrap_or(Err(VerificationFailure::Partition(ReplicaError::NotLeaderOrFollower)));
        result.inspect_err(|unverified| match unverified {
            VerificationFailure::Partition(error) => partition.record_refusal(batch, error),
            VerificationFailure::Transaction(ErrorCode::NotEnoughReplicas | ErrorCode::ConcurrentTransactions, _) => {
                partition.record_refusal(batch, &ReplicaError::NotEnoughReplicas);
            }
            VerificationFailure::Transaction(..) => {}
        })
    }
}

/// The partition and the producer of each transactional batch for a topic that clients may write.
fn transactional_batches(
    image: &MetadataImage,
    request: &ProduceRequest,
    by_id: bool,
) -> Vec<(TopicIdPartition, Producer)> {
    let mut batches = Vec::new();
    for topic in &request.topic_data {
        let found = NamedTopic::new(by_id, &topic.name, topic.topic_id).find(image);
        let Some(found) = found.ok().filter(|found| !is_internal(&found.name)) else { continue };
        batches.extend(topic.partition_data.iter().filter_map(|data| {
            let header = RecordBatchHeader::parse(&data.records.clone()?.into_bytes()).ok()?;
            let id = TopicIdPartition { topic_id: found.id, partition: data.index };
            let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
            (header.is_transactional() && header.has_producer_id()).then_some((id, producer))
        }));
    }
    batches
}

/// Translates the coordinator's error into one that a producer of this version handles.
fn refusal(code: ErrorCode, version: i16) -> VerificationFailure {
    const NOT_ADDED: &str = "the partition was not added to the transaction";
    match code {
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => {
            VerificationFailure::Transaction(ErrorCode::InvalidTxnState, NOT_ADDED)
        }
        ErrorCode::TransactionAbortable => VerificationFailure::Transaction(code, NOT_ADDED),
        // Every client retries NOT_ENOUGH_REPLICAS, and without a metadata refresh.
        ErrorCode::ConcurrentTransactions if version < TRANSACTION_V2_FROM => VerificationFailure::Transaction(
            ErrorCode::NotEnoughReplicas,
            "the producer's previous transaction is not complete",
        ),
        ErrorCode::CoordinatorNotAvailable => VerificationFailure::Transaction(
            ErrorCode::NotEnoughReplicas,
            "the transaction coordinator is not available",
        ),
        code => VerificationFailure::Transaction(code, code.message()),
    }
}
