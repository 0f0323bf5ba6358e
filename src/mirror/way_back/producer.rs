//! The transactional producer of a *return*, which produces local records back to a mirror's
//! source. It uses the classic protocol (KIP-98), and commits its progress (*checkpoints*) as
//! offsets.
//!
//! After any error the caller must drop the producer and start another. The new epoch fences
//! delayed requests and ends the open transaction, and only then is the progress read. A refused
//! batch is no such error: the transaction continues without it.

use super::checkpoint::Checkpoint;
use super::{by_topic, group_coordinator};
use crate::error::MirrorError;
use crate::remote::Remote;
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use rookery_client::{ClientError, check};
use rookery_protocol::batch::{RecordBatch, RecordBatchHeader};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use rookery_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    OffsetFetchRequest, ProduceRequest, Request, TxnOffsetCommitRequest,
};
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Later versions of these requests belong to the second transaction protocol (KIP-890).
const TRANSACTION_VERSION_MAX: i16 = 3;
const PRODUCE_VERSION_MAX: i16 = 9;
/// The first version of OffsetFetch with `require_stable`, and the last for a single group.
const STABLE_OFFSETS_VERSION: i16 = 7;
/// FindCoordinator's key type for a transactional id.
const TRANSACTION_KEY: i8 = 1;
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
const PRODUCE_TIMEOUT_MS: i32 = 10_000;
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const COORDINATOR_BACKOFF: Duration = Duration::from_millis(20);
const PRODUCE_BACKOFF: Duration = Duration::from_millis(200);
/// A broker returns these before it appends the batch.
const REFUSALS: [ErrorCode; 5] = [
    ErrorCode::MessageTooLarge,
    ErrorCode::RecordListTooLarge,
    ErrorCode::InvalidRecord,
    ErrorCode::InvalidTimestamp,
    ErrorCode::UnsupportedCompressionType,
];

#[derive(Default)]
pub(super) struct ProduceOutcome {
    /// The base offsets of the appended batches.
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// The batches that are certainly not in the log.
    pub refused: BTreeMap<TopicPartition, MirrorError>,
}

pub(super) struct Producer {
    source: Remote,
    /// The transactional id, and the group that stores the progress.
    name: SmolStr,
    transaction_coordinator: i32,
    group_coordinator: i32,
    pub id: i64,
    epoch: i16,
    sequences: BTreeMap<TopicPartition, i32>,
    /// The committed checkpoints, encoded.
    pub stored: BTreeMap<TopicPartition, String>,
}

impl Producer {
    pub async fn start(source: &Remote, name: &str) -> Result<Self, MirrorError> {
        let mut producer = Self {
            source: source.clone(),
            name: name.into(),
            transaction_coordinator: transaction_coordinator(source, name).await?,
            group_coordinator: group_coordinator(&source.coordinators(&[name.to_owned()]).await, name)?,
            id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
            stored: BTreeMap::new(),
        };
        let request = InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let response = producer.call_coordinator(&request, |response| response.error_code).await?;
        producer.id = response.producer_id;
        producer.epoch = response.producer_epoch;
        producer.load().await?;
        Ok(producer)
    }

    async fn load(&mut self) -> Result<(), MirrorError> {
        let version = self.source.version::<OffsetFetchRequest>(Some(self.group_coordinator)).await?;
        let require_stable = version >= Some(STABLE_OFFSETS_VERSION);
        if !require_stable {
            // Kafka 2.4 updates its offset cache in the background, after it has written a marker.
            sleep(RETRY_TIMEOUT).await;
        }
        let group_id = self.name.clone();
        let request = OffsetFetchRequest { group_id, topics: None, require_stable, ..Default::default() };
        let response = self.source.node(self.group_coordinator, &request, STABLE_OFFSETS_VERSION).await?;
        check(response.error_code, None)?;
        for topic in response.topics {
            for offset in topic.partitions {
                check(offset.error_code, None)?;
                let partition = TopicPartition { topic: topic.name.as_str().into(), partition: offset.partition_index };
                self.stored.insert(partition, offset.metadata.unwrap_or_default().to_string());
            }
        }
        Ok(())
    }

    /// Sends a request to the transaction coordinator. It repeats only refused requests: a second
    /// copy of an unacknowledged EndTxn could end the next transaction.
    async fn call_coordinator<R: Request>(
        &self,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, MirrorError> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let busy = [ErrorCode::ConcurrentTransactions.code(), ErrorCode::CoordinatorLoadInProgress.code()];
        loop {
            let sent = self.source.node(self.transaction_coordinator, request, TRANSACTION_VERSION_MAX);
            let response = sent.await?;
            let code = error_code(&response);
            if !busy.contains(&code) || Instant::now() >= deadline {
                check(code, None)?;
                return Ok(response);
            }
            sleep(COORDINATOR_BACKOFF).await;
        }
    }

    /// Begins a transaction that writes records to `partitions`.
    pub async fn begin(&self, partitions: &[TopicPartition]) -> Result<(), MirrorError> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: self.name.clone(),
        };
        self.call_coordinator(&request, |response| response.error_code).await?;
        if partitions.is_empty() {
            return Ok(());
        }
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.name.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: by_topic(
                partitions.iter().map(|partition| (partition, partition.partition)),
                |name, partitions| AddPartitionsToTxnTopic { name, partitions },
            ),
            ..Default::default()
        };
        let added = self.call_coordinator(&request, |response| {
            let results = response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            let errors = results.map(|result| result.partition_error_code).filter(|code| *code != 0);
            // OPERATION_NOT_ATTEMPTED only says that another partition has the real error.
            errors.min_by_key(|code| *code == ErrorCode::OperationNotAttempted.code()).unwrap_or(0)
        });
        added.await.map(drop)
    }

    /// Appends one batch to each partition.
    pub async fn produce(
        &mut self,
        batches: Vec<(TopicPartition, RecordBatch)>,
    ) -> Result<ProduceOutcome, MirrorError> {
        let mut pending = BTreeMap::new();
        for (partition, batch) in &batches {
            pending.insert(partition.clone(), self.with_producer_fields(partition, batch)?);
        }
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut produced = ProduceOutcome::default();
        let mut is_retry = false;
        while let Err(error) = self.produce_once(&mut pending, &mut produced, is_retry).await {
            if !error.is_retriable() || Instant::now() >= deadline {
                return Err(error);
            }
            is_retry = true;
            sleep(PRODUCE_BACKOFF).await;
            let topics: BTreeSet<String> = pending.keys().map(|partition| partition.topic.to_string()).collect();
            self.source.metadata(Some(&Vec::from_iter(topics))).await?;
        }
        for (partition, batch) in batches.into_iter().filter(|(partition, _)| produced.offsets.contains_key(partition))
        {
            let sequence = self.sequences.entry(partition).or_default();
            *sequence = sequence.wrapping_add(batch.header().records_count) & i32::MAX;
        }
        Ok(produced)
    }

    fn with_producer_fields(&self, partition: &TopicPartition, batch: &RecordBatch) -> Result<Bytes, MirrorError> {
        let mut header = RecordBatchHeader {
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence: self.sequences.get(partition).copied().unwrap_or(0),
            ..*batch.header()
        };
        let mut bytes = BytesMut::from(&batch.bytes()[..]);
        header.seal(&mut bytes).map_err(|error| MirrorError::Invalid(error.to_string()))?;
        Ok(bytes.freeze())
    }

    /// Moves each acknowledged or refused partition from `pending` to `produced`. A refused retry
    /// is an error, because an earlier attempt may be in the log.
    async fn produce_once(
        &self,
        pending: &mut BTreeMap<TopicPartition, Bytes>,
        produced: &mut ProduceOutcome,
        is_retry: bool,
    ) -> Result<(), MirrorError> {
        let mut by_leader: BTreeMap<i32, Vec<(&TopicPartition, PartitionProduceData)>> = BTreeMap::new();
        for (partition, bytes) in pending.iter() {
            let leader = self.source.leader(partition).await?;
            let data = PartitionProduceData { index: partition.partition, records: Some(bytes.clone().into()) };
            by_leader.entry(leader.id).or_default().push((partition, data));
        }
        let mut requests = Vec::new();
        for (leader, data) in by_leader {
            let topic_data =
                by_topic(data, |name, partition_data| TopicProduceData { name, partition_data, ..Default::default() });
            let transactional_id = Some(self.name.clone());
            let request = ProduceRequest { transactional_id, acks: -1, timeout_ms: PRODUCE_TIMEOUT_MS, topic_data };
            requests.push(async move { self.source.node(leader, &request, PRODUCE_VERSION_MAX).await });
        }
        let mut failure = MirrorError::from(ClientError::omitted("the offset of a batch"));
        for response in join_all(requests).await {
            let Ok(response) = response.map_err(|error| failure = error) else { continue };
            for topic in response.responses {
                for result in topic.partition_responses {
                    let partition = TopicPartition { topic: topic.name.as_str().into(), partition: result.index };
                    if let Err(error) = check(result.error_code, result.error_message.as_ref()) {
                        let is_refusal = error.kafka().is_some_and(|code| REFUSALS.contains(&code));
                        if is_refusal && !is_retry && pending.remove(&partition).is_some() {
                            produced.refused.insert(partition, error.into());
                        } else {
                            failure = error.into();
                        }
                    } else if result.base_offset >= 0 && pending.remove(&partition).is_some() {
                        produced.offsets.insert(partition, result.base_offset);
                    }
                }
            }
        }
        if pending.is_empty() { Ok(()) } else { Err(failure) }
    }

    /// Commits the transaction together with the checkpoints.
    pub async fn commit(&mut self, checkpoints: &BTreeMap<TopicPartition, Checkpoint>) -> Result<(), MirrorError> {
        let mut offsets = Vec::new();
        for (partition, checkpoint) in checkpoints {
            let offset = TxnOffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: checkpoint.source_position(),
                committed_metadata: Some(checkpoint.encode().into()),
                ..Default::default()
            };
            offsets.push((partition, offset));
        }
        let topics = by_topic(offsets, |name, partitions| TxnOffsetCommitRequestTopic {
            name,
            partitions,
            ..Default::default()
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: self.name.clone(),
            group_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics,
            ..Default::default()
        };
        let response = self.source.node(self.group_coordinator, &request, TRANSACTION_VERSION_MAX).await?;
        for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
            check(result.error_code, None)?;
        }
        let request = EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: true,
        };
        self.call_coordinator(&request, |response| response.error_code).await?;
        self.stored.extend(checkpoints.iter().map(|(partition, checkpoint)| (partition.clone(), checkpoint.encode())));
        Ok(())
    }
}

async fn transaction_coordinator(source: &Remote, name: &str) -> Result<i32, MirrorError> {
    let mut request = FindCoordinatorRequest { key_type: TRANSACTION_KEY, ..Default::default() };
    // Version 4 has a list of keys instead of one (KIP-699).
    if source.version::<FindCoordinatorRequest>(None).await? >= Some(4) {
        request.coordinator_keys.push(name.into());
    } else {
        request.key = name.into();
    }
    let response = source.any(&request).await?;
    let listed = response.coordinators.first().map(|coordinator| (coordinator.error_code, coordinator.node_id));
    let (code, node) = listed.unwrap_or((response.error_code, response.node_id));
    check(code, None)?;
    Ok(node)
}
