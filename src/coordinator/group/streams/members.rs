//! The members of a streams group, with the indexes and totals that follow from them.

use super::endpoints::{HostedTasks, HostedTasksByMember};
use super::task::{Role, Task, TaskId, TaskOffsets, Tasks};
use crate::group::modern::{Acknowledgement, CurrentAssignment, record_bytes};
use crate::group::types::MemberId;
use rookery_base::mutation::mutation;
use rookery_base::state_budget::{allocation_bytes, map_entry_bytes, shared_text_bytes};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::StreamsGroupMemberMetadataValue as MemberMetadata;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The member epoch of a static member that has left and keeps its tasks until its session ends.
pub(super) const AWAY_EPOCH: i32 = -2;
/// The memory of one copy of a task: in a target, in a current assignment and in the indexes.
pub(super) const TASK_BYTES: usize = map_entry_bytes::<Task, ()>()
    + size_of::<Task>()
    + map_entry_bytes::<Task, i32>()
    + map_entry_bytes::<TaskId, Holders>()
    + allocation_bytes(size_of::<(Role, MemberId)>());
pub(super) const TASK_OFFSET_BYTES: usize = map_entry_bytes::<TaskId, i64>();
/// A member's two timers, its entries in the indexes, and the first node of each of its maps.
const MEMBER_OVERHEAD_BYTES: usize = 1664;

type Holders = Vec<(Role, MemberId)>;

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment<Task>,
    pub target: Tasks,
    pub acknowledgement: Acknowledgement,
    /// As last reported; not stored.
    pub offsets: TaskOffsets,
    pub end_offsets: TaskOffsets,
}

impl Default for Member {
    fn default() -> Self {
        Self {
            metadata: MemberMetadata { instance_id: None, rack_id: None, ..Default::default() },
            current: CurrentAssignment::default(),
            target: Tasks::new(),
            acknowledgement: Acknowledgement::default(),
            offsets: TaskOffsets::new(),
            end_offsets: TaskOffsets::new(),
        }
    }
}

impl Member {
    /// Whether it is a static member that has left and not returned yet.
    pub fn is_away(&self) -> bool {
        self.current.epoch == AWAY_EPOCH
    }

    pub fn assigned(&self) -> impl Iterator<Item = Task> {
        self.current.assigned.keys().copied()
    }

    pub fn tag(&self, key: &str) -> Option<&SmolStr> {
        self.metadata.client_tags.iter().find(|tag| tag.key == key).map(|tag| &tag.value)
    }
}

#[derive(Debug, Default)]
pub(super) struct Members {
    group_id_bytes: usize,
    by_id: BTreeMap<MemberId, Member>,
    by_instance: BTreeMap<SmolStr, MemberId>,
    holders: BTreeMap<TaskId, Holders>,
    hosted_tasks: HostedTasksByMember,
    held_tasks: usize,
    /// Without the tasks.
    bytes: usize,
}

impl Members {
    pub fn new(group_id: &str) -> Self {
        Self { group_id_bytes: group_id.len(), ..Self::default() }
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn get(&self, id: &str) -> Option<&Member> {
        self.by_id.get(id)
    }

    /// The stored copy of `id` if there is one, so that long-lived copies share an allocation.
    pub fn shared_id(&self, id: &str) -> MemberId {
        self.by_id.get_key_value(id).map_or_else(|| id.into(), |(id, _)| id.clone())
    }

    pub fn with_instance(&self, instance_id: &str) -> Option<(&MemberId, &Member)> {
        self.by_id.get_key_value(self.by_instance.get(instance_id)?)
    }

    /// In order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.by_id.iter()
    }

    /// The members that have an endpoint.
    pub fn hosted_tasks(&self) -> &HostedTasksByMember {
        &self.hosted_tasks
    }

    pub fn targets_mut(&mut self) -> impl Iterator<Item = (&MemberId, &mut Tasks)> {
        self.by_id.iter_mut().map(|(id, member)| (id, &mut member.target))
    }

    /// Adds a member whose id is not in use.
    pub fn insert(&mut self, id: MemberId, member: Member) {
        for task in member.current.held() {
            let holders = self.holders.entry(task.id).or_default();
            holders.reserve_exact(1);
            holders.push((task.role, id.clone()));
            self.held_tasks += 1;
        }
        if let Some(endpoint) = &member.metadata.user_endpoint {
            let hosted =
                HostedTasks { host: endpoint.host.clone(), port: endpoint.port, tasks: member.assigned().collect() };
            Arc::make_mut(&mut self.hosted_tasks).insert(id.clone(), Arc::new(hosted));
        }
        self.by_instance.extend(member.metadata.instance_id.clone().map(|instance| (instance, id.clone())));
        self.bytes += self.member_bytes(&id, &member);
        self.by_id.insert(id, member);
    }

    pub fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.by_id.remove(id)?;
        for task in member.current.held() {
            if let Some(holders) = self.holders.get_mut(&task.id) {
                holders.retain(|(_, holder)| &**holder != id);
                if holders.is_empty() {
                    self.holders.remove(&task.id);
                }
            }
            self.held_tasks -= 1;
        }
        if let Some(instance) = &member.metadata.instance_id {
            self.by_instance.remove(instance);
        }
        Arc::make_mut(&mut self.hosted_tasks).remove(id);
        self.bytes -= self.member_bytes(id, &member);
        Some(member)
    }

    pub fn update(&mut self, id: &MemberId, change: impl FnOnce(&mut Member)) {
        if let Some(mut member) = self.remove(id) {
            change(&mut member);
            self.insert(id.clone(), member);
        }
    }

    pub fn expect_acknowledgements(&mut self, now: Duration) {
        self.by_id.values_mut().for_each(|member| member.acknowledgement.expect(now, &member.current));
    }

    /// Records what a member reports to own, and returns whether its assignment may change.
    pub fn observe_acknowledgement(&mut self, id: &str, now: Duration, owned: Option<&Tasks>) -> bool {
        self.by_id.get_mut(id).is_some_and(|member| member.acknowledgement.observe(now, &member.current, owned))
    }

    /// Whether the other members allow member `id` of `process_id` to take `task`.
    pub fn is_free(&self, task: Task, id: &MemberId, process_id: &str) -> bool {
        let mut others = self.holders.get(&task.id).into_iter().flatten().filter(|(_, holder)| holder != id);
        !others.any(|(role, holder)| {
            let both_active = *role == Role::Active && task.role == Role::Active;
            let same_process = self.get(holder).is_some_and(|other| other.metadata.process_id == process_id);
            let has_active_owner = both_active && !mutation!(AssignHeldTask);
            has_active_owner || (same_process && !mutation!(ShareTaskInProcess))
        })
    }

    /// Whether a member holds the active copy of a task.
    pub fn is_active(&self, id: TaskId) -> bool {
        self.holders.get(&id).is_some_and(|holders| holders.iter().any(|(role, _)| *role == Role::Active))
    }

    /// Estimated memory, for at least `reserved_tasks` tasks.
    pub fn memory_bytes(&self, reserved_tasks: usize) -> usize {
        self.bytes + self.held_tasks.max(reserved_tasks) * TASK_BYTES
    }

    /// The memory of a member without tasks and task offsets, including its three records.
    pub fn metadata_bytes(&self, id: &str, metadata: &MemberMetadata) -> usize {
        let texts = [&metadata.client_id, &metadata.client_host, &metadata.process_id]
            .into_iter()
            .chain(&metadata.instance_id)
            .chain(&metadata.rack_id)
            .chain(metadata.user_endpoint.iter().map(|endpoint| &endpoint.host))
            .chain(metadata.client_tags.iter().flat_map(|tag| [&tag.key, &tag.value]));
        MEMBER_OVERHEAD_BYTES
            + map_entry_bytes::<MemberId, Member>()
            + shared_text_bytes(id)
            + 3 * record_bytes(6 + self.group_id_bytes + id.len())
            + size_of_val(metadata.client_tags.as_slice())
            + texts.map(|text| shared_text_bytes(text)).sum::<usize>()
    }

    fn member_bytes(&self, id: &str, member: &Member) -> usize {
        let offsets = member.offsets.len() + member.end_offsets.len();
        self.metadata_bytes(id, &member.metadata) + offsets * TASK_OFFSET_BYTES
    }

    #[cfg(test)]
    pub fn check_counts(&self) {
        let mut rebuilt = Self { group_id_bytes: self.group_id_bytes, ..Self::default() };
        self.iter().for_each(|(id, member)| rebuilt.insert(id.clone(), member.clone()));
        assert_eq!((self.bytes, self.held_tasks), (rebuilt.bytes, rebuilt.held_tasks));
        assert_eq!(self.by_instance, rebuilt.by_instance);
        assert_eq!(self.hosted_tasks, rebuilt.hosted_tasks);
        let mut holders = self.holders.clone();
        holders.values_mut().chain(rebuilt.holders.values_mut()).for_each(|holders| holders.sort());
        assert_eq!(holders, rebuilt.holders);
    }
}
