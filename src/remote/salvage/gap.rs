//! Builds the segment that stands in for lost offsets: empty batches, and the markers of the
//! transactions that are open before it. Without its marker, a transaction would take the outcome
//! of the producer's next one.
//!
//! | the transaction | its marker |
//! |---|---|
//! | aborts within the gap | at its original offset |
//! | aborts after the gap | none, or a consumer would see the rest of it; any free offset if the log ends here |
//! | commits | at any free offset; the rest of it then commits separately |

use rookery_storage::{AbortedTransaction, ExportedRange, LogCheckpoint, gap_batch};
use std::collections::BTreeMap;
use std::ops::Range;

/// What a gap needs of the intact segment before it.
#[derive(Default)]
pub(super) struct SegmentEnd {
    pub checkpoint: LogCheckpoint,
    /// At least those that are open at the end.
    pub aborted: Vec<AbortedTransaction>,
    pub max_timestamp: i64,
}

/// Builds the segment for `offsets`, with `checkpoint` at their end. `None` if they are fewer than
/// the markers.
pub(super) fn fill(
    offsets: Range<i64>,
    previous: &SegmentEnd,
    checkpoint: LogCheckpoint,
    ends_log: bool,
) -> Option<ExportedRange> {
    let aborted: Vec<_> = previous.aborted.iter().copied().filter(|txn| txn.marker_offset >= offsets.start).collect();
    let mut markers: BTreeMap<i64, i64> = aborted.iter().map(|txn| (txn.marker_offset, txn.producer_id)).collect();
    let later_aborts = markers.split_off(&offsets.end).into_values().filter(|_| ends_log);
    let mut free = offsets.clone();
    for producer_id in later_aborts.chain(previous.checkpoint.committing().iter().copied()) {
        let offset = free.find(|offset| !markers.contains_key(offset))?;
        markers.insert(offset, producer_id);
    }

    let epochs = checkpoint.epochs();
    let first_epoch = epochs.entries().first()?.epoch;
    let mut batches = Vec::new();
    let mut next = offsets.start;
    while next < offsets.end {
        let epoch = epochs.epoch_of(next).unwrap_or(first_epoch);
        let batch = match markers.remove(&next) {
            Some(id) => {
                previous.checkpoint.marker_of(id).to_batch(previous.max_timestamp).assign_offsets(next, epoch.0)
            }
            None => {
                let next_epoch = epochs.entries().iter().map(|entry| entry.start_offset).find(|start| *start > next);
                let next_marker = markers.keys().next().copied();
                gap_batch(next..next_epoch.into_iter().chain(next_marker).fold(offsets.end, i64::min), epoch).ok()?
            }
        };
        next = batch.header().next_offset();
        batches.push(batch.into_bytes());
    }
    Some(ExportedRange { offsets, batches, aborted, checkpoint })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::tests::aborted;
    use rookery_protocol::batch::RecordBatchHeader;
    use rookery_raft::ids::LeaderEpoch;

    #[test]
    fn an_abort_marker_is_written_unless_a_later_segment_has_it() {
        for (marker_offset, ends_log, expected) in [
            (9, false, vec![(19, false)]),
            (15, false, vec![(14, false), (15, true), (19, false)]),
            (20, false, vec![(19, false)]),
            (20, true, vec![(10, true), (19, false)]),
        ] {
            let previous = SegmentEnd { aborted: vec![aborted(5, marker_offset)], ..SegmentEnd::default() };
            let checkpoint = previous.checkpoint.after_loss(&(10..20), LeaderEpoch(3));
            let gap = fill(10..20, &previous, checkpoint, ends_log).unwrap();
            let headers = gap.batches.iter().map(|batch| RecordBatchHeader::parse(batch).unwrap());
            assert_eq!(headers.map(|it| (it.last_offset(), it.is_control())).collect::<Vec<_>>(), expected);
        }
    }
}
