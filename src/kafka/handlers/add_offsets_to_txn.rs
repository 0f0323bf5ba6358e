//! AddOffsetsToTxn (key 25): adds a group's partition of `__consumer_offsets` to a transaction.

use super::Handlers;
use super::context::RequestContext;
use super::transactions::response_code;
use rookery_coordinator::group::partition_of;
use rookery_coordinator::transaction::{Producer, TransactionVersion};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::TopicPartition;

/// The first version that knows PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_FROM: i16 = 2;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let result = add(handlers, context.connection.id, &request).await;
    AddOffsetsToTxnResponse {
        error_code: response_code(&result, context.version >= PRODUCER_FENCED_FROM),
        ..Default::default()
    }
}

async fn add(handlers: &Handlers, connection: u64, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let coordinator = handlers.transactions()?;
    let image = handlers.broker.image();
    let Some(topic) = image.topics.by_name(GROUP_METADATA_TOPIC) else {
        handlers.broker.create_group_metadata_topic();
        return Err(ErrorCode::CoordinatorLoadInProgress);
    };
    let count = i32::try_from(topic.partitions.len()).expect("partition numbers are i32");
    let partition = TopicPartition { topic: topic.name.clone(), partition: partition_of(&request.group_id, count) };
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let id = &request.transactional_id;
    coordinator.add_partitions(&image, id, producer, vec![partition], TransactionVersion::V1, Some(connection)).await?;
    Ok(())
}
