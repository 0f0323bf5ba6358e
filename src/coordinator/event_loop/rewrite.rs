//! One step of latest-key rewriting, which replaces compaction: it appends the newest record of
//! each key in a prefix of the log again, so that the prefix can be deleted.
//! [`LiveKeys`](crate::LiveKeys) has the rules.

use super::{EventLoop, UnwrittenRecord};
use crate::CoordinatorShard;
use crate::batch::LogBatch;

/// The result of [`EventLoop::rewrite`] for a prefix of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RewriteOutcome {
    /// Copies of its live records were emitted. [`EventLoop::log_start_due`] reports when the log
    /// start may move.
    Emitted,
    /// Its first batch must stay: a transaction is open, or the batch is of an unknown kind.
    Stuck,
}

impl<S: CoordinatorShard> EventLoop<S> {
    /// Whether the log should be rewritten from its start, `log_start`. False while another rewrite
    /// is in progress.
    pub fn needs_rewriting(&self, log_start: i64) -> bool {
        self.rewriting.is_none()
            && self.uncommitted_bytes <= self.limits.rewrite.bytes_per_step
            && self.live.needs_rewriting(log_start, self.end_offset, &self.limits.rewrite)
    }

    /// Emits copies of the live records in `batches`, which must be the first batches of the log.
    pub(crate) fn rewrite(&mut self, batches: Vec<LogBatch>) -> RewriteOutcome {
        let mut new_log_start = None;
        for batch in batches {
            // The log can hold a batch whose append is not reported yet. Its records have no
            // offsets in `live`, so they would be mistaken for dead ones.
            if batch.last_offset >= self.end_offset || !self.live.may_rewrite(&batch) {
                break;
            }
            self.live.retire(&batch);
            new_log_start = Some(batch.last_offset + 1);
            for (offset, record) in batch.records {
                if self.live.is_live(&record.key, offset) {
                    self.emit(UnwrittenRecord { record, change: None, may_split: true });
                }
            }
        }
        self.resize_reservation();
        let Some(new_log_start) = new_log_start else { return RewriteOutcome::Stuck };
        self.rewriting = Some((new_log_start, self.next_sequence));
        RewriteOutcome::Emitted
    }

    /// The new log start offset, once all records that replace those below it are committed. Each
    /// offset is returned only once.
    pub fn log_start_due(&mut self) -> Option<i64> {
        let (new_log_start, sequence) = self.rewriting?;
        // Evidence: the copies of all live records below `new_log_start` are committed.
        if self.committed_sequence < sequence {
            return None;
        }
        self.rewriting = None;
        Some(new_log_start)
    }
}
