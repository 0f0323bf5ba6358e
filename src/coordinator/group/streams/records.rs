//! Writes a streams group as Kafka's record types, and restores it from the live records.

use super::group::StreamsGroup;
use super::members::Member;
use super::task::{Role, Task, TaskId, Tasks, by_subtopology};
use super::topology::Topology;
use crate::DecodeError;
use crate::group::modern::{CurrentAssignment, GroupContext, GroupKind, ModernGroup, ModernRecord};
use crate::group::types::{GroupId, MemberId};
use rookery_base::mutation::mutation;
use rookery_protocol::messages::data::{
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue, StreamsGroupMemberMetadataKey,
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey, StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataValue as AssignmentEpochValue,
    streams_group_current_member_assignment_value as current, streams_group_target_assignment_member_value as target,
};
use std::collections::BTreeMap;

const GROUP: i16 = 17;
const MEMBER: i16 = 19;
const ASSIGNMENT_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// The member states of a current assignment. Consumer groups number them differently.
const STABLE: i8 = 1;
const UNREVOKED_TASKS: i8 = 2;
const UNRELEASED_TASKS: i8 = 3;

pub(in crate::group) const KIND: GroupKind = GroupKind {
    record_types: &[GROUP, MEMBER, ASSIGNMENT_EPOCH, TARGET, CURRENT, TOPOLOGY],
    validate: |record| restore("".into(), std::slice::from_ref(record)).map(drop),
    restore,
};

/// All three records of a group have this key layout.
fn group_key(group_id: &str) -> StreamsGroupMetadataKey {
    StreamsGroupMetadataKey { group_id: group_id.into() }
}

/// All three records of a member have this key layout.
fn member_key(group_id: &str, member_id: &str) -> StreamsGroupMemberMetadataKey {
    StreamsGroupMemberMetadataKey { group_id: group_id.into(), member_id: member_id.into() }
}

pub(super) fn put_group(cx: &mut GroupContext<'_>, group: &StreamsGroup) {
    cx.put(GROUP, &group_key(&group.id), &group.metadata);
}

pub(super) fn put_topology(cx: &mut GroupContext<'_>, group: &StreamsGroup) {
    cx.put(TOPOLOGY, &group_key(&group.id), group.topology.record());
}

pub(super) fn put_assignment_epoch(cx: &mut GroupContext<'_>, group: &mut StreamsGroup) {
    group.assigned_unix_ms = cx.now.unix_ms;
    let value = AssignmentEpochValue { assignment_epoch: group.assignment_epoch, assignment_timestamp: cx.now.unix_ms };
    cx.put(ASSIGNMENT_EPOCH, &group_key(&group.id), &value);
}

pub(super) fn put_member(cx: &mut GroupContext<'_>, group_id: &str, id: &str, value: &StreamsGroupMemberMetadataValue) {
    cx.put(MEMBER, &member_key(group_id, id), value);
}

pub(super) fn put_target(cx: &mut GroupContext<'_>, group_id: &str, topology: &Topology, id: &str, tasks: &Tasks) {
    let list = |role| {
        let tasks = by_subtopology(tasks.iter().copied(), role).into_iter();
        tasks.map(|(index, partitions)| target::TaskIds { subtopology_id: topology.id_of(index), partitions }).collect()
    };
    let value =
        TargetValue { active_tasks: list(Role::Active), standby_tasks: list(Role::Standby), ..Default::default() };
    cx.put(TARGET, &member_key(group_id, id), &value);
}

pub(super) fn put_current(cx: &mut GroupContext<'_>, group: &StreamsGroup, id: &str, held: &CurrentAssignment<Task>) {
    let list = |tasks: &BTreeMap<Task, i32>, role| {
        let entries = by_subtopology(tasks.keys().copied(), role).into_iter().map(|(subtopology, partitions)| {
            let epochs =
                partitions.iter().map(|&partition| tasks[&Task { id: TaskId { subtopology, partition }, role }]);
            let assignment_epochs = (role == Role::Active).then(|| epochs.collect());
            current::TaskIds { subtopology_id: group.topology.id_of(subtopology), partitions, assignment_epochs }
        });
        entries.collect()
    };
    let value = CurrentValue {
        member_epoch: held.epoch,
        previous_member_epoch: held.previous_epoch,
        state: match (held.revoking.is_empty(), held.is_waiting) {
            (false, _) => UNREVOKED_TASKS,
            (true, true) => UNRELEASED_TASKS,
            (true, false) => STABLE,
        },
        active_tasks: list(&held.assigned, Role::Active),
        standby_tasks: list(&held.assigned, Role::Standby),
        active_tasks_pending_revocation: list(&held.revoking, Role::Active),
        standby_tasks_pending_revocation: list(&held.revoking, Role::Standby),
        ..Default::default()
    };
    cx.put(CURRENT, &member_key(&group.id, id), &value);
}

pub(super) fn delete_member(cx: &mut GroupContext<'_>, group_id: &str, id: &str) {
    for record_type in [CURRENT, TARGET, MEMBER] {
        cx.tombstone(record_type, &member_key(group_id, id));
    }
}

/// Writes the tombstones of a group, which must be empty.
pub(super) fn delete_group(cx: &mut GroupContext<'_>, group_id: &str) {
    for record_type in [ASSIGNMENT_EPOCH, GROUP, TOPOLOGY] {
        cx.tombstone(record_type, &group_key(group_id));
    }
}

/// Builds a group from any subset of its records. A member with missing records expires like any
/// other.
fn restore(id: GroupId, records: &[ModernRecord]) -> Result<Box<dyn ModernGroup>, DecodeError> {
    let mut group = StreamsGroup::new(id);
    let mut members: BTreeMap<MemberId, Member> = BTreeMap::new();
    // Tasks refer to the topology, which has the highest record type.
    for record in records.iter().rev() {
        match record.record_type() {
            TOPOLOGY => {
                let malformed = |reason| DecodeError::Malformed { record_type: TOPOLOGY, reason };
                group.topology = Topology::new(record.value()?).map_err(malformed)?;
            }
            GROUP => group.metadata = record.value()?,
            ASSIGNMENT_EPOCH => {
                let value: AssignmentEpochValue = record.value()?;
                group.assignment_epoch = value.assignment_epoch;
                group.assigned_unix_ms = value.assignment_timestamp;
            }
            record_type => {
                let key: StreamsGroupMemberMetadataKey = record.key()?;
                let member = members.entry(key.member_id.as_str().into()).or_default();
                match record_type {
                    TARGET => member.target = read_target(&group.topology, &record.value()?),
                    CURRENT => member.current = read_current(&group.topology, &record.value()?),
                    _ => member.metadata = record.value()?,
                }
            }
        }
    }
    for (id, member) in members {
        group.reserved_tasks += member.target.len();
        group.members.insert(id, member);
    }
    Ok(Box::new(group))
}

fn read_tasks(topology: &Topology, subtopology_id: &str, partitions: &[i32], role: Role) -> Vec<Task> {
    let Some(subtopology) = topology.index_of(subtopology_id) else { return Vec::new() };
    partitions.iter().map(|&partition| Task { id: TaskId { subtopology, partition }, role }).collect()
}

fn read_target(topology: &Topology, value: &TargetValue) -> Tasks {
    let mut tasks = Tasks::new();
    for (list, role) in [(&value.active_tasks, Role::Active), (&value.standby_tasks, Role::Standby)] {
        tasks.extend(list.iter().flat_map(|ids| read_tasks(topology, &ids.subtopology_id, &ids.partitions, role)));
    }
    tasks
}

fn read_current(topology: &Topology, value: &CurrentValue) -> CurrentAssignment<Task> {
    let read = |active: &[current::TaskIds], standby: &[current::TaskIds]| {
        let mut tasks = BTreeMap::new();
        for (list, role) in [(active, Role::Active), (standby, Role::Standby)] {
            for ids in list {
                let epochs =
                    ids.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(value.member_epoch));
                tasks.extend(read_tasks(topology, &ids.subtopology_id, &ids.partitions, role).into_iter().zip(epochs));
            }
        }
        tasks
    };
    let revoking = read(&value.active_tasks_pending_revocation, &value.standby_tasks_pending_revocation);
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: read(&value.active_tasks, &value.standby_tasks),
        revoking: if mutation!(ForgetRevokingTasks) { BTreeMap::new() } else { revoking },
        // A member in a state of a newer release is reconciled again.
        is_waiting: ![STABLE, UNREVOKED_TASKS].contains(&value.state),
    }
}
