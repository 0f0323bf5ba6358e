//! What a leader reports about a mirrored partition. The serde names are sent between nodes.

use super::LeaderPartition;
use super::lag::age;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::mirror::{MirroredTopic, WriteMode};
use rookery_replica::Clock;
use serde::{Deserialize, Serialize};

/// The state of one partition on its leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionProgress {
    pub partition: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    /// Whether the write mode that the leader has applied accepts mirrored batches.
    pub is_fetching: bool,
    /// Whether the write mode that the leader has applied is `ReadOnly`.
    pub is_read_only: bool,
    pub log_start: i64,
    pub log_end: i64,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub open_transactions: u32,
    /// As last fetched with a validated position, like the next field.
    pub source_log_start: Option<i64>,
    pub source_high_watermark: Option<i64>,
    /// Whether the log is known to be a prefix of the source's, on the current connection.
    pub is_validated: bool,
    /// `source_high_watermark` minus `high_watermark`.
    pub lag_records: Option<i64>,
    /// How old the copy is; 0 while it is caught up and the source responds.
    pub lag_seconds: Option<f64>,
    /// Each record that the source had committed at this time is committed here. `None` until the
    /// partition has caught up under this leader.
    pub caught_up_ms: Option<i64>,
    pub bytes_per_second: f64,
    /// Offsets copied per second.
    pub records_per_second: f64,
    /// The growth of the source's high watermark. The lag shrinks by the difference of both rates.
    pub source_records_per_second: f64,
    /// Why the partition makes no progress. The fetcher keeps retrying.
    pub error: Option<String>,
}

/// Reads a partition's progress. `None` until the replica has become the leader.
pub(super) fn read(
    leader_partition: &LeaderPartition,
    topic: &MirroredTopic,
    clock: &dyn Clock,
) -> Option<PartitionProgress> {
    let position = leader_partition.replica.mirror_position()?;
    let now = clock.now();
    let wall_ms = clock.wall_ms();
    let is_fetching = matches!(position.write_mode, WriteMode::Mirrored { is_fetching: true, .. });
    let mut tracker = leader_partition.tracker.lock();
    tracker.committed(position.high_watermark);
    // The stored time is coarse, so it serves only a leader that cannot take a sample of its own.
    let stored_ms = topic.caught_up_ms.filter(|_| !is_fetching || tracker.error.is_some());
    let lag = tracker.lag(now, wall_ms).or(stored_ms.map(|stored_ms| age(stored_ms, wall_ms)));
    Some(PartitionProgress {
        partition: leader_partition.id,
        leader_epoch: position.leader_epoch,
        is_fetching,
        is_read_only: position.write_mode == WriteMode::ReadOnly,
        log_start: position.log_start,
        log_end: position.log_end,
        high_watermark: position.high_watermark,
        last_stable_offset: position.last_stable_offset,
        open_transactions: position.open_transactions,
        source_log_start: tracker.source_start,
        source_high_watermark: tracker.source_end,
        is_validated: is_fetching && tracker.is_validated,
        lag_records: tracker.source_end.map(|end| (end - position.high_watermark).max(0)),
        lag_seconds: lag.filter(|_| topic.state.is_mirrored()).map(|lag| lag.as_secs_f64()),
        caught_up_ms: tracker.complete_at.map(|at| wall_ms - now.saturating_sub(at).as_millis() as i64),
        bytes_per_second: tracker.bytes.per_second(now),
        records_per_second: tracker.records.per_second(now),
        source_records_per_second: tracker.source_records.per_second(now),
        error: tracker.error.clone(),
    })
}
