//! One step of latest-key rewriting. [`LiveKeys`](crate::LiveKeys) has the rules.

use super::{EventLoop, Unwritten};
use crate::batch::LogBatch;
use crate::{CoordinatorShard, DecodedBatch};

/// What became of a stretch that was given to [`EventLoop::rewrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rewriting {
    /// Its live records are emitted; [`EventLoop::log_start_due`] will say when the log start may move.
    Emitted,
    /// Its first batch must stay: a transaction is open, or the batch is of an unknown kind.
    Stuck,
}

impl<S: CoordinatorShard> EventLoop<S> {
    /// Whether the log, which starts at `log_start`, should be rewritten from there; one stretch at a time.
    pub fn wants_rewriting(&self, log_start: i64) -> bool {
        self.rewriting.is_none()
            && self.uncommitted_bytes <= self.limits.rewrite.bytes_per_step
            && self.live.wants_rewriting(log_start, self.end_offset, &self.limits.rewrite)
    }

    /// Rewrites a stretch: `batches` are the first of the log.
    pub fn rewrite(&mut self, batches: Vec<DecodedBatch>) -> Rewriting {
        self.rewrite_batches(batches.into_iter().map(LogBatch::from).collect())
    }

    /// Like [`rewrite`](Self::rewrite), also for transactional batches and markers.
    pub(crate) fn rewrite_batches(&mut self, batches: Vec<LogBatch>) -> Rewriting {
        let mut upto = None;
        for batch in batches {
            // The log can hold a batch whose append is not reported yet. Its records have no
            // offsets in `live`, so they would pass for dead.
            if batch.last_offset >= self.end_offset || !self.live.may_rewrite(&batch) {
                break;
            }
            self.live.retire(&batch);
            upto = Some(batch.last_offset + 1);
            for (offset, record) in batch.records {
                if self.live.is_live(&record.key, offset) {
                    self.emit(Unwritten { record, change: None, may_split: true });
                }
            }
        }
        self.count();
        let Some(upto) = upto else { return Rewriting::Stuck };
        self.rewriting = Some((upto, self.next_sequence));
        Rewriting::Emitted
    }

    /// Where the log start may move to, once: everything that replaces what lies below is committed.
    pub fn log_start_due(&mut self) -> Option<i64> {
        let (upto, sequence) = self.rewriting?;
        // Evidence: the copies of all live records below `upto` are committed.
        if self.committed_sequence < sequence {
            return None;
        }
        self.rewriting = None;
        Some(upto)
    }
}
