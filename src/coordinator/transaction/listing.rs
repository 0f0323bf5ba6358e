//! Lists transactional ids from snapshots, so that a scan of millions delays no transaction.

use super::idle_ids::HolderIds;
use super::types::{TransactionMetadata, TransactionState, TransactionalId};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

const PAGE_FILTER: &str = "rookery.page:";
/// The memory of a listed id while the response is built, beside two copies of its text.
const LISTED_BYTES: usize = 160;

/// Selects ids by state and position.
///
/// ListTransactions has no pages, so the admin API sends the position as one more state filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListQuery {
    pub states: Vec<TransactionState>,
    /// Only ids that sort after this one.
    pub after: String,
    pub limit: usize,
}

impl ListQuery {
    /// Reads a request's state filters. Unknown ones match nothing.
    pub fn from_state_filters(filters: &[SmolStr]) -> Self {
        let mut states = TransactionState::ALL.to_vec();
        states.retain(|state| filters.is_empty() || filters.iter().any(|name| name == state.name()));
        let page = filters.iter().find_map(|filter| {
            let (limit, after) = filter.strip_prefix(PAGE_FILTER)?.split_once(':')?;
            Some((limit.parse::<usize>().ok()?, after))
        });
        let (limit, after) = page.unwrap_or((usize::MAX, ""));
        Self { states, after: after.to_owned(), limit }
    }

    pub fn to_state_filters(&self) -> Vec<SmolStr> {
        let page = SmolStr::new(format!("{PAGE_FILTER}{}:{}", self.limit, self.after));
        self.states.iter().map(|state| SmolStr::new(state.name())).chain([page]).collect()
    }
}

/// The ids of one `__transaction_state` partition at one instant.
pub(super) struct Snapshot {
    pub running: Vec<(TransactionalId, TransactionMetadata)>,
    pub idle: Vec<HolderIds>,
}

/// Collects the first ids that match a query and a filter.
pub(super) struct Listing<F> {
    query: ListQuery,
    filter: F,
    free_bytes: usize,
    /// The producer id and state of each id.
    pub found: BTreeMap<TransactionalId, (i64, TransactionState)>,
}

impl<F: FnMut(&str, &TransactionMetadata) -> Result<bool, ErrorCode>> Listing<F> {
    pub fn new(query: ListQuery, bytes_max: usize, filter: F) -> Self {
        Self { query, filter, free_bytes: bytes_max, found: BTreeMap::new() }
    }

    /// Adds a snapshot's matching ids. Fails with the filter's error, or with POLICY_VIOLATION if
    /// the result is too large.
    pub fn with(mut self, snapshot: Snapshot) -> Result<Self, ErrorCode> {
        for (id, metadata) in &snapshot.running {
            self.offer(id, metadata)?;
        }
        let after = self.query.after.clone();
        for ids in snapshot.idle {
            let mut outcome = Ok(true);
            ids.scan(&after, |id, metadata| {
                outcome = self.offer(id, metadata);
                if outcome == Ok(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            outcome?;
        }
        Ok(self)
    }

    /// Adds `id` if it matches. Returns false if it and all later ids are beyond the page.
    fn offer(&mut self, id: &str, metadata: &TransactionMetadata) -> Result<bool, ErrorCode> {
        let is_full = self.found.len() >= self.query.limit;
        if is_full && self.found.last_key_value().is_none_or(|(last, _)| id > &**last) {
            return Ok(false);
        }
        let is_selected = id > self.query.after.as_str() && self.query.states.contains(&metadata.state);
        if !is_selected || !(self.filter)(id, metadata)? {
            return Ok(true);
        }
        let bytes = |id: &str| LISTED_BYTES + 2 * id.len();
        if is_full && let Some((last, _)) = self.found.pop_last() {
            self.free_bytes += bytes(&last);
        }
        self.free_bytes = self.free_bytes.checked_sub(bytes(id)).ok_or_else(|| {
            tracing::warn!("ListTransactions refused: its result exceeds transaction.state.max.bytes; use a filter");
            ErrorCode::PolicyViolation
        })?;
        self.found.insert(id.into(), (metadata.producer.id, metadata.state));
        Ok(true)
    }
}
