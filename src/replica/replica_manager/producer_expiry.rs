//! Forgets transactional producers before `producer.id.expiration.ms`, when memory is short.
//!
//! Leaders and followers do the same. [`STEPS`] run in order. Each takes the longest idle producers
//! of the heaviest topics first, and stops as soon as usage is low enough.
//!
//! # Invariants
//!
//! 1. Only a producer whose last write is a committed marker is forgotten. Any other may retry, and
//!    some clients do so without a time limit.
//! 2. A forgotten transactional producer stays fenced: its next batch opens a transaction, which
//!    its coordinator must verify (`storage::verification`). The metadata fences the markers of
//!    a deposed coordinator. That needs `metadata.version` 7, so none is forgotten before it.

use rookery_base::state_budget::StateUsage;
use rookery_raft::ids::TopicId;
use rookery_storage::{LogDirectory, PartitionLog};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The shortest idle time. Nothing is retried after the marker. The wait is for requests that are
/// still in transit.
const IDLE_MS_MIN: i64 = 60_000;
/// The usage to get down to, below that at which the health check stops warning.
const TARGET_PERCENT: usize = 70;
const CRITICAL_PERCENT: usize = 90;

struct Step {
    /// Applies while usage exceeds this part of the limit.
    above_percent: usize,
    /// Spares the topics that hold less than this part of what the heaviest holds.
    topic_percent_min: usize,
}

const STEPS: [Step; 2] = [
    Step { above_percent: TARGET_PERCENT, topic_percent_min: 50 },
    // Keeps a transactional application running beside a heavier one that can free nothing.
    Step { above_percent: CRITICAL_PERCENT, topic_percent_min: 2 },
];

pub(crate) fn usage(directories: &[impl Borrow<LogDirectory>]) -> StateUsage {
    let parts = directories.iter().map(|directory| directory.borrow().producer_usage());
    parts
        .fold(StateUsage::default(), |sum, part| StateUsage::new(sum.bytes + part.bytes, sum.entries + part.entries, 0))
}

pub(crate) fn bytes_by_topic(directories: &[impl Borrow<LogDirectory>]) -> BTreeMap<TopicId, usize> {
    let mut topics = BTreeMap::new();
    for (topic_id, bytes) in directories.iter().flat_map(|directory| directory.borrow().producer_bytes_by_topic()) {
        *topics.entry(topic_id).or_default() += bytes;
    }
    topics
}

/// Whether [`shrink`] may have something to do.
pub(crate) fn is_short_of_memory(directories: &[impl Borrow<LogDirectory>], limit: usize) -> bool {
    exceeds(directories, limit, TARGET_PERCENT)
}

fn exceeds(directories: &[impl Borrow<LogDirectory>], limit: usize, percent: usize) -> bool {
    usage(directories).bytes > limit / 100 * percent
}

/// Runs the steps against a `limit` in bytes. **Blocks.**
pub(crate) fn shrink(directories: &[impl Borrow<LogDirectory>], limit: usize, now_ms: i64, is_finalized: bool) {
    if !is_finalized {
        return;
    }
    for step in &STEPS {
        let is_needed = || exceeds(directories, limit, step.above_percent);
        if !is_needed() {
            continue;
        }
        let topics = bytes_by_topic(directories);
        let bytes_min = topics.values().max().map_or(0, |heaviest| heaviest / 100 * step.topic_percent_min);
        let mut logs: Vec<_> = directories.iter().flat_map(|directory| directory.borrow().logs()).collect();
        logs.retain(|log| topics.get(&log.topic_id_partition().topic_id).is_some_and(|bytes| *bytes >= bytes_min));
        while is_needed() {
            let mut longest_ms = 0;
            logs.retain(|log| {
                let idle_ms = log.longest_ended_producer_idle_ms(now_ms).unwrap_or(0);
                longest_ms = idle_ms.max(longest_ms);
                idle_ms >= IDLE_MS_MIN
            });
            if logs.is_empty() {
                break;
            }
            // Each round expires the producers within a sixteenth of the longest idle time.
            let idle_ms = (longest_ms - longest_ms / 16).max(IDLE_MS_MIN);
            for log in logs.iter().take_while(|_| is_needed()) {
                let expired = log.expire_ended_producers(now_ms, idle_ms);
                metrics::counter!("rookery_replica_producer_ids_evicted_total").increment(expired as u64);
                checkpoint(log);
            }
        }
    }
}

/// Stores what expiry has changed. Periodic checkpoints skip idle logs.
pub(super) fn checkpoint(log: &Arc<PartitionLog>) {
    if let Err(error) = log.checkpoint_producers() {
        tracing::debug!(partition = %log.topic_id_partition(), %error, "failed to store a producer snapshot");
    }
}
