//! The `sticky` task assignor: a pure function from members and tasks to a target assignment.
//!
//! # Guarantees
//! - Every task is active on one member. Members differ by at most one in their number of active
//!   tasks, and in their number of stateful active tasks.
//! - A stateful task has the configured number of standbys, as far as there are other processes.
//!   No process has two copies of a task, because its threads share one state directory.
//! - Within that balance, a task stays on its member, or else goes to a process that has its state.
//! - A standby goes to a process that shares the fewest tag values with the task's other copies.
//!
//! A task that moves costs one scan of the members.

use super::task::{Role, Task, TaskId, TaskOffsets, Tasks};
use rookery_protocol::codec::SmolStr;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NAME: &str = "sticky";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SubtopologySpec {
    pub tasks: i32,
    /// Whether it has a changelog.
    pub is_stateful: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct MemberSpec {
    pub process_id: SmolStr,
    /// The member's value for each of `streams.rack.aware.assignment.tags`.
    pub tags: Vec<Option<SmolStr>>,
    /// Its previous target assignment.
    pub previous: Tasks,
    /// The state that it reported to have on disk.
    pub offsets: TaskOffsets,
}

/// Returns the tasks of each member, in the order of `members`.
pub(super) fn assign(subtopologies: &[SubtopologySpec], members: &[MemberSpec], standbys: usize) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let tasks = |stateful: bool| {
        let specs = (0..).zip(subtopologies).filter(|(_, spec)| spec.is_stateful == stateful);
        let mut tasks: Vec<_> = specs
            .flat_map(|(subtopology, spec)| (0..spec.tasks).map(move |partition| TaskId { subtopology, partition }))
            .collect();
        // A member with too many tasks keeps the first ones, so it keeps some of each subtopology.
        tasks.sort_by_key(|task| task.partition);
        tasks
    };
    let stateful = tasks(true);
    let mut builder = Builder::new(members);
    builder.assign_active(stateful.clone());
    builder.assign_active(tasks(false));
    builder.assign_standbys(&stateful, standbys.min(builder.processes.len() - 1));
    builder.assigned
}

/// Why a member has a task's state; the most recent state sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LocalState {
    Assigned(Role),
    OnDisk(Reverse<i64>),
}

#[derive(Default)]
struct Process {
    members: Vec<usize>,
    tasks: usize,
}

/// Each member gets `base` active tasks, and `extra` members get one more.
struct Quota {
    base: usize,
    extra: usize,
}

/// Members and processes are indexes.
struct Builder<'a> {
    members: &'a [MemberSpec],
    process_of: Vec<usize>,
    processes: Vec<Process>,
    local_state: BTreeMap<TaskId, Vec<(LocalState, usize)>>,
    assigned: Vec<Tasks>,
    /// The members that have each task so far.
    copies: BTreeMap<TaskId, Vec<usize>>,
}

impl<'a> Builder<'a> {
    fn new(members: &'a [MemberSpec]) -> Self {
        let mut indexes = BTreeMap::new();
        let mut processes = Vec::new();
        let mut process_of = Vec::new();
        let mut local_state: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (member, spec) in members.iter().enumerate() {
            let process = *indexes.entry(&spec.process_id).or_insert(processes.len());
            processes.resize_with(indexes.len(), Process::default);
            processes[process].members.push(member);
            process_of.push(process);
            let assigned = spec.previous.iter().map(|task| (task.id, LocalState::Assigned(task.role)));
            let on_disk = spec.offsets.iter().map(|(id, offset)| (*id, LocalState::OnDisk(Reverse(*offset))));
            for (id, state) in assigned.chain(on_disk) {
                local_state.entry(id).or_default().push((state, member));
            }
        }
        local_state.values_mut().for_each(|holders| holders.sort_unstable());
        let assigned = vec![Tasks::new(); members.len()];
        Self { members, process_of, processes, local_state, assigned, copies: BTreeMap::new() }
    }

    fn assign_active(&mut self, mut tasks: Vec<TaskId>) {
        let total = self.copies.len() + tasks.len();
        let base = total / self.members.len();
        let above_base = self.assigned.iter().filter(|tasks| tasks.len() > base).count();
        let mut quota = Quota { base, extra: total % self.members.len() - above_base };
        self.place_active(&mut tasks, &mut quota, |this, id, limit| {
            // First, a task stays with its previous owner.
            let &(state, member) = this.local_state.get(&id)?.first()?;
            (state == LocalState::Assigned(Role::Active) && this.load(member) < limit).then_some(member)
        });
        self.place_active(&mut tasks, &mut quota, |this, id, limit| {
            // Second, it goes to a process that has its state.
            this.members_with_state(id).find(|&member| this.load(member) < limit)
        });
        // In this order the tasks of each subtopology are spread over the members.
        tasks.sort_unstable();
        self.place_active(&mut tasks, &mut quota, |this, _, _| {
            (0..this.members.len()).min_by_key(|&member| this.load_order(member))
        });
    }

    /// Removes from `tasks` those for which `choose` finds a member with a load below the limit.
    fn place_active(
        &mut self,
        tasks: &mut Vec<TaskId>,
        quota: &mut Quota,
        choose: impl Fn(&Self, TaskId, usize) -> Option<usize>,
    ) {
        tasks.retain(|&id| {
            let Some(member) = choose(self, id, quota.base + usize::from(quota.extra > 0)) else { return true };
            quota.extra -= usize::from(self.load(member) == quota.base);
            self.add(member, Task { id, role: Role::Active });
            false
        });
    }

    fn assign_standbys(&mut self, tasks: &[TaskId], standbys: usize) {
        let limit = (self.copies.len() + tasks.len() * standbys).div_ceil(self.members.len());
        let mut unplaced = Vec::new();
        for &id in tasks.iter().flat_map(|id| std::iter::repeat_n(id, standbys)) {
            match self.sticky_standby(id, limit) {
                Some(member) => self.add(member, Task { id, role: Role::Standby }),
                None => unplaced.push(id),
            }
        }
        for id in unplaced {
            if let Some((_, member)) = self.best_standby(id) {
                self.add(member, Task { id, role: Role::Standby });
            }
        }
    }

    /// A member that already has the task's state, unless another one spreads the tags better.
    fn sticky_standby(&self, id: TaskId, limit: usize) -> Option<usize> {
        let candidates = self.members_with_state(id).filter(|&member| self.load(member) < limit);
        let allowed = candidates.filter_map(|member| Some((self.shared_tags(id, member)?, member)));
        let (shared, member) = allowed.min_by_key(|&(shared, _)| shared)?;
        (shared == 0 || self.best_standby(id).is_some_and(|(fewest, _)| shared == fewest)).then_some(member)
    }

    /// The fewest shared tag values, and the least loaded member that has them.
    fn best_standby(&self, id: TaskId) -> Option<(usize, usize)> {
        let allowed = (0..self.members.len()).filter_map(|member| Some((self.shared_tags(id, member)?, member)));
        allowed.min_by_key(|&(shared, member)| (shared, self.load_order(member)))
    }

    /// How many tag values `member` shares with the task's copies; `None` if its process has one.
    fn shared_tags(&self, id: TaskId, member: usize) -> Option<usize> {
        let shared = |&other: &usize| {
            let pairs = self.members[member].tags.iter().zip(&self.members[other].tags);
            // A member without the tag may be in the same zone.
            let equal = pairs.filter(|(own, others)| own.is_none() || own == others);
            (self.process_of[member] != self.process_of[other]).then(|| equal.count())
        };
        self.copies.get(&id)?.iter().map(shared).sum()
    }

    /// Each member that has the task's state, followed by the members of its process.
    fn members_with_state(&self, id: TaskId) -> impl Iterator<Item = usize> {
        let mut seen = BTreeSet::new();
        let holders = self.local_state.get(&id).into_iter().flatten().map(|&(_, member)| member);
        holders.filter(move |&member| seen.insert(self.process_of[member])).flat_map(|member| {
            std::iter::once(member).chain(self.processes[self.process_of[member]].members.iter().copied())
        })
    }

    fn load(&self, member: usize) -> usize {
        self.assigned[member].len()
    }

    /// Among equally loaded members, prefers the process with the fewest tasks per member.
    fn load_order(&self, member: usize) -> (usize, usize) {
        let process = &self.processes[self.process_of[member]];
        (self.load(member), process.tasks * self.members.len() / process.members.len())
    }

    fn add(&mut self, member: usize, task: Task) {
        self.assigned[member].insert(task);
        self.copies.entry(task.id).or_default().push(member);
        self.processes[self.process_of[member]].tasks += 1;
    }
}
