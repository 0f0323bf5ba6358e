//! Frees the state of idle producers before `producer.id.expiration.ms`, when memory is short.
//!
//! Leaders and followers do the same. [`STEPS`] run in order, from the most harmless. Each takes
//! the longest idle producers of the heaviest topics first, and stops as soon as usage is low
//! enough.
//!
//! # Invariants
//!
//! 1. A producer with an open transaction, or with a write that is not committed, loses nothing.
//! 2. A forgotten transactional producer stays fenced: its next batch opens a transaction, which
//!    its coordinator must verify (`storage::verification`). The metadata fences the markers of
//!    a deposed coordinator. That needs `metadata.version` 7, so none is forgotten before it.
//! 3. An idempotent producer is forgotten only above the usage from which health warns.

use rookery_base::state_budget::StateUsage;
use rookery_raft::ids::TopicId;
use rookery_storage::producer_state::ProducerClass;
use rookery_storage::{LogDirectory, PartitionLog};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

const MINUTE_MS: i64 = 60_000;
/// Below the usage at which health stops warning.
const COMFORTABLE_PERCENT: usize = 70;
const CRITICAL_PERCENT: usize = 90;

struct Step {
    /// Applies while usage exceeds this part of the limit.
    above_percent: usize,
    class: ProducerClass,
    idle_ms_min: i64,
    /// Spares the topics that hold less than this part of what the heaviest holds.
    topic_percent_min: usize,
}

const STEPS: [Step; 4] = [
    // Clients retry for 2 to 5 minutes by default (`delivery.timeout.ms`).
    Step {
        above_percent: COMFORTABLE_PERCENT,
        class: ProducerClass::SeveralBatches,
        idle_ms_min: 15 * MINUTE_MS,
        topic_percent_min: 0,
    },
    // Nothing is retried after the marker. The wait is for requests that are still in transit.
    Step {
        above_percent: COMFORTABLE_PERCENT,
        class: ProducerClass::EndedTransaction,
        idle_ms_min: MINUTE_MS,
        topic_percent_min: 50,
    },
    Step {
        above_percent: CRITICAL_PERCENT,
        class: ProducerClass::OneBatch,
        idle_ms_min: 60 * MINUTE_MS,
        topic_percent_min: 50,
    },
    // Keeps a transactional application running beside a heavier one that can free nothing.
    Step {
        above_percent: CRITICAL_PERCENT,
        class: ProducerClass::EndedTransaction,
        idle_ms_min: MINUTE_MS,
        topic_percent_min: 2,
    },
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
    exceeds(directories, limit, COMFORTABLE_PERCENT)
}

fn exceeds(directories: &[impl Borrow<LogDirectory>], limit: usize, percent: usize) -> bool {
    usage(directories).bytes > limit / 100 * percent
}

/// Runs the steps against a `limit` in bytes. **Blocks.**
pub(crate) fn shrink(directories: &[impl Borrow<LogDirectory>], limit: usize, now_ms: i64, is_finalized: bool) {
    for step in &STEPS {
        let is_needed = || exceeds(directories, limit, step.above_percent);
        if !is_needed() || (step.class == ProducerClass::EndedTransaction && !is_finalized) {
            continue;
        }
        let topics = bytes_by_topic(directories);
        let bytes_min = topics.values().max().map_or(0, |heaviest| heaviest / 100 * step.topic_percent_min);
        let mut logs: Vec<_> = directories.iter().flat_map(|directory| directory.borrow().logs()).collect();
        logs.retain(|log| topics.get(&log.topic_id_partition().topic_id).is_some_and(|bytes| *bytes >= bytes_min));
        while is_needed() {
            let mut longest_ms = 0;
            logs.retain(|log| {
                let idle_ms = log.longest_producer_idle_ms(step.class, now_ms).unwrap_or(0);
                longest_ms = idle_ms.max(longest_ms);
                idle_ms >= step.idle_ms_min
            });
            if logs.is_empty() {
                break;
            }
            let idle_ms = (longest_ms - longest_ms / 16).max(step.idle_ms_min);
            for log in logs.iter().take_while(|_| is_needed()) {
                let shrunk = log.shrink_producers(step.class, now_ms, idle_ms);
                if step.class != ProducerClass::SeveralBatches {
                    metrics::counter!("rookery_replica_producer_ids_evicted_total").increment(shrunk as u64);
                }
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
