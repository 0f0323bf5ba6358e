//! Shortens a range from remote storage whose later batches were abandoned when the cluster was
//! rolled back to older metadata. The old and the new history share only the range's prefix.
//!
//! Invariant: the new end was uploaded before the histories parted. So a transaction that is open
//! there was already decided, and has the same outcome in both.

use super::PartitionLog;
use super::rebuild::replay_batch;
use crate::batch_header::header_of;
use crate::{ExportedRange, LogCheckpoint, StorageError};
use std::collections::BTreeSet;

impl PartitionLog {
    /// The part of `range` below `end`, where one of its batches ends. `previous` has the leader
    /// epochs and producers at the start of `range`. This log need not have the batches. **Blocks**
    /// (replays them).
    pub fn export_prefix(
        &self,
        range: ExportedRange,
        end: i64,
        previous: Option<LogCheckpoint>,
    ) -> Result<ExportedRange, StorageError> {
        let ExportedRange { offsets, batches: all, mut aborted, checkpoint: later } = range;
        let mirror = self.state.lock().mirror.clone();
        let mut producers = previous.map(|previous| previous.producers).unwrap_or_default();
        let mut batches = Vec::new();
        for batch in all {
            let header = header_of(&batch)?;
            if header.last_offset() >= end {
                break;
            }
            replay_batch(&mirror, &mut producers, &header, Some(&batch[..]), header.max_timestamp.max(0));
            batches.push(batch);
        }
        producers.forget_replicated(end);
        producers.take_unchanged_since(end, &later.producers);
        aborted.retain(|entry| entry.first_offset < end);
        let mut committed: BTreeSet<i64> = producers.open_below(end).collect();
        for entry in aborted.iter().filter(|entry| entry.marker_offset >= end) {
            committed.remove(&entry.producer_id);
        }
        let mut epochs = later.epochs;
        epochs.truncate_from_end(end);
        let checkpoint = LogCheckpoint { end_offset: end, epochs, compaction: later.compaction, committed, producers };
        Ok(ExportedRange { offsets: offsets.start..end, batches, aborted, checkpoint })
    }
}
