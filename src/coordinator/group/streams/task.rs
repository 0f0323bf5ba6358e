//! Tasks: the units that a streams group assigns.

use std::collections::{BTreeMap, BTreeSet};

/// One partition of a subtopology's input topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId {
    /// An index into the group's topology, which never changes.
    pub subtopology: u16,
    pub partition: i32,
}

/// What a member does with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// Processes the input and commits its offsets.
    Active,
    /// Keeps a copy of the task's state by reading the changelogs.
    Standby,
}

/// One copy of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub id: TaskId,
    pub role: Role,
}

pub(super) type Tasks = BTreeSet<Task>;

/// For each task, the sum of the offsets of its changelogs.
pub(super) type TaskOffsets = BTreeMap<TaskId, i64>;

/// The partitions of the tasks that have `role`, by subtopology.
pub(super) fn by_subtopology(tasks: impl IntoIterator<Item = Task>, role: Role) -> BTreeMap<u16, Vec<i32>> {
    let mut partitions: BTreeMap<u16, Vec<i32>> = BTreeMap::new();
    for task in tasks.into_iter().filter(|task| task.role == role) {
        partitions.entry(task.id.subtopology).or_default().push(task.id.partition);
    }
    partitions
}
