//! ListTransactions (key 66): the transactional ids that this broker coordinates.

use super::Handlers;
use super::authorization::in_handler;
use super::context::RequestContext;
use rookery_base::clock;
use rookery_coordinator::group::Pattern;
use rookery_coordinator::transaction::{ListQuery, TransactionMetadata, TransactionState};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::list_transactions::TransactionState as Listing;
use rookery_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Valid filters that match nothing: Kafka passes through these states without storing them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// A pattern that takes longer over all ids, beyond an allowance for each, is refused.
const MATCH_TIMEOUT: Duration = Duration::from_secs(5);
const MATCH_TIME_PER_ID: Duration = Duration::from_micros(5);

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    match list(handlers, context, &request).await {
        Ok(transaction_states) => {
            let stored = TransactionState::ALL.map(TransactionState::name);
            let mut unknown_state_filters = request.state_filters;
            unknown_state_filters.retain(|name| !stored.iter().chain(&TRANSIENT_STATES).any(|known| name == known));
            ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() }
        }
        Err(error) => ListTransactionsResponse { error_code: error.code(), ..Default::default() },
    }
}

async fn list(
    handlers: &Handlers,
    context: &RequestContext,
    request: &ListTransactionsRequest,
) -> Result<Vec<Listing>, ErrorCode> {
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(Pattern::new).transpose().map_err(|error| error.code)?;
    let Ok(coordinator) = handlers.transactions() else { return Ok(Vec::new()) };
    let producer_ids: BTreeSet<i64> = request.producer_id_filters.iter().copied().collect();
    let duration_ms = request.duration_filter;
    let unix_ms = clock::unix_ms();
    let is_visible = in_handler::visible_transactional_ids(handlers, context);
    let mut match_time = MATCH_TIMEOUT;
    let filter = move |id: &str, metadata: &TransactionMetadata| -> Result<bool, ErrorCode> {
        let is_selected = (producer_ids.is_empty() || producer_ids.contains(&metadata.producer.id))
            && (duration_ms < 0 || unix_ms.saturating_sub(metadata.start_unix_ms) > duration_ms)
            && is_visible(id);
        let Some(pattern) = pattern.as_ref().filter(|_| is_selected) else { return Ok(is_selected) };
        let started = Instant::now();
        let is_match = pattern.is_match(id);
        match_time = (match_time + MATCH_TIME_PER_ID)
            .checked_sub(started.elapsed())
            .ok_or(ErrorCode::InvalidRegularExpression)?;
        Ok(is_match)
    };
    let found = coordinator.list(ListQuery::from_state_filters(&request.state_filters), filter).await?;
    let listings = found.into_iter().map(|(id, (producer_id, state))| Listing {
        transactional_id: id.into(),
        producer_id,
        transaction_state: state.name().into(),
    });
    Ok(listings.collect())
}
