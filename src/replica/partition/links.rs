//! Handles a partial network failure for one partition: drops unreachable followers from the ISR,
//! and fails waiting produces once the lease is lost. Neither changes the replica's role.

use super::Partition;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{LeaderEpoch, NodeId};

impl Partition {
    /// Treats these followers as lagging, which proposes their removal from the ISR.
    pub(crate) fn drop_followers(&self, unreachable: &[NodeId], slow: &[NodeId]) {
        let leads = self.replication.lock().leading.is_some();
        let dropped = leads
            && self
                .activate()
                .leading
                .as_mut()
                .is_some_and(|leader_state| leader_state.drop_followers(unreachable, slow));
        if dropped {
            self.check_lag();
        }
    }

    /// Fails the waiting produces unless this replica leads with a valid lease. Their records stay
    /// in the log and may still be committed, as after a leader change.
    pub(crate) fn fail_requests_without_lease(&self) {
        if !self.leads_with_lease(LeaderEpoch::NONE) && !mutation!(KeepWaitersWithoutLease) {
            let waiting = self.produces.lock().drain();
            self.fail_and_wake_requests(waiting);
        }
    }
}
