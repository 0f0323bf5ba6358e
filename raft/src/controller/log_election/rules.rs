//! Picks the leader of one partition from the reported logs.
//!
//! A *member* is in the ELR, or in the ISR of a partition without a leader.
//!
//! 1. A restarted member that lacks a record below another log's high watermark counts as *rolled
//!    back* (its disk is an older copy), and cannot win cleanly.
//! 2. Of the other members, the highest last epoch wins, then the highest end.
//! 3. Another replica leads instead if the winner's log is a prefix of its own.
//!
//! Records from before the last unclean election count for neither 1 nor 3. Only an unclean
//! election ranks all replicas by epoch: an uncommitted tail can have a higher epoch than
//! committed records.

use super::LogSummary;
use crate::controller::Suitability;
use crate::ids::{LeaderEpoch, NodeId};
use crate::mutation::mutation;
use crate::record::{PartitionRegistration, ReplicaList};
use std::cmp::Reverse;
use std::time::Duration;

/// A replica that has reported its log.
pub(super) struct Replica<'a> {
    pub id: NodeId,
    pub log: &'a LogSummary,
    /// Whether it has been in the ISR since its broker opened its store.
    pub has_been_in_isr: bool,
    pub is_restored: bool,
    pub suitability: Suitability,
    /// The time since its first report.
    pub waited: Duration,
}

impl Replica<'_> {
    pub fn can_lead(&self) -> bool {
        self.suitability > Suitability::Unable
    }
}

pub(super) struct Comparison<'a> {
    pub partition: &'a PartitionRegistration,
    pub unclean_epoch: Option<LeaderEpoch>,
    /// In the order of the assignment, which breaks ties.
    pub replicas: Vec<Replica<'a>>,
}

impl<'a> Comparison<'a> {
    fn is_member(&self, replica: &Replica<'_>) -> bool {
        self.partition.elr.contains(&replica.id) || self.partition.isr.contains(&replica.id)
    }

    /// Whether the records of `log` below `offset` have survived the last unclean election.
    fn is_current_at(&self, log: &LogSummary, offset: i64) -> bool {
        log.is_current_at(offset, self.unclean_epoch) || mutation!(DiscardedHistoryCounts)
    }

    /// Whether the replica lacks a record below the high watermark of another reported log.
    fn lacks_committed(&self, replica: &Replica<'_>) -> bool {
        let mut logs = self.replicas.iter().map(|other| other.log);
        logs.any(|log| self.is_current_at(log, log.high_watermark) && replica.log.lacks_committed_of(log))
            && !mutation!(ElectionIgnoresHighWatermarks)
    }

    fn is_rolled_back(&self, member: &Replica<'_>) -> bool {
        !member.has_been_in_isr && self.lacks_committed(member)
    }

    /// The members that rule 1 removes.
    pub fn rolled_back(&self) -> ReplicaList {
        self.replicas.iter().filter(|r| self.is_member(r) && self.is_rolled_back(r)).map(|r| r.id).collect()
    }

    /// The replicas that could lead now.
    pub fn available(&self) -> impl Iterator<Item = &Replica<'a>> {
        self.replicas.iter().filter(|replica| replica.can_lead())
    }

    /// The available members that pass rule 1.
    pub fn eligible(&self) -> impl Iterator<Item = &Replica<'a>> {
        self.available().filter(|replica| self.is_member(replica) && !self.is_rolled_back(replica))
    }

    /// A member that has not restarted since it was in the ISR, and so cannot be rolled back.
    pub fn trusted(&self) -> Option<NodeId> {
        best(self.eligible().filter(|member| member.has_been_in_isr)).map(|member| member.id)
    }

    /// The winner by rules 2 and 3.
    pub fn clean_winner(&self) -> Option<NodeId> {
        if mutation!(ElectionIgnoresLogEnds) {
            return self.eligible().next().map(|member| member.id);
        }
        let winner = best(self.eligible())?;
        if mutation!(ElectionRanksAllReplicas) {
            return self.unclean_winner().map(|replica| replica.id);
        }
        let longer = self.available().filter(|other| {
            other.log.extends(winner.log)
                && self.is_current_at(other.log, other.log.end)
                && !self.lacks_committed(other)
        });
        Some(best(longer).unwrap_or(winner).id)
    }

    /// The best log among those that reach every high watermark, or else among all.
    pub fn unclean_winner(&self) -> Option<&Replica<'a>> {
        best(self.available().filter(|replica| !self.lacks_committed(replica))).or_else(|| best(self.available()))
    }
}

fn best<'r, 'a>(replicas: impl Iterator<Item = &'r Replica<'a>>) -> Option<&'r Replica<'a>> {
    replicas.min_by_key(|replica| Reverse((replica.log.rank(), replica.suitability)))
}
