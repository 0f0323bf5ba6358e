//! DescribeTransactions (key 65): the state of transactional ids, from their coordinator.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_transactions::{TopicData, TransactionState};
use rookery_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use std::collections::BTreeSet;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    mut request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    // A repeated id would multiply the size of the response.
    let mut seen = BTreeSet::new();
    request.transactional_ids.retain(|id| seen.insert(id.clone()));
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    for transactional_id in request.transactional_ids {
        transaction_states.push(match describe(handlers, &transactional_id).await {
            Ok(state) => TransactionState { transactional_id, ..state },
            Err(error) => TransactionState { transactional_id, error_code: error.code(), ..Default::default() },
        });
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

async fn describe(handlers: &Handlers, id: &str) -> Result<TransactionState, ErrorCode> {
    let metadata = handlers.transactions()?.describe(id).await?;
    let topics = metadata.partitions_by_topic().into_iter();
    Ok(TransactionState {
        transaction_state: metadata.state.name().into(),
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_start_time_ms: metadata.start_unix_ms,
        producer_id: metadata.producer.id,
        producer_epoch: metadata.producer.epoch,
        topics: topics.map(|(topic, partitions)| TopicData { topic: (&**topic).into(), partitions }).collect(),
        ..Default::default()
    })
}
