//! The in-sync replicas as the leader knows them, and its proposals to change them.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `Committed` | a follower catches up, or lags | `PendingExpand`, `PendingShrink` |
//! | `Committed` | an uncleanly elected leader starts to lead (KIP-704) | `PendingRecovery` |
//! | `Pending*` | a newer partition epoch arrives in the metadata | `Committed`, with the metadata's ISR |
//! | `Pending*` | the controller rejects the proposal definitively ([`super::isr_task`]) | `Committed`, with the old ISR |
//!
//! The controller may commit a proposal long before the leader sees it in the metadata, or never.
//! The leader must be safe in both cases: the high watermark waits for the **maximal** ISR (the
//! union of the committed and the proposed ISR), and `min.insync.replicas` is compared with the
//! **minimal** ISR (their intersection). So a record is committed only once it is on every replica
//! that the controller could elect from the ISR (KIP-497; Vanlightly's "replication quorum superset
//! property").

use rookery_base::mutation::mutation;
use rookery_raft::ids::{BrokerEpoch, NodeId};
use std::collections::BTreeSet;

/// What the leader of a partition knows about its in-sync replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IsrState {
    /// No proposal is pending. The ISR is that of the highest partition epoch seen.
    Committed {
        /// The in-sync replicas, the leader among them.
        isr: BTreeSet<NodeId>,
    },
    /// A caught-up follower is proposed as a member.
    PendingExpand {
        /// The committed set.
        isr: BTreeSet<NodeId>,
        /// The follower to add.
        adding: NodeId,
        /// The broker epoch in which the follower caught up. The proposal does not cover a later
        /// incarnation, which may have lost those records (KIP-903).
        broker_epoch: BrokerEpoch,
    },
    /// Lagging followers are proposed to leave.
    PendingShrink {
        /// The committed set.
        isr: BTreeSet<NodeId>,
        /// The followers to remove.
        removing: BTreeSet<NodeId>,
    },
    /// The unchanged ISR is proposed, to report that the leader has recovered.
    PendingRecovery {
        /// The committed set.
        isr: BTreeSet<NodeId>,
    },
}

impl IsrState {
    /// The ISR in the latest metadata.
    pub fn committed(&self) -> &BTreeSet<NodeId> {
        match self {
            Self::Committed { isr }
            | Self::PendingExpand { isr, .. }
            | Self::PendingShrink { isr, .. }
            | Self::PendingRecovery { isr } => isr,
        }
    }

    /// Whether the high watermark must wait for this replica.
    pub fn in_maximal(&self, node: NodeId) -> bool {
        match self {
            Self::PendingExpand { adding, .. } if *adding == node => !mutation!(IgnoreProposedMember),
            Self::PendingShrink { removing, .. } if removing.contains(&node) => !mutation!(IgnoreLeavingMember),
            _ => self.committed().contains(&node),
        }
    }

    /// The union of the committed and the proposed ISR.
    pub fn maximal(&self) -> BTreeSet<NodeId> {
        let mut all = self.committed().clone();
        if let Self::PendingExpand { adding, .. } = self {
            all.insert(*adding);
        }
        all
    }

    /// The number of replicas that stay in the ISR whether or not the proposal is committed. It is
    /// compared with `min.insync.replicas`.
    pub fn minimal_len(&self) -> usize {
        match self {
            Self::Committed { isr } | Self::PendingExpand { isr, .. } | Self::PendingRecovery { isr } => isr.len(),
            Self::PendingShrink { isr, removing } => isr.difference(removing).count(),
        }
    }

    /// Whether a proposal is pending. Only one can be pending at a time.
    pub fn is_pending(&self) -> bool {
        !matches!(self, Self::Committed { .. })
    }

    /// The proposed ISR, if a proposal is pending.
    pub fn proposed(&self) -> Option<BTreeSet<NodeId>> {
        match self {
            Self::Committed { .. } => None,
            Self::PendingExpand { .. } | Self::PendingRecovery { .. } => Some(self.maximal()),
            Self::PendingShrink { isr, removing } => Some(isr.difference(removing).copied().collect()),
        }
    }

    /// Discards the proposal. Safe only if the controller can no longer commit it.
    pub(super) fn roll_back(&mut self) {
        let isr = self.committed().clone();
        *self = Self::Committed { isr };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[i32]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn while_pending_the_larger_set_commits_and_the_smaller_one_counts() {
        let expand = IsrState::PendingExpand { isr: set(&[1, 2]), adding: NodeId(3), broker_epoch: BrokerEpoch(13) };
        assert_eq!(expand.maximal(), set(&[1, 2, 3]));
        assert_eq!(expand.minimal_len(), 2);
        assert_eq!(expand.proposed(), Some(set(&[1, 2, 3])));

        let mut shrink = IsrState::PendingShrink { isr: set(&[1, 2, 3]), removing: set(&[2, 3]) };
        assert_eq!(shrink.maximal(), set(&[1, 2, 3]));
        assert!(shrink.in_maximal(NodeId(3)));
        assert_eq!(shrink.minimal_len(), 1);
        assert_eq!(shrink.proposed(), Some(set(&[1])));
        shrink.roll_back();
        assert_eq!(shrink, IsrState::Committed { isr: set(&[1, 2, 3]) });
    }
}
