//! The size limit of a group's record, which holds all its subscriptions and assignments.
//!
//! The limit follows `max.message.bytes` of `__consumer_offsets` while the broker runs.
//!
//! # Invariants
//! - The limit applies to new records only. A stored record loads and is rewritten at any size.
//! - A record within the limit fits into a batch that can be stored and replicated.
//! - The limit is never below [`GroupConfig::group_record_bytes_max`], so a small
//!   `message.max.bytes` that is meant for producers does not stop groups.

use super::config::GroupConfig;
use super::records::group_key_bytes;
use rookery_protocol::batch::HEADER_BYTES;
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The largest batch that the log stores and followers copy.
const BATCH_BYTES_MAX: usize = MESSAGE_BYTES_MAX as usize;
/// An upper bound on the lengths, deltas and attributes of one record in a batch.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// The topic's `max.message.bytes`, shared by all its partitions on a broker.
#[derive(Debug, Clone, Default)]
pub(super) struct RecordLimit(Arc<AtomicUsize>);

impl RecordLimit {
    pub fn set_max_message_bytes(&self, bytes: usize) {
        self.0.store(bytes.min(BATCH_BYTES_MAX), Ordering::Relaxed);
    }

    /// The largest value that the record of `group_id` may have.
    pub fn value_bytes(&self, config: &GroupConfig, group_id: &str) -> usize {
        let overhead = HEADER_BYTES + RECORD_OVERHEAD_BYTES + group_key_bytes(group_id);
        self.0.load(Ordering::Relaxed).saturating_sub(overhead).max(config.group_record_bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CoordinatorRecord, encode_batch};

    #[test]
    fn the_limit_follows_the_topic_between_the_default_and_the_largest_batch() {
        let config = GroupConfig::default();
        let limit = RecordLimit::default();
        let at = |bytes| {
            limit.set_max_message_bytes(bytes);
            limit.value_bytes(&config, "g")
        };
        assert_eq!(at(100), config.group_record_bytes_max);
        assert!(at(usize::MAX) < BATCH_BYTES_MAX);
        let largest =
            CoordinatorRecord { key: vec![0; group_key_bytes("g")].into(), value: Some(vec![0; at(3_000_000)].into()) };
        assert!((2_999_900..=3_000_000).contains(&encode_batch([&largest], 0).len()));
    }
}
