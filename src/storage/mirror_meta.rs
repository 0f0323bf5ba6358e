//! Which leader epochs of a log were mirrored from another cluster. The log stores this part of the
//! partition's [`MirrorHistory`], because a replay runs before the broker has any metadata.

use bytes::{Buf, BufMut};
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::mirror::{EpochRange, MirrorHistory};

/// A log's stored mirror state. The default is that of a log that was never mirrored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MirrorMeta {
    epochs: Box<[EpochRange]>,
    /// The leader epoch of the last truncation that the log has applied.
    pub truncated_in: Option<LeaderEpoch>,
}

impl MirrorMeta {
    /// The state of a log that has applied all of `history`.
    pub fn of(history: &MirrorHistory) -> Self {
        let truncated_in = history.truncations.iter().map(|truncation| truncation.leader_epoch).max();
        Self { epochs: history.mirrored_epochs.as_slice().into(), truncated_in }
    }

    /// Whether the batches of this leader epoch come from another cluster.
    pub fn covers(&self, epoch: LeaderEpoch) -> bool {
        self.epochs.iter().any(|range| range.first <= epoch && range.end.is_none_or(|end| epoch < end))
    }

    pub fn is_mirrored(&self) -> bool {
        self.epochs.last().is_some_and(|range| range.end.is_none())
    }

    /// The first leader epoch after mirroring last ended and the partition became writable.
    pub fn switched_in(&self) -> Option<LeaderEpoch> {
        self.epochs.last()?.end
    }

    /// The same state, in which an open range ends before the epoch `end`.
    pub fn closed_at(&self, end: LeaderEpoch) -> Self {
        let close = |range: &EpochRange| EpochRange { end: range.end.or(Some(end.max(range.first))), ..*range };
        Self { epochs: self.epochs.iter().map(close).collect(), truncated_in: self.truncated_in }
    }

    pub fn was_ever_mirrored(&self) -> bool {
        !self.epochs.is_empty()
    }

    /// Writes `truncated_in i32, count u32, (first i32, end i32)*`, with -1 for `None`.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_i32(self.truncated_in.map_or(-1, |epoch| epoch.0));
        out.put_u32(self.epochs.len() as u32);
        for range in &self.epochs {
            out.put_i32(range.first.0);
            out.put_i32(range.end.map_or(-1, |epoch| epoch.0));
        }
    }

    /// `None` if the input ends too early.
    pub fn decode(input: &mut &[u8]) -> Option<Self> {
        let optional = |epoch: i32| (epoch >= 0).then_some(LeaderEpoch(epoch));
        let truncated_in = optional(input.try_get_i32().ok()?);
        let mut epochs = Vec::new();
        for _ in 0..input.try_get_u32().ok()? {
            let first = LeaderEpoch(input.try_get_i32().ok()?);
            epochs.push(EpochRange { first, end: optional(input.try_get_i32().ok()?) });
        }
        Some(Self { epochs: epochs.into(), truncated_in })
    }
}
