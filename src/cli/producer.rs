//! The producer of `rookery produce`, idempotent by default.
//!
//! Records carry the numbers of the input lines that they come from. Each stays in its partition's
//! queue until it is acknowledged, so after a failure the queues show which lines are missing. A
//! batch that the broker rejects for its size or content is halved until one line is at fault.

use super::client::{KafkaClient, check, partition_index};
use super::output::say;
use super::partitioner::Partitioner;
use super::tries::GaveUp;
use anyhow::{Context, Result};
use bytes::Bytes;
use rookery_client::{ClientError, now_ms};
use rookery_protocol::batch::{HEADER_BYTES, RecordBatchBuilder, RecordHeader};
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::InitProducerIdRequest;
use rookery_schema::wire::Part;
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Upper bound of a record's framing: attributes, one varlong and five varints.
const RECORD_OVERHEAD: usize = 36;
/// Upper bound of a header's framing: two varints.
const HEADER_OVERHEAD: usize = 10;

/// How records are partitioned, batched and acknowledged.
#[derive(Clone, Copy)]
pub struct Delivery {
    /// -1 or 1.
    pub acks: i16,
    pub is_idempotent: bool,
    pub compression: Compression,
    /// The size of a full batch, unless the topic's limit is lower.
    pub batch_bytes: usize,
    /// How long a record waits for its batch to fill.
    pub linger: Duration,
    /// `None` if the user has chosen none.
    pub partitioner: Option<Partitioner>,
}

/// A record to write.
#[derive(Clone, Default)]
pub struct NewRecord {
    /// `None` to choose by the key.
    pub partition: Option<i32>,
    /// Milliseconds since 1970; `None` for the current time.
    pub timestamp: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
}

impl NewRecord {
    /// The key or the value, unless it is null.
    pub fn part_mut(&mut self, part: Part) -> Option<&mut Bytes> {
        if part == Part::Key { self.key.as_mut() } else { self.value.as_mut() }
    }
}

/// Writes to one topic, one request at a time.
pub struct Producer {
    client: KafkaClient,
    topic: String,
    delivery: Delivery,
    /// `None` without idempotence.
    id: Option<i64>,
    topic_limit: Option<usize>,
    partitions: Vec<PartitionQueue>,
    /// The partition that currently receives records without a key.
    sticky: usize,
    /// When the queued records must be sent.
    due: Option<Instant>,
    next_line: u64,
    /// The number of records that were ever queued.
    pushed: u64,
    acknowledged: u64,
    warned_of_partitioner: bool,
}

#[derive(Default)]
struct PartitionQueue {
    leader: i32,
    sequence: i32,
    records: Vec<LineRecord>,
    /// Upper bound of the encoded size of `records`.
    bytes: usize,
}

struct LineRecord {
    line: u64,
    /// The number of records before this one; blank JSON lines make it differ from `line - 1`.
    index: u64,
    timestamp: i64,
    content: NewRecord,
}

/// Requests a new producer id. Its epoch is 0.
pub async fn producer_id(client: &mut KafkaClient) -> Result<i64> {
    let request =
        InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: 60_000, ..Default::default() };
    let response = client.send_to_any(&request).await?;
    check(response.error_code, None).context("cannot get a producer id")?;
    Ok(response.producer_id)
}

impl Producer {
    /// Waits until every partition of the topic has a leader.
    pub async fn start(mut client: KafkaClient, topic: String, delivery: Delivery) -> Result<Self> {
        let mut found = client.patiently(async |client| client.topic_with_leaders(&topic).await).await?.partitions;
        found.sort_unstable_by_key(|partition| partition.partition_index);
        let partitions = found.iter().map(|p| PartitionQueue { leader: p.leader_id, ..Default::default() }).collect();
        let id = if delivery.is_idempotent { Some(client.patiently(producer_id).await?) } else { None };
        let topic_limit = read_topic_limit(&mut client, &topic).await;
        // Many short runs spread over all partitions.
        let sticky = rand::random_range(0..found.len().max(1));
        Ok(Self {
            client,
            topic,
            delivery,
            id,
            topic_limit,
            partitions,
            sticky,
            due: None,
            next_line: 1,
            pushed: 0,
            acknowledged: 0,
            warned_of_partitioner: false,
        })
    }

    /// The topic's `max.message.bytes`, if the broker reports it.
    pub fn topic_limit(&self) -> Option<usize> {
        self.topic_limit
    }

    /// The line number of the next record.
    pub fn next_line(&self) -> u64 {
        self.next_line
    }

    /// Counts a line that holds no record.
    pub fn skip_line(&mut self) {
        self.next_line += 1;
    }

    /// Fails unless the topic has this partition.
    pub fn check_partition(&self, partition: i32) -> Result<usize> {
        Ok(partition_index(&self.topic, partition, self.partitions.len())?)
    }

    /// The number of acknowledged records.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// All lines before this one are acknowledged.
    pub fn first_unacknowledged_line(&self) -> u64 {
        self.oldest_queued().map_or(self.next_line, |record| record.line)
    }

    /// The number of acknowledged records after the first unacknowledged line.
    pub fn acknowledged_after_gap(&self) -> u64 {
        self.oldest_queued().map_or(0, |record| self.acknowledged - record.index)
    }

    fn oldest_queued(&self) -> Option<&LineRecord> {
        self.partitions.iter().filter_map(|queue| queue.records.first()).min_by_key(|record| record.line)
    }

    /// Resolves when it is time to [`flush`](Self::flush).
    pub async fn linger(&self) {
        match self.due {
            Some(due) => sleep_until(due).await,
            None => pending().await,
        }
    }

    /// Queues a record, after sending its partition's batch if that is full. Fails if the record
    /// exceeds the topic's limit; all earlier lines are then written.
    pub async fn push(&mut self, content: NewRecord) -> Result<()> {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = content.headers.iter().map(|header| HEADER_OVERHEAD + header.key.len() + length(&header.value));
        let bytes = RECORD_OVERHEAD + length(&content.key) + length(&content.value) + headers.sum::<usize>();
        let timestamp = content.timestamp.unwrap_or_else(now_ms);
        let record = LineRecord { line: self.next_line, index: self.pushed, timestamp, content };
        let capacity =
            self.topic_limit.unwrap_or(usize::MAX).min(self.delivery.batch_bytes).saturating_sub(HEADER_BYTES);
        if bytes > capacity {
            self.flush().await?;
            self.check_size(&record).await.with_context(|| format!("line {}", record.line))?;
        }
        let mut partition = self.partition_for(&record.content)?;
        while !self.partitions[partition].records.is_empty() && self.partitions[partition].bytes + bytes > capacity {
            self.drain(partition).await?;
            partition = self.partition_for(&record.content)?;
        }
        self.warn_of_partitioner(&record, partition);
        self.partitions[partition].records.push(record);
        self.partitions[partition].bytes += bytes;
        self.due.get_or_insert_with(|| Instant::now() + self.delivery.linger);
        self.pushed += 1;
        self.next_line += 1;
        Ok(())
    }

    /// Sends all queued records.
    pub async fn flush(&mut self) -> Result<()> {
        for partition in 0..self.partitions.len() {
            if !self.partitions[partition].records.is_empty() {
                self.drain(partition).await?;
            }
        }
        self.due = None;
        Ok(())
    }

    async fn check_size(&mut self, record: &LineRecord) -> Result<()> {
        let batch = batch_of(std::slice::from_ref(record));
        let bytes = match self.delivery.compression {
            Compression::None => batch.plain_size(),
            codec => batch.compression(codec).build()?.into_bytes().len(),
        };
        if self.topic_limit.is_some_and(|limit| bytes > limit) {
            // The limit may have been raised since the start.
            self.topic_limit = read_topic_limit(&mut self.client, &self.topic).await;
        }
        let Some(limit) = self.topic_limit.filter(|limit| bytes > *limit) else { return Ok(()) };
        let message = format!("the record needs {bytes} bytes; topic {} has max.message.bytes={limit}", self.topic);
        Err(ClientError::Refused { code: ErrorCode::MessageTooLarge.code(), message: Some(message.into()) }.into())
    }

    fn partition_for(&self, record: &NewRecord) -> Result<usize> {
        if let Some(partition) = record.partition {
            return self.check_partition(partition);
        }
        let partitioner = self.delivery.partitioner.unwrap_or_default();
        let of_key = record.key.as_ref().and_then(|key| partitioner.partition(key, self.partitions.len()));
        Ok(of_key.unwrap_or(self.sticky))
    }

    /// Warns once if the default partitioner may have kept a tombstone from its key's records.
    fn warn_of_partitioner(&mut self, record: &LineRecord, partition: usize) {
        if let NewRecord { partition: None, key: Some(key), value: None, .. } = &record.content
            && self.delivery.partitioner.is_none()
            && !self.warned_of_partitioner
            && let Some(other) = Partitioner::Librdkafka.partition(key, self.partitions.len())
            && other != partition
        {
            self.warned_of_partitioner = true;
            say(format_args!(
                "warning: line {}: the tombstone goes to partition {partition}, as from Java, but librdkafka writes \
                 its key to partition {other}; choose with --partitioner",
                record.line
            ));
        }
    }

    /// Sends the queue of one partition.
    async fn drain(&mut self, partition: usize) -> Result<()> {
        let mut count = usize::MAX;
        while let Some(line) = self.partitions[partition].records.first().map(|record| record.line) {
            count = count.min(self.partitions[partition].records.len());
            match self.send(partition, count).await {
                Ok(()) => {}
                Err(error) if count > 1 && is_caused_by_records(&error) => count /= 2,
                Err(error) if error.is::<GaveUp>() => {
                    return Err(error.context(format!("the batch from line {line} may or may not be written")));
                }
                Err(error) => return Err(error.context(format!("line {line}"))),
            }
        }
        self.partitions[partition].records = Vec::new();
        self.partitions[partition].bytes = 0;
        if partition == self.sticky {
            self.sticky = (partition + 1) % self.partitions.len();
        }
        Ok(())
    }

    /// Sends the first `count` records of a queue as one batch, with retries, and dequeues them.
    async fn send(&mut self, partition: usize, count: usize) -> Result<()> {
        let Self { client, topic, delivery, id, partitions, acknowledged, .. } = self;
        let index = i32::try_from(partition)?;
        let queue = &partitions[partition];
        let mut batch = batch_of(&queue.records[..count]).compression(delivery.compression);
        if let Some(id) = id {
            batch = batch.producer(*id, 0, queue.sequence);
        }
        let batch = batch.build()?.into_bytes();
        let mut is_retry = false;
        let sent = client.patiently(async |client| {
            if std::mem::replace(&mut is_retry, true) {
                for (partition, leader) in client.leaders(topic).await.unwrap_or_default() {
                    if let Some(queue) = usize::try_from(partition).ok().and_then(|i| partitions.get_mut(i)) {
                        queue.leader = leader;
                    }
                }
            }
            let leader = client.cluster().address_of(partitions[partition].leader)?;
            let produced =
                client.cluster().connections().produce(leader, topic, index, batch.clone(), delivery.acks).await;
            produced.with_context(|| format!("topic {topic} partition {partition}"))
        });
        sent.await?;
        let queue = &mut partitions[partition];
        queue.records.drain(..count);
        // Sequences wrap from `i32::MAX` to 0.
        queue.sequence = queue.sequence.wrapping_add(i32::try_from(count)?) & i32::MAX;
        *acknowledged += count as u64;
        Ok(())
    }
}

/// Reads `max.message.bytes`. A failure is not fatal: without the limit, rejected batches are
/// halved until they fit.
async fn read_topic_limit(client: &mut KafkaClient, topic: &str) -> Option<usize> {
    client.topic_config(topic, "max.message.bytes").await.ok()??.parse().ok()
}

fn batch_of(records: &[LineRecord]) -> RecordBatchBuilder {
    let mut batch = RecordBatchBuilder::new();
    for LineRecord { timestamp, content, .. } in records {
        let headers: Vec<_> = content.headers.iter().map(|h| (h.key.as_str(), h.value.as_deref())).collect();
        batch.push(*timestamp, content.key.as_deref(), content.value.as_deref(), &headers);
    }
    batch
}

/// Whether the broker wrote nothing and may accept a part of the batch.
fn is_caused_by_records(error: &anyhow::Error) -> bool {
    use ErrorCode as E;
    let code = error.downcast_ref::<ClientError>().and_then(ClientError::kafka);
    matches!(code, Some(E::MessageTooLarge | E::RecordListTooLarge | E::InvalidRecord | E::InvalidTimestamp))
}
