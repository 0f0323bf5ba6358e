//! Counts the dead letters that await a *redrive*, which delivers them again.
//!
//! They are the offsets from the queue's redrive cursor to the end of its dead-letter topic. No
//! record is read, so the count includes those of other queues that share the topic.

use crate::rpc::{BacklogStart, LOOKUP_TIMEOUT, ReaderKind, ShareRouter};
use rookery_client::configs;
use rookery_client::share_groups::{CURSOR_PREFIX, DEAD_LETTER_TOPIC};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_replica::{Reader, ReaderProgress};
use tokio::time::timeout;

/// The name of a queue's dead-letter topic, which may not exist.
pub fn dead_letter_topic<'i>(image: &'i MetadataImage, group: &str) -> Option<&'i str> {
    let name = image.configs.of(&configs::of_group(group))?.get(DEAD_LETTER_TOPIC)?.trim();
    (!name.is_empty()).then_some(name)
}

impl ShareRouter {
    /// `None` if the queue has no dead-letter topic, or a leader or the cursor's coordinator does
    /// not respond. Checks no ACL.
    pub async fn pending_dead_letters(&self, image: &MetadataImage, group: &str) -> Option<i64> {
        let topic = image.topics.by_name(dead_letter_topic(image, group)?)?;
        // A backlog that starts beyond the end costs no read.
        let beyond_end = |partition| BacklogStart {
            partition: TopicIdPartition { topic_id: topic.id, partition },
            offset: i64::MAX,
        };
        let requested = topic.iter().map(|(partition, _)| (beyond_end(partition), None)).collect();
        let mut logs = Vec::new();
        for (start, sample) in self.measure_backlogs(ReaderKind::Queue, requested, LOOKUP_TIMEOUT).await {
            let sample = sample?;
            logs.push((start.partition, sample.log_start..sample.high_watermark));
        }
        if logs.iter().all(|(_, offsets)| offsets.is_empty()) {
            return Some(0);
        }
        let owner = Reader::Queue(format!("{CURSOR_PREFIX}{group}"));
        let cursors = timeout(LOOKUP_TIMEOUT, self.start_offsets(&owner)).await.ok()??;
        let pending = logs.into_iter().map(|(partition, offsets)| {
            (offsets.end - cursors.get(&partition).copied().unwrap_or(0).max(offsets.start)).max(0)
        });
        Some(pending.sum())
    }
}
