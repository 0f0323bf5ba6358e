//! The call with which any node gets a consumer group's recent past from its coordinator. The serde
//! names are a peer format, and times are in milliseconds since 1970 on the coordinator's clock.

use super::{Call, LocalBroker, RpcError, ShareRouter, Target, Traffic, kind};
use crate::manager::Threat;
use rookery_coordinator::group::rebalances::Rebalances;
use rookery_raft::ids::TopicPartition;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

/// Longer than the coordinator waits for the partition leaders.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);

/// What a coordinator has seen of a group since it took over.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GroupHistory {
    pub now_ms: i64,
    pub rebalances: Rebalances,
    /// Whether the group has a committed offset in any topic.
    pub has_offsets: bool,
    /// The partitions that the group reads, unless nothing is known of them.
    pub partitions: Vec<PartitionHistory>,
    /// Whether `partitions` lacks some, because a leader does not respond or a limit is reached.
    #[serde(default)]
    pub is_partial: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionHistory {
    pub id: TopicPartition,
    /// The committed offset, or else that of the first record.
    pub offset: i64,
    pub is_committed: bool,
    /// When `offset` was last committed in this cluster.
    #[serde(default)]
    pub committed_ms: Option<i64>,
    /// How long the oldest unread record has waited, unless that is unknown.
    #[serde(default)]
    pub lag_ms: Option<i64>,
    /// Since when `offset` has not moved although it has a record to read. It may be longer.
    /// Without a commit, it is the append of that record.
    pub waiting_since_ms: Option<i64>,
    /// The longest time that the group has recently taken to commit a record; 0 if that is unknown.
    pub usual_wait_ms: i64,
    /// The shortest recent time between two moves of the offset. The group can commit that often.
    pub commit_interval_ms: Option<i64>,
    /// When the offset was last seen to move.
    pub moved_ms: Option<i64>,
    /// The number of offsets that were deleted unread, and when it last grew.
    pub deleted: i64,
    pub deleted_ms: i64,
    /// Whether those are few, and were deleted before the coordinator could see what they held.
    #[serde(default)]
    pub may_be_markers: bool,
    /// Set if retention is close to the unread records, or if `offset` is deleted.
    pub threat: Option<Threat>,
    /// Whether retention waits for this group. A size in `threat` then refers to the limit on the
    /// data that is kept for it.
    pub is_held: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DescribeHistory {
    group: String,
}

impl ShareRouter {
    /// `None` if the coordinator does not respond, or is of an older release. Checks no ACL.
    pub async fn group_history(&self, group: &str) -> Option<GroupHistory> {
        let call = DescribeHistory { group: group.to_owned() };
        timeout(HISTORY_TIMEOUT, self.call_once(Target::Coordinator(group), &call)).await.ok()?.ok()
    }
}

impl Call for DescribeHistory {
    const KIND: u16 = kind::DESCRIBE_HISTORY;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = GroupHistory;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        local.manager()?.group_history(&local.groups, self.group.into()).await
    }
}
