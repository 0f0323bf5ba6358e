//! `/admin/v1/transactions`: lists and aborts transactions, and finds those that block partitions.
//!
//! | file | job |
//! |---|---|
//! | `coordinators` | requests to the transaction coordinators |
//! | `blocking` | finds the transaction at each partition's last stable offset, and its owner |
//! | `explanation` | describes such a transaction for health and `why` |
//! | `previews` | what an abort would lose, for `/admin/v1/previews` |
//!
//! Nothing here aborts on its own: a hanging transaction may have lost a commit marker.

pub mod blocking;
mod coordinators;
pub mod explanation;
mod previews;

pub(super) use previews::{preview_abort, preview_hanging_abort};

use super::pages::PageQuery;
use super::{Api, Caller, Problem, named};
use crate::extract::{JsonBody, Path, Query};
use crate::routing::routes;
use axum::Json;
use rookery_api::{BlockingTransaction, BlockingTransactions, Ownership, Transaction};
use rookery_client::{ClientError, check};
use rookery_coordinator::transaction::{ListQuery, TransactionState};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use rookery_protocol::messages::{ListTransactionsRequest, WriteTxnMarkersRequest};
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_transactions))
        .routes(routes!(get_transaction))
        .routes(routes!(abort_transaction))
        .routes(routes!(list_blocking_transactions))
        .routes(routes!(abort_hanging_transaction))
}

/// A page of transactional ids.
#[derive(Serialize, ToSchema)]
struct TransactionPage {
    /// Sorted by transactional id.
    transactions: Vec<Transaction>,
    /// The `after` value for the next page; null on the last page.
    next: Option<String>,
    /// The ids on this page with an ongoing transaction that the caller may abort.
    abortable: Vec<String>,
}

/// Selects a page of transactional ids.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct TransactionQuery {
    /// Only the ids whose transaction has not ended.
    open: Option<bool>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of items, from 1 to 10000 (default 1000).
    limit: Option<usize>,
}

/// List the transactional ids and their current transactions
#[utoipa::path(get, path = "/admin/v1/transactions", params(TransactionQuery), responses((status = 200, body = TransactionPage)))]
async fn list_transactions(
    caller: Caller,
    Query(TransactionQuery { open, after, limit }): Query<TransactionQuery>,
) -> Result<Json<TransactionPage>, Problem> {
    let states = if open == Some(true) { TransactionState::RUNNING.to_vec() } else { TransactionState::ALL.to_vec() };
    // One more id shows whether another page follows.
    let query = ListQuery { states, after: after.clone().unwrap_or_default(), limit: named::limit(limit)? + 1 };
    let request = ListTransactionsRequest { state_filters: query.to_state_filters(), ..Default::default() };
    let (ids, next) =
        PageQuery { after, limit }.cut(coordinators::list(caller.kafka(), request).await?, String::clone)?;
    let mut transactions = coordinators::describe(caller.kafka(), ids).await?;
    transactions.retain(|transaction| open != Some(true) || transaction.age_ms.is_some());
    let ongoing = transactions.iter().filter(|found| found.is_ongoing()).map(|found| found.transactional_id.clone());
    let abortable = ongoing.filter(|id| caller.may(Action::transactional_id(AclOperation::Write, id))).collect();
    Ok(Json(TransactionPage { transactions, next, abortable }))
}

/// Get the current transaction of a transactional id
#[utoipa::path(get, path = "/admin/v1/transactions/{transactional_id}", responses((status = 200, body = Transaction)))]
async fn get_transaction(caller: Caller, Path(id): Path<String>) -> Result<Json<Transaction>, Problem> {
    find(&caller, &id).await.map(Json)
}

async fn find(caller: &Caller, id: &str) -> Result<Transaction, Problem> {
    let found = coordinators::describe(caller.kafka(), vec![id.to_owned()]).await?.pop();
    found.ok_or_else(|| Problem::not_found(format!("there is no transactional id `{id}`")))
}

fn check_open(transaction: &Transaction) -> Result<(), Problem> {
    if transaction.is_ongoing() {
        return Ok(());
    }
    let Transaction { transactional_id, state, .. } = transaction;
    Err(Problem::conflict(format!("`{transactional_id}` has no open transaction: its state is {state}")))
}

/// Fence the producer of a transactional id and abort its open transaction
///
/// Returns 409 if no transaction is open, or if its commit reaches the coordinator first.
#[utoipa::path(
    post,
    path = "/admin/v1/transactions/{transactional_id}/abort",
    responses((status = 200, body = Transaction))
)]
async fn abort_transaction(caller: Caller, Path(id): Path<String>) -> Result<Json<Transaction>, Problem> {
    let transaction = find(&caller, &id).await?;
    check_open(&transaction)?;
    match coordinators::fence(caller.kafka(), &id).await {
        Err(error) if error.kafka() == Some(ErrorCode::InvalidTxnState) => {
            let detail = format!("the producer of `{id}` has ended the transaction first, and may have committed it");
            return Err(Problem::conflict(detail));
        }
        result => result?,
    }
    let after = find(&caller, &id).await.map_err(|problem| {
        let detail = problem.detail;
        Problem::unavailable(format!(
            "the producer of `{id}` is fenced, but how its transaction ended is unknown: {detail}"
        ))
    })?;
    // The abort bumps the epoch, and the initialization after it does so again and leaves `Empty`.
    let bumps = i32::from(after.producer_epoch) - i32::from(transaction.producer_epoch);
    Ok(Json(Transaction { aborted: Some(bumps >= 2 || after.state.ends_with("Abort")), ..after }))
}

/// List the transactions that hold back the last stable offset of a partition
#[utoipa::path(get, path = "/admin/v1/blocking-transactions", responses((status = 200, body = BlockingTransactions)))]
async fn list_blocking_transactions(caller: Caller) -> Json<BlockingTransactions> {
    Json(blocking::in_cluster(caller.kafka()).await)
}

/// A hanging transaction, as `GET /admin/v1/blocking-transactions` reports it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct HangingTransaction {
    topic: String,
    partition: i32,
    first_offset: i64,
}

/// Abort a hanging transaction in one partition
///
/// Returns 409 unless the coordinators confirm that none of them will end the transaction.
#[utoipa::path(
    post,
    path = "/admin/v1/blocking-transactions/abort",
    request_body = HangingTransaction,
    responses((status = 200, body = BlockingTransaction))
)]
async fn abort_hanging_transaction(
    caller: Caller,
    JsonBody(body): JsonBody<HangingTransaction>,
) -> Result<Json<BlockingTransaction>, Problem> {
    let HangingTransaction { topic, partition, first_offset } = body;
    let leader = named::partition(named::topic(&caller.image(), &topic)?, partition)?.leader;
    let id = TopicPartition { topic: topic.as_str().into(), partition };
    let blocking = find_blocking(&caller, &id, first_offset).await?;
    check_hanging(&blocking)?;
    let marker = WritableTxnMarker {
        producer_id: blocking.producer_id,
        producer_epoch: blocking.producer_epoch,
        coordinator_epoch: blocking.coordinator_epoch.max(0),
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes: vec![partition] }],
        ..Default::default()
    };
    // Not retried: a second marker could end the producer's next transaction.
    let response = caller.kafka().send_once(leader, &WriteTxnMarkersRequest { markers: vec![marker] }, 1).await?;
    let result = response.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions).next();
    check(result.ok_or_else(|| ClientError::omitted(&id))?.error_code, None)?;
    Ok(Json(blocking))
}

/// The transaction that holds back a partition at `first_offset`.
async fn find_blocking(
    caller: &Caller,
    id: &TopicPartition,
    first_offset: i64,
) -> Result<BlockingTransaction, Problem> {
    let mut found = blocking::in_partitions(caller.kafka(), vec![id.clone()]).await;
    if found.unchecked_partitions > 0 {
        return Err(Problem::unavailable(format!("the leader of {id} is not available")));
    }
    let blocking = found.transactions.pop().filter(|blocking| blocking.first_offset == first_offset);
    blocking.ok_or_else(|| Problem::not_found(format!("no transaction holds back {id} at offset {first_offset}")))
}

fn check_hanging(blocking: &BlockingTransaction) -> Result<(), Problem> {
    if blocking.ownership == Ownership::Hanging {
        return Ok(());
    }
    Err(Problem::conflict(format!(
        "not known to be hanging: {}; {}",
        explanation::summary(blocking),
        explanation::remedy(blocking)
    )))
}
