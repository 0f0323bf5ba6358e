//! The idempotent producers of one principal, so that a retried batch is written once.
//!
//! One HTTP request at a time leases a producer, which has one batch in flight per partition. The
//! principal's next request reuses it, so that brokers need not keep a producer id per request.
//! A producer is discarded when the outcome of one of its batches is unknown.

use super::kafka::Kafka;
use parking_lot::Mutex;
use rookery_client::{ClientError, check};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::InitProducerIdRequest;
use rookery_raft::image::TopicImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An idle producer is discarded after this time, well before brokers expire its state.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// The maximum number of idle producers of one principal.
const IDLE_PRODUCERS_MAX: usize = 64;
/// A producer that has written to more partitions is not reused.
const PARTITIONS_MAX: usize = 10_000;

/// A record to write.
pub struct NewRecord {
    /// Milliseconds since 1970.
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// The offset and timestamp of a written record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordMetadata {
    pub offset: i64,
    /// Milliseconds since 1970: the record's own, or when it was appended.
    pub timestamp: i64,
}

/// The idle producers of one principal.
#[derive(Default)]
pub struct Producers {
    idle: Mutex<Vec<Producer>>,
}

/// Exclusive use of a producer, from the first write until the lease is dropped.
pub struct ProducerLease {
    pool: Arc<Producers>,
    kafka: Arc<Kafka>,
    producer: Option<Producer>,
}

/// A producer id and its sequence numbers.
struct Producer {
    id: i64,
    /// The next sequence number in each partition, by topic id, because a topic can be recreated.
    next: BTreeMap<(rookery_raft::ids::TopicId, i32), i32>,
    is_valid: bool,
    last_used: Instant,
}

impl Producers {
    pub fn lease(self: &Arc<Self>, kafka: Arc<Kafka>) -> ProducerLease {
        ProducerLease { pool: self.clone(), kafka, producer: None }
    }

    /// Takes an idle producer, or requests a new producer id.
    async fn take(&self, kafka: &Kafka) -> Result<Producer, ClientError> {
        let kept = self.idle.lock().pop().filter(|producer| producer.last_used.elapsed() < IDLE_MAX);
        if let Some(kept) = kept {
            return Ok(kept);
        }
        let request =
            InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: 60_000, ..Default::default() };
        let id = kafka
            .send_idempotent(&request, |response| check(response.error_code, None).map(|()| response.producer_id))
            .await?;
        Ok(Producer { id, next: BTreeMap::new(), is_valid: true, last_used: Instant::now() })
    }

    fn give_back(&self, producer: Producer) {
        let mut idle = self.idle.lock();
        if producer.is_valid && producer.next.len() <= PARTITIONS_MAX && idle.len() < IDLE_PRODUCERS_MAX {
            idle.push(Producer { last_used: Instant::now(), ..producer });
        }
    }
}

impl ProducerLease {
    /// Writes each record to its partition of `topic`. Returns one result per record, in order.
    pub async fn write(
        &mut self,
        topic: &TopicImage,
        records: &[(i32, NewRecord)],
    ) -> Vec<Result<RecordMetadata, ClientError>> {
        if records.is_empty() {
            return Vec::new();
        }
        // The future owns the producer, so a write that is cancelled discards it.
        let mut producer = match self.producer.take().filter(|producer| producer.is_valid) {
            Some(producer) => producer,
            None => match self.pool.take(&self.kafka).await {
                Ok(producer) => producer,
                Err(error) => return vec![Err(error); records.len()],
            },
        };
        let results = producer.write(&self.kafka, topic, records).await;
        self.producer = Some(producer);
        results
    }
}

impl Drop for ProducerLease {
    fn drop(&mut self) {
        if let Some(producer) = self.producer.take() {
            self.pool.give_back(producer);
        }
    }
}

impl Producer {
    /// Writes records to partitions of a topic. Returns one result per record, in input order.
    async fn write(
        &mut self,
        kafka: &Kafka,
        topic: &TopicImage,
        records: &[(i32, NewRecord)],
    ) -> Vec<Result<RecordMetadata, ClientError>> {
        let mut by_partition: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (at, (partition, _)) in records.iter().enumerate() {
            by_partition.entry(*partition).or_default().push(at);
        }
        let writing = by_partition.into_iter().map(|(partition, indexes)| {
            let sequence = self.next.get(&(topic.id, partition)).copied().unwrap_or(0);
            let id = self.id;
            async move {
                let records: Vec<&NewRecord> = indexes.iter().map(|at| &records[*at].1).collect();
                let (results, next) = write(kafka, (id, sequence), &topic.name, partition, &records).await;
                (partition, indexes, results, next)
            }
        });
        let mut outcome = Vec::new();
        for (partition, indexes, results, next) in futures_util::future::join_all(writing).await {
            match next {
                Some(next) => drop(self.next.insert((topic.id, partition), next)),
                None => self.is_valid = false,
            }
            outcome.extend(indexes.into_iter().zip(results));
        }
        outcome.sort_unstable_by_key(|(at, _)| *at);
        outcome.into_iter().map(|(_, result)| result).collect()
    }
}

/// Writes records to one partition in one batch, and splits the batch if the broker refuses it
/// because of a single record. Also returns the next sequence number, or `None` if it is unknown
/// whether a batch was written.
async fn write(
    kafka: &Kafka,
    (id, mut sequence): (i64, i32),
    topic: &str,
    partition: i32,
    records: &[&NewRecord],
) -> (Vec<Result<RecordMetadata, ClientError>>, Option<i32>) {
    let (mut results, mut pending) = (Vec::with_capacity(records.len()), vec![records]);
    while let Some(part) = pending.pop() {
        match append(kafka, (id, sequence), topic, partition, part).await {
            Ok(written) => {
                // Kafka's sequence numbers wrap to 0 after `i32::MAX`.
                sequence = ((i64::from(sequence) + part.len() as i64) & i64::from(i32::MAX)) as i32;
                results.extend(written.into_iter().map(Ok));
            }
            Err(error) if !is_refused_for_a_record(&error) => {
                results.resize(records.len(), Err(error));
                return (results, None);
            }
            Err(error) if part.len() == 1 => results.push(Err(error)),
            Err(_) => {
                let (first, second) = part.split_at(part.len() / 2);
                pending.extend([second, first]);
            }
        }
    }
    (results, Some(sequence))
}

/// Produces `records` as one batch, with retries.
async fn append(
    kafka: &Kafka,
    (id, sequence): (i64, i32),
    topic: &str,
    partition: i32,
    records: &[&NewRecord],
) -> Result<Vec<RecordMetadata>, ClientError> {
    let mut batch = RecordBatchBuilder::new().producer(id, 0, sequence);
    for NewRecord { timestamp, key, value, headers } in records {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        batch.push(*timestamp, key.as_deref(), value.as_deref(), &headers);
    }
    let batch = batch.build().map_err(|error| ClientError::Invalid(error.to_string()))?.into_bytes();
    let appended = kafka.on_leader(topic, partition, |leader| {
        let batch = batch.clone();
        async move { leader.produce(batch).await }
    });
    let appended = appended.await?;
    let written = |(offset, record): (i64, &&NewRecord)| RecordMetadata {
        offset,
        timestamp: if appended.log_append_time_ms < 0 { record.timestamp } else { appended.log_append_time_ms },
    };
    Ok((appended.base_offset..).zip(records).map(written).collect())
}

/// With these errors nothing was written, and the batch may pass without one of its records.
pub const RECORD_ERRORS: [ErrorCode; 4] =
    [ErrorCode::MessageTooLarge, ErrorCode::RecordListTooLarge, ErrorCode::InvalidRecord, ErrorCode::InvalidTimestamp];

fn is_refused_for_a_record(error: &ClientError) -> bool {
    error.kafka().is_some_and(|error| RECORD_ERRORS.contains(&error))
}
