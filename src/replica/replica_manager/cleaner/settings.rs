//! Reads the cleaner's broker and topic configs from the metadata, so changes need no restart.

use crate::follower::throttle::UNLIMITED;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::record::FeatureLevel;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_storage::CleanerPolicy;
use std::sync::Arc;
use std::time::Duration;

const THREADS_MAX: usize = 16;
/// The shortest backoff, which keeps an idle cleaner from spinning.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The smallest key map, and the smallest step.
const BUFFER_MIN: usize = 4 << 10;
const STEP_BYTES_MAX: usize = 4 << 20;
/// The limit on the uncleaned head of `_schemas`. A registry reads the whole topic before it
/// serves, and needs none of its history.
const SCHEMAS_HEAD_BYTES: u64 = 1 << 20;

/// The `log.cleaner.*` configs, fitted to the cleaner's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CleanerSettings {
    /// Passes that may run at once; 0 if the cleaner is disabled.
    pub threads: usize,
    pub backoff: Duration,
    /// The key map of one pass.
    pub map_bytes: usize,
    /// What one step reads. It needs as much again for its output.
    pub step_bytes: usize,
    /// Replaces `step_bytes` while producers outpace the cleaner.
    pub outpaced_step_bytes: usize,
    /// Reads plus writes of all passes.
    pub bytes_per_second: u64,
}

pub(in crate::replica_manager) struct CleanerConfigs {
    pub topics: Arc<TopicConfigs>,
    pub broker: Arc<BrokerConfigs>,
}

impl CleanerConfigs {
    /// Reads the broker's configs. `memory_bytes` is the cleaner's part of `memory.budget`; 0
    /// disables it.
    pub(super) fn settings(&self, image: &MetadataImage, memory_bytes: usize) -> CleanerSettings {
        let number = |name| usize::try_from(self.broker.number(image, name)).unwrap_or(0);
        let threads = number("log.cleaner.threads").min(THREADS_MAX);
        let per_thread = |bytes: usize| bytes / threads.max(1);
        // Not divided among the threads, as it is in Kafka, because each step costs two syncs.
        let buffer = number("log.cleaner.io.buffer.size").min(per_thread(memory_bytes / 4));
        let step_bytes = buffer.clamp(BUFFER_MIN, STEP_BYTES_MAX);
        let outpaced_step_bytes = per_thread(memory_bytes / 8).clamp(step_bytes, STEP_BYTES_MAX);
        let map_bytes_max = per_thread(memory_bytes).saturating_sub(2 * outpaced_step_bytes);
        let rate = double(self.broker.text(image, "log.cleaner.io.max.bytes.per.second"));
        CleanerSettings {
            threads: if memory_bytes == 0 { 0 } else { threads },
            backoff: Duration::from_millis(number("log.cleaner.backoff.ms") as u64).max(BACKOFF_MIN),
            map_bytes: per_thread(number("log.cleaner.dedupe.buffer.size")).min(map_bytes_max).max(BUFFER_MIN),
            step_bytes,
            outpaced_step_bytes,
            bytes_per_second: if rate > 0.0 { (rate.ceil() as u64).min(UNLIMITED) } else { UNLIMITED },
        }
    }

    /// A topic's compaction configs, or `None` if it must not be cleaned. Coordinators trim their
    /// internal topics themselves.
    pub(super) fn policy(&self, image: &MetadataImage, topic_id: TopicId) -> Option<CleanerPolicy> {
        if image.cluster.history().is_recovering() {
            return None;
        }
        let topic = &image.topics.by_id(topic_id)?.name;
        if !image.features.is_finalized(FeatureLevel::METADATA_3) || !image.is_compacted(topic) || is_internal(topic) {
            return None;
        }
        let number = |name| self.topics.number(image, topic, name);
        let head_bytes_max = if **topic == *SCHEMAS_TOPIC { SCHEMAS_HEAD_BYTES } else { u64::MAX };
        Some(CleanerPolicy {
            min_dirty_ratio: double(self.topics.text(image, topic, "min.cleanable.dirty.ratio")),
            min_lag_ms: number("min.compaction.lag.ms"),
            max_lag_ms: number("max.compaction.lag.ms"),
            delete_retention_ms: number("delete.retention.ms"),
            segment_bytes: number("segment.bytes").unsigned_abs().min(head_bytes_max),
            segment_ms: number("segment.ms"),
            peer_clean_offset: 0,
            load_factor: double(self.broker.text(image, "log.cleaner.io.buffer.load.factor")).clamp(0.1, 0.95),
            batch_bytes_max: MESSAGE_BYTES_MAX as usize,
        })
    }
}

/// Parses a ratio. It needs no error, because configs are validated before they are stored.
fn double(text: &str) -> f64 {
    text.trim().parse().unwrap_or_default()
}
