//! A partition's replica assignment, and how a reassignment changes it (KIP-455).
//!
//! # States
//!
//! | state | replicas | adding | removing |
//! |---|---|---|---|
//! | settled | the current replicas | – | – |
//! | reassigning | the target, then the replicas to remove | new replicas in the target | original replicas outside the target |
//!
//! | from | to | when |
//! |---|---|---|
//! | any | reassigning | a target is set ([`Assignment::towards`]); adding replicas outside it are dropped at once |
//! | reassigning | settled, unchanged | the target is the original assignment, which cancels the reassignment |
//! | reassigning | settled, at the target | the target is in sync ([`Assignment::reached`]), checked at every partition change |
//!
//! # Invariants
//!
//! - **No needed copy is dropped.** A removing replica stays a full ISR member until all adding
//!   replicas, and at least `min.insync.replicas` of the target, are in sync. A reassignment to
//!   fewer replicas waits for the whole target. [`super::reassignment`] refuses a cancellation
//!   unless enough original replicas hold every committed record.
//! - **The number of replicas that a commit needs changes only on completion.** Adding replicas do
//!   not count ([`PartitionRegistration::replication_factor`]), so a partition with one replica
//!   accepts writes while its second catches up.
//! - **A removed replica's fetches stop counting.** Removing a replica bumps the leader epoch
//!   ([`super::partition_change_builder`]). The replica deletes its log and starts empty if it is
//!   added again, while its earlier fetch requests may still be in flight.

use crate::ids::{DirectoryId, NodeId};
use crate::mutation::mutation;
use crate::record::{DirectoryList, PartitionRegistration, ReplicaList};

/// The assignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    /// Every replica; the preferred leader first.
    pub replicas: ReplicaList,
    /// The directory of each replica.
    pub directories: DirectoryList,
    /// The replicas that a running reassignment adds.
    pub adding: ReplicaList,
    /// The replicas that it removes.
    pub removing: ReplicaList,
}

impl Assignment {
    pub(super) fn of(partition: &PartitionRegistration) -> Self {
        Self {
            replicas: partition.replicas.clone(),
            directories: partition.directories.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
        }
    }

    pub(super) fn directory_of(&self, replica: NodeId) -> DirectoryId {
        let at = self.replicas.iter().position(|r| *r == replica);
        at.and_then(|at| self.directories.get(at)).copied().unwrap_or(DirectoryId::NONE)
    }

    pub(super) fn set_directory(&mut self, replica: NodeId, directory: DirectoryId) {
        if let Some(at) = self.replicas.iter().position(|r| *r == replica)
            && let Some(slot) = self.directories.get_mut(at)
        {
            *slot = directory;
        }
    }

    /// Starts a reassignment from the original replicas to `target`, replacing any running one.
    /// `home` returns the directory of a new replica.
    pub(super) fn towards(&self, target: &[NodeId], home: impl Fn(NodeId) -> DirectoryId) -> Self {
        let before: ReplicaList = self.replicas.iter().copied().filter(|r| !self.adding.contains(r)).collect();
        let removing: ReplicaList = before.iter().copied().filter(|r| !target.contains(r)).collect();
        let replicas: ReplicaList = target.iter().chain(&removing).copied().collect();
        let directory = |r: &NodeId| if self.replicas.contains(r) { self.directory_of(*r) } else { home(*r) };
        Self {
            directories: replicas.iter().map(directory).collect(),
            adding: target.iter().copied().filter(|r| !before.contains(r)).collect(),
            replicas,
            removing,
        }
    }

    /// The assignment after the running reassignment, if `isr` allows it to complete.
    pub(super) fn reached(&self, isr: &[NodeId], min_insync_replicas: usize) -> Option<Self> {
        if self.adding.is_empty() && self.removing.is_empty() {
            return None;
        }
        let stays = |replica: &&NodeId| !self.removing.contains(replica);
        let replicas: ReplicaList = self.replicas.iter().filter(stays).copied().collect();
        let in_sync = isr.iter().filter(stays).count();
        let needed = match self.adding.len() < self.removing.len() {
            true => replicas.len(),
            false => min_insync_replicas.min(replicas.len()),
        };
        // Dropping replicas is safe: enough remaining ones are in the ISR, so they have every
        // committed record. Damage that no read has found yet is not considered.
        let is_reached = in_sync >= needed.max(1) && self.adding.iter().all(|replica| isr.contains(replica));
        (is_reached || mutation!(MoveBeforeCaughtUp)).then(|| Self {
            directories: replicas.iter().map(|r| self.directory_of(*r)).collect(),
            replicas,
            adding: ReplicaList::new(),
            removing: ReplicaList::new(),
        })
    }

    /// The number of replicas, without those being added. It caps `min.insync.replicas`.
    pub(super) fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(ids: &[i32]) -> ReplicaList {
        ids.iter().copied().map(NodeId).collect()
    }

    fn settled(ids: &[i32]) -> Assignment {
        let directories = ids.iter().map(|id| directory(NodeId(*id))).collect();
        Assignment { replicas: list(ids), directories, adding: list(&[]), removing: list(&[]) }
    }

    fn directory(id: NodeId) -> DirectoryId {
        DirectoryId(uuid::Uuid::from_u128(id.0 as u128 + 100))
    }

    fn moving(from: &[i32], to: &[i32]) -> Assignment {
        settled(from).towards(&list(to), directory)
    }

    #[test]
    fn a_move_keeps_everybody_until_the_target_is_in_sync() {
        let to_new = moving(&[1, 2, 3], &[4, 1, 2]);
        assert_eq!(
            (&to_new.replicas, &to_new.adding, &to_new.removing),
            (&list(&[4, 1, 2, 3]), &list(&[4]), &list(&[3]))
        );
        assert_eq!(to_new.replication_factor(), 3);
        assert_eq!(to_new.reached(&list(&[1, 2, 3]), 2), None, "4 is not in sync");
        assert_eq!(to_new.reached(&list(&[4, 3]), 2), None, "only one of the target would be left");
        assert_eq!(to_new.reached(&list(&[4, 1, 3]), 2), Some(settled(&[4, 1, 2])));
        assert_eq!(to_new.reached(&list(&[4]), 1), Some(settled(&[4, 1, 2])));
    }

    #[test]
    fn fewer_replicas_are_had_only_once_all_of_them_are_in_sync() {
        let to_fewer = moving(&[1, 2, 3], &[1, 2]);
        assert_eq!(to_fewer.reached(&list(&[1, 3]), 1), None);
        assert_eq!(to_fewer.reached(&list(&[1, 2]), 1), Some(settled(&[1, 2])));
        assert_eq!(moving(&[1], &[1, 2, 3]).replication_factor(), 1, "who is added does not count yet");
    }

    #[test]
    fn another_target_forgets_the_one_before_and_never_where_it_began() {
        let second = moving(&[1, 2], &[3, 4]).towards(&list(&[2, 5]), directory);
        assert_eq!((&second.replicas, &second.adding, &second.removing), (&list(&[2, 5, 1]), &list(&[5]), &list(&[1])));
        assert_eq!(second.towards(&list(&[1, 2]), directory), settled(&[1, 2]), "cancelled");
        let same_brokers = settled(&[1, 2]).towards(&list(&[2, 1]), directory);
        assert_eq!(same_brokers, settled(&[2, 1]), "another order is no move");
    }
}
