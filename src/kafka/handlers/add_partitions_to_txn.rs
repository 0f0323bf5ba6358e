//! AddPartitionsToTxn (key 24): adds all of the partitions to a transaction, or none.
//!
//! Producers send versions 0 to 3. Later versions carry several transactions and can verify instead
//! of add. Kafka's brokers send those to each other; Rookery's use the peer listener.

use super::Handlers;
use super::context::RequestContext;
use super::transactions::response_code;
use rookery_coordinator::transaction::{Producer, TransactionVersion};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use rookery_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, is_internal};
use rookery_raft::ids::{TopicIdPartition, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::WriteMode;
use std::collections::BTreeSet;

/// The first version that knows PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_FROM: i16 = 2;

/// The first version with several transactions in one request.
const BATCHED_FROM: i16 = 4;
/// The first version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 5;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if context.version < BATCHED_FROM {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        response.results_by_topic_v3_and_below = results(handlers, context, &transaction).await;
    }
    for transaction in request.transactions {
        let topic_results = results(handlers, context, &transaction).await;
        let transactional_id = transaction.transactional_id;
        response.results_by_transaction.push(AddPartitionsToTxnResult { transactional_id, topic_results });
    }
    response
}

async fn results(
    handlers: &Handlers,
    context: &RequestContext,
    transaction: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = handlers.broker.image();
    let missing = submit(handlers, context, &image, transaction).await;
    let not_added =
        if context.version >= ABORTABLE_FROM { ErrorCode::TransactionAbortable } else { ErrorCode::InvalidTxnState };
    let result = |topic: &str, index: i32| {
        let partition = resolve(&image, context.version, topic, index)?;
        let is_missing = missing.as_ref().map_err(|error| *error)?.contains(&partition);
        if is_missing { Err(not_added) } else { Ok(()) }
    };
    let topic_result = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter().map(|&partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: response_code(
                &result(&topic.name, partition_index),
                context.version >= PRODUCER_FENCED_FROM,
            ),
        });
        AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition: partitions.collect() }
    };
    transaction.topics.iter().map(topic_result).collect()
}

/// Returns the partitions that are not in the transaction afterwards.
async fn submit(
    handlers: &Handlers,
    context: &RequestContext,
    image: &MetadataImage,
    transaction: &AddPartitionsToTxnTransaction,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    let coordinator = handlers.transactions()?;
    let mut partitions = Vec::new();
    for topic in &transaction.topics {
        for &index in &topic.partitions {
            let partition = resolve(image, context.version, &topic.name, index);
            partitions.push(partition.map_err(|_| ErrorCode::OperationNotAttempted)?);
        }
    }
    let id = &transaction.transactional_id;
    let producer = Producer { id: transaction.producer_id, epoch: transaction.producer_epoch };
    let accepted = if transaction.verify_only {
        coordinator.check_partitions(id, producer, partitions).await?
    } else {
        let version = TransactionVersion::new(context.version >= BATCHED_FROM);
        coordinator.add_partitions(image, id, producer, partitions, version, Some(context.connection.id)).await?
    };
    Ok(accepted.missing)
}

fn resolve(image: &MetadataImage, version: i16, topic: &str, partition: i32) -> Result<TopicPartition, ErrorCode> {
    // Producers may add no internal topic. A broker may add `__consumer_offsets` on their behalf.
    if is_internal(topic) && (version < BATCHED_FROM || topic != GROUP_METADATA_TOPIC) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let topic = image.topics.by_name(topic).filter(|topic| topic.partition(partition).is_some());
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    match image.write_mode(TopicIdPartition { topic_id: topic.id, partition }) {
        WriteMode::Writable => Ok(TopicPartition { topic: topic.name.clone(), partition }),
        // Every producer retries this error.
        WriteMode::Mirrored { is_promoting: true, .. } | WriteMode::Switching => Err(ErrorCode::ConcurrentTransactions),
        WriteMode::Mirrored { .. } | WriteMode::ReadOnly | WriteMode::Registry => Err(ErrorCode::PolicyViolation),
    }
}
