//! ListTransactions (key 66): the transactional ids that this broker coordinates.

use super::Handlers;
use super::context::RequestContext;
use rookery_coordinator::group::Pattern;
use rookery_coordinator::transaction::{TransactionMetadata, TransactionState};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::list_transactions::TransactionState as Listing;
use rookery_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use rookery_storage::blocking;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Valid filters that match nothing: Kafka passes through these states without storing them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// A pattern that takes longer over all ids is refused.
const MATCH_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    match list(handlers, &request).await {
        Ok(transaction_states) => {
            let stored = TransactionState::ALL.map(TransactionState::name);
            let mut unknown_state_filters = request.state_filters;
            unknown_state_filters.retain(|name| !stored.iter().chain(&TRANSIENT_STATES).any(|known| name == known));
            ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() }
        }
        Err(error) => ListTransactionsResponse { error_code: error.code(), ..Default::default() },
    }
}

async fn list(handlers: &Handlers, request: &ListTransactionsRequest) -> Result<Vec<Listing>, ErrorCode> {
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(Pattern::new).transpose().map_err(|error| error.code)?;
    let Ok(coordinator) = handlers.transactions() else { return Ok(Vec::new()) };
    let mut states = TransactionState::ALL.to_vec();
    if !request.state_filters.is_empty() {
        states.retain(|state| request.state_filters.iter().any(|name| name == state.name()));
    }
    let producer_ids: BTreeSet<i64> = request.producer_id_filters.iter().copied().collect();
    let duration_ms = request.duration_filter;
    let filter = move |metadata: &TransactionMetadata, unix_ms: i64| {
        states.contains(&metadata.state)
            && (producer_ids.is_empty() || producer_ids.contains(&metadata.producer.id))
            && (duration_ms < 0 || unix_ms.saturating_sub(metadata.start_unix_ms) > duration_ms)
    };
    let mut listings = Vec::new();
    for (id, producer_id, state) in coordinator.list(filter).await? {
        listings.push(Listing { transactional_id: id.into(), producer_id, transaction_state: state.name().into() });
    }
    let Some(pattern) = pattern else { return Ok(listings) };
    blocking(move || matching(listings, &pattern)).await.ok_or(ErrorCode::CoordinatorNotAvailable)?
}

fn matching(mut listings: Vec<Listing>, pattern: &Pattern) -> Result<Vec<Listing>, ErrorCode> {
    let deadline = Instant::now() + MATCH_TIMEOUT;
    listings.retain(|listing| Instant::now() < deadline && pattern.is_match(&listing.transactional_id));
    if Instant::now() < deadline { Ok(listings) } else { Err(ErrorCode::InvalidRegularExpression) }
}
