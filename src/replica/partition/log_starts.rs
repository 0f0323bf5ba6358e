//! Advances the log starts of many partitions together, for retention, DeleteRecords and followers.

use rookery_storage as storage;
pub(crate) use rookery_storage::partition_log::log_start::LogStartReads;

/// The log starts in one group. Bounds the commit that a producer's records may wait for.
pub(crate) const GROUP_MAX: usize = 256;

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
