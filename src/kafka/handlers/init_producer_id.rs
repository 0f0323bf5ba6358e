//! InitProducerId (key 22): an id and epoch for an idempotent or transactional producer.

use super::Handlers;
use super::context::RequestContext;
use super::transactions::response_code;
use rookery_coordinator::transaction::Producer;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

/// The first version that knows PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_FROM: i16 = 4;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let result = match &request.transactional_id {
        None => idempotent(handlers).await,
        Some(id) => transactional(handlers, id, &request, context).await,
    };
    let producer = result.unwrap_or(Producer::NONE);
    InitProducerIdResponse {
        error_code: response_code(&result, context.version >= PRODUCER_FENCED_FROM),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    }
}

async fn idempotent(handlers: &Handlers) -> Result<Producer, ErrorCode> {
    handlers.broker.next_producer_id().await.map(|id| Producer { id, epoch: 0 }).map_err(|error| {
        tracing::debug!(%error, "cannot allocate a producer id");
        // Every producer retries this code. A code like STALE_BROKER_EPOCH is fatal to Java's.
        ErrorCode::CoordinatorLoadInProgress
    })
}

async fn transactional(
    handlers: &Handlers,
    id: &str,
    request: &InitProducerIdRequest,
    context: &RequestContext,
) -> Result<Producer, ErrorCode> {
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    if id.is_empty() || (producer.id == -1) != (producer.epoch == -1) {
        return Err(ErrorCode::InvalidRequest);
    }
    let expected = (producer != Producer::NONE).then_some(producer);
    let principal = context.session.principal.clone();
    let timeout_ms = request.transaction_timeout_ms;
    handlers.transactions()?.init_producer(id, timeout_ms, expected, principal, request.must_abort).await
}
