//! [`LogSummary`]: what a replica reports about its log, and what two such reports prove.
//!
//! Two logs that have the same leader epoch at one offset agree on all records up to it (KIP-101).
//! A log may not know the epoch at an offset. An unknown epoch never proves a difference.

use crate::ids::LeaderEpoch;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The most leader epochs in a summary. It lists the newest.
const EPOCHS_MAX: usize = 32;

/// The synced part of one replica's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    start: i64,
    pub(super) end: i64,
    pub(super) high_watermark: i64,
    /// Below this offset, a gap that compaction left may count for the epoch before it.
    compacted_below: i64,
    /// Each epoch with its first offset, ascending.
    epochs: Vec<(LeaderEpoch, i64)>,
}

impl LogSummary {
    /// Summarizes a log. `epochs` lists each leader epoch with its first offset, ascending.
    pub fn new(offsets: Range<i64>, high_watermark: i64, epochs: impl IntoIterator<Item = (LeaderEpoch, i64)>) -> Self {
        let Range { start, end } = offsets;
        let epochs: Vec<_> = epochs.into_iter().filter(|(_, first)| *first < end).collect();
        Self {
            start: start.min(end),
            end,
            high_watermark: high_watermark.min(end),
            compacted_below: 0,
            epochs: epochs[epochs.len().saturating_sub(EPOCHS_MAX)..].to_vec(),
        }
    }

    /// Notes that compaction may have removed records below `offset`.
    #[must_use]
    pub fn compacted_below(self, offset: i64) -> Self {
        Self { compacted_below: offset, ..self }
    }

    /// Whether the epochs and their offsets ascend, and the log start and the high watermark lie
    /// between 0 and the end.
    pub(super) fn is_valid(&self) -> bool {
        self.epochs.len() <= EPOCHS_MAX
            && self.epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1)
            && [self.start, self.high_watermark].iter().all(|offset| (0..=self.end).contains(offset))
    }

    /// The epoch of the record before `offset`.
    fn epoch_before(&self, offset: i64) -> Option<LeaderEpoch> {
        self.epochs.iter().rfind(|(_, first)| *first < offset).map(|(epoch, _)| *epoch)
    }

    /// Orders logs by their last epoch, then by their end.
    pub(super) fn rank(&self) -> (Option<LeaderEpoch>, i64) {
        (self.epoch_before(self.end), self.end)
    }

    /// Whether the records below `offset` have survived the last unclean election for certain.
    pub(super) fn is_current_at(&self, offset: i64, unclean_epoch: Option<LeaderEpoch>) -> bool {
        self.epoch_before(offset) >= unclean_epoch
    }

    /// Whether this log provably lacks a record below the high watermark of `other`.
    pub(super) fn lacks_committed_of(&self, other: &Self) -> bool {
        let offset = other.high_watermark;
        let exact_epoch = |log: &Self| log.epoch_before(offset).filter(|_| offset > log.compacted_below);
        self.end < offset
            || exact_epoch(self)
                .zip(exact_epoch(other))
                .is_some_and(|(own_epoch, other_epoch)| own_epoch != other_epoch)
    }

    /// Whether `other` is provably a proper prefix of this log, apart from deleted records.
    pub(super) fn extends(&self, other: &Self) -> bool {
        self.end > other.end
            && match self.epoch_before(other.end).zip(other.epoch_before(other.end)) {
                Some((own_epoch, other_epoch)) => own_epoch == other_epoch,
                None => self.start >= other.end,
            }
    }
}
