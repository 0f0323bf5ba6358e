//! Finds how much of a local log is a prefix of the log on the mirror's source. Its *switch
//! offset*, if any, is where a promotion or failover ended an earlier copy.
//!
//! Equal batches at one offset do not prove equal logs below it: after a truncation, producers
//! retry their batches, which may land at the same offsets. So the search compares ever longer
//! windows before the end, until a window starts at the log start or contains one of two proofs:
//!
//! - The source's batch still has the leader epoch that it had when it was copied.
//! - One idempotent producer has more equal batches than it can have in flight. The first of them
//!   was acknowledged before the last was sent, so it is not a retry.
//!
//! A batch that only one log has may be compacted or divergent. Only a later proof keeps it.

use crate::comparison::{Comparison, Logs, PRODUCERS_MAX, Pair, Pairs};
use crate::reader::{BatchReader, Log};
use rookery_client::IsolationLevel;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::mirror::{SourceEpoch, StopCause};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::AtomicU64;

const FIRST_WINDOW: i64 = 256;
const WINDOW_GROWTH: i64 = 8;
/// The limit of `max.in.flight.requests.per.connection` for an idempotent producer.
const IN_FLIGHT_MAX: usize = 5;

#[derive(Default)]
pub(super) struct PrefixSearch {
    pub local: Range<i64>,
    pub source_start: i64,
    /// At most both high watermarks, and the switch offset of an adoption.
    pub bound: i64,
    /// Whether one log was a copy of the other up to `bound`.
    pub is_bound_at_switch: bool,
    /// At most both last stable offsets.
    pub stable_end: i64,
    pub source_epochs: Vec<SourceEpoch>,
    pub is_compacted: bool,
    /// Whether the logs may differ even if the search finds no difference.
    pub has_diverged: bool,
    /// Whether local records below the source's log start stay.
    pub local_retention: bool,
}

/// The result of comparing the batches from one offset up to the bound.
#[derive(Default)]
struct Window {
    is_proven: bool,
    /// The end of the last batch that is known to be common, or 0.
    common_end: i64,
    /// Whether any batch after `common_end` differs or is in doubt.
    differs: bool,
    has_gaps: bool,
    has_conflict: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeptPrefix {
    /// The end of the local records to keep. 0 means that the partition is copied whole.
    pub end: i64,
    /// Whether the source has other records below the bound, which compaction cannot explain.
    pub has_conflict: bool,
}

impl PrefixSearch {
    /// Finds the local records that can stay. `key_bytes` is the memory for comparing compacted
    /// logs.
    pub async fn kept(&self, logs: Logs<'_>, key_bytes: usize) -> Result<KeptPrefix, String> {
        let start = self.local.start.max(self.source_start);
        let mut length = FIRST_WINDOW;
        let window = loop {
            let from = self.bound.saturating_sub(length).max(start);
            let window = self.compare_from(logs, from).await?;
            if window.is_proven || from == start {
                break window;
            }
            length = length.saturating_mul(WINDOW_GROWTH);
        };
        let kept = |end| KeptPrefix { end, has_conflict: window.has_conflict };
        // The source may have deleted all records before the switch. With local retention, this log
        // then has their only copy.
        let is_uncompared_copy = self.is_bound_at_switch && self.local.start < self.bound && self.bound <= start;
        let is_equal = !window.differs && (self.bound == self.local.end || is_uncompared_copy);
        // Records that cannot be compared may be the ones that have diverged. Only a truncation
        // saves them: otherwise they would stay, or be deleted with the source's log start.
        let has_unchecked = !window.is_proven && self.local.start < start;
        if has_unchecked && (self.has_diverged || (self.local_retention && window.differs)) {
            return Ok(kept(0));
        }
        let end = if is_equal { self.bound } else { window.common_end };
        if !self.is_compacted && !window.has_gaps {
            return Ok(kept(end));
        }
        // Either cleaner may have relied on records that the local log will never have.
        let comparison = Comparison {
            logs,
            start,
            stable_end: self.stable_end.min(end).max(start),
            end,
            is_compacted: true,
            will_continue: true,
            key_bytes,
            compared_records: &AtomicU64::new(0),
        };
        Ok(kept(if comparison.first_difference().await?.is_some() { 0 } else { end }))
    }

    /// Why keeping only `kept` would remove the only copy of a record from before the switch.
    pub fn loss_before_switch(&self, switch_offset: i64, kept: KeptPrefix) -> Option<StopCause> {
        let removed = kept.end.max(self.local.start)..switch_offset.min(self.local.end);
        if removed.is_empty() {
            None
        } else if kept.has_conflict || self.bound < removed.end {
            Some(StopCause::Diverged)
        } else {
            (self.local_retention && removed.start < self.source_start).then_some(StopCause::RecordsLost)
        }
    }

    async fn compare_from(&self, logs: Logs<'_>, from: i64) -> Result<Window, String> {
        let mut pairs = Pairs::new(logs, from..self.bound, IsolationLevel::ReadUncommitted);
        let mut window = Window::default();
        // By producer id and epoch, since the last batch in doubt.
        let mut equal_batches: BTreeMap<(i64, i16), usize> = BTreeMap::new();
        while let Some(pair) = pairs.next().await? {
            let Pair::Same { source, is_identical, .. } = &pair else {
                window.differs = true;
                equal_batches.clear();
                if matches!(pair, Pair::Conflict { .. }) {
                    window.has_conflict = true;
                    break;
                }
                continue;
            };
            let header = source.batch.header();
            let mut is_proof = self.has_copied_epoch(header);
            if !header.has_producer_id() {
                // Nothing identifies the records that a cleaner has removed from such a batch.
                if !is_identical {
                    window.differs = true;
                    equal_batches.clear();
                }
            } else if !header.is_control() && equal_batches.len() < PRODUCERS_MAX {
                let count = equal_batches.entry((header.producer_id, header.producer_epoch)).or_default();
                *count += 1;
                is_proof |= *count > IN_FLIGHT_MAX;
            }
            window.is_proven |= is_proof;
            window.differs &= !is_proof;
            if !window.differs {
                window.common_end = header.next_offset();
            }
        }
        window.has_gaps = pairs.source.has_gaps || pairs.local.has_gaps;
        Ok(window)
    }

    fn has_copied_epoch(&self, source: &RecordBatchHeader) -> bool {
        let copied = self.source_epochs.iter().rfind(|epoch| epoch.start_offset <= source.base_offset);
        copied.is_some_and(|copied| copied.epoch >= 0 && copied.epoch == source.partition_leader_epoch)
    }
}

/// The last batch boundary in `range` at which no transaction is open, or 0. It may lie below the
/// last stable offset, because a truncation reopens the transactions whose markers it removes.
pub(super) async fn end_without_transactions(log: &dyn Log, range: Range<i64>) -> Result<i64, String> {
    let mut reader = BatchReader::new(log, range, IsolationLevel::ReadUncommitted);
    let mut open = BTreeSet::new();
    let mut end = 0;
    while let Some(read) = reader.next().await? {
        let header = read.batch.header();
        if header.is_control() {
            open.remove(&header.producer_id);
        } else if header.is_transactional() {
            open.insert(header.producer_id);
        }
        if open.is_empty() {
            end = header.next_offset();
        } else if open.len() > PRODUCERS_MAX {
            break;
        }
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::test_log::TestLog;
    use rookery_replica::Decompressors;
    use std::sync::atomic::Ordering;

    const COPIED_EPOCH: i32 = 3;

    async fn kept_end(source: &TestLog, local: &str) -> i64 {
        let local = TestLog::parse(local, 0);
        let bound = source.end().min(local.end());
        let source_epochs = vec![SourceEpoch { epoch: COPIED_EPOCH, start_offset: 0 }];
        let search =
            PrefixSearch { local: 0..local.end(), bound, stable_end: bound, source_epochs, ..Default::default() };
        search.kept(Logs { source, local: &local, decompressors: &Decompressors::default() }, 1000).await.unwrap().end
    }

    #[tokio::test]
    async fn only_a_complete_common_prefix_is_kept() {
        for (case, source, local, expected) in [
            ("equal", "a=1 b=1 c=1", "a=1 b=1", 2),
            ("shorter source", "a=1", "a=1 b=1", 1),
            ("inside a batch", "a=1 b=1", "a=1 b=1,c=1", 1),
            ("compacted source", "_ b=1 a=2", "a=1 b=1", 2),
            ("missed tombstone", "_ b=1 _ c=1", "a=1 b=1", 0),
            ("compacted past the truncation", "a=1 b=1 c=1", "_ b=1 a=2", 0),
            ("missed marker", "_ b=1 _ a=2", "1:a=1 b=1", 0),
        ] {
            assert_eq!(kept_end(&TestLog::parse(source, COPIED_EPOCH), local).await, expected, "{case}");
        }
    }

    #[tokio::test]
    async fn records_before_the_switch_stay_if_only_the_source_has_deleted_them() {
        let source = TestLog::parse("_ _ c=1", COPIED_EPOCH);
        let local = TestLog::parse("a=1 b=1 c=2", 0);
        let logs = Logs { source: &source, local: &local, decompressors: &Decompressors::default() };
        for (local, is_bound_at_switch, expected) in [(0..3, true, 2), (0..3, false, 0), (2..3, true, 0)] {
            let search = PrefixSearch { local, source_start: 2, bound: 2, is_bound_at_switch, ..Default::default() };
            assert_eq!(search.kept(logs, 1000).await.unwrap().end, expected);
        }
    }

    #[tokio::test]
    async fn diverged_records_that_cannot_be_compared_are_truncated_so_that_they_are_saved() {
        let source = TestLog::parse("_ _ c=1", COPIED_EPOCH);
        let local = TestLog::parse("a=1 b=1", 0);
        let logs = Logs { source: &source, local: &local, decompressors: &Decompressors::default() };
        for (has_diverged, expected) in [(true, 0), (false, 2)] {
            let search = PrefixSearch { local: 0..2, source_start: 2, bound: 2, has_diverged, ..Default::default() };
            assert_eq!(search.kept(logs, 1000).await.unwrap().end, expected);
        }
    }

    #[tokio::test]
    async fn only_a_record_that_the_source_has_lost_is_a_loss_before_the_switch() {
        let local = TestLog::parse("a=1 b=1 c=1", 0);
        for (case, source, expected) in [
            ("equal", "a=1 b=1 d=1", None),
            ("missed tombstone", "_ b=1 _ d=1", None),
            ("shorter", "a=1", Some(StopCause::Diverged)),
            ("replaced by a return", "a=1 c=1", Some(StopCause::Diverged)),
        ] {
            let source = TestLog::parse(source, COPIED_EPOCH);
            let bound = source.end().min(2);
            let search = PrefixSearch { local: 0..3, bound, stable_end: bound, ..Default::default() };
            let logs = Logs { source: &source, local: &local, decompressors: &Decompressors::default() };
            assert_eq!(search.loss_before_switch(2, search.kept(logs, 1000).await.unwrap()), expected, "{case}");
        }
    }

    #[tokio::test]
    async fn retried_batches_do_not_hide_an_earlier_difference() {
        let retried: String = (0..500).map(|batch| format!(" {}:r=1", batch / IN_FLIGHT_MAX)).collect();
        let source = TestLog::parse(&format!("a=1 b=2{retried}"), COPIED_EPOCH + 1);
        assert_eq!(kept_end(&source, &format!("a=1 b=1{retried}")).await, 1);
    }

    #[tokio::test]
    async fn either_proof_ends_the_search_in_the_first_window() {
        for (batch, epoch) in [("a=1 ", COPIED_EPOCH), ("1:a=1 ", COPIED_EPOCH + 1)] {
            let source = TestLog::parse(&batch.repeat(2000), epoch);
            assert_eq!(kept_end(&source, &batch.repeat(2000)).await, 2000);
            assert!(source.fetches.load(Ordering::Relaxed) <= FIRST_WINDOW as usize);
        }
    }

    #[tokio::test]
    async fn removing_an_open_transaction_reopens_no_other() {
        let log = TestLog::parse("1:a=1 1:commit 1:a=2 2:b=1 1:commit", 0);
        assert_eq!(end_without_transactions(&log, 0..5).await, Ok(2));
    }
}
