//! Applies `group.state.max.bytes` to the requests that add state to a shard.
//!
//! Only requests are checked. Replay, timers and deletions never are, and neither is a request
//! that adds nothing. The thresholds are in [`rookery_base::state_budget`].
//!
//! | request | adds | refused with |
//! |---|---|---|
//! | JoinGroup | a group, a member, or larger member metadata | GROUP_MAX_SIZE_REACHED |
//! | the leader's SyncGroup | larger assignments | GROUP_MAX_SIZE_REACHED |
//! | a modern heartbeat | a group, a member, or a larger subscription | GROUP_MAX_SIZE_REACHED |
//! | OffsetCommit | a group | INVALID_COMMIT_OFFSET_SIZE |
//! | OffsetCommit | an offset, or larger metadata | INVALID_COMMIT_OFFSET_SIZE, for that partition only |

use super::classic::{ACTIVE_GROUP_BYTES, GroupState, Member};
use super::group_table::GroupTable;
use super::shard::GroupShard;
use super::types::{CommittedPartition, GroupId, JoinGroupRequest, SyncGroupRequest};
use rookery_base::state_budget::{Growth, StateUsage, allocation_bytes};
use rookery_raft::ids::TopicName;

impl GroupShard {
    pub(super) fn usage(&self) -> StateUsage {
        StateUsage::new(self.groups.memory_bytes() + self.offsets.memory_bytes(), self.groups.len(), self.offsets.len())
    }

    /// Reports the shard's usage to the broker's budget; called after every event.
    pub(super) fn report_usage(&mut self) {
        self.account.set(self.usage());
    }

    pub(super) fn admit_simple_group(&self, group_id: &GroupId) -> bool {
        self.account.budget().admit(Growth::New, GroupTable::empty_group_bytes(group_id), group_id)
    }

    pub(super) fn admit_offset(&mut self, group_id: &GroupId, topic: &TopicName, offset: &CommittedPartition) -> bool {
        let bytes = self.offsets.growth_bytes(group_id, topic, offset.partition, &offset.metadata);
        // The earlier partitions of the same request count too.
        self.report_usage();
        self.account.budget().admit(Growth::Existing, bytes, group_id)
    }

    pub(super) fn admit_join(&self, join: &JoinGroupRequest) -> bool {
        let joining = Member::joining_bytes(join);
        let (growth, bytes) = match self.groups.get(&join.group_id) {
            // It replaces an empty modern group.
            None if self.groups.contains(&join.group_id) => (Growth::Member, ACTIVE_GROUP_BYTES + joining),
            None => (Growth::New, GroupTable::empty_group_bytes(&join.group_id) + ACTIVE_GROUP_BYTES + joining),
            Some(group) => {
                let instance = join.group_instance_id.as_deref();
                let id = instance.and_then(|instance| group.static_member(instance)).unwrap_or(&join.member_id);
                let replaced = group.member(id).map_or(0, Member::joined_bytes);
                (Growth::Member, joining.saturating_sub(replaced))
            }
        };
        self.account.budget().admit(growth, bytes, &join.group_id)
    }

    pub(super) fn admit_sync(&self, sync: &SyncGroupRequest) -> bool {
        let Some(group) = self.groups.get(&sync.group_id) else { return true };
        if group.state != GroupState::CompletingRebalance || !group.is_leader(&sync.member_id) {
            return true;
        }
        let new: usize = sync.assignments.iter().map(|(_, assignment)| allocation_bytes(assignment.len())).sum();
        let old: usize = group.members().map(|member| allocation_bytes(member.assignment.len())).sum();
        self.account.budget().admit(Growth::Member, new.saturating_sub(old), &sync.group_id)
    }
}
