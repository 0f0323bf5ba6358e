//! The idempotent producer of `rookery produce`.
//!
//! Records are numbered from 1, like the lines that they come from. Each stays in its partition's
//! queue until it is acknowledged, so after a failure the queues show which lines are missing. A
//! batch that the broker rejects for its size or content is halved until one line is at fault.

use super::client::{KafkaClient, check};
use super::tries::GaveUp;
use crate::client::{ClientError, now_ms, partition_of_key};
use anyhow::{Context, Result};
use bytes::Bytes;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatchBuilder};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::InitProducerIdRequest;
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The size of a full batch, unless the topic's limit is lower.
const BATCH_BYTES: usize = 256 << 10;
/// How long a record waits for its batch to fill.
const LINGER: Duration = Duration::from_millis(20);
/// Upper bound of a record's framing: attributes, header count, one varlong and four varints.
const RECORD_OVERHEAD: usize = 32;

/// Writes to one topic with `acks=all`, one request at a time.
pub struct Producer {
    client: KafkaClient,
    topic: String,
    id: i64,
    topic_limit: Option<usize>,
    partitions: Vec<PartitionQueue>,
    /// The partition that currently receives records without a key.
    sticky: usize,
    /// When the queued records must be sent.
    due: Option<Instant>,
    next_line: u64,
    acknowledged: u64,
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
    timestamp: i64,
    key: Option<Bytes>,
    value: Bytes,
}

/// A new one, with epoch 0.
pub async fn producer_id(client: &mut KafkaClient) -> Result<i64> {
    let request =
        InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: 60_000, ..Default::default() };
    let response = client.ask_any(&request).await?;
    check(response.error_code, None).context("a producer id")?;
    Ok(response.producer_id)
}

impl Producer {
    /// Waits until every partition of the topic has a leader.
    pub async fn start(mut client: KafkaClient, topic: String) -> Result<Self> {
        let mut found = client.patiently(async |client| client.topic_with_leaders(&topic).await).await?.partitions;
        found.sort_unstable_by_key(|partition| partition.partition_index);
        let partitions = found.iter().map(|p| PartitionQueue { leader: p.leader_id, ..Default::default() }).collect();
        let id = client.patiently(producer_id).await?;
        let topic_limit = read_topic_limit(&mut client, &topic).await;
        // Many short runs spread over all partitions.
        let sticky = rand::random_range(0..found.len().max(1));
        Ok(Self { client, topic, id, topic_limit, partitions, sticky, due: None, next_line: 1, acknowledged: 0 })
    }

    /// The topic's `max.message.bytes`, if the broker reports it.
    pub fn topic_limit(&self) -> Option<usize> {
        self.topic_limit
    }

    /// The line number of the next record.
    pub fn next_line(&self) -> u64 {
        self.next_line
    }

    /// The number of records that every in-sync replica has.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// All lines before this one are acknowledged.
    pub fn first_unacknowledged_line(&self) -> u64 {
        let queued = self.partitions.iter().filter_map(|queue| queue.records.first());
        queued.map(|record| record.line).min().unwrap_or(self.next_line)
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
    pub async fn push(&mut self, key: Option<Bytes>, value: Bytes) -> Result<()> {
        let bytes = RECORD_OVERHEAD + key.as_ref().map_or(0, Bytes::len) + value.len();
        let record = LineRecord { line: self.next_line, timestamp: now_ms(), key, value };
        let capacity = self.topic_limit.unwrap_or(BATCH_BYTES).min(BATCH_BYTES).saturating_sub(HEADER_BYTES);
        if bytes > capacity {
            self.flush().await?;
            self.check_size(&record).await.with_context(|| format!("line {}", record.line))?;
        }
        let mut partition = self.partition_for(&record);
        while !self.partitions[partition].records.is_empty() && self.partitions[partition].bytes + bytes > capacity {
            self.drain(partition).await?;
            partition = self.partition_for(&record);
        }
        self.partitions[partition].records.push(record);
        self.partitions[partition].bytes += bytes;
        self.due.get_or_insert_with(|| Instant::now() + LINGER);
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

    async fn check_size(&mut self, record: &LineRecord) -> Result<(), ClientError> {
        let bytes = batch_of(std::slice::from_ref(record)).plain_size();
        if self.topic_limit.is_some_and(|limit| bytes > limit) {
            // The limit may have been raised since the start.
            self.topic_limit = read_topic_limit(&mut self.client, &self.topic).await;
        }
        let Some(limit) = self.topic_limit.filter(|limit| bytes > *limit) else { return Ok(()) };
        let message = format!("the record needs {bytes} bytes; topic {} has max.message.bytes={limit}", self.topic);
        Err(ClientError::Refused { code: ErrorCode::MessageTooLarge.code(), message: Some(message.into()) })
    }

    /// Records with one key stay in one partition, whichever client wrote them.
    fn partition_for(&self, record: &LineRecord) -> usize {
        let count = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        record.key.as_ref().map_or(self.sticky, |key| partition_of_key(key, count) as usize)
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
        let Self { client, topic, id, partitions, acknowledged, .. } = self;
        let index = i32::try_from(partition)?;
        let queue = &partitions[partition];
        let batch = batch_of(&queue.records[..count]).producer(*id, 0, queue.sequence).build()?.into_bytes();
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
            let produced = client.cluster().connections().produce(leader, topic, index, batch.clone()).await;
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

/// A failure is not fatal: without the limit, rejected batches are halved until they fit.
async fn read_topic_limit(client: &mut KafkaClient, topic: &str) -> Option<usize> {
    client.topic_config(topic, "max.message.bytes").await.ok()??.parse().ok()
}

fn batch_of(records: &[LineRecord]) -> RecordBatchBuilder {
    let mut batch = RecordBatchBuilder::new();
    for record in records {
        batch.push(record.timestamp, record.key.as_deref(), Some(&record.value), &[]);
    }
    batch
}

/// Whether the broker wrote nothing and may accept a part of the batch.
fn is_caused_by_records(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref::<ClientError>().and_then(ClientError::kafka);
    matches!(code, Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidRecord))
}
