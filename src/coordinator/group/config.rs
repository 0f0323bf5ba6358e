//! The group coordinator's settings, with Kafka's names and defaults.

use std::time::Duration;

/// A broker's settings for classic groups and offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max: Duration,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members before
    /// its first generation.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`, in members.
    pub size_max: usize,
    /// How long the first JoinGroup of a member may wait before the member is removed. This is
    /// Kafka's constant `CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`.
    pub new_member_join_timeout: Duration,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// The most tombstones that one retention pass writes. The rest waits for the next pass.
    pub expirations_per_pass_max: usize,
    /// `offsets.commit.timeout.ms`: how long an assignment may take to commit before the group
    /// rebalances again.
    pub offset_commit_timeout: Duration,
    /// The largest record of one group, in bytes, unless the topic's `max.message.bytes` is larger.
    pub group_record_bytes_max: usize,
    /// The memory for records that are being read or written: the coordinators' part of
    /// `memory.budget`.
    pub memory_bytes: usize,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(30 * 60),
            initial_rebalance_delay: Duration::from_secs(3),
            size_max: i32::MAX as usize,
            new_member_join_timeout: Duration::from_secs(5 * 60),
            offset_metadata_bytes_max: 4096,
            offsets_retention: Duration::from_secs(7 * 24 * 60 * 60),
            offsets_retention_check_interval: Duration::from_secs(10 * 60),
            expirations_per_pass_max: 50_000,
            offset_commit_timeout: Duration::from_secs(5),
            group_record_bytes_max: (1 << 20) - 1024,
            memory_bytes: 32 << 20,
        }
    }
}
