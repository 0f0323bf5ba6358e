//! Applies `group.state.max.bytes` to the requests that add state to a shard (a partition of
//! `__consumer_offsets`).
//!
//! Only requests are checked. Replay, timers and deletions never are, and neither is a request
//! that adds nothing. The thresholds are in [`rookery_base::state_budget`].
//!
//! All memory of a group counts for the [`Holder`] of its id, the application that the id suggests,
//! so the heaviest application is refused first. Members and open transactions free memory within
//! minutes, so their errors are retriable. Offsets stay for days, and a client that retried that
//! long would hide the cause.
//!
//! | request | adds | refused with |
//! |---|---|---|
//! | JoinGroup, a modern heartbeat | a group | GROUP_MAX_SIZE_REACHED |
//! | the same | a member, or larger metadata | COORDINATOR_LOAD_IN_PROGRESS |
//! | the leader's SyncGroup | larger assignments | COORDINATOR_NOT_AVAILABLE |
//! | OffsetCommit, TxnOffsetCommit | a group, an offset or metadata | INVALID_COMMIT_OFFSET_SIZE |
//! | TxnOffsetCommit | pending values of existing offsets | COORDINATOR_LOAD_IN_PROGRESS |

use super::classic::{ACTIVE_GROUP_BYTES, GroupState, Member};
use super::group_table::GroupTable;
use super::shard::GroupShard;
use super::types::{CommittedPartition, GroupId, JoinGroupRequest, SyncGroupRequest};
use crate::{CoordinatorError, Now, ShardOutput};
use rookery_base::state_budget::{Growth, Holder, StateBudget, StateUsage, allocation_bytes, map_entry_bytes};
use rookery_raft::ids::TopicName;

/// Enough empty groups to free the memory of a new group with a member.
const DISPOSALS_PER_NEW_GROUP: usize = 32;

/// Whether a group may grow by `bytes`.
pub(super) fn admit(budget: &StateBudget, group_id: &GroupId, growth: Growth, bytes: usize) -> bool {
    bytes == 0 || budget.admit_for(&Holder::of_id(group_id), growth, bytes, group_id)
}

/// The error of a join or heartbeat that was not admitted.
pub(super) fn join_refusal(growth: Growth) -> CoordinatorError {
    match growth {
        Growth::Member => CoordinatorError::CoordinatorLoadInProgress,
        _ => CoordinatorError::GroupMaxSizeReached,
    }
}

impl GroupShard {
    pub(super) fn usage(&self) -> StateUsage {
        let index = self.disposable.len() * map_entry_bytes::<GroupId, ()>();
        let bytes = self.groups.memory_bytes() + self.offsets.memory_bytes() + index;
        StateUsage::new(bytes, self.groups.len(), self.offsets.len())
    }

    /// Reports the shard's usage to the broker's budget; called after every event.
    pub(super) fn report_usage(&mut self) {
        self.apply_memory_changes();
        self.account.set(self.usage());
    }

    pub(super) fn report_loaded_usage(&mut self) {
        self.apply_memory_changes();
        self.account.set_loaded(self.usage());
    }

    /// Charges the groups' memory changes to their holders. Also maintains `disposable`, because a
    /// group's memory changes with each member and offset.
    fn apply_memory_changes(&mut self) {
        for change in self.groups.memory.take_changes().into_iter().chain(self.offsets.memory.take_changes()) {
            let id = &change.group_id;
            self.account.attribute(&Holder::of_id(id), change.released, change.added);
            if self.is_disposable(id) {
                self.disposable.insert(self.groups.shared_id(id));
            } else {
                self.disposable.remove(id);
            }
        }
    }

    /// Whether the group has neither members nor offsets, so that deleting it loses nothing.
    fn is_disposable(&self, id: &GroupId) -> bool {
        !self.offsets.has_entries(id) && self.is_unused(id)
    }

    /// Frees memory before a request that may create a group. From half the limit, it deletes some
    /// groups that the next retention pass would delete anyway.
    pub(super) fn free_memory_for(&mut self, now: Now, group_id: &str, out: &mut ShardOutput<Self>) {
        let budget = self.account.budget();
        if self.disposable.is_empty() || self.groups.contains(group_id) || budget.usage().bytes < budget.limit() / 2 {
            return;
        }
        for _ in 0..DISPOSALS_PER_NEW_GROUP {
            if let Some(id) = self.disposable.pop_first().filter(|id| self.is_disposable(id)) {
                self.remove_group(now, &id, out);
                out.allow_split();
            }
        }
        self.report_usage();
    }

    /// Whether there is memory for a new group that has offsets but no members.
    pub(super) fn admit_simple_group(&self, group_id: &GroupId) -> bool {
        admit(self.account.budget(), group_id, Growth::New, GroupTable::empty_group_bytes(group_id))
    }

    pub(super) fn admit_offset(&mut self, group_id: &GroupId, topic: &TopicName, offset: &CommittedPartition) -> bool {
        let bytes = self.offsets.growth_bytes(group_id, topic, offset.partition, &offset.metadata);
        // The earlier partitions of the same request count too.
        self.report_usage();
        admit(self.account.budget(), group_id, Growth::Existing, bytes)
    }

    pub(super) fn admit_join(&self, join: &JoinGroupRequest) -> Result<(), CoordinatorError> {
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
        if admit(self.account.budget(), &join.group_id, growth, bytes) { Ok(()) } else { Err(join_refusal(growth)) }
    }

    pub(super) fn admit_sync(&self, sync: &SyncGroupRequest) -> bool {
        let Some(group) = self.groups.get(&sync.group_id) else { return true };
        // Only the leader's SyncGroup at the end of a rebalance carries assignments.
        if group.state != GroupState::CompletingRebalance || !group.is_leader(&sync.member_id) {
            return true;
        }
        let new: usize = sync.assignments.iter().map(|(_, assignment)| allocation_bytes(assignment.len())).sum();
        let old: usize = group.members().map(|member| allocation_bytes(member.assignment.len())).sum();
        admit(self.account.budget(), &sync.group_id, Growth::Member, new.saturating_sub(old))
    }
}
