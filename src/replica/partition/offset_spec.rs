//! The query and the result of ListOffsets for one partition.

use rookery_raft::ids::LeaderEpoch;

/// Kafka's special timestamps of ListOffsets, and plain ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// -2, and -4 (earliest local offset), which is the same without tiered storage.
    Earliest,
    /// -1: the next record that a consumer will see.
    Latest,
    /// -3: the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// -5 and -6: offsets in tiered storage.
    Tiered,
    /// The first record at or after this timestamp, in milliseconds since 1970.
    Timestamp(i64),
}

impl OffsetSpec {
    /// Parses a request's timestamp. Returns `None` for an unknown negative value.
    pub fn from_wire(timestamp: i64) -> Option<OffsetSpec> {
        match timestamp {
            -1 => Some(OffsetSpec::Latest),
            -2 | -4 => Some(OffsetSpec::Earliest),
            -3 => Some(OffsetSpec::MaxTimestamp),
            -5 | -6 => Some(OffsetSpec::Tiered),
            ms if ms >= 0 => Some(OffsetSpec::Timestamp(ms)),
            _ => None,
        }
    }
}

/// The special timestamps of tiered storage, which [`OffsetSpec`] does not distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierBoundary {
    /// -4: the first offset on the leader's disk (KIP-405).
    EarliestLocal,
    /// -5: the last offset in the bucket (KIP-1005).
    LatestTiered,
    /// -6: the next offset to upload (KIP-1023).
    EarliestPendingUpload,
}

impl TierBoundary {
    pub fn from_wire(timestamp: i64) -> Option<Self> {
        match timestamp {
            -4 => Some(Self::EarliestLocal),
            -5 => Some(Self::LatestTiered),
            -6 => Some(Self::EarliestPendingUpload),
            _ => None,
        }
    }
}

/// The result of ListOffsets. Absent values are -1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset.
    pub offset: i64,
    /// The record's timestamp, for searches by time.
    pub timestamp_ms: i64,
    /// The epoch of the record at the offset.
    pub leader_epoch: LeaderEpoch,
}

impl FoundOffset {
    /// No such record.
    pub const NONE: FoundOffset = FoundOffset { offset: -1, timestamp_ms: -1, leader_epoch: LeaderEpoch::NONE };
}
