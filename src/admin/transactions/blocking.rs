//! Finds the oldest open transaction of each partition, and the transactional id that owns it.
//!
//! 1. ListOffsets at both isolation levels selects the partitions with unstable records.
//! 2. DescribeProducers names the producer of the oldest open transaction in each.
//! 3. The coordinators describe the transactions of these producers.
//! 4. Step 2 is repeated, and transactions that have ended in the meantime are dropped.
//!
//! A coordinator lists a partition from before the first record until after the marker. So a
//! transaction that is open in steps 2 and 4, but not listed in step 3, is hanging.

use super::coordinators;
use crate::kafka::Kafka;
use crate::positions::offsets_on;
use futures_util::future::join_all;
use rookery_api::{BlockingTransaction, BlockingTransactions, Ownership, Transaction};
use rookery_client::{ClientError, IsolationLevel, LATEST, check};
use rookery_coordinator::transaction::TransactionState;
use rookery_protocol::messages::describe_producers::TopicRequest;
use rookery_protocol::messages::{DescribeProducersRequest, ListTransactionsRequest};
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::record::FeatureLevel;
use rookery_replica::is_mirrored;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

/// The time limit of each step, so that one silent broker does not hide what the others report.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// A coordinator that is moving omits its ids for a moment, so step 3 is repeated after this delay.
const RECHECK_DELAY: Duration = Duration::from_millis(250);
/// The number of partitions per leader that step 2 examines, most unstable records first.
const EXAMINED_MAX: usize = 1000;

/// Checks every partition.
pub async fn in_cluster(kafka: &Kafka) -> BlockingTransactions {
    let mut all = Vec::new();
    for topic in kafka.image().topics.iter() {
        all.extend(topic.iter().map(|(partition, _)| TopicPartition { topic: topic.name.clone(), partition }));
    }
    in_partitions(kafka, all).await
}

/// Checks those of the partitions that exist. Skips mirrored ones, whose transactions belong to
/// the coordinators of another cluster.
pub async fn in_partitions(kafka: &Kafka, partitions: Vec<TopicPartition>) -> BlockingTransactions {
    let kafka = &kafka.without_retries();
    let image = kafka.image();
    let mut all = BlockingTransactions::default();
    if !image.features.is_finalized(FeatureLevel::TRANSACTION_1) {
        return all;
    }
    let mut by_leader = BTreeMap::<NodeId, Vec<TopicPartition>>::new();
    for id in partitions {
        if let Some(topic) = image.topics.by_name(&id.topic)
            && let Some(partition) = topic.partition(id.partition)
            && !is_mirrored(image.write_mode(TopicIdPartition { topic_id: topic.id, partition: id.partition }))
        {
            by_leader.entry(partition.leader).or_default().push(id);
        }
    }
    let results = join_all(by_leader.iter().map(|(leader, led)| on_leader(kafka, *leader, led))).await;
    for (led, result) in by_leader.values().zip(results) {
        let found =
            result.unwrap_or(BlockingTransactions { transactions: Vec::new(), unchecked_partitions: led.len() });
        all.transactions.extend(found.transactions);
        all.unchecked_partitions += found.unchecked_partitions;
    }
    all.transactions.sort_by_key(|found| (found.ownership != Ownership::Hanging, Reverse(found.age_ms())));
    all
}

async fn on_leader(kafka: &Kafka, leader: NodeId, led: &[TopicPartition]) -> Option<BlockingTransactions> {
    // In this order, a partition without transactions never appears to have unstable records.
    let ends = within_step_timeout(offsets_on(kafka, leader, led, LATEST, IsolationLevel::ReadUncommitted)).await?;
    let stable = within_step_timeout(offsets_on(kafka, leader, led, LATEST, IsolationLevel::ReadCommitted)).await?;
    let mut unstable = Vec::new();
    let mut unchecked_partitions = 0;
    for id in led {
        match (ends.get(id), stable.get(id)) {
            (Some(Ok(end)), Some(Ok(stable))) => unstable.extend((end > stable).then(|| (id.clone(), end - stable))),
            _ => unchecked_partitions += 1,
        }
    }
    unstable.sort_by_key(|(_, records)| Reverse(*records));
    unchecked_partitions += unstable.len().saturating_sub(EXAMINED_MAX);
    let unstable: BTreeMap<_, _> = unstable.into_iter().take(EXAMINED_MAX).collect();
    let mut transactions = within_step_timeout(oldest_open(kafka, leader, &unstable)).await?;
    // Steps 3 and 4. They run a second time only if a transaction appears to be hanging.
    for is_recheck in [false, true] {
        if is_recheck && transactions.iter().any(|found| found.ownership == Ownership::Hanging) {
            tokio::time::sleep(RECHECK_DELAY).await;
        } else if is_recheck || transactions.is_empty() {
            break;
        }
        // There can be millions of idle ids, and only a hanging transaction can belong to one.
        let owners = within_step_timeout(owners(kafka, &transactions, is_recheck)).await;
        let later = within_step_timeout(oldest_open(kafka, leader, &unstable)).await?;
        let still_open: BTreeSet<_> = later.iter().map(start).collect();
        transactions.retain(|found| still_open.contains(&start(found)));
        transactions.iter_mut().for_each(|found| set_owner(found, owners.as_ref()));
    }
    Some(BlockingTransactions { transactions, unchecked_partitions })
}

/// Identifies a transaction across steps 2 and 4: its partition and its first offset.
fn start(found: &BlockingTransaction) -> (&str, i32, i64) {
    (&found.topic, found.partition, found.first_offset)
}

fn set_owner(found: &mut BlockingTransaction, owners: Option<&BTreeMap<i64, Transaction>>) {
    found.owner = owners.and_then(|owners| owners.get(&found.producer_id)).cloned();
    // Keep only this partition, or a transaction's partitions would be listed once for each.
    let listed = found.owner.as_mut().is_some_and(|owner| {
        owner.partitions.retain(|topic, partitions| {
            partitions.retain(|partition| *topic == found.topic && *partition == found.partition);
            !partitions.is_empty()
        });
        !owner.partitions.is_empty()
    });
    found.ownership = match owners {
        None => Ownership::Unknown,
        Some(_) if listed => Ownership::Owned,
        Some(_) => Ownership::Hanging,
    };
}

async fn within_step_timeout<T>(request: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
    timeout(STEP_TIMEOUT, request).await.ok()?.ok()
}

/// The transactional ids of the producers, by producer id.
async fn owners(
    kafka: &Kafka,
    open: &[BlockingTransaction],
    with_idle: bool,
) -> Result<BTreeMap<i64, Transaction>, ClientError> {
    let producer_id_filters = open.iter().map(|found| found.producer_id).collect();
    let states: &[_] = if with_idle { &TransactionState::ALL } else { &TransactionState::RUNNING };
    let state_filters = states.iter().map(|state| state.name().into()).collect();
    let request = ListTransactionsRequest { producer_id_filters, state_filters, ..Default::default() };
    let ids = coordinators::list(kafka, request).await?;
    let described = coordinators::describe(kafka, Vec::from_iter(ids)).await?;
    Ok(described.into_iter().map(|transaction| (transaction.producer_id, transaction)).collect())
}

/// The oldest open transaction of each partition in `unstable`, which has their numbers of unstable
/// records.
async fn oldest_open(
    kafka: &Kafka,
    leader: NodeId,
    unstable: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<BlockingTransaction>, ClientError> {
    let mut found = Vec::new();
    if unstable.is_empty() {
        return Ok(found);
    }
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    unstable.keys().for_each(|id| topics.entry(&id.topic).or_default().push(id.partition));
    let mut request = DescribeProducersRequest::default();
    for (name, partition_indexes) in topics {
        request.topics.push(TopicRequest { name: name.into(), partition_indexes });
    }
    for topic in kafka.send_once(leader, &request, i16::MAX).await?.topics {
        for partition in topic.partitions {
            check(partition.error_code, partition.error_message.as_ref())?;
            let id = TopicPartition { topic: topic.name.as_str().into(), partition: partition.partition_index };
            let open = partition.active_producers.iter().filter(|producer| producer.current_txn_start_offset >= 0);
            found.extend(open.min_by_key(|producer| producer.current_txn_start_offset).map(|producer| {
                BlockingTransaction {
                    topic: topic.name.to_string(),
                    partition: id.partition,
                    first_offset: producer.current_txn_start_offset,
                    unstable_records: unstable.get(&id).copied().unwrap_or_default(),
                    producer_id: producer.producer_id,
                    producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(-1),
                    coordinator_epoch: producer.coordinator_epoch,
                    ..Default::default()
                }
            }));
        }
    }
    Ok(found)
}
