//! Computes and commits the offsets of a reset, for the command line and the HTTP API.

use super::{ClientError, EARLIEST, LATEST, check};
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

/// Where a reset moves a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTarget {
    Offset(i64),
    /// Milliseconds since 1970, [`EARLIEST`] or [`LATEST`].
    Time(i64),
    /// Relative to the current offset.
    Shift(i64),
}

impl ResetTarget {
    /// The timestamp to look up for [`ResetInput::at_time`], if any.
    pub fn timestamp(self) -> Option<i64> {
        match self {
            Self::Time(time @ 0..) => Some(time),
            _ => None,
        }
    }
}

/// The offsets of one partition from which its reset is computed.
#[derive(Clone, Copy, Debug)]
pub struct ResetInput {
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The result of ListOffsets for the target's timestamp: -1 if every record is older.
    pub at_time: Option<i64>,
    /// The group's offset.
    pub current: Option<i64>,
}

impl ResetInput {
    /// The offset that `target` names, which may be outside the log. `None` for a shift without a
    /// current offset.
    pub fn requested(&self, target: ResetTarget) -> Option<i64> {
        Some(match target {
            ResetTarget::Offset(offset) => offset,
            ResetTarget::Time(EARLIEST) => self.start,
            ResetTarget::Time(LATEST) => self.end,
            ResetTarget::Time(_) => self.at_time.filter(|offset| *offset >= 0).unwrap_or(self.end),
            ResetTarget::Shift(by) => self.current?.saturating_add(by),
        })
    }

    /// The nearest offset in the log. The two ends are read separately, so they may have crossed.
    pub fn limit(&self, offset: i64) -> i64 {
        offset.min(self.end).max(self.start)
    }

    /// The number of offsets in the log that a move to `offset` skips; negative if it replays them.
    pub fn distance_to(&self, offset: i64) -> Option<i64> {
        self.current.map(|current| offset.saturating_sub(self.limit(current)))
    }
}

/// Commits offsets, by partition, for a group without members. Creates a missing group.
pub fn commit(group: &str, topic: &str, offsets: &[(i32, i64)]) -> OffsetCommitRequest {
    let partitions = offsets.iter().map(|&(partition_index, committed_offset)| OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        ..Default::default()
    });
    let topic = OffsetCommitRequestTopic { name: topic.into(), partitions: partitions.collect(), ..Default::default() };
    OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() }
}

/// The first error in a response to [`commit`].
pub fn committed(response: &OffsetCommitResponse) -> Result<(), ClientError> {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| check(partition.error_code, None))
}

#[cfg(test)]
mod tests {
    use super::ResetTarget::{Offset, Shift, Time};
    use super::*;

    const INPUT: ResetInput = ResetInput { start: 10, end: 50, at_time: Some(25), current: Some(30) };

    #[test]
    fn every_target_ends_inside_the_log() {
        let resolve = |target| INPUT.limit(INPUT.requested(target).unwrap());
        assert_eq!([Time(EARLIEST), Time(LATEST), Time(7)].map(resolve), [10, 50, 25]);
        assert_eq!([Offset(0), Offset(11), Offset(i64::MAX)].map(resolve), [10, 11, 50]);
        assert_eq!([Shift(i64::MIN), Shift(-1), Shift(i64::MAX)].map(resolve), [10, 29, 50]);
        assert_eq!(ResetInput { at_time: Some(-1), ..INPUT }.requested(Time(7)), Some(50));
        assert_eq!(ResetInput { current: None, ..INPUT }.requested(Shift(1)), None);
    }

    #[test]
    fn offsets_outside_the_log_are_neither_skipped_nor_replayed() {
        assert_eq!(ResetInput { current: Some(2), ..INPUT }.distance_to(15), Some(5));
        assert_eq!(ResetInput { current: Some(i64::MAX), ..INPUT }.distance_to(15), Some(-35));
    }
}
