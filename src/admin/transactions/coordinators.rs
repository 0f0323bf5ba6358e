//! Requests to the transaction coordinators.

use crate::kafka::{Kafka, coordinator_in, refused};
use futures_util::future::try_join_all;
use rookery_api::Transaction;
use rookery_client::retry::Repeat;
use rookery_client::{ClientError, check, now_ms};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_transactions::TransactionState;
use rookery_protocol::messages::{DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest};
use rookery_protocol::topics::TRANSACTION_STATE_TOPIC;
use rookery_raft::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

fn transaction(coordinator: NodeId, described: TransactionState) -> Transaction {
    let state = described.transaction_state.to_string();
    let is_open = state == "Ongoing" || state.starts_with("Prepare");
    Transaction {
        transactional_id: described.transactional_id.into(),
        state,
        coordinator: coordinator.0,
        producer_id: described.producer_id,
        producer_epoch: described.producer_epoch,
        timeout_ms: described.transaction_timeout_ms,
        age_ms: is_open.then(|| now_ms().saturating_sub(described.transaction_start_time_ms).max(0)),
        partitions: described.topics.into_iter().map(|topic| (topic.topic.into(), topic.partitions)).collect(),
        aborted: None,
    }
}

/// The leader and leader epoch of each partition of `__transaction_state`.
fn leadership(kafka: &Kafka) -> Vec<(NodeId, i32)> {
    let image = kafka.image();
    let partitions = image.topics.by_name(TRANSACTION_STATE_TOPIC).into_iter().flat_map(|topic| topic.iter());
    partitions.map(|(_, partition)| (partition.leader, partition.leader_epoch.0)).collect()
}

/// The transactional ids that pass the request's filters. Fails rather than omit the ids of a
/// coordinator that is down or moving.
pub async fn list(kafka: &Kafka, request: ListTransactionsRequest) -> Result<BTreeSet<String>, ClientError> {
    kafka.retry(Repeat::Idempotent, None, &|| Box::pin(list_once(kafka, &request))).await
}

async fn list_once(kafka: &Kafka, request: &ListTransactionsRequest) -> Result<BTreeSet<String>, ClientError> {
    let before = leadership(kafka);
    let brokers: BTreeSet<NodeId> = before.iter().map(|(leader, _)| *leader).collect();
    if brokers.contains(&NodeId::NONE) {
        return Err(refused(ErrorCode::CoordinatorNotAvailable));
    }
    let mut ids = BTreeSet::new();
    for response in try_join_all(brokers.into_iter().map(|broker| kafka.send_once(broker, request, i16::MAX))).await? {
        check(response.error_code, None)?;
        ids.extend(response.transaction_states.into_iter().map(|listed| listed.transactional_id.into()));
    }
    if leadership(kafka) == before { Ok(ids) } else { Err(refused(ErrorCode::NotCoordinator)) }
}

/// Describes those of the ids that exist, sorted by id.
pub async fn describe(kafka: &Kafka, ids: Vec<String>) -> Result<Vec<Transaction>, ClientError> {
    kafka.retry(Repeat::Idempotent, None, &|| Box::pin(describe_once(kafka, &ids))).await
}

async fn describe_once(kafka: &Kafka, ids: &[String]) -> Result<Vec<Transaction>, ClientError> {
    let image = kafka.image();
    let mut requests = BTreeMap::<NodeId, DescribeTransactionsRequest>::new();
    for id in ids {
        if let Some(coordinator) = coordinator_in(&image, TRANSACTION_STATE_TOPIC, id)? {
            requests.entry(coordinator).or_default().transactional_ids.push(id.into());
        }
    }
    let responses =
        try_join_all(requests.iter().map(|(broker, request)| kafka.send_once(*broker, request, i16::MAX))).await?;
    let mut found = Vec::new();
    for (coordinator, response) in requests.keys().zip(responses) {
        for described in response.transaction_states {
            if described.error_code != ErrorCode::TransactionalIdNotFound.code() {
                check(described.error_code, None)?;
                found.push(transaction(*coordinator, described));
            }
        }
    }
    found.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    Ok(found)
}

/// Raises the producer epoch, which aborts the open transaction. Fails with INVALID_TXN_STATE if
/// that has committed, except on a coordinator of release 0.4.0.
pub async fn fence(kafka: &Kafka, id: &str) -> Result<(), ClientError> {
    // A second request could fence the producer's successor.
    kafka.retry(Repeat::IfNotApplied, None, &|| Box::pin(fence_once(kafka, id))).await
}

async fn fence_once(kafka: &Kafka, id: &str) -> Result<(), ClientError> {
    let coordinator = coordinator_in(&kafka.image(), TRANSACTION_STATE_TOPIC, id)?;
    let coordinator = coordinator.ok_or_else(|| refused(ErrorCode::CoordinatorNotAvailable))?;
    // No transaction runs under the new epoch, and this timeout is within every maximum.
    let request = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 1,
        must_abort: true,
        ..Default::default()
    };
    match kafka.send_once(coordinator, &request, i16::MAX).await?.error_code {
        // The outcome is decided, and the markers are being written.
        code if code == ErrorCode::ConcurrentTransactions.code() => Ok(()),
        code => check(code, None),
    }
}
