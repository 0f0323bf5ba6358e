//! What a log exchanges with remote storage (KIP-405). `partition_log/export.rs` produces these
//! types, and `partition_log/restart.rs` consumes them.
//!
//! A *checkpoint* has what a replica needs to continue the log after a remote segment. It is stored
//! in that segment, which has the checksum. `CompactionState` explains the compaction fields.
//! Numbers are big-endian.
//!
//! ```text
//! format u8 (1), end offset i64
//! epochs       count u32, (leader epoch i32, start offset i64)*
//! compaction   horizon i64, basis offset i64, basis epoch i32, lineage i32
//! committed    count u32, (producer id i64)*
//! producers    a producer snapshot, up to the end
//! ```

use crate::producer_state::ProducerState;
use crate::{AbortedTransaction, CompactionState, LeaderEpochCache, OffsetAndEpoch};
use bytes::{Buf, BufMut, Bytes};
use rookery_protocol::batch::TransactionMarker;
use rookery_raft::ids::LeaderEpoch;
use std::collections::BTreeSet;
use std::ops::Range;

const FORMAT: u8 = 1;
/// Above any offset that a log reaches, a mirrored one included, and far from an overflow.
const OFFSET_MAX: i64 = i64::MAX / 4 * 3;

/// All that a replica needs to continue a log at an offset, without the batches below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogCheckpoint {
    pub(crate) end_offset: i64,
    pub(crate) epochs: LeaderEpochCache,
    /// Describes the exported batches. As in any copy of a log, the clean offset is 0.
    pub(crate) compaction: CompactionState,
    /// The producers whose open transaction commits after the end. The other open ones abort.
    pub(crate) committed: BTreeSet<i64>,
    pub(crate) producers: ProducerState,
}

/// Consecutive batches that are replicated, and whose transactions are decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedRange {
    /// Ends with the last batch. The first batch may begin below or above the start.
    pub offsets: Range<i64>,
    /// One verified batch each, as on the wire.
    pub batches: Vec<Bytes>,
    /// All that overlap `offsets`, ascending by marker offset. A marker may lie beyond the end.
    pub aborted: Vec<AbortedTransaction>,
    /// As of `offsets.end`.
    pub checkpoint: LogCheckpoint,
}

impl LogCheckpoint {
    /// The checkpoint of a log whose records have all been deleted.
    #[cfg(any(test, feature = "testing"))]
    pub fn empty(end: OffsetAndEpoch) -> Self {
        let mut epochs = LeaderEpochCache::default();
        if end.offset > 0 && end.epoch != LeaderEpoch::NONE {
            epochs.assign(end.epoch, end.offset - 1);
        }
        Self { end_offset: end.offset, epochs, ..Self::default() }
    }

    /// The end offset, and the leader epoch of the last record.
    pub fn end(&self) -> OffsetAndEpoch {
        let epoch = self.epochs.latest().map_or(LeaderEpoch::NONE, |last| last.epoch);
        OffsetAndEpoch { offset: self.end_offset, epoch }
    }

    /// Compaction of the batches has relied on the records below this offset.
    pub fn compaction_basis(&self) -> i64 {
        self.compaction.basis_offset
    }

    /// The leader epochs below the end.
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The producers whose open transaction commits after the end.
    pub fn committing(&self) -> &BTreeSet<i64> {
        &self.committed
    }

    /// The marker that ends a producer's open transaction.
    pub fn marker_of(&self, id: i64) -> TransactionMarker {
        // A mirrored producer has no last offset. Its epoch would fence a local producer.
        let local = self.producers.producers().get(&id).filter(|_| self.producers.last_offset_of(id).is_some());
        let epoch = local.map_or(0, |entry| entry.epoch);
        TransactionMarker::new(id, epoch, self.producers.coordinator_epoch(id).max(0), self.committed.contains(&id))
    }

    /// Stands in for a lost checkpoint of the same log, at the end of `lost`. It has no producers.
    pub fn after_loss(&self, lost: &Range<i64>, last_epoch: LeaderEpoch) -> Self {
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(lost.end);
        // As late as possible, so that no consumer's position looks truncated.
        let epoch_start = if epochs.latest().is_some() { lost.end - 1 } else { lost.start };
        epochs.assign(last_epoch, epoch_start);
        Self { end_offset: lost.end, epochs, compaction: self.compaction, ..Self::default() }
    }

    /// Keeps only the producers that have an open transaction.
    pub fn forget_idle_producers(&mut self) {
        let mut open = self.producers.clone();
        open.take_last_seen(&ProducerState::default());
        // The first call has also reset the start times of the transactions.
        open.take_last_seen(&self.producers);
        self.producers = open;
    }

    /// The stored bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        out.put_i64(self.end_offset);
        self.epochs.encode(&mut out);
        out.put_i64(self.compaction.horizon);
        out.put_i64(self.compaction.basis_offset);
        out.put_i32(self.compaction.basis_epoch);
        out.put_i32(self.compaction.lineage);
        out.put_u32(self.committed.len() as u32);
        self.committed.iter().for_each(|id| out.put_i64(*id));
        out.put_slice(&self.producers.encode());
        out.into()
    }

    /// `None` if the bytes are not a checkpoint that a log can continue from.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let input = &mut bytes;
        input.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        let end_offset = read_offset(input)?;
        let epochs = LeaderEpochCache::decode(input)?;
        let compaction = CompactionState {
            clean_offset: 0,
            horizon: read_offset(input)?,
            basis_offset: read_offset(input)?,
            basis_epoch: input.try_get_i32().ok()?,
            lineage: input.try_get_i32().ok()?,
        };
        let count = input.try_get_u32().ok()?;
        let committed = (0..count).map(|_| input.try_get_i64().ok()).collect::<Option<_>>()?;
        let producers = ProducerState::decode(input)?;
        let is_valid = producers.is_below(end_offset)
            && epochs.entries().iter().all(|entry| entry.epoch.0 >= 0 && (0..end_offset).contains(&entry.start_offset));
        is_valid.then_some(Self { end_offset, epochs, compaction, committed, producers })
    }
}

fn read_offset(input: &mut &[u8]) -> Option<i64> {
    input.try_get_i64().ok().filter(|offset| (0..=OFFSET_MAX).contains(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_has_pinned_bytes_and_invalid_ones_are_refused() {
        let checkpoint = LogCheckpoint {
            compaction: CompactionState { clean_offset: 0, horizon: 4, basis_offset: 5, basis_epoch: 2, lineage: 1 },
            committed: [7].into(),
            ..LogCheckpoint::empty(OffsetAndEpoch { offset: 9, epoch: LeaderEpoch(3) })
        };
        let parts: [&[u8]; 5] = [
            &[1, 0, 0, 0, 0, 0, 0, 0, 9],
            &[0, 0, 0, 1, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 8],
            &[0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 2, 0, 0, 0, 1],
            &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7],
            &[1, 0, 0, 0, 0],
        ];
        let stored = parts.concat();
        assert_eq!(checkpoint.encode(), stored);
        assert_eq!(LogCheckpoint::decode(&stored), Some(checkpoint));
        assert!((0..stored.len()).all(|length| LogCheckpoint::decode(&stored[..length]).is_none()));
        for (what, position, byte) in [("format", 0, 2), ("end", 1, 0x7f), ("epoch start", 24, 9), ("count", 49, 255)] {
            let mut invalid = stored.clone();
            invalid[position] = byte;
            assert_eq!(LogCheckpoint::decode(&invalid), None, "{what}");
        }
    }
}
