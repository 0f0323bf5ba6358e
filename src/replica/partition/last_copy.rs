//! Keeps a damaged log in service while no other replica can take its place.
//!
//! | the log | becomes | when |
//! |---|---|---|
//! | damaged | failed | another replica is in the ISR, and the log is not held |
//! | failed | damaged | no other replica is in the ISR or about to be elected, or the log is held |
//!
//! A *held* log keeps committed records that its leader lacks (`hold.rs`). A failed log is offline,
//! and a damaged one serves its intact records. A resumed one takes part in elections again, but
//! does not regain its place in the ISR or ELR. A log that failed while loading cannot resume,
//! because its end or its producers are unknown.

use super::Partition;
use super::hold::awaits_election;
use rookery_base::mutation::mutation;
use rookery_raft::ids::NodeId;
use rookery_raft::image::PartitionRegistration;

impl Partition {
    /// Whether another replica is in the ISR. True if the metadata lacks the partition.
    pub(crate) fn has_in_sync_peer(&self) -> bool {
        let node = self.context.node;
        self.context.image.load().partition(self.id).is_none_or(|state| {
            state.isr.iter().any(|id| *id != node) || (mutation!(LastCopyGivesUp) && has_other_replicas(state, node))
        })
    }

    /// Whether another replica has every committed record, and can be elected cleanly now.
    pub(crate) fn has_successor(&self) -> bool {
        let image = self.context.image.load();
        let Some(state) = image.partition(self.id) else { return true };
        let can_lead = |id: NodeId| {
            let broker = image.cluster.broker(id).zip(state.directory_of(id));
            broker.is_some_and(|(broker, directory)| broker.is_active() && broker.can_host(directory))
        };
        self.has_in_sync_peer() || state.elr.iter().any(|id| *id != self.context.node && can_lead(*id))
    }

    /// Whether this damaged log may go offline, because it is not the last copy of any committed
    /// record.
    pub(crate) fn may_mark_failed(&self) -> bool {
        // Evidence: a member of the ISR has every committed record, unless a hold shows otherwise.
        self.has_in_sync_peer() && !awaits_election(&self.context.image.load(), &self.log())
    }

    /// Whether the whole log was copied since the replica was added, and has no known damage
    /// (`replica_manager/new_copies.rs`).
    pub(crate) fn has_new_copy(&self) -> bool {
        let role = self.role.read();
        let log = &role.log;
        role.was_added_empty && log.failure().is_none() && log.unreadable().is_none() && log.damaged().is_empty()
    }

    /// Resumes a failed log that may be the last copy. If this returns true, the caller applies the
    /// topic's configs and the replica's role.
    pub(crate) fn resume_last_copy(&self) -> bool {
        let is_needed = !self.has_successor() || awaits_election(&self.context.image.load(), &self.log());
        let mut role = self.role.write();
        // Only the report of the failure makes the controller end a resigned epoch.
        let has_resigned = role.leader == self.context.node && role.failed_in >= Some(role.leader_epoch);
        let resumes = is_needed && !has_resigned && !mutation!(LastCopyGivesUp) && role.log.resume();
        if resumes {
            role.failed_in = None;
            role.has_been_in_isr = false;
        }
        resumes
    }
}

/// Whether a broker other than `node` has a replica. One that is being added counts once in sync.
pub(crate) fn has_other_replicas(state: &PartitionRegistration, node: NodeId) -> bool {
    state.replicas.iter().any(|id| *id != node && (!state.adding.contains(id) || state.isr.contains(id)))
}
