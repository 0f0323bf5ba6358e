//! EndTxn (key 26): commits or aborts. Version 5 returns the next producer epoch (KIP-890).

use super::Handlers;
use super::context::RequestContext;
use super::outcome::{Completion, Outcome};
use super::transactions::response_code;
use rookery_coordinator::transaction::{Producer, Refusal, TransactionVersion};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{EndTxnRequest, EndTxnResponse};

/// The first version that knows PRODUCER_FENCED (KIP-588).
const PRODUCER_FENCED_FROM: i16 = 2;
/// The first version that bumps the epoch with every transaction (KIP-890).
const TRANSACTION_V2_FROM: i16 = 5;

pub async fn handle(handlers: &Handlers, context: &mut RequestContext, request: EndTxnRequest) -> Outcome {
    let result = match end(handlers, context, &request).await {
        // If the client does still use this connection, it retries on a new one and succeeds.
        Err(Refusal::ReplacedConnection) => {
            let reason = "possibly delayed EndTxn: the producer has reconnected, or its coordinator has changed";
            return Outcome::Done(Completion::Close(reason.to_owned()));
        }
        result => result.map_err(ErrorCode::from),
    };
    let next = result.unwrap_or(Producer::NONE);
    let error_code = response_code(&result, context.version >= PRODUCER_FENCED_FROM);
    EndTxnResponse { error_code, producer_id: next.id, producer_epoch: next.epoch, ..Default::default() }.into()
}

async fn end(handlers: &Handlers, context: &RequestContext, request: &EndTxnRequest) -> Result<Producer, Refusal> {
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let version = TransactionVersion::new(context.version >= TRANSACTION_V2_FROM);
    let id = &request.transactional_id;
    // KafkaJS fails if its connection is closed. It does not name its software (KIP-511), whereas
    // Java and librdkafka do.
    let retries = context.session.client_software.is_some();
    handlers.transactions()?.end(id, producer, request.committed, version, context.connection.id, retries).await
}
