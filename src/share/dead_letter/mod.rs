//! Writes dead letters (KIP-1191): records that a share group rejected or could not process.
//!
//! The leader of the source partition checks the topic (`topic.rs`), copies the records from its
//! log (`copy.rs`), adds their [`Origin`] as headers, and sends them to the leader of the
//! dead-letter partition, whose index is the source's modulo the partition count.
//!
//! # Invariants
//!
//! 1. A dead letter counts as written only after `acks=all`. A retry can write it twice.
//! 2. A problem with the topic is an error, so the caller keeps the record. Kafka drops it.
//! 3. A record that no retry could copy, because it is deleted or too large, becomes a reference:
//!    headers only, one of which gives the reason. So it does not hold up the others.
//! 4. A dead letter is written only while the principal that configured it may read the source
//!    and write the dead-letter topic. If none is known, that topic's readers must be able to
//!    read the source.

mod copy;
mod origin;
mod pending;
mod topic;

pub use origin::Origin;
pub use pending::dead_letter_topic;

use super::rpc::{Blob, Call, LocalBroker, RpcError, ShareRouter, Target, Traffic, kind};
use copy::Copier;
use rookery_protocol::batch::{ProduceRules, RecordBatch};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;
use rookery_replica::{AppendRequest, RequiredAcks};
use rookery_storage::AppendOrigin;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use topic::DeadLetterTopic;

/// Covers a failover of the dead-letter partition.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// One write ends with the dead letter that reaches this size.
const WRITE_BYTES: usize = 1 << 20;

/// The records of one share-partition that wait for the dead-letter topic.
#[derive(Debug, Clone)]
pub struct DeadLetters {
    pub group: Arc<str>,
    /// A partition that this broker leads.
    pub source: TopicIdPartition,
    pub topic: Arc<str>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copy_record: bool,
    /// By ascending offset.
    pub records: Vec<DeadLetter>,
}

#[derive(Debug, Clone)]
pub struct DeadLetter {
    pub offset: i64,
    pub delivery_count: i16,
    pub cause: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AppendDeadLetters {
    partition: TopicIdPartition,
    batches: Vec<Blob>,
}

impl ShareRouter {
    /// Writes a prefix of the records, at least one, and returns its length. An error's message
    /// names the topic and the remedy.
    pub async fn write_dead_letters(&self, letters: DeadLetters) -> Result<usize, RpcError> {
        let topic = letters.topic.clone();
        self.copy_and_append(letters)
            .await
            .map_err(|error| RpcError::new(error.code, format!("`{topic:.249}`: {error}")))
    }

    async fn copy_and_append(&self, letters: DeadLetters) -> Result<usize, RpcError> {
        let local = self.local()?;
        let source = local.replicas.partition(letters.source).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let source_topic =
            local.broker.image().topics.by_id(letters.source.topic_id).ok_or(ErrorCode::UnknownTopicId)?.name.clone();
        local.authorize_dead_letters(&letters, &source_topic).await?;
        let topic = DeadLetterTopic::prepare(&local.broker, &letters.topic, &source_topic).await?;
        let partition = topic.partition_for(letters.source.partition);
        // Fills the cache, because the copier must not wait for the bucket with a thread or memory.
        if let Some(first) = letters.records.first().filter(|_| letters.copy_record) {
            source.read_remote(first.offset, 0).await?;
        }

        // A third, so that copying never takes all decompression threads from producers.
        let mut memory = self.dead_letter_memory.take(self.dead_letter_memory.total() / 3).await;
        let write_bytes = WRITE_BYTES.min(memory.bytes());
        let copier = Copier { letters, source_topic, topic, write_bytes, now_ms: self.clock.wall_ms() };
        let batches = copier.run(source, local.replicas.decompressors()).await?;
        memory.keep(batches.iter().map(|batch| 2 * batch.0.len()).sum());

        let call = AppendDeadLetters { partition, batches };
        self.call(Target::Leader(partition), &call, CALL_TIMEOUT).await?;
        Ok(call.batches.len())
    }
}

impl Call for AppendDeadLetters {
    const KIND: u16 = kind::APPEND_DEAD_LETTERS;
    const TRAFFIC: Traffic = Traffic::DeadLetters;
    const BYTES_MAX: usize = MESSAGE_BYTES_MAX as usize + 2 * WRITE_BYTES;
    type Response = ();

    async fn serve(self, local: &LocalBroker) -> Result<(), RpcError> {
        let topic_id = self.partition.topic_id;
        let image = local.broker.image();
        let topic = image.topics.by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let topic = DeadLetterTopic::check(&local.broker.config.topic_configs, &image, topic)?;
        let partition = local.replicas.partition(self.partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        if let Some(refusal) = partition.write_refusal() {
            return Err(RpcError::new(refusal.code, refusal.message));
        }
        // The sender has applied `max.message.bytes`. If this broker's default were lower, it would
        // refuse the same record for ever.
        let rules = ProduceRules { batch_bytes_max: MESSAGE_BYTES_MAX as usize, ..Default::default() };
        let batches = self.batches.into_iter().map(|batch| RecordBatch::from_produce(batch.0, &rules));
        let (_, leader_epoch) = partition.role();
        let request = AppendRequest {
            acks: RequiredAcks::All,
            timestamp_type: topic.timestamp_type,
            origin: AppendOrigin::Client,
            // Within one epoch, the acknowledgement of the last batch covers all of them.
            leader_epoch,
        };
        let mut last = None;
        for batch in batches.collect::<Result<Vec<_>, _>>()? {
            let header = *batch.header();
            last = Some(partition.append_as_leader(batch.into_bytes(), request)?);
            local.replicas.traffic().received(topic_id, &header);
        }
        // Evidence: the source records are finished only after this `acks=all`. That deletes none
        // of them, so a topic with fewer replicas than the source is accepted.
        if let Some(append) = last {
            append.acknowledged().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
