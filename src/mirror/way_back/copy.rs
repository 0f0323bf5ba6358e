//! Produces local records back to a mirror's source (a *return*). Each transaction has one *chunk*
//! of records from each of many partitions, and their *checkpoints*, which store the progress.

use super::checkpoint::Checkpoint;
use super::chunk::{self, Chunk, ChunkLimits};
use super::producer::Producer;
use super::topic::TopicReturn;
use crate::comparison::Side;
use crate::error::MirrorError;
use crate::reader::Readers;
use rookery_protocol::batch::RecordBatch;
use rookery_raft::ids::{TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Their checkpoints must fit in one batch of the source's offsets topic.
const PARTITIONS_PER_TRANSACTION: usize = 200;
const TRANSACTION_BYTES_MAX: usize = 16 << 20;
const CHUNK_BYTES_MIN: usize = 1 << 20;
/// After this time, partitions get no further turn until the next round.
const TURNS_TIMEOUT: Duration = Duration::from_secs(2);
static NO_OFFSETS: BTreeSet<i64> = BTreeSet::new();

/// One partition's work in a round.
pub(super) struct PartitionCopy {
    pub topic: TopicId,
    pub partition: TopicPartition,
    pub checkpoint: Checkpoint,
    /// At least the checkpoint's position.
    pub limit: i64,
    /// `None` if the groups could not be read.
    pub group_offsets: Option<BTreeSet<i64>>,
    pub message_bytes: usize,
    pub tombstones: TombstoneAge,
}

/// How old a tombstone that was not returned can be, and how long the cleaner keeps one.
pub(super) struct TombstoneAge {
    /// At the start of the round.
    pub max_ms: i64,
    pub retention_ms: i64,
    pub source_retention_ms: Option<i64>,
}

impl PartitionCopy {
    fn advance(&mut self, to: i64, source_end: i64) {
        self.checkpoint.advance(to, source_end, self.group_offsets.as_ref().unwrap_or(&NO_OFFSETS));
    }
}

/// Copies the queued partitions, each for at least one turn. Returns the producer unless a
/// transaction has failed.
pub(super) async fn copy(
    readers: &Readers,
    mut producer: Producer,
    mut queue: VecDeque<PartitionCopy>,
    topics: &mut BTreeMap<TopicId, TopicReturn>,
) -> Option<Producer> {
    let started = Instant::now();
    while !queue.is_empty() {
        let is_large = true;
        let reservation = readers.reserve(is_large).await;
        let rate = readers.run.mirror()?.spec.throttle.and_then(|rate| usize::try_from(rate).ok());
        // Each batch is copied once, when it gets its sequence number.
        let budget = (reservation.spare_bytes() / 2).min(rate.unwrap_or(usize::MAX)).clamp(1, TRANSACTION_BYTES_MAX);
        let mut parts = read(readers, &mut queue, budget, topics).await;
        if parts.is_empty() {
            break;
        }
        let sizes: Vec<usize> =
            parts.iter().map(|(_, chunk)| chunk.batches.iter().map(|outgoing| outgoing.batch.size()).sum()).collect();
        let result = transact(&mut producer, &mut parts, topics).await;
        drop(reservation);
        for ((copy, chunk), size) in parts.into_iter().zip(&sizes) {
            let topic = topics.entry(copy.topic).or_default();
            if let Err(error) = &result {
                topic.fail(format!("cannot write to the source: {error}"));
                continue;
            }
            topic.committed(&copy.partition, *size, &chunk);
            if copy.checkpoint.position() < copy.limit && started.elapsed() < TURNS_TIMEOUT {
                queue.push_back(copy);
            }
        }
        result.ok()?;
        readers.throttle(sizes.iter().sum::<usize>()).await;
    }
    Some(producer)
}

async fn read(
    readers: &Readers,
    queue: &mut VecDeque<PartitionCopy>,
    mut budget: usize,
    topics: &mut BTreeMap<TopicId, TopicReturn>,
) -> Vec<(PartitionCopy, Chunk)> {
    let share = (budget / queue.len().max(1)).max(CHUNK_BYTES_MIN);
    let mut parts = Vec::new();
    while budget > 0 && parts.len() < PARTITIONS_PER_TRANSACTION {
        let Some(copy) = queue.pop_front() else { break };
        let limits = ChunkLimits {
            range: copy.checkpoint.position()..copy.limit,
            group_offsets: copy.group_offsets.as_ref().unwrap_or(&NO_OFFSETS),
            message_bytes: copy.message_bytes,
            bytes: share.min(budget),
        };
        let chunk =
            chunk::read(&readers.log(Side::Local, &copy.partition), &readers.run.ctx.decompressors, &limits).await;
        let topic = topics.entry(copy.topic).or_default();
        match chunk.and_then(|chunk| topic.check_tombstones(&copy, &chunk).map(|()| chunk)) {
            Ok(chunk) => {
                budget = budget.saturating_sub(chunk.bytes);
                parts.push((copy, chunk));
            }
            Err(error) => topic.fail(format!("{}: {error}", copy.partition)),
        }
    }
    parts
}

/// Produces the chunks and commits them, with their checkpoints, in one transaction.
async fn transact(
    producer: &mut Producer,
    parts: &mut [(PartitionCopy, Chunk)],
    topics: &mut BTreeMap<TopicId, TopicReturn>,
) -> Result<(), MirrorError> {
    let written: Vec<TopicPartition> = next_batches(parts).into_iter().map(|(partition, _)| partition).collect();
    producer.begin(&written).await?;
    while parts.iter().any(|(_, chunk)| !chunk.batches.is_empty()) {
        let produced = producer.produce(next_batches(parts)).await?;
        for (copy, chunk) in parts.iter_mut() {
            let Some(outgoing) = chunk.batches.pop_front() else { continue };
            if let Some(error) = produced.refused.get(&copy.partition) {
                let position = copy.checkpoint.position();
                topics.entry(copy.topic).or_default().fail(format!(
                    "the source refuses a record of {} at offsets {position} to {}: {error}",
                    copy.partition,
                    outgoing.local_end - 1
                ));
                chunk.batches.clear();
                chunk.end = position;
                copy.limit = position;
                continue;
            }
            let base_offset =
                produced.offsets.get(&copy.partition).filter(|base| **base >= copy.checkpoint.source_position());
            let Some(base_offset) = base_offset else {
                let message = format!("{} was truncated on the source, and has lost returned records", copy.partition);
                // Also a warning, since the error ends once aborted retries fill the lost offsets.
                topics.entry(copy.topic).or_default().warn(&copy.partition.topic, message.clone());
                return Err(MirrorError::Invalid(message));
            };
            let source_end = base_offset.saturating_add(outgoing.batch.header().records_count.into());
            copy.advance(outgoing.local_end, source_end);
        }
    }
    let mut checkpoints = BTreeMap::new();
    for (copy, chunk) in parts {
        copy.advance(chunk.end, copy.checkpoint.source_position());
        copy.checkpoint.prune(copy.group_offsets.as_ref());
        checkpoints.insert(copy.partition.clone(), copy.checkpoint.clone());
    }
    producer.commit(&checkpoints).await
}

fn next_batches(parts: &[(PartitionCopy, Chunk)]) -> Vec<(TopicPartition, RecordBatch)> {
    let next = parts.iter().filter_map(|(copy, chunk)| Some((&copy.partition, chunk.batches.front()?)));
    next.map(|(partition, outgoing)| (partition.clone(), outgoing.batch.clone())).collect()
}
