//! Continues a log from remote storage: at a checkpoint, or by downloading a compacted log.
//!
//! A *checkpoint* has the leader epochs, producers and compaction state at the end of a remote
//! segment. A log's *basis* is the offset below which records may have caused the removal of
//! others.
//!
//! No step stores its progress. After a crash, the log itself shows what is left to do:
//!
//! | the log | next step |
//! |---|---|
//! | lacks the last remote record's offset and epoch | `restart_at`, or `begin_download` |
//! | has an open transaction below the remote end | on a leader, `append_recorded_markers` |
//!
//! # Invariants
//!
//! 1. A restart installs both starts, the epochs, the producers and the compaction state in one
//!    write. So an unfinished download has its basis, like a follower's unfinished copy.
//! 2. A transaction that began below the remote end has the outcome that remote storage records.

use super::{LogState, PartitionLog};
use crate::{AppendError, LogCheckpoint, OffsetAndEpoch, StorageError};
use rookery_protocol::batch::TransactionMarker;
use rookery_raft::ids::LeaderEpoch;
use std::ops::Range;
use std::sync::Arc;

impl LogState {
    /// Whether a transaction that began below `remote_end` needs a marker from this cluster. A
    /// mirror gets its markers from the source, at the source's offsets.
    fn lacks_markers(&self, remote_end: i64) -> bool {
        !self.mirror.is_mirrored() && self.producers.open_below(remote_end).next().is_some()
    }
}

impl PartitionLog {
    /// Empties the log, and continues it at the checkpoint's end, which becomes the local start. A
    /// higher `log_start` overrides the checkpoint. Refused unless the log ends at `expected`.
    /// Await [`when_written`](Self::when_written) before the new end counts as replicated.
    /// **Blocks** while another removal reads.
    pub fn restart_at(
        self: &Arc<Self>,
        log_start: i64,
        checkpoint: &LogCheckpoint,
        expected: OffsetAndEpoch,
    ) -> Result<(), StorageError> {
        if log_start > checkpoint.end_offset {
            return self.truncate_fully_and_start_at(log_start, expected);
        }
        self.replace_with(log_start.max(0), checkpoint.clone(), expected)
    }

    /// Like [`restart_at`](Self::restart_at), but the log continues at `log_start`, to take the
    /// remote batches up to the checkpoint `last`.
    pub fn begin_download(
        self: &Arc<Self>,
        log_start: i64,
        last: &LogCheckpoint,
        expected: OffsetAndEpoch,
    ) -> Result<(), StorageError> {
        if log_start >= last.end_offset {
            return self.restart_at(log_start, last, expected);
        }
        let start = LogCheckpoint { end_offset: log_start.max(0), compaction: last.compaction, ..Default::default() };
        self.replace_with(start.end_offset, start, expected)
    }

    /// Whether a leader must call [`append_recorded_markers`](Self::append_recorded_markers). The
    /// coordinator never sends these markers again. Applies only while remote storage has a batch:
    /// a deletion may pass a transaction that is still undecided.
    pub fn lacks_markers(&self, remote_end: i64) -> bool {
        self.state.lock().lacks_markers(remote_end)
    }

    /// Queues a marker for each open transaction that began below the checkpoint's end. One that
    /// the checkpoint does not know has no remote records, and aborts. So does one with a batch
    /// after offsets that a salvage has `lost`, because that may belong to a later transaction.
    pub fn append_recorded_markers(
        self: &Arc<Self>,
        checkpoint: &LogCheckpoint,
        lost: &[Range<i64>],
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), AppendError> {
        let state = self.state.lock();
        state.check_online()?;
        if !state.lacks_markers(checkpoint.end_offset) {
            return Ok(());
        }
        if let Some(last) = state.epochs.latest().filter(|last| last.epoch > leader_epoch) {
            return Err(AppendError::StaleLeaderEpoch { epoch: leader_epoch, last: last.epoch });
        }
        let producers = &state.producers;
        let marker_of = |id: i64| {
            // A mirrored producer has no last offset. Its epoch would fence a local producer.
            let local = producers.producers().get(&id).filter(|_| producers.last_offset_of(id).is_some());
            let epoch = local.map_or(0, |entry| entry.epoch);
            let hides_end =
                |lost: &Range<i64>| lost.end > checkpoint.end_offset && Some(lost.start) < producers.last_offset_of(id);
            let is_committed = checkpoint.committed.contains(&id) && !lost.iter().any(hides_end);
            TransactionMarker::new(id, epoch, producers.coordinator_epoch(id).max(0), is_committed)
        };
        let markers = producers.open_below(checkpoint.end_offset).map(marker_of).collect();
        Ok(self.queue_markers(state, markers, leader_epoch, now_ms)?)
    }
}
