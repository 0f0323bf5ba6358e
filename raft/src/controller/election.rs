//! Chooses a partition's leader.
//!
//! Clean candidates hold every committed record: first the ISR, then the ELR (KIP-966). An unclean
//! election picks any running replica and may lose committed records. It happens only with
//! `unclean.leader.election.enable`, or at an operator's request.
//!
//! Within the ISR, and within the ELR, the replica with the best [`Suitability`] wins.
//!
//! In a server, `log_election` overrides every choice from outside the ISR by comparing logs.

use crate::ids::NodeId;
use crate::mutation::mutation;
use crate::record::ReplicaList;

/// The kind of election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// The current leader stays if it can.
    Online,
    /// The preferred replica leads if it can, even if the current leader is healthy.
    Preferred,
    /// Like `Online`, but falls back to any running replica. Skips replicas that a reassignment is
    /// adding, because they may be almost empty.
    Unclean,
    /// Like `Unclean`, with adding replicas as the last choice. Only an operator requests this.
    Any,
}

/// How well a replica could lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suitability {
    /// It cannot lead: its broker is inactive, its directory is unusable, or its disk is stalled
    /// and it is not already the leader.
    Unable,
    /// Only if no other replica can lead. It cannot append now, but it serves reads, and retention
    /// needs a leader to free space.
    ReadOnly,
    /// Only without a better candidate: its disk is slow or nearly full, or it is in maintenance.
    LastResort,
    /// It is healthy.
    Good,
}

impl Suitability {
    /// From best to worst.
    const ELECTABLE: [Self; 3] = [Self::Good, Self::LastResort, Self::ReadOnly];
}

/// The result of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Winner {
    /// A member of the ISR.
    Isr(NodeId),
    /// A member of the ELR: it alone is the new ISR.
    Elr(NodeId),
    /// A replica outside both: it alone is the new ISR, and committed records may be lost.
    Unclean(NodeId),
    /// No replica can lead.
    NoLeader,
}

/// The candidates of one partition.
pub struct Candidates<'a> {
    /// The assignment, preferred leader first.
    pub replicas: &'a ReplicaList,
    /// The replicas that a reassignment is adding.
    pub adding: &'a ReplicaList,
    /// The ISR, without the replicas that this change removes.
    pub isr: &'a ReplicaList,
    /// The ELR that goes with `isr`.
    pub elr: &'a ReplicaList,
    /// The candidates that an unclean election prefers, best first.
    pub last_known_elr: &'a ReplicaList,
    /// The current leader, or [`NodeId::NONE`].
    pub leader: NodeId,
}

impl Election {
    /// Runs the election. `suits` rates each replica.
    pub fn elect(self, candidates: &Candidates<'_>, suits: impl Fn(NodeId) -> Suitability) -> Winner {
        let Candidates { replicas, adding, isr, elr, last_known_elr, leader } = *candidates;
        // `least` is the lowest suitability that a candidate may have.
        let in_sync = |least: Suitability| {
            let can_lead = |replica: &NodeId| isr.contains(replica) && suits(*replica) >= least;
            let preferred = replicas.first().copied().filter(|p| self == Election::Preferred && can_lead(p));
            preferred.or(Some(leader).filter(can_lead)).or_else(|| replicas.iter().copied().find(can_lead))
        };
        let first_of = |group: &ReplicaList| {
            let found = |least| replicas.iter().copied().find(|r| group.contains(r) && suits(*r) >= least);
            Suitability::ELECTABLE.into_iter().find_map(found)
        };
        if let Some(winner) = Suitability::ELECTABLE.into_iter().find_map(in_sync) {
            return Winner::Isr(winner);
        }
        if let Some(winner) = first_of(elr) {
            return Winner::Elr(winner);
        }
        if matches!(self, Election::Unclean | Election::Any) || mutation!(ElectOutsideIsr) {
            let guessed = |least| last_known_elr.iter().copied().find(|r| replicas.contains(r) && suits(*r) >= least);
            let settled = replicas.iter().copied().filter(|r| !adding.contains(r)).collect();
            let guess = Suitability::ELECTABLE.into_iter().find_map(guessed).or_else(|| first_of(&settled));
            let guess = guess.or_else(|| if self == Election::Any { first_of(adding) } else { None });
            if let Some(winner) = guess {
                return Winner::Unclean(winner);
            }
        }
        Winner::NoLeader
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(ids: &[i32]) -> ReplicaList {
        ids.iter().copied().map(NodeId).collect()
    }

    fn elect(election: Election, isr: &[i32], elr: &[i32], last: &[i32], leader: i32, up: &[i32]) -> Winner {
        let (replicas, isr, elr, last) = (list(&[1, 2, 3]), list(isr), list(elr), list(last));
        let candidates = Candidates {
            replicas: &replicas,
            adding: &list(&[]),
            isr: &isr,
            elr: &elr,
            last_known_elr: &last,
            leader: NodeId(leader),
        };
        election.elect(&candidates, |r| if up.contains(&r.0) { Suitability::Good } else { Suitability::Unable })
    }

    #[test]
    fn a_last_resort_leads_only_where_nobody_suits_well() {
        let (replicas, isr, elr) = (list(&[1, 2, 3]), list(&[1, 2]), list(&[3]));
        let candidates = Candidates {
            replicas: &replicas,
            adding: &list(&[]),
            isr: &isr,
            elr: &elr,
            last_known_elr: &list(&[]),
            leader: NodeId(1),
        };
        let elect = |election: Election, good: &[i32]| {
            let suits = |r: NodeId| if good.contains(&r.0) { Suitability::Good } else { Suitability::LastResort };
            election.elect(&candidates, suits)
        };
        assert_eq!(elect(Election::Online, &[2, 3]), Winner::Isr(NodeId(2)), "the present leader makes way");
        assert_eq!(elect(Election::Preferred, &[2]), Winner::Isr(NodeId(2)), "the preferred one, too");
        assert_eq!(elect(Election::Online, &[3]), Winner::Isr(NodeId(1)), "never for somebody outside the ISR");
        assert_eq!(elect(Election::Online, &[]), Winner::Isr(NodeId(1)), "and never for nothing");
    }

    #[test]
    fn clean_before_unclean_and_present_before_preferred() {
        use Election::*;
        assert_eq!(elect(Online, &[1, 2, 3], &[], &[], 2, &[1, 2, 3]), Winner::Isr(NodeId(2)));
        assert_eq!(elect(Preferred, &[1, 2, 3], &[], &[], 2, &[1, 2, 3]), Winner::Isr(NodeId(1)));
        assert_eq!(elect(Preferred, &[2, 3], &[], &[], 2, &[1, 2, 3]), Winner::Isr(NodeId(2)));
        assert_eq!(elect(Online, &[2, 3], &[], &[], 2, &[1, 3]), Winner::Isr(NodeId(3)));
        assert_eq!(elect(Unclean, &[], &[3], &[2], -1, &[1, 2, 3]), Winner::Elr(NodeId(3)));
        assert_eq!(elect(Online, &[], &[3], &[], -1, &[1, 2]), Winner::NoLeader);
        assert_eq!(elect(Unclean, &[], &[3], &[2], -1, &[1, 2]), Winner::Unclean(NodeId(2)));
        assert_eq!(elect(Unclean, &[], &[3], &[], -1, &[1, 2]), Winner::Unclean(NodeId(1)));
        assert_eq!(elect(Unclean, &[], &[], &[3, 2], -1, &[1, 2, 3]), Winner::Unclean(NodeId(3)));
    }

    #[test]
    fn an_unclean_election_avoids_a_replica_that_has_only_begun_to_copy() {
        let (replicas, adding, none) = (list(&[2, 1]), list(&[2]), list(&[]));
        let candidates = Candidates {
            replicas: &replicas,
            adding: &adding,
            isr: &none,
            elr: &none,
            last_known_elr: &none,
            leader: NodeId::NONE,
        };
        let elect = |election: Election, up: &[i32]| {
            election.elect(&candidates, |r| if up.contains(&r.0) { Suitability::Good } else { Suitability::Unable })
        };
        assert_eq!(elect(Election::Unclean, &[1, 2]), Winner::Unclean(NodeId(1)));
        assert_eq!(elect(Election::Unclean, &[2]), Winner::NoLeader, "broker 1 may only be restarting");
        assert_eq!(elect(Election::Any, &[2]), Winner::Unclean(NodeId(2)), "unless somebody knows that it is gone");
    }
}
