//! Advances the log starts of many partitions together, for retention, DeleteRecords and followers.
//! Logs the large deletions of a leader.

use super::Partition;
use rookery_protocol::topics::is_internal;
use rookery_storage as storage;
pub(crate) use rookery_storage::partition_log::log_start::LogStartReads;
use rookery_storage::{PartitionLog, StorageError};
use std::sync::Arc;

/// The log starts in one group. Bounds the commit that a producer's records may wait for.
pub(crate) const GROUP_MAX: usize = 256;
/// A deletion is large from this size on disk.
const LARGE_BYTES: u64 = 1 << 30;
/// It is also large if it takes this many offsets and half of the partition.
const LARGE_OFFSETS: i64 = 1000;

impl Partition {
    /// Advances the log start for all replicas. **Blocks** (reads).
    pub(super) fn delete_before(
        &self,
        log: &Arc<PartitionLog>,
        offset: i64,
        reads: LogStartReads,
    ) -> Result<(), StorageError> {
        let before = log.offsets();
        let bytes = log.advance_log_start(offset, reads)?;
        self.context.note_deleted(bytes);
        let deleted = offset - before.log_start;
        let kept = before.log_end - offset;
        if bytes >= LARGE_BYTES || deleted >= LARGE_OFFSETS.max(kept) {
            let image = self.context.image.load();
            // Coordinators trim most of their logs routinely.
            if let Some(topic) = image.topics.by_id(self.id().topic_id).filter(|topic| !is_internal(&topic.name)) {
                tracing::info!(
                    topic = %topic.name,
                    partition = self.id().partition,
                    log_start = offset,
                    deleted,
                    kept,
                    bytes,
                    "large deletion by retention or DeleteRecords"
                );
            }
        }
        Ok(())
    }
}

/// For each group of `items`, calls `read` for all and then `write` for all, which share a commit.
/// The iterator may read too. **Blocks**, and the caller must hold no lock.
pub(crate) fn advance_in_groups<T, R>(
    items: impl IntoIterator<Item = T>,
    read: impl Fn(&T) -> Option<LogStartReads>,
    mut write: impl FnMut(T, LogStartReads) -> R,
) -> Vec<R> {
    let mut items = items.into_iter().map(|item| (read(&item).unwrap_or_default(), item)).fuse();
    let mut results = Vec::new();
    loop {
        let group: Vec<_> = items.by_ref().take(GROUP_MAX).collect();
        if group.is_empty() {
            return results;
        }
        storage::commit_on_this_thread(|| results.extend(group.into_iter().map(|(reads, item)| write(item, reads))));
    }
}
