//! Moves one member towards its target assignment. A unit is a partition or a task.
//!
//! | state | meaning | ends when |
//! |---|---|---|
//! | stable | the member has its target of `epoch` | there is a newer target |
//! | revoking | it must stop using `revoking`, and keeps its epoch | it reports none of them |
//! | waiting | other members still hold part of its target | they revoke it or are removed |
//!
//! A member *holds* its assigned and its revoking units. It receives only units that are free.

use super::GroupError;
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};

/// What a member holds. Each unit has the member epoch in which it was assigned (KIP-1251).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::group) struct CurrentAssignment<U> {
    pub epoch: i32,
    /// The epoch of the request that led to this assignment. The member repeats it until it gets a
    /// response, so any number of responses may be lost. Kafka tolerates one.
    pub previous_epoch: i32,
    pub assigned: BTreeMap<U, i32>,
    pub revoking: BTreeMap<U, i32>,
    pub is_waiting: bool,
}

impl<U> Default for CurrentAssignment<U> {
    fn default() -> Self {
        Self { epoch: 0, previous_epoch: 0, assigned: BTreeMap::new(), revoking: BTreeMap::new(), is_waiting: false }
    }
}

impl<U: Ord + Copy> CurrentAssignment<U> {
    pub fn held(&self) -> impl Iterator<Item = U> {
        self.assigned.keys().chain(self.revoking.keys()).copied()
    }

    /// The epoch since which the member holds `unit`.
    pub fn held_since(&self, unit: U) -> Option<i32> {
        self.assigned.get(&unit).or_else(|| self.revoking.get(&unit)).copied()
    }

    pub fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.epoch == assignment_epoch && self.revoking.is_empty() && !self.is_waiting
    }

    /// Accepts a heartbeat with the current epoch, with epoch 0 (KAFKA-19233), or with the previous
    /// epoch if the member holds all that it reports as `owned`.
    pub fn check_epoch(&self, epoch: i32, owned: Option<&BTreeSet<U>>) -> Result<(), GroupError> {
        let holds_all = |owned: &BTreeSet<U>| owned.iter().all(|unit| self.held_since(*unit).is_some());
        let is_retry = epoch < self.epoch && epoch == self.previous_epoch && owned.is_some_and(holds_all);
        if epoch == 0 || epoch == self.epoch || (is_retry && !mutation!(FenceAfterLostResponse)) {
            return Ok(());
        }
        let message = format!("The member epoch is {}, not {epoch}. Drop the assignment and rejoin.", self.epoch);
        Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
    }

    /// The next step towards `target`, or `None` if nothing changes.
    ///
    /// `request_epoch` and `owned` are what the member reports; without `owned` it may use all that
    /// it holds. `is_free` says whether the other members allow this one to take a unit. It is not
    /// called for units that this member holds.
    pub fn reconcile(
        &self,
        request_epoch: i32,
        owned: Option<&BTreeSet<U>>,
        target_epoch: i32,
        target: &BTreeSet<U>,
        is_free: impl Fn(U) -> bool,
    ) -> Option<Self> {
        let uses_any = |units: &BTreeMap<U, i32>| units.keys().any(|unit| owned.is_none_or(|all| all.contains(unit)));
        if uses_any(&self.revoking) && !mutation!(ReleaseBeforeRevocation) {
            return None;
        }
        let (assigned, surplus): (BTreeMap<U, i32>, BTreeMap<U, i32>) =
            self.assigned.clone().into_iter().partition(|(unit, _)| target.contains(unit));
        let mut next = Self { epoch: self.epoch, previous_epoch: self.previous_epoch, assigned, ..Self::default() };
        if uses_any(&surplus) {
            next.revoking = surplus;
        } else {
            next.epoch = target_epoch;
            for &unit in target.iter().filter(|unit| !self.assigned.contains_key(unit)) {
                if self.revoking.contains_key(&unit) || is_free(unit) || mutation!(AssignHeldPartition) {
                    next.assigned.insert(unit, target_epoch);
                } else {
                    next.is_waiting = true;
                }
            }
        }
        (next != *self).then_some(Self { previous_epoch: request_epoch, ..next })
    }
}
